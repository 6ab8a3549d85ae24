//! Tests of a replica's grid: old pages are read from blocks, damaged blocks are repaired from peers, and a
//! full grid rejects commands that would grow it.

use std::collections::BTreeSet;
use std::iter::repeat;
use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, message_of, replica};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::{DiskError, DiskOp, Event, Fatal};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::grid::block::{BlockRef, Kind};
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, TenantId};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::wire::chat::{AnswerHead, Command as ChatCommand, Query, RoomEvent};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use tigerchat_core::wire::retention::Retain;

const LONG: Duration = Duration::from_millis(600);

fn ready(replicas: u8, messages: u64) -> Cluster {
    ready_with(Cluster::with_slots(replicas, 16), messages)
}

fn ready_with(cluster: Cluster, messages: u64) -> Cluster {
    let mut cluster = cluster.with_room();
    for number in 1..=messages {
        cluster.publish(number).expect("acknowledged");
    }
    cluster.pass(LONG);
    cluster
}

/// Asks a replica for a page, without completing disk operations.
fn post(cluster: &mut Cluster, at: usize, from: u64, limit: u32) {
    let mut query = Vec::new();
    Query::History { tenant: TenantId(1), room: "general", from, limit }.encode(&mut query).unwrap();
    let mut frame = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
    let mut draft = cluster.io[at].pool.draft(query.len()).expect("pool");
    draft.extend(&query).unwrap();
    frame.payload = Some(draft.seal());
    frame.header.nonce = u128::from(from * 1_000 + u64::from(limit)).into();
    frame.seal(Address::Edge(EDGE), replica(at), 1, from + 1);
    cluster.deliver(Address::Edge(EDGE), replica(at), frame);
}

/// Like `post`, and waits for the answer.
fn ask(cluster: &mut Cluster, at: usize, from: u64, limit: u32) -> Option<(AnswerHead, Vec<String>)> {
    cluster.to_edge.clear();
    post(cluster, at, from, limit);
    cluster.settle();
    cluster.pass(LONG);
    let answer = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::Answer)?;
    let mut reader = Reader::new(answer.body());
    let head = AnswerHead::decode(&mut reader).unwrap();
    let mut bodies = Vec::new();
    for _ in 0..head.count {
        let Ok(RoomEvent::Message(message)) = RoomEvent::decode(&mut reader) else { panic!("messages") };
        bodies.push(String::from_utf8(message.body.to_vec()).unwrap());
    }
    Some((head, bodies))
}

