//! Log repair: fetching missing headers and entries, and catching up with the primary.
//!
//! Invariant: repair fills gaps below the head along the hash chain and never moves the head (H14). The one
//! exception is a backup that is normal in its primary's view: its log is a prefix of the primary's, so it
//! may append that view's entries.

mod serve;
mod slot_reads;

use alloc::vec::Vec;

use rand_chacha::rand_core::Rng;

use super::journal::SlotState;
use crate::io::Effects;
use crate::machine::Machine;
use crate::types::ReplicaId;
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status, Timer};
use crate::vsr::view::abdication::Abdication;
use crate::wire::entry::{Digest, ENTRY_HEADER, EntryHeader};
use crate::wire::frame::{Command, Frame, FrameHeader};

/// Maximum number of entries requested at a time, and read at a time for one peer.
pub(in crate::vsr) const BUDGET: usize = 8;
/// Maximum number of concurrent entry reads for all peers together.
const READS_FOR_PEERS: usize = 2 * BUDGET;
/// Maximum number of concurrent entry reads. Some are reserved for execution, so peers cannot starve it
/// (H34).
pub(in crate::vsr) const READS: usize = READS_FOR_PEERS + BUDGET;
/// Consecutive failed repair requests after which a checkpoint beyond the missing entry is requested.
const ATTEMPTS: u64 = 8;

#[derive(Debug, Default)]
pub(in crate::vsr) struct Repair {
    /// The highest head that a peer reported.
    peer_head: u64,
    /// Ops that were requested and have not arrived.
    outstanding: Vec<u64>,
    /// Timeouts since the log was last complete. Used to spread requests over peers.
    attempts: u64,
    failures: Failures,
    /// The first op above the checkpoint whose entry was durable here and is now corrupt.
    corrupt: Option<u64>,
    reads: Vec<SlotRead>,
}

/// Consecutive timeouts with the same first missing op.
#[derive(Debug, Default)]
struct Failures {
    op: u64,
    count: u64,
}

/// A slot being read: to execute its entry, to send it, or both.
#[derive(Debug)]
struct SlotRead {
    slot: u32,
    op: u64,
    peers: Vec<ReplicaId>,
    /// This is the second read; the first returned bad data.
    is_retry: bool,
}

impl Repair {
    /// Records that a peer's log reaches `head`, so that repair requests the entries up to it.
    pub(in crate::vsr) fn behind(&mut self, head: u64) {
        self.peer_head = self.peer_head.max(head);
    }

    /// Whether one more slot may be read: for a peer, or to execute its entry.
    fn can_read(&self, peer: Option<ReplicaId>) -> bool {
        let reads_for = |peer| self.reads.iter().filter(|read| read.peers.contains(&peer)).count();
        let for_peers = self.reads.iter().filter(|read| !read.peers.is_empty()).count();
        let fair = |peer| for_peers < READS_FOR_PEERS && reads_for(peer) < BUDGET;
        self.reads.len() < READS && peer.is_none_or(fair)
    }

    pub(in crate::vsr) fn requests_in_flight(&self) -> usize {
        self.outstanding.len()
    }

    pub(in crate::vsr) fn reads_in_flight(&self) -> usize {
        self.reads.len()
    }

    /// Abandons all outstanding requests. Failures keep counting, because views that cannot commit without this
    /// replica may each end before it would give up.
    pub(in crate::vsr) fn leave_view(&mut self) {
        self.peer_head = 0;
        self.attempts = 0;
        self.outstanding.clear();
    }

    /// Abandons all outstanding requests, and forgets their failures.
    pub(in crate::vsr) fn restart(&mut self) {
        self.leave_view();
        self.failures = Failures::default();
    }

    /// Records a timeout while `missing` was the first missing op.
    fn note_failed_attempt(&mut self, missing: u64) {
        let count = if self.failures.op == missing { self.failures.count + 1 } else { 1 };
        self.failures = Failures { op: missing, count };
        self.attempts += 1;
    }

