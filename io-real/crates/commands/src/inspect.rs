//! `tigerchat inspect`: shows the content of a stopped replica's data file, which it opens read-only. Damaged, empty,
//! foreign and truncated files are reported, and never cause a panic.
//!
//! Invariant: any damage that is found makes the command fail. What is intact is still shown.

use std::os::unix::fs::FileExt;

use data_encoding::HEXLOWER;
use tigerchat_core::chat::Limits;
use tigerchat_core::machine::{Machine as _, Unanswered};
use tigerchat_core::offline::{FileBlocks, Missing, ReadAt, ReadError, Stopped, verify_sealed};
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use tigerchat_core::store::sealing::{KeyId, Sealing};
use tigerchat_core::store::sector::{self, Found, Zone};
use tigerchat_core::store::superblock::{Birth, ShardConfig, Superblock};
use tigerchat_core::wire::chat::MessageEvent;
use tigerchat_node::capacity;
use tigerchat_node::data_file::{self, DataFileError};
use tigerchat_node::export::{RoomError, verify_rooms};
use tigerchat_runtime::crypto::keys::{self, KeyError, MasterKey};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, InFileExt as _, joined};
use tigerchat_runtime::object;

use crate::cli::Inspect;
use crate::misplaced::{self, Misplaced};

/// Why `inspect` failed. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InspectError {
    #[error("cannot read: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    DataFile(#[from] DataFileError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("{}", joined(.0, "; "))]
    Damaged(Vec<Damage>),
}

/// One finding. Inspection continues after it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Damage {
    #[error("a state transfer was in progress: the state can be shown when it has finished")]
    Transferring,
    #[error(
        "the checkpoint that the superblock names is damaged: the replica will fetch one from its peers (--verify shows details)"
    )]
    Checkpoint,
    #[error("the checkpoint cannot be opened")]
    Incomplete,
    #[error("{0}: this replica must be repaired from its peers")]
    State(ReadError),
    #[error("damaged copies of the superblock: {0:?}")]
    Superblocks(Vec<usize>),
    #[error("damaged entries of the log: op {}", ranges(.0))]
    Entries(Vec<u64>),
    #[error("damaged blocks of the checkpoint: {0:?}")]
    Blocks(Vec<u64>),
    #[error("room {room}: {}", unreadable(cause))]
    History { room: String, cause: Unanswered },
    #[error(transparent)]
    Chain(RoomError),
    #[error(transparent)]
    Misplaced(Misplaced),
}

fn unreadable(cause: &Unanswered) -> String {
    match cause {
        Unanswered::Needs(reference) => format!("block {} is damaged", reference.address),
        Unanswered::Malformed => "a block is not what the index says".into(),
    }
}

pub(crate) fn run(args: &Inspect) -> Result<(), Failure> {
    Ok(inspect(args).in_file(&args.file)?)
}

pub(crate) fn inspect(args: &Inspect) -> Result<(), InspectError> {
    let file = disk::open_read_only(&args.file)?;
    let len = file.metadata()?.len();
    let mut zone = vec![0; SUPERBLOCK_ZONE.min(usize::try_from(len).unwrap_or(usize::MAX))];
    file.read_exact_at(&mut zone, 0)?;
    show_copies(&zone, args.json);
    let superblock = data_file::superblock_in(&zone)?;
    show_file(&superblock, len, args.json);
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let key = MasterKey::find(args.key.as_deref())?;
    let sealing = keys::sealer(&superblock, key.as_ref())?;
    let mut damage = Vec::new();
    match Stopped::read_sealed(sealing.clone(), &mut read) {
        Ok(stopped) => {
            let missing = stopped.missing(sealing.as_deref(), &mut read);
            show(&stopped, &missing, args.json, &mut damage);
            if stopped.is_state_lost() {
                damage.push(if stopped.superblock.transferring {
                    Damage::Transferring
                } else {
                    Damage::Checkpoint
                });
            }
            if args.log {
                show_log(&stopped, sealing.as_deref(), &mut read, args.json, &mut damage);
            }
            if args.verify && !stopped.is_state_lost() {
                let mut blocks = FileBlocks::new(&superblock.config, &mut read).under(sealing.as_deref());
                show_chains(&stopped, &mut blocks, args.json, &mut damage);
            }
        }
        Err(error @ ReadError::Open(_)) => return Err(error.into()),
        Err(error) => damage.push(Damage::State(error)),
    }
    if args.verify {
        let rotten = superblock.rotten_copies(&zone);
        if !rotten.is_empty() {
            damage.push(Damage::Superblocks(rotten));
        }
        if let Some(before) = sealing.as_deref().and_then(Sealing::before) {
            show_rotation(&superblock.config, before, len, &mut read, args.json);
        }
        show_verified(sealing.as_deref(), &mut read, args.json, &mut damage)?;
        let misplaced = misplaced::find(&superblock.config, sealing.as_deref(), len, &mut read, args.json);
        damage.extend(misplaced.map(Damage::Misplaced));
    }
    // Truncation explains any other damage, and peers cannot repair it: `start` refuses such a file.
    data_file::check_length(superblock.config.layout.hot_size(), len)?;
    if damage.is_empty() { Ok(()) } else { Err(InspectError::Damaged(damage)) }
}