fn numbers(range: std::ops::RangeInclusive<u64>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

pub(super) fn references(cluster: &Cluster, at: usize) -> Vec<BlockRef> {
    let mut all = Vec::new();
    cluster.replica(at).machine().forest().references_from(1, 1_024, &mut all);
    all
}

/// Damages a block in a file, or undoes that.
pub(super) fn flip_bit(cluster: &mut Cluster, at: usize, block: &BlockRef) {
    let offset = usize::try_from(cluster.config.layout.grid().offset_of(block.address)).unwrap();
    cluster.io[at].disk[offset + 40] ^= 4;
}

fn kind_of(cluster: &Cluster, at: usize, block: &BlockRef) -> u8 {
    let offset = usize::try_from(cluster.config.layout.grid().offset_of(block.address)).unwrap();
    cluster.io[at].disk[offset + 4]
}

fn is_intact(cluster: &Cluster, at: usize, other: usize, block: &BlockRef) -> bool {
    let offset = usize::try_from(cluster.config.layout.grid().offset_of(block.address)).unwrap();
    cluster.io[at].disk[offset + 40] == cluster.io[other].disk[offset + 40]
}

/// The receiver of a longer frame would close the connection, ask again and get the same frame.
#[test]
fn a_full_page_is_no_longer_than_an_entry() {
    let mut cluster = ready(1, 200);
    let most = cluster.config.layout.entry_max();
    for from in [1, 10, 60, 100] {
        ask(&mut cluster, 0, from, 100).expect("answered");
        let longest = cluster.to_edge.iter().map(|frame| frame.body().len()).max().expect("answered");
        assert!((most - 256..=most).contains(&longest), "{longest} bytes from {from} on");
    }
}

#[test]
fn pages_of_any_age_are_answered_by_every_replica_also_after_a_restart() {
    let mut cluster = ready(3, 120);
    for at in 0..3 {
        for from in [1, 40, 77, 101] {
            let (head, bodies) = ask(&mut cluster, at, from, 20).expect("an answer");
            assert_eq!((head.error, head.first, head.head), (None, 1, 120));
            assert_eq!(bodies, numbers(from..=from + 19), "replica {at}");
        }
        cluster.crash(at);
        cluster.start(at);
        cluster.pass(LONG);
        assert_eq!(ask(&mut cluster, at, 3, 50).expect("an answer").1, numbers(3..=52), "replica {at}");
    }
    let waited = (0..3).any(|at| cluster.replica(at).marks().has(Mark::QueryWaits));
    assert!(waited, "some of them were not in memory");
}

/// Damages each block of one replica in turn. Every page is still answered.
#[test]
fn h34_a_damaged_block_is_repaired_from_a_peer() {
    let mut cluster = ready(3, 120);
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(LONG);
    let all = references(&cluster, 1);
    all.iter().for_each(|block| flip_bit(&mut cluster, 1, block));
    assert_eq!(ask(&mut cluster, 1, 1, 50).expect("an answer").1, numbers(1..=50));
    assert!(cluster.replica(1).marks().has(Mark::BlockRepaired));
    // Scrubbing repairs the rest.
    for _ in 0..all.len() / 4 {
        cluster.pass(LONG);
    }
    let damaged = all.iter().filter(|block| !is_intact(&cluster, 1, 0, block)).count();
    assert_eq!(damaged, 0, "of {}", all.len());
    assert!(cluster.replica(1).scrubbed().blocks >= all.len() as u64);
}

/// A page read is queued while checkpoints pass, and its block's address is reused. The new block is not
/// damaged, and the old one, which a peer still has cached, must not overwrite it.
#[test]
fn h34_a_page_that_waited_writes_no_old_block_over_a_live_one() {
    let mut cluster = ready(3, 120);
    for at in [0, 2] {
        assert_eq!(ask(&mut cluster, at, 97, 8).expect("an answer").1, numbers(97..=104));
    }
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(LONG);
    // Occupy all concurrent read slots with reads of the oldest messages.
    (1..=8).for_each(|limit| post(&mut cluster, 1, 1, limit));
    let reads = |op: &mut DiskOp| matches!(op, DiskOp::Read { .. });
    let held: Vec<DiskOp> = cluster.io[1].submitted.extract_if(.., reads).collect();
    assert!(!held.is_empty());
    post(&mut cluster, 1, 97, 8);
    assert!(cluster.io[1].submitted.is_empty(), "it has to wait for the others");
    for number in 121..=160 {
        cluster.publish(number).expect("acknowledged");
        cluster.pass(Duration::from_millis(20));
    }
    cluster.to_edge.clear();
    cluster.io[1].submitted.extend(held);
    cluster.settle();
    cluster.pass(Duration::from_millis(100));
    let answers = cluster.to_edge.iter().filter(|frame| frame.header.command() == Command::Answer);
    assert_eq!(answers.count(), 9);
    let all = references(&cluster, 1);
    let damaged = all.iter().filter(|block| !is_intact(&cluster, 1, 0, block)).count();
    assert_eq!(damaged, 0, "of {}", all.len());
    assert_eq!(cluster.replica(1).scrubbed().rotten, 0);
}

/// Long-executed log entries and superblock copies of one replica are corrupted. Nothing reads them, but
/// scrubbing rewrites them.
#[test]
fn h30_corruption_in_log_and_superblock_is_found_and_repaired() {
    let mut cluster = ready(3, 120);
    cluster.pass(LONG);
    let layout = cluster.config.layout;
    let before = cluster.io[1].disk.clone();
    let slots = 0..layout.wal_slots;
    let offset = |slot| usize::try_from(layout.slot_offset(slot)).unwrap();
    let disk = &mut cluster.io[1].disk;
    slots.clone().for_each(|slot| disk[offset(slot) + 200] ^= 8);
    for copy in [0, 3] {
        disk[usize::try_from(Superblock::copy_offset(copy)).unwrap() + 100] ^= 8;
    }
    let polls = 8 * 4 * slots.len() as u64;
    for poll in 0..polls {
        cluster.pass(Duration::from_millis(50));
        if poll % 8 == 0 {
            // Otherwise an entry would end the session.
            cluster.ping();
        }
    }
    let replica = cluster.replica(1);
    assert!(replica.marks().has(Mark::EntryRotten) && replica.marks().has(Mark::SuperblockRotten));
    assert!(replica.scrubbed().rotten > 2, "{:?}", replica.scrubbed());
    assert!(replica.scrubbed().logs > 1 && replica.scrubbed().entries > 0, "{:?}", replica.scrubbed());
    let disk = &cluster.io[1].disk;
    let is_present =
        |slot: &u32| disk[offset(*slot)..offset(*slot) + 4032] == before[offset(*slot)..offset(*slot) + 4032];
    assert_eq!(slots.clone().filter(is_present).count(), slots.len());
    let copies = Superblock::read_copies(&disk[..SUPERBLOCK_ZONE]);
    assert!(copies.iter().all(|copy| copy.is_ok() && *copy == copies[0]), "{copies:?}");
    assert_eq!(copies[0].as_ref().unwrap().incarnation, 1);
}

/// Startup reads only part of the log. Unread slots must be written in full until scrubbed, so they are
/// scrubbed first.
#[test]
fn after_a_start_all_of_the_log_is_read_before_anything_else() {
    let mut cluster = ready(3, 120);
    cluster.pass(LONG);
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(Duration::from_millis(25) * cluster.config.layout.wal_slots);
    let done = cluster.replica(1).scrubbed();
    assert!(done.entries == u64::from(cluster.config.layout.wal_slots) && done.logs == 1, "{done:?}");
    let key = cluster.key(121);
    cluster.io[1].submitted.clear();
    cluster.stalled.push(1);
    cluster.request(&[message_of(key, "short")]).expect("two are a quorum");
    let wal = SUPERBLOCK_ZONE as u64..cluster.config.layout.hot_size();
    let written = cluster.io[1].submitted.iter().find_map(|op| match op {
        DiskOp::Write { offset, data, .. } if wal.contains(offset) => Some(data.len()),
        _ => None,
    });
    assert_eq!(written, Some(SECTOR), "no more than it fills");
}

#[test]
fn h40_a_block_damaged_on_all_replicas_is_never_served() {
    let mut cluster = ready(3, 120);
    let all = references(&cluster, 0);
    for at in 0..3 {
        cluster.crash(at);
        let messages = all.iter().filter(|block| kind_of(&cluster, at, block) == Kind::Records as u8);
        let messages: Vec<BlockRef> = messages.copied().collect();
        assert!(messages.len() >= 2);
        messages.iter().for_each(|block| flip_bit(&mut cluster, at, block));
    }
    (0..3).for_each(|at| cluster.start(at));
    cluster.pass(LONG * 3);
    assert_eq!(ask(&mut cluster, 0, 1, 50), None, "better no answer than a wrong one");
    // What is in memory is answered as before.
    let head = cluster.replica(0).machine().room(TenantId(1), "general").expect("it is there").head;
    assert_eq!(ask(&mut cluster, 0, head, 1).expect("an answer").1, numbers(head..=head));
}

/// A replica that was down for long does a state transfer, reusing all unchanged blocks of its old checkpoint.
#[test]
fn a_transfer_reuses_local_blocks() {
    let mut cluster = ready(3, 200);
    cluster.crash(2);
    cluster.pass(Duration::from_millis(200));
    for number in 201..=240 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.start(2);
    cluster.pass(LONG * 2);
    assert!(cluster.replica(2).marks().has(Mark::TransferDone));
    assert!(cluster.replica(2).marks().has(Mark::TransferKept));
    assert_eq!(cluster.state(2), cluster.state(0));
    assert_eq!(ask(&mut cluster, 2, 1, 50).expect("an answer").1, numbers(1..=50));
}

/// A new replica's disk is slow, and its peers make checkpoints faster than it can verify all blocks of one.
/// The transfer still completes under load, because verified blocks are not verified again. By then the peers'
/// logs have moved on, so it transfers the next checkpoints too, which it mostly has, and finally catches up.
///
/// Each transfer rereads only the tables and block lists, which are small when there are many messages.
/// Verifying all blocks each time would outlast the log with 10 million messages, and never finish under load.
#[test]
fn a_transfer_completes_while_the_shard_serves() {
    let mut large = Cluster::with_slots(3, 64);
    large.config.layout.blocks_max = 4_096;
    let mut cluster = ready_with(large.reformatted(), 0);
    let mut published = 0;
    let mut publish_one = |cluster: &mut Cluster| {
        published += 1;
        let (key, body) = (cluster.key(published), "long ".repeat(190));
        if published % 100 == 0 {
            cluster.ping();
        }
        assert_eq!(cluster.request(&[message_of(key, &body)]).expect("two are a quorum")[0].seq, published);
        cluster.pass(Duration::from_millis(2));
    };
    (0..4_000).for_each(|_| publish_one(&mut cluster));
    cluster.pass(LONG);
    cluster.crash(2);
    cluster.io[2].disk[SUPERBLOCK_ZONE..].fill(0);
    let all = references(&cluster, 0).len();
    cluster.start(2);
    // It reads its empty log first.
    while cluster.complete_one(2) {}
    cluster.stalled.push(2);
    let (per_op, interval) = (6, cluster.config.layout.interval() as usize);
    assert!(all > 2 * per_op * interval, "a checkpoint of {all} blocks is gone before all were looked at");
    for _ in 0..2 * all {
        publish_one(&mut cluster);
        for _ in 0..per_op {
            cluster.complete_one(2);
        }
        if cluster.view(2).commit + 2 > cluster.view(0).commit {
            break;
        }
    }
    let counts = cluster.replica(2).marks();
    assert!(counts.has(Mark::TransferGone), "checkpoints went by");
    assert!(counts.has(Mark::TransferDone), "{:?}", cluster.view(2));
    assert!(
        cluster.view(2).commit + 2 > cluster.view(0).commit,
        "{:?} {:?}",
        cluster.view(2),
        cluster.view(0)
    );
    cluster.stalled.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.state(2), cluster.state(0));
}

