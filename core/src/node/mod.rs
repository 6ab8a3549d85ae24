//! The driver of one process's state machines, shared by production and simulation.
//!
//! Invariant: a turn handles events first, then effects in order, then background work. It delivers
//! each event to its state machine, signals the end of the turn, performs the effects and starts
//! the flushes. Only then do replicas continue their checkpoints.

mod budget;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use self::budget::Budget;
use crate::chat::Chat;
use crate::directory::{Directory, Notice, Order, Steward};
use crate::edge::Edge;
use crate::errors::ErrorCode;
use crate::io::{EdgeEffect, EdgeEffects, EdgeEvent, Effect, Effects, Event, FileId, Io};
use crate::types::{Address, EdgeId, Instant, Now, ReplicaId};
use crate::vsr::replica::Replica;
use crate::wire::receipt::ReceiptKey;

/// Executing this many bytes takes longer than to sign, send and verify one more batch.
const LONG_EXECUTION: usize = 8 * 1024;
/// A busy loop visits its idle replicas this often, because they may wait for a buffer or for their steward's next step.
const VISIT_EVERY: Duration = Duration::from_millis(5);

/// An event addressed to one of the node's state machines.
#[derive(Debug)]
pub enum NodeEvent<'a> {
    /// For the replica on this file.
    Replica(FileId, Event),
    /// For the edge.
    Edge(EdgeEvent<'a>),
}

/// The state machines of one event loop: replicas of one or more shards, an edge, or both.
#[derive(Debug, Default)]
pub struct Node {
    replicas: Vec<HostedReplica>,
    edge: Option<Edge>,
    edge_counter: u64,
    /// The edge's config number that was last reported to the IO layer.
    edge_members: u32,
    effects: Effects,
    edge_effects: EdgeEffects,
    /// Present once an agent has sent it.
    directory: Option<Arc<Directory>>,
    notices: Vec<Notice>,
    /// The replica whose code is running.
    running: Option<FileId>,
    /// When a turn last visited all replicas.
    visited_all: Instant,
    budget: Budget,
}

#[derive(Debug)]
struct HostedReplica {
    file: FileId,
    replica: Replica<Chat>,
    /// The counter of the last frame sent. It starts at the wall-clock time in microseconds, so a
    /// rolled-back disk that repeats an incarnation still does not repeat a counter (H60).
    counter: u64,
    /// The config number that was last reported to the IO layer.
    members: u32,
    stopped: bool,
    /// It has had input, and takes part in this or the next turn.
    is_busy: bool,
    /// When its checkpoint, which the budget has held back, continues.
    resumes_at: Option<Instant>,
    /// It has replicated in this turn, and is still to execute.
    is_half_done: bool,
    steward: Steward,
}

/// These are not generic, so the replica is compiled with this crate's optimizations, and not with those of the IO layer.
impl HostedReplica {
    fn deadline(&self) -> Option<Instant> {
        self.replica.deadline().map(|(at, _)| at).into_iter().chain(self.resumes_at).min()
    }

    #[inline(never)]
    fn on_event(&mut self, now: Now, event: Event, effects: &mut Effects) {
        self.replica.on_event(now, event, effects);
    }

    #[inline(never)]
    fn replicate(&mut self, now: Now, effects: &mut Effects) -> bool {
        self.replica.replicate(now, effects)
    }

    #[inline(never)]
    fn execute_and_answer(&mut self, effects: &mut Effects) {
        self.replica.execute_and_answer(effects);
    }

    #[inline(never)]
    fn work(&mut self, effects: &mut Effects) {
        self.replica.work(effects);
    }
}

impl Node {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a replica and performs the `effects` that opening it produced.
    pub fn add_replica(&mut self, file: FileId, replica: Replica<Chat>, effects: Effects, io: &mut impl Io) {
        let counter = io.now().wall.0 / 1_000;
        self.replicas.push(HostedReplica {
            file,
            replica,
            counter,
            members: 0,
            stopped: false,
            is_busy: true,
            resumes_at: None,
            is_half_done: false,
            steward: Steward::default(),
        });
        let at = self.replicas.len() - 1;
        self.effects.extend(effects);
        self.carry_out(at, io);
        io.turn_ended();
    }

    /// Drops a replica, as if its process had ended. Later events for its file are ignored.
    pub fn remove_replica(&mut self, file: FileId) {
        self.replicas.retain(|hosted| hosted.file != file);
        self.effects.clear();
        self.running = None;
    }

    /// After a panic, the replica in which it happened. Once that is removed, the node can continue.
    #[must_use]
    pub fn interrupted(&self) -> Option<FileId> {
        self.running
    }

    /// Whether the cluster has a directory, as far as this node has been told.
    #[must_use]
    pub fn has_directory(&self) -> bool {
        self.directory.as_ref().is_some_and(|directory| directory.exists())
    }

