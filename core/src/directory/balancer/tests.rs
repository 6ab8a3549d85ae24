//! Tests of the balancer and of requests, on a model in which every step succeeds.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use proptest::prelude::*;

use super::super::testing::{cluster, node, sizes};
use super::*;
use crate::directory::{Condition, Request, Sighting};
use crate::errors::ErrorCode;
use crate::types::TenantId;

const MOST: usize = 500;

/// The state in which the balancer has nothing left to do.
fn settled(directory: &Directory, observed: &Observed) -> (Directory, Observed) {
    let (steps, directory, observed) = forecast(directory, observed, MOST);
    assert!(steps.len() < MOST, "it does not settle: {:#?}", &steps[MOST - 6..]);
    (directory, observed)
}

fn replicas(directory: &Directory) -> Vec<usize> {
    let of = |node| directory.replicas_on(node).filter(|(shard, _)| shard.id != DIRECTORY).count();
    directory.nodes.keys().copied().map(of).collect()
}

fn leaders(directory: &Directory, observed: &Observed) -> Vec<usize> {
    let of = |node: &NodeId| {
        directory.data_shards().filter(|shard| observed.leader(shard).unwrap().0 == *node).count()
    };
    directory.nodes.keys().map(of).collect()
}

fn sighting(observed: &mut Observed, node: u16) -> &mut Sighting {
    observed.nodes.get_mut(&NodeId(node)).unwrap()
}

fn ask(directory: &mut Directory, observed: &Observed, request: &Request) -> Result<(), ErrorCode> {
    let change = request.resolve(directory, observed).map_err(|refusal| refusal.code)?;
    change.iter().for_each(|change| directory.apply(change).unwrap());
    Ok(())
}

fn tenant(id: u32, shards: usize, is_dedicated: bool) -> Request {
    Request::CreateTenant { id: TenantId(id), name: format!("t{id}"), shards, is_dedicated }
}

#[test]
fn a_new_node_is_filled_and_gets_its_share_of_leaders() {
    let (directory, observed) = cluster(&["", "", "", ""], 8);
    assert_eq!(replicas(&directory), [8, 8, 8, 0]);
    let (directory, observed) = settled(&directory, &observed);
    assert_eq!((replicas(&directory), leaders(&directory, &observed)), ([6; 4].into(), [2; 4].into()));
    assert!(plan(&directory, &observed).is_settled());
}

#[test]
fn a_dead_node_is_waited_for_and_then_replaced() {
    let (directory, observed) = cluster(&["", "", "", ""], 4);
    let (directory, mut observed) = settled(&directory, &observed);
    // Its leaders fail over first.
    sighting(&mut observed, 3).report.is_draining = true;
    let (directory, mut observed) = settled(&directory, &observed);
    *sighting(&mut observed, 3) = Sighting { silent: Duration::from_secs(599), ..Sighting::default() };
    let waiting = plan(&directory, &observed);
    assert_eq!(
        (waiting.next, &*waiting.waits[0]),
        (None, "node n3 has been down for 599 s. Its replicas are replaced after 600 s")
    );
    sighting(&mut observed, 3).silent = Duration::from_secs(600);
    assert_eq!(replicas(&settled(&directory, &observed).0), [4, 4, 4, 0]);
}

#[test]
fn a_dead_node_without_a_spare_gets_one_line_that_promises_no_replacement() {
    let (directory, mut observed) = cluster(&["", "", ""], 4);
    sighting(&mut observed, 2).report.is_draining = true;
    let (directory, mut observed) = settled(&directory, &observed);

    *sighting(&mut observed, 2) = Sighting { silent: Duration::from_secs(30), ..Sighting::default() };
    for replica in observed.nodes.values_mut().flat_map(|it| &mut it.report.replicas) {
        let hosted = &directory.shards[&replica.shard].replicas;
        replica.caught_up.retain(|id| hosted.iter().any(|it| it.id == *id && it.node != NodeId(2)));
    }

    assert_eq!(
        plan(&directory, &observed).waits,
        ["node n2 has been down for 30 s, and no spare node can take all of its replicas"]
    );
}

#[test]
fn a_lost_replica_is_replaced_on_its_own_node_if_there_is_no_other() {
    let (directory, mut observed) = cluster(&["", "", ""], 1);
    sighting(&mut observed, 2).report.replicas[1].condition = Condition::Lost;
    let step = plan(&directory, &observed).next.unwrap();
    assert_eq!(
        step.action,
        Action::Change(Change::Move { shard: ShardId(1), replica: ReplicaId(2), to: NodeId(2) })
    );
}