    /// Whether repair of this op has failed so often that state transfer should take over.
    fn has_given_up(&self, missing: u64) -> bool {
        self.failures.op == missing && self.failures.count > ATTEMPTS
    }
}

impl<M: Machine> Replica<M> {
    /// Requests what is missing, unless an earlier request is still outstanding.
    pub(in crate::vsr) fn repair_turn(&mut self, effects: &mut Effects) {
        if self.sync.is_some() {
            return;
        }
        if self.state_lost {
            self.mark(Mark::TransferLost);
            let from = self.repair_peer();
            return self.start_sync(from, effects);
        }

        let is_cached = |op| self.journal.get(op).is_some_and(|slot| slot.entry.is_some());
        self.repair.outstanding.retain(|op| !is_cached(*op));
        let waiting = self.timers.is_set(Timer::Repair) && !self.repair.outstanding.is_empty();
        if !waiting {
            self.ask_for_missing(effects);
        }
    }

    pub(in crate::vsr) fn on_repair_timer(&mut self, effects: &mut Effects) {
        if self.sync.is_some() {
            return self.sync_timed_out(effects);
        }

        self.repair.note_failed_attempt(self.first_missing());
        self.repair.outstanding.clear();
        self.ask_for_missing(effects);
    }

    /// Requests headers first, because their digests identify the entries. Entries beyond the head come last.
    fn ask_for_missing(&mut self, effects: &mut Effects) {
        debug_assert!(self.sync.is_none(), "a state transfer uses the repair timer");
        let repairing = self.status == Status::ViewChange && self.view_change.is_repairing();
        if (self.status != Status::Normal && !repairing) || self.is_alone() {
            return;
        }

        let first = self.commit_min() + 1;
        let asked = if self.journal.low > first {
            self.ask_for_headers(first, effects);
            true
        } else {
            let first = self.commit_min().min(self.first_to_write() - 1) + 1;
            self.ask_for_entries(first, effects) || self.ask_beyond_head(effects)
        };

        if asked {
            let after = self.jittered(self.resend_after());
            self.timers.set(Timer::Repair, self.deadline_in(after));
        } else {
            self.timers.clear(Timer::Repair);
            self.repair.attempts = 0;
        }
    }

    /// The first op whose entry is not durable here. This includes executed entries that became corrupt: a
    /// new view counts durability from the checkpoint, so the replica could neither lead nor acknowledge
    /// past them.
    pub(in crate::vsr) fn first_to_write(&mut self) -> u64 {
        if let Some(first) = self.repair.corrupt {
            let durable = self.journal.durable_through(self.journal.base.max(first - 1));
            self.repair.corrupt = Some(durable + 1).filter(|first| *first <= self.writes.durable_op());
        }

        let first = self.repair.corrupt.unwrap_or(self.writes.durable_op() + 1);
        first.max(self.journal.low)
    }

    /// Repairs an entry that was durable here and is now corrupt. It is requested until it arrives, because
    /// a peer may be unreachable or have lost it too. An entry below the checkpoint is requested only once:
    /// this replica does not need it, and peers may have overwritten it.
    pub(in crate::vsr) fn repair_corrupt_entry(&mut self, op: u64, effects: &mut Effects) {
        if self.is_alone() {
            return;
        }

        if op > self.journal.base {
            self.repair.corrupt = Some(self.repair.corrupt.map_or(op, |first| first.min(op)));
            // If the entry is still cached, it is rewritten from memory.
            self.writes.defer();
        } else if let Some(digest) = self.journal.digest(op) {
            self.ask_for_entry(op, &digest, effects);
        }
    }

    /// Requests the headers from `first` up to the linked part of the log.
    fn ask_for_headers(&mut self, first: u64, effects: &mut Effects) {
        let mut frame = self.frame(Command::RequestHeaders);
        let highest = self.journal.low - 1;
        frame.header.op = highest.into();
        frame.header.set_lowest_wanted_op(first);

        self.repair.outstanding.push(highest);
        self.mark(Mark::HeadersAsked);
        let to = self.repair_peer();
        self.send(to, frame, effects);
    }

