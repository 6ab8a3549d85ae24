//! The superblock: the durable state that a replica needs before it sends any message. It has four
//! copies, updated in two pairs.
//!
//! Invariant: an update writes one pair of copies (0 and 1, or 2 and 3), flushes, and then writes
//! the other. Whatever a crash tears, one pair holds an intact old or new version.
//!
//! Opening takes the highest sequence that has an intact pair or, if there is no such pair, the
//! highest intact copy. The next update starts with the pair that lacks that version
//! ([`Superblock::weaker_pair`]). A starting replica does one update before it sends anything, so
//! that no copy of a version that was never durable can reappear later.
//!
//! ```text
//! copies 0 1 | 2 3      version 5 everywhere
//!        6 6 | x x      version 6, crash while its second pair was written; opened as 6
//!        x x | x x      version 7 must not start with 0 and 1: a second crash would leave nothing
//!        5 6 | 5 6      the disk lost one write per pair; two equal copies do not make 5 the newest
//!        5 x | 5 6      then a crash while version 7 was written; opened as 6
//! ```

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use zerocopy::{FromBytes, IntoBytes};

use super::forest::Checkpoint;
use super::grid::block::{BLOCK_REF, BlockRef};
use super::home::Home;
use super::layout::{Layout, PAYLOAD, SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_COPY_SECTORS, SUPERBLOCK_ZONE};
use super::sealing::{Envelope, WrongKey};
use super::sector::{self, Found, Place, Stamp, Zone};
use crate::errors::ErrorCode;
use crate::shard::SUFFIX_MAX;
use crate::shard::limits::Limits;
use crate::shard::lineage::HistoryId;
use crate::shard::membership::{DiskId, Members};
use crate::shard::release::WrongRelease;
use crate::types::{ClusterId, FIRST_RELEASE, ReplicaId, ShardId};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::{Digest, ENTRY_HEADER, ENTRY_VERSION, EntryHeader};

const MAGIC: &[u8; 16] = b"TigerChat\0shard\0";
/// The format version of unencrypted data files.
pub const FORMAT_VERSION: u32 = 2;
/// The format version of encrypted data files.
pub const SEALED_FORMAT_VERSION: u32 = 3;
/// The format version of encrypted data files that have two file keys during a rotation.
pub const ROTATING_FORMAT_VERSION: u32 = 4;
const FORMAT_UNFIT: u32 = ErrorCode::FormatUnfit as u32;
const COPY: usize = SUPERBLOCK_COPY_SECTORS * SECTOR;
const COPY_PAYLOAD: usize = SUPERBLOCK_COPY_SECTORS * PAYLOAD;

/// The identity and sizes of a replica, fixed at `format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardConfig {
    pub cluster: ClusterId,
    pub shard: ShardId,
    pub replica: ReplicaId,
    /// Maximum number of uncommitted entries in flight; at most [`crate::shard::PIPELINE_MAX`].
    pub pipeline: u8,
    /// Maximum number of sessions, one per edge.
    pub sessions: u16,
    /// Maximum number of requests in flight per session.
    pub window: u8,
    pub layout: Layout,
    /// Limits of the chat state machine: equal on all replicas of the shard.
    pub limits: Limits,
}

/// The superblock's reference to a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointRef {
    /// The header of the checkpoint's last entry. It is duplicated here so that a replica with a
    /// corrupt checkpoint still knows where its log continues.
    pub header: EntryHeader,
    /// The checkpoint's number. Zero is the empty state at op 0, which has no blocks.
    pub number: u64,
    /// The root block, from which all others are reachable.
    pub root: BlockRef,
}

/// Bytes of an encoded [`CheckpointRef`].
pub const CHECKPOINT_REF: usize = ENTRY_HEADER + 8 + BLOCK_REF;

impl CheckpointRef {
    /// The last op that the checkpoint includes.
    #[must_use]
    pub fn op(&self) -> u64 {
        self.header.op.get()
    }

