//! The edge's part of release 2: private rooms, members, edits, reactions, the inbox and revocation.
//!
//! Invariant: the shard decides every right. The edge only names the user, and ends a subscription when the feed
//! says that its user may no longer read the room (I28).
//!
//! | module | job |
//! |---|---|
//! | `parse` | the JSON methods |
//! | `changes` | commands that go straight to the shard, and their replies |
//! | `lookups`, `key_search` | commands that read first |
//! | `listings` | the answers to `members`, `room_info` and `rooms` |
//! | `gather` | `rooms` over several shards |
//! | `receipt` | statements that the replicas sign |
//! | `events`, `inbox` | the feed's events, and `room_changed` pushes |
//! | `support` | whether the shard runs release 2, and its revocations |

mod changes;
mod events;
mod gather;
mod inbox;
mod key_search;
mod listings;
mod lookups;
pub(super) mod parse;
mod receipt;
mod support;

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub(super) use self::changes::body_of;
use self::gather::Gathers;
pub(super) use self::inbox::Inboxes;
use self::key_search::KeySearch;
use self::parse::{Managed, TenantMethod};
use self::receipt::Collection;
pub(super) use self::support::Support;
use super::Edge;
use super::auth::User;
use super::command::Reading;
use super::reads::{Asking, Purpose, Question};
use super::refusal::Refusal;
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::chat::{AnswerHead, Key};
use crate::wire::codec::Reader;
use crate::wire::rooms::{Context, Quotas, RoomQuery};

#[derive(Debug, Default)]
pub(super) struct State {
    gathers: Gathers,
    quotas: BTreeMap<TenantId, Quotas>,
}

impl State {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.gathers.deadline()
    }
}

/// A command that waits for the answer to a read.
#[derive(Debug)]
pub(super) struct Held {
    user: User,
    room: Arc<str>,
    step: Step,
}

/// What follows the answer.
#[derive(Debug)]
pub(super) enum Step {
    Erase { key: Key, seq: u64 },
    Edit { key: Key, seq: u64, body: Vec<u8> },
    React { key: Key, seq: u64, emoji: Box<str>, is_on: bool },
    Delete,
    Read,
    KeySearch(KeySearch),
    Receipt(Collection),
    Members,
    Info,
    Inbox,
}

impl Held {
    /// The message that an edit or a reaction is for. Such commands of one connection keep their order.
    pub(super) fn target(&self) -> Option<(&str, u64)> {
        match self.step {
            Step::Edit { seq, .. } | Step::React { seq, .. } => Some((&self.room, seq)),
            _ => None,
        }
    }
}

impl Edge {
    /// Replaces the tenants' quotas. A tenant that is not listed has none. With a directory, the edge also loads the
    /// revocations of these tenants ahead of their first login.
    pub fn set_quotas(&mut self, quotas: impl IntoIterator<Item = (TenantId, Quotas)>) {
        self.managed.quotas = quotas.into_iter().collect();
        self.shards.served.extend(self.managed.quotas.keys());
        self.open_needed_shards();
    }

    /// The context of a user's commands. It is empty unless the shard can read one.
    pub(super) fn context(&self, tenant: TenantId, is_admin: bool) -> Context {
        let mut quotas = self.managed.quotas.get(&tenant).copied().unwrap_or_default();
        if self.shards.map.as_ref().and_then(|map| map.tenants.get(&tenant)).is_some_and(|it| it.is_dedicated)
        {
            quotas.tenant_percent = 0;
        }
        if self.has_rooms() { Context { is_admin, quotas } } else { Context::default() }
    }

