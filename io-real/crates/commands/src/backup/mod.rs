//! `tigerchat backup`: copies a data file, which it opens read-only, while its replica is running or stopped.
//!
//! Invariant: a backup is a consistent snapshot of one replica: the checkpoint that the superblock names, with every
//! block verified by digest, and the log entries after it. If the superblock names another log or checkpoint once
//! the copy is done, the command retries and copies what changed. Format: `docs/reference/backup-format.md`.

mod prune;
pub(crate) mod restore;
pub(crate) mod store;
pub(crate) mod upload;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::offline::{FileBlocks, ReadAt, ReadError, Stopped};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::Sealing;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::backup::manifest::About;
use tigerchat_node::backup::stream::{Piece, Sender, Trailer};
use tigerchat_node::backup::{OTHER_SHARDS, Snapshot, VERSION, record_file, write};
use tigerchat_node::config::directory::read_cache;
use tigerchat_node::data_file;
use tigerchat_runtime::crypto::keys::{self, BackupKey, KeyError, MasterKey};
use tigerchat_runtime::crypto::signing::{SIGNING_KEY_FILE, Signer};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, FileError, InFileExt as _, cannot, joined, numbered};

use crate::cli::Backup;

/// The most attempts at a consistent snapshot.
const TRIES: u32 = 10;

/// Where `blocks` and `log` go, and their key if they are encrypted.
struct Output<'a> {
    folder: &'a Path,
    /// Replaces the folder.
    stream: Option<&'a Sender>,
    key: Option<&'a BackupKey>,
}

impl Output<'_> {
    fn begin(&self, name: &'static str) -> Result<record_file::Writer, FileError> {
        let path = self.folder.join(name);
        let sink = match self.stream {
            Some(stream) => stream.begin(name),
            None => {
                disk::private_file().create(true).truncate(true).open(&path).map(|file| Box::new(file) as _)
            }
        };
        sink.and_then(|sink| record_file::Writer::begin(sink, self.key, name))
            .map_err(cannot("create", &path))
    }
}

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("{0}: exists already, and backup never overwrites: choose another name")]
    Exists(PathBuf),
    #[error("{0}: exists already: if an interrupted backup left it behind, remove it")]
    DraftExists(PathBuf),
    #[error("cannot read: {0}")]
    Unreadable(std::io::Error),
    #[error("expected a data file, found a shorter one")]
    TooShort,
    #[error("{}", numbered(ErrorCode::SignerUnnamed, format_args!(
        "expected a key to sign the backup with, found none: name its file with --sign-key or {SIGNING_KEY_FILE} \
         (`tigerchat key make-signing FILE` creates one), or pass --unsigned")))]
    NoSigner,
    #[error(
        "the replica wrote a new checkpoint during each of {TRIES} attempts: try again when it is less busy"
    )]
    TooBusy,
    #[error("the file was replaced by another one during the backup")]
    Replaced,
    #[error("the checkpoint is damaged, or a state transfer is in progress: use another replica's file")]
    StateLost,
    #[error("block {0} is damaged: use another replica's file")]
    BlockDamaged(u64),
    #[error(
        "the log is damaged at op {}: use another replica's file; if none is left, --without-damaged backs up what \
         comes before the damage", joined(.0, ", ")
    )]
    LogDamaged(Vec<u64>),
    #[error("{}", numbered(ErrorCode::LogLost, format_args!(
        "the log is damaged at op {}, and there is no other replica: --without-damaged backs up what comes before \
         the damage", joined(.0, ", "))))]
    LogLost(Vec<u64>),
    #[error("the entry of op {0} could not be read a second time")]
    EntryLost(u64),
    #[error("cannot write the backup's blocks: {0}")]
    WriteBlocks(std::io::Error),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Why one attempt failed.
enum Failed {
    /// The replica advanced during the attempt.
    Advanced,
    /// These log entries are damaged, unless they were being written.
    Damaged(Vec<u64>),
    Fatal(BackupError),
}

impl From<BackupError> for Failed {
    fn from(error: BackupError) -> Self {
        Self::Fatal(error)
    }
}

