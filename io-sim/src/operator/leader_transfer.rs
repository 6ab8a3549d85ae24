//! Leader transfers that an operator requests on a serving shard, to well or badly chosen targets (H58).

use std::time::Duration;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{Instant, ReplicaId, ShardId};

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::process::Role;
use crate::world::random::Ppm;
use crate::world::{Event, SHARD, World};

/// The chance that the primary chooses the target.
const ANY_TARGET: Ppm = 300_000;
/// The chance that the target crashes during the transfer.
const TARGET_CRASHES: Ppm = 100_000;
/// The chance that the target has just missed the newest entries.
const TARGET_LAGS: Ppm = 300_000;
/// How long the target is cut off to miss an entry: less than the primary timeout.
const CUT_OFF: Duration = Duration::from_millis(20);

impl World<'_> {
    /// Requests a transfer as uncoordinated balancers would, regardless of other transfers and the target's
    /// health.
    pub(crate) fn some_leader_transfer(&mut self) {
        let Some(every) = self.drawn.hand_overs else { return };
        self.schedule_fault(every, Trouble::HandOver);
        let shard = self.some_shard();
        let target = self.some_replica(shard);
        let any_target = self.random.chance(ANY_TARGET);
        let crashes = self.random.chance(TARGET_CRASHES) && self.drawn.crashes.is_some();
        if !any_target && self.random.chance(TARGET_LAGS) {
            return self.leave_behind(target);
        }
        let begun = self.transfer_leader(shard, (!any_target).then_some(target)).is_ok();
        if begun && crashes && !any_target {
            self.crash_and_restart(target, false);
        }
    }

    /// Cuts the link from the primary to the target until the target lags, then transfers leadership to it.
    fn leave_behind(&mut self, target: Place) {
        let Some(primary) = self.primary_of(self.shard_at(target)).filter(|primary| *primary != target)
        else {
            return;
        };
        self.promote(vec![(primary, target)], target, self.now.after(CUT_OFF));
    }

    pub(crate) fn promote(&mut self, links: Vec<(Place, Place)>, target: Place, until: Instant) {
        let head = |place: Place| self.view_of(place).map(|view| view.op);
        let lags = self.primary_of(self.shard_at(target)).is_some_and(|primary| head(primary) > head(target));
        if lags || self.now >= until {
            // Rejected if the target lags too far.
            let _ = self.hand_over(Some(target));
            return;
        }
        self.set_cut(&links, true);
        let soon = self.now.after(Duration::from_micros(300));
        self.schedule(soon, Event::Trouble(Trouble::Promote(links, target, until)));
    }

    /// Asks the primary to transfer leadership to `target`, or to the best replica.
    ///
    /// # Errors
    /// [`ErrorCode::NoLeader`] if there is no primary or it is paused, or the error that the primary returns.
    pub fn hand_over(&mut self, target: Option<Place>) -> Result<(), ErrorCode> {
        self.transfer_leader(target.map_or(SHARD, |place| self.shard_at(place)), target)
    }

    fn transfer_leader(&mut self, shard: ShardId, target: Option<Place>) -> Result<(), ErrorCode> {
        let target = target.and_then(|place| match self.processes[place].role {
            Role::Replica(id) => Some(id),
            Role::Edge(_) => None,
        });
        let primary = self.primary_of(shard).filter(|place| self.processes[*place].paused_until <= self.now);
        let primary = primary.ok_or(ErrorCode::NoLeader)?;
        self.transfer_leader_from(primary, target)
    }

    fn transfer_leader_from(&mut self, primary: Place, target: Option<ReplicaId>) -> Result<(), ErrorCode> {
        let (result, acts) = self.processes[primary].hand_over(self.now, target);
        self.after_turn(primary, acts);
        result
    }
}
