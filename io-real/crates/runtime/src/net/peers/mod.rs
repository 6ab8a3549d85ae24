//! The links of one event loop, and the routes from replica and edge addresses to them.
//!
//! Sending never blocks: a frame without a route or without space in its link's queue is dropped and counted, and the
//! protocol resends it. A link that carries anything invalid is closed. A frame between the replica and the edge of this
//! process skips the network. [`placement`] has what a directory adds.

mod placement;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use litemap::LiteMap;
use mio::{Registry, Token, Waker};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::{Rejection, Upkeep};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, ClusterId, Instant as Mono, ReplicaId, ShardId};
use tigerchat_core::vsr::edges::limit::EDGES_MAX;
use tigerchat_core::wire::frame::Frame;

use super::control::Supervisor;
use super::dialer::{Dialer, Target};
use super::endpoint::is_loopback;
use super::error::LinkError;
use super::frame_decoder::{Hosts, Receiver};
use super::link::{self, Backlog, Link};
pub use super::link::{Arrived, Identity, LinkTimeouts};
use super::rejections::Rejections;
use super::sockets::Listener;
use super::tls::Credentials;

/// Pool buffers that the frames waiting for all sockets may hold together. Pools have this many of each class for them.
pub const WAITING_MAX: usize = 512;
/// One link may hold this fraction of the buffers that are left, so that stalled peers cannot cut off the others.
const SHARE: usize = 16;
/// Incoming connections that have not finished their handshake. Beyond this, the oldest is closed.
const HANDSHAKES_MAX: usize = 64;
/// Links of one operator, or of a node without an edge. Beyond this, the oldest is closed.
const NODE_LINKS_MAX: usize = 64;
/// The same for a node with an edge. All edges of a shard may share one name, and some may be replacing others.
const EDGE_LINKS_MAX: usize = EDGES_MAX as usize + NODE_LINKS_MAX;
/// Links of all nodes. It matters only for plain links, which have no node.
const LINKS_MAX: usize = 4096;
/// Connections that are accepted in one turn.
const ACCEPTS_MAX: usize = 16;
/// A link that found the pool empty tries again after this.
const STARVED_RETRY: Duration = Duration::from_millis(1);

/// The range of the mio tokens of links.
pub const FIRST_TOKEN: usize = 1000;
pub const LAST_TOKEN: usize = 1 << 20;

/// Where a loop listens for peers, which it connects to, and how.
#[derive(Debug, Default)]
pub struct PeerOptions {
    /// The id of the loop's replica, which decides who connects to whom.
    pub replica: Option<ReplicaId>,
    pub listener: Option<TcpListener>,
    pub targets: Vec<Target>,
    pub identity: Identity,
    pub timeouts: LinkTimeouts,
}

#[derive(Debug, Default)]
pub struct Counters {
    /// Frames for an address without a link.
    pub unroutable: u64,
    /// Frames that found a full queue or an empty pool.
    pub dropped: u64,
    /// Received frames whose replica is unknown here, does not run, or has no buffer.
    pub skipped: u64,
    pub rejections: Rejections,
}

#[derive(Debug)]
pub struct Peers {
    identity: Identity,
    timeouts: LinkTimeouts,
    receivers: Vec<Receiver>,
    hosts: Hosts,
    /// The cluster and the address of this process's agent, if it has one.
    agent: Option<(ClusterId, Address)>,
    listener: Option<Listener>,
    /// More connections may be waiting at the listener.
    accepts_more: bool,
    dialer: Dialer,
    links: BTreeMap<usize, Link>,
    next_token: usize,
    routes: LiteMap<Address, usize>,
    /// What the next turn receives.
    arrived: Vec<Arrived>,
    counters: Counters,
    upkeep: Upkeep,
    /// The origin of the times of `upkeep`.
    created: Instant,
    supervisor: Option<Arc<dyn Supervisor>>,
}

impl Peers {
    pub fn new(
        options: PeerOptions,
        registry: &Registry,
        token: Token,
        waker: Arc<Waker>,
    ) -> io::Result<Self> {
        let PeerOptions { replica, listener, targets, identity, timeouts } = options;
        Ok(Self {
            identity,
            timeouts,
            receivers: Vec::new(),
            hosts: Hosts::default(),
            agent: None,
            listener: listener.map(|listener| Listener::new(listener, token, registry)).transpose()?,
            accepts_more: false,
            dialer: Dialer::new(replica, targets, waker),
            links: BTreeMap::new(),
            next_token: FIRST_TOKEN,
            routes: LiteMap::new(),
            arrived: Vec::new(),
            counters: Counters::default(),
            upkeep: Upkeep::default(),
            created: Instant::now(),
            supervisor: None,
        })
    }

