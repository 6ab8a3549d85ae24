//! The witnesses of forks that the nodes keep, and the nodes' answers to a command that reads and settles them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use tigerchat_core::chat::lost::{ChangeSink, LostChange};
use tigerchat_core::directory::{Directory, DirectoryLog};
use tigerchat_core::fork::reconcile::{
    Evidence, Findings, OldFile, Step, Unreadable, WitnessName, plan_directory, read_lost,
};
use tigerchat_core::fork::{self, ForkError};
use tigerchat_core::offline::Stopped;
use tigerchat_core::shard::lineage::{ForkPoint, Survivor};
use tigerchat_core::store::sealing::Sealer;
use tigerchat_core::types::ShardId;
use tigerchat_core::wire::chat::MessageEvent;

use crate::disk::Image;
use crate::observe::histories::History;
use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;

struct Changes(Vec<LostChange>);

impl ChangeSink for Changes {
    fn entry(&mut self, _: &MessageEvent<'_>) {}

    fn change(&mut self, change: LostChange) {
        self.0.push(change);
    }
}

/// A copy of a stopped replica's file.
pub(crate) struct StoredFile {
    pub(crate) host: Place,
    /// No other witness has it.
    pub(crate) name: String,
    pub(crate) shard: ShardId,
    pub(crate) assessed: Result<Survivor, ForkError>,
    place: Place,
    history: History,
    image: Image,
    keys: Sealer,
    /// A fault has damaged a sector, which has not been written since.
    is_damaged: bool,
}

impl StoredFile {
    fn is_in_transfer(&self) -> bool {
        let stopped =
            Stopped::read_sealed(self.keys.clone(), &mut |offset, into| self.image.read(offset, into));
        stopped.is_ok_and(|it| it.superblock.transferring)
    }

    fn search(&self, fork: ForkPoint) -> Findings {
        let mut read = |offset, into: &mut [u8]| self.image.read(offset, into);
        let stopped = Stopped::read_survivor(self.keys.clone(), &mut read)
            .map_err(|error| Unreadable(format!("{error:?}")))?;

        let mut changes = Changes(Vec::new());
        read_lost(&stopped, fork, self.keys.as_deref(), &mut read, &mut changes)
            .map_err(|error| Unreadable(format!("{error:?}")))?;
        Ok(changes.0)
    }
}

/// The files of a region that is about to rejoin.
#[derive(Default)]
pub(crate) struct RegionFiles {
    /// All that the nodes within reach have.
    pub(crate) stored: Vec<StoredFile>,
    /// Those that the command has asked for.
    pub(crate) listed: Vec<OldFile>,
}

struct LostDirectory {
    host: Place,
    name: String,
    log: DirectoryLog,
}

#[derive(Default)]
pub(crate) struct Witnesses {
    /// The files that were set aside, until they are settled.
    abandoned: Vec<StoredFile>,
    /// The copies of the directory that nodes have kept, until they are settled.
    directories: Vec<LostDirectory>,
    /// For the checker: each directory that a fork has replaced on a node, whether the node has kept it or not.
    replaced: Vec<(Place, Arc<Directory>)>,
}

/// What a command has read, and what it could have read.
pub(super) struct Gathered {
    pub(super) evidence: Evidence,
    /// The last op of each shard's longest old log.
    pub(super) heads: BTreeMap<ShardId, u64>,
}

impl World<'_> {
    pub(crate) fn copy_file(&self, place: Place) -> StoredFile {
        let (shard, replica) = self.key_at(place);
        let host = self.host_of(place);
        let name = format!("n{host}/{}-{}-{}", shard.0, replica.0, self.now.0);

        let keys = self.current_keys(place);
        let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
        let image = disk.cached_image();
        let assessed = fork::assess(keys.clone(), &mut |offset, into| image.read(offset, into));
        let history = self.history_at(place);
        StoredFile { host, name, shard, assessed, place, history, image, keys, is_damaged: disk.has_damage() }
    }

    /// Keeps a copy of a file that is set aside, because its place may get a new one.
    pub(crate) fn keep_abandoned_file(&mut self, place: Place) {
        let file = self.copy_file(place);
        // A file that never had its shard's log has lost nothing.
        if file.assessed != Err(ForkError::Empty) {
            self.cluster.witnesses.abandoned.push(file);
        }
    }

    /// Keeps a node's cached directory before `new` replaces it, if a fork has lost changes of it that matter.
    pub(crate) fn keep_lost_directory(&mut self, host: Place, new: &[u8]) {
        let cached = &self.cluster.machines[host].cached[..];
        if host >= self.nodes() || new.starts_with(cached) {
            return;
        }

        let [old, new] =
            [cached, new].map(|it| DirectoryLog::decode(it).expect("an agent stores a valid log"));
        if old.directory().position().0 < new.directory().position().0 {
            self.cluster.witnesses.replaced.push((host, old.directory().clone()));
        }
        if !plan_directory(&old, &new, None).is_empty() {
            let name = format!("n{host}/directory-{}", self.now.0);
            self.cluster.witnesses.directories.push(LostDirectory { host, name, log: old });
        }
    }

    /// Whether a machine answers the operator whenever it runs.
    fn can_answer(&self, host: Place) -> bool {
        let machine = &self.cluster.machines[host];
        machine.is_installed && !machine.is_out_of_reach
    }

    fn answers_now(&self, host: Place) -> bool {
        self.can_answer(host) && self.answering_agent(host).is_some()
    }

