//! `tigerctl recover`: new groups for the shards that have lost their quorum.
//!
//! Invariant: nothing changes before the operator has seen what may be lost. Each step is derived from the cluster's
//! state, so the command can be repeated.

pub(super) mod orders;
mod survey;

use std::time::{Duration, SystemTime};

use tigerchat_core::directory::NodeState;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::lineage::Survivor;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;
use tigerchat_node::backup::archive::Archive;
use tigerchat_node::backup::restore::Backup;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::stdout::printable;

use self::survey::{Source, title};
use super::fleet::{Fleet, FleetError, Seen};
use super::terminal::{self, Progress};
use crate::backup::{store, upload};
use crate::cli::recover::Recover;

/// Where a shard's state comes from.
enum Origin {
    /// The newest copy of the directory's log.
    Log,
    File(Source),
    Backup(Backup),
}

pub(crate) fn run(fleet: &mut Fleet, args: &Recover, yes: bool) -> Result<(), Failure> {
    fleet.assume(fleet.config.read_directory());
    let local = args.from.as_deref().map(store::fetch).transpose()?;
    let archive = local
        .as_ref()
        .map(|local| Archive::of_cluster(&local.path, &fleet.config, &args.keys))
        .transpose()?;
    archive.iter().filter_map(Archive::directory).for_each(|log| fleet.assume(log.clone()));
    let (lost, nodes) = survey::lost_shards(fleet, &args.shard)?;
    let (mut steps, mut hopeless) = (Vec::new(), Vec::new());
    for shard in lost {
        match choose(fleet, &nodes, shard, archive.as_ref())? {
            Some(origin) => steps.push((shard, origin)),
            None => hopeless.push(title(shard)),
        }
    }
    if !steps.is_empty() {
        warn_of_loss(&nodes, steps.iter().any(|(shard, _)| *shard != DIRECTORY));
    }
    if !steps.is_empty() && !args.dry_run {
        if !yes {
            terminal::confirm("Accept that loss, and give up the old replicas permanently?")?;
        }
        carry_out(fleet, &nodes, steps, *args.timeout)?;
    }
    if hopeless.is_empty() {
        return Ok(());
    }
    let cause = format!(
        "no usable copy of {} was found: start a node that has one, or give --from with a backup",
        joined(&hopeless, ", ")
    );
    Err(FleetError::Refused(ErrorCode::RecoveryImpossible, cause).into())
}

/// Finds the best copy of a shard, and prints what it has.
fn choose(
    fleet: &mut Fleet,
    nodes: &[Seen],
    shard: ShardId,
    archive: Option<&Archive>,
) -> Result<Option<Origin>, Failure> {
    let (sources, unusable) = survey::sources(fleet, nodes, shard)?;
    let name = title(shard);
    unusable.iter().for_each(|line| println!("{name}: {}", printable(line)));
    if shard == DIRECTORY {
        let version = fleet.directory().version;
        println!(
            "{name}: continues from version {version}. Later changes of nodes, tenants and keys are lost"
        );
        return Ok(Some(Origin::Log));
    }
    let earlier = survey::earlier_forks(fleet, shard);
    let best = sources.into_iter().filter(|it| !it.is_uploaded).max_by_key(|it| it.survivor.rank(&earlier));
    if let Some(archive) = archive.filter(|archive| archive.has(shard)) {
        let (backup, mut saved) = (archive.shard(shard)?, Survivor::default());
        let tip = backup.verify()?;
        (saved.highest, saved.view, saved.head) = (backup.superblock().members.highest, tip.view, tip.head);
        if best.as_ref().is_none_or(|best| best.survivor.rank(&earlier) < saved.rank(&earlier)) {
            describe(fleet, shard, "the backup", tip.head, tip.time);
            return Ok(Some(Origin::Backup(backup)));
        }
    }
    let Some(source) = best else { return Ok(None) };
    describe(fleet, shard, &format!("node {}", source.node), source.survivor.head, source.survivor.time);
    Ok(Some(Origin::File(source)))
}

