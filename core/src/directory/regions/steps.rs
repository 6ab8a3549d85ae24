//! The coordinator's steps toward members in the active region and mirrors in the other.
//!
//! Invariant: each step follows from the directory and the reports alone, so a new coordinator continues where the last one
//! stopped.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{MirrorReport, RegionChange, ShardCopy};
use crate::directory::balancer::{Action, Step, mirror_defect, mirror_hosts, title};
use crate::directory::{Change, Condition, Directory, NodeId, Observed, Placed, Recovery, ShardEntry};
use crate::shard::lineage::{Handover, Survivor};
use crate::shard::map::DIRECTORY;
use crate::types::ClusterId;
use crate::wire::entry::Digest;

/// The first view after a handover is a multiple of this.
const VIEW_STRIDE: u64 = 1_000_000;

/// A view that a group in this one will not reach.
pub(in crate::directory) fn later_view(view: u64) -> u64 {
    (view + VIEW_STRIDE / 2).next_multiple_of(VIEW_STRIDE)
}

/// A step, or what the shard waits for.
type Next = Result<Step, String>;

struct Planner<'a> {
    directory: &'a Directory,
    observed: &'a Observed,
    shard: &'a ShardEntry,
}

fn each<'a>(directory: &'a Directory, observed: &'a Observed) -> impl Iterator<Item = Next> + 'a {
    let shards = directory.shards.values().filter(|_| directory.standby().is_some());
    shards.filter_map(move |shard| Planner { directory, observed, shard }.next())
}

pub(in crate::directory) fn next_step(directory: &Directory, observed: &Observed) -> Option<Step> {
    each(directory, observed).find_map(Result::ok)
}

pub(in crate::directory) fn waits(directory: &Directory, observed: &Observed) -> Vec<String> {
    each(directory, observed).filter_map(Result::err).collect()
}