pub(crate) fn run(args: &Backup) -> Result<(), Failure> {
    if args.stream {
        return Ok(send(args).in_file(&args.file)?);
    }
    let out = &args.out;
    if out.exists() {
        return Err(BackupError::Exists(out.clone()).into());
    }
    let part = disk::with_suffix(out, ".part");
    let fail = cannot("create", &part);
    disk::private_folder().create(&part).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => BackupError::DraftExists(part.clone()),
        _ => fail(error).into(),
    })?;
    let mut signer = None;
    let opened = disk::DirectReader::open(&args.file).map_err(BackupError::Unreadable);
    let copied = opened.and_then(|mut file| {
        let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
        signer = signer_for(&superblock(&mut read)?, args)?;
        let key = MasterKey::find(args.key.as_deref())?;
        note_other_shards(&args.file, &superblock(&mut read)?, &part)?;
        copy(&mut read, key.as_ref(), signer.as_ref(), args.without_damaged, &part)
    });
    let done = copied.in_file(&args.file).map_err(Failure::from).and_then(|about| {
        std::fs::rename(&part, out).map_err(fail)?;
        // The name must be durable too before the command reports success.
        disk::flush_folder_of(out).map_err(cannot("flush the folder that holds the finished backup", out))?;
        Ok(about)
    });
    let about = done.inspect_err(|_| drop(std::fs::remove_dir_all(&part)))?;
    println!(
        "{}: cluster {}, shard {}, as of op {} (checkpoint {} at op {}, {} blocks, {} log entries)",
        out.display(),
        about.cluster,
        about.shard,
        about.head,
        about.checkpoint,
        about.checkpoint_op,
        about.blocks,
        about.entries
    );
    let signed = signer.map_or("not signed".to_owned(), |signer| format!("signed by {}", signer.public()));
    match &about.sealed {
        Some(with) => println!(
            "{}: encrypted with master key {}, {signed}: keep that key as long as the backup",
            out.display(),
            with.master
        ),
        None => println!("{}: not encrypted, {signed}: protect it like the data file", out.display()),
    }
    Ok(())
}

/// Writes the backup to standard output, for the node to forward. It is encrypted even if the file is not.
fn send(args: &Backup) -> Result<(), BackupError> {
    let mut file = disk::DirectReader::open(&args.file).map_err(BackupError::Unreadable)?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let (master, key, sender) =
        (MasterKey::find(args.key.as_deref())?, BackupKey::generate(), Sender::to_stdout());
    let output = Output { folder: &args.out, stream: Some(&sender), key: Some(&key) };
    let Snapshot { about, superblock, blocks, log } =
        snapshot(&mut read, master.as_ref(), args.without_damaged, &output)?;
    let trailer =
        Trailer { about, superblock: BASE64.encode(&superblock.zone()), blocks: blocks.0, log: log.0, key };
    sender.send(&Piece::End(trailer.into())).and_then(|()| sender.flush()).map_err(BackupError::WriteBlocks)
}

/// Lets `restore` name the shards that this backup lacks.
fn note_other_shards(file: &Path, superblock: &Superblock, part: &Path) -> Result<(), FileError> {
    let log = read_cache(file.parent().unwrap_or(file), superblock.config.cluster);
    if !log.directory().exists() {
        return Ok(());
    }
    let others = log.directory().data_shards().filter(|shard| shard.id != superblock.config.shard);
    write(
        &part.join(OTHER_SHARDS),
        others.map(|shard| format!("{}\n", shard.id.0)).collect::<String>().as_bytes(),
    )
}

/// The signing key. Only a file of size `dev` may go without one and without `--unsigned`.
fn signer_for(superblock: &Superblock, args: &Backup) -> Result<Option<Signer>, BackupError> {
    if args.unsigned {
        return Ok(None);
    }
    let signer = Signer::find(args.sign_key.as_deref())?;
    if signer.is_none() && !data_file::is_dev(&superblock.config) {
        return Err(BackupError::NoSigner);
    }
    Ok(signer)
}

/// Writes a backup into the folder `part`.
fn copy(
    read: &mut ReadAt<'_>,
    key: Option<&MasterKey>,
    signer: Option<&Signer>,
    without_damaged: bool,
    part: &Path,
) -> Result<About, BackupError> {
    let backup_key = superblock(read)?.envelope.map(|_| BackupKey::generate());
    let output = Output { folder: part, stream: None, key: backup_key.as_ref() };
    Ok(snapshot(read, key, without_damaged, &output)?.finish(part, key.zip(output.key), signer)?.0)
}

