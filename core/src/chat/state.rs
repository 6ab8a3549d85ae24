//! The state of a shard, and the context in which a command changes it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::ids::{MessageId, Position, RoomId, Seq};
use super::legacy::{Annotations, Legacy, Members, Threads};
use super::tables::records::Scratch;
use super::tables::{
    self, Changes, Dedup, Details, LongNames, Presence, QuotaUsage, RecentCuts, Retention, Revocations, Room,
    Rooms, Row as _, SettingsRow, Slots, StoredBytes,
};
use super::{is_long_name, is_room_id, is_room_name, is_user_name};
use crate::errors::ErrorCode;
use crate::machine::Visits;
use crate::shard::limits::Limits;
use crate::store::forest::Forest;
use crate::store::history::Key as HistoryKey;
use crate::store::rows::{Bytes, Map};
use crate::types::{FIRST_RELEASE, ShardId, TenantId};
use crate::wire::chat::Outcome;
use crate::wire::entry::Digest;
use crate::wire::people::REPORTS;
use crate::wire::rooms::Context;
use crate::wire::rules::Rules;
use crate::wire::shares::{Excess, Terms};

pub(super) const NEVER_FULL: &str = "a Vec is never full";
pub(super) const SECOND: u64 = 1_000_000_000;

/// The state of one shard.
pub struct Chat {
    /// The limits of `format`.
    pub(super) formatted: Limits,
    /// The limits of `format`, with the current sizes of the tables.
    pub(super) limits: Limits,
    pub(super) seed: u64,
    /// The release of the last executed op.
    pub(super) release: u32,
    /// The current op, and its timestamp.
    pub(super) op: u64,
    pub(super) timestamp: u64,
    /// The shard's time during the current op, if a reset has left it behind the op's timestamp.
    pub(super) reset_time: Option<u64>,
    pub(super) rooms: Rooms,
    pub(super) dedup: Dedup,
    pub(super) presence: Presence,
    pub(super) retention: Retention,
    pub(super) legacy: Legacy,
    pub(super) revocations: Revocations,
    pub(super) long_names: LongNames,
    pub(super) changes: Changes,
    pub(super) cuts: RecentCuts,
    pub(super) fence: Fence,
    pub(super) settings: Slots,
    /// The slots of the rooms whose settings are [movable](SettingsRow::is_movable).
    pub(super) unmoved_texts: BTreeSet<u32>,
    pub(super) quotas: QuotaUsage,
    pub(super) stored: StoredBytes,
    /// Each tenant's latest terms for tables and for bytes, sorted. Not part of the state.
    pub(super) latest_terms: Vec<(TenantId, Terms, Terms)>,
    /// The checkpoint after which the forest last had no space for the extended tables.
    pub(super) refused_at: Option<u64>,
    pub(super) forest: Forest,
    pub(super) scratch: Scratch,
    pub(super) prefetched: Prefetched,
    /// What the next entry visits, while rooms are evicted. Not part of the state.
    pub(super) visits: Visits,
    /// Commands executed by this process. Not part of the state.
    pub(super) commands: u64,
    /// The view in which the current entry was prepared. Not part of the state.
    pub(super) entry_view: u64,
    /// The id of this replica's log, or zero. Not part of the state.
    pub(super) history_id: u32,
    /// Whether this is the first run of a restored replica. Not part of the state.
    pub(super) is_restored: bool,
    /// The last op that this replica's log has from before a restore or a fork, or zero. Not part of the state.
    pub(super) inherited_op: u64,
    /// The op that has added the first global room, or zero if this process has not executed it. Not part of the state.
    pub(super) first_copy_op: u64,
    /// Whether this process has upgraded a state with global rooms. Not part of the state.
    pub(super) had_copies_at_upgrade: bool,
}

impl Chat {
    /// Creates empty in-memory tables on top of `forest`.
    pub(super) fn over(formatted: Limits, seed: u64, forest: Forest) -> Self {
        let limits = tables::current_limits(formatted, &forest);
        Self {
            formatted,
            limits,
            seed,
            release: FIRST_RELEASE,
            timestamp: 0,
            op: 0,
            fence: Fence::default(),
            reset_time: None,
            rooms: Rooms::new(&forest, seed),
            dedup: Dedup::new(&limits, seed),
            presence: Presence::new(&limits, seed),
            retention: Retention::new(&limits),
            legacy: Legacy::new(&forest, &limits, seed),
            revocations: Revocations::new(&forest),
            long_names: LongNames::new(&forest),
            changes: Changes::new(&forest),
            cuts: RecentCuts::new(limits.rooms),
            settings: Slots::new(forest.slots(SettingsRow::TABLE)),
            unmoved_texts: BTreeSet::new(),
            quotas: QuotaUsage::new(limits.rooms),
            stored: StoredBytes::default(),
            latest_terms: Vec::new(),
            refused_at: None,
            forest,
            scratch: Scratch::new(&limits),
            prefetched: Prefetched::default(),
            visits: Visits::default(),
            commands: 0,
            entry_view: 0,
            history_id: 0,
            is_restored: false,
            inherited_op: 0,
            first_copy_op: 0,
            had_copies_at_upgrade: false,
        }
    }

