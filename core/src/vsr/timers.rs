//! A replica's timers. Each is a named deadline; there is no periodic tick.

use crate::types::Instant;

/// Why a replica wants to be woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Timer {
    /// Primary: send a heartbeat.
    Heartbeat,
    /// Backup: the primary was silent for too long.
    PrimarySilent,
    /// Repeat a request for a view change, or abandon the one in progress.
    ViewChange,
    /// Primary: resend unacknowledged prepares.
    Resend,
    /// Repeat a repair or state transfer request.
    Repair,
    /// Ask another peer for blocks that are corrupt here.
    Blocks,
    /// Scrub the next block or slot.
    Scrub,
    /// Process the next chunk of a key rotation.
    Rotation,
    /// Write zeros over the next free block.
    Wiping,
    /// Exchange views and checkpoints with the other replicas.
    Ping,
    /// Primary: expire the sessions of silent edges.
    Lease,
    /// Primary: prepare the next no-op entry to free a full grid.
    Freeing,
    /// Primary: repeat or abandon a leader transfer.
    HandOver,
    /// Repeat the rollback check's request to peers that have not answered.
    Recall,
}

const TIMERS: [Timer; 14] = [
    Timer::Heartbeat,
    Timer::PrimarySilent,
    Timer::ViewChange,
    Timer::Resend,
    Timer::Repair,
    Timer::Blocks,
    Timer::Scrub,
    Timer::Rotation,
    Timer::Wiping,
    Timer::Ping,
    Timer::Lease,
    Timer::Freeing,
    Timer::HandOver,
    Timer::Recall,
];

#[derive(Clone, Debug, Default)]
pub(super) struct Timers {
    at: [Option<Instant>; TIMERS.len()],
    /// The earliest deadline, cached because it is read several times per turn and rarely changes.
    next: Option<(Instant, Timer)>,
}

impl Timers {
    pub(super) fn set(&mut self, timer: Timer, at: Instant) {
        self.clear(timer);
        self.at[timer as usize] = Some(at);
        self.next = Some(self.next.map_or((at, timer), |next| next.min((at, timer))));
    }

    /// Sets a timer, unless it is already set to an earlier time.
    pub(super) fn set_if_earlier(&mut self, timer: Timer, at: Instant) {
        self.set(timer, self.at[timer as usize].map_or(at, |old| old.min(at)));
    }

    pub(super) fn clear(&mut self, timer: Timer) {
        self.at[timer as usize] = None;
        if self.next.is_some_and(|(_, next)| next == timer) {
            self.next = TIMERS.iter().filter_map(|timer| Some((self.at[*timer as usize]?, *timer))).min();
        }
    }

    pub(super) fn is_set(&self, timer: Timer) -> bool {
        self.at[timer as usize].is_some()
    }

    pub(super) fn next(&self) -> Option<(Instant, Timer)> {
        self.next
    }

    /// Takes one timer that is due.
    pub(super) fn due(&mut self, now: Instant) -> Option<Timer> {
        let (at, timer) = self.next()?;
        (at <= now).then(|| {
            self.clear(timer);
            timer
        })
    }
}
