//! The replicas of a process: which loop each is on, and how events reach it.
//!
//! Invariant: a [`FileId`] names one run of one replica and is never reused, so a late message about an earlier run finds
//! nothing.
//!
//! | module | job |
//! |---|---|
//! | `agent` | the driver of the node's agent, which starts and stops replicas |
//! | `files` | the thread that formats, opens and deletes their files |
//! | `loops` | the loops besides the main one |
//! | `seats` | a loop's disks, and the containment of a replica's panic |

mod agent;
mod files;
mod loops;
pub(crate) mod seats;
mod store;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use litemap::LiteMap;
use mio::Waker;
use tigerchat_core::directory::{Notice, Order};
use tigerchat_core::io::{EdgeEvent, Event, Fatal, FileId};
use tigerchat_core::node::{Node, NodeEvent};
use tigerchat_core::shard::map::{DIRECTORY, FIRST_SHARD, NODES};
use tigerchat_core::types::{Address, ReplicaId, ShardId};
use tigerchat_core::wire::frame::Frame;
use tigerchat_core::wire::receipt::ReceiptKey;
use tigerchat_node::control::recorder::Recorder;
use tigerchat_node::metrics::Snapshot;
use tigerchat_runtime::net::peers::Arrived;

use self::agent::Driver;
pub use self::agent::{AgentPlan, OnChange, Past};
use self::loops::{Input, Loop};
pub use self::store::Store;
use super::outside::Outside;
use super::reactor::LoopError;
use super::startup::Opened;
use crate::mailbox::{Item, Mailbox};

/// The number of the main loop.
const MAIN: usize = 0;

type Key = (ShardId, ReplicaId);

/// What other threads send to the main loop.
#[derive(Debug)]
enum Message {
    Frame {
        from: Address,
        to: Address,
        frame: Frame,
    },
    Notice(Notice),
    Metrics(usize, Arc<Snapshot>),
    /// The replica, or why it could not be started.
    Opened(FileId, Result<Box<Opened>, String>),
    /// The replica has no data file, and may not get an empty one.
    Missing(FileId),
    /// The free and the total bytes of the disk with the data files.
    Disk(u64, u64),
    Stopped(FileId, Option<Fatal>),
    /// A loop has no leader transfer in progress any more.
    Left,
    /// A loop has ended, because it cannot poll.
    Failed(io::Error),
}

impl Item for Message {
    fn may_be_lost(&self) -> bool {
        matches!(self, Self::Frame { .. } | Self::Notice(_) | Self::Metrics(..))
    }
}

#[derive(Clone, Copy, Debug)]
struct Seat {
    file: FileId,
    /// The number of its loop. `None` while it is being opened.
    on: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Hosting {
    /// How often replicas ping each other.
    pub ping: Duration,
    /// The edge's connections, for the agent's reports.
    pub clients: u64,
    /// For the audit log of new loops.
    pub recorder: Option<Recorder>,
    replicas: LiteMap<Key, Seat>,
    files_used: u32,
    /// Those besides the main one, with numbers from 1. Each is started with its first replica.
    loops: Vec<Loop>,
    loops_max: usize,
    metrics: LiteMap<usize, Arc<Snapshot>>,
    /// Loops that still transfer their leaderships before a stop.
    leaving: usize,
    mailbox: Arc<Mailbox<Message>>,
    messages: Vec<Message>,
    driver: Option<Driver>,
}

fn address((shard, replica): Key) -> Address {
    Address::Replica { shard, replica }
}

impl Hosting {
    pub(crate) fn new(waker: Arc<Waker>) -> Self {
        Self {
            ping: Duration::ZERO,
            clients: 0,
            recorder: None,
            replicas: LiteMap::new(),
            files_used: 0,
            loops: Vec::new(),
            loops_max: 1,
            metrics: LiteMap::new(),
            leaving: 0,
            mailbox: Mailbox::new(waker),
            messages: Vec::new(),
            driver: None,
        }
    }

    /// Adds a replica that was opened without the agent. It runs on the main loop.
    pub(crate) fn add(&mut self, opened: Opened, node: &mut Node, outside: &mut Outside) {
        let config = opened.replica.config();
        let key = (config.shard, config.replica);
        let file = self.reserve(key);
        self.run_on(MAIN, (key, file), Box::new(opened), node, outside);
    }

