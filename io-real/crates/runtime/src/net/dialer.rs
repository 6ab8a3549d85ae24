//! The nodes that this process connects to, and when.
//!
//! Of two replicas, the one with the lower id connects; a node without a replica connects to all. The other side probes
//! the peer's port after the link breaks: if the connection is refused, the peer's process is gone, which speeds up
//! failover. It keeps probing, because a killed process may close its listener last. A node that nobody has connected to
//! for [`UNDIALED`] connects by itself: it may have been removed, and must learn of that.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::Waker;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::shard::membership::{Member, Members};
use tigerchat_core::types::{Address, ReplicaId, ShardId};

use super::endpoint::{Endpoint, is_loopback};
use super::error::LinkError;
use super::link::{Arrived, Expected};
use crate::channel::{self, TryRecvError};
use crate::error::numbered;
use crate::thread;

const BACKOFF_FIRST: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// The wait after a rejection or a failed lookup, which rarely go away by themselves.
const BACKOFF_SLOW: Duration = Duration::from_secs(1);
const UNDIALED: Duration = Duration::from_secs(3);
/// A name is looked up again before a connection attempt if its addresses are older than this.
const RESOLVED_FOR: Duration = Duration::from_secs(1);

/// A node that hosts replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub node: String,
    pub endpoint: Endpoint,
    pub replicas: Vec<Address>,
}

impl Target {
    /// A replica that is known by its address alone.
    pub fn unnamed(replica: Address, socket: SocketAddr) -> Self {
        Self { node: replica.to_string(), endpoint: Endpoint::Socket(socket), replicas: vec![replica] }
    }

    /// A member at the loopback address that it joined with.
    pub fn of_member(shard: ShardId, member: &Member) -> Option<Self> {
        let socket: SocketAddr = std::str::from_utf8(&member.address).ok()?.parse().ok()?;
        is_loopback(socket.ip())
            .then(|| Self::unnamed(Address::Replica { shard, replica: member.id }, socket))
    }

    pub(crate) fn expected(&self) -> Expected {
        Expected { node: self.node.clone(), replicas: self.replicas.clone() }
    }
}

#[derive(Debug)]
pub(crate) struct Dialer {
    /// The id of this process's replica.
    local: Option<ReplicaId>,
    nodes: Vec<Dialed>,
    /// The newest known members of each shard.
    members: Vec<(ShardId, Members)>,
    waker: Arc<Waker>,
}

/// A target and the state of the attempts to reach it.
#[derive(Debug)]
struct Dialed {
    target: Target,
    /// It came from a flag or the configuration. That outranks the address in the log, which may predate a move or restore.
    is_configured: bool,
    /// The next attempt. `None` while one is in progress or a link is up.
    due: Option<Instant>,
    backoff: Duration,
    /// Since when there has been no link. `None` while there is one.
    down_since: Option<Instant>,
    /// Its loss has not been reported as [`Arrived::Reset`] yet.
    was_up: bool,
    /// The existing link is to be replaced.
    renews: bool,
    is_logged: bool,
    sockets: Vec<SocketAddr>,
    /// Attempts go through `sockets` in turn. The process is gone when all of them refuse.
    failures: usize,
    refusals: usize,
    resolved: Option<Instant>,
    lookup: Option<channel::Receiver<io::Result<Vec<SocketAddr>>>>,
}

impl Dialer {
    pub(crate) fn new(local: Option<ReplicaId>, targets: Vec<Target>, waker: Arc<Waker>) -> Self {
        let mut dialer = Self { local, nodes: Vec::new(), members: Vec::new(), waker };
        dialer.configure(targets);
        dialer
    }

    /// Replaces the configured targets. Nodes that were waiting out a backoff are tried at once.
    pub(crate) fn configure(&mut self, targets: Vec<Target>) {
        self.nodes
            .retain(|node| !node.is_configured || targets.iter().any(|new| new.node == node.target.node));
        targets.into_iter().for_each(|target| self.insert(target, true));
        let now = Instant::now();
        self.nodes.iter_mut().for_each(|node| node.due = node.due.map(|_| now));
    }

