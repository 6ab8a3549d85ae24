//! The reads that a replica cannot answer yet.
//!
//! A linearizable read is *waiting* until a quorum has confirmed that this replica is still the primary. Any
//! read is *parked* while its answer needs blocks that are not in memory. A view change drops the waiting
//! reads and keeps the parked ones, which no longer depend on leadership.
//!
//! Invariant: a waiting read is released only by a round of confirmation that began after it arrived (H48).
//!
//! Invariant: a parked read waits for those that are fetching, and for at most two reads of each other connection per
//! read of its own.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{LONG_QUERIES_MAX, QUERIES_MAX, QUERIES_READING};
use crate::shard::membership::{ByMember, Members};
use crate::store::grid::block::BlockRef;
use crate::types::{EdgeId, Instant, ReplicaId};
use crate::vsr::buffers::SMALL_BUFFER;
use crate::vsr::checkpoint::sector_reads::QuerySectors;
use crate::wire::frame::Frame;
use crate::wire::receipt::ReceiptKey;

/// A linearizable read that waits for confirmation.
#[derive(Debug)]
struct Waiting {
    edge: EdgeId,
    query: Frame,
    /// The commit number when it arrived: its read index.
    op: u64,
    /// The first round that began after it arrived.
    round: u64,
}

/// A parked read. It owns the blocks that it has so far, so that they cannot be evicted from the cache before
/// the last one arrives.
#[derive(Debug)]
pub(in crate::vsr) struct WaitingQuery {
    pub(super) edge: EdgeId,
    pub(super) query: Frame,
    pub(super) blocks: Vec<(BlockRef, Vec<u8>)>,
    /// The block that it needs next.
    pub(super) needs: BlockRef,
    /// The whole blocks that it is expected to need.
    pub(super) wants: Vec<BlockRef>,
    pub(super) sectors: QuerySectors,
    /// The [generation](crate::store::forest::Forest::generation) of the forest that these references are
    /// from.
    pub(super) generation: u64,
    /// Its place in the queue, set by [`Reads::park`]. A connection has at most one read of each rank.
    pub(super) rank: u64,
}

/// The reads that wait for a confirmation round or for blocks.
#[derive(Debug)]
pub(in crate::vsr) struct Reads {
    /// The number of the latest round of confirmation.
    round: u64,
    /// The last round that each voter confirmed.
    confirmed: ByMember<u64>,
    /// When the pings of the round were last sent, or `None` if no round is in progress.
    asked_at: Option<Instant>,
    waiting: VecDeque<Waiting>,
    /// Sorted by rank, and then by arrival.
    parked: VecDeque<WaitingQuery>,
    pub(super) receipt_key: Option<Arc<dyn ReceiptKey>>,
}

impl Reads {
    pub(in crate::vsr) fn new(members: &Members) -> Self {
        let confirmed = ByMember::new(members.voters(), &0);
        Self {
            round: 0,
            confirmed,
            asked_at: None,
            waiting: VecDeque::new(),
            parked: VecDeque::new(),
            receipt_key: None,
        }
    }

    /// Adopts new members. Every waiting read needs a new round among them.
    pub(in crate::vsr) fn reshape(&mut self, members: &Members) {
        self.confirmed.reshape(members.voters());
        self.asked_at = None;
        let next = self.round + 1;
        self.waiting.iter_mut().for_each(|read| read.round = next);
    }

    /// The number of waiting reads.
    pub(in crate::vsr) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_waiting(&self, edge: EdgeId, query: &Frame) -> bool {
        let id = query.header.question_id();
        self.waiting.iter().any(|read| read.edge == edge && read.query.header.question_id() == id)
    }

    /// Makes a read wait for the next round, and for the execution of `op`.
    pub(super) fn wait(&mut self, edge: EdgeId, query: Frame, op: u64) {
        self.waiting.push_back(Waiting { edge, query, op, round: self.round + 1 });
    }