    /// Carries out an order of this process's [agent](crate::directory::agent). A turn must follow.
    pub fn obey(&mut self, order: &Order, io: &mut impl Io) {
        if let Order::Directory(directory) = order {
            self.directory = Some(directory.clone());
        }
        for at in 0..self.replicas.len() {
            let HostedReplica { file, steward, replica, stopped: false, .. } = &mut self.replicas[at] else {
                continue;
            };
            self.running = Some(*file);
            steward.execute_order(order, io.now(), replica, &mut self.effects);
            self.carry_out(at, io);
        }
    }

    /// What the agent has to learn. Call it after each turn, once an order has been obeyed.
    pub fn take_notices(&mut self) -> impl Iterator<Item = Notice> {
        self.notices.drain(..)
    }

    pub fn set_edge(&mut self, edge: Edge) {
        self.edge = Some(edge);
    }

    #[must_use]
    pub fn edge(&self) -> Option<&Edge> {
        self.edge.as_ref()
    }

    #[must_use]
    pub fn edge_mut(&mut self) -> Option<&mut Edge> {
        self.edge.as_mut()
    }

    /// Sets or replaces the key with which the replicas sign receipts.
    pub fn set_receipt_key(&mut self, key: Option<&Arc<dyn ReceiptKey>>) {
        self.replicas.iter_mut().for_each(|hosted| hosted.replica.set_receipt_key(key.cloned()));
    }

    pub fn replicas(&self) -> impl Iterator<Item = (FileId, &Replica<Chat>)> {
        self.replicas.iter().map(|hosted| (hosted.file, &hosted.replica))
    }

    #[must_use]
    pub fn replica(&self, file: FileId) -> Option<&Replica<Chat>> {
        self.replicas.iter().find(|hosted| hosted.file == file).map(|hosted| &hosted.replica)
    }

