//! The removal of attachments that are no longer served. An edge reads a page of a shard's garbage, has the IO layer
//! remove the objects, and then lets the shard forget them.
//!
//! Invariant: a shard forgets an attachment only after its object has been removed (I96). Every step can be repeated, so
//! any number of edges may sweep at once.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::env::Env;
use super::fanout::Rooms;
use super::shards::Shards;
use super::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::{Instant, ShardId, TenantId};
use crate::wire::attachments::{AttachmentChange, AttachmentQuery, Garbage, Sweep};
use crate::wire::chat::Outcome;
use crate::wire::codec::Reader;
use crate::wire::rooms::{Action, Context, RoomCommand, Subject};

/// After this long, a step at the shard or at the store is given up.
const SHARD_TIMEOUT: Duration = Duration::from_secs(5);
const STORE_TIMEOUT: Duration = Duration::from_secs(600);
/// A shard that is closed is opened for only one pass in this many.
const CLOSED_EVERY: u32 = 10;
/// The most bytes of garbage in a page.
const PAGE_MAX: u32 = 2_048;

/// Objects that the IO layer must remove from the store, and report with
/// [`Edge::removal_ended`](super::Edge::removal_ended). One that is absent counts as removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Removal {
    pub ticket: u64,
    pub objects: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    /// One for each shard that has tenants.
    passes: Vec<Pass>,
    offered: VecDeque<Removal>,
    /// Each ticket, with the number of its objects that remain.
    ended: Vec<(u64, usize)>,
    numbers: u64,
}

#[derive(Debug, Default)]
struct Pass {
    shard: ShardId,
    stage: Stage,
    /// The id of the request in flight: a read, a removal or a write.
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
    garbage: Vec<u8>,
    /// Each tenant's bytes, as the shard has encoded them.
    stored: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Waiting,
    Reading,
    Removing(usize),
    Forgetting,
}

impl Sweeps {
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
    }

    pub(crate) fn next_removal(&mut self) -> Option<Removal> {
        self.offered.pop_front()
    }

    pub(crate) fn note_end(&mut self, ticket: u64, failures: usize) {
        self.ended.push((ticket, failures));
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
            space: PAGE_MAX.min(self.env.config.limits.request / 2).into(),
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
        }
        (pass.floor, pass.next, pass.garbage) = (commit, next.into(), garbage.into());
        let removed = Garbage::all(garbage).iter().filter(|it| it.removes > 0);
        let objects: Vec<String> = removed.map(|it| it.id.object(TenantId(it.tenant.get()))).collect();
        if self.env.routing.map().is_some_and(|map| map.is_standby) {
            self.end(pass);
        } else if !objects.is_empty() {
            self.begin_step(&mut pass);
            let (stage, ticket) = (Stage::Removing(objects.len()), pass.number);
            self.all.offered.push_back(Removal { ticket, objects });
            self.keep(pass, stage, STORE_TIMEOUT);
        } else if !garbage.is_empty() || head.older {
            // Even an empty command advances the shard's time.
            self.forget(pass);
        } else {
            self.read_next(pass);
        }
    }

    /// Continues after the removals that have ended. One object that the store keeps refusing stops no later page.
    #[cold]
    pub(crate) fn end_removals(&mut self) {
        while let Some((ticket, failures)) = self.all.ended.pop() {
            match self.all.take(ticket) {
                Some(pass) if failures == 0 => self.forget(pass),
                Some(pass) if pass.stage == Stage::Removing(failures) => self.end(pass),
                Some(pass) => self.read_next(Pass { began: 0, ..pass }),
                None => {}
            }
        }
    }

    fn forget(&mut self, mut pass: Pass) {
        self.begin_step(&mut pass);
        let subject = Subject { tenant: TenantId(0), room: "", user: "" };
        let action = Action::Attachment(subject, AttachmentChange::Forget(&pass.garbage));
        let command =
            RoomCommand { context: Context { is_admin: true, ..Context::default() }, action }.into();
        let waiter = Waiter { id: pass.number, what: Waiting::Sweep, ..NOBODY };
        let upstream = &mut self.shards.get_mut(pass.shard).upstream;
        let may_write = !upstream.session.is_backlogged() && !upstream.session.is_refused();
        if may_write && upstream.submit(self.env, &command, waiter) {
            self.keep(pass, Stage::Forgetting, SHARD_TIMEOUT);
        } else {
            self.read_next(Pass { began: 0, ..pass });
        }
    }

    #[cold]
    pub(crate) fn on_outcome(&mut self, number: u64, outcome: &Outcome) {
        let Some(mut pass) = self.all.take(number) else { return };
        pass.floor = outcome.op;
        match outcome.error {
            // Another edge is at work.
            None if outcome.duplicate => self.end(pass),
            None if outcome.seq == Garbage::all(&pass.garbage).len() as u64 => self.read_next(pass),
            None | Some(ErrorCode::Overloaded) => self.keep(pass, Stage::Waiting, Duration::ZERO),
            // A full file must not keep the other objects in the store.
            Some(_) => self.read_next(Pass { began: 0, ..pass }),
        }
    }

    fn read_next(&mut self, mut pass: Pass) {
        pass.cursor = core::mem::take(&mut pass.next);
        if pass.cursor.is_empty() {
            self.end(Pass { since: pass.since.max(pass.began), ..pass });
        } else {
            self.read(pass);
        }
    }
}