    fn reserve(&mut self, key: Key) -> FileId {
        let file = FileId(self.files_used);
        self.files_used += 1;
        self.replicas.insert(key, Seat { file, on: None });
        file
    }

    fn key_of(&self, file: FileId) -> Option<Key> {
        self.replicas.iter().find(|(_, seat)| seat.file == file).map(|(key, _)| *key)
    }

    /// The loop with the fewest replicas. Shard 1 stays on the main loop, as without a directory, and the directory's
    /// group is idle.
    fn choose_loop(&mut self, shard: ShardId, outside: &Outside) -> usize {
        let busy = || self.replicas.iter().filter(|((shard, _), _)| *shard != DIRECTORY);
        let load = |number: &usize| busy().filter(|(_, seat)| seat.on == Some(*number)).count();
        let number = (0..self.loops_max).min_by_key(load).filter(|_| shard > FIRST_SHARD).unwrap_or(MAIN);
        if number > self.loops.len() {
            let (main, recorder) = (Arc::clone(&self.mailbox), self.recorder.clone());
            match Loop::start(loops::Plan {
                number,
                started: outside.started,
                ping: self.ping,
                recorder,
                main,
            }) {
                Ok(mut new) => {
                    new.batch.push(Input::ReceiptKey(outside.seats.receipt_key.clone()));
                    new.batch.extend(self.directory().cloned().map(Order::Directory).map(Input::Order));
                    self.loops.push(new);
                }
                Err(error) => {
                    tracing::warn!(
                        "cannot start another event loop, so the main one runs this replica: {error}"
                    );
                    return MAIN;
                }
            }
        }
        number
    }

    fn run_on(
        &mut self,
        number: usize,
        (key, file): (Key, FileId),
        opened: Box<Opened>,
        node: &mut Node,
        outside: &mut Outside,
    ) {
        self.replicas.insert(key, Seat { file, on: Some(number) });
        outside.peers.add_receiver(opened.receiver());
        match number {
            MAIN => seats::add(node, outside, file, *opened),
            _ => self.loops[number - 1].batch.push(Input::Add(file, opened)),
        }
    }

    fn remove(&mut self, key: Key, node: &mut Node, outside: &mut Outside) {
        outside.peers.remove_receiver(address(key));
        match self.replicas.remove(&key) {
            Some(Seat { file, on: Some(MAIN) }) => outside.seats.remove(node, file),
            Some(Seat { file, on: Some(number) }) => self.loops[number - 1].batch.push(Input::Remove(file)),
            _ => {}
        }
    }

    /// Whether the main loop may sleep. If so, the next message wakes it.
    pub(crate) fn may_sleep(&self) -> bool {
        self.driver.is_none() || self.mailbox.may_sleep()
    }

    /// Call it when the main loop wakes up.
    pub(crate) fn awake(&self) {
        if !self.loops.is_empty() {
            self.mailbox.awake();
        }
    }

    /// Takes what other threads have sent. Call it at the start of a turn.
    pub(crate) fn take_messages(&mut self, node: &mut Node, outside: &mut Outside) -> Result<(), LoopError> {
        let mut messages = std::mem::take(&mut self.messages);
        self.mailbox.take(&mut messages);
        for message in messages.drain(..) {
            match message {
                Message::Frame { from, to, frame } => outside.peers.send(from, to, frame),
                Message::Notice(notice) => self.on_notice(outside.now, notice),
                Message::Metrics(number, metrics) => drop(self.metrics.insert(number, metrics)),
                Message::Opened(file, Ok(opened)) => {
                    if let Some(key) = self.key_of(file) {
                        let number = self.choose_loop(key.0, outside);
                        self.run_on(number, (key, file), opened, node, outside);
                    }
                }
                Message::Opened(file, Err(cause)) => {
                    let key = self.key_of(file);
                    self.on_stopped(file, None, node, outside)?;
                    if let Some(((shard, replica), agent)) = key.zip(self.agent()) {
                        agent.explain_failure(shard, replica, cause);
                    }
                }
                Message::Disk(free, total) => self.on_disk(free, total, outside.now),
                Message::Missing(file) => self.on_missing(file, node, outside),
                Message::Stopped(file, why) => self.on_stopped(file, why, node, outside)?,
                Message::Left => self.leaving = self.leaving.saturating_sub(1),
                Message::Failed(error) => return Err(LoopError::Poll(error)),
            }
        }
        self.messages = messages;
        Ok(())
    }

