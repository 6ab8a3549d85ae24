//! The chat state machine, which executes a shard's log. `docs/internals/chat.md` has a map of its modules.
//!
//! Invariant: `apply` is total, and its effects depend only on the log. No input can crash it (H49), a rejected
//! command leaves the state unchanged (I24), and a command's time is the op's timestamp plus the command's
//! index. After warm-up a publish to a room without members does not allocate:
//! [`Limits`] sizes every table.

mod access;
mod answer;
mod attachments;
mod attention;
mod buckets;
mod capacity;
pub mod chain;
mod changes;
mod checkpoint;
mod commands;
mod entries;
mod erasure_body;
mod eviction;
pub mod export;
mod fence;
mod fetch;
mod global;
mod guards;
mod history;
mod ids;
mod inbox;
mod inspect;
mod keys;
mod legacy;
mod long_names;
#[doc(hidden)]
pub mod lost;
mod members;
mod messages;
mod misses;
mod names;
mod people;
mod prefetch;
mod presence;
mod queries;
mod retention;
mod rooms;
mod rows;
mod shape;
mod shares;
mod state;
mod tables;
mod tasks;
#[cfg(test)]
pub(crate) mod tests;
mod time_reset;

use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use self::state::{Done, NEVER_FULL, Refusal, SECOND, Turn};
pub(crate) use self::tables::PACKING;
use self::tables::{Counters, Row as _, require};
use crate::machine::{At, Machine, PutAnswer, Unanswered, Visits};
use crate::shard::map::SYSTEM;
use crate::store::forest::Forest;
use crate::store::history::reader::Blocks;
use crate::store::layout::Layout;
use crate::store::pages::Packing;
use crate::types::ShardId;
use crate::wire::chat::COMMANDS_MAX;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::rooms::{Action, Guarded};
use crate::wire::rules::Rules;

#[doc(hidden)]
pub use self::attachments::comparison;
pub(crate) use self::buckets::Holding;
pub use self::erasure_body::erased_seq;
pub(crate) use self::global::AwaitedPeer;
pub use self::inspect::{RoomView, Usage};
pub use self::keys::KEY_AHEAD_MS;
pub(crate) use self::names::{
    StoredName, check_path_segment, direct_id, explain_user_name, is_long_name, is_vault, matches_pattern,
};
pub use self::names::{
    check_new_user_name, direct_room_id, is_new_user_name, is_room_id, is_room_name, is_user_name,
};
pub(crate) use self::retention::holds::LatePeer;
pub use self::shape::{forest_shape, shape_is_sane};
pub use self::state::Chat;
pub(crate) use self::state::Phase;
pub(crate) use self::tables::records::{global_excess, name_excess};
pub use crate::shard::limits::{LIMITS, Limits};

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
        Self::with_packing(limits, layout, seed, PACKING)
    }

    /// Like [`Self::new`], but it keeps even its first rooms as a large shard keeps its later ones. For tests.
    #[doc(hidden)]
    #[must_use]
    pub fn packed(limits: Limits, layout: &Layout) -> Self {
        Self::with_packing(limits, layout, 0, Packing { plain_pages: 0, dense_rooms: 2, ..PACKING })
    }

    /// Like [`Self::packed`], but its replica evicts every room as soon as it can. For tests, whose own reads get copies of
    /// the evicted rows while `is_inspected` returns true.
    #[doc(hidden)]
    #[must_use]
    pub fn evicting(limits: Limits, layout: &Layout, is_inspected: fn() -> bool) -> Self {
        let is_inspected = Some(is_inspected);
        Self::with_packing(
            limits,
            layout,
            0,
            Packing { plain_pages: 0, dense_rooms: 2, is_inspected, ..PACKING },
        )
    }

    fn with_packing(limits: Limits, layout: &Layout, seed: u64, packing: Packing) -> Self {
        assert!(limits.is_sane(), "limits are checked where they come from: {limits:?}");
        Self::over(limits, seed, Forest::with_packing(forest_shape(&limits, layout), packing))
    }
}

impl Machine for Chat {
    fn prefetch(
        &mut self,
        timestamp: u64,
        requests: &mut dyn Iterator<Item = &[u8]>,
        done: &mut usize,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        self.fetch(timestamp, requests, done, blocks)
    }

    fn set_visits(&mut self, visits: Visits) {
        self.visits = visits;
    }

    fn evict_idle(&mut self, slots: Range<u32>) -> u32 {
        self.evict_rooms(slots);
        self.rooms.len()
    }

    fn has_tasks(&self) -> bool {
        self.wants_ops() || self.awaits_tables()
    }

    fn has_backfill(&self) -> bool {
        self.wants_backfill()
    }

    fn backfill_command(&self, blocks: &mut dyn Blocks) -> Result<Option<Vec<u8>>, Unanswered> {
        self.wants_backfill().then(|| self.plan_backfill(blocks)).transpose()
    }

    fn advance_tasks(&mut self, feed: &mut Vec<u8>) {
        self.ensure_fetched(self.timestamp, &[]);
        self.begin_execution();
        self.run_tasks(feed);
        self.end_execution();
    }

    fn set_release(&mut self, release: u32) {
        let rules = Rules::of(release);
        if self.release != release {
            if rules.keeps_system_rooms {
                // The shard's retention stops applying to these rooms. What has expired must not reappear.
                self.cut_off_tenant(SYSTEM);
            }
            if rules.refuses_missed_rows {
                self.note_if_rowless();
            }
            self.had_copies_at_upgrade = self.forest.slots(tables::GlobalRow::TABLE) > 0;
            self.release = release;
            self.forest.allows_sector_maps = rules.sector_maps;
            Counters::at_mut(&mut self.forest, 0).set_release(release);
            if rules.indexes_authors {
                self.begin_indexing();
            }
        }

        if rules.rooms && !self.is_extended() {
            self.add_tables();
        }
        if rules.rows && !self.has_rows() {
            self.forest.enable_rows();
        }
    }

