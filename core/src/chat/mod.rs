//! The chat state machine, which executes a shard's log: rooms, messages, deduplication and presence.
//!
//! Invariant: `apply` is total, and its effects depend only on the log. No input can crash it (H49), a rejected
//! command leaves the state unchanged (I24), and a command's time is the op's timestamp plus the command's
//! index. After warm-up it does not allocate: [`Limits`] sizes every table.
//!
//! Frequently used state has in-memory lookup structures (`Rooms`, `Dedup`, `Presence`) and is written through
//! to rows of the [`Forest`]. Messages are stored only in the forest.

#[path = "prefetch.rs"]
mod ahead;
mod answer;
pub mod chain;
mod checkpoint;
#[path = "tables/keys.rs"]
mod dedup;
#[path = "messages/erase.rs"]
mod erase;
pub mod export;
#[path = "tables/records.rs"]
mod history;
#[path = "tables/index.rs"]
mod index;
mod inspect;
mod managed;
mod names;
#[path = "history/pages.rs"]
mod pages;
#[path = "tables/presence.rs"]
mod presence;
#[path = "messages/publish.rs"]
mod publish;
#[path = "access/ranges.rs"]
mod ranges;
#[path = "retention/mod.rs"]
mod retention;
#[path = "tables/rooms.rs"]
mod rooms;
mod shape;
#[path = "tables/mod.rs"]
mod tables;
#[cfg(test)]
mod tests;
#[path = "tables/threads.rs"]
mod threads;
mod time_reset;

use alloc::vec::Vec;
use core::fmt;

use self::dedup::Dedup;
use self::history::Scratch;
use self::managed::{Managed, Table, rows};
use self::presence::{Change, Presence};
use self::retention::Retention;
use self::rooms::{RoomId, Rooms};
use self::threads::Threads;
use crate::errors::ErrorCode;
use crate::machine::{At, Machine, PutAnswer, Unanswered};
use crate::store::forest::Forest;
use crate::store::history::reader::Blocks;
use crate::store::layout::Layout;
use crate::types::{FIRST_RELEASE, TenantId};
use crate::wire::chat::{
    COMMANDS_MAX, CONTENT_TYPE_MAX, Command, Outcome, ROOM_NAME_MAX, RoomEvent, USER_NAME_MAX,
};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;
use crate::wire::rooms::{Action, Context, ROOMS_RELEASE, Role, RoomCommand, Subject};

pub use self::erase::erased_seq;
pub use self::inspect::{RoomView, Usage};
pub use self::names::{
    check_new_user_name, direct_room_id, is_new_user_name, is_room_id, is_room_name, is_user_name,
};
pub use self::shape::{forest_shape, shape_is_sane};
pub use crate::shard::limits::{LIMITS, Limits};

/// Maximum lead of an idempotency key's timestamp over the op's, in milliseconds.
pub const KEY_AHEAD_MS: u64 = 60_000;

const NEVER_FULL: &str = "a Vec is never full";

/// The state of one shard.
pub struct Chat {
    /// The limits of `format`, and the same with the current sizes of the tables.
    formatted: Limits,
    limits: Limits,
    seed: u64,
    /// The release of the last executed op.
    release: u32,
    /// The shard's time during the current op, if a reset has left it behind the op's timestamp.
    reset_time: Option<u64>,
    rooms: Rooms,
    dedup: Dedup,
    presence: Presence,
    threads: Threads,
    retention: Retention,
    managed: Managed,
    forest: Forest,
    scratch: Scratch,
    /// Commands executed by this process. Not part of the state.
    commands: u64,
}

/// The context of one command: its log position, time, session and release.
#[derive(Clone, Copy)]
struct Turn {
    op: u64,
    index: u32,
    /// The timestamp to store, and the time by which rules apply, in Unix nanoseconds. They differ after a reset.
    time: u64,
    now: u64,
    session: u64,
    release: u32,
    context: Context,
}

