//! The agent of one process: it keeps the cached directory current, decides which replicas run here, and reports them.
//! On the node of the directory's primary, it also coordinates: it runs the balancer, and takes operators' requests.
//!
//! Invariant: chat never waits for an agent. While the directory is down, every node goes on with its cached copy.
//!
//! Its driver passes in frames, notices and time, and carries out every [`Output`] after each [`Agent::tick`].

mod clock;
mod continuity;
mod coordinator;
mod copies;
mod disks;
mod disposal;
mod extension;
mod gossip;
mod hosting;
mod inventory;
mod roll_call;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use self::continuity::Continuity;
pub use self::continuity::IfMissing;
use self::coordinator::Coordinator;
pub use self::coordinator::{Outcome, Proposal};
use self::disposal::DroppedFile;
use self::extension::Processes;
pub use self::extension::Profile;
use self::gossip::Gossip;
use self::hosting::Hosted;
use self::inventory::Inventory;
use self::roll_call::RollCall;
use super::log::DirectoryLog;
use super::state::{Directory, NodeEntry, NodeId, NodeState, Sizes};
use super::steward::{Notice, Order};
use crate::pool::Pool;
use crate::shard::map::{FIRST_SHARD, ShardMap};
use crate::shard::membership::Members;
use crate::store::superblock::ShardConfig;
use crate::types::{Address, ClusterId, Instant, Now, ReplicaId, ShardId, TenantId};
use crate::wire::frame::Frame;

#[derive(Clone, Debug)]
pub struct AgentConfig {
    pub cluster: ClusterId,
    /// [`NodeId::address`] on a node that can host replicas, and otherwise the address of its edge.
    pub address: Address,
    /// The configured nodes that can host replicas, and the configured tenants. A directory starts with these.
    pub nodes: Vec<NodeEntry>,
    pub tenants: Vec<(TenantId, String)>,
    /// For a cluster that is to have a directory from its start, the number of shards.
    pub shards: Option<u32>,
    /// The sizes of a new shard, and of the directory's group.
    pub sizes: Sizes,
    pub directory_sizes: Sizes,
    /// The replica of the first shard that the driver has started by itself, because it knows no directory.
    pub first: Option<(ReplicaId, Sizes)>,
    /// The memory that this node's replicas may take together.
    pub memory_mib: u64,
    /// The most bytes of the log in one frame. Fewer bytes of changes are not compacted.
    pub chunk: usize,
}

/// What the driver is to do. It must finish each `Store`, `Start` and `Stop` before it begins the next of these.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output {
    /// A sealed frame from [`AgentConfig::address`]. It may be lost.
    Send { to: Address, frame: Frame },
    /// For [`Node::obey`](crate::node::Node::obey) on every loop.
    Order(Order),
    /// A new version. Update the routes and the trusted nodes, and give the edge [`Agent::shard_map`].
    Changed(Arc<Directory>),
    /// Replace the cached log durably, or else do not go on to later outputs. See [`DirectoryLog::decode`].
    Store(Vec<u8>),
    /// Open this replica's data file, or else do what [`Agent::if_missing`] says, formatting with `members`. Before it is
    /// opened, heed [`Agent::as_mirror`]. Report a failure, also a later one, with [`Agent::replica_stopped`].
    Start { config: ShardConfig, members: Members },
    /// Stop the replica if it runs, and with `deletes`, delete its data file if there is one. Set the file aside instead if
    /// it is [ahead of a fork](crate::fork::is_ahead).
    Stop { shard: ShardId, replica: ReplicaId, deletes: bool },
    /// Keep the data file of a replica that a recovery has left behind, if there is one, under a name that is never opened.
    SetAside { shard: ShardId, replica: ReplicaId },
    /// A step of the balancer that was taken here, or a problem, for the log.
    Note { text: String, is_problem: bool },
    /// Like [`Self::SetAside`], for a file that the directory does not list. The file may be from its shard's current
    /// history, so it shows lost changes only if it is [ahead of a fork](crate::fork::is_ahead).
    #[doc(hidden)]
    SetUnlistedAside { shard: ShardId, replica: ReplicaId },
}

#[derive(Debug)]
pub struct Agent {
    config: AgentConfig,
    profile: Profile,
    processes: Processes,
    pool: Pool,
    now: Instant,
    log: DirectoryLog,
    /// The version that has been acted on, and its numbers of compactions and of dropped replicas.
    version: u64,
    dropped: (u64, usize),
    dropped_files: Vec<DroppedFile>,
    /// The free and the total bytes of its disk.
    disk: (u64, u64),
    hosted: BTreeMap<(ShardId, ReplicaId), Hosted>,
    is_draining: bool,
    clients: u64,
    gossip: Gossip,
    coordinator: Coordinator,
    continuity: Continuity,
    inventory: Inventory,
    roll_call: RollCall,
    outputs: VecDeque<Output>,
}

