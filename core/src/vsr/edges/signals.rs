//! The built-in bus: replicas forward the signals of one edge to all others.
//!
//! An edge sends a batch to the replica that it follows. That replica forwards it to the other replicas, and each
//! forwards it to its own followers, so signals need no primary.
//!
//! Invariant: a batch passes at most two replicas, and is dropped before it can compete with the log for buffers
//! or time.

use core::time::Duration;

use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::types::{Address, EdgeId};
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::frame::{Command, Frame};
use crate::wire::signal::BATCH_MAX;

/// The budget that one sent frame uses: a replica sends at most 20,000 a second.
const FRAME_COST: Duration = Duration::from_micros(50);
/// How much budget may be used in advance.
const BURST: Duration = Duration::from_millis(20);

impl<M: Machine> Replica<M> {
    /// Forwards a batch that came from the edge `origin`, or else from another replica.
    pub(in crate::vsr) fn on_signal(&mut self, origin: Option<EdgeId>, frame: &Frame, effects: &mut Effects) {
        let (now, size) = (self.now.mono, frame.body().len());
        if !(1..=BATCH_MAX).contains(&size) {
            return self.ignore(Ignored::Malformed);
        }
        if self.edges.signals_paid_at.since(now) >= BURST || !self.pool.has_plenty(size, 1) {
            return self.ignore(Ignored::NoRoom);
        }
        let (mut copy, before) = (self.frame(Command::Signal), effects.len());
        (copy.header.payload_digest, copy.payload) = (frame.header.payload_digest, frame.payload.clone());
        if origin.is_some() {
            self.broadcast(&copy, effects);
            self.send_outside(&copy, effects);
        }
        let followers = self.feed.listeners(frame.body(), now, self.protocol_timeouts.follow_lease);
        for (edge, follow_id) in followers.filter(|(edge, _)| Some(*edge) != origin) {
            let mut frame = copy.clone();
            frame.header.set_follow_id(follow_id);
            effects.push(Effect::Send { to: Address::Edge(edge), frame });
        }
        let sent = u32::try_from(effects.len() - before).expect("few peers and followers");
        self.edges.signals_paid_at = self.edges.signals_paid_at.max(now).after(FRAME_COST * sent);
    }
}