impl Chat {
    /// Creates an empty shard.
    ///
    /// # Panics
    /// If the limits or the [shape](shape_is_sane) are invalid. Callers validate values read from a superblock
    /// first.
    #[must_use]
    pub fn new(limits: Limits, layout: &Layout) -> Self {
        Self::with_seed(limits, layout, 0)
    }

    /// Creates an empty shard whose hash tables use `seed`. The seed has no observable effect (H39). A secret
    /// seed prevents clients from crafting colliding names.
    ///
    /// # Panics
    /// If the limits or the shape are invalid.
    #[must_use]
    pub fn with_seed(limits: Limits, layout: &Layout, seed: u64) -> Self {
        assert!(limits.is_sane(), "limits are checked where they come from: {limits:?}");
        Self::over(limits, seed, Forest::new(forest_shape(&limits, layout)))
    }

    /// Creates empty in-memory tables on top of `forest`.
    fn over(formatted: Limits, seed: u64, forest: Forest) -> Self {
        let limits = managed::current_limits(formatted, &forest);
        Self {
            formatted,
            limits,
            seed,
            release: FIRST_RELEASE,
            reset_time: None,
            rooms: Rooms::new(limits.rooms, seed),
            dedup: Dedup::new(&limits, seed),
            presence: Presence::new(&limits, seed),
            threads: Threads::new(&limits, seed),
            retention: Retention::new(&limits),
            managed: Managed::new(&forest, seed),
            forest,
            scratch: Scratch::new(&limits),
            commands: 0,
        }
    }

    /// Replaces the in-memory tables with empty ones of the forest's current sizes.
    fn clear_indexes(&mut self) {
        let (limits, seed) = (managed::current_limits(self.formatted, &self.forest), self.seed);
        (self.limits, self.rooms) = (limits, Rooms::new(limits.rooms, seed));
        (self.dedup, self.presence) = (Dedup::new(&limits, seed), Presence::new(&limits, seed));
        (self.threads, self.retention) = (Threads::new(&limits, seed), Retention::new(&limits));
        self.managed = Managed::new(&self.forest, seed);
    }

