//! `tigerchat restore`: creates a data file of a new cluster from a backup.
//!
//! Invariant: the file gets its name only after it was written, read back and found intact. A backup that differs from its
//! sums in any byte is refused.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ring::hkdf::Prk;
use tigerchat_core::chat::forest_shape;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::offline::{FileBlocks, ReadError, Stopped, Verified, verify_sealed};
use tigerchat_core::restore::{Reborn, Refused};
use tigerchat_core::sha256::Sha256;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::forest::Opening;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader};
use zerocopy::FromBytes as _;

use crate::cli::Restore;
use crate::cli::parse;
use crate::cli::text::Encoding;
use crate::commands::Failure;
use crate::commands::backup::manifest::{About, SealedWith};
use crate::commands::backup::record_file::{self, RecordError};
use crate::commands::backup::{PARTS, SEALED_VERSION, SIGNATURE, SUMS, VERSION, cluster, digest_of, sums_of};
use crate::commands::export::{RoomError, verify_rooms};
use crate::config::{Config, Overrides};
use crate::crypto::entropy;
use crate::crypto::keys::{self, KeyError, MasterKey};
use crate::crypto::signing::{self, PublicKey, SignatureError, SignatureFileError, Signed, signer_of};
use crate::disk;
use crate::error::{FileError, InFile, cannot, joined, numbered};
use crate::server::data_file::{self, UnfitSizes};

