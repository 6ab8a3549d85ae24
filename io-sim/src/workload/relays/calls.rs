//! What the users and the operator do in global rooms.
//!
//! Invariant: rooms of one name that are created at once are equal, because others would never merge. A room is created again
//! only by its home, after a deletion or when all regions have lost it.

use serde_json::{Value, json};

use super::clients::{ClientId, MENTIONED, OPERATOR, USERS};
use super::{OWN, Relays, TENANT};
use crate::observe::global::{Entry, GlobalEvent, REGIONS, kind};
use crate::observe::remains::OUTSIDE_ENTRIES;
use crate::world::random::Random;

pub(super) const ROOMS: [&str; 2] = ["world", "team"];
/// Writes aim at the newest entries, so that regions often choose the same.
const RECENT: usize = 4;
/// A fraction of what a run writes to a room.
pub(super) const RETAINED_BYTES: &str = "1500";

#[derive(Debug)]
pub(super) struct Room {
    pub(super) name: &'static str,
    /// The region that was last known as its home.
    pub(super) home: usize,
    /// The region that is to create it.
    creator: Option<usize>,
    /// Its deletion has not been requested, or it is to be created again.
    is_wanted: bool,
    start: Start,
}

/// How a room is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Ordinary,
    /// The operator adds this region later.
    Without(usize),
    /// This region creates it at the same time.
    AlsoIn(usize),
}

impl Room {
    pub(super) fn sample(random: &mut Random) -> Vec<Self> {
        let names = &ROOMS[..*random.pick(&[1, 1, 2])];
        let homes = names.iter().map(|name| (name, random.index(REGIONS.len())));
        homes
            .map(|(name, home)| Self {
                name,
                home,
                creator: Some(home),
                is_wanted: true,
                start: Start::Ordinary,
            })
            .collect()
    }
}

impl Relays {
    pub(super) fn choose_starts(&mut self) {
        // Equal creations stay apart if one is deleted or detached before they meet, or is of release 3.
        let can_merge = self.schedule.keeps_copies && !self.has_upgrade;
        for room in &mut self.rooms {
            let other = (room.home + 1 + self.random.index(2)) % REGIONS.len();
            // The manual has a region upgraded before it is added.
            let can_be_added = other != OWN || !self.has_upgrade;
            room.start = match self.random.index(4) {
                0 if can_be_added => Start::Without(other),
                1 if can_merge => Start::AlsoIn(other),
                _ => Start::Ordinary,
            };
        }
    }

