//! What a mirror knows of the shard's other copies, and which of them it asks.
//!
//! Invariant: a mirror gives up its state for a transfer only after it has seen another mirror with a complete state and
//! a longer log. Logs only grow, so the longest one always has its state, however old the reports are.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Copies, SILENT};
use crate::types::{Instant, ReplicaId, ShardId};
use crate::wire::flags::mirror::{COPYING, CURRENT, HAS_STATE};
use crate::wire::frame::FrameHeader;

#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    pub(super) id: ReplicaId,
    is_mirror: bool,
    /// It belongs to the source of the split that creates this shard.
    is_parent: bool,
    /// When its last position was asked for, and when it came.
    asked: Instant,
    heard: Option<Instant>,
    /// The shortest round trip.
    pub(super) trip: Duration,
    /// The committed ops that its log has, and its checkpoint.
    low: u64,
    pub(super) head: u64,
    checkpoint: u64,
    flags: u16,
    /// A commit number that the mirror has yet to reach, and a time at which it was the shard's.
    goal: Option<(u64, Instant)>,
    /// The op and root of the last checkpoint that it has announced.
    pub(super) root: (u64, u128),
}

impl Source {
    fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// How long an answer may take.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(100) + 2 * self.heard.map_or(Duration::ZERO, |at| at.since(self.asked))
    }
}

#[derive(Debug, Default)]
pub(super) struct Sources {
    me: ReplicaId,
    pub(super) all: Vec<Source>,
    /// The mirror has all that was committed at this time.
    pub(super) current_at: Option<Instant>,
    /// The highest commit number that any has reported.
    pub(super) commit: u64,
}

impl Sources {
    pub(super) fn keep(&mut self, copies: &Copies, (shard, me): (ShardId, ReplicaId)) {
        let source = |id| Source {
            id,
            is_mirror: copies.mirrors.contains(&id),
            is_parent: copies.relatives.contains(&id),
            ..self.get(id).cloned().unwrap_or_default()
        };
        let parents = copies.relatives.iter().copied().filter(|_| copies.other < shard);
        self.all = parents.chain(copies.all()).filter(|id| *id != me).map(source).collect();
        self.me = me;
    }

    pub(super) fn get(&self, id: ReplicaId) -> Option<&Source> {
        self.all.iter().find(|it| it.id == id)
    }

    pub(super) fn is_member(&self, id: ReplicaId) -> bool {
        self.get(id).is_some_and(|it| !it.is_mirror)
    }

    fn reachable(&self, now: Instant) -> impl Iterator<Item = &Source> + Clone {
        self.all.iter().filter(move |it| it.heard.is_some_and(|at| now.since(at) < SILENT))
    }

    /// Takes the answer to a probe of the time `asked`. `age` is how far behind its sender is.
    pub(super) fn record(
        &mut self,
        from: ReplicaId,
        pong: &FrameHeader,
        (asked, age): (Instant, Duration),
        now: Instant,
    ) {
        let Some(it) = self.all.iter_mut().find(|it| it.id == from && (it.asked..=now).contains(&asked))
        else {
            return;
        };
        it.trip = it.heard.map_or(Duration::MAX, |_| it.trip).min(now.since(asked));
        (it.asked, it.heard, it.flags) = (asked, Some(now), pong.flags.get());
        (it.low, it.head, it.checkpoint) = (pong.lowest_linked_op(), pong.op.get(), pong.checkpoint_op());
        // A parent that has yet to execute the fence may know of later commits.
        self.commit = self.commit.max(if it.is_parent { it.head } else { pong.commit.get() });
        if it.has(CURRENT) {
            it.goal.get_or_insert((pong.commit.get(), asked.before(age)));
        }
    }

    pub(super) fn on_reached(&mut self, op: u64) {
        for it in &mut self.all {
            self.current_at = self.current_at.max(it.goal.take_if(|(goal, _)| *goal <= op).map(|(_, at)| at));
        }
    }

    /// The copy from which to get the entries from `next` on. Only the first mirror asks a member, so that they cross to
    /// its region once. Each of `failures` moves on to another.
    pub(super) fn for_entries(
        &self,
        next: u64,
        (current, failures): (Option<ReplicaId>, usize),
        now: Instant,
    ) -> Option<ReplicaId> {
        let usable = self.reachable(now).filter(|it| it.low <= next && (it.head >= next || it.has(CURRENT)));
        let rank = |it: &&Source| {
            let distance = if it.is_mirror { 2 * u8::from(it.id > self.me) } else { 1 };
            (!it.is_parent, distance, Some(it.id) != current)
        };
        let chosen = if failures > 1 {
            usable.clone().nth(failures.checked_rem(usable.count())?)
        } else {
            usable.min_by_key(rank)
        };
        chosen.map(|it| it.id)
    }

    /// A copy with a checkpoint at `op` or later: one in this region if there is one, except at every other `attempt`.
    pub(super) fn for_blocks(&self, op: u64, attempt: usize, now: Instant) -> Option<ReplicaId> {
        let usable = self.reachable(now).filter(|it| it.has(HAS_STATE) && it.checkpoint >= op);
        let near = usable
            .clone()
            .filter(|it| (it.is_mirror || it.is_parent) && attempt.is_multiple_of(2))
            .max_by_key(|it| (it.is_parent, it.checkpoint));
        near.or_else(|| usable.clone().nth((attempt / 2).checked_rem(usable.count())?)).map(|it| it.id)
    }

    /// The number of mirrors that go first when all need a transfer.
    pub(super) fn rank(&self, now: Instant) -> u32 {
        self.reachable(now).filter(|it| it.is_mirror && it.id < self.me).count() as u32
    }

    pub(super) fn is_any_copying(&self, now: Instant) -> bool {
        self.reachable(now).any(|it| it.has(COPYING))
    }

    /// Whether a mirror with a log up to `head` may overwrite its state. Of two equal logs, the higher id counts as longer.
    pub(super) fn allow_transfer(&self, head: u64, now: Instant) -> bool {
        let keeps_more =
            |it: &Source| it.is_mirror && it.has(HAS_STATE) && (it.head, it.id) > (head, self.me);
        head == 0 || self.all.iter().all(|it| !it.is_mirror) || self.reachable(now).any(keeps_more)
    }
}