#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreError {
    #[error(transparent)]
    Invalid(InFile<Invalid>),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Signature(#[from] SignatureFileError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// What is wrong with a file of the backup, or with the restored file.
#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error("expected a backup: {0}")]
    Unreadable(io::Error),
    #[error("expected a backup file of at most {SUPERBLOCK_ZONE} bytes, found more")]
    TooLarge,
    #[error("expected the bytes that `backup` wrote, found {0}: copy the backup in binary mode")]
    Converted(Encoding),
    #[error("expected the bytes that `backup` wrote, found CRLF line ends: copy the backup in binary mode")]
    Crlf,
    #[error("damaged: line {line} of {SUMS} is {expected:?}, but the files give {found:?}")]
    Checksum { line: usize, expected: String, found: String },
    #[error("expected {} lines, one for each of {PARTS:?}", PARTS.len())]
    ChecksumLines,
    #[error("{}", numbered(ErrorCode::SignatureWrong, format_args!(
        "expected a signature by {expected}, found {}",
        found.as_ref().map_or("none".into(), |key| format!("one by {key}")))))]
    OtherSigner { expected: Box<PublicKey>, found: Option<Box<PublicKey>> },
    #[error("{}", numbered(ErrorCode::SignerUnnamed, format_args!(
        "expected --signed-by with the key that must have signed the backup ({}); --unverified skips this check",
        .0.as_ref().map_or("it is not signed".into(), |key| format!("it is signed by {key}")))))]
    SignerUnnamed(Option<Box<PublicKey>>),
    #[error("{}", numbered(ErrorCode::FormatUnfit, format_args!(
        "expected backup version {VERSION}, or {SEALED_VERSION} if encrypted, found {}: use the release that created it", .0)))]
    Version(u32),
    #[error("expected the {field} in backup.json, {expected}, found {found}")]
    OtherSuperblock { field: &'static str, expected: String, found: String },
    #[error("this is the backup of a cluster with many shards: name a node of the new cluster with --config")]
    NeedsConfig,
    #[error(
        "expected the checksums that the cluster's {SUMS} lists, found others: it is damaged, or of another backup"
    )]
    NotListed,
    #[error("expected the backup's key in hexadecimal digits, found something else")]
    KeyDigits,
    #[error("expected block {0} of the checkpoint in the backup, found none")]
    BlockMissing(u64),
    #[error("the backup's checkpoint cannot be read")]
    Checkpoint,
    #[error("expected an entry of {ENTRY_HEADER} to {entry_max} bytes")]
    Entry { entry_max: usize },
    #[error("expected a log up to op {expected}, found one up to op {found}")]
    Head { expected: u64, found: u64 },
    #[error("the file changed while it was being read")]
    Changed,
    #[error("the restored file does not read back correctly: check the disk (op {op}, {verified:?})")]
    ReadBack { op: u64, verified: Verified },
    #[error("{}", joined(.0, "; "))]
    Chains(Vec<RoomError>),
    #[error(transparent)]
    Manifest(#[from] serde_json::Error),
    #[error(transparent)]
    Superblock(#[from] OpenError),
    #[error(transparent)]
    Sizes(#[from] UnfitSizes),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Signature(#[from] SignatureError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Read(#[from] ReadError),
}

pub(super) fn invalid(path: &Path, source: impl Into<Invalid>) -> RestoreError {
    RestoreError::Invalid(InFile { path: path.into(), source: Box::new(source.into()) })
}

pub fn run(args: &Restore) -> Result<(), Failure> {
    let is_of_cluster = args.from.join(cluster::DIRECTORY).exists()
        || args.from.join(cluster::shard_folder(FIRST_SHARD)).exists();
    let Some(path) = &args.config else {
        if is_of_cluster {
            return Err(invalid(&args.from, Invalid::NeedsConfig).into());
        }
        let given = args.cluster.as_deref().zip(args.replica).zip(args.out.clone());
        let ((cluster, replica), out) = given.expect("required without --config");
        let cluster = match cluster {
            "new" => ClusterId(u128::from_le_bytes(entropy())),
            text => parse::parse_cluster(text)?,
        };
        let backup = Backup::open(&args.from, args, None)?;
        let key = data_file::key_for(&backup.superblock.config, args.key.as_deref(), args.unsealed)?;
        return backup.draft(cluster, ReplicaId(replica), key.as_ref(), out)?.finish();
    };
    let config = Config::load(path, &Overrides::from_process(Vec::new()))?;
    let Some(replica) = config.node.replica else {
        let cause = "expected the configuration of a node with the role \"replica\"";
        return Err(config.node.origin.error(ErrorCode::ConfigConflict, cause).into());
    };
    let key = config.values.parsed::<bool>("storage.encrypt").then(|| config.master_key()).transpose()?;
    if is_of_cluster {
        return cluster::restore(args, &config, key.as_ref());
    }
    let (backup, folder) = (Backup::open(&args.from, args, None)?, config.state_folder());
    disk::create_private_folder(&folder).map_err(cannot("create", &folder))?;
    backup.draft(config.cluster, replica, key.as_ref(), config.data_file(replica))?.finish()
}

/// A data file that has been written and read back, and has no name yet.
pub(super) struct Draft {
    file: disk::NewFile,
    out: PathBuf,
    summary: String,
}

impl Draft {
    pub(super) fn finish(self) -> Result<(), Failure> {
        disk::finish_format(self.file, &self.out)?;
        println!("{}: {}", self.out.display(), self.summary);
        Ok(())
    }
}

/// A backup whose checksums match.
pub(super) struct Backup {
    folder: PathBuf,
    about: About,
    superblock: Superblock,
    blocks: record_file::Reader,
    /// The location of each payload in `blocks`.
    index: BTreeMap<BlockRef, record_file::At>,
    /// Present if the backup is encrypted.
    key: Option<Prk>,
    /// Digest of its log.
    log: Digest,
}

impl Backup {
    /// `listed` is the digest that the signed list of a cluster's backup has for the checksum file.
    pub(super) fn open(folder: &Path, args: &Restore, listed: Option<Digest>) -> Result<Self, RestoreError> {
        let parts = Parts::read(folder)?;
        match listed {
            None => check_signature(folder, &parts.sums, args)?,
            Some(digest) if digest == Digest::of(parts.sums.as_bytes()) => {}
            Some(_) => return Err(invalid(folder, Invalid::NotListed)),
        }
        parts.check(folder)?;
        let path = |name: &str| folder.join(name);
        let (manifest, zone, blocks_path) = (path("backup.json"), path("superblock"), path("blocks"));
        let about = About::parse(&parts.about).map_err(|error| invalid(&manifest, error))?;
        let version = if about.sealed.is_some() { SEALED_VERSION } else { VERSION };
        if about.tigerchat_backup != version {
            return Err(invalid(&manifest, Invalid::Version(about.tigerchat_backup)));
        }
        let superblock = Superblock::open(&parts.superblock).map_err(|error| invalid(&zone, error))?;
        data_file::check_sizes(&superblock.config).map_err(|error| invalid(&zone, error))?;
        let checkpoint = &superblock.checkpoint;
        for (field, expected, found) in [
            ("cluster", about.cluster.clone(), superblock.config.cluster.to_string()),
            ("checkpoint", about.checkpoint.to_string(), checkpoint.number.to_string()),
            ("checkpoint_op", about.checkpoint_op.to_string(), checkpoint.op().to_string()),
            ("root", about.root.clone(), checkpoint.root.digest.to_string()),
        ] {
            if expected != found {
                return Err(invalid(&zone, Invalid::OtherSuperblock { field, expected, found }));
            }
        }
        let key = about.sealed.as_ref().map(|with| backup_key(with, &superblock, args)).transpose();
        let key = key.map_err(|error| invalid(&manifest, error))?;
        let blocks =
            File::open(&blocks_path).and_then(|file| record_file::Reader::open(file, key.as_ref(), "blocks"));
        let blocks = blocks.map_err(cannot("read", &blocks_path))?;
        let mut index = BTreeMap::new();
        let wrap = |error| invalid(&blocks_path, error);
        blocks.each(superblock.config.layout.grid().payload_max(), wrap, |at, payload| {
            index.insert(BlockRef { address: at.id(), digest: Digest::of(payload) }, at);
            Ok(())
        })?;
        Ok(Self { folder: folder.into(), about, superblock, blocks, index, key, log: parts.digests[3] })
    }

    /// Gives the shard the voters `members` in place of its own. Their config number exceeds any in the backup's log, so
    /// that executing that log does not bring the old members back.
    pub(super) fn set_members(&mut self, mut members: Members) {
        members.number = self.superblock.members.number + self.superblock.config.layout.wal_slots + 1;
        self.superblock.members = members;
    }

    pub(super) fn draft(
        &self,
        cluster: ClusterId,
        replica: ReplicaId,
        key: Option<&MasterKey>,
        out: PathBuf,
    ) -> Result<Draft, Failure> {
        let file = disk::begin_format(&out, self.superblock.config.layout.hot_size())?;
        let superblock = self.restore(cluster, replica, key, file.file(), &out)?;
        let rooms = check(file.file(), &out, &superblock, key)?;
        let sealed = key
            .map_or("not encrypted".into(), |key| format!("encrypted with master key {}", KeyId(&key.id())));
        let summary = format!(
            "replica {} of {} in cluster {cluster}, lineage {}, as of op {}, {rooms} rooms, {sealed}",
            replica.0,
            superblock.members.list().len(),
            superblock.lineage,
            superblock.commit
        );
        Ok(Draft { file, out, summary })
    }

    /// Checks the digest again, because the file may have changed since it was indexed.
    fn block(&self, reference: &BlockRef) -> Option<Vec<u8>> {
        let payload = self.blocks.read(*self.index.get(reference)?)?;
        (Digest::of(&payload) == reference.digest).then_some(payload)
    }

    fn payload(&self, reference: &BlockRef) -> Result<Vec<u8>, RestoreError> {
        self.block(reference).ok_or_else(|| invalid(&self.folder, Invalid::BlockMissing(reference.address)))
    }

    /// All blocks that the checkpoint references.
    fn referenced(&self) -> Result<Vec<BlockRef>, RestoreError> {
        let Some(checkpoint) = self.superblock.checkpoint.checkpoint() else { return Ok(Vec::new()) };
        let config = &self.superblock.config;
        let mut opening = Opening::new(forest_shape(&config.limits, &config.layout), checkpoint);
        while let Some(reference) = opening.wanted().first().copied() {
            opening.give(&self.payload(&reference)?).map_err(|_| self.no_checkpoint())?;
        }
        let forest = opening.done().ok_or_else(|| self.no_checkpoint())?;
        Ok(forest.references().copied().collect())
    }

    fn no_checkpoint(&self) -> RestoreError {
        invalid(&self.folder, Invalid::Checkpoint)
    }

    /// Calls `each` with the log entries in order. They come from a private copy in the folder of `out`.
    fn entries(
        &self,
        entry_max: usize,
        out: &Path,
        each: &mut dyn FnMut(&[u8]) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let path = self.folder.join("log");
        let fail = cannot("read", &path);
        let file = copy_of(&path, &self.log, out)?;
        if let Some(key) = &self.key {
            let log = record_file::Reader::open(file, Some(key), "log").map_err(fail)?;
            return log.each(entry_max, |error| invalid(&path, error), |_, entry| each(entry));
        }
        let mut left = file.metadata().map_err(fail)?.len();
        let (mut file, mut entry) = (BufReader::new(file), vec![0; entry_max]);
        while left > 0 {
            let expected = || invalid(&path, Invalid::Entry { entry_max });
            file.read_exact(&mut entry[..ENTRY_HEADER]).map_err(|_| expected())?;
            let (header, _) = EntryHeader::read_from_prefix(&entry).map_err(|_| expected())?;
            let size = header.size.get() as usize;
            let body = entry.get_mut(ENTRY_HEADER..size).ok_or_else(expected)?;
            file.read_exact(body).map_err(|_| expected())?;
            each(&entry[..size])?;
            left = left.saturating_sub(size as u64);
        }
        Ok(())
    }

    /// Writes the data file. [`check`] reads it back.
    fn restore(
        &self,
        cluster: ClusterId,
        replica: ReplicaId,
        key: Option<&MasterKey>,
        file: &File,
        out: &Path,
    ) -> Result<Superblock, RestoreError> {
        let fail = cannot("write", out);
        let refused = |error: Refused| invalid(&self.folder, error);
        let (mut reborn, renamed) =
            Reborn::begin(&self.superblock, cluster, replica, &mut |reference| self.block(reference))
                .map_err(refused)?;
        let mut sealing = None;
        if let Some(key) = key {
            let (envelope, sealer) = keys::new_sealer(key, reborn.config())?;
            sealing = Some(sealer);
            reborn = reborn.sealed(envelope, sealing.clone());
        }
        let (config, grid) = (reborn.config().clone(), reborn.config().layout.grid());
        let references = self.referenced()?;
        if let Some(highest) = references.iter().map(|reference| reference.address).max() {
            disk::platform::allocate(file, grid.offset, grid.file_size(highest)).map_err(fail)?;
        }
        let mut image = vec![0; grid.block_bytes()];
        let mut write = |reference: &BlockRef, payload: &[u8]| {
            let place = config.place(Zone::Grid).under(sealing.as_deref());
            block::seal(place, &grid, reference, payload, &mut image);
            file.write_all_at(&image, grid.offset_of(reference.address)).map_err(fail)
        };
        for reference in &references {
            write(reference, &self.payload(reference)?)?;
        }
        for (reference, payload) in &renamed {
            write(reference, payload)?;
        }
        self.entries(config.layout.entry_max(), out, &mut |entry| {
            let (offset, image) = reborn.entry(entry).map_err(refused)?;
            Ok(file.write_all_at(&image, offset).map_err(fail)?)
        })?;
        file.sync_all().map_err(fail)?;
        let superblock = reborn.finish();
        if superblock.commit != self.about.head {
            let (expected, found) = (self.about.head, superblock.commit);
            return Err(invalid(&self.folder, Invalid::Head { expected, found }));
        }
        file.write_all_at(&superblock.zone(), 0).and_then(|()| file.sync_all()).map_err(fail)?;
        Ok(superblock)
    }
}

/// Checks that the key of `--signed-by` signed the checksums.
pub(super) fn check_signature(folder: &Path, sums: &str, args: &Restore) -> Result<(), RestoreError> {
    let path = folder.join(SIGNATURE);
    let signer = match path.try_exists() {
        Ok(true) => {
            let line = signing::decode(&path, &read_small(&path)?)?;
            Some(signer_of(&line, Signed::Sums(sums)).map_err(|error| invalid(&path, error))?)
        }
        Ok(false) => None,
        Err(error) => return Err(cannot("read", &path)(error).into()),
    };
    match args.signed_by {
        Some(expected) if signer != Some(expected) => Err(invalid(
            &path,
            Invalid::OtherSigner { expected: expected.into(), found: signer.map(Box::new) },
        )),
        None if !args.unverified => Err(invalid(folder, Invalid::SignerUnnamed(signer.map(Box::new)))),
        _ => Ok(()),
    }
}

/// The small files of a backup, and the digests of all files. The bytes that were hashed are the ones that are parsed.
struct Parts {
    sums: String,
    about: Vec<u8>,
    superblock: Vec<u8>,
    digests: [Digest; PARTS.len()],
}

impl Parts {
    fn read(folder: &Path) -> Result<Self, RestoreError> {
        let read = |name: &str| read_small(&folder.join(name));
        let sums = read(SUMS)?;
        let converted = match Encoding::detect(&sums).0 {
            Encoding::Utf8 => sums.windows(2).any(|pair| pair == b"\r\n").then_some(Invalid::Crlf),
            other => Some(Invalid::Converted(other)),
        };
        if let Some(error) = converted {
            return Err(invalid(&folder.join(SUMS), error));
        }
        let sums = String::from_utf8_lossy(&sums).into_owned();
        let [about, superblock, blocks, log] = PARTS;
        let (blocks, log) = (digest_of(&folder.join(blocks))?, digest_of(&folder.join(log))?);
        let (about, superblock) = (read(about)?, read(superblock)?);
        let digests = [Digest::of(&about), Digest::of(&superblock), blocks, log];
        Ok(Self { sums, about, superblock, digests })
    }

    /// Compares every file with its checksum.
    fn check(&self, folder: &Path) -> Result<(), RestoreError> {
        let again = sums_of(&self.digests);
        for (number, (expected, found)) in (1..).zip(self.sums.lines().zip(again.lines())) {
            if expected != found {
                return Err(invalid(
                    folder,
                    Invalid::Checksum { line: number, expected: expected.into(), found: found.into() },
                ));
            }
        }
        if self.sums != again {
            return Err(invalid(&folder.join(SUMS), Invalid::ChecksumLines));
        }
        Ok(())
    }
}

/// Reads a file into memory. No such file of a backup is larger than the superblock zone.
fn read_small(path: &Path) -> Result<Vec<u8>, RestoreError> {
    let (mut bytes, limit) = (Vec::new(), SUPERBLOCK_ZONE as u64);
    let read = File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes));
    match read {
        Ok(read) if read as u64 <= limit => Ok(bytes),
        Ok(_) => Err(invalid(path, Invalid::TooLarge)),
        Err(error) => Err(invalid(path, Invalid::Unreadable(error))),
    }
}

