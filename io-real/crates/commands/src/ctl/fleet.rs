//! The nodes of the operator's configuration and of the directory, and their control services.

use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tigerchat_core::directory::commands::{KnownMembers, NodeAnswer, Survey};
use tigerchat_core::directory::health::Presence;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId, NodeReport, Observed, Refusal};
use tigerchat_core::errors::ErrorCode;
use tigerchat_node::audit::statement::Action;
use tigerchat_node::config::known_keys::KnownKeys;
use tigerchat_node::config::nodes::Node;
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::control::client::{Remote, adopt_directory, each, learn_nodes};
use tigerchat_node::control::protocol::{NodeStatus, ReplicaStatus, Request};
use tigerchat_node::health::presence;
use tigerchat_runtime::error::{Failure, joined, numbered};
use tigerchat_runtime::net::error::LinkError;
use tigerchat_runtime::net::tls::Credentials;
use tigerchat_runtime::stdout::printable;

use super::health::all_silent;
use super::shards::{NO_COORDINATOR, reported};
use super::terminal::Progress;
use super::trust::remembered_keys;

/// The time between two looks at the nodes while a command waits.
const POLL: Duration = Duration::from_millis(100);
/// How long a change of the directory is retried.
const CHANGE_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(crate) enum FleetError {
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!("expected one of the nodes ({known}), found {name:?}")))]
    UnknownNode { name: String, known: String },
    #[error("node {node}: {}", printable(&explain(source)))]
    Call { node: String, source: LinkError },
    #[error("{}", numbered(ErrorCode::WaitTimedOut, format_args!("after {} s, {}", after.as_secs(), printable(obstacle))))]
    TimedOut { after: Duration, obstacle: String },
    #[error("{}", numbered(*.0, printable(.1)))]
    Refused(ErrorCode, String),
    #[error("{}", joined(.0, "\n"))]
    Several(Vec<Self>),
}

impl FleetError {
    pub(crate) fn call(remote: &Remote, source: LinkError) -> Self {
        Self::Call { node: remote.name.clone(), source }
    }
}

impl From<Refusal> for FleetError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.code, refusal.cause)
    }
}

fn explain(error: &LinkError) -> String {
    match error {
        LinkError::Refused(message) => message.clone(),
        _ => numbered(error.rejection().unwrap_or(ErrorCode::PeerUnreachable), error),
    }
}

/// What is known of one node.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Seen {
    pub name: String,
    pub address: String,
    /// Its replica id according to the configuration.
    pub replica_id: Option<u16>,
    pub status: Option<NodeStatus>,
    /// Why it gave no status.
    pub error: Option<String>,
    /// Its answer, for the verdict.
    #[serde(skip)]
    pub presence: Option<Presence>,
    #[serde(skip)]
    pub report: Option<NodeReport>,
    #[serde(skip)]
    pub has_other_keys: bool,
}

impl Seen {
    pub(crate) fn replica(&self) -> Option<&ReplicaStatus> {
        self.status.as_ref()?.replica.as_ref()
    }

    fn answer(&self) -> NodeAnswer {
        let status = self.status.as_ref();
        let lacks_session =
            |it: &NodeStatus| !it.is_leaving() && it.edge.as_ref().is_some_and(|edge| !edge.ready);
        let members = self.replica().map(|it| KnownMembers {
            voters: it.voters.clone(),
            successors: it.successors.clone(),
            highest: it.highest,
        });

        NodeAnswer {
            name: self.name.clone(),
            replica_id: self.replica_id,
            has_other_keys: self.has_other_keys,
            is_up: status.is_some(),
            version: status.map(|it| it.version.clone()).unwrap_or_default(),
            report: self.report.clone(),
            members,
            lacks_session: status.is_some_and(lacks_session),
        }
    }
}

pub(crate) fn survey_of(nodes: &[Seen]) -> Survey {
    Survey { nodes: nodes.iter().map(Seen::answer).collect() }
}

/// The primary of the newest view, if it is in service.
pub(crate) fn primary(nodes: &[Seen]) -> Option<(&Seen, &ReplicaStatus)> {
    let replicas = nodes.iter().filter_map(|node| Some((node, node.replica()?)));
    replicas
        .filter(|(_, replica)| replica.is_primary && replica.in_service)
        .max_by_key(|(_, replica)| replica.view)
}

#[derive(Debug)]
pub(crate) struct Fleet {
    pub config: Config,
    pub remotes: Vec<Remote>,
    pub keys: KnownKeys,
    credentials: Arc<Credentials>,
    log: DirectoryLog,
}

