//! Read-only access to a stopped replica's data file, as used by `inspect`.
//!
//! Invariant: the file is read by the production startup code and is never modified.
//!
//! A replica is opened with its reads served from the file and its writes dropped. It then executes
//! its log up to the head, whether or not the end is known to be committed. Grid blocks are read on
//! demand and verified by digest. A checkpoint that falls due is not written, but its consequences
//! for later ops (whether the grid is full, how many erasures are allowed) are computed as on a
//! live replica.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use crate::chat::{self, Chat};
use crate::io::{DiskError, DiskOp, Effect, Effects, Event, Fatal};
use crate::machine::Machine as _;
use crate::pool::Pool;
use crate::shard::release::Releases;
use crate::store::forest::Opening;
use crate::store::grid::GridShape;
use crate::store::grid::block::{self, BlockRef, Fault};
use crate::store::grid::cache::Cache;
use crate::store::history::reader::Blocks;
use crate::store::layout::{SECTOR, SUPERBLOCK_ZONE};
use crate::store::sealing::{self, Sealer, Sealing};
use crate::store::sector::{Place, Zone};
use crate::store::slot::{self, SlotFound};
use crate::store::superblock::{Birth, OpenError, ShardConfig, Superblock};
use crate::types::Now;
use crate::vsr::replica::{Replica, ReplicaInfo, StartOptions, Status, pool_classes};
use crate::wire::entry::{Digest, EntryHeader};

/// Fills a buffer from a file offset. Returns false if the read fails.
pub type ReadAt<'a> = dyn FnMut(u64, &mut [u8]) -> bool + 'a;

/// Why a file could not be read to the end of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadError {
    Open(OpenError),
    Fatal(Fatal),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(error) => error.fmt(f),
            Self::Fatal(Fatal::CheckpointLost) => {
                write!(f, "the checkpoint is damaged")
            }
            Self::Fatal(Fatal::Release(wrong)) => wrong.fmt(f),
            Self::Fatal(other) => write!(f, "the replica could not start: {other}"),
        }
    }
}

impl core::error::Error for ReadError {}

/// An op above the checkpoint whose entry is not available in the file. A running replica repairs
/// it from its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missing {
    pub op: u64,
    /// Whether the disk corrupted or lost the entry. If false, the disk is healthy: either the
    /// write was torn by a crash and never acknowledged, or the entry is intact but cannot be
    /// linked to the log because a later one is damaged.
    pub is_damaged: bool,
}

/// A replica's state, loaded from its data file.
#[derive(Debug)]
pub struct Stopped {
    pub superblock: Superblock,
    replica: Replica<Chat>,
    /// The highest op that the file records as committed.
    pub known_commit: u64,
    /// Highest op that the file alone proves to be committed.
    pub proven: u64,
    /// Whether a damaged slot may have held an entry beyond the head.
    pub head_uncertain: bool,
}

impl Stopped {
    /// Opens an unencrypted file and executes its log up to the first missing entry.
    pub fn read(read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        Self::read_sealed(None, read)
    }

    /// Like [`Self::read`], for a file that may be encrypted.
    pub fn read_sealed(sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        Self::read_to(None, sealing, read)
    }

    /// Reads what a recovery can keep of a file: its log [up to the first gap](Self::until_gap).
    #[doc(hidden)]
    pub fn read_survivor(sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        Self::read_sealed(sealing.clone(), read)?.until_gap(sealing, read)
    }

    /// Returns the state at op [`Self::proven`], reading the file again if more was executed. Later
    /// entries may never have been acknowledged and may yet be replaced.
    pub fn until_proven(self, sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        if self.executed() <= self.proven {
            return Ok(self);
        }
        Self::read_to(Some(self.proven), sealing, read)
    }

    /// Returns the state at the last entry before a gap, as if the log ended there. A replica links its log from the head
    /// down, so it executes nothing until a peer has filled the gap. A recovery has no such peer.
    ///
    /// A view change may have replaced the last of these entries, so [`Self::proven`] and the superblock's commit can fall.
    #[doc(hidden)]
    pub fn until_gap(self, sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        let Some((above, ..)) = self.log().next() else { return Ok(self) };
        let last = self.last_linked_below(above.op.get() - 1, sealing.as_deref(), read);
        if self.is_state_lost() || last.op.get() <= self.executed() {
            return Ok(self);
        }

        // The entries of one view form one chain.
        let certain = if last.view == above.view { last.op.get() } else { self.superblock.checkpoint.op() };
        let superblock =
            Superblock { commit: self.superblock.commit.min(certain), ..self.superblock.clone() };
        drop(self);

        let shortened = Superblock { suffix: vec![last], ..superblock.clone() };
        let stopped = Self::replay(shortened.zone(), shortened, None, sealing, read)?;
        Ok(Self { superblock, ..stopped })
    }

