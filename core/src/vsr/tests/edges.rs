//! What is done for edges: the feed, reads, leases, requests that are passed on.

use super::*;
use crate::store::grid::block::BlockRef;
use crate::store::superblock::{CHECKPOINT_REF, CheckpointRef};
use crate::types::EdgeId;
use crate::vsr::LINEARIZABLE;
use crate::vsr::blocks::OFFER;
use crate::vsr::normal::Pending;
use crate::vsr::relay::PASSED_ON;

#[test]
fn h51_who_follows_from_before_a_state_that_was_taken_over_is_told_where_the_feed_begins() {
    let mut one = replica(1);
    one.publish(1, &mut Effects::new());
    one.adopt(headers(&one, 16)[16]);
    let mut follow = one.frame(Command::Follow);
    follow.header.op = 1.into();
    let told = effects_of(|effects| one.on_follow(EdgeId(7), &follow, effects));
    assert!(matches!(&told[..], [Effect::Send { frame, .. }] if frame.header.a.get() == 17), "{told:?}");
}

#[test]
fn h48_no_read_waits_for_a_state_that_is_given_up() {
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
    assert_eq!(one.reads.holds(), 1);
    flush_superblock(&mut one);
    one.sync_settled(&mut Effects::new());
    assert_eq!(one.reads.holds(), 0);
}

/// As when a primary takes over a peer's state: one session is gone from it, and another one is there that it never registered.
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
        assert_eq!((one.edges.heard.len(), one.queue.len()), (1, ends));
    }
    assert!(matches!(one.queue[0], Pending::Expire { client: 8, session: 2 }));
}

fn passes_on(one: &mut One, edge: u64) -> bool {
    let mut request = one.frame(Command::Request);
    request.header.flags = PASSED_ON.into();
    one.pass_on(EdgeId(edge), &request, &mut Effects::new())
}

#[test]
fn h18_a_backup_answers_as_many_edges_as_there_are_sessions() {
    let mut one = replica(1);
    assert!((1..=5).all(|edge| passes_on(&mut one, edge)));
    assert_eq!((one.edges.relay.holds(), one.answers(1), one.answers(2)), (4, false, true));
}

#[test]
fn h18_a_backup_that_executes_nothing_passes_nothing_on() {
    let mut one = replica(1);
    one.commit_max = 1;
    one.commit_what_can(&mut Effects::new());
    for (time, expected) in [(Duration::from_millis(100) - MOMENT, true), (MOMENT, false)] {
        pass(&mut one, time);
        assert_eq!(passes_on(&mut one, 1), expected);
    }
}
