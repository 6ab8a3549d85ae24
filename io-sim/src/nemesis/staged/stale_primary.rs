//! A stale primary: it is isolated and keeps preparing entries, while its successor commits a few others and
//! fails. It then returns with the longest log, which lacks the committed entries.
//!
//! This tests that replicas distinguish the canonical log from the longest (H01), and the entries that a new
//! view adopted from those it did not. If an edge reaches only the stale primary, a user reads the newest
//! message through it while other users know newer ones (H48).
//!
//! In runs with membership changes, standbys stay with the stale primary for a while and receive its entries.
//! Then it is cut off from them too, until one or two of them are voters. Their old acknowledgements must not
//! give it a quorum (H57).

use std::time::Duration;

use tigerchat_core::shard::membership::{Member, Role};
use tigerchat_core::types::Instant;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::process::TrapAt;
use crate::world::random::Ppm;
use crate::world::{Event, World};

/// A primary that is isolated from its peers until its successor has sent `replies` replies.
#[derive(Clone, Debug)]
pub(crate) struct Deposed {
    links: Vec<(Place, Place)>,
    since: Instant,
    place: Place,
    view: u64,
    replies: u64,
    /// An edge that reaches no other replica.
    loyal: Option<Place>,
    /// Its disk stalls until it has learned the fate of the entries that it is writing.
    stalls: bool,
    /// The config number that the others must reach first.
    until: u32,
}

/// It is reconnected after this long even without a successor.
const PATIENCE: Duration = Duration::from_millis(700);
/// The chance that an edge stays with the stale primary, if there are at least two.
const LOYAL: Ppm = 500_000;
/// The chance that its disk stalls meanwhile, in runs with stalls.
const STALLS: Ppm = 500_000;
/// The chance that the standbys stay with it, in runs with membership changes. Sampled again on each retry.
const COURT: Ppm = 850_000;
/// This many standbys and the primary are a quorum of five. With fewer, the fault is retried soon.
const COURTIERS: usize = 2;
const SOON: Duration = Duration::from_millis(60);
/// How long the standbys stay, and how long the primary is isolated in that case.
const COURT_LASTS: Duration = Duration::from_millis(25);
const LONG_PATIENCE: Duration = Duration::from_millis(1_500);
/// Time for a reply to reach its user, and for the read that must be rejected to be sent.
const A_WHILE: Duration = Duration::from_millis(8);

/// The standbys that stay with an isolated primary.
enum Court {
    Of(Vec<Place>),
    /// Another standby has to join first.
    Gathers,
}

