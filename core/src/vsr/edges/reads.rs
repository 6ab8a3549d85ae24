//! Reads of committed state.
//!
//! *Local*: any replica answers from what it has executed, never below the caller's floor (a client that moves
//! between edges never goes back). *Linearizable*: a read index. The primary notes the commit number, asks the others
//! whether this is still their view, and answers once enough have said so and that op is executed here. No leases,
//! no clocks.
//!
//! The one law: **whoever confirms was in our view after the read came**, and no view change can do without one of
//! the confirming replicas; so no newer view had committed anything when the read came (H48). Which those are, the
//! members say: **while there may be others that somebody acts by already, nothing is answered**, and then those are
//! asked.
//!
//! ```text
//! edge ─ query(linearizable) → primary ─ ping(nonce of the round) → all
//!                              primary ← pong(the same nonce, our view, normal) ─ enough of them
//!                              executed through the read's op ─ answer → edge
//! ```

mod state;

use alloc::vec::Vec;

pub(in crate::vsr) use self::state::Reads;
use self::state::WaitingQuery;
use crate::errors::ErrorCode;
use crate::io::{Effect, Effects, Fatal};
use crate::machine::{Machine, Unanswered};
use crate::store::forest::Forest;
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::Blocks as GridBlocks;
use crate::types::{EdgeId, ReplicaId};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::wire::chat::AnswerHead;
use crate::wire::flags::ping::NORMAL;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame};

/// Linearizable reads that wait at a time; more are for the edge to ask again.
pub(in crate::vsr) const READS_MAX: usize = 32;
/// Bytes of an answer, however large entries are: an edge keeps all pages that a client has asked for until it reads them.
const ANSWER_MAX: usize = 128 * 1024;
/// Queries that wait for blocks at a time; more are for the edge to ask again.
pub(in crate::vsr) const QUERIES_MAX: usize = 32;
/// Of these so many read at a time: they hold the blocks that they have.
const QUERIES_READING: usize = 8;
/// Blocks that a query waits for at a time.
const WANTED_MAX: usize = 24;
/// Tells the nonce of a round from that of a ping.
const ROUND: u128 = 1 << 127;

/// What a query finds: its own blocks, those on their way to the disk. It names those that it wants beside them.
struct Found<'a> {
    own: &'a [(BlockRef, Vec<u8>)],
    forest: &'a Forest,
    wants: &'a mut Vec<BlockRef>,
}

impl GridBlocks for Found<'_> {
    fn get(&mut self, reference: &BlockRef) -> Option<&[u8]> {
        let own = self.own.iter().find(|(one, _)| one == reference).map(|(_, payload)| &payload[..]);
        own.or_else(|| self.forest.under_way(reference))
    }

    fn expect(&mut self, reference: &BlockRef) {
        let is_here = self.own.iter().any(|(one, _)| one == reference);
        let is_known =
            is_here || self.wants.contains(reference) || self.forest.under_way(reference).is_some();
        if !is_known && self.wants.len() < WANTED_MAX {
            self.wants.push(*reference);
        }
    }
}

impl<M: Machine> Replica<M> {
    pub(in crate::vsr) fn on_query(&mut self, edge: EdgeId, frame: &Frame, effects: &mut Effects) {
        if self.status == Status::Recovering || self.state_lost {
            return self.ignore(Ignored::NotNow);
        }
        if frame.header.flags.get() & LINEARIZABLE == 0 {
            return self.answer(edge, frame, effects);
        }
        if !self.is_primary() {
            if !self.pass_on(edge, frame, effects) {
                self.send_pong_client(edge, frame, effects);
            }
            return;
        }
        if self.commit_min() < self.progress.view_start() {
            // What earlier views left is executed first; the edge asks again.
            return self.ignore(Ignored::NotNow);
        }
        if self.reads.is_waiting(edge, frame) {
            return self.ignore(Ignored::Duplicate);
        }
        if self.reads.waiting() >= READS_MAX {
            return self.ignore(Ignored::NoRoom);
        }
        self.reads.wait(edge, frame.clone(), self.commit_max);
    }

    /// Begins a round for the reads that came since the last one began, and answers those that are confirmed.
    pub(in crate::vsr) fn reads_turn(&mut self, effects: &mut Effects) {
        if self.reads.waiting() == 0 || !self.is_primary() {
            return;
        }
        // Before the next round begins: where reads come all the time there always is a next one to begin.
        self.answer_confirmed(effects);
        let under_way = self.reads.asked_at().is_some() && !self.round_is_confirmed();
        if self.reads.needs_round() && !under_way {
            self.reads.begin_round();
            self.ask_round(effects);
        }
        self.answer_confirmed(effects);
    }

    /// Another process of this replica counted its rounds from 1 on too.
    fn round_nonce(&self) -> u128 {
        ROUND | u128::from(self.incarnation()) << 64 | u128::from(self.reads.round())
    }

    fn ask_round(&mut self, effects: &mut Effects) {
        self.reads.on_asked(self.now.mono);
        let mut frame = self.position_frame(Command::Ping);
        frame.header.set_probe(self.round_nonce());
        self.broadcast(&frame, effects);
    }