    /// The last header below op `end` that intact entries link to the checkpoint.
    fn last_linked_below(
        &self,
        end: u64,
        sealing: Option<&dyn Sealing>,
        read: &mut ReadAt<'_>,
    ) -> EntryHeader {
        let mut last = self.superblock.checkpoint.header;
        for op in self.superblock.checkpoint.op() + 1..end {
            let found = self.examine(op, sealing, read, &mut Vec::new());
            let Some(SlotFound::Entry { header, .. }) = found else { break };
            if header.parent != last.digest() || header.view.get() > self.superblock.log_view {
                break;
            }
            last = header;
        }
        last
    }

    fn read_to(proven: Option<u64>, sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Self, ReadError> {
        let (zone, superblock) = open(read)?;
        Self::replay(zone, superblock, proven, sealing, read)
    }

    fn replay(
        mut zone: Vec<u8>,
        superblock: Superblock,
        proven: Option<u64>,
        sealing: Sealer,
        read: &mut ReadAt<'_>,
    ) -> Result<Self, ReadError> {
        if superblock.birth != Birth::Born || superblock.has_vote_of_another_disk() {
            // An offline reader needs neither bootstrap nor a vote.
            zone = Superblock { birth: Birth::Born, disk: None, ..superblock.clone() }.zone();
        }
        if superblock.members.is_unknown() && !superblock.members.is_mirror && superblock.commit > 0 {
            // A former mirror that has yet to learn its members would wait for them.
            let mut mirror = Superblock { suffix: vec![superblock.checkpoint.header], ..superblock.clone() };
            mirror.members.is_mirror = true;
            zone = mirror.zone();
        }
        let pool = Pool::lazy(&pool_classes(&superblock.config, 0));
        let mut effects = Effects::new();
        let machine = Chat::new(superblock.config.limits, &superblock.config.layout);
        // The only replica of a shard leads it, and would append an upgrade that is in no file.
        let binary = Releases { hold: true, ..Releases::OURS };
        let start = StartOptions { sealing, binary, ..StartOptions::with_seed([0; 32]) };
        let opened = Replica::open(&zone, machine, pool, start, Now::default(), &mut effects);
        let mut replica = opened.map_err(ReadError::Open)?;
        // Suspend first, because ops that the superblock records as committed execute as soon as
        // the log is read. In a restored file that is the whole log, and a checkpoint here would
        // reference blocks that were never written.
        replica.suspend_checkpoints();
        run(&mut replica, read, effects)?;
        let known_commit = replica.observe().commit_max;
        let head_uncertain = replica.observe().status == Status::RecoveringHead;
        let effects = replica.execute_to(proven.unwrap_or(u64::MAX));
        run(&mut replica, read, effects)?;
        // A primary creates an entry only when at most a pipeline of ops is uncommitted.
        let pipeline = u64::from(superblock.config.pipeline);
        let behind = || replica.observe().commit.saturating_sub(pipeline);
        let proven = proven.unwrap_or_else(behind).max(known_commit);
        Ok(Self { superblock, replica, known_commit, proven, head_uncertain })
    }

    /// The chat state at [`Self::executed`]. It is empty if the [state is
    /// lost](Self::is_state_lost).
    #[must_use]
    pub fn chat(&self) -> &Chat {
        self.replica.machine()
    }

    #[must_use]
    pub fn view(&self) -> ReplicaInfo {
        self.replica.observe()
    }

    /// The last op applied to [`Self::chat`]: the head, unless an earlier entry is missing.
    #[must_use]
    pub fn executed(&self) -> u64 {
        self.replica.observe().commit
    }

    /// A lower bound on the ops after `op` that the file knows of, but could not execute because an entry is missing.
    #[doc(hidden)]
    #[must_use]
    pub fn unexecuted_after(&self, op: u64) -> u64 {
        let head = self.view().op.max(self.superblock.suffix_head());
        head.saturating_sub(self.executed().max(op))
    }

    /// The log entries above the checkpoint in ascending order, as (header, digest, is intact).
    pub fn log(&self) -> impl Iterator<Item = (EntryHeader, Digest, bool)> + '_ {
        self.replica.log_above(self.superblock.checkpoint.op())
    }

    /// Reads an entry of [`Self::log`] from the file. `None` if its slot does not hold it intact.
    #[must_use]
    pub fn entry(
        &self,
        header: &EntryHeader,
        sealing: Option<&dyn Sealing>,
        read: &mut ReadAt<'_>,
    ) -> Option<Vec<u8>> {
        let mut entry = Vec::new();
        match self.examine(header.op.get(), sealing, read, &mut entry)? {
            SlotFound::Entry { header: found, .. } if found == *header => Some(entry),
            _ => None,
        }
    }

