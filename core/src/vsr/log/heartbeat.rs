//! The `commit` message, which is the primary's heartbeat and carries its commit number.

use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::wire::frame::{Command, Frame};

impl<M: Machine> Replica<M> {
    /// Sends a new commit number to the backups with subscribers, together with this turn's replies. For the others it
    /// brings the heartbeat forward, which the next prepare postpones, so a busy shard sends them no further frame.
    pub(in crate::vsr) fn announce_commit(&mut self, effects: &mut Effects) {
        let delay = self.protocol_timeouts.commit_notice;
        if !core::mem::take(&mut self.progress.has_news) || delay.is_zero() {
            return;
        }

        // A primary that abdicates may have to stay silent.
        let stays_primary = self.view_change.asked() <= self.view;
        let mut are_all_notified = true;
        for peer in self.peers() {
            if stays_primary && self.progress.of(peer).is_some_and(|acked| acked.has_subscribers) {
                self.send(peer, self.heartbeat(), effects);
            } else {
                are_all_notified = false;
            }
        }

        if !are_all_notified && self.commit_max == self.journal.head {
            self.timers.set_if_earlier(Timer::Heartbeat, self.deadline_in(delay));
        }
    }

    /// Handles the primary's heartbeat.
    pub(in crate::vsr) fn on_commit(&mut self, from: ReplicaId, frame: &Frame, effects: &mut Effects) {
        if !self.check_view(from, frame.header.view.get(), effects) {
            return;
        }
        if self.status == Status::ViewChange {
            // The view has begun without us.
            return self.on_view_seen(self.view, effects);
        }
        if !self.is_backup() || from != self.primary_of(self.view) {
            return self.ignore(Ignored::NotNow);
        }

        let idle = frame.header.flags.get();
        self.note_primary(from, idle == 0, frame.header.commit.get());
        if idle > 0 {
            self.follow_idle_primary(idle);
        }

        let head = frame.header.op.get();
        if head > self.journal.head {
            self.repair.behind(head);
        }
        if frame.header.commit.get() < self.acks.acknowledged() {
            // The primary has not committed what we acknowledged, so the acknowledgement may be lost.
            self.acks.request();
        }
    }

    /// Primary: does its periodic work, and sends a heartbeat unless an abdication forbids it.
    pub(in crate::vsr) fn on_heartbeat(&mut self, effects: &mut Effects) {
        if !self.is_primary() {
            return;
        }

        let next = self.plan_heartbeat();
        self.timers.set(Timer::Heartbeat, next);
        if !self.consider_abdicating(effects) {
            return;
        }

        self.ask_round_again(effects);
        self.reclaim_space();
        self.send_heartbeat(effects);
    }

    pub(in crate::vsr) fn send_heartbeat(&self, effects: &mut Effects) {
        self.broadcast(&self.heartbeat(), effects);
    }

    fn heartbeat(&self) -> Frame {
        let mut frame = self.frame(Command::Commit);
        frame.header.op = self.journal.head.into();
        frame.header.set_checkpoint_op(self.superblock.durable().checkpoint.op());
        let head = self.journal.digest(self.journal.head).unwrap_or_default();
        frame.header.set_head_digest(head.half());
        frame.header.flags = self.heartbeat_flags().into();
        frame
    }

    /// Takes the commit number from a frame of our view. Another view's number may refer to other entries (H07). If
    /// `is_heartbeat` is set and the sender is the primary, the frame also shows that the primary is alive.
    pub(super) fn note_primary(&mut self, from: ReplicaId, is_heartbeat: bool, commit: u64) {
        if self.status != Status::Normal {
            return;
        }

        // Any replica in our view reports commits of our log, including a backup that answers a repair.
        self.commit_max = self.commit_max.max(commit);
        if is_heartbeat && self.is_backup() && from == self.primary_of(self.view) {
            self.note_primary_alive();
        }
    }
}
