//! The gate for the kinds of change that release 0.1.1 does not know.
//!
//! Invariant: no such change precedes [`Change::Extend`], and that is proposed only while no node is known to need the
//! older format. A node of 0.1.1 stops applying the log at it.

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

/// The processes that have sent a frame recently, until the directory is extended.
#[derive(Debug, Default)]
pub(super) struct Processes(LiteMap<Address, Process>);

#[derive(Debug, Default)]
struct Process {
    at: Instant,
    incarnation: u64,
    /// Its name, and whether it holds the release. An older binary sends neither.
    support: Option<(String, bool)>,
}

impl Agent {
    /// Call it before the first tick, and after a reload.
    pub fn set_profile(&mut self, profile: Profile) {
        self.profile = profile;
    }

    /// Succeeds if every kind of change may be proposed. On the coordinator, the refusal names what is waited for.
    pub fn require_extended(&self) -> Result<(), Refusal> {
        match self.extension_obstacle() {
            _ if self.directory().is_extended() => Ok(()),
            Some(cause) if self.has_all_heartbeats() => Err(Refusal::new(
                ErrorCode::PlacementInvalid,
                format!("this needs a finished upgrade of all nodes, but {cause}"),
            )),
            _ => Err(Refusal::new(ErrorCode::DirectoryUnavailable, "the directory is being upgraded")),
        }
    }

    /// Precedes each heartbeat.
    pub(super) fn send_support(&mut self, to: Address) {
        if !self.directory().is_extended() {
            let (name, holds_release) = (self.profile.name.clone(), self.profile.holds_release);
            self.send(to, &Message::Support { name, holds_release });
        }
    }

    pub(super) fn track_process(&mut self, from: Address, incarnation: u64, message: &Message) {
        let (now, processes) = (self.now, &mut self.processes.0);
        if self.log.directory().is_extended() {
            return processes.clear();
        }
        processes.retain(|_, process| now.since(process.at) < SILENT);
        if processes.len() < PROCESSES_MAX || processes.contains_key(&from) {
            let process = processes.entry(from).or_default();
            let support = match message {
                Message::Support { name, holds_release } => Some((name.clone(), *holds_release)),
                _ => process.support.take().filter(|_| process.incarnation == incarnation),
            };
            *process = Process { at: now, incarnation, support };
        }
    }

    /// Whether this node has coordinated for long enough to have a heartbeat of every process that reaches it.
    pub(super) fn has_all_heartbeats(&self) -> bool {
        self.leading(DIRECTORY).and_then(|report| report.leads_for) >= Some(SILENT)
    }

    pub(super) fn extend(&self) -> Option<Step> {
        let is_due = !self.directory().is_extended() && (self.is_new_cluster() || self.has_all_heartbeats());
        (is_due && self.extension_obstacle().is_none()).then(|| Step {
            action: Action::Change(Change::Extend),
            reason: "upgrade the format of the directory".into(),
        })
    }

    /// Its spare nodes and its edges may not have been installed yet, so they count only if they run.
    fn is_new_cluster(&self) -> bool {
        self.directory().spreads && !self.directory().is_complete
    }

    fn extension_obstacle(&self) -> Option<String> {
        let (directory, is_new) = (self.directory(), self.is_new_cluster());
        let running = || self.processes.0.iter().filter(|(_, process)| self.now.since(process.at) < SILENT);
        let upgraded = || running().filter_map(|(_, process)| process.support.as_ref());
        let own = (self.profile.name.clone(), self.profile.holds_release);
        if let Some((name, _)) = upgraded().chain([&own]).find(|(_, holds_release)| *holds_release) {
            return Some(format!("node {name} has storage.hold_release"));
        }
        let nodes = directory.nodes.values().filter(|node| node.state != NodeState::Removed);
        for node in nodes.filter(|node| Some(node.id) != self.node()) {
            match running().find(|(address, _)| **address == node.id.address()) {
                Some((_, Process { support: Some(_), .. })) => {}
                Some(_) => return Some(format!("node {} runs an older release", node.name)),
                None if is_new && directory.replicas_on(node.id).next().is_none() => {}
                None => return Some(format!("node {} is down: start or remove it", node.name)),
            }
        }
        let is_missing = |edge: &&String| !is_new && upgraded().all(|(name, _)| name != *edge);
        if let Some(edge) = self.profile.edges.iter().find(is_missing) {
            return Some(format!(
                "edge {edge} is down or runs an older release: upgrade it, or delete it from [nodes]"
            ));
        }
        running()
            .any(|(address, process)| NodeId::of(*address).is_none() && process.support.is_none())
            .then(|| "an edge runs an older release".into())
    }
}
