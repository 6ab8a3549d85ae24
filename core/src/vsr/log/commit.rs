//! Execution of committed entries, in order and exactly once.
//!
//! Invariant: an entry is executed only when the log is linked by digest from the last executed entry to
//! the head (H15, I09), so a wrong entry cannot slip in.
//!
//! Entries pass through these stages, one entry at a time:
//!
//! ```text
//!  Idle ─ committed ─ Linking ─ linked ─ Freezing ─ no checkpoint due ─ Reading ─ in memory ─ Prefetching
//!   ▲                                                                                            │
//!   └── next entry ────────────────────────────────────────────────── Publishing ◀─ Executing ◀──┘
//! ```
//!
//! The first five may have to wait. There are no callbacks: each turn starts again from `Idle`, because a
//! view change or state transfer may have invalidated an earlier check.

use core::time::Duration;

use super::applied::Applied;
use super::prefetch::Prefetch;
use crate::io::Effects;
use crate::machine::{At, Machine};
use crate::types::{EdgeId, Instant};
use crate::vsr::diagnostics::marks::Mark;
use crate::vsr::replica::{Ignored, Replica, Status};
use crate::vsr::transitions::stages;
use crate::wire::entry::{ENTRY_HEADER, EntryHeader, RequestHeader, RequestKind, Requests};
use crate::wire::flags::eviction::SESSION_EXPIRED;

/// Maximum number of entries executed per turn while later ones are still being read from disk.
const BEHIND_MAX: usize = 2;
/// Execution counts as stalled once a committed entry has waited this long, longer than a disk read takes.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);

stages! {
    /// The stage of the next entry to execute.
    pub(in crate::vsr) enum Stage {
        /// The entry is not known to be committed, or execution is suspended.
        Idle => [Idle, Linking],
        /// Checking that its parent is the last executed entry.
        Linking => [Idle, Freezing],
        /// If a checkpoint is due, the state is frozen before this entry changes it.
        Freezing => [Idle, Reading],
        /// Reading the entry from disk, unless it is in memory.
        Reading => [Idle, Prefetching],
        /// Reading the rows that it needs, unless they are in memory.
        Prefetching => [Idle, Executing],
        /// Applying its requests one by one. The primary replies to each.
        Executing => [Publishing],
        /// Sending its events to feed followers and releasing its resources.
        Publishing => [Idle],
    }
}

/// Progress of execution.
#[derive(Debug)]
pub(in crate::vsr) struct Commit {
    pub(in crate::vsr) stage: Stage,
    /// Entries executed in this turn while those that follow were still being read.
    behind: usize,
    stall: Option<Stall>,
    pub(super) prefetch: Prefetch,
}

/// A committed op that waits to be executed.
#[derive(Clone, Copy, Debug)]
struct Stall {
    op: u64,
    since: Instant,
}

impl Commit {
    pub(in crate::vsr) fn new() -> Self {
        Self { stage: Stage::Idle, behind: 0, stall: None, prefetch: Prefetch::default() }
    }
}

impl<M: Machine> Replica<M> {
    /// Executes as far as possible; starts reading what is not in memory.
    pub(in crate::vsr) fn execute_committed(&mut self, effects: &mut Effects) {
        self.commit.stage.enter(Stage::Idle);
        self.commit.behind = 0;
        while let Some(next) = self.commit_stage(effects) {
            self.commit.stage.enter(next);
        }

        let next = self.commit_min() + 1;
        let earlier = self.commit.stall.filter(|stall| stall.op == next);
        self.commit.stall =
            (next <= self.commit_max).then(|| earlier.unwrap_or(Stall { op: next, since: self.now.mono }));
    }

    /// Whether execution has stalled here, for any reason. Other replicas may already know the results.
    pub(in crate::vsr) fn is_execution_stalled(&self) -> bool {
        self.commit.stall.is_some_and(|stall| self.now.mono.since(stall.since) >= STALL_TIMEOUT)
    }

