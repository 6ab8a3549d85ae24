//! Backups of a region, and their restore with the production code.
//!
//! Invariant: a backup has exactly the ops that have been inspected, so the checkers know what a restore brings back.

use tigerchat_core::machine::Machine as _;

use super::region::Copies;
use crate::operator::backup::shard::ShardBackup;
use crate::world::World;

#[derive(Debug)]
pub(crate) struct Backup {
    files: ShardBackup,
    copies: Copies,
}

impl World<'_> {
    /// `None` unless the primary's file has all that is committed, and its state has recorded the id of the log.
    pub(crate) fn back_up(&self) -> Option<Backup> {
        let (place, copies) = (self.primary()?, &self.region.as_ref()?.copies);
        self.view_of(place).filter(|it| it.commit == copies.op && it.commit > 0)?;
        self.replica(place).filter(|it| it.machine().history_command().is_none())?;
        let mut files = self.back_up_replica(place).filter(|it| it.head() >= copies.op)?;
        files.truncate(copies.op);
        Some(Backup { files, copies: copies.clone() })
    }

    /// Writes the files of a cluster that has not started yet.
    pub(crate) fn restore(&mut self, backup: &Backup) {
        self.region().copies.clone_from(&backup.copies);
        (0..self.replicas()).for_each(|place| self.restore_replica(place, &backup.files));
    }
}
