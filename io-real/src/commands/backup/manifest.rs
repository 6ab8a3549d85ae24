//! `backup.json`: what people want to know of a backup, and what `restore` compares with the rest.
//!
//! The one law: **nothing is guessed**: a member that is missing or not known is an error.

use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct About {
    pub tigerchat_backup: u32,
    pub cluster: String,
    pub shard: u32,
    /// The replica whose file it is of.
    pub replica: u16,
    pub lineage: u32,
    pub checkpoint: u64,
    pub checkpoint_op: u64,
    /// Digest of the checkpoint's root: equal for all replicas.
    pub root: String,
    /// The last op in `log`.
    pub head: u64,
    pub entries: u64,
    /// Blocks of the checkpoint.
    pub blocks: u64,
    /// Of a sealed one: by which key `blocks` and `log` are sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<SealedWith>,
}

/// The key of a backup, under a master key, in hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SealedWith {
    pub master: String,
    pub wrapped: String,
}

impl About {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| error.to_string())
    }
}