/// The number of a node's grid blocks that have changed.
fn changed(cluster: &Cluster, at: usize, before: &[u8]) -> usize {
    let grid = cluster.config.layout.grid();
    let (from, size) = (usize::try_from(grid.offset_of(1)).unwrap(), grid.block_bytes());
    let now = cluster.io[at].disk[from..].chunks_exact(size);
    // Space that the disk has gained counts as zeros before.
    let (nothing, before) = (vec![0; size], before[from..].chunks_exact(size));
    now.zip(before.chain(repeat(&nothing[..]))).filter(|(now, before)| now != before).count()
}

/// Checkpoint work is spread over the ops of its interval. Doing it at once would stall the first op, and
/// leaving some to the end would stall all.
#[test]
fn the_work_of_a_checkpoint_keeps_pace_with_ops() {
    let mut large = Cluster::with_slots(3, 128);
    large.config.layout.blocks_max = 4_096;
    let mut cluster = ready_with(large.reformatted(), 0);
    let publish = |cluster: &mut Cluster, number| {
        let (key, body) = (cluster.key(number), "long ".repeat(190));
        assert_eq!(cluster.request(&[message_of(key, &body)]).expect("answered")[0].error, None);
    };
    let interval = cluster.config.layout.interval();
    for number in 1.. {
        publish(&mut cluster, number);
        if cluster.view(0).commit == 6 * interval {
            break;
        }
    }
    let before: Vec<Vec<u8>> = cluster.io.iter().map(|io| io.disk.clone()).collect();
    let mut made = vec![Vec::new(); 3];
    for number in 1..interval {
        publish(&mut cluster, 1_000_000 + number);
        for (at, made) in made.iter_mut().enumerate() {
            made.push(changed(&cluster, at, &before[at]));
        }
    }
    for (at, made) in made.iter().enumerate() {
        let (all, part) = (*made.last().unwrap(), interval as usize / 8);
        assert!(all > 12, "{made:?}");
        for eighth in 1..=3 {
            let (done, most) = (made[part * eighth - 1], all * (eighth + 2) / 6);
            assert!(done > 0 && done <= most, "{done} of {all} after {eighth} eighths: {made:?}");
        }
        assert_eq!(made[part * 7 - 1], all, "{made:?}");
        assert_eq!(cluster.view(at).checkpoint, 6 * interval);
        assert!(!cluster.replica(at).marks().has(Mark::CheckpointAwaited), "nobody waited");
    }
}

