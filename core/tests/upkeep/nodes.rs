//! Four nodes whose frames pass through an [`Upkeep`] each. All have an edge, and three have a replica of every shard.
//!
//! A node tries to flush after every frame, as if each replica and each session had a loop of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tigerchat_core::io::EdgeEvent;
use tigerchat_core::link::Upkeep;
use tigerchat_core::node::Node;
use tigerchat_core::shard::map::{ShardMap, TenantShards};
use tigerchat_core::types::{Address, ReplicaId, ShardId, TenantId};
use tigerchat_core::vsr::replica::ProtocolTimeouts;
use tigerchat_core::wire::frame::{Command, Frame};

use crate::support::cluster::{Cluster, SHARD};
use crate::support::gateway::{Harness, renumbered};
use crate::support::users::User;

const NODES: usize = 4;
const FIRST_EDGE: u64 = 501;
const STEP: Duration = Duration::from_millis(1);

/// What one node has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Work {
    pub(super) signatures: usize,
    pub(super) writes: usize,
}

#[derive(Default)]
struct Outbox {
    upkeep: Upkeep,
    frames: Vec<Frame>,
}

pub(super) struct Nodes {
    pub(super) harness: Harness,
    /// One on each node. Each has read its inbox, which opens a session with every shard.
    pub(super) users: Vec<User>,
    /// The replicas behave like those of version 0.1.2, which ignore the flag of a routine ping.
    pub(super) has_old_replicas: bool,
    /// The node whose frames are lost, in both directions.
    pub(super) cut_off: Option<usize>,
    /// The replica of shard 1 to which each edge has last sent a follow request.
    pub(super) followed: [usize; NODES],
    work: [Work; NODES],
    outboxes: [Outbox; NODES],
}

fn node_of(address: Option<Address>) -> usize {
    match address.unwrap() {
        Address::Replica { replica, .. } => replica.0.into(),
        Address::Edge(edge) => (edge.0 - FIRST_EDGE) as usize,
    }
}

impl Nodes {
    pub(super) fn new(shards: u32) -> Self {
        Self::with(shards, |_| {})
    }

    pub(super) fn with(shards: u32, configure: fn(&mut Cluster)) -> Self {
        let shard = || {
            let mut cluster = Cluster::new(3);
            cluster.config.sessions = 8;
            cluster.protocol_timeouts = ProtocolTimeouts::recommended();
            configure(&mut cluster);
            cluster.upgraded()
        };
        let mut harness = Harness::on(shard());
        for _ in 1..shards {
            let mut other = shard().rejecting_replays();
            other.pass(harness.cluster.now.mono.since(other.now.mono));
            harness.others.push(other);
        }

        let ids: Vec<_> = (1..=shards).map(ShardId).collect();
        let mut map = ShardMap::default();
        map.is_complete = true;
        map.replicas = ids.iter().map(|id| (*id, (0..3).map(ReplicaId).collect())).collect();
        map.tenants.insert(TenantId(1), TenantShards { shards: ids, is_dedicated: false });

        harness.add_edge(FIRST_EDGE + 2);
        harness.add_edge(FIRST_EDGE + 3);
        let now = harness.cluster.now;
        for node in 0..NODES {
            let edge = harness.edge(node);
            edge.align_ticks();
            edge.set_shard_map(now, map.clone());
        }
        harness.pass(50);

        let mut users: Vec<_> = (0..NODES).map(|node| harness.user(node, &format!("user{node}"))).collect();
        for user in &mut users {
            user.ok(&mut harness, "rooms", json!({}));
        }

        Self {
            harness,
            users,
            has_old_replicas: false,
            cut_off: None,
            followed: [0; NODES],
            work: Default::default(),
            outboxes: Default::default(),
        }
    }

    pub(super) fn shard(&mut self, number: usize) -> &mut Cluster {
        if number == 1 { &mut self.harness.cluster } else { &mut self.harness.others[number - 2] }
    }

    /// Runs until the shards are idle, and then until this many milliseconds into a cycle.
    pub(super) fn rest(&mut self, phase: u64) {
        let now = self.harness.cluster.now.mono;
        let cycle = now.after(Upkeep::CYCLE).next_multiple(Upkeep::CYCLE);
        self.pass(cycle.since(now).as_millis() as u64 + phase);
    }

