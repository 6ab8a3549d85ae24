//! The id of a data shard's fork, which names its cluster and its place among that cluster's forks.
//!
//! Invariant: a fork's rank is later than that of every version of the directory that has led to it. So an edge can tell
//! from the id alone that a client has learned of a fork first, and does not report another cluster.

use crate::types::ClusterId;
use crate::wire::entry::Digest;

/// The bytes of an id before its checksum: five random ones, and the rank.
const CONTENT: usize = 12;

/// How far a copy of the directory has followed the cluster's recoveries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ForkRank {
    /// The number of promotions in the directory's generation.
    pub(crate) promotions: u8,
    /// The time of that generation, in Unix seconds.
    pub(crate) time: u32,
    /// The number of forks of data shards. Only a new generation can lose any.
    pub(crate) forks: u16,
}

impl ForkRank {
    /// The id of the fork that follows this rank. `cluster` is the id in the configuration.
    pub(crate) fn next_id(self, cluster: ClusterId, random: ClusterId) -> ClusterId {
        let mut id = random.0.to_le_bytes();
        id[5] = self.promotions;
        id[6..10].copy_from_slice(&self.time.to_be_bytes());
        id[10..CONTENT].copy_from_slice(&self.forks.saturating_add(1).to_be_bytes());

        let checksum = checksum(cluster, &id[..CONTENT]);
        id[CONTENT..].copy_from_slice(&checksum);
        ClusterId(u128::from_be_bytes(id))
    }

    /// `None` for an id of another cluster, or one that is entirely random.
    fn of(cluster: ClusterId, id: ClusterId) -> Option<Self> {
        let id = id.0.to_be_bytes();
        (id[CONTENT..] == checksum(cluster, &id[..CONTENT])).then(|| Self {
            promotions: id[5],
            time: u32::from_be_bytes([id[6], id[7], id[8], id[9]]),
            forks: u16::from_be_bytes([id[10], id[11]]),
        })
    }

    /// Whether `id` is of a later fork of this cluster. A fork of a generation that is older in either respect may be
    /// lost permanently, so its clients must not wait for it.
    pub(crate) fn precedes(self, cluster: ClusterId, id: ClusterId) -> bool {
        Self::of(cluster, id).is_some_and(|other| {
            self.promotions <= other.promotions && (self.time, self.forks) < (other.time, other.forks)
        })
    }
}

fn checksum(cluster: ClusterId, content: &[u8]) -> [u8; 4] {
    let Digest([a, b, c, d, ..]) = Digest::of(&[&cluster.0.to_be_bytes()[..], content].concat());
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);
    const RANK: ForkRank = ForkRank { promotions: 1, time: 1_700_000_000, forks: 300 };

    #[test]
    fn only_earlier_ranks_of_its_own_cluster_precede_a_fork() {
        let id = RANK.next_id(CLUSTER, ClusterId(9));
        assert!(RANK.precedes(CLUSTER, id));
        assert!(ForkRank::default().precedes(CLUSTER, id));

        assert!(!ForkRank { forks: 301, ..RANK }.precedes(CLUSTER, id));
        assert!(!RANK.precedes(ClusterId(8), id));
    }

    #[test]
    fn a_generation_that_has_lost_a_fork_does_not_precede_it() {
        let id = RANK.next_id(CLUSTER, ClusterId(9));
        assert!(!ForkRank { promotions: 0, time: RANK.time + 1, forks: 0 }.precedes(CLUSTER, id));
        assert!(!ForkRank { promotions: 2, time: RANK.time - 1, forks: 0 }.precedes(CLUSTER, id));
    }
}
