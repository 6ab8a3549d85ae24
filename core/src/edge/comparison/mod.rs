//! The comparison of a tenant's shards after a fork or a restore. It repairs their copies of blocks, and removes what has
//! come back of deleted users. See `docs/internals/lost-changes.md`.
//!
//! Invariant: a comparison stays due until the tenant's first shard records the current cluster id, which an edge writes only
//! after its last repair has been committed (I98). Repairs can be repeated, so a claim only saves work.

mod pass;

use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use self::pass::{Pass, Request, Task};
use super::env::Env;
use super::fanout::Rooms;
use super::shards::Shards;
use super::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::types::{ClusterId, Instant, ShardId, TenantId};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::people::PeopleQuery;
use crate::wire::people::repair::{Comparison, take};
use crate::wire::rooms::Guarded;

/// The tenants that have a request in flight.
const ACTIVE_MAX: usize = 16;
/// A request without an answer is sent again after this time.
const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// A claim is renewed at this interval, and taken over if it has not changed for the longer time.
const RENEW_EVERY: Duration = Duration::from_secs(2);
const STALLED: Duration = Duration::from_secs(8);
/// How often a tenant's record is read without a reason.
const RECHECK: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// In the order of their tenants. There are none in a cluster that has never forked.
    jobs: Vec<Job>,
    numbers: u64,
}

#[derive(Debug)]
struct Job {
    pass: Pass,
    /// The id that clients saw when the pass began.
    cluster: ClusterId,
    /// The id of the request in flight, or zero.
    number: u64,
    due: Instant,
    /// When the record's round was last seen to change.
    changed_at: Instant,
    /// Since when the work is known to be due.
    owed_since: Option<Instant>,
    /// The record may have changed since it was last asked for.
    has_news: bool,
}

impl Comparisons {
    /// The age of the oldest comparison that this edge knows to be unfinished.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        self.jobs.iter().filter_map(|job| job.owed_since).min().map_or(Duration::ZERO, |at| now.since(at))
    }

    /// Whether this edge knows that a tenant's shards have been compared since the last fork.
    pub(crate) fn is_current(&self, env: &Env, tenant: TenantId) -> bool {
        let is_done = |job: &Job| job.pass.tenant == tenant && job.pass.record.cluster == env.cluster().0;
        !has_forked(env) || self.jobs.iter().any(is_done)
    }

    /// Reads a tenant's record soon, because a deletion may have been repeated.
    pub(crate) fn notify(&mut self, env: &Env, tenant: TenantId) {
        if has_forked(env) {
            self.watch(env, tenant).has_news = true;
        }
    }

    /// A tenant's job. It starts over if the tenant's shards have changed or forked.
    fn watch(&mut self, env: &Env, tenant: TenantId) -> &mut Job {
        let shards = env.routing.shards_of(tenant);
        let new = || Job {
            pass: Pass::new(tenant, shards.into()),
            cluster: env.cluster(),
            number: 0,
            due: env.now.mono,
            changed_at: env.now.mono,
            owed_since: None,
            has_news: false,
        };

        let at = self.jobs.partition_point(|job| job.pass.tenant < tenant);
        match self.jobs.get_mut(at).filter(|job| job.pass.tenant == tenant) {
            Some(job) if job.cluster == env.cluster() && job.pass.shards == shards => {}
            Some(job) => *job = new(),
            None => self.jobs.insert(at, new()),
        }
        &mut self.jobs[at]
    }
}

fn is_restored(env: &Env) -> bool {
    env.routing.map().is_some_and(|map| map.is_restored)
}

fn has_forked(env: &Env) -> bool {
    !env.lineage().forks().is_empty() || is_restored(env)
}

/// Those of a tenant's shards that may have lost something since the comparison that a record describes.
fn forked_since(env: &Env, record: &Comparison, shards: &[ShardId]) -> Vec<ShardId> {
    let base = env.config.cluster;
    let seen = if record.cluster == 0 && !is_restored(env) { base } else { ClusterId(record.cluster.get()) };
    let Some(forks) = env.lineage().since(base, seen) else { return shards.into() };

    let has_forked = |shard: &ShardId| {
        forks.contains_key(shard)
            || env.routing.splits().ancestry(*shard).any(|it| forks.contains_key(&it.from))
    };
    shards.iter().copied().filter(has_forked).collect()
}

impl Job {
    /// Begins a pass if one is due and no other edge is at work. Otherwise it returns the time until the next look.
    fn on_record(&mut self, env: &Env, record: Comparison) -> Option<Duration> {
        let now = env.now.mono;
        if core::mem::replace(&mut self.pass.record, record).round != record.round {
            self.changed_at = now;
        }
        if !record.is_due(self.cluster, self.pass.shards.len()) {
            self.owed_since = None;
            return Some(RECHECK);
        }

        self.owed_since.get_or_insert(now);
        if record.is_claimed > 0 && now.since(self.changed_at) < STALLED {
            return Some(RENEW_EVERY);
        }
        self.pass.begin(self.cluster, forked_since(env, &record, &self.pass.shards));
        None
    }
}

