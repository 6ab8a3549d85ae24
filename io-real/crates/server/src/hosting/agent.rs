//! The driver of the node's [`Agent`], on the main loop.
//!
//! Invariant: without a directory, a replica that stops ends the process. With one, it ends only itself.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::directory::agent::{Agent, AgentConfig, Output};
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId, Notice};
use tigerchat_core::io::{Fatal, FileId};
use tigerchat_core::node::Node;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::lineage::ForkPlan;
use tigerchat_core::types::{Instant, Now, ReplicaId, ShardId};
use tigerchat_node::metrics::Placement;
use tigerchat_runtime::net::frame_decoder::Receiver;
use tigerchat_runtime::net::peers::WAITING_MAX;
use tigerchat_runtime::shard::PAYLOAD_MAX;
use tracing::{error, info, warn};

use super::files::{Files, Start, Task, Worker};
use super::loops::Input;
use super::{Hosting, Store, seats};
use crate::front::host::Host;
use crate::outside::Outside;
use crate::reactor::LoopError;

/// Buffers of each size for the agent's frames.
const FRAMES: usize = 2 * WAITING_MAX;

const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// It must not block.
pub type OnChange = Box<dyn Fn(&Arc<Directory>) + Send>;

pub struct AgentPlan {
    pub config: AgentConfig,
    /// The cached log.
    pub log: DirectoryLog,
    pub past: Past,
    /// `None` for an edge without a folder.
    pub store: Option<Box<dyn Store>>,
    /// The most event loops, the main one included.
    pub loops: usize,
    /// It is called with each version of the directory.
    pub on_change: Option<OnChange>,
}

/// What a node knows of its cluster's history, apart from the directory.
#[derive(Debug, Default)]
pub struct Past {
    /// See [`Agent::set_reached`].
    pub reached: (u64, u64),
    /// The forks from before the cluster had a directory.
    pub forks: Vec<ForkPlan>,
    /// The replicas whose files are in its folder.
    pub files: Vec<(ShardId, ReplicaId)>,
    /// Some of those files may be another node's.
    pub may_share_folder: bool,
}

impl AgentPlan {
    /// The most bytes of the directory's log in one frame.
    pub const CHUNK: usize = 32 * 1024;
}

pub(super) struct Driver {
    agent: Agent,
    files: Option<Files>,
    forks: Vec<ForkPlan>,
    on_change: Option<OnChange>,
    /// The agent has had input since its last tick that cannot wait for its deadline.
    has_news: bool,
    is_retired: bool,
    steps: u64,
    /// When to measure the disk. `None` while that is in progress, and on a node without replicas.
    measure_at: Option<Instant>,
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.agent.fmt(f)
    }
}

impl Driver {
    pub(super) fn stop(self) {
        self.files.into_iter().for_each(Files::stop);
    }
}

impl Hosting {
    /// Call it after the edge and the first replica have been added.
    pub(crate) fn set_agent(
        &mut self,
        plan: AgentPlan,
        node: &mut Node,
        outside: &mut Outside,
    ) -> io::Result<()> {
        let AgentPlan { config, log, past, store, loops, on_change } = plan;
        let (cluster, address, needs_cache) =
            (config.cluster, config.address, NodeId::of(config.address).is_some());
        let pool = Pool::lazy(&[4096, 64 * 1024, PAYLOAD_MAX].map(|size| Class { size, count: FRAMES }));
        // Frames for an edge's agent arrive in the edge's buffers.
        if needs_cache {
            outside.peers.add_receiver(Receiver { address, pool: pool.clone(), payload_max: PAYLOAD_MAX });
        }
        outside.peers.set_agent(cluster, address, config.shards.is_some());
        let (started, main) = (outside.started, Arc::clone(&self.mailbox));
        self.ping = store.as_ref().map_or(self.ping, |store| store.plan().timeouts.ping);
        let profile = store.as_ref().map(|store| store.profile()).unwrap_or_default();
        let files = store
            .map(|store| Files::start(Worker { store, cluster, needs_cache, started, main }))
            .transpose()?;
        let mut agent = Agent::new(config, log, pool, outside.now);
        agent.set_profile(profile);
        agent.set_reached(past.reached);
        agent.set_files(&past.files);
        agent.set_shared_folder(past.may_share_folder);
        self.loops_max = loops;
        self.driver = Some(Driver {
            agent,
            files,
            forks: past.forks,
            on_change,
            has_news: true,
            is_retired: false,
            steps: 0,
            measure_at: needs_cache.then_some(Instant(0)),
        });
        // The links need the cached directory before the first frame arrives.
        self.tick(false, node, outside);
        Ok(())
    }

