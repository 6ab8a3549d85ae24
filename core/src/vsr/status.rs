//! Where a replica stands, and which ways lead there.
//!
//! The one law: **the status changes here alone**, and with it begins and ends the way into a view; whatever else belongs
//! to a change is done by who asks for it. What brings each change: `docs/protocol.md`.

use super::replica::Replica;
use super::transitions::stages;
use super::view::view_change::Stage;
use crate::machine::Machine;

stages! {
    /// Where a replica stands. What follows from it: `docs/protocol.md`.
    pub enum Status {
        /// Reading its disk.
        Recovering => [RecoveringHead, Normal, ViewChange],
        /// It may have acknowledged entries that it can't read: it votes for nothing until a start_view tells it
        /// where the log ends (H24).
        RecoveringHead => [ViewChange],
        Normal => [ViewChange],
        ViewChange => [ViewChange, Normal],
    }
}

impl<M: Machine> Replica<M> {
    pub(super) fn enter(&mut self, next: Status) {
        let before = self.status;
        self.status.enter(next);
        if next == Status::ViewChange {
            self.view_change.stage.enter(Stage::Silent);
        } else if before == Status::ViewChange {
            self.view_change.stage.enter(Stage::Idle);
        }
    }

    /// Offline nobody else is there: the log is executed whatever it is worth.
    pub(super) fn enter_offline(&mut self) {
        self.status = Status::Normal;
    }
}