#[test]
fn a_move_to_a_node_that_has_died_returns_to_the_node_that_it_leaves() {
    let (mut directory, mut observed) = cluster(&["", "", "", ""], 1);
    let shard = ShardId(1);
    directory.apply(&Change::Move { shard, replica: ReplicaId(2), to: NodeId(3) }).unwrap();
    *sighting(&mut observed, 3) = Sighting { silent: Duration::from_secs(600), ..Sighting::default() };
    let step = plan(&directory, &observed).next.unwrap();
    assert_eq!(step.action, Action::Change(Change::Move { shard, replica: ReplicaId(3), to: NodeId(2) }));
}

#[test]
fn a_retiring_node_is_emptied_and_then_removed() {
    let (mut directory, observed) = cluster(&["", "", "", ""], 3);
    ask(&mut directory, &observed, &Request::RetireNode(NodeId(0))).unwrap();
    assert_eq!(
        ask(&mut directory, &observed, &Request::RetireNode(NodeId(1))),
        Err(ErrorCode::PlacementImpossible)
    );
    let (mut directory, observed) = settled(&directory, &observed);
    assert_eq!(
        (directory.replicas_on(NodeId(0)).count(), directory.nodes[&NodeId(0)].state),
        (0, NodeState::Removed)
    );
    assert_eq!(
        ask(&mut directory, &observed, &Request::AddNode(node(0, ""))),
        Err(ErrorCode::PlacementInvalid)
    );
}

#[test]
fn zones_outrank_counts_and_the_preferred_zone_gets_the_leaders() {
    let (mut directory, observed) = cluster(&["a", "a", "b", "c"], 4);
    directory.settings.preferred_zone = "a".into();
    let (directory, observed) = settled(&directory, &observed);
    assert_eq!(
        (replicas(&directory), leaders(&directory, &observed)),
        ([2, 2, 4, 4].into(), [2, 2, 0, 0].into())
    );
}

#[test]
fn a_paused_balancer_explains_its_next_step_and_does_not_take_it() {
    let (mut directory, observed) = cluster(&["", "", "", ""], 2);
    directory.settings.is_paused = true;
    let Plan { next, waits } = plan(&directory, &observed);
    assert_eq!(next, None);
    assert!(
        waits[0].starts_with("the balancer is paused. Its next step: move the replica of shard"),
        "{waits:?}"
    );
}

#[test]
fn nothing_goes_to_a_node_that_has_just_started_or_lacks_memory() {
    let changes: [fn(&mut Sighting); 3] = [
        |it| it.up_for = Some(Duration::from_secs(1)),
        |it| it.report.memory_mib = 99,
        |it| it.report.is_draining = true,
    ];
    for change in changes {
        let (directory, mut observed) = cluster(&["", "", "", ""], 3);
        change(sighting(&mut observed, 3));
        assert_eq!(plan(&directory, &observed).next, None);
    }
}

#[test]
fn h58_two_busy_leaders_are_separated_once_and_a_barred_transfer_waits() {
    let (directory, mut observed) = cluster(&["", "", ""], 6);
    let reports = sighting(&mut observed, 0).report.replicas.iter_mut();
    reports.filter(|it| it.shard != DIRECTORY && it.leads_for.is_some()).for_each(|it| it.load = 10_000);
    let (steps, ..) = forecast(&directory, &observed, MOST);
    let [Step { action: Action::Transfer(exchange), reason }] = &steps[..] else { panic!("{steps:#?}") };
    assert!(exchange.len() == 2 && reason.ends_with("from 20000 to 10000 commands per second"), "{reason}");
    observed.barred =
        directory.shards.keys().flat_map(|shard| [1, 2].map(|node| (*shard, NodeId(node)))).collect();
    let Plan { next, waits } = plan(&directory, &observed);
    assert!(next.is_none() && waits[0].starts_with("a recent transfer is not repeated yet"), "{waits:?}");
}

#[test]
fn a_shard_serves_its_first_tenant_only_when_most_of_its_nodes_know_that_it_has_begun() {
    let (mut directory, mut observed) = cluster(&["", "", ""], 2);
    directory.apply(&Change::Extend).unwrap();
    let reports = observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas);
    reports.for_each(|report| report.ranges_through = u64::MAX);
    let next = |directory: &Directory, observed: &Observed| finish(directory, observed).map(|it| it.action);
    let serving = |id| Some(Action::Change(Change::TenantReady { id: TenantId(id) }));

    ask(&mut directory, &observed, &tenant(1, 2, false)).unwrap();
    let record = Change::Established { shard: ShardId(2), through: ReplicaId(2) };
    assert_eq!(next(&directory, &observed), Some(Action::Change(record.clone())));
    directory.apply(&record).unwrap();

    for node in [0, 2] {
        assert_eq!(next(&directory, &observed), None);
        sighting(&mut observed, node).report.version = directory.version;
    }
    assert_eq!(next(&directory, &observed), serving(1));
    directory.apply(&Change::TenantReady { id: TenantId(1) }).unwrap();

    ask(&mut directory, &observed, &tenant(2, 2, false)).unwrap();
    assert_eq!(next(&directory, &observed), serving(2));
}

