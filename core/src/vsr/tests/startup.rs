//! Startup: what is read, what is rejected, and bootstrap. Log recovery is tested in `recovery/tests.rs`.

use super::*;
use crate::offline::{Missing, Stopped};
use crate::store::superblock::Birth;

fn used_before(me: u16) -> Superblock {
    Superblock { incarnation: 1, ..Superblock::born(config(me), voters(3)) }
}

#[test]
fn a_log_holds_two_pipelines() {
    for (pipeline, slots, opens) in
        [(1, 32, true), (16, 32, true), (16, 30, false), (0, 32, false), (17, 64, false)]
    {
        let mut superblock = used_before(1);
        (superblock.config.pipeline, superblock.config.layout.wal_slots) = (pipeline, slots);
        assert_eq!(Stored::open(superblock.zone()).is_ok(), opens, "{pipeline} {slots}");
    }
}

#[test]
fn startup_reads_eight_slots_at_a_time_and_retries_failed_reads() {
    let stored = Stored::open(used_before(1).zone()).unwrap();
    assert_eq!(
        (stored.asked.len(), stored.one.deadline()),
        (8, Some((NOW.mono.after(ms(100)), Timer::Ping)))
    );
}

#[test]
fn h09_no_do_view_change_is_sent_for_the_recovered_view() {
    let mut stored = Stored::started(Superblock { view: 3, incarnation: 0, ..used_before(1) }.zone());
    stored.act(One::view_change_settled);
    assert!(
        !sends(&stored.effects, Command::DoViewChange) && sends(&stored.effects, Command::RequestStartView)
    );
    assert!(stored.one.marks().has(Mark::RecoverBetweenViews));
}

#[test]
fn h05_only_a_new_shard_begins_with_the_primary_that_its_file_names() {
    holds_unless(
        || Superblock::born(config(0), voters(3)),
        |superblock| Stored::started(superblock.zone()).one.is_primary(),
        &[
            |superblock: &mut Superblock| superblock.incarnation = 1,
            |superblock| superblock.members = with_standby(),
            |superblock| superblock.suffix = vec![headers(&replica(0), 1)[1]],
        ],
    );
}

#[test]
fn h23_an_uncertain_head_starts_the_rollback_check_at_once() {
    let stored = Stored::started(Superblock { witness: 1, ..used_before(1) }.zone());
    assert!(stored.one.status == Status::RecoveringHead && sends(&stored.effects, Command::Ping));
}

#[test]
fn h41_after_a_start_free_blocks_are_wiped_if_there_ever_was_a_checkpoint() {
    let wipes = |op| timer(&Stored::started(Stored::at(op).file).one, Timer::Wiping).is_some();
    assert_eq!([16, 17].map(wipes), [false, true]);
}

#[test]
fn h37_a_restart_during_a_transfer_has_no_state_but_keeps_its_log_position() {
    let mut stored = Stored::at(17);
    stored.one.superblock.change(|superblock| superblock.transferring = true);
    stored.settle();
    let one = Stored::started(stored.file.clone()).one;
    assert_eq!((one.state_lost, one.commit_min()), (true, 16));
    assert!(stopped(&mut stored).0.is_state_lost());
}

/// After the first read, the next `times` reads of the slot return zeros.
#[test]
fn h29_an_entry_missing_on_the_second_read_is_reread_and_never_treated_as_blank() {
    for (times, head, status) in [(1, 1, Status::Normal), (2, 0, Status::RecoveringHead)] {
        let mut stored = Stored::open(Stored::at(1).file).unwrap();
        for read in 0..=times {
            assert!(stored.run_until(|next| next == Waits::SlotRecovered { slot: 1 }));
            let intact = stored.file.clone();
            if read > 0 {
                stored.file.clear();
            }
            stored.complete();
            stored.file = intact;
        }
        stored.settle();
        let one = &stored.one;
        assert_eq!(
            (one.journal.head, one.status, one.journal.at(1).traces.is_unknown()),
            (head, status, times == 2)
        );
    }
}

#[test]
fn h29_a_failed_slot_read_is_retried_and_never_treated_as_blank() {
    let mut stored = Stored::open(used_before(1).zone()).unwrap();
    for end in [Stored::complete, |stored: &mut Stored| stored.refuse(DiskError::Read), Stored::complete] {
        assert!(stored.run_until(|next| next == Waits::SlotRecovered { slot: 1 }));
        end(&mut stored);
    }
    stored.settle();
    assert_eq!(stored.one.status, Status::RecoveringHead);
}

