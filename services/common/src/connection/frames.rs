//! The parts of frames that a connection reads itself.

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};
use tigerchat_protocol::errors::ErrorCode;

use crate::Error;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Frame {
    pub(super) id: Option<u64>,
    pub(super) error: Option<Error>,
    #[serde(alias = "refresh")]
    pub(super) connect: Option<Session>,
    pub(super) push: Push,
    changes: Changes,
}

impl Frame {
    /// Whether the edge could not reach a shard for this reply.
    pub(super) fn lacks_shard(&self) -> bool {
        self.changes.partial
            || self.error.as_ref().is_some_and(|it| {
                matches!(
                    it.kind(),
                    Some(
                        ErrorCode::NoLeader
                            | ErrorCode::OutcomeUnknown
                            | ErrorCode::Behind
                            | ErrorCode::GoingAway
                            | ErrorCode::TooManyEdges
                            | ErrorCode::WrongShard
                    )
                )
            })
    }
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Push {
    pub(super) going_away: Option<IgnoredAny>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Changes {
    partial: bool,
}

/// The reply to `connect`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Session {
    pub cluster: String,
    pub user: String,
    pub features: Vec<String>,
    pub region: Option<String>,
    pub peers: Vec<String>,
    pub limits: Limits,
    /// How far the cluster's clock is ahead of this host's.
    #[serde(skip)]
    pub clock_offset_ms: i64,
    pub(super) ping_ms: Option<u64>,
    #[serde(deserialize_with = "unix_ms")]
    pub(super) server_time: Option<i64>,
    #[serde(deserialize_with = "unix_ms")]
    pub(super) expires_at: Option<i64>,
}

impl Session {
    /// The cluster's time, in Unix milliseconds.
    pub fn time(&self) -> i64 {
        super::now_ms().saturating_add(self.clock_offset_ms)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Limits {
    pub frame: u32,
    pub body: u32,
}

fn unix_ms<'de, D: Deserializer<'de>>(text: D) -> Result<Option<i64>, D::Error> {
    String::deserialize(text)?.parse().map(Some).map_err(D::Error::custom)
}
