//! A user who writes in all regions, and is deleted in one of them during the faults.
//!
//! At rest, the operator deletes the user once in each surviving region, as the manual asks.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::clients::{Call, OPERATOR};
use super::extensions::{self, Extension, Probe};
use super::{OWN, Relays};
use crate::observe::global::{Audit, GlobalEvent, REGIONS, kind};
use crate::workload::views::turn::items;
use crate::world::random::Random;

const DELETED: &str = "zed";

#[derive(Debug)]
struct UserDeletion {
    random: Random,
    /// The bursts until the first deletion.
    bursts_left: u64,
    /// Once the regions have been at rest, those that have yet to acknowledge the last deletion.
    remaining: Option<BTreeSet<usize>>,
}

impl Relays {
    pub(super) fn sample_user_deletion(&mut self, seed: u64) {
        let Some(mut random) = extensions::sample(seed, "global user deletion") else { return };
        let bursts_left = random.within(6..=18);
        self.extensions.push(Box::new(UserDeletion { random, bursts_left, remaining: None }));
    }

    fn delete_user(&mut self, region: usize) {
        self.call((region, OPERATOR), "user_delete", json!({"user": DELETED, "erase": true}));
    }
}

impl Extension for UserDeletion {
    fn act(&mut self, relays: &mut Relays) {
        let Some(bursts_left) = self.bursts_left.checked_sub(1) else { return };
        self.bursts_left = bursts_left;

        let region = self.random.index(REGIONS.len());
        let room = self.random.pick(&relays.rooms).name;
        if bursts_left == 0 {
            return relays.delete_user(region);
        }
        if !relays.has_room(region, room) {
            return;
        }

        let client = (region, OPERATOR);
        relays.call(client, "member_set", json!({"room": room, "user": DELETED, "role": "member"}));
        if let Some((seq, _)) =
            relays.target(region, room, kind::MESSAGE).filter(|_| self.random.chance(400_000))
        {
            relays.call_as(client, Some(DELETED), "react", json!({"room": room, "seq": seq, "emoji": "+"}));
        } else {
            let body = relays.text("mtext-");
            relays.call_as(client, Some(DELETED), "publish", json!({"room": room, "body": body}));
        }
    }

    fn on_success(&mut self, region: usize, call: &Call) {
        if let Some(remaining) = self.remaining.as_mut().filter(|_| call.method == "user_delete") {
            remaining.remove(&region);
        }
    }

    fn probes(&self, relays: &Relays, _: &[Audit]) -> Vec<Probe> {
        let probe = |region| Probe::new(region, "user_deletion", json!({"user": DELETED}));
        relays.survivors().into_iter().map(probe).collect()
    }

    fn check(&mut self, relays: &mut Relays, audits: &[Audit], probes: &[Probe]) -> Result<(), String> {
        // An unfinished deletion could cover the next request, although it has passed a room before its late entries.
        let is_unfinished =
            |it: &&Probe| matches!(it.answer["user_deletion"]["state"].as_str(), Some("waiting" | "running"));
        if let Some(probe) = probes.iter().find(is_unfinished) {
            return Err(probe.describe());
        }

        let remaining = self.remaining.get_or_insert_with(|| relays.survivors().into_iter().collect());
        if !remaining.is_empty() {
            remaining.iter().for_each(|region| relays.delete_user(*region));
            return Err(format!("user_delete does not succeed in the regions {remaining:?}"));
        }

        for audit in audits {
            if let Some(kept) = find_remains(audit) {
                return Err(format!(
                    "{} in {} keeps {kept} of a deleted user",
                    audit.room, REGIONS[audit.region]
                ));
            }
        }
        relays.record(OWN, GlobalEvent::Checked("deleted users"));
        Ok(())
    }
}

/// The user's membership, or one of the user's texts outside an immutable room.
fn find_remains(audit: &Audit) -> Option<&Value> {
    let is_membership = |it: &&Value| it["user"] == DELETED && it["role"] == "member";
    let is_text = |it: &&Value| {
        it["author"] == DELETED
            && !it["body"].is_null()
            && (it["kind"] == kind::MESSAGE || it["kind"] == kind::REACTION)
    };

    let text = audit.merged.iter().find(is_text).filter(|_| audit.info["immutable"] != true);
    items(&audit.members["members"]).iter().find(is_membership).or(text)
}
