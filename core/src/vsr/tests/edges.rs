//! Services for edges: the feed, leases and relaying.

use super::*;
use crate::store::superblock::{CHECKPOINT_REF, CheckpointRef};
use crate::wire::flags::block::OFFER;
use crate::wire::flags::relay::PASSED_ON;

#[test]
fn h51_a_follower_is_reset_after_a_state_transfer() {
    let mut one = replica(1);
    one.publish(1, &mut Effects::new());
    one.adopt(headers(&one, 16)[16]);
    let mut follow = one.frame(Command::Follow);
    follow.header.op = 1.into();
    let output = effects_of(|effects| one.on_follow(EdgeId(7), &follow, effects));
    assert!(matches!(&output[..], [Effect::Send { frame, .. }] if frame.header.a.get() == 17), "{output:?}");
}

#[test]
fn h48_no_read_waits_for_a_discarded_state() {
    let mut one = replica(0);
    let mut query = one.frame(Command::Query);
    query.header.flags = LINEARIZABLE.into();
    one.on_query(EdgeId(7), &query, &mut Effects::new());
    one.start_sync(IDS[1], &mut Effects::new());
    let (mut offer, mut bytes) = (one.frame(Command::Block), Vec::new());
    let root = BlockRef { address: 1, digest: Digest([1; 32]) };
    CheckpointRef { header: headers(&one, 16)[16], number: 1, root }.encode(&mut bytes);
    offer.header.flags = OFFER.into();
    offer.payload = Some(message(&one, &<[u8; CHECKPOINT_REF]>::try_from(bytes).unwrap()));
    one.on_block(IDS[1], &offer, &mut Effects::new());
    assert_eq!(one.reads.waiting(), 1);
    flush_superblock(&mut one);
    one.sync_settled(&mut Effects::new());
    assert_eq!(one.reads.waiting(), 0);
}

/// As after a state transfer to a primary: one session is gone, and one that it never registered has
/// appeared.
#[test]
fn leases_follow_the_sessions_of_the_state() {
    let mut one = replica(0);
    one.sessions.register(7, 1);
    one.restart_leases();
    assert!(one.sessions.remove(7, 1));
    one.sessions.register(8, 2);
    let lease = one.timeouts.session_lease;
    for (time, ends) in [(lease, 0), (lease - MOMENT, 0), (MOMENT, 1), (lease, 1)] {
        pass(&mut one, time);
        one.on_lease_timer();
        assert_eq!((one.edges.last_seen.len(), one.pipeline.queued().len()), (1, ends));
    }
    assert!(matches!(one.pipeline.queued().next(), Some(Pending::Expire { client: 8, session: 2 })));
}

fn relays(one: &mut One, edge: u64) -> bool {
    let mut request = one.frame(Command::Request);
    request.header.flags = PASSED_ON.into();
    one.forward(EdgeId(edge), &request, &mut Effects::new())
}

#[test]
fn h18_a_backup_answers_as_many_edges_as_there_are_sessions() {
    let mut one = replica(1);
    assert!((1..=5).all(|edge| relays(&mut one, edge)));
    assert_eq!((one.edges.relay.holds(), one.answers(1), one.answers(2)), (4, false, true));
}

#[test]
fn h18_a_stalled_backup_does_not_relay() {
    let mut one = replica(1);
    one.commit_max = 1;
    one.execute_committed(&mut Effects::new());
    for (time, expected) in [(Duration::from_millis(100) - MOMENT, true), (MOMENT, false)] {
        pass(&mut one, time);
        assert_eq!(relays(&mut one, 1), expected);
    }
}

fn follow(one: &mut One, edge: u64, nonce: u128) -> Vec<FrameHeader> {
    sent_by(|effects| one.on_follow(EdgeId(edge), &frame!(one, Follow, nonce = nonce), effects))
}

#[test]
fn h51_an_edge_has_one_feed_for_as_long_as_it_renews_it() {
    let mut one = replica(1);
    assert_eq!(follow(&mut one, 7, 1)[0].b.get(), 0, "the feed begins with a whole op");
    follow(&mut one, 8, 2);
    follow(&mut one, 7, 3);
    let output = sent_by(|effects| one.publish(1, effects));
    assert_eq!(output.iter().map(|header| header.nonce.get()).collect::<Vec<_>>(), [2, 3]);
    pass(&mut one, ms(1_000));
    assert!(follow(&mut one, 7, 3).is_empty());
    holds_after(&mut one, ms(5_000), |one| sent_by(|effects| one.publish(2, effects)).is_empty());
}

#[test]
fn a_replica_without_state_serves_no_edge() {
    let flaws = [lose_state, |one: &mut One| one.status = Status::Recovering];
    holds_unless(|| replica(1), |one| follow(one, 7, 1).len() == 1, &flaws);
    let answers = |one: &mut One| sent_by(|effects| one.on_query(EDGE, &one.frame(Command::Query), effects));
    holds_unless(|| replica(1), |one| answers(one).len() == 1, &flaws);
    holds_unless(|| replica(1), |one| relays(one, 7), &[lose_state, ask_for_state]);
}

#[test]
fn h51_feed_pieces_are_numbered_and_all_but_the_last_are_marked_partial() {
    let mut one = replica(1);
    follow(&mut one, 7, 1);
    one.scratch.feed = [&5_000_u32.to_le_bytes()[..], &[7; 5_000]].concat().repeat(2);
    let pieces = sent_by(|effects| one.publish(1, effects));
    assert_eq!(
        pieces.iter().map(|piece| (piece.b.get(), piece.flags.get())).collect::<Vec<_>>(),
        [(0, 2), (1, 0)]
    );
}

