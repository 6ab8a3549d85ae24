//! What a stopped replica's data file holds. Works on damaged, empty, foreign and truncated files: it says what it
//! found, and never panics. The file is opened for reading only.
//!
//! The one law: **what is not whole is said to be so, and ends the command with a failure**; what is whole is shown
//! all the same.

use std::os::unix::fs::FileExt;

use serde_json::json;
use tigerchat_core::chat::Limits;
use tigerchat_core::machine::{Machine as _, Unanswered};
use tigerchat_core::offline::{FileBlocks, Missing, ReadAt, ReadError, Stopped, verify_sealed};
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::sealing::{KeyId, Sealing};
use tigerchat_core::store::sector::{self, Found, Zone};
use tigerchat_core::store::superblock::{Birth, ShardConfig, Superblock};
use tigerchat_core::wire::chat::MessageEvent;

use crate::cli::Inspect;
use crate::commands::export::follow_rooms;
use crate::commands::misplaced;
use crate::crypto::keys::{self, MasterKey};
use crate::disk;
use crate::server::capacity;
use crate::server::launch;

pub fn run(args: &Inspect) -> Result<(), String> {
    let name = args.file.display();
    let file = disk::open_read_only(&args.file).map_err(|error| format!("{name}: can't be read: {error}"))?;
    let len = file.metadata().map_err(|error| format!("{name}: {error}"))?.len();
    let mut zone = vec![0; SUPERBLOCK_ZONE.min(usize::try_from(len).unwrap_or(usize::MAX))];
    file.read_exact_at(&mut zone, 0).map_err(|error| format!("{name}: can't be read: {error}"))?;
    show_copies(&zone, args.json);
    let superblock = launch::superblock_in(&zone).map_err(|error| format!("{name}: {error}"))?;
    show_file(&superblock, len, args.json);
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let key = MasterKey::find(args.key.as_deref())?;
    let sealing = keys::sealer(&superblock, key.as_ref()).map_err(|why| format!("{name}: {why}"))?;
    let mut damage = Vec::new();
    match Stopped::read_sealed(sealing.clone(), &mut read) {
        Ok(stopped) => {
            let missing = stopped.missing(sealing.as_deref(), &mut read);
            show(&stopped, &missing, args.json, &mut damage);
            if stopped.is_state_lost() {
                damage.push(lost(&stopped).into());
            }
            if args.log {
                show_log(&stopped, sealing.as_deref(), &mut read, args.json, &mut damage);
            }
            if args.verify && !stopped.is_state_lost() {
                let mut blocks = FileBlocks::new(&superblock.config, &mut read).under(sealing.as_deref());
                show_chains(&stopped, &mut blocks, args.json, &mut damage);
            }
        }
        Err(error @ ReadError::Open(_)) => return Err(format!("{name}: {error}")),
        Err(error) => damage.push(format!("{error}: this replica must be repaired from its peers")),
    }
    if args.verify {
        let rotten = superblock.rotten_copies(&zone);
        if !rotten.is_empty() {
            damage.push(format!("damaged copies of the superblock: {rotten:?}"));
        }
        if let Some(before) = sealing.as_deref().and_then(Sealing::before) {
            show_left(&superblock.config, before, len, &mut read, args.json);
        }
        show_verified(sealing.as_deref(), &mut read, args.json, &mut damage)?;
        misplaced::look(&superblock.config, sealing.as_deref(), len, &mut read, args.json, &mut damage);
    }
    // What else is damaged follows from that, and no replica repairs it: `start` refuses such a file.
    launch::must_be_as_long(superblock.config.layout.hot_size(), len)
        .map_err(|why| format!("{name}: {why}"))?;
    if damage.is_empty() { Ok(()) } else { Err(format!("{name}: {}", damage.join("; "))) }
}

/// How far a change of the file's own key is: what is left under the one before.
fn show_left(config: &ShardConfig, before: &dyn Sealing, len: u64, read: &mut ReadAt<'_>, json: bool) {
    let (mut sector, mut payload) = (vec![0; SECTOR], Vec::new());
    let offsets = (SUPERBLOCK_ZONE as u64..len / SECTOR as u64 * SECTOR as u64).step_by(SECTOR);
    let is_left = |offset: &u64| {
        payload.clear();
        let zone = if *offset < config.layout.hot_size() { Zone::Wal } else { Zone::Grid };
        let place = config.place(zone).under(Some(before));
        read(*offset, &mut sector)
            && matches!(sector::open(place, *offset, &sector, &mut payload), Found::Valid(_))
    };
    let left = offsets.filter(is_left).count();
    if json {
        println!("{}", json!({"under_old_key": left}));
    } else {
        println!("file: {left} sectors are left under its old key");
    }
}

