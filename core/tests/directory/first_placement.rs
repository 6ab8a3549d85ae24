//! The first placement of a new cluster, by agents whose frames arrive at once.

use std::time::Duration;

use tigerchat_core::directory::agent::{Agent, AgentConfig, Output};
use tigerchat_core::directory::{
    Change, Condition, Directory, DirectoryLog, NodeEntry, NodeId, NodeReport, Notice, Observed, Order,
    ReplicaReport, Sighting, balancer,
};
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::types::{ClusterId, Instant, Now, ReplicaId, ShardId};

const TICK: Duration = Duration::from_millis(250);
const SHARD_MIB: u32 = 100;

#[derive(Clone, Copy)]
struct Node {
    zone: &'static str,
    memory_mib: u64,
    starts_s: u64,
    stops_s: u64,
}

const NODE: Node = Node { zone: "", memory_mib: u64::MAX, starts_s: 0, stops_s: u64::MAX };

struct Founded {
    directory: Directory,
    after: Duration,
    first_leader: ReplicaId,
}

fn report(shard: ShardId, id: ReplicaId, leader: ReplicaId) -> ReplicaReport {
    ReplicaReport {
        shard,
        id,
        condition: Condition::Serving,
        leads_for: (id == leader).then_some(TICK),
        highest: ReplicaId(2),
        voters: (0..3).map(ReplicaId).collect(),
        caught_up: (0..3).map(ReplicaId).collect(),
        ..ReplicaReport::default()
    }
}

fn agents(nodes: &[Node], shards: u32) -> Vec<Agent> {
    let mut sizes =
        DirectoryLog::decode(super::GOLDEN).unwrap().directory().shards[&FIRST_SHARD].sizes.clone();
    sizes.memory_mib = SHARD_MIB;
    let entry = |(id, node): (u16, &Node)| NodeEntry {
        id: NodeId(id),
        name: format!("n{id}"),
        zone: node.zone.into(),
        ..NodeEntry::default()
    };
    let pool = Pool::new(&[Class { size: 4096, count: 512 }]);

    let agent = |(id, node): (u16, &Node)| {
        let config = AgentConfig {
            cluster: ClusterId(1),
            address: NodeId(id).address(),
            nodes: (0..).zip(nodes).map(entry).collect(),
            tenants: Vec::new(),
            shards: Some(shards),
            sizes: sizes.clone(),
            directory_sizes: sizes.clone(),
            first: (id < 3).then(|| (ReplicaId(id), sizes.clone())),
            memory_mib: node.memory_mib,
            chunk: 512,
        };
        Agent::new(config, DirectoryLog::default(), pool.clone(), Now::default())
    };
    (0..).zip(nodes).map(agent).collect()
}

/// Runs the agents until one proposes the first change.
fn found(nodes: &[Node], shards: u32, first_leader: ReplicaId) -> Founded {
    let mut agents = agents(nodes, shards);
    for after in (0..400).map(|tick| TICK * tick) {
        let now = Now { mono: Instant(0).after(after), ..Now::default() };
        let is_up = |at: &usize| (nodes[*at].starts_s..nodes[*at].stops_s).contains(&after.as_secs());
        let leading = Notice::Report(report(FIRST_SHARD, first_leader, first_leader));
        agents[usize::from(first_leader.0)].on_notice(now, leading);

        for at in (0..nodes.len()).filter(is_up) {
            let from = agents[at].config().address;
            agents[at].tick(now);
            while let Some(output) = agents[at].poll() {
                match output {
                    Output::Send { to, frame } => {
                        if let Some(to) = NodeId::of(to).map(|node| usize::from(node.0)).filter(is_up) {
                            agents[to].on_frame(now, from, &frame);
                        }
                    }
                    Output::Order(Order::Append { entry, .. }) => {
                        let mut directory = Directory::default();
                        directory.apply(&Change::decode(&entry).unwrap()).unwrap();
                        return Founded { directory, after, first_leader };
                    }
                    _ => {}
                }
            }
        }
    }
    panic!("the directory is not founded");
}

impl Founded {
    fn replicas(&self) -> Vec<usize> {
        let placed = || self.directory.data_shards().flat_map(|shard| &shard.replicas);
        self.directory.nodes.keys().map(|node| placed().filter(|it| it.node == *node).count()).collect()
    }

    /// What the balancer does once all replicas serve.
    fn steps(&self) -> Vec<String> {
        self.steps_while_starting(&[])
    }

