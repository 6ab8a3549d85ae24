//! A timeline of the Rust SDK in one region's copy of the first room. It stays open through all faults.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tigerchat_client_sim::json::Hex;
use tigerchat_client_sim::views::{Message, Timeline, TimelineOptions, TimelineValue, ViewStatus};

use super::Relays;
use super::calls::ROOMS;
use super::clients::{MENTIONED, number};
use super::extensions::{self, Extension, Probe};
use super::sdk::SdkClient;
use crate::observe::global::{Audit, GlobalEvent, REGIONS};
use crate::workload::views::turn::items;
use crate::world::random::Random;

const ROOM: &str = ROOMS[0];

#[derive(Debug)]
struct GlobalTimeline {
    random: Random,
    view: Option<Timeline>,
    client: SdkClient,
}

impl Relays {
    pub(super) fn sample_timeline(&mut self, seed: u64) {
        let Some(mut random) = extensions::sample(seed, "global timeline") else { return };
        let client = SdkClient::start(MENTIONED, &mut random);
        self.extensions.push(Box::new(GlobalTimeline { random, view: None, client }));
    }
}

impl Extension for GlobalTimeline {
    fn act(&mut self, relays: &mut Relays) {
        let _entered = self.client.process.enter(relays.now);
        match (&self.view, self.random.below(3)) {
            (None, 0) if relays.has_room(self.client.region, ROOM) => {
                let limit = *self.random.pick(&[5, 12, 1_000]);
                let options =
                    TimelineOptions::default().limit(limit).page_size(*self.random.pick(&[1, 3, 10]));
                self.view = Some(self.client.process.client().timeline(ROOM, options));
            }
            (Some(view), 0) => drop(view.load_older()),
            (Some(view), 1) => drop(view.load_newer()),
            _ => {}
        }
    }

    fn run(&mut self, relays: &mut Relays) {
        self.client.run(relays);
    }

    fn check(&mut self, relays: &mut Relays, audits: &[Audit], _: &[Probe]) -> Result<(), String> {
        let region = self.client.region;
        let audit = audits.iter().find(|it| it.region == region && it.room == ROOM);
        let Some((view, audit)) = self.view.as_ref().zip(audit) else { return Ok(()) };

        compare(&view.current(), audit)
            .map_err(|what| format!("the timeline of {ROOM} in {} {what}", REGIONS[region]))?;
        relays.record(region, GlobalEvent::Checked("compared timelines"));
        Ok(())
    }
}

/// Requires that a timeline is a range of the current messages in the merged order.
fn compare(value: &TimelineValue, audit: &Audit) -> Result<(), String> {
    if value.status != ViewStatus::Ready {
        return Err(format!("is {:?}", value.status));
    }

    // Expired messages may stay until the next page or reconnect.
    let first = audit.merged.iter().filter_map(|it| number(&it["seq"])).min().unwrap_or(u64::MAX);
    let shown =
        Vec::from_iter(value.messages.iter().filter(|it| it.seq >= Some(first)).map(|it| shown_fields(it)));
    let all = Vec::from_iter(audit.current.iter().map(answered_fields));
    let Some(oldest) = shown.first() else {
        let is_right = all.is_empty() || value.has_older || value.has_newer;
        return if is_right { Ok(()) } else { Err("is empty".into()) };
    };

    let start = all.iter().position(|it| it["id"] == oldest["id"]).unwrap_or(all.len());
    for (at, message) in shown.iter().enumerate() {
        let answered = all.get(start + at);
        if answered != Some(message) {
            return Err(format!("shows {message} in place of {}", json!(answered)));
        }
    }

    let after = all.len() - start - shown.len();
    if (start > 0 && !value.has_older) || (after > 0 && !value.has_newer) {
        return Err(format!("cannot load all of {start} older and {after} newer messages"));
    }
    Ok(())
}

fn shown_fields(message: &Message) -> Value {
    json!({
        "id": message.origin.as_ref().map(|it| Hex(&it.id).to_string()),
        "seq": message.seq,
        "author": message.author,
        "body": message.body.as_ref().map(|it| it.parse::<Value>().expect("it is JSON")),
        "reactions": BTreeMap::from_iter(message.reactions.iter().map(|it| (&it.emoji, it.count))),
    })
}

fn answered_fields(message: &Value) -> Value {
    let reactions = items(&message["reactions"]).iter();
    let counts = reactions.map(|it| (it["emoji"].as_str().unwrap_or_default(), &it["count"]));
    json!({
        "id": message["origin"]["id"],
        "seq": number(&message["seq"]),
        "author": message["author"],
        "body": message["body"],
        "reactions": BTreeMap::from_iter(counts),
    })
}
