//! The fields of a room's members and settings.

use serde_json::{Value, json};

use super::{FIELD_MARK, Generator, USERS};
use crate::call::Call;
use crate::state::{Role, Room};

const ROLES: [&str; 8] =
    ["member", "member", "reader", "reader", "moderator", "moderator", "owner", "banned"];

impl Generator {
    /// The members that name users, roles and settings.
    pub(super) fn of_rooms(&mut self, room: &Room, call: &Call, name: &str) -> Option<Value> {
        let chance = if call.method == "room_create" { 20 } else { 30 };
        match name {
            "user" if call.method == "revoke" => self.percent(55).then(|| self.user().into()),
            "user" => {
                let is_reader = room.standing(call.user()).role == Role::Reader;
                Some(if self.percent(if is_reader { 70 } else { 30 }) {
                    call.user().into()
                } else {
                    self.user().into()
                })
            }
            "all" => self.percent(if call.gives("user") { 5 } else { 90 }).then_some(true.into()),
            "after" => self.percent(25).then(|| self.user().into()),
            "role" => self.percent(55).then(|| self.pick(&ROLES).into()),
            "muted" => self
                .percent(30)
                .then(|| self.pick(&[json!(true), json!(false), json!(false), json!(1), json!(600)])),
            "users" => {
                let count = if self.percent(65) { 2 } else { 1 };
                Some(USERS[..count].iter().map(|user| self.name(user)).collect())
            }
            "kind" => self
                .percent(if call.method == "room_create" { 85 } else { 15 })
                .then(|| self.pick(&["open", "private"]).into()),
            "members" => self.percent(90).then(|| self.first_members()),
            "title" if self.percent(chance) => Some(self.marked(FIELD_MARK).into()),
            "title" => self.percent(chance).then(|| self.pick(&["", "Team", "Launch 🐯"]).into()),
            "meta" => {
                self.percent(chance).then(|| self.pick(&[json!(null), json!({"topic": "x"}), json!([1])]))
            }
            "slow_mode" => self.percent(chance).then(|| self.pick(&[0, 0, 1, 600]).into()),
            "retain_bytes" => self.percent(chance / 3).then(|| self.pick(&[0, 300, 1_000_000]).into()),
            // In release 2, joining counted as reading.
            "retain_until_read" if self.early_calls.is_some() => None,
            "retain_until_read" => self.percent(chance / 2).then(|| self.percent(70).into()),
            "immutable" => self.percent(4).then(|| self.percent(50).into()),
            other => panic!("the generator does not know the member {other} of {}", call.method),
        }
    }

    pub(super) fn first_members(&mut self) -> Value {
        let item = |user: &&str| match (self.name(user), self.below(10)) {
            (_, 0..2) => None,
            (user, 2..6) => Some(json!(user)),
            (user, _) => Some(json!({"user": user, "role": self.pick(&ROLES)})),
        };
        USERS[..4].iter().filter_map(item).collect()
    }
}
