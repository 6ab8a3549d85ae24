//! `tigerctl region rejoin`.
//!
//! Invariant: the old region's files change only after their lost entries are durable in the operator's file, and every
//! remedy has been decided. So a command that fails can be repeated.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use serde_json::Value;
use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::rooms::KIND_MEMBER;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::Assessed;
use tigerchat_runtime::clock::system_time;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, cannot};
use tigerchat_runtime::stdout::printable;

use super::{invalid, not_ready};
use crate::cli::region::Rejoin;
use crate::ctl::fleet::{Fleet, FleetError};
use crate::ctl::shards::reported;
use crate::{admin, cli};

/// The old file with the most of a shard's log.
#[derive(Clone, Copy)]
struct Source {
    shard: ShardId,
    fork: u64,
    /// Its node among the remotes.
    remote: usize,
    replica: u16,
}

pub(super) fn run(fleet: &mut Fleet, cluster: &cli::Shard, args: &Rejoin) -> Result<(), Failure> {
    let name = &args.region.name;
    super::require_standby(fleet, Some(name))?;
    if super::active(fleet) == name {
        return Err(invalid(format!("{name} is the active region")).into());
    }
    if fleet.directory().standby().is_some_and(|it| it.lost.is_some()) {
        let up = await_stop(fleet, args)?;
        if !args.partial {
            await_leaders(fleet, args)?;
        }
        let directory = fleet.directory().clone();
        let shards = old_shards(fleet, &up)?;
        let sources = shards.into_iter().map(|shard| source(fleet, &directory, &up, (shard, args.partial)));
        let sources: Vec<Source> = sources.filter_map(Result::transpose).collect::<Result<_, _>>()?;
        let path = &args
            .out
            .clone()
            .unwrap_or_else(|| format!("lost-{name}-{}.jsonl", system_time().as_secs()).into());
        let mut file =
            BufWriter::new(disk::private_file().create_new(true).open(path).map_err(cannot("create", path))?);
        for source in &sources {
            let remedies = export(fleet, source, (&mut file, path))?;
            if directory.shards.contains_key(&source.shard) {
                admin::remedies::apply(cluster, (source.shard, source.fork), &remedies)?;
            }
        }
        println!("the lost entries are in {}, which erasures do not reach", path.display());
        fleet.change(&Action::RegionRejoin { region: name.clone() })?;
    }
    super::settle(fleet, &args.region)?;
    println!("{name} is the standby of {}, and has every shard", super::active(fleet));
    Ok(())
}

/// Waits until most of the region's nodes are up, and those have stopped their replicas. Returns their names.
fn await_stop(fleet: &mut Fleet, args: &Rejoin) -> Result<Vec<String>, FleetError> {
    let (version, mut up) = (fleet.directory().version, Vec::new());
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let mut nodes = fleet.survey();
        nodes.retain(|node| node.replica_id.is_some_and(|id| fleet.directory().is_lost(NodeId(id))));
        up = nodes.iter().filter(|node| node.report.is_some()).map(|node| node.name.clone()).collect();
        let running = nodes.iter().find(|node| {
            node.report.as_ref().is_some_and(|it| it.version < version || !it.replicas.is_empty())
        });
        Ok(match running {
            Some(node) => Some(format!(
                "node {} has not learned of the promotion: it must reach the active region",
                node.name
            )),
            None => (2 * up.len() <= nodes.len()).then(|| {
                format!(
                    "{} of the {} nodes of {} answer: start them",
                    up.len(),
                    nodes.len(),
                    args.region.name
                )
            }),
        })
    })?;
    Ok(up)
}

/// Waits until each shard whose old files are to be cut back has a leader. Otherwise those files may be its only copy.
fn await_leaders(fleet: &mut Fleet, args: &Rejoin) -> Result<(), FleetError> {
    fleet.poll(*args.region.wait.timeout, &mut |fleet| {
        let nodes = fleet.survey();
        let directory = fleet.directory();
        let observed = reported(directory, &nodes);

        let mut cut = directory.data_shards().filter(|it| directory.mirror_terms(it.id).cuts_on_rejoin());
        Ok(cut.find(|it| observed.leader(it).is_none()).map(|shard| {
            format!(
                "shard {} has no leader, so its old files may be the only copy: start its nodes or recover it, or else \
                 copy those files and give --partial",
                shard.id.0
            )
        }))
    })?;
    Ok(())
}

