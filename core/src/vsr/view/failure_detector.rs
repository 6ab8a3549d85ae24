//! Failure detection: adaptive timeouts, derived from measured latencies within configured bounds.
//!
//! The estimator is that of TCP's retransmission timer (Jacobson 1988): a running mean and a running
//! deviation. Safety does not depend on any timeout.

mod state;

use core::time::Duration;

pub(in crate::vsr) use self::state::Detector;
use crate::machine::Machine;
use crate::shard::membership::MEMBERS_MAX;
use crate::types::ReplicaId;
use crate::vsr::replica::{Adaptive, Replica, Timer};

impl Adaptive {
    /// The measured value clamped to the bounds, or `first` if there is none.
    #[must_use]
    pub fn hold(&self, measured: Option<Duration>) -> Duration {
        measured.map_or(self.first, |measured| measured.clamp(self.least, self.most))
    }
}

impl<M: Machine> Replica<M> {
    fn voting_peers(&self) -> impl Iterator<Item = ReplicaId> + '_ {
        self.members.voters().filter(|id| *id != self.me)
    }

    /// Peers whose acknowledgements, with ours, make a quorum.
    fn others_needed(&self) -> usize {
        usize::from(self.members.quorums().replication).saturating_sub(1)
    }

    /// The primary timeout, before jitter.
    pub(in crate::vsr) fn primary_timeout(&self) -> Duration {
        self.timeouts.primary_silent.hold(self.detector.heartbeat_bound().map(|bound| bound * 3))
    }

    /// Backup: shortens the wait for the primary, because an edge misses it too.
    ///
    /// The primary timeout is cautious: a single late heartbeat multiplies it, and a busy or idle shard has few samples
    /// to lower it again. With a second witness and a client that waits, only lasting delays count. The next frame of
    /// the primary restores the usual timeout.
    pub(super) fn suspect_primary(&mut self) {
        // Without a timer, this backup has already asked for a view change.
        if !self.is_backup() || !self.timers.is_set(Timer::PrimarySilent) {
            return;
        }

        let usual_gap = self.detector.heartbeat_mean().unwrap_or(self.timeouts.heartbeat);
        let timeout = self.timeouts.primary_silent.hold(Some(usual_gap * 2));
        // An idle primary sends its next heartbeat only after a ping has woken it.
        let trip = self.detector.usual_trip(self.primary_of(self.view));

        let silence = self.detector.with_jitter(timeout) + trip;
        self.timers.set_if_earlier(Timer::PrimarySilent, self.deadline_in(silence));
    }

    /// The retransmission timeout. It follows the acknowledgement that completes a quorum or, without such
    /// samples, the ping round trip.
    pub(in crate::vsr) fn resend_after(&self) -> Duration {
        if let Some(mirror) = &self.mirror {
            return mirror.timeout();
        }
        let acks = self.voting_peers().map(|id| self.detector.ack_bound(id));
        let trips = self.voting_peers().map(|id| self.detector.trip_bound(id));
        let late =
            nth(acks, self.others_needed()).or_else(|| nth(trips, self.others_needed()).map(|trip| trip * 2));
        self.timeouts.resend.hold(late)
    }

    /// How long a view change may take: several round trips, and the flushes between them.
    pub(in crate::vsr) fn view_change_timeout(&self) -> Duration {
        let trips = self.voting_peers().map(|id| self.detector.trip_bound(id));
        let measured = nth(trips, self.others_needed()).map(|trip| trip * 8);
        self.timeouts.view_change.hold(measured)
    }

    /// How long a peer may be silent before the primary considers it unreachable.
    pub(in crate::vsr) fn peer_timeout(&self) -> Duration {
        let trips = self.voting_peers().map(|id| self.detector.trip_bound(id));
        let trip = nth(trips, self.others_needed()).unwrap_or_default();
        (self.timeouts.ping * 3 + trip).min(self.timeouts.primary_silent.most * 2) + self.idle_allowance()
    }

    /// Number of other voters that answered within the given time.
    pub(in crate::vsr) fn voters_answered(&self, within: Duration) -> usize {
        let now = self.now.mono;
        let answered = |id: &ReplicaId| self.detector.answered(*id).is_some_and(|at| now.since(at) < within);
        self.voting_peers().filter(answered).count()
    }

    /// The mean time from a prepare to the acknowledgement that completes a quorum.
    pub(in crate::vsr) fn quorum_time(&self) -> Option<Duration> {
        nth(self.voting_peers().map(|id| self.detector.ack_mean(id)), self.others_needed())
    }

    /// The time that a quorum of peers (or all peers) needs to make an entry durable.
    pub(in crate::vsr) fn peers_flush(&self) -> Option<Duration> {
        nth(self.voting_peers().map(|id| self.detector.ack_mean(id)), self.peer_quorum())
    }

    /// Number of peers that form a quorum without us, capped at the number of other voters.
    pub(in crate::vsr) fn peer_quorum(&self) -> usize {
        let quorums = self.members.quorums();
        usize::from(quorums.replication.min(quorums.replicas - 1))
    }
}

/// The `n`th shortest of the estimates that exist, counting from 1.
fn nth(of: impl Iterator<Item = Option<Duration>>, n: usize) -> Option<Duration> {
    let mut all = [Duration::MAX; MEMBERS_MAX];
    let mut count = 0;
    for one in of.flatten().take(all.len()) {
        all[count] = one;
        count += 1;
    }
    all[..count].sort_unstable();
    all[..count].get(n.checked_sub(1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_are_clamped_to_the_bounds() {
        let ms = Duration::from_millis;
        let adaptive = Adaptive { first: ms(40), least: ms(20), most: ms(200) };
        let held = [None, Some(ms(1)), Some(ms(70)), Some(ms(900))].map(|measured| adaptive.hold(measured));
        assert_eq!(held, [ms(40), ms(20), ms(70), ms(200)]);
    }
}
