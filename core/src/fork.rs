//! The fork of a data file: it becomes the only voter of a new replication group, which continues its log. And the
//! way back: a file becomes a mirror of such a group.
//!
//! Invariant: a fork changes only the superblock and the slots beyond the log's end, and a crash leaves either the old
//! replica or the new one. The new group has its own replica ids and history id, so the old one has no effect on it.

#[doc(hidden)]
pub mod lost_uploads;
mod mirror;
#[doc(hidden)]
pub mod reconcile;
mod successor;

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

pub use self::mirror::{is_ahead, make_mirror, make_mirror_on};
pub use self::successor::make_successor;
use crate::offline::{ReadAt, ReadError, Stopped};
use crate::shard::SUFFIX_MAX;
use crate::shard::lineage::{ForkPlan, LogTail, Survivor};
use crate::shard::membership::Members;
use crate::store::layout::SECTOR;
use crate::store::rotation::{self, DataFile, Failed};
use crate::store::sealing::{Envelope, Sealer};
use crate::store::superblock::{Birth, Superblock};
use crate::types::ReplicaId;
use crate::wire::entry::EntryHeader;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ForkError {
    Read(ReadError),
    /// The file has never had its shard's log.
    Empty,
    /// The checkpoint is damaged, or a state transfer was overwriting it.
    NoState,
    /// The file no longer has the ops that the plan counts on.
    TooShort {
        expected: u64,
        found: u64,
    },
    Write,
    /// The file may have the only copy of entries that a mirror cannot keep. Set it aside, and format a new one.
    Ahead,
    /// The source still ran after the plan was made, and no longer has the entries that the plan names.
    Changed,
}

impl fmt::Display for ForkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(error) => error.fmt(f),
            Self::Empty => write!(f, "the file never joined its shard"),
            Self::NoState => write!(f, "the checkpoint is damaged, or a state transfer is unfinished"),
            Self::TooShort { expected, found } => {
                write!(f, "expected an intact log up to op {expected}, found one up to op {found}")
            }
            Self::Write => write!(f, "the file cannot be written"),
            Self::Ahead => write!(f, "the file has entries that its shard may have lost"),
            Self::Changed => write!(f, "the log has changed since the recovery was planned: recover again"),
        }
    }
}

impl core::error::Error for ForkError {}

/// Whether a file was formatted to join a shard, and has nothing of it yet.
fn is_joining(superblock: &Superblock) -> bool {
    superblock.members.is_unknown() && !superblock.members.is_mirror && superblock.commit == 0
}

