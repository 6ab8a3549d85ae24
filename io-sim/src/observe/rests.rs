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
    /// The idle heartbeats that have had a later commit than the pong. Unlike a time, this does not grow during a pause.
    heartbeats: u32,
    counted_at: Instant,
}

impl World<'_> {
    /// Observes a frame that a place sends.
    pub(crate) fn watch_rests(&mut self, place: Place, header: &FrameHeader) {
        match (header.command(), header.to()) {
            (Command::PongClient | Command::Eviction, Some(Address::Edge(edge))) => {
                let offers = self.cluster.rest_offers.entry(place).or_default();
                // Only the primary names the session.
                if header.flags.get() & MAY_REST != 0 && header.session() != 0 {
                    offers.insert(edge.0, RestOffer { pong: *header, heartbeats: 0, counted_at: self.now });
                } else {
                    offers.remove(&edge.0);
                }
            }
            (Command::Commit, _) if header.flags.get() != 0 => self.count_idle_heartbeat(place, header),
            _ => {}
        }
    }

    fn count_idle_heartbeat(&mut self, place: Place, heartbeat: &FrameHeader) {
        let Some(offers) = self.cluster.rest_offers.get_mut(&place) else { return };
        offers.retain(|_, it| it.pong.incarnation == heartbeat.incarnation && it.pong.view == heartbeat.view);

        let mut heartbeats = 0;
        for offer in offers.values_mut() {
            // Each backup gets a copy at the same time.
            if offer.pong.commit.get() < heartbeat.commit.get() && offer.counted_at < self.now {
                offer.counted_at = self.now;
                offer.heartbeats += 1;
                heartbeats = heartbeats.max(offer.heartbeats);
            }
        }

        if heartbeats > 0 {
            self.observe_client(ClientEvent::RestOutdated { heartbeats });
        }
    }
}