    /// The release under which the last op was executed.
    #[must_use]
    pub fn release(&self) -> u32 {
        self.release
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

    fn execute(&mut self, turn: Turn, action: &Action<'_>, feed: &mut Vec<u8>) -> Outcome {
        let done = match *action {
            Action::Plain(Command::RoomOpen { .. }) => self.open(turn, action.subject(), feed),
            Action::Plain(Command::Publish(ref publish)) => self.publish(turn, publish, feed),
            Action::Plain(Command::Erase(ref erase)) => self.erase(turn, erase, Role::None, feed),
            Action::Plain(Command::Retain(ref retain)) => self.retain(turn, retain),
            Action::Plain(Command::Enter { tenant, room, user }) => {
                self.enter(turn, tenant, room, user, feed)
            }
            Action::Plain(Command::Leave { tenant, room, user }) => {
                self.leave(turn, tenant, room, user, feed)
            }
            Action::Moderate(ref erase) => self.erase(turn, erase, Role::Moderator, feed),
            _ if !self.is_managed() => Err(turn.refused(ErrorCode::UpgradePending)),
            Action::Entry(ref entry, ref change) => self.change(turn, entry, change, feed),
            Action::Delete(subject, epoch) => self.delete(turn, subject, epoch, feed),
            Action::Read(subject, marker) => self.mark_read(turn, subject, marker, feed),
            Action::Revoke(subject, keep_s) => self.revoke(turn, subject, keep_s, feed),
            Action::Grow(sizes) => self.grow(turn, sizes),
        };
        if done.is_ok_and(|outcome| !outcome.duplicate) {
            self.passed(turn.now);
        }
        done.unwrap_or_else(|refused| refused)
    }

    fn open(&mut self, turn: Turn, subject: Subject<'_>, feed: &mut Vec<u8>) -> Done {
        let Subject { tenant, room: name, user } = subject;
        check_names(turn, name, user)?;
        let id = match self.rooms.find(&self.forest, tenant, name) {
            Some(id) => self.reader(id, user, turn.context.is_admin).map(|_| id),
            None if !is_room_name(name) => Err(ErrorCode::RoomUnknown),
            None => {
                let is_possible = self.check_new_room(turn, (tenant, name), self.creator(turn, user));
                is_possible.map(|()| self.add_room(turn, subject, feed))
            }
        };
        Ok(self.at_head(turn, id.map_err(|error| turn.refused(error))?))
    }

    /// An outcome with a room's epoch and head.
    fn at_head(&self, turn: Turn, id: RoomId) -> Outcome {
        let room = tables::room(&self.forest, id);
        let seq = room.head - rows::base(&self.forest, id);
        Outcome { seq, epoch: room.epoch, chain: room.chain, ..turn.outcome() }
    }

    fn enter(&mut self, turn: Turn, tenant: TenantId, room: &str, user: &str, feed: &mut Vec<u8>) -> Done {
        check_names(turn, room, user)?;
        let id = self.find(turn, tenant, room)?;
        self.reader(id, user, false).map_err(|error| turn.refused(error))?;
        let outcome = Outcome { epoch: tables::room(&self.forest, id).epoch, ..turn.outcome() };
        let refused = Outcome { error: Some(ErrorCode::TooManyPresent), ..outcome };
        if self.check_quota(turn, (Table::Present, 1), tenant, "").is_err() && !self.presence.has(id, user) {
            return Err(refused);
        }
        match self.presence.enter(&mut self.forest, id, user, turn.session) {
            Change::Nothing => {}
            Change::Refused => return Err(refused),
            Change::User => {
                self.managed.usage.add(Table::Present, tenant, "", 1);
                let event = RoomEvent::Presence { tenant, room, user, present: true };
                event.encode(feed).expect(NEVER_FULL);
            }
        }
        Ok(outcome)
    }

    fn leave(&mut self, turn: Turn, tenant: TenantId, room: &str, user: &str, feed: &mut Vec<u8>) -> Done {
        check_names(turn, room, user)?;
        let id = self.find(turn, tenant, room)?;
        if self.presence.leave(&mut self.forest, id, user, turn.session) == Change::User {
            self.managed.usage.add(Table::Present, tenant, "", -1);
            let event = RoomEvent::Presence { tenant, room, user, present: false };
            event.encode(feed).expect(NEVER_FULL);
        }
        Ok(Outcome { epoch: tables::room(&self.forest, id).epoch, ..turn.outcome() })
    }

    fn find(&self, turn: Turn, tenant: TenantId, room: &str) -> Result<RoomId, Outcome> {
        self.rooms
            .find(&self.forest, tenant, room)
            .ok_or_else(|| turn.refused(self.missing_room(tenant, room)))
    }
}

/// A command's outcome: `Ok` if executed, `Err` if rejected without effect.
type Done = Result<Outcome, Outcome>;

impl Turn {
    /// Whether a room can have this name or id in the op's release.
    fn is_room(&self, room: &str) -> bool {
        if self.release >= ROOMS_RELEASE { is_room_id(room) } else { is_room_name(room) }
    }

    fn outcome(&self) -> Outcome {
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

    fn refused(&self, error: ErrorCode) -> Outcome {
        Outcome { error: Some(error), time: self.now, ..self.outcome() }
    }
}

fn check_names(turn: Turn, room: &str, user: &str) -> Result<(), Outcome> {
    if !turn.is_room(room) {
        return Err(turn.refused(ErrorCode::RoomNameInvalid));
    }
    if !is_user_name(user) {
        return Err(turn.refused(ErrorCode::UserNameInvalid));
    }
    Ok(())
}

impl Machine for Chat {
    fn set_release(&mut self, release: u32) {
        if self.release != release {
            self.release = release;
            tables::put_release(&mut self.forest, release);
        }
        if release >= ROOMS_RELEASE && !self.is_managed() {
            self.add_tables();
        }
    }

