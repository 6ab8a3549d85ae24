//! Decoding of the frames that an edge sends. Unknown members and pushes are ignored.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use super::entry::Entry;
use super::failure::ServerError;
use super::json::{self, Json, Text};
use super::summary::Summary;
use crate::errors::ErrorCode;

/// The result of a command, or its error.
pub(super) type Reply<'a> = Result<&'a RawValue, ServerError>;

/// A frame from the server is not what the protocol says.
#[derive(Clone, Copy, Debug)]
pub(super) struct Garbled;

pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a RawValue) -> Result<T, Garbled> {
    serde_json::from_str(json.get()).map_err(|_| Garbled)
}

#[derive(Default)]
pub(super) struct Frame<'a> {
    pub(super) id: Option<u64>,
    pub(super) reply: Option<Reply<'a>>,
    pub(super) push: Option<Push<'a>>,
}

impl<'a> Frame<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Garbled> {
        serde_json::Deserializer::from_slice(bytes).deserialize_map(Self::default()).map_err(|_| Garbled)
    }
}

impl<'a> Visitor<'a> for Frame<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some(Text(name)) = map.next_key()? {
            match &*name {
                "id" => self.id = map.next_value()?,
                "push" => self.push = map.next_value()?,
                "error" => self.reply = map.next_value::<Option<_>>()?.map(Err).or(self.reply),
                _ => {
                    let value: &RawValue = map.next_value()?;
                    self.reply = self.reply.or_else(|| value.get().starts_with('{').then_some(Ok(value)));
                }
            }
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
pub(super) struct Push<'a> {
    #[serde(borrow)]
    pub(super) room: Option<Text<'a>>,
    pub(super) event: Option<Entry>,
    pub(super) live: Option<Live>,
    pub(super) summary: Option<Summary>,
    pub(super) resync: Option<Resync>,
    pub(super) presence: Option<PresenceChange>,
    pub(super) presence_count: Option<PresenceCount>,
    pub(super) signal: Option<Signal>,
    pub(super) marker: Option<Marker>,
    pub(super) thread_read: Option<ThreadRead>,
    pub(super) blocks_changed: Option<IgnoredAny>,
    #[serde(borrow)]
    pub(super) room_changed: Option<&'a RawValue>,
    pub(super) going_away: Option<GoingAway>,
}

#[derive(Deserialize)]
pub(super) struct Live {
    /// Zero unless the subscription has summaries.
    #[serde(default, deserialize_with = "json::number")]
    pub(super) op: u64,
    #[serde(default)]
    pub(super) shard: u32,
    #[serde(deserialize_with = "json::number")]
    pub(super) seq: u64,
}

#[derive(Deserialize)]
pub(super) struct Resync {
    code: u32,
    #[serde(default)]
    name: String,
    #[serde(default, deserialize_with = "json::optional_number")]
    first: Option<u64>,
}

impl From<Resync> for ServerError {
    fn from(Resync { code, name, first }: Resync) -> Self {
        let known = ErrorCode::from_code(code).map(Self::from);
        Self { seq: first, ..known.unwrap_or(Self { code, name, ..Self::default() }) }
    }
}

#[derive(Deserialize)]
pub(super) struct PresenceChange {
    pub(super) user: String,
    pub(super) present: bool,
}

#[derive(Deserialize)]
pub(super) struct PresenceCount {
    pub(super) users: u64,
    pub(super) counts_only: bool,
}

#[derive(Deserialize)]
pub(super) struct PresencePage {
    pub(super) users: Vec<String>,
    pub(super) more: bool,
}

#[derive(Deserialize)]
pub(super) struct Signal {
    pub(super) user: String,
    pub(super) body: Json,
}

#[derive(Deserialize)]
pub(super) struct Marker {
    pub(super) user: String,
    #[serde(deserialize_with = "json::number")]
    pub(super) seq: u64,
}

#[derive(Deserialize)]
pub(super) struct GoingAway {
    pub(super) delay_ms: u64,
    pub(super) jitter_ms: u64,
}

/// A thread's marker that another connection of the user has moved.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct ThreadRead {
    #[serde(deserialize_with = "json::number")]
    pub(super) thread: u64,
    #[serde(deserialize_with = "json::number")]
    pub(super) seq: u64,
    #[serde(default, deserialize_with = "json::number")]
    pub(super) unread: u64,
}

/// The result of `whoami`. The first releases do not name the tenant.
#[derive(Deserialize)]
pub(super) struct Identity {
    pub(super) tenant: Option<u32>,
}

