//! The check of a block's padding: the sectors after its payload, which other reads ignore.
//!
//! A write that fails or is torn can store all of the payload and leave an older block's sectors after it.
//! No wipe reaches a block that is in use, so those sectors would keep erased text (I38).

use crate::machine::Machine;
use crate::store::grid::block::BlockRef;
use crate::store::layout::SECTOR;
use crate::store::sector::{self, Found, Zone, is_zero, sectors_for};
use crate::vsr::replica::Replica;

impl<M: Machine> Replica<M> {
    /// Whether the sectors that were read for a block hold anything but zeros after its payload.
    pub(in crate::vsr) fn has_stale_padding(
        &mut self,
        reference: &BlockRef,
        payload: &[u8],
        image: &[u8],
    ) -> bool {
        let mut contents = self.blocks.buffer();
        let place = self.config.place(Zone::Grid).under(self.sealing.as_deref());
        let start = self.config.layout.grid().offset_of(reference.address);

        let mut padding = image.chunks(SECTOR).enumerate().skip(sectors_for(payload.len()));
        let is_stale = padding.any(|(index, bytes)| {
            contents.clear();
            let found = sector::open(place, start + (index * SECTOR) as u64, bytes, &mut contents);
            found == Found::Corrupt || !is_zero(&contents)
        });

        self.blocks.recycle(contents);
        is_stale
    }
}
