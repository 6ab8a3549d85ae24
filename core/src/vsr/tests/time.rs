//! Cluster time and adaptive timeouts.

use super::*;

#[test]
fn h17_timeouts_stay_within_their_bounds_for_any_samples() {
    for (measured, expected) in
        [(None, [40, 200, 300, 150]), (Some(1), [20, 150, 301, 100]), (Some(2_000), [200, 1_000, 1_200, 600])]
    {
        let mut one = replica(1);
        for time in [measured; 100].into_iter().flatten().map(ms) {
            one.detector.note_trip(IDS[0], NOW.mono, NOW.mono.after(time));
            one.detector.note_heartbeat(time);
        }
        let all = [one.resend_after(), one.view_change_timeout(), one.peer_timeout(), one.primary_timeout()];
        assert_eq!(all.map(|time| time.as_millis()), expected);
    }
}

#[test]
fn h17_the_round_trip_estimate_is_that_of_the_slowest_in_a_quorum() {
    let mut one = replica(0);
    adopt_members(&mut one, with_fourth_voter());
    for (id, trip) in [(IDS[1], 90), (IDS[2], 10), (NEWCOMER, 30)].repeat(100) {
        let pong = frame!(one, Pong, nonce = one.time_reply_nonce(one.time_probe_nonce()));
        wait(&mut one, ms(trip));
        one.on_pong(id, &pong, &mut vec![]);
    }
    assert_eq!(one.resend_after().as_millis(), 60);
}

#[test]
fn h17_the_primary_timeout_is_three_heartbeats_and_ignores_short_gaps() {
    for (gap, tolerated) in [(ms(10) - MOMENT, 150), (ms(10), 100), (ms(70), 210)] {
        let mut one = replica(1);
        for _ in 0..100 {
            wait(&mut one, gap);
            one.note_primary_alive();
        }
        assert_eq!(one.primary_timeout().as_millis(), tolerated);
    }
}

#[test]
fn h18_a_late_answer_does_not_prove_a_working_link() {
    for (trip, answered) in [(ms(300) - MOMENT, 1), (ms(300), 0)] {
        let mut one = replica(0);
        let pong = frame!(one, Pong, nonce = one.time_reply_nonce(one.time_probe_nonce()));
        wait(&mut one, trip);
        one.on_pong(IDS[1], &pong, &mut vec![]);
        assert_eq!(one.voters_answered(ms(1)), answered);
    }
}

#[test]
fn h19_an_acknowledgement_is_timed_once_and_is_an_answer() {
    let mut one = serving();
    adopt_members(&mut one, with_standby());
    for op in 2..=5 {
        want_entry(&mut one);
        one.build_entries(&mut vec![]);
        for answered in [true, false] {
            wait(&mut one, ms(8));
            acknowledge(&mut one, NEWCOMER, op);
            assert_eq!(one.detector.answered(NEWCOMER) == Some(one.now.mono), answered);
        }
        one.commit_max = op;
    }
    assert_eq!(one.detector.ack_mean(NEWCOMER), Some(ms(8)));
    one.become_primary(&mut vec![]);
    assert_eq!(one.detector.sent_at(5), None, "an op of a later view may be another entry");
}

#[test]
fn h17_jitter_adds_up_to_a_half() {
    let mut one = replica(1);
    for base in [MOMENT, ms(100)].repeat(50) {
        assert!((base..=base * 3 / 2).contains(&one.jittered(base)));
    }
}

#[test]
fn time_needs_a_replication_quorum_of_samples_and_a_majority_to_agree() {
    let mut one = one_of(Members::first(5, 2).unwrap(), 0);
    for (id, agree) in [(IDS[1], false), (IDS[2], true)] {
        sample_clock(&mut one, id, Duration::ZERO);
        assert_eq!((one.time_is_known(), one.clocks_agree()), (true, agree));
    }
}

#[test]
fn the_clock_of_a_new_voter_counts() {
    let mut one = replica(0);
    adopt_members(&mut one, with_fourth_voter());
    [IDS[1], NEWCOMER].into_iter().for_each(|id| sample_clock(&mut one, id, Duration::ZERO));
    assert!(one.clocks_agree());
}

/// The limit is half a second, plus a millisecond per started second of the sample's age.
#[test]
fn clocks_agree_within_the_tolerance_plus_drift() {
    for (age, apart) in [(ms(0), ms(501)), (ms(10_000), ms(511))] {
        for (ahead, agree) in [(apart, true), (apart + MOMENT, false)] {
            let mut one = replica(0);
            sample_clock(&mut one, IDS[1], ahead);
            wait(&mut one, age);
            assert_eq!(one.clocks_agree(), agree, "{age:?} {ahead:?}");
        }
    }
}

#[test]
fn a_slow_clock_sample_does_not_replace_a_precise_one() {
    let mut one = replica(0);
    sample_clock(&mut one, IDS[1], ms(900));
    let pong = frame!(one, Pong, nonce = u128::from(NOW.wall.0 + 900_000_000) << 64 | one.time_probe_nonce());
    wait(&mut one, ms(800));
    assert!(one.note_answer(IDS[1], &pong).is_some() && !one.clocks_agree());
}

