//! Rows that are kept in memory without their zeros. Most of a room's rows is space for long names and large numbers.
//!
//! Invariant: a row reads as it was written. The packed form is never stored or sent, so replicas need not agree on it.
//!
//! A packed row is a length, that many leading bytes, and then tokens. The high half of a token counts zeros, and its low
//! half counts the bytes that follow the token. If none follow, the zeros count [`LONG_GAP`] times. A row of zeros is empty.
//! A *verbatim* table omits only its rows of zeros, so that the others can be read in place.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use crate::prefetch::prefetch;

/// The rows that share an allocation.
const GROUP_ROWS: usize = 32;
/// A group begins with the offset of each row and of its own end, in two bytes each.
const GROUP_HEAD: usize = 2 * (GROUP_ROWS + 1);
/// A group's allocation is a multiple of this, so that most writes keep it.
const GROUP_STEP: usize = 64;
/// The longest row for which a group's offsets suffice.
const ROW_MAX: usize = 1_800;
/// The largest count in one half of a token.
const COUNT_MAX: usize = 15;
const LONG_GAP: usize = 16;

/// In a copy, it is added to the length of an evicted row.
const EVICTED: u16 = 1 << 15;

/// Each mask has a bit for each row.
#[derive(Debug, Default)]
struct Group {
    /// Empty if all rows are.
    bytes: Vec<u8>,
    /// The rows of which `bytes` has only a stub.
    evicted: u32,
    /// The interval of the last write.
    interval: u32,
    /// The rows that were written in that interval.
    written: u32,
    /// The rows that were written in the interval before it.
    written_before: u32,
}

impl Group {
    /// The rows that were written in the current or the previous interval, whichever is given.
    fn written_in(&self, interval: u32) -> u32 {
        match self.interval.wrapping_sub(interval) {
            0 => self.written,
            1 => self.written_before,
            _ => 0,
        }
    }
}

fn bit_of(row: u32) -> u32 {
    1 << (row as usize % GROUP_ROWS)
}

/// The rows of one table, numbered from zero.
#[derive(Debug)]
pub(super) struct PackedRows {
    /// A group that was never written is empty or absent.
    groups: Vec<Group>,
    is_verbatim: bool,
    /// The number of freezes in this process.
    interval: u32,
    /// The capacity of all groups.
    memory: usize,
    /// The row that was written last. It is in `open_bytes`, and its group still has an older version.
    open_row: Option<u32>,
    open_bytes: Vec<u8>,
    scratch: Vec<u8>,
}

impl PackedRows {
    pub(super) fn new(row_bytes: usize, is_verbatim: bool) -> Self {
        assert!(row_bytes <= ROW_MAX, "a group's offsets have 16 bits");
        Self {
            groups: Vec::new(),
            is_verbatim,
            interval: 0,
            memory: 0,
            open_row: None,
            open_bytes: vec![0; row_bytes],
            scratch: Vec::new(),
        }
    }

    pub(super) fn memory(&self) -> usize {
        self.memory
    }

    /// Fills `out` with the start of a row.
    pub(super) fn read(&self, row: u32, out: &mut [u8]) {
        if self.open_row == Some(row) {
            out.copy_from_slice(&self.open_bytes[..out.len()]);
        } else {
            decode(find_row(&self.groups, row), self.is_verbatim, out);
        }
    }

    /// A row of a verbatim table. A row of zeros may be empty.
    pub(super) fn verbatim(&self, row: u32) -> Option<&[u8]> {
        let bytes = if self.open_row == Some(row) { &self.open_bytes } else { find_row(&self.groups, row) };
        self.is_verbatim.then_some(bytes)
    }

    /// A row's bytes before its first zero, but at most 255.
    pub(super) fn leading(&self, row: u32) -> &[u8] {
        if self.open_row == Some(row) {
            return leading(&self.open_bytes);
        }
        find_row(&self.groups, row).split_first().map_or(&[], |(len, rest)| &rest[..usize::from(*len)])
    }

    /// Prefetches a row's offsets, and the place that the row has if its neighbors are of equal size.
    pub(super) fn prefetch(&self, row: u32) {
        let group = self.groups.get(row as usize / GROUP_ROWS);
        let Some((head, rows)) = group.and_then(|it| it.bytes.split_at_checked(GROUP_HEAD)) else { return };
        let nth = row as usize % GROUP_ROWS;
        prefetch(&head[2 * nth]);
        prefetch(&rows[rows.len() * nth / GROUP_ROWS..rows.len() * (nth + 1) / GROUP_ROWS]);
    }

    /// A row's bytes, for writing. They are packed when another row is opened.
    pub(super) fn open(&mut self, row: u32) -> &mut [u8] {
        if self.open_row != Some(row) {
            assert!(!self.is_evicted(row), "row {row} is evicted and was not loaded; a restart loads it");
            self.close();
            decode(find_row(&self.groups, row), self.is_verbatim, &mut self.open_bytes);
            self.open_row = Some(row);

            let group = group_mut(&mut self.groups, row);
            group.written_before = group.written_in(self.interval.wrapping_sub(1));
            group.written = group.written_in(self.interval) | bit_of(row);
            group.interval = self.interval;
        }
        &mut self.open_bytes
    }