pub(super) fn describe(fleet: &Fleet, shard: ShardId, from: &str, head: u64, time: u64) {
    let time = humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_nanos(time));
    let tenants: Vec<&str> = fleet.directory().tenants_on(shard).map(|tenant| tenant.name.as_str()).collect();
    let tenants =
        if tenants.is_empty() { String::new() } else { format!(" (tenants: {})", tenants.join(", ")) };
    let line =
        format!("{}{tenants}: continues from {from}, whose log ends at op {head} of {time}", title(shard));
    println!("{}", printable(&line));
}

fn warn_of_loss(nodes: &[Seen], has_rooms: bool) {
    if has_rooms {
        println!(
            "Anything acknowledged after that is lost: messages, and also erasures, bans and revocations."
        );
    }
    let silent = nodes.iter().filter(|node| node.replica_id.is_some() && node.status.is_none());
    let silent: Vec<&str> = silent.map(|node| node.name.as_str()).collect();
    if !silent.is_empty() {
        println!(
            "No answer from {}. If they can return with their data, start them instead, which loses nothing. If they still \
             run out of reach, or are only paused, stop them first: what they acknowledge is lost too.",
            silent.join(", ")
        );
    }
}

/// The nodes that answer and can be given a replica.
fn hosts<'a>(fleet: &Fleet, nodes: &'a [Seen]) -> Result<Vec<&'a str>, FleetError> {
    let directory = fleet.directory();
    let is_listed = |name: &&str| {
        !directory.exists() || directory.node_named(name).is_some_and(|it| it.state == NodeState::Active)
    };
    let up = nodes.iter().filter(|node| node.replica_id.is_some() && node.status.is_some());
    let hosts: Vec<&str> = up.map(|node| node.name.as_str()).filter(is_listed).collect();
    let cause =
        "none of the directory's nodes answers: start one, even without its data, or use `tigerchat restore`";
    Some(hosts)
        .filter(|it| !it.is_empty())
        .ok_or_else(|| FleetError::Refused(ErrorCode::RecoveryImpossible, cause.into()))
}

/// Sends a shard of the backup to a node, which makes a data file of it.
fn upload(fleet: &mut Fleet, nodes: &[Seen], node: &str, backup: &Backup) -> Result<Source, Failure> {
    let (mut progress, config) = (Progress::new(), &backup.superblock().config);
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == node) {
        upload::send(remote, backup, &mut |text| progress.show(text))?;
    }
    let (sources, unusable) = survey::sources(fleet, nodes, config.shard)?;
    let source = sources.into_iter().find(|source| source.is_uploaded && source.node == node);
    let mut source =
        source.ok_or_else(|| FleetError::Refused(ErrorCode::RecoveryImpossible, unusable.join("; ")))?;
    // The file counts its whole log as committed, but the shard may have replaced the entries that were in flight.
    let certain = source.survivor.head.saturating_sub(config.pipeline.into());
    source.survivor.committed = certain.max(backup.superblock().commit).min(source.survivor.head);
    Ok(source)
}

fn carry_out(
    fleet: &mut Fleet,
    nodes: &[Seen],
    steps: Vec<(ShardId, Origin)>,
    timeout: Duration,
) -> Result<(), Failure> {
    let (hosts, mut given) = (hosts(fleet, nodes)?, Vec::new());
    for (shard, origin) in steps {
        given.push(match origin {
            Origin::Log => {
                let order = orders::recover_directory(fleet, hosts[0])?;
                orders::wait(fleet, &order, nodes, timeout)?;
                order
            }
            Origin::Backup(backup) => {
                let source = upload(fleet, nodes, hosts[given.len() % hosts.len()], &backup)?;
                orders::recover_shard(fleet, shard, &source)?
            }
            Origin::File(source) => orders::recover_shard(fleet, shard, &source)?,
        });
    }
    for order in given {
        let (name, down) = (title(ShardId(order.shard)), orders::wait(fleet, &order, nodes, timeout)?);
        if down.is_empty() {
            println!("{name} is recovered");
        } else {
            let (copies, wanted) = (order.nodes.len() - down.len(), order.nodes.len());
            println!(
                "{name} is recovered, with {copies} of {wanted} copies until {} are started or replaced",
                down.join(", ")
            );
        }
    }
    Ok(())
}
