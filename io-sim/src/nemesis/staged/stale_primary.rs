//! A primary that is cut off goes on making entries that nobody hears of; its successor commits a few others and
//! falls; the deposed one comes back, with more entries than anybody and none of those that count.
//!
//! This is what tells the canonical log from the longest (H01), and what a new view took over from what it did not. Where
//! an edge hears of nobody but the deposed one, somebody asks there for the newest message, while others know of newer ones
//! (H48).
//!
//! Where an operator changes the members, standbys stay with the deposed one for a while, and have what it makes. Then they leave
//! it too, and it is cut off until one or two of them have a vote: what they had acknowledged must not make a quorum for it (H57).

use std::time::Duration;

use tigerchat_core::shard::membership::{Member, Role};
use tigerchat_core::types::Instant;

use crate::nemesis::Trouble;
use crate::world::network::Place;
use crate::world::process::TrapAt;
use crate::world::random::Ppm;
use crate::world::{Event, World};

/// A primary that its peers don't reach, until its successor has answered so many requests.
#[derive(Clone, Debug)]
pub(crate) struct Deposed {
    links: Vec<(Place, Place)>,
    since: Instant,
    place: Place,
    view: u64,
    replies: u64,
    /// An edge that reaches nobody else.
    loyal: Option<Place>,
    /// Its disk stands still, until it has heard what became of the entries that are on their way there.
    stalls: bool,
    /// The config number that the others come to first.
    until: u32,
}

/// No successor after so long: it comes back anyway.
const PATIENCE: Duration = Duration::from_millis(700);
/// How many depositions leave an edge to the deposed one, where there are two.
const LOYAL: Ppm = 500_000;
/// The same of those whose disk stands still meanwhile, where disks do.
const STALLS: Ppm = 500_000;
/// How many depositions leave the standbys to the deposed one, where an operator changes the members: asked again as each comes.
const COURT: Ppm = 850_000;
/// So many make a quorum of five with it; until then it is tried again soon.
const COURTIERS: usize = 2;
const SOON: Duration = Duration::from_millis(60);
/// How long they stay, and how long it is cut off after that.
const COURT_LASTS: Duration = Duration::from_millis(25);
const LONG_PATIENCE: Duration = Duration::from_millis(1_500);
/// By then a message that was answered is known to who sent it; and a read that is to be refused is on its way.
const A_WHILE: Duration = Duration::from_millis(8);

/// Who stays with a primary that is cut off.
enum Court {
    Of(Vec<Place>),
    /// Somebody is to join it first.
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

    /// Standbys, where they may get a vote. If there are too few, somebody is asked to become one first.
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

    /// The standbys leave the one who was cut off then, and follow the others.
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

    /// A replica answers a request. The successor of a deposed primary falls as it has answered a few.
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
                // Once, and not before the news is out.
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

    /// Somebody at the loyal edge wants to know what is newest.
    pub(crate) fn doubt(&mut self, since: Instant) {
        let Some(edge) = self.deposed.as_ref().filter(|one| one.since == since).and_then(|one| one.loyal)
        else {
            return;
        };
        self.somebody_reads(edge);
        self.schedule(self.now.after(A_WHILE), Event::Trouble(Trouble::Redeem(since)));
    }

    /// Nobody succeeded the one who was cut off then.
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
