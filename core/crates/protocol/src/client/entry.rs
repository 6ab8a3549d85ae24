//! An entry of a room, as pushes and pages of history carry it.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::json::{self, Json};

/// The last entry that an application has processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Without it, a new room of the same name is taken for the old one.
    pub epoch: Option<u64>,
    /// Zero is before the first entry.
    pub seq: u64,
    /// Without it, chain verification trusts the first entry that arrives.
    #[serde(default, serialize_with = "json::write_optional_hex", deserialize_with = "json::optional_hex")]
    pub chain: Option<[u8; 32]>,
}

/// A message, or a change to a message, a member or the room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// Its position in the room, from 1 and without gaps.
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// The incarnation of the room. A new room of the same name has another.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    #[serde(deserialize_with = "json::number")]
    pub op: u64,
    pub shard: u32,
    pub index: u32,
    /// Unix nanoseconds.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
    pub author: String,
    /// Its idempotency key.
    #[serde(serialize_with = "json::write_hex", deserialize_with = "json::hex")]
    pub key: [u8; 16],
    pub kind: EntryKind,
    /// The message that it replies to, edits or reacts to.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub parent: Option<u64>,
    /// Its number among the replies to its parent.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub thread_seq: Option<u64>,
    /// The number of replies to it. Only pages of history have it.
    #[serde(default, deserialize_with = "json::number")]
    pub replies: u64,
    #[serde(default, deserialize_with = "json::optional_number")]
    pub last_reply: Option<u64>,
    /// The replies after the reader's marker in its thread, up to 100. Only pages of the current state have it.
    #[serde(default, deserialize_with = "json::number")]
    pub unread_replies: u64,
    /// The message, or the message that this entry edits, mentions the reader.
    #[serde(default)]
    pub mentioned: bool,
    #[serde(serialize_with = "json::write_hex", deserialize_with = "json::hex")]
    pub chain: [u8; 32],
    #[serde(default, serialize_with = "json::write_optional_hex", deserialize_with = "json::optional_hex")]
    pub salt: Option<[u8; 16]>,
    /// For an erased message, the digest of its former salt and body.
    #[serde(default, serialize_with = "json::write_optional_hex", deserialize_with = "json::optional_hex")]
    pub content: Option<[u8; 32]>,
    pub content_type: String,
    /// `None` if the message was erased.
    #[serde(default, deserialize_with = "json::present", skip_serializing_if = "Option::is_none")]
    pub body: Option<Json>,
    /// The latest edit. Only pages of the current state have it.
    pub edited: Option<Edited>,
    /// The most frequent reactions. Only pages of the current state have them.
    #[serde(default)]
    pub reactions: Vec<Reaction>,
    /// Only in a global room.
    pub origin: Option<Box<Origin>>,
}

impl Entry {
    /// The position to resume from once this entry is processed.
    #[must_use]
    pub fn position(&self) -> Position {
        Position { epoch: Some(self.epoch), seq: self.seq, chain: Some(self.chain) }
    }

    /// The body if it is a string, or else its member `text`.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        self.body.as_ref()?.text()
    }

    /// For an erasure, the entry that it names.
    #[must_use]
    pub fn erased_seq(&self) -> Option<u64> {
        #[derive(Deserialize)]
        struct Erasure {
            #[serde(deserialize_with = "json::number")]
            erased: u64,
        }
        let body = self.body.as_ref().filter(|_| self.kind == EntryKind::Erasure)?;
        body.parse::<Erasure>().ok().map(|body| body.erased)
    }
}

/// What an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
#[non_exhaustive]
pub enum EntryKind {
    Message,
    /// Its body names the erased message, as in `{"erased":"7"}`.
    Erasure,
    /// Its body replaces that of the parent.
    Edit,
    Reaction,
    /// A change of a member's role or mute.
    Member,
    /// The creation of the room, or a change of its settings.
    Settings,
    /// A step in which the devices of an encrypted room agree on keys.
    Handshake,
    /// A kind of a newer server.
    Other(u8),
}

impl From<u8> for EntryKind {
    fn from(number: u8) -> Self {
        match number {
            1 => Self::Message,
            2 => Self::Erasure,
            3 => Self::Edit,
            4 => Self::Reaction,
            5 => Self::Member,
            6 => Self::Settings,
            7 => Self::Handshake,
            other => Self::Other(other),
        }
    }
}

impl From<EntryKind> for u8 {
    fn from(kind: EntryKind) -> Self {
        match kind {
            EntryKind::Message => 1,
            EntryKind::Erasure => 2,
            EntryKind::Edit => 3,
            EntryKind::Reaction => 4,
            EntryKind::Member => 5,
            EntryKind::Settings => 6,
            EntryKind::Handshake => 7,
            EntryKind::Other(other) => other,
        }
    }
}

/// Where an entry of a global room was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Origin {
    pub region: String,
    /// The entry's position in that region's copy.
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// That region's time in Unix nanoseconds, raised above the stamps of all entries that its copy had.
    #[serde(deserialize_with = "json::number")]
    pub stamp: u64,
    /// The same in all regions. Sorting by it gives the merged order.
    #[serde(serialize_with = "json::write_hex", deserialize_with = "json::hex")]
    pub id: [u8; 16],
    /// The entry has changed nothing in this copy. Do not apply it.
    #[serde(default)]
    pub superseded: bool,
}

/// The entry that last edited a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Edited {
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// Unix nanoseconds.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
}

/// The reactions of one kind to a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reaction {
    pub emoji: String,
    pub count: u32,
    /// The reader is among them.
    #[serde(default)]
    pub own: bool,
}
