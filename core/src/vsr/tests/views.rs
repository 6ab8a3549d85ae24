//! View changes: voting, choosing a log and starting the view.

use super::*;
use crate::vsr::view::do_view_change::{DoViewChange, Suffix, decode_suffix};
use crate::wire::flags::start_view_change::PLANNED;

fn vote(one: &mut One, from: usize, view: u64) {
    one.on_start_view_change(IDS[from], &frame!(one, StartViewChange, op = view), &mut vec![]);
}

fn make_head_uncertain(one: &mut One) {
    one.status = Status::RecoveringHead;
}

/// Makes the superblock durable and continues the view change.
fn settle(one: &mut One) -> Effects {
    flush_superblock(one);
    effects_of(|effects| one.view_change_settled(effects))
}

/// A frame with these headers (ascending), all of them present or all of them nacked.
fn showing(one: &One, log: &[EntryHeader], present: bool, mut frame: Frame) -> Frame {
    let bits = if present { [u128::MAX, 0] } else { [0, u128::MAX] };
    let descending: Vec<EntryHeader> = log.iter().rev().copied().collect();
    frame.header.op = descending[0].op;
    carrying(one, &[bits.as_bytes(), descending.as_bytes()].concat(), frame)
}

/// Replica 1 as the primary-elect of view 4, after it has reported its own log.
fn choosing(durable: u64) -> One {
    let mut one = replica(1);
    have_log(&mut one, durable);
    one.enter_view_change(4);
    settle(&mut one);
    one
}

/// Replica 2 sends a `do_view_change` with the last headers of a log of view 1.
fn receive_log(one: &mut One, head: u64, commit: u64, present: bool) {
    let log = &headers(one, head)[(head as usize).saturating_sub(4)..];
    let frame = showing(one, log, present, frame!(one, DoViewChange, a = 1, commit = commit));
    one.on_do_view_change(IDS[2], &frame, &mut vec![]);
}

pub(super) fn start_view(one: &One, view: u64, head: u64) -> Frame {
    showing(one, &headers(one, head)[head as usize..], true, frame!(one, StartView, view = view))
}

#[test]
fn h24_only_a_voter_with_a_certain_head_votes_for_a_view_change() {
    let asks = |one: &mut One| !sent_by(|effects| one.ask_view_change(1, effects)).is_empty();
    holds_unless(|| replica(1), asks, &[make_head_uncertain, |one| *one = one_of(with_standby(), 3)]);
}

#[test]
fn h18_a_backup_stops_voting_when_its_primary_returns() {
    let mut one = replica(1);
    one.on_primary_silent(&mut vec![]);
    one.note_primary_alive();
    vote(&mut one, 2, 1);
    assert_eq!(one.view, 0);
}

#[test]
fn h17_a_voting_replica_joins_a_vote_for_a_higher_view() {
    let mut one = replica(1);
    one.on_primary_silent(&mut vec![]);
    vote(&mut one, 2, 5);
    assert_eq!(one.view, 5);
}

#[test]
fn h18_a_vote_expires_a_second_after_it_was_last_received() {
    for (age, view) in [(ms(1_000) - MOMENT, 1), (ms(1_000), 0)] {
        let mut one = replica(1);
        for _ in 0..2 {
            vote(&mut one, 2, 1);
            wait(&mut one, age);
        }
        one.on_primary_silent(&mut vec![]);
        assert_eq!(one.view, view);
    }
}

#[test]
fn h58_a_planned_view_change_is_joined_if_its_target_announces_it_in_this_view() {
    for (flags, wanted, of, view) in
        [(PLANNED, 5, 3, 5), (0, 5, 3, 3), (PLANNED, 4, 3, 3), (PLANNED, 5, 0, 3)]
    {
        let mut one = replica(1);
        one.view = 3;
        one.on_start_view_change(
            IDS[2],
            &frame!(one, StartViewChange, flags = flags, op = wanted, view = of),
            &mut vec![],
        );
        assert_eq!(one.view, view);
    }
}

