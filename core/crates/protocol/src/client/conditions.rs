//! The epochs that a session knows, and the conditions that it puts on writes.
//!
//! Invariant: a write is bound to the epoch that was known when the application made it. A condition of the
//! application is never sent to a server that would ignore it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::failure::ServerError;
use super::json::{self, Json};
use crate::errors::ErrorCode;

/// At least this many of the most recently seen rooms are remembered, and at most twice as many.
const ROOMS_KEPT: usize = 10_000;
/// How bound parameters begin. The epoch is among them so that every store keeps it. Servers ignore this name, so an
/// earlier client can still send the write.
const BOUND: &str = r#"{"known_epoch""#;

/// What the session needs to know of a command's parameters.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Target {
    pub(super) room: Option<String>,
    key: Option<IgnoredAny>,
    idempotency_key: Option<IgnoredAny>,
    pub(super) expect_seq: Option<IgnoredAny>,
    pub(super) seq: Option<Json>,
    mentions: Option<Json>,
    hidden: Option<Json>,
    skip_blocked: Option<Json>,
    keep_settings: Option<Json>,
    appoint_owners: Option<Json>,
    mention_room: Option<Json>,
    around_unread: Option<Json>,
    replies: Option<Json>,
    notify: Option<IgnoredAny>,
    regions: Option<IgnoredAny>,
    detach: Option<IgnoredAny>,
    home: Option<IgnoredAny>,
    global: Option<Json>,
    encrypted: Option<Json>,
    basis: Option<IgnoredAny>,
    pub(super) cluster: Option<Json>,
    parent: Option<Json>,
    #[serde(deserialize_with = "json::optional_number")]
    pub(super) epoch: Option<u64>,
    #[serde(deserialize_with = "json::optional_number")]
    known_epoch: Option<u64>,
    #[serde(deserialize_with = "json::optional_number")]
    pub(super) thread: Option<u64>,
}

impl Target {
    pub(super) fn of(params: &Json) -> Self {
        params.parse().ok().filter(|_| params.as_str().starts_with('{')).unwrap_or_default()
    }

    pub(super) fn bound_epoch(&self) -> Option<u64> {
        self.epoch.or(self.known_epoch)
    }

    pub(super) fn has_own_key(&self) -> bool {
        self.key.or(self.idempotency_key).is_some()
    }

    /// Whether the application has given a condition that an earlier server ignores.
    pub(super) fn needs_conditions(&self, method: &str) -> bool {
        self.epoch.is_some() || (self.expect_seq.is_some() && method != "publish")
    }

    pub(super) fn needs_people(&self, method: &str) -> bool {
        match method {
            "publish" => self.mentions.as_ref().is_some_and(|users| users.as_str().contains('"')),
            "edit" => self.mentions.is_some(),
            "rooms" => self.hidden.as_ref().is_some_and(|hidden| hidden.as_str() == "true"),
            _ => false,
        }
    }

    pub(super) fn needs_attention(&self, method: &str) -> bool {
        let is = |field: &Option<Json>, value: &str| field.as_ref().is_some_and(|it| it.as_str() == value);
        match method {
            "publish" => is(&self.mention_room, "true"),
            "history" => is(&self.around_unread, "true") || is(&self.replies, "false"),
            "inbox_set" => self.notify.is_some(),
            "read" => self.thread.is_some(),
            _ => false,
        }
    }

    pub(super) fn needs_accounts(&self) -> bool {
        [&self.skip_blocked, &self.keep_settings, &self.appoint_owners]
            .into_iter()
            .flatten()
            .any(|it| it.as_str() == "true")
    }

    pub(super) fn needs_global(&self) -> bool {
        self.regions.or(self.detach).or(self.home).is_some()
            || self.global.as_ref().is_some_and(|global| global.as_str() == "true")
    }

    pub(super) fn needs_encryption(&self) -> bool {
        self.basis.is_some() || self.encrypted.as_ref().is_some_and(|it| it.as_str() == "true")
    }

    /// Whether the command names an entry, and the server can check from which history that number is.
    pub(super) fn names_entry(&self, method: &str) -> bool {
        let number = match method {
            "publish" => &self.parent,
            "edit" | "react" | "erase" | "read" | "report" => &self.seq,
            _ => return false,
        };
        number.as_ref().is_some_and(|it| it.as_str().trim_matches('"') != "0")
    }

    pub(super) fn position(&self) -> Option<u64> {
        self.seq.as_ref()?.as_str().trim_matches('"').parse().ok()
    }
}