/// The directory's shards, and then those that only the old region knows.
fn old_shards(fleet: &mut Fleet, up: &[String]) -> Result<Vec<ShardId>, FleetError> {
    let mut shards = Vec::from_iter(fleet.directory().data_shards().map(|it| it.id));
    for remote in fleet.remotes.iter_mut().filter(|it| up.contains(&it.name)) {
        let stored: Vec<u32> =
            remote.ask(&Request::StoredShards).map_err(|error| FleetError::call(remote, error))?;
        for shard in stored.into_iter().map(ShardId) {
            shards.extend((shard != DIRECTORY && !shards.contains(&shard)).then_some(shard));
        }
    }
    Ok(shards)
}

fn source(
    fleet: &mut Fleet,
    directory: &Directory,
    up: &[String],
    (shard, is_partial): (ShardId, bool),
) -> Result<Option<Source>, FleetError> {
    let (Some((fork, _)), mut found) = (directory.promoted_at(shard), Vec::new()) else { return Ok(None) };
    for (at, remote) in fleet.remotes.iter_mut().enumerate().filter(|(_, it)| up.contains(&it.name)) {
        let files: Vec<Assessed> = remote
            .ask(&Request::Survivors { shard: shard.0 })
            .map_err(|error| FleetError::call(remote, error))?;
        let current = files.iter().filter(|it| !it.is_uploaded && !it.file.ends_with("abandoned"));
        for it in current.clone().filter(|_| !directory.shards.contains_key(&shard)) {
            println!(
                "shard {} was added during the cut, and is lost: afterwards, delete {} on node {}",
                shard.0, it.file, remote.name
            );
        }
        found.extend(current.filter_map(|it| Some((it.survivor().ok()?, at))));
    }
    let (all, forks) = (directory.mirrors_of(shard).len(), directory.forks_of(shard));
    if 2 * found.len() <= all && directory.shards.contains_key(&shard) && !is_partial {
        let cause = format!(
            "{} of the {all} old files of shard {} can be read, so lost erasures and bans could be missed",
            found.len(),
            shard.0
        );
        return Err(not_ready(format!("{cause}: start the other nodes, or give --partial")));
    }
    Ok(found.into_iter().max_by_key(|(it, _)| it.rank(&forks)).map(|(it, remote)| Source {
        shard,
        fork,
        remote,
        replica: it.replica.0,
    }))
}

/// Returns the lines that are remedies.
fn export(
    fleet: &mut Fleet,
    source: &Source,
    (file, path): (&mut BufWriter<File>, &Path),
) -> Result<Vec<Value>, Failure> {
    let (Source { shard, fork, remote, replica }, mut written) = (*source, Ok(()));
    let (remote, mut entries, mut remedies) = (&mut fleet.remotes[remote], 0, Vec::new());
    let mut roles = Vec::new();
    let last = remote.act_on(Some(shard), Action::RegionExport { replica }, |mut line| {
        if line.is_object() && written.is_ok() {
            line["shard"] = shard.0.into();
            written = writeln!(file, "{line}");
            roles.extend(possible_demotion(&line));
            if line.get("reapply").is_some() { remedies.push(line) } else { entries += 1_u64 }
        }
    });
    let last: u64 = last.map_err(|error| FleetError::call(remote, error))?;
    let synced = written.and_then(|()| file.flush()).and_then(|()| file.get_ref().sync_all());
    synced.and_then(|()| disk::flush_folder_of(path)).map_err(cannot("write", path))?;
    let noun = if entries == 1 { "entry" } else { "entries" };
    println!("shard {} lost {entries} {noun} in {} ops after op {fork}", shard.0, last.saturating_sub(fork));
    for role in roles {
        println!("  {}: not repeated, so set it again if it was a demotion", printable(&role));
    }
    Ok(remedies)
}

/// Describes an entry that gives another user a role. The role before it is unknown, so repeating it could grant rights.
fn possible_demotion(line: &Value) -> Option<String> {
    let body: Value =
        serde_json::from_str(line["body"].as_str().filter(|_| line["kind"] == KIND_MEMBER)?).ok()?;
    let (user, role, room) = (body["user"].as_str()?, body["role"].as_str()?, line["room"].as_str()?);
    (line["author"] != user && ["reader", "member", "moderator"].contains(&role))
        .then(|| format!("role {role} of {user} in room {room} of tenant {}", line["tenant"]))
}