#[test]
fn a_peer_in_an_older_view_is_notified_once_the_new_one_has_started() {
    for (status, pongs) in [(Status::Normal, 2), (Status::ViewChange, 0)] {
        let mut one = replica(1);
        (one.view, one.status) = (3, status);
        let output = sent_by(|effects| {
            one.check_view(IDS[2], 2, effects);
            one.on_start_view_change(IDS[2], &frame!(one, StartViewChange, op = 3), effects);
        });
        assert_eq!(
            output.iter().filter(|pong| pong.command() == Command::Pong && pong.nonce == 0).count(),
            pongs
        );
    }
}

#[test]
fn only_a_reset_of_the_primary_shortens_the_wait_for_it() {
    let mut one = replica(1);
    for (peer, is_short) in [(2, false), (0, true)] {
        one.on_peer_reset(one.peer(IDS[peer]));
        assert_eq!(timer(&one, Timer::PrimarySilent).unwrap() == ms(5), is_short);
    }
}

#[test]
fn h17_the_view_change_timeout_doubles_until_a_view_starts() {
    for begin in [One::become_backup, |one: &mut One| one.become_primary(&mut vec![])] {
        let mut one = replica(1);
        for (first, all) in
            [(100, [100, 200, 400, 800, 1_600, 1_600]), (800, [800, 1_600, 3_200, 3_200, 3_200, 3_200])]
        {
            one.timeouts.view_change.first = ms(first);
            for least in all.map(ms) {
                leave_view(&mut one);
                assert!(
                    (least..least * 3 / 2).contains(&timer(&one, Timer::ViewChange).unwrap()),
                    "{least:?}"
                );
            }
            begin(&mut one);
        }
    }
}

#[test]
fn h17_a_stalled_view_change_requests_the_start_view_and_votes_for_the_next() {
    use Command::{RequestStartView, StartViewChange};
    for (status, log_view, expected) in [
        (Status::ViewChange, 0, &[(RequestStartView, 3), (StartViewChange, 4)][..]),
        (Status::RecoveringHead, 0, &[(StartViewChange, 4), (RequestStartView, 3)]),
        (Status::RecoveringHead, 3, &[(RequestStartView, 3)]),
    ] {
        let mut one = replica(1);
        (one.view, one.log_view, one.status) = (3, log_view, status);
        let output = sent_by(|effects| one.on_view_change_timer(effects));
        let mut output: Vec<_> = output.iter().map(|header| (header.command(), header.op.get())).collect();
        output.dedup();
        assert_eq!(output, expected);
    }
}

#[test]
fn h24_start_view_requests_are_paced_and_go_to_backups_only_with_a_certain_head() {
    for status in [Status::Normal, Status::RecoveringHead] {
        let mut one = replica(1);
        one.status = status;
        let mut asked = commands_of(|effects| one.on_view_seen(3, effects));
        for before in 1..20 {
            holds_after(&mut one, ms(10), |one| {
                asked.extend(commands_of(|effects| one.on_view_seen(3, effects)));
                asked.len() > before
            });
        }
        assert!(asked.iter().step_by(2).all(|(to, _)| *to == 0));
        assert_eq!(asked.iter().any(|(to, _)| *to == 2), status == Status::Normal);
    }
}

#[test]
fn view_state_is_reset_for_the_next_view() {
    let mut one = serving();
    let payload = message(&one, &disk::requests_of(2)[..]);
    assert!(one.reorder_buffer.insert(2, payload.clone()));
    one.enqueue(Pending::Request { client: 7, number: 1, payload, arrived: NOW.mono });
    one.enqueue(Pending::Reconfigure { body: encoded(&with_standby()) });
    one.build_entries(&mut vec![]);
    want_entry(&mut one);
    want_read(&mut one);
    one.journal.get_mut(2).unwrap().entry = None;
    one.repair_turn(&mut vec![]);
    one.ask_view_change(5, &mut vec![]);
    let holding =
        |one: &One| Vec::from_iter(one.loads().iter().filter(|load| load.holds > 0).map(|load| load.what));
    assert_eq!(holding(&one).len(), 9);
    leave_view(&mut one);
    assert_eq!(holding(&one), ["sessions", "frames that the feed remembers"]);
    assert_eq!((one.is_changing(), one.view_change.asked()), (false, 0));
}

