//! The recoveries that no simulation run has: of a cluster without a directory, and from a removed replica.

use alloc::vec;
use core::convert::Infallible;

use super::*;
use crate::directory::Change;
use crate::directory::commands::{KnownMembers, NodeAnswer};
use crate::directory::testing::{log_with, replacement, split};
use crate::shard::map::FIRST_SHARD;

struct Copies {
    files: Vec<StoredFile>,
    backup: Option<Survivor>,
}

impl Inquiry for Copies {
    type Error = Infallible;

    fn files(&mut self, _: ShardId) -> Result<Vec<StoredFile>, Infallible> {
        Ok(self.files.clone())
    }

    fn backup(&mut self, _: ShardId) -> Result<Option<Survivor>, Infallible> {
        Ok(self.backup)
    }

    fn single_shard_forks(&mut self) -> Vec<ForkPlan> {
        Vec::new()
    }

    fn random_id(&mut self) -> ClusterId {
        ClusterId(9)
    }

    fn unix_seconds(&self) -> u64 {
        1
    }

    fn show(&mut self, _: Finding<'_>) {}
}

/// Of three voters and a standby, only `n1` answers, and it has no file.
fn plan(version: &str, backup: Option<Survivor>, empty: &[ShardId]) -> Result<RecoveryPlan, Refusal> {
    let silent =
        |id: u16| NodeAnswer { name: format!("n{id}"), replica_id: Some(id), ..NodeAnswer::default() };
    let members = Some(KnownMembers { voters: vec![0, 1, 2], successors: Vec::new(), highest: 3 });
    let up = NodeAnswer { is_up: true, version: version.into(), members, ..silent(1) };
    let situation = Situation {
        cluster: ClusterId(1),
        log: &DirectoryLog::default(),
        survey: &Survey { nodes: vec![silent(0), up, silent(2), silent(3)] },
        lost: &[FIRST_SHARD],
        empty,
        reclaim: None,
        saved_directory: None,
        next_replica: ReplicaId(4),
    };
    situation
        .plan(&mut Copies { files: Vec::new(), backup })
        .map_err(|PlanError::Refused(objection)| objection.into())
}

#[test]
fn a_node_that_runs_with_other_keys_is_not_taken_for_lost() {
    let running =
        NodeAnswer { name: "n0".into(), replica_id: Some(0), has_other_keys: true, ..NodeAnswer::default() };
    let situation = Situation {
        cluster: ClusterId(1),
        log: &DirectoryLog::default(),
        survey: &Survey { nodes: vec![running] },
        lost: &[FIRST_SHARD],
        empty: &[FIRST_SHARD],
        reclaim: None,
        saved_directory: None,
        next_replica: ReplicaId(1),
    };

    let PlanError::Refused(objection) =
        situation.plan(&mut Copies { files: Vec::new(), backup: None }).unwrap_err();
    assert!(Refusal::from(objection).cause.starts_with("node n0 runs"));
}

#[test]
fn a_standby_gets_no_vote_and_a_node_that_answers_comes_first() {
    let plan = plan("0.1.3", None, &[FIRST_SHARD]).unwrap();
    assert_eq!(plan.shards[0].nodes, ["n1", "n0", "n2"]);
    assert_eq!(plan.shards[0].down, ["n0", "n2"]);
}

#[test]
fn a_backup_is_uploaded_before_the_order() {
    use RecoveryTask::{Await, OrderSingleShard, Report, Upload};

    let plan = plan("0.1.2", Some(Survivor { head: 1, ..Survivor::default() }), &[]).unwrap();
    let tasks = Vec::from_iter(plan.tasks().into_iter().map(|(task, _)| task));
    assert_eq!(tasks, [Upload, OrderSingleShard, Await, Report]);
}

#[test]
fn a_backup_without_entries_is_no_copy() {
    let blank = Some(Survivor::default());
    assert!(plan("0.1.3", blank, &[]).unwrap_err().cause.contains("--empty 1"));
    assert!(plan("0.1.3", blank, &[FIRST_SHARD]).unwrap().shards[0].plan.restarts_empty());
}

#[test]
fn an_empty_restart_is_refused_while_a_node_cannot_follow_it() {
    let refusal = plan("0.1.2", None, &[FIRST_SHARD]).unwrap_err();
    assert_eq!(refusal.cause, "version 0.1.2 cannot recover shard 1 in this way: upgrade node n1 first");
}

/// Where the first shard continues from after these changes, if only `n0` has a file.
fn source_after(changes: &[Change]) -> Result<Location, Objection> {
    let shard = FIRST_SHARD;
    let situation = Situation {
        cluster: ClusterId(1),
        log: &log_with(changes),
        survey: &Survey { nodes: Vec::new() },
        lost: &[shard],
        empty: &[],
        reclaim: None,
        saved_directory: None,
        next_replica: ReplicaId(4),
    };
    let survivor = Ok(Survivor { replica: ReplicaId(0), head: 1, ..Survivor::default() });
    let file = StoredFile { node: "n0".into(), file: "old".into(), is_abandoned: false, survivor };

    let Ok(source) = situation.best_copy(&mut Copies { files: vec![file], backup: None }, None, shard);
    let location = source.as_ref().unwrap().location.clone();
    situation.check_other_sides(&[Choice { shard, source }]).map(|()| location)
}

#[test]
fn the_file_of_a_removed_replica_is_copied_before_its_node_can_delete_it() {
    let changes = replacement();
    assert_eq!(source_after(&changes[..2]).ok(), Some(Location::InPlace { node: "n0".into() }));
    assert_eq!(source_after(&changes).ok(), Some(Location::Remote { node: "n0".into(), file: "old".into() }));
}

#[test]
fn the_file_of_a_removed_replica_is_not_used_for_one_side_of_a_later_split() {
    let changes = [replacement(), split()].concat();
    assert!(matches!(source_after(&changes), Err(Objection::OtherSide { other: ShardId(2), .. })));
}
