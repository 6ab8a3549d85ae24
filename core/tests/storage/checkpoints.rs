//! Tests of how a replica writes, scrubs and transfers checkpoints: what goes to its disk, when, and what they
//! contain.

use std::time::Duration;

use super::grid::flip_bit;
use crate::support::cluster::{CLUSTER, Cluster, EDGE, SCRUB_CYCLE, SHARD, message_of, replica};
use tigerchat_core::io::{DiskOp, Fatal};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::membership::{Change, Members};
use tigerchat_core::store::grid::block::{BlockRef, Kind};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, TenantId};
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::wire::chat::{AnswerHead, Query};
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::entry::{ENTRY_HEADER, RequestKind};
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

const MOMENT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_millis(600);
/// Checkpoint blocks built by an idle turn: two steps of one or two blocks.
const IN_A_QUIET_TURN: usize = 4;
/// Long enough without an op for a replica to count as idle.
const QUIET: Duration = Duration::from_millis(30);
/// Long messages that fit in one entry.
const BATCH: u64 = 6;
/// Unanswered requests for a block after which a replica asks for another checkpoint.
const UNANSWERED_MAX: usize = 8;
/// Flag of a `request_blocks`: asks the peer to offer a checkpoint.
const OFFER: u16 = 2;

fn ready(replicas: u8, messages: u64) -> Cluster {
    let mut cluster = Cluster::with_slots(replicas, 16).with_room();
    publish(&mut cluster, 1..=messages);
    cluster.pass(LONG);
    cluster
}

fn publish(cluster: &mut Cluster, numbers: std::ops::RangeInclusive<u64>) {
    for number in numbers {
        cluster.publish(number).expect("acknowledged");
    }
}

/// Puts a message on the wire.
fn post(cluster: &mut Cluster, number: u64) {
    let (mut bytes, body) = (Vec::new(), number.to_string());
    message_of(cluster.key(number), &body).encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
}

fn superblock(cluster: &Cluster, at: usize) -> Superblock {
    Superblock::open(&cluster.io[at].disk).expect("whole")
}

fn references(cluster: &Cluster, at: usize) -> Vec<BlockRef> {
    cluster.replica(at).machine().forest().references().copied().collect()
}

fn is_block_write(cluster: &Cluster, op: &DiskOp) -> bool {
    let grid = cluster.config.layout.grid();
    matches!(op, DiskOp::Write { offset, .. } if *offset >= grid.offset_of(1))
}

fn blocks_in_flight(cluster: &Cluster, at: usize) -> usize {
    cluster.io[at].submitted.iter().filter(|op| is_block_write(cluster, op)).count()
}

/// The superblock that names a checkpoint also records the known commit number, so a replica that restarts
/// alone executes that far without its peers.
#[test]
fn a_checkpoint_is_recorded_with_the_commit_number_above_it() {
    let mut cluster = ready(3, 60);
    for at in 0..3 {
        let superblock = superblock(&cluster, at);
        assert!(superblock.checkpoint.op() > 0);
        // It froze that state before it executed another op.
        assert!(superblock.commit > superblock.checkpoint.op(), "{} {}", superblock.commit, at);
    }
    let known = superblock(&cluster, 1).commit;
    (0..3).for_each(|at| cluster.crash(at));
    cluster.start(1);
    cluster.pass(MOMENT);
    assert!(cluster.view(1).commit >= known, "{:?}", cluster.view(1));
}

/// A checkpoint is built in small steps, with commits in between. Under load, a turn builds at most one op's
/// share, sized to finish in seven eighths of the interval. An idle turn builds a few blocks.
#[test]
fn checkpoint_work_per_turn_is_bounded() {
    let mut cluster = ready(1, 20);
    let body = "long ".repeat(190);
    // Such entries end an interval by their bytes.
    let interval = cluster.config.layout.interval_bytes() / (BATCH * (body.len() as u64 + 100));
    assert!(interval < cluster.config.layout.interval());
    let ops = usize::try_from(interval * 7 / 8).unwrap();
    let (mut paced, mut quiet) = (0, 0);
    let (mut checkpoint, mut expected) = (0, 0);
    for number in 0..80 {
        let mut bytes = Vec::new();
        for one in 0..BATCH {
            message_of(cluster.key(1_000 + number * BATCH + one), &body).encode(&mut bytes).unwrap();
        }
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        let (from, to, frame) = cluster.wire.pop_back().expect("just put there");
        let mut before = blocks_in_flight(&cluster, 0);
        cluster.deliver(from, to, frame);
        let mut is_quiet = false;
        loop {
            let forest = cluster.replica(0).machine().forest();
            let begun = forest.newest().map_or(0, |newest| newest.number);
            expected = if begun == checkpoint { expected } else { 0 }
                .max(forest.work_expected() + forest.reads_expected());
            checkpoint = begun;
            let now = blocks_in_flight(&cluster, 0);
            let made = now.saturating_sub(before);
            // One op's share, rounded up, plus one block by which the last step may overshoot.
            let share = usize::try_from(expected).unwrap() / ops + 2;
            let most = if is_quiet { IN_A_QUIET_TURN } else { share };
            assert!(made <= most, "{made} blocks in one turn, quiet {is_quiet}, {expected} expected");
            *if is_quiet { &mut quiet } else { &mut paced } += made;
            let Some(next) = cluster.io[0].submitted.first() else { break };
            if number % 2 == 1 && !is_quiet && is_block_write(&cluster, next) {
                // The op is executed, and no other one comes.
                before = now;
                cluster.advance_clock(QUIET);
                is_quiet = true;
                continue;
            }
            before = now - usize::from(is_block_write(&cluster, next));
            cluster.complete_one(0);
        }
    }
    let made = cluster.view(0).checkpoint / cluster.config.layout.interval();
    assert!(made >= 9, "{made} checkpoints");
    assert!(paced > 30 && quiet > 30, "{paced} blocks in the measure of ops, {quiet} while none came");
}

