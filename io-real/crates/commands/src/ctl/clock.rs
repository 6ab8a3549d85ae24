//! `tigerctl clock confirm` and `reset`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, UNIX_EPOCH};

use litemap::LiteMap;
use tigerchat_core::clock::STEP_MAX;
use tigerchat_core::directory::health::{Fact, Presence, roughly};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::types::ShardId;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::client::each;
use tigerchat_runtime::clock::ClockStatus;
use tigerchat_runtime::error::Failure;

use super::fleet::{Fleet, FleetError, Seen};
use super::health::of_cluster;
use super::terminal;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Nodes act on a reset for a few seconds, so it is repeated for a shard that had no leader then.
const REPEAT: Duration = Duration::from_secs(4);
/// The end of the year 9999, the last time that can be printed.
const PRINTABLE_MS: u64 = 253_402_300_799_000;

fn clock(node: &Seen) -> Option<ClockStatus> {
    node.status.as_ref()?.clock
}

fn signed(millis: i64) -> String {
    format!("{}{}", if millis < 0 { '-' } else { '+' }, roughly(Duration::from_millis(millis.unsigned_abs())))
}

/// A node's cell in the table of `status`.
pub(super) fn offset(node: &Seen) -> Option<String> {
    clock(node).map(|clock| signed(clock.offset_ms))
}

fn date(clock: &ClockStatus) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(clock.system_ms.min(PRINTABLE_MS));
    humantime::format_rfc3339_seconds(time).to_string()
}

/// The nodes that do not follow their system clock, although it agrees with most of those that can host replicas.
fn unconfirmed(nodes: &[Seen]) -> Result<LiteMap<&str, ClockStatus>, FleetError> {
    let hosts = || nodes.iter().filter(|node| node.replica_id.is_some());
    let agree = |a: &ClockStatus, b: &ClockStatus| {
        u128::from(a.system_ms.abs_diff(b.system_ms)) <= STEP_MAX.as_millis()
    };
    let has_majority = |one: &ClockStatus| {
        2 * hosts().filter_map(clock).filter(|it| agree(it, one)).count() > hosts().count()
    };
    let Some(common) = hosts().filter_map(clock).find(has_majority) else {
        let shown =
            |node: &Seen| format!("{}: {}", node.name, clock(node).as_ref().map_or("unknown".into(), date));
        let times = hosts().map(shown).collect::<Vec<_>>().join(", ");
        let cause =
            format!("no majority of the nodes' clocks agrees ({times}): correct them, or start the nodes");
        return Err(FleetError::Refused(ErrorCode::ClockUncertain, cause));
    };
    let clocks = nodes.iter().filter_map(|node| Some((node.name.as_str(), clock(node)?)));
    Ok(clocks.filter(|(_, it)| agree(it, &common) && it.step_ms != 0).collect_lite_map())
}

/// Has nodes act at the same time.
fn act_on(fleet: &mut Fleet, actions: &LiteMap<&str, Action>) -> Result<(), FleetError> {
    let failures = each(&mut fleet.remotes, |remote| {
        let error = remote.act::<()>(actions.get(remote.name.as_str())?.clone(), drop).err()?;
        Some(FleetError::call(remote, error))
    });
    let failures: Vec<FleetError> = failures.into_iter().flatten().collect();
    if failures.is_empty() { Ok(()) } else { Err(FleetError::Several(failures)) }
}

pub(crate) fn confirm(fleet: &mut Fleet, yes: bool) -> Result<(), Failure> {
    let nodes = fleet.survey();
    let stepped = unconfirmed(&nodes)?;
    let Some(first) = stepped.values().next() else {
        println!("nothing to confirm: the cluster follows the time that most of its nodes' clocks show");
        return Ok(());
    };
    let change = format!("by {} to {}", signed(first.step_ms), date(first));
    if !yes {
        terminal::confirm(&format!(
            "Move the cluster's time {change}? What expires by then does not come back."
        ))?;
    }
    let actions = stepped.iter().map(|(name, it)| (*name, Action::ClockConfirm { step_ms: it.step_ms }));
    act_on(fleet, &actions.collect_lite_map())?;
    println!("the cluster's time has moved {change}");
    if first.step_ms < 0 {
        println!("its shards may now be ahead: run `tigerctl clock reset`");
    }
    Ok(())
}

/// The shards that are ahead according to their replicas.
fn shards_ahead(nodes: &[Seen]) -> Result<BTreeSet<ShardId>, FleetError> {
    let mut shards = BTreeSet::new();
    for node in nodes {
        let Some(Presence::Up(view)) = &node.presence else { continue };
        for fact in &view.facts {
            let Fact::TimeAhead { shard, can_reset, .. } = *fact else { continue };
            if !can_reset {
                let cause = format!("shard {} needs release 3: upgrade all nodes, and end any hold", shard.0);
                return Err(FleetError::Refused(ErrorCode::UpgradePending, cause));
            }
            shards.insert(shard);
        }
    }
    Ok(shards)
}

pub(crate) fn reset(fleet: &mut Fleet) -> Result<(), FleetError> {
    if !unconfirmed(&fleet.survey())?.is_empty() {
        let cause =
            "the cluster does not follow its clocks: correct them, or run `tigerctl clock confirm` first";
        return Err(FleetError::Refused(ErrorCode::ClockUncertain, cause.into()));
    }
    let (mut sent, mut found) = (None::<Instant>, BTreeSet::new());
    fleet.poll(TIMEOUT, &mut |fleet| {
        let nodes = fleet.survey();
        let (ahead, leaders) = (shards_ahead(&nodes)?, of_cluster(fleet.directory(), &nodes).leaders);
        found.extend(ahead.iter().copied());
        // It is sent even if no shard is ahead, because the reports may be from before a confirmation.
        if sent.is_none_or(|at| at.elapsed() >= REPEAT) {
            let hosts = nodes.iter().filter(|node| node.replica_id.is_some() && clock(node).is_some());
            act_on(fleet, &hosts.map(|node| (node.name.as_str(), Action::ClockReset)).collect_lite_map())?;
            sent = Some(Instant::now());
        }
        let has_leader = |shard: ShardId| leaders.iter().any(|(of, node)| *of == shard && node.is_some());
        let waiting = found.iter().find(|shard| ahead.contains(*shard) || !has_leader(**shard));
        Ok(waiting.map(|shard| format!("shard {} is still ahead", shard.0)))
    })?;
    found.iter().for_each(|shard| println!("shard {} has been set back", shard.0));
    println!("every shard that has a leader uses the cluster's time");
    Ok(())
}