    /// The work of each node in one idle cycle.
    pub(super) fn idle_work(&mut self) -> [Work; NODES] {
        self.rest(100);
        self.work = Default::default();
        self.pass(Upkeep::CYCLE.as_millis() as u64);
        self.work
    }

    pub(super) fn send(&mut self, node: usize, command: &serde_json::Value) {
        let text = command.to_string();
        let connection = self.users[node].connection;
        self.harness.turn(node, Some(EdgeEvent::Frame { connection, bytes: text.as_bytes() }));
        self.settle();
    }

    /// The milliseconds until a node's user receives this text.
    pub(super) fn time_until(&mut self, node: usize, text: &str) -> u64 {
        for elapsed in 0..5_000 {
            if self.harness.frames(self.users[node].connection).concat().contains(text) {
                return elapsed;
            }
            self.pass(1);
        }
        panic!("user {node} does not receive {text}");
    }

    pub(super) fn pass(&mut self, millis: u64) {
        for _ in 0..millis {
            let mut now = self.harness.cluster.now;
            now.mono = now.mono.after(STEP);
            now.wall.0 += STEP.as_nanos() as u64;
            let is_due = |node: &Node| node.deadline().is_some_and(|at| at <= now.mono);

            for number in 1..=self.harness.others.len() + 1 {
                let shard = self.shard(number);
                shard.now = now;
                for at in 0..3 {
                    if shard.nodes[at].as_ref().is_some_and(is_due) {
                        shard.turn(at, None);
                    }
                }
            }

            for node in 0..NODES {
                if is_due(&self.harness.edges[node].1) {
                    self.harness.turn(node, None);
                }
                self.flush(node);
            }
            self.settle();
        }
    }

    fn settle(&mut self) {
        while let frames = self.collect()
            && !frames.is_empty()
        {
            for frame in frames {
                self.queue(frame);
            }
        }
    }

    /// Completes all disk operations, and takes the frames that have been sent.
    fn collect(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        for number in 1..=self.harness.others.len() + 1 {
            let shard = self.shard(number);
            for at in 0..3 {
                while shard.complete_one(at) {}
            }
            frames
                .extend(shard.collect().into_iter().map(|sent| renumbered(sent.2, ShardId(number as u32)).2));
        }

        for (_, _, side) in &mut self.harness.edges {
            frames.extend(side.sent.drain(..).map(|sent| sent.2));
        }
        frames
    }

    fn queue(&mut self, frame: Frame) {
        let node = node_of(frame.header.from());
        if node == node_of(frame.header.to()) {
            return self.deliver(frame);
        }
        if self.cut_off.is_some_and(|it| it == node || it == node_of(frame.header.to())) {
            return;
        }

        self.outboxes[node].upkeep.on_queued(&frame.header);
        self.outboxes[node].frames.push(frame);
        self.flush(node);
    }

    fn flush(&mut self, node: usize) {
        let outbox = &mut self.outboxes[node];
        if !outbox.upkeep.try_flush(self.harness.cluster.now.mono) || outbox.frames.is_empty() {
            return;
        }

        let frames = std::mem::take(&mut outbox.frames);
        let peers: BTreeSet<_> = frames.iter().map(|frame| node_of(frame.header.to())).collect();
        self.work[node].signatures += 1;
        self.work[node].writes += peers.len();

        for frame in frames {
            self.deliver(frame);
        }
    }

    fn deliver(&mut self, mut frame: Frame) {
        let header = frame.header;
        let from = header.from().unwrap();
        let to = header.to().unwrap();
        if matches!(to, Address::Edge(_)) {
            return self.harness.turn(node_of(header.to()), Some(EdgeEvent::Received { from, frame }));
        }

        if header.command() == Command::Follow && header.shard.get() == SHARD.0 {
            self.followed[node_of(header.from())] = node_of(header.to());
        }
        if self.has_old_replicas && header.command() == Command::PingClient && Upkeep::is_routine(&header) {
            frame.header.flags = 0.into();
            frame.seal(from, to, header.incarnation.get(), header.counter.get());
        }

        let (from, to, frame) = renumbered(frame, SHARD);
        self.shard(header.shard.get() as usize).deliver(from, to, frame);
    }
}