    /// The highest op that may be cached. A new primary needs the entire log before it executes anything,
    /// so its window advances with the durable op.
    pub(in crate::vsr) fn wanted_through(&self) -> u64 {
        let done = if self.status == Status::Normal {
            self.commit_min()
        } else {
            self.commit_min().max(self.writes.durable_op())
        };
        done + self.cache_window()
    }

    /// Requests the entries from `first` on that are neither cached nor durable. Returns whether any is outstanding.
    fn ask_for_entries(&mut self, first: u64, effects: &mut Effects) -> bool {
        let last = self.journal.head.min(self.wanted_through());
        for op in first..=last {
            if self.repair.outstanding.len() >= BUDGET {
                break;
            }
            let missing = self.journal.get(op).is_some_and(|slot| {
                slot.entry.is_none() && matches!(slot.state(), SlotState::Dirty | SlotState::Faulty)
            });
            if !missing {
                continue;
            }

            let digest = self
                .journal
                .get(op)
                .and_then(|slot| slot.digest)
                .expect("dirty and faulty slots have a digest");
            self.repair.outstanding.push(op);
            self.ask_for_entry(op, &digest, effects);
        }
        !self.repair.outstanding.is_empty()
    }

    /// Requests the entry with this digest.
    pub(in crate::vsr) fn ask_for_entry(&mut self, op: u64, digest: &Digest, effects: &mut Effects) {
        let mut frame = self.frame(Command::RequestPrepare);
        frame.header.op = op.into();
        frame.header.set_entry_digest(digest.half());
        let to = self.repair_peer();
        self.send(to, frame, effects);
    }

    /// Backup: requests the entries beyond our head from the primary or, if that does not answer, from
    /// another backup, so that one broken link does not cost the shard its redundancy. Requests stop at the
    /// op limit: a replica that cannot checkpoint would otherwise be sent the same entries forever.
    fn ask_beyond_head(&mut self, effects: &mut Effects) -> bool {
        let head = self.journal.head;
        let last = self.repair.peer_head.min(self.journal.op_limit());
        if !self.is_backup() || last <= head {
            return false;
        }

        let mut frame = self.frame(Command::RequestPrepare);
        frame.header.op = (head + 1).into();
        let count = (last - head).min(BUDGET as u64);
        frame.header.flags = u16::try_from(count).expect("at most the budget").into();

        // The last op stands for the whole request.
        self.repair.outstanding.push(head + count);
        self.mark(Mark::AskedBeyond);
        let to = self.repair_peer();
        self.send(to, frame, effects);
        true
    }

    /// The peer to ask: the primary or, when it does not answer, a random peer. A new primary asks a
    /// replica that sent a `do_view_change`, since any other may be the one whose failure caused the view
    /// change.
    fn repair_peer(&mut self) -> ReplicaId {
        if self.status == Status::ViewChange {
            let voters = self.peers().filter(|peer| self.view_change.has_voted(*peer)).count();
            if voters > 0 {
                let at = usize::try_from(self.random.next_u64() % voters as u64).expect("below 7");
                let mut peers = self.peers().filter(|peer| self.view_change.has_voted(*peer));
                return peers.nth(at).expect("counted");
            }
        }

        let primary = self.primary_of(self.view);
        if primary != self.me && !self.is_mirror() && self.repair.attempts.is_multiple_of(2) {
            primary
        } else {
            self.random_peer()
        }
    }

