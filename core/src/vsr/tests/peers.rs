//! What peers are told and asked: recall, time, changes of members.

use super::*;
use crate::vsr::membership::Change;
use crate::vsr::shown::decode_suffix;

/// Starts, and both peers say that it once had the log of view 0 up to this op.
fn recalled(had: u64) -> One {
    let mut one = replica(2);
    one.superblock.change(|superblock| superblock.incarnation += 1);
    flush_superblock(&mut one);
    one.begin_recall(u64::MAX);
    let mut pong = one.frame(Command::Pong);
    pong.payload = Some(message(&one, &[0, 0, 0, had, 0].map(u64::to_le_bytes)));
    for id in &IDS[..2] {
        assert!(one.hear_of_us(*id, &pong, Some(one.now.mono), &mut Effects::new()));
    }
    one
}

#[test]
fn h23_what_others_heard_to_be_here_is_never_nacked_up_to_the_last_op_of_it() {
    let mut one = recalled(2);
    know_log(&mut one, 3);
    one.enter_view_change(1);
    flush_superblock(&mut one);
    let shown = frames_of(|effects| one.view_change_settled(effects));
    let (_, nack, headers) = decode_suffix(&shown[0].1).unwrap();
    assert_eq!((headers[0].op.get(), nack), (3, 0b001));
}

#[test]
fn h23_what_was_had_is_given_up_for_the_log_of_a_newer_view_alone() {
    for (log_view, left) in [(0, 5), (1, 2)] {
        let mut one = recalled(5);
        one.give_up_for(log_view, &headers(&one, 2)[2..]);
        assert_eq!(one.recall.had(0), left);
    }
}

#[test]
fn h23_each_frame_that_binds_its_sender_to_a_view_is_remembered() {
    use Command::{Commit, DoViewChange, Ping, Pong, PrepareOk, RequestPrepare};
    for command in [Ping, Pong, PrepareOk, Commit, DoViewChange, RequestPrepare] {
        let mut one = replica(1);
        let mut header = one.frame(command).header;
        header.view = 1.into();
        one.remember(IDS[2], &header);
        assert_eq!(
            one.heard_beyond(IDS[2], one.superblock.durable()),
            command != RequestPrepare,
            "{command:?}"
        );
    }
}

#[test]
fn h23_who_does_not_answer_is_asked_again_and_a_vote_does_not_begin_the_question_anew() {
    let mut one = replica(1);
    one.begin_recall(u64::MAX);
    assert_eq!(one.recall_waits_for(), 2);
    assert_eq!(said_by(|effects| one.on_recall_timer(effects)), [(0, Command::Ping), (2, Command::Ping)]);
    one.recall_as_voter();
    assert_eq!(one.recall_waits_for(), 1);
}

#[test]
fn h23_of_what_is_said_again_only_a_ping_is_answered() {
    for (command, answers) in [(Command::Ping, &[(0, Command::Pong)][..]), (Command::Commit, &[])] {
        let mut one = replica(1);
        let (mut frame, from) = (one.frame(command), one.peer(IDS[0]));
        frame.seal(from, one.address(), 1, 1);
        one.on_frame(from, frame.clone(), &mut Effects::new());
        assert_eq!(said_by(|effects| one.on_frame(from, frame, effects)), answers);
    }
}

#[test]
fn an_answer_of_any_clock_says_when_it_was_asked_for_until_it_is_stale() {
    for wall in [1, u64::MAX] {
        let (mut one, mut peer) = (replica(1), replica(2));
        peer.now.wall = UnixNanos(wall);
        let (asked, mut pong) = (one.now.mono, peer.frame(Command::Pong));
        pong.header.nonce = peer.time_answer(one.time_question()).into();
        for (time, expected) in [(Duration::from_secs(10), Some(asked)), (MOMENT, None)] {
            pass(&mut one, time);
            assert_eq!(one.asked_at(&pong), expected);
        }
    }
}

#[test]
fn h57_a_voter_that_learns_of_other_members_between_views_goes_on_to_the_next_view() {
    let mut one = replica(2);
    one.enter_view_change(1);
    let change = Change::Standby { id: ReplicaId(3), address: Vec::new() };
    let members = one.members.after(&change, IDS[0], 0).unwrap();
    one.superblock.change(|superblock| superblock.members = members);
    flush_superblock(&mut one);
    one.members_settled(&mut Effects::new());
    assert_eq!((one.status, one.view), (Status::ViewChange, 2));
}

#[test]
fn changes_of_members_are_written_as_the_format_says() {
    let (id, address) = (ReplicaId(5), || b"a".to_vec());
    assert_eq!(Change::Standby { id, address: address() }.encode(), [1, 5, 0, 0, 0, 1, b'a']);
    assert_eq!(Change::Promote { id }.encode(), [2, 5, 0, 0, 0, 0]);
    assert_eq!(Change::Remove { id }.encode(), [3, 5, 0, 0, 0, 0]);
    assert_eq!(Change::Replace { lost: IDS[2], id, address: address() }.encode(), [4, 5, 0, 2, 0, 1, b'a']);
}

#[test]
fn h60_a_shard_moves_on_only_by_what_its_members_said_of_late() {
    let patience = replica(0).peer_patience();
    for (age, expected) in [(patience - MOMENT, true), (patience, false)] {
        let mut one = replica(0);
        one.release.binary.newest = one.release() + 1;
        let said = one.frame(Command::Ping).header;
        IDS[1..].iter().for_each(|id| one.note_release(*id, &said));
        pass(&mut one, age);
        one.consider_upgrade();
        assert_eq!(one.is_upgrading(), expected);
    }
}

/// Who is uncertain of its head believes a start_view with the nonce that it drew, and any but zero may be drawn.
#[test]
fn h24_a_start_view_that_nobody_asked_for_has_no_nonce() {
    let mut one = replica(0);
    let late = one.frame(Command::DoViewChange);
    let (to, told) = &frames_of(|effects| one.on_do_view_change(IDS[2], &late, effects))[0];
    assert_eq!((*to, told.header.command(), told.header.nonce.get()), (2, Command::StartView, 0));
}

#[test]
fn only_the_first_entry_waits_for_the_clocks_of_others() {
    let mut one = replica(0);
    assert!(!one.time_is_known());
    let first = EntryHeader { timestamp: 1.into(), ..headers(&one, 1)[1] };
    one.journal.append(first, first.digest());
    assert!(one.time_is_known());
}
