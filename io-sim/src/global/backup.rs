//! Backups of a region, and their restore with the production code.
//!
//! Invariant: a backup has exactly the ops that have been inspected, so the checkers know what a restore brings back.

use std::collections::BTreeMap;

use tigerchat_core::machine::Machine as _;
use tigerchat_core::offline::Stopped;
use tigerchat_core::restore::Reborn;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::history::reader::Blocks as _;
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::superblock::Superblock;

use super::region::Copies;
use crate::world::{SHARD, World};

#[derive(Debug)]
pub(crate) struct Backup {
    superblock: Superblock,
    blocks: BTreeMap<BlockRef, Vec<u8>>,
    log: Vec<Vec<u8>>,
    copies: Copies,
}

impl World<'_> {
    /// `None` unless the primary's file has all that is committed, and its state has recorded the id of the log.
    pub(crate) fn back_up(&self) -> Option<Backup> {
        let (place, copies) = (self.primary()?, &self.region.as_ref()?.copies);
        self.view_of(place).filter(|it| it.commit == copies.op && it.commit > 0)?;
        self.replica(place).filter(|it| it.machine().history_command().is_none())?;
        let disk = self.processes[place].disk.as_ref()?;
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let file = Stopped::read(&mut read).ok().filter(|it| it.executed() >= copies.op)?;
        let committed = file.log().filter(|(header, ..)| header.op.get() <= copies.op);
        let log =
            committed.map(|(header, ..)| file.entry(&header, None, &mut read)).collect::<Option<_>>()?;
        let mut source = self.blocks_of(SHARD);
        let blocks =
            file.references().map(|it| Some((*it, source.get(it)?.to_vec()))).collect::<Option<_>>()?;
        Some(Backup { superblock: file.superblock.clone(), blocks, log, copies: copies.clone() })
    }

    /// Writes the files of a cluster that has not started yet.
    pub(crate) fn restore(&mut self, backup: &Backup) {
        self.region().copies.clone_from(&backup.copies);
        let grid = self.layout().grid();
        let mut image = vec![0; grid.block_bytes()];
        for place in 0..self.replicas() {
            let mut get = |reference: &BlockRef| backup.blocks.get(reference).cloned();
            let (mut restored, changed) =
                Reborn::begin(&backup.superblock, self.config.cluster, self.id_at(place), &mut get)
                    .expect("the backup is intact");
            let disk = self.processes[place].disk.as_mut().expect("replicas have disks");
            for (reference, payload) in backup.blocks.iter().chain(changed.iter().map(|it| (&it.0, &it.1))) {
                block::seal(restored.config().place(Zone::Grid), &grid, reference, payload, &mut image);
                disk.write_now(grid.offset_of(reference.address), &image);
            }
            for entry in &backup.log {
                let (offset, sectors) = restored.entry(entry).expect("the log is intact");
                disk.write_now(offset, &sectors);
            }
            disk.write_now(0, &restored.finish().zone());
            disk.flush_now();
        }
    }
}
