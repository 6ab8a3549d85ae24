//! The removal of attachments that are no longer served. An edge reads a page of a shard's garbage, checks whose the store
//! and the objects are, has the IO layer remove the objects, and then lets the shard forget them.
//!
//! Invariant: a shard forgets an attachment only after its object has been removed (I96). Every step can be repeated, so
//! any number of edges may sweep at once.

mod custody;

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;
use zerocopy::{FromBytes as _, IntoBytes as _};

use self::custody::{Custody, Judgment, Viewpoint};
pub use self::custody::{LookedUp, Lookup, StoreMatch};
use super::api::{Refusal, Request, Served};
use super::env::Env;
use super::fanout::Rooms;
use super::shards::Shards;
use super::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::{Instant, ShardId, TenantId};
use crate::wire::attachments::{
    AttachmentChange, AttachmentQuery, Garbage, REMOVE, REMOVE_OR_POSTPONE, Sweep,
};
use crate::wire::chat::Outcome;
use crate::wire::codec::Reader;
use crate::wire::stores::{Locations, Origin};

/// After this long, a step at the shard or at the store is given up.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);
const STORE_TIMEOUT: Duration = Duration::from_secs(600);
/// A shard that is closed is opened for only one pass in this many.
const CLOSED_EVERY: u32 = 10;
/// The most bytes of garbage in a page.
const PAGE_MAX: u32 = 2_048;
/// The longest period while the edge refuses clients because its store differs.
const RECHECK: Duration = Duration::from_secs(5);
/// Each pass asks the store again about the locked objects. So its period grows by one for this many, up to a multiple.
const LOCKED_PER_PERIOD: u32 = 100;
const PERIODS_MAX: u32 = 10;

/// Objects that the IO layer must remove from the store, and report with
/// [`Edge::removal_ended`](super::Edge::removal_ended). One that is absent counts as removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Removal {
    pub ticket: u64,
    pub objects: Vec<String>,
}

/// What an edge's sweeps have found, over all shards.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreReport {
    /// The worst of any shard.
    pub store: StoreMatch,
    /// Some removals wait, because another cluster owns their objects.
    pub has_foreign: bool,
    /// Some removals wait, because the store keeps versions of their objects.
    pub has_locked: bool,
    /// Removals wait, because a fork has replaced the edge's history.
    pub is_abandoned: bool,
}

#[derive(Debug)]
pub(crate) enum StoreResult {
    LookedUp(Option<Vec<LookedUp>>),
    Removed { failures: usize, locked: Vec<String> },
}

/// The numbers of removals that a pass has left due.
#[derive(Clone, Copy, Debug, Default)]
struct Withheld {
    foreign: u32,
    locked: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    /// One for each shard that has tenants.
    passes: Vec<Pass>,
    offered: VecDeque<Removal>,
    lookups: VecDeque<Lookup>,
    /// Each ticket, with its result.
    ended: Vec<(u64, StoreResult)>,
    numbers: u64,
}

#[derive(Debug, Default)]
struct Pass {
    shard: ShardId,
    stage: Stage,
    /// The id of the request in flight: a read, a lookup, a removal or a write.
    number: u64,
    /// When this stage ends.
    due: Instant,
    /// The passes that have been left out in a row, because the shard was closed.
    skipped: u32,
    /// The op of the first page of the last pass that left nothing behind, and the same for this one while it has not.
    since: u64,
    began: u64,
    /// The op of the last answer or write.
    floor: u64,
    cursor: Vec<u8>,
    next: Vec<u8>,
    garbage: Vec<Garbage>,
    /// The shard's time must advance, for an upload to become due.
    wants_op: bool,
    custody: Custody,
    withheld: Withheld,
    /// What the last complete pass has left due.
    withheld_before: Withheld,
    /// Each tenant's bytes, as the shard has encoded them.
    stored: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Waiting,
    Reading,
    LookingUp,
    Recording,
    Removing(usize),
    Forgetting,
}