fn load(sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Stopped, ForkError> {
    match Stopped::read_survivor(sealing, read).map_err(ForkError::Read)? {
        stopped if stopped.is_state_lost() => Err(ForkError::NoState),
        stopped if is_joining(&stopped.superblock) || stopped.executed() == 0 => Err(ForkError::Empty),
        stopped => Ok(stopped),
    }
}

/// The headers of the checkpoint and of the intact log after it, in ascending order.
fn intact_log(stopped: &Stopped) -> Vec<EntryHeader> {
    let log = stopped.log().map(|(header, ..)| header).filter(|header| header.op.get() <= stopped.executed());
    [stopped.superblock.checkpoint.header].into_iter().chain(log).collect()
}

/// The newest headers of the intact log, in descending order.
fn suffix(stopped: &Stopped) -> Vec<EntryHeader> {
    intact_log(stopped).into_iter().rev().take(SUFFIX_MAX).collect()
}

/// What a fork of this file would keep. It only reads, and the replica may be running.
pub fn assess(sealing: Sealer, read: &mut ReadAt<'_>) -> Result<Survivor, ForkError> {
    let stopped = load(sealing, read)?;
    let replica = stopped.superblock.config.replica;
    Ok(survivor(replica, stopped.highest_id(), &suffix(&stopped), stopped.proven))
}

/// What a fork of a backup would keep. `saved` is the backup's superblock, and `restored` that of the file made from it.
#[doc(hidden)]
#[must_use]
pub fn assess_backup(saved: &Superblock, restored: &Superblock) -> Survivor {
    // The file counts its whole log as committed, but the shard may have replaced the entries that were in flight.
    let proven = restored.commit.saturating_sub(saved.config.pipeline.into()).max(saved.commit);
    survivor(saved.config.replica, saved.members.highest, &restored.suffix, proven)
}

fn survivor(replica: ReplicaId, highest: ReplicaId, suffix: &[EntryHeader], proven: u64) -> Survivor {
    let last = &suffix[0];
    Survivor {
        replica,
        highest,
        view: last.view.get(),
        head: last.op.get(),
        committed: proven.min(last.op.get()),
        time: last.timestamp.get(),
        tail: LogTail::of(suffix),
    }
}

/// Forks the file of a stopped replica, unless that is done. All of its intact log counts as committed.
/// `envelope` has the keys of an encrypted file, wrapped for its new replica id.
pub fn apply(
    file: &mut dyn DataFile,
    sealing: Sealer,
    envelope: Option<Envelope>,
    plan: &ForkPlan,
) -> Result<(), ForkError> {
    let stopped = load(sealing, &mut |offset, into| file.read(offset, into).is_ok())?;
    let (old, head) = (&stopped.superblock, stopped.executed());
    if old.config.replica == plan.first {
        return rewrite_superblock(file);
    }
    if head < plan.fork.op {
        return Err(ForkError::TooShort { expected: plan.fork.op, found: head });
    }
    // Other files rely on the plan's tail when they follow the fork or are deleted.
    if !plan.tail.is_empty() && !intact_log(&stopped).iter().any(|header| plan.tail.ends_with(header)) {
        return Err(ForkError::Changed);
    }

    // A sole voter cannot start while a damaged slot may hold the next op.
    let layout = old.config.layout;
    let (slots, blank) = (u64::from(layout.wal_slots), vec![0; layout.slot_sectors as usize * SECTOR]);
    let end = stopped.view().op + u64::from(stopped.head_uncertain || old.members.is_unknown());
    for op in head + 1..=end.max(old.suffix_head()).min(old.checkpoint.op() + slots) {
        file.write(layout.slot_offset((op % slots) as u32), &blank).map_err(|_| ForkError::Write)?;
    }
    // The last entry could be a change of the members that the superblock does not show yet.
    let suffix = suffix(&stopped);
    let number = old.members.number.max(suffix[0].config.get() + 1) + 1;
    let mut members = Members::forked(plan.first, plan.replicas, number);
    members.history = Some(plan.fork.history());
    let changed = rotation::change(file, |new| {
        let view = new.view.max(suffix[0].view.get()) + 1;
        (new.config.replica, new.members, new.birth, new.disk) = (plan.first, members, Birth::Born, None);
        (new.view, new.log_view, new.commit, new.witness, new.suffix) = (view, view, head, head, suffix);
        new.envelope = envelope;
        // A copy of a file is as good a source as its original, because the loss of later entries is accepted.
        (new.lineage, new.home) = (new.lineage.saturating_add(1), None);
    });
    changed.map(drop).map_err(failure)
}

/// Completes a change that a crash may have interrupted. Otherwise the new superblock could be unflushed, or be in only
/// one pair of copies, and the file would return to its old replica when one of those is damaged.
fn rewrite_superblock(file: &mut dyn DataFile) -> Result<(), ForkError> {
    rotation::change(file, |_| ()).map(drop).map_err(failure)
}

fn failure(error: Failed) -> ForkError {
    match error {
        Failed::Open(error) => ForkError::Read(ReadError::Open(error)),
        Failed::Disk(_) | Failed::NotKept => ForkError::Write,
    }
}

/// Whether this superblock is the result of the plan's fork.
#[doc(hidden)]
#[must_use]
pub fn is_applied(superblock: &Superblock, plan: &ForkPlan) -> bool {
    superblock.config.replica == plan.first && superblock.members.history == Some(plan.fork.history())
}
