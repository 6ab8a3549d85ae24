//! The part of a records block that holds a range of keys.

use core::ops::Range;

use super::Key;
use super::reader::Blocks;
use super::run::Records;
use crate::store::grid::block::{BLOCK_HEADER, BlockRef};
use crate::store::grid::sector_map::{MapBuilder, SectorMap};
use crate::store::grid::writer::Writer;

/// What a read needs of one block.
#[derive(Debug)]
pub(crate) struct Extent {
    pub(crate) reference: BlockRef,
    /// A range of the payload that consists of whole records. `None` if the block has no sector map.
    pub(crate) bytes: Option<Range<usize>>,
}

impl Extent {
    /// Lets the source fetch this together with others.
    pub(crate) fn announce(&self, blocks: &mut dyn Blocks) {
        match self.bytes.clone() {
            Some(bytes) => blocks.expect_part(&self.reference, bytes),
            None => blocks.expect(&self.reference),
        }
    }
}

/// A key as a sector map has it: the room, the sequence's length, and the sequence without leading zeros. All are
/// big-endian, so the bytes sort as the keys do.
struct MapKey([u8; 13]);

impl MapKey {
    fn of(key: Key) -> Self {
        let zeros = (key.seq | 1).leading_zeros() / 8;
        let mut bytes = [0; 13];
        bytes[..4].copy_from_slice(&key.room.to_be_bytes());
        bytes[4] = 8 - zeros as u8;
        bytes[5..].copy_from_slice(&(key.seq << (8 * zeros)).to_be_bytes());
        Self(bytes)
    }

    fn bytes(&self) -> &[u8] {
        &self.0[..5 + usize::from(self.0[4])]
    }
}

/// The sector map for a new records block with this body.
pub(super) fn map_of(body: &[u8], writer: &Writer) -> SectorMap {
    if !writer.maps_sectors {
        return SectorMap::default();
    }

    let mut map = MapBuilder::new(BLOCK_HEADER..BLOCK_HEADER + body.len());
    Records::new(body).for_each(|record| map.push(MapKey::of(record.key()).bytes(), record.size()));
    map.finish()
}

/// The range of a payload that has its keys in `from..=to`, if the block has a map.
pub(super) fn locate(map: &SectorMap, from: Key, to: Key) -> Option<Range<usize>> {
    let last = MapKey::of(to);
    map.locate(MapKey::of(from).bytes(), &|key| key.cmp(last.bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_keys_keep_their_stored_form_and_sort_as_keys() {
        assert_eq!(MapKey::of(Key { room: 7, seq: 258 }).bytes(), [0, 0, 0, 7, 2, 1, 2]);

        let seqs = [0, 1, 255, 256, 65_535, 65_536, u64::MAX];
        let keys = [1, 256].map(|room| seqs.map(|seq| MapKey::of(Key { room, seq })));
        assert!(keys.as_flattened().is_sorted_by(|one, next| one.bytes() < next.bytes()));
    }
}
