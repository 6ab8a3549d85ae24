//! Replaces the superblock on disk: one replacement at a time, in two pairs of copies, each flushed.
//!
//! The one law: **what is wanted and what is durable are two things**, and no message that claims something from
//! the superblock leaves before it is in [`Writer::durable`] (H03, H10, I07).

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
    /// They may differ. Spares every turn the comparison of two superblocks.
    changed: bool,
    /// A copy of what is durable has rotted.
    rotten: bool,
    under_way: Option<UnderWay>,
    /// The first copy (0 or 2) of the pair that the next replacement begins with.
    first_pair: usize,
}

#[derive(Debug)]
struct UnderWay {
    next: Superblock,
    /// What its copies hold.
    payload: Vec<u8>,
    /// The first copy of the pair that is being written.
    pair: usize,
    /// It is the replacement's second pair.
    second: bool,
    /// Copies of the pair that are not durable yet.
    missing: usize,
    /// The disk refused one of them: the pair is written again by [`Writer::retry`].
    failed: bool,
    /// How often it did, though there was room.
    refusals: u32,
}

/// So often copies are refused before the disk is given up: at the pace of pings, for five to ten seconds.
const TRIES: u32 = 100;

impl Writer {
    pub(in crate::vsr) fn new(durable: Superblock, first_pair: usize) -> Self {
        Self { wanted: durable.clone(), durable, changed: false, rotten: false, under_way: None, first_pair }
    }

    pub(in crate::vsr) fn durable(&self) -> &Superblock {
        &self.durable
    }

    pub(in crate::vsr) fn wanted(&self) -> &Superblock {
        &self.wanted
    }

    /// Changes what is wanted; [`Self::pump`] gets it going.
    pub(in crate::vsr) fn change(&mut self, change: impl FnOnce(&mut Superblock)) {
        change(&mut self.wanted);
        self.changed = true;
        assert!(
            self.wanted.view >= self.durable.view && self.wanted.log_view >= self.durable.log_view,
            "I07"
        );
    }

    /// Whether a copy on the disk is what is durable, or is about to be written in any case.
    pub(in crate::vsr) fn holds(&self, copy: usize, read: Option<&[u8]>) -> bool {
        let mut whole = vec![0; Superblock::COPY];
        self.durable.write_copy_of(&self.durable.payload(), copy, &mut whole);
        !self.is_settled() || read == Some(&whole[..])
    }

    /// Writes what is durable once more, beginning with the first or the second pair of copies.
    pub(in crate::vsr) fn renew(&mut self, second: bool) {
        (self.first_pair, self.rotten) = (if second { 2 } else { 0 }, true);
    }

    /// Starts or continues a replacement. An empty pool delays it to the next turn.
    pub(in crate::vsr) fn pump(&mut self, pool: &Pool, effects: &mut Effects) {
        if self.under_way.is_none() && (core::mem::take(&mut self.rotten) | self.differ()) {
            self.wanted.parent = self.durable.digest();
            self.wanted.sequence = self.durable.sequence + 1;
            self.under_way = Some(UnderWay {
                next: self.wanted.clone(),
                payload: self.wanted.payload(),
                pair: self.first_pair,
                second: false,
                missing: 0,
                failed: false,
                refusals: 0,
            });
        }
        let Some(under_way) = &mut self.under_way else { return };
        if under_way.missing > 0 || under_way.failed || pool.free(Superblock::COPY) < 2 {
            return;
        }
        for copy in under_way.pair..under_way.pair + 2 {
            let Some(mut draft) = pool.draft(Superblock::COPY) else { return };
            draft.resize_to_overwrite(Superblock::COPY);
            under_way.next.write_copy_of(&under_way.payload, copy, draft.bytes_mut());
            under_way.missing += 1;
            let token = Waits::SuperblockWritten { copy: u32::try_from(copy).expect("0 to 3") }.token();
            let offset = Superblock::copy_offset(copy);
            effects.push(Effect::Disk(DiskOp::Write { token, offset, data: draft.seal(), durable: true }));
        }
    }

    /// After a while: writes again what the disk refused. Says whether there is hope.
    pub(in crate::vsr) fn retry(&mut self) -> bool {
        if let Some(under_way) = self.under_way.as_mut().filter(|one| one.missing == 0 && one.failed) {
            under_way.failed = false;
            return under_way.refusals < TRIES;
        }
        true
    }

    /// A copy became durable, or the disk refused it. Returns whether this made a new superblock durable.
    pub(in crate::vsr) fn written(
        &mut self,
        refused: Option<DiskError>,
        pool: &Pool,
        effects: &mut Effects,
    ) -> bool {
        let Some(under_way) = &mut self.under_way else { return false };
        under_way.missing -= 1;
        under_way.failed |= refused.is_some();
        under_way.refusals += u32::from(refused.is_some_and(|error| error != DiskError::Full));
        if under_way.missing > 0 || under_way.failed {
            return false;
        }
        if !under_way.second {
            (under_way.pair, under_way.second, under_way.refusals) = (2 - under_way.pair, true, 0);
            self.pump(pool, effects);
            return false;
        }
        let done = self.under_way.take().expect("checked above").next;
        // What was wanted meanwhile is compared with what is durable now.
        let unchanged = self.wanted == self.durable || self.wanted.sequence == done.sequence;
        assert!(unchanged, "only a replacement changes the sequence");
        self.durable = done;
        self.wanted.sequence = self.durable.sequence;
        self.changed = true;
        self.pump(pool, effects);
        true
    }

    /// Whether everything that is wanted is durable.
    pub(in crate::vsr) fn is_settled(&self) -> bool {
        self.under_way.is_none() && !(self.changed && self.wanted != self.durable)
    }

    /// Whether something is wanted that is not durable.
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

    /// The copies that are on their way to the disk.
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

    /// While one pair is written the other one is whole, and nothing is durable before both are.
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
        // What is wanted meanwhile is the next one.
        writer.change(|superblock| superblock.view = 6);
        assert!(!writer.written(None, &pool, &mut effects));
        assert!(writer.written(None, &pool, &mut effects));
        assert_eq!((writer.durable().view, writer.is_settled()), (5, false));
        assert_eq!(copies(&mut effects), [0, 1]);
    }

    /// The pair that has rotted first: the other one is whole meanwhile.
    #[test]
    fn h30_what_has_rotted_is_written_anew_as_it_was() {
        for second in [false, true] {
            let (mut writer, pool, mut effects) = (writer(), pool(2), Effects::new());
            writer.renew(second);
            writer.pump(&pool, &mut effects);
            assert_eq!(copies(&mut effects), if second { [2, 3] } else { [0, 1] });
        }
    }

    /// A pair has buffers for both, or waits for the next turn.
    #[test]
    fn a_pair_is_written_as_soon_as_there_is_room_for_both() {
        let (mut writer, mut effects) = (writer(), Effects::new());
        writer.change(|superblock| superblock.view = 5);
        writer.pump(&pool(1), &mut effects);
        assert!(copies(&mut effects).is_empty());
        writer.pump(&pool(2), &mut effects);
        assert_eq!(copies(&mut effects), [0, 1]);
    }

    /// At the pace of `retry`; a full disk is no broken one.
    #[test]
    fn h35_what_the_disk_refuses_is_written_again_and_given_up_only_if_there_was_room() {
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
