//! The conversion of a stopped replica's data file to a mirror.
//!
//! Invariant: a conversion removes an entry only if a handover or a rejoin has secured all that was committed. Any other
//! file that would lose an entry stays unchanged, for its driver to set aside. A conversion that is repeated after a crash
//! keeps as much as one that was not interrupted.

use alloc::vec;
use alloc::vec::Vec;

use super::{ForkError, failure};
use crate::io::Fatal;
use crate::offline::{self, ReadAt, ReadError, Stopped};
use crate::shard::SUFFIX_MAX;
use crate::shard::lineage::{ForkPlan, MirrorTerms};
use crate::shard::membership::Members;
use crate::store::layout::SECTOR;
use crate::store::rotation::{self, DataFile};
use crate::store::sealing::Sealer;
use crate::store::sector::Zone;
use crate::store::slot::{self, SlotFound};
use crate::store::superblock::{Birth, Superblock};
use crate::vsr::mirror::commit_in_handover;
use crate::wire::entry::EntryHeader;

/// The forks that have happened since a file last ran.
fn missed_forks<'a>(superblock: &Superblock, forks: &'a [ForkPlan]) -> &'a [ForkPlan] {
    let own = forks.iter().rposition(|it| Some(it.fork.history()) == superblock.members.history);
    &forks[own.map_or(0, |at| at + 1)..]
}

/// The last op of a file's history that these forks have kept for certain.
fn last_shared_op(missed: &[ForkPlan]) -> u64 {
    missed.iter().map(|it| it.fork.op).min().unwrap_or(u64::MAX)
}

/// Whether a file is as it was formatted. A restored file has entries before any replica has run on it.
fn is_unused(superblock: &Superblock) -> bool {
    superblock.incarnation == 0 && superblock.commit == 0 && superblock.checkpoint.op() == 0
}

/// Whether one of these forks may have lost an entry.
fn is_lost(header: &EntryHeader, missed: &[ForkPlan]) -> bool {
    !missed.iter().all(|plan| plan.keeps(header))
}

/// Whether a file may have an entry that matches. It looks at every slot, because a damaged one hides the rest of the log.
fn may_have_entry(
    matches: &dyn Fn(&EntryHeader) -> bool,
    superblock: &Superblock,
    sealing: &Sealer,
    read: &mut ReadAt<'_>,
) -> bool {
    let layout = &superblock.config.layout;
    let place = superblock.config.place(Zone::Wal).under(sealing.as_deref());
    let mut sector = vec![0; SECTOR];
    let mut scratch = Vec::new();

    let may_match = |slot| {
        let offset = layout.slot_offset(slot);
        if !read(offset, &mut sector) {
            return true;
        }
        let found = slot::look_at_first(place, layout, offset, &sector, &mut scratch);
        matches!(found, SlotFound::Entry { header, .. } if matches(&header))
    };
    matches(&superblock.checkpoint.header) || (0..layout.wal_slots).any(may_match)
}

/// Whether a file may have entries that these forks of its shard have lost. It must then be set aside, not deleted.
#[doc(hidden)]
pub fn is_ahead(sealing: &Sealer, read: &mut ReadAt<'_>, forks: &[ForkPlan]) -> Result<bool, ForkError> {
    let (_, superblock) = offline::open(read).map_err(ForkError::Read)?;
    let missed = missed_forks(&superblock, forks);
    if missed.is_empty() || is_unused(&superblock) {
        return Ok(false);
    }
    Ok(may_have_entry(&|header| is_lost(header, missed), &superblock, sealing, read))
}

/// Makes the file of a stopped replica a mirror of the log that these forks of its shard have led to. It can be repeated
/// after a crash.
///
/// A member's file keeps the entries that are certainly in that log, so the caller must have saved the others. If its
/// checkpoint is not in that log, it starts from op 0, and a state transfer finds most blocks in place.
///
/// # Errors
/// [`ForkError::Ahead`] if the file must be set aside, as must a mirror with entries that a fork has lost.
pub fn make_mirror(file: &mut dyn DataFile, sealing: Sealer, forks: &[ForkPlan]) -> Result<(), ForkError> {
    let terms = MirrorTerms { forks: forks.to_vec(), saved_forks: forks.len(), handed_over: Some(u32::MAX) };
    make_mirror_on(file, sealing, &terms)
}

