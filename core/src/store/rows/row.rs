//! The encoding of rows, and of the blocks that hold them. Layouts are in `docs/reference/grid-format.md`.

use alloc::vec::Vec;

use smallvec::SmallVec;

use crate::prefetch::prefetch;
use crate::wire::codec::Malformed;

/// A key or a value. Most need no allocation.
pub(crate) type Bytes = SmallVec<u8, INLINE_MAX>;

/// The most that [`Bytes`] holds without an allocation. It covers the key of a member whose name is a UUID.
const INLINE_MAX: usize = 56;
/// Maximum bytes of a key.
pub(super) const KEY_MAX: usize = 272;
/// Maximum bytes of a value with its [`Life`].
pub(super) const VALUE_MAX: usize = 255;
/// A row's share of a block beyond its key and value: their lengths, and its part of the offsets.
pub(super) const OVERHEAD: usize = 4;
/// A block has the offset of one in this many rows.
const STRIDE: usize = 8;
/// The start of a row that a search prefetches. It has most keys.
const PREFETCHED_BYTES: usize = 48;

/// The number of classes by which rows are counted. Class zero has the rows that need no count of their own.
pub(crate) const CLASSES: usize = 3;

/// What a row belongs to. Rooms are named by their number in history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Owner {
    #[default]
    Nothing,
    /// A room's entry at this sequence, until it is cut.
    Entry(u32, u64),
    /// The room that has this number after this sequence, until it ends.
    Room(u32, u64),
}

/// A row lives as long as its owner, and at least until a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Life {
    pub(crate) owner: Owner,
    /// Seconds of the rows' clock.
    pub(crate) until_s: u64,
    pub(crate) class: u8,
}

impl Life {
    /// The life of a row that stays until it is removed.
    pub(crate) const ENDLESS: Self = Self { owner: Owner::Nothing, until_s: u64::MAX, class: 0 };

    pub(crate) fn of(owner: Owner) -> Self {
        Self { owner, ..Self::default() }
    }

    /// Encodes the start of a stored value. Its first number has the kind of owner in two bits, and the class above them.
    pub(super) fn encode(self) -> Bytes {
        let class = u64::from(self.class) << 2;
        match self.owner {
            Owner::Nothing => pack(&[class, self.until_s]),
            Owner::Entry(room, seq) => pack(&[class | 1, self.until_s, room.into(), seq]),
            Owner::Room(room, base) => pack(&[class | 2, self.until_s, room.into(), base]),
        }
    }

    /// Reads the start of a stored value. A tombstone has no owner and no time, so it is dead.
    pub(super) fn decode(value: &mut &[u8]) -> Self {
        let [code, until_s] = unpack(value);
        let [room, seq] = if code & 3 == 0 { [0; 2] } else { unpack(value) };
        let owner = match code & 3 {
            1 => Owner::Entry(room as u32, seq),
            2 => Owner::Room(room as u32, seq),
            _ => Owner::Nothing,
        };
        Self { owner, until_s, class: (code >> 2) as u8 }
    }
}

/// The class of a stored value. A tombstone, which is an empty value, is in class zero.
pub(super) fn class_of(value: &[u8]) -> usize {
    value.first().map_or(0, |code| usize::from(code >> 2) % CLASSES)
}

/// Encodes numbers as LEB128.
pub(crate) fn pack(numbers: &[u64]) -> Bytes {
    let mut bytes = Bytes::new();
    for mut number in numbers.iter().copied() {
        while number >= 0x80 {
            bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        bytes.push(number as u8);
    }
    bytes
}

/// Reads the next numbers. Those that are missing are zero.
pub(crate) fn unpack<const N: usize>(bytes: &mut &[u8]) -> [u64; N] {
    core::array::from_fn(|_| next_number(bytes))
}

#[inline(never)]
fn next_number(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = bytes.split_off_first().copied().unwrap_or(0);
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    number
}

#[inline(never)]
pub(crate) fn concat(parts: &[&[u8]]) -> Bytes {
    let mut inline = [0; INLINE_MAX];
    let mut len = 0;
    for part in parts {
        let Some(space) = inline.get_mut(len..len + part.len()) else {
            return Bytes::from_vec(parts.concat());
        };
        space.copy_from_slice(part);
        len += part.len();
    }

    let mut bytes = Bytes::from(inline);
    bytes.truncate(len);
    bytes
}

/// The number of sorted items for whose key `is_before` is true. Each step of the search prefetches both keys that the
/// next step may compare, because a long list is seldom in the CPU cache.
pub(super) fn count_before<T>(
    mut items: &[T],
    key_of: impl Fn(&T) -> &Bytes,
    is_before: impl Fn(&[u8]) -> bool,
) -> usize {
    let mut count = 0;
    while let (lower, [middle, upper @ ..]) = items.split_at(items.len() / 2) {
        if !upper.is_empty() {
            prefetch(key_of(&lower[lower.len() / 2]));
            prefetch(key_of(&upper[upper.len() / 2]));
        }

        if is_before(key_of(middle)) {
            count += lower.len() + 1;
            items = upper;
        } else {
            items = lower;
        }
    }
    count
}

/// A row as it is stored.
#[derive(Clone, Copy)]
pub(super) struct StoredRow<'a> {
    pub(super) key: &'a [u8],
    /// Begins with the row's [`Life`]. Empty for a tombstone.
    pub(super) value: &'a [u8],
}

impl StoredRow<'_> {
    pub(super) fn encoded_size(self) -> usize {
        3 + self.key.len() + self.value.len()
    }
}