#[test]
fn h27_a_faulty_entry_is_reported_as_neither_present_nor_nacked() {
    let mut one = replica(2);
    know_log(&mut one, 3);
    make_durable(&mut one, 2);
    one.journal.at_mut(3).faulty = true;
    leave_view(&mut one);
    let shown = frames_of(|effects| effects.extend(settle(&mut one)));
    let Suffix { present, nack, .. } = decode_suffix(&shown[0].1).unwrap();
    assert_eq!((present, nack), (0b1010, 0b0100));
}

#[test]
fn h27_beyond_its_headers_a_replica_nacks_only_ops_that_it_never_had() {
    let log = headers(&replica(1), 4);
    let shown =
        DoViewChange { log_view: 0, commit: 0, present: 1, nack: 0, headers: vec![log[2]], former_head: 3 };
    let asked = [log[1], log[3], log[4], EntryHeader { view: 1.into(), ..log[3] }];
    assert_eq!(
        asked.map(|header| shown.status_of(&header, header.digest()).is_nacked),
        [false, false, true, true]
    );
}

#[test]
fn a_suffix_must_be_a_hash_chain_of_this_shard() {
    let one = replica(1);
    let lower = EntryHeader { view: 1.into(), ..one.config.root() };
    let upper = EntryHeader { op: 1.into(), parent: lower.digest(), ..lower };
    let of = |upper| showing(&one, &[lower, upper], true, one.frame(Command::StartView));
    holds_unless(
        || upper,
        |upper| decode_suffix(&of(*upper)).is_some(),
        &[
            |upper: &mut EntryHeader| upper.op += 1,
            |upper| upper.parent = Digest::ZERO,
            |upper| upper.view -= 1,
            |upper| upper.release += 2,
            |upper| upper.shard += 1,
        ],
    );
    let valid = of(upper);
    assert!(decode_suffix(&carrying(&one, &[valid.body(), &[0]].concat(), valid.clone())).is_none());
    assert!(decode_suffix(&carrying(&one, valid.body(), frame!(one, StartView, op = 2))).is_none());
}

#[test]
fn h09_a_do_view_change_counts_only_for_its_view_and_at_its_primary() {
    for (view, log_view, counts) in [(4, 3, true), (1, 0, false), (5, 0, false), (4, 4, false)] {
        let mut one = choosing(0);
        let frame =
            showing(&one, &headers(&one, 0), true, frame!(one, DoViewChange, view = view, a = log_view));
        one.on_do_view_change(IDS[2], &frame, &mut vec![]);
        assert_eq!(one.view_change.has_voted(IDS[2]), counts);
        one.enter_view_change(7);
        assert!(!one.view_change.has_voted(IDS[2]));
    }
}

/// The simulator's coverage check relies on these marks, so they must be accurate.
#[test]
fn h01_the_newest_views_log_wins_and_loses_only_uncommitted_absent_entries() {
    use Mark::{ChoseHigherLogView, ChoseOther, KeptUncommitted, Truncated};
    for (theirs, commit, present, head, marks) in [
        (2, 2, true, 2, &[][..]),
        (1, 1, true, 1, &[ChoseHigherLogView]),
        (3, 2, true, 3, &[ChoseOther, KeptUncommitted]),
        (3, 1, false, 2, &[ChoseOther, KeptUncommitted, Truncated]),
        (3, 3, false, 3, &[ChoseOther]),
    ] {
        let mut one = choosing(2);
        receive_log(&mut one, theirs, commit, present);
        let mut met = vec![ChoseHigherLogView, ChoseOther, KeptUncommitted, Truncated];
        met.retain(|mark| one.marks().has(*mark));
        assert_eq!((one.journal.head, one.commit_max, &met[..]), (head, commit, marks));
    }
}

#[test]
fn h20_a_candidate_that_cannot_hold_or_execute_the_chosen_log_votes_for_the_next_view() {
    let sound: fn(&mut One) = |_| ();
    for (flaw, head, asked) in [(sound, 32, 0), (sound, 33, 5), (lose_state, 1, 5), (ask_for_state, 1, 5)] {
        let mut one = choosing(0);
        flaw(&mut one);
        receive_log(&mut one, head, 0, true);
        assert_eq!((one.view_change.asked(), one.view_change.is_repairing()), (asked, asked == 0));
    }
}

