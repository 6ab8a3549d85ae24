//! The positions of a block's sorted items (records or rows) relative to its sectors. A run's index stores them.
//!
//! Invariant: the bytes located for a stored key are whole items, and touch only the sectors that its own item does.
//!
//! A map lists each *boundary item*, which is one that has the last byte of a sector. The items between two of those
//! are in one sector. The layout is in `docs/reference/grid-format.md`.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use super::GridShape;
use crate::prefetch::prefetch;
use crate::store::layout::PAYLOAD;
use crate::wire::codec::{Malformed, Reader};

/// Maximum sectors of a block that has a map, so that offsets take two bytes.
pub(crate) const MAPPED_SECTORS_MAX: u32 = 16;
const _: () = assert!(MAPPED_SECTORS_MAX as usize * PAYLOAD <= u16::MAX as usize);

/// The bit in a count of an index entry which says that a map follows the count.
const HAS_MAP: u32 = 1 << 31;

/// An encoded map. It is empty for a block that has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SectorMap(Box<[u8]>);

struct BoundaryItem<'a> {
    bytes: Range<usize>,
    key: &'a [u8],
}

impl<'a> BoundaryItem<'a> {
    fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let bytes = decode_range(fields)?;
        let key_size = fields.u16()?;
        Ok(Self { bytes, key: fields.take(key_size.into())? })
    }
}

fn decode_range(fields: &mut Reader<'_>) -> Result<Range<usize>, Malformed> {
    Ok(usize::from(fields.u16()?)..usize::from(fields.u16()?))
}

impl SectorMap {
    /// Whether blocks of this shape can have maps.
    pub(crate) fn suits(shape: &GridShape) -> bool {
        (2..=MAPPED_SECTORS_MAX).contains(&shape.block_sectors)
    }

    /// A range of the payload that has all items from the key `from` up to a last key, to which `compare_to_last`
    /// compares its argument. `None` if the block has no map.
    pub(crate) fn locate(
        &self,
        from: &[u8],
        compare_to_last: &dyn Fn(&[u8]) -> Ordering,
    ) -> Option<Range<usize>> {
        prefetch(&*self.0);
        let mut fields = Reader::new(&self.0);
        let mut found = decode_range(&mut fields).ok()?;

        while let Ok(item) = BoundaryItem::decode(&mut fields) {
            match item.key.cmp(from) {
                Ordering::Less => {
                    found.start = item.bytes.end;
                    continue;
                }
                Ordering::Equal => found.start = item.bytes.start,
                Ordering::Greater => {}
            }
            match compare_to_last(item.key) {
                Ordering::Less => {}
                Ordering::Equal => return Some(found.start..item.bytes.end),
                Ordering::Greater => return Some(found.start..item.bytes.start),
            }
        }
        Some(found)
    }

    /// The bytes that the map adds to its index entry.
    pub(crate) fn size(&self) -> usize {
        if self.0.is_empty() { 0 } else { 4 + self.0.len() }
    }

    /// Appends a count of an index entry, and then the map if there is one.
    pub(crate) fn encode_after(&self, count: u32, out: &mut Vec<u8>) {
        if self.0.is_empty() {
            return out.extend_from_slice(&count.to_le_bytes());
        }
        out.extend_from_slice(&(count | HAS_MAP).to_le_bytes());
        out.extend_from_slice(&(self.0.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.0);
    }

    /// Decodes the map that `count` announces, if any, and removes the announcement from `count`.
    pub(crate) fn decode_after(
        count: &mut u32,
        fields: &mut Reader<'_>,
        shape: &GridShape,
    ) -> Result<Self, Malformed> {
        if *count & HAS_MAP == 0 {
            return Ok(Self::default());
        }
        *count &= !HAS_MAP;

        let encoded = fields.long()?;
        let mut items = Reader::new(encoded);
        let mut rest = decode_range(&mut items)?;
        while !items.is_empty() {
            let item = BoundaryItem::decode(&mut items)?;
            if item.bytes.start < rest.start || item.bytes.is_empty() {
                return Err(Malformed);
            }
            rest.start = item.bytes.end;
        }

        let fits = Self::suits(shape) && rest.start <= rest.end && rest.end <= shape.payload_max();
        if fits { Ok(Self(encoded.into())) } else { Err(Malformed) }
    }
}

/// A map under construction.
pub(crate) struct MapBuilder {
    encoded: Vec<u8>,
    /// Where in the payload the next item starts.
    offset: usize,
}

impl MapBuilder {
    /// Begins the map of the items in this range of a payload.
    pub(crate) fn new(items: Range<usize>) -> Self {
        let mut builder = Self { encoded: Vec::new(), offset: items.start };
        builder.put(items.start);
        builder.put(items.end);
        builder
    }

