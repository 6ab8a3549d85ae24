//! A replica's status and its transitions.
//!
//! Invariant: the status changes only here, and the view change stage starts and ends with it. The caller
//! does everything else that a transition requires. `docs/internals/vsr/states.md` lists the triggers.

use super::replica::Replica;
use super::transitions::stages;
use super::view::view_change::Stage;
use crate::machine::Machine;

stages! {
    /// The protocol status of a replica. See `docs/internals/vsr/states.md`.
    pub enum Status {
        /// Reading its disk.
        Recovering => [RecoveringHead, Normal, ViewChange],
        /// It may have acknowledged entries that it cannot read. It does not vote until a `start_view`
        /// gives it the head (H24).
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
            self.measures_mut().view_changes += 1;
        }
    }

    /// A mirror that becomes a voter starts over in that role.
    pub(super) fn enter_as_restarted(&mut self) {
        self.status = Status::Recovering;
    }

    /// Offline there are no peers, so the log is executed as it is.
    pub(super) fn enter_offline(&mut self) {
        self.status = Status::Normal;
    }
}
