//! The order of the work at the end of a turn, and of the timers.

use core::time::Duration;

use super::Edge;
use crate::edge::cursors::Subscription;
use crate::edge::env::EdgeTimer;
use crate::edge::fanout::Batches;
use crate::edge::shards::Shard;
use crate::edge::upstream::Purpose;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, Transport};
use crate::types::{ConnectionId, Instant, ShardId};

/// Interval of the search for stuck clients and overdue commands.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The most slices of one turn, if they give few subscribers output.
const SLICES_MAX: usize = 16;

impl Edge {
    pub(super) fn end_turn(&mut self) {
        self.each_shard(|edge, shard| edge.shards.get_mut(shard).upstream.follow_if_due(&mut edge.env));
        self.connections.forget_arriving();
        self.advance_due_polls();
        while let Some((shard, room)) = self.rooms.next_changed() {
            self.fanout(shard).push_changes(room);
        }
        self.each_shard(Self::push_inboxes);
        for at in 0..self.connections.touched().len() {
            self.run_lines(self.connections.touched()[at]);
        }
        self.has_been_ready = self.has_been_ready || self.is_ready();
        for (shard, batch) in self.signals.poll_bus(&self.env, || self.is_ready()) {
            if self.shards.upstream(shard).is_some() {
                self.shards.get_mut(shard).signals.accept_batch(&mut self.env, &batch);
            }
        }
        if self.sweeps.has_ended() {
            self.sweeper().resume();
        }
        self.each_shard(Self::end_shard_turn);
        self.run_slices();
        let (touched, mut batches) = (self.connections.touched().len(), Batches::default());
        for at in 0..touched {
            let Some((connection, cursors)) = self.connections.attend(at) else { continue };
            if cursors.lags_presence || cursors.subscriptions.iter().any(Subscription::wants_page) {
                self.advance_cursors(connection, &mut batches);
            }
            if let Some(why) = self.connections.flush(&mut self.env, connection) {
                self.close(connection, why);
            }
        }
        self.connections.forget_touched(touched);
        if core::mem::take(&mut self.env.is_short)
            && let Some(connection) = self.connections.most_stalled(&self.env)
        {
            self.close(connection, CloseCode::SLOW_CONSUMER);
        }
    }

    /// Continues the passes of large rooms, until a slice's worth of sockets has output.
    fn run_slices(&mut self) {
        let mut served = 0;
        for _ in 0..SLICES_MAX {
            let Some((shard, room)) = self.rooms.next_slice(self.env.now.mono) else { return };
            served += self.fanout(shard).run_slice(room);
            if served >= self.env.slicing.size {
                return;
            }
        }
    }

    fn end_shard_turn(&mut self, shard: ShardId) {
        self.send_signals(shard);
        let Shard { upstream, signals, .. } = self.shards.get_mut(shard);
        upstream.set_has_subscribers(self.rooms.subscriptions() > 0);
        upstream.interest.pass_all(self.signals.copies_events());
        let batches = signals.take_ready(upstream, self.env.now.mono);
        self.fanout(shard).deliver_signals(&batches);
        self.fanout(shard).report_rest();
        self.sender(shard).run();
        self.ask_for_authors(shard);
        self.shards.get_mut(shard).upstream.send_requests(&mut self.env);

        let revoked = self.shards.get_mut(shard).upstream.session.take_revoked_waiters();
        self.give_up(revoked, ErrorCode::Overloaded);
        self.resume_reads(shard);
    }

    fn send_signals(&mut self, shard: ShardId) {
        let Shard { upstream, signals, .. } = self.shards.get_mut(shard);
        self.signals.send(&mut self.env, signals, upstream);
    }

    fn push_inboxes(&mut self, shard: ShardId) {
        self.shards.get_mut(shard).inboxes.push(&mut self.env, &mut self.connections, &self.rooms);
    }