    /// Replaces the in-memory tables with empty ones of the forest's current sizes.
    pub(super) fn clear_indexes(&mut self) {
        let limits = tables::current_limits(self.formatted, &self.forest);
        let seed = self.seed;
        self.limits = limits;
        self.rooms = Rooms::new(&self.forest, seed);
        self.dedup = Dedup::new(&limits, seed);
        self.presence = Presence::new(&limits, seed);
        self.legacy.threads = Threads::new(&limits, seed);
        self.retention = Retention::new(&limits);
        self.quotas = QuotaUsage::new(limits.rooms);
        self.stored = StoredBytes::default();
        self.clear_extended_indexes();
    }

    pub(super) fn clear_extended_indexes(&mut self) {
        let forest = &self.forest;
        let seed = self.seed;
        self.legacy.members = Members::new(forest, seed);
        self.legacy.annotations = Annotations::new(forest, seed);
        self.revocations = Revocations::new(forest);
        self.refused_at = None;
        self.long_names = LongNames::new(forest);
        self.changes = Changes::new(forest);
        self.settings = Slots::new(forest.slots(SettingsRow::TABLE));
        self.unmoved_texts.clear();
    }

    /// The release under which the last op was executed.
    #[must_use]
    pub fn release(&self) -> u32 {
        self.release
    }

    /// The rules under which the last op was executed.
    pub(crate) fn rules(&self) -> &'static Rules {
        Rules::of(self.release)
    }

    /// The number of commands that were executed since the state was last loaded, as a measure of load.
    #[must_use]
    pub fn commands(&self) -> u64 {
        self.commands
    }

    /// The limits of `format`, with the sizes that the tables have grown to.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Whether the shard has the extended tables. Without them, every room is open and has no members.
    pub(super) fn is_extended(&self) -> bool {
        self.forest.slots(Details::TABLE) > 0
    }

    pub(super) fn room_row(&self, id: RoomId) -> Room {
        tables::room(&self.forest, id)
    }

    pub(super) fn details(&self, id: RoomId) -> Details {
        tables::details(&self.forest, id)
    }

    pub(super) fn base(&self, id: RoomId) -> u64 {
        tables::base(&self.forest, id)
    }

    /// The entry that has a sequence in a room. A client may have chosen the sequence, so the entry need not exist.
    pub(super) fn entry_at(&self, id: RoomId, seq: Seq) -> MessageId {
        id.at(Position(self.base(id).saturating_add(seq.0)))
    }

    /// The sequence of an entry of an existing room.
    pub(super) fn seq_of(&self, entry: MessageId) -> Seq {
        Seq(entry.position.0 - self.base(entry.room))
    }

    pub(super) fn newest_entry(&self, id: RoomId) -> MessageId {
        id.at(Position(self.room_row(id).head))
    }

    /// The entry that the next append to a room will add.
    pub(super) fn next_entry(&self, id: RoomId) -> MessageId {
        id.at(self.newest_entry(id).position.next())
    }

    pub(super) fn history_key(&self, entry: MessageId) -> HistoryKey {
        HistoryKey { room: tables::number(&self.forest, entry.room), seq: entry.position.0 }
    }

    /// The name of a member or a present user, from the form that their row has.
    pub(super) fn user_name<'a>(&'a self, stored: &'a str) -> &'a str {
        self.long_names.resolve(&self.forest, stored)
    }

    /// An outcome with a room's epoch and head.
    pub(super) fn at_head(&self, turn: Turn, id: RoomId) -> Outcome {
        let room = self.room_row(id);
        let seq = room.head - self.base(id);
        Outcome { seq, epoch: room.epoch, chain: room.chain, ..turn.outcome() }
    }

    /// The outcome of a command that asks for what is already so. It has the room's head.
    pub(super) fn unchanged(&self, turn: Turn, id: RoomId) -> Outcome {
        Outcome { duplicate: true, ..self.at_head(turn, id) }
    }
}