impl Pass {
    fn removals(&self) -> impl Iterator<Item = &Garbage> {
        self.garbage.iter().filter(|it| it.removes == REMOVE)
    }

    /// The origins of the page's removals, without those that are known to be another cluster's.
    fn origins(&self) -> Vec<Origin> {
        let mut origins = Vec::new();
        for origin in self.removals().map(|it| Origin(it.id.origin.get())) {
            if !origins.contains(&origin) && !self.custody.foreign.contains(&origin) {
                origins.push(origin);
            }
        }
        origins
    }

    /// Takes removals out of the page, so that they stay due. Returns their number.
    fn withhold(&mut self, must_wait: &dyn Fn(&Garbage) -> bool) -> u32 {
        let mut count = 0;
        let mut is_message_unfinished = false;
        self.garbage.retain(|it| {
            // An erased message follows its attachments, and must outlast them.
            if it.position.get() > 0 {
                return !core::mem::take(&mut is_message_unfinished);
            }

            let waits = it.removes == REMOVE && must_wait(it);
            count += u32::from(waits);
            is_message_unfinished |= waits && it.due_s.get() == 0;
            !waits
        });

        if count > 0 {
            self.began = 0;
        }
        count
    }
}

fn require_same_store(is_same: bool) -> Served {
    let cause =
        "this edge's store is not the one with the cluster's files: its operator must see `tigerctl status`";
    if is_same { Ok(()) } else { Err(Refusal::because(ErrorCode::StoreFailed, cause)) }
}

impl Sweeps {
    pub(crate) fn report(&self) -> StoreReport {
        let mut report = StoreReport::default();
        for pass in &self.passes {
            report.store = report.store.max(pass.custody.state);
            report.is_abandoned |= pass.custody.is_abandoned;
            report.has_foreign |= pass.withheld.foreign > 0 || pass.withheld_before.foreign > 0;
            report.has_locked |= pass.withheld.locked > 0 || pass.withheld_before.locked > 0;
        }
        report
    }

    /// A shard without a record is judged by the others.
    #[cold]
    fn store_match(&self, shard: ShardId) -> StoreMatch {
        match self.passes.iter().find(|it| it.shard == shard).map(|it| it.custody.state) {
            Some(state @ (StoreMatch::Same | StoreMatch::Copy | StoreMatch::Other)) => state,
            _ => self.report().store,
        }
    }

    /// Refuses a request for a URL that would lead to the wrong store. A copy of the store can serve downloads.
    #[inline]
    pub(crate) fn check_store(&self, shard: ShardId, request: &Request<'_>) -> Served {
        match request {
            Request::Upload(_) | Request::Forward(_) => {
                require_same_store(self.store_match(shard) < StoreMatch::Copy)
            }
            Request::Download(..) => require_same_store(self.store_match(shard) < StoreMatch::Other),
            _ => Ok(()),
        }
    }

    /// Checks the locations in an upload's outcome, which are newer than the last sweep.
    pub(crate) fn confirm_upload(&mut self, env: &Env, shard: ShardId, outcome: &Outcome) -> Served {
        let store = env.attachments.as_ref().and_then(|it| it.identity);
        let Some(store) = store.filter(|_| outcome.error.is_none()) else { return Ok(()) };
        let (_, locations) = Locations::read_from_suffix(&outcome.chain.0).expect("a chain value is longer");
        let is_allowed = locations.allow(store);

        if let Some(pass) = self.passes.iter_mut().find(|it| it.shard == shard)
            && (!is_allowed || pass.custody.note_upload())
            && pass.stage == Stage::Waiting
        {
            pass.due = env.now.mono;
        }
        require_same_store(is_allowed)
    }

