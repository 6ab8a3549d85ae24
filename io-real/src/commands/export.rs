//! A room of a data file, written down as a text that verifies itself (`docs/formats.md`, "Export").
//!
//! The one law: **what is written was verified, and a text that could not be finished is not left behind as if it
//! were one**: each message is followed along the chain before its line is written, the last line comes after all of
//! them, and a file gets its name when it is whole and on the disk.

use std::io::{BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tigerchat_core::chat::RoomView;
use tigerchat_core::chat::export::{Head, Verified, Writer};
use tigerchat_core::machine::Unanswered;
use tigerchat_core::offline::{FileBlocks, ReadError, Stopped};
use tigerchat_core::store::grid::block::BlockRef;
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::types::TenantId;

use crate::cli::Export;
use crate::crypto::keys;
use crate::crypto::signing::{Signer, add, beside};
use crate::disk;

/// Why something is not signed, and what helps.
const UNPROVEN: &str = "this file alone does not prove that they were committed. It does if another replica takes the lead \
                        (`tigerchat transfer-leader`) before this one is stopped; and without --sign-key they are exported";

/// Rooms that an error names.
const NAMED: usize = 20;

pub fn run(args: &Export) -> Result<(), String> {
    let name = args.file.display();
    let signer = args.sign_key.as_deref().map(Signer::read).transpose()?;
    let signed = args.out.as_deref().filter(|_| signer.is_some()).map(beside);
    if let Some(out) = args.out.iter().chain(&signed).find(|out| out.exists()) {
        return Err(format!(
            "{}: exists already; export never overwrites: choose another name",
            out.display()
        ));
    }
    let file = disk::open_read_only(&args.file).map_err(|error| format!("{name}: can't be read: {error}"))?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let sealing = keys::of_file(&file, args.key.as_deref()).map_err(|why| format!("{name}: {why}"))?;
    let fail = |error: ReadError| format!("{name}: {error}");
    let whole = Stopped::read_sealed(sealing.clone(), &mut read).map_err(fail)?;
    let newest = room(&whole, args)?.head;
    tell_of_gap(&whole);
    // What may be replaced by something else is not signed.
    let stopped = match &signer {
        Some(_) => whole.until_proven(sealing.clone(), &mut read).map_err(fail)?,
        None => whole,
    };
    let room = room(&stopped, args)
        .map_err(|_| format!("{name}: no message of room {} can be signed: {UNPROVEN}", args.room))?;
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    let written = match &args.out {
        None => write_room(&stopped, &room, &mut blocks, &mut BufWriter::new(std::io::stdout().lock())),
        Some(out) => into_file(out, |to| write_room(&stopped, &room, &mut blocks, to)),
    };
    let written = written.map_err(|error| format!("{name}: room {}: {error}", room.name))?;
    tell(&written);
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

fn room<'a>(stopped: &'a Stopped, args: &Export) -> Result<RoomView<'a>, String> {
    let name = args.file.display();
    if stopped.is_state_lost() {
        return Err(format!(
            "{name}: its checkpoint is not whole, so no room is known: take the file of another replica \
             (`tigerchat inspect --verify` says more)"
        ));
    }
    let tenant = TenantId(args.tenant);
    stopped.chat().room(tenant, &args.room).ok_or_else(|| {
        let rooms = stopped.chat().rooms().filter(|room| room.tenant == tenant);
        let mut names: Vec<&str> = rooms.map(|room| room.name).take(NAMED + 1).collect();
        if names.len() > NAMED {
            names[NAMED] = "...";
        }
        format!(
            "{name}: tenant {} has no room {:?} here; it has {names:?}: `tigerchat inspect` shows all",
            tenant.0, args.room
        )
    })
}

/// What is not in the text itself: for whoever ran the command.
fn tell(written: &Verified) {
    let Verified { head, count, erased, chain, unproven, .. } = written;
    eprintln!(
        "room {}: messages {}..={}, {count} of them, {erased} erased, chain {chain}",
        head.room, head.first, head.head
    );
    if *unproven > 0 {
        eprintln!(
            "the last {unproven} of them are in this replica's log, but this file alone does not prove that they were \
             committed; a replica that runs, or the files of the others, can tell"
        );
    }
}

