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

use rand_chacha::rand_core::Rng;

use super::auth::User;
use super::connection::{GATHER, SubscriptionState};
use super::managed::Held;
use super::{Edge, webhooks};
use crate::errors::ErrorCode;
use crate::io::{EdgeEffect, EdgeEffects};
use crate::pool::SharedBuffer;
use crate::types::{ConnectionId, Instant, ReplicaId, TenantId};
use crate::wire::chat::{AnswerHead, Query};
use crate::wire::codec::Reader;
use crate::wire::flags::query::LINEARIZABLE;
use crate::wire::frame::{Command, Frame};
use crate::wire::presence::PresenceQuery;
use crate::wire::rooms::{Asker, RoomQuery};

/// Maximum bytes of an encoded query.
pub(super) const QUERY: usize = 512;
/// Maximum reads in flight. The last slot is reserved for a barrier.
pub(super) const READS_MAX: usize = 1024;
/// Read slots reserved for subscriptions, so that history requests cannot starve subscribers that are catching
/// up.
const FOR_SUBSCRIPTIONS: usize = 256;
/// Maximum reads of subscriptions and rosters that await their first answer. Thousands at once would overflow
/// the link's queue and the replica's, so the others wait at the edge, where they cannot time out.
const WINDOW: usize = 64;
/// Time after which an unanswered read no longer counts against the window.
const WINDOW_TIMEOUT: Duration = Duration::from_secs(1);

/// What an answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A subscription's next page, or its first.
    Subscription {
        room: usize,
    },
    History {
        id: u64,
        /// The thread's parent, or zero for the whole room.
        thread: u64,
        is_current: bool,
    },
    Presence {
        id: u64,
    },
    /// A command that continues with the answer.
    Held {
        id: u64,
    },
    /// One shard's page for a `rooms` command.
    Rooms {
        gather: u64,
    },
    /// A page of a connected user's memberships.
    Memberships,
    /// A page of the shard's revocations, from this cursor.
    Revocations {
        from: u32,
    },
    /// The next page of a room's roster.
    Roster {
        room: usize,
    },
    Webhook {
        hook: u32,
        reading: webhooks::Reading,
    },
    /// Learns the shard's commit number for the suspended reads.
    Barrier,
}

impl Purpose {
    /// The id of the command that the read answers, if it counts against its client's `questions`.
    fn command(self) -> Option<u64> {
        match self {
            Self::History { id, .. } | Self::Presence { id } | Self::Held { id } => Some(id),
            _ => None,
        }
    }

