//! An in-memory disk for writing a machine's checkpoints and restoring another machine from them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::LAYOUT;
use crate::chat::Chat;
use crate::chat::tables::{self, Counters, Details, Row as _};
use crate::machine::Machine;
use crate::store::forest::{Checkpoint, Forest, ForestShape, Opening};
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::Blocks;

/// Payloads by address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk(BTreeMap<u64, (BlockRef, Vec<u8>)>);

impl Disk {
    /// Writes a checkpoint, which gives the next interval its space for rows.
    pub(crate) fn flush(&mut self, chat: &mut Chat, op: u64) {
        chat.forest.freeze(op, &[]);
        self.complete(&mut chat.forest);
    }

    /// Runs up to `steps` steps of the due or running checkpoint. Reads and writes complete at once.
    pub(crate) fn work(&mut self, forest: &mut Forest, steps: u32) {
        if forest.is_due() {
            forest.begin();
        }
        forest.advance(steps).expect("the grid has room");
        while let Some((reference, payload)) = forest.writer().next_write() {
            let payload = payload.to_vec();
            self.0.insert(reference.address, (reference, payload));
            forest.writer().written(reference.address);
        }
        let wanted: Vec<BlockRef> = forest.wanted().copied().collect();
        for reference in wanted {
            let payload = self.get(&reference).expect("what is referenced was written");
            forest.give(&reference, payload).expect("it is one of ours");
        }
    }

    pub(crate) fn complete(&mut self, forest: &mut Forest) {
        while !forest.is_complete() {
            self.work(forest, 100);
        }
    }

    pub(crate) fn open(&mut self, shape: ForestShape, checkpoint: Checkpoint) -> Forest {
        self.load(Opening::new(shape, checkpoint))
    }

    pub(super) fn load(&mut self, mut opening: Opening) -> Forest {
        while let Some(reference) = opening.wanted().first().copied() {
            let payload = self.get(&reference).expect("what is referenced was written");
            opening.give(payload).expect("it is one of ours");
        }
        opening.done().expect("nothing is wanted any more")
    }

    /// Checkpoints a machine at `op` and opens a forest from that checkpoint.
    pub(super) fn pass_through(&mut self, chat: &mut Chat, op: u64) -> Forest {
        self.complete(chat.forest_mut());
        chat.forest_mut().freeze(op, &[]);
        self.complete(chat.forest_mut());
        let checkpoint = chat.forest().newest().expect("it was made");
        self.open(chat.forest().shape().clone(), checkpoint)
    }

    /// Restores a second machine, with a different hash seed, from a checkpoint of this one.
    pub(super) fn restarted(&mut self, chat: &mut Chat, op: u64, seed: u64) -> Chat {
        let forest = self.pass_through(chat, op);
        let mut other = Chat::with_seed(chat.limits(), &LAYOUT, seed);
        other.restore(forest).expect("its own checkpoint");
        other
    }
}

impl Blocks for Disk {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        self.0.get(&reference.address).filter(|found| found.0 == *reference).map(|found| &found.1[..])
    }
}

/// Asserts that the forest's pages match the in-memory tables in every row and free slot.
pub(super) fn assert_written(chat: &Chat) {
    let mut fresh = Forest::new(chat.forest.shape().clone());
    assert!(chat.forest.steps().all(|(table, _)| table >= Details::TABLE), "only new tables were added");
    assert!(fresh.grow(chat.forest.rooms(), &chat.forest.tables().collect::<Vec<_>>(), 1));
    for table in Details::TABLE..chat.forest.tables().count() {
        // These rows have no copy in memory.
        chat.forest
            .used_slots(table)
            .for_each(|slot| fresh.slot_mut(table, slot).copy_from_slice(chat.forest.slot(table, slot)));
    }
    // The counters that have a copy in memory are overwritten below.
    *Counters::at_mut(&mut fresh, 0) = *Counters::at(&chat.forest, 0);
    Counters::at_mut(&mut fresh, 0).set_release(chat.release);
    for id in chat.rooms.ids() {
        let name = tables::room_name_bytes(&chat.forest, id).expect("a room has a name");
        tables::put_room(&mut fresh, id, &tables::room(&chat.forest, id), name);
        fresh.cut(id.0, chat.forest.first(id.0));
    }
    chat.dedup.write_all(&chat.forest, &mut fresh);
    chat.presence.write_all(&mut fresh);
    chat.legacy.threads.write_all(&chat.forest, &mut fresh);
    chat.write_retention(&mut fresh);
    assert!(fresh.pages().bytes() == chat.forest.pages().bytes(), "a row was changed and not written");
}
