//! The part of the control service that runs on the event loop: short jobs from its threads, and the state of a drain.
//! Nothing here blocks.

use std::time::{Duration, Instant};

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::agent::Agent;
use tigerchat_core::edge::{ConnectionInfo, Edge};
use tigerchat_core::io::{EdgeEffect, Io, Transport};
use tigerchat_core::node::Node;
use tigerchat_core::order::Collect as _;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::shard::membership::Role;
use tigerchat_core::types::{ConnectionId, Now, ReplicaId};
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_runtime::channel::Receiver;
use tigerchat_runtime::net::peers::Peers;

use super::protocol::{Connection, EdgeStatus, NodeStatus, ReplicaStatus};
use super::recorder::Recorder;
use crate::metrics::quorum_contact;

/// Connections that one job visits.
const PAGE: usize = 1024;
/// The pause between the attempts of a drained primary to transfer leadership.
const TRANSFER_RETRY: Duration = Duration::from_millis(250);

pub struct Job(pub Box<dyn FnOnce(&mut Turn<'_>) + Send>);

impl std::fmt::Debug for Job {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Job")
    }
}

/// What a job can reach.
#[derive(Debug)]
pub struct Turn<'a> {
    pub peers: &'a mut Peers,
    node: &'a Node,
    edge: Option<&'a mut Edge>,
    agent: Option<&'a mut Agent>,
    control: &'a mut OnLoop,
    now: Now,
    effects: Vec<EdgeEffect>,
}

#[derive(Debug)]
pub struct OnLoop {
    pub is_stopping: bool,
    pub recorder: Recorder,
    jobs: Receiver<Job>,
    ping: Duration,
    drain: Option<Drain>,
}

#[derive(Debug)]
struct Drain {
    /// The voters that may take over, which are tried in turn.
    successors: Vec<u16>,
    attempts: usize,
    next_attempt: Instant,
}

impl OnLoop {
    pub(super) fn new(jobs: Receiver<Job>, recorder: Recorder, ping: Duration) -> Self {
        Self { is_stopping: false, recorder, jobs, ping, drain: None }
    }

    pub fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    pub fn take_jobs(&self) -> Vec<Job> {
        self.jobs.try_iter().collect()
    }

    /// Returns what the jobs have to send to clients.
    pub fn run(
        &mut self,
        jobs: Vec<Job>,
        (node, edge): (&Node, Option<&mut Edge>),
        agent: Option<&mut Agent>,
        peers: &mut Peers,
        now: Now,
    ) -> Vec<EdgeEffect> {
        let mut turn = Turn { peers, node, edge, agent, control: self, now, effects: Vec::new() };
        jobs.into_iter().for_each(|job| job.0(&mut turn));
        turn.effects
    }

    /// Call it after each turn.
    pub fn after_turn(&mut self, node: &mut Node, io: &mut impl Io) {
        self.recorder.record(node);
        // With a directory, the agent moves the leaders off a draining node.
        let Some((file, replica)) = node.replicas().next().filter(|_| !node.has_directory()) else { return };
        let is_due =
            |drain: &&mut Drain| replica.observe().is_primary && drain.next_attempt <= Instant::now();
        if let Some(drain) = self.drain.as_mut().filter(is_due) {
            // The last attempt of each round lets the replica choose, in case those voters have failed since.
            let target = drain.successors.get(drain.attempts % (drain.successors.len() + 1));
            let _ = node.hand_over(file, target.copied().map(ReplicaId), io);
            (drain.attempts, drain.next_attempt) = (drain.attempts + 1, Instant::now() + TRANSFER_RETRY);
            io.turn_ended();
        }
    }
}

pub(super) fn voters_and_standbys(replica: &Replica<Chat>) -> (Vec<u16>, Vec<u16>) {
    let members = replica.members();
    let ids = members.ids().map(|id| id.0).collect_set();
    ids.into_iter().partition(|id| members.is_voter(ReplicaId(*id)))
}