    /// Whether the read waits at the edge for a place in the window.
    fn is_windowed(self) -> bool {
        matches!(
            self,
            Self::Subscription { .. } | Self::Roster { .. } | Self::Memberships | Self::Revocations { .. }
        )
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Question<'a> {
    Chat(Query<'a>),
    Presence(PresenceQuery<'a>),
    Rooms(RoomQuery<'a>),
}

/// A question, the user that it is asked for, and the command that waits for it.
#[derive(Debug)]
pub(super) struct Asking<'a> {
    pub(super) asker: Option<Asker<'a>>,
    pub(super) question: Question<'a>,
    pub(super) held: Option<Box<Held>>,
    /// The replica to ask first, in place of the one that the edge follows.
    pub(super) replica: Option<ReplicaId>,
}

impl<'a> From<Question<'a>> for Asking<'a> {
    fn from(question: Question<'a>) -> Self {
        Self { asker: None, question, held: None, replica: None }
    }
}

impl User {
    pub(super) fn asks<'a>(&'a self, question: Question<'a>) -> Asking<'a> {
        let asker = Asker { user: &self.name, is_admin: self.is_admin, wants_annotations: false };
        Asking { asker: Some(asker), ..question.into() }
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
struct Read {
    nonce: u128,
    connection: Option<ConnectionId>,
    purpose: Purpose,
    held: Option<Box<Held>>,
    /// Counts the reads that were started.
    number: u64,
    floor: u64,
    /// The answer must include everything committed when the read started, not only the replica's local state.
    linearizable: bool,
    confirmation: Confirmation,
    is_in_window: bool,
    query: SharedBuffer,
    replica: ReplicaId,
    asked: Instant,
    /// When to retry.
    again: Instant,
    /// The next backoff if the replica turns out to be behind.
    patience: Duration,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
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
    pub(super) fn deadline(&self) -> Option<Instant> {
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

    pub(super) fn holds(&self) -> usize {
        self.list.len()
    }

    pub(super) fn held(&self) -> impl Iterator<Item = &Held> {
        self.list.iter().filter_map(|read| read.held.as_deref())
    }

    /// Whether an earlier command of the same connection for the same message is still reading.
    fn is_overtaking(&self, read: &Read) -> bool {
        let Some(target) = read.held.as_ref().and_then(|held| held.target()) else { return false };
        let earlier = self
            .list
            .iter()
            .filter(|other| other.connection == read.connection && other.number < read.number);
        earlier.filter_map(|other| other.held.as_ref()?.target()).any(|other| other == target)
    }

    fn has_slot(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Barrier => self.list.len() < READS_MAX,
            _ if purpose.is_windowed() => self.has_window(),
            _ => self.list.len() < READS_MAX - FOR_SUBSCRIPTIONS,
        }
    }

    fn has_window(&self) -> bool {
        self.list.len() < READS_MAX - 1 && self.in_window < WINDOW
    }

    /// Drops the reads that match.
    pub(super) fn forget(&mut self, matches: impl Fn(Option<ConnectionId>, Purpose) -> bool) {
        for read in self.list.extract_if(.., |read| matches(read.connection, read.purpose)) {
            self.in_window -= usize::from(read.is_in_window);
        }
    }
}

/// Whether a replica that is behind can give this error where the primary would not.
fn is_negative(error: ErrorCode) -> bool {
    use ErrorCode::{Banned, NotMember, ParentUnknown, PositionAhead, RoomUnknown, WrongShard};
    matches!(error, RoomUnknown | PositionAhead | ParentUnknown | NotMember | Banned | WrongShard)
}

impl Edge {
    /// Starts a read. Fails with `Overloaded` if there is no free slot or buffer.
    pub(super) fn ask(
        &mut self,
        connection: Option<ConnectionId>,
        purpose: Purpose,
        Asking { asker, question, held, replica }: Asking<'_>,
        (floor, linearizable): (u64, bool),
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        if !self.shard.reads.has_slot(purpose) {
            return Err(ErrorCode::Overloaded);
        }
        let mut draft = self.shard.pool.draft(QUERY).ok_or(ErrorCode::Overloaded)?;
        let encoded = asker.map_or(Ok(()), |asker| asker.encode(&mut draft)).and_then(|()| match question {
            Question::Chat(query) => query.encode(&mut draft),
            Question::Presence(query) => query.encode(&mut draft),
            Question::Rooms(query) => query.encode(&mut draft),
        });
        // Only the room name can make a query too long.
        encoded.map_err(|_| ErrorCode::RoomNameInvalid)?;
        let client = connection.and_then(|connection| self.connections.get_mut(&connection));
        let is_confirmed = linearizable && client.as_ref().is_none_or(|client| client.opening_rooms == 0);
        if let Some(client) = client {
            client.questions += u32::from(purpose.command().is_some());
        }
        let now = self.now.mono;
        self.shard.reads.started += 1;
        let read = Read {
            nonce: u128::from(self.random.next_u64()) << 64 | u128::from(self.random.next_u64()),
            connection,
            purpose,
            held,
            number: self.shard.reads.started,
            floor,
            linearizable,
            confirmation: if is_confirmed { Confirmation::Given } else { Confirmation::Missing },
            is_in_window: purpose.is_windowed(),
            query: draft.seal(),
            replica: if linearizable {
                self.shard.session.primary
            } else {
                replica.unwrap_or(self.shard.feed.replica)
            },
            asked: now,
            again: now.after(self.timeouts.read_retry),
            patience: self.timeouts.read_behind,
            since: now,
        };
        effects.push(self.question(&read));
        self.shard.reads.push(read);
        Ok(())
    }

    fn end_read(&mut self, at: usize) -> Read {
        self.shard.reads.leave_window(at);
        let read = self.shard.reads.list.swap_remove(at);
        if let Some(client) = read.connection.and_then(|connection| self.connections.get_mut(&connection)) {
            client.questions -= u32::from(read.purpose.command().is_some());
        }
        read
    }

    /// Gives free read slots in turn to the rosters and the connections that are waiting for one.
    pub(super) fn resume_waiting_reads(&mut self, effects: &mut EdgeEffects) {
        self.start_barrier(effects);
        self.ask_for_revocations(effects);
        while self.shard.reads.has_window() {
            let has_loaded = self.load_next_roster(effects) | self.load_next_inbox(effects);
            let Some(connection) =
                self.shard.reads.has_window().then(|| self.shard.reads.waiting.pop_front()).flatten()
            else {
                if has_loaded { continue } else { return }
            };
            self.shard.reads.is_waiting.remove(&connection);
            if !self.read_pages(connection, effects) {
                return;
            }
        }
    }

    /// Queues a connection whose subscription could not get a read slot.
    pub(super) fn wait_to_read(&mut self, connection: ConnectionId) {
        let Reads { waiting, is_waiting, .. } = &mut self.shard.reads;
        if is_waiting.insert(connection) {
            waiting.push_back(connection);
        }
        // Closed connections are removed lazily, in amortized constant time.
        if waiting.len() > 2 * self.connections.len() {
            waiting.retain(|connection| self.connections.contains_key(connection));
            is_waiting.retain(|connection| self.connections.contains_key(connection));
        }
    }

    /// Starts a barrier for the suspended reads, unless one is in flight. A read stays out of it until its
    /// client's `room_open` commands are answered, so that it sees those rooms.
    fn start_barrier(&mut self, effects: &mut EdgeEffects) {
        if !self.shard.reads.wants_barrier
            || self.shard.reads.list.iter().any(|read| read.purpose == Purpose::Barrier)
        {
            return;
        }
        let is_ready = |edge: &Self, at: usize| {
            let read = &edge.shard.reads.list[at];
            let client = read.connection.and_then(|connection| edge.connections.get(&connection));
            read.confirmation == Confirmation::Wanted && client.is_none_or(|client| client.opening_rooms == 0)
        };
        let ready: Vec<usize> = (0..self.shard.reads.list.len()).filter(|at| is_ready(self, *at)).collect();
        // No room has this name. Only the answer's commit number matters.
        let question = Question::Chat(Query::History { tenant: TenantId(0), room: "", from: 0, limit: 0 });
        if !ready.is_empty() && self.ask(None, Purpose::Barrier, question.into(), (0, true), effects).is_ok()
        {
            ready.into_iter().for_each(|at| self.shard.reads.list[at].confirmation = Confirmation::Pending);
        }
        self.shard.reads.wants_barrier =
            self.shard.reads.list.iter().any(|read| read.confirmation == Confirmation::Wanted);
    }

    /// Repeats the reads that waited for the barrier, with its commit number as their floor.
    fn pass_barrier(&mut self, commit: u64, effects: &mut EdgeEffects) {
        let (now, again) = (self.now.mono, self.now.mono.after(self.timeouts.read_retry));
        for at in 0..self.shard.reads.list.len() {
            let read = &mut self.shard.reads.list[at];
            if read.confirmation == Confirmation::Pending {
                (read.confirmation, read.floor) = (Confirmation::Given, read.floor.max(commit));
                (read.asked, read.again, read.patience) = (now, again, self.timeouts.read_behind);
                effects.push(self.question(&self.shard.reads.list[at]));
            }
        }
        self.shard.reads.due = self.shard.reads.due.min(again);
    }

    fn question(&self, read: &Read) -> EdgeEffect {
        let mut frame = self.shard.session.frame(Command::Query);
        frame.header.set_question_id(read.nonce);
        frame.header.op = read.floor.into();
        frame.header.flags = if read.linearizable { LINEARIZABLE } else { 0 }.into();
        frame.payload = Some(read.query.clone());
        if read.linearizable {
            return self.shard.session.to_primary(frame);
        }
        EdgeEffect::Send { to: self.shard.session.address(read.replica), frame }
    }

    /// Retries unanswered reads, at another replica where possible, and fails those that have timed out.
    pub(super) fn ask_again(&mut self, effects: &mut EdgeEffects) {
        let now = self.now.mono;
        let mut at = 0;
        while at < self.shard.reads.list.len() {
            let age = now.since(self.shard.reads.list[at].since);
            if age >= self.timeouts.read {
                let read = self.end_read(at);
                self.gave_up(&read, effects);
                // That may have removed other reads too.
                at = 0;
                continue;
            }
            if age >= WINDOW_TIMEOUT {
                self.shard.reads.leave_window(at);
            }
            let read = &mut self.shard.reads.list[at];
            if read.again <= now {
                if read.linearizable {
                    read.replica = self.shard.session.primary;
                    if now.since(read.asked) >= self.timeouts.read_retry {
                        self.shard.session.begin_search(now);
                    }
                } else if now.since(read.asked) >= self.timeouts.read_retry {
                    read.replica = self.shard.session.next_replica(read.replica);
                }
                (read.asked, read.again) = (now, now.after(self.timeouts.read_retry));
                let question = self.question(&self.shard.reads.list[at]);
                effects.push(question);
            }
            at += 1;
        }
        self.shard.reads.due = self.shard.reads.list.iter().map(|read| read.again).min().unwrap_or_default();
    }

    fn gave_up(&mut self, read: &Read, effects: &mut EdgeEffects) {
        match (read.connection, read.purpose) {
            (Some(connection), Purpose::Subscription { room }) => {
                self.subscription_unanswered(connection, room, effects);
            }
            (Some(connection), purpose) => self.fail_read(connection, purpose, ErrorCode::Behind, effects),
            (None, Purpose::Roster { room }) => {
                self.shard.presence.to_load.insert(room);
            }
            (None, Purpose::Webhook { hook, reading }) => {
                self.on_webhook_answer((hook, reading), &read.query, None, effects);
            }
            (None, Purpose::Rooms { gather }) => self.on_rooms_page(gather, None, effects),
            (None, Purpose::Memberships) => self.on_memberships(&read.query, None),
            (None, Purpose::Revocations { from }) => self.retry_revocations(from),
            (None, _) => {
                for read in
                    self.shard.reads.list.iter_mut().filter(|read| read.confirmation == Confirmation::Pending)
                {
                    (read.confirmation, self.shard.reads.wants_barrier) = (Confirmation::Wanted, true);
                }
            }
        }
    }

    fn fail_read(
        &mut self,
        connection: ConnectionId,
        purpose: Purpose,
        error: ErrorCode,
        effects: &mut EdgeEffects,
    ) {
        if let Some(id) = purpose.command() {
            self.send_error(connection, id, error, effects);
            self.close_if_http(connection, effects);
        }
    }

    /// Whether the pool is too low to encode a page for a client, which takes up to four times the page's size.
    fn is_short_for(&mut self, page: usize) -> bool {
        let is_short = !self.pool.has_plenty(GATHER, 4 * page / GATHER + 1);
        self.is_short |= is_short;
        is_short
    }

    /// Whether a client already holds buffers or has another read in flight.
    fn has_fair_share(&self, connection: ConnectionId) -> bool {
        self.connections.get(&connection).is_some_and(|client| {
            let pages = client.subscriptions.iter().filter(|one| one.asked).count();
            client.questions as usize + pages > 1 || client.queued > 0
        })
    }

    /// Drops an answer because buffers are scarce and this client already has its share. Its subscriptions
    /// resume when it drains its output or its other read completes.
    fn shed_answer(&mut self, connection: ConnectionId, purpose: Purpose, effects: &mut EdgeEffects) {
        if let Purpose::Subscription { room } = purpose
            && let Some(subscription) =
                self.connections.get_mut(&connection).and_then(|one| one.subscription(room))
        {
            subscription.asked = false;
        }
        self.fail_read(connection, purpose, ErrorCode::Overloaded, effects);
    }

    pub(super) fn on_answer(&mut self, frame: &Frame, effects: &mut EdgeEffects) {
        let (nonce, commit, now) = (frame.header.question_id(), frame.header.commit.get(), self.now.mono);
        let is_awaited = |read: &Read| {
            read.nonce == nonce && matches!(read.confirmation, Confirmation::Missing | Confirmation::Given)
        };
        let mut reader = Reader::new(frame.body());
        let (Some(at), Ok(head)) =
            (self.shard.reads.list.iter().position(is_awaited), AnswerHead::decode(&mut reader))
        else {
            self.stats.ignored += 1;
            return;
        };
        if head.error == Some(ErrorCode::Malformed) && self.ask_without_asker(at, effects) {
            return;
        }
        self.shard.reads.leave_window(at);
        let Read { connection, purpose, .. } = self.shard.reads.list[at];
        let is_short = connection.is_some() && self.is_short_for(frame.body().len());
        if let Some(connection) = connection.filter(|connection| is_short && self.has_fair_share(*connection))
        {
            self.end_read(at);
            return self.shed_answer(connection, purpose, effects);
        }
        let floor = if purpose == Purpose::Memberships {
            self.shard.inboxes.floor
        } else {
            self.presence_floor(&self.shard.reads.list[at].query)
        };
        let query = self.shard.reads.list[at].query.clone();
        let filtered = self.interest_floor(purpose, &query, reader.clone());
        let floor = floor.max(filtered.unwrap_or(0));
        let is_early = filtered.is_none() || self.shard.reads.is_overtaking(&self.shard.reads.list[at]);
        let is_denial =
            head.error.is_some_and(is_negative) || head.epoch < self.expected_epoch(connection, purpose);
        let read = &mut self.shard.reads.list[at];
        read.floor = read.floor.max(floor);
        let is_behind = head.error == Some(ErrorCode::Behind) || commit < read.floor;
        if is_behind || is_short || is_early {
            let soon = now.after(read.patience);
            (read.again, read.patience) = (soon, (read.patience * 2).min(self.timeouts.read_retry));
            self.shard.reads.due = self.shard.reads.due.min(soon);
            return;
        }
        if read.confirmation == Confirmation::Missing && is_denial {
            (read.confirmation, read.again) = (Confirmation::Wanted, read.since.after(self.timeouts.read));
            self.shard.reads.wants_barrier = true;
            return;
        }
        let read = self.end_read(at);
        self.use_answer(read, &head, commit, reader, effects);
    }

    /// The epoch that a resuming subscriber has named, or zero. A replica that is behind may still have an earlier room
    /// of the same name.
    fn expected_epoch(&mut self, connection: Option<ConnectionId>, purpose: Purpose) -> u64 {
        let (Some(connection), Purpose::Subscription { room }) = (connection, purpose) else { return 0 };
        match self.connections.get_mut(&connection).and_then(|client| Some(client.subscription(room)?.state))
        {
            Some(SubscriptionState::Opening { epoch, .. }) => epoch,
            _ => 0,
        }
    }

    /// Repeats a query without its user, for a replica of release 0.1.0, which has no private rooms. Returns false
    /// if it has none, or if such a replica does not know the query either.
    fn ask_without_asker(&mut self, at: usize, effects: &mut EdgeEffects) -> bool {
        let (asker, plain) = Asker::split(&self.shard.reads.list[at].query);
        if asker.is_none() || Query::decode(plain).is_err() {
            return false;
        }
        if let Some(mut draft) = self.shard.pool.draft(QUERY) {
            draft.extend(plain).expect("it is shorter");
            let read = &mut self.shard.reads.list[at];
            // Late answers to the other form must not count.
            (read.query, read.nonce) = (draft.seal(), read.nonce.wrapping_add(1));
            effects.push(self.question(&self.shard.reads.list[at]));
        }
        true
    }

    fn use_answer(
        &mut self,
        read: Read,
        head: &AnswerHead,
        commit: u64,
        reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        if let Some(client) = read.connection.and_then(|connection| self.connections.get_mut(&connection)) {
            client.floors.raise(self.shard.id, commit);
        }
        match (read.connection, read.purpose) {
            (_, Purpose::Barrier) => self.pass_barrier(commit, effects),
            (_, Purpose::Roster { room }) => self.roster_page(room, head, commit, reader),
            (Some(connection), Purpose::History { id, thread, is_current }) => {
                self.history_page(connection, (id, thread, is_current), head, reader, effects);
            }
            (Some(connection), Purpose::Presence { id }) => {
                self.list_presence((connection, id), &read.query, head, commit, reader, effects);
            }
            (_, Purpose::Webhook { hook, reading }) => {
                self.on_webhook_answer((hook, reading), &read.query, Some((head, commit, reader)), effects);
            }
            (_, Purpose::Rooms { gather }) => {
                self.on_rooms_page(gather, Some((head, commit, reader)), effects);
            }
            (_, Purpose::Memberships) => self.on_memberships(&read.query, Some((head, commit, reader))),
            (_, Purpose::Revocations { .. }) => self.on_revocations(head, commit, reader, effects),
            (Some(connection), Purpose::Held { id }) => {
                self.resume_held(
                    (connection, id),
                    *read.held.expect("it holds a command"),
                    head,
                    reader,
                    effects,
                );
            }
            (Some(connection), Purpose::Subscription { room }) => {
                if self.check_position((connection, room), head, reader.clone(), effects) {
                    self.subscription_page(connection, room, head, commit, reader, effects);
                }
            }
            (None, _) => unreachable!("a client's read has its connection"),
        }
    }
}