    /// Serves the control channel, and admits an operator's frames only as `supervisor` decides.
    pub fn set_supervisor(&mut self, supervisor: Arc<dyn Supervisor>) {
        self.supervisor = Some(supervisor);
    }

    /// Accepts frames for a replica, an edge or an agent.
    pub fn add_receiver(&mut self, receiver: Receiver) {
        self.receivers.push(receiver);
    }

    pub fn remove_receiver(&mut self, address: Address) {
        self.receivers.retain(|receiver| receiver.address != address);
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Links over which some replica, edge or operator is reached.
    pub fn open_links(&self) -> usize {
        self.links.values().filter(|link| link.addresses().next().is_some()).count()
    }

    /// The names of the nodes at the other end of authenticated links.
    pub fn linked_nodes(&self) -> impl Iterator<Item = &str> {
        self.links.values().filter_map(|link| Some(link.peer()?.0.name.as_str()))
    }

    pub fn members_changed(&mut self, shard: ShardId, members: &Members) {
        if !self.hosts.is_sharded {
            self.dialer.members_changed(shard, members, self.identity.credentials.is_none());
        }
    }

    /// Applies a new configuration. A link stays open as long as both of its keys are listed with unchanged roles.
    pub fn reconfigure(&mut self, credentials: Option<Arc<Credentials>>, targets: Vec<Target>) {
        let old = std::mem::replace(&mut self.identity.credentials, credentials.clone());
        if let Some((old, new)) = old.zip(credentials) {
            let is_stale = |link: &Link| {
                let own = link.identity.credentials.as_ref().and_then(|own| new.peer(&own.signer.public()));
                own.is_none() || link.peer().is_none_or(|(peer, key)| new.peer(key).as_ref() != Some(peer))
            };
            self.tokens(is_stale).into_iter().for_each(|token| self.close(token, &LinkError::Revoked));
            if old.signer.public() != new.signer.public() {
                self.dialer.renew_all();
            }
        }
        self.dialer.configure(targets);
    }

    /// Whether [`Self::send`] delivers to this address without a link.
    pub fn has_receiver(&self, address: Address) -> bool {
        self.receivers.iter().any(|receiver| receiver.address == address)
    }

    pub fn send(&mut self, from: Address, to: Address, frame: Frame) {
        if let Some(receiver) = self.receivers.iter().find(|receiver| receiver.address == to) {
            // Copied, so that neither side can hold the other's buffers.
            match receiver.copy(frame.body()) {
                Some(payload) => {
                    self.arrived.push(Arrived::Frame { from, to, frame: Frame { payload, ..frame } });
                }
                None => self.counters.dropped += 1,
            }
            return;
        }
        let waiting: usize = self.links.values().map(|link| link.output.buffers()).sum();
        let route = self.hosts.link_address(to).and_then(|node| self.routes.get(&node));
        let Some(link) = route.and_then(|token| self.links.get_mut(token)) else {
            self.counters.unroutable += 1;
            return;
        };
        let share = (WAITING_MAX - waiting) / SHARE;
        if !link.output.has_space(&frame, share) {
            // This turn alone may have filled it. If the link is broken, `flush` finds out.
            link::seal(std::iter::once(&mut *link));
            let _ = link.write();
        }
        if link.output.has_space(&frame, share) {
            // A single shard runs on one loop, whose frames already share a batch.
            if self.hosts.is_sharded {
                self.upkeep.on_queued(&frame.header);
            }
            link.output.push(frame);
        } else {
            self.counters.dropped += 1;
        }
    }

    /// Signs and writes what waits, to all peers. Routine frames alone may wait until [`Self::deadline`].
    pub fn flush(&mut self) {
        if self.upkeep.try_flush(Mono(0).after(self.created.elapsed())) {
            link::seal(self.links.values_mut());
        }

        let failed = self.links.iter_mut().filter_map(|(token, link)| Some((*token, link.write().err()?)));
        failed.collect::<Vec<_>>().into_iter().for_each(|(token, error)| self.close(token, &error));
    }

    pub fn has_arrived(&self) -> bool {
        !self.arrived.is_empty()
    }

    /// Moves what has arrived to the end of `into`.
    pub fn take_arrived(&mut self, into: &mut Vec<Arrived>) {
        into.append(&mut self.arrived);
    }

    /// When the loop must turn again, even if no socket is ready.
    pub fn deadline(&self) -> Option<Instant> {
        let now = Instant::now();
        let links = self.links.values().flat_map(|link| {
            let backlog =
                link.backlog.map(|why| if why == Backlog::Starved { now + STARVED_RETRY } else { now });
            [backlog, link.next_heartbeat(&self.timeouts), link.expiry(&self.timeouts).map(|(at, _)| at)]
        });
        let has_work = (self.accepts_more || self.has_arrived()).then_some(now);
        let listener = self.listener.as_ref().and_then(Listener::deadline);
        let upkeep = self.upkeep.deadline().map(|at| self.created + at.since(Mono(0)));
        links.chain([has_work, listener, upkeep, self.dialer.deadline()]).flatten().min()
    }

    /// The listener is ready.
    pub fn incoming(&mut self) {
        self.accepts_more = true;
    }

    /// A link's socket is ready.
    pub fn ready(&mut self, token: usize) {
        let Some(link) = self.links.get_mut(&token) else { return };
        if link.is_connecting() {
            match link.finish_connect() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return self.close(token, &error),
            }
            if let Some(probe) =
                link.expected.as_ref().filter(|expected| !self.dialer.wants_link(&expected.node))
            {
                let node = probe.node.clone();
                self.links.remove(&token);
                return self.attempt_ended(&node, None);
            }
        }
        let before = self.arrived.len();
        let result = link.read(&self.receivers, &mut self.hosts, &mut self.arrived);
        self.counters.skipped += std::mem::take(&mut link.skipped);
        let result = self.supervise(token, before).and(result);
        self.add_routes(token);
        if let Err(error) = result {
            self.close(token, &error);
        }
    }

