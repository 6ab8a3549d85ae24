//! What others learn of a deletion: the marks of its user, and the rooms that lose a setting or their last owner.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Deletion;
use crate::call::Call;
use crate::json::{self, Members as _};
use crate::state::{Role, Room, State};
use crate::{Verdict, require};

fn is_last_owner(room: &Room, user: &str) -> bool {
    room.members().filter(|(_, it)| it.role == Role::Owner).map(|(name, _)| name.as_str()).eq([user])
}

/// The new owners that an order of `user_delete` asks for, by room.
pub(super) fn appointments(state: &State, order: &Value) -> BTreeMap<String, String> {
    let is_due = |room: &Room| order["appoint_owners"] == true && is_last_owner(room, order.text("user"));
    let mut owners = BTreeMap::new();
    for (name, room) in state.rooms.iter().filter(|(_, room)| is_due(room)) {
        let first = |role| room.members().find(|(_, it)| it.role == role && it.muted_until == 0);
        owners.extend(
            first(Role::Moderator).or(first(Role::Member)).map(|(user, _)| (name.clone(), user.clone())),
        );
    }
    owners
}

impl Deletion {
    /// Whether all of it runs in release 4, and no fork takes a part away.
    pub(super) fn is_exact(&self) -> bool {
        self.has_options && self.across_fork.is_none()
    }

    pub(super) fn check_effects(&self, call: &Call, result: &Value) -> Verdict {
        match call.method {
            "users" => json::items(&result["users"])
                .iter()
                .try_for_each(|it| it.has("deleted", (it["user"] == *self.user).then_some(true))),
            "room_info" => {
                let room = &self.before.rooms[call.room()];
                let has_lost_user = room.kind == "direct" && room.standing(&self.user).role.is_member();
                result.has("deleted_users", has_lost_user.then_some(1_u64))
            }
            "user_export" => {
                require!(json::items(&result["inbox"]).is_empty(), "an inbox setting is left");
                Ok(())
            }
            "user_deletion" if result["state"] == "done" => {
                self.check_rooms(call.text("rooms_after"), json::items(&result["rooms"]))
            }
            _ => Ok(()),
        }
    }

    fn check_rooms(&self, start: &str, listed: &[Value]) -> Verdict {
        require!(listed.iter().all(|it| it.text("room") > start), "a room is not after `rooms_after`");
        for (name, after) in self.after.rooms.iter().filter(|(name, _)| name.as_str() > start) {
            let before = &self.before.rooms[name];
            let has = |effect: &str| listed.iter().any(|it| it["room"] == **name && it[effect] == true);

            let has_new_owner = self.appointed.contains_key(name);
            let is_ownerless = is_last_owner(before, &self.user) && !has_new_owner;
            require!(has("owner_appointed") == has_new_owner, "`owner_appointed` of {name} is wrong");
            require!(has("ownerless") == is_ownerless, "`ownerless` of {name} is wrong");

            // Retention or the backend may have removed the entry that would have cleared a text.
            let is_known = before.removed.1 == 0 && !self.written.contains(name);
            let is_cleared = before.settings != after.settings;
            require!(
                !is_known || has("settings_cleared") == is_cleared,
                "`settings_cleared` of {name} is wrong"
            );
        }
        Ok(())
    }
}