    /// The checkpoint from which to open a forest, or `None` for the empty state.
    #[must_use]
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        (self.number > 0).then(|| Checkpoint { number: self.number, op: self.op(), root: self.root })
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.header.as_bytes());
        out.extend_from_slice(&self.number.to_le_bytes());
        self.root.encode(out);
    }

    /// Decodes a reference. Its root and op must be possible for this layout.
    pub fn decode(reader: &mut Reader<'_>, layout: &Layout) -> Result<Self, Malformed> {
        let header = EntryHeader::read_from_bytes(reader.take(ENTRY_HEADER)?).map_err(|_| Malformed)?;
        let number = reader.u64()?;
        let root = BlockRef { address: reader.u64()?, digest: Digest(reader.array()?) };
        let holds = if number == 0 { root == NO_BLOCK } else { layout.grid().holds(root.address) };
        let most = number.checked_mul(layout.interval()).ok_or(Malformed)?;
        let fits = (number..=most).contains(&header.op.get());
        if holds && fits { Ok(Self { header, number, root }) } else { Err(Malformed) }
    }
}

/// The root of the state at op 0.
const NO_BLOCK: BlockRef = BlockRef { address: 0, digest: Digest::ZERO };

/// A replica's progress through the bootstrap of a new shard (`vsr/lifecycle/bootstrap.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Birth {
    /// Freshly formatted. The replica must first learn that no peer relied on an earlier disk with
    /// its id (H23).
    Formatted = 1,
    /// All voters have responded, and none had any history.
    Ready = 2,
    /// Bootstrap is complete, permanently. Encoded as zero, so files that predate bootstrap read as
    /// complete.
    Born = 0,
}

impl Birth {
    /// Decodes a stage. `None` if the code is unknown.
    #[must_use]
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::Formatted, Self::Ready, Self::Born].into_iter().find(|stage| *stage as u8 == code)
    }
}

/// The decoded contents of a superblock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    pub config: ShardConfig,
    /// The keys of an encrypted file. The superblock itself is never encrypted.
    pub envelope: Option<Envelope>,
    pub sequence: u64,
    /// The digest of the previous superblock.
    pub parent: Digest,
    pub incarnation: u64,
    /// The newest view that this replica takes part in.
    pub view: u64,
    /// The last view in which this replica's status was normal. Its log is that view's log.
    pub log_view: u64,
    /// The newest configuration that this replica knows, and the one it acts on.
    pub members: Members,
    /// Incremented by each restore from a backup, and by a fork of this file.
    pub lineage: u32,
    /// A lower bound of the commit number.
    pub commit: u64,
    /// The op up to which this replica's log was durable. A missing entry up to here was lost by
    /// the disk (H32).
    pub witness: u64,
    pub checkpoint: CheckpointRef,
    /// A state transfer is overwriting the checkpoint's blocks, so the checkpoint is unusable.
    pub transferring: bool,
    /// The bootstrap stage.
    pub birth: Birth,
    /// The newest log headers at the time this replica entered `log_view`, in descending op order.
    /// The first is that log's head.
    pub suffix: Vec<EntryHeader>,
    /// The file's identity when a replica last started on it. `None` before the first start.
    pub home: Option<Home>,
    /// The disk id of a file that was formatted to join a shard, from its first start on.
    pub disk: Option<DiskId>,
}