    /// Runs the current stage. Returns the next stage, or `None` if it has to wait.
    fn commit_stage(&mut self, effects: &mut Effects) -> Option<Stage> {
        let next = self.commit_min() + 1;
        match self.commit.stage {
            Stage::Idle => self.may_execute(next).then_some(Stage::Linking),
            Stage::Linking => self.is_linked(next).then_some(Stage::Freezing),
            Stage::Freezing => self.checkpoint_allows().then_some(Stage::Reading),
            Stage::Reading => self.is_in_memory(next, effects).then_some(Stage::Prefetching),
            Stage::Prefetching => self.is_prefetched(next, effects).then_some(Stage::Executing),
            Stage::Executing => {
                self.execute(next, effects);
                Some(Stage::Publishing)
            }
            Stage::Publishing => {
                // Execution has already advanced `commit_min` to this entry.
                self.finish_entry(next - 1, effects);
                Some(Stage::Idle)
            }
        }
    }

    fn may_execute(&self, op: u64) -> bool {
        // Replay after a restart must not block the replica for long. The next read triggers the next turn.
        let must_yield = self.commit.behind >= BEHIND_MAX;
        let has_state = self.sync.is_none() && !self.state_lost;
        let is_committed = op <= self.commit_max.min(self.journal.head);
        self.status == Status::Normal && has_state && is_committed && !must_yield
    }

    /// Whether the parent of the entry at `op` is the last executed entry.
    fn is_linked(&mut self, op: u64) -> bool {
        if self.journal.low > op {
            // Headers are missing in between. Repair requests them.
            return false;
        }

        let linked = self.journal.header(op).is_some_and(|header| header.parent == self.applied.digest());
        if !linked {
            self.ignore(Ignored::Unlinked);
        }
        linked
    }

    /// Whether the entry at `op` is cached. Otherwise starts to read it.
    fn is_in_memory(&mut self, op: u64, effects: &mut Effects) -> bool {
        let is_cached = self.journal.get(op).is_some_and(|slot| slot.entry.is_some());
        if !is_cached {
            self.mark(Mark::EntryRead);
            self.read_for_commit(op, effects);
        }
        is_cached
    }

    fn execute(&mut self, op: u64, effects: &mut Effects) {
        let entry = self.journal.get(op).and_then(|slot| slot.entry.clone()).expect("in memory");
        let header = *self.journal.header(op).expect("linked");
        debug_assert!(op <= self.commit_max, "only committed entries are executed");
        debug_assert!(header.parent == self.applied.digest(), "execution follows the hash chain (I09)");

        let mut at = At { op, index: 0, time: header.timestamp.get() };
        self.scratch.feed.clear();
        self.machine.set_release(header.release.get());
        self.pass_time(&header);
        self.machine.advance_tasks(&mut self.scratch.feed);

        for (request, commands) in Requests::new(&entry[ENTRY_HEADER..]) {
            let client = request.client.get();
            let session = request.session.get();
            match RequestKind::from_code(request.kind.get()) {
                Some(RequestKind::Commands) if session == 0 => self.execute_own(&mut at, commands),
                Some(RequestKind::Commands) => self.execute_commands(&mut at, &request, commands, effects),
                Some(RequestKind::Register) => self.execute_register(at, client, effects),
                Some(RequestKind::Expire) => self.execute_expire(&mut at, client, session, effects),
                Some(RequestKind::Reconfigure) if commands.is_empty() => self.execute_noop(at, session),
                Some(RequestKind::Reconfigure) => self.execute_reconfigure(commands),
                Some(RequestKind::Upgrade) => {
                    self.mark(Mark::UpgradeExecuted);
                    self.derive_history_id(&header);
                }
                None => {}
            }
        }

        self.reconfiguration.note_executed(header.view.get(), header.config.get());
        self.fitness.executed = self.now.mono;
        self.applied.set(header, self.journal.digest(op).expect("linked"));
    }

