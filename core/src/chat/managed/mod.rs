//! The state and rules of release 2: members, rights, edits, reactions, the inbox, deletion and growth.
//!
//! Invariant: the tables of this module are added to the forest by the first op of release 2 for which there is
//! space. Without them, every room reads as an open room without members.
//!
//! A room's slot is reused after deletion, but history cannot reuse a sequence. So all tables and history count in
//! *positions*, which continue where the slot's previous room ended: position = `base` + sequence.
//!
//! The indexes here are B-trees, so changes of members and annotations allocate. A publish does not.

#[path = "../tables/annotations.rs"]
mod annotations;
#[path = "../tables/sizes.rs"]
mod capacity;
#[path = "../entries.rs"]
mod entries;
#[path = "../inbox/mod.rs"]
mod inbox;
#[path = "../rooms/create.rs"]
mod lifecycle;
#[path = "../members/mod.rs"]
mod members;
#[path = "../queries.rs"]
mod queries;
#[path = "../tables/quotas.rs"]
mod quotas;
mod restore;
#[path = "../access/revocations.rs"]
mod revocations;
#[path = "../access/rights.rs"]
mod rights;
pub(super) mod rows;
#[path = "../keys/search.rs"]
mod search;
#[path = "../retention/trimming.rs"]
mod trimming;

use alloc::vec::Vec;

use self::annotations::Annotations;
pub(super) use self::capacity::{current_limits, lane, number, room_of};
use self::members::Members;
pub(super) use self::queries::answer;
pub(super) use self::quotas::{Table, Usage};
pub(super) use self::restore::restore;
use self::revocations::Revocations;
use super::index::Slots;
use super::{Chat, Done, Turn, check_names, tables};
use crate::errors::ErrorCode;
use crate::store::forest::Forest;
use crate::wire::chat::{JSON, Outcome, Publish};
use crate::wire::rooms::Change;

/// The in-memory indexes over the tables of release 2.
pub(super) struct Managed {
    members: Members,
    annotations: Annotations,
    revocations: Revocations,
    settings: Slots,
    /// The checkpoint after which the forest last had no space for these tables.
    refused_at: Option<u64>,
    pub(super) usage: Usage,
}

impl Managed {
    pub(super) fn new(forest: &Forest, seed: u64) -> Self {
        Self {
            members: Members::new(forest.slots(rows::MEMBERS), seed),
            annotations: Annotations::new(forest.slots(rows::ANNOTATIONS), seed),
            revocations: Revocations::new(forest.slots(rows::REVOCATIONS)),
            settings: Slots::new(forest.slots(rows::SETTINGS)),
            refused_at: None,
            usage: Usage::new(forest.slots(tables::ROOMS)),
        }
    }
}

impl Chat {
    /// Whether the shard has the tables of release 2.
    pub(super) fn is_managed(&self) -> bool {
        self.forest.slots(rows::DETAILS) > 0
    }

    /// Executes a change that has an entry in its room. As for a publish, a retry gets the first result.
    pub(super) fn change(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        change: &Change<'_>,
        feed: &mut Vec<u8>,
    ) -> Done {
        check_names(turn, entry.room, entry.user)?;
        let (kind, has_parent) =
            (change.kind(), matches!(change, Change::Edit { .. } | Change::React { .. }));
        if entry.kind != kind || (entry.parent > 0) != has_parent || entry.content_type != JSON {
            return Err(turn.refused(ErrorCode::Malformed));
        }
        if entry.body.len() > self.limits.body_max as usize {
            return Err(turn.refused(ErrorCode::BodyTooLarge));
        }
        let id = self.rooms.find(&self.forest, entry.tenant, entry.room);
        if let Some(first) = id.and_then(|id| self.first_result(turn, id, entry)) {
            return first;
        }
        let done = match (*change, id) {
            (Change::Create { kind, settings, members }, _) => {
                self.create(turn, entry, id, (kind, &settings, members), feed)
            }
            (_, None) => Err(self.missing_room(entry.tenant, entry.room).into()),
            (Change::Update(settings), Some(id)) => self.update(turn, entry, id, &settings, feed),
            (Change::Member { user, role, mute_s }, Some(id)) => {
                self.set_member(turn, entry, id, (user, role, mute_s), feed)
            }
            (Change::Edit { epoch, head }, Some(id)) => self.edit(turn, entry, id, (epoch, head), feed),
            (Change::React { epoch, head, emoji, is_on }, Some(id)) => {
                self.react(turn, entry, id, (epoch, head), (emoji, is_on), feed)
            }
        };
        done.map_err(|refusal| refusal.outcome(turn))
    }

    /// The checks that every new entry must pass.
    fn check_entry(&self, turn: Turn, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        self.check_key(turn, entry)?;
        if self.forest.is_full() { Err(ErrorCode::StorageFull) } else { Ok(()) }
    }

    /// The outcome of a command that asks for what is already so. It has the room's head.
    fn unchanged(&self, turn: Turn, id: u32) -> Outcome {
        Outcome { duplicate: true, ..self.at_head(turn, id) }
    }
}

/// An error, with the number that goes into its outcome's `seq`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal(ErrorCode, u64);

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self(error, 0)
    }
}

impl Refusal {
    pub(super) fn outcome(self, turn: Turn) -> Outcome {
        Outcome { seq: self.1, ..turn.refused(self.0) }
    }
}