    /// Continues with a client that is behind on presence, and requests its next pages from each of their shards.
    fn advance_cursors(&mut self, connection: ConnectionId, batches: &mut Batches) {
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        if core::mem::take(&mut client.cursors.lags_presence) {
            for index in 0..client.cursors.subscriptions.len() {
                let Subscription { shard, room, .. } =
                    self.connections[&connection].cursors.subscriptions[index];
                self.fanout(shard).push_presence(connection, room, batches);
            }
        }
        let mut done = None;
        while let wanted =
            self.connections[&connection].cursors.subscriptions.iter().filter(|it| it.wants_page())
            && let Some(shard) = wanted.map(|it| it.shard).filter(|shard| Some(*shard) > done).min()
        {
            self.open(shard);
            self.fanout(shard).read_pages(connection);
            done = Some(shard);
        }
    }

    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, EdgeTimer)> {
        Some(self.next_timer(if self.env.effects.is_empty() {
            // A slice needs no timer, only the end of a turn.
            self.rooms.slice_due().into_iter().fold(self.own_deadline(), Instant::min)
        } else {
            self.env.now.mono
        }))
    }

    /// The next deadline that is no shard's.
    fn own_deadline(&self) -> Instant {
        let deadlines = [
            self.connections.deadline(self.env.now),
            self.gathers.deadline(),
            self.polls.deadline(),
            self.deletions.deadline(),
            self.rooms.markers_due(),
            self.rooms.summaries_due(),
        ];
        deadlines.into_iter().flatten().fold(self.sweep_at, Instant::min)
    }

    fn next_timer(&self, own: Instant) -> (Instant, EdgeTimer) {
        self.shards.iter().map(Shard::deadline).fold((own, EdgeTimer::Ping), Ord::min)
    }

    pub(super) fn on_timers(&mut self) {
        while let due @ (at, timer) = self.next_timer(self.own_deadline())
            && at <= self.env.now.mono
        {
            if timer == EdgeTimer::Ping {
                self.on_ping_timer();
                continue;
            }
            if timer == EdgeTimer::Follow {
                // All shards are due together, and a search for each would take quadratic time.
                for shard in self.shards.iter_mut().filter(|it| it.deadline() == due) {
                    shard.upstream.on_timer(&mut self.env, timer);
                }
                continue;
            }

            let shard =
                self.shards.iter_mut().find(|it| it.deadline() == due).expect("only shards have these");
            shard.upstream.on_timer(&mut self.env, timer);
            let shard = shard.upstream.id;
            while let Some(read) = self.shards.get_mut(shard).upstream.retry_reads(&mut self.env) {
                self.end_read(shard, read, Err(ErrorCode::Behind));
            }
        }
    }

    fn on_ping_timer(&mut self) {
        let now = self.env.now.mono;
        if self.sweep_at <= now {
            self.sweep();
        }
        if let Some(mut checks) = self.connections.due_checks(&self.env) {
            while let Some((connection, why)) = self.connections.next_timeout(&mut self.env, &mut checks) {
                self.close(connection, why);
            }
        }
        self.each_shard(Self::send_signals);
        self.connections.wake_lines(&self.env);
        for (connection, transport) in self.connections.drain_step(now) {
            if transport == Transport::Http {
                self.close_with(connection, ErrorCode::OutcomeUnknown, CloseCode::GOING_AWAY);
            } else {
                self.send_away(connection);
            }
        }
        self.advance_due_polls();
        self.deleter().run();
        self.rooms.push_markers(&mut self.env, &mut self.connections);
        while let Some((shard, room)) = self.rooms.next_to_summarize(now) {
            self.fanout(shard).continue_summaries(room);
        }
        while let Some(gather) = self.gathers.overdue(now) {
            self.shards.forget_reads(&|_, purpose| purpose == Purpose::Rooms { gather });
            self.end_gather(gather);
        }
        self.each_shard(|edge, shard| {
            let upstream = &mut edge.shards.get_mut(shard).upstream;
            upstream.on_timer(&mut edge.env, EdgeTimer::Ping);
            upstream.ask_for_revocations(&mut edge.env, edge.auth.takes_signed_tokens());
            edge.push_inboxes(shard);
            edge.sender(shard).run();
        });
    }

    fn sweep(&mut self) {
        self.sweep_at = self.env.next_tick(SWEEP_EVERY);
        self.repeat_unconfirmed();
        self.each_shard(|edge, shard| {
            edge.fanout(shard).retry_refused_reports();
            let upstream = &mut edge.shards.get_mut(shard).upstream;
            upstream.session.forget_old_revocations();
            let mut overdue = upstream.session.overdue(edge.env.now.mono);
            overdue.extend(upstream.parked.drop_overdue(&edge.env));
            edge.give_up(overdue, ErrorCode::OutcomeUnknown);
            edge.shards.update_filter(&edge.env, &edge.rooms, shard);
        });
        self.shards.open_needed(&self.env, &self.rooms, self.signals.copies_events());
        if self.env.attachments.is_some() {
            self.sweeper().run();
        }
        self.end_overdue_upload_checks();
        self.block_copies.sweep(&self.connections);
        self.comparer().run();
        self.shards.close_idle(&self.env, &self.rooms);
        for connection in self.connections.sweep(&self.env) {
            self.close(connection, CloseCode::SLOW_CONSUMER);
        }
    }
}
