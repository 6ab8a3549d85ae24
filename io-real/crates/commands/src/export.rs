//! `tigerchat export`: writes one room as self-verifying JSON lines (`docs/reference/export-format.md`).
//!
//! Invariant: everything written was verified, and an unfinished export cannot pass for a finished one. Each message
//! is checked against the hash chain before its line is written, the trailer comes last, and the file gets its name
//! only when it is complete and durable.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tigerchat_core::chat::RoomView;
use tigerchat_core::chat::export::Verified;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::shard::map::bucket_of;
use tigerchat_core::store::sealing::Sealer;
use tigerchat_core::types::TenantId;
use tigerchat_node::config::{Config, Overrides};
use tigerchat_node::data_file::superblock_of;
use tigerchat_node::export::{HistoryError, RoomError, write_room};
use tigerchat_runtime::crypto::keys;
use tigerchat_runtime::crypto::signing::{Signer, add, signature_path};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, InFileExt as _, cannot, joined, numbered};

use crate::cli::Export;

/// Why messages cannot be signed, and what to do about it.
const UNPROVEN: &str = "this file alone does not prove that they were committed. Run `tigerchat transfer-leader` \
                        before stopping this replica, or export without --sign-key";

/// The most rooms that an error lists.
const NAMED: usize = 20;

#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("{0}: exists already, and export never overwrites: choose another name")]
    Exists(PathBuf),
    #[error(
        "the checkpoint is not intact, so no room is known: use another replica's file (`tigerchat inspect --verify` shows details)"
    )]
    StateLost,
    #[error(
        "tenant {tenant} has no room {room:?} here; it has {known:?}: `tigerchat inspect` lists all rooms"
    )]
    NoRoom { tenant: u32, room: String, known: Vec<String> },
    #[error("no message of room {room} can be signed: {UNPROVEN}")]
    Unproven { room: String },
    #[error(
        "room {0:?} belongs to another shard: give a node's configuration with --config, in place of --file"
    )]
    OtherShard(String),
    #[error("{}", numbered(ErrorCode::TenantUnknown, format_args!("the directory has no tenant {}", .0)))]
    NoTenant(u32),
    #[error("{}", numbered(ErrorCode::ConfigConflict, format_args!(
        "this configuration has no data file with the room: use that of node {}, on its host", joined(.0, " or "))))]
    Elsewhere(Vec<String>),
}

pub(crate) fn run(args: &Export) -> Result<(), Failure> {
    let config = args
        .config
        .as_deref()
        .map(|path| Config::load(path, &Overrides::from_process(Vec::new())))
        .transpose()?;
    let path = &match &config {
        Some(config) => file_of_room(config, args)?,
        None => args.file.clone().expect("required without --config"),
    };
    let signer = args.sign_key.as_deref().map(Signer::read).transpose()?;
    let signed = args.out.as_deref().filter(|_| signer.is_some()).map(signature_path);
    if let Some(out) = args.out.iter().chain(&signed).find(|out| out.exists()) {
        return Err(ExportError::Exists(out.clone()).into());
    }
    let file = disk::open_read_only(path).map_err(cannot("read", path))?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let sealing = match &config {
        Some(config) => unlock(config, path)?,
        None => keys::of_file(&file, args.key.as_deref()).in_file(path)?,
    };
    let latest = Stopped::read_sealed(sealing.clone(), &mut read).in_file(path)?;
    let newest = room(&latest, args).in_file(path)?.head;
    warn_of_gap(&latest);
    // A view change may still replace ops that are not proven committed, so those are not signed.
    let stopped = match &signer {
        Some(_) => latest.until_proven(sealing.clone(), &mut read).in_file(path)?,
        None => latest,
    };
    let room =
        room(&stopped, args).map_err(|_| ExportError::Unproven { room: args.room.clone() }).in_file(path)?;
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    let written = match &args.out {
        None => write_room(&stopped, &room, &mut blocks, &mut BufWriter::new(io::stdout().lock())),
        Some(out) => into_file(out, |to| write_room(&stopped, &room, &mut blocks, to)),
    };
    let written = written.map_err(|source| RoomError { room: room.name.into(), source }).in_file(path)?;
    print_summary(&written);
    if let Some((signer, out)) = signer.zip(args.out.as_deref()) {
        let left_out = newest.saturating_sub(written.head.head);
        if left_out > 0 {
            eprintln!("the newest {left_out} messages are left out: {UNPROVEN}");
        }
        add(out, &signer, &written)?;
        eprintln!("signed by {}", signer.public());
    }
    Ok(())
}

