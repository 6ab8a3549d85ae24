//! Tests of backpressure from checkpoints (`core/src/vsr/log/backpressure.rs`). Entries wait for checkpoint
//! work in small steps, not all at once at the end. They never wait for stalled work, or for replicas that a
//! quorum does not need.

use std::time::Duration;

use tigerchat_core::io::DiskOp;
use tigerchat_core::shard::PIPELINE_MAX;
use tigerchat_core::vsr::diagnostics::marks::Mark;
use tigerchat_core::wire::chat::{Command as ChatCommand, Publish};
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader, RequestKind};
use tigerchat_core::wire::frame::Command;

use crate::support::cluster::{Cluster, message_of};
use zerocopy::IntoBytes as _;

const SLOTS: u32 = 64;
const INTERVAL: u64 = 32;

/// Whether this is a write to the grid, that is, a checkpoint block.
fn is_block(cluster: &Cluster, op: &DiskOp) -> bool {
    matches!(op, DiskOp::Write { offset, .. } if *offset >= cluster.config.layout.hot_size())
}

/// Settles the cluster, but holds back the block writes of these replicas.
fn settle_but_blocks(cluster: &mut Cluster, of: &[usize]) {
    settle_but(cluster, |cluster, at, op| of.contains(&at) && is_block(cluster, op));
}

fn settle_but(cluster: &mut Cluster, is_held: impl Fn(&Cluster, usize, &DiskOp) -> bool) {
    loop {
        let mut idle = true;
        for at in 0..cluster.nodes.len() {
            while let Some(nth) = cluster.io[at].submitted.iter().position(|op| !is_held(cluster, at, op)) {
                idle = false;
                let op = cluster.io[at].submitted.remove(nth);
                let event = cluster.complete(at, op);
                cluster.turn(at, Some(event));
            }
            let sent: Vec<_> = cluster.io[at].sent.drain(..).collect();
            cluster.wire.extend(sent);
        }
        while let Some((from, to, frame)) = cluster.wire.pop_front() {
            idle = false;
            cluster.deliver(from, to, frame);
        }
        if idle {
            return;
        }
    }
}

/// Requests one more entry and returns the resulting head op.
fn prepare_one(cluster: &mut Cluster, slow: &[usize]) -> u64 {
    let number = cluster.view(0).op + 1;
    let (key, body) = (cluster.key(number), "long ".repeat(190));
    let mut bytes = Vec::new();
    message_of(key, &body).encode(&mut bytes).unwrap();
    cluster.number += 1;
    cluster.post_request(RequestKind::Commands, &bytes);
    settle_but_blocks(cluster, slow);
    cluster.view(0).op
}

/// A shard that is one op away from starting its first checkpoint.
fn about_to_work(replicas: u8) -> Cluster {
    let mut cluster = Cluster::with_slots(replicas, SLOTS);
    cluster.register();
    cluster.open_room();
    while cluster.view(0).op < INTERVAL {
        prepare_one(&mut cluster, &[]);
    }
    cluster
}

/// No commit waits for checkpoint blocks: they are built after the turn's frames and writes have been issued.
#[test]
fn a_turn_sends_its_frames_before_it_builds_blocks() {
    let mut cluster = about_to_work(1);
    let mut made = 0;
    for number in 0..INTERVAL / 2 {
        let mut bytes = Vec::new();
        message_of(cluster.key(number), "short").encode(&mut bytes).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &bytes);
        let frames = cluster.collect();
        frames.into_iter().for_each(|(from, to, frame)| cluster.deliver(from, to, frame));
        loop {
            let before = cluster.io[0].submitted.len().saturating_sub(1);
            if !cluster.complete_one(0) {
                break;
            }
            let ops = &cluster.io[0].submitted;
            let (sent, worked) = ops[before..].split_at(cluster.io[0].left.unwrap() - before);
            let blocks = |ops: &[DiskOp]| ops.iter().filter(|op| is_block(&cluster, op)).count();
            assert_eq!(blocks(sent), 0, "blocks before what op {} had to say", cluster.view(0).commit);
            made += blocks(worked);
        }
    }
    assert!(made > 8, "{made} blocks were made");
}

/// Sends requests until no more entries are prepared. At most a window of requests is left waiting.
fn until_held(cluster: &mut Cluster, slow: &[usize]) -> u64 {
    for _ in 0..INTERVAL {
        let before = cluster.view(0).op;
        if prepare_one(cluster, slow) == before {
            return before;
        }
    }
    panic!("entries were never held: {:?}", cluster.view(0));
}

