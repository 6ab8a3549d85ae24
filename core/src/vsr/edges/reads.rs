//! Reads of committed state.
//!
//! A *local* read is answered by any replica from its executed state, but never below the caller's floor,
//! so a client that changes edges never goes back in time. A *linearizable* read uses a read index: the
//! primary notes its commit number, has enough peers confirm its view, and answers once that op is
//! executed. It needs no leases or clocks.
//!
//! Invariant: each confirming replica was in our view after the read arrived, and every view change quorum
//! includes one of them. So no newer view had committed anything when the read arrived (H48). Quorums
//! depend on the membership: while peers may already use a newer one, no read is answered, and afterwards
//! the new members are asked.
//!
//! ```text
//! edge ─ query(linearizable) → primary ─ ping(nonce of the round) → all
//!                              primary ← pong(same nonce, our view, normal) ─ from enough voters
//!                              executed through the read's op ─ answer → edge
//! ```

mod receipt;
mod state;

use alloc::vec::Vec;

pub(in crate::vsr) use self::state::Reads;
use self::state::WaitingQuery;
use crate::errors::ErrorCode;
use crate::io::{Effect, Effects, Fatal};
use crate::machine::{Machine, Unanswered};
use crate::pool::Draft;
use crate::store::grid::block::BlockRef;
use crate::types::{EdgeId, ReplicaId};
use crate::vsr::checkpoint::block_io::Purpose;
use crate::vsr::checkpoint::found::Found;
use crate::vsr::checkpoint::sector_reads::QuerySectors;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica};
use crate::wire::chat::AnswerHead;
use crate::wire::flags::ping::NORMAL;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame};

/// Maximum number of waiting linearizable reads. Further ones are dropped, and the edge retries.
pub(in crate::vsr) const READS_MAX: usize = 1024;
/// Maximum size of an answer in bytes, whatever the entry size. An edge buffers each page until its client
/// reads it.
const ANSWER_MAX: usize = 128 * 1024;
/// Maximum number of queries that wait for blocks. Beyond it, the last in the queue is dropped, and its edge retries.
pub(in crate::vsr) const QUERIES_MAX: usize = 1024;
/// How many of those queries fetch blocks at a time. Each holds on to the blocks that it has.
const QUERIES_READING: usize = 8;
/// Maximum number of reads in both queues together that are too long for a small buffer.
pub(in crate::vsr) const LONG_QUERIES_MAX: usize = 64;
/// How many reads of a queue are answered in one turn while buffers are scarce.
pub(in crate::vsr) const SCARCE_ANSWERS_MAX: usize = 32;

