//! The commands that the bridge sends to the cluster, and the parts of their replies that it reads.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use crate::failure::{Code, Failure, Result};
use crate::links::Context;
use crate::shared::Port;

pub(crate) const MESSAGE: u8 = 1;
pub(crate) const ERASURE: u8 = 2;
pub(crate) const EDIT: u8 = 3;
pub(crate) const REACTION: u8 = 4;
pub(crate) const MEMBER: u8 = 5;
pub(crate) const SETTINGS: u8 = 6;

/// The most users that a message mentions.
pub(crate) const MENTIONS_MAX: usize = 50;

/// A head that no room has. A command that expects it shows the token's rights, and changes nothing.
const IMPOSSIBLE_HEAD: u64 = 1 << 52;

impl Failure {
    /// The error in the server's registry that has this number.
    pub(crate) fn kind(&self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.code)
    }

    pub(crate) fn is_room_gone(&self) -> bool {
        matches!(
            self.kind(),
            Some(ErrorCode::RoomUnknown | ErrorCode::EpochMismatch | ErrorCode::RoomDeleted)
        )
    }

    /// Whether the command can succeed once the operator has made space.
    pub(crate) fn is_lack_of_capacity(&self) -> bool {
        matches!(
            self.kind(),
            Some(
                ErrorCode::TooManyThreads
                    | ErrorCode::TooManyMembers
                    | ErrorCode::TooManyAnnotations
                    | ErrorCode::QuotaExceeded
            )
        )
    }

    /// Whether only the user's own share is used up. The error's number does not tell whose share it is.
    pub(crate) fn is_user_quota(&self) -> bool {
        self.kind() == Some(ErrorCode::QuotaExceeded) && self.message.starts_with("the user ")
    }

    /// Whether the cluster has refused this command, while it serves the room.
    pub(crate) fn is_verdict(&self) -> bool {
        let is_input = matches!(
            self.kind(),
            Some(
                ErrorCode::Malformed
                    | ErrorCode::FrameTooLarge
                    | ErrorCode::BodyTooLarge
                    | ErrorCode::PositionGone
                    | ErrorCode::PositionAhead
                    | ErrorCode::ParentUnknown
                    | ErrorCode::BodyUnfit
            )
        );
        let is_limit = self.is_lack_of_capacity() || self.kind() == Some(ErrorCode::MessageLimit);
        let is_rule = matches!(
            self.kind(),
            Some(
                ErrorCode::Forbidden
                    | ErrorCode::UserNameInvalid
                    | ErrorCode::NotErasable
                    | ErrorCode::NotMember
                    | ErrorCode::Banned
                    | ErrorCode::Muted
                    | ErrorCode::RoomImmutable
                    | ErrorCode::LastOwner
                    | ErrorCode::MessageErased
                    | ErrorCode::Blocked
                    | ErrorCode::NotHome
                    | ErrorCode::RegionDetached
            )
        );

        is_input || is_limit || is_rule
    }
}

/// `None` in place of the cluster's verdict.
pub(crate) fn unless_denied<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|failure| if failure.is_verdict() { Ok(None) } else { Err(failure) })
}

/// A 64-bit number in either of its forms, or zero.
pub(crate) fn number_in(value: &Value) -> u64 {
    value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0)
}

pub(crate) fn number<'de, D: Deserializer<'de>>(from: D) -> core::result::Result<u64, D::Error> {
    Value::deserialize(from).map(|it| number_in(&it))
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    #[serde(deserialize_with = "number")]
    pub(crate) seq: u64,
    /// Unix nanoseconds.
    #[serde(deserialize_with = "number")]
    pub(crate) time: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) parent: u64,
    pub(crate) kind: u8,
    pub(crate) author: String,
    pub(crate) key: String,
    pub(crate) chain: String,
    pub(crate) erased: bool,
    /// It mentions the user as whom it was read.
    pub(crate) mentioned: bool,
    pub(crate) origin: Value,
    pub(crate) reactions: Vec<Reaction>,
    body: Option<Box<RawValue>>,
}

impl Entry {
    /// Whether it takes a reaction back.
    pub(crate) fn is_withdrawal(&self) -> bool {
        self.kind == REACTION && self.body()["remove"] == true
    }

    pub(crate) fn json(&self) -> &str {
        self.body.as_deref().map_or("null", RawValue::get)
    }

