//! The replica ids that `tigerctl replace` gave to nodes. They override lower ids under `[nodes]`.
//!
//! Invariant: a node's id only grows, so two sets of ids merge by taking the higher one, in any order.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ReplicaId;

use super::directory::replace_file;
use super::{Config, ConfigError, Origin};

const FILE: &str = "replica-ids.json";

/// By node name.
pub(crate) type ReplicaIds = BTreeMap<String, u16>;

impl Config {
    /// The folder for what a node writes: that of its data file.
    pub fn state_folder(&self) -> PathBuf {
        let parent = self.values.path("storage.data_file").and_then(|file| file.parent().map(Path::to_owned));
        let folder = parent.unwrap_or_else(|| self.values.folder().join("data"));
        if folder.as_os_str().is_empty() { ".".into() } else { folder }
    }

    /// Applies the ids that are higher than the known ones, or none of them. Returns whether there were any.
    pub fn assign(&mut self, ids: &ReplicaIds) -> Result<bool, ConfigError> {
        let (mut nodes, mut assigned) = (self.nodes.clone(), self.assigned.clone());
        for node in &mut nodes {
            if let Some(id) = ids.get(&node.name).filter(|id| node.replica.is_some_and(|old| old.0 < **id)) {
                node.replica = Some(ReplicaId(*id));
                assigned.insert(node.name.clone(), *id);
            }
        }
        for (name, id) in &assigned {
            let has_id = |node: &&super::Node| node.name != *name && node.replica == Some(ReplicaId(*id));
            if let Some(other) = nodes.iter().find(has_id) {
                let cause = format!(
                    "nodes.{} has replica id {id}, which `tigerctl replace` gave to node {name}: choose a higher one",
                    other.name
                );
                return Err(other.origin.error(ErrorCode::ConfigConflict, cause));
            }
        }
        self.node = nodes.iter().find(|node| node.name == self.node.name).expect("names stay").clone();
        let has_changed = assigned != self.assigned;
        (self.nodes, self.assigned) = (nodes, assigned);
        Ok(has_changed)
    }

    pub(super) fn read_assigned(&mut self) -> Result<(), ConfigError> {
        let path = self.state_folder().join(FILE);
        let ids = match std::fs::read(&path) {
            // The nodes hold the same ids, so a process that cannot reach the file learns them there.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let unreadable = |error| {
            let cause = format!(
                "expected replica ids by node name: {error}. Delete the file: the other nodes supply them"
            );
            Origin::file(&path).error(ErrorCode::ConfigUnreadable, cause)
        };
        self.assign(&ids.map_err(unreadable)?).map(drop)
    }

    /// Replaces a file of one line in the state folder, atomically.
    pub(crate) fn write_state(&self, name: &str, line: &str) -> io::Result<()> {
        replace_file(&self.state_folder(), name, format!("{line}\n").as_bytes())
    }

    pub fn write_assigned(&self) -> io::Result<()> {
        self.write_state(FILE, &serde_json::to_string(&self.assigned)?)
    }
}