#[test]
fn a_shard_that_was_recovered_onto_one_node_serves_its_first_tenant() {
    let (mut directory, mut observed) = cluster(&["", "", ""], 1);
    directory.apply(&Change::Extend).unwrap();
    ask(&mut directory, &observed, &tenant(1, 1, false)).unwrap();

    let survivor = &mut sighting(&mut observed, 0).report;
    survivor.version = directory.version;
    for report in &mut survivor.replicas {
        report.voters.truncate(1);
        report.ranges_through = directory.version;
    }

    let serving = Action::Change(Change::TenantReady { id: TenantId(1) });
    assert_eq!(finish(&directory, &observed).map(|step| step.action), Some(serving));
}

#[test]
fn h59_tenants_get_the_emptiest_shards_and_keep_them() {
    let (mut directory, observed) = cluster(&["", "", ""], 5);
    for request in [tenant(1, 2, false), tenant(2, 2, true), tenant(3, 2, false), tenant(3, 2, false)] {
        ask(&mut directory, &observed, &request).unwrap();
    }
    let shards: Vec<Vec<u32>> =
        directory.tenants.iter().map(|it| it.shards.iter().map(|shard| shard.0).collect()).collect();
    assert_eq!(shards, [[1, 2], [3, 4], [1, 5]]);
    for (request, error) in [
        (tenant(3, 1, false), ErrorCode::PlacementInvalid),
        (tenant(4, 257, false), ErrorCode::PlacementInvalid),
        (tenant(4, 4, false), ErrorCode::PlacementImpossible),
        (tenant(4, 1, true), ErrorCode::PlacementImpossible),
        (Request::RemoveShard(ShardId(5)), ErrorCode::PlacementInvalid),
    ] {
        assert_eq!(ask(&mut directory, &observed, &request), Err(error), "{request:?}");
    }
}

#[test]
fn new_shards_stay_within_the_memory_budget() {
    let (mut directory, mut observed) = cluster(&["", "", ""], 1);
    sighting(&mut observed, 1).report.memory_mib = 400;
    let add = |count| Request::AddShards { count, sizes: sizes() };
    assert_eq!(ask(&mut directory, &observed, &add(3)), Err(ErrorCode::PlacementImpossible));
    assert_eq!(ask(&mut directory, &observed, &add(2)), Ok(()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn h58_any_cluster_settles_with_spread_replicas_and_leaders(
        zones in proptest::collection::vec(proptest::sample::select(&["a", "b", "c", "d"][..]), 3..9),
        has_zones: bool,
        loads in proptest::collection::vec(0..20_000_u32, 1..20),
    ) {
        let zones: Vec<&str> = zones.iter().map(|zone| if has_zones { *zone } else { "" }).collect();
        let (directory, mut observed) = cluster(&zones, loads.len() as u32);
        for report in observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas) {
            report.load = loads[report.shard.0 as usize % loads.len()];
        }
        let (mut directory, mut observed) = settled(&directory, &observed);
        // Time passes, so that every leader may move for its load again.
        for round in 0.. {
            let reports = observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas);
            reports.for_each(|report| report.leads_for = report.leads_for.map(|_| Duration::MAX));
            if plan(&directory, &observed).is_settled() {
                break;
            }
            prop_assert!(round < 20, "leaders keep moving");
            (directory, observed) = settled(&directory, &observed);
        }
        let spread = |counts: Vec<usize>| counts.iter().max().unwrap() - counts.iter().min().unwrap();
        for shard in directory.shards.values() {
            let nodes: BTreeSet<NodeId> = shard.replicas.iter().map(|placed| placed.node).collect();
            let used: BTreeSet<&str> = nodes.iter().map(|node| zones[usize::from(node.0)]).collect();
            prop_assert_eq!((nodes.len(), used.len()), (3, zones.iter().collect::<BTreeSet<_>>().len().min(3)));
        }
        if !has_zones {
            prop_assert!(spread(replicas(&directory)) <= 1 && spread(leaders(&directory, &observed)) <= 1);
        }
    }
}

#[test]
fn a_recovery_is_not_advised_for_a_view_change_or_for_missing_reports() {
    let (directory, mut observed) = cluster(&["", "", ""], 1);
    for report in observed.nodes.values_mut().flat_map(|node| &mut node.report.replicas) {
        report.leads_for = None;
        report.quorum = 2;
    }

    for (node, state) in [(0, "is choosing a leader"), (1, "is choosing a leader"), (2, "has no leader")] {
        let waits = plan(&directory, &observed).waits;
        assert!(waits.iter().any(|it| it.starts_with(&format!("shard 1 {state}"))), "{waits:?}");
        assert!(waits.iter().all(|it| !it.contains("recover")), "{waits:?}");
        observed.nodes.remove(&NodeId(node));
    }
}