/// Besides the machine's state, a checkpoint holds the membership as of the log that it replaces.
#[test]
fn a_checkpoint_records_the_members() {
    let mut cluster = ready(3, 1);
    let id = cluster.join();
    assert_eq!(cluster.change(&Change::Standby { id, address: Vec::new() }), None);
    publish(&mut cluster, 2..=60);
    cluster.pass(LONG);
    for at in 0..3 {
        let forest = cluster.replica(at).machine().forest();
        let mut tail = Reader::new(&forest.tail()[ENTRY_HEADER..]);
        let sessions = usize::try_from(tail.u64().unwrap()).unwrap();
        tail.take(sessions).unwrap();
        let members = Members::decode(&mut Reader::new(tail.long().unwrap())).expect("members");
        assert_eq!(&members, cluster.replica(at).members());
        assert_eq!(members.list().len(), 4);
    }
}

/// A cycle reads each block of the checkpoint once, and counts it once.
#[test]
fn h30_scrubbing_reads_every_block_once_per_cycle() {
    let mut cluster = ready(3, 120);
    cluster.crash(1);
    cluster.start(1);
    let all = references(&cluster, 0).len() as u64;
    let mut cycles = 0;
    for _ in 0..2 * SCRUB_CYCLE.as_millis() {
        cluster.pass(Duration::from_millis(1));
        let done = cluster.replica(1).scrubbed();
        if done.cycles > cycles {
            cycles = done.cycles;
            assert_eq!(done.blocks, cycles * all);
        }
    }
    let done = cluster.replica(1).scrubbed();
    assert!((2..20).contains(&done.cycles) && (2..20).contains(&done.logs), "{done:?} of {all}");
    assert_eq!(done.rotten, 0);
}

/// Asks a replica for the oldest messages and waits. Returns whether it answers.
fn answers(cluster: &mut Cluster, at: usize) -> bool {
    let mut query = Vec::new();
    Query::History { tenant: TenantId(1), room: "general", from: 1, limit: 9 }.encode(&mut query).unwrap();
    let mut frame = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
    let mut draft = cluster.io[at].pool.draft(query.len()).expect("pool");
    draft.extend(&query).unwrap();
    frame.payload = Some(draft.seal());
    let edge = Address::Edge(EDGE);
    frame.seal(edge, replica(at), 1, cluster.now.mono.0);
    cluster.to_edge.clear();
    cluster.wire.push_back((edge, replica(at), frame));
    cluster.pass(LONG);
    let Some(answer) = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::Answer) else {
        return false;
    };
    AnswerHead::decode(&mut Reader::new(answer.body())).unwrap().count == 9
}

fn is_message(cluster: &Cluster, block: &BlockRef) -> bool {
    let offset = usize::try_from(cluster.config.layout.grid().offset_of(block.address)).unwrap();
    cluster.io[0].disk[offset + 4] == Kind::Records as u8
}

/// No replica had an intact copy of a block. Repair succeeds once one disk can read it again.
#[test]
fn an_unavailable_block_is_requested_again_when_it_is_next_needed() {
    let mut cluster = ready(3, 120);
    let messages: Vec<BlockRef> =
        references(&cluster, 0).into_iter().filter(|block| is_message(&cluster, block)).collect();
    for at in 0..3 {
        cluster.crash(at);
        messages.iter().for_each(|block| flip_bit(&mut cluster, at, block));
    }
    (0..3).for_each(|at| cluster.start(at));
    cluster.pass(LONG);
    assert!(!answers(&mut cluster, 0), "nobody has them");
    cluster.pass(LONG * 2);
    messages.iter().for_each(|block| flip_bit(&mut cluster, 1, block));
    assert!(answers(&mut cluster, 0), "one has them");
}

