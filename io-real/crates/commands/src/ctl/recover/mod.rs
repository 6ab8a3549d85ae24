//! `tigerctl recover`: new groups for the shards that have lost their quorum.
//!
//! Invariant: no group changes before the whole plan is known to be possible, the operator has seen what may be lost,
//! and every source is on its node. The plan is derived from the cluster's state, so the command can be repeated.

mod choice;
pub(super) mod orders;
mod survey;

use std::time::{Duration, SystemTime};

use tigerchat_core::directory::RecoveryPlanner;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;
use tigerchat_node::backup::archive::Archive;
use tigerchat_runtime::error::{Failure, joined};
use tigerchat_runtime::stdout::printable;

use self::choice::{Candidate, Location, Search};
use self::orders::{Orders, impossible};
pub(super) use self::survey::title;
use super::backup::fetch_survivor;
use super::fleet::{Fleet, Seen};
use super::terminal::{self, Progress};
use crate::backup::{store, upload};
use crate::cli::recover::Recover;
use crate::scratch::temporary_folder;

/// The recovery of a shard that holds rooms.
struct Step {
    shard: ShardId,
    /// `None` if it restarts empty.
    source: Option<Candidate>,
}

pub(crate) fn run(fleet: &mut Fleet, args: &Recover, yes: bool) -> Result<(), Failure> {
    fleet.assume(fleet.config.read_directory());
    let local = args
        .from
        .as_deref()
        .map(|from| store::fetch(from, store::Wanted::Of(fleet.config.cluster)))
        .transpose()?;
    let archive = local
        .as_ref()
        .map(|local| Archive::of_cluster(&local.path, &fleet.config, &args.keys))
        .transpose()?;
    archive.iter().filter_map(Archive::directory).for_each(|log| fleet.assume(log.clone()));

    let (lost, nodes) = survey::lost_shards(fleet, &args.shard)?;
    if let Some(shard) = args.empty.iter().find(|it| !lost.contains(&ShardId(**it))) {
        let cause = format!("--empty names shard {shard}, which is not among the shards to recover");
        return Err(impossible(cause).into());
    }

    let planner = orders::planner(fleet, &nodes, &lost)?;
    check_reclaim(planner.as_ref().and_then(RecoveryPlanner::reclaimed_region), args.reclaim.as_deref())?;
    let search = Search { nodes: &nodes, archive: archive.as_ref(), planner: planner.as_ref() };
    if lost.contains(&DIRECTORY) {
        describe_directory(fleet, &search)?;
    }
    let steps = choose(fleet, &search, &lost, &args.empty)?;
    check_other_sides(fleet, &nodes, &steps)?;
    let orders = Orders::plan(fleet, &nodes, planner, &steps)?;

    warn_of_loss(&nodes, steps.iter().any(|step| step.source.is_some()));
    if args.dry_run {
        return Ok(());
    }
    if !yes {
        terminal::confirm("Accept that loss, and give up the old replicas permanently?")?;
    }

    for (step, order) in steps.into_iter().zip(&orders.shards) {
        deliver(fleet, step, &order.nodes[0])?;
    }
    carry_out(fleet, &nodes, &orders, *args.timeout)
}

/// The promoted region may only be out of reach, so giving it up takes an explicit order.
fn check_reclaim(needed: Option<&str>, ordered: Option<&str>) -> Result<(), Failure> {
    let cause = match needed {
        _ if needed == ordered => return Ok(()),
        Some(region) => format!(
            "only {region} answers, which a promotion has given up: start a node of the other region, even without its \
             data, or give that region up with --reclaim {region}"
        ),
        None => "--reclaim applies only while no node of a promoted region answers: leave it out".into(),
    };
    Err(impossible(cause).into())
}

/// A file from before a split gives up the other side's rooms when it is forked. It may be their only copy, unless that side
/// has a quorum or is recovered too.
fn check_other_sides(fleet: &Fleet, nodes: &[Seen], steps: &[Step]) -> Result<(), Failure> {
    let directory = fleet.directory();
    let is_left_out = |shard: &ShardId| {
        steps.iter().all(|step| step.shard != *shard) && !survey::can_elect(fleet, nodes, *shard)
    };

    for other in directory.data_shards().map(|it| it.id).filter(is_left_out) {
        for split in directory.ancestry(other) {
            let step = steps.iter().find(|step| step.shard == split.from);
            let Some(source) = step.and_then(|step| step.source.as_ref()) else { continue };

            if matches!(source.location, Location::InPlace { .. })
                && directory.predates(&source.survivor, &split)
            {
                let cause = format!(
                    "the file of {} is from before a split, and may be the only copy of shard {1} too: start that shard's \
                     nodes, or add --shard {1}",
                    title(split.from),
                    other.0
                );
                return Err(impossible(cause).into());
            }
        }
    }
    Ok(())
}

