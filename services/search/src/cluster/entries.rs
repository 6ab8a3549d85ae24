//! Reads of single rooms and entries.
//!
//! Invariant: they are linearizable, so they see every erasure, edit and ban that anyone has seen.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::{Code, Result};

use super::Link;

pub(crate) const MESSAGE: u32 = 1;
pub(crate) const ERASURE: u32 = 2;
pub(crate) const EDIT: u32 = 3;

/// Whether an error means that the reader can see nothing of the room.
fn is_room_closed(kind: Option<ErrorCode>) -> bool {
    matches!(
        kind,
        Some(
            ErrorCode::Forbidden
                | ErrorCode::RoomUnknown
                | ErrorCode::RoomNameInvalid
                | ErrorCode::NotMember
                | ErrorCode::Banned
                | ErrorCode::EpochMismatch
                | ErrorCode::RoomDeleted
        )
    )
}

/// One room among all that have had its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Room {
    pub(crate) name: String,
    pub(crate) epoch: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Entry {
    #[serde(deserialize_with = "decimal")]
    pub(crate) seq: u64,
    #[serde(deserialize_with = "decimal")]
    pub(crate) time: u64,
    pub(crate) kind: u32,
    pub(crate) author: String,
    pub(crate) parent: Option<String>,
    /// An erased entry has none.
    pub(crate) body: Option<Box<RawValue>>,
}

#[derive(Debug)]
pub(crate) enum Read {
    Found(Entry),
    Missing,
    /// The reader gets no entry of the room before this position, which may be the highest there is.
    NoneBefore(u64),
}

#[derive(Debug, Deserialize)]
pub(crate) struct RoomInfo {
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) encrypted: bool,
}

#[derive(Deserialize)]
struct Page {
    messages: Vec<Entry>,
}

impl Link<'_> {
    /// `None` if the room does not exist, or is closed to the reader.
    pub(crate) async fn room_info(
        &self,
        user: Option<&str>,
        name: &str,
        epoch: Option<u64>,
    ) -> Result<Option<RoomInfo>> {
        let members = json!({"room": name, "epoch": epoch, "consistency": "linearizable"});
        match self.try_ask(user, "room_info", members).await? {
            Ok(info) => Ok(Some(info)),
            Err(refused) if is_room_closed(refused.error.kind()) => Ok(None),
            Err(refused) => Err(refused.error),
        }
    }

    /// A message with its current body.
    pub(crate) async fn message(&self, user: Option<&str>, room: &Room, seq: u64) -> Result<Read> {
        self.read(user, room, seq, true).await
    }

    /// An entry of any kind, as it was written.
    pub(crate) async fn entry(&self, room: &Room, seq: u64) -> Result<Read> {
        self.read(None, room, seq, false).await
    }

    async fn read(&self, user: Option<&str>, room: &Room, seq: u64, is_current: bool) -> Result<Read> {
        let members = json!({
            "room": room.name, "epoch": room.epoch.to_string(), "from": seq.to_string(), "limit": 1,
            "current": is_current, "consistency": "linearizable",
        });
        let refused = match self.try_ask::<Page>(user, "history", members).await? {
            Ok(page) => {
                return Ok(page
                    .messages
                    .into_iter()
                    .find(|it| it.seq == seq)
                    .map_or(Read::Missing, Read::Found));
            }
            Err(refused) => refused,
        };
        match refused.error.kind() {
            Some(ErrorCode::PositionGone) => {
                let first = refused.seq.and_then(|it| it.parse().ok());
                first
                    .map(Read::NoneBefore)
                    .ok_or_else(|| Code::PeerProtocol.error("expected `seq` in an error"))
            }
            Some(ErrorCode::PositionAhead) => Ok(Read::Missing),
            // A user still gets the hits of other rooms.
            Some(ErrorCode::PeersAwaited) if user.is_some() => Ok(Read::NoneBefore(u64::MAX)),
            kind if is_room_closed(kind) => Ok(Read::NoneBefore(u64::MAX)),
            _ => Err(refused.error),
        }
    }
}

/// A 64-bit number, which the server writes as a string.
pub(crate) fn decimal<'de, D: Deserializer<'de>>(text: D) -> std::result::Result<u64, D::Error> {
    <&str>::deserialize(text)?.parse().map_err(D::Error::custom)
}