/// Why a data file cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The file is shorter than the superblock zone.
    TooShort,
    /// No superblock copy starts with the magic bytes.
    NotTigerChat,
    /// The magic bytes are present, but no copy is intact.
    Damaged,
    /// The format version is unsupported. `release` is the release that the file requires, which
    /// has the same offset in all versions.
    Version { found: u32, release: u32 },
    /// The file requires a release that this binary does not support.
    Release(WrongRelease),
    /// The key is missing or wrong.
    Key(WrongKey),
    /// The file's identity differs from the recorded one, so it is a copy.
    Copied,
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooShort => {
                write!(f, "expected a data file of at least {SUPERBLOCK_ZONE} bytes, found a shorter one")
            }
            Self::NotTigerChat => write!(f, "expected a TigerChat data file, found something else"),
            Self::Damaged => write!(f, "all {SUPERBLOCK_COPIES} copies of the superblock are damaged"),
            Self::Release(wrong) => wrong.fmt(f),
            Self::Key(wrong) => wrong.fmt(f),
            Self::Copied => ErrorCode::FileCopied.fmt(f),
            Self::Version { found, .. } if *found < FORMAT_VERSION => {
                write!(
                    f,
                    "{FORMAT_UNFIT}: expected a data file of format version {FORMAT_VERSION} to {ROTATING_FORMAT_VERSION}, found \
                     {found}: the file predates release {FIRST_RELEASE}, and no release reads it"
                )
            }
            Self::Version { found, release } => {
                write!(
                    f,
                    "{FORMAT_UNFIT}: expected a data file of format version {FORMAT_VERSION} to {ROTATING_FORMAT_VERSION}, found \
                     {found}: this binary is too old for the file; start one that runs release {release}"
                )
            }
        }
    }
}

impl core::error::Error for OpenError {}

impl ShardConfig {
    fn encode(&self, out: &mut Vec<u8>) {
        let layout = &self.layout;
        let fields = [
            layout.wal_slots,
            layout.slot_sectors,
            layout.block_sectors,
            layout.blocks_max,
            layout.grid_step,
        ];
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        out.extend_from_slice(&self.shard.0.to_le_bytes());
        out.extend_from_slice(&self.replica.0.to_le_bytes());
        out.extend_from_slice(&[self.pipeline, self.window]);
        out.extend_from_slice(&self.sessions.to_le_bytes());
        fields.iter().for_each(|field| out.extend_from_slice(&field.to_le_bytes()));
        out.extend_from_slice(&self.limits.encode());
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (cluster, shard) = (ClusterId(reader.u128()?), ShardId(reader.u32()?));
        let replica = ReplicaId(reader.u16()?);
        let (pipeline, window, sessions) = (reader.u8()?, reader.u8()?, reader.u16()?);
        let layout = Layout {
            wal_slots: reader.u32()?,
            slot_sectors: reader.u32()?,
            block_sectors: reader.u32()?,
            blocks_max: reader.u32()?,
            grid_step: reader.u32()?,
        };
        if !layout.is_sane() {
            return Err(Malformed);
        }
        let limits = Limits::decode(&reader.array()?, layout.wal_slots)?;
        Ok(Self { cluster, shard, replica, pipeline, sessions, window, layout, limits })
    }

    /// A nonzero fingerprint of the sizes that all replicas of a shard must share. A replica with
    /// other sizes would execute the log differently or write different checkpoints.
    #[must_use]
    pub fn sizes(&self) -> u16 {
        let layout = Layout { grid_step: 0, ..self.layout };
        let mut bytes = Vec::new();
        Self { replica: ReplicaId(0), pipeline: 0, layout, ..self.clone() }.encode(&mut bytes);
        let Digest([first, second, ..]) = Digest::of(&bytes);
        u16::from_le_bytes([first, second]).max(1)
    }

    /// The header of op 0, from which every shard's log begins. The same on all replicas.
    #[must_use]
    pub fn root(&self) -> EntryHeader {
        let mut root = EntryHeader::read_from_bytes(&[0; ENTRY_HEADER]).expect("any 128 bytes are a header");
        root.cluster = self.cluster.0.into();
        root.shard = self.shard.0.into();
        root.body = Digest::of(&[]);
        root.release = FIRST_RELEASE.into();
        root.size = u32::try_from(ENTRY_HEADER).expect("128").into();
        root.version = ENTRY_VERSION;
        root
    }

    /// The sector context of a zone, without encryption. [`Place::under`] adds a key.
    #[must_use]
    pub fn place(&self, zone: Zone) -> Place<'static> {
        Place { cluster: self.cluster, shard: self.shard, zone, sealing: None }
    }
}