impl Fleet {
    pub(crate) fn load(path: &Path) -> Result<Self, Failure> {
        let overrides = Overrides::from_process(Vec::new());
        let mut config = Config::load(path, &overrides)?;
        let mut credentials: Arc<Credentials> = config.credentials(&overrides)?.ok_or_else(|| {
            let cause = "this command needs the nodes' keys, which peers.security = \"plain\" does not use";
            config.values.conflict(&["peers.security"], cause)
        })?;
        let keys = remembered_keys(&config);
        let log = learn_nodes(&mut config, &mut credentials);
        let mut fleet =
            Self { remotes: Remote::all(&config, &credentials, |_| true), keys, config, credentials, log };
        // A new key must be confirmed while the replicas with the known ones still run.
        if !fleet.config.nodes.iter().all(|node| fleet.keys.has(node)) {
            fleet.learn_keys();
        }
        Ok(fleet)
    }

    pub(crate) fn node(&self, name: &str) -> Result<&Node, FleetError> {
        let names: Vec<&str> = self.remotes.iter().map(|remote| remote.name.as_str()).collect();
        let node = self.config.nodes.iter().find(|node| node.name == name && names.contains(&name));
        node.ok_or_else(|| FleetError::UnknownNode { name: name.into(), known: names.join(", ") })
    }

    pub(crate) fn act<T: DeserializeOwned>(
        &mut self,
        node: &str,
        action: Action,
        progress: impl FnMut(Value),
    ) -> Result<T, FleetError> {
        self.node(node)?;
        let remote = self.remotes.iter_mut().find(|remote| remote.name == node).expect("checked");
        remote.act(action, progress).map_err(|error| FleetError::call(remote, error))
    }

    /// Asks every node for its status, and keeps up with the directory.
    pub(crate) fn survey(&mut self) -> Vec<Seen> {
        let nodes = self.ask_all();
        let newest =
            self.current(&nodes).filter_map(|node| Some((node.report.as_ref()?.version, &node.name))).max();
        let Some((_, name)) = newest.filter(|(version, _)| *version > self.directory().version) else {
            return nodes;
        };
        self.follow(name);
        let is_same = nodes.iter().map(|node| &node.name).eq(self.remotes.iter().map(|remote| &remote.name));
        if is_same { nodes } else { self.ask_all() }
    }