#[test]
fn h41_the_feed_drops_only_the_events_before_an_erasure() {
    let mut one = Stored::at(3).one;
    assert!(one.machine.forest_mut().erase(crate::store::history::Key { room: 0, seq: 1 }));
    for remembered in [1, 2] {
        execute(&mut one, &[]);
        assert_eq!(one.feed.holds().1, remembered);
    }
}

fn with_two_sessions() -> One {
    let mut one = serving();
    one.sessions.register(8, 2);
    one.restart_leases();
    one
}

#[test]
fn h45_a_ping_renews_the_lease_of_its_edge_alone() {
    let mut one = with_two_sessions();
    pass(&mut one, ms(2_500));
    one.on_ping_client(EDGE, &one.frame(Command::PingClient), &mut vec![]);
    assert_eq!((one.edges.last_seen.len(), one.silent_session()), (2, Some((8, 2))));
}

#[test]
fn h45_a_reset_leaves_half_a_lease_and_its_expiry_is_proposed_once() {
    let mut one = with_two_sessions();
    assert_eq!(timer(&one, Timer::Lease), Some(ms(1_250)));
    one.on_peer_reset(Address::Edge(EdgeId(8)));
    let is_ended = |one: &mut One| {
        one.on_lease_timer();
        matches!(one.pipeline.pop(usize::MAX), Some(Pending::Expire { client: 8, .. }))
    };
    holds_after(&mut one, ms(2_500), is_ended);
    assert_eq!((is_ended(&mut one), timer(&one, Timer::Lease)), (false, Some(ms(1_250))));
}

#[test]
fn h45_a_refusal_names_no_session() {
    assert_eq!(sent_by(|effects| replica(0).refuse_session(EDGE, None, effects))[0].a.get(), 0);
}

#[test]
fn h45_a_ping_is_answered_with_an_eviction_only_when_that_is_decided() {
    let evicts = |one: &mut One| {
        sends(
            &effects_of(|effects| one.on_ping_client(EDGE, &frame!(one, PingClient, a = 1), effects)),
            Command::Eviction,
        )
    };
    let registers = |one: &mut One| {
        one.pipeline.on_batched(1, 7, 0);
    };
    holds_unless(|| replica(0), evicts, &[|one| one.progress.raise_view_start(1), registers]);
}

#[test]
fn a_pong_carries_the_commit_number_and_follows_a_newer_member_list() {
    let mut one = one_of(with_standby(), 1);
    one.commit_max = 5;
    let output =
        sent_by(|effects| one.on_ping_client(EDGE, &frame!(one, PingClient, nonce = 9, config = 0), effects));
    assert_eq!(
        (output[0].command(), output[1].nonce.get(), output[1].commit.get()),
        (Command::Members, 9, 0)
    );
}

#[test]
fn a_primary_notifies_edges_once_per_view_after_executing_inherited_ops() {
    let mut one = serving();
    for op in [2, 3] {
        append(&mut one, &[]);
        one.become_primary(&mut vec![]);
        assert!(!sends(&turn(&mut one), Command::PongClient));
        one.commit_max = op;
        assert_eq!([(); 2].map(|()| sends(&turn(&mut one), Command::PongClient)), [true, false]);
    }
}

#[test]
fn h18_an_edge_is_answered_for_a_while_after_its_last_request() {
    let mut one = replica(1);
    assert!(relays(&mut one, 7) && relays(&mut one, 7));
    assert_eq!(one.edges.relay.holds(), 1);
    holds_after(&mut one, ms(2_000), |one| !one.answers(7));
    assert_eq!((relays(&mut one, 8), one.edges.relay.holds()), (true, 1));
}

#[test]
fn h18_a_relayed_frame_names_its_edge_and_is_not_relayed_again() {
    let mut one = replica(1);
    let flags = PASSED_ON | LINEARIZABLE;
    let register = carrying(&one, &disk::requests_of(1), one.frame(Command::Request));
    for mut frame in [one.frame(Command::Query), one.frame(Command::PingClient), register] {
        (frame.header.flags, frame.header.op) = (flags.into(), u64::MAX.into());
        let passed = frames_of(|effects| one.on_edge_frame(EDGE, &frame, effects))[0].1.header;
        let expected = (EDGE.0, LINEARIZABLE, crate::wire::frame::NUMBER_MAX);
        assert_eq!((passed.b.get(), passed.flags.get(), passed.op.get()), expected);
    }
}

#[test]
fn h48_only_replies_of_the_current_primary_are_relayed() {
    for (from, view, commits) in [(0, 0, &[5][..]), (2, 0, &[]), (0, 3, &[])] {
        let mut one = replica(1);
        let answer = frame!(one, Answer, view = view, commit = 5, b = EDGE.0);
        let passed = sent(&receive(&mut one, IDS[from], 1, answer));
        assert_eq!(passed.iter().map(|header| header.commit.get()).collect::<Vec<_>>(), commits);
    }
}

#[test]
fn h18_an_execution_stall_counts_from_when_its_entry_first_waited() {
    let mut one = replica(1);
    one.commit_max = 1;
    holds_after(&mut one, ms(100), |one| {
        one.execute_committed(&mut vec![]);
        one.is_execution_stalled()
    });
}
