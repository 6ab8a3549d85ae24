//! The `cluster-moves` checker (I61): no node has two votes in a shard, and a move leaves a shard with fewer voters only to
//! replace one on its own node. A data file is deleted only after its member was removed, and once its shard has a leader.
//! At the end all replicas of a shard have the same rooms. A removal leaves enough nodes, and a repair waits for
//! `replace_after`.

use std::collections::BTreeMap;

use io_sim::cluster::record::{Record, Snapshot};
use tigerchat_core::directory::{Directory, NodeId, NodeState};
use tigerchat_core::types::{ReplicaId, ShardId};

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Moves {
    shards: BTreeMap<ShardId, Group>,
    hosts: BTreeMap<(ShardId, ReplicaId), Host>,
}

#[derive(Debug)]
struct Group {
    /// The number of voters that it began with.
    size: usize,
    voters: Vec<ReplicaId>,
    members: Vec<ReplicaId>,
}

#[derive(Debug)]
struct Host {
    node: NodeId,
    /// The replica was placed in a directory that could take a move back.
    can_cancel: bool,
}

impl Moves {
    fn note_hosts(&mut self, directory: &Directory) {
        for shard in directory.shards.values() {
            for placed in &shard.replicas {
                let host = Host { node: placed.node, can_cancel: directory.is_extended() };
                // A recovery of the directory may lose a move, whose id is then given out again.
                self.hosts.entry((shard.id, placed.id)).or_insert(host).node = placed.node;
            }
        }
    }

    fn check_members(
        &mut self,
        shard: ShardId,
        voters: &[ReplicaId],
        standbys: &[ReplicaId],
    ) -> Result<(), String> {
        let size = self.shards.get(&shard).map_or(voters.len(), |group| group.size);
        let group = Group { size, voters: voters.to_vec(), members: [voters, standbys].concat() };
        let Some(before) = self.shards.insert(shard, group) else { return Ok(()) };

        let host = |id: &ReplicaId| self.hosts.get(&(shard, *id));
        let replaces = |new: &ReplicaId, old: &ReplicaId| {
            old < new && host(new).zip(host(old)).is_some_and(|(new, old)| new.node == old.node)
        };

        for new in voters.iter().filter(|id| host(id).is_some_and(|it| it.can_cancel)) {
            require(!voters.iter().any(|old| replaces(new, old)), || {
                format!("replica {} gives its node a second vote in shard {}", new.0, shard.0)
            })?;
        }

        let mut removed = before.voters.iter().filter(|id| !voters.contains(id));
        let is_replaced_in_place = removed.all(|old| standbys.iter().any(|new| replaces(new, old)));
        require(voters.len() >= size || is_replaced_in_place, || {
            format!("shard {} is down to {} of {size} voters", shard.0, voters.len())
        })
    }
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

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match record {
            Record::Members { shard, voters, standbys } => self.check_members(*shard, voters, standbys),
            Record::Branched(branch) => {
                // The new group begins with one voter, and has removed none.
                if let Some(group) = self.shards.get_mut(&branch.fork.shard) {
                    group.voters.clear();
                    group.members.clear();
                }
                Ok(())
            }
            Record::Deleted { node, shard, replica } if run.directory.shards.contains_key(shard) => {
                require(self.shards.get(shard).is_some_and(|group| !group.members.contains(replica)), || {
                    format!(
                        "node {} deleted replica {} of shard {}, which is still a member",
                        node.0, replica.0, shard.0
                    )
                })
            }
            Record::DeletedWithoutLeader { node, shard } => {
                Err(format!("node {} deleted a file of shard {}, which has no leader", node.0, shard.0))
            }
            Record::Directory(directory) => {
                self.note_hosts(directory);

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
