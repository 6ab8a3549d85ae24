//! The backup of one replica's data file, and its restore with the production code.
//!
//! Invariant: a restored file has the state of its backup.

use std::collections::BTreeMap;
use std::sync::Arc;

use tigerchat_core::checksum;
use tigerchat_core::fork;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::offline::{FileBlocks, Stopped};
use tigerchat_core::restore::Reborn;
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::grid::block::{self, BlockRef};
use tigerchat_core::store::sealing::{Sealer, Sealing};
use tigerchat_core::store::sector::Zone;
use tigerchat_core::store::superblock::{Birth, ShardConfig, Superblock};
use tigerchat_core::wire::entry::Digest;

use crate::disk::offline::Offline;
use crate::observe::history::What;
use crate::world::World;
use crate::world::network::Place;

#[derive(Clone, Debug)]
pub(crate) struct ShardBackup {
    /// The number of its history.
    pub(crate) history: usize,
    superblock: Superblock,
    blocks: BTreeMap<BlockRef, Vec<u8>>,
    /// The entries after the checkpoint.
    log: Vec<Vec<u8>>,
    /// The digest of the state at the head, unless the log was truncated.
    state: Option<Digest>,
}

impl ShardBackup {
    pub(crate) fn head(&self) -> u64 {
        self.superblock.checkpoint.op() + self.log.len() as u64
    }

    /// What a fork of it would keep.
    pub(crate) fn survivor(&self) -> Survivor {
        let mut restored = Reborn::unchanged(&self.superblock).expect("the backup is intact");
        for entry in &self.log {
            restored.entry(entry).expect("the backup's log is intact");
        }
        fork::assess_backup(&self.superblock, &restored.finish())
    }

    pub(super) fn config(&self) -> &ShardConfig {
        &self.superblock.config
    }

    /// Drops the entries after `op`, as if the file had been read before they were written.
    pub(crate) fn truncate(&mut self, op: u64) {
        if op < self.head() {
            self.log.truncate(op.saturating_sub(self.superblock.checkpoint.op()) as usize);
            self.state = None;
        }
    }

    pub(super) fn set_members(&mut self, members: Members) {
        tigerchat_core::restore::replace_members(&mut self.superblock, members);
    }
}

fn state_of(file: &Stopped) -> Digest {
    let mut encoded = Vec::new();
    file.chat().encode(&mut encoded);
    Digest(checksum::of([&encoded]))
}