/// On a full grid, commands that would grow it fail with their error and no effect, and reads continue. With a
/// per-room message limit, the same shard runs indefinitely.
#[test]
fn h35_a_full_grid_refuses_growth_and_loses_nothing() {
    let mut small = Cluster::with_slots(3, 16);
    small.config.layout.blocks_max = 560;
    let mut cluster = ready_with(small.reformatted(), 0);
    let mut published = 0;
    let refused = loop {
        let (key, body) = (cluster.key(published + 1), "long ".repeat(190));
        let outcome = cluster.request(&[message_of(key, &body)]).expect("answered")[0];
        match outcome.error {
            None => published = outcome.seq,
            Some(error) => break error,
        }
        assert!(published < 5_000, "it never filled up");
    };
    assert_eq!(refused, ErrorCode::StorageFull);
    assert!(published > 60, "{published}");
    let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "another", user: "ada" };
    assert_eq!(cluster.request(&[open]).expect("answered")[0].error, Some(ErrorCode::StorageFull));
    // Checkpoints continue over many more ops. Occasionally one frees some space, and a publish succeeds.
    let mut refusals = 0;
    for number in 0..120 {
        let (key, body) = (cluster.key(10_000 + number), "long ".repeat(190));
        let outcome = cluster.request(&[message_of(key, &body)]).expect("answered")[0];
        assert!(outcome.error.is_none_or(|error| error == ErrorCode::StorageFull), "{outcome:?}");
        refusals += u32::from(outcome.error.is_some());
        published = published.max(if outcome.error.is_none() { outcome.seq } else { 0 });
    }
    assert!(refusals > 60, "{refusals}");
    cluster.pass(LONG);
    let (head, bodies) = ask(&mut cluster, 1, published, 1).expect("an answer");
    assert_eq!((head.head, bodies.len()), (published, 1));
    assert!((0..3).all(|at| cluster.io[at].stopped.is_none()));
    assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
}