/// The only block that a transfer lacks is damaged on all peers too. After exactly `UNANSWERED_MAX` requests the
/// replica asks for a checkpoint offer, and takes one as soon as a peer has it intact.
#[test]
fn a_checkpoint_with_an_unavailable_block_is_abandoned() {
    let mut cluster = ready(3, 120);
    cluster.crash(2);
    let root = superblock(&cluster, 2).checkpoint.root;
    for at in 0..3 {
        assert_eq!(superblock(&cluster, at).checkpoint.root, root);
        flip_bit(&mut cluster, at, &root);
    }
    cluster.start(2);
    let mut questions = Vec::new();
    for _ in 0..20_000 {
        cluster.advance_clock(Duration::from_millis(1));
        for (from, to, frame) in cluster.collect() {
            if from == replica(2) && frame.header.command() == Command::RequestBlocks {
                questions.push(frame.header.flags.get() & OFFER != 0);
            }
            cluster.deliver(from, to, frame);
        }
        while (0..3).any(|at| cluster.complete_one(at)) {}
        if questions.iter().filter(|offer| **offer).count() == 4 {
            break;
        }
    }
    let attempts: Vec<usize> = questions.split(|offer| *offer).skip(1).map(<[bool]>::len).collect();
    assert_eq!(attempts[..3], [UNANSWERED_MAX; 3], "{attempts:?}");
    assert!(cluster.view(2).state_lost);
    flip_bit(&mut cluster, 1, &root);
    cluster.pass(LONG * 3);
    assert!(!cluster.view(2).state_lost);
    assert_eq!(cluster.state(2), cluster.state(0));
}

/// Blocks of the replica's own checkpoint are in flight to a slow disk when a state transfer is due. They could
/// overwrite transferred blocks (H37), so the replica keeps its checkpoint until they complete.
#[test]
fn h37_a_transfer_waits_for_block_writes_in_flight() {
    let mut cluster = ready(3, 20);
    let mut last = 20;
    while blocks_in_flight(&cluster, 2) == 0 {
        last += 1;
        assert!(last < 100, "a checkpoint is due some time");
        post(&mut cluster, last);
        // Until nothing is left to do, or its disk has a block to write.
        loop {
            let frames = cluster.collect();
            let none = frames.is_empty();
            frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
            if blocks_in_flight(&cluster, 2) > 0 {
                break;
            }
            if !(0..3).any(|at| cluster.complete_one(at)) && none {
                break;
            }
        }
    }
    cluster.stalled = vec![2];
    for other in [0, 1] {
        cluster.cut.push((replica(2), replica(other)));
        cluster.cut.push((replica(other), replica(2)));
    }
    cluster.pass(MOMENT);
    publish(&mut cluster, last + 1..=last + 60);
    cluster.cut.clear();
    cluster.pass(LONG);
    assert!(cluster.replica(2).marks().has(Mark::TransferBusy), "it was offered one");
    let names_it =
        |op: &DiskOp| matches!(op, DiskOp::Write { offset, .. } if *offset < SUPERBLOCK_ZONE as u64);
    assert!(blocks_in_flight(&cluster, 2) > 0);
    assert!(!cluster.io[2].submitted.iter().any(names_it), "its own checkpoint is given up too early");
    cluster.stalled.clear();
    cluster.pass(LONG * 2);
    assert!(cluster.replica(2).marks().has(Mark::TransferDone));
    assert_eq!(cluster.state(2), cluster.state(0));
}

/// Scrubbing requests a corrupted block, and a checkpoint completes before it arrives. If that checkpoint still
/// references the block, it is repaired. Otherwise its address may be reused, and nothing is written.
#[test]
fn h34_a_block_repair_after_another_checkpoint_is_written_if_still_referenced() {
    for (is_named, expected, other) in [
        (true, Mark::BlockRepaired, Mark::ScrubOvertaken),
        (false, Mark::ScrubOvertaken, Mark::BlockRepaired),
    ] {
        let mut cluster = ready(3, 120);
        // No compaction needs it for now. A root belongs to only one checkpoint.
        let mut later = ready(3, 120);
        publish(&mut later, 121..=160);
        later.pass(LONG);
        let (stays, root) = (references(&later, 1), cluster.root_of(1) as u64);
        let grid = cluster.config.layout.grid();
        let matches = |block: &&BlockRef| {
            if is_named { stays.contains(block) } else { grid.offset_of(block.address) == root }
        };
        let block = *references(&cluster, 1).iter().find(matches).expect("there is one");
        flip_bit(&mut cluster, 1, &block);
        cluster.lost.push(Command::Block);
        let waits_for = |cluster: &mut Cluster, what: Mark| {
            for _ in 0..3_000 {
                if cluster.replica(1).marks().has(what) {
                    return true;
                }
                cluster.pass(Duration::from_millis(1));
            }
            false
        };
        assert!(waits_for(&mut cluster, Mark::BlockRotten));
        let generation = cluster.replica(1).machine().forest().generation();
        let mut number = 120;
        while cluster.replica(1).machine().forest().generation() == generation {
            number += 1;
            cluster.publish(number).expect("acknowledged");
            assert!(number < 160, "checkpoints are made");
        }
        assert!(!cluster.replica(1).marks().has(expected));
        cluster.lost.clear();
        assert!(waits_for(&mut cluster, expected), "it came");
        assert!(!cluster.replica(1).marks().has(other));
    }
}

