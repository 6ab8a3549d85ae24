//! How a node learns whether a restore has made its cluster. No restore runs on an edge-only node, on a node that is added
//! later, or on a new volume.
//!
//! Invariant: a node that has started without data does not deny a restore until another node has. Nodes that are added
//! together trust each other before the cluster trusts them. A denial is never stored, so a restart corrects a wrong one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tigerchat_runtime::net::tls::Credentials;

use super::client::{Remote, ask_others};
use super::protocol::Request;
use crate::backup::marker;
use crate::config::Config;
use crate::data_file::superblock_of;
use crate::recovery::files;

/// The field of a node's configuration in force. It is null while the node does not know, and absent in 0.1.2.
pub(super) const RESTORED: &str = "restored";

/// The wait for the others after a denial, because the data may have been moved without its marker.
const AFTER_DENIAL: Duration = Duration::from_millis(500);

/// Whether a starting node would have the marker of a restore: it has data of the cluster, or is about to begin it.
pub fn would_have_marker(config: &Config) -> bool {
    let has_joined = |path| {
        superblock_of(path).is_ok_and(|found| !found.members.is_unknown() || found.members.is_mirror())
    };
    config.may_begin_again() || files::list(config).iter().any(|(path, ..)| has_joined(path))
}

/// Asks the nodes with replicas unless the answer is known, and waits for up to `patience`. A restore leaves its marker here too.
pub fn learn_restore(config: &mut Config, credentials: Option<&Arc<Credentials>>, patience: Duration) {
    if config.is_restored.is_none() {
        // Over plain links, a node cannot ask.
        config.is_restored = credentials.map_or(Some(false), |it| ask(config, it, patience));
    }

    let folder = config.state_folder();
    let lacks_marker = config.is_restored == Some(true) && !marker::path(&folder, config.cluster).exists();
    if lacks_marker && let Err(error) = marker::write(&folder, config.cluster) {
        tracing::debug!("the next start may ask again whether the cluster was restored: {error}");
    }
}

fn ask(config: &Config, credentials: &Arc<Credentials>, patience: Duration) -> Option<bool> {
    let call = |remote: &mut Remote| remote.ask::<Value>(&Request::Configuration).ok();
    let answers = ask_others(config, credentials, call);

    let mut end = Instant::now() + patience;
    let mut is_denied = false;
    let mut unaware = 0;
    while let Ok(answer) = answers.recv_timeout(end.saturating_duration_since(Instant::now())) {
        match answer.get(RESTORED) {
            Some(Value::Bool(true)) => return Some(true),
            Some(Value::Null) => unaware += 1,
            _ => {
                is_denied = true;
                end = end.min(Instant::now() + AFTER_DENIAL);
            }
        }
    }

    // If no node has data, none has anything of a restore.
    let others = config.nodes.iter().filter(|node| node.replica.is_some() && node.name != config.node.name);
    (is_denied || unaware == others.count()).then_some(false)
}
