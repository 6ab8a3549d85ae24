//! The stored form of the directory's log. `golden-1.log` has every kind of change of release 0.1.1. `golden-roster.log`
//! continues it with those of the configuration, and `golden-recovery.log`, `golden-regions.log` or `golden-upgraded.log`
//! continues both. None is ever edited.

mod first_placement;
mod health;

use std::time::Duration;

use tigerchat_core::chat::Limits;
use tigerchat_core::directory::{Change, DirectoryLog, NodeId, NodeState};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::codec::Reader;

const GOLDEN: &[u8] = include_bytes!("golden-1.log");
const ROSTER: &[u8] = include_bytes!("golden-roster.log");

/// Decodes a log, and checks that each of its changes is still written the same way.
fn round_trip(bytes: &[u8]) -> DirectoryLog {
    let mut reader = Reader::new(bytes);
    while let Ok(entry) = reader.long() {
        assert_eq!(Change::decode(entry).unwrap().encode(), entry);
    }
    DirectoryLog::decode(bytes).unwrap()
}

#[test]
fn the_golden_log_gives_its_directory_and_is_written_the_same_way() {
    let log = round_trip(GOLDEN);
    let directory = log.directory();
    let placed = |shard: &u32| -> Vec<_> {
        directory.shards[&ShardId(*shard)]
            .replicas
            .iter()
            .map(|it| (it.id.0, it.node.0, it.is_leaving))
            .collect()
    };
    assert_eq!((directory.version, directory.shards.len(), directory.highest_shard), (14, 4, ShardId(4)));
    assert_eq!(placed(&0), [(0, 0, true), (1, 1, false), (2, 2, false), (3, 3, false)]);
    assert_eq!(placed(&1), [(1, 1, false), (2, 2, false), (3, 3, false)]);
    assert_eq!(placed(&2), [(0, 3, false), (1, 1, false), (2, 2, false)]);
    let (a, settings) = (&directory.nodes[&NodeId(0)], &directory.settings);
    assert_eq!(
        (&*a.zone, &*a.address, &a.keys[..], a.state),
        ("east", "a.example:7877", &[[1; 32]][..], NodeState::Retiring)
    );
    assert_eq!(
        (settings.is_paused, &*settings.preferred_zone, settings.replace_after),
        (true, "east", Duration::from_secs(60))
    );
    let acme = directory.tenant(TenantId(2)).unwrap();
    assert_eq!((&*acme.name, acme.is_dedicated, acme.range_on(ShardId(3))), ("acme", true, Some(2048..4096)));
    let config = directory.shards[&ShardId(3)].sizes.config(ClusterId(1), ShardId(3), ReplicaId(0)).unwrap();
    assert_eq!((config.limits, config.layout.wal_slots, config.sessions), (Limits::dev(), 256, 64));
}

#[test]
fn the_golden_roster_withdraws_replaced_keys_and_keeps_them_known() {
    let log = round_trip(&[GOLDEN, ROSTER].concat());
    let (directory, roster, id) = (log.directory(), &log.directory().roster, TenantId(2));
    assert!(directory.is_extended() && roster.peers.len() == 1);
    assert_eq!(roster.peers["ada"].role, Some(("on-call".to_owned(), vec!["drain".to_owned()])));
    assert!(roster.withdrawn.iter().eq(&[[11_u8; 32], [13; 32]]));
    let peers = roster.known.iter().filter(|known| known.node.is_none());
    let known: Vec<_> = peers.map(|known| (known.name.as_str(), known.key[0])).collect();
    assert_eq!(known, [("ada", 12), ("operator", 14), ("x", 11), ("x", 13)]);
    assert_eq!((&*directory.tenant(id).unwrap().name, &*roster.tenants[&id].settings), ("apex", "second"));
    assert!(roster.withdrawn_digests.iter().eq(&[(id, [15_u8; 32])]));
}

#[test]
fn the_golden_recovery_cancels_a_move_and_gives_a_shard_a_new_group() {
    let log = round_trip(&[GOLDEN, ROSTER, include_bytes!("golden-recovery.log")].concat());
    let (directory, shard) = (log.directory(), ShardId(2));
    let staying = |shard| Vec::from_iter(directory.shards[&shard].staying().map(|it| (it.id.0, it.node.0)));
    assert_eq!(staying(ShardId(0)), [(0, 0), (1, 1), (2, 2)]);
    assert_eq!(staying(shard), [(100, 1), (101, 2), (102, 3)]);
    let plan = directory.forks_of(shard)[0];
    assert_eq!((plan.fork.op, plan.fork.id, plan.source), (77, ClusterId(9), Some(ReplicaId(1))));
    assert_eq!([101, 102].map(|id| directory.is_established(shard, ReplicaId(id))), [true, false]);
}

#[test]
fn the_golden_upgrade_lets_a_recovery_record_the_end_of_its_log() {
    let log = round_trip(&[GOLDEN, ROSTER, include_bytes!("golden-upgraded.log")].concat());
    let directory = log.directory();
    assert_eq!(directory.lowest_release(), 4);
    assert!(directory.forks_of(ShardId(2))[0].tail.0.into_iter().eq(1..=16));
}

#[test]
fn the_golden_regions_hand_a_shard_over_and_back() {
    let regions = include_bytes!("golden-regions.log");
    let (mut reader, mut end, mut states) = (Reader::new(regions), 0, Vec::new());
    while let Ok(entry) = reader.long() {
        end += 4 + entry.len();
        let log = round_trip(&[GOLDEN, ROSTER, &regions[..end]].concat());
        let (directory, shard) = (log.directory(), ShardId(1));
        let members = directory.region_of(directory.shards[&shard].replicas[0].node).unwrap();
        let (active, mirrors) = (directory.active_region().unwrap(), directory.mirrors_of(shard).len());
        let lost = if directory.is_lost(NodeId(10)) { " lost" } else { "" };
        states.push(format!("{active} {members} {mirrors}{lost}"));
    }
    states.dedup();
    let expected = "main main 0, main main 3, west main 3, west west 3, main west 3, main main 3, main main 3 lost, \
                    main main 3, main main 0";
    assert_eq!(states.join(", "), expected);
}

#[test]
fn the_golden_splits_are_compacted_to_the_golden_snapshot() {
    let (regions, recovery) = (include_bytes!("golden-regions.log"), include_bytes!("golden-recovery.log"));
    let mut log =
        round_trip(&[GOLDEN, ROSTER, regions, recovery, include_bytes!("golden-splits.log")].concat());
    let mut directory = (**log.directory()).clone();
    let buckets = [3, 5, 6].map(|shard| directory.buckets_on(TenantId(2), ShardId(shard)).to_string());
    assert_eq!(buckets, ["2048-2999,3100-4095", "", "3000-3099"]);
    assert_eq!((directory.splits()[0].op, directory.open_split().unwrap().split.to), (77, ShardId(7)));

    directory.version += 1;
    log.append(directory.version, &Change::Compact { nodes: vec![NodeId(1)] }.encode());
    assert_eq!(log.bytes(), include_bytes!("golden-snapshot.log"));
    let read = round_trip(log.bytes());
    assert_eq!((&**read.directory(), read.compactions()), (&directory, 1));
}
