//! The ids that a session has known its cluster by. Each recovery of a shard adds one.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::failure::ServerError;

#[derive(Debug, Default)]
pub(super) struct ClusterIds {
    /// Oldest first.
    ids: Vec<String>,
    /// The cluster has had a recovery, so its edges check positions.
    pub(super) is_recovered: bool,
}

impl ClusterIds {
    pub(super) fn new(stored: Option<String>) -> Self {
        Self { ids: stored.into_iter().collect(), is_recovered: false }
    }

    pub(super) fn current(&self) -> Option<&String> {
        self.ids.last()
    }

    pub(super) fn oldest(&self) -> Option<&String> {
        self.ids.first()
    }

    pub(super) fn adopt(&mut self, id: &String) {
        if self.current() != Some(id) {
            self.ids.push(id.clone());
        }
    }

    /// Handles error 14008. Returns false if it is another cluster, in which no position or floor holds.
    pub(super) fn on_replaced(&mut self, error: &ServerError, floors: &mut BTreeMap<u32, u64>) -> bool {
        match &error.cluster {
            Some(id) if !error.forks.is_empty() => {
                for fork in &error.forks {
                    floors.entry(fork.shard).and_modify(|floor| *floor = fork.op.min(*floor));
                }
                self.adopt(id);
            }
            // This edge has yet to learn of the recovery.
            Some(id) if self.ids.contains(id) => {}
            _ => (*self, *floors) = Default::default(),
        }
        !self.ids.is_empty()
    }
}