/// The comparisons, with what they borrow for one event.
pub(crate) struct Comparer<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) rooms: &'a Rooms,
    pub(crate) shards: &'a mut Shards,
    pub(crate) all: &'a mut Comparisons,
}

impl Comparer<'_> {
    /// Call it about once a second.
    pub(crate) fn run(&mut self) {
        if !has_forked(self.env) {
            return;
        }

        let mut tenants = Vec::from_iter(self.all.jobs.iter().map(|job| job.pass.tenant));
        match self.env.routing.map() {
            Some(map) => tenants.extend(map.tenants.keys()),
            None => tenants.extend(self.shards.served()),
        }
        for tenant in tenants {
            let job = self.all.watch(self.env, tenant);
            if job.has_news && job.number == 0 {
                job.due = job.due.min(self.env.now.mono);
            }
        }
        self.all.jobs.retain(|job| !job.pass.shards.is_empty());

        // Those that have waited longest come first, so that a shard that is down holds up no other tenant.
        let now = self.env.now.mono;
        let active = self.all.jobs.iter().filter(|job| job.number > 0 && now < job.due).count();
        for _ in active..ACTIVE_MAX {
            let jobs = &self.all.jobs;
            let due = (0..jobs.len()).filter(|at| jobs[*at].due <= now);
            let Some(at) = due.min_by_key(|at| jobs[*at].due) else { break };
            self.send(at);
        }
    }

    #[cold]
    fn send(&mut self, at: usize) {
        let job = &mut self.all.jobs[at];
        self.all.numbers += 1;
        job.number = self.all.numbers;
        job.due = self.env.now.mono.after(TIMEOUT);
        match job.pass.tasks.last() {
            None => job.has_news = false,
            Some(Task::Claim) => {}
            Some(_) if self.env.now.mono.since(job.changed_at) >= RENEW_EVERY => {
                job.pass.tasks.push(Task::Claim);
            }
            Some(_) => {}
        }

        let mut salt = [0; 16];
        self.env.random.fill_bytes(&mut salt);
        let (shard, request) = job.pass.request(salt);
        let upstream = &mut self.shards.open(self.env, self.rooms, shard).upstream;

        // A request that cannot be sent now is repeated after its timeout.
        match request {
            Request::Query(query) => {
                let question =
                    Question::People(PeopleQuery::Repair { tenant: job.pass.tenant, query: &query });
                let read = NewRead::new(Purpose::Comparison(job.number), question, 0).trusted();
                let _ = upstream.ask(self.env, NewRead { linearizable: true, ..read });
            }
            Request::Command(_) if upstream.session.is_backlogged() => {}
            Request::Command(command) => {
                let command = Guarded::decode(&mut Reader::new(&command)).expect("the pass has checked it");
                upstream.submit(
                    self.env,
                    &command,
                    Waiter { id: job.number, what: Waiting::Comparison, ..NOBODY },
                );
            }
        }
    }

    fn find(&self, number: u64) -> Option<usize> {
        self.all.jobs.iter().position(|job| job.number == number && job.cluster == self.env.cluster())
    }

    /// Sends a job's next request, at once or after a pause.
    fn advance(&mut self, at: usize, pause: Option<Duration>) {
        let Some(pause) = pause else { return self.send(at) };
        self.all.jobs[at].number = 0;
        self.all.jobs[at].due = self.env.now.mono.after(pause);
    }

    #[cold]
    pub(crate) fn on_answer(&mut self, number: u64, answer: Option<Answer<'_>>) {
        let Some(at) = self.find(number) else { return };
        let job = &mut self.all.jobs[at];
        let pause = match answer.filter(|it| it.head.error.is_none() && !it.head.older) {
            None => Ok(Some(RENEW_EVERY)),
            Some(mut answer) if job.pass.tasks.is_empty() => {
                take(&mut answer.items).map(|record| job.on_record(self.env, record))
            }
            Some(answer) => job
                .pass
                .on_answer(&answer.head, answer.items)
                .map(|()| job.pass.is_waiting().then_some(PAUSE)),
        };

        let pause = pause.unwrap_or_else(|Malformed| {
            job.pass.tasks.clear();
            Some(PAUSE)
        });
        self.advance(at, pause);
    }

    #[cold]
    pub(crate) fn on_outcome(&mut self, number: u64, error: Option<ErrorCode>) {
        use ErrorCode::{EpochMismatch, PositionGone, RoomDeleted, RoomImmutable, RoomUnknown};

        let Some(at) = self.find(number) else { return };
        let job = &mut self.all.jobs[at];
        let pause = match error {
            // What was to be removed is gone, or must stay.
            None | Some(EpochMismatch | PositionGone | RoomDeleted | RoomImmutable | RoomUnknown) => {
                if matches!(job.pass.tasks.pop(), Some(Task::Claim)) {
                    job.pass.record.round += 1;
                    job.changed_at = self.env.now.mono;
                }
                None
            }
            // The next checkpoint ends these refusals, and an idle shard gets there only by further ops.
            Some(ErrorCode::TooManyErasures | ErrorCode::Overloaded) => None,
            Some(error) if error.entry().temporary => Some(PAUSE),
            Some(_) => {
                job.pass.tasks.clear();
                Some(PAUSE)
            }
        };
        self.advance(at, pause);
    }
}