/// The members that any result may have.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Common {
    #[serde(deserialize_with = "json::number")]
    pub(super) op: u64,
    pub(super) shard: u32,
    #[serde(deserialize_with = "json::optional_number")]
    pub(super) expires_at: Option<u64>,
    pub(super) removed: bool,
    pub(super) hidden: bool,
    pub(super) room: Option<String>,
    #[serde(deserialize_with = "json::optional_number")]
    pub(super) epoch: Option<u64>,
    #[serde(deserialize_with = "json::optional_number")]
    pub(super) head: Option<u64>,
    /// The position of each shard that a merged result comes from.
    pub(super) ops: Vec<Self>,
}

/// The result of `connect`.
#[derive(Deserialize)]
pub(super) struct Welcome {
    pub(super) user: String,
    pub(super) cluster: String,
    #[serde(default)]
    pub(super) recoveries: u32,
    pub(super) ping_ms: u64,
    #[serde(deserialize_with = "json::number")]
    pub(super) server_time: u64,
    #[serde(default, deserialize_with = "json::optional_number")]
    pub(super) expires_at: Option<u64>,
    pub(super) limits: Limits,
    #[serde(default)]
    pub(super) features: Vec<String>,
}

/// The limits that an edge announces for a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Limits {
    /// Bytes of a command.
    pub frame: usize,
    /// Bytes of a message's body.
    pub body: usize,
    /// Unanswered commands.
    pub inflight: usize,
    /// Unanswered reads.
    pub questions: usize,
    /// Subscriptions.
    pub rooms: usize,
}

#[derive(Deserialize)]
pub(super) struct Subscribed {
    #[serde(deserialize_with = "json::number")]
    pub(super) epoch: u64,
    #[serde(deserialize_with = "json::number")]
    pub(super) head: u64,
    #[serde(deserialize_with = "json::number")]
    pub(super) next: u64,
    /// The oldest retained entry.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub(super) first: Option<u64>,
    /// Present if the subscription has summaries. An earlier server sends every entry.
    pub(super) counted: Option<IgnoredAny>,
}

/// Where a write was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Written")]
#[non_exhaustive]
pub struct Receipt {
    /// The position of its entry. If the write changed nothing, or created the room, it is the room's head.
    pub seq: u64,
    pub epoch: u64,
    pub op: u64,
    pub shard: u32,
    /// Unix nanoseconds. `room_create` does not report it.
    pub time: Option<u64>,
    /// The entry's chain value. `room_create` does not report it.
    pub chain: Option<[u8; 32]>,
    /// An earlier attempt had stored it, or it changed nothing.
    pub duplicate: bool,
}

/// The result of any write. That of `room_create` has `head` in place of `seq`.
#[derive(Deserialize)]
struct Written {
    #[serde(default, deserialize_with = "json::optional_number")]
    seq: Option<u64>,
    #[serde(default, deserialize_with = "json::optional_number")]
    head: Option<u64>,
    #[serde(deserialize_with = "json::number")]
    epoch: u64,
    #[serde(deserialize_with = "json::number")]
    op: u64,
    shard: u32,
    #[serde(default, deserialize_with = "json::optional_number")]
    time: Option<u64>,
    #[serde(default, deserialize_with = "json::optional_hex")]
    chain: Option<[u8; 32]>,
    #[serde(default)]
    duplicate: bool,
}

impl TryFrom<Written> for Receipt {
    type Error = &'static str;

    fn try_from(written: Written) -> Result<Self, Self::Error> {
        let Written { seq, head, epoch, op, shard, time, chain, duplicate } = written;
        Ok(Self { seq: seq.or(head).ok_or("missing field `seq`")?, epoch, op, shard, time, chain, duplicate })
    }
}

/// A user's rights in a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Role {
    Banned,
    Reader,
    Member,
    Moderator,
    Owner,
    /// Not a member, or a role of a newer server.
    #[default]
    #[serde(other)]
    None,
}

/// The user's own state in a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Membership {
    #[serde(deserialize_with = "json::number")]
    pub head: u64,
    pub role: Role,
    pub muted: bool,
    /// When the mute ends, in Unix milliseconds.
    #[serde(deserialize_with = "json::optional_number")]
    pub muted_until: Option<u64>,
    /// The read marker.
    #[serde(deserialize_with = "json::number")]
    pub read: u64,
    /// The messages of other users after the read marker.
    #[serde(deserialize_with = "json::number")]
    pub unread: u64,
    /// The unread messages that mention the user.
    #[serde(deserialize_with = "json::number")]
    pub mentions: u64,
    /// The user has taken the room out of their inbox.
    pub hidden: bool,
    /// The room counts in none of the user's totals, and does not notify them.
    pub silenced: bool,
    /// The first unread message that mentions the user.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub first_mention: Option<u64>,
    /// A server without the feature `attention` reports only `silenced`.
    pub notify: NotifyLevel,
}

/// The messages of which a room notifies a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NotifyLevel {
    None,
    Mentions,
    #[default]
    #[serde(other)]
    All,
}
