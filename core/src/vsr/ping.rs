//! Pings and pongs between replicas, and the periodic work that runs on the ping timer.
//!
//! Both frames carry the sender's position: its view, durable op, checkpoint and the start of its log. The
//! same exchange measures round trips and clock offsets, confirms linearizable reads and answers rollback
//! checks.
//!
//! Invariant: a position reports only what is durable. Peers remember it and compare it with the sender's
//! data file after its next restart.

use super::log::progress::LogRange;
use super::replica::{Ignored, Replica, Status, Timer};
use crate::io::{Effect, Effects, Fatal};
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::wire::flags::ping::{
    ACKNOWLEDGED, DISK_FULL, MAY_IDLE, NORMAL, ROLLBACK_CHECK_PENDING, WANTS_PURGE,
};
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    pub(super) fn on_ping_timer(&mut self, effects: &mut Effects) {
        self.timers.set(Timer::Ping, self.next_ping());
        if self.announce_removal(effects) {
            return;
        }
        self.promote_successors();
        self.consider_upgrade();
        self.retry_refused(effects);
        if self.recovery.is_some() {
            // Only bootstrap pings may be sent before recovery completes.
            return self.poll_bootstrap_again(effects);
        }
        self.consider_growth();
        self.maintain_caches();
        self.discard_next(effects);
        self.consider_purge();
        self.repeat_for_view(effects);
        self.probe_sources(effects);
        self.peers().for_each(|peer| self.ping(peer, effects));
        if self.is_primary() {
            // A busy primary sends no heartbeats, so the heartbeat timer would never check this.
            self.consider_abdicating(effects);
            self.end_outdated_rests();
        }
    }

    /// Repeats the writes that the disk refused, at a rate that a failing disk can bear.
    fn retry_refused(&mut self, effects: &mut Effects) {
        if !self.superblock.retry() {
            // Without its superblock the replica can neither enter a view nor record a checkpoint.
            effects.push(Effect::Stop(Fatal::SuperblockLost));
        }
        self.retry_blocks();
        self.retry_parts();
        self.writes.retry();
    }

    /// Sends our position to `peer`, and asks for the peer's position and wall clock.
    pub(super) fn ping(&self, peer: ReplicaId, effects: &mut Effects) {
        let mut frame = self.position_frame(Command::Ping);
        frame.header.set_probe(self.time_probe_nonce());
        self.send(peer, frame, effects);
    }

    /// A ping or pong that carries this replica's position.
    pub(super) fn position_frame(&self, command: Command) -> Frame {
        let mut frame = self.frame(command);
        frame.header.op = self.writes.durable_op().into();
        frame.header.set_checkpoint_op(self.superblock.durable().checkpoint.op());
        frame.header.set_lowest_linked_op(self.journal.low);
        let disk_full = if self.is_own_disk_full() { DISK_FULL } else { 0 };
        // A replica confirms nothing until its rollback check is complete.
        let position = if self.awaits_rollback_check() {
            ROLLBACK_CHECK_PENDING
        } else if self.status == Status::Normal {
            NORMAL
        } else {
            0
        };
        let purge = if self.asks_for_purge() { WANTS_PURGE } else { 0 };
        let idle = if self.may_idle() { MAY_IDLE } else { 0 };

        // A `prepare_ok` for committed ops is not repeated, and may have been sent before the link to the primary was up.
        let has_acknowledged = self.is_backup() && self.acks.acknowledged() == self.writes.durable_op();
        let acknowledged = if position == NORMAL && has_acknowledged { ACKNOWLEDGED } else { 0 };

        frame.header.flags = (position | purge | disk_full | idle | acknowledged).into();
        frame
    }

    pub(super) fn send_pong(&self, to: ReplicaId, nonce: u128, effects: &mut Effects) {
        let mut frame = self.position_frame(Command::Pong);
        frame.header.set_probe(nonce);
        self.send(to, frame, effects);
    }

    /// Sends our position and wall clock and, if the peer needs it for a rollback check, what we remember of
    /// it.
    pub(super) fn answer_ping(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let mut pong = self.position_frame(Command::Pong);
        pong.header.set_probe(self.time_reply_nonce(frame.header.probe()));
        if self.needs_rollback_report(from, &frame.header) {
            let Some(report) = self.rollback_report_of(from) else { return self.ignore(Ignored::NoRoom) };
            pong.payload = Some(report);
        }
        self.send(from, pong, effects);
    }

    pub(super) fn on_ping(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        self.answer_ping(from, frame, effects);
        self.ask_back(from, &frame.header, effects);
        self.note_position(from, frame, effects);
    }

    pub(super) fn on_pong(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        self.confirm_round(from, frame);
        let asked = self.note_answer(from, frame);
        if !self.on_rollback_report(from, frame, asked, effects) {
            return;
        }
        if let Some(asked) = asked {
            self.detector.note_trip(from, asked, self.now.mono);
            if self.now.mono.since(asked) < self.peer_timeout() {
                self.detector.note_answered(from, self.now.mono);
            }
        }
        self.note_position(from, frame, effects);
    }

    /// Records a peer's position, which may reveal a view that we missed or a log that has moved past our
    /// needs.
    fn note_position(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        let header = &frame.header;
        self.note_disk_full_flag(from, header);
        let log = LogRange { low: header.lowest_linked_op(), durable: header.op.get() };
        self.progress.on_position(from, log, self.commit_max);
        self.yield_to_checkpoint(header.checkpoint_op(), effects);
        if header.flags.get() & NORMAL == 0 {
            return;
        }
        self.progress.on_checkpoint(from, header.checkpoint_op());
        // A peer that has yet to reach the latest purge does not need another.
        self.checkpointing.purging.is_asked |= header.flags.get() & WANTS_PURGE != 0
            && header.checkpoint_op() >= self.machine.forest().latest_purge().0;
        if header.view.get() > self.view || (self.status != Status::Normal && header.view.get() == self.view)
        {
            return self.on_view_seen(header.view.get(), effects);
        }
        if self.is_backup() && header.view.get() == self.view && header.op.get() > self.journal.head {
            self.repair.behind(header.op.get());
        }
        self.consider_transfer(from, header, effects);
    }
}