    pub(super) fn serve_managed(
        &mut self,
        (connection, id): (ConnectionId, u64),
        user: User,
        room: &str,
        method: Managed<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let (tenant, to) = (user.tenant, (connection, id));
        match method {
            Managed::Change { key, change } => self.change(to, &user, room, key, &change),
            Managed::Members { after, limit, read } => {
                let query = Question::Rooms(RoomQuery::Members { tenant, room, after: &after, limit });
                self.hold(to, (user, room), Step::Members, (query, read), effects)
            }
            Managed::Info(read) => self.hold(
                to,
                (user, room),
                Step::Info,
                (Question::Rooms(RoomQuery::Info { tenant, room }), read),
                effects,
            ),
            Managed::Receipt { seq, read } => {
                self.ask_for_signature(to, (&user, room), (seq, read), Default::default(), effects)
            }
            Managed::Lookup(lookup) => self.look_up(to, user, room, lookup, effects),
        }
    }

    pub(super) fn serve_tenant(
        &mut self,
        to: (ConnectionId, u64),
        user: User,
        method: TenantMethod<'_>,
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let home = self.home(user.tenant)?;
        match method {
            TenantMethod::DirectOpen(users) => self.open_direct(to, &user, &users),
            TenantMethod::Revoke(subject) => {
                self.on_shard(home, |edge| edge.revoke(to, &user, subject.as_deref()))
            }
            TenantMethod::Rooms { before, limit, floors, linearizable }
                if self.shards_of(user.tenant).len() > 1 =>
            {
                Ok(self.gather_rooms(to, &user, (before, limit), (&floors, linearizable), effects)?)
            }
            TenantMethod::Rooms { before, limit, floors, linearizable } => self.on_shard(home, |edge| {
                // Later changes are pushed, so the list must include all that the feed has passed.
                let floor = floors.of(edge.floor_name(home)).max(edge.shard.feed.last_seen());
                edge.shard.inboxes.listed(&user);
                let query = Question::Rooms(RoomQuery::Inbox { tenant: user.tenant, before, limit });
                edge.hold(to, (user, ""), Step::Inbox, (query, Reading { floor, linearizable }), effects)
            }),
        }
    }

    /// Starts a read for a user. `step` follows when it is answered.
    pub(super) fn hold(
        &mut self,
        (connection, id): (ConnectionId, u64),
        (user, room): (User, &str),
        step: Step,
        (question, read): (Question<'_>, Reading),
        effects: &mut EdgeEffects,
    ) -> Result<(), Refusal> {
        let held = Some(Box::new(Held { user: user.clone(), room: room.into(), step }));
        Ok(self.read(
            connection,
            Purpose::Held { id },
            Asking { held, ..user.asks(question) },
            read,
            effects,
        )?)
    }

    /// Continues a command with the answer to its read.
    pub(super) fn resume_held(
        &mut self,
        to: (ConnectionId, u64),
        Held { user, room, step }: Held,
        head: &AnswerHead,
        reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        let of = (&user, &*room);
        let done = match (step, head.error) {
            (Step::KeySearch(search), _) => self.continue_key_search(to, of, search, (head, reader), effects),
            (Step::Erase { key, seq }, _) => self.erase_what_was_read(to, of, (key, seq), head, reader),
            // The replica is too old to know the query.
            (_, Some(ErrorCode::Malformed)) => Err(ErrorCode::UpgradePending.into()),
            (_, Some(error @ ErrorCode::PositionGone)) => Err(Refusal::at(error, head.first)),
            (_, Some(error @ ErrorCode::PositionAhead)) => Err(Refusal::at(error, head.head)),
            (Step::Receipt(_), Some(error @ ErrorCode::Unsupported)) => Err(Refusal::because(
                error,
                "the replicas have no keys: receipts need a cluster that `tigerchat init` has made",
            )),
            (_, Some(error)) => Err(error.into()),
            (Step::Receipt(collection), None) => {
                self.add_signature(to, of, collection, (head, reader), effects)
            }
            (step @ (Step::Members | Step::Info | Step::Inbox), None) => {
                self.list(to, &user, &step, (head, reader), effects)
            }
            (step, None) => self.submit_looked_up(to, of, &step, head, reader),
        };
        if let Err(refusal) = done {
            self.send_error(to.0, to.1, refusal, effects);
            self.close_if_http(to.0, effects);
        }
    }
}