    /// What the balancer does while no node reports a replica of these shards yet.
    fn steps_while_starting(&self, starting: &[ShardId]) -> Vec<String> {
        let mut observed = Observed::default();
        let leader = |shard| if shard == FIRST_SHARD { self.first_leader } else { ReplicaId(0) };
        for node in self.directory.nodes.keys() {
            let hosted = self.directory.replicas_on(*node).filter(|(shard, _)| !starting.contains(&shard.id));
            let replicas =
                hosted.map(|(shard, placed)| report(shard.id, placed.id, leader(shard.id))).collect();
            let report = NodeReport { memory_mib: u64::MAX, replicas, ..NodeReport::default() };
            observed.nodes.insert(*node, Sighting { up_for: Some(TICK), report, ..Sighting::default() });
        }

        let (steps, ..) = balancer::forecast(&self.directory, &observed, 10);
        steps.into_iter().map(|step| step.reason).collect()
    }
}

#[test]
fn h58_a_new_cluster_moves_no_replica_and_no_leader() {
    let layouts: [&[&str]; 4] =
        [&[""], &["a", "b", "c"], &["a", "b", "c", "d"], &["a", "b", "c", "a", "a", "d"]];
    let mut moved = Vec::new();
    for zones in layouts {
        for count in (3..=12).chain([24]) {
            let nodes =
                Vec::from_iter((0..count).map(|at| Node { zone: zones[at as usize % zones.len()], ..NODE }));
            for shards in [1, 2, count - 1, count, count + 1, 2 * count] {
                let steps = found(&nodes, shards, ReplicaId(0)).steps();
                moved.extend(
                    steps.iter().map(|step| format!("{count} nodes in {zones:?}, {shards} shards: {step}")),
                );
            }
        }
    }
    assert!(moved.is_empty(), "{moved:#?}");
}

#[test]
fn only_a_replica_of_the_first_shard_moves_if_its_nodes_miss_the_largest_zone() {
    let nodes = ["a", "b", "c", "d", "d"].map(|zone| Node { zone, ..NODE });
    let steps = found(&nodes, 10, ReplicaId(0)).steps();
    assert!(steps.len() == 1 && steps[0].starts_with("move the replica of shard 1 "), "{steps:?}");
}

#[test]
fn no_leader_moves_to_a_node_whose_own_shards_are_still_starting() {
    let founded = found(&[NODE; 6], 12, ReplicaId(0));
    let slow = founded.directory.data_shards().filter(|shard| shard.replicas[0].node == NodeId(5));
    let starting = Vec::from_iter(slow.map(|shard| shard.id));
    assert_eq!(starting.len(), 2);
    assert_eq!(founded.steps_while_starting(&starting), [""; 0]);
}

#[test]
fn the_largest_cluster_of_init_starts_balanced() {
    let founded = found(&[NODE; 64], 256, ReplicaId(0));
    assert_eq!(founded.replicas(), [12; 64]);
    assert_eq!(founded.steps(), [""; 0]);
}

#[test]
fn the_leaders_are_even_after_a_view_change_of_the_first_shard() {
    assert_eq!(found(&[NODE; 6], 6, ReplicaId(1)).steps(), [""; 0]);
}

#[test]
fn each_node_that_starts_extends_the_wait_and_the_last_ends_it() {
    let founded = found(&[0, 0, 0, 8, 16, 24].map(|starts_s| Node { starts_s, ..NODE }), 6, ReplicaId(0));
    assert_eq!(founded.replicas(), [3; 6]);
    assert_eq!(founded.after.as_secs(), 24);
}

#[test]
fn a_node_that_is_absent_or_has_stopped_gets_no_replica() {
    let nodes = [NODE, NODE, NODE, Node { stops_s: 0, ..NODE }, Node { stops_s: 5, ..NODE }, NODE];
    let founded = found(&nodes, 4, ReplicaId(0));
    assert_eq!(founded.replicas(), [3, 3, 3, 0, 0, 3]);
    assert_eq!(founded.after.as_secs(), 10);
}

#[test]
fn a_single_shard_waits_for_no_other_node() {
    let founded = found(&[NODE, NODE, NODE, Node { stops_s: 0, ..NODE }], 1, ReplicaId(0));
    assert_eq!(founded.after, Duration::ZERO);
}

#[test]
fn a_node_gets_no_more_than_its_memory_budget() {
    let small = Node { memory_mib: (3 * SHARD_MIB).into(), ..NODE };
    assert_eq!(found(&[NODE, NODE, NODE, small], 8, ReplicaId(0)).replicas(), [7, 7, 7, 3]);
}
