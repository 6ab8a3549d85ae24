//! What the users and the operator do in global rooms.
//!
//! Invariant: rooms of one name that are created independently are equal, because others would never merge. A room is created again
//! only by the cluster that has just deleted it, and that one then neither dies nor is restored.

use serde_json::{Value, json};

use super::Run;
use super::clients::{MENTIONED, OPERATOR, USERS};
use crate::observe::global::{Entry, REGIONS, kind};
use crate::world::random::Random;

/// Writes aim at the newest entries, so that regions often choose the same.
const RECENT: usize = 4;

#[derive(Debug)]
pub(super) struct Room {
    pub(super) name: &'static str,
    /// The region that was last known as its home.
    pub(super) home: usize,
    /// The region that is to create it.
    pub(super) creator: Option<usize>,
    pub(super) start: Start,
}

/// How a room is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Ordinary,
    /// The operator adds this region later.
    Without(usize),
    /// This region creates it at the same time.
    AlsoIn(usize),
}

impl Room {
    pub(super) fn sample(random: &mut Random) -> Vec<Self> {
        let names = &["world", "team"][..*random.pick(&[1, 1, 2])];
        let homes = names.iter().map(|name| (name, random.index(REGIONS.len())));
        homes.map(|(name, home)| Self { name, home, creator: Some(home), start: Start::Ordinary }).collect()
    }
}

