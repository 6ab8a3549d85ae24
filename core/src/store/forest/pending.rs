//! The set of erasures that no checkpoint has completed yet.

use alloc::vec::Vec;

use super::Forest;
use super::undo::ForestChange;
use crate::store::history::Key;
use crate::store::rows::Map;

/// Messages whose content must be removed from disk.
#[derive(Debug, Default)]
pub(super) struct Erasures {
    /// Pending as of the last freeze, in key order.
    pub(super) pending: Vec<Key>,
    /// The same keys, oldest first. Each has the op up to which all erasures are done once it is
    /// the oldest, or zero if that is unknown.
    pub(super) order: Vec<(Key, u64)>,
    /// The pending erasures that the last checkpoint's work completed.
    pub(super) done: Vec<Key>,
    /// Erasures since the last freeze, in key order.
    pub(super) fresh: Vec<Key>,
    /// The oldest op whose erasures the caller has still to add, and the oldest such op since the last freeze.
    pub(super) deferred: Option<u64>,
    pub(super) was_deferred: Option<u64>,
    /// The erasures that count against each tenant and user in this interval.
    pub(super) claims: Map,
}

impl Erasures {
    /// The nth erasure for a checkpoint to handle: the oldest, then its successors in key order.
    /// Starting with the oldest prevents starvation, and neighbors often share a block, so one
    /// rewrite serves many.
    pub(super) fn nth(&self, nth: usize) -> Option<Key> {
        let (oldest, _) = self.order.first()?;
        let first = self.pending.binary_search(oldest).expect("it is pending");
        (nth < self.pending.len()).then(|| self.pending[(first + nth) % self.pending.len()])
    }
}

impl Forest {
    /// Hides a message's content from readers and schedules its removal from disk
    /// (`forest/erasure.rs`). The message must exist.
    ///
    /// Returns false if too many erasures are pending, or if the grid has no space for the
    /// erasure's record.
    pub fn erase(&mut self, key: Key) -> bool {
        if !self.admits_erasure(0) {
            return false;
        }
        let most = self.erasures_max();
        let Erasures { pending, fresh, .. } = &mut self.erasures;
        let known = pending.len() + fresh.len();
        match fresh.binary_search(&key) {
            Ok(_) => true,
            Err(_) if known >= most => false,
            Err(at) => {
                fresh.insert(at, key);
                self.undo.record(ForestChange::Erasure(key));
                self.erasures_seen += 1;
                self.note_removal();
                true
            }
        }
    }

    /// Notes the oldest executed op whose erasures the caller has yet to pass on. [`Self::erased_through`] waits for it.
    pub(crate) fn defer_erasures(&mut self, oldest: Option<u64>) {
        self.erasures.deferred = oldest;
        self.erasures.was_deferred = self.erasures.was_deferred.or(oldest);
    }

    /// How many deferred erasures may be passed on now. They leave half of the limit to commands.
    pub(crate) fn spare_erasures(&self) -> usize {
        let known = self.erasures.pending.len() + self.erasures.fresh.len();
        if self.admits_erasure(0) { self.erasures_max().div_ceil(2).saturating_sub(known) } else { 0 }
    }

    /// Whether a record's erasure has not been completed by a checkpoint yet.
    pub(crate) fn is_erasing(&self, key: Key) -> bool {
        [&self.erasures.pending, &self.erasures.fresh].iter().any(|keys| keys.binary_search(&key).is_ok())
    }

    /// Whether this many calls of [`Self::erase`] would succeed.
    #[must_use]
    pub fn can_erase(&self, count: usize) -> bool {
        let known = self.erasures.pending.len() + self.erasures.fresh.len();
        self.admits_erasure(0) && known + count <= self.erasures_max()
    }

    pub(crate) fn pending_erasures(&self) -> usize {
        self.erasures.pending.len() + self.erasures.fresh.len()
    }

    /// Drops completed erasures and makes the new ones pending. Returns the op up to which all
    /// erasures are done; later ones may still have content in blocks. `before` is the op of the
    /// previous checkpoint.
    pub(super) fn apply_erasures(&mut self, before: u64) -> u64 {
        let Erasures { pending, order, done, fresh, deferred, was_deferred, claims } = &mut self.erasures;
        claims.clear();
        let before =
            core::mem::replace(was_deferred, *deferred).map_or(before, |op| before.min(op.saturating_sub(1)));
        done.sort_unstable();
        let is_left = |key: &Key| done.binary_search(key).is_err();
        self.purge.erasures = order.iter().take(self.purge.erasures).filter(|(key, _)| is_left(key)).count();
        pending.retain(is_left);
        order.retain(|(key, _)| is_left(key));
        let through = order.first().map_or(before, |(_, since)| *since);
        // Include messages that retention has since cut: they stay in their blocks until
        // compaction.
        fresh.retain(|key| pending.binary_search(key).is_err());
        order.extend(fresh.iter().map(|key| (*key, before)));
        pending.append(fresh);
        pending.sort_unstable();
        done.clear();
        through
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chat::forest_shape;
    use crate::chat::tests::LAYOUT;
    use crate::shard::limits::Limits;

    #[test]
    fn erasures_are_done_up_to_the_op_before_the_oldest_deferred_one() {
        let mut forest = Forest::new(forest_shape(&Limits::tiny(), &LAYOUT));
        forest.defer_erasures(Some(10));
        forest.defer_erasures(None);

        assert_eq!(forest.apply_erasures(16), 9);
        assert_eq!(forest.apply_erasures(32), 32);
    }
}
