//! Exchanges with peers: replay protection, the rollback check, releases and checkpoint comparison.

use super::*;
use crate::vsr::view::do_view_change::{Suffix, decode_suffix};
use crate::wire::flags::ping::ROLLBACK_CHECK_PENDING;

/// A restarted replica whose peers both report that it once had the log of view 0 up to op `had`.
fn after_rollback_check(had: u64) -> One {
    let mut one = replica(2);
    one.superblock.change(|superblock| superblock.incarnation += 1);
    flush_superblock(&mut one);
    one.begin_rollback_check(u64::MAX);
    let mut pong = one.frame(Command::Pong);
    pong.payload = Some(message(&one, &[0, 0, 0, had, 0].map(u64::to_le_bytes)));
    for id in &IDS[..2] {
        assert!(one.on_rollback_report(*id, &pong, Some(one.now.mono), &mut Effects::new()));
    }
    one
}

#[test]
fn h23_ops_that_peers_remember_are_never_nacked() {
    let mut one = after_rollback_check(2);
    know_log(&mut one, 3);
    one.enter_view_change(1);
    flush_superblock(&mut one);
    let shown = frames_of(|effects| one.view_change_settled(effects));
    let Suffix { nack, headers, .. } = decode_suffix(&shown[0].1).unwrap();
    assert_eq!((headers[0].op.get(), nack), (3, 0b001));
}

/// Adopts the log of `view` from a `start_view` that has only the header of op 4.
fn adopt_unlinked_log(one: &mut One, view: u64) {
    one.on_start_view(IDS[view as usize % 3], &views::start_view(one, view, 4), &mut vec![]);
    flush_superblock(one);
    one.view_change_settled(&mut vec![]);
    assert_eq!((one.status, one.log_view), (Status::Normal, view));
}

#[test]
fn h23_remembered_ops_below_a_new_views_suffix_stay_witnessed() {
    let mut one = after_rollback_check(4);
    adopt_unlinked_log(&mut one, 1);
    assert_eq!(one.superblock.durable().witness, 4);

    for header in headers(&one, 3)[1..].iter().rev() {
        assert!(one.journal.extend_down(*header));
    }
    adopt_unlinked_log(&mut one, 3);
    assert_eq!(one.superblock.durable().witness, 4);
}

#[test]
fn h23_an_answer_that_arrives_after_a_new_view_is_witnessed() {
    let mut one = after_rollback_check(0);
    adopt_unlinked_log(&mut one, 1);
    assert_eq!(one.superblock.durable().witness, 0);

    let mut pong = one.frame(Command::Pong);
    pong.payload = Some(message(&one, &[0, 0, 0, 4, 0].map(u64::to_le_bytes)));
    assert!(one.on_rollback_report(IDS[0], &pong, None, &mut Effects::new()));
    flush_superblock(&mut one);
    assert_eq!(one.superblock.durable().witness, 4);
}

