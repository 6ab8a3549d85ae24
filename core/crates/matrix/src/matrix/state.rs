//! The state of a Matrix room: what a created room begins with, and what a linked room must have.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};

use serde_json::{Value, json};

use super::event::Event;
use super::{LEVELS_EVENT, MESSAGE_EVENT, NAME_EVENT, REDACTION_EVENT, Request};
use crate::failure::{Code, Result};
use crate::shared::Port;

pub(crate) const MODERATOR: i64 = 50;
/// Below the bot, so that the bot can take it back.
pub(crate) const ADMIN: i64 = 90;
pub(crate) const SILENT: i64 = -1;
const ENCRYPTION_EVENT: &str = "m.room.encryption";
pub(crate) const TOMBSTONE_EVENT: &str = "m.room.tombstone";
/// The settings that keep a room private: the event, its member, and its value.
const PRIVACY: [(&str, &str, &str); 3] = [
    ("m.room.join_rules", "join_rule", "invite"),
    ("m.room.history_visibility", "history_visibility", "invited"),
    ("m.room.guest_access", "guest_access", "forbidden"),
];

/// The power levels of a created room, without its users. A moderator could add a lower level for any event that is not
/// listed, so each that matters is.
pub(crate) fn created_levels() -> Value {
    let mut events = json!({NAME_EVENT: MODERATOR, LEVELS_EVENT: MODERATOR, "m.room.redaction": SILENT});
    let reserved = [ENCRYPTION_EVENT, TOMBSTONE_EVENT, "m.room.server_acl", "m.room.canonical_alias"];
    for kind in PRIVACY.map(|it| it.0).into_iter().chain(reserved) {
        events[kind] = 100.into();
    }
    json!({
        "events": events, "notifications": {"room": 100},
        "users_default": 0, "events_default": 0, "state_default": 100,
        "invite": 100, "kick": MODERATOR, "ban": MODERATOR, "redact": MODERATOR,
    })
}

/// The power levels of a created room that has an admin. Nothing that they allow can open a private room.
pub(crate) fn administered_levels(is_private: bool) -> Value {
    let mut levels = created_levels();
    levels["state_default"] = ADMIN.into();
    levels["notifications"]["room"] = ADMIN.into();
    levels["events"]["m.room.server_acl"] = ADMIN.into();
    if !is_private {
        levels["invite"] = ADMIN.into();
        levels["events"][TOMBSTONE_EVENT] = ADMIN.into();
    }
    levels
}

pub(crate) fn creation(is_private: bool, title: &str) -> Request {
    let settings = if is_private { &PRIVACY[..] } else { &PRIVACY[2..] };
    let mut state = vec![(NAME_EVENT, json!({"name": title}))];
    state.extend(settings.iter().map(|(kind, member, value)| (*kind, json!({*member: value}))));
    Request::CreateRoom { is_private, levels: created_levels(), state }
}

/// A level, which early room versions allow to be a string.
pub(crate) fn level(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.trim().parse().ok())
}

pub(crate) fn user_level(levels: &Value, user: &str) -> i64 {
    level(&levels["users"][user]).or(level(&levels["users_default"])).unwrap_or(0)
}

#[derive(Debug, Default)]
pub(crate) struct RoomState {
    /// The events with an empty state key, by type.
    settings: BTreeMap<String, Event>,
    pub(crate) members: BTreeMap<String, Event>,
}

impl RoomState {
    pub(crate) async fn read(port: &Port, room: &str) -> Result<Self> {
        let events = match port.state_events(room).await {
            Err(failure) if failure.is_refusal() => Vec::new(),
            events => events?,
        };
        let mut this = Self::default();
        for event in events {
            if let Some((user, _)) = event.membership() {
                this.members.insert(user.into(), event);
            } else if event.state_key() == Some("") {
                this.settings.insert(event.kind.clone(), event);
            }
        }
        Ok(this)
    }

    pub(crate) fn setting(&self, kind: &str) -> Option<&Event> {
        self.settings.get(kind)
    }

    pub(crate) fn content(&self, kind: &str) -> &Value {
        self.setting(kind).map_or(&Value::Null, Event::content)
    }

    pub(crate) fn membership(&self, user: &str) -> &str {
        self.members.get(user).and_then(Event::membership).map_or("", |it| it.1)
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.content(TOMBSTONE_EVENT)["replacement_room"].is_string()
    }

    /// From room version 12 on, the creators outrank every level.
    pub(crate) fn supreme_creators(&self) -> Vec<String> {
        let Some(create) = self.setting("m.room.create") else { return Vec::new() };
        let version = create.content()["room_version"].as_str().unwrap_or("1");
        if version.parse().is_ok_and(|it: u32| it < 12) {
            return Vec::new();
        }

        let others = create.content()["additional_creators"].as_array().into_iter().flatten();
        others.filter_map(Value::as_str).chain([&*create.sender]).map(String::from).collect()
    }

    pub(crate) fn level_of(&self, user: &str) -> i64 {
        let is_supreme = self.supreme_creators().iter().any(|it| it == user);
        if is_supreme { i64::MAX } else { user_level(self.content(LEVELS_EVENT), user) }
    }

    /// Fails with the reason why the room cannot be bridged.
    pub(crate) fn check(&self, bot: &str, is_private: bool) -> Result {
        let unfit = |cause: &str| Err(Code::MatrixRoomUnfit.failure(cause));
        if self.membership(bot) != "join" {
            let cause = format!("{bot} is not in the Matrix room: invite it, or lift its ban");
            return Err(Code::PowerMissing.failure(cause));
        }
        if self.setting(ENCRYPTION_EVENT).is_some() {
            return unfit("the Matrix room is encrypted, and the bridge carries only plain text");
        }
        if self.is_replaced() {
            return unfit(&format!(
                "the Matrix room has been replaced by an upgrade: invite {bot} to the new room, and give it its power level there"
            ));
        }
        let is_open = |(kind, member, value): &(&str, &str, &str)| self.content(kind)[member] != *value;
        if let Some((kind, member, value)) = PRIVACY.iter().find(|it| is_private && is_open(it)) {
            return unfit(&format!(
                "the Matrix room is no longer private: set {member} in {kind} to {value}"
            ));
        }
        let levels = self.content(LEVELS_EVENT);
        let to_send = |kind| level(&levels["events"][kind]).or(level(&levels["events_default"]));
        let messages = to_send(MESSAGE_EVENT).max(to_send(REDACTION_EVENT));
        let rights = ["kick", "ban", "redact"].map(|it| level(&levels[it]).unwrap_or(MODERATOR));
        let others = [messages, level(&levels["invite"]), Some(user_level(levels, "").saturating_add(1))];
        let needed = rights.into_iter().chain(others.into_iter().flatten()).max().unwrap_or(MODERATOR);
        if self.level_of(bot) < needed {
            let cause = format!("give {bot} the power level {needed} or higher in the Matrix room");
            return Err(Code::PowerMissing.failure(cause));
        }
        Ok(())
    }
}
