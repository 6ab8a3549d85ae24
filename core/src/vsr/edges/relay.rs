//! Edges that can't reach the primary, or that it can't reach: a backup passes on what they ask of it (H18).
//!
//! The one law: **what was passed on is never passed on again.** A backup passes on what an edge itself says to it, and
//! only to the primary of its view; and to an edge only what that primary itself says. Who gets a question from a replica
//! and does not lead drops it.
//!
//! Replies do not come back that way: every replica executes the requests and keeps their replies, so the backup answers
//! by itself, as soon as it has executed them. What only the primary knows (pongs, evictions, linearizable reads) it tells
//! the backup, in a frame that names the edge, and forgets it.

use alloc::vec::Vec;
use core::time::Duration;

use crate::io::{Effect, Effects};
use crate::machine::Machine;
use crate::types::{Address, EdgeId, Instant, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::log::normal::well_formed;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::entry::RequestKind;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame, NUMBER_MAX};

/// The edges whose requests this backup passes on, and when the last one came.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Relay(Vec<(EdgeId, Instant)>);

impl Relay {
    pub(in crate::vsr) fn holds(&self) -> usize {
        self.0.len()
    }

    /// Of more edges than there are sessions, the one that has sent nothing for longest is forgotten: it sends again.
    fn serve(&mut self, edge: EdgeId, now: Instant, lease: Duration, most: usize) {
        self.0.retain(|(other, sent)| *other != edge && now.since(*sent) < lease);
        if self.0.len() >= most {
            self.0.remove(0);
        }
        self.0.push((edge, now));
    }
}

impl<M: Machine> Replica<M> {
    /// Whether an edge hears from us what became of its requests.
    pub(in crate::vsr) fn answers(&self, client: u64) -> bool {
        let lease = self.protocol_timeouts.relay_lease;
        let asks = |(edge, at): &(EdgeId, Instant)| edge.0 == client && self.now.mono.since(*at) < lease;
        self.is_primary() || self.edges.relay.0.iter().any(asks)
    }

    /// Backup: does for an edge what can be done without its reaching the primary. False: it did not ask for that, or we
    /// would not learn what comes of it.
    pub(in crate::vsr) fn pass_on(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) -> bool {
        let is_asked = frame.header.flags.get() & PASSED_ON != 0;
        let learns = !self.state_lost && self.sync.is_none() && !self.execution_stands_still();
        if !is_asked || !self.is_backup() || !learns {
            return false;
        }
        if frame.header.command() == Command::Request {
            let lease = self.protocol_timeouts.relay_lease;
            self.edges.relay.serve(edge, self.now.mono, lease, usize::from(self.config.sessions));
            if self.answers_itself(edge, frame, effects) {
                return true;
            }
            self.mark(Mark::PassedOn);
        }
        let mut passed = self.copied(frame);
        // The floor of a read may be any number that a client made up, and a replica that says one is not listened to.
        passed.header.op = frame.header.op.get().min(NUMBER_MAX).into();
        passed.header.flags = (frame.header.flags.get() & !PASSED_ON).into();
        passed.header.set_relayed_edge(edge);
        self.send(self.primary_of(self.view), passed, effects);
        true
    }

    /// What is no request, and what was executed here already, is nothing for the primary.
    fn answers_itself(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) -> bool {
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

    /// Primary: a backup passes on what an edge said to it.
    pub(in crate::vsr) fn on_passed_on(&mut self, frame: &Frame, effects: &mut Effects) {
        if !self.is_primary() {
            return self.ignore(Ignored::NotNow);
        }
        self.on_edge_frame(frame.header.relayed_edge(), frame, effects);
    }

    /// Answers an edge the way its question came.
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

    /// Backup: the primary answers an edge through us.
    pub(in crate::vsr) fn pass_back(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let is_ours = frame.header.view.get() == self.view && from == self.primary_of(self.view);
        if !self.is_backup() || !is_ours {
            return self.ignore(Ignored::NotNow);
        }
        let mut passed = self.copied(frame);
        // Up to where the answer shows the log: that is for whoever gave it to say.
        passed.header.commit = frame.header.commit;
        effects.push(Effect::Send { to: Address::Edge(frame.header.relayed_edge()), frame: passed });
    }

    /// What another one said, in a frame of ours.
    fn copied(&self, frame: &Frame) -> Frame {
        let mut copy = self.frame(frame.header.command());
        let (to, of) = (&mut copy.header, &frame.header);
        (to.op, to.flags, to.payload_digest) = (of.op, of.flags, of.payload_digest);
        to.copy_relayed_fields(of);
        copy.payload = frame.payload.clone();
        copy
    }
}
