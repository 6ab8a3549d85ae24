//! The `cluster-moves` checker (I61): a move never leaves a shard with fewer voters, a data file is deleted only after its
//! member was removed, and at the end all replicas of a shard have the same rooms. A removal leaves enough nodes, and a
//! repair waits for `replace_after`.

use std::collections::BTreeMap;

use io_sim::cluster::record::{Record, Snapshot};
use tigerchat_core::directory::NodeState;
use tigerchat_core::types::{ReplicaId, ShardId};

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Moves {
    shards: BTreeMap<ShardId, Group>,
}

#[derive(Debug)]
struct Group {
    /// The number of voters that it began with.
    size: usize,
    members: Vec<ReplicaId>,
}

fn check_agreement(end: &Snapshot) -> Result<(), String> {
    let mut first = BTreeMap::new();
    end.nodes.values().flat_map(|node| &node.replicas).try_for_each(|replica| {
        let other = *first.entry(replica.shard).or_insert(replica);
        require(replica.chains == other.chains, || {
            format!(
                "replicas {} and {} of shard {} end with different rooms",
                other.id.0, replica.id.0, replica.shard.0
            )
        })
    })
}

impl Checker for Moves {
    fn name(&self) -> &'static str {
        "cluster-moves"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Members { shard, voters, standbys } => {
                let size = self.shards.get(shard).map_or(voters.len(), |group| group.size);
                self.shards.insert(*shard, Group { size, members: [&voters[..], standbys].concat() });
                require(voters.len() >= size, || {
                    format!("shard {} is down to {} of {size} voters", shard.0, voters.len())
                })
            }
            Record::Deleted { node, shard, replica } if run.directory.shards.contains_key(shard) => {
                require(self.shards.get(shard).is_some_and(|group| !group.members.contains(replica)), || {
                    format!(
                        "node {} deleted replica {} of shard {}, which is still a member",
                        node.0, replica.0, shard.0
                    )
                })
            }
            Record::Directory(directory) => {
                let count = |state| directory.nodes.values().filter(|node| node.state == state).count();
                let (active, needed) =
                    (count(NodeState::Active), self.shards.values().map(|group| group.size).max());
                require(count(NodeState::Retiring) == 0 || Some(active) >= needed, || {
                    format!("a removal leaves {active} nodes")
                })
            }
            Record::Step { text, .. } => {
                let waited =
                    text.strip_suffix(" s").and_then(|text| text.rsplit_once(" for ")?.1.parse::<u64>().ok());
                // The step rounds down, and its coordinator may have slightly older settings.
                let least = run.directory.settings.replace_after.as_secs().saturating_sub(1);
                require(
                    !text.starts_with("move the replica") || waited.is_none_or(|waited| waited >= least),
                    || format!("a replica is replaced too early: {text}"),
                )
            }
            Record::End(end) => check_agreement(end),
            _ => Ok(()),
        }
    }
}
