//! The replicas of a development cluster, each on a thread that can be killed and started again. With many shards, each
//! thread is a node with a replica of every shard.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use tigerchat_core::directory::NodeId;
use tigerchat_core::node::Node;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::{ClusterId, ReplicaId};
use tigerchat_core::vsr::replica::{Stages, Status};
use tigerchat_node::admin::{self, Report, SharedReport};
use tigerchat_node::data_file::superblock_of;
use tigerchat_node::metrics::Placement;
use tigerchat_runtime::disk::Mode;
use tigerchat_runtime::net::dialer::Target;
use tigerchat_runtime::net::endpoint::Endpoint;
use tigerchat_runtime::net::peers::PeerOptions;
use tigerchat_runtime::shard::{SHARD, replica_address};
use tigerchat_runtime::thread::JoinHandle;
use tigerchat_server::hosting::{AgentPlan, Store as _};
use tigerchat_server::reactor::{Handle, Reactor};
use tigerchat_server::startup::{self, StartError};

use super::shards::{self, Folder};
use super::{REPLICAS, spawn};

/// A replica's loop and its thread.
type Running = (Handle, JoinHandle<()>);

#[derive(Debug)]
pub(crate) struct Replicas {
    /// `None` without a directory.
    pub shards: Option<u32>,
    folders: Vec<Folder>,
    addresses: Vec<SocketAddr>,
    /// Empty once the cluster has stopped.
    running: Mutex<Vec<Option<Running>>>,
    seen: Arc<Mutex<[Seen; REPLICAS as usize]>>,
    reports: [SharedReport; REPLICAS as usize],
}

/// A replica's state after its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
    pub is_running: bool,
    /// Of shard 1.
    pub is_primary: bool,
    /// The time that it spent in each commit stage while it was primary, over all shards.
    pub stages: Stages,
}

impl Seen {
    fn of(node: &Node) -> Self {
        let replicas =
            || node.replicas().map(|(_, replica)| replica).filter(|it| it.config().shard != DIRECTORY);
        let first =
            replicas().find(|replica| replica.config().shard == SHARD).map(|replica| replica.observe());
        let is_primary = first.is_some_and(|state| state.is_primary && state.status == Status::Normal);
        Self {
            is_running: true,
            is_primary,
            stages: replicas().map(|it| it.stages()).fold(Stages::default(), sum),
        }
    }
}