fn tell_of_gap(whole: &Stopped) {
    if whole.executed() < whole.view().op || whole.head_uncertain {
        eprintln!(
            "the log of this file has no whole entry behind op {} (`tigerchat inspect` says why): what was said later is not here",
            whole.executed()
        );
    }
}

/// Writes a room, verifying it on the way.
fn write_room(
    stopped: &Stopped,
    room: &RoomView<'_>,
    blocks: &mut dyn Blocks,
    to: &mut dyn Write,
) -> Result<Verified, String> {
    let fail = |error: std::io::Error| format!("can't be written: {error}");
    let (chat, config) = (stopped.chat(), &stopped.superblock.config);
    let anchor = chat.anchor(room.tenant, room.name, blocks).map_err(why)?;
    let head = Head {
        cluster: config.cluster,
        shard: config.shard,
        tenant: room.tenant,
        room: room.name.into(),
        epoch: room.epoch,
        first: room.first,
        head: room.head,
        anchor,
        op: stopped.executed(),
    };
    let not_whole = |wrong| format!("its chain is broken: {wrong}");
    let (mut writer, line) = Writer::begin(head).map_err(not_whole)?;
    to.write_all(&line).map_err(fail)?;
    let (mut unproven, mut failed) = (0, None);
    let seen = chat.linked_messages(room.tenant, room.name, blocks, &mut |message, erased| {
        if failed.is_some() {
            return;
        }
        unproven += u64::from(message.op > stopped.proven);
        let line = writer.message(&message, erased).map_err(not_whole);
        failed = line.and_then(|line| to.write_all(&line).map_err(fail)).err();
    });
    if let Some(failed) = failed {
        return Err(failed);
    }
    seen.map_err(why)?;
    let (line, written) = writer.end(unproven).map_err(not_whole)?;
    if written.chain != room.chain {
        return Err(format!("expected chain value {} at its head, found {}", room.chain, written.chain));
    }
    to.write_all(&line).and_then(|()| to.flush()).map_err(fail)?;
    Ok(written)
}

/// Follows the chain of every room, from memory and from blocks: how many are whole, and what is wrong with the others.
pub fn follow_rooms(stopped: &Stopped, blocks: &mut dyn Blocks) -> (usize, Vec<String>) {
    let (mut whole, mut broken) = (0, Vec::new());
    for room in stopped.chat().rooms() {
        match write_room(stopped, &room, blocks, &mut std::io::sink()) {
            Ok(_) => whole += 1,
            Err(why) => broken.push(format!("room {}: {why}", room.name)),
        }
    }
    (whole, broken)
}

pub fn why(error: Unanswered) -> String {
    match error {
        Unanswered::Needs(BlockRef { address, .. }) => {
            format!(
                "block {address} is damaged: take the file of another replica, or repair this one by its peers"
            )
        }
        Unanswered::Malformed => "a block is not what the index says".into(),
    }
}

/// Writes a file that has its name only when it is whole.
fn into_file<T>(out: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T, String>) -> Result<T, String> {
    let mut draft = out.as_os_str().to_owned();
    draft.push(".part");
    let draft = PathBuf::from(draft);
    let fail = |error: std::io::Error| format!("{}: {error}", draft.display());
    let file = disk::private_file().create_new(true).open(&draft).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => format!(
            "{}: exists already: if it is left of an export that was interrupted, remove it",
            draft.display()
        ),
        _ => fail(error),
    })?;
    let mut to = BufWriter::new(file);
    let done = write(&mut to).and_then(|done| {
        let file = to.into_inner().map_err(|error| fail(error.into_error()))?;
        file.sync_all().map_err(fail)?;
        disk::platform::rename_no_replace(&draft, out)
            .map_err(|error| format!("{}: {error}", out.display()))?;
        Ok(done)
    });
    let _ = std::fs::remove_file(&draft);
    let fail = |error| format!("{}: its folder can't be flushed: {error}", out.display());
    done.and_then(|done| disk::flush_folder_of(out).map(|()| done).map_err(fail))
}
