//! Abdication: a primary that can still send heartbeats but is unfit steps down (H18, H19, H20, H60).
//!
//! The primary asks for the next view itself and its backups join at once. No step of the view change is
//! skipped. It abdicates only for a problem that another primary would not have, so not when all replicas
//! stall.

use core::fmt;
use core::time::Duration;

use crate::io::Effects;
use crate::machine::Machine;
use crate::types::Instant;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::progress::Acked;
use crate::vsr::maintenance::disk_full::Space;
use crate::vsr::replica::Replica;

/// Why a primary steps down. Each reason has a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Abdication {
    /// It receives nothing from a quorum, although it may be able to send.
    HearsNobody,
    /// It receives frames, but no quorum answers its own.
    HeardByNobody,
    /// Its entries reach no quorum, committed entries cannot be executed, or only its own log is full.
    NoProgress,
    /// Its disk is slow while its peers' disks are not.
    SlowDisk,
    /// Its clock disagrees with the majority.
    Clock,
    /// It needs entries that only survive in a peer's checkpoint, so it cannot execute committed ops.
    Behind,
}

impl Abdication {
    /// All reasons, in the order of their counters.
    pub const ALL: [Self; 6] =
        [Self::HearsNobody, Self::HeardByNobody, Self::NoProgress, Self::SlowDisk, Self::Clock, Self::Behind];

    fn mark(self) -> Mark {
        match self {
            Self::HearsNobody => Mark::AbdicateHearsNobody,
            Self::HeardByNobody => Mark::AbdicateHeardByNobody,
            Self::NoProgress => Mark::AbdicateNoProgress,
            Self::SlowDisk => Mark::AbdicateSlowDisk,
            Self::Clock => Mark::AbdicateClock,
            Self::Behind => Mark::PrimaryBehind,
        }
    }

    /// Whether heartbeats stop, because appearing alive would do harm. For the other reasons the primary
    /// keeps serving until its successor takes over.
    fn stops_heartbeats(self) -> bool {
        !matches!(self, Self::SlowDisk | Self::Clock)
    }
}

impl fmt::Display for Abdication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HearsNobody => "no messages from a quorum",
            Self::HeardByNobody => "no answers from a quorum",
            Self::NoProgress => "commits or execution have stalled",
            Self::SlowDisk => "the disk is much slower than those of its peers",
            Self::Clock => "the clock disagrees with the majority",
            Self::Behind => "the log lacks entries that only a peer's checkpoint covers",
        })
    }
}

/// After abdicating for a bad clock or slow disk, a replica does not do so again for this long. The other
/// replicas may be worse.
const COOLDOWN: Duration = Duration::from_secs(10);
/// A disk with less latency than this never counts as slow.
const SLOW_LATENCY_MIN: Duration = Duration::from_millis(100);
/// A disk counts as slow only with more than this multiple of its peers' latency.
const SLOW_FACTOR: u32 = 8;

/// A replica's assessment of its own fitness to lead.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Fitness {
    counts: [u64; Abdication::ALL.len()],
    /// Why we are abdicating, if we are.
    asking: Option<Abdication>,
    slow_since: Option<Instant>,
    /// When our current or latest write was last found to be slow.
    slow_write_at: Option<Instant>,
    /// When we last abdicated because of our clock or disk.
    cooldown_from: Option<Instant>,
    /// Since when queued requests have been waiting for a buffer.
    pub(in crate::vsr) starved: Option<Instant>,
    /// When an entry was last executed here.
    pub(in crate::vsr) executed: Instant,
    pub(in crate::vsr) space: Space,
}

impl Fitness {
    /// Resets the state that belongs to one view.
    pub(in crate::vsr) fn begin_view(&mut self, now: Instant) {
        self.asking = None;
        self.slow_since = None;
        self.slow_write_at = None;
        self.starved = None;
        self.executed = now;
    }
}

impl<M: Machine> Replica<M> {
    /// How often this replica abdicated for each reason, in the order of [`Abdication::ALL`].
    #[must_use]
    pub fn abdications(&self) -> &[u64; Abdication::ALL.len()] {
        &self.fitness.counts
    }

    /// Checks fitness before each heartbeat. Returns whether the heartbeat may be sent.
    pub(in crate::vsr) fn consider_abdicating(&mut self, effects: &mut Effects) -> bool {
        if self.is_only_voter() {
            return true;
        }
        match self.reason_to_abdicate() {
            Some(why) => {
                self.abdicate(why, effects);
                !why.stops_heartbeats()
            }
            None => {
                self.cancel_abdication();
                true
            }
        }
    }

    /// Asks for the next view. This replica stays primary until a quorum asks too.
    pub(in crate::vsr) fn abdicate(&mut self, why: Abdication, effects: &mut Effects) {
        // An abdication is repeated with each heartbeat, but counted once.
        if self.view_change.asked() <= self.view {
            self.fitness.counts[why as usize] += 1;
            self.mark(why.mark());
            self.fitness.asking = Some(why);
            if !why.stops_heartbeats() {
                self.fitness.cooldown_from = Some(self.now.mono);
            }
        }
        self.ask_view_change(self.view + 1, effects);
    }

