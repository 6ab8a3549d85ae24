//! A Matrix event. Its content comes from anyone, so every part of it may be missing or of another type.

use alloc::string::String;

use serde_json::Value;

use super::{MEMBER_EVENT, REDACTION_EVENT};

const ID_MAX: usize = 255;

#[derive(Clone, Debug)]
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) sender: String,
    pub(crate) kind: String,
    json: Value,
}

impl Event {
    pub(crate) fn parse(json: &str) -> Option<Self> {
        let json: Value = serde_json::from_str(json).ok()?;
        let text = |name| json[name].as_str().filter(|it| it.len() <= ID_MAX).map(String::from);
        Some(Self { id: text("event_id")?, sender: text("sender")?, kind: text("type")?, json })
    }

    pub(crate) fn room(&self) -> &str {
        self.json["room_id"].as_str().unwrap_or_default()
    }

    /// Its sender's server.
    pub(crate) fn server(&self) -> &str {
        self.sender.split_once(':').map_or("", |it| it.1)
    }

    pub(crate) fn state_key(&self) -> Option<&str> {
        self.json["state_key"].as_str()
    }

    /// Whether it is neither state nor a redaction.
    pub(crate) fn is_content(&self) -> bool {
        self.state_key().is_none() && self.kind != REDACTION_EVENT
    }

    /// Unix milliseconds, on its sender's server.
    pub(crate) fn time(&self) -> u64 {
        self.json["origin_server_ts"].as_u64().unwrap_or(0)
    }

    pub(crate) fn content(&self) -> &Value {
        &self.json["content"]
    }

    /// The content that this state event has replaced.
    pub(crate) fn previous(&self) -> &Value {
        &self.json["unsigned"]["prev_content"]
    }

    pub(crate) fn redacted_by(&self) -> Option<&str> {
        self.json["unsigned"]["redacted_because"]["sender"].as_str()
    }

    /// The target of a redaction. From room version 11 on it is in the content, and the homeserver copies it.
    pub(crate) fn redacts(&self) -> Option<&str> {
        self.json["redacts"].as_str().or(self.content()["redacts"].as_str())
    }

    /// The type and the target of its relation.
    pub(crate) fn relation(&self) -> Option<(&str, &str)> {
        let relation = &self.content()["m.relates_to"];
        relation["rel_type"].as_str().zip(relation["event_id"].as_str().filter(|it| it.len() <= ID_MAX))
    }

    /// The user and the membership of a member event.
    pub(crate) fn membership(&self) -> Option<(&str, &str)> {
        self.state_key().filter(|_| self.kind == MEMBER_EVENT).zip(self.content()["membership"].as_str())
    }
}

/// Whether a user of this membership can read the room, or may enter it.
pub(crate) fn is_present(membership: &str) -> bool {
    matches!(membership, "join" | "invite" | "knock")
}