/// Copies `path`, which must have this digest, to an anonymous file in the folder of `out`.
fn copy_of(path: &Path, digest: &Digest, out: &Path) -> Result<File, RestoreError> {
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (cannot_read, cannot_write) = (cannot("read", path), cannot("write a temporary file", folder));
    let mut from = File::open(path).map_err(cannot_read)?;
    let copy = tempfile::tempfile_in(folder).map_err(cannot_write)?;
    let (mut hash, mut buffer, mut at) = (Sha256::new(), vec![0; 1 << 20], 0);
    loop {
        let read = from.read(&mut buffer).map_err(cannot_read)?;
        if read == 0 {
            break;
        }
        hash.update(&buffer[..read]);
        copy.write_all_at(&buffer[..read], at).map_err(cannot_write)?;
        at += read as u64;
    }
    if Digest(hash.finalize()) != *digest {
        return Err(invalid(path, Invalid::Changed));
    }
    Ok(copy)
}

/// Unwraps the key of an encrypted backup.
fn backup_key(with: &SealedWith, superblock: &Superblock, args: &Restore) -> Result<Prk, Invalid> {
    let wrapped = with.key().ok_or(Invalid::KeyDigits)?;
    let mut keys = args.backup_key.iter().map(|path| MasterKey::read(path)).collect::<Result<Vec<_>, _>>()?;
    // If none fits, the first one gives the error that names the required id.
    let at = keys.iter().position(|key| key.id() == wrapped.master).unwrap_or(0);
    let key =
        if keys.is_empty() { MasterKey::find(args.key.as_deref())? } else { Some(keys.swap_remove(at)) };
    Ok(key.ok_or(KeyError::MissingForBackup(wrapped.master))?.of_backup(&superblock.config, &wrapped)?)
}

