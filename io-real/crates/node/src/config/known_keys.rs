//! Every public key that the cluster has listed, for the checks of receipts and audit logs. They give no access.
//!
//! Invariant: a key enters only from an operator's file, from a running node's configuration and directory, or on the
//! word of as many replicas as could sign a receipt anyway.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use tigerchat_core::directory::Directory;

use super::Config;
use super::nodes::Node;

const FILE: &str = "known-keys.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub name: String,
    /// It has hosted replicas, and so may have signed receipts.
    pub replica: bool,
}

/// By public key, so that a key has one owner and counts once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownKeys(pub BTreeMap<String, Owner>);

impl KnownKeys {
    pub fn add(&mut self, key: String, name: &str, replica: bool) {
        self.0.entry(key).or_insert_with(|| Owner { name: name.into(), replica }).replica |= replica;
    }

    pub fn add_nodes(&mut self, nodes: &[Node]) {
        for node in nodes {
            node.keys.iter().for_each(|key| self.add(key.to_string(), &node.name, node.replica.is_some()));
        }
    }

    pub(crate) fn add_directory(&mut self, directory: &Directory) {
        for known in directory.known_keys() {
            self.add(HEXLOWER.encode(&known.key), &known.name, known.node.is_some());
        }
    }

    /// Adds the keys that `needed` of the reports agree on. Each report must be of another replica.
    pub fn add_confirmed(&mut self, reports: &[&Self], needed: usize) {
        for (key, owner) in reports.iter().flat_map(|report| &report.0) {
            // Counting all reports would cost the cube of the number of nodes.
            let agreeing = reports.iter().filter(|report| report.0.get(key) == Some(owner));
            if agreeing.take(needed).count() == needed {
                self.add(key.clone(), &owner.name, owner.replica);
            }
        }
    }

    /// Whether all of the node's keys are known as its own, in its role.
    pub fn has(&self, node: &Node) -> bool {
        let is_it = |owner: &Owner| owner.name == node.name && (owner.replica || node.replica.is_none());
        node.keys.iter().all(|key| self.0.get(&key.to_string()).is_some_and(is_it))
    }
}

impl Config {
    /// The replicas that must agree on a key.
    pub fn confirmations(&self) -> usize {
        self.values.parsed::<usize>("shard.replicas") / 2 + 1
    }

    /// Empty if the file is absent or damaged: the replicas supply the keys again.
    pub fn read_known_keys(&self) -> KnownKeys {
        let path = self.state_folder().join(FILE);
        let keys = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        keys.unwrap_or_else(|error| {
            if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
                tracing::warn!(file = %path.display(), "ignoring the known keys: {error}");
            }
            KnownKeys::default()
        })
    }

    pub fn write_known_keys(&self, keys: &KnownKeys) -> std::io::Result<()> {
        self.write_state(FILE, &serde_json::to_string(keys)?)
    }
}
