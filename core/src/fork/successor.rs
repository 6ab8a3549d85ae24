//! The conversion of a mirror's file to a replica that joins the group of a fork, so that it need not copy the shard.
//!
//! Invariant: it changes only the superblock, and only of a file whose entries the fork has all kept (I99). The replica
//! gets its vote like any other that joins.

use super::{ForkError, failure, is_ahead, load, rewrite_superblock, suffix};
use crate::offline;
use crate::shard::lineage::ForkPlan;
use crate::shard::membership::Members;
use crate::store::rotation::{self, DataFile};
use crate::store::sealing::{Envelope, Sealer};
use crate::types::ReplicaId;

/// Gives a stopped mirror's file to `replica`, which belongs to the last of its shard's `forks`. Returns false, and
/// changes nothing, if the file cannot be used. It can be repeated after a crash.
///
/// `envelope` has the keys of an encrypted file, wrapped for the new replica id.
#[doc(hidden)]
pub fn make_successor(
    file: &mut dyn DataFile,
    sealing: Sealer,
    envelope: Option<Envelope>,
    replica: ReplicaId,
    forks: &[ForkPlan],
) -> Result<bool, ForkError> {
    let plan = forks.last().expect("a successor belongs to a fork");
    assert!(plan.ids().skip(1).any(|id| id == replica));

    let read = &mut |offset, into: &mut [u8]| file.read(offset, into).is_ok();
    let (_, old) = offline::open(read).map_err(ForkError::Read)?;
    if old.config.replica == replica {
        return rewrite_superblock(file).map(|()| true);
    }
    // Only a mirror's entries are all committed.
    if !old.members.is_mirror || is_ahead(&sealing, read, forks)? {
        return Ok(false);
    }
    let Ok(stopped) = load(sealing, read) else { return Ok(false) };

    let headers = suffix(&stopped);
    let last = headers[0];
    let changed = rotation::change(file, |new| {
        new.config.replica = replica;
        new.envelope = envelope;
        new.members = Members::unknown();
        new.members.history = Some(plan.fork.history());
        new.disk = None;

        // It is like a backup that has missed the fork's view.
        new.view = last.view.get();
        new.log_view = last.view.get();
        new.commit = last.op.get();
        new.witness = last.op.get();
        new.suffix = headers;
    });
    changed.map(|_| true).map_err(failure)
}