    /// The bytes of a tenant's attachments on its shards but one, as of their last sweeps.
    pub(crate) fn stored(&self, env: &Env, tenant: TenantId, except: Option<ShardId>) -> u64 {
        let (shards, mut sum) = (env.routing.shards_of(tenant), 0_u64);
        for pass in self.passes.iter().filter(|it| Some(it.shard) != except && shards.contains(&it.shard)) {
            let mut fields = Reader::new(&pass.stored);
            while let (Ok(id), Ok(bytes)) = (fields.u32(), fields.u64()) {
                sum = sum.saturating_add(if id == tenant.0 { bytes } else { 0 });
            }
        }
        sum
    }

    /// Starts over, as after a fork, whose ops are used again.
    pub(crate) fn reset(&mut self) {
        self.passes.clear();
        self.offered.clear();
        self.lookups.clear();
    }

    pub(crate) fn next_lookup(&mut self) -> Option<Lookup> {
        self.lookups.pop_front()
    }

    pub(crate) fn next_removal(&mut self) -> Option<Removal> {
        self.offered.pop_front()
    }

    pub(crate) fn note_end(&mut self, ticket: u64, result: StoreResult) {
        self.ended.push((ticket, result));
    }

    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    #[inline(never)]
    fn take(&mut self, number: u64) -> Option<Pass> {
        let is_it = |it: &Pass| it.number == number && it.stage != Stage::Waiting;
        self.passes.iter().position(is_it).map(|at| self.passes.swap_remove(at))
    }
}

/// The sweeps, with what they borrow for one event.
pub(crate) struct Sweeper<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) rooms: &'a Rooms,
    pub(crate) shards: &'a mut Shards,
    pub(crate) all: &'a mut Sweeps,
}