fn stopped(stored: &mut Stored) -> (Stopped, Vec<Missing>) {
    let mut read = |offset, into: &mut [u8]| {
        into.copy_from_slice(stored.part(offset, into.len()));
        true
    };
    let stopped = Stopped::read(&mut read).unwrap();
    let missing = stopped.missing(None, &mut read);
    (stopped, missing)
}

#[test]
fn offline_recovery_reports_damage_only_for_an_entry_that_was_stored() {
    // The superblock references only op 4. Without that entry, nothing proves that op 2 belongs to the log.
    for (witness, damaged) in [(4, true), (0, false)] {
        let mut stored = Stored::at(2);
        (0..2).for_each(|_| append(&mut stored.one, &[]));
        let suffix = stored.one.journal.suffix(1);
        assert_eq!(stopped(&mut stored).0.sessions(), [(EDGE.0, 1, 1)]);
        stored
            .one
            .superblock
            .change(|superblock| (superblock.suffix, superblock.witness) = (suffix, witness));
        stored.settle();
        let (stopped, missing) = stopped(&mut stored);
        let expected = [(1, false), (2, false), (3, damaged), (4, damaged)]
            .map(|(op, is_damaged)| Missing { op, is_damaged });
        assert_eq!((&missing[..], stopped.is_state_lost()), (&expected[..], false));
    }
}

fn bootstrapping(birth: Birth) -> Stored {
    Stored::started(Superblock { birth, ..used_before(1) }.zone())
}

/// Delivers a bootstrap ping or pong. Returns whether the peer is pinged in return.
fn receive_poll(stored: &mut Stored, from: usize, command: Command, birth: Birth, nonce: u128) -> bool {
    let one = &mut stored.one;
    let mut frame = frame!(
        one,
        Ping,
        flags = (birth as u16) << 1,
        nonce = nonce,
        a = one.superblock.durable().beginning()
    );
    frame.header.command = command as u8;
    sends(&receive(one, IDS[from], 1, frame), Command::Ping)
}

#[test]
fn h23_bootstrap_pings_a_peer_back_once_per_awaited_change() {
    let mut stored = bootstrapping(Birth::Ready);
    let pings = [(Birth::Formatted, 1), (Birth::Ready, 1), (Birth::Ready, 1), (Birth::Ready, 2)];
    let asked = pings.map(|(birth, nonce)| receive_poll(&mut stored, 0, Command::Ping, birth, nonce));
    assert_eq!(asked, [false, true, false, true]);
}

#[test]
fn h23_a_late_bootstrap_runs_the_rollback_check() {
    for (second, recalls) in [(Birth::Ready, false), (Birth::Born, true)] {
        let mut stored = bootstrapping(Birth::Ready);
        let nonce = sent(&stored.effects)[0].nonce.get();
        receive_poll(&mut stored, 0, Command::Pong, Birth::Ready, nonce);
        receive_poll(&mut stored, 2, Command::Pong, second, nonce);
        stored.settle();
        assert_eq!((stored.one.status, stored.one.awaits_rollback_check()), (Status::Normal, recalls));
    }
}

#[test]
fn h23_only_a_newer_configuration_shows_a_new_disk_that_a_history_exists() {
    let mut one = bootstrapping(Birth::Formatted).one;
    assert_eq!(
        sent_by(|effects| one.on_reconfigure(EDGE, &one.frame(Command::Reconfigure), effects))[0].flags.get(),
        2
    );
    let output = [voters(3), with_standby()].map(|members| members::receive_members(&mut one, &members, 0));
    assert_eq!(output, [None, Some(Fatal::FormattedAnew)]);
}

#[test]
fn h25_an_entry_that_the_suffix_replaced_is_no_witness() {
    let mut stored = Stored::at(3);
    let suffix = headers(&stored.one, 3)[1..].iter().rev().copied().collect();
    stored.one.superblock.change(|superblock| superblock.suffix = suffix);
    stored.settle();
    let one = Stored::started(stored.file).one;
    assert_eq!([1, 2, 3].map(|slot| one.journal.at(slot).faulty), [false; 3]);
}

#[test]
fn h02_a_restart_keeps_the_log_view() {
    let stored = Stored::started(Superblock { view: 5, log_view: 3, ..used_before(1) }.zone());
    let written = Superblock::open(&stored.file).unwrap();
    assert_eq!((written.incarnation > 1, written.log_view), (true, 3));
}
