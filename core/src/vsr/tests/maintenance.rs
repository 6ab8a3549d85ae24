//! Maintenance of the data file: scrubbing, wiping, discarding and key rotation.

use alloc::string::ToString as _;
use alloc::sync::Arc;

use super::*;
use crate::store::grid::block::{self, Kind};
use crate::store::sealing::fake::FakeCipher;
use crate::store::sealing::{Envelope, NodeKeyBefore, WRAPPED};
use crate::store::sector::{self, Stamp, Zone};
use crate::vsr::log::journal::Traces;
use crate::vsr::maintenance::key_rotation::{Part, may_write};
use crate::vsr::maintenance::scrub::Scrubbed;

/// Fires a timer, and completes and returns the disk operations that follow.
fn fire(stored: &mut Stored, timer: fn(&mut One, &mut Effects)) -> Vec<Waits> {
    stored.done.clear();
    stored.act(timer);
    stored.settle();
    stored.done.clone()
}

pub(super) fn scrub_until(stored: &mut Stored, is_enough: fn(Scrubbed) -> bool) {
    let enough = (0..200).any(|_| {
        fire(stored, One::on_scrub_timer);
        is_enough(stored.one.scrubbed())
    });
    assert!(enough, "{:?}", stored.one.scrubbed());
}

/// The log was scrubbed, and the first block is next.
fn before_blocks() -> Stored {
    let mut stored = Stored::at(17);
    scrub_until(&mut stored, |counts| counts.logs > 0);
    stored
}

#[test]
fn h30_scrubbing_counts_its_reads() {
    let mut stored = before_blocks();
    assert_eq!(stored.one.scrubbed(), Scrubbed { entries: 17, logs: 1, ..Scrubbed::default() });
    scrub_until(&mut stored, |counts| counts.cycles > 0);
    let Scrubbed { blocks, lookups, .. } = stored.one.scrubbed();
    assert_eq!((blocks, lookups), (stored.blocks().len() as u64, 2));
    let mut empty = Stored::at(0);
    scrub_until(&mut empty, |counts| counts.lookups > 0);
    assert_eq!(empty.one.scrubbed().cycles, 0);
}

#[test]
fn scrubbing_overwrites_old_text_after_the_payload_of_a_block() {
    let mut stored = before_blocks();
    let root = stored.one.superblock.durable().checkpoint.root;
    let padding = stored.leave_text_in_padding(root);

    scrub_until(&mut stored, |counts| counts.cycles > 0);

    assert!(!stored.has_data_at(padding));
    assert_eq!(stored.one.measures().blocks_repaired, 1);
}

#[test]
fn h30_scrubbing_retries_a_block_without_a_buffer_and_skips_an_unrepairable_one() {
    let mut stored = before_blocks();
    stored.corrupt_block(1);
    leave_buffers(&mut stored.one, 0);
    assert_eq!(fire(&mut stored, One::on_scrub_timer), []);
    leave_buffers(&mut stored.one, 99);
    let reads = |stored: &mut Stored| [(); 2].map(|()| fire(stored, One::on_scrub_timer)).concat();
    assert!(reads(&mut stored).contains(&Waits::BlockRead { address: 1 }));
    (0..8).for_each(|_| stored.act(One::on_blocks_timer));
    stored.turn();
    assert!(reads(&mut stored).contains(&Waits::BlockRead { address: 2 }));
}

/// Releases the first two blocks and reuses their addresses.
fn reuse_blocks(one: &mut One) {
    let free = &mut one.machine.forest_mut().writer().free;
    (1..=2).for_each(|address| free.release(address));
    one.scrub.work_begins(free);
    free.begin();
    assert!((1..=2).all(|address| free.take_at(address)));
}

#[test]
fn h34_a_corrupt_block_is_repaired_only_while_it_is_referenced() {
    let asking = || {
        let mut stored = before_blocks();
        stored.corrupt_block(1);
        fire(&mut stored, One::on_scrub_timer);
        stored.one.scrub.work_begins(stored.one.machine.forest().free_set());
        stored
    };
    let repairs = |stored: &mut Stored| {
        stored.be_served_by(&mut Stored::at(17));
        stored.act(One::scrub_turn);
        stored.waits() == [Waits::BlockRepaired { address: 1 }]
    };
    let release = |stored: &mut Stored| stored.one.machine.forest_mut().writer().free.release(1);
    holds_unless(
        asking,
        repairs,
        &[release, |stored| reuse_blocks(&mut stored.one), |stored| lose_state(&mut stored.one)],
    );
}