    pub(crate) fn body(&self) -> Value {
        serde_json::from_str(self.json()).unwrap_or_default()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reaction {
    pub(crate) emoji: String,
    pub(crate) own: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Page {
    #[serde(deserialize_with = "number")]
    pub(crate) first: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) head: u64,
    pub(crate) chain: String,
    pub(crate) messages: Vec<Entry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Commit {
    #[serde(deserialize_with = "number")]
    pub(crate) seq: u64,
    pub(crate) chain: String,
    pub(crate) duplicate: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RoomInfo {
    pub(crate) kind: String,
    pub(crate) title: String,
    pub(crate) encrypted: bool,
    pub(crate) retain_until_read: bool,
    #[serde(deserialize_with = "number")]
    pub(crate) epoch: u64,
}

/// A user's role and mute in a room.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Standing {
    pub(crate) user: String,
    pub(crate) role: String,
    pub(crate) muted: bool,
    #[serde(deserialize_with = "number")]
    pub(crate) muted_until: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) read: u64,
}

impl Standing {
    pub(crate) fn is_member(&self) -> bool {
        matches!(&*self.role, "reader" | "member" | "moderator" | "owner")
    }

    pub(crate) fn may_write(&self) -> bool {
        !self.muted && !matches!(&*self.role, "reader" | "banned")
    }

    pub(crate) fn is_silenced(&self) -> bool {
        self.muted || self.role == "reader"
    }

    pub(crate) fn moderates(&self) -> bool {
        matches!(&*self.role, "moderator" | "owner")
    }

    pub(crate) fn is_banned(&self) -> bool {
        self.role == "banned"
    }
}

impl Port {
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        user: Option<&str>,
        method: &str,
        members: Value,
    ) -> Result<T> {
        let frame = self.send_command(json!({"as": user, method: members})).await?;
        let parts: Option<BTreeMap<String, &RawValue>> = serde_json::from_str(&frame).ok();
        let result = parts.and_then(|parts| serde_json::from_str(parts.get(method)?.get()).ok());
        result.ok_or_else(|| Code::ClusterUnavailable.failure(format_args!("expected a reply to {method}")))
    }

    /// Fails unless the token may write and manage in the room.
    pub(crate) async fn check_rights(&self, room: &str) -> Result {
        let publish = json!({"room": room, "expect_seq": IMPOSSIBLE_HEAD, "body": ""});
        let update = json!({"room": room, "expect_seq": IMPOSSIBLE_HEAD, "slow_mode": 0});
        for (method, members) in [("publish", publish), ("room_update", update)] {
            match self.ask::<Value>(None, method, members).await {
                Err(failure) if failure.kind() == Some(ErrorCode::Forbidden) => {
                    let message = "the bridge's token needs `read`, `write` and `manage` for the room".into();
                    return Err(Failure { message, ..failure });
                }
                Err(failure) if failure.temporary => return Err(failure),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Context {
    /// A command for the linked room, and for no later room of its name.
    pub(crate) async fn command<T: DeserializeOwned>(
        &self,
        user: Option<&str>,
        method: &str,
        mut members: Value,
    ) -> Result<T> {
        (members["room"], members["epoch"]) = (self.link.room.clone().into(), self.link.epoch.into());
        self.ask(user, method, members).await
    }

    pub(crate) async fn history(&self, user: Option<&str>, mut members: Value) -> Result<Page> {
        members["consistency"] = "linearizable".into();
        self.command(user, "history", members).await
    }

    pub(crate) async fn entries_from(&self, from: u64) -> Result<Page> {
        self.history(None, json!({"from": from, "limit": self.timing.page})).await
    }

    /// `None` if it has expired, or is beyond the head.
    pub(crate) async fn entry(&self, seq: u64) -> Result<Option<Entry>> {
        match self.history(None, json!({"from": seq, "limit": 1})).await {
            Err(failure)
                if matches!(failure.kind(), Some(ErrorCode::PositionGone | ErrorCode::PositionAhead)) =>
            {
                Ok(None)
            }
            page => Ok(page?.messages.pop().filter(|it| it.seq == seq)),
        }
    }

    pub(crate) async fn room_info(&self) -> Result<RoomInfo> {
        self.command(None, "room_info", json!({"consistency": "linearizable"})).await
    }

    pub(crate) async fn standing(&self, user: &str) -> Result<Standing> {
        match self.command(Some(user), "room_info", json!({"consistency": "linearizable"})).await {
            Err(failure) if failure.kind() == Some(ErrorCode::Banned) => {
                Ok(Standing { role: "banned".into(), ..Standing::default() })
            }
            Err(failure) if failure.kind() == Some(ErrorCode::Forbidden) => Err(failure),
            standing => Ok(unless_denied(standing)?.unwrap_or_default()),
        }
    }

    /// Passes each listed user to `visit`: members, and banned and muted users.
    pub(crate) async fn visit_members(&self, mut visit: impl FnMut(Standing)) -> Result {
        #[derive(Deserialize)]
        struct Members {
            members: Vec<Standing>,
            more: bool,
        }

        let mut after = None;
        loop {
            let query =
                json!({"room": self.link.room, "after": after, "limit": 1000, "consistency": "linearizable"});
            let Members { members, more } = self.ask(None, "members", query).await?;
            after = members.last().map(|it| it.user.clone()).filter(|_| more);
            members.into_iter().for_each(&mut visit);
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
