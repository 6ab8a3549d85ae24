//! How much of a log with blank slots recovery reads, and what it still detects.

use super::*;
use crate::store::sector::{self, Stamp, Zone};
use crate::vsr::log::journal::SlotState;

/// Bytes of one slot of [`config`].
const SLOT: usize = 2 * SECTOR;

/// Runs recovery and returns the bytes of the log that it read.
fn recover(stored: &mut Stored) -> usize {
    let mut bytes = 0;
    while stored.run_until(|next| matches!(next, Waits::SlotRecovered { .. })) {
        let DiskOp::Read { into, .. } = &stored.asked[0] else { panic!("recovery only reads slots") };
        bytes += into.len();
        stored.complete();
    }
    assert_ne!(stored.one.status, Status::Recovering);
    bytes
}

/// A replica that has been started before, with ops 1 and 2 in its log, about to start again.
fn restarting() -> Stored {
    Stored::open(Stored::started(Stored::at(2).file).file).unwrap()
}

fn second_sector(stored: &Stored, slot: u32) -> u64 {
    stored.one.config.layout.slot_offset(slot) + SECTOR as u64
}

#[test]
fn an_empty_log_of_the_standard_size_is_read_two_sectors_a_slot() {
    const SLOTS: usize = 8192;
    for incarnation in [0, 1] {
        let mut config = config(1);
        (config.layout.wal_slots, config.layout.slot_sectors) = (SLOTS as u32, 32);
        let zone = Superblock { incarnation, ..Superblock::born(config.clone(), voters(3)) }.zone();
        let (chat, pool) = (Chat::new(config.limits, &config.layout), Pool::lazy(&pool_classes(&config, 8)));
        let (mut effects, mut bytes) = (Effects::new(), 0);
        let mut one =
            Replica::open(&zone, chat, pool, StartOptions::with_seed([7; 32]), NOW, &mut effects).unwrap();
        // The disk is all zeros. The loop ends at the flush, which follows the last read.
        while let Some(Effect::Disk(DiskOp::Read { token, mut into, .. })) = effects.pop() {
            bytes += into.len();
            into.bytes_mut().fill(0);
            one.on_event(NOW, Event::Stored { token, result: Ok(Some(into.seal())) }, &mut effects);
            one.turn_ended(NOW, &mut effects);
        }
        // Only the slot of op 1 is read in full.
        assert_eq!(bytes, (SLOTS + (SLOTS - 1) + 32) * SECTOR);
    }
}

#[test]
fn only_the_blank_slot_after_the_head_is_read_in_full() {
    let mut stored = restarting();
    let (first_sectors, entries, second_reads) = (32 * SECTOR, 2 * SECTOR, 29 * SECTOR);
    assert_eq!(recover(&mut stored), first_sectors + entries + SLOT + second_reads);
    assert_eq!((stored.one.journal.head, stored.one.status), (2, Status::Normal));
}

#[test]
fn h24_damage_behind_a_blank_sector_after_the_head_is_found_and_so_is_all_other_damage() {
    let mut stored = restarting();
    [3, 20].into_iter().for_each(|slot| stored.corrupt(second_sector(&stored, slot)));
    recover(&mut stored);
    let faulty = Vec::from_iter((0..32).filter(|slot| stored.one.journal.at(*slot).faulty));
    assert_eq!((stored.one.status, faulty), (Status::RecoveringHead, vec![3, 20]));
}

#[test]
fn h27_damage_behind_a_blank_sector_within_the_log_is_faulty() {
    let mut before = Stored::at(2);
    (0..3).for_each(|_| append(&mut before.one, &[]));
    let suffix = before.one.journal.suffix(3);
    before.one.superblock.change(|superblock| superblock.suffix = suffix);
    before.settle();
    before.corrupt(second_sector(&before, 4));
    let stored = Stored::started(before.file);
    let states = [3, 4, 5].map(|slot| stored.one.journal.at(slot).state());
    assert_eq!(states, [SlotState::Dirty, SlotState::Faulty, SlotState::Dirty]);
}

/// Ops 1 to 3 were lost, and the first read of op 4, their only witness, is misdirected to zeros.
#[test]
fn h29_a_witness_far_past_the_head_is_found_by_the_second_read() {
    let mut stored = Stored::open(Stored::at(4).file).unwrap();
    let layout = stored.one.config.layout;
    stored.part(layout.slot_offset(1), 3 * SLOT).fill(0);
    assert!(stored.run_until(|next| next == Waits::SlotRecovered { slot: 4 }));
    let file = core::mem::take(&mut stored.file);
    stored.complete();
    stored.file = file;
    recover(&mut stored);
    assert_eq!((stored.one.journal.head, stored.one.status), (0, Status::RecoveringHead));
}

#[test]
fn h41_scrubbing_finds_the_remains_of_a_torn_write_that_the_start_did_not_read() {
    let mut stored = restarting();
    let (offset, place) = (second_sector(&stored, 20), config(1).place(Zone::Wal));
    let stamp = Stamp { op: 20, view: 0, witness: 0, index: 1 };
    sector::seal(place, offset, stamp, b"text", stored.part(offset, SECTOR));
    recover(&mut stored);
    let traces = |stored: &Stored| {
        [20, 21].map(|slot| stored.one.journal.at(slot).traces).map(|one| (one.is_unknown(), one.sectors))
    };
    assert_eq!(traces(&stored), [(true, 2); 2]);
    for _ in 0..32 {
        stored.act(One::on_scrub_timer);
        stored.complete_all();
    }
    assert_eq!(traces(&stored), [(false, 2), (false, 0)]);
}

#[test]
fn h41_blank_slots_of_a_file_that_was_never_started_need_no_scrubbing() {
    let stored = Stored::started(Superblock::born(config(1), voters(3)).zone());
    assert!((0..32).all(|slot| !stored.one.journal.at(slot).traces.is_unknown()));
}