/// Retries until it has copied a consistent snapshot.
fn snapshot(
    read: &mut ReadAt<'_>,
    key: Option<&MasterKey>,
    without_damaged: bool,
    output: &Output<'_>,
) -> Result<Snapshot, BackupError> {
    let mut blocks = Blocks { to: output.begin("blocks")?, have: BTreeSet::new() };
    let mut before = Vec::new();
    for _ in 0..TRIES {
        output.stream.map_or(Ok(()), Sender::flush).map_err(BackupError::WriteBlocks)?;
        match attempt(read, key, output, &mut blocks, without_damaged) {
            Ok((about, superblock, log)) => {
                let blocks = blocks.to.end().map_err(BackupError::WriteBlocks)?;
                return Ok(Snapshot { about, superblock, blocks, log });
            }
            Err(Failed::Advanced) => {}
            Err(Failed::Damaged(ops)) if ops != before => before = ops,
            Err(Failed::Damaged(ops)) => {
                let is_alone = superblock(read)?.members.list().len() == 1;
                return Err(if is_alone { BackupError::LogLost(ops) } else { BackupError::LogDamaged(ops) });
            }
            Err(Failed::Fatal(error)) => return Err(error),
        }
    }
    Err(BackupError::TooBusy)
}

/// The blocks copied so far, in any attempt.
struct Blocks {
    to: record_file::Writer,
    have: BTreeSet<(u64, Digest)>,
}

fn superblock(read: &mut ReadAt<'_>) -> Result<Superblock, BackupError> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    if !read(0, &mut zone) {
        return Err(BackupError::TooShort);
    }
    Ok(Superblock::open(&zone)?)
}

/// Whether both superblocks have the same checkpoint, and the log of `before` is a prefix of the log of `after`.
fn is_same_snapshot(before: &Superblock, after: &Superblock) -> bool {
    let is_same_log = (before.checkpoint, before.log_view, &before.suffix)
        == (after.checkpoint, after.log_view, &after.suffix);
    is_same_log
        && (before.transferring, before.envelope, &before.members)
            == (after.transferring, after.envelope, &after.members)
}

fn attempt(
    read: &mut ReadAt<'_>,
    key: Option<&MasterKey>,
    output: &Output<'_>,
    blocks: &mut Blocks,
    without_damaged: bool,
) -> Result<(About, Superblock, Digest), Failed> {
    let before = superblock(read)?;
    let sealing = keys::sealer(&before, key).map_err(BackupError::from)?;
    if sealing.is_some() && output.key.is_none() {
        return Err(BackupError::Replaced.into());
    }
    let opened = Stopped::read_sealed(sealing.clone(), read);
    if !is_same_snapshot(&before, &superblock(read)?) {
        return Err(Failed::Advanced);
    }
    let mut stopped = opened.map_err(BackupError::from)?;
    if stopped.is_state_lost() {
        return Err(BackupError::StateLost.into());
    }

    let damaged = stopped.missing(sealing.as_deref(), read).into_iter().filter(|missing| missing.is_damaged);
    let damaged: Vec<u64> = damaged.map(|missing| missing.op).collect();
    if without_damaged {
        stopped = stopped.until_gap(sealing.clone(), read).map_err(BackupError::from)?;
    }

    let missing = copy_blocks(&stopped, sealing.as_deref(), read, blocks)?;
    let (head, entries, log) = copy_log(&stopped, sealing.as_deref(), read, output)?;
    let now = superblock(read)?;
    if !is_same_snapshot(&before, &now) || !is_same_snapshot(&stopped.superblock, &now) {
        return Err(Failed::Advanced);
    }
    if let Some(address) = missing {
        return Err(BackupError::BlockDamaged(address).into());
    }
    match damaged.first() {
        Some(_) if !without_damaged => return Err(Failed::Damaged(damaged)),
        Some(op) => {
            eprintln!("warning: the log is damaged at op {op}: nothing after op {head} is in the backup");
        }
        None => {}
    }
    if head < stopped.executed() {
        return Err(BackupError::EntryLost(head + 1).into());
    }
    let (superblock, config) = (stopped.superblock.clone(), &stopped.superblock.config);
    let checkpoint = superblock.checkpoint;
    let about = About {
        tigerchat_backup: VERSION,
        cluster: config.cluster.to_string(),
        shard: config.shard.0,
        replica: config.replica.0,
        lineage: superblock.lineage,
        checkpoint: checkpoint.number,
        checkpoint_op: checkpoint.op(),
        root: checkpoint.root.digest.to_string(),
        head,
        entries,
        blocks: if checkpoint.number == 0 { 0 } else { stopped.references().count() as u64 },
        sealed: None,
    };
    Ok((about, superblock, log))
}

/// Copies the blocks that earlier attempts did not. Returns the address of the first unreadable one, if any.
fn copy_blocks(
    stopped: &Stopped,
    sealing: Option<&dyn Sealing>,
    read: &mut ReadAt<'_>,
    blocks: &mut Blocks,
) -> Result<Option<u64>, BackupError> {
    if stopped.superblock.checkpoint.number == 0 {
        return Ok(None);
    }
    let mut from = FileBlocks::new(&stopped.superblock.config, read).under(sealing);
    for reference in stopped.references() {
        if blocks.have.contains(&(reference.address, reference.digest)) {
            continue;
        }
        let Ok(payload) = from.read(reference) else { return Ok(Some(reference.address)) };
        let written = blocks.to.append(reference.address, payload, true);
        written.map_err(BackupError::WriteBlocks)?;
        blocks.have.insert((reference.address, reference.digest));
    }
    Ok(None)
}

