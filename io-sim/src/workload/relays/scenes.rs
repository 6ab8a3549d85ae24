//! The calls of sequences that random calls rarely complete.

use serde_json::json;

use super::Relays;
use super::calls::{RETAINED_BYTES, Room};
use super::clients::{OPERATOR, USERS};
use crate::observe::global::{REGIONS, kind};

/// Two such messages exceed [`RETAINED_BYTES`].
const FILLER_BYTES: usize = 850;

impl Relays {
    /// Takes a new user through a few changes. No later call overwrites the result, so the audit compares it.
    pub(super) fn pass_visitor(&mut self) {
        let room = self.random.pick(&self.rooms).name;
        let region = self.random.index(REGIONS.len());
        if !self.has_room(region, room) {
            return;
        }

        self.visitors += 1;
        let user = format!("visitor{}", self.visitors);
        let client = (region, OPERATOR);
        let role = *self.random.pick(&["reader", "reader", "reader", "member", "moderator", "banned"]);
        self.call(client, "member_set", json!({"room": room, "user": user, "role": role}));
        if self.random.chance(250_000) {
            self.call(client, "member_set", json!({"room": room, "user": user, "muted": true}));
        }

        let request = json!({"room": room, "user": user});
        if self.random.chance(800_000) {
            self.call_as(client, Some(&user), "member_remove", request.clone());
        }
        match self.random.index(6) {
            0 => self.call_as(client, Some(&user), "member_set", request),
            1 => self.call(client, "member_remove", request),
            2 => self.call(client, "member_set", json!({"room": room, "user": user, "muted": false})),
            _ => {}
        }
    }

    /// Erases entries of several kinds in the first room.
    pub(super) fn erase_some(&mut self, region: usize) {
        let room = self.rooms[0].name;
        for kind in [kind::MESSAGE, kind::MESSAGE, kind::EDIT, kind::REACTION, kind::SETTINGS] {
            if let Some((seq, _)) = self.target(region, room, kind) {
                self.call((region, OPERATOR), "erase", json!({"room": room, "seq": seq}));
            }
        }
    }

    /// Lets all that the first room has so far expire.
    pub(super) fn begin_expiry(&mut self) {
        let Room { name, home, .. } = self.rooms[0];
        if !self.has_room(home, name) {
            return;
        }

        self.call((home, USERS[0]), "room_update", json!({"room": name, "retain_bytes": RETAINED_BYTES}));
        for _ in 0..2 {
            let body = self.text("mtext-") + &".".repeat(FILLER_BYTES);
            self.call((home, USERS[0]), "publish", json!({"room": name, "body": body}));
        }
    }

    pub(super) fn end_expiry(&mut self) {
        let Room { name, home, .. } = self.rooms[0];
        if self.has_room(home, name) {
            self.call((home, USERS[0]), "room_update", json!({"room": name, "retain_bytes": "0"}));
        }
    }

    pub(super) fn read_first_room(&mut self, region: usize) {
        let room = self.rooms[0].name;
        if self.has_room(region, room) {
            self.call((region, USERS[0]), "history", json!({"room": room, "limit": 2}));
        }
    }
}
