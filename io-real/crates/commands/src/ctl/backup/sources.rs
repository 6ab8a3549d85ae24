//! The choice of the replica that each shard is copied from, and of the next one if that fails.

use std::cmp::Reverse;
use std::sync::Mutex;
use std::time::Duration;

use litemap::LiteMap;
use serde_json::{Value, json};
use tigerchat_core::directory::{Directory, Observed, ShardEntry, SplitStage};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::{self, Collect as _};
use tigerchat_core::shard::lineage::ID_STRIDE;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::ShardId;
use tigerchat_node::control::client::{Remote, each};
use tigerchat_runtime::error::Failure;

use crate::ctl::fleet::{Fleet, FleetError, Seen, primary};
use crate::ctl::shards::reported;
use crate::ctl::terminal::Progress;

/// How long to wait for the leader of a shard that has enough nodes to choose one.
const LEADER_WITHIN: Duration = Duration::from_secs(10);
/// How long it waits for the end of a split.
const SPLIT_WITHIN: Duration = Duration::from_secs(3600);

/// A replica. The order of the fields is that of their weight: the greatest is tried first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    /// It leads, or has caught up with the leader.
    is_current: bool,
    is_preferred: bool,
    /// Leaders are spread over the nodes, and so spread the work.
    leads: bool,
    /// `None` if its node does not report it.
    commit: Option<u64>,
    node: Reverse<String>,
}

#[derive(Default)]
pub(super) struct Outcome {
    /// What the copy returned, with `shard`, `node` and `current`.
    pub(super) taken: LiteMap<ShardId, Value>,
    /// Why each of the other shards could not be copied.
    pub(super) missing: LiteMap<ShardId, String>,
}

impl Outcome {
    pub(super) fn causes(&self) -> String {
        let causes = self.missing.iter().map(|(shard, cause)| format!("shard {} ({cause})", shard.0));
        causes.collect::<Vec<_>>().join(", ")
    }
}

/// Copies a shard from a node, and shows its progress. The shard is `None` in a cluster without a directory.
type CopyShard<'a> =
    dyn Fn(&mut Remote, Option<ShardId>, &dyn Fn(&str)) -> Result<Value, Failure> + Sync + 'a;

/// Copies every shard that it can, from all nodes at once. Fails only if that is none.
pub(super) fn copy_all(
    fleet: &mut Fleet,
    preferred: Option<&str>,
    copy: &CopyShard<'_>,
) -> Result<Outcome, FleetError> {
    crate::ctl::split::await_stable_rooms(fleet, SPLIT_WITHIN)?;
    let splits = fleet.directory().splits().len();
    let (mut pending, mut outcome) = (plan(fleet, preferred), Outcome::default());
    let (progress, has_directory) = (Mutex::new(Progress::new()), fleet.directory().exists());
    let show = |text: &str| progress.lock().expect("nothing panics with the lock").show(text);
    while !pending.is_empty() {
        let round: Vec<_> =
            pending.iter_mut().filter_map(|(shard, sources)| Some((*shard, sources.pop()?))).collect();
        let results = each(&mut fleet.remotes, |remote| {
            let name = remote.name.clone();
            let mut copy = |shard| {
                copy(remote, has_directory.then_some(shard), &show).map_err(|error| error.to_string())
            };
            let ours = round.iter().filter(|(_, source)| source.node.0 == name);
            ours.map(|(shard, source)| (*shard, source, copy(*shard))).collect::<Vec<_>>()
        });
        for (shard, source, result) in results.into_iter().flatten() {
            match result {
                Ok(mut done) => {
                    (done["shard"], done["node"]) = (json!(shard.0), json!(source.node.0));
                    done["current"] = json!(source.is_current);
                    outcome.taken.insert(shard, done);
                    outcome.missing.remove(&shard);
                }
                Err(cause) => {
                    outcome
                        .missing
                        .entry(shard)
                        .and_modify(|all| *all += &format!("; {cause}"))
                        .or_insert(cause);
                }
            }
        }
        pending.retain(|shard, sources| !sources.is_empty() && !outcome.taken.contains_key(shard));
    }
    if outcome.taken.is_empty() {
        let cause = format!("nothing was backed up: {}", outcome.causes());
        return Err(FleetError::Refused(ErrorCode::ControlFailed, cause));
    }
    fleet.survey();
    let directory = fleet.directory();
    if directory.splits().len() > splits
        || directory.open_split().is_some_and(|it| it.stage == SplitStage::Decided)
    {
        let cause = "rooms have moved during the backup, so its parts do not fit together: repeat it";
        return Err(FleetError::Refused(ErrorCode::SplitInProgress, cause.into()));
    }
    for shard in fleet.directory().data_shards().filter(|shard| !outcome.taken.contains_key(&shard.id)) {
        outcome.missing.entry(shard.id).or_insert_with(|| "it was added during the backup".into());
    }
    Ok(outcome)
}