#[test]
fn h23_remembered_ops_are_dropped_only_for_a_newer_log() {
    for (log_view, left) in [(0, 5), (1, 2)] {
        let mut one = after_rollback_check(5);
        one.note_replaced_by(log_view, &headers(&one, 2)[2..]);
        assert_eq!(one.rollback_check.former_head(0), left);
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
fn h23_the_rollback_check_retries_silent_peers_and_a_vote_does_not_restart_it() {
    let mut one = replica(1);
    one.begin_rollback_check(u64::MAX);
    assert_eq!(one.recall_waits_for(), 2);
    assert_eq!(
        commands_of(|effects| one.on_rollback_check_timer(effects)),
        [(0, Command::Ping), (2, Command::Ping)]
    );
    one.check_rollback_as_voter();
    assert_eq!(one.recall_waits_for(), 1);
}

#[test]
fn h23_among_replayed_frames_only_pings_are_answered() {
    for (command, answers) in [(Command::Ping, &[(0, Command::Pong)][..]), (Command::Commit, &[])] {
        let mut one = replica(1);
        let (mut frame, from) = (one.frame(command), one.peer(IDS[0]));
        frame.seal(from, one.address(), 1, 1);
        one.on_frame(from, frame.clone(), &mut Effects::new());
        assert_eq!(commands_of(|effects| one.on_frame(from, frame, effects)), answers);
    }
}

#[test]
fn h60_an_upgrade_needs_recent_reports_from_the_members() {
    let timeout = replica(0).peer_timeout();
    for (age, expected) in [(timeout - MOMENT, true), (timeout, false)] {
        let mut one = replica(0);
        one.release.binary.newest = one.release() + 1;
        let output = one.frame(Command::Ping).header;
        IDS[1..].iter().for_each(|id| one.note_release(*id, &output));
        pass(&mut one, age);
        one.consider_upgrade();
        assert_eq!(one.is_upgrading(), expected);
    }
}

#[test]
fn h23_a_replica_remembers_exactly_the_highest_progress_of_a_peer() {
    // Incarnation, view, log view, op, checkpoint.
    for (command, flags, received) in [
        (Command::Ping, 1, [1, 5, 5, 9, 3]),
        (Command::Ping, 0, [1, 5, 0, 0, 3]),
        (Command::Commit, 0, [1, 5, 5, 0, 3]),
        (Command::DoViewChange, 0, [1_u64, 5, 3, 0, 2]),
    ] {
        let mut one = replica(1);
        adopt_members(&mut one, with_fourth_voter());
        let (mut most, least) =
            (frame!(one, Ping, view = 5, op = 9, a = 3, b = 2, flags = flags), one.frame(command));
        most.header.command = least.header.command;
        receive(&mut one, NEWCOMER, 1, most);
        receive(&mut one, NEWCOMER, 2, least);
        assert_eq!(
            &one.rollback_report_of(NEWCOMER).unwrap()[..],
            received.map(u64::to_le_bytes).as_bytes(),
            "{command:?}"
        );
        let is_notified = |incarnation| {
            one.needs_rollback_report(NEWCOMER, &frame!(one, Ping, incarnation = incarnation).header)
        };
        assert_eq!([0, 1, 2].map(is_notified), [true, false, false]);
    }
}

/// A peer reports the incarnation of ours that it remembers, as an answer or unasked.
fn receive_report(one: &mut One, from: ReplicaId, incarnation: u64, answers: bool) -> bool {
    let pong =
        carrying(one, [incarnation, 0, 0, 0, 0].map(u64::to_le_bytes).as_bytes(), one.frame(Command::Pong));
    one.on_rollback_report(from, &pong, answers.then_some(one.now.mono), &mut vec![])
}

fn in_rollback_check(members: Members) -> One {
    let superblock = Superblock { incarnation: 2, ..Superblock::born(config(1), members) };
    let mut one = normal_on(superblock, StartOptions::with_seed([7; 32]));
    one.begin_rollback_check(u64::MAX);
    one
}

#[test]
fn h23_a_later_or_reused_incarnation_reveals_a_rollback() {
    let most = crate::wire::frame::NUMBER_MAX;
    for (received, answers, continues) in
        [(1, true, true), (2, false, true), (2, true, false), (most, false, false)]
    {
        assert_eq!(
            receive_report(&mut in_rollback_check(voters(3)), IDS[0], received, answers),
            continues,
            "{received} {answers}"
        );
    }
}

#[test]
fn h23_a_replica_that_failed_the_rollback_check_ignores_all_frames() {
    for many in [2, 3] {
        let mut one = in_rollback_check(voters(many));
        assert!(!receive_report(&mut one, IDS[0], 3, true) && receive_report(&mut one, IDS[0], 1, true));
        assert_eq!(one.recall_waits_for(), usize::from(many) - 1);
    }
}

#[test]
fn h23_the_rollback_check_waits_for_all_then_the_smaller_quorum_then_any_peer() {
    let mut one = in_rollback_check(Members::first(7, 3).unwrap());
    assert_eq!(one.recall_waits_for(), 6);
    for (time, awaited, again) in [(ms(300) - MOMENT, 2, 20), (MOMENT, 1, 100)] {
        wait(&mut one, time);
        one.on_rollback_check_timer(&mut vec![]);
        assert_eq!((one.recall_waits_for(), timer(&one, Timer::Recall)), (awaited, Some(ms(again))));
    }
    one.acks.take_due();
    receive_report(&mut one, IDS[0], 1, true);
    assert_eq!(
        (one.awaits_rollback_check(), one.acks.take_due(), timer(&one, Timer::Recall)),
        (false, true, None)
    );
}

#[test]
fn h23_each_new_process_that_has_not_answered_is_pinged_back_once() {
    let mut one = in_rollback_check(voters(3));
    adopt_members(&mut one, with_fourth_voter());
    receive_report(&mut one, IDS[0], 1, true);
    let pings = [
        (0, 1, ROLLBACK_CHECK_PENDING),
        (2, 1, 0),
        (2, 1, ROLLBACK_CHECK_PENDING),
        (3, 1, ROLLBACK_CHECK_PENDING),
        (3, 1, ROLLBACK_CHECK_PENDING),
        (3, 2, ROLLBACK_CHECK_PENDING),
    ];
    let asked = pings.map(|(from, incarnation, flags)| {
        let ping = frame!(one, Ping, incarnation = incarnation, flags = flags).header;
        sent_by(|effects| one.ask_back(ReplicaId(from), &ping, effects)).len()
    });
    assert_eq!(asked, [0, 0, 1, 1, 0, 1]);
}

#[test]
fn h23_remembered_ops_are_reported_and_end_where_the_chosen_log_diverges() {
    let mut one = after_rollback_check(5);
    leave_view(&mut one);
    flush_superblock(&mut one);
    assert_eq!(sent_by(|effects| one.view_change_settled(effects))[0].nonce.get(), 5);
    let log = headers(&one, 2);
    one.note_replaced_by(1, &[EntryHeader { view: 1.into(), ..log[2] }, log[1]]);
    assert_eq!((one.rollback_check.former_head(0), one.rollback_check.former_head(1)), (1, 0));
}

#[test]
fn h23_a_view_change_waits_for_remembered_ops_until_a_nack_quorum() {
    for (others, config, is_logged, waits) in
        [(1, 1, true, true), (2, 1, false, false), (2, 0, true, false), (2, 0, false, true)]
    {
        let mut one = one_of(with_standby(), 1);
        if is_logged {
            one.load_members(&encoded(&with_standby())).unwrap();
        }
        let headers = vec![EntryHeader { config: config.into(), ..one.config.root() }];
        let never = crate::vsr::view::do_view_change::DoViewChange {
            log_view: 0,
            commit: 0,
            present: 1,
            nack: 0,
            headers,
            former_head: 0,
        };
        let once = crate::vsr::view::do_view_change::DoViewChange { former_head: 1, ..never.clone() };
        assert_eq!(one.may_lack_committed_ops(&never, &[&once, &never, &never][..=others]), waits);
    }
}

#[test]
fn an_earlier_process_counts_again_only_by_answering_a_later_question() {
    for (command, answers, counts) in
        [(Command::Pong, true, true), (Command::Pong, false, false), (Command::Ping, true, false)]
    {
        let mut one = replica(1);
        let (mut later, mut earlier) = (one.frame(Command::Commit), one.frame(command));
        later.seal(one.peer(IDS[0]), one.address(), 2, 1);
        one.on_frame(one.peer(IDS[0]), later, &mut vec![]);
        wait(&mut one, ms(1));
        earlier.header.nonce.set(if answers { one.time_reply_nonce(one.time_probe_nonce()) } else { 0 });
        receive(&mut one, IDS[0], 1, earlier);
        assert_eq!(ignored(&one, Ignored::SaidAgain) == 0, counts);
    }
}

/// A primary that supports the next release, as do its backups.
fn about_to_upgrade() -> One {
    let mut one = serving();
    one.release.binary.newest = one.release() + 1;
    let output = one.frame(Command::Ping).header;
    IDS[1..].iter().for_each(|id| one.note_release(*id, &output));
    one
}

#[test]
fn h60_an_upgrade_waits_until_nothing_else_is_in_flight() {
    let upgrades = |one: &mut One| {
        one.consider_upgrade();
        assert!(!one.marks().has(Mark::UpgradeWaits), "it waits for no member");
        one.is_upgrading()
    };
    let transfer = |one: &mut One| one.hand_over(NOW, None, &mut vec![]).unwrap();
    holds_unless(
        about_to_upgrade,
        upgrades,
        &[leave_view, learn_of_standby, transfer, |one| one.release.binary.hold = true],
    );
}

#[test]
fn h60_a_release_is_held_only_from_the_lowest_that_the_directory_allows() {
    let mut one = about_to_upgrade();
    one.release.binary.newest = 4;
    one.release.binary.hold = true;
    assert_eq!(one.advertised_release(), 1);

    one.hold_no_release_below(3);
    assert_eq!(one.advertised_release(), 3);
}

#[test]
fn h60_a_queued_upgrade_is_dropped_if_a_member_downgrades() {
    let mut one = about_to_upgrade();
    one.consider_upgrade();
    one.note_release(IDS[1], &frame!(one, Ping, release = one.release()).header);
    one.build_entries(&mut vec![]);
    assert!(!one.is_upgrading() && !one.runs_release(NEWCOMER, 1));
}

#[test]
fn h60_the_release_comes_from_the_accepted_or_else_the_later_process() {
    for (hears_once, runs) in [(true, 1), (false, 2)] {
        let mut one = normal_on(
            Superblock::born(config(0), voters(3)),
            StartOptions { hears_once, ..StartOptions::with_seed([7; 32]) },
        );
        for process in [2, 1] {
            one.note_release(
                IDS[1],
                &frame!(one, Ping, incarnation = process.into(), release = process).header,
            );
        }
        assert_eq!(one.known_of(IDS[1]).runs, runs);
    }
}

#[test]
fn member_status_shows_acknowledgements_of_the_current_process_and_view() {
    let mut one = replica(0);
    assert_eq!(one.known_of(IDS[1]).silent, None);
    let inputs = [
        frame!(one, PrepareOk, op = 5),
        frame!(one, PrepareOk, op = 4),
        frame!(one, Ping, op = 9),
        frame!(one, Ping, incarnation = 1),
        frame!(one, PrepareOk, incarnation = 1, op = 6),
        frame!(one, PrepareOk, incarnation = 1, op = 7, view = 3),
    ];
    let reported = inputs.map(|frame| {
        one.note_release(IDS[1], &frame.header);
        one.known_of(IDS[1]).acknowledged
    });
    assert_eq!(reported, [5, 5, 5, 0, 6, 0]);
}

#[test]
fn member_status_learns_of_a_lost_acknowledgement_from_a_ping() {
    let mut primary = replica(0);
    let mut status_after_ping = |backup: &One| {
        primary.note_release(IDS[1], &backup.position_frame(Command::Ping).header);
        primary.known_of(IDS[1]).acknowledged
    };

    let mut backup = replica(1);
    have_log(&mut backup, 3);
    backup.state_lost = true;
    backup.advance_durable(&mut vec![]);
    assert_eq!((backup.writes.durable_op(), status_after_ping(&backup)), (3, 0));

    backup.state_lost = false;
    assert!(sends(&effects_of(|effects| backup.advance_durable(effects)), Command::PrepareOk));
    assert_eq!(status_after_ping(&backup), 3);
}

#[test]
fn a_member_that_has_never_reported_lacks_every_committed_op() {
    let mut one = replica(0);
    have_log(&mut one, 3);
    one.commit_max = 3;
    wait(&mut one, ms(60_000));
    assert_eq!(one.member_progress(IDS[1], ms(1_000)), (false, 3));
}

#[test]
fn h60_an_old_binary_exits_when_a_newer_releases_entry_commits_in_its_view() {
    let refusing = || {
        let mut one = replica(1);
        let log = headers(&one, 3);
        [2, 1, 3].into_iter().for_each(|op| one.refuse_release(&log[op]));
        one.commit_max = 1;
        one
    };
    let next_view = |one: &mut One| {
        leave_view(one);
        one.status = Status::Normal;
    };
    holds_unless(
        refusing,
        |one| one.stop_if_release_too_new(&mut vec![]),
        &[|one| one.commit_max = 0, next_view],
    );
}

#[test]
fn h39_the_checkpoint_before_the_newest_is_compared_too_and_new_voters_count() {
    let mut one = Stored::at(33).one;
    adopt_members(&mut one, with_fourth_voter());
    let other = frame!(one, Checkpoint, op = 16, nonce = 1);
    let output = [IDS[0], IDS[2], NEWCOMER]
        .map(|id| exit_reason(&effects_of(|effects| one.on_checkpoint(id, &other, effects))));
    assert_eq!(output, [None, None, Some(Fatal::StateDiffers)]);
}

#[test]
fn h60_only_an_upgrade_raises_the_release() {
    let before = config(0).root();
    let after = EntryHeader { release: before.release + 1, ..before };
    let bodies = [RequestKind::Upgrade, RequestKind::Expire].map(|kind| request(kind, 0, 0, &[]));
    assert_eq!(bodies.map(|body| One::follows_release(&before, &after, &body)), [true, false]);
}
