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
pub(crate) struct StalePrimary {
    links: Vec<(Place, Place)>,
    since: Instant,
    place: Place,
    view: u64,
    replies: u64,
    /// An edge that reaches no other replica.
    pinned_edge: Option<Place>,
    /// Its disk stalls until it has learned the fate of the entries that it is writing.
    stalls: bool,
    /// The config number that the others must reach first.
    until: u32,
}

/// It is reconnected after this long even without a successor.
const TIMEOUT: Duration = Duration::from_millis(700);
/// The chance that an edge stays with the stale primary, if there are at least two.
const PINNED_EDGE: Ppm = 500_000;
/// The chance that its disk stalls meanwhile, in runs with stalls.
const STALLS: Ppm = 500_000;
/// The chance that the standbys stay with it, in runs with membership changes. Sampled again on each retry.
const WITH_STANDBYS: Ppm = 850_000;
/// This many standbys and the primary are a quorum of five. With fewer, the fault is retried soon.
const STANDBYS_NEEDED: usize = 2;
const SOON: Duration = Duration::from_millis(60);
/// How long the standbys stay, and how long the primary is isolated in that case.
const STANDBYS_STAY: Duration = Duration::from_millis(25);
const LONG_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Time for a reply to reach its user, and for the read that must be rejected to be sent.
const REPLY_DELAY: Duration = Duration::from_millis(8);

/// The standbys that stay with an isolated primary.
enum Followers {
    Of(Vec<Place>),
    /// Another standby has to join first.
    TooFew,
}

impl World<'_> {
    /// Cuts the primary off from its peers. Edges still reach it.
    pub(crate) fn isolate_primary(&mut self) {
        let Some(every) = self.drawn.depositions else { return };
        self.schedule_fault(every, Trouble::Depose);
        let Some(place) = self.some_primary().filter(|_| self.stale_primary.is_none() && self.replicas() > 2)
        else {
            return;
        };
        let followers = match self.choose_standbys(place) {
            Followers::TooFew => return self.schedule(self.now.after(SOON), Event::Trouble(Trouble::Depose)),
            Followers::Of(followers) => followers,
        };
        let others = self.peers_of(&[place]).into_iter().filter(|other| !followers.contains(other));
        let pinned_edge = (self.edges() > 1 && self.random.chance(PINNED_EDGE)).then(|| {
            // An edge on another node would take that node's replica with it.
            let own = Some(self.host_of(place)).filter(|host| self.edge_places.contains(host));
            own.unwrap_or_else(|| self.some_edge())
        });
        let cut_off = || [place].into_iter().chain(pinned_edge).chain(followers.iter().copied());
        let links: Vec<_> =
            others.flat_map(|other| cut_off().flat_map(move |one| [(one, other), (other, one)])).collect();
        self.set_cut(&links, true);
        let view = self.view_of(place).map_or(0, |view| view.view);
        let replies = self.random.within(1..=3);
        let stalls = self.drawn.stalls.is_some() && self.random.chance(STALLS);
        if stalls {
            self.stall(place, TIMEOUT);
        }
        self.stale_primary = Some(StalePrimary {
            links,
            since: self.now,
            place,
            view,
            replies,
            pinned_edge,
            stalls,
            until: 0,
        });
        let timeout = if followers.is_empty() {
            TIMEOUT
        } else {
            self.schedule(self.now.after(STANDBYS_STAY), Event::Trouble(Trouble::Desert(self.now)));
            LONG_TIMEOUT
        };
        self.schedule(self.now.after(timeout), Event::Trouble(Trouble::Redeem(self.now)));
    }

    /// Chooses the standbys, in runs that may promote them. If there are too few, requests another first.
    fn choose_standbys(&mut self, primary: Place) -> Followers {
        if self.drawn.members.is_none() || !self.random.chance(WITH_STANDBYS) {
            return Followers::Of(Vec::new());
        }
        let members = self.newest_members().into_iter().flat_map(|members| members.list());
        let standbys = members.filter(|one| one.role == Role::Standby);
        let standbys: Vec<Place> = standbys.map(|one| usize::from(one.id.0)).collect();
        if standbys.len() < STANDBYS_NEEDED && self.request_standby(primary) {
            return Followers::TooFew;
        }
        Followers::Of(standbys)
    }

    /// Moves the standbys from the side of the primary isolated at `since` to that of the other replicas.
    pub(crate) fn detach_standbys(&mut self, since: Instant) {
        let Some(mut stale_primary) =
            self.stale_primary.take_if(|stale_primary| stale_primary.since == since)
        else {
            return;
        };
        self.set_cut(&stale_primary.links, false);
        let (place, pinned_edge) = (stale_primary.place, stale_primary.pinned_edge);
        let others = self.peers_of(&[place]).into_iter();
        let cut_off = || [place].into_iter().chain(pinned_edge);
        stale_primary.links =
            others.flat_map(|other| cut_off().flat_map(move |one| [(one, other), (other, one)])).collect();
        self.set_cut(&stale_primary.links, true);
        let is_standby = |one: &&Member| one.role == Role::Standby;
        stale_primary.until = self.newest_members().map_or(0, |members| {
            let standbys = members.list().iter().filter(is_standby).count();
            members.number + u32::try_from(standbys.min(2)).expect("at most 2")
        });
        self.stale_primary = Some(stale_primary);
    }

    /// Called for each reply. Crashes or isolates the stale primary's successor after a few.
    pub(crate) fn on_reply_sent(&mut self, place: Place) {
        let Some(view) = self.view_of(place).map(|view| view.view) else { return };
        let Some(stale_primary) =
            self.stale_primary.as_mut().filter(|stale_primary| stale_primary.view < view)
        else {
            return;
        };
        if stale_primary.place == place
            || self.processes[stale_primary.place].shard != self.processes[place].shard
        {
            return;
        }
        let until = stale_primary.until;
        if self.newest_members().is_some_and(|members| members.number < until) {
            return self.request_promotion(place);
        }
        let Some(stale_primary) = &mut self.stale_primary else { return };
        stale_primary.replies = stale_primary.replies.saturating_sub(1);
        if stale_primary.replies == 0 {
            if stale_primary.pinned_edge.is_some() {
                // Only once, and only after the reply has reached its user.
                stale_primary.replies = u64::MAX;
                let since = stale_primary.since;
                return self.schedule(self.now.after(REPLY_DELAY), Event::Trouble(Trouble::Doubt(since)));
            }
            self.reconnect_stale_primary();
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
    pub(crate) fn read_from_stale_primary(&mut self, since: Instant) {
        let Some(edge) =
            self.stale_primary.as_ref().filter(|one| one.since == since).and_then(|one| one.pinned_edge)
        else {
            return;
        };
        self.read_through_edge(edge);
        self.schedule(self.now.after(REPLY_DELAY), Event::Trouble(Trouble::Redeem(since)));
    }

    /// Reconnects the primary that was isolated at `since`, if it still is.
    pub(crate) fn end_isolation(&mut self, since: Instant) {
        if self.stale_primary.as_ref().is_some_and(|stale_primary| stale_primary.since == since) {
            self.reconnect_stale_primary();
        }
    }

    fn reconnect_stale_primary(&mut self) {
        if let Some(stale_primary) = self.stale_primary.take() {
            self.set_cut(&stale_primary.links, false);
            if stale_primary.stalls {
                let lasting = Duration::from_millis(self.random.within(1..=30));
                self.stall(stale_primary.place, lasting);
            }
        }
    }
}
