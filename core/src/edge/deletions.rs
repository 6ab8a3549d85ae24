//! The work of deleting users. An edge reads a page of a user's data, removes that with ordinary commands, and stores the
//! next place on the tenant's first shard.
//!
//! Invariant: the stored place passes an item only after its removal has been committed. Every removal can be
//! repeated, so any number of edges may work at once. Only one can store a step, which stops the others.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::codec::documents;
use super::comparison::Comparisons;
use super::env::Env;
use super::fanout::Rooms;
use super::shards::Shards;
use super::upstream::{Answer, NOBODY, NewRead, Purpose, Question, Waiter, Waiting};
use crate::chat::is_vault;
use crate::errors::ErrorCode;
use crate::types::{ClusterId, Instant, ShardId, TenantId};
use crate::wire::chat::{Erase, JSON, Key, MessageEvent, Outcome, Publish};
use crate::wire::codec::Reader;
use crate::wire::people::repair::{Deleted, Repair};
use crate::wire::people::{
    AccountItem, Deletion, PeopleQuery, PersonChange, Place, REPORTS, RoomEffects, Scope, Search, Withdrawal,
    person_id,
};
use crate::wire::rooms::{
    Action, Change, Context, Finding, Guard, Guarded, KIND_MEMBER, Role, RoomCommand, Subject, Variant,
};

/// The time for the revocation to reach all edges, and for the user's last writes to commit.
const SETTLING: Duration = Duration::from_secs(1);
/// A deletion that has made no step for this long is taken over, and a step that takes this long is given up.
const STALLED: Duration = Duration::from_secs(5);
/// The pause after a temporary refusal, and before a list is read again after any other failure.
const PAUSE: Duration = Duration::from_millis(100);
const LIST_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Deletions {
    /// The shards whose deletions are to be listed, and when.
    lists: Vec<(ShardId, Instant)>,
    /// At most one for each tenant.
    jobs: Vec<Job>,
    numbers: u64,
}

#[derive(Debug)]
struct Job {
    home: ShardId,
    tenant: TenantId,
    user: String,
    /// What to store next, with the immutable room that was found since the last step.
    state: Deletion,
    kept: String,
    /// The affected rooms of the current page that the result has already.
    listed: Vec<(String, RoomEffects)>,
    /// The shard whose last page is being removed. It gets its note afterwards, because a fork takes that for complete.
    completes: Option<ShardId>,
    /// The cluster id at the time when this edge asked for the current shard's first page.
    shard_begun_in: Option<ClusterId>,
    stage: Stage,
    /// That of the step's reads and writes, and the stage's end.
    number: u64,
    due: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    Storing,
    Reading,
    /// `next` has the page's end and the percentage there, unless a removal has failed.
    Removing {
        pending: u32,
        next: Option<(Place, u8)>,
    },
}

impl Deletions {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.lists.iter().map(|(_, due)| *due).chain(self.jobs.iter().map(|job| job.due)).min()
    }

    /// The time at which the oldest was asked for.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.jobs.iter().map(|job| job.state.id.get()).min()
    }

    /// Gives up the deletions of a first shard that has forked. Their places may be past removals that it has lost.
    pub(crate) fn on_fork(&mut self, home: ShardId, now: Instant) {
        while self.take(&|job| job.home == home).is_some() {
            self.list_at(home, now.after(LIST_PAUSE));
        }
    }

    #[inline(never)]
    fn list_at(&mut self, shard: ShardId, at: Instant) {
        match self.lists.iter_mut().find(|(listed, _)| *listed == shard) {
            Some((_, due)) => *due = at.min(*due),
            None => self.lists.push((shard, at)),
        }
    }

    fn take(&mut self, is_it: &dyn Fn(&Job) -> bool) -> Option<Job> {
        self.jobs.iter().position(is_it).map(|at| self.jobs.swap_remove(at))
    }
}

/// The deletions, with what they borrow for one event.
pub(crate) struct Deleter<'a> {
    pub(crate) env: &'a mut Env,
    pub(crate) rooms: &'a Rooms,
    pub(crate) shards: &'a mut Shards,
    pub(crate) comparisons: &'a Comparisons,
    pub(crate) all: &'a mut Deletions,
}

