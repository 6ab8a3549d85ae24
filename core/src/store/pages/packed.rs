//! Rows that are kept in memory without their zeros. Most of a room's rows is space for long names and large numbers.
//!
//! Invariant: a row reads as it was written. The packed form is never stored or sent, so replicas need not agree on it.
//!
//! A packed row is a length, that many leading bytes, and then tokens. The high half of a token counts zeros, and its low
//! half counts the bytes that follow the token. If none follow, the zeros count [`LONG_GAP`] times. A row of zeros is empty.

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

/// The rows of one table, numbered from zero.
#[derive(Debug)]
pub(super) struct PackedRows {
    /// A group that was never written is empty or absent.
    groups: Vec<Vec<u8>>,
    /// The capacity of all groups.
    memory: usize,
    /// The row that was written last. It is in `open_bytes`, and its group still has an older version.
    open_row: Option<u32>,
    open_bytes: Vec<u8>,
    scratch: Vec<u8>,
}

impl PackedRows {
    pub(super) fn new(row_bytes: usize) -> Self {
        assert!(row_bytes <= ROW_MAX, "a group's offsets have 16 bits");
        Self {
            groups: Vec::new(),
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
            unpack(find_row(&self.groups, row), out);
        }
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
        let Some((head, rows)) = group.and_then(|it| it.split_at_checked(GROUP_HEAD)) else { return };
        let nth = row as usize % GROUP_ROWS;
        prefetch(&head[2 * nth]);
        prefetch(&rows[rows.len() * nth / GROUP_ROWS..rows.len() * (nth + 1) / GROUP_ROWS]);
    }

    /// A row's bytes, for writing. They are packed when another row is opened.
    pub(super) fn open(&mut self, row: u32) -> &mut [u8] {
        if self.open_row != Some(row) {
            self.close();
            unpack(find_row(&self.groups, row), &mut self.open_bytes);
            self.open_row = Some(row);
        }
        &mut self.open_bytes
    }

    /// A packed copy of some rows, for [`unpack_copy`]. Each row follows its length.
    pub(super) fn copy(&mut self, rows: Range<u32>) -> Vec<u8> {
        self.close();
        self.scratch.clear();
        for row in rows {
            let packed = find_row(&self.groups, row);
            self.scratch.extend_from_slice(&(packed.len() as u16).to_le_bytes());
            self.scratch.extend_from_slice(packed);
        }
        self.scratch.clone()
    }

    fn close(&mut self) {
        let Some(row) = self.open_row.take() else { return };
        self.scratch.clear();
        pack(&self.open_bytes, &mut self.scratch);
        if self.scratch == find_row(&self.groups, row) {
            return;
        }

        let at = row as usize / GROUP_ROWS;
        if self.groups.len() <= at {
            self.groups.resize_with(at + 1, Vec::new);
        }

        let group = &mut self.groups[at];
        self.memory -= group.capacity();
        replace_row(group, row as usize % GROUP_ROWS, &self.scratch);
        self.memory += group.capacity();
    }
}

/// Unpacks the result of [`PackedRows::copy`].
pub(super) fn unpack_copy(mut copy: &[u8], row_bytes: usize, out: &mut [u8]) {
    for row in out.chunks_exact_mut(row_bytes) {
        let (len, rest) = copy.split_first_chunk().expect("the copy has as many rows");
        let (packed, rest) = rest.split_at(u16::from_le_bytes(*len).into());
        unpack(packed, row);
        copy = rest;
    }
}

fn find_row(groups: &[Vec<u8>], row: u32) -> &[u8] {
    let group = groups.get(row as usize / GROUP_ROWS).filter(|group| !group.is_empty());
    group.map_or(&[], |group| &group[row_range(group, row as usize % GROUP_ROWS)])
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

fn leading(row: &[u8]) -> &[u8] {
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

fn pack(row: &[u8], out: &mut Vec<u8>) {
    if count_zeros(row) == row.len() {
        return;
    }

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
        let mut rows = PackedRows::new(ROW_MAX);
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
            let mut rows = PackedRows::new(BYTES);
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
            unpack_copy(&rows.copy(0..70), BYTES, &mut all);
            prop_assert!(all == model.as_flattened());
        }
    }
}