    pub(crate) fn agent(&mut self) -> Option<&mut Agent> {
        self.driver.as_mut().map(|driver| &mut driver.agent)
    }

    /// The directory, if the cluster has one.
    pub(super) fn directory(&self) -> Option<&Arc<Directory>> {
        self.driver.as_ref().map(|driver| driver.agent.directory()).filter(|directory| directory.exists())
    }

    /// Without shards the agent sends nothing, so its heartbeat is no reason to wake.
    pub(crate) fn deadline(&self, is_sharded: bool) -> Option<Instant> {
        let driver = self.driver.as_ref()?;
        if driver.has_news { Some(Instant(0)) } else { is_sharded.then(|| driver.agent.deadline()) }
    }

    /// Whether the node has been emptied for its removal.
    pub(crate) fn is_retired(&self) -> bool {
        self.driver.as_ref().is_some_and(|driver| driver.is_retired)
    }

    pub(super) fn on_notice(&mut self, now: Now, notice: Notice) {
        let Some(driver) = &mut self.driver else { return };
        driver.has_news |= matches!(notice, Notice::Entry { .. });
        driver.agent.on_notice(now, notice);
    }

    pub(super) fn on_stopped(
        &mut self,
        file: FileId,
        why: Option<Fatal>,
        node: &mut Node,
        outside: &mut Outside,
    ) -> Result<(), LoopError> {
        let Some(key) = self.key_of(file) else { return Ok(()) };
        // The directory, which this node is about to get, replaces such a replica.
        let is_replaced = |why| {
            outside.peers.is_sharded()
                && matches!(why, Fatal::FormattedAnew | Fatal::FileOlder | Fatal::Removed)
        };
        if let Some(why) =
            why.filter(|why| self.driver.is_none() || (self.directory().is_none() && !is_replaced(*why)))
        {
            return Err(LoopError::Replica(why));
        }
        let (shard, replica) = (key.0.0, key.1.0);
        match why {
            Some(Fatal::Removed) => info!(shard, replica, "a replica has left its shard"),
            Some(Fatal::FormattedAnew | Fatal::FileOlder) => {
                error!(
                    shard,
                    replica,
                    "a replica's data file was lost or is an older copy: it is replaced if its shard has a quorum"
                );
            }
            Some(why) => error!(shard, replica, "a replica stopped, the others continue: {why}"),
            None if self.replicas[&key].on.is_some() => {
                error!(shard, replica, "a replica panicked, the others continue");
            }
            None => {}
        }
        self.remove(key, node, outside);
        self.agent().into_iter().for_each(|agent| agent.replica_stopped(key.0, key.1, why));
        Ok(())
    }

    pub(super) fn on_missing(&mut self, file: FileId, node: &mut Node, outside: &mut Outside) {
        let Some(key @ (shard, replica)) = self.key_of(file) else { return };
        self.remove(key, node, outside);
        if self.agent().is_some_and(|agent| agent.replica_missing(shard, replica)) {
            error!(
                shard = shard.0,
                replica = replica.0,
                "a replica's data file is missing: it is replaced if its shard has a quorum, and opened if it comes back first"
            );
        }
    }

    /// Lets the agent act on this turn's input. The node's turn must follow.
    pub(crate) fn tick(&mut self, is_draining: bool, node: &mut Node, outside: &mut Outside) {
        let Some(Driver { agent, has_news, .. }) = &mut self.driver else { return };
        *has_news = false;
        agent.set_draining(is_draining);
        agent.set_clients(self.clients);
        agent.tick(outside.now);
        while let Some(output) = self.agent().and_then(Agent::poll) {
            self.carry_out(output, node, outside);
        }
        let Some(driver) = &mut self.driver else { return };
        driver.is_retired = driver.agent.is_retired();
        if let Some(files) = driver.files.as_ref().filter(|_| driver.agent.directory().exists())
            && driver.measure_at.take_if(|at| *at <= outside.now.mono).is_some()
        {
            files.push(Task::Measure);
        }
    }

