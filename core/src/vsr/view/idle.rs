//! Idle mode: a shard without work sends its heartbeats and pings rarely.
//!
//! Invariant: a backup waits longer for the primary only while nothing needs the shard. Any work, and any edge that
//! misses the primary, wakes it, so a write waits for a failover about as long as in a busy shard.
//!
//! ```text
//! every member:  nothing to do for a period ─ MAY_IDLE in its pings and pongs
//! primary:       no member has objected for a period ─ heartbeats that announce the period
//! backup:        such a heartbeat ─ waits two more periods for the next one, and pings once per period
//! any replica:   work, or a reason to doubt the primary ─ wakes: short timeouts, and a ping without MAY_IDLE
//! ```

use core::time::Duration;

use crate::machine::Machine;
use crate::types::{Address, Instant};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::mirror::PROBE_EVERY;
use crate::vsr::replica::{Replica, Status, Timer};
use crate::wire::flags::ping::MAY_IDLE;
use crate::wire::flags::ping_client::SEARCHING;
use crate::wire::frame::{Command, FrameHeader};

/// Pings for which the peers of a woken replica may still have been silent for a period.
const WAKING_PINGS: u32 = 3;
/// The most samples that one idle heartbeat stands for. The estimate has forgotten all others by then.
const SAMPLES_MAX: u128 = 64;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Idle {
    /// The time between heartbeats, while the shard is idle.
    period: Option<Duration>,
    /// When this replica last had a reason to be awake.
    active_at: Instant,
    /// The time between heartbeats when the shard was last idle.
    last_period: Duration,
    /// Until when a peer may still be silent for `last_period`, because it has not woken yet.
    waking_until: Instant,
    /// Backup: the primary's last heartbeat announced a pause, which is no sample of its timing.
    is_gap_announced: bool,
}