impl Superblock {
    /// The superblock of a new data file. A voter in a shard with other voters must bootstrap
    /// first. A sole voter or a joining replica need not.
    #[must_use]
    pub fn format(config: ShardConfig, members: Members) -> Self {
        let waits = members.is_voter(config.replica) && members.voters().count() > 1;
        let birth = if waits { Birth::Formatted } else { Birth::Born };
        Self { birth, ..Self::born(config, members) }
    }

    /// Like [`Self::format`], but with bootstrap already complete. For tests.
    #[must_use]
    pub fn born(config: ShardConfig, members: Members) -> Self {
        let root = config.root();
        let checkpoint = CheckpointRef { header: root, number: 0, root: NO_BLOCK };
        let (view, log_view, incarnation, sequence) = (0, 0, 0, 1);
        let suffix = vec![root];
        Self {
            config,
            envelope: None,
            sequence,
            parent: Digest::ZERO,
            incarnation,
            view,
            log_view,
            members,
            lineage: 0,
            commit: 0,
            witness: 0,
            checkpoint,
            transferring: false,
            birth: Birth::Born,
            suffix,
            home: None,
            disk: None,
        }
    }

    /// A fingerprint of the initial state that all voters of a new shard must share: the same
    /// configuration, or the same backup.
    #[must_use]
    pub fn beginning(&self) -> u64 {
        let mut bytes = Vec::new();
        // Executing a restored log may change its members.
        if self.lineage == 0 {
            self.members.encode(&mut bytes);
        }
        self.checkpoint.encode(&mut bytes);
        self.suffix.iter().for_each(|header| bytes.extend_from_slice(header.as_bytes()));
        let Digest(digest) = Digest::of(&bytes);
        u64::from_le_bytes(digest[..8].try_into().expect("8 bytes"))
    }

    /// Whether the configuration ties this replica's vote to a different disk (H23). A restored
    /// file has no disk id: it bootstraps with the others and replaces whichever disk the backup
    /// names.
    #[must_use]
    pub fn has_vote_of_another_disk(&self) -> bool {
        let promoted = self.members.get(self.config.replica).and_then(|member| member.disk);
        promoted.zip(self.disk).is_some_and(|(promoted, own)| promoted != own)
    }

    /// The superblock zone with four equal copies, which `format` writes at offset 0.
    #[must_use]
    pub fn zone(&self) -> Vec<u8> {
        let mut zone = vec![0; SUPERBLOCK_ZONE];
        for (copy, image) in zone.as_chunks_mut::<COPY>().0.iter_mut().enumerate() {
            self.write_copy(copy, image);
        }
        zone
    }

    /// Bytes of one copy, at [`Self::copy_offset`].
    pub const COPY: usize = COPY;

    #[must_use]
    pub fn copy_offset(copy: usize) -> u64 {
        (copy * COPY) as u64
    }

    /// Encodes one copy as sectors into `image`, which has [`Self::COPY`] bytes.
    pub fn write_copy(&self, copy: usize, image: &mut [u8]) {
        self.write_copy_of(&self.payload(), copy, image);
    }

    /// The encoded superblock, which is the same in all copies.
    #[must_use]
    pub fn payload(&self) -> Vec<u8> {
        let payload = self.encode();
        debug_assert_eq!(Self::decode(&payload).as_ref(), Ok(self), "the superblock round-trips");
        payload
    }

    /// Like [`Self::write_copy`], with a precomputed [`Self::payload`].
    pub fn write_copy_of(&self, payload: &[u8], copy: usize, image: &mut [u8]) {
        let place = self.config.place(Zone::Superblock);
        let stamp = Stamp { op: self.sequence, view: copy as u64, witness: 0, index: 0 };
        sector::seal(place, Self::copy_offset(copy), stamp, payload, image);
    }