    pub(super) fn create_rooms(&mut self) {
        for at in 0..self.rooms.len() {
            let Room { name, home, is_wanted, .. } = self.rooms[at];
            if is_wanted && !(0..REGIONS.len()).any(|region| self.has_room(region, name)) {
                self.rooms[at].creator.get_or_insert(home);
            }

            let Room { name, creator: Some(region), start, .. } = self.rooms[at] else { continue };
            if self.has_room(region, name) {
                self.rooms[at].creator = None;
            } else if matches!(start, Start::AlsoIn(_)) && !self.are_regions_ready() {
                // The room has been placed on a new shard, which still runs release 3.
            } else if self.client((region, USERS[0])).calls.values().all(|it| it.method != "room_create") {
                let regions = (0..REGIONS.len()).filter(|it| *it == region || start != Start::Without(*it));
                let mut request = json!({
                    "room": name,
                    "kind": self.random.pick(&["open", "private"]),
                    "title": self.text(OUTSIDE_ENTRIES),
                    "members": [USERS[1], USERS[2], MENTIONED],
                    "regions": Vec::from_iter(regions.map(|it| REGIONS[it])),
                });
                if self.has_retention && at == 0 {
                    request["retain_bytes"] = RETAINED_BYTES.into();
                }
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

    pub(super) fn has_room(&self, region: usize, room: &str) -> bool {
        self.copies(region).borrow().copy(room).is_some()
    }

    pub(super) fn delete_room(&mut self, client @ (region, _): ClientId, room: &str) {
        if self.has_room(region, room) {
            self.room(room).is_wanted = false;
            self.record(region, GlobalEvent::DeletionRequested { room: room.into() });
            self.call(client, "room_delete", json!({"room": room}));
        }
    }

    pub(super) fn note_write(&mut self, region: usize, method: &str, room: &str) {
        if method == "room_delete" && self.random.chance(600_000) {
            let room = self.room(room);
            room.creator = Some(region);
            room.is_wanted = true;
        }
    }

    fn room(&mut self, name: &str) -> &mut Room {
        self.rooms.iter_mut().find(|it| it.name == name).expect("the workload has no other")
    }

    /// Takes the operator's next step, given a surviving region's `room_info`.
    pub(super) fn manage_regions(&mut self, region: usize, room: &str, info: &Value) {
        self.room(room).home = REGIONS.iter().position(|it| info["home"] == *it).expect("a room has a home");
        let Some(mut request) = self.missing_change(region, info) else { return };

        // Two regions may each name a new home, in the same update or in the next.
        if request["detach"] == info["home"] && self.random.chance(500_000) {
            request["home"] = REGIONS[region].into();
        }
        request["room"] = room.into();
        self.call((region, OPERATOR), "room_update", request);
    }

    /// The next update that the regions of a copy need.
    pub(super) fn missing_change(&self, region: usize, info: &Value) -> Option<Value> {
        if self.dead == Some(region) {
            return None;
        }
        let peers = || info["peers"].as_array().into_iter().flatten();
        let attached = peers().filter(|it| it["detached"] != true).filter_map(|it| it["region"].as_str());

        let is_missing =
            |other: &usize| *other != region && peers().all(|it| it["region"] != REGIONS[*other]);
        let missing =
            self.survivors().into_iter().find(is_missing).filter(|_| info["home"] == REGIONS[region]);
        match (self.dead.map(|it| REGIONS[it]), missing) {
            (Some(dead), _) if attached.clone().any(|it| it == dead) => Some(json!({"detach": dead})),
            (Some(dead), _) if info["home"] == dead => Some(json!({"home": REGIONS[region]})),
            (_, Some(new)) => {
                Some(json!({"regions": Vec::from_iter(attached.chain([REGIONS[region], REGIONS[new]]))}))
            }
            (_, None) => None,
        }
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
            0 | 1 => ("room_update", json!({"title": self.text(OUTSIDE_ENTRIES)})),
            2 => ("room_update", json!({"meta": self.text(OUTSIDE_ENTRIES)})),
            3 if self.has_retention => {
                ("room_update", json!({"retain_bytes": self.random.pick(&["0", RETAINED_BYTES])}))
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
    pub(super) fn target(&mut self, region: usize, room: &str, kind: u64) -> Option<(String, &'static str)> {
        let reach = *self.random.pick(&[1, RECENT, RECENT, 4 * RECENT]);
        let copies = self.copies(region).clone();
        let copies = copies.borrow();
        let entries = copies.copy(room)?.entries.iter().rev();
        let recent: Vec<&Entry> =
            entries.filter(|it| it.kind == kind && it.body.is_some()).take(reach).collect();
        let entry = (!recent.is_empty()).then(|| self.random.pick(&recent))?;
        Some((entry.seq.to_string(), USERS.into_iter().find(|it| *it == entry.author).unwrap_or(OPERATOR)))
    }

    fn with_body(&mut self, mut request: Value) -> Value {
        let padding = if self.random.chance(80_000) { self.random.index(900) } else { 0 };
        request["body"] = (self.text("mtext-") + &".".repeat(padding)).into();
        if self.random.chance(300_000) {
            request["mentions"] = json!([self.random.pick(&[MENTIONED, MENTIONED, USERS[1]])]);
        }
        request
    }

    /// A unique mark, for which the disks are searched after its erasure.
    pub(super) fn text(&mut self, prefix: &str) -> String {
        self.texts += 1;
        format!("{prefix}{}-{:06}.", TENANT.0, self.texts)
    }
}
