//! One shard's backup, and the data file that is restored from it.
//!
//! Invariant: the file gets its name only after it was written, read back and found intact. A backup that differs from its
//! sums in any byte is refused.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tigerchat_core::chat::forest_shape;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::fork;
use tigerchat_core::offline::{FileBlocks, ReadError, Stopped, Verified, verify_sealed};
use tigerchat_core::restore::{Reborn, Refused, replace_members};
use tigerchat_core::sha256::Sha256;
use tigerchat_core::shard::lineage::Survivor;
use tigerchat_core::shard::map::FIRST_SHARD;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::forest::Opening;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::KeyId;
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::superblock::{OpenError, Superblock};
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
use tigerchat_core::wire::entry::{Digest, ENTRY_HEADER, EntryHeader};
use tigerchat_runtime::crypto::keys::{self, BackupKey, KeyError, MasterKey};
use tigerchat_runtime::crypto::signing::{PublicKey, SignatureError, SignatureFileError};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, FileError, InFile, cannot, joined, numbered};
use tigerchat_runtime::input::text::Encoding;
use zerocopy::FromBytes as _;

use crate::backup::manifest::About;
use crate::backup::record_file::{self, RecordError};
use crate::backup::trust::Trust;
use crate::backup::{OTHER_SHARDS, PARTS, SEALED_VERSION, SUMS, VERSION, digest_of, marker, sums_of};
use crate::config::Config;
use crate::data_file::{self, UnfitSizes};
use crate::export::{RoomError, verify_rooms};

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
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
pub enum Invalid {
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
    OtherSigner { expected: String, found: Option<Box<PublicKey>> },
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
    #[error("{}", numbered(ErrorCode::BackupIncomplete, format_args!(
        "this is only shard {} of a cluster, without {others} and the directory: restore a backup that `tigerctl backup` \
         made, or put this shard back into its cluster with `tigerctl recover --from`{}",
        shard.0, if *shard == FIRST_SHARD { "; --partial restores it alone" } else { "" })))]
    OneOfMany { shard: ShardId, others: String },
    #[error("expected shard {} of cluster {}, found shard {} of cluster {}", expected.1.0, expected.0, found.1.0, found.0)]
    OtherShard { expected: (ClusterId, ShardId), found: (ClusterId, ShardId) },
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

pub fn invalid(path: &Path, source: impl Into<Invalid>) -> RestoreError {
    RestoreError::Invalid(InFile { path: path.into(), source: Box::new(source.into()) })
}

/// A data file that has been written and read back, and has no name yet.
pub struct Draft {
    file: disk::NewFile,
    out: PathBuf,
    summary: String,
    /// Whether the shard was under a directory.
    pub has_ranges: bool,
}

impl Draft {
    pub fn finish(self) -> Result<(), Failure> {
        disk::finish_format(self.file, &self.out)?;
        println!("{}: {}", self.out.display(), self.summary);
        Ok(())
    }
}

/// The last entry of a backup: its op, view, and time in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Tip {
    pub head: u64,
    pub view: u64,
    pub time: u64,
    /// What a recovery from the backup would keep.
    pub survivor: Survivor,
}

/// A backup whose checksums match.
pub struct Backup {
    pub folder: PathBuf,
    /// Digest of its checksum file.
    pub sums: Digest,
    about: About,
    superblock: Superblock,
    blocks: record_file::Reader,
    /// The location of each payload in `blocks`.
    index: BTreeMap<BlockRef, record_file::At>,
    /// Present if the backup is encrypted.
    pub key: Option<BackupKey>,
    /// Digest of its log.
    log: Digest,
}

