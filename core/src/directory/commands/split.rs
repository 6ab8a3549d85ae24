//! The decisions of `tigerctl tenant split`: whether a split has begun, ended or been cancelled.
//!
//! Invariant: one command begins at most one split, however often its request is repeated.

use alloc::format;

use crate::directory::requests::invalid;
use crate::directory::{Directory, Refusal, SplitStage};
use crate::errors::ErrorCode;
use crate::shard::splits::Split;
use crate::types::{ShardId, TenantId};

/// What the command knows before it sends its request.
#[derive(Clone, Copy, Debug)]
pub struct SplitAttempt {
    tenant: TenantId,
    /// The highest shard, which the request names for [`is_due`].
    pub after: ShardId,
    /// The new shard of the tenant's open split.
    earlier: Option<ShardId>,
}

impl SplitAttempt {
    #[must_use]
    pub fn new(directory: &Directory, tenant: TenantId) -> Self {
        Self { tenant, after: directory.highest_shard, earlier: open_of(directory, tenant) }
    }

    /// The new shard of the split to wait for, or `None` if there is nothing to move. `has_begun` is the coordinator's
    /// answer, which is false for a repeated request.
    pub fn new_shard(&self, directory: &Directory, has_begun: bool) -> Result<Option<ShardId>, Refusal> {
        if has_begun {
            return Ok(Some(ShardId(self.after.0 + 1)));
        }

        let open = self.earlier.or(open_of(directory, self.tenant));
        if open.is_none() && directory.highest_shard > self.after {
            return invalid("the shards have changed meanwhile: check `tigerctl tenant list`");
        }
        Ok(open)
    }
}

/// Whether a coordinator carries out the request of an operator who knows the shards up to `after`.
pub fn is_due(directory: &Directory, after: ShardId) -> Result<bool, Refusal> {
    if after > directory.highest_shard {
        return Err(Refusal::new(ErrorCode::DirectoryUnavailable, "this node does not lead the directory"));
    }
    Ok(after == directory.highest_shard)
}

/// The new shard of a tenant's open split.
#[must_use]
pub fn open_of(directory: &Directory, tenant: TenantId) -> Option<ShardId> {
    directory.open_split().filter(|it| it.split.tenant == tenant).map(|it| it.split.to)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitProgress {
    /// The directory is from before the split.
    Unknown,
    At(SplitStage),
    Ended,
}

/// The progress of the split that creates the shard `to`.
#[must_use]
pub fn progress(directory: &Directory, to: ShardId) -> SplitProgress {
    if directory.highest_shard < to {
        return SplitProgress::Unknown;
    }
    let open = directory.open_split().filter(|it| it.split.to == to);
    open.map_or(SplitProgress::Ended, |it| SplitProgress::At(it.stage))
}

/// The result of a split that has ended.
pub fn require_moved(directory: &Directory, to: ShardId) -> Result<&Split, Refusal> {
    directory.splits().iter().find(|it| it.to == to).ok_or_else(|| {
        let cause = format!("the split was cancelled, because {}", directory.split_failure());
        Refusal::new(ErrorCode::SplitCancelled, cause)
    })
}

/// The result of `--cancel`, once the split has ended.
pub fn require_cancelled(directory: &Directory, to: ShardId) -> Result<(), Refusal> {
    if directory.shards.contains_key(&to) {
        return invalid("the split has ended meanwhile, and the rooms have moved");
    }
    Ok(())
}