/// Publishes until the shard stays full. Returns the number of messages.
fn fill(cluster: &mut Cluster) -> u64 {
    let (mut published, mut refused) = (0, 0);
    for number in 1..5_000 {
        cluster.ping();
        let (key, body) = (cluster.key(number), "long ".repeat(190));
        let outcome = cluster.request(&[message_of(key, &body)]).expect("answered")[0];
        match outcome.error {
            None => (published, refused) = (outcome.seq, 0),
            Some(error) => {
                assert_eq!(error, ErrorCode::StorageFull);
                refused += 1;
            }
        }
        // Finishing compactions free some space, so continue until none is left.
        if refused == 200 {
            return published;
        }
    }
    panic!("it never filled up");
}

/// A full shard that also has idle rooms, and its number of messages.
fn filled() -> (Cluster, u64) {
    let mut small = Cluster::with_slots(3, 16);
    small.config.layout.blocks_max = 580;
    let mut cluster = small.reformatted();
    cluster.pass(Duration::from_millis(50));
    cluster.register();
    let tenant = TenantId(1);
    for room in ["one", "two", "three", "four"] {
        let open = ChatCommand::RoomOpen { tenant, room, user: "ada" };
        assert_eq!(cluster.request(&[open]).expect("answered")[0].error, None);
    }
    cluster.open_room();
    let published = fill(&mut cluster);
    (cluster, published)
}

/// Advances time without any request.
fn rest(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..2 * seconds {
        cluster.ping();
        cluster.pass(Duration::from_millis(500));
    }
}