    /// The entries above the checkpoint that are not intact, in ascending order. A damaged slot
    /// that makes the head uncertain comes last.
    #[must_use]
    pub fn missing(&self, sealing: Option<&dyn Sealing>, read: &mut ReadAt<'_>) -> Vec<Missing> {
        let last = self.view().op + u64::from(self.head_uncertain);
        let lacking = self.replica.missing_entries(self.superblock.checkpoint.op() + 1..=last);
        let mut entry = Vec::new();
        let missing = lacking.map(|(op, expected, was_here)| {
            // An entry that was once durable counts as damaged, unless its header is unknown and
            // the slot holds an intact entry of that op.
            let mut is_stored = || {
                let found = self.examine(op, sealing, read, &mut entry);
                matches!(found, Some(SlotFound::Entry { header, .. }) if header.op.get() == op)
            };
            let is_damaged = was_here && (expected.is_some() || !is_stored());
            Missing { op, is_damaged }
        });
        missing.collect()
    }

    /// Visits the executed entries that the log still has, newest first, until `visit` returns false. Those up to the
    /// checkpoint are included as long as their digests link them to it.
    pub(crate) fn walk_back(
        &self,
        sealing: Option<&dyn Sealing>,
        read: &mut ReadAt<'_>,
        visit: &mut dyn FnMut(&EntryHeader, &[u8]) -> bool,
    ) {
        let last = self.log().find(|(header, ..)| header.op.get() == self.executed());
        let mut expected = last.map_or(self.superblock.checkpoint.header, |(header, ..)| header).digest();
        for op in (1..=self.executed()).rev() {
            let mut entry = Vec::new();
            match self.examine(op, sealing, read, &mut entry) {
                Some(SlotFound::Entry { header, .. })
                    if header.digest() == expected && visit(&header, &entry) =>
                {
                    expected = header.parent;
                }
                _ => return,
            }
        }
    }

    /// Reads and classifies the slot of an op.
    fn examine(
        &self,
        op: u64,
        sealing: Option<&dyn Sealing>,
        read: &mut ReadAt<'_>,
        entry: &mut Vec<u8>,
    ) -> Option<SlotFound> {
        let config = &self.superblock.config;
        let layout = &config.layout;
        let slot = u32::try_from(op % u64::from(layout.wal_slots)).ok()?;
        let offset = layout.slot_offset(slot);
        let mut bytes = vec![0; layout.slot_sectors as usize * SECTOR];
        let place = config.place(Zone::Wal).under(sealing);
        read(offset, &mut bytes).then(|| slot::examine(place, layout, offset, &bytes, entry))
    }

    /// Whether the checkpoint is incomplete in this file, so that the state must come from peers.
    #[must_use]
    pub fn is_state_lost(&self) -> bool {
        self.view().state_lost
    }

    /// Every block that the checkpoint references, once each. Empty if the [state is
    /// lost](Self::is_state_lost).
    pub fn references(&self) -> impl Iterator<Item = &BlockRef> {
        self.chat().forest().references()
    }

    pub(crate) fn highest_id(&self) -> crate::types::ReplicaId {
        self.replica.highest_id()
    }

    #[must_use]
    pub fn sessions(&self) -> Vec<(u64, u64, u64)> {
        self.replica.sessions().iter().map(|one| (one.client, one.session, one.number)).collect()
    }
}

/// Reads the superblock zone and decodes it.
#[doc(hidden)]
pub fn open(read: &mut ReadAt<'_>) -> Result<(Vec<u8>, Superblock), ReadError> {
    let mut zone = vec![0; SUPERBLOCK_ZONE];
    if !read(0, &mut zone) {
        return Err(ReadError::Open(OpenError::TooShort));
    }
    let superblock = Superblock::open(&zone).map_err(ReadError::Open)?;
    let ShardConfig { limits, layout, .. } = &superblock.config;
    if !chat::shape_is_sane(limits, layout) {
        return Err(ReadError::Open(OpenError::Damaged));
    }
    Ok((zone, superblock))
}

/// Serves reads from the file and drops writes, until the replica has no more effects.
fn run(replica: &mut Replica<Chat>, read: &mut ReadAt<'_>, mut effects: Effects) -> Result<(), ReadError> {
    let now = Now::default();
    while !effects.is_empty() {
        let mut next = Effects::new();
        for effect in effects {
            let (token, result) = match effect {
                Effect::Disk(DiskOp::Read { token, offset, mut into }) => {
                    let intact = read(offset, into.bytes_mut());
                    (token, if intact { Ok(Some(into.seal())) } else { Err(DiskError::Read) })
                }
                Effect::Disk(
                    DiskOp::Write { token, .. } | DiskOp::Sync { token } | DiskOp::Discard { token, .. },
                ) => (token, Ok(None)),
                // Still read the file of a removed replica, and the intact part of a damaged log.
                Effect::Stop(Fatal::Removed | Fatal::LogLost) => continue,
                Effect::Stop(why) => return Err(ReadError::Fatal(why)),
                Effect::Send { .. } => continue,
            };
            replica.on_event(now, Event::Stored { token, result }, &mut next);
        }
        replica.turn_ended(now, &mut next);
        replica.work(&mut next);
        effects = next;
    }
    Ok(())
}