impl Planner<'_> {
    fn step(&self, change: RegionChange, what: &str) -> Step {
        Step {
            action: Action::Change(Change::Region { change }),
            reason: format!("{what} {}", title(self.shard.id)),
        }
    }

    fn wait(&self, cause: &str) -> Next {
        Err(format!("{} {cause}", title(self.shard.id)))
    }

    fn next(&self) -> Option<Next> {
        let Self { directory, observed, shard } = *self;
        let (is_displaced, lost) = (directory.is_displaced(shard), directory.standby()?.lost);
        if shard.id == DIRECTORY {
            let is_last = directory
                .data_shards()
                .all(|it| !directory.is_displaced(it) && !directory.is_handing_over(it.id));
            return (is_displaced && is_last).then(|| self.move_directory());
        }
        let (copy, pending) =
            (ShardCopy::of(directory, observed, shard), directory.pending_handover(shard.id));
        if let Some(step) = pending.and_then(|handover| self.end_handover(handover)) {
            return Some(Ok(step));
        }
        match lost {
            Some(id) if is_displaced => return Some(self.fork(&copy, id)),
            _ if pending.is_some() => {
                return Some(self.wait("is being handed over, which needs a quorum in each region"));
            }
            Some(_) => return None,
            None => {}
        }
        if let Some(next) = self.place_mirrors(&copy) {
            return Some(next);
        }
        if copy.current < copy.wanted {
            return Some(self.wait(&format!("has {} of {} mirrors caught up", copy.current, copy.wanted)));
        }
        is_displaced.then(|| self.begin_handover())
    }

    fn place_mirrors(&self, copy: &ShardCopy) -> Option<Next> {
        let Self { directory, observed, shard } = *self;
        // A mirror may go only while a majority without it has what was reported as copied, unless it can never return.
        let is_spare = |(placed, report): &&(Placed, Option<MirrorReport>)| {
            2 * (copy.current - usize::from(report.is_some_and(|it| it.is_current()))) > copy.wanted
                || (report.is_none() && !directory.is_active(placed.node))
                || observed.replica(shard.id, placed).is_some_and(|it| it.condition == Condition::Lost)
                || copy.wanted < 3
        };
        // Without a leader, the shard may have to be recovered from that mirror's file.
        let may_replace = !directory.settings.is_paused && copy.is_led;
        let mut spare = copy.mirrors.iter().filter(is_spare).filter(|_| may_replace);
        let old = spare.find(|(it, _)| mirror_defect(directory, observed, shard, it)).map(|(it, _)| *it);
        let count = Some((copy.wanted + usize::from(old.is_some())).saturating_sub(copy.mirrors.len()))
            .filter(|it| *it > 0)?;
        let nodes = mirror_hosts(directory, observed, shard, old, count);
        if nodes.is_empty() {
            return Some(
                self.wait("needs a node for a mirror: one of the other region that is up and has the memory"),
            );
        }
        let what = if old.is_some() { "replace a mirror of" } else { "place mirrors of" };
        Some(Ok(
            self.step(RegionChange::Mirror { shard: shard.id, replaces: old.map(|it| it.id), nodes }, what)
        ))
    }

    fn begin_handover(&self) -> Next {
        let Self { directory, observed, shard } = *self;
        let leader = observed.leader(shard).map(|(_, it)| it).filter(|it| {
            it.standbys.is_empty() && it.voters.len() == shard.replicas.len() && !shard.is_moving()
        });
        // A member that is still a mirror needs the terms of the last handover.
        let is_late = |it| observed.replica(shard.id, it).and_then(MirrorReport::of).is_some();
        let Some(leader) = leader
            .filter(|_| !shard.replicas.iter().any(is_late) && directory.pending_fork(shard.id).is_none())
        else {
            return self.wait("can be handed over when it has a leader and moves no replica");
        };
        let view = later_view(leader.view);
        Ok(self.step(
            RegionChange::BeginHandover { shard: shard.id, config: leader.config, view },
            "begin the handover of",
        ))
    }

    fn end_handover(&self, handover: Handover) -> Option<Step> {
        let shard = self.shard.id;
        let has_newer_leader = |group: &[Placed]| {
            let mut reports = group.iter().filter_map(|it| self.observed.replica(shard, it));
            reports.any(|it| it.leads_for.is_some() && it.config > handover.config)
        };
        let is_done = has_newer_leader(self.directory.mirrors_of(shard));
        let what = if is_done { "record the handover of" } else { "cancel the handover of" };
        (is_done || has_newer_leader(&self.shard.replicas))
            .then(|| self.step(RegionChange::EndHandover { shard, is_done }, what))
    }

    fn fork(&self, copy: &ShardCopy, promotion: ClusterId) -> Next {
        let (source, report) = match copy.furthest() {
            Ok(furthest) => furthest,
            Err(cause) => {
                return self.wait(&format!(
                    "cannot be promoted, because {cause}. The last resort is `tigerctl recover`"
                ));
            }
        };
        if copy
            .mirrors
            .iter()
            .any(|(_, it)| it.is_some_and(|it| it.version < self.directory.regions.promoted))
        {
            return self.wait("is promoted when its mirrors have stopped following");
        }
        let mut survivor = Survivor {
            replica: source.id,
            highest: self.shard.highest,
            committed: report.op,
            time: report.time,
            ..Survivor::default()
        };
        // It lets the old members keep their logs up to the fork in a rejoin. A mirror in a handover may still advance.
        if !self.directory.is_handing_over(self.shard.id) {
            survivor.tail.0[0] = report.fingerprint;
        }

        let id = Digest::of(&(promotion.0 ^ u128::from(self.shard.id.0)).to_le_bytes()).half();
        self.recover(id, source.node, &survivor, format!("fork {} at op {}", title(self.shard.id), report.op))
    }

    /// Every node has the directory's log, so its group needs no mirrors. The old group commits the start of a new one.
    /// The version as the fork's id marks it as a recovery that loses nothing.
    fn move_directory(&self) -> Next {
        let is_fit = |node: &&NodeId| {
            self.directory.is_active(**node)
                && !self.directory.is_standby(**node)
                && self.observed.live(**node).is_some()
        };
        let Some(node) = self.directory.nodes.keys().find(is_fit) else {
            return self.wait("waits for a node of the active region");
        };
        self.recover(
            self.directory.version.into(),
            *node,
            &Survivor::default(),
            "move the directory to the active region".into(),
        )
    }

    fn recover(&self, id: u128, node: NodeId, survivor: &Survivor, reason: String) -> Next {
        match Recovery::place(
            self.directory,
            self.observed,
            (self.shard, ClusterId(id)),
            (node, survivor),
            survivor.time,
        ) {
            Ok(recovery) => Ok(Step { action: Action::Change(recovery.into_change()), reason }),
            Err(refusal) => self.wait(&format!("cannot get a new group: {}", refusal.cause)),
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::directory::testing::{cluster, node};
    use crate::directory::{NodeState, Sighting};
    use crate::types::ShardId;

    #[test]
    fn a_mirror_is_replaced_only_while_its_shard_has_a_leader() {
        let shard = ShardId(1);
        let (mut directory, mut observed) = cluster(&["", "", ""], 1);
        let nodes = (3..7).map(|id| node(id, "")).collect();
        let add = RegionChange::Add { active: "main".into(), name: "west".into(), nodes };
        let place = RegionChange::Mirror { shard, replaces: None, nodes: (3..6).map(NodeId).collect() };
        directory.apply(&Change::Extend).unwrap();
        for change in [add, place] {
            directory.apply(&Change::Region { change }).unwrap();
        }

        let mut idle = observed.nodes[&NodeId(0)].clone();
        idle.report.replicas.clear();
        observed.nodes.extend((4..7).map(|id| (NodeId(id), idle.clone())));
        observed.nodes.insert(NodeId(3), Sighting { silent: Duration::MAX, ..Sighting::default() });
        directory.nodes.get_mut(&NodeId(3)).unwrap().state = NodeState::Retiring;

        let next = |observed: &Observed| next_step(&directory, observed).map(|step| step.reason);
        assert_eq!(next(&observed).as_deref(), Some("replace a mirror of shard 1"));

        observed.nodes.get_mut(&NodeId(0)).unwrap().up_for = None;
        assert_eq!(next(&observed), None);
    }
}