/// Decodes the first of some encoded rows.
#[inline(always)]
pub(super) fn first_row(rows: &[u8]) -> Option<StoredRow<'_>> {
    let (&[low, high, value_size], rest) = rows.split_first_chunk()?;
    let key_size = usize::from(u16::from_le_bytes([low, high]));
    let (key, rest) = rest.split_at_checked(key_size)?;
    let value = rest.get(..usize::from(value_size))?;
    (key_size <= KEY_MAX).then_some(StoredRow { key, value })
}

/// The body of a block: rows in key order, and the offset of one row in every [`STRIDE`].
#[derive(Clone, Copy)]
pub(super) struct Body<'a> {
    pub(super) rows: &'a [u8],
    offsets: &'a [[u8; 4]],
}

impl<'a> Body<'a> {
    /// Where the rows start in a body.
    pub(super) const ROWS_OFFSET: usize = 4;

    /// Some consecutive rows of a block. They are searched linearly.
    pub(super) fn of_part(rows: &'a [u8]) -> Self {
        Self { rows, offsets: &[] }
    }

    pub(super) fn parse(body: &'a [u8]) -> Result<Self, Malformed> {
        let (size, rest) = body.split_first_chunk().ok_or(Malformed)?;
        let (rows, offsets) = rest.split_at_checked(u32::from_le_bytes(*size) as usize).ok_or(Malformed)?;
        Ok(Self { rows, offsets: offsets.as_chunks().0 })
    }

    /// Encodes a body. It takes at most 8 bytes more than the rows with their [`OVERHEAD`].
    pub(super) fn encode(rows: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&(rows.len() as u32).to_le_bytes());
        out.extend_from_slice(rows);

        let next_start = |at: &usize| first_row(&rows[*at..]).map(|row| at + row.encoded_size());
        let starts = core::iter::successors(Some(0), next_start);
        for start in starts.step_by(STRIDE).filter(|start| *start < rows.len()) {
            out.extend_from_slice(&(start as u32).to_le_bytes());
        }
    }

    /// The offset of the first row for whose key `is_before` is false.
    pub(super) fn partition_point(&self, is_before: &dyn Fn(&[u8]) -> bool) -> usize {
        let offset = |bytes: &[u8; 4]| u32::from_le_bytes(*bytes) as usize;
        let mut candidates = self.offsets;
        let mut at = 0;
        let mut end = self.rows.len();

        // A binary search among the rows that have an offset. The block is seldom in the CPU cache, so each step prefetches
        // both rows that the next step may compare.
        prefetch(candidates);
        while let (lower, [middle, upper @ ..]) = candidates.split_at(candidates.len() / 2) {
            for half in [lower, upper] {
                if let Some(next) = half.get(half.len() / 2).map(offset) {
                    self.prefetch_rows(next, next.saturating_add(PREFETCHED_BYTES));
                }
            }

            if let Some(after) = self.skip_row(offset(middle), is_before) {
                at = after;
                candidates = upper;
            } else {
                end = offset(middle);
                candidates = lower;
            }
        }

        self.prefetch_rows(at, end);
        if self.offsets.is_empty() {
            while let Some(after) = self.skip_stride(at, is_before) {
                at = after;
            }
        }
        while let Some(after) = self.skip_row(at, is_before) {
            at = after;
        }
        at
    }

    /// Like [`Self::partition_point`], but not below the row at `at`, and faster if the result is near that row.
    pub(super) fn partition_point_from(&self, mut at: usize, is_before: &dyn Fn(&[u8]) -> bool) -> usize {
        for _ in 0..STRIDE {
            let Some(after) = self.skip_row(at, is_before) else { return at };
            at = after;
        }
        self.partition_point(is_before).max(at)
    }

    /// The end of the [`STRIDE`] rows from an offset on, if `is_before` is true for the last key. It compares no other.
    fn skip_stride(&self, mut at: usize, is_before: &dyn Fn(&[u8]) -> bool) -> Option<usize> {
        for _ in 1..STRIDE {
            at += first_row(self.rows.get(at..)?)?.encoded_size();
        }
        self.skip_row(at, is_before)
    }

    /// The end of the row at an offset, if `is_before` is true for its key.
    fn skip_row(&self, at: usize, is_before: &dyn Fn(&[u8]) -> bool) -> Option<usize> {
        let row = first_row(self.rows.get(at..)?)?;
        is_before(row.key).then_some(at + row.encoded_size())
    }

    fn prefetch_rows(&self, start: usize, end: usize) {
        if let Some(bytes) = self.rows.get(start..end) {
            prefetch(bytes);
        }
    }
}

pub(super) fn put_row(key: &[u8], value: &[u8], rows: &mut Vec<u8>) {
    rows.extend_from_slice(&(key.len() as u16).to_le_bytes());
    rows.push(value.len() as u8);
    rows.extend_from_slice(key);
    rows.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use core::cell::Cell;

    use super::*;

    #[test]
    fn a_search_in_a_part_compares_few_keys() {
        let mut rows = Vec::new();
        (0..60).for_each(|key| put_row(&[key], b"v", &mut rows));

        for wanted in 0..=60 {
            let compared = Cell::new(0);
            let offset = Body::of_part(&rows).partition_point(&|key| {
                compared.set(compared.get() + 1);
                key[0] < wanted
            });
            assert_eq!(offset, rows.len() / 60 * usize::from(wanted));
            assert!(compared.get() <= 2 * STRIDE);
        }
    }
}
