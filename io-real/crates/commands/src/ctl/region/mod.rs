//! `tigerctl region`. Each command makes one change of the directory, and waits while the coordinator carries it out.

mod promote;
mod rejoin;
mod status;

use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use tigerchat_core::directory::{Directory, ShardCopy, balancer};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::nodes::Node;
use tigerchat_runtime::error::Failure;
use tigerchat_runtime::net::error::LinkError;

pub(super) use self::status::{summary, to_json};
use super::fleet::{Fleet, FleetError, Seen};
use super::health::{of_cluster, warn_of_differences};
use super::shards::reported;
use super::{placement, roster};
use crate::cli;
use crate::cli::region::{Region, RegionCommand};

/// Nodes in one action, whose size is limited. The first must have one for each replica of a shard.
const NODES_AT_ONCE: usize = 7;
/// How long a switch waits for mirrors that lag.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(10);
/// Each refusal is a line in the audit log.
const ASK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn run(
    fleet: &mut Fleet,
    shard: &cli::Shard,
    command: &RegionCommand,
    is_confirmed: bool,
) -> Result<ExitCode, Failure> {
    match command {
        RegionCommand::Add(args) => add(fleet, shard, args, is_confirmed)?,
        RegionCommand::Status(args) => return Ok(status::run(fleet, args.json)?),
        RegionCommand::Switch(args) => {
            require_standby(fleet, Some(&args.name))?;
            warn_of_differences(fleet);
            begin_switch(fleet, args)?;
            settle(fleet, args)?;
            println!("{} is the active region", args.name);
        }
        RegionCommand::Promote(args) => {
            promote::run(fleet, args).inspect_err(|_| super::reconcile::advise(fleet))?;
            super::reconcile::after_fork(fleet, shard, is_confirmed);
        }
        RegionCommand::Rejoin(args) => rejoin::run(fleet, shard, args, is_confirmed)?,
        RegionCommand::Remove(Region { name, .. }) => {
            fleet.require_directory()?;
            rejoin::check_removal(fleet, name)?;
            if fleet.change(&Action::RegionRemove { region: name.clone() })? {
                println!(
                    "the region {name} is removed: stop its nodes, and delete their data, which erasures no longer reach"
                );
            } else {
                println!("the cluster has no standby region");
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The active region's name. Until there is a second, only the configuration has it.
pub(super) fn active(fleet: &Fleet) -> &str {
    let first =
        fleet.config.nodes.iter().filter(|node| node.replica.is_some()).min_by_key(|node| node.replica);
    fleet.directory().active_region().unwrap_or(first.unwrap_or(&fleet.config.node).region())
}

fn invalid(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::PlacementInvalid, cause)
}

fn not_ready(cause: String) -> FleetError {
    FleetError::Refused(ErrorCode::RegionNotReady, cause)
}

/// Checks that there are two regions, and that one has this name.
fn require_standby(fleet: &mut Fleet, name: Option<&str>) -> Result<(), FleetError> {
    if let Err(silent @ FleetError::Refused(ErrorCode::PeerUnreachable, _)) = fleet.require_directory() {
        return Err(silent);
    }
    let standby = fleet
        .directory()
        .standby()
        .ok_or_else(|| invalid("the cluster has no standby region: run `tigerctl region add`".into()))?;
    match name.filter(|name| *name != standby.name && *name != active(fleet)) {
        Some(name) => {
            Err(invalid(format!("expected the region {} or {}, found {name}", active(fleet), standby.name)))
        }
        None => Ok(()),
    }
}

fn region_of<'a>(directory: &'a Directory, node: &str) -> Option<&'a str> {
    directory.region_of(directory.node_named(node)?.id)
}

fn add(fleet: &mut Fleet, shard: &cli::Shard, args: &Region, is_confirmed: bool) -> Result<(), Failure> {
    let (name, active) = (&args.name, active(fleet).to_owned());
    let ours = fleet.config.nodes.iter().filter(|node| node.region() == name && node.address.is_some());
    let (hosts, edges): (Vec<Node>, Vec<Node>) = ours.cloned().partition(|node| node.replica.is_some());
    if *name == active {
        return Err(
            invalid(format!("{name} is the active region: `tigerctl node add` adds a node to it")).into()
        );
    }
    if hosts.is_empty() {
        return Err(invalid(format!(
            "this configuration has no node in {name}: run `tigerchat init DIR --add --region {name}`"
        ))
        .into());
    }
    placement::create_directory(fleet, shard, *args.wait.timeout, is_confirmed)?;
    roster::require_extended(fleet)?;
    for some in hosts.chunks(NODES_AT_ONCE) {
        fleet.change(&Action::RegionAdd {
            region: name.clone(),
            active: active.clone(),
            nodes: some.iter().map(roster::addition).collect(),
        })?;
    }
    edges.iter().try_for_each(|edge| roster::set(fleet, edge))?;
    settle(fleet, args)?;
    println!("{name} is the standby of {active}, and has every shard");
    warn_of_differences(fleet);
    Ok(())
}

/// The coordinator learns a moment later than `status` or `region add` that a mirror has caught up, so it is asked again.
fn begin_switch(fleet: &mut Fleet, args: &Region) -> Result<(), FleetError> {
    let action = Action::RegionSwitch { region: args.name.clone() };
    let not_ready = format!("{} ", ErrorCode::RegionNotReady.code());
    let has_mirrors = fleet.directory().standby().is_some_and(|it| it.lost.is_none());
    let deadline = Instant::now() + CATCH_UP_WITHIN.min(*args.wait.timeout);

    loop {
        match fleet.change(&action) {
            Err(FleetError::Call { source: LinkError::Refused(message), .. })
                if has_mirrors && message.starts_with(&not_ready) && Instant::now() < deadline =>
            {
                sleep(ASK_EVERY);
            }
            outcome => return outcome.map(drop),
        }
    }
}

/// Waits until every shard has its voters in the active region, and its mirrors in the other.
fn settle(fleet: &mut Fleet, args: &Region) -> Result<(), FleetError> {
    let wanted = active(fleet).to_owned();
    let mut look = |fleet: &mut Fleet| {
        let nodes = fleet.survey();
        if active(fleet) != wanted {
            return Err(not_ready(format!("another command has made {} the active region", active(fleet))));
        }
        Ok(obstacle(fleet.directory(), &nodes))
    };
    fleet.poll(*args.wait.timeout, &mut look).map(drop)
}

/// What is unfinished. A node that is down does not count, as long as a majority is left.
fn obstacle(directory: &Directory, nodes: &[Seen]) -> Option<String> {
    let (observed, is_lost) = (reported(directory, nodes), directory.standby()?.lost.is_some());
    let open = directory.shards.values().filter(|shard| {
        let copy = ShardCopy::of(directory, &observed, shard);
        let down = copy.mirrors.iter().filter(|(it, _)| observed.live(it.node).is_none()).count();
        let is_copied = is_lost
            || shard.id.0 == 0
            || (copy.current + down >= copy.wanted && 2 * copy.current > copy.wanted);
        let has_voters = observed.leader(shard).is_some_and(|(_, leader)| {
            shard.staying().all(|it| leader.voters.contains(&it.id) || observed.live(it.node).is_none())
        });
        !is_copied || !has_voters || directory.is_displaced(shard) || directory.is_handing_over(shard.id)
    });
    let count = Some(open.count()).filter(|count| *count > 0)?;
    let plan = balancer::plan(directory, &observed);
    // The verdict has the progress of a state transfer.
    let transfer = of_cluster(directory, nodes)
        .problems
        .into_iter()
        .map(|it| it.text)
        .find(|text| text.contains(": block "));
    let detail =
        transfer.or(plan.waits.last().cloned()).or(plan.next.map(|step| step.reason)).unwrap_or_default();
    Some(format!("{count} of {} groups are not ready: {detail}", directory.shards.len()))
}
