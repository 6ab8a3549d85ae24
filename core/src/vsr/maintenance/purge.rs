//! The schedule of purges (`store/forest/purge.rs`), which take erased and expired text off the disks.
//!
//! Invariant: a purge begins once a removal has waited for a third of the configured time, and only if a member has
//! something to remove. The wait follows from the replicated state, so neither a failover nor a restart renews it.
//!
//! A replica that has restarted or had a state transfer cannot tell whether it took part in the last purge. It asks for
//! another in its pings.

use core::ops::Range;
use core::time::Duration;

use crate::machine::Machine;
use crate::types::Instant;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::Replica;

/// Removals wait for one part in this many of the configured time, so that one purge serves many.
const WAIT_SHARE: u32 = 3;
/// How often in that time the primary looks for expired messages. Each check is a pass over all rooms.
const CHECKS: u32 = 16;
/// What replaces the configured time while a split waits.
const HURRIED: Duration = Duration::from_secs(3);
/// The session field of a no-op entry that cuts expired messages, and of one that also requests a purge.
const EXPIRE: u64 = 1;
const PURGE: u64 = 2;
/// The lowest byte of those orders for a slice of the room slots. Its start and end follow, in [`SLOT_BITS`] each.
const EXPIRE_SLICE: u8 = 4;
const PURGE_SLICE: u8 = 5;
const SLOT_BITS: u32 = 28;
const SLOT_MAX: u32 = (1 << SLOT_BITS) - 1;

fn slice_order(kind: u8, slots: &Range<u32>) -> u64 {
    (u64::from(slots.end.min(SLOT_MAX)) << SLOT_BITS | u64::from(slots.start)) << u8::BITS | u64::from(kind)
}

fn slice_of(order: u64) -> Range<u32> {
    let bounds = order >> u8::BITS;
    (bounds as u32 & SLOT_MAX)..(bounds >> SLOT_BITS) as u32
}

/// The room slots in which an order cuts expired messages.
pub(in crate::vsr) fn expiry_of(order: u64) -> Option<Range<u32>> {
    if matches!(order, EXPIRE | PURGE) {
        return Some(0..u32::MAX);
    }
    matches!(order as u8, EXPIRE_SLICE | PURGE_SLICE).then(|| slice_of(order))
}

#[derive(Debug, Default)]
pub(in crate::vsr) struct Purging {
    /// Since when this replica has seen the need for a purge while none was running.
    needed_since: Option<Instant>,
    /// The op of the latest purge that is known to have reached all of this file.
    confirmed: u64,
    next_check: Instant,
    /// Primary: the room slot at which the current check continues, or zero between checks.
    next_slot: u32,
    /// A split waits until every replica has had a purge that covers this op.
    awaited: Option<u64>,
    /// Primary: a peer has asked for a purge.
    pub(in crate::vsr) is_asked: bool,
}

impl<M: Machine> Replica<M> {
    /// For how long this replica's file may have held erased or expired text. `None` if it holds none.
    #[must_use]
    pub fn unpurged_for(&self) -> Option<Duration> {
        let (forest, purging) = (self.machine.forest(), &self.checkpointing.purging);
        let idle = self.now.wall.0.saturating_sub(self.shard_time());
        let logged = forest.unpurged_for().map(|age| Duration::from_nanos(age.saturating_add(idle)));
        // The shard's time does not advance while it is ahead of the clocks.
        let seen = purging.needed_since.map(|since| self.now.mono.since(since)).unwrap_or_default();
        (logged.is_some() || purging.confirmed < forest.latest_purge().0)
            .then(|| seen.max(logged.unwrap_or_default()))
    }

    fn has_waited(&self, time: Duration) -> bool {
        !self.protocol_timeouts.purge.is_zero() && time >= self.protocol_timeouts.purge / WAIT_SHARE
    }

    pub(in crate::vsr) fn asks_for_purge(&self) -> bool {
        let Purging { needed_since, awaited, confirmed, .. } = self.checkpointing.purging;
        let waited = needed_since.map(|it| self.now.mono.since(it));
        waited.is_some_and(|it| {
            self.has_waited(it) || (awaited > Some(confirmed) && it >= HURRIED / WAIT_SHARE)
        })
    }

