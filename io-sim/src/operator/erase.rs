//! The erasure operator: it erases messages, in some runs with `--now`, during the fault phase and once more at the end,
//! then searches the disks byte by byte for their bodies. It has a session like an edge (`session`).
//!
//! Invariant: it searches when every healed replica reports a clean disk, or has had the documented number of
//! ops and amount of time. It searches twice. First, each replica must have wiped the erasures of the fault
//! phase unprompted, even if it was down. Then the operator erases one more message. A grid is also searched at
//! the moment when its replica first reports an erasure as wiped.

use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::{EdgeId, Instant};
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::chat::{Command as ChatCommand, Erase, Key, Outcome};
use tigerchat_core::wire::codec::Reader;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::observe::history::{CallId, UserId, What};
use crate::observe::remains::marks_in;

use crate::operator::session::{Next, OperatorSession};
use crate::workload::erasures::{Erasure, Known};
use crate::workload::tenants;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::random::Ppm;
use crate::world::{SHARD, World};

const CLIENT: EdgeId = EdgeId(3);
/// The author of the operator's erasure entries.
const NAME: &str = "operator";
const USER: UserId = UserId(u32::MAX);
/// The share of idle steps that begin an erasure.
const ERASES: Ppm = 300_000;
/// Checkpoints after which all disks are clean (`docs/internals/storage/erasure.md`): 19 expedited ones, and
/// two for the interval that holds the erasure.
const INTERVALS: u64 = 21;
/// The same without `--now`.
const UNHURRIED_INTERVALS: u64 = 130;
/// Polling intervals: while a request is pending, and while the shard is idle.
const POLL: Duration = Duration::from_millis(2);
const IDLE_POLL: Duration = Duration::from_millis(50);
/// A longer scrub cycle is not waited for.
const CYCLE_MOST: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for the last entries to reach all replicas and users.
const PROPAGATION: Duration = Duration::from_secs(5);

/// The state of the erasure operator.
#[derive(Debug)]
pub(crate) struct EraseOperator {
    /// The pending request: an erasure with its command, or an empty request that advances the log.
    wanted: Option<(Option<Erasure>, Vec<u8>)>,
    session: OperatorSession,
    /// The op of the last erasure.
    erased: u64,
    /// The op of the last erasure for which each grid has been searched.
    searched: BTreeMap<Place, u64>,
}

impl Default for EraseOperator {
    fn default() -> Self {
        Self { wanted: None, session: OperatorSession::of(CLIENT), erased: 0, searched: BTreeMap::new() }
    }
}

impl EraseOperator {
    /// Uses the id that belongs to the operator's node key, in runs with signed links.
    pub(crate) fn use_id(&mut self, client: EdgeId) {
        self.session = OperatorSession::of(client);
    }
}

