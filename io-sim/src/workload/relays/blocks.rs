//! A user who blocks the rooms' owner in one region, and whom the owner then mentions in the other regions.

use serde_json::json;

use super::Relays;
use super::clients::{Call, OPERATOR, USERS};
use super::extensions::{self, Extension, Probe};
use crate::observe::global::{Audit, GlobalEvent, REGIONS};
use crate::world::random::{Ppm, Random};

const BLOCKER: &str = "nia";
/// The share of bursts with a mention.
const MENTIONS: Ppm = 300_000;

#[derive(Debug)]
struct Block {
    random: Random,
    region: usize,
    is_acknowledged: bool,
}

impl Relays {
    pub(super) fn sample_block(&mut self, seed: u64) {
        let Some(mut random) = extensions::sample(seed, "global block") else { return };
        let region = random.index(REGIONS.len());
        self.extensions.push(Box::new(Block { random, region, is_acknowledged: false }));
    }
}

impl Extension for Block {
    fn act(&mut self, relays: &mut Relays) {
        if !self.is_acknowledged {
            return relays.call_as(
                (self.region, OPERATOR),
                Some(BLOCKER),
                "block",
                json!({"user": USERS[0]}),
            );
        }

        let room = relays.rooms[0].name;
        let region = (self.region + 1 + self.random.index(2)) % REGIONS.len();
        if relays.has_room(region, room) && self.random.chance(MENTIONS) {
            let owner = (region, USERS[0]);
            let body = relays.text("mtext-");
            relays.call(owner, "member_set", json!({"room": room, "user": BLOCKER, "role": "member"}));
            relays.call(owner, "publish", json!({"room": room, "body": body, "mentions": [BLOCKER]}));
        }
    }

    fn on_success(&mut self, _: usize, call: &Call) {
        self.is_acknowledged |= call.method == "block";
    }

    fn probes(&self, relays: &Relays, audits: &[Audit]) -> Vec<Probe> {
        // The block may have been lost.
        if relays.has_lost_history(self.region) {
            return Vec::new();
        }

        let room = relays.rooms[0].name;
        let probe = |audit: &Audit| Probe {
            acting_as: Some(BLOCKER),
            ..Probe::new(audit.region, "room_info", json!({"room": room, "consistency": "linearizable"}))
        };
        audits.iter().filter(|it| it.room == room).map(probe).collect()
    }

    fn check(&mut self, relays: &mut Relays, _: &[Audit], probes: &[Probe]) -> Result<(), String> {
        let has_mentions = |it: &&Probe| it.answer["room_info"]["mentions"].as_u64() > Some(0);
        for probe in probes.iter().filter(|it| it.acting_as == Some(BLOCKER)).filter(has_mentions) {
            if probe.region == self.region {
                return Err(format!("{BLOCKER} is mentioned despite a block: {}", probe.describe()));
            }
            relays.record(probe.region, GlobalEvent::Checked("mentions blocked elsewhere"));
        }
        Ok(())
    }
}
