//! Classification of a write-ahead log slot after a crash: torn or corrupt (H24; Protocol-Aware
//! Recovery, FAST '18).
//!
//! An entry is one write of one or more sectors, each with the write's stamp. A crash keeps any
//! subset of the sectors that were not yet durable. A slot is overwritten only when its old entry
//! is no longer needed: it is checkpointed, or was truncated by a durable view change. The decision
//! uses the slot's first sector and as many more as its entry header claims:
//!
//! | first sector | other sectors | result | reason |
//! |---|---|---|---|
//! | valid | all valid, same stamp | `Entry` | intact; later sectors do not matter |
//! | valid | at least one, same stamp, wrong body digest | `Torn` | two unfinished writes with one stamp |
//! | valid | one corrupt | `Faulty`, header known | may have been acknowledged |
//! | valid | none corrupt, one blank or of another write | `Torn` | this write or a later one never finished |
//! | blank | all blank | `Blank` | never written |
//! | blank | none corrupt, one valid | `Torn` | the first write never finished |
//! | blank | one corrupt | `Faulty` | indistinguishable from a damaged entry |
//! | corrupt | any | `Faulty` | may have been acknowledged |
//!
//! Two writes with the same stamp normally have the same bytes, because a primary creates one entry
//! per op and view. A mix of their sectors is then an intact entry, even in an encrypted file,
//! where each sector is decrypted with its own salt. The exception is a single-replica shard: it
//! restarts as primary of the same view and may write a different entry over a torn one.

use alloc::vec::Vec;

use super::layout::{Layout, SECTOR};
use super::sector::{self, Found, Place, sectors_for};
use crate::wire::entry::{ENTRY_HEADER, ENTRY_VERSION, EntryHeader};
use zerocopy::FromBytes;

/// The state of a log slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotFound {
    Blank,
    /// An unfinished write. `op` and `view` are those of the newest write that left a sector.
    Torn {
        op: u64,
        view: u64,
    },
    /// An intact entry whose body digest was verified.
    Entry {
        header: EntryHeader,
        /// The op up to which this replica's log was durable when it wrote the entry.
        witness: u64,
    },
    /// A corrupt slot, with its header if that is readable.
    Faulty(Option<EntryHeader>),
}

/// Classifies the bytes of a slot that were read from `offset`. If the result is `Entry`, `scratch`
/// holds the entry.
pub fn examine(
    place: Place<'_>,
    layout: &Layout,
    offset: u64,
    slot: &[u8],
    scratch: &mut Vec<u8>,
) -> SlotFound {
    scratch.clear();
    let found = |index: usize, out: &mut Vec<u8>| {
        let at = index * SECTOR;
        let sector = slot.get(at..at + SECTOR).unwrap_or(&[]);
        match sector::open(place, offset + at as u64, sector, out) {
            Found::Valid(stamp) if stamp.index as usize != index => Found::Corrupt,
            found => found,
        }
    };
    let slot_sectors = layout.slot_sectors as usize;
    let stamp = match found(0, scratch) {
        Found::Corrupt => return SlotFound::Faulty(None),
        Found::Blank => {
            return blank_start((1..slot_sectors).map(|index| {
                scratch.clear();
                found(index, scratch)
            }));
        }
        Found::Valid(stamp) => stamp,
    };
    let Some(header) = header_of(scratch, layout) else { return SlotFound::Faulty(None) };
    let sectors = sectors_for(header.size.get() as usize);
    let mut torn = stamp.op != header.op.get() || stamp.view != header.view.get();
    let mut newest = (stamp.view, stamp.op);
    let mut witness = stamp.witness;
    for index in 1..sectors {
        match found(index, scratch) {
            Found::Corrupt => return SlotFound::Faulty(Some(header)),
            Found::Blank => torn = true,
            Found::Valid(other) => {
                torn |= (other.op, other.view) != (stamp.op, stamp.view);
                newest = newest.max((other.view, other.op));
                witness = witness.max(other.witness);
            }
        }
    }
    if torn {
        return torn_by(newest);
    }
    scratch.truncate(header.size.get() as usize);
    match EntryHeader::split(scratch) {
        Some((header, _)) => SlotFound::Entry { header, witness },
        None if sectors > 1 => torn_by(newest),
        None => SlotFound::Faulty(Some(header)),
    }
}

