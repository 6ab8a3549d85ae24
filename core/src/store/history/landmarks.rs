//! A sparse in-memory index of a records block, which saves a reader from decoding the block from its start.

use alloc::vec::Vec;

use super::Key;
use super::run::Records;
use crate::store::grid::GridShape;
use crate::store::grid::block::{self, Block, Kind};

/// Minimum bytes between two landmarks.
const SPACING: usize = 1024;

#[derive(Debug)]
struct Landmark {
    key: Key,
    /// Where the record starts in the block's body.
    offset: usize,
}

/// The positions of some of a block's records, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct Landmarks(Vec<Landmark>);

impl Landmarks {
    /// The most bytes that the landmarks of one block take.
    pub(crate) fn memory_max(shape: &GridShape) -> usize {
        shape.body_max() / SPACING * size_of::<Landmark>()
    }

    /// Indexes a verified payload. Only a records block has landmarks.
    pub(crate) fn of_block(shape: &GridShape, address: u64, payload: &[u8]) -> Self {
        match block::parse_verified(shape, address, payload) {
            Ok(Block { kind: Kind::Records, body, .. }) => Self::of_body(body),
            _ => Self::default(),
        }
    }

    fn of_body(body: &[u8]) -> Self {
        let mut landmarks = Vec::with_capacity(body.len() / SPACING);
        let mut offset = 0;
        let mut due = SPACING;
        for record in Records::new(body) {
            if offset >= due {
                landmarks.push(Landmark { key: record.key(), offset });
                due = offset + SPACING;
            }
            offset += record.size();
        }
        Self(landmarks)
    }

    /// The offset of a record before which all keys are less than `key`.
    pub(crate) fn offset_before(&self, key: Key) -> usize {
        let after = self.0.partition_point(|landmark| landmark.key <= key);
        self.0[..after].last().map_or(0, |landmark| landmark.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::history::record::{RECORD_HEAD, Record, State};
    use crate::wire::entry::Digest;

    #[test]
    fn every_record_is_shortly_after_its_landmark() {
        let mut body = Vec::new();
        for number in 0..300 {
            let record = Record {
                room: number / 7,
                seq: u64::from(number % 7 + 1),
                time: 0,
                parent: 0,
                chain: Digest::ZERO,
                state: State::Whole,
                meta: &[1, 2],
                content: &[7; 300][..number as usize],
            };
            record.encode(&mut body);
        }

        let landmarks = Landmarks::of_body(&body);
        for record in Records::new(&body) {
            let rest = &body[landmarks.offset_before(record.key())..];
            let skipped = Records::new(rest).position(|found| found == record).unwrap();
            assert!(skipped <= SPACING / RECORD_HEAD, "{skipped}");
        }
    }
}
