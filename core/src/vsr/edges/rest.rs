//! The replica's side of resting sessions, which their edges renew only once in [`Upkeep::CYCLE`].
//!
//! Invariant: a primary that has offered a rest notifies its edges within one ping interval of its next commit. Their
//! renewals then detect a hung feed as they do in a busy shard.

use crate::link::Upkeep;
use crate::machine::Machine;
use crate::types::EdgeId;
use crate::vsr::replica::Replica;
use crate::wire::flags::ping_client;
use crate::wire::flags::pong_client::{MAY_REST, ROUTINE};
use crate::wire::frame::{Command, FrameHeader};

impl<M: Machine> Replica<M> {
    /// Offers a rest if `asked` is a routine renewal and the shard is idle. Returns the additional flags of the pong.
    pub(super) fn offer_rest(&mut self, edge: EdgeId, asked: &FrameHeader) -> u16 {
        if asked.command() != Command::PingClient || asked.flags.get() & ping_client::ROUTINE == 0 {
            return 0;
        }

        // A full shard must soon find a silent session to evict, and short leases ask for fast detection too.
        let lease = self.timeouts.session_lease.min(self.protocol_timeouts.follow_lease);
        if !self.is_idle() || self.sessions.is_full() || lease <= Upkeep::CYCLE * 2 {
            return ROUTINE;
        }

        if self.is_primary() {
            let commit = self.commit_min();
            self.edges.rest_offered_at.get_or_insert(commit);

            // The rest is not silence. Otherwise a shorter outage would end the presence of the edge's users.
            self.renew_lease(edge, self.now.mono.after(Upkeep::CYCLE));
        }
        ROUTINE | MAY_REST
    }

    /// Primary: announces itself again at the end of this turn, if resting edges would otherwise miss a change.
    ///
    /// This runs on the ping timer, so that the first message after a rest does not wait for a write to every edge.
    pub(in crate::vsr) fn end_outdated_rests(&mut self) {
        let is_outdated = |op| op != self.commit_min() || self.lacks_quorum();
        if self.edges.rest_offered_at.is_some_and(is_outdated) {
            self.edges.announced = false;
        }
    }
}
