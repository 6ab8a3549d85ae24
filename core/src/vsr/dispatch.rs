//! Dispatch of incoming frames: validation, replay protection and routing to handlers.
//!
//! Invariant: a frame that is misaddressed, from an unknown sender or replayed has no effect (I25).

use super::diagnostics::marks::Mark;
use super::lifecycle::reconfigure::is_vote;
use super::mirror::OUTSIDE;
use super::replica::{Ignored, Replica, ShardConfig, Status};
use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::shard::membership::MEMBERS_MAX;
use crate::types::{Address, EdgeId, ReplicaId};
use crate::wire::frame::{Command, Frame};

/// Additional senders with replay protection: operators, and edges without a session.
const OTHERS_MAX: usize = 64;

/// The number of senders tracked for replay protection: peers, edges with a session, and others.
pub(super) fn senders_max(config: &ShardConfig) -> usize {
    MEMBERS_MAX + usize::from(config.sessions) + OTHERS_MAX
}

impl<M: Machine> Replica<M> {
    /// Whether recovery is still reading the disk, as opposed to waiting for the membership or for
    /// bootstrap.
    fn reads_disk(&self) -> bool {
        self.status == Status::Recovering && !self.waits_for_members() && !self.is_bootstrapping()
    }

    pub(super) fn on_frame(&mut self, from: Address, frame: Frame, effects: &mut Effects) {
        let header = &frame.header;
        let ours = header.cluster.get() == self.config.cluster.0
            && header.shard.get() == self.config.shard.0
            && header.from() == Some(from)
            && header.to() == Some(self.address())
            && from != self.address();
        if !ours {
            return self.ignore(Ignored::Stranger);
        }
        // Until recovery ends, the replica does not know its own state, and its incarnation is not durable
        // (H03).
        if self.reads_disk() {
            return self.ignore(Ignored::NotNow);
        }
        if let Address::Replica { shard, replica } = from
            && (self.is_mirror() || shard != self.config.shard || header.config.get() == OUTSIDE)
        {
            return self.on_outside_frame((shard, replica), &frame, effects);
        }
        if let Address::Replica { replica, .. } = from
            && self.is_foreign(header)
            && !self.is_bootstrapping()
        {
            return self.on_foreign_frame(replica, &frame, effects);
        }
        let counts = self.counts(from, &frame);
        match from {
            Address::Edge(_) if !counts => self.ignore(Ignored::SaidAgain),
            Address::Edge(edge) => self.on_edge_frame(edge, &frame, effects),
            Address::Replica { replica, .. } => {
                // Compare even for an unknown sender, which may belong to an older or newer configuration.
                // Do not ask a peer that is sending its membership: until we adopt it, the exchange would
                // loop.
                let has_members = header.command() == Command::Members && frame.payload.is_some();
                let same = self.compare_members(replica, header.config.get(), has_members, effects);
                if ![0, self.sizes].contains(&header.sizes.get()) {
                    return self.on_size_mismatch(replica, effects);
                }
                if header.command() == Command::Members {
                    return self.on_members(&frame, effects);
                }
                if self.peer_seen_at.get(replica).is_none() {
                    return self.ignore(Ignored::Stranger);
                }
                if self.handle_bootstrap_frame(replica, &frame, effects) {
                    return;
                }
                if !counts {
                    return self.on_replayed_frame(replica, &frame, effects);
                }
                self.remember(replica, &frame.header);
                if !same && is_vote(header.command()) {
                    self.mark(Mark::MembersElsewhere);
                    return self.ignore(Ignored::OtherMembers);
                }
                if self.status == Status::Recovering {
                    return self.ignore(Ignored::NotNow);
                }
                self.peer_seen_at.set(replica, self.now.mono);
                self.learn_history_id(&frame.header);
                self.note_release(replica, &frame.header);
                self.wake_for_frame(from, &frame.header);
                self.on_peer_frame(replica, frame, effects);
            }
        }
    }