/// Listing block references scans all of them. Scrubbing does that once per batch, and for newer blocks, but
/// not for every checkpoint.
#[test]
fn h30_checkpoints_do_not_restart_the_scrubbers_lookup() {
    let mut cluster = ready(3, 20);
    let before = cluster.replica(1).scrubbed();
    let generation = cluster.replica(1).machine().forest().generation();
    for number in 21..=200 {
        publish(&mut cluster, number..=number);
        cluster.pass(Duration::from_millis(20));
    }
    let done = cluster.replica(1).scrubbed();
    let checkpoints = cluster.replica(1).machine().forest().generation() - generation;
    assert!(done.blocks > before.blocks + 20 && checkpoints > 15, "{done:?} {checkpoints}");
    assert!(done.lookups - before.lookups < checkpoints, "{done:?} {checkpoints}");
    assert_eq!(done.rotten, 0);
}

/// No peer has the block. Exiting with a reason is better than letting the log fill up.
#[test]
fn h34_a_single_replica_exits_if_its_checkpoint_lacks_a_block() {
    let mut cluster = ready(1, 60);
    let messages: Vec<BlockRef> =
        references(&cluster, 0).into_iter().filter(|block| is_message(&cluster, block)).collect();
    messages.iter().for_each(|block| flip_bit(&mut cluster, 0, block));
    for number in 61..=160 {
        if cluster.io[0].stopped.is_some() {
            break;
        }
        cluster.publish(number);
        cluster.pass(Duration::from_millis(2));
    }
    assert_eq!(cluster.io[0].stopped, Some(Fatal::CheckpointLost));
}

/// A replica that asks for a checkpoint and gets no offer continues with its own, which the others may need.
#[test]
fn h20_a_replica_that_requests_a_checkpoint_continues_building_its_own() {
    let mut cluster = ready(3, 20);
    cluster.blocks_held = vec![2];
    let mut last = 20;
    while !cluster.replica(2).is_checkpointing() {
        last += 1;
        assert!(cluster.publish(last).is_some());
        cluster.pass(Duration::from_millis(25));
    }
    let before = superblock(&cluster, 2).checkpoint.op();
    for other in [0, 1] {
        cluster.cut.extend([(replica(2), replica(other)), (replica(other), replica(2))]);
    }
    // Until the primary stops waiting for it.
    cluster.pass(LONG);
    publish(&mut cluster, last + 1..=last + 60);
    cluster.cut.clear();
    cluster.lost = vec![Command::Block];
    while cluster.replica(2).transfer().is_none() {
        cluster.pass(Duration::from_millis(1));
    }
    cluster.blocks_held.clear();
    cluster.pass(Duration::from_millis(20));
    assert!(cluster.replica(2).transfer().is_some(), "it asks still");
    assert!(superblock(&cluster, 2).checkpoint.op() > before);
}

/// The network duplicates some frames, and a peer may offer its checkpoint unasked.
#[test]
fn h60_a_duplicate_or_unsolicited_offer_is_ignored() {
    let mut cluster = ready(3, 20);
    cluster.crash(2);
    publish(&mut cluster, 21..=80);
    cluster.start(2);
    let mut offers = 0;
    for _ in 0..400 {
        cluster.advance_clock(Duration::from_millis(1));
        for (from, to, frame) in cluster.collect() {
            let is_offer = frame.header.command() == Command::Block && frame.header.flags.get() & OFFER != 0;
            if is_offer && to == replica(2) {
                offers += 1;
                let other = replica(usize::from(from == replica(0)));
                for from in [from, other, from] {
                    cluster.deliver(from, to, frame.clone());
                }
            }
            cluster.deliver(from, to, frame);
        }
        while (0..3).any(|at| cluster.complete_one(at)) {}
    }
    assert!(offers > 0 && cluster.replica(2).marks().has(Mark::TransferDone));
    assert_eq!(cluster.state(2), cluster.state(0));
}
