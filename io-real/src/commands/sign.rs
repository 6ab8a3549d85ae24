//! Signs an exported room that a data file has too: so one text gets the signatures of several replicas.
//!
//! The one law: **nobody signs what they do not have**: the text is whole, and the file proves that its room had the same chain
//! value in the same place, and nothing behind it, as of the same op.

use std::os::unix::fs::FileExt;

use tigerchat_core::chat::export::{Head, Verified};
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::wire::chat::MessageEvent;

use crate::cli::Sign;
use crate::commands::export::why;
use crate::commands::verify;
use crate::crypto::keys;
use crate::crypto::signing::{Signer, add};
use crate::disk;

pub fn run(args: &Sign) -> Result<(), String> {
    let signer = Signer::read(&args.sign_key)?;
    let verified =
        verify::exported(&args.export).map_err(|why| format!("{}: {why}", args.export.display()))?;
    let name = args.file.display();
    let fail = |why: String| format!("{name}: {why}");
    let file = disk::open_read_only(&args.file).map_err(|error| format!("{name}: can't be read: {error}"))?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let sealing = keys::of_file(&file, args.key.as_deref()).map_err(fail)?;
    let whole = Stopped::read_sealed(sealing.clone(), &mut read);
    let proven = whole.and_then(|whole| whole.until_proven(sealing.clone(), &mut read));
    let stopped = proven.map_err(|error| fail(error.to_string()))?;
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    must_have(&stopped, &verified, &mut blocks).map_err(fail)?;
    add(&args.export, &signer, &verified)?;
    println!("{}: signed by {}", args.export.display(), signer.public());
    Ok(())
}

fn must_have(stopped: &Stopped, verified: &Verified, blocks: &mut dyn Blocks) -> Result<(), String> {
    let Verified {
        head: Head { cluster, shard, tenant, room, epoch, head, op, .. }, chain, unproven, ..
    } = verified;
    if *unproven > 0 {
        return Err(format!(
            "expected a text of committed messages alone, found {unproven} that may not be: `tigerchat export --sign-key` leaves \
             them out"
        ));
    }
    let config = &stopped.superblock.config;
    if (*cluster, *shard) != (config.cluster, config.shard) {
        return Err(format!("expected a file of cluster {cluster}, found one of {}", config.cluster));
    }
    if stopped.executed() < *op {
        return Err(format!(
            "expected a file that proves what is committed up to op {op}, found one that does up to op {}: let the one export that \
             is behind, and the others sign",
            stopped.executed()
        ));
    }
    let chat = stopped.chat();
    let here = chat.room(*tenant, room).filter(|here| here.epoch == *epoch);
    let here = here.ok_or_else(|| format!("expected room {room} of epoch {epoch}, found none"))?;
    if !(here.first..=here.head + 1).contains(&(head + 1)) {
        let (first, last) = (here.first, here.head);
        return Err(format!("expected message {head} of room {room}, found messages {first}..={last}"));
    }
    // Retention may have left no more of it than this.
    let (mut found, mut newest) = (chat.anchor(*tenant, room, blocks).map_err(why)?, *head);
    let mut look = |message: MessageEvent<'_>, _| {
        if message.seq == *head {
            found = message.chain;
        }
        if message.op <= *op {
            newest = newest.max(message.seq);
        }
    };
    chat.linked_messages(*tenant, room, blocks, &mut look).map_err(why)?;
    if found != *chain {
        return Err(format!("expected chain value {chain} at message {head} of room {room}, found {found}"));
    }
    if newest != *head {
        return Err(format!(
            "expected message {head} to be the newest of room {room} as of op {op}, found {newest}"
        ));
    }
    Ok(())
}