    /// Primary: whether it is abdicating for lack of a quorum. It keeps asking until a quorum returns.
    pub(in crate::vsr) fn lacks_quorum(&self) -> bool {
        let why = self.fitness.asking.filter(|_| self.is_primary());
        matches!(why, Some(Abdication::HearsNobody | Abdication::HeardByNobody))
    }

    /// Cancels an abdication whose cause went away before another replica took over.
    fn cancel_abdication(&mut self) {
        // `reason_to_abdicate` does not check for `Behind`, so it cannot show that this cause went away.
        let passed = self.fitness.asking.is_some_and(|why| why != Abdication::Behind);
        if passed {
            self.mark(Mark::AbdicationPassed);
            self.fitness.asking = None;
            self.view_change.withdraw();
        }
    }

    fn reason_to_abdicate(&mut self) -> Option<Abdication> {
        let needed = usize::from(self.members.quorums().replication) - 1;
        let timeout = self.peer_timeout();
        if self.reachable_voters(timeout) < needed {
            return Some(Abdication::HearsNobody);
        }
        if self.voters_answered(timeout) < needed {
            return Some(Abdication::HeardByNobody);
        }
        if self.is_stuck() {
            return Some(Abdication::NoProgress);
        }
        self.local_abdication_reason()
    }

    /// A slow disk or bad clock, which matter only if the other replicas are better.
    fn local_abdication_reason(&mut self) -> Option<Abdication> {
        let now = self.now.mono;
        let tolerated = self.timeouts.unfit;
        let is_slow_now = self.has_slow_disk();
        self.fitness.slow_since = is_slow_now.then(|| self.fitness.slow_since.unwrap_or(now));
        let is_disk_slow = self.fitness.slow_since.is_some_and(|since| now.since(since) >= tolerated);
        let is_clock_wrong = self.clock_disagreement().is_some_and(|time| time >= tolerated);

        let asking = self.fitness.asking.is_some();
        if !asking && self.fitness.cooldown_from.is_some_and(|at| now.since(at) < COOLDOWN) {
            return None;
        }
        if is_disk_slow { Some(Abdication::SlowDisk) } else { is_clock_wrong.then_some(Abdication::Clock) }
    }

    /// Whether this primary makes no progress: the oldest entry reaches no quorum, committed entries are
    /// not executed, or it alone cannot prepare for lack of a buffer or of log space (H35). If peers
    /// answer, another primary would hardly do better, so the timeout is longer. An uncommitted entry is
    /// tolerated indefinitely while our own write is pending too, or while no quorum has disk space.
    fn is_stuck(&self) -> bool {
        let now = self.now.mono;
        let uncommitted = self.journal.head > self.commit_max;
        let unexecuted = self.commit_max > self.commit_min();
        let tolerated = self.timeouts.no_progress;
        let stalled = self.writes.durable_op() < self.journal.head;

        if self.pipeline.has_queued()
            && self.fitness.starved.is_some_and(|since| now.since(since) > tolerated)
        {
            return true;
        }

        if uncommitted && now.since(self.progress.advanced_at()) > tolerated {
            return !stalled
                && now.since(self.progress.advanced_at()) > tolerated * 4
                && self.others_have_disk_space();
        }

        // If log writes stall too, either our disk is slow (a separate reason) or all disks have stalled.
        if !stalled && self.is_alone_at_op_limit() && now.since(self.progress.advanced_at()) > tolerated {
            return true;
        }

        // Peers may have adopted a membership that we cannot make durable, which blocks all later entries.
        let is_wanted = self.pipeline.has_queued() || self.reads.waiting() > 0;
        let awaits_members = is_wanted && self.is_membership_unsettled();
        (unexecuted || awaits_members)
            && now.since(self.fitness.executed.max(self.progress.advanced_at())) > tolerated * 4
    }

    /// Whether `has` holds for enough other voters to form a quorum, or for all of them if there are fewer.
    pub(in crate::vsr) fn holds_for_peer_quorum(&self, has: impl Fn(&Acked) -> bool) -> bool {
        let peers = self.members.voters().filter(|id| *id != self.me);
        peers.filter(|id| self.progress.of(*id).is_some_and(&has)).count() >= self.peer_quorum()
    }

    /// Whether our disk is many times slower than those of a quorum of peers (or all peers) that make
    /// progress.
    fn has_slow_disk(&mut self) -> bool {
        let now = self.now.mono;
        let next = self.writes.durable_op() + 1;
        let theirs = self.peers_flush();
        let bound = SLOW_LATENCY_MIN.max(theirs.unwrap_or_default() * SLOW_FACTOR);

        // The current write: the peers already have this entry.
        let waits = next <= self.journal.head
            && self.detector.sent_at(next).is_none_or(|sent| now.since(sent) > bound)
            && self.holds_for_peer_quorum(|acked| acked.op >= next);

        if waits || self.detector.latest_ack(self.me) > bound {
            self.fitness.slow_write_at = Some(now);
        }

        // Recent writes. A quiet shard has few samples, so the mean alone may stem from a stall long ago.
        let ours = self.detector.ack_mean(self.me);
        let lags = theirs.is_some()
            && self.fitness.slow_write_at.is_some_and(|at| now.since(at) < self.timeouts.unfit)
            && ours.is_some_and(|ours| ours > bound)
            && self.holds_for_peer_quorum(|acked| acked.op > 0 && now.since(acked.at) < self.timeouts.unfit);

        waits || lags
    }
}