#[test]
fn h20_a_candidate_that_needs_a_state_transfer_votes_for_the_next_view() {
    for (failures, checkpoint, asked) in [(9, 1, 5), (8, 1, 0), (9, 0, 0)] {
        let mut one = choosing(0);
        receive_log(&mut one, 9, 9, true);
        (0..failures).for_each(|_| one.on_repair_timer(&mut vec![]));
        one.on_ping(IDS[2], &frame!(one, Ping, a = checkpoint), &mut vec![]);
        assert_eq!(one.view_change.asked(), asked, "{failures} times, checkpoint {checkpoint}");
    }
}

#[test]
fn h12_a_log_that_would_have_no_header_left_is_not_chosen() {
    let mut one = choosing(0);
    receive_log(&mut one, 9, 0, false);
    assert!(!one.view_change.is_repairing());
}

#[test]
fn h60_a_candidate_exits_if_it_cannot_run_the_logs_release() {
    let mut one = choosing(0);
    let mut log = headers(&one, 1);
    log[1].release += 1;
    one.release.binary.newest = one.release();
    one.on_do_view_change(IDS[2], &showing(&one, &log, true, one.frame(Command::DoViewChange)), &mut vec![]);
    assert!(
        matches!(exit_reason(&turn(&mut one)), Some(Fatal::Release(wrong)) if wrong.needed == log[1].release.get())
    );
}

#[test]
fn h10_a_view_begins_when_its_log_is_durable_and_the_superblock_names_it() {
    let mut one = choosing(0);
    one.progress.all_mut().get_mut(IDS[0]).unwrap().op = 4;
    receive_log(&mut one, 4, 1, true);
    assert!(one.writes.is_pending(), "its cached entries are written");
    one.journal.low = 1;
    let asked = commands_of(|effects| one.continue_view_change(effects));
    assert_eq!(asked, [(2, Command::RequestPrepare); 4], "from the replica that sent its log");
    (1..=4).for_each(|op| make_durable(&mut one, op));
    one.continue_view_change(&mut vec![]);
    assert!(sends(&settle(&mut one), Command::StartView));
    let named = one.superblock.durable();
    assert_eq!((named.suffix_head(), named.witness, named.commit, one.log_view), (4, 4, 1, 4));
    assert_eq!(IDS.map(|id| one.progress.of(id).unwrap().op), [0, 4, 0], "nothing of an older view counts");
    assert!(one.reconfiguration.is_unread(4) && timer(&one, Timer::Resend).is_some());
}

#[test]
fn h32_a_lost_entry_is_witnessed_before_a_view_change_can_overwrite_later_ones() {
    let mut one = replica(1);
    know_log(&mut one, 3);
    make_durable(&mut one, 1);
    one.journal.mark_lost(2..=2);

    leave_view(&mut one);
    flush_superblock(&mut one);
    assert_eq!(one.superblock.durable().witness, 2);
}

#[test]
fn h32_a_faulty_slot_of_a_log_that_was_never_adopted_is_not_witnessed() {
    let mut one = choosing(0);
    receive_log(&mut one, 4, 1, true);
    one.journal.mark_lost(1..=4);
    assert_eq!(one.journal.last_lost(), Some(4));

    leave_view(&mut one);
    flush_superblock(&mut one);
    assert_eq!(one.superblock.durable().witness, 0);
}

#[test]
fn h14_no_view_begins_while_a_header_of_its_log_is_missing() {
    for durable in [0, 2] {
        let mut one = choosing(2);
        receive_log(&mut one, 2, 0, true);
        one.journal.low = 2;
        one.writes.reset(durable);
        one.continue_view_change(&mut vec![]);
        assert_eq!((one.view_change.is_repairing(), one.writes.durable_op()), (true, durable));
    }
}

#[test]
fn h25_a_start_view_is_accepted_once_if_it_is_current_and_covers_all_executed_ops() {
    let takes = |one: &mut One| {
        one.on_start_view(IDS[2], &start_view(one, 3, 2), &mut vec![]);
        one.journal.head == 2
    };
    fn install(one: &mut One) {
        one.on_start_view(IDS[0], &start_view(one, 3, 1), &mut vec![]);
    }
    holds_unless(
        || replica(1),
        takes,
        &[
            ask_for_state,
            install,
            |one| one.view = 3,
            |one| one.enter_view_change(5),
            |one| (one.view, one.log_view, one.status) = (3, 3, Status::ViewChange),
            |one| one.adopt(headers(one, 3)[3]),
            |one| one.adopt(EntryHeader { timestamp: 9.into(), ..headers(one, 2)[2] }),
        ],
    );
}

