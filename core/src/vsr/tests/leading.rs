//! Who leads: abdication, hand-over, patience.

use super::*;
use crate::vsr::abdication::Abdication;
use crate::vsr::hand_over::HandOvers;
use crate::vsr::normal::Pending;
use crate::vsr::replica::Timer;

fn gives_up(one: &mut One) -> bool {
    one.consider_abdicating(&mut Effects::new());
    one.view_change.asked() > one.view
}

/// Both backups have op 1, and its own disk has not.
fn primary_with_a_slow_disk() -> One {
    let mut one = replica(0);
    know_log(&mut one, 1);
    IDS[1..].iter().for_each(|id| one.acked.get_mut(*id).unwrap().op = 1);
    one
}

#[test]
fn h19_a_slow_disk_is_borne_for_a_while_and_longer_by_who_leads_again() {
    let mut one = primary_with_a_slow_disk();
    let borne = one.timeouts.unfit;
    for (time, expected) in [(Duration::ZERO, false), (borne - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(gives_up(&mut one), expected);
    }
    assert_eq!(one.abdications()[Abdication::SlowDisk as usize], 1);
    one.view_change.withdraw();
    one.fitness.begin_view(one.now.mono);
    for (time, expected) in [(Duration::ZERO, false), (borne * 10 - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(gives_up(&mut one), expected);
    }
}

#[test]
fn h20_each_reason_to_give_up_may_pass_but_a_log_that_lacks_something() {
    for why in Abdication::ALL {
        let mut one = replica(0);
        one.abdicate(why, &mut Effects::new());
        assert_eq!(gives_up(&mut one), why == Abdication::Behind, "{why:?}");
    }
}

#[test]
fn h20_who_does_not_execute_what_is_committed_gives_up_in_the_end() {
    let mut one = replica(0);
    know_log(&mut one, 1);
    (one.durable_op, one.commit_max) = (1, 1);
    for (time, expected) in [(one.timeouts.no_progress * 4, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(gives_up(&mut one), expected);
    }
}

#[test]
fn h35_who_stands_before_its_wall_alone_gives_up_after_a_while() {
    let mut one = replica(0);
    know_log(&mut one, 32);
    (one.durable_op, one.commit_max, one.executed) = (32, 32, one.header(32).unwrap());
    IDS[1..].iter().for_each(|id| one.acked.get_mut(*id).unwrap().checkpoint = Some(16));
    one.enqueue(Pending::Expire { client: 1, session: 1 });
    for (time, expected) in [(one.timeouts.no_progress, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(gives_up(&mut one), expected);
    }
}

#[test]
fn h35_nobody_is_refused_for_full_disks_before_a_request_has_waited() {
    let mut one = replica(0);
    pass(&mut one, Duration::from_secs(60));
    let mut ping = one.frame(Command::Ping).header;
    ping.flags = crate::vsr::space::NO_ROOM.into();
    IDS[1..].iter().for_each(|id| one.note_room(*id, &ping));
    one.enqueue(Pending::Request { client: 1, number: 1, payload: message(&one, &0_u8), came: one.now.mono });
    for (time, expected) in [(Duration::from_millis(250) - MOMENT, false), (MOMENT, true)] {
        pass(&mut one, time);
        assert_eq!(one.waits_for_space(), expected);
    }
}

/// What replica 1 says when it is offered the lead of a view.
fn offered(mut one: One, from: usize, view: u64) -> Vec<(u16, Command)> {
    let mut offer = one.frame(Command::HandOver);
    (offer.header.op, offer.header.nonce) = (view.into(), one.executed_digest.half().into());
    said_by(|effects| one.on_hand_over(IDS[from], &offer, effects))
}

#[test]
fn h58_the_lead_is_taken_from_the_primary_alone_and_for_a_view_of_ones_own() {
    assert_eq!(offered(replica(1), 0, 1), [(0, Command::StartViewChange), (2, Command::StartViewChange)]);
    assert_eq!(offered(replica(1), 2, 1), []);
    assert_eq!(offered(replica(1), 0, 2), []);
}

#[test]
fn h58_each_flaw_by_itself_is_a_reason_to_decline_the_lead() {
    let flaws: [fn(&mut One); 6] = [
        |one| one.state_lost = true,
        |one| one.refused = true,
        |one| one.start_sync(IDS[0], &mut Effects::new()),
        |one| one.begin_recall(u64::MAX),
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
fn h58_a_hand_over_is_done_only_if_the_view_of_its_target_begins() {
    for (view, done, given_up) in [(1, 1, 0), (2, 0, 1)] {
        let mut one = primary_with_a_slow_disk();
        one.hand_over(one.now, Some(IDS[1]), &mut Effects::new()).unwrap();
        one.enter_view_change(view);
        one.end_hand_over();
        assert_eq!(one.hand_overs(), HandOvers { begun: 1, done, refused: 0, given_up });
    }
}

#[test]
fn h17_who_begins_to_lead_asks_for_no_further_view() {
    let mut one = replica(0);
    one.ask_view_change(1, &mut Effects::new());
    one.become_primary(&mut Effects::new());
    assert_eq!(said_by(|effects| one.on_view_change_timer(effects)), []);
}

#[test]
fn h17_patience_follows_round_trips() {
    let (mut one, trip) = (replica(1), Duration::from_millis(50));
    (0..100).for_each(|_| one.detector.note_trip(IDS[0], one.now.mono, one.now.mono.after(trip)));
    let measured = [one.resend_after(), one.view_change_patience(), one.peer_patience()];
    assert_eq!(measured.map(|time| time.as_millis()), [100, 400, 350]);
}

#[test]
fn h17_silence_is_borne_as_configured_and_up_to_half_as_long_again() {
    for (leniency, ms) in [(0, 150), (512, 225)] {
        let mut one = replica(1);
        one.leniency = leniency;
        one.heard_primary();
        assert_eq!(one.deadline(), Some((one.in_a(Duration::from_millis(ms)), Timer::PrimarySilent)));
    }
}