    /// Handles a peer formatted with other sizes, which would execute the log differently (H39). A running
    /// replica ignores it. A starting replica exits if that peer is a voter.
    fn on_size_mismatch(&mut self, from: ReplicaId, effects: &mut Effects) {
        let begins = self.status == Status::Recovering || self.awaits_rollback_check();
        if begins && (self.members.is_unknown() || self.members.is_voter(from)) {
            effects.push(Effect::Stop(Fatal::SizesDiffer));
        }
        self.ignore(Ignored::Stranger);
    }

    /// Whether a frame is new, not a replay, and comes from the sender's current process.
    pub(super) fn counts(&mut self, from: Address, frame: &Frame) -> bool {
        let (members, sessions) = (&self.members, &self.sessions);
        let keeps = |other| match other {
            Address::Replica { replica, .. } => members.get(replica).is_some(),
            Address::Edge(edge) => sessions.of_client(edge.0).is_some(),
        };
        let (header, now) = (&frame.header, self.now.mono);
        self.windows.admit(from, header, now, keeps)
            || (header.command() == Command::Pong
                && self.asked_at(frame).is_some_and(|asked| self.windows.answers(from, header, asked, now)))
    }

    /// Drops a replayed frame, but still answers a ping with one pong. The sender may be running on a
    /// rolled-back file and must find out (H23).
    fn on_replayed_frame(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        if frame.header.command() == Command::Ping && self.status != Status::Recovering {
            self.answer_ping(from, frame, effects);
        }
        self.ignore(Ignored::SaidAgain);
    }

    pub(super) fn on_edge_frame(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        self.wake_for_frame(Address::Edge(edge), &frame.header);
        match frame.header.command() {
            Command::PingClient => self.on_ping_client(edge, frame, effects),
            Command::Request => self.on_request(edge, frame, effects),
            Command::Follow => self.on_follow(edge, frame, effects),
            Command::Query => self.on_query(edge, frame, effects),
            Command::Signal => self.on_signal(Some(edge), frame, effects),
            Command::Reconfigure => self.on_reconfigure(edge, frame, effects),
            Command::HandOver => self.on_leader_transfer_request(edge, frame, effects),
            _ => self.ignore(Ignored::NotNow),
        }
    }

    fn on_peer_frame(&mut self, from: ReplicaId, frame: Frame, effects: &mut Effects) {
        match frame.header.command() {
            Command::Ping => self.on_ping(from, &frame, effects),
            Command::Pong => self.on_pong(from, &frame, effects),
            Command::Prepare => self.on_prepare(from, &frame, effects),
            Command::PrepareOk => self.on_prepare_ok(from, &frame, effects),
            Command::Commit => self.on_commit(from, &frame, effects),
            Command::StartViewChange => self.on_start_view_change(from, &frame, effects),
            Command::DoViewChange => self.on_do_view_change(from, &frame, effects),
            Command::StartView => self.on_start_view(from, &frame, effects),
            Command::RequestStartView => self.on_request_start_view(from, &frame, effects),
            Command::RequestHeaders => self.on_request_headers(from, &frame, effects),
            Command::Headers => self.on_headers(&frame, effects),
            Command::RequestPrepare => self.on_request_prepare(from, &frame, effects),
            Command::RequestBlocks => self.on_request_blocks(from, &frame, effects),
            Command::Block => self.on_block(from, &frame, effects),
            Command::HandOver => self.on_leader_transfer(from, &frame, effects),
            Command::Checkpoint => self.on_checkpoint(from, &frame, effects),
            Command::Signal => self.on_signal(None, &frame, effects),
            Command::PingClient | Command::Request | Command::Query => self.on_forwarded(&frame, effects),
            Command::PongClient | Command::Eviction | Command::Answer => {
                self.forward_to_edge(from, &frame, effects);
            }
            _ => self.ignore(Ignored::NotNow),
        }
    }
}
