//! The thread that stores the cached directory, and formats, opens and deletes data files, in the agent's order.
//!
//! Invariant: no file is touched before the version of the directory that asks for it is durable.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tigerchat_core::directory::agent::IfMissing;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::FileId;
use tigerchat_core::shard::lineage::{ForkPlan, MirrorTerms};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::superblock::ShardConfig;
use tigerchat_core::types::{ClusterId, ReplicaId, ShardId};
use tigerchat_node::{capacity, data_file, health, recovery};
use tigerchat_runtime::disk;
use tigerchat_runtime::error::{Failure, numbered};
use tracing::{error, info, warn};

use super::{Message, Store};
use crate::mailbox::Mailbox;
use crate::outside::read_clocks;
use crate::startup::{self, Opened, ReplicaPlan};

/// The pause before the cache is written again after a failure.
const STORE_RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Task {
    /// It is answered with [`Message::Opened`] or [`Message::Missing`].
    Start(FileId, Box<Start>),
    SetAside(ShardId, ReplicaId),
    /// With the forks that the file may have missed, or `None` if its whole shard may be lost.
    SetUnlistedAside(ShardId, ReplicaId, Option<Vec<ForkPlan>>),
    /// A file that may have the only copy of lost entries is set aside instead.
    Delete(ShardId, ReplicaId, Vec<ForkPlan>),
    /// It is answered with [`Message::Disk`].
    Measure,
}

#[derive(Debug)]
pub(super) struct Start {
    pub(super) config: ShardConfig,
    pub(super) members: Members,
    pub(super) if_missing: IfMissing,
    /// The former mirror whose file is tried before a new one is formatted.
    pub(super) reusable_mirror: Option<ReplicaId>,
    /// The shard's forks, oldest first.
    pub(super) forks: Vec<ForkPlan>,
    pub(super) as_mirror: Option<MirrorTerms>,
    /// The shard must reach this release even if the node holds releases, because edges rely on it.
    pub(super) lowest_release: u32,
}

#[derive(Debug, Default)]
struct Queue {
    /// The newest log, which goes before all tasks and makes older ones unnecessary.
    log: Option<Vec<u8>>,
    /// At most a start and a deletion for each replica that the directory has placed here.
    tasks: VecDeque<Task>,
    is_ending: bool,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug)]
pub(super) struct Files {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
pub(super) struct Worker {
    pub(super) store: Box<dyn Store>,
    pub(super) cluster: ClusterId,
    /// A node that only has an edge works without a cache.
    pub(super) needs_cache: bool,
    pub(super) started: Instant,
    pub(super) main: Arc<Mailbox<Message>>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("nothing panics with the lock")
    }
}

impl Files {
    pub(super) fn start(worker: Worker) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let theirs = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("files".into()).spawn(move || worker.run(&theirs))?;
        Ok(Self { shared, thread })
    }

    pub(super) fn store(&self, log: Vec<u8>) {
        self.shared.lock().log = Some(log);
        self.shared.changed.notify_one();
    }

    pub(super) fn push(&self, task: Task) {
        self.shared.lock().tasks.push_back(task);
        self.shared.changed.notify_one();
    }

    /// Waits for the task in progress and for the cache. The next start repeats the other tasks.
    pub(super) fn stop(self) {
        self.shared.lock().is_ending = true;
        self.shared.changed.notify_one();
        let _ = self.thread.join();
    }
}

impl Worker {
    fn run(&self, shared: &Shared) {
        let mut has_failed = false;
        loop {
            let is_idle =
                |queue: &mut Queue| queue.log.is_none() && queue.tasks.is_empty() && !queue.is_ending;
            let mut queue =
                shared.changed.wait_while(shared.lock(), is_idle).expect("nothing panics with the lock");
            if let Some(log) = queue.log.take() {
                drop(queue);
                let stored = self.store.store_directory(&log);
                if let Some(error) = stored.as_ref().err().filter(|_| !has_failed) {
                    let effect = if self.needs_cache {
                        "no replica starts here"
                    } else {
                        "each start needs another node"
                    };
                    warn!("cannot store the directory in the data folder, so {effect}: {error}");
                }
                has_failed = stored.is_err();
                let mut queue = shared.lock();
                if has_failed && self.needs_cache && !queue.is_ending {
                    queue.log.get_or_insert(log);
                    drop(shared.changed.wait_timeout_while(queue, STORE_RETRY, |queue| !queue.is_ending));
                }
                continue;
            }
            let Some(task) = queue.tasks.pop_front().filter(|_| !queue.is_ending) else { return };
            drop(queue);
            match task {
                Task::Start(file, start) => self.start(file, *start),
                Task::SetAside(shard, replica) => {
                    recovery::files::set_aside(&self.store.path(shard, replica));
                }
                Task::SetUnlistedAside(shard, replica, forks) => {
                    self.set_unlisted_aside(shard, replica, forks.as_deref());
                }
                Task::Delete(shard, replica, forks) => self.delete(shard, replica, &forks),
                Task::Measure => self.measure(),
            }
        }
    }

    fn measure(&self) {
        let path = self.store.path(ShardId(0), ReplicaId(0));
        let disk = path.parent().and_then(|folder| rustix::fs::statvfs(folder).ok());
        let (free, total) = disk.map_or((0, 0), |it| (it.f_bavail * it.f_frsize, it.f_blocks * it.f_frsize));
        self.main.post(&mut vec![Message::Disk(free, total)]);
    }