impl Deleter<'_> {
    /// Does all that is due.
    #[cold]
    pub(crate) fn run(&mut self) {
        let now = self.env.now.mono;
        while let Some(job) = self.all.take(&|job| job.due <= now) {
            if job.stage == Stage::Waiting { self.store(job) } else { self.leave(&job) }
        }
        while let Some(at) = self.all.lists.iter().position(|(_, due)| *due <= now) {
            let (shard, _) = self.all.lists.swap_remove(at);
            if !self.ask(shard, Purpose::Deletions, PeopleQuery::Deletions { knows_options: true }) {
                self.on_list(shard, None);
            }
        }
    }

    fn ask(&mut self, shard: ShardId, purpose: Purpose, query: PeopleQuery<'_>) -> bool {
        let upstream = &mut self.shards.open(self.env, self.rooms, shard).upstream;
        let read = NewRead::new(purpose, Question::People(query), 0).trusted();
        upstream.ask(self.env, NewRead { linearizable: true, ..read }).is_ok()
    }

    fn submit(&mut self, shard: ShardId, job: &Job, action: Action<'_>, guard: Option<Guard<'_>>) -> bool {
        let upstream = &mut self.shards.open(self.env, self.rooms, shard).upstream;
        let command = RoomCommand { context: Context { is_admin: true, ..Context::default() }, action };
        let waiter = Waiter { id: job.number, what: Waiting::Deletion, ..NOBODY };
        !upstream.session.is_backlogged()
            && upstream.submit(self.env, &Guarded { terms: None, guard, command }, waiter)
    }

    fn keep(&mut self, job: Job, stage: Stage, wait: Duration) {
        self.all.jobs.push(Job { stage, due: self.env.now.mono.after(wait), ..job });
    }

    /// After a freeze, another edge may have finished the work, and the name may have a new user.
    fn take_running(&mut self, number: u64) -> Option<Job> {
        let now = self.env.now.mono;
        self.all.take(&|job| job.number == number && now < job.due)
    }

    /// Gives a deletion up, until the next list shows it again.
    fn leave(&mut self, job: &Job) {
        self.list_soon(job.home);
    }

    pub(crate) fn list_soon(&mut self, home: ShardId) {
        self.all.list_at(home, self.env.now.mono.after(LIST_PAUSE));
    }

    #[cold]
    pub(crate) fn on_list(&mut self, home: ShardId, answer: Option<Answer<'_>>) {
        let Some(Answer { mut items, .. }) = answer else { return self.list_soon(home) };
        while let (Ok(tenant), Ok(user), Ok(state)) =
            (items.u32().map(TenantId), items.short_str(), Deletion::decode(&mut items))
        {
            self.all
                .take(&|job| job.tenant == tenant && job.stage == Stage::Waiting && job.state.id < state.id);

            // A split has moved the queue. The other job's end would only list its own shard again.
            if self.all.jobs.iter().any(|job| job.tenant == tenant && job.home != home) {
                self.list_soon(home);
            }

            if self.all.jobs.iter().all(|job| job.tenant != tenant) {
                let age = Duration::from_nanos(self.env.now.wall.0.saturating_sub(state.id.get()));
                let due = self.env.now.mono.after(if state.step == 0 {
                    SETTLING.saturating_sub(age)
                } else {
                    STALLED
                });
                let (user, kept, stage) = (user.into(), String::new(), Stage::Waiting);
                self.all.jobs.push(Job {
                    home,
                    tenant,
                    user,
                    state,
                    kept,
                    listed: Vec::new(),
                    completes: None,
                    shard_begun_in: None,
                    stage,
                    number: 0,
                    due,
                });
            }
        }
    }

    fn store(&mut self, mut job: Job) {
        let shards = self.env.routing.shards_of(job.tenant);
        // An edge that has yet to learn the tenant's shards would miss some.
        if shards.first() != Some(&job.home) || shards.len() < job.state.shards.get().into() {
            return self.leave(&job);
        }
        job.state.cover_shards(shards.len() as u16);
        self.all.numbers += 1;
        job.number = self.all.numbers;
        let subject = Subject { tenant: job.tenant, room: &job.kept, user: &job.user };
        let guard = self.promise_of_withdrawal(job.home);
        if self.submit(job.home, &job, Action::Person(subject, PersonChange::Progress(job.state)), guard) {
            self.keep(job, Stage::Storing, STALLED);
        } else {
            self.keep(job, Stage::Waiting, PAUSE);
        }
    }

    fn read_on(&mut self, mut job: Job) {
        (job.state.step, job.kept) = (job.state.step + 1, String::new());
        if job.state.place == Place::start_of(job.state.place.shard.get()) {
            job.shard_begun_in = Some(self.env.cluster());
        }

        if job.state.is_done() {
            self.note_withdrawal(&job);
        }

        let Job { tenant, ref user, state: Deletion { place: from, mode, id, .. }, .. } = job;
        let Some(&shard) = self.env.routing.shards_of(tenant).get(usize::from(from.shard.get())) else {
            return self.all.list_at(job.home, self.env.now.mono);
        };
        let search = if mode.erases() { Search::Erasure } else { Search::Departure };
        let scope = Some(Scope { mode, deletion: id, now: self.env.now.wall.0.into() });
        let query = PeopleQuery::Account { tenant, user, search, from, scope };
        if self.ask(shard, Purpose::Deletion(job.number), query) {
            self.keep(job, Stage::Reading, STALLED);
        } else {
            self.keep(job, Stage::Waiting, PAUSE);
        }
    }

    #[cold]
    pub(crate) fn on_page(&mut self, shard: ShardId, number: u64, answer: Option<Answer<'_>>) {
        let Some(mut job) = self.take_running(number) else { return };
        let Some(Answer { head, mut items, .. }) = answer else { return self.leave(&job) };
        let Ok(end) = Place::decode(&mut items) else { return self.leave(&job) };
        if job.state.mode.has_options() && head.thread[1] == 0 {
            // The shard awaits release 4, and has ignored the options.
            return self.leave(&job);
        }
        if head.thread[1] > 0 && !self.shards.get_mut(shard).upstream.support.rules().accounts {
            // Until this edge has learned of the upgrade, it would list no room and withdraw no quote.
            return self.keep(job, Stage::Waiting, PAUSE);
        }

        job.completes = None;
        if let Some(pending) = self.list_affected(&job, items.clone()) {
            let same_page = (pending > 0).then_some((job.state.place, 0));
            return self.await_removals(job, pending, same_page);
        }
        job.listed.clear();

        let searched = if end.phase > 2 { 99 * u64::from(end.slot.get()) / head.thread[0].max(1) } else { 0 };
        let percent = (100 * u64::from(end.shard.get()) + searched) / u64::from(job.state.shards.get());
        let (mut pending, mut next) = (0, Some((end, percent as u8)));
        while let (Some(_), Ok(item)) = (next, AccountItem::decode(&mut items)) {
            match item {
                AccountItem::Kept(room) => job.kept = room.into(),
                AccountItem::Affected(..) => {}
                _ if self.remove(shard, &job, item) => pending += 1,
                _ => next = None,
            }
        }

        // After a fork, the note shows whether this shard or the first one has lost the deletion.
        let is_last_page = next.is_some() && end.shard != job.state.place.shard;
        job.completes = (is_last_page && shard != job.home && head.thread[1] > 0).then_some(shard);
        if next.is_some() && end.shard >= job.state.shards {
            match self.withdraw_quotes(&job) {
                Some(count) => pending += count,
                None => next = None,
            }
        }
        self.await_removals(job, pending, next);
    }

    /// Lists a page's affected rooms in the result, because they cannot be found after the removals. Returns the number of
    /// commands that it has submitted, or `None` if the result has all of these rooms.
    fn list_affected(&mut self, job: &Job, mut items: Reader<'_>) -> Option<u32> {
        let support = &self.shards.open(self.env, self.rooms, job.home).upstream.support;
        if !support.rules().accounts {
            return (!support.is_loaded()).then_some(0);
        }

        let subject = Subject { tenant: job.tenant, room: "", user: &job.user };
        let mut pending = None;
        while let Ok(item) = AccountItem::decode(&mut items) {
            if let AccountItem::Affected(room, effects) = item
                && !job.listed.iter().any(|(name, listed)| name == room && *listed == effects)
            {
                let change = PersonChange::Affect { deletion: job.state.id.get(), room, effects };
                *pending.get_or_insert(0) +=
                    u32::from(self.submit(job.home, job, Action::Person(subject, change), None));
            }
        }
        pending
    }

    /// The guard without which a shard that knows of quotes refuses a deletion's erasures and progress.
    fn promise_of_withdrawal(&self, shard: ShardId) -> Option<Guard<'static>> {
        let guard = Guard { variant: Some(Variant::WithdrawsQuotes), ..Guard::default() };
        self.shards.upstream(shard)?.support.expected_rules().accounts.then_some(guard)
    }

    /// Erases the next report that quotes the user. Returns the number of commands, or `None` if it has to wait.
    fn withdraw_quotes(&mut self, job: &Job) -> Option<u32> {
        let shard = self.env.routing.route(job.tenant, REPORTS).ok()?;
        let support = &self.shards.open(self.env, self.rooms, shard).upstream.support;
        if !support.rules().accounts {
            return support.is_loaded().then_some(0);
        }

        let mut withdrawal = Withdrawal {
            epoch: self.env.now.wall.0,
            seq: job.state.id.get(),
            bars_late_reports: true,
            ..Withdrawal::default()
        };
        self.env.random.fill_bytes(&mut withdrawal.salt);
        self.submit(shard, job, withdrawal.action(job.tenant, &job.user), None).then_some(1)
    }

    /// Submits an entry of the user that changes a member.
    fn change_member(
        &mut self,
        shard: ShardId,
        job: &Job,
        room: &str,
        key: Key,
        change: Change<'_>,
        guard: Guard<'_>,
    ) -> bool {
        let departure = Change::Member { user: &job.user, role: Some(Role::None), mute_s: None };
        let body = &documents::change_body(
            if matches!(change, Change::Depart) { &departure } else { &change },
            &guard,
            0,
        );
        let mut entry = Publish {
            tenant: job.tenant,
            room,
            user: &job.user,
            key,
            kind: KIND_MEMBER,
            parent: 0,
            expect_seq: None,
            salt: [0; 16],
            content_type: JSON,
            body,
        };
        self.env.random.fill_bytes(&mut entry.salt);
        self.submit(shard, job, Action::Entry(entry, change), Some(guard))
    }

    /// Notes the withdrawal only once the deletion is done, because until then a report can quote one of the user's messages.
    fn note_withdrawal(&mut self, job: &Job) {
        if let Ok(shard) = self.env.routing.route(job.tenant, REPORTS)
            && self.promise_of_withdrawal(shard).is_some()
        {
            self.note(shard, job, REPORTS);
        }
    }

    fn note(&mut self, shard: ShardId, job: &Job, room: &str) -> bool {
        let subject = Subject { tenant: job.tenant, room, user: &job.user };
        let mode = job.state.mode.appointing_owners(false);
        let deleted = Deleted::whole(person_id(job.tenant, &job.user), job.state.id.get(), mode);
        self.submit(
            shard,
            job,
            Action::Person(subject, PersonChange::Repair(Repair::NoteDeletion(deleted))),
            None,
        )
    }

    fn remove(&mut self, shard: ShardId, job: &Job, item: AccountItem<'_>) -> bool {
        let (tenant, user, mut salt) = (job.tenant, &*job.user, [0; 16]);
        self.env.random.fill_bytes(&mut salt);
        // With the same key on every edge, a late command finds its first result.
        let key = |epoch: u64, seq: u64| Key::opaque(&format!("deletion {} {epoch} {seq}", job.state.id));
        match item {
            AccountItem::Room { room, epoch, role: Role::Owner, .. } if is_vault(room) => {
                self.submit(shard, job, Action::Delete(Subject { tenant, room, user }, epoch), None)
            }
            AccountItem::Room { room, epoch, role, .. } => {
                // The removal of mere settings must not use up the key of a departure.
                let key = key(epoch, if role.is_member() { 0 } else { u64::MAX });
                let guard = Guard { epoch: Some(epoch), ..Guard::default() };
                self.change_member(shard, job, room, key, Change::Depart, guard)
            }
            AccountItem::NewOwner { room, epoch, user } => {
                // An earlier step may have appointed a user who has stepped down since.
                let key = Key::opaque(&format!("appointment {} {}", job.state.id, job.state.step));
                let change = Change::Member { user, role: Some(Role::Owner), mute_s: None };
                let guard =
                    Guard { epoch: Some(epoch), variant: Some(Variant::AppointsOwner), ..Guard::default() };
                self.change_member(shard, job, room, key, change, guard)
            }
            AccountItem::Block { user: blocked, stamp } => {
                // The copies of a repeated block have a later stamp, which a comparison would take for a lost block.
                let stamp = stamp.max(job.state.id.get()) + 1;
                let change = PersonChange::Block { user: blocked, is_on: false, stamp };
                self.submit(shard, job, Action::Person(Subject { tenant, room: "", user }, change), None)
            }
            AccountItem::Entry(entry) => {
                let MessageEvent { room, epoch, seq, author, key: of, .. } = *entry;
                let erase = Erase {
                    tenant,
                    room,
                    user,
                    key: key(epoch, seq),
                    epoch,
                    seq,
                    author,
                    of,
                    salt,
                    now: false,
                };
                let guard = Guard {
                    finding: Finding::of(&entry),
                    ..self.promise_of_withdrawal(shard).unwrap_or_default()
                };
                self.submit(shard, job, Action::Moderate(erase), Some(guard))
            }
            AccountItem::Texts(room) => {
                let keeps_files = room.is_empty() && !job.state.mode.erases();
                let change = if keeps_files { PersonChange::EndUploads } else { PersonChange::ClearTexts };
                self.submit(shard, job, Action::Person(Subject { tenant, room, user }, change), None)
            }
            AccountItem::Profile(_)
            | AccountItem::Kept(_)
            | AccountItem::Affected(..)
            | AccountItem::Threads(..)
            | AccountItem::Inbox(..) => false,
        }
    }

    /// Whether a fork may have undone removals on the current shard. An edge that has taken over does not know when the
    /// shard was begun, so it trusts the stored place only once the comparison has finished.
    fn may_have_lost_pages(&self, job: &Job) -> bool {
        match job.shard_begun_in {
            Some(cluster) => cluster != self.env.cluster(),
            None => !self.comparisons.is_current(self.env, job.tenant),
        }
    }

    fn await_removals(&mut self, mut job: Job, pending: u32, next: Option<(Place, u8)>) {
        match next {
            _ if pending > 0 => self.keep(job, Stage::Removing { pending, next }, STALLED),
            // The note would end the comparison's search. Nor can it wait for the comparison, which may wait for the deletion.
            Some(_) if job.completes.is_some() && self.may_have_lost_pages(&job) => {
                job.state.place = Place::start_of(job.state.place.shard.get());
                self.store(job);
            }
            Some(_) if job.completes.is_some() => {
                let is_sent = job.completes.take().is_some_and(|shard| self.note(shard, &job, ""));
                self.await_removals(job, is_sent.into(), next.filter(|_| is_sent));
            }
            Some((place, percent)) => {
                job.state.advance(place, percent);
                self.store(job);
            }
            None => self.keep(job, Stage::Waiting, PAUSE),
        }
    }

    /// A write that gets no outcome ends with its stage.
    #[cold]
    pub(crate) fn on_outcome(&mut self, number: u64, outcome: &Outcome, action: &Action<'_>) {
        let Some(mut job) = self.take_running(number) else { return };
        match (job.stage, outcome.error) {
            (Stage::Removing { pending, next }, error) => {
                let is_new = error.is_none() && !outcome.duplicate;
                job.state.rooms_left +=
                    u64::from(is_new && matches!(action, Action::Entry(_, Change::Depart)));
                job.state.erased += u64::from(is_new && matches!(action, Action::Moderate(_)));

                let added = match *action {
                    _ if error.is_some() => None,
                    Action::Person(_, PersonChange::Withdraw(_)) if !Withdrawal::is_complete(outcome) => {
                        self.withdraw_quotes(&job)
                    }
                    Action::Person(_, PersonChange::Affect { room, effects, .. }) => {
                        job.listed.push((room.into(), effects));
                        Some(0)
                    }
                    _ => Some(0),
                };
                self.await_removals(job, pending - 1 + added.unwrap_or(0), added.and(next));
            }
            (_, None) => self.read_on(job),
            (_, Some(ErrorCode::Overloaded)) => self.keep(job, Stage::Waiting, PAUSE),
            (_, Some(_)) => self.leave(&job),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fork_of_its_first_shard_ends_a_job() {
        let home = ShardId(1);
        let job = Job {
            home,
            tenant: TenantId(1),
            user: "ada".into(),
            state: Deletion::default(),
            kept: String::new(),
            listed: Vec::new(),
            completes: None,
            shard_begun_in: None,
            stage: Stage::Waiting,
            number: 0,
            due: Instant(0),
        };
        let mut all = Deletions { jobs: [job].into(), ..Deletions::default() };

        all.on_fork(ShardId(2), Instant(0));
        assert_eq!((all.jobs.len(), all.lists.len()), (1, 0));

        all.on_fork(home, Instant(0));
        assert!(all.jobs.is_empty());
        assert_eq!(all.lists, [(home, Instant(0).after(LIST_PAUSE))]);
    }
}