    /// Publishes an executed entry, releases its resources and reads ahead.
    fn finish_entry(&mut self, op: u64, effects: &mut Effects) {
        self.forget_in_flight(op);
        self.publish(op, effects);
        self.drop_old_entry(op);
        self.checkpoint_due();
        self.commit.behind += usize::from(self.read_ahead(op, effects));
    }

    /// Applies a request and stores its reply, if it is the next request of a session that still exists.
    fn execute_commands(
        &mut self,
        at: &mut At,
        request: &RequestHeader,
        commands: &[u8],
        effects: &mut Effects,
    ) {
        let client = request.client.get();
        let number = request.number.get();
        let session = request.session.get();
        let next =
            self.sessions.of_client(client).filter(|one| one.session == session && one.number + 1 == number);
        if next.is_none() {
            return;
        }

        self.scratch.reply.clear();
        at.index +=
            self.machine.apply(*at, session, commands, &mut self.scratch.reply, &mut self.scratch.feed);
        let stored = self.sessions.of_client_mut(client).expect("found above");
        stored.executed(number, at.op, request.digest.get(), &self.scratch.reply);

        if self.answers(client) {
            let digest = request.digest.get();
            self.send_reply(client, session, number, at.op, digest, &self.scratch.reply, effects);
        }
    }

    fn execute_register(&mut self, at: At, client: u64, effects: &mut Effects) {
        if self.sessions.of_client(client).is_none() {
            if self.sessions.iter().any(|other| other.session == at.op) {
                self.mark(Mark::RegisterTwins);
                // A session is identified by its op, so a second registration in one op must be retried.
                return;
            }
            if self.sessions.is_full() {
                // Another edge took the free slot, or the session to be evicted has come back.
                if self.answers(client) {
                    self.refuse_session(EdgeId(client), None, effects);
                }
                return;
            }
            self.sessions.register(client, at.op);
        }

        let session = self.sessions.of_client(client).expect("registered").session;
        if self.is_primary() {
            let now = self.now.mono;
            self.edges.last_seen.retain(|(of, _)| *of != client);
            self.edges.last_seen.push((client, now));
        }
        if self.answers(client) {
            self.send_registered(client, session, effects);
        }
    }

    fn execute_expire(&mut self, at: &mut At, client: u64, session: u64, effects: &mut Effects) {
        if self.sessions.remove(client, session) {
            self.edges.last_seen.retain(|(of, _)| *of != client);
            self.mark(Mark::SessionExpired);
            at.index += self.machine.session_closed(*at, session, &mut self.scratch.feed);
            if self.answers(client) {
                self.send_eviction(EdgeId(client), (session, SESSION_EXPIRED), None, effects);
            }
        }
    }

    /// Primary: removes an executed entry's requests from the in-flight list and records its latency.
    fn forget_in_flight(&mut self, op: u64) {
        while let Some(entry) = self.pipeline.retire(op) {
            let now = self.now.mono;
            let stages = self.stages_mut();
            stages.quorum += entry.committed.0.saturating_sub(entry.prepared.0);
            stages.commit += now.0.saturating_sub(entry.committed.0);
            let measures = self.measures_mut();
            measures.quorum.record(entry.committed.since(entry.prepared));
            measures.commit.record(now.since(entry.committed));
        }
    }

    /// How many entries stay cached on each side of the last executed op.
    pub(super) fn cache_window(&self) -> u64 {
        2 * u64::from(self.config.pipeline)
    }

    /// Evicts the entry that has left the cache window, if it is durable.
    fn drop_old_entry(&mut self, op: u64) {
        let Some(old) = op.checked_sub(self.cache_window()) else { return };
        if let Some(slot) = self.journal.get_mut(old).filter(|slot| slot.durable == slot.digest) {
            slot.entry = None;
        }
    }

    /// Sets the last executed entry to that of a checkpoint.
    pub(in crate::vsr) fn adopt(&mut self, header: EntryHeader) {
        self.applied = Applied::new(header);
        self.commit_max = self.commit_max.max(header.op.get());
        self.commit.prefetch = Prefetch::default();
        self.feed.reset();
        self.interval_begins();
    }
}