#[test]
fn h34_scrub_references_are_dropped_with_their_blocks_or_state() {
    let transfer = |stored: &mut Stored| {
        let mut peer = Stored::at(129);
        transfer::take_offer(stored, &mut peer);
        transfer::take_until(stored, &mut peer, |_| false);
    };
    for advance in [|stored: &mut Stored| stored.execute_through(129), transfer] {
        let mut stored = before_blocks();
        fire(&mut stored, One::on_scrub_timer);
        advance(&mut stored);
        scrub_until(&mut stored, |counts| counts.cycles > 0);
        assert_eq!(stored.one.scrubbed().rotten, 0);
    }
}

#[test]
fn h30_corrupt_superblock_copies_are_rewritten_once_starting_with_the_worse_pair() {
    for (corrupt, written) in
        [(&[][..], &[][..]), (&[1], &[0, 1, 2, 3]), (&[2], &[2, 3, 0, 1]), (&[0, 2, 3], &[2, 3, 0, 1])]
    {
        let mut stored = Stored::at(0);
        corrupt.iter().for_each(|copy| stored.corrupt(Superblock::copy_offset(*copy)));
        let mut done = [(); 9].map(|()| fire(&mut stored, One::on_scrub_timer)).concat();
        done.retain(|done| !matches!(done, Waits::SuperblockScrubbed { .. }));
        assert_eq!(done, Vec::from_iter(written.iter().map(|copy| Waits::SuperblockWritten { copy: *copy })));
        assert_eq!(stored.one.scrubbed().rotten, corrupt.len() as u64);
    }
}

#[test]
fn h30_log_and_superblock_are_scrubbed_one_read_at_a_time() {
    for (head, done) in [(2, 0), (0, 3)] {
        let mut stored = Stored::at(head);
        stored.act(One::on_scrub_timer);
        (0..done).for_each(|_| stored.complete());
        (0..8).for_each(|_| stored.act(One::on_scrub_timer));
        assert_eq!(stored.asked.len(), 1);
    }
}

#[test]
fn h30_scrubbing_retries_a_slot_without_a_buffer_and_skips_one_being_written() {
    let mut stored = Stored::at(2);
    for buffers in [0, 9] {
        leave_buffers(&mut stored.one, buffers);
        stored.act(One::on_scrub_timer);
    }
    assert_eq!(stored.waits(), [Waits::SlotScrubbed { slot: 1 }]);
    stored.one.journal.at_mut(1).durable = Some(Digest::ZERO);
    stored.refuse(DiskError::Read);
    assert_eq!(stored.waits(), []);
    let slot = stored.one.journal.at_mut(2);
    (slot.durable, slot.faulty) = (None, true);
    assert_eq!(
        fire(&mut stored, One::on_scrub_timer),
        [Waits::SlotWritten { slot: 2 }],
        "known to be damaged"
    );
}

#[test]
fn h41_scrubbing_classifies_slots_that_startup_did_not_read() {
    let mut before = Stored::at(2);
    before.one.journal.at_mut(3).traces = Traces::seen(2, 0);
    before.execute_through(4);
    let layout = before.one.config.layout;
    before.corrupt(layout.slot_offset(2) + SECTOR as u64);
    before.corrupt(layout.slot_offset(4));
    let mut stored = Stored { file: before.file, ..Stored::at(0) };
    (1..=4).for_each(|slot| stored.one.journal.at_mut(slot).traces = Traces::unknown(2));
    scrub_until(&mut stored, |counts| counts.logs > 0);
    // The slots hold: an entry; an entry and other data; an entry and zero padding; no entry.
    let found =
        [1, 2, 3, 4].map(|slot| stored.one.journal.at(slot).traces).map(|traces| (traces.sectors, traces.op));
    assert_eq!((found, stored.one.scrubbed().rotten), ([(1, 1), (2, 0), (1, 3), (2, 0)], 0));
}