    fn set_time(&mut self, timestamp: u64, reset_time: Option<u64>) {
        self.begin_entry(timestamp, reset_time);
    }

    fn time_went_back(&mut self, from: u64, to: u64, feed: &mut Vec<u8>) {
        self.set_back(from, to, feed);
    }

    fn apply(
        &mut self,
        at: At,
        session: u64,
        commands: &[u8],
        reply: &mut Vec<u8>,
        feed: &mut Vec<u8>,
    ) -> u32 {
        if self.forest.is_full() {
            // Advance retention so that expired messages free space even if every command is rejected (H35).
            self.passed(self.reset_time.unwrap_or(at.time));
        }
        let mut reader = Reader::new(commands);
        let release = self.release;
        let is_known = |command: &RoomCommand<'_>| release >= ROOMS_RELEASE || command.plain().is_some();
        let decode = || RoomCommand::decode(&mut reader).ok().filter(is_known);
        let mut decoded = core::iter::from_fn(decode).fuse().take(COMMANDS_MAX).peekable();
        let mut count = 0;
        while decoded.peek().is_some() {
            let next = core::array::from_fn(|_| decoded.next());
            self.look_ahead(&next);
            for command in next.iter().flatten() {
                let index = at.index.saturating_add(count);
                let time = at.time.saturating_add(u64::from(index));
                let now = self.reset_time.unwrap_or(time);
                let turn = Turn { op: at.op, index, time, now, session, release, context: command.context };
                self.execute(turn, &command.action, feed).encode(reply).expect(NEVER_FULL);
                count += 1;
            }
        }
        self.commands += u64::from(count);
        count
    }

    fn makes_room(&self, time: u64) -> bool {
        self.forest.frees() || self.has_expired_messages(time)
    }

    fn session_closed(&mut self, _at: At, session: u64, feed: &mut Vec<u8>) -> u32 {
        self.presence.close(&mut self.forest, session, |forest, id, user| {
            let (tenant, room) = (tables::room(forest, id).tenant, tables::room_name(forest, id));
            self.managed.usage.add(Table::Present, tenant, "", -1);
            let event = RoomEvent::Presence { tenant, room, user, present: false };
            event.encode(feed).expect(NEVER_FULL);
        });
        0
    }

    fn query(
        &self,
        query: &[u8],
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        answer::query(self, query, blocks, answer)
    }

    fn forest(&self) -> &Forest {
        &self.forest
    }

    fn forest_mut(&mut self) -> &mut Forest {
        &mut self.forest
    }

    fn restore(&mut self, forest: Forest) -> Result<(), Malformed> {
        checkpoint::require(
            forest.shape() == self.forest.shape() && Self::check_tables(self.formatted, &forest),
        )?;
        *self = Self::over(self.formatted, self.seed, forest);
        checkpoint::restore(self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.forest.pages().bytes());
    }

    fn check(&self, commands: &[u8]) -> bool {
        let mut reader = Reader::new(commands);
        let mut count = 0;
        while !reader.is_empty() {
            let Ok(command) = RoomCommand::decode(&mut reader) else { return false };
            count += 1;
            if count > COMMANDS_MAX || !self.is_within_limits(&command.action) {
                return false;
            }
        }
        true
    }
}

impl Chat {
    /// Checks sizes only. An invalid name of legal size gets its own error when the command is executed.
    fn is_within_limits(&self, action: &Action<'_>) -> bool {
        let Subject { room, user, .. } = action.subject();
        let content = match action.carrier() {
            Command::Publish(publish) => {
                publish.content_type.len() <= CONTENT_TYPE_MAX
                    && publish.body.len() <= self.limits.body_max as usize
            }
            Command::Erase(erase) => erase.author.len() <= USER_NAME_MAX,
            _ => true,
        };
        content && room.len() <= ROOM_NAME_MAX && user.len() <= USER_NAME_MAX
    }
}

impl fmt::Debug for Chat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chat").field("limits", &self.limits).field("usage", &self.usage()).finish()
    }
}