impl Run<'_> {
    pub(super) fn create_rooms(&mut self) {
        for at in 0..self.rooms.len() {
            let Room { name, creator: Some(region), start, .. } = self.rooms[at] else { continue };
            if self.has_room(region, name) {
                self.rooms[at].creator = None;
            } else if self.client((region, USERS[0])).calls.values().all(|it| it.0 != "room_create") {
                let regions = (0..REGIONS.len()).filter(|it| *it == region || start != Start::Without(*it));
                let mut request = json!({
                    "room": name,
                    "kind": self.random.pick(&["open", "private"]),
                    "title": self.text(),
                    "members": [USERS[1], USERS[2], MENTIONED],
                    "regions": Vec::from_iter(regions.map(|it| REGIONS[it])),
                });
                if let Start::AlsoIn(other) = start {
                    // Each attempt must be equal too. A title would belong to two entries, of which one may be erased.
                    request["kind"] = ["open", "private"][other % 2].into();
                    request.as_object_mut().expect("it is an object").remove("title");
                    self.call((other, USERS[0]), "room_create", request.clone());
                }
                self.call((region, USERS[0]), "room_create", request);
            }
        }
    }

    pub(super) fn has_room(&mut self, region: usize, room: &str) -> bool {
        self.sites[region].world.region().copies.rooms.contains_key(room)
    }

    pub(super) fn note_write(&mut self, region: usize, method: &str, room: &str) {
        if method == "room_delete" && self.random.chance(600_000) {
            self.recreator = Some(region);
            self.room(room).creator = Some(region);
        }
    }

    fn room(&mut self, name: &str) -> &mut Room {
        self.rooms.iter_mut().find(|it| it.name == name).expect("the workload has no other")
    }

    /// Takes the operator's next step, given a surviving region's `room_info`.
    pub(super) fn manage_regions(&mut self, region: usize, room: &str, info: &Value) {
        self.room(room).home = REGIONS.iter().position(|it| info["home"] == *it).expect("a room has a home");

        let peers = || info["peers"].as_array().into_iter().flatten();
        let is_missing =
            |other: &usize| *other != region && peers().all(|it| it["region"] != REGIONS[*other]);
        let missing = self.survivors().into_iter().find(is_missing);
        match missing.filter(|_| info["home"] == REGIONS[region] && self.dead != Some(region)) {
            Some(new) => {
                let attached =
                    peers().filter(|it| it["detached"] != true).filter_map(|it| it["region"].as_str());
                let regions = Vec::from_iter(attached.chain([REGIONS[region], REGIONS[new]]));
                self.call((region, OPERATOR), "room_update", json!({"room": room, "regions": regions}));
            }
            None => self.detach_dead_region(region, room, info),
        }
    }

    /// Two regions may each name a new home.
    fn detach_dead_region(&mut self, region: usize, room: &str, info: &Value) {
        let Some(dead) = self.dead.filter(|it| *it != region).map(|it| REGIONS[it]) else { return };
        let mut peers = info["peers"].as_array().into_iter().flatten();
        let is_attached = peers.any(|it| it["region"] == dead && it["detached"] != true);
        let request = match (is_attached, info["home"] == dead) {
            (true, true) if self.random.chance(500_000) => {
                json!({"room": room, "detach": dead, "home": REGIONS[region]})
            }
            (true, _) => json!({"room": room, "detach": dead}),
            (false, true) => json!({"room": room, "home": REGIONS[region]}),
            (false, false) => return,
        };
        self.call((region, OPERATOR), "room_update", request);
    }

    /// Makes one random call.
    pub(super) fn act(&mut self) {
        let &Room { name: room, home, start, .. } = self.random.pick(&self.rooms);
        let (mut region, user) = (self.random.index(REGIONS.len()), *self.random.pick(&USERS));
        if !self.has_room(region, room) {
            return;
        }
        if user != USERS[0] && !self.client((region, user)).subscriptions.contains(room) {
            self.call((region, user), "subscribe", json!({"room": room, "last": 2}));
        }
        let (user, method, mut request) =
            match (self.random.below(100), self.target(region, room, kind::MESSAGE)) {
                (0..14, _) => {
                    region = if self.random.chance(650_000) { home } else { region };
                    let (method, request) = self.administration();
                    (USERS[0], method, request)
                }
                (14..18, _) => (user, "history", json!({"limit": 2})),
                (18..24, _) if self.dead.is_some() || start != Start::Ordinary => {
                    (OPERATOR, "room_info", json!({}))
                }
                (24..36, _) => {
                    let kinds = [
                        kind::MESSAGE,
                        kind::MESSAGE,
                        kind::EDIT,
                        kind::REACTION,
                        kind::MEMBER,
                        kind::SETTINGS,
                    ];
                    let kind = *self.random.pick(&kinds);
                    let Some((seq, author)) = self.target(region, room, kind) else { return };
                    (*self.random.pick(&[author, OPERATOR]), "erase", json!({"seq": seq}))
                }
                (36..52, Some((seq, author))) => (author, "edit", self.with_body(json!({"seq": seq}))),
                (52..74, Some((seq, _))) => {
                    let (emoji, remove) =
                        (*self.random.pick(&["+", "+", "+", "🐯"]), self.random.chance(400_000));
                    (user, "react", json!({"seq": seq, "emoji": emoji, "remove": remove}))
                }
                (74..82, Some((seq, _))) => (user, "publish", self.with_body(json!({"parent": seq}))),
                (82..88, _) if user == USERS[2] => {
                    (user, *self.random.pick(&["member_set", "member_remove"]), json!({"user": user}))
                }
                _ => (user, "publish", self.with_body(json!({}))),
            };
        request["room"] = room.into();
        self.call((region, user), method, request);
    }

    fn administration(&mut self) -> (&'static str, Value) {
        let user = *self.random.pick(&[USERS[1], USERS[2], USERS[2], "dee"]);
        match self.random.below(12) {
            0 | 1 => ("room_update", json!({"title": self.text()})),
            2 => ("room_update", json!({"meta": self.text()})),
            3 if self.has_retention => {
                ("room_update", json!({"retain_bytes": self.random.pick(&["0", "1500"])}))
            }
            4 => ("member_remove", json!({"user": user})),
            5 => ("member_set", json!({"user": user, "muted": self.random.chance(400_000)})),
            _ => {
                let roles = ["banned", "banned", "reader", "member", "member", "moderator", "moderator"];
                ("member_set", json!({"user": user, "role": self.random.pick(&roles)}))
            }
        }
    }

    /// The sequence and the author of an entry of this kind in a region's copy.
    fn target(&mut self, region: usize, room: &str, kind: u64) -> Option<(String, &'static str)> {
        let entries = self.sites[region].world.region().copies.rooms[room].entries.iter().rev();
        let reach = *self.random.pick(&[1, RECENT, RECENT, 4 * RECENT]);
        let recent: Vec<&Entry> =
            entries.filter(|it| it.kind == kind && it.body.is_some()).take(reach).collect();
        let entry = (!recent.is_empty()).then(|| self.random.pick(&recent))?;
        Some((entry.seq.to_string(), USERS.into_iter().find(|it| *it == entry.author).unwrap_or(OPERATOR)))
    }

    fn with_body(&mut self, mut request: Value) -> Value {
        let padding = if self.random.chance(80_000) { self.random.index(900) } else { 0 };
        request["body"] = (self.text() + &".".repeat(padding)).into();
        if self.random.chance(300_000) {
            request["mentions"] = json!([self.random.pick(&[MENTIONED, MENTIONED, USERS[1]])]);
        }
        request
    }

    fn text(&mut self) -> String {
        format!("{:010x}", self.random.below(1 << 40))
    }
}
