//! A client's floors: for each shard, the highest op whose effects it has seen. No read returns older state (I15).

use alloc::vec::Vec;

use super::output::ShardOp;
use crate::shard::map::FIRST_SHARD;
use crate::types::ShardId;

/// That of the first shard takes no allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Floors {
    first: u64,
    /// Sorted by shard.
    others: Vec<(ShardId, u64)>,
    /// They do not say what the client has seen of a shard without one. A connection's first read there is linearizable.
    pub(crate) is_bare: bool,
}

impl Floors {
    pub(crate) fn of(&self, shard: ShardId) -> u64 {
        if shard == FIRST_SHARD { self.first } else { self.find(shard).map_or(0, |at| self.others[at].1) }
    }

    pub(crate) fn is_unknown(&self, shard: ShardId) -> bool {
        self.is_bare && self.of(shard) == 0
    }

    pub(crate) fn at(&self, shard: ShardId) -> ShardOp {
        ShardOp(shard, self.of(shard))
    }

    pub(crate) fn raise(&mut self, shard: ShardId, op: u64) {
        if shard == FIRST_SHARD {
            self.first = self.first.max(op);
            return;
        }
        match self.find(shard) {
            Ok(at) => self.others[at].1 = self.others[at].1.max(op),
            Err(at) if op > 0 => self.others.insert(at, (shard, op)),
            Err(_) => {}
        }
    }

    /// The floors above zero of all shards but the first.
    pub(crate) fn others(&self) -> &[(ShardId, u64)] {
        &self.others
    }

    fn find(&self, shard: ShardId) -> Result<usize, usize> {
        self.others.binary_search_by_key(&shard, |(shard, _)| *shard)
    }
}
