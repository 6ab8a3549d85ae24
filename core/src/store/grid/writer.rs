//! The queue of block writes. Addresses are assigned in creation order, and writes may complete in
//! any order.
//!
//! Invariant: a block's contents and address are fixed before its write starts, so neither depends
//! on IO timing. The number of writes in flight is bounded, and the producer waits at the limit.

use alloc::vec::Vec;

use super::block::{self, BlockRef, Kind};
use super::free_set::FreeSet;
use super::{GridFull, GridShape};

/// Allocates blocks and holds their payloads until they are written.
#[derive(Debug)]
pub struct Writer {
    pub shape: GridShape,
    pub free: FreeSet,
    /// Whether the current checkpoint gives new blocks of records and rows a sector map.
    pub(crate) maps_sectors: bool,
    /// The number of the current checkpoint. `made` counts the blocks created for it.
    checkpoint: u64,
    made: u64,
    in_flight: Vec<InFlight>,
    limit: usize,
    /// Buffers of completed writes, for reuse.
    spare: Vec<Vec<u8>>,
    counts: Counts,
}

/// Totals of the blocks created since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Blocks, indexed by [`Kind`] minus one.
    pub blocks: [u64; 7],
    /// Payload bytes, indexed the same way.
    pub bytes: [u64; 7],
}

#[derive(Debug)]
struct InFlight {
    reference: BlockRef,
    payload: Vec<u8>,
    submitted: bool,
}

impl Writer {
    /// Creates a writer that allows `limit` blocks in flight.
    #[must_use]
    pub fn new(shape: GridShape, free: FreeSet, limit: usize) -> Self {
        let (in_flight, spare) = (Vec::with_capacity(limit), Vec::with_capacity(limit));
        Self {
            shape,
            free,
            maps_sectors: false,
            checkpoint: 0,
            made: 0,
            in_flight,
            limit,
            spare,
            counts: Counts::default(),
        }
    }

    /// Begins a checkpoint's work, freeing the blocks that the previous one released.
    pub fn begin(&mut self, checkpoint: u64) {
        (self.checkpoint, self.made) = (checkpoint, 0);
        self.free.begin();
    }

    /// The number of blocks created for the current checkpoint.
    #[must_use]
    pub fn made(&self) -> u64 {
        self.made
    }

    #[must_use]
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Whether the queue can take `blocks` more blocks.
    #[must_use]
    pub fn has_room(&self, blocks: usize) -> bool {
        self.in_flight.len() + blocks <= self.limit
    }

    /// Whether all writes have completed.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Allocates and queues a block whose body `fill` appends. Fails if no block is free.
    ///
    /// # Panics
    /// If the queue is full. Check [`Self::has_room`] first.
    pub fn make(&mut self, kind: Kind, fill: impl FnOnce(&mut Vec<u8>)) -> Result<BlockRef, GridFull> {
        let address = self.free.take()?;
        Ok(self.make_at(address, kind, fill))
    }

    /// Like [`Self::make`], for a payload that already has its body after
    /// [space](block::BLOCK_HEADER) for the header. The payload is swapped for an empty buffer, not
    /// copied.
    pub fn make_of(&mut self, kind: Kind, payload: &mut Vec<u8>) -> Result<BlockRef, GridFull> {
        let address = self.free.take()?;
        let mut made = self.buffer();
        core::mem::swap(payload, &mut made);
        payload.clear();
        block::put_header(kind, address, self.checkpoint, &mut made);
        Ok(self.finish(kind, made))
    }

    /// Writes zeros over a free block. It becomes free again when the next checkpoint work begins.
    pub fn wipe(&mut self, address: u64) {
        let is_free = self.free.take_at(address);
        assert!(is_free, "only free blocks are wiped");
        let zeros = self.shape.body_max();
        self.make_at(address, Kind::Wiped, |out| out.resize(out.len() + zeros, 0));
        self.free.release(address);
    }

    fn make_at(&mut self, address: u64, kind: Kind, fill: impl FnOnce(&mut Vec<u8>)) -> BlockRef {
        let mut payload = self.buffer();
        block::begin(kind, address, self.checkpoint, &mut payload);
        fill(&mut payload);
        self.finish(kind, payload)
    }

    fn buffer(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_else(|| Vec::with_capacity(self.shape.payload_max()))
    }

    fn finish(&mut self, kind: Kind, mut payload: Vec<u8>) -> BlockRef {
        assert!(self.has_room(1), "the write queue has space");
        let reference = block::finish(&self.shape, &mut payload);
        let at = kind as usize - 1;
        self.made += 1;
        self.counts.blocks[at] += 1;
        self.counts.bytes[at] += payload.len() as u64;
        self.in_flight.push(InFlight { reference, payload, submitted: false });
        reference
    }

    pub fn release(&mut self, reference: &BlockRef) {
        self.free.release(reference.address);
    }

    /// The payload of a queued block, which cannot be read from disk yet.
    #[must_use]
    pub fn get(&self, reference: &BlockRef) -> Option<&[u8]> {
        let block = self.in_flight.iter().find(|block| block.reference == *reference)?;
        Some(&block.payload)
    }

    /// Returns the next block to write and marks it submitted. Report the result with
    /// [`Self::written`] or [`Self::refused`].
    pub fn next_write(&mut self) -> Option<(BlockRef, &[u8])> {
        let next = self.in_flight.iter_mut().find(|block| !block.submitted)?;
        next.submitted = true;
        Some((next.reference, &next.payload))
    }

    /// Records a completed write, ignoring addresses that are not in flight. The block is not
    /// necessarily durable: that is ensured before the superblock references it.
    pub fn written(&mut self, address: u64) {
        if let Some(at) = self.submitted(address) {
            let block = self.in_flight.remove(at);
            self.spare.push(block.payload);
        }
    }

    /// Records a failed write. [`Self::next_write`] will return the block again.
    pub fn refused(&mut self, address: u64) {
        if let Some(at) = self.submitted(address) {
            self.in_flight[at].submitted = false;
        }
    }

    fn submitted(&self, address: u64) -> Option<usize> {
        self.in_flight.iter().position(|block| block.reference.address == address && block.submitted)
    }
}
