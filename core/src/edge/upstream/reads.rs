//! Read queries to the shard: history pages and presence. Any replica may answer, but never from state older
//! than the client's floor.
//!
//! Invariant: a read is retried until it is answered or fails with an error, and only one answer is used.
//!
//! Invariant: a client is told that something does not exist only from state that includes all that was
//! committed before its command. A read with a negative answer is suspended, one linearizable read gives all
//! suspended reads a new floor, and they are repeated.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::Upstream;
use super::pending::{Held, Purpose};
use crate::edge::auth::User;
use crate::edge::config::{QUERY, READS_MAX};
use crate::edge::connections::{Connection, Connections};
use crate::edge::env::Env;
use crate::errors::ErrorCode;
use crate::io::EdgeEffect;
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant, ReplicaId, TenantId};
use crate::wire::attachments::AttachmentQuery;
use crate::wire::changes::ChangesQuery;
use crate::wire::chat::{AnswerHead, Query};
use crate::wire::codec::Reader;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame, FrameHeader};
use crate::wire::global::{Entry, GlobalQuery};
use crate::wire::people::PeopleQuery;
use crate::wire::presence::PresenceQuery;
use crate::wire::reactions::ReactionsQuery;
use crate::wire::rooms::{Asker, RoomQuery};
use crate::wire::splits::listed_tenant;

