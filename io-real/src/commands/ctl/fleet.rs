//! The nodes of the operator's configuration, and their control services.

use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;

use super::terminal::Progress;
use crate::cli::stdout::printable;
use crate::commands::Failure;
use crate::config::nodes::Node;
use crate::config::{Config, Overrides};
use crate::error::{joined, numbered};
use crate::net::error::LinkError;
use crate::net::tls::Credentials;
use crate::server::audit::statement::Action;
use crate::server::control::client::{Remote, each, learn_replica_ids};
use crate::server::control::protocol::{NodeStatus, ReplicaStatus, Request};

/// The time between two looks at the nodes while a command waits.
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!("expected one of the nodes ({known}), found {name:?}")))]
    UnknownNode { name: String, known: String },
    #[error("node {node}: {}", printable(&explain(source)))]
    Call { node: String, source: LinkError },
    #[error("{}", numbered(ErrorCode::WaitTimedOut, format_args!("after {} s, {}", after.as_secs(), printable(obstacle))))]
    TimedOut { after: Duration, obstacle: String },
    #[error("{}", joined(.0, "\n"))]
    Several(Vec<Self>),
}

impl FleetError {
    pub fn call(remote: &Remote, source: LinkError) -> Self {
        Self::Call { node: remote.name.clone(), source }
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
pub struct Seen {
    pub name: String,
    pub address: String,
    /// Its replica id according to the configuration.
    pub replica_id: Option<u16>,
    pub status: Option<NodeStatus>,
    /// Why it gave no status.
    pub error: Option<String>,
    /// It answered, but one side does not accept the other's key or cluster.
    #[serde(skip)]
    pub is_rejected: bool,
}

impl Seen {
    pub fn replica(&self) -> Option<&ReplicaStatus> {
        self.status.as_ref()?.replica.as_ref()
    }
}

/// The primary of the newest view, if it is in service.
pub fn primary(nodes: &[Seen]) -> Option<(&Seen, &ReplicaStatus)> {
    let replicas = nodes.iter().filter_map(|node| Some((node, node.replica()?)));
    replicas
        .filter(|(_, replica)| replica.is_primary && replica.in_service)
        .max_by_key(|(_, replica)| replica.view)
}

#[derive(Debug)]
pub struct Fleet {
    pub config: Config,
    pub remotes: Vec<Remote>,
}

impl Fleet {
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let overrides = Overrides::from_process(Vec::new());
        let mut config = Config::load(path, &overrides)?;
        let credentials: Arc<Credentials> = config.credentials(&overrides)?.ok_or_else(|| {
            let cause = "this command needs the nodes' keys, which peers.security = \"plain\" does not use";
            config.values.conflict(&["peers.security"], cause)
        })?;
        learn_replica_ids(&mut config, &credentials);
        Ok(Self { remotes: Remote::all(&config, &credentials, |_| true), config })
    }

    pub fn node(&self, name: &str) -> Result<&Node, FleetError> {
        let names: Vec<&str> = self.remotes.iter().map(|remote| remote.name.as_str()).collect();
        let node = self.config.nodes.iter().find(|node| node.name == name && names.contains(&name));
        node.ok_or_else(|| FleetError::UnknownNode { name: name.into(), known: names.join(", ") })
    }

    pub fn act<T: DeserializeOwned>(
        &mut self,
        node: &str,
        action: Action,
        progress: impl FnMut(Value),
    ) -> Result<T, FleetError> {
        self.node(node)?;
        let remote = self.remotes.iter_mut().find(|remote| remote.name == node).expect("checked");
        remote.act(action, progress).map_err(|error| FleetError::call(remote, error))
    }

    /// Asks every node for its status.
    pub fn survey(&mut self) -> Vec<Seen> {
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
            is_rejected: answer.as_ref().is_err_and(|error| error.rejection().is_some()),
            status: answer.ok(),
        };
        self.remotes.iter().zip(answers).map(seen).collect()
    }

    /// Surveys the nodes until `obstacle` finds none, and shows each one as progress.
    pub fn wait_until(
        &mut self,
        timeout: Duration,
        mut obstacle: impl FnMut(&[Seen]) -> Option<String>,
    ) -> Result<Duration, FleetError> {
        let mut progress = Progress::new();
        while let Some(obstacle) = obstacle(&self.survey()) {
            if progress.elapsed() >= timeout {
                return Err(FleetError::TimedOut { after: timeout, obstacle });
            }
            progress.show(&obstacle);
            sleep(POLL);
        }
        Ok(progress.elapsed())
    }
}
