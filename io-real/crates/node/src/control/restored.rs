//! How a node learns whether a restore has made its cluster. No restore runs on an edge-only node, or on one that is added later.
//!
//! Invariant: a node that was added later does not deny a restore until it has learned that there was none. Nodes that are
//! added together trust each other before the cluster trusts them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tigerchat_runtime::net::tls::Credentials;

use super::client::{Remote, ask_others};
use super::protocol::Request;
use crate::backup::marker;
use crate::config::Config;

/// The field of a node's configuration in force. It is null while the node does not know, and absent in 0.1.2.
pub(super) const RESTORED: &str = "restored";

/// The wait for the others after a denial. A first node that has lost its volume has lost its marker too.
const AFTER_DENIAL: Duration = Duration::from_millis(500);

/// Asks the nodes with replicas if that is still necessary, waits for up to `patience`, and stores the answer.
pub fn learn_restore(config: &mut Config, credentials: Option<&Arc<Credentials>>, patience: Duration) {
    let Some(credentials) = credentials else {
        // Over plain links, a node cannot ask.
        config.is_restored.get_or_insert(false);
        return;
    };

    if config.must_ask_if_restored() {
        config.is_restored = ask(config, credentials, patience);
    }

    // A new node's data folder may not exist yet, so each call tries again.
    let stored = match config.is_restored {
        Some(is_restored) if is_restored || config.has_later_replica() => {
            marker::ensure(&config.state_folder(), config.cluster, is_restored)
        }
        _ => Ok(()),
    };
    if let Err(error) = stored {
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

    // If all first nodes were replaced under an earlier release, no node knows, and none has a marker.
    let others = config.nodes.iter().filter(|node| node.replica.is_some() && node.name != config.node.name);
    (is_denied || unaware == others.count()).then_some(false)
}
