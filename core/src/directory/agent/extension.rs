//! The gates for the kinds of change that versions 0.1.1 and 0.1.2 do not know.
//!
//! Invariant: no such change precedes [`Change::Extend`] or [`Change::Upgrade`], and each of those is proposed only while no
//! node is known to need the older format. An older node stops applying the log at it.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use litemap::LiteMap;

use super::Agent;
use super::gossip::Message;
use crate::directory::balancer::{Action, Step};
use crate::directory::observed::SILENT;
use crate::directory::requests::Refusal;
use crate::directory::roster::{KnownKey, TenantKeys};
use crate::directory::state::{Change, NodeId, NodeState};
use crate::directory::upgraded::{EXTENDED_RELEASE, UPGRADED_RELEASE};
use crate::errors::ErrorCode;
use crate::shard::map::DIRECTORY;
use crate::types::{Address, Instant, TenantId};

/// The most processes that are tracked. An edge has a new address after each start.
const PROCESSES_MAX: usize = 8192;

/// What an agent knows of its configuration, beyond [`AgentConfig`](super::AgentConfig).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Profile {
    pub name: String,
    /// It counts for a node that has only an edge. The directory has the regions of the others.
    pub region: String,
    /// The node must stay able to go back to the previous release.
    pub holds_release: bool,
    /// The names of the configured nodes that have only an edge.
    pub edges: Vec<String>,
    /// The configured keys of edges and operators.
    pub keys: Vec<KnownKey>,
    /// The configured public keys of tenants. `None` on a node that does not use them.
    pub tenants: Option<BTreeMap<TenantId, TenantKeys>>,
}

/// The processes that have sent a frame recently, until the directory is upgraded.
#[derive(Debug, Default)]
pub(super) struct Processes(LiteMap<Address, Process>);

#[derive(Debug, Default)]
struct Process {
    at: Instant,
    incarnation: u64,
    /// The newest shard release that it has announced. Zero for a binary that announces none.
    release: u32,
    name: String,
    holds_release: bool,
}

impl Agent {
    /// Call it before the first tick, and after a reload.
    pub fn set_profile(&mut self, profile: Profile) {
        self.profile = profile;
    }

    /// Succeeds if the kinds of change of version 0.1.2 may be proposed. On the coordinator, the refusal names what is
    /// waited for.
    pub fn require_extended(&self) -> Result<(), Refusal> {
        self.require_release(EXTENDED_RELEASE)
    }

    /// Like [`Self::require_extended`], for every kind of change.
    #[doc(hidden)]
    pub fn require_upgraded(&self) -> Result<(), Refusal> {
        self.require_release(UPGRADED_RELEASE)
    }

    fn require_release(&self, release: u32) -> Result<(), Refusal> {
        if self.directory().lowest_release() >= release {
            return Ok(());
        }

        match self.obstacle(release) {
            Some(cause) if self.has_all_heartbeats() => Err(Refusal::new(
                ErrorCode::PlacementInvalid,
                format!("this needs a finished upgrade of all nodes, but {cause}"),
            )),
            _ => Err(Refusal::new(ErrorCode::DirectoryUnavailable, "the directory is being upgraded")),
        }
    }

    /// Precedes each heartbeat.
    pub(super) fn send_support(&mut self, to: Address) {
        if self.directory().is_upgraded() {
            return;
        }

        let name = self.profile.name.clone();
        let holds_release = self.profile.holds_release;
        self.send(to, &Message::Release { name: name.clone(), holds_release, release: UPGRADED_RELEASE });
        if !self.directory().is_extended() {
            self.send(to, &Message::Support { name, holds_release });
        }
    }

    pub(super) fn track_process(&mut self, from: Address, incarnation: u64, message: &Message) {
        let now = self.now;
        let processes = &mut self.processes.0;
        if self.log.directory().is_upgraded() {
            return processes.clear();
        }

        processes.retain(|_, process| now.since(process.at) < SILENT);
        if processes.len() >= PROCESSES_MAX && !processes.contains_key(&from) {
            return;
        }

        let process = processes.entry(from).or_default();
        if process.incarnation != incarnation {
            *process = Process { incarnation, ..Process::default() };
        }
        process.at = now;

        if let Message::Support { name, holds_release } | Message::Release { name, holds_release, .. } =
            message
        {
            process.name.clone_from(name);
            process.holds_release = *holds_release;
            process.release = process.release.max(EXTENDED_RELEASE);
        }
        if let Message::Release { release, .. } = message {
            process.release = *release;
        }
    }

    /// Whether this node has coordinated for long enough to have a heartbeat of every process that reaches it.
    pub(super) fn has_all_heartbeats(&self) -> bool {
        self.leading(DIRECTORY).and_then(|report| report.leads_for) >= Some(SILENT)
    }

    /// The change that opens the next gate, if nothing holds it back.
    pub(super) fn extend(&self) -> Option<Step> {
        let directory = self.directory();
        if directory.is_upgraded() || !(self.is_new_cluster() || self.has_all_heartbeats()) {
            return None;
        }

        let release = if directory.is_extended() { UPGRADED_RELEASE } else { EXTENDED_RELEASE };
        let change = if directory.is_extended() { Change::Upgrade { release } } else { Change::Extend };
        self.obstacle(release).is_none().then(|| Step {
            action: Action::Change(change),
            reason: "upgrade the format of the directory".into(),
        })
    }

    /// Its spare nodes and its edges may not have been installed yet, so they count only if they run.
    fn is_new_cluster(&self) -> bool {
        self.directory().spreads && !self.directory().is_complete
    }

    /// Why the directory may not yet have the format of this release.
    fn obstacle(&self, release: u32) -> Option<String> {
        let directory = self.directory();
        let is_new = self.is_new_cluster();
        let running = || self.processes.0.iter().filter(|(_, process)| self.now.since(process.at) < SILENT);
        let upgraded = || running().map(|(_, process)| process).filter(|process| process.release >= release);

        let own_hold = self.profile.holds_release.then_some(&self.profile.name);
        let other_hold = upgraded().find(|process| process.holds_release).map(|process| &process.name);
        if let Some(name) = other_hold.or(own_hold) {
            return Some(format!("node {name} has storage.hold_release"));
        }

        let nodes = directory.nodes.values().filter(|node| node.state != NodeState::Removed);
        for node in nodes.filter(|node| Some(node.id) != self.node()) {
            match running().find(|(address, _)| **address == node.id.address()) {
                Some((_, process)) if process.release >= release => {}
                Some(_) => return Some(format!("node {} runs an older release", node.name)),
                None if is_new && directory.replicas_on(node.id).next().is_none() => {}
                None => return Some(format!("node {} is down: start or remove it", node.name)),
            }
        }

        let is_missing = |edge: &&String| !is_new && upgraded().all(|process| process.name != **edge);
        if let Some(edge) = self.profile.edges.iter().find(is_missing) {
            let is_listed = directory.roster.peers.contains_key(edge);
            let removal = if is_listed { "run `tigerctl node remove`" } else { "delete it from [nodes]" };
            return Some(format!("edge {edge} is down or runs an older release: upgrade it, or {removal}"));
        }
        running()
            .any(|(address, process)| NodeId::of(*address).is_none() && process.release < release)
            .then(|| "an edge runs an older release".into())
    }
}