/// An operator frees space in a full shard, which then stays idle. Without new ops no checkpoint would reclaim
/// the space, and the next client would be rejected for one or two intervals. The primary appends the ops
/// itself, for count and age rules, and stops when nothing more can be freed.
#[test]
fn h35_an_idle_full_shard_frees_space_by_itself() {
    for (messages, age_s) in [(Some(20), None), (None, Some(3))] {
        let (mut cluster, published) = filled();
        let interval = cluster.config.layout.interval();
        rest(&mut cluster, 3);
        let before = cluster.view(0).commit;
        rest(&mut cluster, 3);
        assert!(cluster.view(0).commit <= before + interval, "what leads to nothing is not done");
        assert!(cluster.replica(0).machine().forest().is_full());
        let (tenant, room) = (TenantId(1), "");
        let retain = Retain { tenant, room, user: "operator", messages, age_s };
        let done = cluster.request(&[ChatCommand::Retain(retain)]).expect("answered")[0];
        assert_eq!(done.error, None);
        rest(&mut cluster, 15);
        assert!((0..3).all(|at| !cluster.replica(at).machine().forest().is_full()), "{retain:?}");
        let before = cluster.view(0).commit;
        rest(&mut cluster, 3);
        assert_eq!(cluster.view(0).commit, before, "{retain:?}: it goes on for nothing");
        let key = cluster.key(10_000);
        let next = cluster.request(&[message_of(key, "short")]).expect("answered")[0];
        assert_eq!((next.error, next.seq), (None, published + 1), "{retain:?}");
        cluster.pass(LONG);
        assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
    }
}

/// Any rule set in a full shard frees space although all commands are rejected: a count rule in a room that no
/// command visits soon, and an age rule, for which the shard clock must advance.
#[test]
fn h35_a_new_retention_rule_frees_space_in_a_full_shard() {
    for (room, messages, age_s) in [("", Some(20), None), ("general", Some(20), None), ("", None, Some(3))] {
        let (mut cluster, published) = filled();
        let retain = Retain { tenant: TenantId(1), room, user: "operator", messages, age_s };
        let done = cluster.request(&[ChatCommand::Retain(retain)]).expect("answered")[0];
        assert_eq!(done.error, None);
        let mut refusals = 0;
        let next = loop {
            cluster.ping();
            let (key, body) = (cluster.key(10_000), "short");
            let outcome = cluster.request(&[message_of(key, body)]).expect("answered")[0];
            match outcome.error {
                None => break outcome.seq,
                Some(error) => assert_eq!(error, ErrorCode::StorageFull),
            }
            refusals += 1;
            assert!(refusals < 200, "{retain:?}: no room after 25 checkpoints and 20 s");
            cluster.pass(Duration::from_millis(100));
        };
        assert_eq!(next, published + 1, "nothing that was refused is there, and nothing else is lost");
        cluster.pass(LONG);
        assert!((1..3).all(|at| cluster.state(at) == cluster.state(0)));
    }
}

#[test]
fn h35_with_retention_a_small_grid_never_fills_up() {
    let mut small = Cluster::with_slots(3, 16);
    small.config.layout.blocks_max = 560;
    small.config.limits.room_messages = 20;
    let mut cluster = ready_with(small.reformatted(), 0);
    for number in 1..=900 {
        let (key, body) = (cluster.key(number), "long ".repeat(190));
        let outcome = cluster.request(&[message_of(key, &body)]).expect("answered")[0];
        assert_eq!((outcome.error, outcome.seq), (None, number));
        cluster.pass(Duration::from_millis(2));
    }
    cluster.pass(LONG);
    let (head, _) = ask(&mut cluster, 2, 0, 5).expect("an answer");
    assert_eq!((head.first, head.head), (881, 900));
    let gone = ask(&mut cluster, 2, 1, 5).expect("an answer").0;
    assert_eq!(gone.error, Some(ErrorCode::PositionGone));
}

/// A transfer has all its blocks and is about to write the superblock when the peer offers a newer checkpoint.
#[test]
fn h37_a_complete_transfer_does_not_restart() {
    let mut cluster = ready(3, 2);
    cluster.crash(2);
    cluster.pass(Duration::from_millis(200));
    for number in 3..=60 {
        cluster.publish(number).expect("two are a quorum");
    }
    cluster.start(2);
    let names_it =
        |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if *offset < SUPERBLOCK_ZONE as u64);
    let mut interrupted = 0;
    for _ in 0..20_000 {
        for (from, to, frame) in cluster.collect() {
            cluster.deliver(from, to, frame);
        }
        if cluster.view(2).transferring && cluster.io[2].submitted.iter().any(names_it) {
            for from in [0, 1] {
                cluster.forge(from, 2, Command::Block, |frame| {
                    frame.header.flags = 1.into();
                    frame.header.op = 1_000.into();
                });
            }
            interrupted += 1;
        }
        if !(0..3).any(|at| cluster.complete_one(at)) {
            cluster.advance_clock(Duration::from_millis(1));
        }
        let view = cluster.view(2);
        assert!(view.checkpoint <= view.commit, "what is named is what is executed: {view:?}");
        if view.commit > 56 {
            break;
        }
    }
    assert!(interrupted > 0, "there was such a moment");
    cluster.pass(LONG);
    assert_eq!(cluster.state(2), cluster.state(0));
}