pub(crate) fn sum(all: Stages, one: Stages) -> Stages {
    Stages {
        entries: all.entries + one.entries,
        requests: all.requests + one.requests,
        batch_wait: all.batch_wait + one.batch_wait,
        quorum: all.quorum + one.quorum,
        commit: all.commit + one.commit,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

impl Replicas {
    /// Also returns a line about each replica.
    pub(crate) fn start_all(
        root: &Path,
        cluster: ClusterId,
        mode: Mode,
        shards: Option<u32>,
    ) -> Result<(Self, Vec<String>), StartError> {
        let any_port = Endpoint::Socket((Ipv4Addr::LOCALHOST, 0).into());
        let bound =
            (0..REPLICAS).map(|_| startup::bind(&any_port, "peers")).collect::<Result<Vec<_>, _>>()?;
        let (listeners, addresses): (Vec<_>, _) = bound.into_iter().unzip();
        let folders: Vec<Folder> =
            (0..REPLICAS).map(|id| Folder { root: root.into(), cluster, id, mode }).collect();
        let replicas = Self {
            shards: shards::count(&folders, shards),
            folders,
            addresses,
            running: Mutex::default(),
            seen: Arc::default(),
            reports: Default::default(),
        };
        let mut lines = Vec::new();
        for (id, listener) in (0..).zip(listeners) {
            let (running, line) = replicas.spawn(id, listener)?;
            lock(&replicas.running).push(Some(running));
            lines.push(line);
        }
        Ok((replicas, lines))
    }

    pub(crate) fn targets(&self) -> Vec<Target> {
        (0..).zip(&self.addresses).map(|(id, socket)| Target::unnamed(replica_address(id), *socket)).collect()
    }

    pub(crate) fn seen(&self) -> [Seen; REPLICAS as usize] {
        *lock(&self.seen)
    }

    pub(crate) fn report(&self, id: u16) -> &SharedReport {
        &self.reports[usize::from(id)]
    }

    /// The placement as a running node sees it, if possible the coordinator.
    pub(crate) fn placement(&self) -> Option<Arc<Placement>> {
        let running = self.reports.iter().zip(self.seen()).filter(|(_, seen)| seen.is_running);
        running.filter_map(|(report, _)| admin::placement_of(report)).max_by_key(|it| it.coordinates)
    }

    fn spawn(&self, id: u16, listener: TcpListener) -> Result<(Running, String), StartError> {
        let (at, mut targets) = (usize::from(id), self.targets());
        targets.remove(at);
        let peers = PeerOptions {
            replica: Some(ReplicaId(id)),
            listener: Some(listener),
            targets,
            ..PeerOptions::default()
        };
        *lock(self.report(id)) = Report::default();
        let mut reactor = Reactor::new(peers, Arc::clone(self.report(id)))?;
        let line = self.fill(&mut reactor, &self.folders[at])?;
        let (handle, seen) = (reactor.handle(), Arc::clone(&self.seen));
        lock(&seen)[at].is_running = true;
        let thread = spawn(&format!("replica-{id}"), move || {
            let note = |node: &Node| lock(&seen)[at] = Seen::of(node);
            if let Err(error) = reactor.run(|node, _| note(node)) {
                tracing::error!(replica = id, "a replica stopped, the others continue: {error}");
            }
            let seen = &mut lock(&seen)[at];
            (seen.is_running, seen.is_primary) = (false, false);
        });
        Ok(((handle, thread), line))
    }

    /// Gives a loop its first replica, its agent or both. Returns a line about it.
    fn fill(&self, reactor: &mut Reactor, folder: &Folder) -> Result<String, StartError> {
        let path = shards::first_file(&folder.root, folder.id);
        let Some(count) = self.shards else { return startup::add_replica(reactor, &path, &folder.plan()) };
        let (log, mut first) = (folder.cached(), None);
        if !log.directory().exists() {
            startup::add_replica(reactor, &path, &folder.plan())?;
            first = Some(superblock_of(&path)?.config);
        }
        let plan = shards::agent(folder.cluster, NodeId(folder.id).address(), count, first.as_ref());
        reactor.set_agent(AgentPlan { log, store: Some(Box::new(folder.clone())), ..plan })?;
        Ok(format!(
            "node {} of {REPLICAS} in cluster {}, with {count} shards, {}",
            folder.id,
            folder.cluster,
            folder.root.display()
        ))
    }

    /// Ends a replica as a crash would, without a leader transfer.
    pub(crate) fn kill(&self, id: u16) {
        if let Some((handle, thread)) = lock(&self.running).get_mut(usize::from(id)).and_then(Option::take) {
            handle.abort();
            let _ = thread.join();
        }
    }

    /// Starts a replica, unless it runs.
    pub(crate) fn start(&self, id: u16) -> Result<(), StartError> {
        let (at, mut running) = (usize::from(id), lock(&self.running));
        if let Some(slot) =
            running.get_mut(at).filter(|slot| slot.as_ref().is_none_or(|it| it.1.is_finished()))
        {
            let (listener, _) = startup::bind(&Endpoint::Socket(self.addresses[at]), "peers")?;
            *slot = Some(self.spawn(id, listener)?.0);
        }
        Ok(())
    }

    /// Stops all replicas, and waits until they have finished their disk writes.
    pub(crate) fn stop(&self) {
        let running: Vec<_> = std::mem::take(&mut *lock(&self.running)).into_iter().flatten().collect();
        running.iter().for_each(|(handle, _)| handle.stop());
        running.into_iter().for_each(|(_, thread)| drop(thread.join()));
    }
}