/// The progress of a key rotation: how many sectors still use the previous file key.
fn show_rotation(config: &ShardConfig, before: &dyn Sealing, len: u64, read: &mut ReadAt<'_>, json: bool) {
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
        println!("{}", object!({"under_old_key": left}));
    } else {
        println!("file: {left} sectors still use the old key");
    }
}

/// Prints each copy of the superblock, and whether it matches the newest one.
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
                        object!({"superblock": number, "sequence": copy.sequence, "view": copy.view,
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
            Err(error) if json => println!("{}", object!({"superblock": number, "error": error.to_string()})),
            Err(error) => println!("superblock {number}: {error}"),
        }
    }
}

/// For a file formatted with `--standby`: its disk id, and whether the replica's vote belongs to that disk (H23).
fn show_disk(superblock: &Superblock, json: bool) {
    let shown = |disk| format!("{disk:016x}");
    let Some(own) = superblock.disk.map(shown) else { return };
    let promoted =
        superblock.members.get(superblock.config.replica).and_then(|member| member.disk).map(shown);
    if json {
        return println!("{}", object!({"disk": own, "promoted_disk": promoted}));
    }
    let vote = match &promoted {
        None => "it has not been promoted".to_owned(),
        Some(disk) if *disk == own => "it was promoted".to_owned(),
        Some(other) => format!("disk {other} was promoted in its place: this one may not vote"),
    };
    println!("file: formatted as a standby, disk {own}; {vote}");
}

/// The limits that the shard was formatted with.
fn show_limits(config: &ShardConfig, json: bool) {
    let Limits { rooms, keys, present, threads, body_max, room_messages, room_age_s, .. } = config.limits;
    if json {
        println!(
            "{}",
            object!({"rooms_max": rooms, "keys_max": keys, "present_max": present, "threads_max": threads,
            "body_max": body_max, "retain_messages": room_messages, "retain_age_s": room_age_s,
            "memory_max": capacity::memory(config)})
        );
    } else {
        println!(
            "limits: {rooms} rooms, {keys} keys, {present} present, {threads} threads, bodies of {body_max} bytes; a \
             replica needs up to {} of memory",
            capacity::memory_shown(config)
        );
        println!("limits: {room_messages} messages of each room are kept, for {room_age_s} s (0: no limit)");
    }
}

/// The file's layout and size, and the checkpoint that its newest superblock names.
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
            object!({"file_size": len, "fixed_size": fixed, "file_size_max": most, "cut_short": is_short,
            "wal_slots": layout.wal_slots, "entry_max": layout.entry_max(), "block_size": grid.block_bytes(),
            "blocks_here": here.min(grid.blocks_max), "blocks_max": grid.blocks_max, "grid_step": grid.step})
        );
        println!(
            "{}",
            object!({"checkpoint": checkpoint.number, "op": checkpoint.op(), "root": root.address,
            "digest": root.digest.to_string(), "transferring": transferring})
        );
        if superblock.birth != Birth::Born {
            println!("{}", object!({"never_in_service": true}));
        }
        if let Some(master) = master {
            println!("{}", object!({"sealed_with": master, "rotating": is_rotating}));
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
        println!("file: encrypted with master key {master}");
        if is_rotating {
            println!(
                "file: key rotation in progress: start the replica, or run `tigerchat key rotate`, to finish it"
            );
        }
    }
    println!("file: {len} bytes, of which {fixed} are fixed; at most {most}; space for {here} blocks");
    if is_short {
        println!("file: truncated");
    }
    if superblock.birth != Birth::Born {
        println!("file: new and never in service: the shard bootstraps when all replicas run");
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
        println!("checkpoint: a state transfer was overwriting its blocks");
    }
}

