//! The size of a replica's buffer pool.

use alloc::vec;
use alloc::vec::Vec;

use super::checkpoint::block_io::{FETCHES_MAX, PARTS_MAX, SERVED_MAX};
use super::edges::reads::{LONG_QUERIES_MAX, QUERIES_MAX, READS_MAX};
use super::log::reorder_buffer::ReorderBuffer;
use crate::pool::Class;
use crate::store::superblock::{ShardConfig, Superblock};

/// Bytes of a buffer in the smallest class.
pub(super) const SMALL_BUFFER: usize = 1024;

/// The buffer pool that one replica needs: the sum of every holder's maximum. `frames` more buffers per
/// class are for frames that the network is receiving or has queued for sending.
#[must_use]
pub fn pool_classes(config: &ShardConfig, frames: usize) -> Vec<Class> {
    let pipeline = usize::from(config.pipeline);
    let requests = usize::from(config.sessions) * usize::from(config.window);
    let slot = config.layout.slot_sectors as usize * crate::store::layout::SECTOR;
    let block = config.layout.grid().block_bytes();
    // Entries: cached around the commit number (4 pipelines), being written, reordered, in the feed, read
    // for peers; waiting reads (for a quorum or for blocks) and answers; queued requests; superblock
    // copies; one chunk of key rotation.
    // Blocks: fetched, served, transferred, being written. Entries come in all sizes, so each class may
    // have to serve all holders. Only blocks never need a buffer larger than a block.
    let blocks = 2 * FETCHES_MAX + SERVED_MAX + 2 * PARTS_MAX;
    let reordered = ReorderBuffer::capacity(pipeline);
    let entries = 5 * pipeline
        + reordered
        + super::edges::feed::RING
        + LONG_QUERIES_MAX
        + blocks
        + super::log::repair::READS
        + 9;
    let count = entries + requests + 8 + frames;

    let mut sizes = vec![SMALL_BUFFER, Superblock::COPY, block, slot];
    sizes.sort_unstable();
    sizes.dedup();
    let of_size = |size: usize| match size {
        SMALL_BUFFER => Class { size, count: count + READS_MAX + QUERIES_MAX },
        _ if size > block => Class { size, count: count - blocks },
        _ => Class { size, count },
    };
    sizes.into_iter().map(of_size).collect()
}