    /// A lost region may still run on a directory of its own.
    fn current<'a>(&self, nodes: &'a [Seen]) -> impl Iterator<Item = &'a Seen> {
        nodes.iter().filter(|node| node.replica_id.is_none_or(|id| !self.directory().is_lost(NodeId(id))))
    }

    /// The node that takes changes. Of several, it is the one that knows the newest version and view.
    fn coordinator(&mut self) -> Option<String> {
        let rank =
            |report: &NodeReport| (report.version, report.replicas.first().map(|replica| replica.view));
        let nodes = self.survey();
        let coordinates = |node: &&Seen| node.status.as_ref().is_some_and(|status| status.coordinates);
        let mut claims: Vec<&Seen> = self.current(&nodes).filter(coordinates).collect();

        claims.retain(|node| !self.has_missed_recovery(&node.name));
        claims.into_iter().max_by_key(|node| node.report.as_ref().map(rank)).map(|node| node.name.clone())
    }

    /// Whether a node may follow a group of the directory that a recovery has given up.
    fn has_missed_recovery(&mut self, node: &str) -> bool {
        let generation = self.directory().position().0;
        if generation == 0 {
            return false;
        }

        let remote = self.remotes.iter_mut().find(|remote| remote.name == node);
        let log = remote.and_then(|remote| remote.directory(&DirectoryLog::default()).ok());
        log.is_none_or(|log| log.directory().position().0 < generation)
    }

    fn ask_all(&mut self) -> Vec<Seen> {
        let answers = each(&mut self.remotes, |remote| remote.ask::<NodeStatus>(&Request::Status));
        for (remote, answer) in self.remotes.iter().zip(&answers) {
            let has_replica = self.node(&remote.name).is_ok_and(|node| node.replica.is_some());
            if let (Ok(status), true) = (answer, has_replica) {
                // A conflict was reported when the configuration was loaded.
                let _ = self.config.assign(&status.replica_ids);
            }
        }
        let seen = |(remote, answer): (&Remote, Result<NodeStatus, LinkError>)| Seen {
            name: remote.name.clone(),
            address: remote.address.to_string(),
            replica_id: self.node(&remote.name).ok().and_then(|node| Some(node.replica?.0)),
            error: answer.as_ref().err().map(ToString::to_string),
            has_other_keys: answer.as_ref().is_err_and(LinkError::is_about_keys),
            presence: Some(presence(self.directory(), &answer)),
            report: answer.as_ref().ok().and_then(NodeStatus::decode_report),
            status: answer.ok().map(|status| NodeStatus { report: None, health: None, ..status }),
        };
        self.remotes.iter().zip(answers).map(seen).collect()
    }

    /// Surveys the nodes until `obstacle` finds none, and shows each one as progress.
    pub(crate) fn wait_until(
        &mut self,
        timeout: Duration,
        mut obstacle: impl FnMut(&[Seen]) -> Option<String>,
    ) -> Result<Duration, FleetError> {
        self.poll(timeout, &mut |fleet| Ok(obstacle(&fleet.survey())))
    }

    /// Repeats `look` until it finds no obstacle, and shows each one as progress.
    pub(crate) fn poll(
        &mut self,
        timeout: Duration,
        look: &mut dyn FnMut(&mut Self) -> Result<Option<String>, FleetError>,
    ) -> Result<Duration, FleetError> {
        let mut progress = Progress::new();
        while let Some(obstacle) = look(self)? {
            if progress.elapsed() >= timeout {
                return Err(FleetError::TimedOut { after: timeout, obstacle });
            }
            progress.show(&obstacle);
            sleep(POLL);
        }
        Ok(progress.elapsed())
    }

    /// The newest version that a node has shown. It does not exist in a cluster with a single shard.
    pub(crate) fn directory(&self) -> &Directory {
        self.log.directory()
    }

    pub(crate) fn log(&self) -> &DirectoryLog {
        &self.log
    }

    pub(crate) fn require_directory(&mut self) -> Result<(), FleetError> {
        let silent = if self.directory().exists() { None } else { all_silent(&self.survey()) };
        match silent {
            Some(cause) => Err(FleetError::Refused(ErrorCode::PeerUnreachable, cause)),
            None if self.directory().exists() => Ok(()),
            None => {
                let cause =
                    "the cluster has a single shard and no directory: `tigerctl shard add` creates one";
                Err(FleetError::Refused(ErrorCode::NoDirectory, cause.into()))
            }
        }
    }

    /// Fetches what a node has of the directory beyond our copy, and adopts its nodes.
    pub(crate) fn follow(&mut self, node: &str) {
        let remote = self.remotes.iter_mut().find(|remote| remote.name == node);
        if let Some(log) = remote.and_then(|remote| remote.directory(&self.log).ok()) {
            self.assume(log);
        }
    }

    /// Adopts a copy of the directory, if it is newer than ours.
    pub(crate) fn assume(&mut self, log: DirectoryLog) {
        if !log.directory().supersedes(self.directory()) {
            return;
        }
        let has_other_nodes = log.directory().nodes != self.directory().nodes
            || log.directory().roster != self.directory().roster;
        adopt_directory(&mut self.config, &mut self.credentials, &log);
        self.log = log;
        if has_other_nodes {
            self.remotes = Remote::all(&self.config, &self.credentials, |_| true);
        }
    }

    /// What the coordinator knows of the nodes, if there is one. Our directory is then at least as new as that.
    pub(crate) fn coordinator_view(&mut self) -> Option<Observed> {
        let name = self.coordinator()?;
        let bytes =
            self.remotes.iter_mut().find(|remote| remote.name == name)?.fetch(&Request::Observed).ok()?;
        self.follow(&name);
        Observed::decode(&bytes).ok()
    }

    /// The coordinator's view or else the nodes' own reports, and whether it is the former.
    pub(crate) fn best_view(&mut self) -> (Observed, bool) {
        if let Some(observed) = self.coordinator_view() {
            return (observed, true);
        }
        let nodes = self.survey();
        (reported(self.directory(), &nodes), false)
    }

    /// Finds the coordinator, and has it make a change. Returns false if the directory was as wanted already.
    pub(crate) fn change(&mut self, action: &Action) -> Result<bool, FleetError> {
        let (mut has_changed, temporary) = (false, format!("{} ", ErrorCode::DirectoryUnavailable.code()));
        self.poll(CHANGE_WITHIN, &mut |fleet| {
            let Some(name) = fleet.coordinator() else {
                return Ok(Some(numbered(ErrorCode::DirectoryUnavailable, NO_COORDINATOR)));
            };
            match fleet.act(&name, action.clone(), drop) {
                Ok(is_new) => has_changed = is_new,
                Err(FleetError::Call { node, source: LinkError::Refused(message) })
                    if !message.starts_with(&temporary) =>
                {
                    return Err(FleetError::Call { node, source: LinkError::Refused(message) });
                }
                Err(error) => return Ok(Some(error.to_string())),
            }
            fleet.follow(&name);
            Ok(None)
        })?;
        Ok(has_changed)
    }
}
