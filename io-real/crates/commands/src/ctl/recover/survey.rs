//! Which shards have lost their quorum, and what is left of them.

use std::time::{Duration, Instant};

use tigerchat_core::directory::{ReplicaReport, quorum_answers};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD};
use tigerchat_core::types::ShardId;
use tigerchat_node::control::client::each;
use tigerchat_node::control::protocol::Request;
use tigerchat_node::recovery::order::{Assessed, Order};
use tigerchat_node::recovery::single_shard;

use crate::ctl::fleet::{Fleet, FleetError, Seen};
use crate::ctl::shards::reported;

/// A shard counts as lost only if no quorum answers for this long, which outlasts a restart.
const OBSERVED_FOR: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A data file that can be forked.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) node: String,
    pub(super) file: String,
    pub(super) survivor: Survivor,
}

pub(in crate::ctl) fn title(shard: ShardId) -> String {
    if shard == DIRECTORY { "the directory".into() } else { format!("shard {}", shard.0) }
}

/// The reports of a shard's current replicas.
pub(super) fn reports<'a>(fleet: &Fleet, nodes: &'a [Seen], shard: ShardId) -> Vec<&'a ReplicaReport> {
    let entry = fleet.directory().shards.get(&shard);
    let all = nodes.iter().flat_map(|node| &node.report).flat_map(|report| &report.replicas);
    all.filter(|it| it.shard == shard && entry.is_none_or(|entry| entry.replica(it.id).is_some())).collect()
}

pub(super) fn can_elect(fleet: &Fleet, nodes: &[Seen], shard: ShardId) -> bool {
    let directory = fleet.directory();
    match directory.shards.get(&shard) {
        Some(entry) => directory.can_elect(&reported(directory, nodes), entry),
        None => quorum_answers(reports(fleet, nodes, shard).into_iter()),
    }
}

/// The shards to recover, with the directory first. Other shards cannot be recovered without it.
pub(super) fn lost_shards(
    fleet: &mut Fleet,
    wanted: &[u32],
) -> Result<(Vec<ShardId>, Vec<Seen>), FleetError> {
    let mut lost: Vec<ShardId> = fleet.directory().shards.keys().copied().collect();
    lost.extend(lost.is_empty().then_some(FIRST_SHARD));
    let absent = |lost: &[ShardId]| wanted.iter().copied().map(ShardId).find(|shard| !lost.contains(shard));
    if let Some(ShardId(shard)) = absent(&lost) {
        return Err(FleetError::Refused(ErrorCode::PlacementInvalid, format!("there is no shard {shard}")));
    }
    lost.retain(|shard| wanted.is_empty() || *shard == DIRECTORY || wanted.contains(&shard.0));
    let (began, mut is_final) = (Instant::now(), false);
    let all = lost.clone();
    loop {
        // Silent nodes delay a survey, but the others answer at its start.
        let (asked_after, nodes) = (began.elapsed(), fleet.survey());
        if nodes.iter().all(|node| node.replica_id.is_none() || node.status.is_none()) {
            let cause =
                "no node with replicas answers: start the nodes that are left, also those without data";
            return Err(FleetError::Refused(ErrorCode::PeerUnreachable, cause.into()));
        }
        // A primary keeps its claim for a moment after its peers have failed, so the first look is not final.
        if !is_final {
            lost.clone_from(&all);
        }
        is_final = asked_after >= OBSERVED_FOR / 2;
        lost.retain(|shard| !can_elect(fleet, &nodes, *shard));
        let serving = absent(&lost).map(title).or_else(|| lost.is_empty().then(|| "every shard".into()));
        if let Some(serving) = serving.filter(|_| is_final) {
            let cause =
                format!("a quorum of {serving} answers, so nothing was changed: see `tigerctl status`");
            return Err(FleetError::Refused(ErrorCode::QuorumAnswers, cause));
        }
        if asked_after >= OBSERVED_FOR {
            return Ok((lost, nodes));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// The shard's files on the nodes that answer, and a line for each file that cannot be used.
pub(super) fn sources(
    fleet: &mut Fleet,
    nodes: &[Seen],
    shard: ShardId,
) -> Result<(Vec<Source>, Vec<String>), FleetError> {
    let (mut sources, mut unusable) = (Vec::new(), Vec::new());
    let running = reports(fleet, nodes, shard);
    // Edges are asked too: one of an older release would not follow the recovery, and refuses the request.
    for remote in &mut fleet.remotes {
        if !nodes.iter().any(|node| node.name == remote.name && node.status.is_some()) {
            continue;
        }
        let files = remote.ask::<Vec<Assessed>>(&Request::Survivors { shard: shard.0 });
        let files = files.map_err(|error| FleetError::call(remote, error))?;
        for file in files.into_iter().filter(|it| !it.is_uploaded) {
            match file.survivor() {
                Err(cause) => {
                    unusable.push(format!("{} on node {} cannot be used: {cause}", file.file, remote.name));
                }
                Ok(mut survivor) => {
                    // A running replica knows of more commits than its file shows.
                    let report = running
                        .iter()
                        .find(|it| it.id == survivor.replica && !file.file.ends_with("abandoned"));
                    survivor.committed =
                        survivor.committed.max(report.map_or(0, |it| it.commit.min(survivor.head)));
                    sources.push(Source { node: remote.name.clone(), file: file.file, survivor });
                }
            }
        }
    }
    Ok((sources, unusable))
}

pub(super) fn earlier_forks(fleet: &mut Fleet, shard: ShardId) -> Vec<ForkPlan> {
    if fleet.directory().exists() {
        return fleet.directory().forks_of(shard);
    }
    let lists = each(&mut fleet.remotes, |remote| remote.ask::<Vec<Order>>(&Request::Recoveries).ok());
    single_shard::plans(&lists.into_iter().flatten().max_by_key(Vec::len).unwrap_or_default())
}
