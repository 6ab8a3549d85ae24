//! Reads of single sectors of blocks, for queries.
//!
//! Invariant: a query keeps each sector that it has waited for, so it reads none twice, with a cache of any size.
//!
//! Nothing is repaired here. A query whose sector is damaged or of another block looks up its reference again, and
//! then [fetches the whole block](super::block_io).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use super::block_io::Purpose;
use crate::io::{DiskOp, Effects};
use crate::machine::Machine;
use crate::pool::SharedBuffer;
use crate::store::grid::block::{self, BlockRef};
use crate::store::layout::SECTOR;
use crate::store::sector::Zone;
use crate::vsr::disk_token::Waits;
use crate::vsr::replica::Replica;

/// Maximum number of sectors that one query waits for: those of 24 blocks.
const WANTED_MAX: usize = 384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) struct SectorRef {
    pub(in crate::vsr) index: usize,
    pub(in crate::vsr) block: BlockRef,
}

/// A read in flight, of consecutive sectors.
#[derive(Debug)]
pub(super) struct SectorRead {
    id: u32,
    block: BlockRef,
    indexes: Range<usize>,
}

#[derive(Debug)]
struct OwnSector {
    sector: SectorRef,
    payload: Arc<Vec<u8>>,
}

/// The sectors that one query has and waits for.
#[derive(Debug, Default)]
pub(in crate::vsr) struct QuerySectors {
    own: Vec<OwnSector>,
    pub(in crate::vsr) wants: Vec<SectorRef>,
    /// The blocks of which a sector could not be read.
    pub(super) damaged: Vec<BlockRef>,
}

impl QuerySectors {
    /// The payload of a sector that the query has. Otherwise the sector is now wanted.
    pub(super) fn get_or_want(&mut self, sector: &SectorRef) -> Option<&[u8]> {
        let own = self.own.iter().find(|own| own.sector == *sector);
        if own.is_none() && self.wants.len() < WANTED_MAX && !self.wants.contains(sector) {
            self.wants.push(*sector);
        }
        own.map(|own| &own.payload[..])
    }

    /// Ends any wait for a sector. It has no payload if its read failed.
    fn receive(&mut self, sector: SectorRef, payload: Option<&Arc<Vec<u8>>>) {
        let Some(at) = self.wants.iter().position(|wanted| *wanted == sector) else { return };
        self.wants.remove(at);
        match payload {
            Some(payload) => self.own.push(OwnSector { sector, payload: Arc::clone(payload) }),
            None => self.damaged.push(sector.block),
        }
    }
}

impl<M: Machine> Replica<M> {
    /// Starts reading the sectors that a query wants, as far as the limit for pages allows.
    pub(in crate::vsr) fn fetch_sectors(&mut self, query: &mut QuerySectors, effects: &mut Effects) {
        let mut at = 0;
        while self.blocks.can_fetch(Purpose::Page)
            && let Some(first) = query.wants.get(at).copied()
        {
            if self.is_reading_sector(&first) {
                at += 1;
            } else if let Some(payload) = self.blocks.caches.sectors.get(&first) {
                // Another query has read it while this one waited for its turn.
                query.receive(first, Some(&Arc::new(payload.to_vec())));
            } else {
                let following = (first.index..).map(|index| SectorRef { index, ..first });
                let count =
                    following.zip(&query.wants[at..]).take_while(|(next, wanted)| next == *wanted).count();
                self.read_sectors(first, count, effects);
                at += count;
            }
        }
    }

    fn is_reading_sector(&self, sector: &SectorRef) -> bool {
        let reads = &self.blocks.sector_reads;
        reads.iter().any(|read| read.indexes.contains(&sector.index) && read.block == sector.block)
    }

    /// Does nothing without a buffer. The query polls again.
    fn read_sectors(&mut self, first: SectorRef, count: usize, effects: &mut Effects) {
        let Some(mut into) = self.pool.draft(count * SECTOR) else { return };
        into.resize_to_overwrite(count * SECTOR);

        // The list is in the order of submission, so no read in flight has the id after the last.
        let reads = &mut self.blocks.sector_reads;
        let id = reads.last().map_or(0, |last| last.id.wrapping_add(1));
        reads.push(SectorRead { id, block: first.block, indexes: first.index..first.index + count });

        let offset = self.config.layout.grid().offset_of(first.block.address) + (first.index * SECTOR) as u64;
        Self::submit(effects, DiskOp::Read { token: Waits::SectorsRead { id }.token(), offset, into });
    }

    pub(in crate::vsr) fn on_sectors_read(&mut self, id: u32, image: Option<&SharedBuffer>) {
        let Some(at) = self.blocks.sector_reads.iter().position(|read| read.id == id) else { return };
        let read = self.blocks.sector_reads.remove(at);
        self.blocks.caches.misses += 1;

        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let grid = self.config.layout.grid();
        let mut images = image.map_or(&[][..], |image| &image[..]).chunks(SECTOR);
        for index in read.indexes {
            let sector = SectorRef { index, block: read.block };
            let image = images.next().unwrap_or_default();
            let payload = block::open_sector(place, &grid, &read.block, index, image).map(Arc::new);

            if let Some(payload) = &payload {
                self.blocks.caches.sectors.put(&sector, payload);
            }
            self.reads.reading_sectors().for_each(|query| query.receive(sector, payload.as_ref()));
        }
    }
}