/// Whether a command has a condition that a server without the feature `conditions` would ignore.
#[must_use]
pub fn needs_conditions(method: &str, params: &Json) -> bool {
    Target::of(params).needs_conditions(method)
}

/// Whether a command has a member that a server without the feature `people` would ignore.
#[must_use]
pub fn needs_people(method: &str, params: &Json) -> bool {
    Target::of(params).needs_people(method)
}

/// Whether a command has a member that a server without the feature `attention` would ignore.
#[must_use]
pub fn needs_attention(method: &str, params: &Json) -> bool {
    Target::of(params).needs_attention(method)
}

/// Whether a command has a field that a server without the feature `accounts` would ignore.
#[must_use]
pub fn needs_accounts(params: &Json) -> bool {
    Target::of(params).needs_accounts()
}

/// Whether a command has a member that a server without the feature `global` would ignore.
#[must_use]
pub fn needs_global(params: &Json) -> bool {
    Target::of(params).needs_global()
}

/// Whether a command has a member that a server without the feature `encryption` would ignore.
#[must_use]
pub fn needs_encryption(params: &Json) -> bool {
    Target::of(params).needs_encryption()
}

/// An object of parameters as it is sent, with the session's key if there is one.
pub(super) fn on_wire(params: &Json, key: Option<[u8; 16]>, has_feature: bool) -> String {
    let text = params.as_str();
    let (name, rest) = match text.strip_prefix(BOUND) {
        Some(rest) if has_feature => (r#""epoch""#, rest),
        Some(rest) => ("", rest.split_once(',').map_or("}", |(_, others)| others)),
        None => ("", &text[1..]),
    };
    let comma = if rest.trim_start() == "}" { "" } else { "," };
    match key {
        Some(key) => format!(r#"{{"key":"{}"{comma}{name}{rest}"#, json::Hex(&key)),
        None => format!("{{{name}{rest}"),
    }
}

/// A number for each of the most recently seen rooms.
#[derive(Debug, Default)]
pub(super) struct Recent {
    recent: BTreeMap<String, u64>,
    older: BTreeMap<String, u64>,
}

impl Recent {
    pub(super) fn get(&self, room: &str) -> Option<u64> {
        self.recent.get(room).or_else(|| self.older.get(room)).copied()
    }

    pub(super) fn set(&mut self, room: &str, number: u64) {
        match self.recent.get_mut(room) {
            Some(known) => *known = number,
            None => _ = self.recent.insert(room.into(), number),
        }
        if self.recent.len() >= ROOMS_KEPT {
            self.older = core::mem::take(&mut self.recent);
        }
    }

    pub(super) fn raise(&mut self, room: &str, number: u64) {
        self.set(room, self.get(room).unwrap_or(0).max(number));
    }

    pub(super) fn remove(&mut self, room: &str) {
        self.recent.remove(room);
        self.older.remove(room);
    }
}

#[derive(Debug, Default)]
pub(super) struct Epochs(Recent);

impl Epochs {
    /// Adds the room's known epoch to a write that names none.
    pub(super) fn bind(&self, params: Json, target: &mut Target) -> Json {
        let is_free = target.bound_epoch().is_none();
        let Some(epoch) = target.room.as_ref().filter(|_| is_free).and_then(|room| self.0.get(room)) else {
            return params;
        };
        target.known_epoch = Some(epoch);
        Json::from_text(format!(r#"{BOUND}:"{epoch}",{}"#, &params.as_str()[1..])).expect("it has a room")
    }

    /// A later room of a name has a higher epoch, so a late reply about an earlier one changes nothing.
    pub(super) fn learn(&mut self, room: &str, epoch: u64) {
        self.0.raise(room, epoch);
    }

    /// Forgets a room's epoch, unless it is not this one.
    pub(super) fn forget(&mut self, room: &str, epoch: Option<u64>) {
        if epoch.is_none() || self.0.get(room) == epoch {
            self.0.remove(room);
        }
    }

    /// Forgets the epoch of a room that an error reports as gone, so that later writes can reach its successor.
    pub(super) fn on_error(&mut self, room: &str, target: &Target, error: &ServerError) {
        use ErrorCode::{EpochMismatch, RoomDeleted, RoomUnknown};
        if matches!(error.kind(), Some(EpochMismatch | RoomDeleted | RoomUnknown)) {
            self.forget(room, target.bound_epoch());
        }
    }
}
