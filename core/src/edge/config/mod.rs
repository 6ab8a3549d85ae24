//! An edge's settings.

mod attachments;
mod limits;
mod regions;
mod timeouts;

use alloc::string::String;
use alloc::vec::Vec;

pub use self::attachments::{AttachmentLimits, AttachmentStore, Attachments, SignedUrl, UrlValidity};
pub use self::limits::EdgeLimits;
pub(crate) use self::limits::{GATHER, QUERY, READS_MAX};
pub use self::regions::{GlobalPolicy, InvalidRegions, Regions};
pub use self::timeouts::EdgeTimeouts;
use crate::types::{ClusterId, EdgeId, ReplicaId, ShardId, TenantId};

/// An edge's startup configuration.
#[derive(Clone, Debug)]
pub struct EdgeConfig {
    pub cluster: ClusterId,
    /// Must be new for each process start.
    pub edge: EdgeId,
    pub shard: ShardId,
    /// The shard's replicas at startup.
    pub replicas: Vec<ReplicaId>,
    /// The static tokens that clients may authenticate with.
    pub tokens: Vec<TokenEntry>,
    /// Demo mode (`dev`): the token `demo:NAME` authenticates as NAME, `demo-server:NAME` is a server token, and
    /// a line client without a login is a guest.
    pub demo: bool,
    pub limits: EdgeLimits,
    /// Ignore replayed frames from replicas, as `StartOptions::hears_once` does for a replica.
    pub hears_once: bool,
}

/// A static token of a user.
#[derive(Clone)]
pub struct TokenEntry {
    pub tenant: TenantId,
    pub user: String,
    /// SHA-256 of the token. The token itself is never stored.
    pub digest: [u8; 32],
}

impl core::fmt::Debug for TokenEntry {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "TokenEntry({})", self.user)
    }
}