fn replica_status(replica: &Replica<Chat>, ping: Duration) -> ReplicaStatus {
    let (state, members) = (replica.observe(), replica.members());
    let ((voters, standbys), quorums) = (voters_and_standbys(replica), members.quorums());
    let (reached, needed) = quorum_contact(replica, ping);
    ReplicaStatus {
        id: replica.config().replica.0,
        in_service: state.status == Status::Normal
            && !state.state_lost
            && !state.transferring
            && reached >= needed,
        view: state.view,
        is_primary: state.is_primary,
        commit: state.commit,
        lag: state.commit_max.saturating_sub(state.commit),
        transfer: replica.transfer().map(|progress| progress.to_string()),
        voters,
        standbys,
        successors: members.list().iter().filter(|it| it.role == Role::Successor).map(|it| it.id.0).collect(),
        highest: members.highest.0,
        quorum: quorums.replication.max(quorums.view_change).into(),
    }
}

/// Which connections a job concerns.
#[derive(Clone, Debug)]
pub struct Filter {
    pub tenant: Option<u32>,
    pub user: Option<String>,
}

impl Filter {
    fn matches(&self, connection: &ConnectionInfo<'_>) -> bool {
        let (tenant, user) = connection.user.map(|(tenant, user)| (tenant.0, user)).unzip();
        (self.tenant.is_none() || self.tenant == tenant)
            && (self.user.is_none() || self.user.as_deref() == user)
    }
}

impl Turn<'_> {
    pub(super) fn set_replicas(&mut self, replicas: &[ReplicaId]) {
        if let Some(edge) = self.edge.as_deref_mut() {
            edge.set_replicas(self.now, replicas);
        }
    }

    /// The node's agent. Its outputs are carried out after the jobs.
    pub fn agent(&mut self) -> Option<&mut Agent> {
        self.agent.as_deref_mut()
    }

    pub(crate) fn status(&self) -> NodeStatus {
        let edge = self.edge.as_deref().map(|edge| (edge.is_ready(), edge.stats()));
        NodeStatus {
            version: env!("CARGO_PKG_VERSION").into(),
            draining: self.control.is_draining(),
            stopping: self.control.is_stopping,
            replica: self
                .node
                .replicas()
                .find(|(_, replica)| replica.config().shard == FIRST_SHARD)
                .map(|(_, replica)| replica_status(replica, self.control.ping)),
            edge: edge.map(|(ready, stats)| EdgeStatus {
                ready,
                connections: stats.connections,
                subscriptions: stats.subscriptions,
            }),
            clock: Some(tigerchat_runtime::clock::status()),
            ..NodeStatus::default()
        }
    }

    pub fn drain(&mut self, over: Duration, successors: Vec<u16>) {
        self.control.drain = Some(Drain { successors, attempts: 0, next_attempt: Instant::now() });
        if let Some(edge) = self.edge.as_deref_mut() {
            edge.begin_drain(self.now, over);
        }
    }

    /// Returns false if the node is stopping, which cannot be reversed.
    pub(crate) fn undrain(&mut self) -> bool {
        if self.control.is_stopping {
            return false;
        }
        self.control.drain = None;
        let is_retired = self.agent.as_ref().is_some_and(|agent| agent.is_retired());
        if let Some(edge) = self.edge.as_deref_mut().filter(|_| !is_retired) {
            edge.end_drain();
        }
        true
    }

    /// The matching connections of the page that begins at `first`, and where the next page begins.
    pub(crate) fn connections(&self, first: u64, filter: &Filter) -> (Vec<Connection>, Option<u64>) {
        let mut all =
            self.edge.as_deref().into_iter().flat_map(|edge| edge.connections_from(ConnectionId(first)));
        let page = all.by_ref().take(PAGE).filter(|it| filter.matches(it)).map(|it| Connection {
            id: it.id.0,
            transport: match it.transport {
                Transport::WebSocket => "stream".into(),
                Transport::Line => "line".into(),
                Transport::Http => "request".into(),
            },
            tenant: it.user.map(|(tenant, _)| tenant.0),
            user: it.user.map(|(_, user)| user.into()),
            address: it.address.map(|address| address.to_string()),
            age_s: it.age.as_secs(),
            subscriptions: it.subscriptions,
            queued_bytes: it.queued,
        });
        (page.collect(), all.next().map(|next| next.id.0))
    }

    /// Closes the matching connections of a page. Returns their number, and where the next page begins.
    pub fn disconnect(&mut self, first: u64, filter: &Filter) -> (usize, Option<u64>) {
        let (page, next) = self.connections(first, filter);
        let Some(edge) = self.edge.as_deref_mut() else { return (0, None) };
        (
            page.iter()
                .filter(|it| edge.disconnect(self.now, ConnectionId(it.id), &mut self.effects))
                .count(),
            next,
        )
    }
}