    /// Gives a frame to its receiver. The loss of a replica concerns our replicas of its shard, and the edge. `events` gets
    /// what is for the main loop's node.
    pub(crate) fn dispatch(
        &mut self,
        arrived: Arrived,
        outside: &mut Outside,
        events: &mut Vec<NodeEvent<'static>>,
    ) {
        let mut deliver = |seat: &Seat, event| match seat.on {
            Some(MAIN) => events.push(NodeEvent::Replica(seat.file, event)),
            Some(number) => self.loops[number - 1].batch.push(Input::Event(seat.file, event)),
            None => {}
        };
        let mut to_edge = |event| {
            if let Some(front) = &mut outside.front {
                front.events.push(event);
            }
        };
        match arrived {
            Arrived::Frame { from, frame, .. } if frame.header.shard.get() == NODES.0 => {
                self.agent().into_iter().for_each(|agent| agent.on_frame(outside.now, from, &frame));
            }
            Arrived::Frame { from, to: Address::Replica { shard, replica }, frame } => {
                if let Some(seat) = self.replicas.get(&(shard, replica)) {
                    deliver(seat, Event::Received { from, frame });
                }
            }
            Arrived::Frame { from, frame, .. } => {
                to_edge(EdgeEvent::Received { from, frame });
            }
            Arrived::Reset(peer) => {
                if let Address::Replica { shard, .. } = peer {
                    let ours = self.replicas.iter().filter(|((hosted, _), _)| *hosted == shard);
                    ours.for_each(|(_, seat)| deliver(seat, Event::PeerReset(peer)));
                }
                to_edge(EdgeEvent::PeerReset(peer));
            }
        }
    }

    /// Hands the other loops what this turn has for them.
    pub(crate) fn post(&mut self) {
        self.loops.iter_mut().for_each(Loop::post);
    }

    /// Takes the notices and failures of the main loop's replicas. Call it after the node's turn.
    pub(crate) fn after_turn(&mut self, node: &mut Node, outside: &mut Outside) -> Result<(), LoopError> {
        node.take_notices().for_each(|notice| self.on_notice(outside.now, notice));
        let stopped = std::mem::take(&mut outside.seats.stopped);
        stopped.into_iter().try_for_each(|(file, why)| self.on_stopped(file, why, node, outside))
    }

    /// Sets the key with which all replicas sign receipts.
    pub(crate) fn set_receipt_key(
        &mut self,
        key: Option<Arc<dyn ReceiptKey>>,
        node: &mut Node,
        outside: &mut Outside,
    ) {
        self.loops.iter_mut().for_each(|other| other.batch.push(Input::ReceiptKey(key.clone())));
        outside.seats.set_receipt_key(node, key);
    }

    /// Starts a leader transfer for every shard that this process leads.
    pub(crate) fn give_up_lead(&mut self, node: &mut Node, outside: &mut Outside) {
        self.leaving = self.loops.len();
        self.loops.iter_mut().for_each(|other| other.batch.push(Input::Leave));
        self.post();
        seats::contain(node, outside, &mut |node, outside| node.give_up_lead(outside));
    }

    pub(crate) fn is_handing_over(&self, node: &Node) -> bool {
        self.leaving > 0 || node.is_handing_over()
    }

    /// The last metrics of the other loops.
    pub(crate) fn metrics(&self) -> Vec<Arc<Snapshot>> {
        self.metrics.values().cloned().collect()
    }

    /// Frames and other messages that found the queue between two loops full.
    pub(crate) fn dropped(&self) -> u64 {
        self.mailbox.dropped() + self.loops.iter().map(|other| other.mailbox.dropped()).sum::<u64>()
    }

    /// Ends the other threads, and lets all disks finish.
    pub(crate) fn stop(&mut self, outside: &mut Outside) {
        self.loops.iter_mut().for_each(|other| other.batch.push(Input::End));
        self.post();
        self.driver.take().into_iter().for_each(Driver::stop);
        self.loops.drain(..).for_each(Loop::join);
        outside.seats.stop();
    }
}
