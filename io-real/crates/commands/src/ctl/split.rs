//! `tigerctl tenant split`. It makes one change of the directory, and waits while the coordinator carries it out.

use std::time::Duration;

use tigerchat_core::chat::is_room_id;
use tigerchat_core::directory::commands::split::{self, SplitAttempt, SplitProgress};
use tigerchat_core::directory::{Directory, SplitStage, balancer};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::types::{ShardId, TenantId};

use super::fleet::{Fleet, FleetError, Seen};
use super::shards::reported;
use super::{placement, roster};
use crate::cli::{self, placement::TenantSplit};
use tigerchat_core::directory::health::Presence;
use tigerchat_node::audit::statement::Action;
use tigerchat_runtime::error::Failure;

fn invalid(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::PlacementInvalid, cause)
}

/// Before a cluster has a directory, only the configuration knows its tenants.
fn find(fleet: &Fleet, name: &str) -> Result<TenantId, FleetError> {
    let listed = fleet.directory().tenants.iter().find(|it| it.name == name).map(|it| it.id);
    let known = listed
        .or_else(|| super::tenants::find(&fleet.config, name).map(|it| it.id))
        .or(name.parse().ok().map(TenantId));
    known.ok_or_else(|| invalid(format!("expected the name or id of a tenant, found {name:?}")))
}

pub(super) fn run(
    fleet: &mut Fleet,
    cluster: &cli::Shard,
    args: &TenantSplit,
    is_confirmed: bool,
) -> Result<(), Failure> {
    fleet.survey();
    let (tenant, timeout) = (find(fleet, &args.name)?, *args.wait.timeout);
    if args.cancel {
        return Ok(cancel(fleet, tenant, timeout)?);
    }
    if let Some(room) = args.room.as_ref().filter(|room| !is_room_id(room)) {
        return Err(FleetError::Refused(
            ErrorCode::RoomNameInvalid,
            format!("expected a room's name, found {room:?}"),
        )
        .into());
    }
    if let Some(shard) = args.shard.filter(|shard| *shard != 1 && !fleet.directory().exists()) {
        return Err(invalid(format!("the cluster has only shard 1, and no shard {shard}")).into());
    }
    placement::create_directory(fleet, cluster, timeout, is_confirmed)?;
    roster::require_extended(fleet)?;
    let attempt = SplitAttempt::new(fleet.directory(), tenant);
    let (shard, bucket) = (args.shard.unwrap_or(0), args.room.as_deref().map(bucket_of));
    let has_begun = fleet.change(&Action::TenantSplit {
        tenant: tenant.0,
        after: attempt.after.0,
        shard,
        bucket,
        all: args.all,
        dedicated: args.dedicated,
    })?;
    let Some(to) = attempt.new_shard(fleet.directory(), has_begun).map_err(FleetError::from)? else {
        let cause = if args.all {
            "the tenant has left that shard"
        } else {
            "the room's bucket is alone on its shard"
        };
        println!("nothing to do: {cause}");
        return Ok(());
    };
    await_end(fleet, to, timeout)?;
    Ok(report(fleet, to)?)
}

fn cancel(fleet: &mut Fleet, tenant: TenantId, timeout: Duration) -> Result<(), FleetError> {
    if fleet.survey().iter().all(|it| it.status.is_none()) {
        fleet.require_directory()?;
    }
    let Some(to) = split::open_of(fleet.directory(), tenant) else {
        println!("the tenant has no split in progress");
        return Ok(());
    };
    fleet.change(&Action::TenantSplitCancel { tenant: tenant.0 })?;
    await_end(fleet, to, timeout)?;
    split::require_cancelled(fleet.directory(), to)?;
    println!("the split is cancelled: all rooms are where they were, and the nodes delete the copies");
    Ok(())
}

/// Waits until the split that creates a shard has ended.
fn await_end(fleet: &mut Fleet, to: ShardId, timeout: Duration) -> Result<(), FleetError> {
    fleet
        .poll(timeout, &mut |fleet| {
            let nodes = fleet.survey();
            Ok(obstacle(fleet.directory(), &nodes, to))
        })
        .map(drop)
}

/// Waits until no split is about to move rooms. One that cannot finish its copies, or is being cancelled, moves none.
pub(super) fn await_stable_rooms(fleet: &mut Fleet, timeout: Duration) -> Result<(), FleetError> {
    let mut look = |fleet: &mut Fleet| {
        let nodes = fleet.survey();
        let directory = fleet.directory();
        let Some(open) = directory.open_split() else { return Ok(None) };

        let observed = reported(directory, &nodes);
        let mut copies =
            open.shard.iter().flat_map(|it| &it.replicas).chain(directory.mirrors_of(open.split.to));
        let is_stalled =
            open.stage == SplitStage::Copying && copies.any(|it| observed.live(it.node).is_none());
        if is_stalled || open.stage == SplitStage::Cancelling {
            return Ok(None);
        }
        Ok(obstacle(directory, &nodes, open.split.to))
    };
    fleet.poll(timeout, &mut look).map(drop)
}

fn obstacle(directory: &Directory, nodes: &[Seen], to: ShardId) -> Option<String> {
    let stage = match split::progress(directory, to) {
        SplitProgress::Unknown => return Some("the nodes do not know of the split yet".into()),
        SplitProgress::At(stage) => stage,
        SplitProgress::Ended => return None,
    };
    let step = match stage {
        SplitStage::Copying => "step 1 of 3, copying",
        SplitStage::Fencing | SplitStage::Decided => "step 2 of 3, moving",
        SplitStage::Clearing => "step 3 of 3, clearing",
        _ => "cancelling",
    };
    for node in nodes {
        let Some(Presence::Up(view)) = &node.presence else { continue };
        if let Some(copy) = view.replicas.iter().find(|it| it.shard == to && !it.detail.is_empty()) {
            return Some(format!("{step}: node {}: {}", node.name, copy.detail));
        }
    }
    let plan = balancer::plan(directory, &reported(directory, nodes));
    let wait = plan.waits.iter().find(|it| it.starts_with("the split"));
    Some(format!("{step}: {}", wait.map_or("the split waits for the coordinator", String::as_str)))
}

fn report(fleet: &mut Fleet, to: ShardId) -> Result<(), FleetError> {
    let (nodes, directory) = (fleet.survey(), fleet.directory());
    let split = split::require_moved(directory, to)?;
    println!(
        "the buckets {} have moved from shard {} to shard {}",
        directory.buckets_on(split.tenant, to),
        split.from.0,
        to.0
    );
    eprintln!(
        "note: the data files of both shards keep their size, and new messages reuse the free space in them"
    );

    let observed = reported(directory, &nodes);
    for node in directory.nodes.values() {
        let mut ours =
            directory.replicas_on(node.id).filter(|(shard, _)| [split.from, to].contains(&shard.id));
        if ours.any(|(shard, it)| observed.replica(shard.id, it).is_none_or(|it| !it.failed_for.is_zero())) {
            eprintln!(
                "warning: a replica on node {} is down, and keeps the other shard's messages until its first purge",
                node.name
            );
        }
    }
    Ok(())
}