impl World<'_> {
    /// Takes one step during the fault phase.
    pub(crate) fn step_erase_operator(&mut self) {
        let Some(every) = self.drawn.erasures.and_then(|erasures| erasures.operator) else { return };
        self.schedule_fault(every, crate::nemesis::Trouble::Clear);
        if self.erase_operator.wanted.is_none() && self.users.erasers.random.chance(ERASES) {
            self.want_erasure();
        }
        self.poll_erase_request();
    }

    /// Whether retention has removed a message on the primary. Its author is then no longer reported.
    fn is_gone(&self, room: &str, seq: u64) -> bool {
        let replica = self.primary().and_then(|primary| self.replica(primary));
        let (tenant, room) = tenants::split(room);
        let view = replica.and_then(|replica| replica.machine().room(tenant, room));
        view.is_some_and(|view| seq < view.first)
    }

    /// Chooses any user's message to erase.
    fn want_erasure(&mut self) {
        let erasers = &mut self.users.erasers;
        if erasers.known.is_empty() {
            return;
        }
        let Known { user, room, epoch, seq, key, .. } = erasers.random.pick(&erasers.known).clone();
        if !erasers.reserve(&room, seq) {
            return;
        }
        let is_gone = self.is_gone(&room, seq);
        let erasers = &mut self.users.erasers;
        let of = if is_gone { Key([0; 16]) } else { key };
        let key = Key::new(wall(self.now).0 / 1_000_000, erasers.random.bytes());
        let salt = erasers.random.bytes();
        let call = CallId(self.users.next_call);
        self.users.next_call += 1;
        let author = if is_gone { String::new() } else { self.users.users[user].name.clone() };
        let ((tenant, local), now) = (tenants::split(&room), !self.users.erasers.is_unhurried);
        let erase =
            Erase { tenant, room: local, user: NAME, key, epoch, seq, author: &author, of, salt, now };
        let mut command = Vec::new();
        ChatCommand::Erase(erase).encode(&mut command).expect("a Vec is never full");
        let erasure = Erasure { call, room: room.clone(), key, seq };
        let (author, body) = (NAME.to_owned(), erasure.body());
        self.observe(What::Published { user: USER, call, room: room.clone(), author, key, parent: 0, body });
        self.observe(What::Erases { user: USER, call, room, seq });
        self.erase_operator.wanted = Some((Some(erasure), command));
    }

    /// Checks the outcome of the pending request, and sends it if it is not executed yet.
    fn poll_erase_request(&mut self) {
        let Some((_, command)) = self.erase_operator.wanted.clone() else { return };
        let Some(primary) = self.primary() else { return };
        let mut session = std::mem::replace(&mut self.erase_operator.session, OperatorSession::of(CLIENT));
        let next = self.replica(primary).map(|replica| session.next(replica.sessions()));
        if let Some(Next::Send(kind, numbers)) = next {
            let via = *self.users.erasers.random.pick(&self.edge_places);
            self.send_operator_request(&session, (via, primary), (kind, numbers), &command);
        }
        self.erase_operator.session = session;
        if let Some(Next::Executed(outcomes)) = next {
            self.was_executed(&outcomes);
        }
    }

    fn was_executed(&mut self, outcomes: &[u8]) {
        let Some((Some(erasure), command)) = self.erase_operator.wanted.take() else { return };
        let Ok(outcome) = Outcome::decode(&mut Reader::new(outcomes)) else { return };
        let Outcome { seq, op, index, time, chain, epoch, duplicate, error } = outcome;
        let call = erasure.call;
        match error {
            None => {
                self.users.note_head(&erasure.room, seq);
                self.erase_operator.erased = op;
                self.users.erasers.ops.insert(op);
                let user = USER;
                self.observe(What::Acknowledged {
                    user,
                    call,
                    seq,
                    op,
                    index,
                    time,
                    chain,
                    epoch,
                    duplicate,
                });
            }
            Some(error) if error.entry().temporary => {
                self.erase_operator.wanted = Some((Some(erasure), command));
            }
            Some(error) => self.observe(What::Refused { user: USER, call, error, again: false }),
        }
    }

    fn finish_request(&mut self, deadline: Instant) {
        while !self.stopped && self.erase_operator.wanted.is_some() && self.now < deadline {
            self.poll_erase_request();
            self.run_until(self.now.after(POLL));
        }
    }

    /// At the end of a run: advances the log until all replicas report clean disks, and searches them. Then
    /// erases one more message and repeats.
    pub(crate) fn verify_erasures(&mut self) {
        if self.stopped || self.drawn.erasures.is_none_or(|erasures| erasures.operator.is_none()) {
            return;
        }
        if self.purges() {
            self.erase_and_wait();
        } else {
            self.erase_and_search();
        }
        // Let the last erasure reach everyone.
        let deadline = self.now.after(PROPAGATION);
        let is_over = |world: &Self| world.users.are_done() && world.has_converged();
        while !self.stopped && self.now < deadline && !is_over(self) {
            self.run_until(self.now.after(POLL));
        }
    }

    /// Erases a message without `--now`, and leaves the rest to the shard.
    fn erase_and_wait(&mut self) {
        self.finish_request(self.now.after(TIMEOUT));
        let before = self.erase_operator.erased;
        self.users.erasers.is_unhurried = true;
        self.want_erasure();
        self.finish_request(self.now.after(TIMEOUT));
        self.verify_purges(self.erase_operator.erased > before);
    }

    fn erase_and_search(&mut self) {
        self.finish_request(self.now.after(TIMEOUT));
        let was_unhurried = self.users.erasers.is_unhurried;
        if was_unhurried {
            self.verify_unhurried_wipes();
            self.users.erasers.is_unhurried = false;
        }
        let (before, cycle) = (self.erase_operator.erased, self.drawn.shape.scrub_cycle);
        if before > 0 && cycle <= CYCLE_MOST && !was_unhurried {
            self.advance_log(before);
            let end = self.now.after(cycle);
            while !self.stopped && self.now < end && !self.are_clean(before) {
                self.run_until(self.now.after(IDLE_POLL));
            }
            self.search_disks(before);
        }
        self.want_erasure();
        self.finish_request(self.now.after(TIMEOUT));
        let due = self.erase_operator.erased;
        if due > before {
            self.advance_log(due);
            self.search_disks(due);
        }
    }

    /// Erases a message during the wipe for another, and requires a wipe that covers both within the bound. Wipes are
    /// the same on all replicas, but one that has had a state transfer meanwhile cannot vouch for them.
    fn verify_unhurried_wipes(&mut self) {
        let (before, interval) = (self.erase_operator.erased, u64::from(self.drawn.shape.wal_slots / 2));
        for _ in 0..2 {
            self.want_erasure();
            self.finish_request(self.now.after(TIMEOUT));
            let next = self.highest_commit() + interval;
            self.commit_until(TIMEOUT, |world| world.highest_commit() >= next);
        }
        let due = self.erase_operator.erased;
        let furthest = |world: &Self| {
            let wiped = |place| Some((world.replica(place)?.machine().forest().cleared(), place));
            world.core_members().into_iter().filter_map(wiped).max().unwrap_or_default()
        };
        if due > before {
            let most = due + UNHURRIED_INTERVALS * interval;
            self.commit_until(10 * TIMEOUT, |world| {
                furthest(world).0 >= due || world.highest_commit() >= most
            });
            // The bytes are searched for once the wipe is durable.
            let (op, place) = furthest(self);
            self.observe(What::Cleared { replica: self.id_at(place), due, op, holds: Vec::new() });
            let next = self.highest_commit() + interval;
            self.commit_until(TIMEOUT, |world| world.highest_commit() >= next);
        }
    }

    /// Searches a replica's grid if it has just reported another erasure as wiped. Its log is left out, because a retried
    /// publish puts the body there again.
    pub(crate) fn verify_wipe(&mut self, place: Place) {
        let replica = self.drawn.erasures.and_then(|it| it.operator).and_then(|_| self.replica(place));
        let Some(op) = replica.map(Replica::cleared) else { return };
        let Some(&due) = self.users.erasers.ops.range(..=op).next_back() else { return };
        if self.erase_operator.searched.insert(place, due) < Some(due) {
            let holds = self.bodies_on(place, self.layout().hot_size());
            self.observe(What::Cleared { replica: self.id_at(place), due, op, holds });
        }
    }

    /// Commits empty ops until all disks are clean or the documented bound is reached.
    fn advance_log(&mut self, due: u64) {
        let (begins, interval) = (self.highest_commit(), u64::from(self.drawn.shape.wal_slots / 2));
        // A message that was republished after its erasure, without effect, stays in the log for two more
        // intervals.
        let (least, most) = (begins + 3 * interval, begins.max(due) + INTERVALS * interval);
        self.commit_until(TIMEOUT, |world| {
            let op = world.highest_commit();
            op >= most || op >= least && world.are_clean(due)
        });
    }

    fn commit_until(&mut self, timeout: Duration, is_over: impl Fn(&Self) -> bool) {
        let deadline = self.now.after(timeout);
        while !self.stopped && self.now < deadline && !is_over(self) {
            let empty = || (None, Vec::new());
            self.erase_operator.wanted.get_or_insert_with(empty);
            self.poll_erase_request();
            self.run_until(self.now.after(POLL));
        }
        self.finish_request(deadline);
    }

    fn search_disks(&mut self, due: u64) {
        for place in self.core_members() {
            let Some(op) = self.replica(place).map(|replica| replica.cleared()) else { continue };
            let (replica, holds) = (self.id_at(place), self.bodies_on(place, 0));
            self.observe(What::Cleared { replica, due, op, holds });
        }
    }

    fn are_clean(&self, op: u64) -> bool {
        let is_clean = |place| self.replica(place).is_some_and(|replica| replica.cleared() >= op);
        self.core_members().into_iter().all(is_clean)
    }

    fn highest_commit(&self) -> u64 {
        self.current_replicas(SHARD).filter_map(|place| Some(self.view_of(place)?.commit)).max().unwrap_or(0)
    }

    /// The users' messages whose body begins in an intact sector of a disk, from an offset on.
    pub(super) fn bodies_on(&self, place: Place, offset: u64) -> Vec<(String, u64)> {
        if self.users.erasers.known.is_empty() {
            return Vec::new();
        }

        let marks = self.search_disk(place, offset, marks_in).intact;
        let is_found =
            |it: &&Known| marks.contains(&format!("{}/{}/", self.users.users[it.user].name, it.call.0));
        self.users.erasers.known.iter().filter(is_found).map(|it| (it.room.clone(), it.seq)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::observe::history::Observation;
    use crate::{Plan, Recipe};

    /// Covers the operator during and at the end of a few runs. A `vopr` checker verifies that no bytes
    /// remain.
    #[test]
    fn the_operator_erases_and_all_disks_are_clean_at_the_end() {
        let has_one = |recipe: &Recipe| recipe.drawn().erasures.is_some_and(|drawn| drawn.operator.is_some());
        let recipes = (0..).map(|seed| Recipe::of(&Plan::SWARM, seed)).filter(has_one);
        let (mut erased, mut cleared) = (0, 0);
        for recipe in recipes.take(3) {
            let mut observer = |seen: &Observation| {
                match &seen.what {
                    What::Acknowledged { user: USER, .. } => erased += 1,
                    What::Cleared { due, op, .. } => {
                        assert!(op >= due && *due > 0, "seed {}: {op} of {due}", recipe.seed);
                        cleared += 1;
                    }
                    _ => {}
                }
                ControlFlow::Continue(())
            };
            let report = crate::run_recipe(&recipe, &mut observer, None);
            assert!(report.end.is_some(), "seed {} became quiet", recipe.seed);
        }
        assert!(erased > 5 && cleared > 2, "{erased} erasures, {cleared} disks");
    }
}