#[test]
fn entries_wait_for_checkpoint_work_and_advance_with_it() {
    let mut cluster = about_to_work(1);
    let mut head = until_held(&mut cluster, &[0]);
    let op_limit = 2 * INTERVAL;
    assert!(
        (INTERVAL + INTERVAL / 4..op_limit).contains(&head),
        "held at {head}, before the wall {op_limit}"
    );
    assert!(cluster.replica(0).marks().has(Mark::EntriesHeld));
    let mut steps = 0;
    while cluster.view(0).checkpoint == 0 {
        // Some blocks are written, which admits the waiting requests and a few more.
        for _ in 0..2 {
            cluster.complete_one(0);
        }
        settle_but_blocks(&mut cluster, &[0]);
        let now = cluster.view(0).op;
        assert!(now >= head && now <= head + INTERVAL / 2, "{head}, then {now}");
        steps += usize::from(now > head);
        head = now;
        cluster.advance_clock(Duration::from_millis(30));
    }
    assert!(steps > 0, "it went on while the work did");
}

#[test]
fn stalled_checkpoint_work_stops_holding_back_entries() {
    let mut cluster = about_to_work(1);
    let head = until_held(&mut cluster, &[0]);
    cluster.advance_clock(Duration::from_millis(300));
    settle_but_blocks(&mut cluster, &[0]);
    assert!(cluster.view(0).op > head, "{:?}", cluster.view(0));
    assert_eq!(cluster.view(0).checkpoint, 0);
}

#[test]
fn one_slow_backup_causes_no_backpressure_but_two_do() {
    let mut cluster = about_to_work(3);
    for _ in 0..INTERVAL - 4 {
        prepare_one(&mut cluster, &[2]);
    }
    assert!(!cluster.replica(0).marks().has(Mark::EntriesHeld), "a quorum has room");
    let mut cluster = about_to_work(3);
    let head = until_held(&mut cluster, &[1, 2]);
    assert!(cluster.replica(0).marks().has(Mark::EntriesHeld));
    assert!(head < 2 * INTERVAL, "{head}");
    // One backup makes progress and reports it unprompted, which completes a quorum.
    settle_but_blocks(&mut cluster, &[2]);
    cluster.advance_clock(Duration::from_millis(30));
    settle_but_blocks(&mut cluster, &[2]);
    assert!(cluster.view(0).op > head, "{:?}", cluster.view(0));
}

/// Progress is reported once. If the report is lost, entries wait only briefly.
#[test]
fn a_lost_op_limit_update_delays_entries_only_briefly() {
    let mut cluster = about_to_work(3);
    let head = until_held(&mut cluster, &[1, 2]);
    for at in [1, 2] {
        while cluster.complete_one(at) {}
        cluster.io[at].sent.clear();
    }
    settle_but_blocks(&mut cluster, &[]);
    assert_eq!(cluster.view(0).op, head, "nobody said anything");
    cluster.advance_clock(Duration::from_millis(300));
    settle_but_blocks(&mut cluster, &[]);
    assert!(cluster.view(0).op > head, "{:?}", cluster.view(0));
}

/// Committed entries keep their buffers until they are executed.
#[test]
fn entries_behind_one_that_waits_for_a_block_are_bounded() {
    let (bound, mut cluster) = (u64::try_from(PIPELINE_MAX).unwrap(), Cluster::with_slots(1, SLOTS));
    cluster.config.window = u8::try_from(bound + 4).unwrap();
    let mut cluster = cluster.reformatted().upgraded();
    cluster.pass(Duration::from_secs(3));
    let mut cluster = cluster.with_room();
    let reply = |key| {
        let ChatCommand::Publish(message) = message_of(key, "reply") else { unreachable!() };
        ChatCommand::Publish(Publish { parent: 1, ..message })
    };
    cluster.publish(1).expect("acknowledged");
    assert_eq!(cluster.request(&[reply(cluster.key(2))]).expect("acknowledged")[0].seq, 2);
    while cluster.view(0).checkpoint < 2 * INTERVAL {
        cluster.request(&[]).expect("acknowledged");
    }
    // After a restart, the thread's row is only on disk.
    cluster.crash(0);
    cluster.start(0);
    cluster.pass(Duration::from_millis(50));

    let (before, mut repeat) = (cluster.view(0).op, Vec::new());
    reply(cluster.key(3)).encode(&mut repeat).unwrap();
    for _ in 0..cluster.config.window {
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &repeat);
        settle_but(&mut cluster, |_, _, op| matches!(op, DiskOp::Read { .. }));
    }
    assert_eq!((cluster.view(0).commit, cluster.view(0).op), (before, before + bound));

    cluster.to_edge.clear();
    cluster.pass(Duration::from_millis(50));
    let replies = cluster.to_edge.iter().filter(|frame| frame.header.command() == Command::Reply);
    assert_eq!(replies.count(), usize::from(cluster.config.window));
}