    pub(super) fn on_disk(&mut self, free: u64, total: u64, now: Now) {
        let Some(driver) = &mut self.driver else { return };
        driver.agent.set_disk(free, total);
        driver.measure_at = Some(now.mono.after(MEASURE_EVERY));
    }

    fn carry_out(&mut self, output: Output, node: &mut Node, outside: &mut Outside) {
        let driver = self.driver.as_mut().expect("it has an output");
        match output {
            Output::Send { to, frame } if outside.peers.is_sharded() => {
                outside.peers.send(driver.agent.config().address, to, frame);
            }
            Output::Order(order) => {
                self.loops.iter_mut().for_each(|other| other.batch.push(Input::Order(order.clone())));
                seats::contain(node, outside, &mut |node, outside| node.obey(&order, outside));
            }
            Output::Changed(directory) => {
                if let Some(mut front) = outside.front.as_ref().map(Host::change) {
                    let (edge, now) = front.edge_mut();
                    let first_forks = driver.forks.iter().map(|plan| &plan.fork);
                    edge.set_lineage(now, first_forks.chain(directory.lineage().forks()).copied().collect());
                    if let Some(map) = driver.agent.shard_map() {
                        edge.set_shard_map(now, map);
                        edge.set_local_replicas(driver.agent.placed_replicas());
                    }
                }
                if directory.exists() {
                    driver.on_change.iter().for_each(|on_change| on_change(&directory));
                    outside.peers.set_directory(directory);
                }
            }
            Output::Store(log) => {
                if let Some(files) = &driver.files {
                    files.store(log);
                }
            }
            Output::Start { config, members } => {
                let if_missing = driver.agent.if_missing(config.shard, config.replica);
                let reusable_mirror = driver.agent.reusable_mirror(config.shard, config.replica);
                let forks = driver.agent.directory().forks_guarding_files(config.shard);
                let lowest_release = driver.agent.directory().lowest_release();
                let as_mirror = driver
                    .agent
                    .as_mirror(config.shard, config.replica)
                    .map(|_| driver.agent.directory().mirror_terms(config.shard));
                let file = self.reserve((config.shard, config.replica));
                let start =
                    Start { config, members, if_missing, reusable_mirror, forks, as_mirror, lowest_release };
                self.push(Task::Start(file, Box::new(start)));
            }
            Output::SetAside { shard, replica } => self.push(Task::SetAside(shard, replica)),
            Output::SetUnlistedAside { shard, replica } => {
                let forks = driver.agent.directory().forks_for_unlisted(shard, &driver.forks);
                self.push(Task::SetUnlistedAside(shard, replica, forks));
            }
            Output::Stop { shard, replica, deletes } => {
                let forks = driver.agent.directory().forks_guarding_files(shard);
                self.remove((shard, replica), node, outside);
                if deletes {
                    self.push(Task::Delete(shard, replica, forks));
                }
            }
            Output::Note { text, is_problem: true } => warn!("directory: {}", text.escape_debug()),
            Output::Note { text, .. } => {
                driver.steps += 1;
                info!("directory: {}", text.escape_debug());
            }
            _ => {}
        }
    }

    fn push(&self, task: Task) {
        let files = self.driver.as_ref().and_then(|driver| driver.files.as_ref());
        files.expect("a node that can host replicas has a store").push(task);
    }

    pub(crate) fn placement(&self) -> Option<Placement> {
        let Driver { agent, steps, .. } = self.driver.as_ref()?;
        Some(Placement {
            node: NodeId::of(agent.config().address),
            directory: Arc::clone(agent.directory()),
            observed: agent.observed(),
            report: agent.report(),
            coordinates: agent.directory().exists() && agent.coordinates(),
            steps: *steps,
            loops: 1 + self.loops.len(),
        })
    }
}