/// A single replica cannot repair a block. A compaction that needs a damaged one stops the replica with that
/// reason, before the log fills up and everything stalls.
#[test]
fn h34_a_single_replica_reports_damaged_history() {
    let mut cluster = ready(1, 120);
    let all = references(&cluster, 0);
    cluster.crash(0);
    for block in &all {
        if kind_of(&cluster, 0, block) == Kind::Records as u8 {
            flip_bit(&mut cluster, 0, block);
        }
    }
    cluster.start(0);
    cluster.pass(LONG);
    cluster.register();
    cluster.number = cluster.replica(0).sessions().iter().map(|session| session.number).max().unwrap_or(0);
    for number in 121..=200 {
        if cluster.io[0].stopped.is_some() {
            break;
        }
        cluster.publish(number);
    }
    assert_eq!(cluster.io[0].stopped, Some(Fatal::CheckpointLost));
}

/// Completes replica 0's disk operations, failing the first read of each block.
fn refuse_once(cluster: &mut Cluster, failed: &mut BTreeSet<u64>) {
    let blocks = cluster.config.layout.hot_size();
    while !cluster.io[0].submitted.is_empty() {
        let event = match cluster.io[0].submitted.remove(0) {
            DiskOp::Read { token, offset, .. } if offset >= blocks && failed.insert(offset) => {
                Event::Stored { token, result: Err(DiskError::Read) }
            }
            op => cluster.complete(0, op),
        };
        cluster.turn(0, Some(event));
    }
}

/// The first read of each block fails or is misdirected. The second succeeds.
#[test]
fn h34_a_single_replica_reads_a_block_twice_before_it_counts_as_lost() {
    let mut cluster = ready(1, 120);
    cluster.crash(0);
    cluster.start(0);
    let mut failed = BTreeSet::new();
    refuse_once(&mut cluster, &mut failed);
    assert_eq!((cluster.io[0].stopped, failed.is_empty()), (None, false), "as it starts");
    cluster.pass(LONG);
    cluster.register();
    cluster.number = cluster.replica(0).sessions().iter().map(|session| session.number).max().unwrap_or(0);
    failed.clear();
    for number in 121..=200 {
        let (key, body, mut bytes) = (cluster.key(number), number.to_string(), Vec::new());
        message_of(key, &body).encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        for _ in 0..50 {
            for (from, to, frame) in cluster.collect() {
                cluster.deliver(from, to, frame);
            }
            refuse_once(&mut cluster, &mut failed);
            cluster.advance_clock(Duration::from_millis(1));
        }
        assert_eq!(cluster.io[0].stopped, None, "message {number}, {} blocks", failed.len());
    }
    assert!(failed.len() > 10, "merges read: {}", failed.len());
    assert_eq!(ask(&mut cluster, 0, 151, 50).expect("an answer").1, numbers(151..=200));
}

/// Otherwise enough reads of damaged blocks would keep a checkpoint, and with it execution, waiting for
/// repairs.
#[test]
fn h34_read_repairs_do_not_delay_a_checkpoint() {
    let mut cluster = ready(3, 120);
    cluster.crash(1);
    cluster.start(1);
    cluster.pass(LONG);
    references(&cluster, 1).iter().for_each(|block| flip_bit(&mut cluster, 1, block));
    cluster.blocks_held = vec![1];
    assert_eq!(ask(&mut cluster, 1, 1, 4).expect("an answer").1, numbers(1..=4));
    assert!(!cluster.io[1].submitted.is_empty(), "repairs are on their way");
    for number in 121.. {
        cluster.publish(number).expect("two are a quorum");
        cluster.pass(Duration::from_millis(50));
        if cluster.view(1).commit < cluster.view(0).commit {
            break;
        }
    }
    let writes = cluster.io[1].submitted.len();
    for from in [30, 50, 70] {
        assert_eq!(ask(&mut cluster, 1, from, 4).expect("an answer").1, numbers(from..=from + 3));
    }
    assert_eq!(cluster.io[1].submitted.len(), writes, "no other ones");
    cluster.blocks_held.clear();
    cluster.pass(LONG);
    assert_eq!(cluster.view(1).commit, cluster.view(0).commit);
}

