//! The keys against which an operator checks receipts and audit logs.
//!
//! Invariant: only a replica whose own keys are known can confirm others. A copy of the directory is one node's word.

use tigerchat_node::config::Config;
use tigerchat_node::config::known_keys::KnownKeys;
use tigerchat_node::control::client::each;
use tigerchat_node::control::copies::CopyRequest;
use tigerchat_node::control::protocol::Request;

use super::fleet::Fleet;

/// The keys of a configuration that has adopted no directory, and those that earlier commands have stored.
pub(crate) fn remembered_keys(config: &Config) -> KnownKeys {
    let mut keys = config.read_known_keys();
    keys.add_nodes(&config.nodes);
    store(config, &keys);
    keys
}

fn store(config: &Config, keys: &KnownKeys) {
    // The file in a node's folder belongs to the running node.
    let is_new = config.node.address.is_none() && config.read_known_keys() != *keys;
    if is_new && let Err(error) = config.write_known_keys(keys) {
        tracing::debug!("cannot store the known keys: {error}");
    }
}

impl Fleet {
    /// Adds the current and former keys that enough replicas confirm.
    pub(crate) fn learn_keys(&mut self) {
        let needed = self.config.confirmations();
        let may_confirm = |name: &String| {
            let mut replicas = self.config.nodes.iter().filter(|node| node.replica.is_some());
            replicas.any(|node| node.name == *name && (needed == 1 || self.keys.has(node)))
        };
        let reports: Vec<Option<KnownKeys>> = each(&mut self.remotes, |remote| {
            may_confirm(&remote.name).then(|| remote.ask(&Request::Copies(CopyRequest::Keys)).ok())?
        });
        self.keys.add_confirmed(&reports.iter().flatten().collect::<Vec<_>>(), needed);
        store(&self.config, &self.keys);
    }
}