    /// Takes a read that can be answered once `executed` is executed. The latest round must be confirmed.
    pub(super) fn take_ready(&mut self, executed: u64) -> Option<(EdgeId, Frame)> {
        let at = self.waiting.iter().position(|read| read.round <= self.round && read.op <= executed)?;
        let Waiting { edge, query, .. } = self.waiting.remove(at)?;
        Some((edge, query))
    }

    /// Drops the waiting reads and abandons their round. Their edges will ask again.
    pub(in crate::vsr) fn drop_waiting(&mut self) {
        self.waiting.clear();
        self.asked_at = None;
    }

    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Whether a read has arrived since the latest round began.
    pub(super) fn needs_round(&self) -> bool {
        self.waiting.iter().any(|read| read.round > self.round)
    }

    pub(super) fn begin_round(&mut self) {
        self.round += 1;
    }

    pub(super) fn end_round(&mut self) {
        self.asked_at = None;
    }

    /// When the pings of the round in progress were last sent.
    pub(super) fn asked_at(&self) -> Option<Instant> {
        self.asked_at
    }

    pub(super) fn on_asked(&mut self, now: Instant) {
        self.asked_at = Some(now);
    }

    /// Records that `voter` has confirmed the latest round.
    pub(super) fn on_confirmed(&mut self, voter: ReplicaId) {
        self.confirmed.set(voter, self.round);
    }

    /// How many voters have confirmed the latest round.
    pub(super) fn confirmations(&self) -> usize {
        self.confirmed.values().filter(|round| **round == self.round).count()
    }

    /// The number of parked reads.
    pub(in crate::vsr) fn parked(&self) -> usize {
        self.parked.len()
    }

    pub(super) fn is_parked(&self, edge: EdgeId, query: &Frame) -> bool {
        let id = query.header.question_id();
        self.parked.iter().any(|read| read.edge == edge && read.query.header.question_id() == id)
    }

    /// Whether the pool can spare the query's buffer while the query is in a queue.
    pub(super) fn can_hold(&self, query: &Frame) -> bool {
        let is_long = |query: &&Frame| query.body().len() > SMALL_BUFFER;
        let waiting = self.waiting.iter().map(|read| &read.query);
        let parked = self.parked.iter().map(|read| &read.query);
        !is_long(&query) || waiting.chain(parked).filter(is_long).count() < LONG_QUERIES_MAX
    }

    /// Queues a read behind those that are fetching and those of its own connection. A full queue drops its last read.
    pub(super) fn park(&mut self, mut new: WaitingQuery) {
        let connection = new.query.header.query_connection();
        let precedes = |(at, read): &(usize, &WaitingQuery)| {
            *at < QUERIES_READING
                || (read.edge == new.edge && read.query.header.query_connection() == connection)
        };
        new.rank = self.parked.iter().enumerate().rfind(precedes).map_or(0, |(_, read)| read.rank + 1);

        let at = self.parked.partition_point(|read| read.rank <= new.rank);
        self.parked.insert(at, new);
        self.parked.truncate(QUERIES_MAX);
    }

    /// The sectors of the parked reads whose turn it is to fetch.
    pub(in crate::vsr) fn reading_sectors(&mut self) -> impl Iterator<Item = &mut QuerySectors> {
        self.parked.iter_mut().take(QUERIES_READING).map(|query| &mut query.sectors)
    }

    /// Takes all parked reads, so that the replica can work on them. Pair it with [`Self::restore_parked`].
    pub(in crate::vsr) fn take_parked(&mut self) -> VecDeque<WaitingQuery> {
        core::mem::take(&mut self.parked)
    }

    /// Puts back the reads that are still unanswered. None may have been parked in between.
    pub(in crate::vsr) fn restore_parked(&mut self, queries: VecDeque<WaitingQuery>) {
        self.parked = queries;
    }

    pub(super) fn drop_parked(&mut self) {
        self.parked.clear();
    }
}