    pub(super) fn end_interval(&mut self) {
        self.close();
        self.interval = self.interval.wrapping_add(1);
    }

    #[inline]
    pub(super) fn is_evicted(&self, row: u32) -> bool {
        self.groups.get(row as usize / GROUP_ROWS).is_some_and(|group| group.evicted & bit_of(row) != 0)
    }

    /// Whether a row takes memory, and is as a block has it. A captured page has yet to store the previous interval.
    pub(super) fn can_evict(&self, row: u32, is_captured: bool) -> bool {
        let Some(group) = self.groups.get(row as usize / GROUP_ROWS) else { return false };
        let frozen = if is_captured { group.written_in(self.interval.wrapping_sub(1)) } else { 0 };
        let unstored = frozen | group.written_in(self.interval);
        (unstored | group.evicted) & bit_of(row) == 0 && !find_row(&self.groups, row).is_empty()
    }

    pub(super) fn evict(&mut self, row: u32, stub: &[u8]) {
        self.load(row, stub);
        let group = group_mut(&mut self.groups, row);
        group.evicted |= bit_of(row);

        if group.evicted == u32::MAX {
            // No write is expected that the spare capacity would serve.
            self.memory -= group.bytes.capacity();
            group.bytes.shrink_to_fit();
            self.memory += group.bytes.capacity();
        }
    }

    /// Sets a row to what a block has, which does not count as a write.
    pub(super) fn load(&mut self, row: u32, bytes: &[u8]) {
        self.close();
        encode(bytes, self.is_verbatim, &mut self.scratch);
        self.store_scratch(row);
        group_mut(&mut self.groups, row).evicted &= !bit_of(row);
    }

    /// A packed copy of some rows, for [`Self::unpack_copy`]. Each row follows its length.
    pub(super) fn copy(&mut self, rows: Range<u32>) -> Vec<u8> {
        self.close();
        self.scratch.clear();
        for row in rows {
            let packed = find_row(&self.groups, row);
            let len = packed.len() as u16 | if self.is_evicted(row) { EVICTED } else { 0 };
            self.scratch.extend_from_slice(&len.to_le_bytes());
            self.scratch.extend_from_slice(packed);
        }
        self.scratch.clone()
    }

    /// Unpacks the result of [`Self::copy`]. The rows that were evicted stay as `out` has them.
    pub(super) fn unpack_copy(&self, mut copy: &[u8], out: &mut [u8]) {
        for row in out.chunks_exact_mut(self.open_bytes.len()) {
            let (len, rest) = copy.split_first_chunk().expect("the copy has as many rows");
            let len = u16::from_le_bytes(*len);
            let (packed, rest) = rest.split_at((len & !EVICTED).into());
            if len & EVICTED == 0 {
                decode(packed, self.is_verbatim, row);
            }
            copy = rest;
        }
    }

    fn close(&mut self) {
        if let Some(row) = self.open_row.take() {
            encode(&self.open_bytes, self.is_verbatim, &mut self.scratch);
            self.store_scratch(row);
        }
    }

    fn store_scratch(&mut self, row: u32) {
        if self.scratch == find_row(&self.groups, row) {
            return;
        }

        let group = &mut group_mut(&mut self.groups, row).bytes;
        self.memory -= group.capacity();
        replace_row(group, row as usize % GROUP_ROWS, &self.scratch);
        if group.len() == GROUP_HEAD {
            *group = Vec::new();
        }
        self.memory += group.capacity();
    }
}

fn group_mut(groups: &mut Vec<Group>, row: u32) -> &mut Group {
    let at = row as usize / GROUP_ROWS;
    if groups.len() <= at {
        groups.resize_with(at + 1, Group::default);
    }
    &mut groups[at]
}

fn find_row(groups: &[Group], row: u32) -> &[u8] {
    let group = groups.get(row as usize / GROUP_ROWS).filter(|group| !group.bytes.is_empty());
    group.map_or(&[], |group| &group.bytes[row_range(&group.bytes, row as usize % GROUP_ROWS)])
}

fn row_range(group: &[u8], nth: usize) -> Range<usize> {
    let (offsets, _) = group[..GROUP_HEAD].as_chunks::<2>();
    let offset = |nth: usize| GROUP_HEAD + usize::from(u16::from_le_bytes(offsets[nth]));
    offset(nth)..offset(nth + 1)
}

