//! The choice of a teammate's next call. Anyone tries anything, whatever their role.

use serde_json::{Value, json};
use tigerchat_core::types::Instant;
use tigerchat_core::wire::chat::Key;

use super::{SECOND_TEAM, Teams};
use crate::TENANT;
use crate::workload::client_codec::key_text;
use crate::workload::tenants;
use crate::workload::users::User;
use crate::world::clock::wall;

type Request = (&'static str, Value);

/// The users of the first tenant who are invited to rooms.
const INVITED: [&str; 3] = ["ada", "bob", "cy"];
const ROLES: [&str; 8] = ["member", "member", "member", "member", "moderator", "owner", "reader", "banned"];

impl Teams {
    pub(super) fn choose(&mut self, user: usize, one: &User, now: Instant) -> Request {
        let is_first = one.tenant == TENANT;
        let is_intruder = is_first && !INVITED.contains(&&*one.name);
        let direct = self.seen.rooms.keys().find(|room| room.starts_with('@')).cloned();
        let room = match self.random.below(10) {
            0..2 if is_first => "team1".to_owned(),
            2 if direct.is_some() => direct.expect("checked"),
            2 if is_first && ["ada", "bob"].contains(&&*one.name) => {
                return ("direct_open", json!({"users": ["ada", "bob"]}));
            }
            _ => "team0".to_owned(),
        };
        let known = self.seen.rooms.get(&tenants::qualified(one.tenant, &room)).cloned();
        let team = if is_first { &INVITED[..] } else { &SECOND_TEAM[..] };
        let key = self.key(now, 0);
        if known.is_none() && !is_intruder && !room.starts_with('@') {
            let kind = if (room == "team0") == self.random.chance(850_000) { "private" } else { "open" };
            let members: Vec<_> = team.iter().filter(|_| self.random.chance(800_000)).collect();
            return ("room_create", json!({"room": room, "key": key, "kind": kind, "members": members}));
        }
        let known = known.unwrap_or_default();
        if self.random.chance(if known.creator == one.name { 350_000 } else { 80_000 }) {
            let other =
                if is_intruder && self.random.chance(500_000) { "eve" } else { self.random.pick(team) };
            return self.administer(&room, &key, other);
        }
        if !self.teammate(user).subscriptions.contains_key(&room) && self.random.chance(250_000) {
            return ("subscribe", json!({"room": room, "last": self.random.within(1..=4)}));
        }
        let seq = self.random.within(known.head.saturating_sub(8).max(1)..=known.head.max(1));
        match self.random.below(100) {
            0..40 => {
                // Some keys are behind the horizon at their first use, and some are ahead of their entry.
                let key = match self.random.below(8) {
                    0 => self.key(now, -2_000),
                    1 | 2 => self.key(now, 40),
                    _ => key,
                };
                ("publish", json!({"room": room, "key": key, "body": self.calls.len()}))
            }
            40..62 if !self.teammate(user).published.is_empty() => self.revisit(user, &key),
            40..66 => {
                let remove = self.random.chance(300_000);
                ("react", json!({"room": room, "key": key, "seq": seq, "emoji": "+", "remove": remove}))
            }
            66..69 => ("erase", json!({"room": room, "key": key, "seq": seq})),
            69..71 => ("edit", json!({"room": room, "key": key, "seq": seq, "body": "edited"})),
            71..80 => ("read", json!({"room": room, "seq": seq})),
            80..82 => ("read", json!({"room": room})),
            82..84 => ("receipt", json!({"room": room, "seq": self.random.chance(700_000).then_some(seq)})),
            84..88 => ("history", json!({"room": room, "limit": 3, "current": self.random.chance(500_000)})),
            88..91 => ("rooms", json!({})),
            _ => (*self.random.pick(&["members", "room_info", "presence"]), json!({"room": room})),
        }
    }

    fn administer(&mut self, room: &str, key: &str, user: &str) -> Request {
        match self.random.below(20) {
            0..10 => {
                let role = self.random.pick(&ROLES);
                ("member_set", json!({"room": room, "key": key, "user": user, "role": role}))
            }
            10..13 => {
                let muted = self.random.chance(500_000);
                ("member_set", json!({"room": room, "key": key, "user": user, "muted": muted}))
            }
            13..17 => ("member_remove", json!({"room": room, "key": key, "user": user})),
            17 | 18 => ("room_update", json!({"room": room, "key": key, "title": key})),
            _ => ("room_delete", json!({"room": room})),
        }
    }

    /// Retries, edits or erases one of the user's acknowledged messages.
    fn revisit(&mut self, user: usize, key: &str) -> Request {
        let (call, seq) = *self.random.pick(&self.teammates[user - self.first].published);
        let publish = &self.calls[call].params;
        match self.random.below(5) {
            0 => ("edit", json!({"room": publish["room"], "key": key, "seq": seq, "body": "edited"})),
            1 => ("erase", json!({"room": publish["room"], "key": key, "seq": seq})),
            _ => ("publish", publish.clone()),
        }
    }

    /// A new idempotency key, dated `ahead_ms` after now.
    fn key(&mut self, now: Instant, ahead_ms: i64) -> String {
        key_text(Key::new((wall(now).0 / 1_000_000).saturating_add_signed(ahead_ms), self.random.bytes()))
    }
}