    /// Drops what an operator's link delivered from position `first` on, if a frame of it is not admitted.
    fn supervise(&mut self, token: usize, first: usize) -> Result<(), LinkError> {
        let operator = self.links[&token].peer().filter(|(peer, _)| peer.grant.operator);
        let Some(((peer, _), supervisor)) = operator.zip(self.supervisor.as_ref()) else { return Ok(()) };
        let refused = self.arrived[first..].iter().find_map(|arrived| match arrived {
            Arrived::Frame { frame, .. } if !supervisor.admits(peer, frame) => Some(frame.header.command()),
            _ => None,
        });
        let Some(command) = refused else { return Ok(()) };
        self.arrived.truncate(first);
        Err(Rejection::Role(command).into())
    }

    /// Does what is due by time or was left over from the last turn. Call it once per turn, after the socket events.
    pub fn tick(&mut self, registry: &Registry) {
        for token in self.tokens(Link::is_control) {
            let taken = self.links.remove(&token).and_then(|link| link.into_control(registry).ok());
            if let Some(((channel, key), supervisor)) = taken.zip(self.supervisor.clone()) {
                supervisor.accept(channel, key);
            }
        }
        let (now, timeouts) = (Instant::now(), self.timeouts);
        let expired =
            |link: &Link| link.expiry(&timeouts).filter(|(at, _)| *at <= now).map(|(_, error)| error);
        // An expired link is read first: this process may have been the one that stalled.
        for token in self.tokens(|link| link.backlog.is_some() || expired(link).is_some()) {
            self.ready(token);
            if let Some(error) = self.links.get(&token).and_then(expired) {
                self.close(token, &error);
            }
        }
        self.links.values_mut().for_each(|link| link.heartbeat(now, &timeouts));
        for (socket, expected) in self.dialer.take_due(now) {
            let node = expected.node.clone();
            let link = Link::connect(socket, expected, self.identity.clone());
            if let Err(error) = link.and_then(|link| self.add(link, registry)) {
                self.attempt_ended(&node, Some(&error.into()));
            }
        }
        if self.accepts_more || self.listener.as_ref().is_some_and(Listener::is_due) {
            self.accepts_more = (0..ACCEPTS_MAX).all(|_| self.accept(registry));
        }
    }

