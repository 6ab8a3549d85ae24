//! What a node does to a stopped replica's file before it starts a member of a fork, or a mirror.

use std::sync::Arc;
use std::time::Duration;

use tigerchat_core::fork::{self, ForkError};
use tigerchat_core::shard::lineage::{ForkPlan, Survivor};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::sealing::{Sealer, Sealing};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::vsr::replica::ShardConfig;

use crate::disk::offline::Offline;
use crate::faults::mix::Operation;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::Record;
use crate::operator::key_rotation::named_keys;
use crate::world::World;
use crate::world::network::Place;

/// The downtime of a node whose power fails while it changes a file.
const DOWN: Duration = Duration::from_millis(200);

impl World<'_> {
    /// The keys of a file, whose replica may be running.
    pub(crate) fn current_keys(&self, place: Place) -> Sealer {
        let file = &self.processes[place];
        Some(Arc::new(named_keys(file.sealing.as_ref()?, file.disk.as_ref()?)))
    }

    /// What a fork of a file would keep. `None` if the file cannot be used.
    pub(crate) fn assess_file(&self, place: Place) -> Option<Survivor> {
        let disk = self.processes[place].disk.as_ref()?;
        fork::assess(self.current_keys(place), &mut |offset, into| disk.read_now(offset, into).is_ok()).ok()
    }

    /// A node opens a stopped replica's file before it changes it, and so sees nothing that a failed flush has left in the cache.
    fn open_stopped(&mut self, place: Place) {
        self.processes[place].disk.as_mut().expect("it exists").open();
    }

    /// Makes a file a mirror if its agent says so, or replaces it with an empty mirror. Returns false if the power fails in
    /// the middle, or if the file is corrupt.
    pub(crate) fn prepare_mirror(&mut self, place: Place, config: &ShardConfig) -> bool {
        let host = self.host_of(place);
        let shard = config.shard;
        let Some(agent) = self.agent(host).filter(|it| it.as_mirror(shard, config.replica).is_some()) else {
            return true;
        };
        let terms = agent.directory().mirror_terms(shard);
        self.open_stopped(place);
        let before = self.stored_log(place);

        let sealing = self.sealer_of(place);
        let left = if self.random.chance(50_000) && !self.healed { self.random.below(40) } else { u64::MAX };
        let disk = self.processes[place].disk.as_mut().expect("it exists");
        let superblock = Superblock::open(&disk.beginning(SUPERBLOCK_ZONE))
            .expect("a superblock survives any interruption");
        let terms =
            terms.for_file(&superblock.checkpoint.header, self.cluster.settled_files.contains(&place));
        let made = fork::make_mirror_on(&mut Offline { disk, left, check: &|_, _| () }, sealing, &terms);
        if let Some(file) = before {
            let head = self.stored_head(place);
            self.record(Record::Mirror(shard, MirrorEvent::Converted { file, head }));
        }

        match made {
            Ok(()) => {
                self.cluster.settled_files.remove(&place);
                true
            }
            Err(ForkError::Ahead) => {
                if let Some(file) = before {
                    self.record(Record::Mirror(shard, MirrorEvent::KeptAside { file }));
                }
                self.set_aside(place);
                self.format_file(host, config.clone(), Members::unknown());
                self.prepare_mirror(place, config)
            }
            Err(error) if left == u64::MAX && self.is_victim(place) => {
                self.record(Record::Note(format!("node {host} cannot make {shard:?} a mirror: {error}")));
                self.agent_mut(host).expect("it runs").replica_stopped(shard, config.replica, None);
                false
            }
            Err(error) => {
                assert!(left < u64::MAX, "node {host} cannot make {shard:?} a mirror: {error}");
                self.crash(host, true);
                self.start_after(host, DOWN);
                false
            }
        }
    }

    /// Forks a machine's file, if it has the source. Sometimes the power fails in the middle.
    pub(crate) fn fork_file(&mut self, host: Place, config: &ShardConfig, plan: &ForkPlan) {
        let Some(id) = plan.source else { return self.fork_upload(host, plan) };
        let Some(source) = self.file_on(host, (config.shard, id)) else { return };
        self.open_stopped(source);
        self.read_keys(source);
        let (crash, file) =
            (self.random.chance(300_000).then(|| self.random.below(9)), &mut self.processes[source]);
        let (disk, cipher) = (file.disk.as_mut().expect("it exists"), file.sealing.as_ref());
        let (sealing, envelope) =
            (cipher.map(|it| it.clone() as Arc<dyn Sealing>), cipher.map(|it| it.envelope()));
        let forked = fork::apply(
            &mut Offline { disk, left: crash.unwrap_or(u64::MAX), check: &|_, _| () },
            sealing,
            envelope,
            plan,
        );
        if crash.is_some() {
            self.crash(host, true);
            return self.start_after(host, DOWN);
        }
        match forked {
            Ok(()) => self.rename_file(source, config),
            // The source has run, or has lost unflushed writes, since the operator read it.
            Err(error @ (ForkError::Changed | ForkError::TooShort { .. }))
                if self.is_running(Operation::Recovery) =>
            {
                self.record(Record::Note(format!(
                    "node {host} cannot fork {:?}: {error}",
                    self.key_at(source)
                )));
                self.cluster.faults.failed_forks.push(*plan);
            }
            Err(error) => panic!("node {host} cannot fork {:?}: {error}", self.key_at(source)),
        }
    }

    /// Gives a former mirror's file to a new member, if it can be used. Returns false if the power fails in the middle.
    pub(crate) fn reuse_mirror(&mut self, source: Place, config: &ShardConfig) -> bool {
        let host = self.host_of(source);
        let forks = self.agent(host).expect("it runs").directory().forks_of(config.shard);
        self.open_stopped(source);
        let before = self.stored_log(source);
        let sealing = self.sealer_of(source);
        let crash = (self.random.chance(200_000) && !self.healed).then(|| self.random.below(9));

        let file = &mut self.processes[source];
        let envelope = file.sealing.as_ref().map(|it| it.envelope());
        let disk = file.disk.as_mut().expect("it exists");
        let offline = &mut Offline { disk, left: crash.unwrap_or(u64::MAX), check: &|_, _| () };
        let made = fork::make_successor(offline, sealing, envelope, config.replica, &forks);
        if let Some(file) = before.filter(|_| made == Ok(true)) {
            let head = self.stored_head(source);
            self.record(Record::Mirror(config.shard, MirrorEvent::Reused { file, head }));
        }

        if crash.is_some() {
            self.crash(host, true);
            self.start_after(host, DOWN);
            return false;
        }
        if made.unwrap_or_else(|error| panic!("node {host} cannot reuse {:?}: {error}", self.key_at(source)))
        {
            self.rename_file(source, config);
        }
        true
    }

    /// Moves a file to the place of its new replica id.
    fn rename_file(&mut self, source: Place, config: &ShardConfig) {
        let target = self.format_file(self.host_of(source), config.clone(), Members::unknown());
        let [old, new] = self.processes.get_disjoint_mut([source, target]).expect("a fork has a new id");
        std::mem::swap(&mut old.disk, &mut new.disk);
        std::mem::swap(&mut old.sealing, &mut new.sealing);
        self.lost.lose(source);
    }
}
