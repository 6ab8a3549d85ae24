//! The comparison of a node's data files with the directory.
//!
//! Invariant: a data shard's file that the directory does not list is set aside, and never deleted.

use alloc::collections::BTreeSet;

use super::{Agent, Output};
use crate::shard::map::{DIRECTORY, FIRST_SHARD};
use crate::types::{ReplicaId, ShardId};

#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// The replicas that may have a file here.
    pub(super) files: BTreeSet<(ShardId, ReplicaId)>,
    /// The directory's position at the last comparison.
    compared: (u64, u64),
    may_share_folder: bool,
}

impl Agent {
    /// Gives the replicas whose files the node has found at its start. Call it before the first [`Self::tick`].
    #[doc(hidden)]
    pub fn set_files(&mut self, files: &[(ShardId, ReplicaId)]) {
        for dropped in &mut self.dropped_files {
            dropped.is_known_to_exist = files.contains(&dropped.key());
        }

        // A new node formats this file before it knows of the directory, and deletes it if it is never used.
        let first = self.config.first.as_ref().map(|(id, _)| (FIRST_SHARD, *id));
        self.inventory.files.extend(files.iter().filter(|file| Some(**file) != first));
    }

    /// Sets whether the files of other nodes may be among those of [`Self::set_files`].
    #[doc(hidden)]
    pub fn set_shared_folder(&mut self, may_share_folder: bool) {
        self.inventory.may_share_folder = may_share_folder;
    }

    pub(super) fn set_unlisted_aside(&mut self) {
        let directory = self.log.directory();
        let position = directory.position();
        let Some(me) = self.node().filter(|_| position != self.inventory.compared) else { return };

        // A node that has lost its copy of the log passes through versions that are older than its files.
        let is_level = self.gossip.has_been_level || directory.nodes.len() == 1;
        if !is_level || position < self.continuity.reached {
            return;
        }

        self.inventory.compared = position;
        self.inventory.files.retain(|&(shard, replica)| {
            if self.inventory.may_share_folder && directory.lists_elsewhere(me, shard, replica) {
                return false;
            }
            if !directory.is_unlisted(me, shard, replica) {
                return true;
            }

            if shard == DIRECTORY {
                // Every node has the directory's log.
                self.outputs.push_back(Output::Stop { shard, replica, deletes: true });
            } else if !self.log.dropped().contains(&(me, (shard, replica)))
                && !self.dropped_files.iter().any(|file| file.key() == (shard, replica))
            {
                self.outputs.push_back(Output::SetUnlistedAside { shard, replica });
            }
            false
        });
    }
}
