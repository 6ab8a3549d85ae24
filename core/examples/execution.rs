//! A benchmark of the chat state machine alone. It times a message, an entry, a freeze, the first
//! entry after a freeze, and one step of checkpoint work. It uses one thread, no replication and no
//! disk: blocks stay in memory.
//!
//! `cargo run --release -p tigerchat-core --example execution -- [--rooms 100000] [--messages 1000000] [--entry 250]`

use std::collections::BTreeMap;
use std::time::Instant;

use tigerchat_core::chat::{Chat, Limits};
use tigerchat_core::machine::{At, Machine};
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::{Command, KIND_MESSAGE, Key, Publish};

/// Ops per checkpoint interval.
const INTERVAL: u64 = 512;

fn main() {
    let number = |name: &str, default: u64| {
        let mut arguments = std::env::args().skip_while(|argument| argument != name);
        arguments.nth(1).map_or(default, |value| value.parse().expect(name))
    };
    let (rooms, messages, entry) =
        (number("--rooms", 100_000), number("--messages", 1_000_000), number("--entry", 250));
    let layout = Layout {
        wal_slots: 2 * INTERVAL as u32,
        slot_sectors: 64,
        block_sectors: 16,
        blocks_max: 1 << 20,
        grid_step: 1024,
    };
    let mut chat = Chat::with_seed(Limits::default(), &layout, 7);
    let mut blocks: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
    let (mut commands, mut reply, mut feed) = (Vec::new(), Vec::new(), Vec::new());
    let [mut entries, mut behind, mut steps, mut freezes] = [const { Vec::new() }; 4];
    let (mut rng, mut published, mut op) = (1_u64, 0, 0);
    let names: Vec<String> = (0..rooms).map(|room| format!("room-{room}")).collect();
    while published < messages + rooms {
        op += 1;
        commands.clear();
        for _ in 0..entry {
            let opens = published < rooms;
            let room = if opens { published } else { random_below(&mut rng, rooms) };
            let (tenant, room, user) = (TenantId(1), &names[room as usize][..], "somebody");
            let command =
                if opens { Command::RoomOpen { tenant, room, user } } else { publish(room, op, &mut rng) };
            command.encode(&mut commands).expect("a Vec is never full");
            published += 1;
        }
        reply.clear();
        feed.clear();
        let begun = Instant::now();
        chat.apply(At { op, index: 0, time: op * 1_000_000 }, 1, &commands, &mut reply, &mut feed);
        let took = begun.elapsed().as_nanos() as u64;
        entries.extend((published > rooms).then_some(took));
        // The first entry after a freeze must copy every captured page that it changes.
        behind.extend((op > INTERVAL && op % INTERVAL == 1).then_some(took));
        if op.is_multiple_of(INTERVAL) {
            while !chat.forest().is_complete() {
                steps.push(work(&mut chat, &mut blocks));
            }
            let begun = Instant::now();
            chat.forest_mut().freeze(op, &[]);
            chat.forest_mut().begin();
            freezes.push(begun.elapsed().as_nanos() as u64);
        } else if !chat.forest().is_complete() {
            // Roughly the pace of a real replica.
            (0..3).for_each(|_| steps.push(work(&mut chat, &mut blocks)));
        }
    }
    println!("{} ns per message", entries.iter().sum::<u64>() / messages);
    for (what, mut nanos) in
        [("entry", entries), ("freeze", freezes), ("after freeze", behind), ("step", steps)]
    {
        println!("{what:>12}, ms: {}", pauses(&mut nanos));
    }
}

/// A 100-byte message with a unique idempotency key.
fn publish<'a>(room: &'a str, op: u64, rng: &mut u64) -> Command<'a> {
    let mut random = [0; 10];
    random[..8].copy_from_slice(&random_below(rng, u64::MAX).to_le_bytes());
    Command::Publish(Publish {
        tenant: TenantId(1),
        room,
        user: "somebody",
        key: Key::new(op, random),
        kind: KIND_MESSAGE,
        parent: 0,
        expect_seq: None,
        salt: [7; 16],
        content_type: "",
        body: &[b'x'; 100],
    })
}

/// Runs one step of checkpoint work and returns its duration in nanoseconds. IO completes at once.
fn work(chat: &mut Chat, blocks: &mut BTreeMap<u64, Vec<u8>>) -> u64 {
    let begun = Instant::now();
    let forest = chat.forest_mut();
    forest.advance(1).expect("the grid has space");
    let took = begun.elapsed().as_nanos() as u64;
    while let Some((reference, payload)) = forest.writer().next_write() {
        blocks.insert(reference.address, payload.to_vec());
        forest.writer().written(reference.address);
    }
    let wanted: Vec<BlockRef> = forest.wanted().copied().collect();
    for reference in wanted {
        forest.give(&reference, &blocks[&reference.address]).expect("the block is valid");
    }
    took
}

fn pauses(nanos: &mut [u64]) -> String {
    nanos.sort_unstable();
    let at = |share: f64| {
        nanos.get((nanos.len() as f64 * share) as usize).or(nanos.last()).map_or(0.0, |n| *n as f64 / 1e6)
    };
    format!("{:.2} median, {:.2} p99, {:.2} max", at(0.5), at(0.99), at(1.0))
}

fn random_below(rng: &mut u64, sides: u64) -> u64 {
    *rng ^= *rng << 13;
    *rng ^= *rng >> 7;
    *rng ^= *rng << 17;
    *rng % sides.max(1)
}
