//! Tests of what a replica reports about its log, and of when it prepares entries.

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, message_of, replica};
use tigerchat_core::io::Fatal;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{Address, TenantId};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::vsr::view::abdication::Abdication;
use tigerchat_core::wire::chat::Query;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

fn ready(replicas: u8) -> Cluster {
    let mut cluster = Cluster::new(replicas).with_room();
    for number in 1..=3 {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(Duration::from_millis(50));
    cluster
}

/// Submits this many single-message requests to the primary, which is cut off from its backups.
fn ask_alone(cluster: &mut Cluster, requests: u64) {
    for other in [1, 2] {
        cluster.cut.push((replica(0), replica(other)));
    }
    for number in 0..requests {
        let mut bytes = Vec::new();
        message_of(cluster.key(100 + number), "short").encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.send_request(RequestKind::Commands, &bytes);
    }
}

#[test]
fn committed_returns_no_entry_beyond_the_commit_number() {
    let mut cluster = ready(3);
    ask_alone(&mut cluster, 1);
    let view = cluster.view(0);
    assert_eq!(view.op, view.commit + 1);
    let committed = |op| cluster.replica(0).committed(op).map(|(header, _)| header.op.get());
    assert_eq!(committed(view.commit), Some(view.commit));
    assert_eq!(committed(view.op), None);
    assert!(cluster.replica(0).header(view.op).is_some());
}

/// Two entries are prepared at once. Requests that arrive meanwhile share the next one, unless they fill half
/// of it.
#[test]
fn a_small_batch_does_not_become_a_third_entry_in_flight() {
    let mut cluster = ready(3);
    ask_alone(&mut cluster, 4);
    let view = cluster.view(0);
    assert_eq!(view.op, view.commit + 2);
}

#[test]
fn the_reply_to_a_change_names_its_request() {
    let mut cluster = ready(3);
    let mut frame = Frame { header: FrameHeader::new(Command::Reconfigure, CLUSTER, SHARD), payload: None };
    let bytes = Change::Remove { id: tigerchat_core::types::ReplicaId(9) }.encode();
    let mut draft = cluster.io[0].pool.draft(bytes.len()).expect("pool");
    draft.extend(&bytes).unwrap();
    frame.payload = Some(draft.seal());
    frame.header.nonce = 77_u128.into();
    cluster.counter += 1;
    frame.seal(Address::Edge(EDGE), replica(0), 1, cluster.counter);
    cluster.to_edge.clear();
    cluster.wire.push_back((Address::Edge(EDGE), replica(0), frame));
    cluster.settle();
    let answer = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::Members);
    assert_eq!(answer.expect("an answer").header.nonce.get(), 77);
}

/// A possibly acknowledged entry is unreadable, and there is no other voter. The replica must not continue
/// without it.
#[test]
fn h24_a_sole_voter_with_an_uncertain_head_exits() {
    let mut cluster = ready(1);
    let next = cluster.view(0).op + 1;
    cluster.crash(0);
    let slot = u32::try_from(next % u64::from(cluster.config.layout.wal_slots)).unwrap();
    let offset = usize::try_from(cluster.config.layout.slot_offset(slot)).unwrap();
    cluster.io[0].disk[offset..offset + 512].fill(0xA7);
    cluster.start(0);
    cluster.pass(Duration::from_millis(500));
    assert_eq!(cluster.io[0].stopped, Some(Fatal::LogLost));
}

/// A request for entries without digests refers to one view's log, so a replica in another view has no answer.
#[test]
fn a_range_request_from_another_view_is_ignored() {
    let mut cluster = ready(3);
    let (view, op) = (cluster.view(0).view, cluster.view(0).op);
    for (asked, given) in [(view, 1), (view + 1, 0)] {
        cluster.forge(2, 0, Command::RequestPrepare, |frame| {
            (frame.header.view, frame.header.op, frame.header.flags) = (asked.into(), op.into(), 1.into());
        });
        while cluster.complete_one(0) {}
        let entries = cluster
            .collect()
            .iter()
            .filter(|(_, _, frame)| frame.header.command() == Command::Prepare)
            .count();
        assert_eq!(entries, given, "asked in view {asked}");
    }
}

/// A primary that lacks entries no longer in any log abdicates, and does a state transfer only as a backup.
#[test]
fn h34_a_primary_with_an_unrepairable_entry_abdicates_and_keeps_its_state() {
    let mut cluster = ready(3);
    let (view, op) = (cluster.view(0).view, cluster.view(0).op);
    cluster.forge(1, 0, Command::Pong, |frame| {
        (frame.header.view, frame.header.op, frame.header.flags) = (view.into(), (op + 9).into(), 1.into());
        (frame.header.a, frame.header.b) = ((op + 9).into(), (op + 5).into());
    });
    assert_eq!(cluster.replica(0).abdications()[Abdication::Behind as usize], 1);
    assert!(!cluster.replica(0).marks().has(Mark::TransferBehind));
}

/// A single replica is its own quorum, so a linearizable read needs no confirmation.
#[test]
fn a_single_replica_answers_a_linearizable_read_at_once() {
    let mut cluster = ready(1);
    let mut query = Vec::new();
    let history = Query::History { tenant: TenantId(1), room: "general", from: 1, limit: 3 };
    history.encode(&mut query).unwrap();
    let mut frame = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
    let mut draft = cluster.io[0].pool.draft(query.len()).expect("pool");
    draft.extend(&query).unwrap();
    frame.payload = Some(draft.seal());
    (frame.header.nonce, frame.header.flags) = (7.into(), 1.into());
    cluster.counter += 1;
    frame.seal(Address::Edge(EDGE), replica(0), 1, cluster.counter);
    cluster.to_edge.clear();
    cluster.deliver(Address::Edge(EDGE), replica(0), frame);
    cluster.settle();
    assert!(cluster.to_edge.iter().any(|frame| frame.header.command() == Command::Answer));
}

/// A backup that learns of a longer log requests only what it lacks. Requests beyond that would block its next
/// repair.
#[test]
fn a_replica_requests_exactly_its_three_missing_entries() {
    let mut cluster = ready(3);
    cluster.cut.push((replica(0), replica(2)));
    for number in 4..=6 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.cut.clear();
    cluster.advance_clock(Duration::from_millis(21));
    for (from, to, frame) in cluster.collect() {
        if to == replica(2) && frame.header.command() == Command::Commit {
            cluster.deliver(from, to, frame);
        }
    }
    let asked =
        cluster.collect().into_iter().find(|(_, _, frame)| frame.header.command() == Command::RequestPrepare);
    let header = asked.expect("it heard of them").2.header;
    assert_eq!((header.op.get(), header.flags.get()), (cluster.view(2).op + 1, 3));
}