/// A compaction needs a block that the peers have freed, because they completed that checkpoint. They have no
/// newer one, and this replica has executed further. It transfers theirs and replays the ops after it.
#[test]
fn h34_an_unbuildable_checkpoint_is_transferred_despite_later_executed_ops() {
    let (mut cluster, mut number) = (ready(3, 120), 120);
    let merged = loop {
        let (old, first) = (references(&cluster, 0), cluster.view(0).checkpoint);
        cluster.blocks_held = vec![1];
        while cluster.view(0).checkpoint == first {
            number += 1;
            cluster.publish(number).expect("two are a quorum");
            cluster.pass(Duration::from_millis(20));
        }
        assert_eq!(cluster.view(1).checkpoint, first);
        let new = references(&cluster, 0);
        let is_merged =
            |block: &&BlockRef| !new.contains(block) && kind_of(&cluster, 1, block) == Kind::Records as u8;
        let merged: Vec<BlockRef> = old.iter().filter(is_merged).copied().collect();
        if !merged.is_empty() {
            break merged;
        }
        cluster.blocks_held.clear();
        cluster.pass(LONG);
    };
    cluster.crash(1);
    for at in [0, 2] {
        cluster.crash(at);
        cluster.start(at);
        cluster.pass(LONG);
    }
    for at in 0..3 {
        merged.iter().for_each(|block| flip_bit(&mut cluster, at, block));
    }
    cluster.blocks_held.clear();
    cluster.start(1);
    cluster.pass(Duration::from_secs(5));
    assert!(cluster.replica(1).marks().has(Mark::CheckpointStuck));
    assert_eq!(cluster.view(1).checkpoint, cluster.view(0).checkpoint);
    assert_eq!(cluster.state(1), cluster.state(0));
}

/// The number of a replica's grid blocks that occupy disk space.
pub(crate) fn taken(cluster: &Cluster, at: usize) -> usize {
    let begins = usize::try_from(cluster.config.layout.hot_size()).unwrap();
    let blocks = cluster.io[at].disk[begins..].chunks(cluster.config.layout.grid().block_bytes());
    blocks.filter(|block| block.iter().any(|byte| *byte != 0)).count()
}

/// Space that a shard no longer needs returns to the file system until the shard grows again.
#[test]
fn space_freed_by_retention_returns_to_the_file_system() {
    let mut cluster = ready(3, 0);
    let mut published = 0;
    let mut publish_many = |cluster: &mut Cluster, count: u64| {
        for _ in 0..count {
            cluster.ping();
            published += 1;
            let (key, body) = (cluster.key(published), "long ".repeat(190));
            let outcome = cluster.request(&[message_of(key, &body)]).expect("answered")[0];
            assert_eq!((outcome.error, outcome.seq), (None, published));
            cluster.pass(Duration::from_millis(3));
        }
        cluster.pass(LONG);
        published
    };
    let retain = |cluster: &mut Cluster, messages| {
        let (tenant, messages) = (TenantId(1), Some(messages));
        let retain = Retain { tenant, room: "", user: "operator", messages, age_s: None };
        assert_eq!(cluster.request(&[ChatCommand::Retain(retain)]).expect("answered")[0].error, None);
    };
    publish_many(&mut cluster, 900);
    let most = taken(&cluster, 0);
    retain(&mut cluster, 20);
    publish_many(&mut cluster, 250);
    for at in 0..3 {
        assert!(cluster.replica(at).marks().has(Mark::RoomDiscarded));
        assert!(taken(&cluster, at) * 3 < most * 2, "{} of {most} blocks are left", taken(&cluster, at));
    }
    cluster.crash(1);
    cluster.start(1);
    retain(&mut cluster, 1_000);
    let published = publish_many(&mut cluster, 400);
    for at in 0..3 {
        assert_eq!(cluster.state(at), cluster.state(0));
        let (head, bodies) = ask(&mut cluster, at, published - 300, 6).expect("an answer");
        assert_eq!((head.error, bodies.is_empty()), (None, false));
        assert_eq!(cluster.replica(at).scrubbed().rotten, 0);
    }
}
