//! Relaying: a backup forwards the frames of an edge whose link to the primary is down (H18).
//!
//! Invariant: a frame is forwarded at most once. A backup forwards only frames that come directly from an
//! edge, and only to the primary of its view. It forwards to an edge only frames that come directly from
//! that primary. A replica that is not primary drops forwarded requests.
//!
//! Replies are not relayed: every replica executes requests and stores their replies, so the backup replies
//! itself. What only the primary knows (pongs, evictions, linearizable reads) goes to the backup in a frame
//! that names the edge. The primary keeps no relay state.

use alloc::vec::Vec;
use core::time::Duration;

use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::types::{Address, EdgeId, Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::admission::well_formed;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::entry::RequestKind;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame, NUMBER_MAX};

/// The edges whose requests this backup forwards, and when each sent its last one.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Relay(Vec<(EdgeId, Instant)>);

impl Relay {
    pub(in crate::vsr) fn holds(&self) -> usize {
        self.0.len()
    }

    /// Records a request. When the list is full, the least recently active edge is dropped; it will retry.
    fn serve(&mut self, edge: EdgeId, now: Instant, lease: Duration, most: usize) {
        self.0.retain(|(other, sent)| *other != edge && now.since(*sent) < lease);
        if self.0.len() >= most {
            self.0.remove(0);
        }
        self.0.push((edge, now));
    }
}

impl<M: Machine> Replica<M> {
    /// Whether this replica sends replies to the edge.
    pub(in crate::vsr) fn answers(&self, client: u64) -> bool {
        let lease = self.protocol_timeouts.relay_lease;
        let asks = |(edge, at): &(EdgeId, Instant)| edge.0 == client && self.now.mono.since(*at) < lease;
        self.is_primary() || self.edges.relay.0.iter().any(asks)
    }

    /// Backup: answers or forwards an edge's frame. Returns false if the edge did not ask for relaying, or
    /// this replica is not executing and so would not learn the result.
    pub(in crate::vsr) fn forward(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) -> bool {
        let is_asked = frame.header.flags.get() & PASSED_ON != 0;
        let learns = !self.state_lost && self.sync.is_none() && !self.is_execution_stalled();
        if !is_asked || !self.is_backup() || self.is_mirror() || !learns {
            return false;
        }
        if frame.header.command() == Command::Request {
            let lease = self.protocol_timeouts.relay_lease;
            let edges_max = self.edges_max();
            self.edges.relay.serve(edge, self.now.mono, lease, edges_max);
            if self.answer_locally(edge, frame, effects) {
                return true;
            }
            self.mark(Mark::PassedOn);
        }
        let mut passed = self.copied(frame);
        // A client may choose any floor for a read, and peers reject frames with out-of-range numbers.
        passed.header.op = frame.header.op.get().min(NUMBER_MAX).into();
        passed.header.flags = (frame.header.flags.get() & !PASSED_ON).into();
        passed.header.set_relayed_edge(edge);
        self.send(self.primary_of(self.view), passed, effects);
        true
    }

    /// Handles malformed and already executed requests without the primary. Returns whether it did.
    fn answer_locally(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) -> bool {
        let Some((request, _)) = frame.payload.as_ref().and_then(|payload| well_formed(payload, edge)) else {
            self.ignore(Ignored::Malformed);
            return true;
        };
        if request.kind.get() == RequestKind::Register as u32 {
            self.registered_again(edge, &request, effects)
        } else {
            self.reply_again(edge, &request, effects)
        }
    }

    /// Primary: handles an edge's frame that a backup forwarded.
    pub(in crate::vsr) fn on_forwarded(&mut self, frame: &Frame, effects: &mut Effects) {
        if !self.is_primary() {
            return self.ignore(Ignored::NotNow);
        }
        self.on_edge_frame(frame.header.relayed_edge(), frame, effects);
    }

    /// Sends an answer by the path of its request.
    pub(in crate::vsr) fn send_back(
        &self,
        edge: EdgeId,
        asked: Option<&Frame>,
        mut answer: Frame,
        effects: &mut Effects,
    ) {
        let mut to = Address::Edge(edge);
        if let Some(relay @ Address::Replica { .. }) = asked.and_then(|asked| asked.header.from()) {
            to = relay;
            answer.header.set_relayed_edge(edge);
            if answer.header.command() == Command::PongClient {
                answer.header.flags |= PASSED_ON;
            }
        }
        effects.push(Effect::Send { to, frame: answer });
    }

    /// Backup: forwards the primary's answer to an edge.
    pub(in crate::vsr) fn forward_to_edge(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let is_ours = frame.header.view.get() == self.view && from == self.primary_of(self.view);
        if !self.is_backup() || !is_ours {
            return self.ignore(Ignored::NotNow);
        }
        let mut passed = self.copied(frame);
        // Keep the primary's commit number, which tells how much of the log the answer reflects.
        passed.header.commit = frame.header.commit;
        effects.push(Effect::Send { to: Address::Edge(frame.header.relayed_edge()), frame: passed });
    }

    /// Copies another node's frame into one with our own header.
    fn copied(&self, frame: &Frame) -> Frame {
        let mut copy = self.frame(frame.header.command());
        let (to, of) = (&mut copy.header, &frame.header);
        (to.op, to.flags, to.payload_digest) = (of.op, of.flags, of.payload_digest);
        to.copy_relayed_fields(of);
        copy.payload = frame.payload.clone();
        copy
    }
}