/// A replica without a checkpoint, with these blocks in use.
fn with_holes(used: impl IntoIterator<Item = u64>) -> Stored {
    let mut stored = Stored::at(0);
    let free = &mut stored.one.machine.forest_mut().writer().free;
    assert!(used.into_iter().all(|address| free.take_at(address)));
    stored
}

/// A chunk is one block here.
fn discarded(stored: &mut Stored) -> Vec<u32> {
    let address = |done| if let Waits::ChunkDiscarded { chunk } = done { Some(chunk + 1) } else { None };
    fire(stored, One::on_ping_timer).into_iter().filter_map(address).collect()
}

#[test]
fn free_blocks_beyond_the_reserve_are_discarded() {
    let (mut stored, held) = (with_holes([2, 20, 23]), BlockRef { address: 18, digest: Digest::ZERO });
    stored.one.blocks.verified.seen(&held);
    stored.corrupt_block(18);
    assert_eq!(discarded(&mut stored), [18, 19, 21, 22]);
    assert!(
        !stored.one.blocks.verified.has(&held)
            && stored.part(config(0).layout.grid().offset_of(18), 1) == [0]
    );
    assert_eq!(discarded(&mut with_holes(23..103)), [21, 22]);
}

#[test]
fn each_checkpoint_starts_one_discard_pass_that_covers_rewritten_blocks() {
    let mut stored = with_holes([60]);
    assert_eq!(discarded(&mut stored), Vec::from_iter(17..60));
    let (grid, mut payload) = (config(0).layout.grid(), Vec::new());
    for address in 17..50 {
        payload.clear();
        block::begin(Kind::Wiped, address, 0, &mut payload);
        let (block, waits) =
            (block::finish(&grid, &mut payload), |address| Waits::BlockTransferred { address });
        assert!(stored.one.write_block(&block, &payload, waits, &mut vec![]));
    }
    assert!(discarded(&mut stored).is_empty());
    stored.execute_through(17);
    assert_eq!(discarded(&mut stored), Vec::from_iter(stored.blocks().len() as u32 + 17..50));
    stored.execute_through(81);
    assert!(
        stored.blocks().iter().all(|block| !stored.one.checkpointing.discarding.has(&grid, block.address))
    );
}

#[test]
fn h37_no_discard_while_blocks_may_be_allocated_or_after_a_failure() {
    let due = || {
        let mut stored = with_holes([60]);
        stored.execute_through(16);
        stored
    };
    holds_unless(
        due,
        |stored| !submitted_by(|effects| stored.one.discard_next(effects)).is_empty(),
        &[
            |stored| lose_state(&mut stored.one),
            |stored| ask_for_state(&mut stored.one),
            |stored| stored.one.commit_max = 17,
            |stored| stored.one.blocks.repairs = 1,
            |stored| stored.one.rotation = rotating(2).one.rotation,
            |stored| {
                stored.execute_next();
                stored.settle();
                pass(&mut stored.one, ms(20));
                assert!(stored.run_until(|next| next == Waits::CheckpointFlushed));
            },
            |stored| {
                stored.act(One::discard_next);
                stored.refuse(DiskError::Write);
            },
        ],
    );
}