#[test]
fn a_sole_voter_follows_the_earliest_node_while_its_time_is_disputed() {
    let mut one = one_of(Members::first(1, 1).unwrap(), 0);
    one.clock.node.lead = ms(700);
    assert_eq!(one.timestamp(1), NOW.wall.0 - 700_000_000);

    one.clock.node.lead = Duration::ZERO;
    assert_eq!(one.timestamp(1), NOW.wall.0);
}

#[test]
fn without_agreement_time_continues_from_the_last_entry() {
    let mut one = replica(1);
    let first = EntryHeader { timestamp: 5.into(), ..headers(&one, 1)[1] };
    prepare(&mut one, &first);
    for (earliest, expected) in [(0, 1_000_005), (9_000_000, 9_000_000), (0, 10_000_000)] {
        wait(&mut one, ms(1));
        assert_eq!(one.timestamp(earliest), expected);
    }
}

#[test]
fn only_a_clock_request_gets_the_time() {
    let one = replica(1);
    assert_eq!(one.time_reply_nonce(1), u128::from(NOW.wall.0) << 64 | 1);
    for other in [0, 1 << 64 | 1, 1 << 127 | 1] {
        assert_eq!(one.time_reply_nonce(other), other);
    }
}

/// Also after the monotonic clock has outgrown the nonce's 48 bits.
#[test]
fn only_a_reply_to_this_process_is_a_clock_sample() {
    let mut one = replica(1);
    one.now.mono = Instant(1 << 48 | 1);
    let (probe, answer) = (one.time_probe_nonce(), one.time_reply_nonce(one.time_probe_nonce()));
    let nonces = [answer, probe, answer | 1 << 127, answer ^ 1 << 48];
    let asked = nonces.map(|nonce| one.asked_at(&frame!(one, Pong, nonce = nonce)));
    assert_eq!(asked, [Some(one.now.mono), None, None, None]);
}

#[test]
fn a_turn_ends_at_its_own_time() {
    let (mut one, later) = (serving(), NOW.mono.after(ms(3)));
    want_entry(&mut one);
    one.turn_ended(Now { mono: later, ..NOW }, &mut vec![]);
    assert_eq!(one.detector.sent_at(2), Some(later));
}

#[test]
fn an_unset_clock_gives_no_sample() {
    for (wall, is_known) in [(0, false), (1, true)] {
        let mut one = replica(0);
        one.note_answer(IDS[1], &frame!(one, Pong, nonce = wall << 64 | one.time_probe_nonce()));
        assert_eq!(one.time_is_known(), is_known);
    }
}

#[test]
fn h17_timeouts_adapt_to_round_trips() {
    let (mut one, trip) = (replica(1), Duration::from_millis(50));
    (0..100).for_each(|_| one.detector.note_trip(IDS[0], one.now.mono, one.now.mono.after(trip)));
    let measured = [one.resend_after(), one.view_change_timeout(), one.peer_timeout()];
    assert_eq!(measured.map(|time| time.as_millis()), [100, 400, 350]);
}

#[test]
fn h17_the_primary_timeout_has_up_to_half_of_it_as_jitter() {
    for (jitter, ms) in [(0, 150), (512, 225)] {
        let mut one = replica(1);
        one.detector.begin_view_as_backup(jitter, one.now.mono);
        one.note_primary_alive();
        assert_eq!(one.deadline(), Some((one.deadline_in(Duration::from_millis(ms)), Timer::PrimarySilent)));
    }
}

#[test]
fn any_clock_reply_records_its_request_time_until_it_is_stale() {
    for wall in [1, u64::MAX] {
        let (mut one, mut peer) = (replica(1), replica(2));
        peer.now.wall = UnixNanos(wall);
        let (asked, mut pong) = (one.now.mono, peer.frame(Command::Pong));
        pong.header.nonce = peer.time_reply_nonce(one.time_probe_nonce()).into();
        for (time, expected) in [(Duration::from_secs(10), Some(asked)), (MOMENT, None)] {
            pass(&mut one, time);
            assert_eq!(one.asked_at(&pong), expected);
        }
    }
}

#[test]
fn only_a_first_or_stale_time_waits_for_the_clocks_of_others() {
    for (age, is_known) in [(250_000_000, true), (250_000_001, false)] {
        let mut one = replica(0);
        assert!(!one.time_is_known());

        let first = EntryHeader { timestamp: (one.now.wall.0 - age).into(), ..headers(&one, 1)[1] };
        one.journal.append(first, first.digest());
        assert_eq!(one.time_is_known(), is_known);

        sample_clock(&mut one, IDS[1], Duration::ZERO);
        assert!(one.time_is_known());
    }
}

#[test]
fn aligned_heartbeats_and_pings_are_due_at_multiples_of_their_interval() {
    for (aligns_ticks, due) in [(true, [13, 73]), (false, [20, 100])] {
        let mut one = replica(0);
        one.aligns_ticks = aligns_ticks;
        wait(&mut one, ms(27));
        effects_of(|effects| one.on_heartbeat(effects));
        effects_of(|effects| one.on_ping_timer(effects));
        assert_eq!([Timer::Heartbeat, Timer::Ping].map(|it| timer(&one, it)), due.map(|it| Some(ms(it))));
    }
}