/// Read slots reserved for subscriptions, so that history requests cannot starve subscribers that are catching
/// up.
const FOR_SUBSCRIPTIONS: usize = 256;
/// With this, a tenant alone can take seven eighths of the other slots.
const TENANT_MULTIPLE: usize = 7;
/// Maximum reads of subscriptions and rosters that await their first answer. Thousands at once would overflow
/// the link's queue and the replica's, so the others wait at the edge, where they cannot time out.
const WINDOW: usize = 64;
/// Maximum bytes of a query without its user names and patterns.
const QUERY_FIELDS: usize = 192;
/// Time after which an unanswered read no longer counts against the window.
const WINDOW_TIMEOUT: Duration = Duration::from_secs(1);
/// A read stays with a replica that is answering earlier reads for at most this many times `read_retry`.
const QUEUED_RETRIES_MAX: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Question<'a> {
    Chat(Query<'a>),
    Presence(PresenceQuery<'a>),
    Rooms(RoomQuery<'a>),
    Changes(ChangesQuery<'a>),
    People(PeopleQuery<'a>),
    Global(GlobalQuery<'a>),
    Attachments(AttachmentQuery<'a>),
    Reactions(ReactionsQuery<'a>),
}

#[derive(Debug)]
pub(crate) struct NewRead<'a> {
    pub(crate) purpose: Purpose,
    pub(crate) question: Question<'a>,
    /// The op that the answer must include.
    pub(crate) floor: u64,
    pub(crate) linearizable: bool,
    /// The read ends with `Behind` as soon as the shard counts as down.
    pub(crate) fails_fast: bool,
    /// The user whose rights the shard checks.
    pub(crate) asker: Option<Asker<'a>>,
    /// The tenant and the user's bucket, whose shares of the slots it counts against.
    pub(crate) payer: Option<(TenantId, u64)>,
    pub(crate) connection: Option<ConnectionId>,
    /// The client has a command in flight that may create the room.
    pub(crate) awaits_room: bool,
    pub(crate) held: Option<Box<Held>>,
    /// The replica to ask first, in place of the one that the edge follows.
    pub(crate) replica: Option<ReplicaId>,
}

impl<'a> NewRead<'a> {
    pub(crate) fn new(purpose: Purpose, question: Question<'a>, floor: u64) -> Self {
        let (asker, connection, held, replica, linearizable, awaits_room) = Default::default();
        Self {
            purpose,
            question,
            floor,
            linearizable,
            fails_fast: false,
            asker,
            payer: None,
            connection,
            awaits_room,
            held,
            replica,
        }
    }

    pub(crate) fn by(self, user: &'a User) -> Self {
        let asker = Asker { user: &user.name, is_admin: user.is_admin, wants_annotations: false };
        Self { asker: Some(asker), payer: Some((user.tenant, user.bucket)), ..self }
    }

    /// For the edge itself, which may read every room.
    pub(crate) fn trusted(self) -> Self {
        Self { asker: Some(Asker::TRUSTED), ..self }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Answer<'a> {
    pub(crate) head: AnswerHead,
    /// The commit number of the replica that answered.
    pub(crate) commit: u64,
    pub(crate) items: Reader<'a>,
}

impl<'a> Answer<'a> {
    /// The items, if they are a room's entries.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Entry<'a>> {
        let mut items = self.items.clone();
        core::iter::from_fn(move || Entry::decode(&mut items).ok())
    }
}

/// Whether a negative answer to a read can be passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Confirmation {
    Missing,
    /// Suspended after a negative answer, until a barrier starts.
    Wanted,
    /// Suspended until the barrier in flight is answered.
    Pending,
    Given,
}

#[derive(Debug)]
pub(crate) struct Read {
    nonce: u128,
    pub(crate) connection: Option<ConnectionId>,
    pub(crate) purpose: Purpose,
    pub(crate) held: Option<Box<Held>>,
    payer: Option<(TenantId, u64)>,
    /// For a list of a whole tenant, the last split of the shard that the edge knew at its start.
    pub(crate) split: Option<(TenantId, u32)>,
    /// Counts the reads that were started.
    number: u64,
    floor: u64,
    /// The answer must include everything committed when the read started, not only the replica's local state.
    linearizable: bool,
    fails_fast: bool,
    confirmation: Confirmation,
    is_in_window: bool,
    /// Its last answer came before that of an earlier command for the same message.
    has_overtaken: bool,
    pub(crate) query: SharedBuffer,
    replica: ReplicaId,
    asked: Instant,
    /// When to retry.
    again: Instant,
    /// The next backoff if the replica turns out to be behind.
    backoff: Duration,
    since: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Reads {
    list: Vec<Read>,
    /// No read needs a retry before this time.
    due: Instant,
    in_window: usize,
    started: u64,
    /// Some read may be waiting for a barrier to start.
    wants_barrier: bool,
    /// Connections whose subscriptions are waiting for a read slot, served in FIFO order.
    waiting: VecDeque<ConnectionId>,
    is_waiting: BTreeSet<ConnectionId>,
}

impl Reads {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.list.is_empty()).then_some(self.due)
    }

    fn push(&mut self, read: Read) {
        self.due = if self.list.is_empty() { read.again } else { self.due.min(read.again) };
        self.in_window += usize::from(read.is_in_window);
        self.list.push(read);
    }

    fn leave_window(&mut self, at: usize) {
        self.in_window -= usize::from(core::mem::take(&mut self.list[at].is_in_window));
    }

    /// After a late answer, postpones the retries of the reads that are queued behind it. Each retry would make
    /// another replica read the same sectors, when the disks are already busy.
    fn postpone_behind(&mut self, answered: usize, now: Instant, retry: Duration) {
        let Read { replica, asked, .. } = self.list[answered];
        if now.since(asked) < retry / 2 {
            return;
        }

        for read in self.list.iter_mut().filter(|read| read.replica == replica && read.asked >= asked) {
            let is_backing_off = read.again < read.asked.after(retry);
            if !is_backing_off {
                let latest = read.asked.after(retry * QUEUED_RETRIES_MAX);
                read.again = read.again.max(now.after(retry).min(latest));
            }
        }
    }

    pub(crate) fn holds(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = &Held> {
        self.list.iter().filter_map(|read| read.held.as_deref())
    }

    /// The place of the earliest read of the same connection for the same message.
    fn first_like(&self, read: &Read) -> Option<usize> {
        let target = read.held.as_ref()?.target()?;
        let is_alike = |other: &Read| {
            other.connection == read.connection
                && other.held.as_ref().and_then(|it| it.target()) == Some(target)
        };
        (0..self.list.len()).filter(|at| is_alike(&self.list[*at])).min_by_key(|at| self.list[*at].number)
    }

    fn has_slot(&self, purpose: Purpose, payer: Option<(TenantId, u64)>) -> bool {
        match purpose {
            Purpose::Barrier => self.list.len() < READS_MAX,
            _ if purpose.is_windowed() => self.has_window(),
            _ => self.has_share(payer),
        }
    }

    /// A user may hold as many slots as are still free, and a tenant a multiple of that. So each leaves some to the others.
    fn has_share(&self, payer: Option<(TenantId, u64)>) -> bool {
        let free = (READS_MAX - FOR_SUBSCRIPTIONS).saturating_sub(self.list.len());
        let Some(payer) = payer.filter(|_| self.list.len() >= free) else { return free > 0 };
        let of_tenant = || self.list.iter().filter_map(|read| read.payer).filter(|it| it.0 == payer.0);
        of_tenant().count() < TENANT_MULTIPLE * free && of_tenant().filter(|it| *it == payer).count() < free
    }

    pub(crate) fn has_window(&self) -> bool {
        self.list.len() < READS_MAX - 1 && self.in_window < WINDOW
    }

    /// Drops a subscription's read, if it has one.
    pub(crate) fn forget_page(&mut self, connection: ConnectionId, room: usize) {
        self.forget(|reader, it| (reader, it) == (Some(connection), Purpose::Subscription { room }));
    }

    /// Drops the reads that match.
    pub(crate) fn forget(&mut self, matches: impl Fn(Option<ConnectionId>, Purpose) -> bool) {
        for read in self.list.extract_if(.., |read| matches(read.connection, read.purpose)) {
            self.in_window -= usize::from(read.is_in_window);
        }
    }

    pub(crate) fn get(&self, at: usize) -> &Read {
        &self.list[at]
    }

    pub(crate) fn remove(&mut self, at: usize) -> Read {
        self.leave_window(at);
        self.list.swap_remove(at)
    }

    /// Queues a connection whose subscription could not get a read slot.
    pub(crate) fn wait(&mut self, connection: ConnectionId, open: &Connections) {
        let Reads { waiting, is_waiting, .. } = self;
        if is_waiting.insert(connection) {
            waiting.push_back(connection);
        }
        // Closed connections are removed lazily, in amortized constant time.
        if waiting.len() > 2 * open.len() {
            waiting.retain(|connection| open.contains_key(connection));
            is_waiting.retain(|connection| open.contains_key(connection));
        }
    }

    /// The connection that gets the next free read slot.
    pub(crate) fn next_waiting(&mut self) -> Option<ConnectionId> {
        let connection = self.has_window().then(|| self.waiting.pop_front())??;
        self.is_waiting.take(&connection)
    }

    /// Ends a read if its answer can be used, and otherwise schedules its repetition. The answer must include `floor`,
    /// which is raised even if it `must_wait`. Another epoch than a given one counts as a negative answer.
    pub(crate) fn settle(
        &mut self,
        env: &Env,
        at: usize,
        Answer { head, commit, .. }: &Answer<'_>,
        (floor, must_wait): (u64, bool),
        epoch: u64,
    ) -> Option<Read> {
        self.list[at].has_overtaken = self.first_like(&self.list[at]).is_some_and(|first| first != at);
        let read = &mut self.list[at];
        read.floor = read.floor.max(floor);
        let is_behind = head.error == Some(ErrorCode::Behind) || *commit < read.floor;
        if is_behind || must_wait || read.has_overtaken {
            let soon = env.now.mono.after(read.backoff);
            (read.again, read.backoff) = (soon, (read.backoff * 2).min(env.timeouts.read_retry));
            self.due = self.due.min(soon);
            return None;
        }
        let epoch = read.held.as_ref().and_then(|held| held.conditions.epoch).unwrap_or(epoch);
        let is_denial = head.error.is_some_and(is_negative) || (epoch > 0 && head.epoch != epoch);
        if read.confirmation == Confirmation::Missing && is_denial {
            (read.confirmation, read.again) = (Confirmation::Wanted, read.since.after(env.timeouts.read));
            self.wants_barrier = true;
            return None;
        }
        let read = self.remove(at);
        if let Some(next) = self.first_like(&read).filter(|next| self.list[*next].has_overtaken) {
            (self.list[next].again, self.due) = (env.now.mono, env.now.mono);
        }
        Some(read)
    }

    /// Makes the reads that waited for a barrier that has timed out wait for another.
    pub(crate) fn repeat_barrier(&mut self) {
        for read in self.list.iter_mut().filter(|read| read.confirmation == Confirmation::Pending) {
            (read.confirmation, self.wants_barrier) = (Confirmation::Wanted, true);
        }
    }
}

/// Whether a replica that is behind can give this error where the primary would not.
fn is_negative(error: ErrorCode) -> bool {
    use ErrorCode::{Banned, NotMember, ParentUnknown, PositionAhead, RoomUnknown, WrongShard};
    matches!(error, RoomUnknown | PositionAhead | ParentUnknown | NotMember | Banned | WrongShard)
        || error == ErrorCode::AttachmentUnknown
}

impl Upstream {
    /// Whether the primary has lost its quorum, or has been silent for longer than a failover takes.
    fn is_down(&self, env: &Env) -> bool {
        let limit = env.timeouts.primary_silent;
        self.age(env.now.mono) >= limit && !self.session.has_answered(env.now.mono, limit)
    }

    /// Starts a read. Fails with `Overloaded` if there is no free slot or buffer.
    pub(crate) fn ask(&mut self, env: &mut Env, read: NewRead<'_>) -> Result<(), ErrorCode> {
        let NewRead { purpose, question, floor, linearizable, asker, connection, held, replica, .. } = read;
        if read.fails_fast && self.is_down(env) {
            return Err(ErrorCode::Behind);
        }
        if !self.reads.has_slot(purpose, read.payer) {
            return Err(ErrorCode::Overloaded);
        }
        // A long query must not take a buffer that a request needs.
        let texts = asker.map_or(0, |asker| asker.user.len())
            + match question {
                Question::Rooms(RoomQuery::InboxOf { patterns, .. }) => patterns.len(),
                Question::Rooms(RoomQuery::Members { after, .. })
                | Question::Presence(PresenceQuery { after, .. }) => after.len(),
                Question::Reactions(query) => query.after.len(),
                Question::People(query) => query.text_size(),
                Question::Global(query) => size_of_val(&query),
                _ => 0,
            };
        let size = QUERY_FIELDS + texts;
        let draft = if size > QUERY { env.pool.draft_of_plenty(size) } else { self.pool.draft(QUERY) };
        let mut draft = draft.ok_or(ErrorCode::Overloaded)?;
        let mut prefix = asker.map_or(Ok(()), |asker| asker.encode(&mut draft));
        if let Purpose::History { options, .. } = purpose {
            prefix = prefix.and_then(|()| options.encode(&mut draft));
        }
        let encoded = prefix.and_then(|()| match question {
            Question::Chat(query) => query.encode(&mut draft),
            Question::Presence(query) => query.encode(&mut draft),
            Question::Rooms(query) => query.encode(&mut draft),
            Question::Changes(query) => query.encode(&mut draft),
            Question::People(query) => query.encode(&mut draft),
            Question::Global(query) => query.encode(&mut draft),
            Question::Reactions(query) => query.encode(&mut draft),
            Question::Attachments(query) => query.encode(&mut draft),
        });
        // Only the room name can make a query too long.
        encoded.map_err(|_| ErrorCode::RoomNameInvalid)?;
        let (now, is_confirmed) = (env.now.mono, linearizable && !read.awaits_room);
        self.reads.started += 1;
        let read = Read {
            nonce: FrameHeader::query_id(connection.map_or(u64::MAX, |it| it.0), env.random.next_u64()),
            connection,
            purpose,
            held,
            payer: read.payer,
            number: self.reads.started,
            floor,
            linearizable,
            confirmation: if is_confirmed { Confirmation::Given } else { Confirmation::Missing },
            fails_fast: read.fails_fast,
            is_in_window: purpose.is_windowed(),
            has_overtaken: false,
            split: match (question, purpose) {
                (Question::Chat(_) | Question::Presence(_), _)
                | (_, Purpose::Webhook(..) | Purpose::Authors(..)) => None,
                _ => listed_tenant(draft.bytes())
                    .map(|tenant| (tenant, env.routing.splits().last(tenant, self.id))),
            },
            query: draft.seal(),
            replica: if linearizable { self.session.primary } else { replica.unwrap_or(self.feed.replica) },
            asked: now,
            again: now.after(env.timeouts.read_retry),
            backoff: env.timeouts.read_behind,
            since: now,
        };
        env.effects.push(self.question(&read));
        self.reads.push(read);
        Ok(())
    }

    /// Starts a barrier for the suspended reads, unless one is in flight. A read stays out of it until its
    /// client's `room_open` commands are answered, so that it sees those rooms.
    pub(crate) fn start_barrier(&mut self, env: &mut Env, connections: &Connections) {
        if !self.reads.wants_barrier || self.reads.list.iter().any(|read| read.purpose == Purpose::Barrier) {
            return;
        }
        let is_ready = |at: &usize| {
            let read = &self.reads.list[*at];
            let client = read.connection.and_then(|connection| connections.get(&connection));
            read.confirmation == Confirmation::Wanted && !client.is_some_and(Connection::is_opening_room)
        };
        let ready: Vec<usize> = (0..self.reads.list.len()).filter(is_ready).collect();
        // No room has this name. Only the answer's commit number matters.
        let question = Question::Chat(Query::History { tenant: TenantId(0), room: "", from: 0, limit: 0 });
        let barrier = NewRead { linearizable: true, ..NewRead::new(Purpose::Barrier, question, 0) };
        if !ready.is_empty() && self.ask(env, barrier).is_ok() {
            ready.into_iter().for_each(|at| self.reads.list[at].confirmation = Confirmation::Pending);
        }
        self.reads.wants_barrier =
            self.reads.list.iter().any(|read| read.confirmation == Confirmation::Wanted);
    }

    /// Repeats the reads that waited for the barrier, with its commit number as their floor.
    pub(crate) fn pass_barrier(&mut self, env: &mut Env, commit: u64) {
        let (now, again) = (env.now.mono, env.now.mono.after(env.timeouts.read_retry));
        for at in 0..self.reads.list.len() {
            let read = &mut self.reads.list[at];
            if read.confirmation == Confirmation::Pending {
                (read.confirmation, read.floor) = (Confirmation::Given, read.floor.max(commit));
                (read.asked, read.again, read.backoff) = (now, again, env.timeouts.read_behind);
                env.effects.push(self.question(&self.reads.list[at]));
            }
        }
        self.reads.due = self.reads.due.min(again);
    }

    fn question(&self, read: &Read) -> EdgeEffect {
        let mut frame = self.session.frame(Command::Query);
        frame.header.set_question_id(read.nonce);
        frame.header.op = read.floor.into();
        frame.header.flags = if read.linearizable { LINEARIZABLE } else { 0 }.into();
        frame.payload = Some(read.query.clone());
        if read.linearizable {
            return self.session.to_primary(frame);
        }
        EdgeEffect::Send { to: self.session.address(read.replica), frame }
    }

    /// Retries unanswered reads, at another replica where possible, until it finds one that has timed out.
    pub(crate) fn retry_reads(&mut self, env: &mut Env) -> Option<Read> {
        let now = env.now.mono;
        for at in 0..self.reads.list.len() {
            let age = now.since(self.reads.list[at].since);
            if age >= env.timeouts.read || (self.reads.list[at].fails_fast && self.is_down(env)) {
                return Some(self.reads.remove(at));
            }
            if age >= WINDOW_TIMEOUT {
                self.reads.leave_window(at);
            }
            let read = &mut self.reads.list[at];
            if read.again <= now {
                if read.linearizable {
                    read.replica = self.session.primary;
                    if now.since(read.asked) >= env.timeouts.read_retry {
                        self.session.begin_search(now);
                    }
                } else if now.since(read.asked) >= env.timeouts.read_retry {
                    read.replica = self.session.next_replica(read.replica);
                }
                (read.asked, read.again) = (now, now.after(env.timeouts.read_retry));
                let question = self.question(&self.reads.list[at]);
                env.effects.push(question);
            }
        }
        self.reads.due = self.reads.list.iter().map(|read| read.again).min().unwrap_or_default();
        None
    }

    /// Repeats a query without its user, for a replica of release 0.1.0, which has no private rooms. Returns false
    /// if it has none, or if such a replica does not know the query either.
    fn ask_without_asker(&mut self, env: &mut Env, at: usize) -> bool {
        let (asker, plain) = Asker::split(&self.reads.list[at].query);
        if asker.is_none() || Query::decode(plain).is_err() {
            return false;
        }
        if let Some(mut draft) = self.pool.draft(QUERY) {
            draft.extend(plain).expect("it is shorter");
            let read = &mut self.reads.list[at];
            // Late answers to the other form must not count.
            (read.query, read.nonce) = (draft.seal(), read.nonce.wrapping_add(1));
            env.effects.push(self.question(&self.reads.list[at]));
        }
        true
    }

    /// Decodes an answer, and finds the index of the read that awaits it.
    pub(crate) fn find_read<'a>(&mut self, env: &mut Env, frame: &'a Frame) -> Option<(usize, Answer<'a>)> {
        let (nonce, mut items) = (frame.header.question_id(), Reader::new(frame.body()));
        let is_awaited = |read: &Read| {
            read.nonce == nonce && matches!(read.confirmation, Confirmation::Missing | Confirmation::Given)
        };
        let at = self.reads.list.iter().position(is_awaited);
        let (Some(at), Ok(head)) = (at, AnswerHead::decode(&mut items)) else {
            env.stats.ignored += 1;
            return None;
        };
        if head.error == Some(ErrorCode::Malformed) && self.ask_without_asker(env, at) {
            return None;
        }
        if head.error.is_none() {
            self.reads.postpone_behind(at, env.now.mono, env.timeouts.read_retry);
        }
        self.reads.leave_window(at);
        Some((at, Answer { head, commit: frame.header.commit.get(), items }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::{Class, Pool};

    const RETRY: Duration = Duration::from_millis(150);

    fn at(millis: u64) -> Instant {
        Instant::default().after(Duration::from_millis(millis))
    }

    fn read(replica: ReplicaId, asked: Instant) -> Read {
        Read {
            nonce: 0,
            connection: None,
            purpose: Purpose::Barrier,
            held: None,
            payer: None,
            split: None,
            number: 0,
            floor: 0,
            linearizable: false,
            fails_fast: false,
            confirmation: Confirmation::Missing,
            is_in_window: false,
            has_overtaken: false,
            query: Pool::new(&[Class { size: 1, count: 1 }]).draft(1).unwrap().seal(),
            replica,
            asked,
            again: asked.after(RETRY),
            backoff: Duration::ZERO,
            since: asked,
        }
    }

    #[test]
    fn a_late_answer_postpones_only_later_reads_at_its_replica_and_not_forever() {
        let mut reads = Reads::default();
        for (replica, asked) in [(0, 10), (0, 0), (1, 20), (0, 20)] {
            reads.push(read(ReplicaId(replica), at(asked)));
        }

        for (now, expected) in [(30, 170), (100, 250), (600, 620)] {
            reads.postpone_behind(0, at(now), RETRY);
            assert_eq!([1, 2, 3].map(|index| reads.list[index].again), [150, 170, expected].map(at));
        }
    }
}
