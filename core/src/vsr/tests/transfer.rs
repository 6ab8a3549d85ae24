//! State transfer, step by step.

use alloc::boxed::Box;

use super::*;
use crate::vsr::checkpoint::block_io::{PARTS_MAX, Purpose};
use crate::vsr::checkpoint::state_transfer::Sync;
use crate::vsr::mirror::Copies;
use crate::wire::flags::block::{GONE, OFFER};

pub(super) fn take_offer(stored: &mut Stored, peer: &mut Stored) {
    stored.act(|one, effects| one.start_sync(IDS[0], effects));
    stored.be_served_by(peer);
}

/// Runs the transfer until it completes or the next disk operation matches `stops`.
pub(super) fn take_until(stored: &mut Stored, peer: &mut Stored, stops: fn(Waits) -> bool) {
    let ends = (0..1_000).any(|_| stored.run_until(stops) || !stored.be_served_by(peer));
    assert!(ends, "the transfer never stops requesting blocks");
}

/// An empty replica that has asked its peer for the first block of the checkpoint at op 32.
fn opening() -> (Stored, Stored) {
    let (mut stored, mut peer) = (Stored::at(0), Stored::at(33));
    take_offer(&mut stored, &mut peer);
    stored.turn();
    stored.complete_all();
    assert!(sends(&stored.effects, Command::RequestBlocks), "none of that waits for a turn");
    (stored, peer)
}

/// Whether the transfer has accepted an offer. `None` without a transfer.
fn has_offer(one: &One) -> Option<bool> {
    one.sync.as_ref().map(Sync::stops_work)
}

fn offer_of(peer: &mut One) -> Frame {
    frames_of(|effects| peer.on_request_blocks(IDS[2], &frame!(peer, RequestBlocks, flags = OFFER), effects))
        .remove(0)
        .1
}

#[test]
fn a_mirror_declines_an_offer_once_it_has_the_last_state_of_several() {
    let offer = offer_of(&mut Stored::at(17).one);
    let copies = |mirrors: &[ReplicaId]| Copies {
        members: vec![IDS[0]],
        mirrors: mirrors.to_vec(),
        ..Copies::default()
    };

    for (mirrors, expected) in [(&IDS[1..2], Some(true)), (&IDS[1..], None)] {
        let mut one = replica(1);
        know_log(&mut one, 1);
        one.mirror = Some(Box::default());
        one.superblock.change(|it| it.members.is_mirror = true);
        one.set_copies(copies(&IDS[1..2]));
        one.start_sync(IDS[0], &mut Effects::new());
        assert_eq!(has_offer(&one), Some(false));

        one.set_copies(copies(mirrors));
        one.on_block(IDS[0], &offer, &mut Effects::new());
        assert_eq!(has_offer(&one), expected);
    }
}

#[test]
fn h36_an_offer_is_accepted_from_the_asked_peer_if_it_is_ahead() {
    let offer = offer_of(&mut Stored::at(17).one);
    for (from, executed, is_lost, expected) in [
        (0, 15, false, Some(true)),
        (2, 15, false, Some(false)),
        (0, 16, false, None),
        (0, 17, true, Some(false)),
    ] {
        let mut one = replica(1);
        one.adopt(headers(&one, 17)[executed]);
        one.state_lost = is_lost;
        ask_for_state(&mut one);
        assert!(timer(&one, Timer::Repair).is_some());
        one.on_block(IDS[from], &offer, &mut vec![]);
        assert_eq!(has_offer(&one), expected);
    }
}

#[test]
fn h34_a_replica_without_state_asks_its_peers_in_turn_indefinitely() {
    let mut one = replica(1);
    lose_state(&mut one);
    ask_for_state(&mut one);
    let asked = commands_of(|effects| (0..30).for_each(|_| one.on_repair_timer(effects)));
    assert!(asked.len() == 30 && asked.contains(&(2, Command::RequestBlocks)));
}

#[test]
fn falling_back_to_log_repair_forgets_the_reported_head() {
    let mut one = replica(1);
    one.repair.behind(9);
    ask_for_state(&mut one);
    (0..8).for_each(|_| one.sync_timed_out(&mut vec![]));
    assert_eq!(commands_of(|effects| one.repair_turn(effects)), []);
}

#[test]
fn h37_a_transfer_waits_for_block_and_superblock_writes_in_flight() {
    let stops: [fn(Waits) -> bool; 2] =
        [|next| matches!(next, Waits::BlockWritten { .. }), |next| next == Waits::CheckpointFlushed];
    for stops in stops {
        let (mut stored, mut peer) = (Stored::working_at(16), Stored::at(33));
        stored.settle();
        pass(&mut stored.one, ms(20));
        assert!(stored.run_until(stops));
        take_offer(&mut stored, &mut peer);
        assert!(!stored.one.superblock.wanted().transferring);
        stored.complete_all();
        take_until(&mut stored, &mut peer, |_| false);
        assert_eq!(stored.one.commit_min(), 32);
    }
}

#[test]
fn h37_a_state_with_blocks_is_discarded_for_a_transfer() {
    let mut peer = Stored::at(33);
    for (mut stored, expected) in [
        (Stored::at(16), (false, 16, 0)),
        (Stored::working_at(16), (true, 0, 17)),
        (Stored::at(20), (true, 16, 20)),
    ] {
        stored.one.fetch(peer.blocks()[0], Purpose::Page, &mut vec![]);
        stored.one.on_block_read(peer.blocks()[0].address as u32, None, &mut vec![]);
        take_offer(&mut stored, &mut peer);
        stored.settle();
        let one = &stored.one;
        assert_eq!((one.state_lost, one.commit_min(), one.progress.view_start()), expected);
        assert!(!one.is_checkpointing() && one.blocks.is_idle());
        take_until(&mut stored, &mut peer, |_| false);
        assert_eq!(
            (stored.one.checkpoint_wanted_from(), stored.one.cleared()),
            (33, 0),
            "none is due any more"
        );
        assert!(timer(&stored.one, Timer::Wiping).is_some());
    }
}