    /// A random other member or, for a mirror, its next source. Returns this replica if there is none.
    pub(in crate::vsr) fn random_peer(&mut self) -> ReplicaId {
        if let Some(mirror) = &mut self.mirror {
            let wanted = self.journal.base + u64::from(self.sync.is_some() && !self.state_lost);
            return mirror.next_source(wanted, self.now.mono).unwrap_or(self.me);
        }

        let peers = self.members.list().len() as u64 - 1;
        let at = self.random.next_u64() % peers.max(1);
        self.peers().nth(usize::try_from(at).expect("below 7")).unwrap_or(self.me)
    }

    /// Extends the log downward. The hash chain alone authenticates headers, so their sender and view do not matter.
    pub(in crate::vsr) fn on_headers(&mut self, frame: &Frame, effects: &mut Effects) {
        let low_before = self.journal.low;
        let (headers, _) = frame.body().as_chunks::<ENTRY_HEADER>();
        for bytes in headers {
            let Some(header) = EntryHeader::decode(bytes) else { return self.ignore(Ignored::Malformed) };
            if header.op.get() + 1 == self.journal.low && !self.journal.extend_down(header) {
                self.ignore(Ignored::Unlinked);
                break;
            }
        }

        if self.journal.low < low_before {
            self.repair.failures = Failures::default();
            self.repair.outstanding.clear();
            self.writes.defer();
            self.repair_turn(effects);
        }
    }

    /// Reacts to a ping or pong of a normal peer that has moved past the entries missing here: a backup
    /// starts a state transfer, and a primary abdicates.
    pub(in crate::vsr) fn consider_transfer(
        &mut self,
        from: ReplicaId,
        header: &FrameHeader,
        effects: &mut Effects,
    ) {
        let missing = self.first_missing();
        // No peer's log holds the entry in readable form, and this peer's checkpoint covers it.
        let given_up = self.repair.has_given_up(missing);
        let nowhere = header.lowest_linked_op() > missing && !self.peer_may_have(missing);
        let lost = (nowhere || given_up) && header.checkpoint_op() >= missing;
        if header.view.get() != self.view || !lost {
            return;
        }

        if self.is_backup() {
            self.mark(if nowhere { Mark::TransferBehind } else { Mark::TransferGivenUp });
            self.start_sync(from, effects);
        } else if self.is_primary() && self.view_change.asked() <= self.view {
            // A replica that cannot execute committed entries cannot lead (H20, H34).
            self.abdicate(Abdication::Behind, effects);
        }
    }

    /// New primary: asks for the next view if repair keeps failing and a peer's checkpoint covers the
    /// missing entry. That peer can lead, and the shard need not wait for the view change timeout (H20).
    pub(in crate::vsr) fn yield_to_checkpoint(&mut self, checkpoint: u64, effects: &mut Effects) {
        if !self.view_change.is_repairing() || self.view_change.asked() > self.view {
            return;
        }

        let missing = self.first_missing();
        if checkpoint >= missing && self.repair.has_given_up(missing) {
            self.mark(Mark::CantLead);
            self.ask_view_change(self.view + 1, effects);
        }
    }

    /// Whether a live peer reported that its log holds `op`, or a peer has not reported yet and no request
    /// has timed out. One short log does not justify a state transfer: that peer may have just restarted.
    fn peer_may_have(&self, op: u64) -> bool {
        let timeout = self.peer_timeout();
        let has = |peer| match self.progress.of(peer).and_then(|acked| acked.log) {
            Some(log) => (log.low..=log.durable).contains(&op) && self.is_reachable(peer, timeout),
            None => self.repair.failures.count == 0 || self.repair.attempts == 0,
        };
        self.peers().any(has)
    }

    /// The first op that this replica needs and has no entry for.
    pub(in crate::vsr) fn first_missing(&self) -> u64 {
        let first = self.commit_min() + 1;
        if self.journal.low > first {
            return first;
        }

        let have = |op: &u64| {
            self.journal.get(*op).is_some_and(|slot| slot.entry.is_some() || slot.state() == SlotState::Clean)
        };
        (first..=self.journal.head).find(|op| !have(op)).unwrap_or(self.journal.head + 1)
    }
}
