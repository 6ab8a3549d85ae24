//! The superblock writer: one update at a time, written as two pairs of copies, each pair flushed.
//!
//! Invariant: the wanted and the durable superblock are kept apart. No message that relies on a superblock
//! field is sent before that value is in [`Writer::durable`] (H03, H10, I07).

use alloc::vec;
use alloc::vec::Vec;

use crate::io::{DiskError, DiskOp, Effect, Effects};
use crate::pool::Pool;
use crate::store::superblock::Superblock;

use crate::vsr::disk_token::Waits;

#[derive(Debug)]
pub(in crate::vsr) struct Writer {
    durable: Superblock,
    wanted: Superblock,
    /// `wanted` may differ from `durable`. This avoids comparing them in every turn.
    changed: bool,
    /// A copy on disk is corrupt and must be rewritten.
    corrupt: bool,
    in_flight: Option<InFlight>,
    /// The first copy (0 or 2) of the pair that the next update writes first.
    first_pair: usize,
}

#[derive(Debug)]
struct InFlight {
    next: Superblock,
    /// The encoded superblock.
    payload: Vec<u8>,
    /// The first copy of the pair that is being written.
    pair: usize,
    /// This is the update's second pair.
    second: bool,
    /// Copies of the pair that are not durable yet.
    missing: usize,
    /// A write of this pair failed. [`Writer::retry`] lets it be written again.
    failed: bool,
    /// Number of failed writes, other than for a full disk.
    refusals: u32,
}

/// Failed writes after which the disk counts as broken: five to ten seconds at the ping interval.
const TRIES: u32 = 100;

impl Writer {
    pub(in crate::vsr) fn new(durable: Superblock, first_pair: usize) -> Self {
        Self { wanted: durable.clone(), durable, changed: false, corrupt: false, in_flight: None, first_pair }
    }

    pub(in crate::vsr) fn durable(&self) -> &Superblock {
        &self.durable
    }

    pub(in crate::vsr) fn wanted(&self) -> &Superblock {
        &self.wanted
    }

    /// Changes the wanted superblock. [`Self::pump`] starts the write.
    pub(in crate::vsr) fn change(&mut self, change: impl FnOnce(&mut Superblock)) {
        change(&mut self.wanted);
        self.changed = true;
        assert!(
            self.wanted.view >= self.durable.view && self.wanted.log_view >= self.durable.log_view,
            "view and log_view must not decrease (I07)"
        );
    }

    /// Whether a copy read from disk matches the durable superblock, or is about to be rewritten anyway.
    pub(in crate::vsr) fn holds(&self, copy: usize, read: Option<&[u8]>) -> bool {
        let mut whole = vec![0; Superblock::COPY];
        self.durable.write_copy_of(&self.durable.payload(), copy, &mut whole);
        !self.is_settled() || read == Some(&whole[..])
    }

    /// Rewrites the durable superblock, starting with the first or the second pair of copies.
    pub(in crate::vsr) fn renew(&mut self, second: bool) {
        (self.first_pair, self.corrupt) = (if second { 2 } else { 0 }, true);
    }

    /// Starts or continues an update. An empty pool delays it to the next turn.
    pub(in crate::vsr) fn pump(&mut self, pool: &Pool, effects: &mut Effects) {
        if self.in_flight.is_none() && (core::mem::take(&mut self.corrupt) | self.differ()) {
            self.wanted.parent = self.durable.digest();
            self.wanted.sequence = self.durable.sequence + 1;
            self.in_flight = Some(InFlight {
                next: self.wanted.clone(),
                payload: self.wanted.payload(),
                pair: self.first_pair,
                second: false,
                missing: 0,
                failed: false,
                refusals: 0,
            });
        }
        let Some(in_flight) = &mut self.in_flight else { return };
        if in_flight.missing > 0 || in_flight.failed || pool.free(Superblock::COPY) < 2 {
            return;
        }
        for copy in in_flight.pair..in_flight.pair + 2 {
            let Some(mut draft) = pool.draft(Superblock::COPY) else { return };
            draft.resize_to_overwrite(Superblock::COPY);
            in_flight.next.write_copy_of(&in_flight.payload, copy, draft.bytes_mut());
            in_flight.missing += 1;
            let token = Waits::SuperblockWritten { copy: u32::try_from(copy).expect("0 to 3") }.token();
            let offset = Superblock::copy_offset(copy);
            effects.push(Effect::Disk(DiskOp::Write { token, offset, data: draft.seal(), durable: true }));
        }
    }

    /// Allows a failed write to be retried. Returns false once the disk counts as broken.
    pub(in crate::vsr) fn retry(&mut self) -> bool {
        if let Some(in_flight) = self.in_flight.as_mut().filter(|one| one.missing == 0 && one.failed) {
            in_flight.failed = false;
            return in_flight.refusals < TRIES;
        }
        true
    }