    fn set_origin(&mut self, shard: ShardId, op: u64) {
        self.op = op;
        self.cuts.begin_op(op);
        self.note_origin(shard);
    }

    fn set_view(&mut self, view: u64) {
        self.entry_view = view;
    }

    fn set_history(&mut self, id: u32, is_restored: bool, inherited_op: u64) {
        self.history_id = id;
        self.inherited_op = inherited_op;
        self.is_restored = is_restored;
    }

    fn history_command(&self) -> Option<Vec<u8>> {
        self.must_record_history()
            .then(|| global::history_command(self.history_id, self.has_inherited_copies()))
    }

    fn fence_of(&self, shard: ShardId) -> Option<u64> {
        (self.fence.to >= shard).then_some(if self.fence.to == shard { self.fence.op } else { 0 })
    }

    fn set_time(&mut self, timestamp: u64, reset_time: Option<u64>) {
        self.timestamp = timestamp;
        self.begin_entry(timestamp, reset_time);
        self.changes.expire(&mut self.forest, timestamp);
        if self.has_rows() {
            let clock = reset_time.unwrap_or(timestamp).saturating_add(self.clock_lead());
            self.forest.rows.advance_clock(clock);
        }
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
        self.ensure_fetched(at.time, commands);
        if self.forest.is_full() {
            // Advance retention so that expired messages free space even if every command is rejected (H35).
            self.advance_retention(self.reset_time.unwrap_or(at.time));
        }

        let mut reader = Reader::new(commands);
        let rules = self.rules();
        let is_known = |it: &Guarded<'_>| rules.rooms || it.command.plain().is_some();
        let decode = || Guarded::decode(&mut reader).ok().filter(is_known);
        let mut decoded = core::iter::from_fn(decode).fuse().take(COMMANDS_MAX).peekable();
        let mut count = 0;

        self.begin_execution();
        while decoded.peek().is_some() {
            let next = core::array::from_fn(|_| decoded.next());
            self.look_ahead(&next);
            for Guarded { terms, guard, command } in next.iter().flatten() {
                let index = at.index.saturating_add(count);
                let time = at.time.saturating_add(u64::from(index));
                let now = self.reset_time.unwrap_or(time);
                let context = command.context;
                let terms = terms.filter(|_| rules.fair_shares);
                let turn = Turn { op: at.op, index, time, now, session, rules, context, terms, excess: None };
                let outcome = self.execute(turn, &command.action, guard.as_ref(), feed);
                outcome.encode(reply).expect(NEVER_FULL);
                // Each imported entry has its own index.
                count +=
                    1 + if matches!(command.action, Action::Global(..)) { outcome.seq as u32 } else { 0 };
            }
        }

        self.end_execution();
        self.commands += u64::from(count);
        count
    }

    fn makes_room(&self, time: u64) -> bool {
        self.forest.frees() || self.has_expired_messages(time)
    }

    fn grown_memory(&self) -> u64 {
        self.added_memory()
    }

    fn growth(&self, spare: u64) -> Option<Vec<u8>> {
        self.growth_command(spare)
    }

    fn has_expired(&self, time: u64) -> bool {
        self.has_expired_messages(time)
    }

    fn expire(&mut self) {
        if self.has_rows() {
            self.cut_off_slots(0..u32::MAX);
        }
    }

    fn expiry_slice(&self, from: u32, steps: u32) -> Range<u32> {
        self.next_slice(from, steps)
    }

    fn has_expired_in(&self, slots: Range<u32>, time: u64) -> bool {
        self.retention.is_any() && self.has_uncut(slots, time)
    }

    fn expire_in(&mut self, slots: Range<u32>) {
        if self.rules().sliced_expiry {
            self.cut_off_slots(slots);
        }
    }

    fn session_closed(&mut self, _at: At, session: u64, feed: &mut Vec<u8>) -> u32 {
        self.presence.close(&mut self.forest, session, |forest, id, user| {
            presence::depart(forest, &mut self.quotas, &mut self.long_names, id, user, feed);
        });
        0
    }

    fn query(
        &self,
        query: &[u8],
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered> {
        let misses = self.missed_rows();
        let start = answer.len();
        queries::query(self, query, blocks, answer)?;

        // A query reads blocks, so it has a miss only if it calls a function that was meant for commands.
        if self.missed_rows() != misses {
            self.retract_answer(answer, start);
        }
        Ok(())
    }

    fn forest(&self) -> &Forest {
        &self.forest
    }

    fn forest_mut(&mut self) -> &mut Forest {
        &mut self.forest
    }

    fn restore(&mut self, forest: Forest) -> Result<(), Malformed> {
        require(forest.shape() == self.forest.shape() && tables::check_shapes(self.formatted, &forest))?;
        forest.rows.misses.add(self.missed_rows());
        *self = Self::over(self.formatted, self.seed, forest);
        checkpoint::restore(self)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.forest.pages().encode(out);
        self.forest.rows.encode_notes(out);
    }

    fn check(&self, commands: &[u8]) -> bool {
        let mut reader = Reader::new(commands);
        let mut count = 0;
        while !reader.is_empty() {
            let Ok(Guarded { command, .. }) = Guarded::decode(&mut reader) else { return false };
            count += 1;
            if count > COMMANDS_MAX || !self.is_within_limits(&command.action) {
                return false;
            }
        }
        true
    }
}

impl fmt::Debug for Chat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chat").field("limits", &self.limits).field("usage", &self.usage()).finish()
    }
}