    /// With the heartbeat: a round whose pings were lost is asked for again.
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

    /// So many, ourselves among them, that every view-change quorum has one of them.
    fn round_is_confirmed(&self) -> bool {
        let quorums = self.members.quorums();
        let needed = usize::from(quorums.replicas - quorums.view_change + 1);
        self.reads.confirmations() + 1 >= needed
    }

    fn answer_confirmed(&mut self, effects: &mut Effects) {
        // The others may act by members that our disk does not have yet, and elect among them without asking any of those
        // who confirmed: from two voters to three, ourselves alone.
        if self.is_between_members() || !self.round_is_confirmed() {
            return;
        }
        self.reads.end_round();
        while let Some((edge, query)) = self.reads.take_ready(self.commit_min()) {
            self.answer(edge, &query, effects);
        }
    }

    fn answer(&mut self, edge: EdgeId, query: &Frame, effects: &mut Effects) {
        if self.reads.is_parked(edge, query) {
            return self.ignore(Ignored::Duplicate);
        }
        let mut wants = Vec::new();
        match self.try_answer(edge, query, (&[], &mut wants), effects) {
            Ok(()) => {}
            Err(Unanswered::Malformed) => effects.push(Effect::Stop(Fatal::CheckpointLost)),
            Err(Unanswered::Needs(_)) if self.reads.parked() >= QUERIES_MAX => self.ignore(Ignored::NoRoom),
            Err(Unanswered::Needs(needs)) => {
                self.mark(Mark::QueryWaits);
                let (query, blocks) = (query.clone(), Vec::new());
                let generation = self.machine.forest().generation();
                self.reads.park(WaitingQuery { edge, query, blocks, needs, wants, generation });
            }
        }
    }

    /// Answers, unless a block is missing: then `wants` are that one and others that will be.
    fn try_answer(
        &mut self,
        edge: EdgeId,
        query: &Frame,
        (own, wants): (&[(BlockRef, Vec<u8>)], &mut Vec<BlockRef>),
        effects: &mut Effects,
    ) -> Result<(), Unanswered> {
        wants.clear();
        // Buffers hold a slot with its trailers, which is more than a frame may carry.
        let most = self.config.layout.entry_max().min(ANSWER_MAX);
        let Some(mut draft) = self.pool.draft(most).map(|draft| draft.limited(most)) else {
            self.ignore(Ignored::NoRoom);
            return Ok(());
        };
        if query.header.op.get() > self.commit_min() {
            let head = AnswerHead::bare(Some(ErrorCode::Behind));
            head.encode(&mut draft).expect("an entry holds an answer's head");
            self.mark(Mark::ReadBehind);
        } else {
            let mut found = Found { own, forest: self.machine.forest(), wants };
            if let Err(why) = self.machine.query(query.body(), &mut found, &mut draft) {
                if let Unanswered::Needs(reference) = why {
                    found.expect(&reference);
                }
                return Err(why);
            }
        }
        let mut answer = self.frame(Command::Answer);
        answer.header.set_answer_to(&query.header);
        answer.header.op = self.commit_min().into();
        answer.header.commit = self.commit_min().into();
        answer.payload = Some(draft.seal());
        self.send_back(edge, Some(query), answer, effects);
        Ok(())
    }

    /// Goes on with the reads that wait for blocks, the oldest first. Without a state there is no answer: the edge asks
    /// somebody else.
    pub(in crate::vsr) fn queries_turn(&mut self, effects: &mut Effects) {
        if self.state_lost {
            return self.reads.drop_parked();
        }
        let mut queries = self.reads.take_parked();
        let mut reading = 0;
        queries.retain_mut(|query| {
            reading += 1;
            reading > QUERIES_READING || self.goes_on_waiting(query, effects)
        });
        self.reads.restore_parked(queries);
    }

    fn goes_on_waiting(&mut self, query: &mut WaitingQuery, effects: &mut Effects) -> bool {
        // Checkpoints go by while a query waits for its turn: what it was told to read may have another name by now, and the
        // address be another block's, over which nothing may be written (H34).
        if query.generation != self.machine.forest().generation() && !self.still_needs(query, effects) {
            return false;
        }
        loop {
            let mut wants = core::mem::take(&mut query.wants);
            wants.retain(|reference| match self.take_block(reference, effects) {
                Some(payload) => {
                    query.blocks.push((*reference, payload));
                    false
                }
                // Without one that it may turn out not to need, it is asked first.
                None => *reference == query.needs || !self.blocks.is_lost(reference),
            });
            query.wants = wants;
            if self.blocks.is_lost(&query.needs) {
                // Nobody has it: the edge asks again, and then the block may have another name.
                return false;
            }
            if !query.wants.is_empty() {
                return true;
            }
            if !self.still_needs(query, effects) {
                return false;
            }
        }
    }

    /// Answers, unless a block is missing: then the query names what it needs as it is called now.
    fn still_needs(&mut self, query: &mut WaitingQuery, effects: &mut Effects) -> bool {
        query.generation = self.machine.forest().generation();
        match self.try_answer(query.edge, &query.query, (&query.blocks, &mut query.wants), effects) {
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