    /// The release that a binary must support to open this file: that of the newest entry header
    /// stored here.
    #[must_use]
    pub fn release(&self) -> u32 {
        self.suffix
            .iter()
            .map(|header| header.release.get())
            .fold(self.checkpoint.header.release.get(), u32::max)
    }

    /// The file's format version.
    #[must_use]
    pub fn version(&self) -> u32 {
        match &self.envelope {
            None => FORMAT_VERSION,
            Some(envelope) if envelope.before.is_none() => SEALED_FORMAT_VERSION,
            Some(_) => ROTATING_FORMAT_VERSION,
        }
    }

    /// The superblock's digest, which the next one stores as its parent.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest::of(&self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        assert!((1..=SUFFIX_MAX).contains(&self.suffix.len()), "a suffix has 1 to {SUFFIX_MAX} headers");
        let mut out = Vec::with_capacity(COPY_PAYLOAD);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.version().to_le_bytes());
        out.extend_from_slice(&self.release().to_le_bytes());
        self.config.encode(&mut out);
        if let Some(envelope) = &self.envelope {
            envelope.encode(&mut out);
        }
        let fields = [self.sequence, self.incarnation, self.view, self.log_view, self.commit, self.witness];
        for field in fields {
            out.extend_from_slice(&field.to_le_bytes());
        }
        out.extend_from_slice(&self.lineage.to_le_bytes());
        out.extend_from_slice(&self.parent.0);
        self.checkpoint.encode(&mut out);
        out.extend_from_slice(&[
            u8::from(self.transferring),
            self.birth as u8,
            self.members.is_mirror.into(),
            0,
        ]);
        self.members.encode(&mut out);
        let headers = u32::try_from(self.suffix.len()).expect("bounded above");
        out.extend_from_slice(&headers.to_le_bytes());
        self.suffix.iter().for_each(|header| out.extend_from_slice(header.as_bytes()));
        // Absent trailing fields are omitted. One that is present needs placeholders before it.
        let history = self.members.history;
        let disk = self.disk.map(DiskId::get).or(history.and(Some(0)));
        Home::encode(self.home.or(disk.and(Some(Home::UNKNOWN))).as_ref(), &mut out);
        out.extend(disk.iter().flat_map(|disk| disk.to_le_bytes()));
        out.extend(history.iter().flat_map(|id| id.bits().to_le_bytes()));
        assert!(out.len() <= COPY_PAYLOAD, "a superblock fits its copy");
        out
    }

    fn decode(payload: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(payload);
        if reader.array::<16>()? != *MAGIC {
            return Err(Malformed);
        }
        let (is_sealed, is_rotating) = match reader.u32()? {
            FORMAT_VERSION => (false, false),
            SEALED_FORMAT_VERSION => (true, false),
            ROTATING_FORMAT_VERSION => (true, true),
            _ => return Err(Malformed),
        };
        let release = reader.u32()?;
        let config = ShardConfig::decode(&mut reader)?;
        let envelope = if is_sealed { Some(Envelope::decode(&mut reader, is_rotating)?) } else { None };
        let (sequence, incarnation, view) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let (log_view, commit, witness) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let (lineage, parent) = (reader.u32()?, Digest(reader.array()?));
        let checkpoint = CheckpointRef::decode(&mut reader, &config.layout)?;
        let [transferring, birth, mirror @ (0 | 1), 0] = reader.array()? else { return Err(Malformed) };
        let birth = Birth::from_code(birth).ok_or(Malformed)?;
        let mut members = Members::decode(&mut reader)?;
        members.is_mirror = mirror == 1;
        let headers = reader.u32()? as usize;
        if !(1..=SUFFIX_MAX).contains(&headers)
            || transferring > 1
            || (members.is_mirror && !members.is_unknown())
            || log_view > view
        {
            return Err(Malformed);
        }
        let suffix = (0..headers)
            .map(|_| {
                Ok(EntryHeader::read_from_bytes(reader.take(ENTRY_HEADER)?).expect("128 bytes are a header"))
            })
            .collect::<Result<_, Malformed>>()?;
        let home = Home::decode(&mut reader)?;
        let disk = if reader.is_empty() { None } else { DiskId::new(reader.u64()?) };
        members.history = if reader.is_empty() { None } else { HistoryId::from_bits(reader.u32()?) };
        let superblock = Self {
            config,
            envelope,
            sequence,
            parent,
            incarnation,
            view,
            log_view,
            members,
            lineage,
            commit,
            witness,
            checkpoint,
            transferring: transferring == 1,
            birth,
            suffix,
            home,
            disk,
        };
        if superblock.release() == release { Ok(superblock) } else { Err(Malformed) }
    }

    /// The copies in `zone` that have a corrupt sector. A copy torn by a crash does not count,
    /// because each of its sectors is a valid part of an older or newer superblock.
    #[must_use]
    pub fn rotten_copies(&self, zone: &[u8]) -> Vec<usize> {
        let (place, mut payload) = (self.config.place(Zone::Superblock), Vec::new());
        let sectors = zone.chunks(SECTOR).enumerate();
        let corrupt = sectors.filter(|(index, sector)| {
            payload.clear();
            sector::open(place, (index * SECTOR) as u64, sector, &mut payload) == Found::Corrupt
        });
        let mut copies: Vec<usize> = corrupt.map(|(index, _)| index / SUPERBLOCK_COPY_SECTORS).collect();
        copies.dedup();
        copies
    }

    /// Decodes and verifies one copy. Cluster and shard are taken from its contents and then
    /// confirmed by the tags.
    pub fn read_copy(copy: usize, image: &[u8]) -> Result<Self, OpenError> {
        if image.len() != COPY || image[..MAGIC.len()] != *MAGIC {
            return Err(OpenError::NotTigerChat);
        }
        let number = |at: usize| u32::from_le_bytes(image[at..at + 4].try_into().expect("4 bytes"));
        let (found, release) = (number(16), number(20));
        if !(FORMAT_VERSION..=ROTATING_FORMAT_VERSION).contains(&found) {
            return Err(OpenError::Version { found, release });
        }
        let mut payload = sector::payloads(image).collect::<Vec<_>>().concat();
        let superblock = Self::decode(&payload).map_err(|_| OpenError::Damaged)?;
        let place = superblock.config.place(Zone::Superblock);
        for (index, bytes) in image.as_chunks::<SECTOR>().0.iter().enumerate() {
            let offset = Self::copy_offset(copy) + (index * SECTOR) as u64;
            payload.clear();
            match sector::open(place, offset, bytes, &mut payload) {
                Found::Valid(stamp)
                    if (stamp.op, stamp.view, stamp.index as usize)
                        == (superblock.sequence, copy as u64, index) => {}
                _ => return Err(OpenError::Damaged),
            }
        }
        Ok(superblock)
    }

    /// Decodes each copy in a zone separately, as `inspect` shows them.
    #[must_use]
    pub fn read_copies(zone: &[u8]) -> Vec<Result<Self, OpenError>> {
        zone.chunks(COPY)
            .take(SUPERBLOCK_COPIES)
            .enumerate()
            .map(|(copy, image)| Self::read_copy(copy, image))
            .collect()
    }

    /// Selects the current superblock from a zone, by the rule in the module documentation. Fails
    /// if no copy is readable.
    pub fn open(zone: &[u8]) -> Result<Self, OpenError> {
        if zone.len() < SUPERBLOCK_ZONE {
            return Err(OpenError::TooShort);
        }
        let copies = Self::read_copies(zone);
        let intact = |copy: &'_ Result<Self, OpenError>| copy.as_ref().ok().map(|copy| copy.sequence);
        let pairs = copies.as_chunks::<2>().0.iter().filter(|pair| pair[0] == pair[1]).map(|pair| &pair[0]);
        let newest = pairs.filter(|copy| copy.is_ok()).max_by_key(|copy| intact(copy));
        // An interrupted update may have left one copy with the same sequence as the next update.
        // Prefer the version with more copies, then the later incarnation.
        let rank = |copy: &&Result<Self, OpenError>| {
            let incarnation = copy.as_ref().ok().map(|copy| copy.incarnation);
            (intact(copy), copies.iter().filter(|other| other == copy).count(), incarnation)
        };
        match newest.or_else(|| copies.iter().max_by_key(rank)) {
            Some(Ok(newest)) => Ok(newest.clone()),
            _ => Err(worst(&copies)),
        }
    }

    /// The first copy (0 or 2) of the pair with fewer copies of this superblock. The next update
    /// starts there.
    #[must_use]
    pub fn weaker_pair(&self, zone: &[u8]) -> usize {
        let copies = Self::read_copies(zone);
        let intact =
            |pair: usize| copies.iter().skip(pair).take(2).filter(|copy| copy.as_ref() == Ok(self)).count();
        if intact(2) < intact(0) { 2 } else { 0 }
    }

    /// The head op at the time this replica entered `log_view`.
    #[must_use]
    pub fn suffix_head(&self) -> u64 {
        self.suffix[0].op.get()
    }
}