/// Tells the nonce of a round from that of a ping.
const ROUND: u128 = 1 << 127;

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn on_query(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.refuses_reads() {
            return self.ignore(Ignored::NotNow);
        }
        if frame.header.flags.get() & LINEARIZABLE == 0 {
            return self.answer(edge, frame, effects);
        }
        if !self.is_primary() {
            if !self.forward(edge, frame, effects) {
                self.send_pong_client(edge, frame, effects);
            }
            return;
        }
        if self.commit_min() < self.progress.view_start() {
            // The entries of earlier views must be executed first. The edge retries.
            return self.ignore(Ignored::NotNow);
        }
        if self.reads.is_waiting(edge, frame) {
            return self.ignore(Ignored::Duplicate);
        }
        if self.reads.waiting() >= READS_MAX || !self.reads.can_hold(frame) {
            return self.ignore(Ignored::NoRoom);
        }
        self.reads.wait(edge, frame.clone(), self.commit_max);
    }

    /// Answers confirmed reads, and starts a round for those that arrived since the last one started.
    pub(in crate::vsr) fn reads_turn(&mut self, effects: &mut Effects) {
        if self.reads.waiting() == 0 || !self.is_primary() {
            return;
        }
        // Answer before starting the next round: under constant load there is always a next round.
        self.answer_confirmed(effects);
        let in_flight = self.reads.asked_at().is_some() && !self.round_is_confirmed();
        if self.reads.needs_round() && !in_flight {
            self.reads.begin_round();
            self.ask_round(effects);
        }
        self.answer_confirmed(effects);
    }

    /// Includes the incarnation, because every process numbers its rounds from 1.
    fn round_nonce(&self) -> u128 {
        ROUND | u128::from(self.incarnation()) << 64 | u128::from(self.reads.round())
    }

    fn ask_round(&mut self, effects: &mut Effects) {
        self.reads.on_asked(self.now.mono);
        let mut frame = self.position_frame(Command::Ping);
        frame.header.set_probe(self.round_nonce());
        self.broadcast(&frame, effects);
    }

    /// Resends the pings of an unconfirmed round. Runs with each heartbeat.
    pub(in crate::vsr) fn ask_round_again(&mut self, effects: &mut Effects) {
        let late =
            self.reads.asked_at().is_some_and(|asked| self.now.mono.since(asked) >= self.timeouts.heartbeat);
        if late && !self.round_is_confirmed() {
            self.mark(Mark::ReadRoundAgain);
            self.ask_round(effects);
        }
    }

    pub(in crate::vsr) fn confirm_round(&mut self, from: ReplicaId, frame: &Frame) {
        let normal = frame.header.flags.get() & NORMAL != 0;
        let ours = frame.header.view.get() == self.view && normal && self.is_primary();
        if ours && frame.header.probe() == self.round_nonce() {
            self.reads.on_confirmed(from);
        }
    }

    /// Whether the confirming voters, including us, intersect every view change quorum.
    fn round_is_confirmed(&self) -> bool {
        let quorums = self.members.quorums();
        let needed = usize::from(quorums.replicas - quorums.view_change + 1);
        self.reads.confirmations() + 1 >= needed
    }

    fn answer_confirmed(&mut self, effects: &mut Effects) {
        // Peers may already use a membership that is not durable here, and elect a primary without any of
        // the confirming voters. From two voters to three, for example, we alone would confirm.
        if self.is_membership_unsettled() || !self.round_is_confirmed() {
            return;
        }
        self.reads.end_round();

        let mut answered = 0;
        while self.can_answer_more(answered)
            && let Some((edge, query)) = self.reads.take_ready(self.commit_min())
        {
            self.answer(edge, &query, effects);
            answered += 1;
        }
    }

    /// The answers to a full queue could take the buffers that the log needs, so some may wait for the next turn.
    fn can_answer_more(&self, answered: usize) -> bool {
        answered < SCARCE_ANSWERS_MAX || self.pool.has_plenty(self.answer_max(), 1)
    }

    /// A buffer holds a slot including its trailers, which is more than a frame may carry.
    fn answer_max(&self) -> usize {
        self.config.layout.entry_max().min(ANSWER_MAX)
    }

    fn answer(&mut self, edge: EdgeId, query: &Frame, effects: &mut Effects) {
        if self.reads.is_parked(edge, query) {
            return self.ignore(Ignored::Duplicate);
        }
        let mut wants = Vec::new();
        let mut sectors = QuerySectors::default();
        match self.try_answer(edge, query, &mut Vec::new(), &mut wants, &mut sectors, effects) {
            Ok(()) => {}
            Err(Unanswered::Malformed) => effects.push(Effect::Stop(Fatal::CheckpointLost)),
            Err(Unanswered::Needs(_)) if !self.reads.can_hold(query) => self.ignore(Ignored::NoRoom),
            Err(Unanswered::Needs(needs)) => {
                self.mark(Mark::QueryWaits);
                let (query, blocks) = (query.clone(), Vec::new());
                let generation = self.machine.forest().generation();
                if self.reads.parked() == QUERIES_MAX {
                    self.ignore(Ignored::NoRoom);
                }
                self.reads.park(WaitingQuery {
                    edge,
                    query,
                    blocks,
                    needs,
                    wants,
                    sectors,
                    generation,
                    rank: 0,
                });
            }
        }
    }

    /// Answers the query, unless a block is missing. `wants` and `sectors` then list what to fetch.
    fn try_answer(
        &mut self,
        edge: EdgeId,
        query: &Frame,
        own: &mut Vec<(BlockRef, Vec<u8>)>,
        wants: &mut Vec<BlockRef>,
        sectors: &mut QuerySectors,
        effects: &mut Effects,
    ) -> Result<(), Unanswered> {
        wants.clear();
        sectors.wants.clear();
        let most = self.answer_max();
        let Some(mut draft) = self.pool.draft(most).map(|draft| draft.limited(most)) else {
            self.ignore(Ignored::NoRoom);
            return Ok(());
        };
        if query.header.op.get() > self.commit_min() {
            let head = AnswerHead::bare(Some(ErrorCode::Behind));
            head.encode(&mut draft).expect("an entry holds an answer's head");
            self.mark(Mark::ReadBehind);
        } else {
            self.pass_history_id();
            self.run_query(query.body(), own, wants, sectors, &mut draft)?;
        }
        if let Some(signed) = self.attest(query.body(), draft.bytes()) {
            draft.resize(0);
            draft.extend(&signed).expect("an entry holds a signature");
        }
        let mut answer = self.frame(Command::Answer);
        answer.header.set_answer_to(&query.header);
        answer.header.op = self.commit_min().into();
        answer.header.commit = self.commit_min().into();
        answer.payload = Some(self.pool.shrink(draft).seal());
        self.send_back(edge, Some(query), answer, effects);
        Ok(())
    }

    /// Runs a query until it has read no evicted row.
    fn run_query(
        &mut self,
        query: &[u8],
        own: &mut Vec<(BlockRef, Vec<u8>)>,
        wants: &mut Vec<BlockRef>,
        sectors: &mut QuerySectors,
        answer: &mut Draft,
    ) -> Result<(), Unanswered> {
        loop {
            self.machine.forest_mut().residency_mut().begin_trial();
            let mut found = Found {
                own,
                forest: Some(self.machine.forest()),
                caches: &mut self.blocks.caches,
                wants,
                sectors: Some(sectors),
            };
            let result = self.machine.query(query, &mut found, answer);
            if let Err(Unanswered::Needs(reference)) = result {
                found.stopped_at(&reference);
            }
            if self.machine.forest_mut().residency_mut().end_trial() {
                return result;
            }

            answer.resize(0);
            sectors.wants.clear();
            self.blocks.load_absent_rows(self.machine.forest_mut(), own, wants)?;
        }
    }

    /// Advances the first reads that wait for blocks. If the state is lost, or a mirror has become stale, they are
    /// dropped, and the edge asks another replica.
    pub(in crate::vsr) fn queries_turn(&mut self, effects: &mut Effects) {
        if self.reads.parked() > 0 && self.refuses_reads() {
            return self.reads.drop_parked();
        }
        let mut queries = self.reads.take_parked();
        let mut reading = 0;
        let mut answered = 0;
        while reading < queries.len().min(QUERIES_READING) && self.can_answer_more(answered) {
            if self.advance_query(&mut queries[reading], effects) {
                reading += 1;
            } else {
                // The next query starts at once, because no disk read may be left to cause another turn.
                queries.remove(reading);
                answered += 1;
            }
        }
        self.reads.restore_parked(queries);
    }

    fn advance_query(&mut self, query: &mut WaitingQuery, effects: &mut Effects) -> bool {
        // Checkpoints may pass while a query waits. Its references may then be stale, and a repair must not
        // overwrite the block that now has the address (H34).
        if query.generation != self.machine.forest().generation() && !self.still_needs(query, effects) {
            return false;
        }
        loop {
            let mut wants = core::mem::take(&mut query.wants);
            wants.retain(|reference| match self.take_block(reference, Purpose::Page, effects) {
                Some(payload) => {
                    query.blocks.push((*reference, payload));
                    false
                }
                // Drop a lost read-ahead block: the query may turn out not to need it.
                None => *reference == query.needs || !self.blocks.is_lost(reference),
            });
            query.wants = wants;
            if self.blocks.is_lost(&query.needs) {
                // No replica has the block. The edge retries, and may then get a newer reference.
                return false;
            }
            self.fetch_sectors(&mut query.sectors, effects);
            if !query.wants.is_empty() || !query.sectors.wants.is_empty() {
                return true;
            }
            if !self.still_needs(query, effects) {
                return false;
            }
        }
    }

    /// Tries to answer. Returns true if a block is missing, after refreshing the query's references.
    fn still_needs(&mut self, query: &mut WaitingQuery, effects: &mut Effects) -> bool {
        query.generation = self.machine.forest().generation();
        let WaitingQuery { blocks, wants, sectors, .. } = query;
        match self.try_answer(query.edge, &query.query, blocks, wants, sectors, effects) {
            Err(Unanswered::Needs(needs)) => {
                query.needs = needs;
                return true;
            }
            Err(Unanswered::Malformed) => effects.push(Effect::Stop(Fatal::CheckpointLost)),
            Ok(()) => query.blocks.drain(..).for_each(|(_, payload)| self.blocks.recycle(payload)),
        }
        false
    }
}