    /// The directories that forks have replaced on the nodes within reach.
    pub(crate) fn replaced_directories(&self) -> impl Iterator<Item = &Directory> {
        let replaced = self.cluster.witnesses.replaced.iter();
        replaced.filter(|(host, _)| self.can_answer(*host)).map(|(_, it)| &**it)
    }

    /// Checks that the nodes within reach run, as far as they are among the `old` nodes or have a witness.
    pub(crate) fn check_witnesses(&self, old: &[Place]) -> Result<(), String> {
        let Witnesses { abandoned, directories, .. } = &self.cluster.witnesses;
        let keepers = abandoned.iter().map(|it| it.host).chain(directories.iter().map(|it| it.host));
        match keepers.chain(old.iter().copied()).find(|it| self.can_answer(*it) && !self.answers_now(*it)) {
            Some(host) => Err(format!("node {host} has witnesses, and is down")),
            None => Ok(()),
        }
    }

    /// Asks the nodes for their witnesses, and has them search the files that the command chooses.
    pub(super) fn gather_evidence(&mut self, region: &RegionFiles) -> Gathered {
        let directory = self.cluster.seen.directory.clone();
        let witnesses = &self.cluster.witnesses;
        let mut evidence = Evidence::new(region.listed.clone());
        for lost in witnesses.directories.iter().filter(|it| self.answers_now(it.host)) {
            let node = self.cluster.setup.entry(lost.host).name;
            evidence.add_directory(Some(&node), lost.name.clone(), lost.log.clone());
        }

        let abandoned = Vec::from_iter(witnesses.abandoned.iter().filter(|it| self.answers_now(it.host)));
        for file in &abandoned {
            let node = self.cluster.setup.entry(file.host).name;
            let assessed = file.assessed.as_ref().copied().map_err(ToString::to_string);
            evidence.add_abandoned(&node, file.name.clone(), file.shard, assessed);
        }
        evidence.leave_out_older_nodes(&directory).expect("upgrades end before a fork");

        let mut readable = Vec::from_iter(region.stored.iter().chain(abandoned));
        let mut notes = Vec::new();
        let mut doubted = BTreeSet::new();
        let Ok(()) = evidence.read_files(&directory, |file, fork| {
            let at = readable.iter().position(|it| it.name == file.name).expect("its node has listed it");
            let findings = readable[at].search(fork);
            if findings.is_err() {
                readable.remove(at);
            }

            if findings.iter().flatten().any(LostChange::doubts_room_deletions) {
                doubted.insert(file.shard);
            }

            let count = findings.as_ref().map(Vec::len);
            notes.push(format!(
                "console: {} is read from {fork:?} to op {}: {count:?}",
                file.name, file.survivor.head
            ));
            Ok::<_, Infallible>(findings)
        });

        let longest = longest_logs(self, &directory, &readable);
        notes.into_iter().for_each(|note| self.record(Record::Note(note)));
        let mut heads = BTreeMap::new();
        for OldLog { shard, fork, head, .. } in longest {
            self.note_witness(shard, fork.op, head);
            if doubted.contains(&shard) {
                self.report_unlisted_deletions(shard, fork.op, head);
            }
            heads.entry(shard).or_insert(head);
        }
        Gathered { evidence, heads }
    }

    /// Whether a step stands for an unreadable file that a fault or an unfinished state transfer has damaged.
    pub(super) fn reads_damaged_witness(&self, step: &Step, region: &RegionFiles) -> bool {
        let mut files = region.stored.iter().chain(&self.cluster.witnesses.abandoned);
        let file = files.find(|file| step.what.starts_with(&format!("read {} on ", file.name)));
        file.is_some_and(|file| file.is_damaged || file.is_in_transfer())
    }

    pub(super) fn settle_witnesses(&mut self, names: &[WitnessName], region: &RegionFiles) {
        let is_named = |name: &str| names.iter().any(|it| it.name == name);
        self.cluster.witnesses.abandoned.retain(|it| !is_named(&it.name));
        self.cluster.witnesses.directories.retain(|it| !is_named(&it.name));

        let settled = region.stored.iter().filter(|it| is_named(&it.name));
        self.cluster.settled_files.extend(settled.map(|it| it.place));
    }
}

/// A log that has missed a fork, with the view of its last entry, and its last op that no later view has replaced.
struct OldLog {
    shard: ShardId,
    fork: ForkPoint,
    view: u64,
    head: u64,
}

/// The longest log beyond each fork. The checkers expect its restrictions, whichever files the command has read.
fn longest_logs(world: &World<'_>, directory: &Directory, files: &[&StoredFile]) -> Vec<OldLog> {
    let mut logs = Vec::from_iter(files.iter().filter_map(|file| {
        let survivor = file.assessed.as_ref().ok()?;
        let fork = ForkPoint::missed_by(survivor, &directory.fork_points(file.shard))?;

        // A deposed primary may have other entries than those that a later view has committed at the same ops.
        let replaced = world.first_op_after_view(file.history, survivor.view);
        let head = replaced.map_or(survivor.head, |op| (op - 1).max(survivor.committed).min(survivor.head));
        Some(OldLog { shard: file.shard, fork, view: survivor.view, head })
    }));

    logs.sort_by_key(|it| (it.shard, Reverse((it.fork.op, it.fork.time, it.view, it.head))));
    logs.dedup_by_key(|it| (it.shard, it.fork));
    logs
}