/// A block source that reads from a data file, for [`Chat::messages`].
pub struct FileBlocks<'a> {
    read: &'a mut ReadAt<'a>,
    place: Place<'a>,
    grid: GridShape,
    cache: Cache,
    image: Vec<u8>,
    payload: Vec<u8>,
}

/// Cache size in blocks. A scan of one room uses only a few runs at a time.
const KEPT: usize = 16;

impl fmt::Debug for FileBlocks<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileBlocks")
            .field("place", &self.place)
            .field("grid", &self.grid)
            .finish_non_exhaustive()
    }
}

impl<'a> FileBlocks<'a> {
    #[must_use]
    pub fn new(config: &ShardConfig, read: &'a mut ReadAt<'a>) -> Self {
        let grid = config.layout.grid();
        Self {
            read,
            place: config.place(Zone::Grid),
            grid,
            cache: Cache::new(KEPT, grid.payload_max()),
            image: vec![0; grid.block_bytes()],
            payload: Vec::new(),
        }
    }

    /// Sets the key for an encrypted file.
    #[must_use]
    pub fn under(mut self, sealing: Option<&'a dyn Sealing>) -> Self {
        self.place = self.place.under(sealing);
        self
    }

    /// Reads and verifies a block, bypassing the cache.
    pub fn read(&mut self, reference: &BlockRef) -> Result<&[u8], Fault> {
        // The read fails if the file is truncated before this block.
        if !self.grid.holds(reference.address)
            || !(self.read)(self.grid.offset_of(reference.address), &mut self.image)
        {
            return Err(Fault::Damaged);
        }
        block::open(self.place, &self.grid, reference, &self.image, &mut self.payload)?;
        Ok(&self.payload)
    }
}

impl Blocks for FileBlocks<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        if self.cache.get(reference).is_none() {
            self.read(reference).ok()?;
            self.cache.put(*reference, &self.payload);
        }
        self.cache.get(reference)
    }
}

/// The result of verifying a checkpoint's blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub whole: u64,
    pub damaged: Vec<BlockRef>,
    /// Whether every block was checked. This requires the blocks that reference others to be intact
    /// and consistent.
    pub is_complete: bool,
}

impl Verified {
    fn examine(&mut self, blocks: &mut FileBlocks<'_>, reference: &BlockRef) -> bool {
        let intact = blocks.read(reference).is_ok();
        if intact {
            self.whole += 1;
        } else {
            self.damaged.push(*reference);
        }
        intact
    }
}

/// Verifies every reachable block of an unencrypted file's checkpoint. Fails if the superblock
/// cannot be opened.
pub fn verify(read: &mut ReadAt<'_>) -> Result<Verified, ReadError> {
    verify_sealed(None, read)
}

/// Like [`verify`], for a file that may be encrypted. Also fails if the key does not match.
pub fn verify_sealed(sealing: Option<&dyn Sealing>, read: &mut ReadAt<'_>) -> Result<Verified, ReadError> {
    let (_, superblock) = open(read)?;
    let fits = sealing::must_fit(superblock.envelope.as_ref(), sealing);
    fits.map_err(|wrong| ReadError::Open(OpenError::Key(wrong)))?;
    let ShardConfig { limits, layout, .. } = &superblock.config;
    let mut blocks = FileBlocks::new(&superblock.config, read).under(sealing);
    let mut verified = Verified::default();
    if superblock.transferring {
        return Ok(verified);
    }
    let Some(checkpoint) = superblock.checkpoint.checkpoint() else {
        return Ok(Verified { is_complete: true, ..verified });
    };
    let mut opening = Opening::with_packing(chat::forest_shape(limits, layout), checkpoint, chat::PACKING);
    while let Some(reference) = opening.wanted().first().copied() {
        if !verified.examine(&mut blocks, &reference) {
            // The blocks that this one references are unknown, but its siblings can still be
            // checked.
            for reference in &opening.wanted()[1..] {
                verified.examine(&mut blocks, reference);
            }
            return Ok(verified);
        }
        if opening.give(&blocks.payload).is_err() {
            return Ok(verified);
        }
    }
    let Some(forest) = opening.done() else { return Ok(verified) };
    verified = Verified { is_complete: true, ..Verified::default() };
    for reference in forest.references() {
        verified.examine(&mut blocks, reference);
    }
    Ok(verified)
}