    /// Runs one turn. It also handles expired deadlines, so the caller need not send `Elapsed`.
    pub fn turn<'a>(&mut self, io: &mut impl Io, events: impl Iterator<Item = NodeEvent<'a>>) {
        let now = io.now();
        if let Some((edge, state)) = self.edge.as_mut().zip(io.clock_state()) {
            edge.set_clock(now, state, &mut self.edge_effects);
        }
        for event in events {
            match event {
                NodeEvent::Replica(file, event) => {
                    if let Some(at) =
                        self.replicas.iter().position(|hosted| hosted.file == file && !hosted.stopped)
                    {
                        if let Event::Stored { token, .. } = event {
                            self.budget.on_completed(file, token, now.mono);
                        }
                        self.running = Some(file);
                        self.replicas[at].on_event(now, event, &mut self.effects);
                        self.carry_out(at, io);
                    }
                }
                NodeEvent::Edge(event) => {
                    if let Some(edge) = &mut self.edge {
                        edge.on_event(now, event, &mut self.edge_effects);
                    }
                }
            }
        }
        self.find_busy(now.mono);
        // All replicas take each step together, so that they share signatures and writes to links.
        let bytes: usize = (0..self.replicas.len()).map(|at| self.replicate(at, now, io)).sum();
        if bytes >= LONG_EXECUTION {
            // The disks and the peers can work on the next entries meanwhile.
            io.start_early();
        }
        for at in 0..self.replicas.len() {
            self.execute(at, io);
        }
        self.end_edge_turn(now, io);
        io.turn_ended();
        for at in 0..self.replicas.len() {
            self.work(at, io);
        }
    }

    /// Adds the replicas that need this turn although they had no input.
    fn find_busy(&mut self, now: Instant) {
        let visits_all = self.replicas.len() == 1 || now.since(self.visited_all) >= VISIT_EVERY;
        if visits_all {
            self.visited_all = now;
        }
        for hosted in &mut self.replicas {
            hosted.is_busy |= visits_all || hosted.deadline().is_some_and(|at| at <= now);
        }
    }

    /// The time at which the node next needs a turn.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        let replicas = self.replicas.iter().filter(|hosted| !hosted.stopped);
        let replicas = replicas.filter_map(HostedReplica::deadline);
        let edge = self.edge.iter().filter_map(Edge::deadline).map(|(at, _)| at);
        replicas.chain(edge).min()
    }

    /// Starts a leader transfer from the replica on `file` to `target`, or to a backup of its
    /// choice. The error is the reason why a transfer cannot start now.
    pub fn hand_over(
        &mut self,
        file: FileId,
        target: Option<ReplicaId>,
        io: &mut impl Io,
    ) -> Result<(), ErrorCode> {
        let at = self.replicas.iter().position(|hosted| hosted.file == file && !hosted.stopped);
        let at = at.ok_or(ErrorCode::NoLeader)?;
        self.running = Some(file);
        let result = self.replicas[at].replica.hand_over(io.now(), target, &mut self.effects);
        self.carry_out(at, io);
        result
    }

    /// Whether any replica has a leader transfer in progress.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.replicas.iter().any(|hosted| !hosted.stopped && hosted.replica.is_handing_over())
    }

    /// Starts a leader transfer for every shard that this process leads, before a shutdown. Keep
    /// running turns while [`Node::is_handing_over`], then call [`Node::shutdown`].
    pub fn give_up_lead(&mut self, io: &mut impl Io) {
        for at in 0..self.replicas.len() {
            // If no transfer is possible, the backups will detect the failure and change views.
            let _ = self.hand_over(self.replicas[at].file, None, io);
        }
    }

    /// Closes the edge's client connections before the process exits.
    pub fn shutdown(&mut self, io: &mut impl Io) {
        if let Some(edge) = &mut self.edge {
            edge.shutdown(io.now(), &mut self.edge_effects);
        }
        self.carry_out_edge(io);
    }

    /// The first half of a replica's turn. Returns the bytes that the second will execute.
    fn replicate(&mut self, at: usize, now: Now, io: &mut impl Io) -> usize {
        let hosted = &mut self.replicas[at];
        if hosted.stopped || !hosted.is_busy {
            return 0;
        }
        self.running = Some(hosted.file);
        if let Some(state) = io.clock_state() {
            hosted.replica.set_clock(now, state);
        }
        if hosted.replica.deadline().is_some_and(|(deadline, _)| deadline <= now.mono) {
            hosted.on_event(now, Event::Elapsed, &mut self.effects);
        }
        if let Some(directory) = &self.directory {
            hosted.steward.tick(now, directory, &mut hosted.replica, &mut self.effects, &mut self.notices);
        }
        hosted.is_half_done = hosted.replicate(now, &mut self.effects);
        let bytes = if hosted.is_half_done { hosted.replica.bytes_to_execute() } else { 0 };
        self.carry_out(at, io);
        bytes
    }

    fn execute(&mut self, at: usize, io: &mut impl Io) {
        let hosted = &mut self.replicas[at];
        if hosted.stopped || !hosted.is_busy {
            return;
        }
        self.running = Some(hosted.file);
        if core::mem::take(&mut hosted.is_half_done) {
            hosted.execute_and_answer(&mut self.effects);
        }
        let members = hosted.replica.members();
        if members.number > hosted.members {
            hosted.members = members.number;
            io.members_changed(hosted.replica.config().shard, members);
        }
        self.carry_out(at, io);
    }

    /// Runs a replica's background work, and flushes again only if it produced effects.
    fn work(&mut self, at: usize, io: &mut impl Io) {
        let hosted = &mut self.replicas[at];
        if hosted.stopped || !hosted.is_busy {
            return;
        }
        self.running = Some(hosted.file);
        let exhausted = self.budget.exhausted_until(io.now().mono);
        hosted.replica.set_budget(exhausted.is_none());
        hosted.work(&mut self.effects);
        hosted.resumes_at = exhausted.filter(|_| hosted.replica.awaits_budget());
        self.running = None;
        if !self.effects.is_empty() {
            self.carry_out(at, io);
            io.turn_ended();
        }
        self.replicas[at].is_busy = false;
    }

    fn end_edge_turn(&mut self, now: Now, io: &mut impl Io) {
        let Some(edge) = &mut self.edge else { return };
        if edge.deadline().is_some_and(|(deadline, _)| deadline <= now.mono) {
            edge.on_event(now, EdgeEvent::Elapsed, &mut self.edge_effects);
        }
        edge.turn_ended(now, &mut self.edge_effects);
        if let Some(members) = edge.members().filter(|members| members.number > self.edge_members) {
            self.edge_members = members.number;
            io.members_changed(edge.config().shard, members);
        }
        self.carry_out_edge(io);
    }

    fn carry_out_edge(&mut self, io: &mut impl Io) {
        let Some(edge) = &self.edge else { return };
        let from = edge.address();
        let Address::Edge(EdgeId(incarnation)) = from else { unreachable!("an edge has an edge's address") };
        for effect in self.edge_effects.drain(..) {
            match effect {
                EdgeEffect::Send { to, mut frame } => {
                    self.edge_counter += 1;
                    frame.seal(from, to, incarnation, self.edge_counter);
                    io.send(from, to, frame);
                }
                EdgeEffect::Client { to, bytes } => io.clients().send(to, bytes),
                EdgeEffect::Close { to, why } => io.clients().close(to, why),
            }
        }
    }

    fn carry_out(&mut self, at: usize, io: &mut impl Io) {
        self.running = None;
        let hosted = &mut self.replicas[at];
        hosted.is_busy = true;
        let from = hosted.replica.address();
        let incarnation = hosted.replica.incarnation();
        let steward = self.directory.as_ref().map(|_| Steward::address(&hosted.replica));
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send { to, frame } if Some(to) == steward => {
                    Steward::on_frame(&frame, &mut self.notices);
                }
                Effect::Send { to, mut frame } => {
                    hosted.counter += 1;
                    // A replica uses the digests of some frames, but an edge uses none.
                    if matches!(to, Address::Edge(_)) && io.is_in_process(to) {
                        frame.address(from, to, incarnation, hosted.counter);
                    } else {
                        frame.seal(from, to, incarnation, hosted.counter);
                    }
                    io.send(from, to, frame);
                }
                Effect::Disk(op) => {
                    self.budget.on_submitted(hosted.file, &op, io.now().mono);
                    io.submit(hosted.file, op);
                }
                Effect::Stop(why) => {
                    hosted.stopped = true;
                    io.stop(hosted.file, why);
                }
            }
        }
    }
}
