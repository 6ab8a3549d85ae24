//! The ids that a session has known its cluster by. Each recovery of a shard adds one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use super::failure::ServerError;

/// The most rooms that are remembered as followed since a restore. A forgotten one may be reported as restored again.
const FOLLOWED_MAX: usize = 4_096;

/// A cluster that a restore has replaced. The application may still have positions from it.
#[derive(Debug)]
struct Predecessor {
    id: String,
    /// The rooms in which the application has got a position of the new cluster.
    followed: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct ClusterIds {
    /// Oldest first.
    ids: Vec<String>,
    /// The cluster has had a recovery, so its edges check positions.
    pub(super) is_recovered: bool,
    predecessor: Option<Predecessor>,
}

impl ClusterIds {
    pub(super) fn new(stored: Option<String>) -> Self {
        Self { ids: stored.into_iter().collect(), ..Self::default() }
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

    /// Whether a position that no edge has accepted under the current id may be from a lost history.
    pub(super) fn has_lost_history(&self) -> bool {
        self.is_recovered || self.predecessor.is_some()
    }

    pub(super) fn is_restored(&self) -> bool {
        self.predecessor.is_some()
    }

    /// The id of the replaced cluster, if the application's position in this room may be from there.
    pub(super) fn predecessor_in(&self, room: &str) -> Option<&String> {
        self.predecessor.as_ref().filter(|it| !it.followed.contains(room)).map(|it| &it.id)
    }

    pub(super) fn note_followed(&mut self, room: &str) {
        let Some(Predecessor { followed, .. }) = &mut self.predecessor else { return };
        if followed.len() == FOLLOWED_MAX {
            followed.pop_first();
        }
        followed.insert(room.into());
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
            _ => {
                // An edge that does not name its cluster is too old to check positions.
                let replaced = self.ids.pop().filter(|_| error.cluster.is_some());
                let predecessor = replaced.map(|id| Predecessor { id, followed: BTreeSet::new() });
                *self = Self { predecessor, ..Self::default() };
                floors.clear();
            }
        }
        !self.ids.is_empty()
    }
}
