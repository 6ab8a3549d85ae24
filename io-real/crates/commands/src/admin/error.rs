//! The errors of operator commands.

use std::time::Duration;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_runtime::error::{joined, numbered};
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::error::LinkError;

#[derive(Debug, thiserror::Error)]
pub(super) enum AdminError {
    #[error("no replica answers: {}{}", hint(*is_plain), list(causes))]
    Unreachable { is_plain: bool, causes: Vec<(ReplicaId, Endpoint, LinkError)> },
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("no primary was found")]
    NoPrimary,
    #[error("the primary has stepped down")]
    PrimaryChanged,
    #[error("the primary sent a malformed reply")]
    Malformed,
    #[error(
        "{}",
        numbered(
            ErrorCode::StorageFull,
            "the shard's disks are full, and this command has to write: free space on the nodes that `tigerctl status` names"
        )
    )]
    DisksFull,
    /// A refusal, with the registry's advice.
    #[error("{0}")]
    Refused(ErrorCode),
    #[error(
        "{}: expected --edges from the current limit, {limit}, to the {ceiling} that the shard's block size allows, found {found}",
        ErrorCode::CapacityInvalid.entry().code
    )]
    EdgeLimit { limit: u16, ceiling: u16, found: u16 },
    /// A temporary refusal. The registry's advice is left out, because the command retries by itself.
    #[error("{}", numbered(*.0, .0.entry().message))]
    Busy(ErrorCode),
    #[error("{}", numbered(ErrorCode::RoomUnknown, format_args!(
        "tenant {tenant} has no room {room:?}: check --room and --tenant (`tigerchat inspect FILE` lists the rooms of \
         a stopped replica)")))]
    NoRoom { tenant: u32, room: String },
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!(
        "expected a node with `replica = {replica}`{} under [nodes]: `tigerchat init --add` creates one",
        address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default())))]
    NotConfigured { replica: u16, address: Option<Endpoint> },
    #[error("{}", numbered(ErrorCode::PlacementInvalid, format_args!(
        "there is no shard {}: `tigerctl shards` lists them", .0.0)))]
    NoShard(ShardId),
    #[error("{}", numbered(ErrorCode::TenantUnplaced, format_args!(
        "tenant {} has no shards: see `tigerctl tenant list`", .0)))]
    Unplaced(u32),
    #[error("shard {}: {source}", shard.0)]
    OnShard { shard: ShardId, source: Box<Self> },
    #[error("{}", joined(.0, "\n"))]
    Several(Vec<Self>),
    #[error("not done after {} s: {last} (`tigerchat members` shows whether there is a quorum)", after.as_secs())]
    TimedOut { after: Duration, last: Box<Self> },
}

impl AdminError {
    /// A refusal of a command on a room. The registry's advice for an unknown room is meant for chat clients.
    pub(super) fn in_room(error: ErrorCode, tenant: u32, room: &str) -> Self {
        match error {
            ErrorCode::RoomUnknown => Self::NoRoom { tenant, room: room.into() },
            _ => Self::Refused(error),
        }
    }

    /// Whether a retry would fail in the same way.
    pub(super) fn is_final(&self) -> bool {
        matches!(self, Self::Link(LinkError::Refused(_)) | Self::DisksFull)
    }

    /// `self` is the failure of the last attempt.
    pub(super) fn timed_out(self) -> Self {
        Self::TimedOut { after: super::TIMEOUT, last: Box::new(self) }
    }
}

fn hint(is_plain: bool) -> &'static str {
    if is_plain {
        "are they running, and are --cluster and --replicas correct? Nodes that run `serve` need --config"
    } else {
        "are they running?"
    }
}

fn list(causes: &[(ReplicaId, Endpoint, LinkError)]) -> String {
    let line = |(id, endpoint, error): &(ReplicaId, Endpoint, LinkError)| {
        let cause = numbered(error.rejection().unwrap_or(ErrorCode::PeerUnreachable), error);
        format!("\n  replica {} at {endpoint}: {cause}", id.0)
    };
    causes.iter().map(line).collect()
}