/// Like [`make_mirror`], but a member's file gives up entries only as far as the directory's terms allow.
#[doc(hidden)]
pub fn make_mirror_on(
    file: &mut dyn DataFile,
    sealing: Sealer,
    terms: &MirrorTerms,
) -> Result<(), ForkError> {
    let read = &mut |offset, into: &mut [u8]| file.read(offset, into).is_ok();
    let (_, old) = offline::open(read).map_err(ForkError::Read)?;
    let missed = missed_forks(&old, &terms.forks);

    if old.members.is_mirror {
        if missed.is_empty() {
            return Ok(());
        }
        if is_ahead(&sealing, read, &terms.forks)? {
            return Err(ForkError::Ahead);
        }
    } else if !is_unused(&old) {
        let log = CertainLog::read(&old, missed, &sealing, read)?;
        let is_cut = |header: &EntryHeader| header.op.get() > log.through;
        if !may_cut(&old, &log, terms) && may_have_entry(&is_cut, &old, &sealing, read) {
            return Err(ForkError::Ahead);
        }
        log.remove_other_entries(file, &old)?;
    }

    let empty = Superblock::born(old.config.clone(), Members::unknown());
    let changed = rotation::change(file, |new| {
        if is_lost(&old.checkpoint.header, missed) {
            new.checkpoint = empty.checkpoint;
            new.transferring = false;
        }
        new.members = empty.members;
        new.members.is_mirror = true;
        new.members.history = terms.forks.last().map(|it| it.fork.history()).or(old.members.history);
        new.birth = Birth::Born;
        new.suffix = vec![new.checkpoint.header];
        new.commit = 0;
        new.witness = 0;

        // Its old group may have reached views that the forked log has not.
        new.view = 0;
        new.log_view = 0;
    });
    changed.map(drop).map_err(failure)
}

/// Whether every committed command that a member's file has beyond `log` is safe elsewhere.
fn may_cut(superblock: &Superblock, log: &CertainLog, terms: &MirrorTerms) -> bool {
    match missed_forks(superblock, &terms.forks).len() {
        // A quorum of the old members has the handover's entry, and so keeps all before it. A member without it has lagged.
        0 => Some(superblock.members.number) <= terms.handed_over && !log.has_handover_without_commit,
        missed => missed <= terms.saved_forks,
    }
}

/// The part of a member's log that is certainly in the shard's current log.
#[derive(Default)]
struct CertainLog {
    /// Its last op.
    through: u64,
    /// Its headers above the checkpoint, in ascending order.
    headers: Vec<EntryHeader>,
    /// The ops whose slots hold their entries, in ascending order.
    intact: Vec<u64>,
    /// The member's log ends in a handover by a primary of version 0.1.2, which proves nothing about earlier entries.
    has_handover_without_commit: bool,
}

impl CertainLog {
    fn read(
        superblock: &Superblock,
        missed: &[ForkPlan],
        sealing: &Sealer,
        read: &mut ReadAt<'_>,
    ) -> Result<Self, ForkError> {
        let shared = last_shared_op(missed);
        if superblock.checkpoint.op() > shared {
            return Ok(Self::default());
        }
        let stopped = match Stopped::read_sealed(sealing.clone(), read) {
            Ok(stopped) => stopped,
            // The log of a sole voter cannot be read without its checkpoint.
            Err(ReadError::Fatal(Fatal::CheckpointLost)) => return Err(ForkError::Ahead),
            Err(error) => return Err(ForkError::Read(error)),
        };

        // The entry that a fork names proves all before it, also those that this member never saw committed.
        let named = stopped.log().find(|(header, ..)| missed.iter().any(|plan| plan.tail.ends_with(header)));
        let proven = stopped.proven.max(named.map_or(0, |(header, ..)| header.op.get()));

        let last =
            stopped.log().last().and_then(|(header, ..)| stopped.entry(&header, sealing.as_deref(), read));
        let stated = last.and_then(|entry| commit_in_handover(&entry, &superblock.members));
        let through = proven.max(stated.unwrap_or(0)).min(shared);

        let mut log = Self { through, has_handover_without_commit: stated == Some(0), ..Self::default() };
        for (header, _, is_intact) in stopped.log().take_while(|(header, ..)| header.op.get() <= through) {
            log.headers.push(header);
            log.intact.extend(is_intact.then_some(header.op.get()));
        }
        Ok(log)
    }

    /// Blanks all other slots, because a mirror takes each entry that it finds as committed.
    fn remove_other_entries(&self, file: &mut dyn DataFile, old: &Superblock) -> Result<(), ForkError> {
        // The entries that go may be what proves these committed, and what links them to the superblock's suffix.
        if !self.headers.is_empty() {
            let recorded = rotation::change(file, |new| {
                new.commit = new.commit.max(self.through);
                new.suffix = self.headers.iter().rev().take(SUFFIX_MAX).copied().collect();
            });
            recorded.map_err(failure)?;
        }

        let layout = old.config.layout;
        let slots = u64::from(layout.wal_slots);
        let ops = old.checkpoint.op() + 1..=old.checkpoint.op() + slots;
        for op in ops.filter(|op| self.intact.binary_search(op).is_err()) {
            file.write(layout.slot_offset((op % slots) as u32), &[0; SECTOR])
                .map_err(|_| ForkError::Write)?;
        }
        Ok(())
    }
}