/// What has been read for the entry that is being executed, apart from its rows. Not part of the state.
#[derive(Default)]
pub(super) struct Prefetched {
    pub(super) timestamp: Option<u64>,
    pub(super) steps: Vec<Step>,
    /// The evicted rooms that have yet to be loaded for the entry.
    pub(super) queued_rooms: Vec<RoomId>,
    /// The salts and content digests of idempotency keys on disk.
    pub(super) digests: Map,
    /// The counts of the unresolved read markers, by position and user.
    pub(super) markers: Map,
    /// The encoded names of the members who have blocked an author, by direct room and author.
    pub(super) blockers: Map,
    /// The first report that quotes an entry or an author, by the prefix of its row.
    pub(super) quoting_reports: Map,
    /// Whether a [miss](super::misses) in this entry is taken back.
    pub(super) refuses_misses: bool,
    /// The number of misses before the current command or step.
    pub(super) misses_before: u64,
    /// The length of the feed before the current command or step.
    pub(super) feed_before: usize,
}

/// A change that a [task](super::tasks) has planned.
pub(super) enum Step {
    /// Sets or removes a note.
    Note(Bytes, Option<Bytes>),
    /// Removes a row.
    Remove(Bytes),
    DropText,
    /// Erases an entry, which has this idempotency key and author.
    Erase(MessageId, Bytes),
    /// Removes a room's entries before a position.
    Cut(RoomId, Position),
    /// Sends a user's state to the edges.
    Announce(RoomId, Bytes),
    /// Moves the member in this slot of the legacy table to disk.
    MoveMember(u32),
    /// Moves the edit or reaction in this slot of the legacy table to disk.
    MoveAnnotation(u32),
    /// Moves the titles and `meta` of some rooms to disk.
    MoveTexts,
    /// Removes a room of another shard.
    Shed(RoomId),
    /// Counts the removal of a user's unfinished deletion.
    Unqueue,
    EndShedding,
}

/// A command's outcome: `Ok` if executed, `Err` if rejected without effect.
pub(super) type Done = Result<Outcome, Outcome>;

/// The context of one command: its log position, time, session and rules.
#[derive(Clone, Copy)]
pub(super) struct Turn {
    pub(super) op: u64,
    pub(super) index: u32,
    /// The timestamp to store, and the time by which rules apply, in Unix nanoseconds. They differ after a reset.
    pub(super) time: u64,
    pub(super) now: u64,
    pub(super) session: u64,
    pub(super) rules: &'static Rules,
    pub(super) context: Context,
    pub(super) terms: Option<Terms>,
    /// The share of bytes that has no space for the entry of this command.
    pub(super) excess: Option<Excess>,
}

impl Turn {
    /// Whether a room can have this name or id in the op's release.
    pub(super) fn is_room(&self, room: &str) -> bool {
        if self.rules.rooms {
            is_room_id(room) && (self.rules.people || room != REPORTS)
        } else {
            is_room_name(room)
        }
    }

    /// Checks that a user can have this name in the op's release. Once the directory is extended, an edge sends long
    /// names even to a shard whose upgrade has yet to commit.
    pub(super) fn check_user(&self, user: &str) -> Result<(), ErrorCode> {
        if !is_user_name(user) {
            return Err(ErrorCode::UserNameInvalid);
        }
        if is_long_name(user) && !self.rules.long_names { Err(ErrorCode::UpgradePending) } else { Ok(()) }
    }

    pub(super) fn check_bytes(&self) -> Result<(), ErrorCode> {
        self.excess.map_or(Ok(()), |_| Err(ErrorCode::QuotaExceeded))
    }

    pub(super) fn outcome(&self) -> Outcome {
        Outcome {
            error: None,
            duplicate: false,
            index: self.index,
            op: self.op,
            seq: 0,
            time: self.time,
            epoch: 0,
            chain: Digest::ZERO,
        }
    }

    pub(super) fn refused(&self, error: ErrorCode) -> Outcome {
        Outcome { error: Some(error), time: self.now, ..self.outcome() }
    }

    pub(super) fn check_names(&self, room: &str, user: &str) -> Result<(), Outcome> {
        if !self.is_room(room) {
            return Err(self.refused(ErrorCode::RoomNameInvalid));
        }
        self.check_user(user).map_err(|error| self.refused(error))
    }
}

/// An error, with the number that goes into its outcome's `seq`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal(pub(super) ErrorCode, pub(super) u64);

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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    None,
    Fenced,
    /// This is the new shard, and it has no buckets yet.
    Branched,
    Cancelled,
    Settled,
}

/// The last split in a shard's log. It is a copy of two notes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fence {
    pub(crate) phase: Phase,
    pub(crate) to: ShardId,
    /// Zero unless the log has the fence, and it was not cancelled.
    pub(crate) op: u64,
    pub(super) tenant: TenantId,
    pub(super) span: (u16, u16),
    /// The op at which shedding last ended.
    pub(crate) shed_at: u64,
    pub(crate) is_shedding: bool,
}
