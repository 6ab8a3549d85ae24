//! The choice of a user to delete, and of the writes that overlap the deletion.

use serde_json::{Value, json};

use super::{Generator, USERS};
use crate::Setup;
use crate::call::Call;
use crate::json::Members as _;
use crate::state::{SETTINGS, State};

const OVERLAPPING_MAX: usize = 4;

impl Generator {
    /// The members of a `user_delete`, mostly for a user who has written much. `now` is in Unix milliseconds.
    pub(crate) fn deletion(&mut self, setup: &Setup, state: &State, now: u64) -> Value {
        let authors = state.rooms.values().flat_map(|room| &room.entries).map(|entry| &entry.author);
        let author = self.pick_any(authors.filter(|it| USERS.iter().any(|user| it.starts_with(user))));
        let (user, erases) = (author.cloned().unwrap_or_else(|| self.user()), self.percent(85));
        let key = format!("{:032x}", u128::from(now) << 80 | u128::from(self.below(u64::MAX)));
        let mut order = json!({"user": user, "erase": erases, self.pick(&["key", "idempotency_key"]): key});

        if setup.has_accounts {
            // The choice of an owner would depend on when a mute ends.
            let mut members = state.rooms.values().flat_map(|room| room.members());
            let has_timed_mute = members.any(|(_, it)| (1..u64::MAX).contains(&it.muted_until));
            order["keep_settings"] = self.percent(40).into();
            order["appoint_owners"] = (self.percent(60) && !has_timed_mute).into();
        }
        order
    }

    /// A backend's writes to the rooms that the deletion `order` searches.
    pub(crate) fn overlapping_writes(&mut self, state: &State, order: &Value) -> Vec<Call> {
        let mut calls = Vec::new();
        for _ in 0..OVERLAPPING_MAX {
            let Some((name, room)) = self.pick_any(&state.rooms) else { break };
            let is_mutable = !room.settings.is_immutable;
            let text = self.pick_any(room.texts_of(order.text("user"))).filter(|_| order["erase"] == true);
            let text = text.filter(|it| it.kind != SETTINGS || order["keep_settings"] != true);
            let (method, mut members) = match (self.below(10), text) {
                (0, _) if is_mutable && state.rooms.len() > 1 => ("room_delete", json!({})),
                (1..5, Some(entry)) if is_mutable => ("erase", json!({"seq": entry.seq})),
                // Whether a member's message moves their marker would depend on the deletion's progress.
                _ if room.is_encrypted || room.standing(&self.name("backend")).role.is_member() => continue,
                _ => ("publish", json!({"body": {"text": self.text()}})),
            };

            members["room"] = json!(name);
            members["idempotency_key"] = self.unique("key").into();
            calls.push(Call { method, members, ..Call::default() });
            if method == "room_delete" {
                break;
            }
        }
        calls
    }
}
