//! What this disk is known to hold of the grid, since it took over a peer's checkpoint: so that taking over the next one
//! costs what has changed, and not a look at every block.
//!
//! The one law: **what is held was seen here under its digest, and neither written over nor found rotten since.** Whoever
//! relies on it takes no greater risk than with any other block of its checkpoint: what rots later is found by whoever
//! reads it, and by scrubbing.
//!
//! A replica that has just taken over a checkpoint may be behind its peers' logs again already: under load these reach one
//! to two intervals back, and it was one to two intervals old when it was offered. So this outlives the transfer, until
//! the replica follows. (Measured before: with 10 million messages each transfer looked at all blocks of the one before,
//! which took 10 s where peers' logs held 10 s, and a new replica got there when the load ended.)

use alloc::collections::BTreeMap;

use crate::store::grid::block::BlockRef;
use crate::wire::entry::Digest;

/// See the module. At most as many as the grid has blocks.
#[derive(Debug, Default)]
pub(in crate::vsr) struct Held {
    digests: BTreeMap<u64, Digest>,
}

impl Held {
    pub(in crate::vsr) fn has(&self, block: &BlockRef) -> bool {
        self.digests.get(&block.address) == Some(&block.digest)
    }

    /// It was read here and is whole, or was written.
    pub(in crate::vsr) fn seen(&mut self, block: &BlockRef) {
        self.digests.insert(block.address, block.digest);
    }

    /// It is written over, or was found rotten.
    pub(in crate::vsr) fn lost(&mut self, address: u64) {
        self.digests.remove(&address);
    }

    /// The replica follows: if it falls behind again, it looks again.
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
    fn what_is_held_is_what_was_seen_last_under_its_digest() {
        let mut held = Held::default();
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