impl Backup {
    /// `listed` is the digest that the signed list of a cluster's backup has for the checksum file.
    pub fn open(folder: &Path, trust: &Trust, listed: Option<Digest>) -> Result<Self, RestoreError> {
        let parts = Parts::read(folder)?;
        let sums = Digest::of(parts.sums.as_bytes());
        match listed {
            None => trust.check_signature(folder, &parts.sums)?,
            Some(digest) if digest == sums => {}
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
        let key = about.sealed.as_ref().map(|with| trust.key(with, &superblock.config)).transpose();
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
        Ok(Self { folder: folder.into(), sums, about, superblock, blocks, index, key, log: parts.digests[3] })
    }

    pub fn superblock(&self) -> &Superblock {
        &self.superblock
    }

    pub fn require(&self, cluster: ClusterId, shard: ShardId) -> Result<(), RestoreError> {
        let (expected, found) =
            ((cluster, shard), (self.superblock.config.cluster, self.superblock.config.shard));
        if expected == found {
            Ok(())
        } else {
            Err(invalid(&self.folder, Invalid::OtherShard { expected, found }))
        }
    }

    /// Checks that it has every block of its checkpoint, and an unbroken log from there to its head. It writes nothing.
    pub fn verify(&self) -> Result<Tip, RestoreError> {
        if let Some(block) = self.referenced()?.iter().find(|block| !self.index.contains_key(block)) {
            return Err(invalid(&self.folder, Invalid::BlockMissing(block.address)));
        }
        let (path, refused) = (self.folder.join("log"), |error: Refused| invalid(&self.folder, error));
        let mut log = Reborn::unchanged(&self.superblock).map_err(refused)?;
        let file = File::open(&path).map_err(cannot("read", &path))?;
        self.entries(file, &mut |entry| log.entry(entry).map(drop).map_err(refused))?;
        let survivor = fork::assess_backup(&self.superblock, &self.end_log(log)?);
        Ok(Tip { head: survivor.head, view: survivor.view, time: survivor.time, survivor })
    }

    /// Lets the backup stand in for a shard that was split off from its own later.
    pub fn set_shard(&mut self, shard: ShardId) {
        self.superblock.config.shard = shard;
    }

    fn end_log(&self, log: Reborn) -> Result<Superblock, RestoreError> {
        let superblock = log.finish();
        let (expected, found) = (self.about.head, superblock.commit);
        if expected == found {
            Ok(superblock)
        } else {
            Err(invalid(&self.folder, Invalid::Head { expected, found }))
        }
    }

    /// Writes a data file of the backup's own cluster and replica, as the source of a fork. Returns its last op.
    pub(crate) fn unpack(&self, key: Option<&MasterKey>, out: PathBuf) -> Result<u64, Failure> {
        let Draft { file, out, .. } = self.draft(None, key, out)?;
        disk::finish_format(file, &out)?;
        Ok(self.about.head)
    }

    /// Restores the replica of a node of a cluster without a directory.
    pub fn restore_sole_shard(&self, config: &Config, partial: bool) -> Result<(), Failure> {
        let (shard, folder) = (self.superblock.config.shard, config.state_folder());
        let require_complete = |has_ranges| match self.other_shards(has_ranges) {
            Some(others) if !partial || shard != FIRST_SHARD => {
                Err(invalid(&self.folder, Invalid::OneOfMany { shard, others }))
            }
            _ => Ok(()),
        };
        require_complete(false)?;
        let (replica, key) =
            (config.node.replica.expect("the caller has checked it"), config.master_key_for(None)?);
        disk::create_private_folder(&folder).map_err(cannot("create", &folder))?;
        let draft = self.draft(Some((config.cluster, replica)), key.as_ref(), config.data_file(replica))?;
        require_complete(draft.has_ranges)?;

        marker::write_for(config)?;
        draft.finish()?;
        config.record_restored();
        Ok(())
    }

    /// The other shards of the backup's cluster in words, if it had any.
    pub fn other_shards(&self, has_ranges: bool) -> Option<String> {
        let Ok(noted) = read_small(&self.folder.join(OTHER_SHARDS)) else {
            return (has_ranges || self.superblock.config.shard != FIRST_SHARD)
                .then(|| "its other shards".into());
        };
        let numbers: Vec<u32> = String::from_utf8_lossy(&noted).lines().flat_map(str::parse).collect();
        (!numbers.is_empty()).then(|| format!("shard {}", joined(&numbers, ", shard ")))
    }

    /// Gives the shard the voters `members` in place of its own.
    pub fn set_members(&mut self, members: Members) {
        replace_members(&mut self.superblock, members);
    }

    /// Without an `identity`, the file keeps the backup's.
    pub fn draft(
        &self,
        identity: Option<(ClusterId, ReplicaId)>,
        key: Option<&MasterKey>,
        out: PathBuf,
    ) -> Result<Draft, Failure> {
        let file = disk::begin_format(&out, self.superblock.config.layout.hot_size())?;
        let superblock = self.restore(identity, key, file.file(), &out)?;
        let (cluster, replica) = (superblock.config.cluster, superblock.config.replica);
        let (rooms, has_ranges) = check(file.file(), &out, &superblock, key)?;
        let sealed = key
            .map_or("not encrypted".into(), |key| format!("encrypted with master key {}", KeyId(&key.id())));
        let summary = format!(
            "replica {} of {} in cluster {cluster}, lineage {}, as of op {}, {rooms} rooms, {sealed}",
            replica.0,
            superblock.members.list().len(),
            superblock.lineage,
            superblock.commit
        );
        Ok(Draft { file, out, summary, has_ranges })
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

    /// Calls `each` with the entries of `file`, which is the log or a copy of it.
    fn entries(
        &self,
        file: File,
        each: &mut dyn FnMut(&[u8]) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let path = self.folder.join("log");
        let fail = cannot("read", &path);
        let entry_max = self.superblock.config.layout.entry_max();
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
        identity: Option<(ClusterId, ReplicaId)>,
        key: Option<&MasterKey>,
        file: &File,
        out: &Path,
    ) -> Result<Superblock, RestoreError> {
        let fail = cannot("write", out);
        let refused = |error: Refused| invalid(&self.folder, error);
        let begun = match identity {
            Some((cluster, replica)) => {
                Reborn::begin(&self.superblock, cluster, replica, &mut |reference| self.block(reference))
            }
            None => Reborn::unchanged(&self.superblock).map(|reborn| (reborn, Vec::new())),
        };
        let (mut reborn, renamed) = begun.map_err(refused)?;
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
        self.entries(copy_of(&self.folder.join("log"), &self.log, out)?, &mut |entry| {
            let (offset, image) = reborn.entry(entry).map_err(refused)?;
            Ok(file.write_all_at(&image, offset).map_err(fail)?)
        })?;
        file.sync_all().map_err(fail)?;
        let superblock = self.end_log(reborn)?;
        file.write_all_at(&superblock.zone(), 0).and_then(|()| file.sync_all()).map_err(fail)?;
        Ok(superblock)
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
pub(crate) fn read_small(path: &Path) -> Result<Vec<u8>, RestoreError> {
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
    let folder = disk::folder_of(out);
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

/// Reads the file back as a replica would. Returns the number of rooms, and whether the shard has bucket ranges.
fn check(
    file: &File,
    out: &Path,
    superblock: &Superblock,
    key: Option<&MasterKey>,
) -> Result<(usize, bool), RestoreError> {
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
    if stopped.chat().has_attachments(&mut blocks) {
        eprintln!(
            "{name}: the backup has no files of attachments. `tigerctl attachments check` counts those that the store lacks, and a \
             new cluster removes none before `tigerctl attachments take-over`"
        );
    }
    if stopped.chat().ages() {
        eprintln!(
            "{name}: warning: age-based retention is set, so the new cluster removes the messages that have expired since \
             the backup as soon as it starts. To keep a room's history, run `tigerchat export` on this file before \
             the first start (docs/operating/backup.md)"
        );
    }
    Ok((rooms, stopped.chat().has_ranges()))
}