/// The replicas of each shard, the best last.
fn plan(fleet: &mut Fleet, preferred: Option<&str>) -> LiteMap<ShardId, Vec<Source>> {
    let mut progress = Progress::new();
    loop {
        let (nodes, directory) = (fleet.survey(), fleet.directory());
        let observed = reported(directory, &nodes);
        let mut plan = directory
            .data_shards()
            .map(|shard| (shard.id, of_shard(directory, &observed, shard, preferred)))
            .collect_lite_map();
        if !directory.exists() {
            plan.insert(FIRST_SHARD, of_sole_shard(&nodes, preferred));
        }
        let is_electing = |sources: &[Source]| {
            // An empty replica can vote only in a shard that has yet to begin.
            let least = u64::from(sources.iter().any(|it| it.commit > Some(0)));
            let answering = sources.iter().filter(|it| it.commit >= Some(least)).count();
            answering > (sources.len() / 2).max(1) && !sources.iter().any(|it| it.leads)
        };
        match plan.iter().find(|(_, sources)| is_electing(sources)) {
            Some((shard, _)) if progress.elapsed() < LEADER_WITHIN => {
                progress.show(&format!("shard {} has no leader", shard.0));
                std::thread::sleep(LEADER_WITHIN / 100);
            }
            _ => {
                plan.iter_mut().for_each(|(_, sources)| order::sort(sources));
                return plan;
            }
        }
    }
}

fn of_shard(
    directory: &Directory,
    observed: &Observed,
    shard: &ShardEntry,
    preferred: Option<&str>,
) -> Vec<Source> {
    let leader = observed.leader(shard).map(|(_, leader)| leader);
    let sources = shard.replicas.iter().map(|placed| {
        let (node, leads) =
            (&directory.nodes[&placed.node].name, leader.is_some_and(|it| it.id == placed.id));
        let is_current = leads || leader.is_some_and(|it| it.caught_up.contains(&placed.id));
        let commit = observed.replica(shard.id, placed).map(|report| report.commit);
        let is_preferred = is_current && preferred == Some(node);
        Source { is_current, is_preferred, leads, commit, node: Reverse(node.clone()) }
    });
    sources.collect()
}

/// Without a directory, a node that is named is the only source.
fn of_sole_shard(nodes: &[Seen], named: Option<&str>) -> Vec<Source> {
    let leader = primary(nodes).map(|(node, _)| &node.name);
    let nodes = nodes.iter().filter(|node| named.map_or(node.replica_id.is_some(), |name| name == node.name));
    let sources = nodes.map(|node| Source {
        is_current: leader.is_some() && is_current(node),
        is_preferred: false,
        leads: leader == Some(&node.name),
        commit: node.replica().map(|replica| replica.commit),
        node: Reverse(node.name.clone()),
    });
    sources.collect()
}

/// Whether the replica of a node without a directory has caught up, and is not from before a recovery that we know.
fn is_current(node: &Seen) -> bool {
    let recoveries = node.replica_id.unwrap_or(0) / ID_STRIDE;
    node.replica().is_some_and(|replica| replica.is_caught_up() && replica.id / ID_STRIDE >= recoveries)
}
