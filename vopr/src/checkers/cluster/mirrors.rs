//! The `cluster-mirrors` checker (I71, I72, I73, I99): mirrors hold prefixes of one log, across handovers too, one of them always has a state, a
//! promotion keeps what was reported as copied or was handed over, no mirror destroys an entry that a fork has lost, and a mirror that is
//! out of contact answers no read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::observe::mirrors::{MirrorEvent, StoredLog};
use io_sim::observe::record::Record;
use tigerchat_core::types::{Instant, ReplicaId, ShardId};
use tigerchat_core::wire::entry::Digest;

use super::{Checker, Run, require};

/// The manual's 5 s, and the time for a read that was waiting for a block.
const STALE_MAX: Duration = Duration::from_millis(5_500);

/// How long a mirror relies on another's last answer.
const ANSWER_VALID: Duration = Duration::from_secs(1);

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
    /// When a replica has found that a fault had destroyed its complete state, until the others must know of that.
    damaged: BTreeMap<ReplicaId, Instant>,
    /// The mirrors in the newest directory. A mirror's own node may know fewer.
    placed: Vec<ReplicaId>,
    /// The log in which each replica's file has last executed an entry.
    logs: BTreeMap<ReplicaId, usize>,
    /// The logs of which a mirror's complete file has been kept aside.
    kept_aside: BTreeSet<usize>,
    /// The op of the handover that a member has executed in a log, until its file is converted.
    seals: BTreeMap<(usize, ReplicaId), u64>,
    /// The op of each log's last completed handover.
    handovers: BTreeMap<usize, u64>,
    /// The logs that begin with an operator's recovery, and not with a promotion.
    recovered: BTreeSet<usize>,
}

impl Shard {
    /// An op of a log, as that of the earliest log that must share it.
    fn origin(&self, mut forks: usize, op: u64) -> (usize, u64) {
        while self.fork_ops.get(&forks).is_some_and(|shared| op <= *shared) {
            forks -= 1;
        }
        (forks, op)
    }

    /// Whether a log after `forks` has the same entry at `op`. A recovery keeps some entries after its fork op.
    fn is_kept(&self, forks: usize, op: u64) -> bool {
        let newest = self.fork_ops.keys().copied().max().unwrap_or(0);
        let old = self.entries.get(&self.origin(forks, op));
        newest > forks && old.is_some() && old == self.entries.get(&self.origin(newest, op))
    }

    /// Whether an op was reported as copied since the last recovery. One from a mirror leaves the shard without mirrors.
    fn is_any_copied(&self) -> bool {
        let since = self.recovered.last().copied().unwrap_or(0);
        self.copied.range(since..).any(|(_, op)| *op > 0)
    }

    fn check_deletion(&self, file: StoredLog) -> Result<(), String> {
        let is_behind = file.forked_at.is_none_or(|op| file.head <= op);
        require(is_behind || self.is_kept(file.forks, file.head), || {
            format!("a file with entries that a fork has lost was deleted: {file:?}")
        })
    }

    fn check_fork(&mut self, forks: usize, op: u64) -> Result<(), String> {
        self.fork_ops.insert(forks, op);
        if self.recovered.contains(&forks) {
            return Ok(());
        }

        let copied = self.copied.get(&(forks - 1)).copied().unwrap_or(0);
        require(op >= copied, || {
            format!("it forked at op {op}, although op {copied} was reported as copied")
        })?;

        // The handover's own entry has no command.
        let handover = self.handovers.get(&(forks - 1)).copied().unwrap_or(0);
        require(op + 1 >= handover, || format!("it forked at op {op}, after a handover at op {handover}"))
    }

    fn check_conversion(&mut self, file: StoredLog, head: u64) -> Result<(), String> {
        let describe = || format!("making a mirror has cut {file:?} back to op {head}");
        let is_recovered = file.forked_at.is_some() && self.recovered.contains(&(file.forks + 1));
        self.logs.remove(&file.of);

        // Only a rejoin saves entries, and only those of the members that a promotion has left behind.
        if file.is_mirror || is_recovered {
            return require(head >= file.head, describe);
        }

        let seal = self.seals.remove(&(file.forks, file.of));
        let Some(handover) = seal.filter(|_| file.forked_at.is_none()) else { return Ok(()) };
        self.handovers.insert(file.forks, handover);
        // A member can execute an entry that its own disk does not have yet.
        require(file.head < handover || head + 1 >= handover, describe)
    }

    /// Whether a complete state is left when the mirror `of` has none. `known` are the mirrors that its node knows.
    fn has_state_beside(&self, of: ReplicaId, known: &[ReplicaId]) -> bool {
        let seems_complete = |id| self.complete.contains(id) || (*id != of && self.damaged.contains_key(id));
        let is_running = known.iter().chain(&self.placed).any(seems_complete);
        is_running || self.logs.get(&of).is_some_and(|log| self.kept_aside.contains(log))
    }

    fn check(&mut self, event: &MirrorEvent) -> Result<(), String> {
        match *event {
            MirrorEvent::Executed { forks, op, digest, by: ReplicaId(by), is_mirror } => {
                self.logs.insert(ReplicaId(by), forks);
                let key = self.origin(forks, op);
                // A mirror may replay what a recovery has kept before the new group does, which must then agree with it.
                let is_inherited = self.recovered.contains(&forks)
                    && self.entries.get(&self.origin(forks - 1, op)) == Some(&digest);
                require(!is_mirror || is_inherited || self.entries.contains_key(&key), || {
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
                let is_unseeded = all.len() == 1 && !self.is_any_copied();
                require(self.has_state_beside(of, all) || is_unseeded || !all.contains(&of), || {
                    format!("mirror {} has given up the last complete state", of.0)
                })
            }
            MirrorEvent::Copied { forks, op } => {
                self.copied.entry(forks).and_modify(|highest| *highest = op.max(*highest)).or_insert(op);
                Ok(())
            }
            MirrorEvent::Status { copied, holders, members } => require(2 * holders > members, || {
                format!("the status shows a copy through op {copied}, from {holders} of {members} mirrors")
            }),
            MirrorEvent::SentUncommitted { op, by } => {
                Err(format!("member {} has sent op {op} to a mirror before its commit", by.0))
            }
            MirrorEvent::Forked { forks, op } => self.check_fork(forks, op),
            MirrorEvent::Sealed { forks, op, by } => {
                self.seals.insert((forks, by), op);
                Ok(())
            }
            MirrorEvent::Recovered { forks } => {
                self.recovered.insert(forks);
                Ok(())
            }
            MirrorEvent::Converted { file, head } => self.check_conversion(file, head),
            MirrorEvent::KeptAside { file } => {
                if file.is_mirror && self.complete.contains(&file.of) {
                    self.kept_aside.insert(file.forks);
                }
                Ok(())
            }
            MirrorEvent::Reused { file, head } => {
                require(head == file.head, || format!("making a member has cut {file:?} back to op {head}"))
            }
            MirrorEvent::Deleted { file } => self.check_deletion(file),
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

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        let Record::Mirror(shard, event) = record else { return Ok(()) };
        let copies = self.0.entry(*shard).or_default();
        if let MirrorEvent::Damaged { of } = event
            && copies.complete.contains(of)
        {
            copies.damaged.insert(*of, run.now);
        }
        if matches!(event, MirrorEvent::State { .. }) {
            copies.damaged.retain(|_, at| run.now.since(*at) < ANSWER_VALID);
            copies.placed = run.directory.mirrors_of(*shard).iter().map(|it| it.id).collect();
        }
        copies.check(event).map_err(|what| format!("shard {}: {what}", shard.0))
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