/// Why there is no state to show.
fn lost(stopped: &Stopped) -> &'static str {
    if stopped.superblock.transferring {
        "a checkpoint of a peer was being taken over: what it holds is shown once that is done"
    } else {
        "the checkpoint that the superblock names is damaged: the replica takes one from its peers (--verify says more)"
    }
}

/// A row for each copy of the superblock, with what agrees.
fn show_copies(zone: &[u8], json: bool) {
    let copies = Superblock::read_copies(zone);
    let newest = Superblock::open(zone).ok();
    for (number, copy) in copies.iter().enumerate() {
        match copy {
            Ok(copy) => {
                let agrees = Some(copy) == newest.as_ref();
                if json {
                    println!(
                        "{}",
                        json!({"superblock": number, "sequence": copy.sequence, "view": copy.view,
                        "log_view": copy.log_view, "incarnation": copy.incarnation, "checkpoint": copy.checkpoint.op(),
                        "agrees": agrees})
                    );
                } else {
                    let mark = if agrees { "agrees" } else { "older" };
                    println!(
                        "superblock {number}: sequence {}, view {}, log view {}, incarnation {}, checkpoint {}: {mark}",
                        copy.sequence,
                        copy.view,
                        copy.log_view,
                        copy.incarnation,
                        copy.checkpoint.op()
                    );
                }
            }
            Err(error) if json => println!("{}", json!({"superblock": number, "error": error.to_string()})),
            Err(error) => println!("superblock {number}: {error}"),
        }
    }
}

/// Of a file that was made to join: which disk it is, and whether the vote of its replica is this disk's (H23).
fn show_disk(superblock: &Superblock, json: bool) {
    let shown = |disk| format!("{disk:016x}");
    let Some(own) = superblock.disk.map(shown) else { return };
    let promoted =
        superblock.members.get(superblock.config.replica).and_then(|member| member.disk).map(shown);
    if json {
        return println!("{}", json!({"disk": own, "promoted_disk": promoted}));
    }
    let vote = match &promoted {
        None => "no promotion names it".to_owned(),
        Some(disk) if *disk == own => "it was promoted".to_owned(),
        Some(other) => format!("disk {other} was promoted in its place: this one may not vote"),
    };
    println!("file: made to join, disk {own}; {vote}");
}

/// How large the shard may become, as `format` was asked.
fn show_limits(config: &ShardConfig, json: bool) {
    let Limits { rooms, keys, present, threads, body_max, room_messages, room_age_s, .. } = config.limits;
    if json {
        println!(
            "{}",
            json!({"rooms_max": rooms, "keys_max": keys, "present_max": present, "threads_max": threads,
            "body_max": body_max, "retain_messages": room_messages, "retain_age_s": room_age_s,
            "memory_max": capacity::memory(config)})
        );
    } else {
        println!(
            "limits: {rooms} rooms, {keys} keys, {present} present, {threads} threads, bodies of {body_max} bytes: a \
             replica takes up to {} of memory",
            capacity::memory_shown(config)
        );
        println!(
            "limits: {room_messages} messages of each room are kept, for {room_age_s} s (0: all, for ever)"
        );
    }
}

