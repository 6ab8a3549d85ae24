//! What an edge does for one shard: its frames, its timers, and its part of a turn.

use alloc::vec::Vec;

use rand_chacha::rand_core::Rng as _;

use crate::edge::feed::Step;
use crate::edge::session::Answered;
use crate::edge::{Edge, EdgeTimer};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffect, EdgeEffects};
use crate::shard::membership::Members;
use crate::types::{Address, ConnectionId};
use crate::wire::codec::Reader;
use crate::wire::flags::pong_client::NORMAL;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame};

impl Edge {
    pub(in crate::edge) fn on_frame(&mut self, from: Address, frame: &Frame, effects: &mut EdgeEffects) {
        let is_open = match from {
            Address::Replica { shard, .. } => {
                self.if_open(shard, |edge| edge.on_shard_frame(from, frame, effects))
            }
            Address::Edge(_) => false,
        };
        self.stats.ignored += u64::from(!is_open);
    }

    pub(in crate::edge) fn on_peer_reset(&mut self, address: Address, effects: &mut EdgeEffects) {
        let (Address::Replica { shard, replica }, now) = (address, self.now.mono) else { return };
        self.if_open(shard, |Self { shard, .. }| {
            if replica == shard.feed.replica {
                shard.feed.move_on(shard.session.next_replica(replica), now);
                shard.follow_at = now;
            }
            shard.session.on_peer_reset(address, now, effects);
        });
    }

    pub(in crate::edge) fn end_shard_turn(&mut self, effects: &mut EdgeEffects) {
        self.exchange_signals(effects);
        self.report_rest();
        self.run_webhooks(effects);
        self.shard.session.turn_ended(self.now.mono, &self.shard.pool, effects);
        self.resume_waiting_reads(effects);
    }

    pub(in crate::edge) fn on_shard_timer(&mut self, timer: EdgeTimer, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        match timer {
            EdgeTimer::Resend => {
                self.shard.session.on_deadline(now, &self.shard.pool, effects);
                self.ask_again(effects);
            }
            EdgeTimer::Follow => {
                self.shard.feed.look_around(self.shard.session.next_replica(self.shard.feed.replica), now);
                if !self.shard.feed.follow_due {
                    self.send_follow(false, effects);
                }
                self.shard.session.renew(now, effects);
                self.shard.follow_at = self.next_tick(self.timeouts.follow_renew);
            }
            EdgeTimer::Ping => {
                if self.shard.interest.due.is_some_and(|at| at <= now) {
                    self.follow_if_due(effects);
                }
                self.ask_for_revocations(effects);
                self.push_inboxes(effects);
                self.run_webhooks(effects);
            }
        }
    }

    pub(in crate::edge) fn sweep_shard(&mut self, effects: &mut EdgeEffects) {
        let (now, retry) = (self.now.mono, self.timeouts.presence_retry);
        if self.shard.presence.refused_at.take_if(|since| now.since(*since) >= retry).is_some() {
            self.report_presence();
        }
        for waiter in self.shard.session.overdue(now) {
            self.give_up(waiter, ErrorCode::OutcomeUnknown, effects);
        }
        self.update_interest();
    }

    fn on_shard_frame(&mut self, from: Address, frame: &Frame, effects: &mut EdgeEffects) {
        let header = &frame.header;
        let ours = header.cluster.get() == self.config.cluster.0
            && header.from() == Some(from)
            && header.to() == Some(self.address());
        if !ours || self.is_from_before_fork(from) || !self.counts(from, frame) {
            self.stats.ignored += 1;
            return;
        }
        match header.command() {
            Command::Reply => match self.shard.session.on_reply(frame, self.now.mono) {
                Answered::Nothing => self.stats.ignored += 1,
                Answered::Registered { refused } => {
                    for waiter in refused {
                        self.give_up(waiter, ErrorCode::Overloaded, effects);
                    }
                    self.report_presence();
                }
                Answered::Reply { waiters, since, request } => {
                    self.answered(frame, (waiters, &request), since, effects);
                }
            },
            Command::PongClient => {
                self.shard.session.on_pong_client(frame, self.now.mono, &self.shard.pool, effects);
                self.on_position(from, frame);
            }
            Command::Eviction => {
                if self.shard.session.on_eviction(frame, self.now.mono) {
                    self.on_refused(effects);
                }
            }
            Command::Committed => self.on_committed(frame, effects),
            Command::Answer => self.on_answer(frame, effects),
            Command::Signal => self.on_signals(frame),
            Command::Members => self.on_members(frame),
            _ => self.stats.ignored += 1,
        }
    }

