//! The replicas of a development cluster, each on a thread that can be killed and started again.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;

use tigerchat_core::node::Node;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Stages, Status, Timeouts};

use super::{REPLICAS, spawn};
use crate::disk::Mode;
use crate::net::dialer::Target;
use crate::net::endpoint::Endpoint;
use crate::net::peers::PeerOptions;
use crate::server::admin::{Report, SharedReport};
use crate::server::metrics::Host;
use crate::server::reactor::{Handle, Reactor};
use crate::server::replica_address;
use crate::server::startup::{self, ReplicaPlan, StartError};

/// A replica's loop and its thread.
type Running = (Handle, JoinHandle<()>);

#[derive(Debug)]
pub struct Replicas {
    folder: PathBuf,
    mode: Mode,
    addresses: Vec<SocketAddr>,
    /// Empty once the cluster has stopped.
    running: Mutex<Vec<Option<Running>>>,
    seen: Arc<Mutex<[Seen; REPLICAS as usize]>>,
    reports: [SharedReport; REPLICAS as usize],
}

/// A replica's state after its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub is_running: bool,
    pub is_primary: bool,
    /// The time that it spent in each commit stage while it was primary.
    pub stages: Stages,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nothing panics with the lock")
}

impl Replicas {
    /// Also returns a line about each replica.
    pub fn start_all(folder: &Path, mode: Mode) -> Result<(Self, Vec<String>), StartError> {
        let any_port = Endpoint::Socket((Ipv4Addr::LOCALHOST, 0).into());
        let bound =
            (0..REPLICAS).map(|_| startup::bind(&any_port, "peers")).collect::<Result<Vec<_>, _>>()?;
        let (listeners, addresses): (Vec<_>, _) = bound.into_iter().unzip();
        let replicas = Self {
            folder: folder.into(),
            mode,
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

    pub fn targets(&self) -> Vec<Target> {
        (0..).zip(&self.addresses).map(|(id, socket)| Target::unnamed(replica_address(id), *socket)).collect()
    }

    pub fn seen(&self) -> [Seen; REPLICAS as usize] {
        *lock(&self.seen)
    }

    pub fn report(&self, id: u16) -> &SharedReport {
        &self.reports[usize::from(id)]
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
        let path = self.folder.join(format!("replica-{id}.tigerchat"));
        *lock(self.report(id)) = Report { host: Host::with_data_file(path.clone()), ..Report::default() };
        let mut reactor = Reactor::new(peers, Arc::clone(self.report(id)))?;
        let (timeouts, protocol) = (Timeouts::default(), ProtocolTimeouts::default());
        let plan = ReplicaPlan { mode: self.mode, hold_release: false, key: None, timeouts, protocol };
        let line = startup::add_replica(&mut reactor, &path, &plan)?;
        let (handle, seen) = (reactor.handle(), Arc::clone(&self.seen));
        lock(&seen)[at].is_running = true;
        let thread = spawn(&format!("replica-{id}"), move || {
            let note = |node: &Node| {
                if let Some((_, replica)) = node.replicas().next() {
                    let state = replica.observe();
                    let is_primary = state.is_primary && state.status == Status::Normal;
                    lock(&seen)[at] = Seen { is_running: true, is_primary, stages: replica.stages() };
                }
            };
            if let Err(error) = reactor.run(note) {
                tracing::error!(replica = id, "a replica stopped, the others continue: {error}");
            }
            let seen = &mut lock(&seen)[at];
            (seen.is_running, seen.is_primary) = (false, false);
        });
        Ok(((handle, thread), line))
    }

    /// Ends a replica as a crash would, without a leader transfer.
    pub fn kill(&self, id: u16) {
        if let Some((handle, thread)) = lock(&self.running).get_mut(usize::from(id)).and_then(Option::take) {
            handle.abort();
            let _ = thread.join();
        }
    }

    /// Starts a replica, unless it runs.
    pub fn start(&self, id: u16) -> Result<(), StartError> {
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
    pub fn stop(&self) {
        let running: Vec<_> = std::mem::take(&mut *lock(&self.running)).into_iter().flatten().collect();
        running.iter().for_each(|(handle, _)| handle.stop());
        running.into_iter().for_each(|(_, thread)| drop(thread.join()));
    }
}