#[test]
fn h20_a_transfer_is_abandoned_after_eight_requests_without_progress() {
    let (mut stored, mut peer) = opening();
    for _ in 0..2 {
        stored.be_served_by(&mut peer);
        stored.settle();
        stored.effects.clear();
        (0..7).for_each(|_| stored.act(One::on_repair_timer));
        assert_eq!((has_offer(&stored.one), stored.effects.len() >= 7), (Some(true), true));
    }
    stored.act(One::on_repair_timer);
    assert_eq!(has_offer(&stored.one), Some(false));
}

#[test]
fn a_missing_block_restarts_the_transfer_only_for_a_newer_checkpoint() {
    let mut one = opening().0.one;
    for (op, continues) in [(16, true), (32, true), (48, false)] {
        let asked =
            sent_by(|effects| one.on_block(IDS[0], &frame!(one, Block, flags = GONE, op = op), effects));
        assert_eq!((has_offer(&one), asked.is_empty()), (Some(continues), continues));
    }
}

#[test]
fn h40_only_the_missing_block_is_written() {
    let (mut stored, mut peer) = opening();
    let root = peer.one.superblock.durable().checkpoint.root;
    let mut forged = carrying(&stored.one, &[0; 64], frame!(stored.one, Block, a = root.address));
    forged.header.payload_digest = root.digest;
    stored.act(|one, effects| one.on_block(IDS[0], &forged, effects));
    stored.act(|one, effects| one.request_blocks(IDS[0], &[root, peer.blocks()[0]], effects));
    assert_eq!(stored.one.last_block(), 0);
    stored.be_served_by(&mut peer);
    assert_eq!(stored.waits(), [Waits::BlockTransferred { address: root.address as u32 }]);
    assert_eq!(stored.one.last_block(), root.address, "wiping covers this block even if the transfer fails");
}

#[test]
fn h40_a_checkpoint_that_differs_from_the_offer_is_rejected() {
    let (mut stored, mut peer) = (Stored::at(0), Stored::at(17));
    peer.one.superblock.change(|superblock| superblock.checkpoint.header.timestamp += 1);
    flush_superblock(&mut peer.one);
    take_offer(&mut stored, &mut peer);
    stored.settle();
    while stored.be_served_by(&mut peer) {
        stored.one.timers.clear(Timer::Repair);
        stored.settle();
    }
    assert_eq!((has_offer(&stored.one), timer(&stored.one, Timer::Repair).is_some()), (Some(false), true));
}

#[test]
fn h35_a_failed_block_write_is_repeated_before_the_checkpoint_is_installed() {
    let (mut stored, mut peer) = opening();
    take_until(&mut stored, &mut peer, |next| next == Waits::BlockTransferred { address: 2 });
    stored.refuse(DiskError::Full);
    for is_named in [false, true] {
        take_until(&mut stored, &mut peer, |_| false);
        assert_eq!(stored.one.journal.base == 32, is_named);
        stored.act(One::on_ping_timer);
    }
    assert!(peer.blocks().iter().all(|block| stored.one.blocks.verified.has(block)));
}

#[test]
fn a_transfer_overwrites_old_text_after_the_payload_of_a_block_that_it_keeps() {
    for first_write_fails in [false, true] {
        let mut peer = Stored::at(33);
        let mut stored = Stored::at(0);
        stored.file.clone_from(&peer.file);
        let padding = stored.leave_text_in_padding(peer.one.superblock.durable().checkpoint.root);

        take_offer(&mut stored, &mut peer);
        assert!(stored.run_until(|next| matches!(next, Waits::BlockTransferred { .. })));
        if first_write_fails {
            stored.refuse(DiskError::Full);
        }
        take_until(&mut stored, &mut peer, |_| false);

        assert_eq!(stored.one.journal.base, 32);
        assert!(!stored.has_data_at(padding));
    }
}

#[test]
fn local_blocks_are_verified_in_batches_and_remembered() {
    let (mut stored, mut peer) = (Stored::at(0), Stored::at(65));
    stored.file.clone_from(&peer.file);
    take_offer(&mut stored, &mut peer);
    stored.turn();
    let mut most = 0;
    while !stored.asked.is_empty() {
        most = most.max(stored.asked.len());
        stored.complete();
    }
    assert!(most == PARTS_MAX && peer.blocks().iter().all(|block| stored.one.blocks.verified.has(block)));
}

#[test]
fn h07_a_checkpoint_of_a_newer_view_enters_that_view_and_requests_its_log() {
    let (mut stored, mut peer) = (Stored::at(0), Stored::at(17));
    peer.one.enter_view_change(3);
    flush_superblock(&mut peer.one);
    take_offer(&mut stored, &mut peer);
    take_until(&mut stored, &mut peer, |next| next == Waits::TransferFlushed);
    stored.settle();
    assert_eq!((stored.one.view, sends(&stored.effects, Command::RequestStartView)), (3, true));
}

#[test]
fn a_replica_without_an_offer_during_a_view_change_looks_for_its_primary() {
    for is_between in [false, true] {
        let mut one = replica(2);
        if is_between {
            one.enter_view_change(1);
        }
        one.start_sync(IDS[0], &mut Effects::new());
        let output = commands_of(|effects| (0..8).for_each(|_| one.sync_timed_out(effects)));
        assert!(one.sync.is_none());
        assert_eq!(output.iter().any(|(_, command)| *command == Command::RequestStartView), is_between);
    }
}