fn describe_directory(fleet: &mut Fleet, search: &Search<'_>) -> Result<(), Failure> {
    // It needs no file, but a node that could not follow a recovery refuses the question.
    survey::sources(fleet, search.nodes, DIRECTORY)?;

    let version = fleet.directory().version;
    println!(
        "the directory: continues from version {version}. Later changes of nodes, tenants and keys are lost"
    );
    if let Some(region) = search.planner.and_then(RecoveryPlanner::reclaimed_region) {
        let other = fleet.directory().active_region().unwrap_or_default();
        let line =
            format!("{region} becomes the active region again, and {other} is given up until it rejoins");
        println!("{}", printable(&line));
    }
    Ok(())
}

/// Finds the best copy of each shard, and prints what it has.
fn choose(
    fleet: &mut Fleet,
    search: &Search<'_>,
    lost: &[ShardId],
    empty: &[u32],
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    let mut without_copy = Vec::new();
    for &shard in lost.iter().filter(|shard| **shard != DIRECTORY) {
        let source = search.best(fleet, shard)?;
        match (&source, empty.contains(&shard.0)) {
            (Some(it), false) => describe(fleet, shard, &it.name(shard), it.survivor.head, it.survivor.time),
            (Some(it), true) => {
                let cause = format!(
                    "{} has a copy of {}: leave out --empty {}",
                    it.name(shard),
                    title(shard),
                    shard.0
                );
                return Err(impossible(cause).into());
            }
            (None, true) => describe_empty(fleet, shard),
            (None, false) => without_copy.push(shard.0),
        }
        steps.push(Step { shard, source });
    }

    if without_copy.is_empty() {
        return Ok(steps);
    }
    let cause = format!(
        "no usable copy of shard {} was found, so nothing was changed: start a node that has one, give --from with a \
         backup, name the other shards with --shard, or give the data up with --empty {}",
        joined(&without_copy, ", shard "),
        joined(&without_copy, " --empty ")
    );
    Err(impossible(cause).into())
}

fn describe_empty(fleet: &Fleet, shard: ShardId) {
    println!(
        "{}: restarts empty. All its rooms are lost, and their names are free again",
        heading(fleet, shard)
    );

    let directory = fleet.directory();
    if !directory.exists() || directory.tenants_on(shard).any(|tenant| tenant.shards[0] == shard) {
        println!(
            "{}: its profiles, blocks and revocations are lost too, so revoked tokens are valid again",
            title(shard)
        );
    }
}

/// A shard with its tenants.
fn heading(fleet: &Fleet, shard: ShardId) -> String {
    let tenants: Vec<&str> = fleet.directory().tenants_on(shard).map(|tenant| tenant.name.as_str()).collect();
    if tenants.is_empty() {
        return title(shard);
    }
    printable(&format!("{} (tenants: {})", title(shard), tenants.join(", ")))
}

pub(super) fn describe(fleet: &Fleet, shard: ShardId, from: &str, head: u64, time: u64) {
    let time = humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + Duration::from_nanos(time));
    println!(
        "{}: continues from {}, whose log ends at op {head} of {time}",
        heading(fleet, shard),
        printable(from)
    );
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

/// Sends a shard's source to the first node of its new group, which makes a data file of it.
fn deliver(fleet: &mut Fleet, step: Step, host: &str) -> Result<(), Failure> {
    let Some(Candidate { location, of, survivor }) = step.source else { return Ok(()) };
    let folder;
    let mut backup = match location {
        Location::InPlace { .. } => return Ok(()),
        Location::Backup(backup) => *backup,
        Location::Remote { node, file } => {
            folder = temporary_folder(fleet.config.values.folder())?;
            let backup = fetch_survivor(fleet, &node, of, &file, folder.path())?;
            let tip = backup.verify()?;
            if (tip.view, tip.head) != (survivor.view, survivor.head) {
                let cause = format!(
                    "{file} on node {node} is still being written, so nothing was changed: repeat the command"
                );
                return Err(impossible(cause).into());
            }
            backup
        }
    };

    backup.set_shard(step.shard);
    let mut progress = Progress::new();
    for remote in fleet.remotes.iter_mut().filter(|remote| remote.name == host) {
        upload::send(remote, &backup, &mut |text| progress.show(text))?;
    }
    Ok(())
}

fn carry_out(fleet: &mut Fleet, nodes: &[Seen], orders: &Orders, timeout: Duration) -> Result<(), Failure> {
    orders.give(fleet, nodes, timeout)?;
    for order in orders.directory.iter().chain(&orders.shards) {
        let name = title(ShardId(order.shard));
        let down = orders::wait(fleet, order, nodes, timeout)?;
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
