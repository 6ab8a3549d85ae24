//! The `cluster-mirrors` checker (I71, I72, I73): mirrors hold prefixes of one log, across handovers too, one of them always has a state, a
//! promotion keeps what was reported as copied, and a mirror that is out of contact answers no read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::observe::mirrors::MirrorEvent;
use io_sim::observe::record::Record;
use tigerchat_core::types::{ReplicaId, ShardId};
use tigerchat_core::wire::entry::Digest;

use super::{Checker, Run, require};

/// The manual's 5 s, and the time for a read that was waiting for a block.
const STALE_MAX: Duration = Duration::from_millis(5_500);

#[derive(Debug, Default)]
pub(super) struct Mirrors(BTreeMap<ShardId, Shard>);

/// Logs are numbered by the forks before them.
#[derive(Debug, Default)]
struct Shard {
    fork_ops: BTreeMap<usize, u64>,
    entries: BTreeMap<(usize, u64), Digest>,
    roots: BTreeMap<(usize, u64), Digest>,
    copied: BTreeMap<usize, u64>,
    complete: BTreeSet<ReplicaId>,
}

impl Shard {
    /// An op of a log, as that of the earliest log that must share it.
    fn origin(&self, mut forks: usize, op: u64) -> (usize, u64) {
        while self.fork_ops.get(&forks).is_some_and(|shared| op <= *shared) {
            forks -= 1;
        }
        (forks, op)
    }

    fn check(&mut self, event: &MirrorEvent) -> Result<(), String> {
        match *event {
            MirrorEvent::Executed { forks, op, digest, by: ReplicaId(by), is_mirror } => {
                let key = self.origin(forks, op);
                require(!is_mirror || self.entries.contains_key(&key), || {
                    format!("mirror {by} has op {op} before any member")
                })?;
                require(*self.entries.entry(key).or_insert(digest) == digest, || {
                    format!("replica {by} has another op {op}")
                })
            }
            MirrorEvent::Checkpoint { forks, op, root } => {
                let known = self.roots.entry(self.origin(forks, op)).or_insert(root);
                require(*known == root, || format!("the checkpoints of op {op} differ"))
            }
            MirrorEvent::State { of, is_complete, ref all } => {
                self.complete.retain(|id| *id != of);
                self.complete.extend(is_complete.then_some(of));
                // A shard is not seeded before its other mirrors are placed, and the first can only catch up by a transfer.
                let is_unseeded = all.len() == 1 && self.copied.values().all(|op| *op == 0);
                let is_kept = all.iter().any(|id| self.complete.contains(id));
                require(is_kept || is_unseeded || !all.contains(&of), || {
                    format!("mirror {} has given up the last complete state", of.0)
                })
            }
            MirrorEvent::Copied { forks, op } => {
                self.copied.entry(forks).and_modify(|highest| *highest = op.max(*highest)).or_insert(op);
                Ok(())
            }
            MirrorEvent::Forked { forks, op } => {
                self.fork_ops.insert(forks, op);
                let copied = self.copied.get(&(forks - 1)).copied().unwrap_or(0);
                require(op >= copied, || {
                    format!("it forked at op {op}, although op {copied} was reported as copied")
                })
            }
            MirrorEvent::Answered { after } => require(after <= STALE_MAX, || {
                format!("a mirror answered a read after {after:?} without contact")
            }),
            _ => Ok(()),
        }
    }
}

impl Checker for Mirrors {
    fn name(&self) -> &'static str {
        "cluster-mirrors"
    }

    fn covers_accidents(&self) -> bool {
        true
    }

    fn check(&mut self, _: &Run, record: &Record) -> Result<(), String> {
        let Record::Mirror(shard, event) = record else { return Ok(()) };
        self.0.entry(*shard).or_default().check(event).map_err(|what| format!("shard {}: {what}", shard.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_state_may_be_given_up_only_by_a_single_mirror_before_anything_counts_as_copied() {
        for (mirrors, op, is_allowed) in [(1, 0, true), (1, 5, false), (2, 0, false)] {
            let (mut shard, all) = (Shard::default(), (0..mirrors).map(ReplicaId).collect());
            shard.check(&MirrorEvent::Copied { forks: 0, op }).unwrap();
            let verdict = shard.check(&MirrorEvent::State { of: ReplicaId(0), is_complete: false, all });
            assert_eq!(verdict.is_ok(), is_allowed, "{mirrors} mirrors, op {op}");
        }
    }
}