    /// Handles the completion or failure of one copy's write. Returns whether a new superblock is now
    /// durable.
    pub(in crate::vsr) fn written(
        &mut self,
        refused: Option<DiskError>,
        pool: &Pool,
        effects: &mut Effects,
    ) -> bool {
        let Some(in_flight) = &mut self.in_flight else { return false };
        in_flight.missing -= 1;
        in_flight.failed |= refused.is_some();
        in_flight.refusals += u32::from(refused.is_some_and(|error| error != DiskError::Full));
        if in_flight.missing > 0 || in_flight.failed {
            return false;
        }
        if !in_flight.second {
            (in_flight.pair, in_flight.second, in_flight.refusals) = (2 - in_flight.pair, true, 0);
            self.pump(pool, effects);
            return false;
        }
        let done = self.in_flight.take().expect("checked above").next;
        // Changes made during the write are compared with the new durable superblock.
        let unchanged = self.wanted == self.durable || self.wanted.sequence == done.sequence;
        assert!(unchanged, "only a replacement changes the sequence");
        self.durable = done;
        self.wanted.sequence = self.durable.sequence;
        self.changed = true;
        self.pump(pool, effects);
        true
    }

    /// Whether all changes are durable.
    pub(in crate::vsr) fn is_settled(&self) -> bool {
        self.in_flight.is_none() && !(self.changed && self.wanted != self.durable)
    }

    /// Whether some change is not durable yet.
    fn differ(&mut self) -> bool {
        self.changed = self.changed && self.wanted != self.durable;
        self.changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Class;
    use crate::shard::limits::Limits;
    use crate::shard::membership::Members;
    use crate::store::layout::Layout;
    use crate::store::superblock::ShardConfig;
    use crate::types::{ClusterId, ReplicaId, ShardId};

    fn writer() -> Writer {
        let layout =
            Layout { wal_slots: 16, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 };
        let (cluster, shard, replica) = (ClusterId(1), ShardId(1), ReplicaId(0));
        let (pipeline, sessions, window, limits) = (4, 4, 4, Limits::tiny());
        let config = ShardConfig { cluster, shard, replica, pipeline, sessions, window, layout, limits };
        Writer::new(Superblock::born(config, Members::first(3, 2).unwrap()), 0)
    }

    /// The copies being written.
    fn copies(effects: &mut Effects) -> Vec<u64> {
        let copy = |effect| match effect {
            Effect::Disk(DiskOp::Write { token, durable: true, .. }) => match Waits::of(token) {
                Waits::SuperblockWritten { copy } => u64::from(copy),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        effects.drain(..).map(copy).collect()
    }

    fn pool(count: usize) -> Pool {
        Pool::new(&[Class { size: Superblock::COPY, count }])
    }

    /// One pair stays intact while the other is written. The update is durable only after both.
    #[test]
    fn h26_copies_are_replaced_in_pairs_one_after_the_other() {
        let (mut writer, pool, mut effects) = (writer(), pool(2), Effects::new());
        writer.pump(&pool, &mut effects);
        assert!(copies(&mut effects).is_empty(), "nothing is wanted");
        writer.change(|superblock| superblock.view = 5);
        writer.pump(&pool, &mut effects);
        writer.pump(&pool, &mut effects);
        assert_eq!((copies(&mut effects), writer.is_settled()), (vec![0, 1], false));
        assert!(!writer.written(None, &pool, &mut effects));
        assert_eq!((copies(&mut effects), writer.durable().view), (vec![], 0));
        assert!(!writer.written(None, &pool, &mut effects));
        assert_eq!((copies(&mut effects), writer.durable().view), (vec![2, 3], 0));
        // A change during the write goes into the next update.
        writer.change(|superblock| superblock.view = 6);
        assert!(!writer.written(None, &pool, &mut effects));
        assert!(writer.written(None, &pool, &mut effects));
        assert_eq!((writer.durable().view, writer.is_settled()), (5, false));
        assert_eq!(copies(&mut effects), [0, 1]);
    }

    /// The corrupt pair is written first, while the other stays intact.
    #[test]
    fn h30_a_corrupt_copy_is_rewritten_unchanged() {
        for second in [false, true] {
            let (mut writer, pool, mut effects) = (writer(), pool(2), Effects::new());
            writer.renew(second);
            writer.pump(&pool, &mut effects);
            assert_eq!(copies(&mut effects), if second { [2, 3] } else { [0, 1] });
        }
    }

    /// A pair waits until there are buffers for both copies.
    #[test]
    fn a_pair_is_written_once_there_is_capacity_for_both_copies() {
        let (mut writer, mut effects) = (writer(), Effects::new());
        writer.change(|superblock| superblock.view = 5);
        writer.pump(&pool(1), &mut effects);
        assert!(copies(&mut effects).is_empty());
        writer.pump(&pool(2), &mut effects);
        assert_eq!(copies(&mut effects), [0, 1]);
    }

    /// Retries wait for `retry`. A full disk does not count as broken.
    #[test]
    fn h35_a_failed_write_is_retried_and_abandoned_only_if_the_disk_is_not_full() {
        for (error, ends) in [(DiskError::Write, true), (DiskError::Full, false)] {
            let (mut writer, pool, mut effects) = (writer(), pool(2), Effects::new());
            writer.change(|superblock| superblock.view = 5);
            let mut tries = 0;
            while tries < 2 * TRIES {
                writer.pump(&pool, &mut effects);
                assert_eq!(copies(&mut effects), [0, 1], "{error:?}, try {tries}");
                writer.written(Some(error), &pool, &mut effects);
                assert!(!writer.written(None, &pool, &mut effects));
                writer.pump(&pool, &mut effects);
                assert!(copies(&mut effects).is_empty(), "not at once");
                tries += 1;
                if !writer.retry() {
                    break;
                }
            }
            assert_eq!(tries, if ends { TRIES } else { 2 * TRIES }, "{error:?}");
            assert_eq!(writer.durable().view, 0);
        }
    }
}
