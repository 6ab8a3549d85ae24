//! What an operator does to a shard that serves: gives its lead to another replica, well chosen or not (H58).

use std::time::Duration;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{Instant, ReplicaId};

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::process::Role;
use crate::world::random::Ppm;
use crate::world::{Event, World};

/// The replica itself chooses whom.
const ANYBODY: Ppm = 300_000;
/// Whoever is to lead falls in the midst of it.
const TARGET_FALLS: Ppm = 100_000;
/// Whoever is to lead has just missed the newest entries.
const TARGET_LAGS: Ppm = 300_000;
/// For so long it waits for an entry to miss: not until it suspects the primary.
const UNHEARD: Duration = Duration::from_millis(20);

impl World<'_> {
    /// Two balancers that know nothing of each other, or of how the target is.
    pub(crate) fn some_hand_over(&mut self) {
        let Some(every) = self.drawn.hand_overs else { return };
        self.trouble_after(every, Trouble::HandOver);
        let target = self.random.index(self.replicas());
        let anybody = self.random.chance(ANYBODY);
        let falls = self.random.chance(TARGET_FALLS) && self.drawn.crashes.is_some();
        if !anybody && self.random.chance(TARGET_LAGS) {
            return self.leave_behind(target);
        }
        let begun = self.hand_over((!anybody).then_some(target)).is_ok();
        if begun && falls && !anybody {
            self.fall(target, false);
        }
    }

    /// What the primary says does not reach a replica until it has missed something; then it is to lead at once.
    fn leave_behind(&mut self, target: Place) {
        let Some(primary) = self.primary().filter(|primary| *primary != target) else { return };
        self.promote(vec![(primary, target)], target, self.now.after(UNHEARD));
    }

    pub(crate) fn promote(&mut self, links: Vec<(Place, Place)>, target: Place, until: Instant) {
        let head = |place: Place| self.view_of(place).map(|view| view.op);
        let lags = self.primary().is_some_and(|primary| head(primary) > head(target));
        if lags || self.now >= until {
            // Refused where it lags too far.
            let _ = self.hand_over(Some(target));
            return;
        }
        self.set_cut(&links, true);
        let soon = self.now.after(Duration::from_micros(300));
        self.schedule(soon, Event::Trouble(Trouble::Promote(links, target, until)));
    }

    /// Tells whoever leads to give the lead to a replica, or to whoever is best.
    pub fn hand_over(&mut self, target: Option<Place>) -> Result<(), ErrorCode> {
        let target = target.and_then(|place| match self.processes[place].role {
            Role::Replica(id) => Some(id),
            Role::Edge(_) => None,
        });
        let primary = self.primary().filter(|place| self.processes[*place].paused_until <= self.now);
        let primary = primary.ok_or(ErrorCode::NoLeader)?;
        self.hand_over_from(primary, target)
    }

    fn hand_over_from(&mut self, primary: Place, target: Option<ReplicaId>) -> Result<(), ErrorCode> {
        let (result, acts) = self.processes[primary].hand_over(self.now, target);
        self.after_turn(primary, acts);
        result
    }
}