impl World<'_> {
    /// Cuts the primary off from its peers. Edges still reach it.
    pub(crate) fn depose(&mut self) {
        let Some(every) = self.drawn.depositions else { return };
        self.trouble_after(every, Trouble::Depose);
        let Some(place) = self.primary().filter(|_| self.deposed.is_none() && self.replicas() > 2) else {
            return;
        };
        let court = match self.some_court(place) {
            Court::Gathers => return self.schedule(self.now.after(SOON), Event::Trouble(Trouble::Depose)),
            Court::Of(court) => court,
        };
        let others = (0..self.replicas()).filter(|other| *other != place && !court.contains(other));
        let loyal = (self.edges() > 1 && self.random.chance(LOYAL))
            .then(|| self.replicas() + self.random.index(self.edges()));
        let cut_off = || [place].into_iter().chain(loyal).chain(court.iter().copied());
        let links: Vec<_> =
            others.flat_map(|other| cut_off().flat_map(move |one| [(one, other), (other, one)])).collect();
        self.set_cut(&links, true);
        let view = self.view_of(place).map_or(0, |view| view.view);
        let replies = self.random.within(1..=3);
        let stalls = self.drawn.stalls.is_some() && self.random.chance(STALLS);
        if stalls {
            self.stall(place, PATIENCE);
        }
        self.deposed =
            Some(Deposed { links, since: self.now, place, view, replies, loyal, stalls, until: 0 });
        let patience = if court.is_empty() {
            PATIENCE
        } else {
            self.schedule(self.now.after(COURT_LASTS), Event::Trouble(Trouble::Desert(self.now)));
            LONG_PATIENCE
        };
        self.schedule(self.now.after(patience), Event::Trouble(Trouble::Redeem(self.now)));
    }

    /// Chooses the standbys, in runs that may promote them. If there are too few, requests another first.
    fn some_court(&mut self, primary: Place) -> Court {
        if self.drawn.members.is_none() || !self.random.chance(COURT) {
            return Court::Of(Vec::new());
        }
        let members = self.newest_members().into_iter().flat_map(|members| members.list());
        let standbys = members.filter(|one| one.role == Role::Standby);
        let standbys: Vec<Place> = standbys.map(|one| usize::from(one.id.0)).collect();
        if standbys.len() < COURTIERS && self.admit_somebody(primary) {
            return Court::Gathers;
        }
        Court::Of(standbys)
    }

    /// Moves the standbys from the side of the primary isolated at `since` to that of the other replicas.
    pub(crate) fn desert(&mut self, since: Instant) {
        let Some(mut deposed) = self.deposed.take_if(|deposed| deposed.since == since) else { return };
        self.set_cut(&deposed.links, false);
        let (place, loyal) = (deposed.place, deposed.loyal);
        let others = (0..self.replicas()).filter(|other| *other != place);
        let cut_off = || [place].into_iter().chain(loyal);
        deposed.links =
            others.flat_map(|other| cut_off().flat_map(move |one| [(one, other), (other, one)])).collect();
        self.set_cut(&deposed.links, true);
        let is_standby = |one: &&Member| one.role == Role::Standby;
        deposed.until = self.newest_members().map_or(0, |members| {
            let standbys = members.list().iter().filter(is_standby).count();
            members.number + u32::try_from(standbys.min(2)).expect("at most 2")
        });
        self.deposed = Some(deposed);
    }

    /// Called for each reply. Crashes or isolates the stale primary's successor after a few.
    pub(crate) fn answered(&mut self, place: Place) {
        let Some(view) = self.view_of(place).map(|view| view.view) else { return };
        let Some(deposed) = self.deposed.as_mut().filter(|deposed| deposed.view < view) else { return };
        if deposed.place == place {
            return;
        }
        let until = deposed.until;
        if self.newest_members().is_some_and(|members| members.number < until) {
            return self.promote_somebody(place);
        }
        let Some(deposed) = &mut self.deposed else { return };
        deposed.replies = deposed.replies.saturating_sub(1);
        if deposed.replies == 0 {
            if deposed.loyal.is_some() {
                // Only once, and only after the reply has reached its user.
                deposed.replies = u64::MAX;
                let since = deposed.since;
                return self.schedule(self.now.after(A_WHILE), Event::Trouble(Trouble::Doubt(since)));
            }
            self.mend_deposed();
            if self.healed {
                return;
            }
            if self.random.chance(500_000) {
                self.set_trap(place, TrapAt::Effects(0), false);
            } else {
                self.isolate(place);
            }
        }
    }

    /// Reads the newest message through the edge that stayed with the stale primary.
    pub(crate) fn doubt(&mut self, since: Instant) {
        let Some(edge) = self.deposed.as_ref().filter(|one| one.since == since).and_then(|one| one.loyal)
        else {
            return;
        };
        self.somebody_reads(edge);
        self.schedule(self.now.after(A_WHILE), Event::Trouble(Trouble::Redeem(since)));
    }

    /// Reconnects the primary that was isolated at `since`, if it still is.
    pub(crate) fn redeem(&mut self, since: Instant) {
        if self.deposed.as_ref().is_some_and(|deposed| deposed.since == since) {
            self.mend_deposed();
        }
    }

    fn mend_deposed(&mut self) {
        if let Some(deposed) = self.deposed.take() {
            self.set_cut(&deposed.links, false);
            if deposed.stalls {
                let lasting = Duration::from_millis(self.random.within(1..=30));
                self.stall(deposed.place, lasting);
            }
        }
    }
}
