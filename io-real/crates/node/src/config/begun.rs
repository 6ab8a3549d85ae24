//! The record, beside a node's configuration, that the node has had data. It outlives a volume that is not mounted.
//!
//! Invariant: it is written before the node's first replica runs, and a record that cannot be read forbids a first start.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tigerchat_core::directory::DirectoryLog;
use tigerchat_core::types::ReplicaId;
use tigerchat_runtime::disk;

use super::Config;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begun {
    cluster: String,
    /// The node's replica id when it last had data.
    pub replica: u16,
    /// The position of its copy of the directory.
    pub directory: (u64, u64),
}

impl Config {
    pub fn begun_file(&self) -> PathBuf {
        self.begun_file_of(&self.node.name)
    }

    fn begun_file_of(&self, node: &str) -> PathBuf {
        self.values.folder().join(format!("{node}.begun"))
    }

    /// Whether another node has run from this configuration's folder.
    pub fn has_other_node_begun_here(&self) -> bool {
        self.nodes.iter().any(|it| it.name != self.node.name && self.begun_file_of(&it.name).exists())
    }

    pub fn begun(&self) -> Option<Begun> {
        let cluster = self.cluster.to_string();
        let parsed = match std::fs::read(self.begun_file()) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return None;
            }
            read => read.ok().and_then(|bytes| serde_json::from_slice::<Begun>(&bytes).ok()),
        };
        let replica = self.node.replica?.0;
        match parsed {
            Some(begun) => (begun.cluster == cluster).then_some(begun),
            None => Some(Begun { cluster, replica, directory: (0, 0) }),
        }
    }

    /// Records that the node has data. With a read-only configuration, `status` recommends the setting instead.
    pub fn record_begun(&self, log: &DirectoryLog) {
        if let Err(error) = self.write_begun(log.directory().position()) {
            tracing::debug!(file = %self.begun_file().display(), "cannot record that the node has begun: {error}");
        }
    }

    /// Records that a restore has given the node data. It has no directory's position, so that another backup can replace
    /// that data before the first start.
    pub(crate) fn record_restored(&self) {
        self.record_begun(&DirectoryLog::default());
    }

    fn write_begun(&self, directory: (u64, u64)) -> io::Result<()> {
        let Some(ReplicaId(replica)) = self.node.replica else { return Ok(()) };
        let old = self.begun();
        let directory = old.as_ref().map_or(directory, |old| old.directory.max(directory));
        let new = Begun { cluster: self.cluster.to_string(), replica, directory };
        if old.as_ref() == Some(&new) {
            return Ok(());
        }

        // A restore may run as another user than the node.
        let line = format!("{}\n", serde_json::to_string(&new)?);
        disk::replace_readable_file(&self.begun_file(), line.as_bytes())
    }

    /// Whether the absence of this replica's file means that it is lost or not mounted, and not that the replica is new.
    pub fn expects_file(&self, replica: ReplicaId) -> bool {
        let is_founder = replica.0 < self.values.parsed("shard.replicas");
        let is_forbidden = is_founder && !self.values.parsed::<bool>("cluster.bootstrap");
        is_forbidden || self.begun().is_some_and(|begun| replica.0 <= begun.replica)
    }

    /// Whether this node would help to begin the cluster again if its volume were missing.
    pub fn may_begin_again(&self) -> bool {
        self.node
            .replica
            .is_some_and(|id| id.0 < self.values.parsed("shard.replicas") && !self.expects_file(id))
    }
}
