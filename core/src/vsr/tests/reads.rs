//! Reads: those that wait for a quorum, and those that wait for blocks.

use super::*;
use crate::vsr::edges::reads::{LONG_QUERIES_MAX, QUERIES_MAX, READS_MAX, SCARCE_ANSWERS_MAX};
use crate::wire::chat::Query;
use crate::wire::frame::FrameHeader;

/// The nonce of the confirmation round that starts now, if any.
fn round(one: &mut One) -> Option<u128> {
    frames_of(|effects| one.reads_turn(effects)).first().map(|(_, ping)| ping.header.nonce.get())
}

fn confirm(one: &mut One, from: ReplicaId, nonce: u128) {
    one.confirm_round(from, &frame!(one, Pong, nonce = nonce, flags = 1));
}

fn is_answered(one: &mut One) -> bool {
    sends(&effects_of(|effects| one.reads_turn(effects)), Command::Answer)
}

#[test]
fn h48_only_normal_replicas_in_the_same_view_confirm_a_read() {
    for (view, flags, expected) in [(0, 1, true), (1, 1, false), (0, 0, false)] {
        let mut one = replica(0);
        want_read(&mut one);
        let nonce = round(&mut one).unwrap();
        one.confirm_round(IDS[1], &frame!(one, Pong, nonce = nonce, view = view, flags = flags));
        assert_eq!(is_answered(&mut one), expected);
    }
}

#[test]
fn h48_a_single_replica_answers_in_the_same_turn() {
    let mut one = one_of(voters(1), 0);
    want_read(&mut one);
    assert!(is_answered(&mut one));
}

#[test]
fn h48_a_read_needs_a_new_round_after_a_configuration_change() {
    let mut one = replica(0);
    want_read(&mut one);
    let before = round(&mut one).unwrap();
    adopt_members(&mut one, with_fourth_voter());
    let after = round(&mut one).unwrap();
    for (nonce, expected) in [(before, false), (after, true)] {
        confirm(&mut one, NEWCOMER, nonce);
        assert_eq!(is_answered(&mut one), expected);
    }
}

#[test]
fn h48_a_round_is_retried_after_a_heartbeat_while_reads_wait() {
    let mut one = replica(0);
    want_read(&mut one);
    round(&mut one);
    let asks_again = |one: &mut One| !sent_by(|effects| one.ask_round_again(effects)).is_empty();
    holds_after(&mut one, ms(20), asks_again);
    one.reads.drop_waiting();
    pass(&mut one, ms(20));
    assert!(!asks_again(&mut one));
}

#[test]
fn h48_a_read_that_waits_for_its_op_to_be_executed_needs_no_further_round() {
    let mut one = replica(0);
    one.commit_max = 1;
    want_read(&mut one);
    let nonce = round(&mut one).unwrap();
    confirm(&mut one, IDS[1], nonce);
    assert_eq!((round(&mut one), one.reads.waiting()), (None, 1));
}

#[test]
fn an_answer_reflects_executed_ops_and_reports_an_unmet_floor() {
    let (mut one, mut behind) = (replica(1), Vec::new());
    crate::wire::chat::AnswerHead::bare(Some(ErrorCode::Behind)).encode(&mut behind).unwrap();
    one.commit_max = 5;
    let output = effects_of(|effects| one.on_query(EDGE, &frame!(one, Query, op = 1), effects));
    assert!(
        matches!(&output[..], [Effect::Send { frame, .. }] if frame.body() == behind && frame.header.commit == 0)
    );
}

fn history(one: &One, nonce: u128, from: u64, limit: u32) -> Frame {
    let mut query = Vec::new();
    Query::History { tenant: TenantId(1), room: "general", from, limit }.encode(&mut query).unwrap();
    carrying(one, &query, frame!(one, Query, nonce = nonce))
}

pub(super) fn ask(stored: &mut Stored, nonce: u128, from: u64, limit: u32) {
    stored.act(|one, effects| one.on_query(EDGE, &history(one, nonce, from, limit), effects));
}

#[test]
fn waiting_reads_are_bounded_and_deduplicated() {
    for (mut one, flags, most) in
        [(replica(0), LINEARIZABLE, READS_MAX), (Stored::at(33).one, 0, QUERIES_MAX)]
    {
        let mut waiting = |(edge, nonce)| {
            let mut query = history(&one, nonce, 1, 1);
            query.header.flags.set(flags);
            one.on_query(EdgeId(edge), &query, &mut vec![]);
            one.reads.waiting() + one.reads.parked()
        };
        assert_eq!([(7, 1), (7, 1), (8, 1), (7, 2)].map(&mut waiting), [1, 1, 2, 3]);
        assert_eq!((0..1_100).map(|nonce| waiting((9, nonce))).max(), Some(most));
    }
}

#[test]
fn few_waiting_reads_hold_large_buffers() {
    let mut one = replica(0);
    for nonce in 0..100_u128 {
        let query = carrying(&one, &[0; 2_000], frame!(one, Query, nonce = nonce, flags = LINEARIZABLE));
        one.on_query(EDGE, &query, &mut vec![]);
    }
    assert_eq!(one.reads.waiting(), LONG_QUERIES_MAX);
}

