//! An abandoned view: its founders crash at once, and the entries committed before it survive only on
//! replicas that have yet to learn of it.
//!
//! 1. The primary and a minimal quorum, the holders, are isolated with the newest entries.
//! 2. The primary rejoins the rest without the holders, and a new view starts there.
//! 3. Once a replica that lacks those entries is in that view, the new and the old primary crash.
//!
//! The survivors can complete a view change with all committed entries only if the holders keep them when
//! they learn of the newer view (H13). This needs five replicas: of three, a replica that starts a view
//! without the second holder gets the entries from the first.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::vsr::replica::Status;

use crate::faults::Shape;
use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// An abandoned view in progress.
#[derive(Debug)]
pub(crate) struct AbandonedView {
    since: Instant,
    view: u64,
    primary: Place,
    /// The primary of the next view.
    leader: Place,
    holders: Vec<Place>,
    links: Vec<(Place, Place)>,
    /// The holders are cut off from the primary too.
    parted: bool,
}

/// How long to wait for a commit that the holders do not know of yet.
const ISOLATED_MAX: Duration = Duration::from_millis(40);
/// The attempt is given up if the new view takes longer than this.
const TIMEOUT: Duration = Duration::from_millis(400);
/// The polling interval for the new view, shorter than the time to repair an entry.
const POLL: Duration = Duration::from_micros(150);

/// The mean time between abandoned views, if this run has any.
pub(crate) fn sample(chance: Ppm, shape: &Shape, seed: u64) -> Option<Duration> {
    let random = &mut Random::new(seed, "heirs", 0);
    let drawn = shape.replicas >= 5 && random.chance(chance);
    drawn.then(|| Duration::from_millis(random.within(150..=800)))
}

impl World<'_> {
    pub(crate) fn begin_abandoned_view(&mut self) {
        let Some(every) = self.drawn.heirs else { return };
        self.schedule_fault(every, Trouble::Heirs);
        let (replicas, quorums) = (self.replicas(), self.drawn.shape.quorums());
        let Some(primary) = self.primary().filter(|_| self.abandoned_view.is_none()) else { return };
        let Some(view) = self.view_of(primary).map(|view| view.view) else { return };
        // The holders precede the primary in view order. The replicas after the next primary lack the
        // entries.
        let holders: Vec<Place> =
            (1..quorums.replication.into()).map(|back| (primary + replicas - back) % replicas).collect();
        let rest = replicas - 1 - holders.len();
        let fixed = replicas == usize::from(self.drawn.shape.replicas);
        if !fixed || rest < 2 || rest + 1 < usize::from(quorums.view_change) {
            return;
        }
        let mut alone = holders.clone();
        alone.push(primary);
        let links = self.links_between(&alone);
        self.set_cut(&links, true);
        let (since, leader) = (self.now, (primary + 1) % replicas);
        self.abandoned_view =
            Some(AbandonedView { since, view, primary, leader, holders, links, parted: false });
        let lasting = Duration::from_millis(self.random.within(2..=10));
        self.schedule(self.now.after(lasting), Event::Trouble(Trouble::HeirsGoOn(since)));
    }

    pub(crate) fn advance_abandoned_view(&mut self, since: Instant) {
        let Some(mut fault) = self.abandoned_view.take_if(|fault| fault.since == since) else { return };
        let alone = self.now.since(since);
        if !fault.parted && self.holders_know_all(&fault) && alone < ISOLATED_MAX {
            // Wait: no replica discards an entry that it knows to be committed.
        } else if !fault.parted {
            self.set_cut(&fault.links, false);
            fault.links = self.links_between(&fault.holders);
            self.set_cut(&fault.links, true);
            fault.parted = true;
            self.crash(fault.primary, false);
            self.start_after(fault.primary, Duration::from_micros(100));
        } else if self.new_view_has_started(&fault) || self.now.since(since) > TIMEOUT {
            let crashes = self.now.since(since) <= TIMEOUT;
            for place in [fault.primary, fault.leader].into_iter().filter(|_| crashes) {
                // A power cut resets no connections, which gives the holders time to hear from the survivor.
                self.crash(place, true);
                let away = Duration::from_millis(self.random.within(200..=500));
                self.start_after(place, away);
            }
            return self.set_cut(&fault.links, false);
        }
        self.abandoned_view = Some(fault);
        self.schedule(self.now.after(POLL), Event::Trouble(Trouble::HeirsGoOn(since)));
    }

    /// Whether some holder knows the primary's commit number.
    fn holders_know_all(&self, fault: &AbandonedView) -> bool {
        let executed = self.view_of(fault.primary).map_or(0, |view| view.commit);
        let mut holders = fault.holders.iter().filter_map(|place| self.view_of(*place));
        holders.any(|view| view.commit_max >= executed)
    }

    /// Whether a replica that never had the entries is normal in the new view.
    fn new_view_has_started(&self, fault: &AbandonedView) -> bool {
        let known =
            |place: &Place| [fault.primary, fault.leader].contains(place) || fault.holders.contains(place);
        let mut others =
            (0..self.replicas()).filter(|place| !known(place)).filter_map(|place| self.view_of(place));
        others.any(|view| view.view > fault.view && view.status == Status::Normal)
    }
}