    /// Hurries the purges up to an op, or ends that. Returns whether this file has had one.
    pub(crate) fn await_purge(&mut self, op: Option<u64>) -> bool {
        let purging = &mut self.checkpointing.purging;
        if core::mem::replace(&mut purging.awaited, op) != op {
            purging.next_check = self.now.mono;
            purging.next_slot = 0;
        }
        op.is_some_and(|op| purging.confirmed >= op)
    }

    /// Runs with each round of pings.
    pub(in crate::vsr) fn consider_purge(&mut self) {
        let (forest, purging) = (self.machine.forest(), &mut self.checkpointing.purging);
        if !forest.rows.is_enabled() || self.state_lost {
            return;
        }
        let ((covers, is_witnessed), is_purging) = (forest.latest_purge(), forest.is_purging());
        if purging.confirmed < covers && is_witnessed && !is_purging && self.journal.cleared() >= covers {
            purging.confirmed = covers;
        }
        let is_needed = !is_purging && (purging.confirmed < covers || forest.unpurged_for().is_some());
        purging.needed_since = is_needed.then(|| purging.needed_since.unwrap_or(self.now.mono));
        purging.is_asked &= !is_purging;
        if self.is_primary() {
            self.propose_purge(is_purging);
            // A busy primary sends no heartbeats, which start the empty entries otherwise.
            self.reclaim_space();
        } else {
            self.checkpointing.purging.is_asked = false;
            self.checkpointing.purging.next_slot = 0;
        }
    }

    fn propose_purge(&mut self, is_purging: bool) {
        let awaited = self.checkpointing.purging.awaited;
        let is_awaited =
            awaited.is_some_and(|op| self.machine.forest().latest_purge().0 < op || self.asks_for_purge());
        let (time, purging) =
            (awaited.map_or(self.protocol_timeouts.purge, |_| HURRIED), &mut self.checkpointing.purging);
        let is_queued = |pending: &Pending| matches!(pending, Pending::Maintain { .. });
        let is_early = purging.next_slot == 0 && self.now.mono < purging.next_check;
        if time.is_zero() || is_early || self.pipeline.queued().any(is_queued) {
            return;
        }
        if purging.next_slot == 0 {
            purging.next_check = self.now.mono.after(time / CHECKS);
        }

        let is_due =
            is_awaited || purging.is_asked || self.unpurged_for().is_some_and(|age| self.has_waited(age));
        if let Some(order) = self.check_next_slice(is_due && !is_purging) {
            self.enqueue(Pending::Maintain { order });
        }
    }

    /// Takes one step of a check, and returns the order that it needs. Only the last step requests a purge, which
    /// therefore covers all that had expired when the check began.
    fn check_next_slice(&mut self, wants_purge: bool) -> Option<u64> {
        // The time for purges is a guarantee, so a short one makes the slices longer.
        let ping = self.timeouts.ping.max(self.protocol_timeouts.idle_heartbeat);
        let steps = (self.protocol_timeouts.purge / CHECKS).as_millis() / ping.as_millis().max(1);
        let next_slot = &mut self.checkpointing.purging.next_slot;
        let slots = self.machine.expiry_slice(*next_slot, u32::try_from(steps).unwrap_or(u32::MAX));
        let is_last = slots.end == u32::MAX;
        *next_slot = if is_last { 0 } else { slots.end };

        let time = self.now.wall.0.max(self.shard_time());
        if is_last && slots.start == 0 {
            if wants_purge { Some(PURGE) } else { self.machine.has_expired(time).then_some(EXPIRE) }
        } else if is_last && wants_purge {
            Some(slice_order(PURGE_SLICE, &slots))
        } else {
            let order = slice_order(EXPIRE_SLICE, &slots);
            self.machine.has_expired_in(slots, time).then_some(order)
        }
    }

    /// Executes what the session field of a no-op entry orders.
    pub(super) fn execute_order(&mut self, order: u64) {
        self.execute_edge_limit(order);
        if matches!(order, EXPIRE | PURGE) {
            self.machine.expire();
        } else if let Some(slots) = expiry_of(order) {
            self.machine.expire_in(slots);
        }

        if order == PURGE || order as u8 == PURGE_SLICE {
            self.machine.forest_mut().request_purge(self.config.layout.wal_slots);
            // A short purge may begin and end between two pings.
            (self.checkpointing.purging.needed_since, self.checkpointing.purging.is_asked) = (None, false);
        }
    }
}
