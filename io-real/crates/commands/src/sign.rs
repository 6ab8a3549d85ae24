//! `tigerchat sign`: signs an export that a data file confirms, so that it can carry several replicas' signatures.
//!
//! Invariant: an export is signed only if it is intact, and the file proves that as of the same op the room ended at
//! the same sequence number with the same chain value.

use std::os::unix::fs::FileExt;

use tigerchat_core::chat::export::{Head, Verified};
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::types::ClusterId;
use tigerchat_core::wire::chat::MessageEvent;
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::export::HistoryError;
use tigerchat_runtime::crypto::keys;
use tigerchat_runtime::crypto::signing::{Signer, add};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, InFileExt as _, cannot};

use crate::cli::Sign;
use crate::verify;

/// Why the data file does not confirm the export.
#[derive(Debug, thiserror::Error)]
enum Unconfirmed {
    #[error(
        "expected an export of committed messages only, found {0} that may not be: `tigerchat export --sign-key` leaves them out"
    )]
    Unproven(u64),
    #[error("expected a file of cluster {expected}, found one of cluster {found}")]
    Cluster { expected: ClusterId, found: ClusterId },
    #[error(
        "expected a file that proves commits up to op {expected}, found one that proves them up to op {found}: export \
         from the replica that is furthest behind, and sign with the others"
    )]
    Behind { expected: u64, found: u64 },
    #[error("expected room {room} of epoch {epoch}, found none")]
    NoRoom { room: String, epoch: u64 },
    #[error("expected message {seq} of room {room}, found messages {first}..={last}")]
    NoMessage { room: String, seq: u64, first: u64, last: u64 },
    #[error("expected chain value {expected} at message {seq} of room {room}, found {found}")]
    Chain { room: String, seq: u64, expected: Digest, found: Digest },
    #[error("expected message {seq} to be the newest of room {room} as of op {op}, found {found}")]
    NotNewest { room: String, seq: u64, op: u64, found: u64 },
    #[error(transparent)]
    History(#[from] HistoryError),
}

pub(crate) fn run(args: &Sign) -> Result<(), Failure> {
    let signer = Signer::read(&args.sign_key)?;
    let verified = verify::exported(&args.export).in_file(&args.export)?;
    let path = &args.file;
    let file = disk::open_read_only(path).map_err(cannot("read", path))?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let sealing = keys::of_file(&file, args.key.as_deref()).in_file(path)?;
    let latest = Stopped::read_sealed(sealing.clone(), &mut read).in_file(path)?;
    let stopped = latest.until_proven(sealing.clone(), &mut read).in_file(path)?;
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    confirm(&stopped, &verified, &mut blocks).in_file(path)?;
    add(&args.export, &signer, &verified)?;
    println!("{}: signed by {}", args.export.display(), signer.public());
    Ok(())
}

fn confirm(stopped: &Stopped, verified: &Verified, blocks: &mut dyn Blocks) -> Result<(), Unconfirmed> {
    let Verified {
        head: Head { cluster, shard, tenant, room, epoch, head, op, .. }, chain, unproven, ..
    } = verified;
    if *unproven > 0 {
        return Err(Unconfirmed::Unproven(*unproven));
    }
    let config = &stopped.superblock.config;
    if (*cluster, *shard) != (config.cluster, config.shard) {
        return Err(Unconfirmed::Cluster { expected: *cluster, found: config.cluster });
    }
    if stopped.executed() < *op {
        return Err(Unconfirmed::Behind { expected: *op, found: stopped.executed() });
    }
    let chat = stopped.chat();
    let here = chat.room(*tenant, room).filter(|here| here.epoch == *epoch);
    let here = here.ok_or_else(|| Unconfirmed::NoRoom { room: room.clone(), epoch: *epoch })?;
    if !(here.first..=here.head + 1).contains(&(head + 1)) {
        return Err(Unconfirmed::NoMessage {
            room: room.clone(),
            seq: *head,
            first: here.first,
            last: here.head,
        });
    }
    // If retention removed the head message, the anchor is its chain value.
    let (mut found, mut newest) = (chat.anchor(*tenant, room, blocks).map_err(HistoryError::from)?, *head);
    let mut visit = |message: MessageEvent<'_>, _| {
        if message.seq == *head {
            found = message.chain;
        }
        if message.op <= *op {
            newest = newest.max(message.seq);
        }
    };
    chat.linked_messages(*tenant, room, blocks, &mut visit).map_err(HistoryError::from)?;
    if found != *chain {
        return Err(Unconfirmed::Chain { room: room.clone(), seq: *head, expected: *chain, found });
    }
    if newest != *head {
        return Err(Unconfirmed::NotNewest { room: room.clone(), seq: *head, op: *op, found: newest });
    }
    Ok(())
}