    fn start(&self, file: FileId, start: Start) {
        let (shard, replica) = (start.config.shard.0, start.config.replica.0);
        let opened = catch_unwind(AssertUnwindSafe(|| self.open(start)));
        let opened = opened.unwrap_or_else(|_| Err("opening its data file panicked".into()));
        let Some(opened) = opened.transpose() else {
            return self.main.post(&mut vec![Message::Missing(file)]);
        };
        match &opened {
            Ok(opened) => info!(shard, "{}", opened.line),
            Err(error) => error!(shard, replica, "cannot start a replica, the others continue: {error}"),
        }
        self.main
            .post(&mut vec![Message::Opened(file, opened.map(Box::new).map_err(|error| error.to_string()))]);
    }

    fn open(&self, start: Start) -> Result<Option<Opened>, Failure> {
        let Start { ref config, members, if_missing, reusable_mirror, forks, as_mirror, lowest_release } =
            start;
        let path = &self.store.path(config.shard, config.replica);
        health::forget_unlisted(path);
        if let (IfMissing::Fork(plan), true) = (&if_missing, data_file::is_absent(path)) {
            self.store.fork(plan, &forks, path)?;
        }
        if let Some(mirror) = reusable_mirror.filter(|_| data_file::is_absent(path)) {
            self.store.reuse_mirror(mirror, config, &forks)?;
        }
        if data_file::is_absent(path) {
            if if_missing != IfMissing::Format {
                return Ok(None);
            }
            self.format(path, config, members)?;
        }
        let mut superblock = data_file::superblock_of(path)?;
        if let Some(cause) = self.mismatch(path, &superblock.config, config.shard, config.replica) {
            return Err(numbered(ErrorCode::ConfigConflict, cause).into());
        }

        if let Some(terms) = &as_mirror {
            self.store.make_mirror(path, terms)?;
            // The file was set aside. A mirror has no vote, so it may begin again under its id.
            if data_file::is_absent(path) {
                self.format(path, config, Members::unknown())?;
                self.store.make_mirror(path, terms)?;
                superblock = data_file::superblock_of(path)?;
            }
        }

        let key = self.store.key(Some(superblock.envelope.is_some()))?;
        let mut plan = ReplicaPlan { key: key.as_ref(), ..self.store.plan() };
        plan.hold_from = plan.hold_from.and(Some(lowest_release));
        Ok(Some(startup::open_replica(path, &plan, &|| read_clocks(self.started))?))
    }

    fn format(&self, path: &Path, config: &ShardConfig, members: Members) -> Result<(), Failure> {
        let key = self.store.key(None)?;
        capacity::check(path, config)?;
        info!(file = %path.display(), bytes = config.layout.hot_size(), "formatting a new data file");
        data_file::create_folder_of(path)?;
        data_file::format(path, config, members, key.as_ref())?;
        Ok(())
    }

    fn mismatch(
        &self,
        path: &Path,
        found: &ShardConfig,
        shard: ShardId,
        replica: ReplicaId,
    ) -> Option<String> {
        let name = |cluster, shard: ShardId, replica: ReplicaId| {
            format!("replica {} of shard {} of cluster {cluster}", replica.0, shard.0)
        };
        let (expected, found) =
            (name(self.cluster, shard, replica), name(found.cluster, found.shard, found.replica));
        (expected != found).then(|| format!("expected {expected} in {}, found {found}", path.display()))
    }

    fn set_unlisted_aside(&self, shard: ShardId, replica: ReplicaId, forks: Option<&[ForkPlan]>) {
        let path = &self.store.path(shard, replica);
        if data_file::is_absent(path) {
            return;
        }

        match self.settle_unless_ahead(path, replica, forks) {
            Ok(()) => recovery::files::set_aside(path),
            Err(error) => warn!(file = %path.display(), "cannot set a data file aside: {error}"),
        }

        // The next start tries again.
        if !data_file::is_absent(path) {
            health::report_unlisted(path);
        }
    }

    /// `reconcile` would otherwise repeat the changes that the current history has made since its last fork.
    fn settle_unless_ahead(
        &self,
        path: &Path,
        replica: ReplicaId,
        forks: Option<&[ForkPlan]>,
    ) -> Result<(), Failure> {
        let members = data_file::superblock_of(path)?.members;
        let mut compared = forks.unwrap_or_default().to_vec();
        compared.retain(|plan| plan.may_be_missed_by(replica, &members));

        // This also fails if another process has the file open.
        let is_ahead = self.store.is_ahead(path, &compared)?;
        if forks.is_some() && !is_ahead {
            recovery::lost::mark_settled(path)?;
        }
        Ok(())
    }

    fn delete(&self, shard: ShardId, replica: ReplicaId, forks: &[ForkPlan]) {
        let path = &self.store.path(shard, replica);
        let superblock = data_file::superblock_of(path).ok();
        if let Some(cause) =
            superblock.as_ref().and_then(|found| self.mismatch(path, &found.config, shard, replica))
        {
            return warn!("not deleting a data file: {cause}");
        }

        if !forks.is_empty() && !data_file::is_absent(path) {
            // The failure may be temporary, and nothing shows that the file is not ahead of the fork.
            if superblock.is_none() {
                return recovery::files::set_aside(path);
            }
            match self.store.is_ahead(path, forks) {
                Ok(false) => {}
                Ok(true) => return recovery::files::set_aside(path),
                Err(error) => return warn!("not deleting a data file that may have lost entries: {error}"),
            }
        }

        let file = path.display();
        let removed =
            std::fs::remove_file(path).or_else(|error| disk::NewFile::remove_leftover(path).or(Err(error)));
        match removed.and_then(|()| disk::flush_folder_of(path)) {
            Ok(()) => info!(%file, "deleted the data file of a replica that has left its shard"),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                warn!(%file, "cannot delete the data file of a replica that has left its shard: {error}");
            }
        }
    }
}
