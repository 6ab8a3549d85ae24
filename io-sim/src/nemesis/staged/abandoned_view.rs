//! A view that those who made it leave at once: what was committed before it lies with them, and with others who have yet
//! to hear of it.
//!
//! ```text
//! holders   the primary and the smallest quorum are alone with the newest entries
//! view      the primary returns to the rest without the holders, and a view begins there
//! heirs     as soon as somebody who lacks these entries is in it, its leader and the old one fall
//! ```
//!
//! Who is left can elect, and has all that counts, if the holders forget nothing as they hear of the newer view (H13). It
//! takes five replicas: of three, whoever begins a view without the second holder has its entries from the first.

use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::vsr::replica::Status;

use crate::faults::Shape;
use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

/// One under way.
#[derive(Debug)]
pub(crate) struct Heirs {
    since: Instant,
    view: u64,
    primary: Place,
    /// Who leads the next view.
    leader: Place,
    holders: Vec<Place>,
    links: Vec<(Place, Place)>,
    /// The holders are apart.
    parted: bool,
}

/// How long the holders may be alone until somebody is answered and they do not know it yet.
const ALONE: Duration = Duration::from_millis(40);
/// A view that takes longer comes to nothing here.
const PATIENCE: Duration = Duration::from_millis(400);
/// How often it is looked whether it began: an entry should not be there sooner.
const LOOK: Duration = Duration::from_micros(150);

/// Mean time from one to the next, where there are any.
pub(crate) fn draw(chance: Ppm, shape: &Shape, seed: u64) -> Option<Duration> {
    let random = &mut Random::new(seed, "heirs", 0);
    let drawn = shape.replicas >= 5 && random.chance(chance);
    drawn.then(|| Duration::from_millis(random.within(150..=800)))
}

impl World<'_> {
    pub(crate) fn look_for_heirs(&mut self) {
        let Some(every) = self.drawn.heirs else { return };
        self.trouble_after(every, Trouble::Heirs);
        let (replicas, quorums) = (self.replicas(), self.drawn.shape.quorums());
        let Some(primary) = self.primary().filter(|_| self.heirs.is_none()) else { return };
        let Some(view) = self.view_of(primary).map(|view| view.view) else { return };
        // After the next leader comes who is to lack the entries; the last ones before the primary hold them.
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
        self.heirs = Some(Heirs { since, view, primary, leader, holders, links, parted: false });
        let lasting = Duration::from_millis(self.random.within(2..=10));
        self.schedule(self.now.after(lasting), Event::Trouble(Trouble::HeirsGoOn(since)));
    }

    pub(crate) fn go_on_with_heirs(&mut self, since: Instant) {
        let Some(mut heirs) = self.heirs.take_if(|heirs| heirs.since == since) else { return };
        let alone = self.now.since(since);
        if !heirs.parted && self.holders_know_all(&heirs) && alone < ALONE {
            // Not yet: what is known to be committed is forgotten by nobody.
        } else if !heirs.parted {
            self.set_cut(&heirs.links, false);
            heirs.links = self.links_between(&heirs.holders);
            self.set_cut(&heirs.links, true);
            heirs.parted = true;
            self.crash(heirs.primary, false);
            self.start_after(heirs.primary, Duration::from_micros(100));
        } else if self.has_heir(&heirs) || self.now.since(since) > PATIENCE {
            let falls = self.now.since(since) <= PATIENCE;
            for place in [heirs.primary, heirs.leader].into_iter().filter(|_| falls) {
                // Without a word: who is left has time to be heard by the holders.
                self.crash(place, true);
                let away = Duration::from_millis(self.random.within(200..=500));
                self.start_after(place, away);
            }
            return self.set_cut(&heirs.links, false);
        }
        self.heirs = Some(heirs);
        self.schedule(self.now.after(LOOK), Event::Trouble(Trouble::HeirsGoOn(since)));
    }

    /// Whether some holder knows how much is committed.
    fn holders_know_all(&self, heirs: &Heirs) -> bool {
        let executed = self.view_of(heirs.primary).map_or(0, |view| view.commit);
        let mut holders = heirs.holders.iter().filter_map(|place| self.view_of(*place));
        holders.any(|view| view.commit_max >= executed)
    }

    /// Whether somebody who has never had the entries is normal in the new view.
    fn has_heir(&self, heirs: &Heirs) -> bool {
        let known =
            |place: &Place| [heirs.primary, heirs.leader].contains(place) || heirs.holders.contains(place);
        let mut others =
            (0..self.replicas()).filter(|place| !known(place)).filter_map(|place| self.view_of(place));
        others.any(|view| view.view > heirs.view && view.status == Status::Normal)
    }
}