/// The most informative of the errors, when no copy is readable.
fn worst(copies: &[Result<Superblock, OpenError>]) -> OpenError {
    let reasons = || copies.iter().filter_map(|copy| copy.as_ref().err());
    let version = reasons().find(|reason| matches!(reason, OpenError::Version { .. }));
    let damaged = reasons().find(|reason| matches!(reason, OpenError::Damaged));
    *version.or(damaged).unwrap_or(&OpenError::NotTigerChat)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::sealing::{NodeKeyBefore, WRAPPED};

    fn superblock(sequence: u64) -> Superblock {
        let layout =
            Layout { wal_slots: 32, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 };
        let config = ShardConfig {
            cluster: ClusterId(0xC1),
            shard: ShardId(2),
            replica: ReplicaId(1),
            pipeline: 8,
            sessions: 4,
            window: 4,
            layout,
            limits: Limits::tiny(),
        };
        let mut superblock = Superblock::format(config, Members::first(3, 2).unwrap());
        superblock.sequence = sequence;
        superblock
    }

    #[test]
    fn the_smallest_fingerprint_of_sizes_is_one() {
        let config = superblock(1).config;
        let fingerprint = |cluster| ShardConfig { cluster: ClusterId(cluster), ..config.clone() }.sizes();

        // Enough for each value of 16 bits to be likely.
        assert_eq!((0..200_000).map(fingerprint).min(), Some(1));
    }

    /// Writes one pair of an update. `survivors` is a bitmask of the four sectors that reach the
    /// disk.
    fn write_pair(zone: &mut [u8], new: &[u8], pair: usize, survivors: u32) {
        for sector in 0..2 * SUPERBLOCK_COPY_SECTORS {
            let at = pair * COPY + sector * SECTOR;
            if survivors >> sector & 1 == 1 {
                zone[at..at + SECTOR].copy_from_slice(&new[at..at + SECTOR]);
            }
        }
    }

    /// Tries every way to tear consecutive updates, each in its first or its second pair.
    #[test]
    fn repeated_torn_writes_leave_the_old_or_the_new_superblock() {
        fn tear_again(zone: &[u8], sequence: u64, depth: u32) {
            let opened = Superblock::open(zone).unwrap();
            assert!(opened.sequence == sequence || opened.sequence + 1 == sequence);
            if depth == 0 {
                return;
            }
            let new = superblock(opened.sequence + 1).zone();
            let first = opened.weaker_pair(zone);
            for survivors in 0..16 {
                let mut torn = zone.to_vec();
                write_pair(&mut torn, &new, first, survivors);
                tear_again(&torn, opened.sequence + 1, depth - 1);
                write_pair(&mut torn, &new, first, 15);
                write_pair(&mut torn, &new, 2 - first, survivors);
                tear_again(&torn, opened.sequence + 1, depth - 1);
            }
        }
        tear_again(&superblock(5).zone(), 5, 2);
    }

    #[test]
    fn h32_the_superblock_survives_two_or_three_damaged_copies() {
        let zone = superblock(5).zone();
        for damaged in 0..16_u32 {
            let mut bytes = zone.clone();
            for copy in (0..4).filter(|copy| damaged >> copy & 1 == 1) {
                bytes[copy * COPY + 700] ^= 1;
            }
            let opened = Superblock::open(&bytes);
            assert_eq!(opened.is_ok(), damaged != 15, "{damaged:b}");
        }
    }

    /// The disk loses the write of one copy in each pair, and then the next update is torn.
    #[test]
    fn h32_lost_writes_do_not_bring_back_an_older_superblock() {
        let (older, newer) = (superblock(5).zone(), superblock(6).zone());
        for lost in [[0, 2], [0, 3], [1, 2], [1, 3]] {
            let mut zone = newer.clone();
            for copy in lost {
                zone[copy * COPY..(copy + 1) * COPY].copy_from_slice(&older[copy * COPY..(copy + 1) * COPY]);
            }
            assert_eq!(Superblock::open(&zone), Ok(superblock(6)), "lost: {lost:?}");
            for (pair, survivors) in [0, 2].into_iter().flat_map(|pair| (0..16).map(move |some| (pair, some)))
            {
                let mut torn = zone.clone();
                write_pair(&mut torn, &superblock(7).zone(), pair, survivors);
                let opened = Superblock::open(&torn).unwrap();
                assert!(opened.sequence >= 6, "lost: {lost:?}, then of pair {pair} survived {survivors:b}");
            }
        }
    }

    /// An encrypted file's identity and envelope are readable without a key, and its version shows
    /// that it is encrypted.
    #[test]
    fn h42_the_superblock_of_an_encrypted_file_is_read_without_a_key() {
        let mut envelope = Envelope { master: [1; 8], check: [2; 8], wrapped: [3; WRAPPED], before: None };
        let sealed = Superblock { envelope: Some(envelope), ..superblock(5) };
        envelope.before = Some(NodeKeyBefore { check: [4; 8], wrapped: [5; WRAPPED] });
        let rotating = Superblock { envelope: Some(envelope), ..superblock(5) };
        assert_eq!(Superblock::open(&rotating.zone()).as_ref(), Ok(&rotating));
        assert_eq!(rotating.zone()[16], 4);
        let (zone, plain) = (sealed.zone(), superblock(5).zone());
        assert_eq!(Superblock::open(&zone).as_ref(), Ok(&sealed));
        assert_eq!((zone[16], plain[16]), (3, 2));
        assert_ne!(sealed.digest(), superblock(5).digest());
        // A superblock whose version was changed to "unencrypted" is damaged.
        let mut claims = zone;
        claims.as_chunks_mut::<COPY>().0.iter_mut().for_each(|copy| copy[16] = 2);
        assert_eq!(Superblock::open(&claims), Err(OpenError::Damaged));
    }

    #[test]
    fn foreign_files_and_versions_get_distinct_errors() {
        assert_eq!(Superblock::open(&[]), Err(OpenError::TooShort));
        assert_eq!(Superblock::open(&[0; SUPERBLOCK_ZONE]), Err(OpenError::NotTigerChat));
        for (found, what) in [(1, "no release reads it"), (9, "start one that runs release 1")] {
            let mut zone = superblock(1).zone();
            zone.as_chunks_mut::<COPY>().0.iter_mut().for_each(|copy| copy[16] = found);
            let refused = Superblock::open(&zone).unwrap_err();
            assert_eq!(refused, OpenError::Version { found: found.into(), release: 1 });
            let message = alloc::format!("{refused}");
            assert!(message.contains("format version 2 to 4") && message.contains(what), "{message}");
        }
    }
}