/// The ids of the queries that are answered, in order.
fn answered_by(act: impl FnOnce(&mut Effects)) -> Vec<u128> {
    answers_of(act).iter().map(|frame| frame.header.question_id()).collect()
}

pub(super) fn answers_of(act: impl FnOnce(&mut Effects)) -> Vec<Frame> {
    let answer = |effect| match effect {
        Effect::Send { frame, .. } if frame.header.command() == Command::Answer => Some(frame),
        _ => None,
    };
    effects_of(act).into_iter().filter_map(answer).collect()
}

#[test]
fn one_round_confirms_hundreds_of_reads_and_scarce_buffers_only_delay_them() {
    let mut one = replica(0);
    for nonce in 0..500 {
        let mut query = history(&one, nonce, 1, 1);
        query.header.flags.set(LINEARIZABLE);
        one.on_query(EDGE, &query, &mut vec![]);
    }
    let nonce = round(&mut one).unwrap();
    confirm(&mut one, IDS[1], nonce);

    let size = one.config.layout.entry_max();
    let held: Vec<_> = core::iter::from_fn(|| one.pool.draft_of_plenty(size)).collect();
    let mut answered = answered_by(|effects| one.reads_turn(effects));
    assert_eq!(
        answered.len(),
        2 * SCARCE_ANSWERS_MAX,
        "a turn answers before and after it may start a round"
    );

    drop(held);
    answered.extend(answered_by(|effects| one.reads_turn(effects)));
    assert_eq!(answered, (0..500).collect::<Vec<u128>>());
}

#[test]
fn queries_share_a_block_and_need_no_further_turn() {
    let mut stored = Stored::at(33);
    (0..20).for_each(|nonce| ask(&mut stored, nonce, 1, 1));
    stored.act(One::queries_turn);
    stored.complete();
    stored.act(One::queries_turn);
    assert_eq!((stored.one.reads.parked(), stored.asked.len()), (0, 0));
}

#[test]
fn a_light_connection_passes_a_full_queue_and_only_the_last_query_is_dropped() {
    let mut stored = Stored::at(33);
    for number in 0..QUERIES_MAX as u64 {
        ask(&mut stored, FrameHeader::query_id(1, number), 1, 1);
    }
    let light = FrameHeader::query_id(2, 0);
    ask(&mut stored, light, 1, 1);

    let mut answered = Vec::new();
    for _ in 0..QUERIES_MAX / SCARCE_ANSWERS_MAX {
        stored.settle();
        answered.extend(answered_by(|effects| effects.append(&mut stored.effects)));
    }
    assert_eq!(answered.len(), QUERIES_MAX);
    assert_eq!(answered[9], light, "after the eight that were fetching, and one more");
}

#[test]
fn h34_a_query_that_outlasts_a_merge_uses_no_stale_block_reference() {
    let mut stored = Stored::at(33);
    ask(&mut stored, 1, 1, 1);
    let waiting = stored.one.reads.take_parked();
    stored.execute_through(161);
    stored.one.reads.restore_parked(waiting);
    stored.settle();
    assert!(sends(&stored.effects, Command::Answer) && !sends(&stored.effects, Command::RequestBlocks));
}

#[test]
fn a_query_is_dropped_when_no_replica_has_one_of_its_blocks() {
    let mut stored = Stored::at(33);
    ask(&mut stored, 1, 5, 5);
    stored.turn();
    stored.complete();
    stored.turn();
    stored.refuse(DiskError::Read);
    stored.settle();
    assert_eq!(stored.one.reads.parked(), 1);
    (0..8).for_each(|_| stored.act(One::on_blocks_timer));
    stored.turn();
    assert!(stored.one.reads.parked() == 0 && !sends(&stored.effects, Command::Answer));
}

#[test]
fn blocks_that_are_read_ahead_are_kept_until_the_query_needs_them() {
    let mut stored = Stored::at(129);
    ask(&mut stored, 1, 1, 100);
    stored.turn();

    let mut read = Vec::new();
    let mut most_at_once = 0;
    while let Some(newest) = stored.waits().pop() {
        assert!(!read.contains(&newest), "{newest:?} again");
        read.push(newest);
        most_at_once = most_at_once.max(stored.asked.len());

        stored.asked.rotate_right(1);
        stored.complete();
        stored.turn();
    }
    assert!(most_at_once > 1 && sends(&stored.effects, Command::Answer), "{read:?}");
}

#[test]
fn a_query_starts_again_only_when_all_blocks_that_it_reads_ahead_have_arrived() {
    let mut stored = Stored::at(193);
    ask(&mut stored, 1, 1, 500);
    stored.turn();

    let mut largest_round = 0;
    while !stored.asked.is_empty() {
        let round = stored.asked.len();
        largest_round = largest_round.max(round);
        for left in (1..round).rev() {
            stored.complete();
            stored.turn();
            assert_eq!(stored.asked.len(), left);
        }

        stored.complete();
        stored.turn();
    }
    assert!(largest_round > 1 && sends(&stored.effects, Command::Answer));
}