#[test]
fn h41_each_free_block_is_wiped_once_at_a_steady_pace_and_then_flushed() {
    let mut stored = with_holes([120]);
    stored.execute_through(97);
    let last = stored.one.last_block();
    let free = (1..=last).filter(|address| stored.one.machine.forest().free_set().is_free(*address));
    let all: Vec<Waits> =
        free.map(|at| Waits::BlockWiped { address: at as u32 }).chain([Waits::WipedFlushed]).collect();
    stored.one.timeouts.scrub_cycle = ms(40 * last);
    for _ in 0..2 {
        stored.one.begin_wiping();
        stored.act(One::on_wiping_timer);
        stored.refuse(DiskError::Write);
        // While a repair is in flight, due wipes accumulate.
        stored.one.blocks.repairs = 1;
        assert_eq!(fire(&mut stored, One::on_wiping_timer), []);
        stored.one.blocks.repairs = 0;
        assert_eq!(fire(&mut stored, One::on_wiping_timer), all[..2]);
        for next in &all[2..] {
            assert_eq!(
                (stored.one.checkpointing.wiping.cleared, timer(&stored.one, Timer::Wiping)),
                (0, Some(ms(30)))
            );
            pass(&mut stored.one, ms(30));
            assert_eq!(fire(&mut stored, One::on_wiping_timer), [*next]);
        }
        assert_eq!(
            (stored.one.checkpointing.wiping.cleared, stored.one.cleared()),
            (80, 65),
            "the log has older ones"
        );
    }
    let Waits::BlockWiped { address } = all[0] else { panic!("{all:?}") };
    let wiped = stored.part(config(0).layout.grid().offset_of(address.into()), 2 * SECTOR);
    assert!(sector::payloads(wiped).flatten().skip(block::BLOCK_HEADER).all(|byte| *byte == 0));
    stored.one.forget_checkpoint();
    assert_eq!(stored.one.cleared(), 0, "nothing is known about a new state");
}

/// A replica that has started a rotation pass over a file with two keys and eight blocks. Slots and blocks
/// have `sectors` sectors.
fn rotating(sectors: u32) -> Stored {
    let mut config = config(1);
    (config.layout.slot_sectors, config.layout.block_sectors) = (sectors, sectors);
    let file_size = config.layout.grid().offset_of(9);
    let before = Some(NodeKeyBefore { check: [1; 8], wrapped: [1; WRAPPED] });
    let envelope = Some(Envelope { master: [1; 8], check: [2; 8], wrapped: [2; WRAPPED], before });
    let start = StartOptions {
        sealing: Some(Arc::new(FakeCipher::after(FakeCipher::new(1)))),
        file_size,
        ..StartOptions::with_seed([7; 32])
    };
    let mut one = normal_on(Superblock { envelope, ..Superblock::born(config, voters(3)) }, start);
    one.start_rotation_pass();
    Stored::new(one)
}

/// Starts the next rotation read, and encrypts its sectors with `keys` (0: blank). Returns its offset.
fn read_under(stored: &mut Stored, keys: [u64; 2]) -> u64 {
    stored.act(One::on_rotation_timer);
    let DiskOp::Read { offset, .. } = stored.asked[0] else { panic!("{:?}", stored.waits()) };
    let zone = if offset < config(0).layout.hot_size() { Zone::Wal } else { Zone::Grid };
    for (key, at) in keys.into_iter().zip((offset..).step_by(SECTOR)).filter(|(key, _)| *key > 0) {
        let stamp = Stamp { op: 1, view: 0, witness: 0, index: 0 };
        sector::seal(
            config(0).place(zone).under(Some(&FakeCipher::new(key))),
            at,
            stamp,
            b"x",
            stored.part(at, SECTOR),
        );
    }
    offset
}

#[test]
fn h41_rotation_rewrites_old_key_sectors_and_reads_unreadable_ones_twice() {
    use Waits::{Resealed, ToReseal};
    for (keys, done, rewritten) in [
        ([2, 2], &[ToReseal][..], 0),
        ([2, 0], &[ToReseal, ToReseal], 0),
        ([1, 1], &[ToReseal, Resealed], 2),
        ([1, 2], &[ToReseal, Resealed, ToReseal], 1),
        ([0, 1], &[ToReseal, Resealed, ToReseal, ToReseal], 1),
    ] {
        let mut stored = rotating(2);
        read_under(&mut stored, keys);
        stored.complete_all();
        assert_eq!(
            (&stored.done[..], stored.one.writes.is_pending()),
            (done, rewritten > 0),
            "an entry may have waited"
        );
        assert_eq!(
            stored.one.rotation().unwrap().to_string(),
            alloc::format!("2 % scanned, {rewritten} sectors re-encrypted")
        );
    }
}