/// How the file is laid out, how large it is, and what its newest superblock says of the checkpoint.
fn show_file(superblock: &Superblock, len: u64, json: bool) {
    let layout = &superblock.config.layout;
    show_limits(&superblock.config, json);
    show_disk(superblock, json);
    let (checkpoint, transferring) = (&superblock.checkpoint, superblock.transferring);
    let grid = layout.grid();
    let here = len.saturating_sub(grid.offset) / grid.block_bytes() as u64;
    let (fixed, most) = (layout.hot_size(), layout.file_size_max());
    let is_short = len < fixed;
    let root = checkpoint.root;
    let master = superblock.envelope.map(|envelope| KeyId(&envelope.master).to_string());
    let is_rotating = superblock.envelope.is_some_and(|envelope| envelope.before.is_some());
    if json {
        println!(
            "{}",
            json!({"file_size": len, "fixed_size": fixed, "file_size_max": most, "cut_short": is_short,
            "wal_slots": layout.wal_slots, "entry_max": layout.entry_max(), "block_size": grid.block_bytes(),
            "blocks_here": here.min(grid.blocks_max), "blocks_max": grid.blocks_max, "grid_step": grid.step})
        );
        println!(
            "{}",
            json!({"checkpoint": checkpoint.number, "op": checkpoint.op(), "root": root.address,
            "digest": root.digest.to_string(), "transferring": transferring})
        );
        if superblock.birth != Birth::Born {
            println!("{}", json!({"never_in_service": true}));
        }
        if let Some(master) = master {
            println!("{}", json!({"sealed_with": master, "rotating": is_rotating}));
        }
        return;
    }
    println!(
        "layout: log of {} entries of up to {} bytes, blocks of {} bytes",
        layout.wal_slots,
        layout.entry_max(),
        grid.block_bytes()
    );
    if let Some(master) = master {
        println!("file: sealed with master key {master}");
        if is_rotating {
            println!(
                "file: its own key is being changed: its replica goes on as it runs, or `tigerchat key rotate`"
            );
        }
    }
    println!("file: {len} bytes, {fixed} of them fixed, at most {most}; it has room for {here} blocks");
    if is_short {
        println!("file: it was cut short");
    }
    if superblock.birth != Birth::Born {
        println!("file: new, and never in service: its shard begins when all replicas run");
    }
    match checkpoint.number {
        0 => println!("checkpoint: none yet"),
        number => {
            println!(
                "checkpoint {number}: op {}, root block {}, digest {}",
                checkpoint.op(),
                root.address,
                root.digest
            );
        }
    }
    if transferring {
        println!("checkpoint: one of a peer was being taken over, into the blocks of this one");
    }
}

fn show(stopped: &Stopped, missing: &[Missing], json: bool, damage: &mut Vec<String>) {
    let view = stopped.view();
    let (config, members) = (&stopped.superblock.config, &stopped.superblock.members);
    let (damaged, lacking): (Vec<&Missing>, Vec<&Missing>) = missing.iter().partition(|one| one.is_damaged);
    if !damaged.is_empty() {
        damage.push(format!("damaged entries of the log: op {}", ranges(&damaged)));
    }
    if json {
        let all: Vec<u64> = missing.iter().map(|one| one.op).collect();
        let damaged: Vec<u64> = damaged.iter().map(|one| one.op).collect();
        println!(
            "{}",
            json!({"cluster": config.cluster.to_string(), "shard": config.shard.0, "replica": config.replica.0,
                "replicas": members.list().len(), "head": view.op, "executed": stopped.executed(),
                "known_commit": stopped.known_commit, "head_uncertain": stopped.head_uncertain,
                "missing": all, "damaged_entries": damaged,
                "release": view.release, "state_lost": stopped.is_state_lost()})
        );
        for (client, session, number) in stopped.sessions() {
            println!("{}", json!({"session": session, "edge": format!("{client:x}"), "requests": number}));
        }
    } else {
        println!(
            "cluster {}, shard {}, replica {} of {}",
            config.cluster,
            config.shard.0,
            config.replica.0,
            members.list().len()
        );
        println!(
            "log: head {}, readable to {}, known to be committed to {}, release {}",
            view.op,
            stopped.executed(),
            stopped.known_commit,
            view.release
        );
        if !damaged.is_empty() {
            let who = if members.list().len() == 1 { "only a backup" } else { "other replicas" };
            println!(
                "log: the disk has damaged or lost entries: op {}; {who} may have them",
                ranges(&damaged)
            );
        }
        if stopped.head_uncertain {
            println!("log: what is damaged there may have been the newest entry, so the head is uncertain");
        }
        if !lacking.is_empty() {
            println!(
                "log: no damage, but to be had from other replicas too: op {}: not written to the end when this one stopped, \
                 or only known by a damaged one above",
                ranges(&lacking)
            );
        }
        for (client, session, number) in stopped.sessions() {
            println!("session {session} of edge {client:x}: {number} requests");
        }
    }
    if stopped.is_state_lost() {
        return;
    }
    show_state(stopped, json);
}

/// Ops, ascending, as people read them: `3, 7..=9`.
fn ranges(some: &[&Missing]) -> String {
    let runs = some.chunk_by(|one, next| one.op + 1 == next.op);
    let run = |run: &[&Missing]| match run {
        [first, .., last] => format!("{}..={}", first.op, last.op),
        _ => run[0].op.to_string(),
    };
    runs.map(run).collect::<Vec<_>>().join(", ")
}

