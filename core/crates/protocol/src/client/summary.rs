//! The summaries of a subscription with [`reaction_counts`](super::SubscribeOptions::reaction_counts).

use alloc::vec::Vec;

use serde::Deserialize;

use super::entry::Reaction;
use super::json;

/// What arrives in place of other users' reactions and changes of other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    /// The subscription's position.
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// Every entry up to this one has been delivered or summarized.
    #[serde(deserialize_with = "json::number")]
    pub counted: u64,
    pub messages: Vec<MessageTotals>,
    pub members_changed: bool,
    /// Totals are missing for messages up to this one. Read those that you show again.
    #[serde(deserialize_with = "json::optional_number")]
    pub stale: Option<u64>,
    #[serde(deserialize_with = "json::number")]
    pub(super) op: u64,
    pub(super) shard: u32,
}

impl Summary {
    /// The substitute for summaries up to `seq` that will not arrive.
    pub(super) fn all_stale(seq: u64) -> Self {
        Self { seq, counted: seq, members_changed: true, stale: Some(seq), ..Self::default() }
    }
}

/// The counts of a message's reactions after the entry `as_of`. They replace older counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MessageTotals {
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    #[serde(deserialize_with = "json::number")]
    pub as_of: u64,
    /// `own` is never set: the user's own reactions arrive as entries.
    pub reactions: Vec<Reaction>,
}