/// Classifies a slot by its first sector alone. Only `Faulty` is final; [`examine`] decides the
/// other cases. `Entry` here means only that the entry's start was written and that no later write
/// over it became durable.
pub fn look_at_first(
    place: Place<'_>,
    layout: &Layout,
    offset: u64,
    sector: &[u8],
    scratch: &mut Vec<u8>,
) -> SlotFound {
    scratch.clear();
    match sector::open(place, offset, sector, scratch) {
        Found::Corrupt => SlotFound::Faulty(None),
        Found::Blank => SlotFound::Blank,
        Found::Valid(stamp) => match header_of(scratch, layout) {
            None => SlotFound::Faulty(None),
            Some(_) if stamp.index != 0 => SlotFound::Faulty(None),
            Some(header) if stamp.op != header.op.get() || stamp.view != header.view.get() => {
                torn_by((stamp.view, stamp.op))
            }
            Some(header) => SlotFound::Entry { header, witness: stamp.witness },
        },
    }
}

fn blank_start(others: impl Iterator<Item = Found>) -> SlotFound {
    let mut newest = None;
    for other in others {
        match other {
            Found::Corrupt => return SlotFound::Faulty(None),
            Found::Blank => {}
            Found::Valid(stamp) => newest = newest.max(Some((stamp.view, stamp.op))),
        }
    }
    newest.map_or(SlotFound::Blank, torn_by)
}

fn torn_by((view, op): (u64, u64)) -> SlotFound {
    SlotFound::Torn { op, view }
}

fn header_of(entry: &[u8], layout: &Layout) -> Option<EntryHeader> {
    let (header, _) = EntryHeader::read_from_prefix(entry).ok()?;
    let size = header.size.get() as usize;
    (header.version == ENTRY_VERSION && (ENTRY_HEADER..=layout.entry_max()).contains(&size)).then_some(header)
}

#[cfg(test)]
mod tests {
    use super::super::layout::PAYLOAD;
    use super::super::sector::{Stamp, Zone};
    use super::*;
    use crate::types::{ClusterId, ShardId};
    use crate::wire::entry::Digest;
    use alloc::vec;
    use zerocopy::IntoBytes;

    const LAYOUT: Layout =
        Layout { wal_slots: 8, slot_sectors: 4, block_sectors: 1, blocks_max: 1, grid_step: 1 };
    const PLACE: Place<'_> =
        Place { cluster: ClusterId(7), shard: ShardId(1), zone: Zone::Wal, sealing: None };
    const OFFSET: u64 = 1 << 16;

