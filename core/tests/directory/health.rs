//! The verdict on health, from given reports.

use tigerchat_core::directory::health::{
    EdgeState, Fact, NodeView, Presence, ReplicaState, ReplicaView, State, Surveyed, assess, unready,
};
use tigerchat_core::directory::{Change, Directory, DirectoryLog, NodeId, NodeState};
use tigerchat_core::types::{ReplicaId, ShardId};

const FIRST: ShardId = ShardId(1);

/// A caught-up replica of shard 1. The first voter leads.
fn replica(id: u16, voters: &[u16]) -> ReplicaView {
    let mut it = ReplicaView::default();
    (it.shard, it.id, it.state, it.leads) = (FIRST, ReplicaId(id), ReplicaState::CaughtUp, id == voters[0]);
    (it.voters, it.quorum) = (voters.iter().copied().map(ReplicaId).collect(), 2);
    it.followers = it.voters.clone();
    it
}

fn node(id: u16, replicas: Vec<ReplicaView>) -> Surveyed {
    let mut view = NodeView::default();
    (view.edge, view.replicas) = (EdgeState::Ready, replicas);
    Surveyed::new(["a", "b", "c", "d"][usize::from(id)], Some(NodeId(id)), Presence::Up(view))
}

fn one_shard() -> Vec<Surveyed> {
    (0..3).map(|id| node(id, vec![replica(id, &[0, 1, 2])])).collect()
}

fn view(node: &mut Surveyed) -> &mut NodeView {
    let Presence::Up(view) = &mut node.presence else { panic!("it is up") };
    view
}

fn summary(nodes: &[Surveyed]) -> String {
    assess(&Directory::default(), nodes).summary
}

#[test]
fn the_summary_names_the_most_urgent_problem_and_its_remedy() {
    let mut nodes = one_shard();
    assert_eq!(summary(&nodes), "healthy: node a leads, and 1 of 3 voters may fail");
    view(&mut nodes[1]).is_draining = true;
    assert_eq!(summary(&nodes), "degraded: node b is drained: restart it, or run `tigerctl undrain b`");
    view(&mut nodes[1]).is_draining = false;
    nodes[2].presence = Presence::Down;
    assert!(summary(&nodes).ends_with("`tigerctl replace c` if its disk is lost"));
    nodes[1].presence = Presence::Down;
    assert_eq!(summary(&nodes), "degraded: node b is down: start it", "the primary has not noticed yet");
    view(&mut nodes[0]).replicas[0].leads = false;
    assert_eq!(summary(&nodes), "unavailable: no replica leads: start b and c");
}

#[test]
fn a_replica_counts_only_if_its_leader_confirms_it() {
    let mut nodes = one_shard();
    view(&mut nodes[0]).replicas[0].followers.pop();
    assert!(summary(&nodes).starts_with("degraded: node c has not caught up"));
    nodes[2].presence = Presence::Unasked;
    assert!(summary(&nodes).starts_with("degraded: shard 1 has 2 of 3 replicas, without c"));
}

#[test]
fn missing_files_without_a_quorum_are_named_with_both_ways_back() {
    let mut nodes = one_shard();
    view(&mut nodes[0]).replicas.clear();
    view(&mut nodes[0]).facts.push(Fact::DataFileMissing);
    view(&mut nodes[1]).replicas[0].state = ReplicaState::Lost;
    assert_eq!(
        summary(&nodes),
        "unavailable: shard 1 has no quorum, and its files are missing on a and b: mount the volume, or if it is gone run \
         `tigerctl recover`"
    );
}

#[test]
fn a_full_data_file_is_an_outage_and_advice_is_no_problem() {
    let (mut nodes, advice) =
        (one_shard(), Fact::Advice { text: "it is off".into(), remedy: "set it".into() });
    nodes.iter_mut().for_each(|node| view(node).facts.push(advice.clone()));
    let verdict = assess(&Directory::default(), &nodes);
    assert_eq!((verdict.state, verdict.advice.len(), verdict.ready.len()), (State::Healthy, 1, 3));
    view(&mut nodes[0]).facts.push(Fact::DataFileFull { shard: FIRST });
    assert!(summary(&nodes).starts_with("unavailable: shard 1 refuses messages"));
    assert!(summary(&nodes).contains("`tigerctl tenant split TENANT --shard 1`"));
}

#[test]
fn a_node_is_ready_only_when_the_replica_that_it_replaces_has_been_dropped() {
    let mut directory = Directory::clone(DirectoryLog::decode(super::GOLDEN).unwrap().directory());
    directory.shards.retain(|id, _| *id == FIRST);
    directory.apply(&Change::Move { shard: FIRST, replica: ReplicaId(2), to: NodeId(2) }).unwrap();
    let voters = [1, 2, 3, 4];
    let mut replaced = node(2, vec![replica(2, &voters), replica(4, &voters)]);
    assert_eq!(unready(&directory, &replaced).unwrap().cause, "replica_joining", "it has two of four voters");
    view(&mut replaced).replicas[0].state = ReplicaState::Lost;
    assert_eq!(unready(&directory, &replaced).unwrap().cause, "replica_lost");
    assert_eq!(unready(&directory, &node(3, vec![replica(3, &voters)])), None);
    directory.apply(&Change::Drop { shard: FIRST, replica: ReplicaId(2) }).unwrap();
    assert_eq!(unready(&directory, &node(2, vec![replica(4, &[1, 3, 4])])), None);
}

#[test]
fn a_move_to_a_node_that_the_survey_lacks_is_not_healthy() {
    let mut directory = Directory::clone(DirectoryLog::decode(super::GOLDEN).unwrap().directory());
    directory.shards.retain(|id, _| *id == FIRST);
    directory.tenants.clear();
    directory.apply(&Change::SetNodeState { node: NodeId(0), state: NodeState::Active }).unwrap();
    let nodes = [1, 2, 3].map(|id| node(id, vec![replica(id, &[1, 2, 3])]));
    assert_eq!(assess(&directory, &nodes).state, State::Healthy);
    directory.apply(&Change::Move { shard: FIRST, replica: ReplicaId(2), to: NodeId(0) }).unwrap();
    assert!(
        assess(&directory, &nodes).summary.starts_with("degraded: shard 1 has no report of its replica 4")
    );
}

#[test]
fn a_view_of_a_later_release_is_read_without_its_additions() {
    let mut known = view(&mut one_shard()[0]).clone();
    known.facts = vec![Fact::DiskFull { shard: FIRST }, Fact::Outdated];
    let mut bytes = known.encode();
    // The code of the last fact.
    *bytes.last_mut().unwrap() = u8::MAX;
    bytes.extend(b"more");
    known.facts.pop();
    assert_eq!(NodeView::decode(&bytes), Ok(known));
}