/// A peer's checkpoint number is untrusted input.
#[test]
fn h49_an_arbitrary_checkpoint_claim_does_not_stop_the_shard() {
    let mut cluster = Cluster::new(3).with_room();
    // Let their earlier reports expire, so that only the following ones count.
    cluster.advance_clock(Duration::from_millis(300));
    cluster.collect();
    for peer in [1, 2] {
        cluster.forge(peer, 0, Command::Ping, |frame| {
            (frame.header.flags, frame.header.a) = (1.into(), u64::MAX.into());
        });
    }
    assert_eq!(cluster.publish(1).expect("acknowledged").seq, 1);
}

/// A header arrives without its entry, so the sender can put any value in it.
#[test]
fn h49_maximal_numbers_in_a_peers_headers_do_not_stop_the_shard() {
    let mut cluster = Cluster::new(3).with_room();
    let pool = cluster.io[0].pool.clone();
    let payload = |bytes: &[u8]| {
        let mut draft = pool.draft(bytes.len()).expect("pool");
        draft.extend(bytes).unwrap();
        Some(draft.seal())
    };
    let mut header = cluster.replica(0).header(1).expect("in the log");
    header.op = u64::MAX.into();
    let headers = [header.as_bytes(), header.as_bytes()].concat();
    let suffix = [&[0; 32], &headers[..]].concat();
    cluster.forge(1, 0, Command::Headers, |frame| frame.payload = payload(&headers));
    for (from, to, command) in [(0, 1, Command::DoViewChange), (1, 2, Command::StartView)] {
        cluster.forge(from, to, command, |frame| {
            (frame.header.view, frame.payload) = (1.into(), payload(&suffix));
        });
    }
    assert_eq!((0..3).map(|at| cluster.view(at).view).max(), Some(0));
    assert_eq!(cluster.publish(1).expect("acknowledged").seq, 1);
}

/// An entry with the maximum timestamp would leave no time for its successors.
#[test]
fn h49_maximal_timestamps_from_a_peer_do_not_stop_the_shard() {
    let mut cluster = Cluster::new(3).with_room();
    cluster.pass(Duration::from_millis(50));
    let head = cluster.view(1).op;
    let last = cluster.replica(0).header(head).expect("in the log");
    let (op, parent, size) = ((head + 1).into(), last.digest(), u32::try_from(ENTRY_HEADER).unwrap().into());
    let late = EntryHeader { op, parent, size, body: Digest::of(&[]), timestamp: u64::MAX.into(), ..last };
    let pool = cluster.io[0].pool.clone();
    let payload = |parts: &[&[u8]]| {
        let mut draft = pool.draft(1024).expect("pool");
        parts.iter().for_each(|part| draft.extend(part).unwrap());
        Some(draft.seal())
    };
    cluster.forge(0, 1, Command::Prepare, |frame| {
        (frame.header.op, frame.header.flags, frame.payload) = (op, 2.into(), payload(&[late.as_bytes()]));
    });
    cluster.forge(1, 2, Command::StartView, |frame| {
        (frame.header.view, frame.header.op) = (1.into(), op);
        frame.payload = payload(&[&[0; 32], late.as_bytes(), last.as_bytes()]);
    });
    cluster.settle();
    assert_eq!([1, 2].map(|at| (cluster.view(at).op, cluster.view(at).view)), [(head, 0); 2]);
    cluster.crash(0);
    cluster.pass(Duration::from_secs(3));
    cluster.register();
    assert_eq!(cluster.publish(1).expect("acknowledged").seq, 1);
}

/// The initial reads of a compaction of many runs are spread over ops, like its writes.
#[test]
fn no_op_waits_for_all_reads_of_a_merge() {
    const RUNS: u32 = 8;
    let mut cluster = Cluster::with_slots(1, 512);
    (cluster.config.layout.blocks_max, cluster.config.limits.fan_out) = (8_192, RUNS);
    let mut cluster = cluster.reformatted().with_room();
    let (body, mut reads) = ("long ".repeat(100), Vec::new());
    for number in 1..u64::from(RUNS + 2) * 256 {
        let mut command = Vec::new();
        message_of(cluster.key(number), &body).encode(&mut command).unwrap();
        cluster.number += 1;
        cluster.post_request(RequestKind::Commands, &command);
        let (from, to, request) = cluster.wire.pop_back().expect("posted");
        cluster.deliver(from, to, request);
        let mut count = 0;
        while let Some(op) = cluster.io[0].submitted.first() {
            count += u32::from(matches!(op, DiskOp::Read { .. }));
            cluster.complete_one(0);
        }
        reads.push(count);
        // Advance the clock: the key table holds only a limited number of keys of one millisecond.
        cluster.now.wall.0 += 100_000;
        cluster.settle();
        cluster.to_edge.clear();
    }
    reads.retain(|count| *count > 0);
    assert!(reads.iter().sum::<u32>() >= 3 * RUNS, "{reads:?}");
    assert!(reads[0] <= 4 && reads[1..].iter().all(|count| *count <= 2), "{reads:?}");
    assert!(!cluster.replica(0).marks().has(Mark::CheckpointAwaited), "nobody waited");
}
