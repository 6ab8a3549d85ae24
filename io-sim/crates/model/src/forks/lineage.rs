//! The ids that a cluster has had, and the error `cluster_replaced` for a client that presents an earlier one.

use serde_json::Value;

use super::Fork;
use crate::json::{self, Members as _};
use crate::shards::Floors;
use crate::{Verdict, require};

/// The forks of all shards, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lineage(pub(crate) Vec<Fork>);

impl Lineage {
    pub(crate) fn has_forks(&self) -> bool {
        self.0.iter().any(|fork| fork.is_own)
    }

    pub(crate) fn is_current(&self, cluster: &str) -> bool {
        self.0.last().is_none_or(|fork| fork.cluster == cluster)
    }

    pub(super) fn since(&self, cluster: &str) -> &[Fork] {
        let known = self.0.iter().rposition(|fork| fork.cluster == cluster).map_or(0, |at| at + 1);
        &self.0[known..]
    }

    pub(crate) fn is_restored_since(&self, cluster: &str) -> bool {
        self.since(cluster).iter().any(|fork| fork.is_restore)
    }

    /// Judges the error of a current edge for the id `presented`, and changes the floors as it advises.
    pub(crate) fn judge_replacement(&self, presented: &str, error: &Value, floors: &mut Floors) -> Verdict {
        require!(!self.is_current(presented), "the cluster has not been replaced");
        let listed = json::items(&error["forks"]);
        if self.is_restored_since(presented) {
            require!(listed.is_empty(), "a restored cluster has no forks in common with the old one");
            *floors = Floors::default();
            return Ok(());
        }

        let forks = self.since(presented);
        for shard in forks.iter().filter(|fork| fork.is_own).map(|fork| fork.shard) {
            let expected = forks.iter().filter(|it| it.shard == shard).map(|it| it.certain_op).min();
            let found = listed.iter().find(|it| it.number("shard") == shard).map(|it| it.number("op"));
            require!(found == expected, "shard {shard} has forked at op {expected:?}");
        }

        for fork in listed {
            floors.0.entry(fork.number("shard")).and_modify(|floor| *floor = fork.number("op").min(*floor));
        }
        Ok(())
    }
}
