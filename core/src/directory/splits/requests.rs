//! An operator's requests about splits.

use alloc::format;

use super::{SplitChange, SplitStage};
use crate::directory::balancer::place;
use crate::directory::observed::Observed;
use crate::directory::requests::{Refusal, invalid};
use crate::directory::state::{Directory, TenantEntry};
use crate::errors::ErrorCode;
use crate::shard::map::{BUCKETS, TENANT_SHARDS_MAX};
use crate::shard::splits::{RANGES_MAX, Split};
use crate::types::{ShardId, TenantId};

/// The buckets of a tenant that are to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitPart {
    /// The upper half of those on a shard.
    Half(ShardId),
    All(ShardId),
    Bucket(u16),
}

/// The source and the span of a part. `None` if it has been moved already.
fn locate(directory: &Directory, tenant: &TenantEntry, part: SplitPart) -> Result<Option<Split>, Refusal> {
    let on = |shard| directory.buckets_on(tenant.id, shard);
    let from = match part {
        SplitPart::Half(shard) | SplitPart::All(shard) => shard,
        SplitPart::Bucket(bucket) => {
            tenant.shards.iter().copied().find(|it| on(*it).contains(bucket)).unwrap_or_default()
        }
    };
    let (buckets, name, shard) = (on(from), &tenant.name, from.0);
    let span = match (part, buckets.iter().count()) {
        (SplitPart::All(_), 0) if directory.splitting.done.last(tenant.id, from) > 0 => return Ok(None),
        (_, 0) => {
            return invalid(format!(
                "tenant {name} is not on shard {shard}: `tigerctl shards` lists its shards"
            ));
        }
        (SplitPart::All(_), _) => (0, BUCKETS - 1),
        (SplitPart::Half(_), 1) => {
            return invalid(format!("shard {shard} has only one bucket of tenant {name}"));
        }
        (SplitPart::Half(_), count) => (buckets.iter().nth(count / 2).unwrap_or(0), BUCKETS - 1),
        (SplitPart::Bucket(_), 1) => return Ok(None),
        (SplitPart::Bucket(bucket), _) => (bucket, bucket),
    };
    Ok(Some(Split { tenant: tenant.id, from, span, ..Split::default() }))
}

pub(in crate::directory) fn resolve(
    directory: &Directory,
    observed: &Observed,
    (id, part, is_dedicated): (TenantId, SplitPart, bool),
) -> Result<Option<SplitChange>, Refusal> {
    let Some(tenant) = directory.tenant(id).filter(|it| it.is_ready) else {
        return invalid(format!("tenant {} has no shards yet", id.0));
    };
    let Some(split @ Split { from, span, .. }) = locate(directory, tenant, part)? else { return Ok(None) };
    if let Some(open) = directory.open_split() {
        // After the switch, the same words mean half of what is left.
        let is_same = open.split.span == span
            || (open.stage == SplitStage::Clearing
                && part == SplitPart::Half(from)
                && open.split.span.1 == span.1);
        if (open.split.tenant, open.split.from) == (id, from)
            && is_same
            && open.stage != SplitStage::Cancelling
        {
            return Ok(None);
        }
        return Err(Refusal::new(
            ErrorCode::SplitInProgress,
            format!("the split of shard {} has not ended", open.split.from.0),
        ));
    }
    let (source, (_, kept)) = (&directory.shards[&from], directory.parts_of(&split));
    if !kept.0.is_empty() && tenant.shards.len() >= TENANT_SHARDS_MAX {
        return invalid(format!("a tenant has at most {TENANT_SHARDS_MAX} shards"));
    }
    if kept.0.len() > RANGES_MAX {
        return invalid(format!(
            "a shard has at most {RANGES_MAX} ranges of a tenant: first split shard {} in half",
            from.0
        ));
    }
    if let Some(ShardId(shared)) = directory.shared_after(&split).filter(|_| is_dedicated) {
        return invalid(format!(
            "the tenant would still share shard {shared}: --dedicated is for the split that leaves its last shared shard with --all"
        ));
    }
    // A rejoin repeats lost erasures on the shards that had the rooms.
    if let Some(lost) = directory.standby().filter(|it| it.lost.is_some()) {
        return Err(Refusal::new(
            ErrorCode::RegionNotReady,
            format!("first rejoin or remove the region {}", lost.name),
        ));
    }
    if directory.shards.values().any(|it| directory.is_displaced(it) || directory.is_handing_over(it.id)) {
        return Err(Refusal::new(ErrorCode::RegionNotReady, "the regions are changing their roles"));
    }
    if observed.leader(source).is_none() {
        return Err(Refusal::new(ErrorCode::DirectoryUnavailable, format!("shard {} has no leader", from.0)));
    }
    let hosts = |is_standby| {
        place(
            directory,
            observed,
            (source.staying().count(), source.sizes.memory_mib),
            (is_standby, Some(from)),
        )
    };
    let mut nodes = hosts(false)?;
    if directory.has_running_standby() {
        nodes.append(&mut hosts(true)?);
    }
    Ok(Some(SplitChange::Begin { tenant: id, from, span, is_dedicated, nodes }))
}

pub(in crate::directory) fn resolve_cancel(
    directory: &Directory,
    tenant: TenantId,
) -> Result<Option<SplitChange>, Refusal> {
    match directory.open_split().filter(|it| it.split.tenant == tenant).map(|it| it.stage) {
        Some(SplitStage::Copying | SplitStage::Fencing) => {
            Ok(Some(SplitChange::Cancel { cause: "an operator asked for that".into() }))
        }
        Some(SplitStage::Decided | SplitStage::Clearing) => {
            invalid("the rooms have moved, so the split can no longer be cancelled")
        }
        Some(SplitStage::Cancelling) | None => Ok(None),
    }
}