    /// Adds the next item, which takes `size` bytes.
    pub(crate) fn push(&mut self, key: &[u8], size: usize) {
        let start = self.offset;
        self.offset += size;
        if start / PAYLOAD < self.offset / PAYLOAD {
            self.put(start);
            self.put(self.offset);
            self.put(key.len());
            self.encoded.extend_from_slice(key);
        }
    }

    pub(crate) fn finish(self) -> SectorMap {
        SectorMap(self.encoded.into())
    }

    fn put(&mut self, number: usize) {
        let number = u16::try_from(number).expect("only small blocks have maps");
        self.encoded.extend_from_slice(&number.to_le_bytes());
    }
}

/// The indexes of the sectors that hold a range of a payload.
pub(crate) fn sectors_of(bytes: &Range<usize>) -> Range<usize> {
    if bytes.is_empty() { 0..0 } else { bytes.start / PAYLOAD..bytes.end.div_ceil(PAYLOAD) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SHAPE: GridShape = GridShape { offset: 0, block_sectors: 16, blocks_max: 1, step: 1 };

    /// The map of items whose keys are their numbers.
    fn map_of(sizes: &[usize]) -> SectorMap {
        let mut builder = MapBuilder::new(32..32 + sizes.iter().sum::<usize>());
        (0..).zip(sizes).for_each(|(key, size)| builder.push(&[key], *size));
        builder.finish()
    }

    #[test]
    fn the_stored_form_does_not_change() {
        let golden = [7, 0, 0, 0x80, 11, 0, 0, 0, 32, 0, 0x10, 0x10, 0x80, 0, 0, 0x10, 1, 0, 1];
        let map = map_of(&[96, 3968, 16]);
        let mut encoded = Vec::new();
        map.encode_after(7, &mut encoded);
        assert_eq!(encoded, golden);
        assert_eq!(map.size(), golden.len() - 4);

        let mut fields = Reader::new(&golden);
        let mut count = fields.u32().unwrap();
        assert_eq!(SectorMap::decode_after(&mut count, &mut fields, &SHAPE), Ok(map));
        assert_eq!(count, 7);
    }

    proptest! {
        #[test]
        fn a_range_of_keys_takes_only_its_own_sectors_whatever_its_neighbors(
            sizes in prop::collection::vec(prop_oneof![1usize..300, Just(PAYLOAD - 32), 1usize..5000], 1..13),
        ) {
            let map = map_of(&sizes);
            let starts: Vec<usize> = (0..=sizes.len()).map(|at| 32 + sizes[..at].iter().sum::<usize>()).collect();
            for last in 0..sizes.len() {
                for first in 0..=last {
                    let wanted = starts[first]..starts[last + 1];
                    let found = map.locate(&[first as u8], &|key| usize::from(key[0]).cmp(&last)).unwrap();
                    prop_assert!(found.start <= wanted.start && wanted.end <= found.end);
                    prop_assert!(starts.contains(&found.start) && starts.contains(&found.end));
                    prop_assert_eq!(sectors_of(&found), sectors_of(&wanted));
                }
            }
        }
    }
}