    /// Returns false when no connection is waiting.
    fn accept(&mut self, registry: &Registry) -> bool {
        let Some((socket, remote)) = self.listener.as_mut().and_then(Listener::accept) else { return false };
        if self.identity.credentials.is_none() && !is_loopback(remote.ip()) {
            let error = LinkError::NotLoopback;
            self.counters.rejections.record(ErrorCode::PeerNotLoopback, &error, remote, None);
        } else if self.add(Link::accept(socket, remote, self.identity.clone()), registry).is_ok() {
            let is_handshake = |link: &Link| link.expected.is_none() && !link.is_open();
            self.limit(HANDSHAKES_MAX, is_handshake, &LinkError::TooManyHandshakes);
        }
        true
    }

    fn add(&mut self, mut link: Link, registry: &Registry) -> io::Result<()> {
        if self.links.len() >= LINKS_MAX {
            return Err(io::Error::other("too many peer links"));
        }
        // Tokens wrap within a day when an absent peer is dialed ten times a second.
        let mut tokens = (self.next_token..LAST_TOKEN).chain(FIRST_TOKEN..);
        let token = tokens.find(|token| !self.links.contains_key(token)).expect("fewer links than tokens");
        link.register(registry, Token(token))?;
        self.next_token = token + 1;
        self.links.insert(token, link);
        Ok(())
    }

    /// Routes what the link leads to over it, and closes the links that it replaces.
    fn add_routes(&mut self, token: usize) {
        let link = &self.links[&token];
        let new: Vec<Address> =
            link.addresses().filter(|address| self.routes.get(address) != Some(&token)).collect();
        if new.is_empty() {
            return;
        }
        let node = link.peer().map(|(peer, key)| {
            if peer.grant.edge || !peer.grant.replicas.is_empty() {
                tracing::info!(node = peer.name, address = %link.remote, %key, "peer link opened");
            }
            peer.name.clone()
        });
        let has_edge = link.peer().is_some_and(|(peer, _)| peer.grant.edge);
        let links_max = if has_edge { EDGE_LINKS_MAX } else { NODE_LINKS_MAX };

        let replaced: Vec<usize> =
            new.iter().filter_map(|address| self.routes.insert(*address, token)).collect();
        replaced.into_iter().for_each(|old| self.close(old, &LinkError::Replaced));
        new.into_iter().for_each(|address| self.dialer.link_up(address));
        self.greet(token);
        if let Some(node) = node {
            let is_same_node = |link: &Link| link.peer().is_some_and(|(peer, _)| peer.name == node);
            self.limit(links_max, is_same_node, &LinkError::Replaced);
        }
    }

    /// Closes the oldest of the matching links if there are more than `most`.
    fn limit(&mut self, most: usize, matches: impl Fn(&Link) -> bool, why: &LinkError) {
        let tokens = self.tokens(matches);
        let oldest = tokens.iter().min_by_key(|token| self.links[token].created);
        if let Some(oldest) = oldest.filter(|_| tokens.len() > most) {
            self.close(*oldest, why);
        }
    }

    fn tokens(&self, matches: impl Fn(&Link) -> bool) -> Vec<usize> {
        self.links.iter().filter(|(_, link)| matches(link)).map(|(token, _)| *token).collect()
    }

    fn close(&mut self, token: usize, error: &LinkError) {
        let Some(link) = self.links.remove(&token) else { return };
        let peer = link.peer().map(|(peer, _)| peer);
        let node = peer.map(|peer| &peer.name).or(link.expected.as_ref().map(|expected| &expected.node));
        if let Some(code) = error.rejection() {
            let node = node.map(String::as_str);
            if self.counters.rejections.record(code, error, link.remote, node)
                && let Some(supervisor) = &self.supervisor
            {
                supervisor.peer_refused(code, error, link.remote, node);
            }
        } else if peer.is_some_and(|peer| peer.grant.edge || !peer.grant.replicas.is_empty()) {
            tracing::info!(node, address = %link.remote, "peer link closed: {error}");
        } else {
            tracing::debug!(node, address = %link.remote, "peer connection ended: {error}");
        }
        for address in link.addresses() {
            if self.routes.get(&address) == Some(&token) {
                self.routes.remove(&address);
                self.dialer.link_down(address);
            }
        }
        if let Some(expected) =
            link.expected.as_ref().filter(|_| !link.is_open() || error.rejection().is_some())
        {
            self.attempt_ended(&expected.node, Some(error));
        }
    }
}
