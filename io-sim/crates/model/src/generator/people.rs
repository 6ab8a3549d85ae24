//! The fields of profiles, blocks, mentions, exports and inboxes.

use serde_json::{Value, json};

use super::methods::UNKNOWN_DIRECT;
use super::{Context, FIELD_MARK, Generator};
use crate::call::Call;
use crate::state::{Role, Room};

impl Generator {
    /// The members about users and their inboxes.
    pub(super) fn of_people(
        &mut self,
        context: Context<'_>,
        room: &Room,
        call: &Call,
        name: &str,
    ) -> Option<Value> {
        let export = context.auditor.export.as_ref();
        match (call.method, name) {
            ("user_export", "user") => Some(export.map_or_else(|| self.user(), |it| it.user.clone()).into()),
            ("user_export", "after") => export.map(|it| json!(it.cursor)),
            ("user_deletion", "after" | "rooms_after") | (_, "keep_settings" | "appoint_owners") => None,
            (_, "skip_blocked") => {
                (context.setup.has_accounts && self.percent(25)).then(|| self.percent(85).into())
            }
            // A route has the user in its path.
            ("user_set", "user") if !context.is_stateless() && self.percent(50) => None,
            ("user_set", "user") if !call.is_admin() && self.percent(70) => Some(call.user().into()),
            ("unblock", "user") => {
                let blocked = self.pick_any(context.state().people.blocked_by(call.user()));
                Some(blocked.map_or_else(|| self.user(), str::to_owned).into())
            }
            ("block", "user") => Some(self.user().into()),
            ("users" | "devices", "users") => Some((0..=self.below(5)).map(|_| self.user()).collect()),
            (_, "mentions") => self.percent(45).then(|| {
                // Protobuf has no empty list.
                (0..self.below(5).max(context.is_typed().into())).map(|_| self.user()).collect()
            }),
            (_, "name") if self.percent(40) => Some(self.marked(FIELD_MARK).into()),
            (_, "reason") if self.percent(40) => Some(self.text().into()),
            (_, "name" | "reason") => self.percent(75).then(|| self.pick(&["", "Ada L.", "\"🐯\""]).into()),
            (_, "avatar") => self.percent(50).then(|| "a".repeat(self.pick(&[0, 20, 300, 512])).into()),
            ("rooms", "hidden") | (_, "erase") => self.percent(25).then(|| self.percent(80).into()),
            (_, "hidden" | "silenced" | "markers") => self.percent(70).then(|| self.percent(65).into()),
            (_, "notify") => {
                let chance = if call.gives("silenced") { 3 } else { 85 };
                self.percent(chance).then(|| self.pick(&["all", "mentions", "mentions", "none"]).into())
            }
            (_, "mention_room") => {
                let may = call.is_admin() || room.standing(call.user()).role >= Role::Moderator;
                self.percent(if may { 25 } else { 4 }).then(|| self.percent(90).into())
            }
            (_, "background") => self.percent(60).then(|| self.percent(70).into()),
            (_, "until_message") => {
                self.percent(if call.is_set("hidden") { 60 } else { 4 }).then(|| self.percent(90).into())
            }
            _ => self.of_entries(context, room, call, name),
        }
    }
}

/// Redirects the calls that only the script after a deletion can judge. A departure from a group lets `direct_open` span
/// shards, and the op from which a block applies to a group is not known in an upgrade.
pub(super) fn leave_to_script(context: Context<'_>, call: &mut Call) {
    let state = context.state();
    let is_group = state.direct_ids.iter().any(|((users, _), id)| id == call.room() && users.len() > 2);
    let is_left = match call.method {
        "member_remove" => is_group && !call.is_admin() && call.text("user") == call.user(),
        "publish" if is_group && !context.setup.has_accounts => {
            state.people.block_pairs().any(|(_, user)| user == call.user())
        }
        _ => false,
    };
    if is_left {
        call.members["room"] = UNKNOWN_DIRECT.into();
    }
}