#[test]
fn h36_a_start_view_beyond_the_op_limit_is_entered_and_starts_a_state_transfer() {
    for (head, asks) in [(32, false), (33, true)] {
        let mut one = replica(1);
        one.on_start_view(IDS[0], &start_view(&one, 3, head), &mut vec![]);
        assert_eq!((one.view, one.sync.is_some()), (3, asks));
    }
}

#[test]
fn h07_a_backup_starts_a_view_with_its_committed_prefix_and_acknowledges_again() {
    for (commit, known) in [(1, 1), (9, 2)] {
        let mut one = replica(1);
        have_log(&mut one, 3);
        turn(&mut one);
        one.enter_view_change(3);
        one.timers.clear(Timer::ViewChange);
        let mut start = start_view(&one, 3, 2);
        start.header.commit.set(commit);
        one.on_start_view(IDS[0], &start, &mut vec![]);
        assert!(timer(&one, Timer::ViewChange).is_some(), "its superblock may never be written");
        settle(&mut one);
        assert_eq!((one.commit_max, one.acks.acknowledged(), one.acks.take_due()), (known, 0, true));
        assert!(timer(&one, Timer::PrimarySilent).is_some());
    }
}

#[test]
fn h24_only_an_answer_from_the_primary_resolves_an_uncertain_head() {
    let mut one = replica(1);
    make_head_uncertain(&mut one);
    let output = |one: &mut One, from: usize, nonce| {
        let mut start = start_view(one, 0, 0);
        start.header.nonce.set(nonce);
        one.on_start_view(IDS[from], &start, &mut vec![]);
        one.status
    };
    assert_eq!(output(&mut one, 0, 0), Status::RecoveringHead);
    let nonce = sent_by(|effects| one.request_start_view(effects))[0].nonce.get();
    assert_eq!([output(&mut one, 0, nonce + 1), output(&mut one, 2, nonce)], [Status::RecoveringHead; 2]);
    assert_eq!(output(&mut one, 0, nonce), Status::Normal, "at once: the superblock already matches");
    assert!(one.marks().has(Mark::HeadTold));
}

#[test]
fn h24_the_state_of_a_newer_view_does_not_make_a_head_certain() {
    let mut one = replica(1);
    make_head_uncertain(&mut one);
    one.follow_to(3);
    assert_eq!((one.status, one.view, one.superblock.wanted().view), (Status::RecoveringHead, 3, 3));
}

/// A replica with an uncertain head trusts a `start_view` that carries its nonce, which may be any nonzero
/// value.
#[test]
fn h24_an_unsolicited_start_view_has_no_nonce() {
    let mut one = replica(0);
    let late = one.frame(Command::DoViewChange);
    let (to, output) = &frames_of(|effects| one.on_do_view_change(IDS[2], &late, effects))[0];
    assert_eq!((*to, output.header.command(), output.header.nonce.get()), (2, Command::StartView, 0));
}

#[test]
fn h17_view_change_messages_are_repeated_with_each_round_of_pings() {
    use Command::{DoViewChange, Ping, StartViewChange};
    let repeated = |one: &mut One| {
        let frames = frames_of(|effects| one.on_ping_timer(effects));
        let output = frames.iter().map(|(to, frame)| (*to, frame.header.command(), frame.header.op.get()));
        output.filter(|(_, command, _)| *command != Ping).collect::<Vec<_>>()
    };
    let mut one = replica(1);
    assert_eq!(repeated(&mut one), []);
    one.enter_view_change(2);
    assert_eq!(repeated(&mut one), [], "the view is not durable");
    flush_superblock(&mut one);
    one.view_change_settled(&mut vec![]);
    assert_eq!(repeated(&mut one), [(0, StartViewChange, 2), (2, StartViewChange, 2), (2, DoViewChange, 0)]);
    one.ask_view_change(3, &mut vec![]);
    assert_eq!(repeated(&mut one), [(2, DoViewChange, 0)]);
}
