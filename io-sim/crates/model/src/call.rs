//! A command with its sender, and its answer.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::{Map, Value};

use crate::encryption::DEVICE_WRITES;
use crate::json::{self, Members as _};
use crate::shards::Floors;

/// What a token says about its holder.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Token {
    pub(crate) subject: String,
    pub(crate) is_server: bool,
    pub(crate) is_relay: bool,
    /// Rights by room pattern, or `None` for all.
    pub(crate) cap: Option<Map<String, Value>>,
    /// Unix milliseconds.
    pub(crate) issued: u64,
    pub(crate) expires: u64,
}

impl Token {
    /// The longest lifetime of a token that expires while it is in use, in milliseconds.
    pub(crate) const SHORT: u64 = 300;

    pub(crate) fn is_short(&self) -> bool {
        self.issued < self.expires && self.expires <= self.issued + Self::SHORT
    }

    /// Whether it has expired before a time in Unix nanoseconds.
    pub(crate) fn is_expired_at(&self, time: u64) -> bool {
        self.expires < time.div_ceil(1_000_000)
    }
}

/// A connection's token, and the user that it has connected as.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Login {
    pub(crate) token: Token,
    pub(crate) acting: Option<String>,
}

impl Login {
    pub(crate) fn user(&self) -> &str {
        self.acting.as_ref().unwrap_or(&self.token.subject)
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.token.is_server && self.acting.is_none()
    }

    pub(crate) fn may(&self, right: &str, room: &str) -> bool {
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(start) => room.starts_with(start),
            None => pattern == room,
        };
        let grants = |(pattern, rights): (&String, &Value)| {
            matches(pattern) && json::items(rights).iter().any(|it| it == right)
        };
        self.token.cap.as_ref().is_none_or(|cap| cap.iter().any(grants))
    }

    pub(crate) fn may_anywhere(&self, right: &str) -> bool {
        self.token.cap.as_ref().is_none_or(|cap| cap.values().flat_map(json::items).any(|it| it == right))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Call {
    pub(crate) client: usize,
    pub(crate) login: Login,
    /// The command's own `as`.
    pub(crate) acting: Option<String>,
    pub(crate) method: &'static str,
    pub(crate) members: Value,
    /// The token in a `refresh`.
    pub(crate) new_token: Option<Token>,
    /// The ops that its answer must include.
    pub(crate) floors: Floors,
    /// The error for a deliberate mistake in it.
    pub(crate) mistake: Option<&'static str>,
    /// An earlier attempt has had no answer.
    pub(crate) is_retry: bool,
    /// It may be executed under release 2.
    pub(crate) is_early: bool,
}

pub(crate) const WRITES: [&str; 27] = [
    "publish",
    "edit",
    "erase",
    "react",
    "read",
    "revoke",
    "room_open",
    "room_create",
    "room_update",
    "room_delete",
    "direct_open",
    "member_set",
    "member_remove",
    "inbox_set",
    "user_set",
    "block",
    "unblock",
    "report",
    "user_delete",
    "handshake",
    "device_set",
    "device_remove",
    "key_package_claim",
    "upload",
    "forward",
    "attachment_remove",
    "upload_cancel",
];

impl Call {
    pub(crate) fn is_write(&self) -> bool {
        WRITES.contains(&self.method)
    }

    /// Whether it only sets a state. It has no key, so an edge may execute it twice.
    pub(crate) fn sets_state(&self) -> bool {
        matches!(self.method, "inbox_set" | "user_set" | "block" | "unblock" | "upload_cancel")
            || DEVICE_WRITES.contains(&self.method)
    }

    pub(crate) fn takes_key(&self) -> bool {
        self.is_write()
            && !self.sets_state()
            && !matches!(self.method, "read" | "upload" | "forward" | "room_open" | "direct_open")
    }

    /// Whether another call must not be in its round. A revocation would close its connection, and no reply tells the
    /// op of a first execution, of a block's copy, or of the read of a report or a forward.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        self.method == "revoke"
            || (other.is_write() && (self.sets_state() || matches!(self.method, "report" | "forward")))
    }

    /// The user that it runs as.
    pub(crate) fn user(&self) -> &str {
        self.acting.as_deref().unwrap_or(self.login.user())
    }

    /// The user whose profile, devices or role it changes, or whom it blocks.
    pub(crate) fn subject(&self) -> &str {
        self.members["user"].as_str().unwrap_or(self.user())
    }

    /// Whether both may be attempts of one write.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.method == other.method && self.user() == other.user() && self.members == other.members
    }

    /// Whether a block could refuse this write or signal, or drop one of its mentions.
    pub(crate) fn depends_on_block(&self, blocker: &str, blocked: &str) -> bool {
        blocked == self.user() && (self.room().starts_with('@') || self.members.to_string().contains(blocker))
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.login.is_admin() && self.acting.is_none()
    }

    pub(crate) fn room(&self) -> &str {
        self.text("room")
    }

    pub(crate) fn gives(&self, name: &str) -> bool {
        self.members.get(name).is_some()
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.members.text(name)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        json::number(&self.members[name])
    }

    pub(crate) fn names(&self, name: &str) -> impl Iterator<Item = &str> {
        json::names(&self.members[name])
    }

    /// The users of the room that `direct_open` asks for.
    pub(crate) fn direct_users(&self) -> BTreeSet<String> {
        self.names("users").chain((!self.is_admin()).then_some(self.user())).map(str::to_owned).collect()
    }

    pub(crate) fn direct_room(&self) -> (BTreeSet<String>, bool) {
        (self.direct_users(), self.is_set("encrypted"))
    }

    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.members[name] == true
    }

    pub(crate) fn key(&self) -> Option<&str> {
        self.members["key"].as_str().or(self.members["idempotency_key"].as_str())
    }

    /// The time in its `key`, in Unix milliseconds.
    pub(crate) fn key_time(&self) -> Option<u64> {
        u64::from_str_radix(self.text("key").get(..12)?, 16).ok()
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_admin() { " (server)" } else { "" };
        write!(f, "{}{kind} sent {} {}", self.user(), self.method, self.members)
    }
}

/// The final answer to a call.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    /// The method's result, or the error.
    pub(crate) outcome: Result<Value, Value>,
    /// An earlier attempt may have been executed.
    pub(crate) follows_unknown: bool,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.outcome {
            Ok(result) => write!(f, "{result}"),
            Err(error) => write!(f, "error {} ({})", error.text("name"), error.text("message")),
        }
    }
}

/// The bounds of the time at which a server has decided something, in Unix nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct When {
    pub(crate) earliest: u64,
    pub(crate) latest: u64,
}

impl When {
    pub(crate) const ANY: Self = Self { earliest: 0, latest: u64::MAX };

    pub(crate) fn at(time: u64) -> Self {
        Self { earliest: time, latest: time }
    }

    pub(crate) fn is_surely_before(self, time: u64) -> bool {
        self.latest < time || time == u64::MAX
    }

    pub(crate) fn may_be_before(self, time: u64) -> bool {
        self.earliest < time
    }
}