impl World<'_> {
    /// Reads a data file as `tigerchat backup` does. `None` if that command would refuse the file.
    pub(crate) fn back_up_replica(&self, place: Place) -> Option<ShardBackup> {
        self.read_data_file(place, Stopped::executed)
    }

    /// Reads a data file with its whole log, as `tigerctl recover` does for a source that it must upload.
    pub(crate) fn fetch_survivor(&self, place: Place) -> Option<ShardBackup> {
        let backup = self.read_data_file(place, |_| u64::MAX)?;
        Some(ShardBackup { state: None, ..backup })
    }

    fn read_data_file(&self, place: Place, last_op: fn(&Stopped) -> u64) -> Option<ShardBackup> {
        let disk = self.processes[place].disk.as_ref()?;
        let sealing = self.current_keys(place);
        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();

        let file = Stopped::read_sealed(sealing.clone(), &mut read).ok()?;
        let superblock = file.superblock.clone();
        let has_joined = superblock.birth == Birth::Born && !superblock.members.is_unknown();
        let is_damaged = file.missing(sealing.as_deref(), &mut read).iter().any(|it| it.is_damaged);
        if !has_joined || is_damaged || file.is_state_lost() {
            return None;
        }

        let mut log = Vec::new();
        for (header, ..) in file.log().filter(|(header, ..)| header.op.get() <= last_op(&file)) {
            log.push(file.entry(&header, sealing.as_deref(), &mut read)?);
        }

        let mut blocks = BTreeMap::new();
        let mut grid = FileBlocks::new(&file.superblock.config, &mut read).under(sealing.as_deref());
        for reference in file.references().filter(|_| superblock.checkpoint.number > 0) {
            blocks.insert(*reference, grid.read(reference).ok()?.to_vec());
        }
        Some(ShardBackup {
            history: self.history_at(place).number,
            superblock,
            blocks,
            log,
            state: Some(state_of(&file)),
        })
    }

    /// Writes the file of a replica that has not started yet, for this run's cluster and under the replica's own key.
    pub(crate) fn restore_replica(&mut self, place: Place, backup: &ShardBackup) {
        let mut get = |reference: &BlockRef| backup.blocks.get(reference).cloned();
        let begun = Reborn::begin(&backup.superblock, self.config.cluster, self.id_at(place), &mut get);
        let (restored, renamed) = begun.expect("the backup is intact");
        let members = self.write_backup(place, backup, restored, &renamed);
        self.evidence.record_restored_head(place, backup.head());

        // A peer may execute the restored log before this replica has its first turn as a voter.
        self.observe_at(place, What::Members { replica: self.id_at(place), members });
    }

    /// Makes the first file of a recovered shard from the backup that the operator has sent, if there is one.
    pub(crate) fn fork_upload(&mut self, host: Place, plan: &ForkPlan) {
        let Some(backup) = self.cluster.operations.uploads.remove(&(plan.fork.shard, plan.first)) else {
            return;
        };
        let config = ShardConfig { replica: plan.first, ..backup.config().clone() };
        let place = self.format_file(host, config, Members::unknown());
        let restored = Reborn::unchanged(&backup.superblock).expect("the backup is intact");
        self.write_backup(place, &backup, restored, &[]);

        let sealing = self.sealer_of(place);
        let process = &mut self.processes[place];
        let envelope = process.sealing.as_ref().map(|it| it.envelope());
        let disk = process.disk.as_mut().expect("replicas have disks");
        let file = &mut Offline { disk, left: u64::MAX, check: &|_, _| () };
        fork::apply(file, sealing, envelope, plan).expect("an upload has what was planned");
    }

    /// The `renamed` blocks replace the backup's own. Returns the members of the new file.
    fn write_backup(
        &mut self,
        place: Place,
        backup: &ShardBackup,
        mut restored: Reborn,
        renamed: &[(BlockRef, Vec<u8>)],
    ) -> Members {
        let process = &mut self.processes[place];
        let sealing: Sealer = process.sealing.clone().map(|it| it as Arc<dyn Sealing>);
        if let Some(cipher) = &process.sealing {
            restored = restored.sealed(cipher.envelope(), sealing.clone());
        }

        // A restore writes a new file, so a lost write must not uncover the superblock of a formatted one.
        let disk = process.disk.as_mut().expect("replicas have disks");
        disk.replace(&[]);

        let grid = backup.config().layout.grid();
        let mut image = vec![0; grid.block_bytes()];
        for (reference, payload) in backup.blocks.iter().chain(renamed.iter().map(|it| (&it.0, &it.1))) {
            let zone = restored.config().place(Zone::Grid).under(sealing.as_deref());
            block::seal(zone, &grid, reference, payload, &mut image);
            disk.write_now(grid.offset_of(reference.address), &image);
        }

        for entry in &backup.log {
            let (offset, sectors) = restored.entry(entry).expect("the backup's log is intact");
            disk.write_now(offset, &sectors);
        }
        disk.write_now(0, &restored.finish().zone());
        disk.flush_now();

        let mut read = |offset, into: &mut [u8]| disk.read_now(offset, into).is_ok();
        let file = Stopped::read_sealed(sealing, &mut read).expect("a restored file opens");
        assert_eq!(file.executed(), backup.head(), "a restored file ends at its backup's head");
        assert!(backup.state.is_none_or(|it| it == state_of(&file)), "a restore has changed the state");
        file.superblock.members.clone()
    }
}