/// The node's replica of the room's shard.
fn file_of_room(config: &Config, args: &Export) -> Result<PathBuf, ExportError> {
    let log = config.read_directory();
    let directory = log.directory();
    if !directory.exists() {
        let hosts = config.nodes.iter().filter(|node| node.replica.is_some()).map(|node| node.name.clone());
        return config
            .node
            .replica
            .map(|id| config.data_file(id))
            .ok_or_else(|| ExportError::Elsewhere(hosts.collect()));
    }
    let (tenant, bucket) = (TenantId(args.tenant), bucket_of(&args.room));
    let shard = directory
        .data_shards()
        .find(|it| directory.buckets_on(tenant, it.id).contains(bucket))
        .ok_or(ExportError::NoTenant(args.tenant))?;
    let ours = shard.replicas.iter().rev().filter(|placed| Some(placed.node) == config.node.id());
    let hosts = shard.staying().map(|placed| directory.nodes[&placed.node].name.clone());
    let file = ours.map(|placed| config.replica_file(shard.id, placed.id)).find(|path| path.exists());
    file.ok_or_else(|| ExportError::Elsewhere(hosts.collect()))
}

/// The cipher of one of a node's data files.
fn unlock(config: &Config, path: &Path) -> Result<Sealer, Failure> {
    let superblock = superblock_of(path)?;
    let key = superblock.envelope.map(|_| config.master_key()).transpose()?;
    Ok(keys::sealer(&superblock, key.as_ref()).in_file(path)?)
}

fn room<'a>(stopped: &'a Stopped, args: &Export) -> Result<RoomView<'a>, ExportError> {
    if stopped.is_state_lost() {
        return Err(ExportError::StateLost);
    }
    let tenant = TenantId(args.tenant);
    stopped.chat().room(tenant, &args.room).ok_or_else(|| {
        if stopped.chat().buckets_of(tenant).is_some_and(|it| !it.contains(bucket_of(&args.room))) {
            return ExportError::OtherShard(args.room.clone());
        }
        let rooms = stopped.chat().rooms().filter(|room| room.tenant == tenant);
        let mut known: Vec<String> = rooms.map(|room| room.name.into()).take(NAMED + 1).collect();
        if known.len() > NAMED {
            known[NAMED] = "...".into();
        }
        ExportError::NoRoom { tenant: tenant.0, room: args.room.clone(), known }
    })
}

/// Prints a summary to standard error, because the export itself may go to standard output.
fn print_summary(written: &Verified) {
    let Verified { head, count, erased, chain, unproven, .. } = written;
    eprintln!(
        "room {}: messages {}..={}, {count} in total, {erased} erased, chain {chain}",
        head.room, head.first, head.head
    );
    if *unproven > 0 {
        eprintln!(
            "the last {unproven} of them are in this replica's log, but this file alone does not prove that they were \
             committed; a running replica, or the other replicas' files, can confirm it"
        );
    }
}

fn warn_of_gap(stopped: &Stopped) {
    if stopped.executed() < stopped.view().op || stopped.head_uncertain {
        eprintln!(
            "this file's log has no intact entry after op {} (`tigerchat inspect` shows why): later messages are missing",
            stopped.executed()
        );
    }
}

/// Writes a file that gets its name only when it is complete.
fn into_file<T>(
    out: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<T, HistoryError>,
) -> Result<T, HistoryError> {
    let draft = disk::with_suffix(out, ".part");
    let fail = cannot("write", &draft);
    let file = disk::private_file().create_new(true).open(&draft).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => HistoryError::DraftExists(draft.clone()),
        _ => fail(error).into(),
    })?;
    let mut to = BufWriter::new(file);
    let done = write(&mut to).and_then(|done| {
        let file = to.into_inner().map_err(|error| fail(error.into_error()))?;
        file.sync_all().map_err(fail)?;
        disk::platform::rename_no_replace(&draft, out).map_err(cannot("create", out))?;
        Ok(done)
    });
    let _ = std::fs::remove_file(&draft);
    let done = done?;
    disk::flush_folder_of(out).map_err(cannot("flush its folder", out))?;
    Ok(done)
}