impl Sweeper<'_> {
    /// Begins the passes that are due, and gives up the steps that are overdue.
    #[cold]
    pub(crate) fn run(&mut self) {
        let (now, mut old) = (self.env.now.mono, core::mem::take(&mut self.all.passes));
        let mut shards = match self.env.routing.map() {
            Some(map) => map.tenants.values().flat_map(|it| &it.shards).copied().collect(),
            None => alloc::vec![self.env.config.shard],
        };
        while let Some(shard) = shards.pop() {
            shards.retain(|other| *other != shard);
            let known = old.iter().position(|it| it.shard == shard).map(|at| old.swap_remove(at));
            let mut pass = known.unwrap_or(Pass { shard, skipped: CLOSED_EVERY, ..Pass::default() });
            if now < pass.due {
                self.all.passes.push(pass);
            } else if pass.stage != Stage::Waiting {
                self.end(pass);
            } else if self.shards.upstream(shard).is_some() || pass.skipped >= CLOSED_EVERY {
                self.read(Pass { skipped: 0, ..pass });
            } else {
                pass.skipped += 1;
                self.end(pass);
            }
        }
    }

    fn keep(&mut self, pass: Pass, stage: Stage, wait: Duration) {
        self.all.passes.push(Pass { stage, due: self.env.now.mono.after(wait), ..pass });
    }

    /// The pause varies, so that edges take turns.
    fn end(&mut self, mut pass: Pass) {
        let period = self.env.attachments.as_ref().map_or(Duration::ZERO, |it| it.sweep);
        let period = match pass.custody.state {
            StoreMatch::Copy | StoreMatch::Other => period.min(RECHECK),
            _ => period * (pass.withheld.locked / LOCKED_PER_PERIOD).clamp(1, PERIODS_MAX),
        };
        let wait = period / 2 + period / 32 * (self.env.random.next_u32() % 16);
        pass.cursor.clear();
        self.keep(pass, Stage::Waiting, wait);
    }

    fn begin_step(&mut self, pass: &mut Pass) {
        self.all.numbers += 1;
        pass.number = self.all.numbers;
        // Opening counts as a use, which would keep every shard open on every edge.
        if self.shards.upstream(pass.shard).is_none() {
            self.shards.open(self.env, self.rooms, pass.shard);
        }
    }

    fn read(&mut self, mut pass: Pass) {
        self.begin_step(&mut pass);
        let sweep = &Sweep {
            origin: self.env.origin().into(),
            now: self.env.now.wall.0.into(),
            since: pass.since.into(),
            space: (PAGE_MAX.min(self.env.config.limits.request / 2) | Sweep::CHECKS_OWNERS).into(),
        };
        let question = Question::Attachments(AttachmentQuery::Sweep { sweep, cursor: &pass.cursor });
        let read = NewRead::new(Purpose::Sweep(pass.number), question, pass.floor).trusted();
        let upstream = &mut self.shards.get_mut(pass.shard).upstream;
        if upstream.support.rules().attachments && upstream.ask(self.env, read).is_ok() {
            self.keep(pass, Stage::Reading, SHARD_TIMEOUT);
        } else {
            self.keep(pass, Stage::Waiting, Duration::ZERO);
        }
    }

    #[cold]
    pub(crate) fn on_page(&mut self, number: u64, answer: Option<Answer<'_>>) {
        let Some(mut pass) = self.all.take(number) else { return };
        let Some(Answer { head, commit, mut items }) = answer else { return self.end(pass) };
        let (Ok(next), Ok(stored), Ok(garbage)) = (items.long(), items.long(), items.long()) else {
            return self.end(pass);
        };
        if pass.cursor.is_empty() {
            (pass.began, pass.stored) = (commit, stored.into());
            pass.withheld = Withheld::default();
            pass.custody.foreign.clear();
        }
        pass.floor = commit;
        pass.next = next.into();
        pass.wants_op = head.older;
        pass.custody.note_page(items.long().unwrap_or_default());

        pass.garbage = Garbage::all(garbage).into();
        if self.delay_s() == 0 {
            pass.garbage.iter_mut().for_each(|it| it.removes = it.removes.min(REMOVE));
        }
        if self.is_standby() {
            pass.garbage.clear();
            pass.next.clear();
            pass.wants_op = false;
            pass.began = 0;
        }
        self.look_up(pass);
    }

    fn is_standby(&self) -> bool {
        self.env.routing.map().is_some_and(|map| map.is_standby)
    }

    fn delay_s(&self) -> u32 {
        let delay = self.env.attachments.as_ref().map_or(Duration::ZERO, |it| it.keep_deleted);
        u32::try_from(delay.as_secs()).unwrap_or(u32::MAX)
    }

    /// `None` if no other cluster can reach the store. The pass that is being judged is not among `self.all`.
    fn viewpoint(&self) -> Option<Viewpoint> {
        Some(Viewpoint {
            cluster: self.env.config.cluster,
            history: self.env.cluster(),
            store: self.env.attachments.as_ref()?.identity?,
            is_standby: self.is_standby(),
            is_doubted: self.all.report().store > StoreMatch::Same,
        })
    }

    fn look_up(&mut self, mut pass: Pass) {
        let Some(edge) = self.viewpoint() else { return self.remove(pass) };
        let objects = pass.custody.questions(edge, &pass.origins());
        if objects.is_empty() {
            return self.judge(pass, &[]);
        }

        self.begin_step(&mut pass);
        self.all.lookups.push_back(Lookup {
            ticket: pass.number,
            objects,
            removals: pass.removals().count(),
        });
        self.keep(pass, Stage::LookingUp, STORE_TIMEOUT);
    }

    fn judge(&mut self, mut pass: Pass, results: &[LookedUp]) {
        let Some(edge) = self.viewpoint() else { return self.end(pass) };
        let origins = pass.origins();
        match pass.custody.judge(edge, &origins, results) {
            Judgment::Sweep => {
                let foreign = pass.custody.foreign.clone();
                pass.withheld.foreign += pass.withhold(&|it| foreign.contains(&Origin(it.id.origin.get())));
                self.remove(pass);
            }
            Judgment::Record(change) => {
                self.begin_step(&mut pass);
                if self.submit(&pass, AttachmentChange::Record(&change)) {
                    self.keep(pass, Stage::Recording, SHARD_TIMEOUT);
                } else {
                    self.end(pass);
                }
            }
            Judgment::Stop => self.end(pass),
        }
    }

    fn remove(&mut self, mut pass: Pass) {
        let objects: Vec<String> = pass.removals().map(Garbage::object).collect();
        if objects.is_empty() {
            return self.forget(pass);
        }

        self.begin_step(&mut pass);
        let stage = Stage::Removing(objects.len());
        self.all.offered.push_back(Removal { ticket: pass.number, objects });
        self.keep(pass, stage, STORE_TIMEOUT);
    }

    /// Continues after the lookups and removals that have ended.
    #[cold]
    pub(crate) fn resume(&mut self) {
        while let Some((ticket, result)) = self.all.ended.pop() {
            let Some(pass) = self.all.take(ticket) else { continue };
            match result {
                StoreResult::LookedUp(Some(results)) => self.judge(pass, &results),
                StoreResult::LookedUp(None) => self.end(pass),
                StoreResult::Removed { failures, locked } => self.end_removal(pass, failures, &locked),
            }
        }
    }

    /// One object that the store keeps refusing stops no later page.
    fn end_removal(&mut self, mut pass: Pass, failures: usize, locked: &[String]) {
        pass.withheld.locked += pass.withhold(&|it| locked.contains(&it.object()));
        if failures == 0 {
            self.forget(pass);
        } else if pass.stage == Stage::Removing(failures) {
            self.end(pass);
        } else {
            self.read_next(Pass { began: 0, ..pass });
        }
    }

    fn forget(&mut self, mut pass: Pass) {
        // Even an empty command advances the shard's time.
        if pass.garbage.is_empty() && !pass.wants_op {
            return self.read_next(pass);
        }

        self.begin_step(&mut pass);
        let garbage = pass.garbage.as_bytes();
        let change = if pass.garbage.iter().any(|it| it.removes == REMOVE_OR_POSTPONE) {
            AttachmentChange::Postpone { garbage, delay_s: self.delay_s() }
        } else {
            AttachmentChange::Forget(garbage)
        };

        if self.submit(&pass, change) {
            self.keep(pass, Stage::Forgetting, SHARD_TIMEOUT);
        } else {
            self.read_next(Pass { began: 0, ..pass });
        }
    }

    fn submit(&mut self, pass: &Pass, change: AttachmentChange<'_>) -> bool {
        let waiter = Waiter { id: pass.number, what: Waiting::Sweep, ..NOBODY };
        let upstream = &mut self.shards.get_mut(pass.shard).upstream;
        let may_write = !upstream.session.is_backlogged() && !upstream.session.is_refused();
        may_write && upstream.submit(self.env, &change.of_shard().into(), waiter)
    }

    #[cold]
    pub(crate) fn on_outcome(&mut self, number: u64, outcome: &Outcome) {
        let Some(mut pass) = self.all.take(number) else { return };
        pass.floor = outcome.op;
        match outcome.error {
            None | Some(ErrorCode::ExpectationFailed) if pass.stage == Stage::Recording => self.read(pass),
            _ if pass.stage == Stage::Recording => self.end(pass),
            // Another edge is at work.
            None if outcome.duplicate => self.end(pass),
            None if outcome.seq == pass.garbage.len() as u64 => self.read_next(pass),
            None | Some(ErrorCode::Overloaded) => self.keep(pass, Stage::Waiting, Duration::ZERO),
            // A full file must not keep the other objects in the store.
            Some(_) => self.read_next(Pass { began: 0, ..pass }),
        }
    }

    fn read_next(&mut self, mut pass: Pass) {
        pass.cursor = core::mem::take(&mut pass.next);
        if pass.cursor.is_empty() {
            self.end(Pass { since: pass.since.max(pass.began), withheld_before: pass.withheld, ..pass });
        } else {
            self.read(pass);
        }
    }
}
