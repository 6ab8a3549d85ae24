//! `backup.json`: a readable summary of a backup, which `restore` compares with the other files.
//!
//! Invariant: a missing or unknown field is an error.

use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct About {
    pub tigerchat_backup: u32,
    pub cluster: String,
    pub shard: u32,
    /// The replica whose data file was copied.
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
    /// If the backup is encrypted, the key of `blocks` and `log`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<SealedWith>,
}

/// The id of a master key and the backup key that it wraps, in hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SealedWith {
    pub master: String,
    pub(crate) wrapped: String,
}

impl About {
    pub fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(bytes)
    }
}