    /// The image of an entry that fills `sectors` sectors.
    fn written(op: u64, view: u64, sectors: usize) -> Vec<u8> {
        let body = vec![u8::try_from(op).unwrap(); (sectors - 1) * PAYLOAD + 100];
        let mut header = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).unwrap();
        header.version = ENTRY_VERSION;
        header.op = op.into();
        header.view = view.into();
        header.body = Digest::of(&body);
        header.size = u32::try_from(ENTRY_HEADER + body.len()).unwrap().into();
        let entry = [header.as_bytes(), &body].concat();
        let mut image = vec![0; sectors * SECTOR];
        sector::seal(PLACE, OFFSET, Stamp { op, view, witness: op - 1, index: 0 }, &entry, &mut image);
        image
    }

    fn classify(slot: &[u8]) -> SlotFound {
        examine(PLACE, &LAYOUT, OFFSET, slot, &mut Vec::new())
    }

    #[test]
    fn h28_every_flipped_bit_of_an_entry_header_in_a_slot_is_noticed() {
        let intact = written(9, 2, 3);
        assert!(matches!(classify(&intact), SlotFound::Entry { .. }));
        let start = sector::payloads(&intact).next().unwrap().as_ptr().addr() - intact.as_ptr().addr();
        for bit in 0..8 * ENTRY_HEADER {
            let mut damaged = intact.clone();
            damaged[start + bit / 8] ^= 1 << (bit % 8);
            assert_eq!(classify(&damaged), SlotFound::Faulty(None), "bit {bit}");
        }
    }

    /// Checks all 4^4 combinations of old entry, new entry, blank and garbage sectors against an
    /// independent statement of the module's table.
    #[test]
    fn h24_every_mix_of_sectors_is_classified_as_in_the_table() {
        for (old_sectors, new_sectors) in [(1, 1), (1, 4), (4, 1), (3, 2), (2, 3), (4, 4)] {
            for pattern in 0..256_usize {
                let kinds: Vec<usize> = (0..4).map(|sector| pattern >> (2 * sector) & 3).collect();
                let (old, new) = (written(1, 1, old_sectors), written(9, 2, new_sectors));
                let mut slot = vec![0; 4 * SECTOR];
                let mut have = Vec::new();
                for (index, kind) in kinds.iter().enumerate() {
                    let range = index * SECTOR..(index + 1) * SECTOR;
                    let sector = &mut slot[range.clone()];
                    match kind {
                        0 if index < old_sectors => sector.copy_from_slice(&old[range]),
                        1 if index < new_sectors => sector.copy_from_slice(&new[range]),
                        3 => sector.fill(0xAB),
                        _ => {}
                    }
                    have.push(match kind {
                        0 if index < old_sectors => 'o',
                        1 if index < new_sectors => 'n',
                        3 => 'x',
                        _ => ' ',
                    });
                }
                let claimed = match have[0] {
                    'o' => old_sectors,
                    'n' => new_sectors,
                    _ => 4,
                };
                let rest = &have[1..claimed];
                let expected = match have[0] {
                    'x' => "faulty",
                    _ if rest.contains(&'x') => "faulty",
                    ' ' if rest.iter().all(|kind| *kind == ' ') => "blank",
                    first if first != ' ' && rest.iter().all(|kind| *kind == first) => "entry",
                    _ => "torn",
                };
                let found = match classify(&slot) {
                    SlotFound::Blank => "blank",
                    SlotFound::Torn { op, view } => {
                        let newest = if have[..claimed].contains(&'n') { (9, 2) } else { (1, 1) };
                        assert_eq!((op, view), newest, "{have:?} of {old_sectors} and {new_sectors} sectors");
                        "torn"
                    }
                    SlotFound::Entry { .. } => "entry",
                    SlotFound::Faulty(_) => "faulty",
                };
                assert_eq!(found, expected, "{have:?} of {old_sectors} and {new_sectors} sectors");
            }
        }
    }

    /// A single replica started to write an entry twice in one view and finished neither.
    #[test]
    fn h24_two_unfinished_writes_with_one_stamp_are_torn() {
        let (first, mut second) = (written(9, 2, 3), written(9, 2, 3));
        let body = vec![7; 2 * PAYLOAD + 100];
        let mut header = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).unwrap();
        (header.version, header.op, header.view) = (ENTRY_VERSION, 9.into(), 2.into());
        header.body = Digest::of(&body);
        header.size = u32::try_from(ENTRY_HEADER + body.len()).unwrap().into();
        let stamp = Stamp { op: 9, view: 2, witness: 8, index: 0 };
        sector::seal(PLACE, OFFSET, stamp, &[header.as_bytes(), &body].concat(), &mut second);
        assert!(matches!(classify(&second), SlotFound::Entry { .. }));
        let mixed = [&first[..SECTOR], &second[SECTOR..]].concat();
        assert_eq!(classify(&mixed), SlotFound::Torn { op: 9, view: 2 });
    }

    #[test]
    fn a_misplaced_slot_is_faulty() {
        let slot = [written(1, 1, 1), vec![0; 3 * SECTOR]].concat();
        let found = examine(PLACE, &LAYOUT, OFFSET + 4096, &slot, &mut Vec::new());
        assert_eq!(found, SlotFound::Faulty(None));
    }
}