/// Copies the log as far as it was executed. Returns the last op, the number of entries and the copy's digest.
fn copy_log(
    stopped: &Stopped,
    sealing: Option<&dyn Sealing>,
    read: &mut ReadAt<'_>,
    output: &Output<'_>,
) -> Result<(u64, u64, Digest), BackupError> {
    let path = output.folder.join("log");
    let (mut to, fail) = (output.begin("log")?, cannot("write", &path));
    let (mut head, mut entries) = (stopped.superblock.checkpoint.op(), 0);
    for (header, _, _) in stopped.log() {
        let op = header.op.get();
        if op > stopped.executed() || op != head + 1 {
            break;
        }
        let Some(entry) = stopped.entry(&header, sealing, read) else { break };
        to.append(op, &entry, false).map_err(fail)?;
        (head, entries) = (op, entries + 1);
    }
    Ok((head, entries, to.end().map_err(fail)?))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::{Ipv4Addr, SocketAddr, TcpStream};
    use std::os::unix::fs::FileExt as _;

    use tigerchat_node::backup::trust::BackupKeys;
    use tigerchat_runtime::disk::Mode;

    use super::*;
    use crate::cli::Restore;
    use crate::dev::Dev;

    /// Publishes `messages` messages, each in its own op.
    fn publish(folder: &Path, messages: u32) {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let dev =
            Dev::start(folder, any, any, Mode::Buffered, None, (&Default::default(), &Default::default()))
                .expect("it starts");
        let mut client = BufReader::new(TcpStream::connect(dev.line).expect("it listens"));
        let mut send = |line: &str, answer: &str| {
            client.get_mut().write_all(line.as_bytes()).expect("it reads");
            let mut received = String::new();
            while !received.contains(answer) {
                received.clear();
                assert!(client.read_line(&mut received).expect("it answers") > 0, "before {answer:?}");
            }
        };
        send("join general\n", "joined general");
        (0..messages).for_each(|number| send(&format!("send {number} it is\n"), &format!("{number} it is")));
        dev.stop();
    }

    /// The file switches to a later state after each of many read counts. The backup must be one state or the other.
    #[test]
    fn a_backup_is_consistent_whenever_the_replica_advances() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        publish(&folder, 150);
        let (early, late) = (folder.join("early"), folder.join("replica-0.tigerchat"));
        std::fs::copy(&late, &early).unwrap();
        // More ops than the log holds, so that every slot is overwritten and blocks are reused.
        publish(&folder, 600);
        let (early, late) = (File::open(early).unwrap(), File::open(late).unwrap());
        let count = |limit: u32, tag: &str| {
            let (part, out) = (folder.join(format!("part-{tag}")), folder.join(format!("out-{tag}")));
            std::fs::create_dir_all(&part).unwrap();
            let mut reads = 0;
            let mut read = |offset, into: &mut [u8]| {
                reads += 1;
                let file = if reads <= limit { &early } else { &late };
                file.read_exact_at(into, offset).is_ok()
            };
            let about = copy(&mut read, None, None, false, &part).expect("one of the two");
            let args = Restore {
                from: part.clone(),
                config: None,
                cluster: Some("new".into()),
                replica: Some(1),
                out: Some(out.clone()),
                key: None,
                unsealed: false,
                partial: false,
                keys: BackupKeys { unverified: true, ..BackupKeys::default() },
            };
            restore::run(&args).expect("it is intact");
            std::fs::remove_dir_all(part).unwrap();
            std::fs::remove_file(out).unwrap();
            (about.checkpoint, about.head, reads)
        };
        let of_late = count(0, "late");
        let of_early = count(u32::MAX, "early");
        assert!(of_early.0 < of_late.0 && of_early.1 < of_late.1, "{of_early:?}, {of_late:?}");
        let mut again = 0;
        for limit in (0..=of_early.2).step_by(of_early.2 as usize / 16).chain([1, of_early.2 - 1]) {
            let found = count(limit, &limit.to_string());
            let expected = if limit == of_early.2 { of_early } else { of_late };
            assert_eq!((found.0, found.1), (expected.0, expected.1), "after {limit} reads");
            again += u32::from(found.2 > of_late.2 + 1);
        }
        assert!(again > 3, "it had to begin again");
    }
}
