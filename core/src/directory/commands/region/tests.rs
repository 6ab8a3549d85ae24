use super::*;
use crate::directory::commands::{NodeAnswer, Survey};
use crate::directory::testing::{cluster, node, sizes};
use crate::directory::{Change, NewShard, NodeId, Observed, Recovery, RegionChange};
use crate::shard::lineage::Survivor;
use crate::types::{ClusterId, ReplicaId, ShardId};

const LONG: Duration = Duration::from_secs(600);

fn with_standby() -> Directory {
    let (mut directory, _) = cluster(&["", "", ""], 1);
    let nodes = (3..6).map(|id| node(id, "")).collect();
    let change = RegionChange::Add { active: "main".into(), name: "west".into(), nodes };
    directory.apply(&Change::Extend).unwrap();
    directory.apply(&Change::Region { change }).unwrap();
    directory
}

fn promoted() -> Directory {
    let mut directory = with_standby();
    let change = RegionChange::Promote { name: "west".into(), id: ClusterId(7) };
    directory.apply(&Change::Region { change }).unwrap();
    directory
}

/// The nodes of the first region run, and refuse the operator's key.
fn main_with_other_keys(directory: &Directory) -> Survey {
    let answer = |id: u16| NodeAnswer {
        name: directory.nodes[&NodeId(id)].name.clone(),
        replica_id: Some(id),
        has_other_keys: true,
        ..NodeAnswer::default()
    };
    Survey { nodes: (0..3).map(answer).collect() }
}

#[test]
fn a_region_that_runs_with_other_keys_is_not_given_up_by_a_promotion() {
    let directory = with_standby();
    let promotion = Promotion { region: "west", is_partial: true, accepts_loss: true };

    let refusal = promotion.stage(&directory, &main_with_other_keys(&directory)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::RegionAnswers);
    assert!(promotion.stage(&directory, &Survey::default()).is_ok());
}

#[test]
fn a_lost_region_that_runs_with_other_keys_is_neither_removed_nor_taken_for_stopped() {
    let directory = promoted();
    let survey = main_with_other_keys(&directory);

    assert!(rejoin::check_removal(&directory, &survey, "main").is_err());
    let obstacle = rejoin::stopped_nodes(&directory, &survey, "main", directory.version).unwrap_err();
    assert!(obstacle.contains("tigerctl config show"), "{obstacle}");
}

#[test]
fn a_switch_is_repeated_only_while_its_mirrors_may_catch_up() {
    let lagging = format!("{}", not_ready("mirrors lag".into()));
    let retry = SwitchRetry::new(&with_standby(), LONG);

    assert_eq!(retry.pause_after(&lagging, Duration::ZERO), Some(ASK_EVERY));
    assert_eq!(retry.pause_after(&lagging, CATCH_UP_WITHIN), None);
    assert_eq!(retry.pause_after("another refusal", Duration::ZERO), None);
    assert_eq!(SwitchRetry::new(&with_standby(), ASK_EVERY).pause_after(&lagging, ASK_EVERY), None);
    assert_eq!(SwitchRetry::new(&promoted(), LONG).pause_after(&lagging, Duration::ZERO), None);
}

#[test]
fn a_rejoin_reads_a_shard_from_the_cut_but_none_that_was_left_behind() {
    let directory = promoted();
    let added = ShardId(9);

    assert_eq!(rejoin::shards_to_read(&directory, &[DIRECTORY, ShardId(1), added, added]), [added]);
    assert_eq!(rejoin::require_old_files(&directory, added, 0, false), Ok(()));
}

#[test]
fn an_old_shard_with_the_number_of_a_new_one_is_read_and_not_settled_by_its_node() {
    let mut directory = promoted();
    let source = (NodeId(3), &Survivor::default());
    let recovery =
        Recovery::plan(&directory, &Observed::default(), (DIRECTORY, ClusterId(99)), source, 1).unwrap();
    directory.apply(&Change::Recover { recovery }).unwrap();

    let id = ShardId(directory.highest_shard.0 + 1);
    let replicas = (0..3).map(|at| (ReplicaId(at), NodeId(3 + at))).collect();
    let shard = NewShard { id, sizes: Some(sizes()), existing: None, replicas };
    directory.apply(&Change::AddShards { shards: [shard].into() }).unwrap();

    assert!(rejoin::shards_to_read(&directory, &[]).is_empty());
    assert_eq!(rejoin::shards_to_read(&directory, &[id]), [id]);
    assert_eq!(directory.forks_for_unlisted(id, &[]), None);
}