impl Agent {
    /// `log` is the cached log, which is empty for a node that knows no directory. `pool` has the buffers of its frames.
    #[must_use]
    pub fn new(config: AgentConfig, log: DirectoryLog, pool: Pool, now: Now) -> Self {
        let first = config.first.iter().map(|(id, _)| ((FIRST_SHARD, *id), Hosted::started(now.mono)));
        let mut agent = Self {
            hosted: first.collect(),
            config,
            profile: Profile::default(),
            processes: Processes::default(),
            pool,
            now: now.mono,
            version: log.directory().version,
            log,
            dropped: (0, 0),
            dropped_files: Vec::new(),
            disk: (0, 0),
            is_draining: false,
            clients: 0,
            gossip: Gossip::new(now),
            coordinator: Coordinator::default(),
            continuity: Continuity::default(),
            inventory: Inventory::default(),
            roll_call: RollCall::default(),
            outputs: VecDeque::new(),
        };
        agent.announce();
        agent
    }

    /// Applies a reloaded configuration.
    pub fn reconfigure(&mut self, nodes: Vec<NodeEntry>, tenants: Vec<(TenantId, String)>) {
        (self.config.nodes, self.config.tenants) = (nodes, tenants);
    }

    #[must_use]
    pub fn config(&self) -> &AgentConfig {
        &self.config
    }

    #[must_use]
    pub fn log(&self) -> &DirectoryLog {
        &self.log
    }

    #[must_use]
    pub fn directory(&self) -> &Arc<Directory> {
        self.log.directory()
    }

    /// The map for this process's edge. `None` in a cluster that has no directory, and is not to have one from its start.
    #[must_use]
    pub fn shard_map(&self) -> Option<ShardMap> {
        (self.directory().exists() || self.config.shards.is_some())
            .then(|| ShardMap { is_standby: self.is_standby(), ..self.directory().shard_map() })
    }

    fn is_standby(&self) -> bool {
        self.directory().standby().is_some_and(|it| {
            self.node().map_or(it.name == self.profile.region, |node| it.nodes.contains(&node))
        })
    }

    /// The replicas that the directory places on this node.
    #[must_use]
    pub fn placed_replicas(&self) -> Vec<Address> {
        let all = self
            .directory()
            .data_shards()
            .flat_map(|shard| self.directory().placed(shard).map(|it| (shard.id, it)));
        let ours = all.filter(|(_, it)| Some(it.node) == self.node());
        ours.map(|(shard, it)| Address::Replica { shard, replica: it.id }).collect()
    }

    /// Whether this node is being removed and has no replica left, so that its edge should send its clients away.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        let entry = self.node().and_then(|node| self.directory().nodes.get(&node));
        self.hosted.is_empty()
            && entry.is_some_and(|entry| match entry.state {
                NodeState::Active => false,
                NodeState::Retiring => !self.directory().keeps_old_files_on(entry.id),
                NodeState::Removed => true,
            })
    }

    /// A draining node gives its leaderships away, also while the directory is down, and gets no leaders or replicas.
    pub fn set_draining(&mut self, is_draining: bool) {
        if core::mem::replace(&mut self.is_draining, is_draining) != is_draining {
            self.gossip.expedite();
        }
    }

    /// The bytes of the disk with the data files. Until they are given, the balancer assumes that any file fits.
    pub fn set_disk(&mut self, free: u64, total: u64) {
        self.disk = (free, total);
    }

    /// The number of its edge's connections. A node is removed only when it has none.
    pub fn set_clients(&mut self, clients: u64) {
        self.clients = clients;
    }

    /// Takes what [`Node::take_notices`](crate::node::Node::take_notices) has returned on any loop.
    pub fn on_notice(&mut self, now: Now, notice: Notice) {
        self.advance(now.mono);
        match notice {
            Notice::Report(report) => self.on_report(report),
            Notice::Size(shard, id, bytes) => {
                self.hosted.get_mut(&(shard, id)).into_iter().for_each(|it| it.bytes = bytes);
            }
            Notice::Health(view, facts) => self.on_health(view, facts),
            Notice::Entry { .. } if self.continuity.is_switching => {}
            Notice::Entry { version, entry } => self.log.append(version, &entry),
        }
    }

    /// Does what is due. Call it after any input, and at [`Self::deadline`].
    pub fn tick(&mut self, now: Now) {
        self.advance(now.mono);
        if self.directory().version > self.version {
            (self.version, self.continuity.is_switching) = (self.directory().version, false);
            self.outputs.push_back(Output::Store(self.log.bytes().into()));
            self.announce();
            self.gossip.expedite();
            if self.directory().open_split().is_some() && self.coordinates() {
                self.push_version();
            }
        }
        if self.now >= self.deadline() {
            self.set_unlisted_aside();
            self.supervise_replicas();
            self.send_heartbeats();
            self.ask_for_leaders();
            self.coordinator.may_have_changed = true;
        }
        if core::mem::take(&mut self.coordinator.may_have_changed) {
            self.coordinate();
        }
    }

    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.gossip.due
    }

    /// The next thing to do.
    pub fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn node(&self) -> Option<NodeId> {
        NodeId::of(self.config.address)
    }

    fn advance(&mut self, now: Instant) {
        self.gossip.discount_stall(now.since(self.now));
        self.now = now;
    }

    /// Acts on the current version of the directory.
    fn announce(&mut self) {
        let directory = self.directory().clone();
        self.outputs.push_back(Output::Changed(directory.clone()));
        self.outputs.push_back(Output::Order(Order::Directory(directory)));
        self.follow_placement();
    }
}