impl<M: Machine> Replica<M> {
    /// Whether the shard is in idle mode, as far as this replica knows.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.idle.period.is_some()
    }

    /// The configured period, in whole milliseconds that fit a frame's flags. `None` if idle mode is off.
    fn idle_period(&self) -> Option<Duration> {
        let period = self.protocol_timeouts.idle_heartbeat;
        (period > self.timeouts.heartbeat)
            .then(|| Duration::from_millis(u16::try_from(period.as_millis()).unwrap_or(u16::MAX).into()))
    }

    fn has_work(&self) -> bool {
        let is_following = self.status == Status::Normal && !self.state_lost && self.sync.is_none();
        let is_log_done = self.commit_min().min(self.writes.durable_op()) >= self.journal.head;
        !is_log_done
            || !is_following
            || self.awaits_rollback_check()
            || self.view_change.asked() > self.view
            || self.pipeline.has_queued()
            || self.reads.waiting() > 0
            || self.leader_transfer.is_active()
            || self.is_membership_unsettled()
            || self.is_own_disk_full()
    }

    /// Whether this replica has had no reason to be awake for a whole period.
    pub(in crate::vsr) fn may_idle(&self) -> bool {
        self.idle_period().is_some_and(|period| self.now.mono.since(self.idle.active_at) >= period)
            && !self.has_work()
    }

    /// Call it at the end of each turn.
    pub(in crate::vsr) fn wake_for_work(&mut self) {
        if self.protocol_timeouts.idle_heartbeat > self.timeouts.heartbeat && self.has_work() {
            self.wake();
        }
    }

    /// Wakes for a frame of an edge that misses the primary, or of a peer that is not idle.
    pub(in crate::vsr) fn wake_for_frame(&mut self, from: Address, header: &FrameHeader) {
        let flags = header.flags.get();
        let is_reason = match (from, header.command()) {
            (Address::Edge(_), Command::PingClient) => flags & SEARCHING != 0,
            (Address::Replica { .. }, Command::StartViewChange) => true,
            // Backups do not count objections: the primary objects for as long as they do.
            (Address::Replica { .. }, Command::Ping | Command::Pong) => {
                self.is_primary() && (flags & MAY_IDLE == 0 || header.view.get() != self.view)
            }
            _ => false,
        };
        if !is_reason {
            return;
        }

        self.wake();
        if matches!(from, Address::Edge(_)) {
            self.suspect_primary();
        }
    }

    fn wake(&mut self) {
        let now = self.now.mono;
        self.idle.active_at = now;
        let Some(period) = self.idle.period.take() else { return };

        self.mark(Mark::IdleWoken);
        self.idle.last_period = period;
        self.idle.waking_until = now.after(self.timeouts.ping * WAKING_PINGS);

        self.timers.set_if_earlier(Timer::Ping, now);
        if self.is_primary() {
            self.timers.set_if_earlier(Timer::Heartbeat, now);
        } else if self.is_backup() {
            // The ping must wake the primary before its heartbeat can arrive.
            let trip = self.detector.trip_bound(self.primary_of(self.view)).unwrap_or_default();
            let silence = self.detector.with_jitter(self.primary_timeout()) + trip;
            self.timers.set_if_earlier(Timer::PrimarySilent, self.deadline_in(silence));
        }
    }

    /// Primary: enters or leaves idle mode before a heartbeat, and returns when the next one is due.
    pub(in crate::vsr) fn plan_heartbeat(&mut self) -> Instant {
        if self.may_idle() && self.peers().all(|peer| self.is_reachable(peer, self.peer_timeout())) {
            self.mark(Mark::IdleBegun);
            self.idle.period = self.idle_period();
        } else if self.is_idle() {
            self.wake();
        }
        self.idle.period.map_or(self.next_tick(self.timeouts.heartbeat), |it| self.now.mono.next_multiple(it))
    }

    /// The flags of a heartbeat: the period in milliseconds, or zero.
    pub(in crate::vsr) fn heartbeat_flags(&self) -> u16 {
        self.idle.period.map_or(0, |period| period.as_millis() as u16)
    }

    /// Backup: handles a heartbeat with these flags, which are not zero. One later heartbeat may be lost.
    pub(in crate::vsr) fn follow_idle_primary(&mut self, flags: u16) {
        let period = Duration::from_millis(flags.into());
        self.sample_idle_heartbeat(period);
        self.idle.period = Some(period);
        self.idle.is_gap_announced = true;

        self.view_change.withdraw();
        let silence = period * 2 + self.detector.with_jitter(self.primary_timeout());
        self.timers.set(Timer::PrimarySilent, self.deadline_in(silence));
    }

    /// Counts a punctual heartbeat for all those that it replaces. Otherwise a delay just before idle mode would keep the
    /// primary timeout long for as long as the shard idles.
    fn sample_idle_heartbeat(&mut self, period: Duration) {
        let gap = self.detector.on_primary_seen(self.now.mono);
        let interval = self.timeouts.heartbeat;
        if gap <= period + interval {
            let replaced = gap.as_nanos() / interval.as_nanos().max(1);
            (0..replaced.min(SAMPLES_MAX)).for_each(|_| self.detector.note_heartbeat(interval));
        }
    }

    /// Backup: the primary is awake. Returns whether it had announced the pause before this.
    pub(in crate::vsr) fn follow_awake_primary(&mut self) -> bool {
        if self.is_idle() {
            self.wake();
        }
        core::mem::take(&mut self.idle.is_gap_announced)
    }

    /// When the next pings are due. Idle ones leave at multiples of the period, together with those of other shards.
    pub(in crate::vsr) fn next_ping(&self) -> Instant {
        match self.idle.period.filter(|period| *period > self.timeouts.ping && self.may_idle()) {
            Some(period) => self.now.mono.next_multiple(period),
            None if self.is_mirror() => self.next_tick(PROBE_EVERY),
            None => self.next_tick(self.timeouts.ping),
        }
    }

    /// How much longer than usual a healthy peer may have been silent.
    pub(in crate::vsr) fn idle_allowance(&self) -> Duration {
        let is_waking = self.now.mono < self.idle.waking_until;
        self.idle.period.unwrap_or(if is_waking { self.idle.last_period } else { Duration::ZERO })
    }
}