    fn on_committed(&mut self, frame: &Frame, effects: &mut EdgeEffects) {
        let (header, cursor) = (&frame.header, self.shard.feed.cursor);
        let (is_current, version) = (header.follow_id() == self.shard.feed.nonce, header.filter_version());
        if is_current && !self.shard.interest.accepts(version) {
            self.shard.feed.follow_due |= header.op.get() > cursor;
            return;
        }
        let step = self.shard.feed.on_committed(frame, self.now.mono);
        if is_current {
            self.shard.interest.confirm(version, self.shard.feed.last_seen());
        }
        match step {
            Step::Take => {
                self.on_events(frame.body(), header.op.get(), effects);
                self.copy_events(frame.body());
            }
            Step::Reset => {
                self.rescan_webhooks();
                self.reload_rosters(cursor);
                self.reload_managed();
                self.feed_was_reset();
            }
            Step::Gap => self.shard.feed.follow_due = true,
            Step::Old => {}
        }
    }

    /// Passes a replica's own commit position to the feed. A pong relayed from the primary does not describe
    /// its sender.
    fn on_position(&mut self, from: Address, pong: &Frame) {
        let header = &pong.header;
        let is_its_own = header.flags.get() & (PASSED_ON | NORMAL) == NORMAL;
        if let Address::Replica { replica, .. } = from
            && let Some(asked) = header.ping_time()
            && is_its_own
        {
            self.shard.feed.on_pong(replica, header.commit.get(), asked, self.now.mono);
        }
    }

    /// The replay filter: whether a frame is new and comes from the sender's current incarnation.
    fn counts(&mut self, from: Address, frame: &Frame) -> bool {
        let (header, now, session) = (&frame.header, self.now.mono, &self.shard.session);
        let keeps = |other| session.replicas.iter().any(|replica| session.address(*replica) == other);
        let asked = || header.ping_time().unwrap_or_default();
        self.shard.windows.hear(from, header, now, keeps)
            || (header.command() == Command::PongClient
                && self.shard.windows.answers(from, header, asked(), now))
    }

    /// The shard has no session for this edge. If it is the only shard, all clients are sent to other edges.
    fn on_refused(&mut self, effects: &mut EdgeEffects) {
        if self.shards.map.is_some() {
            for waiter in self.shard.session.forget_requests() {
                self.give_up(waiter, ErrorCode::TooManyEdges, effects);
            }
            return;
        }
        let connections: Vec<ConnectionId> = self.connections.iter().map(|(id, _)| *id).collect();
        for connection in connections {
            self.send_error(connection, 0, ErrorCode::TooManyEdges, effects);
            self.close(connection, CloseCode::GOING_AWAY, effects);
        }
        // No clients remain. They retry their unanswered commands elsewhere, with the same keys.
        self.shard.presence.unreported.clear();
        self.shard.session.forget_requests();
    }

    fn on_members(&mut self, frame: &Frame) {
        let Ok(members) = Members::decode(&mut Reader::new(frame.body())) else {
            self.stats.ignored += 1;
            return;
        };
        self.shard.session.on_members(&members, self.now.mono);
        self.leave_removed_replica();
        if self.shard.members.as_ref().is_none_or(|known| known.number < members.number) {
            self.shard.members = Some(members);
        }
    }

    /// Moves the feed away from a replica that has left its shard. Its node stays up, so no link reports that.
    pub(super) fn leave_removed_replica(&mut self) {
        let shard = &mut *self.shard;
        if self.shards.map.is_some() && !shard.session.replicas.contains(&shard.feed.replica) {
            shard.feed.follow_first_to_answer(shard.session.primary);
            shard.feed.move_on(shard.session.primary, self.now.mono);
            shard.follow_at = self.now.mono;
        }
    }

    /// Sends a new follow request with a fresh nonce if one is needed, or else a changed filter.
    pub(in crate::edge) fn follow_if_due(&mut self, effects: &mut EdgeEffects) {
        if self.shard.feed.follow_due {
            let nonce = u128::from(self.random.next_u64()) + 1;
            self.shard.feed.followed(nonce, self.now.mono);
            self.send_follow(true, effects);
        } else if self.shard.interest.due.is_some_and(|at| at <= self.now.mono) {
            self.send_follow(false, effects);
        }
    }

    fn send_follow(&mut self, is_new: bool, effects: &mut EdgeEffects) {
        let shard = &mut *self.shard;
        let mut frame = shard.session.frame(Command::Follow);
        frame.header.op = shard.feed.wanted().into();
        frame.header.set_follow_id(shard.feed.nonce);
        frame.payload = shard.interest.payload(is_new, shard.session.request_max, &shard.pool, self.now.mono);
        frame.header.set_filter_version(if frame.payload.is_some() { shard.interest.version } else { 0 });
        effects.push(EdgeEffect::Send { to: shard.session.address(shard.feed.replica), frame });
    }
}
