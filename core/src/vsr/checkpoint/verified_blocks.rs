//! The blocks verified on this disk during state transfers. The next transfer then costs only what changed,
//! instead of a read of every block.
//!
//! Invariant: a listed block was seen here with its digest, and has been neither overwritten nor found
//! corrupt since. Trusting it is no riskier than trusting any other block of a checkpoint: later corruption
//! is found by reads and by scrubbing.
//!
//! Under load a replica may be behind its peers' logs again as soon as a transfer ends: they reach back one
//! to two intervals, and the checkpoint was about that old when it was offered. The list therefore outlives
//! the transfer, until the replica has caught up. Without it, a large shard's new replica would catch up
//! only after the load ends.

use alloc::collections::BTreeMap;

use crate::store::grid::block::BlockRef;
use crate::wire::entry::Digest;

/// Digests of verified blocks by address. Bounded by the size of the grid.
#[derive(Debug, Default)]
pub(in crate::vsr) struct VerifiedBlocks {
    digests: BTreeMap<u64, Digest>,
}

impl VerifiedBlocks {
    pub(in crate::vsr) fn has(&self, block: &BlockRef) -> bool {
        self.digests.get(&block.address) == Some(&block.digest)
    }

    /// Records a block that was read intact or written.
    pub(in crate::vsr) fn seen(&mut self, block: &BlockRef) {
        self.digests.insert(block.address, block.digest);
    }

    /// Removes a block that is being overwritten or was found corrupt.
    pub(in crate::vsr) fn lost(&mut self, address: u64) {
        self.digests.remove(&address);
    }

    /// Clears the list once the replica has caught up.
    pub(in crate::vsr) fn forget(&mut self) {
        self.digests = BTreeMap::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(address: u64, content: u8) -> BlockRef {
        BlockRef { address, digest: Digest([content; 32]) }
    }

    #[test]
    fn a_block_is_verified_only_under_its_latest_digest() {
        let mut held = VerifiedBlocks::default();
        held.seen(&block(3, 1));
        held.seen(&block(4, 1));
        assert!(held.has(&block(3, 1)) && !held.has(&block(3, 2)) && !held.has(&block(5, 1)));
        held.seen(&block(3, 2));
        assert!(held.has(&block(3, 2)) && !held.has(&block(3, 1)));
        held.lost(3);
        assert!(!held.has(&block(3, 2)) && held.has(&block(4, 1)));
        held.forget();
        assert!(!held.has(&block(4, 1)));
    }
}