    fn insert(&mut self, target: Target, is_configured: bool) {
        match self.nodes.iter_mut().find(|node| node.target.node == target.node) {
            Some(node) if node.target == target => {}
            Some(node) => {
                let (due, down_since, was_up) = (node.due, node.down_since, node.was_up);
                *node = Dialed { due, down_since, was_up, ..Dialed::new(target, is_configured) };
            }
            None => self.nodes.push(Dialed::new(target, is_configured)),
        }
    }

    /// Stops connecting to replicas that are no members. If `learns`, which is for plain links, the loopback addresses that
    /// members joined with become targets.
    pub(crate) fn members_changed(&mut self, shard: ShardId, members: &Members, learns: bool) {
        if self.members.iter().any(|(known, newest)| *known == shard && newest.number >= members.number) {
            return;
        }
        self.members.retain(|(known, _)| *known != shard);
        self.members.push((shard, members.clone()));
        let local = self.local;
        for member in members.list().iter().filter(|member| Some(member.id) != local) {
            let address = Address::Replica { shard, replica: member.id };
            if self.nodes.iter().any(|node| node.is_configured && node.target.replicas.contains(&address)) {
                continue;
            }
            if !learns {
                tracing::warn!(replica = member.id.0, "a member of the shard is not listed under [nodes]");
            } else if let Some(target) = Target::of_member(shard, member) {
                self.insert(target, false);
            }
        }
    }

    /// With a directory, every configured node is wanted, whatever the members of one shard are.
    pub(crate) fn forget_members(&mut self) {
        self.members.clear();
        self.nodes.retain(|node| node.is_configured);
    }

    /// Replaces every link by a new one. The old link serves until the new one is open.
    pub(crate) fn renew_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.down_since.is_none()) {
            (node.renews, node.due) = (true, Some(Instant::now()));
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let waiting = self.nodes.iter().filter(|node| !node.waits_for_lookup());
        waiting.filter_map(|node| self.next_attempt(node)).min()
    }

    fn next_attempt(&self, node: &Dialed) -> Option<Instant> {
        let is_member = |address: &Address| {
            let Address::Replica { shard, replica } = *address else { return false };
            self.members.iter().all(|(known, members)| *known != shard || members.get(replica).is_some())
        };
        let due = node.due.filter(|_| node.target.replicas.iter().any(is_member))?;
        let is_active = node.was_up || connects_first(self.local, &node.target);
        Some(node.down_since.filter(|_| !is_active).map_or(due, |since| due.max(since + UNDIALED)))
    }

    /// The connections to attempt now. Each must be followed by [`Self::link_up`] or [`Self::attempt_ended`].
    pub(crate) fn take_due(&mut self, now: Instant) -> Vec<(SocketAddr, Expected)> {
        let mut attempts = Vec::new();
        for at in 0..self.nodes.len() {
            self.nodes[at].finish_lookup(now);
            if self.next_attempt(&self.nodes[at]).is_none_or(|due| due > now) {
                continue;
            }
            let node = &mut self.nodes[at];
            node.start_lookup(now, &self.waker);
            if !node.sockets.is_empty() {
                node.due = None;
                attempts.push((node.sockets[node.failures % node.sockets.len()], node.target.expected()));
            }
        }
        attempts
    }

    /// Whether a TCP connection to `name` that has just been established should become a link. If not, it was a probe.
    pub(crate) fn wants_link(&self, name: &str) -> bool {
        self.nodes.iter().find(|node| node.target.node == name).is_some_and(|node| {
            let is_overdue = |since: Instant| since.elapsed() >= UNDIALED;
            node.renews
                || node
                    .down_since
                    .is_some_and(|since| connects_first(self.local, &node.target) || is_overdue(since))
        })
    }

    /// An attempt produced no link: it failed with `error`, or was a probe.
    pub(crate) fn attempt_ended(
        &mut self,
        name: &str,
        error: Option<&LinkError>,
        arrived: &mut Vec<Arrived>,
    ) {
        let Some(node) = self.nodes.iter_mut().find(|node| node.target.node == name) else { return };
        let is_rejection = error.is_some_and(|error| error.rejection().is_some());
        let wait = if is_rejection { BACKOFF_SLOW } else { node.backoff };
        node.due = (node.down_since.is_some() || node.renews).then(|| Instant::now() + wait);
        node.backoff = (node.backoff * 2).min(BACKOFF_MAX);
        node.failures += usize::from(error.is_some());
        node.refusals =
            if error.is_some_and(LinkError::is_refused_connection) { node.refusals + 1 } else { 0 };
        if node.down_since.is_some() && node.refusals >= node.sockets.len().max(1) && node.was_up {
            node.was_up = false;
            arrived.extend(node.target.replicas.iter().copied().map(Arrived::Reset));
        }
        if let Some(error) = error.filter(|_| !is_rejection) {
            node.log_outage(error);
        }
    }

    pub(crate) fn link_up(&mut self, address: Address) {
        for node in self.nodes.iter_mut().filter(|node| node.target.replicas.contains(&address)) {
            (node.due, node.down_since, node.backoff, node.refusals) = (None, None, BACKOFF_FIRST, 0);
            (node.was_up, node.renews, node.is_logged) = (true, false, false);
        }
    }

    pub(crate) fn link_down(&mut self, address: Address) {
        for node in self.nodes.iter_mut().filter(|node| node.target.replicas.contains(&address)) {
            let now = Instant::now();
            // A peer that accepts links and closes them at once must not make us spin.
            (node.due, node.down_since, node.renews) = (Some(now + BACKOFF_FIRST / 2), Some(now), false);
        }
    }
}