fn replace_row(group: &mut Vec<u8>, nth: usize, packed: &[u8]) {
    group.resize(group.len().max(GROUP_HEAD), 0);
    let old = row_range(group, nth);

    if old.len() != packed.len() {
        let old_len = group.len();
        let new_len = old_len - old.len() + packed.len();
        let capacity = new_len.next_multiple_of(GROUP_STEP);
        group.reserve_exact(capacity.saturating_sub(old_len));
        group.resize(new_len.max(old_len), 0);
        group.copy_within(old.end..old_len, old.start + packed.len());
        group.truncate(new_len);
        group.shrink_to(capacity + GROUP_STEP);

        let (offsets, _) = group[..GROUP_HEAD].as_chunks_mut::<2>();
        for offset in &mut offsets[nth + 1..] {
            *offset = (u16::from_le_bytes(*offset) - old.len() as u16 + packed.len() as u16).to_le_bytes();
        }
    }

    group[old.start..][..packed.len()].copy_from_slice(packed);
}

pub(super) fn leading(row: &[u8]) -> &[u8] {
    &row[..count_nonzero(row, u8::MAX.into())]
}

fn count_nonzero(bytes: &[u8], most: usize) -> usize {
    bytes.iter().take(most).take_while(|byte| **byte != 0).count()
}

fn count_zeros(bytes: &[u8]) -> usize {
    let (words, _) = bytes.as_chunks::<8>();
    let in_words = 8 * words.iter().take_while(|word| **word == [0; 8]).count();
    in_words + bytes[in_words..].iter().take_while(|byte| **byte == 0).count()
}

/// Replaces `out` with a row as its group holds it.
fn encode(row: &[u8], is_verbatim: bool, out: &mut Vec<u8>) {
    out.clear();
    if count_zeros(row) == row.len() {
        return;
    }
    if is_verbatim { out.extend_from_slice(row) } else { pack(row, out) }
}

/// Fills `out` with the start of a result of [`encode`].
fn decode(bytes: &[u8], is_verbatim: bool, out: &mut [u8]) {
    if is_verbatim && !bytes.is_empty() {
        out.copy_from_slice(&bytes[..out.len()]);
    } else {
        unpack(bytes, out);
    }
}

fn pack(row: &[u8], out: &mut Vec<u8>) {
    let start = leading(row);
    out.push(start.len() as u8);
    out.extend_from_slice(start);

    let mut rest = &row[start.len()..];
    loop {
        let mut zeros = count_zeros(rest);
        rest = &rest[zeros..];
        if rest.is_empty() {
            return;
        }

        while zeros > COUNT_MAX {
            let gaps = (zeros / LONG_GAP).min(COUNT_MAX);
            out.push((gaps << 4) as u8);
            zeros -= gaps * LONG_GAP;
        }

        let len = count_nonzero(rest, COUNT_MAX);
        out.push((zeros << 4 | len) as u8);
        out.extend_from_slice(&rest[..len]);
        rest = &rest[len..];
    }
}

/// Fills `out` with the start of a packed row.
fn unpack(packed: &[u8], out: &mut [u8]) {
    out.fill(0);
    let mut bytes = packed.iter().copied();
    // The bytes before the next token.
    let mut left = bytes.next().unwrap_or(0);
    let mut at = 0;

    for byte in bytes {
        if left > 0 {
            let Some(place) = out.get_mut(at) else { return };
            *place = byte;
            at += 1;
            left -= 1;
        } else {
            left = byte & COUNT_MAX as u8;
            at += usize::from(byte >> 4) * if left == 0 { LONG_GAP } else { 1 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_group_holds_the_longest_rows_and_returns_their_memory() {
        let mut rows = PackedRows::new(ROW_MAX, false);
        (0..=GROUP_ROWS as u32).for_each(|row| rows.open(row).fill(7));

        for row in 0..=GROUP_ROWS as u32 {
            assert!(rows.open(row).iter().all(|byte| *byte == 7));
            rows.open(row).fill(0);
        }
        rows.close();
        assert!(rows.memory() <= 2 * (GROUP_HEAD + 2 * GROUP_STEP));
    }

    proptest! {
        #[test]
        fn rows_read_as_they_were_written(
            writes in prop::collection::vec((28u32..36, 0usize..3, 0usize..300, 0usize..300, 0u8..3), 1..60),
        ) {
            const BYTES: usize = 900;
            let mut rows = PackedRows::new(BYTES, false);
            let mut model = vec![[0; BYTES]; 70];
            for (row, factor, start, len, value) in writes {
                rows.open(row)[factor * start..][..len].fill(value);
                model[row as usize][factor * start..][..len].fill(value);

                for other in 27..37 {
                    let mut read = vec![9; 3 * len];
                    rows.read(other, &mut read);
                    prop_assert_eq!(&read[..], &model[other as usize][..3 * len]);
                    prop_assert_eq!(rows.leading(other), leading(&model[other as usize]));
                }
            }

            let mut all = vec![9; 70 * BYTES];
            let copy = rows.copy(0..70);
            rows.unpack_copy(&copy, &mut all);
            prop_assert!(all == model.as_flattened());
        }
    }
}