fn show_state(stopped: &Stopped, json: bool) {
    let (usage, free) = (stopped.chat().usage(), stopped.chat().forest().free_set());
    let tree = stopped.chat().forest().tree();
    let (records, runs) = (tree.records(), tree.runs().count());
    if json {
        println!(
            "{}",
            json!({"blocks_used": usage.blocks, "blocks_max": usage.blocks_max, "highest": free.highest()})
        );
        println!("{}", json!({"messages_on_disk": records, "removed": tree.dead, "runs": runs}));
    } else {
        println!(
            "blocks: {} used of at most {}, the highest is {}",
            usage.blocks,
            usage.blocks_max,
            free.highest()
        );
        println!(
            "history: {records} messages in {runs} runs, of which retention removed {} that are still to be swept",
            tree.dead
        );
    }
    for room in stopped.chat().rooms() {
        if json {
            println!(
                "{}",
                json!({"room": room.name, "tenant": room.tenant.0, "epoch": room.epoch.to_string(),
                "first": room.first, "head": room.head, "chain": room.chain.to_string()})
            );
        } else {
            println!("room {}: messages {}..={}, chain {}", room.name, room.first, room.head, room.chain);
        }
    }
}

fn show_log<'a>(
    stopped: &Stopped,
    sealing: Option<&'a dyn Sealing>,
    read: &'a mut ReadAt<'a>,
    json: bool,
    damage: &mut Vec<String>,
) {
    let mut blocks = FileBlocks::new(&stopped.superblock.config, read).under(sealing);
    for room in stopped.chat().rooms() {
        let mut show = |message: MessageEvent<'_>| show_message(&message, json);
        let why = match stopped.chat().messages(room.tenant, room.name, &mut blocks, &mut show) {
            Ok(()) => continue,
            Err(Unanswered::Needs(reference)) => format!("block {} is damaged", reference.address),
            Err(Unanswered::Malformed) => "a block is not what the index says".into(),
        };
        if json {
            println!("{}", json!({"room": room.name, "tenant": room.tenant.0, "error": why}));
        } else {
            println!("room {}: no more of it can be read here: {why}", room.name);
        }
        damage.push(format!("room {}: {why}", room.name));
    }
}

/// Whether the messages of each room belong together: blocks that are whole may have been written wrongly.
fn show_chains(stopped: &Stopped, blocks: &mut dyn Blocks, json: bool, damage: &mut Vec<String>) {
    let (whole, broken) = follow_rooms(stopped, blocks);
    if json {
        println!("{}", json!({"chains": whole, "broken": broken}));
    } else {
        let others = if broken.is_empty() { "" } else { ", those of others are not" };
        println!("verified: the chains of {whole} rooms are whole{others}");
    }
    damage.extend(broken);
}

/// What became of each block of the checkpoint.
fn show_verified(
    sealing: Option<&dyn Sealing>,
    read: &mut ReadAt<'_>,
    json: bool,
    damage: &mut Vec<String>,
) -> Result<(), String> {
    let verified = verify_sealed(sealing, read).map_err(|error| error.to_string())?;
    let addresses: Vec<u64> = verified.damaged.iter().map(|reference| reference.address).collect();
    if json {
        println!(
            "{}",
            json!({"verified": verified.whole, "damaged": addresses, "complete": verified.is_complete})
        );
    } else {
        let known = if verified.is_complete { "" } else { "; what these would name is not known" };
        println!("verified: {} blocks are whole, damaged are {addresses:?}{known}", verified.whole);
    }
    if !addresses.is_empty() {
        damage.push(format!("damaged blocks of the checkpoint: {addresses:?}"));
    } else if !verified.is_complete {
        damage.push("the checkpoint can't be opened".into());
    }
    Ok(())
}

fn show_message(message: &MessageEvent<'_>, json: bool) {
    let body = String::from_utf8_lossy(message.body);
    if json {
        let key: String = message.key.0.iter().map(|byte| format!("{byte:02x}")).collect();
        println!(
            "{}",
            json!({"room": message.room, "seq": message.seq, "op": message.op, "author": message.author,
            "key": key, "chain": message.chain.to_string(), "body": body})
        );
    } else {
        println!("{}", harmless(&format!("[{} #{}] {}: {body}", message.room, message.seq, message.author)));
    }
}

/// What users wrote says nothing to a terminal.
fn harmless(text: &str) -> String {
    text.chars().map(|char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char }).collect()
}
