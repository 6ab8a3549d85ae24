//! Each test falsifies the records of one real run, and expects the violation.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use io_sim::Simulation;
use io_sim::cluster::record::{ClientEvent, Snapshot};
use io_sim::observe::history::clients::ClientEvent as Event;
use tigerchat_core::directory::{NodeId, NodeState};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ReplicaId;

use super::*;

type Records = Vec<(Instant, Record)>;

/// The first run without operations that has an outage and moves a replica, up to its snapshot.
static RUN: LazyLock<Records> = LazyLock::new(|| {
    let run = |seed| {
        let mut records = Records::new();
        let mut recorder = |at, event: &Event| {
            let Event::Cluster(_, record) = event else { return ControlFlow::Continue(()) };
            records.push((at, record.clone()));
            if let Record::End(_) = record { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let simulation = Simulation::named("cluster,with=residents", seed).unwrap();
        simulation.run(&mut |_| ControlFlow::Continue(()), Some(&mut recorder), None);
        records
    };
    let fits = |records: &Records| {
        records.iter().any(|(_, record)| matches!(record, Record::Deleted { .. }))
            && records.iter().any(|(_, record)| matches!(record, Record::Phase(Phase::Outage(_))))
    };
    (0..40).map(run).find(fits).expect("many runs have both")
});

fn verdict(records: &Records) -> Result<(), Violation> {
    let mut suite = Suite::new();
    records.iter().try_for_each(|(at, record)| suite.check(*at, record))
}

#[track_caller]
fn violates(checker: &str, sentence: &str, falsify: impl FnOnce(&mut Records)) {
    let mut records = RUN.clone();
    falsify(&mut records);
    let violation = verdict(&records).expect_err(sentence);
    assert!(violation.checker == checker && violation.what.contains(sentence), "{violation:?}");
}

fn first(records: &Records, matches: impl Fn(&Record) -> bool) -> usize {
    records.iter().position(|(_, record)| matches(record)).expect("the run has such a record")
}

fn end(records: &mut Records) -> &mut Snapshot {
    let Some((_, Record::End(end))) = records.last_mut() else { panic!("the run has an end") };
    end
}

fn events(records: &mut Records) -> impl DoubleEndedIterator<Item = &mut ClientEvent> {
    records
        .iter_mut()
        .filter_map(|(_, record)| if let Record::Client(_, event) = record { Some(event) } else { None })
}

fn last_directory(records: &mut Records) -> &mut Directory {
    let versions =
        records.iter_mut().filter_map(|(_, it)| if let Record::Directory(it) = it { Some(it) } else { None });
    Arc::make_mut(versions.last().expect("the run has a directory"))
}

#[test]
fn the_true_records_pass() {
    assert_eq!(verdict(&RUN), Ok(()));
}

#[test]
fn a_final_refusal_of_a_retry_at_the_wrong_shard_is_found() {
    violates("cluster-delivery", "repeated at the wrong shard", |records| {
        records.insert(1, (records[0].0, Record::StrayRetry(Some(ErrorCode::RoomDeleted))));
    });
}

#[test]
fn h59_a_room_on_a_second_shard_is_found() {
    violates("cluster-ownership", "is on shard 99, but belongs to shard", |records| {
        let at = first(records, |record| matches!(record, Record::Room { .. }));
        let (now, Record::Room { tenant, room, .. }) = records[at].clone() else { unreachable!() };
        records.insert(at + 1, (now, Record::Room { shard: ShardId(99), tenant, room }));
    });
}

#[test]
fn h58_two_logs_of_the_directory_are_found() {
    violates("cluster-ownership", "differs from another at byte 0", |records| {
        let at = first(records, |record| matches!(record, Record::Cached { .. }));
        records.insert(at + 1, (records[at].0, Record::Cached { machine: 1, log: vec![0xff] }));
    });
}

#[test]
fn h60_a_message_of_another_tenant_is_found() {
    violates("cluster-isolation", "shows another tenant's message", |records| {
        let mut entries = end(records).rooms.values_mut().flatten();
        entries.find(|entry| entry.is_message).unwrap().body = "\"t9/ada/1\"".into();
    });
}

#[test]
fn h60_a_shard_that_waits_for_another_is_found() {
    violates("cluster-isolation", "while only shard 99 is down", |records| {
        let at = first(records, |record| matches!(record, Record::Phase(Phase::Outage(_))));
        records[at].1 = Record::Phase(Phase::Outage(ShardId(99)));
        let since = records[at].0;
        records.retain(|(now, it)| {
            *now < since || !matches!(it, Record::Client(_, ClientEvent::Acknowledged { .. }))
        });
    });
}

#[test]
fn h57_a_file_that_is_deleted_before_its_member_is_removed_is_found() {
    violates("cluster-moves", "which is still a member", |records| {
        let (node, shard, replica) = (NodeId(0), ShardId(0), ReplicaId(0));
        let at = first(records, |record| matches!(record, Record::Members { shard: ShardId(0), .. }));
        records.insert(at + 1, (records[at].0, Record::Deleted { node, shard, replica }));
    });
    violates("cluster-moves", "down to 2 of 3 voters", |records| {
        let at = first(records, |record| matches!(record, Record::Members { .. }));
        let voters = vec![ReplicaId(0), ReplicaId(1)];
        records.insert(
            at + 1,
            (records[at].0, Record::Members { shard: ShardId(1), voters, standbys: Vec::new() }),
        );
    });
}

#[test]
fn h57_a_lost_and_a_doubled_message_are_found() {
    violates("cluster-delivery", "but is not stored there", |records| {
        end(records).rooms.values_mut().for_each(|entries| entries.retain(|entry| !entry.is_message));
    });
    violates("cluster-delivery", "is stored twice", |records| {
        end(records).rooms.values_mut().for_each(|entries| entries.extend_from_within(..));
    });
}

#[test]
fn h52_a_subscriber_that_stays_behind_is_found() {
    violates("cluster-delivery", "follows last-", |records| {
        let finishing = first(records, |record| matches!(record, Record::Phase(Phase::Finishing)));
        let last = records.split_off(finishing).into_iter().filter(|(_, record)| match record {
            Record::Client(_, ClientEvent::Received { room, .. } | ClientEvent::Subscribed { room, .. }) => {
                !room.starts_with("last-")
            }
            _ => true,
        });
        records.extend(last);
    });
}

#[test]
fn h60_a_wrong_list_and_a_missed_push_are_found() {
    violates("cluster-inbox", "but do not say `partial`", |records| {
        for event in events(records) {
            if let ClientEvent::Listed { rooms, .. } = event {
                rooms.clear();
            }
        }
    });
    violates("cluster-inbox", "but was last pushed None", |records| {
        records.retain(|(_, record)| !matches!(record, Record::Client(_, ClientEvent::RoomChanged { .. })));
    });
}

#[test]
fn h58_a_placement_that_has_not_converged_is_found() {
    violates("cluster-placement", "changes after it has converged", |records| {
        let at = first(records, |record| matches!(record, Record::Phase(Phase::Quiet)));
        records.insert(at + 1, (records[at].0, Record::Step { node: NodeId(0), text: String::new() }));
    });
    violates("cluster-placement", "ends on 2 live nodes", |records| {
        let directory = last_directory(records);
        let node = directory.shards[&ShardId(0)].replicas[0].node;
        directory.nodes.get_mut(&node).unwrap().state = NodeState::Retiring;
    });
    violates("cluster-placement", "was removed, but still has", |records| {
        let files = vec![(ShardId(2), ReplicaId(0))];
        records.insert(1, (Instant(0), Record::Retired { node: NodeId(3), files }));
    });
    violates("cluster-placement", "still has replica", |records| {
        end(records).nodes.values_mut().for_each(|node| node.files.push((ShardId(99), ReplicaId(0))));
    });
}

#[test]
fn h58_a_wrong_outcome_of_a_change_is_found() {
    for (is_committed, sentence) in [(true, "has both"), (false, "was reported as superseded")] {
        violates("cluster-changes", sentence, |records| {
            let Directory { version, mut settings, .. } = last_directory(records).clone();
            settings.is_paused ^= is_committed;
            records.push((Instant(0), Record::Decided { version, settings, is_committed }));
        });
    }
}