fn connects_first(local: Option<ReplicaId>, target: &Target) -> bool {
    let is_higher =
        |address: &Address| matches!(address, Address::Replica { replica, .. } if Some(*replica) > local);
    target.replicas.first().is_some_and(is_higher)
}

impl Dialed {
    fn new(target: Target, is_configured: bool) -> Self {
        let now = Instant::now();
        Self {
            sockets: target.endpoint.socket().into_iter().collect(),
            target,
            is_configured,
            due: Some(now),
            backoff: BACKOFF_FIRST,
            down_since: Some(now),
            was_up: false,
            renews: false,
            is_logged: false,
            failures: 0,
            refusals: 0,
            resolved: None,
            lookup: None,
        }
    }

    fn waits_for_lookup(&self) -> bool {
        self.sockets.is_empty() && self.lookup.is_some()
    }

    /// Looks the name up on a thread of its own, one lookup per node at a time. Meanwhile the previous addresses are used.
    fn start_lookup(&mut self, now: Instant, waker: &Arc<Waker>) {
        let is_fresh = !self.sockets.is_empty() && self.resolved.is_some_and(|at| now < at + RESOLVED_FOR);
        if is_fresh || self.lookup.is_some() || self.target.endpoint.socket().is_some() {
            return;
        }
        let (sender, receiver) = channel::unbounded();
        let (endpoint, waker) = (self.target.endpoint.clone(), Arc::clone(waker));
        // If no thread can be started, the sender is dropped, and that ends the lookup as a failure.
        let _ = thread::spawn_named("resolver", move || {
            let _ = sender.send(endpoint.resolve());
            let _ = waker.wake();
        });
        self.lookup = Some(receiver);
    }

    fn finish_lookup(&mut self, now: Instant) {
        let result = match self.lookup.as_ref().map(channel::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => return,
            Some(Err(TryRecvError::Disconnected)) => Err(io::Error::other("no thread for the lookup")),
            Some(Ok(result)) => result,
        };
        (self.lookup, self.resolved) = (None, Some(now));
        match result {
            Ok(sockets) => self.sockets = sockets,
            Err(error) if self.sockets.is_empty() => {
                self.due = self.due.map(|_| now + BACKOFF_SLOW);
                self.log_outage(&error.into());
            }
            Err(_) => {}
        }
    }

    /// One line per outage, and none for the moments in which a cluster starts.
    fn log_outage(&mut self, error: &LinkError) {
        if !self.is_logged && self.down_since.is_some_and(|since| since.elapsed() >= UNDIALED) {
            self.is_logged = true;
            let Target { node, endpoint, .. } = &self.target;
            tracing::warn!(node, address = %endpoint, "{}", numbered(ErrorCode::PeerUnreachable, error));
        }
    }
}
