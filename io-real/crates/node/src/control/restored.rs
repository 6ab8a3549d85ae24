//! How a node learns whether a restore has made its cluster. No restore runs on an edge-only node, on a node that is added
//! later, or on a new volume.
//!
//! Invariant: each denial of a restore begins at a node that has data of the cluster and no marker. A node without data knows
//! nothing, because its volume may only be missing. A denial is never stored, so a restart corrects a wrong one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;
use tigerchat_core::store::superblock::Birth;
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

/// Whether a node has a replica's file that has joined its shard.
fn has_data(config: &Config) -> bool {
    let has_joined = |path| {
        superblock_of(path).is_ok_and(|found| {
            found.birth == Birth::Born && (!found.members.is_unknown() || found.members.is_mirror())
        })
    };
    files::list(config).iter().any(|(path, ..)| has_joined(path))
}

/// Whether a starting node would have the marker of a restore: it has data of the cluster, or is about to begin it.
pub fn would_have_marker(config: &Config) -> bool {
    config.may_begin_again() || has_data(config)
}

/// What a node tells others before it has learned anything from them.
pub(super) fn own_answer(config: &Config) -> Option<bool> {
    (config.would_have_marker && has_data(config)).then_some(false)
}

/// Asks the nodes with replicas unless the answer is known, and waits for up to `patience`. A restore leaves its marker here too.
pub fn learn_restore(config: &mut Config, credentials: Option<&Arc<Credentials>>, patience: Duration) {
    if config.is_restored.is_none() {
        // Over plain links, a node cannot ask.
        config.is_restored = credentials.map_or(Some(false), |it| ask(config, it, patience));
    }

    if config.is_restored == Some(true) {
        marker::keep(config);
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

    // All nodes have started without data, and have since been recovered from a backup.
    let others = config.nodes.iter().filter(|node| node.replica.is_some() && node.name != config.node.name);
    let is_first_to_know = unaware == others.count() && has_data(config);

    (is_denied || is_first_to_know).then_some(false)
}
