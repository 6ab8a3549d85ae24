//! Leadership: abdication and leader transfer.

use super::*;
use crate::vsr::view::abdication::Abdication;
use crate::vsr::view::leader_transfer::HandOvers;

fn abdicates(one: &mut One) -> bool {
    one.consider_abdicating(&mut Effects::new());
    one.view_change.asked() > one.view
}

/// Both backups have op 1 durable, and the primary does not.
fn primary_with_a_slow_disk() -> One {
    let mut one = replica(0);
    know_log(&mut one, 1);
    IDS[1..].iter().for_each(|id| one.progress.all_mut().get_mut(*id).unwrap().op = 1);
    one
}

#[test]
fn h19_a_slow_disk_is_tolerated_longer_after_an_abdication() {
    let mut one = primary_with_a_slow_disk();
    let tolerated = one.timeouts.unfit;
    for (time, expected) in [(Duration::ZERO, false), (tolerated - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(abdicates(&mut one), expected);
    }
    assert_eq!(one.abdications()[Abdication::SlowDisk as usize], 1);
    one.view_change.withdraw();
    one.fitness.begin_view(one.now.mono);
    for (time, expected) in [(Duration::ZERO, false), (tolerated * 10 - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(abdicates(&mut one), expected);
    }
}

/// Has all replicas store one more entry, the primary after `own_time`.
fn write_everywhere(one: &mut One, own_time: Duration) {
    let op = one.progress.of(IDS[1]).unwrap().op + 1;
    let began = one.now.mono;

    one.detector.note_prepared(op, began);
    one.detector.note_acked(one.me, op, began.after(own_time));
    for id in &IDS[1..] {
        one.detector.note_acked(*id, op, began.after(ms(1)));
        let acked = one.progress.all_mut().get_mut(*id).unwrap();
        acked.op = op;
        acked.at = began;
    }
}

#[test]
fn h19_a_high_mean_counts_only_while_some_writes_are_still_slow() {
    for (every_third_write, expected) in [(ms(1), 0), (ms(500), 1)] {
        let mut one = replica(0);
        let pause = one.timeouts.unfit / 4;
        (0..4).for_each(|_| write_everywhere(&mut one, ms(2_000)));

        for count in 1..=8 {
            write_everywhere(&mut one, if count % 3 == 0 { every_third_write } else { ms(1) });
            pass(&mut one, pause);
            abdicates(&mut one);
        }
        assert_eq!(one.abdications()[Abdication::SlowDisk as usize], expected);
    }
}

#[test]
fn h20_every_abdication_can_be_canceled_except_for_missing_entries() {
    for why in Abdication::ALL {
        let mut one = replica(0);
        one.abdicate(why, &mut Effects::new());
        assert_eq!(abdicates(&mut one), why == Abdication::Behind, "{why:?}");
    }
}

#[test]
fn h20_a_primary_with_stalled_execution_abdicates() {
    let mut one = replica(0);
    know_log(&mut one, 1);
    one.writes.reset(1);
    one.commit_max = 1;
    for (time, expected) in [(one.timeouts.no_progress * 4, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(abdicates(&mut one), expected);
    }
}

#[test]
fn h35_a_primary_alone_at_the_op_limit_abdicates() {
    let mut one = replica(0);
    know_log(&mut one, 32);
    one.writes.reset(32);
    one.commit_max = 32;
    one.applied.set(one.header(32).unwrap(), one.applied.digest());
    IDS[1..].iter().for_each(|id| one.progress.all_mut().get_mut(*id).unwrap().checkpoint = Some(16));
    one.enqueue(Pending::Expire { client: 1, session: 1 });
    for (time, expected) in [(one.timeouts.no_progress, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(abdicates(&mut one), expected);
    }
}

#[test]
fn h35_a_request_waits_before_it_is_refused_for_full_disks() {
    let mut one = replica(0);
    pass(&mut one, Duration::from_secs(60));
    let mut ping = one.frame(Command::Ping).header;
    ping.flags = crate::wire::flags::ping::DISK_FULL.into();
    IDS[1..].iter().for_each(|id| one.note_disk_full_flag(*id, &ping));
    one.enqueue(Pending::Request {
        client: 1,
        number: 1,
        payload: message(&one, &0_u8),
        arrived: one.now.mono,
    });
    for (time, expected) in [(Duration::from_millis(250) - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(one.waits_for_space(), expected);
    }
}

/// The frames that a replica sends when it is offered leadership of a view.
fn offered(mut one: One, from: usize, view: u64) -> Vec<(u16, Command)> {
    let mut offer = one.frame(Command::HandOver);
    (offer.header.op, offer.header.nonce) = (view.into(), one.applied.digest().half().into());
    commands_of(|effects| one.on_leader_transfer(IDS[from], &offer, effects))
}

#[test]
fn h58_a_leader_transfer_is_accepted_only_from_the_primary_and_for_an_own_view() {
    assert_eq!(offered(replica(1), 0, 1), [(0, Command::StartViewChange), (2, Command::StartViewChange)]);
    assert_eq!(offered(replica(1), 2, 1), []);
    assert_eq!(offered(replica(1), 0, 2), []);
}

#[test]
fn h58_each_kind_of_unfitness_declines_a_leader_transfer() {
    let flaws: [fn(&mut One); 6] = [
        |one| one.state_lost = true,
        |one| one.writes.refuse(),
        |one| one.start_sync(IDS[0], &mut Effects::new()),
        |one| one.begin_rollback_check(u64::MAX),
        |one| one.superblock.change(|superblock| superblock.commit += 1),
        |one| know_log(one, 1),
    ];
    for (number, flaw) in flaws.iter().enumerate() {
        let mut one = replica(1);
        flaw(&mut one);
        assert_eq!(offered(one, 0, 1), [(0, Command::HandOver)], "flaw {number}");
    }
}

#[test]
fn h58_a_leader_transfer_completes_only_if_the_targets_view_starts() {
    for (view, done, given_up) in [(1, 1, 0), (2, 0, 1)] {
        let mut one = primary_with_a_slow_disk();
        one.hand_over(one.now, Some(IDS[1]), &mut Effects::new()).unwrap();
        one.enter_view_change(view);
        one.end_leader_transfer();
        assert_eq!(one.hand_overs(), HandOvers { begun: 1, done, refused: 0, given_up });
    }
}

#[test]
fn h17_a_new_primary_stops_voting_for_further_views() {
    let mut one = replica(0);
    one.ask_view_change(1, &mut Effects::new());
    one.become_primary(&mut Effects::new());
    assert_eq!(commands_of(|effects| one.on_view_change_timer(effects)), []);
}

#[test]
fn h18_a_primary_without_a_quorum_abdicates_and_notifies_edges() {
    let mut one = replica(0);
    wait(&mut one, ms(1_000));
    assert!(abdicates(&mut one));
    assert_eq!(
        (one.view_change.asked(), one.pong_client_flags()),
        (1, 1 | crate::wire::flags::pong_client::NO_QUORUM)
    );
    pass(&mut one, MOMENT);
    assert_eq!((abdicates(&mut one), one.pong_client_flags()), (false, 1));
    lose_state(&mut one);
    assert_eq!(one.pong_client_flags(), 0, "it cannot serve without a state");
}

#[test]
fn h18_a_primary_too_busy_for_heartbeats_checks_its_fitness_on_pings() {
    let mut one = replica(0);
    wait(&mut one, ms(1_000));
    one.on_ping_timer(&mut vec![]);
    assert!(one.lacks_quorum());
    one.become_primary(&mut vec![]);
    assert!(!one.lacks_quorum(), "that belonged to the previous view");
}

#[test]
fn h20_a_primary_without_buffers_abdicates() {
    let mut one = serving();
    sample_clock(&mut one, IDS[1], Duration::ZERO);
    want_entry(&mut one);
    leave_buffers(&mut one, 0);
    holds_after(&mut one, ms(750) + MOMENT, |one| {
        one.build_entries(&mut vec![]);
        abdicates(one)
    });
    one.pipeline.discard(|_| true);
    assert!(!abdicates(&mut one));
}

#[test]
fn h20_the_progress_timeout_counts_from_the_oldest_uncommitted_entry() {
    let mut one = serving();
    sample_clock(&mut one, IDS[1], Duration::ZERO);
    for op in [2, 3] {
        pass(&mut one, ms(1_000));
        want_entry(&mut one);
        one.build_entries(&mut vec![]);
        one.on_slot_written(op, true);
    }
    one.advance_durable(&mut vec![]);
    holds_after(&mut one, ms(2_000) + MOMENT, abdicates);
}

#[test]
fn h57_a_stalled_reconfiguration_causes_abdication_only_if_requests_wait() {
    for want in [want_entry, want_read] {
        let mut one = replica(0);
        pass(&mut one, ms(9_000));
        execute(&mut one, &[]);
        want(&mut one);
        learn_of_standby(&mut one);
        holds_after(&mut one, ms(3_000) + MOMENT, abdicates);
    }
    for half in [want_entry, want_read, learn_of_standby] {
        let mut one = replica(0);
        half(&mut one);
        pass(&mut one, ms(9_000));
        assert!(!abdicates(&mut one));
    }
}

/// Records that a replica takes `time` to make entries durable.
fn flushes_in(one: &mut One, id: ReplicaId, time: Duration) {
    one.detector.note_prepared(9, one.now.mono);
    (0..4).for_each(|_| one.detector.note_acked(id, 9, one.now.mono.after(time)));
}

#[test]
fn h19_a_write_is_slow_at_eight_times_the_peers_latency_and_at_least_100_ms() {
    for (theirs, bound) in [(2, 100), (50, 400)] {
        let mut one = primary_with_a_slow_disk();
        one.timeouts.unfit = Duration::ZERO;
        one.detector.note_prepared(1, one.now.mono);
        flushes_in(&mut one, IDS[1], ms(theirs));
        flushes_in(&mut one, IDS[2], ms(1));
        holds_after(&mut one, ms(bound) + MOMENT, abdicates);
        one.progress.all_mut().get_mut(IDS[2]).unwrap().op = 0;
        assert!(!abdicates(&mut one), "without it the others have no quorum");
    }
}

#[test]
fn h19_a_slow_disk_causes_abdication_only_while_peers_progress() {
    let (slow, none) = (ms(100) + MOMENT, Duration::ZERO);
    for (ours, op, age, expected) in [
        (slow, 1, none, true),
        (ms(100), 1, none, false),
        (slow, 0, none, false),
        (slow, 1, ms(1_000), false),
    ] {
        let mut one = replica(0);
        IDS.into_iter().zip([ours, ms(1), ms(1)]).for_each(|(id, time)| flushes_in(&mut one, id, time));
        let checks = [(); 2].map(|()| {
            pass(&mut one, ms(1_000));
            one.progress.all_mut().fill(&crate::vsr::log::progress::Acked {
                op,
                at: one.now.mono.before(age),
                ..Default::default()
            });
            abdicates(&mut one)
        });
        assert_eq!(checks, [false, expected], "{ours:?} {op} {age:?}");
    }
}

#[test]
fn h19_peer_progress_needs_a_quorum_without_the_primary_or_all_peers() {
    assert_eq!([2, 3, 5].map(|many| one_of(voters(many), 0).peer_quorum()), [1, 2, 3]);
}

#[test]
fn a_skewed_clock_is_tolerated_for_a_while() {
    let mut one = replica(0);
    IDS[1..].iter().for_each(|id| sample_clock(&mut one, *id, ms(2_000)));
    holds_after(&mut one, ms(1_000), abdicates);
}

#[test]
fn h58_leadership_goes_to_another_voter_that_keeps_up() {
    let mut one = serving();
    for target in [IDS[0], NEWCOMER] {
        assert_eq!(one.hand_over(NOW, Some(target), &mut vec![]), Err(ErrorCode::ReplicaUnknown));
    }
    one.progress.all_mut().get_mut(IDS[2]).unwrap().lag = 9;
    assert_eq!(commands_of(|effects| one.hand_over(NOW, None, effects).unwrap()), [(1, Command::HandOver)]);
}

#[test]
fn h58_a_leader_transfer_waits_a_bounded_time_for_entries_in_flight() {
    let mut one = serving();
    append(&mut one, &[]);
    let later = Now { mono: NOW.mono.after(ms(5)), ..NOW };
    assert_eq!(commands_of(|effects| one.hand_over(later, Some(IDS[1]), effects).unwrap()), []);
    assert_eq!((one.now.mono, timer(&one, Timer::HandOver)), (later.mono, Some(ms(100))));
    one.commit_max = 2;
    assert!(sends(&turn(&mut one), Command::HandOver));
    pass(&mut one, ms(40));
    one.on_leader_transfer_timer();
    assert_eq!(timer(&one, Timer::HandOver), Some(ms(60)));
}

#[test]
fn h58_only_the_target_can_decline_a_leader_transfer_and_only_for_that_view() {
    for (from, view, continues) in [(1, 1, false), (2, 1, true), (1, 4, true)] {
        let mut one = serving();
        one.hand_over(NOW, Some(IDS[1]), &mut vec![]).unwrap();
        one.on_leader_transfer(IDS[from], &frame!(one, HandOver, op = view, flags = 1), &mut vec![]);
        assert_eq!(one.is_handing_over(), continues);
    }
}

#[test]
fn h58_a_leader_transfer_ends_when_any_view_starts() {
    for begin in [One::become_backup, |one: &mut One| one.become_primary(&mut vec![])] {
        let mut one = serving();
        one.hand_over(NOW, Some(IDS[1]), &mut vec![]).unwrap();
        begin(&mut one);
        assert!(!one.is_handing_over());
    }
}