fn show(stopped: &Stopped, missing: &[Missing], json: bool, damage: &mut Vec<Damage>) {
    let view = stopped.view();
    let (config, members) = (&stopped.superblock.config, &stopped.superblock.members);
    let ops = |is_damaged| missing.iter().filter(move |one| one.is_damaged == is_damaged).map(|one| one.op);
    let (damaged, lacking): (Vec<u64>, Vec<u64>) = (ops(true).collect(), ops(false).collect());
    if !damaged.is_empty() {
        damage.push(Damage::Entries(damaged.clone()));
    }
    if json {
        let all: Vec<u64> = missing.iter().map(|one| one.op).collect();
        println!(
            "{}",
            object!({"cluster": config.cluster.to_string(), "shard": config.shard.0, "replica": config.replica.0,
                "replicas": members.list().len(), "head": view.op, "executed": stopped.executed(),
                "known_commit": stopped.known_commit, "head_uncertain": stopped.head_uncertain,
                "missing": all, "damaged_entries": damaged,
                "release": view.release, "state_lost": stopped.is_state_lost()})
        );
        for (client, session, number) in stopped.sessions() {
            println!("{}", object!({"session": session, "edge": format!("{client:x}"), "requests": number}));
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
            let holders = if members.list().len() == 1 { "only a backup" } else { "other replicas" };
            println!(
                "log: the disk has damaged or lost entries: op {}; {holders} may have them",
                ranges(&damaged)
            );
        }
        if stopped.head_uncertain {
            println!("log: a damaged entry may have been the newest one, so the head is uncertain");
        }
        if !lacking.is_empty() {
            println!(
                "log: missing but not damaged, to be fetched from other replicas: op {}: incompletely written when \
                 the replica stopped, or known only from a damaged later entry",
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

/// Formats ascending ops as `3, 7..=9`.
fn ranges(ops: &[u64]) -> String {
    let runs = ops.chunk_by(|one, next| one + 1 == *next);
    let run = |run: &[u64]| match run {
        [first, .., last] => format!("{first}..={last}"),
        _ => run[0].to_string(),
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
            object!({"blocks_used": usage.blocks, "blocks_max": usage.blocks_max, "highest": free.highest()})
        );
        println!("{}", object!({"messages_on_disk": records, "removed": tree.dead, "runs": runs}));
    } else {
        println!(
            "blocks: {} used of at most {}, the highest is {}",
            usage.blocks,
            usage.blocks_max,
            free.highest()
        );
        println!(
            "history: {records} messages in {runs} runs, of which {} were removed by retention and await compaction",
            tree.dead
        );
    }
    for room in stopped.chat().rooms() {
        if json {
            println!(
                "{}",
                object!({"room": room.name, "tenant": room.tenant.0, "epoch": room.epoch.to_string(),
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
    damage: &mut Vec<Damage>,
) {
    let mut blocks = FileBlocks::new(&stopped.superblock.config, read).under(sealing);
    for room in stopped.chat().rooms() {
        let mut show = |message: MessageEvent<'_>| show_message(&message, json);
        let Err(cause) = stopped.chat().messages(room.tenant, room.name, &mut blocks, &mut show) else {
            continue;
        };
        let why = unreadable(&cause);
        if json {
            println!("{}", object!({"room": room.name, "tenant": room.tenant.0, "error": why}));
        } else {
            println!("room {}: the rest cannot be read from this file: {why}", room.name);
        }
        damage.push(Damage::History { room: room.name.into(), cause });
    }
}

/// Verifies each room's hash chain: a block with a valid digest may still have been written with wrong content.
fn show_chains(stopped: &Stopped, blocks: &mut dyn Blocks, json: bool, damage: &mut Vec<Damage>) {
    let (intact, broken) = verify_rooms(stopped, blocks);
    if json {
        let broken: Vec<String> = broken.iter().map(RoomError::to_string).collect();
        println!("{}", object!({"chains": intact, "broken": broken}));
    } else {
        let others = if broken.is_empty() { "" } else { ", those of others are not" };
        println!("verified: the chains of {intact} rooms are intact{others}");
    }
    damage.extend(broken.into_iter().map(Damage::Chain));
}

/// Reads and checks every block of the checkpoint.
fn show_verified(
    sealing: Option<&dyn Sealing>,
    read: &mut ReadAt<'_>,
    json: bool,
    damage: &mut Vec<Damage>,
) -> Result<(), ReadError> {
    let verified = verify_sealed(sealing, read)?;
    let addresses: Vec<u64> = verified.damaged.iter().map(|reference| reference.address).collect();
    if json {
        println!(
            "{}",
            object!({"verified": verified.whole, "damaged": addresses, "complete": verified.is_complete})
        );
    } else {
        let known = if verified.is_complete { "" } else { "; blocks that these reference were not checked" };
        println!("verified: {} blocks are intact, damaged: {addresses:?}{known}", verified.whole);
    }
    if !addresses.is_empty() {
        damage.push(Damage::Blocks(addresses));
    } else if !verified.is_complete {
        damage.push(Damage::Incomplete);
    }
    Ok(())
}

fn show_message(message: &MessageEvent<'_>, json: bool) {
    let body = String::from_utf8_lossy(message.body);
    if json {
        let key = HEXLOWER.encode(&message.key.0);
        println!(
            "{}",
            object!({"room": message.room, "seq": message.seq, "op": message.op, "author": message.author,
            "key": key, "chain": message.chain.to_string(), "body": body})
        );
    } else {
        println!("{}", printable(&format!("[{} #{}] {}: {body}", message.room, message.seq, message.author)));
    }
}

/// Replaces control characters, so that user content cannot control the terminal.
fn printable(text: &str) -> String {
    text.chars().map(|char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char }).collect()
}