#[test]
fn h41_rotation_reads_only_idle_parts_and_only_with_a_state() {
    fn write_everywhere(one: &mut One) {
        (0..32).for_each(|at| {
            assert!(
                may_write(&mut one.rotation, Part::Slot(at)) && may_write(&mut one.rotation, Part::Block(at))
            );
        });
    }
    let reads = |one: &mut One| !submitted_by(|effects| one.on_rotation_timer(effects)).is_empty();
    holds_unless(
        || rotating(2).one,
        reads,
        &[lose_state, ask_for_state, write_everywhere, |one| one.on_rotation_timer(&mut vec![])],
    );
}

#[test]
fn h41_a_rotation_pass_starts_anywhere_and_takes_three_quarters_of_a_cycle() {
    let mut stored = rotating(32);
    // 40 parts of two chunks each.
    stored.one.timeouts.scrub_cycle = ms(80 * 40);
    let firsts = [(); 5].map(|()| {
        stored.asked.clear();
        stored.one.start_rotation_pass();
        read_under(&mut stored, [0, 0])
    });
    assert!(firsts != [firsts[0]; 5] && timer(&stored.one, Timer::Rotation) == Some(ms(30)));
}

#[test]
fn h41_the_old_key_is_retired_after_a_full_pass_finds_no_use_of_it() {
    let scan = || {
        let mut stored = rotating(2);
        assert!(may_write(&mut stored.one.rotation, Part::Block(1)));
        let written =
            Event::Stored { token: Waits::BlockTransferred { address: 1 }.token(), result: Ok(None) };
        stored.one.on_event(NOW, written, &mut vec![]);
        for _ in 0..40 {
            stored.act(One::on_rotation_timer);
            stored.run_until(|next| next == Waits::ResealedFlushed);
        }
        stored
    };
    let is_gone = |stored: &mut Stored| {
        stored.settle();
        stored.one.sealing.as_ref().unwrap().before().is_none()
            && timer(&stored.one, Timer::Rotation).is_none()
    };
    let transfer = |stored: &mut Stored| {
        let (flush, mut peer) = (stored.asked.remove(0), Stored::at(17));
        transfer::take_offer(stored, &mut peer);
        transfer::take_until(stored, &mut peer, |_| false);
        stored.asked.push(flush);
    };
    holds_unless(
        scan,
        is_gone,
        &[|stored| lose_state(&mut stored.one), |stored| ask_for_state(&mut stored.one), transfer],
    );
}

#[test]
fn h41_wiping_begins_with_the_first_block() {
    let mut stored = with_holes([1]);
    stored.execute_through(33);
    let free = &mut stored.one.machine.forest_mut().writer().free;
    free.release(1);
    free.begin();
    stored.act(One::on_wiping_timer);
    assert_eq!(stored.waits(), [Waits::BlockWiped { address: 1 }]);
    assert!(
        matches!(&stored.asked[0], DiskOp::Write { offset, .. } if *offset == config(1).layout.hot_size())
    );
    assert!(matches!(&stored.asked[0], DiskOp::Write { data, .. } if data.len() == 2 * SECTOR));
}

#[test]
fn h30_nothing_is_scrubbed_without_a_state_or_a_certain_head() {
    for (state_lost, status, reads) in
        [(false, Status::Normal, true), (true, Status::Normal, false), (false, Status::RecoveringHead, false)]
    {
        let mut one = replica(1);
        (one.state_lost, one.status) = (state_lost, status);
        assert_eq!(!effects_of(|effects| one.on_scrub_timer(effects)).is_empty(), reads, "{status:?}");
    }
}

#[test]
fn only_a_serving_primary_with_its_whole_state_continues_a_backfill_step() {
    let behind_its_last_step = || {
        let mut one = serving();
        one.checkpointing.backfill.is_in_step = true;
        assert!(one.propose_own(0, &[]));
        one
    };
    let continues = |one: &mut One| {
        one.backfill_turn(&mut Effects::new());
        one.checkpointing.backfill.is_in_step
    };
    let hand_over = |one: &mut One| one.hand_over(one.now, Some(IDS[1]), &mut Effects::new()).unwrap();
    holds_unless(
        behind_its_last_step,
        continues,
        &[leave_view, lose_state, One::suspend_checkpoints, hand_over],
    );
}
