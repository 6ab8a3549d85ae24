//! The rests that primaries have offered to edges and not withdrawn, as their frames show.

use std::collections::BTreeMap;

use tigerchat_core::types::{Address, Instant};
use tigerchat_core::wire::flags::pong_client::MAY_REST;
use tigerchat_core::wire::frame::{Command, FrameHeader};

use crate::observe::history::clients::ClientEvent;
use crate::world::World;
use crate::world::network::Place;

/// By the primary's place, and then by the edge's id.
pub(crate) type RestOffers = BTreeMap<Place, BTreeMap<u64, RestOffer>>;

pub(crate) struct RestOffer {
    pong: FrameHeader,
    /// The heartbeats since a later op was executed, at most one per ping interval. Unlike a time, this ignores pauses.
    heartbeats: u32,
    counts_from: Instant,
}

impl World<'_> {
    /// Observes a frame that a place sends.
    pub(crate) fn watch_rests(&mut self, place: Place, header: &FrameHeader) {
        match (header.command(), header.to()) {
            (Command::PongClient | Command::Eviction, Some(Address::Edge(edge))) => {
                let offers = self.cluster.rest_offers.entry(place).or_default();
                // Only the primary names the session.
                if header.flags.get() & MAY_REST != 0 && header.session() != 0 {
                    offers.insert(edge.0, RestOffer { pong: *header, heartbeats: 0, counts_from: self.now });
                } else {
                    offers.remove(&edge.0);
                }
            }
            (Command::Commit, _) => self.count_heartbeat(place, header),
            _ => {}
        }
    }

    fn count_heartbeat(&mut self, place: Place, heartbeat: &FrameHeader) {
        if self.cluster.rest_offers.get(&place).is_none_or(BTreeMap::is_empty) {
            return;
        }
        let Some(executed) = self.view_of(place).map(|state| state.commit) else { return };

        let offers = self.cluster.rest_offers.entry(place).or_default();
        offers.retain(|_, it| it.pong.incarnation == heartbeat.incarnation && it.pong.view == heartbeat.view);

        let mut heartbeats = 0;
        for offer in offers.values_mut() {
            if offer.pong.commit.get() < executed && offer.counts_from <= self.now {
                offer.counts_from = self.now.after(self.drawn.shape.ping);
                offer.heartbeats += 1;
                heartbeats = heartbeats.max(offer.heartbeats);
            }
        }

        if heartbeats > 0 {
            self.observe_client(ClientEvent::RestOutdated { heartbeats });
        }
    }
}