/// Reads the file back as a replica would. Returns the number of rooms.
fn check(
    file: &File,
    out: &Path,
    superblock: &Superblock,
    key: Option<&MasterKey>,
) -> Result<usize, RestoreError> {
    let name = out.display();
    // Read from the disk, not from the page cache.
    disk::platform::drop_cached_pages(file).map_err(cannot("read", out))?;
    let mut read = |offset, into: &mut [u8]| file.read_exact_at(into, offset).is_ok();
    let sealing = keys::sealer(superblock, key).map_err(|error| invalid(out, error))?;
    let verified = verify_sealed(sealing.as_deref(), &mut read).map_err(|error| invalid(out, error))?;
    let stopped = Stopped::read_sealed(sealing.clone(), &mut read).map_err(|error| invalid(out, error))?;
    let is_intact = verified.is_complete && verified.damaged.is_empty() && !stopped.is_state_lost();
    if !is_intact || stopped.head_uncertain || stopped.executed() != superblock.commit {
        return Err(invalid(out, Invalid::ReadBack { op: stopped.executed(), verified }));
    }
    let mut blocks = FileBlocks::new(&stopped.superblock.config, &mut read).under(sealing.as_deref());
    let (rooms, broken) = verify_rooms(&stopped, &mut blocks);
    if !broken.is_empty() {
        return Err(invalid(out, Invalid::Chains(broken)));
    }
    if stopped.chat().ages() {
        eprintln!(
            "{name}: warning: age-based retention is set, so the new cluster's first command removes the messages that \
             have expired since the backup (docs/operating/backup.md)"
        );
    }
    Ok(rooms)
}
