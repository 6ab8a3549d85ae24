//! The edge's client session with its shard: ordered requests, each resent until it is answered.
//!
//! Invariant: a command is acknowledged only after the shard's reply, never because it was sent (H43, H47).
//! Unanswered requests are resent unchanged to the current primary. After an eviction they are resent in the
//! same order in a new session, which their idempotency keys make safe (H45).

mod admission;
mod backlog;
mod budget;
mod primary;
mod revoked;

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::IntoBytes;

pub use self::admission::AdmissionEvent;
use self::admission::Charge;
use self::backlog::Backlog;
use self::budget::{Budget, Load};
use self::revoked::RevokedUsers;
use super::pending::{Waiter, Waiting};
use crate::edge::config::EdgeTimeouts;
use crate::edge::env::Env;
use crate::io::{EdgeEffect, EdgeEffects};
use crate::pool::{Draft, Pool, SharedBuffer};
use crate::shard::batching;
use crate::types::{Address, ClusterId, ConnectionId, EdgeId, Instant, ReplicaId, ShardId};
use crate::wire::chat::{COMMANDS_MAX, OUTCOME};
use crate::wire::codec::Reader;
use crate::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use crate::wire::flags::eviction::SESSIONS_FULL;
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame, FrameHeader};
use crate::wire::rooms::Guarded;

/// A request counts as lost after this multiple of the average reply time.
const LATE: u32 = 4;
/// Maximum requests queued behind the window, as a multiple of the window.
const WAITING_WINDOWS: usize = 2;
/// The size of the backlog, in windows of full requests. One connection can take half of it.
const BACKLOG_WINDOWS: usize = 6;

/// A request of only deferred commands waits for this multiple of [`EdgeTimeouts::batch`].
const DEFERRAL: u32 = 2;

/// A batch of commands that is waiting for the window or has been sent.
#[derive(Debug)]
struct Request {
    number: u64,
    digest: u128,
    /// The request header followed by the commands.
    payload: SharedBuffer,
    waiters: Vec<Waiter>,
    charge: Charge,
    /// The clients' commands in flight when it was sent, including its own.
    load: usize,
    sent: Instant,
    /// Sent more than once, so its reply is not a valid round-trip sample.
    again: bool,
    /// It was also sent in an earlier session, which may have executed it.
    is_repeat: bool,
    since: Instant,
}

/// A search for the current primary.
#[derive(Debug)]
struct Search {
    since: Instant,
    at: Instant,
    wait: Duration,
}

#[derive(Debug)]
struct Filling {
    draft: Draft,
    waiters: Vec<Waiter>,
    charge: Charge,
    since: Instant,
    /// The number of commands that may wait for another command's commit.
    deferred: usize,
}

/// The state of the session. See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct Session {
    cluster: ClusterId,
    shard: ShardId,
    edge: EdgeId,
    timeouts: EdgeTimeouts,
    /// The shard's replicas, as of config number `members`.
    pub(super) replicas: Vec<ReplicaId>,
    members: u32,
    /// Its mirrors. They serve reads, and answer as members once the shard has been handed over to them.
    pub(super) mirrors: Vec<ReplicaId>,
    /// If it has mirrors, its members according to the map. Around a switch of regions, either `replicas` or the map
    /// can be the older one, so the edge pings both regions.
    placed: Vec<ReplicaId>,
    window: usize,
    /// Maximum requests held in any state. Sent requests return to the queue after an eviction.
    held_max: usize,
    pub(super) request_max: usize,
    /// Maximum commands per request, so that their outcomes fit in one reply.
    commands_max: usize,
    /// The presumed primary, and the latest known view.
    pub(super) primary: ReplicaId,
    pub(super) view: u64,
    /// The backup that forwards frames to the primary. `None` while the primary is directly reachable.
    relay: Option<ReplicaId>,
    /// When the primary last answered a ping, directly or through a backup, and whether it had a quorum then.
    heard: Instant,
    has_quorum: bool,
    /// When a renewal was last skipped. The primary does not count as silent before then.
    rested: Instant,
    /// The op that registered the session, or zero if there is none.
    pub(super) session: u64,
    /// The previous session, which the shard evicted.
    lost: u64,
    registered_at: Option<Instant>,
    /// When the shard last refused to register this edge because it has reached its edge limit.
    refused: Option<Instant>,
    /// Set when the primary disconnects, is late or changes, until a primary confirms that it leads.
    search: Option<Search>,
    /// When the primary last reported that no quorum has disk space. Cleared by a pong without that flag.
    full: Option<Instant>,
    /// Moving average of the reply time.
    reply_time: Duration,
    /// Consecutive resends without a reply.
    resends: u32,
    next_number: u64,
    backlog: Backlog,
    revoked: RevokedUsers,
    budget: Budget,
    /// The clients' commands in all unanswered requests. They count against the budget.
    admitted: usize,
    trace: Option<Vec<AdmissionEvent>>,
    filling: Option<Filling>,
    waiting: VecDeque<Request>,
    sent: VecDeque<Request>,
    spare: Vec<Vec<Waiter>>,
    /// A reusable buffer for one command.
    encoded: Vec<u8>,
}

/// The result of handling a reply frame.
#[derive(Debug)]
pub(crate) enum Answered {
    /// The reply matches no request.
    Nothing,
    /// The oldest request was answered. Its waiters are in the order of the outcomes.
    Reply { waiters: Vec<Waiter>, since: Instant, request: SharedBuffer, is_repeat: bool },
    /// A new session was registered, so presence must be reported again. `refused` holds the waiters of
    /// requests that exceed the shard's limits.
    Registered { refused: Vec<Waiter> },
}

impl Session {
    /// In place of the last session with a shard that has since forked. The shard may have kept any earlier session, and
    /// may give a new one a lower number.
    pub(crate) const UNKNOWN: u64 = u64::MAX;

    pub(crate) fn new(env: &Env, shard: ShardId, replicas: &[ReplicaId]) -> Self {
        let Env { ref config, timeouts, .. } = *env;
        let window = usize::from(config.limits.window.max(1));
        // In flight, queued, and the one being filled.
        let held_max = (1 + WAITING_WINDOWS) * window + 1;
        let mut session = Self {
            cluster: config.cluster,
            shard,
            edge: config.edge,
            timeouts,
            replicas: replicas.into(),
            window,
            held_max,
            request_max: config.limits.request as usize,
            commands_max: COMMANDS_MAX.min(config.limits.request as usize / OUTCOME),
            has_quorum: true,
            next_number: 1,
            waiting: VecDeque::with_capacity(held_max),
            sent: VecDeque::with_capacity(window),
            backlog: Backlog::new(BACKLOG_WINDOWS * window * config.limits.request as usize),
            budget: Budget::new(timeouts.queue),
            ..Self::default()
        };

        if let Some(budget_max) = env.traced_budget {
            session.trace_admission(budget_max);
        }
        session
    }

    pub(crate) fn address(&self, replica: ReplicaId) -> Address {
        Address::Replica { shard: self.shard, replica }
    }

    pub(crate) fn frame(&self, command: Command) -> Frame {
        let mut header = FrameHeader::new(command, self.cluster, self.shard);
        header.view = self.view.into();
        header.config = self.members.into();
        Frame { header, payload: None }
    }

    /// When to send, resend or ping if no reply arrives.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let search = self.search.as_ref().map(|search| search.at);
        if self.session == 0 {
            let again = self.registered_at.map_or(Instant(0), |at| at.after(self.reply_timeout()));
            return Some(search.map_or(again, |search| search.min(again)));
        }
        let late = search.or_else(|| Some(self.sent.front()?.sent.after(self.reply_timeout())));
        late.into_iter().chain(self.fills_until()).min()
    }

    /// The reply timeout. It backs off exponentially, so that a struggling shard is not flooded.
    fn reply_timeout(&self) -> Duration {
        if self.is_refused() {
            return self.timeouts.register_retry;
        }
        let first = (self.reply_time * LATE).max(self.timeouts.resend_min);
        (first * (1 << self.resends.min(4))).min(self.timeouts.resend_max)
    }

    /// The op that registered the session, or zero if there is none.
    pub(crate) fn number(&self) -> u64 {
        self.session
    }

    pub(crate) fn leader(&self) -> (u64, ReplicaId) {
        (self.view, self.primary)
    }

    pub(crate) fn replicas(&self) -> &[ReplicaId] {
        &self.replicas
    }

    /// The members, and then the other copies.
    pub(super) fn copies(&self) -> impl Iterator<Item = ReplicaId> {
        let others = self.mirrors.iter().chain(&self.placed).filter(|id| !self.replicas.contains(id));
        self.replicas.iter().chain(others).copied()
    }

    pub(crate) fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// Whether the shard's disks are full. New commands are then rejected; sent requests stay in flight.
    pub(crate) fn is_full(&self, now: Instant) -> bool {
        self.full.is_some_and(|at| now.since(at) < self.timeouts.disk_full_lifetime)
    }

    /// Whether half of the queue behind the window is in use.
    pub(crate) fn is_backlogged(&self) -> bool {
        self.waiting.len() >= self.window
    }

    /// Number of requests that were sent and not answered.
    pub(crate) fn in_flight(&self) -> usize {
        self.sent.len()
    }

    /// Number of unanswered requests, and how many of them are in flight.
    pub(crate) fn holds(&self) -> (usize, usize) {
        let is_filling = self.filling.is_some() || !self.backlog.is_empty();
        (usize::from(is_filling) + self.waiting.len() + self.sent.len(), self.sent.len())
    }

    /// Whether a command of this connection is unanswered.
    pub(super) fn has_write_of(&self, connection: ConnectionId) -> bool {
        let closed = self.sent.iter().chain(&self.waiting).map(|request| &request.waiters);
        let all = closed.chain(self.filling.iter().map(|filling| &filling.waiters));
        self.backlog.has_command_of(connection) || all.flatten().any(|waiter| waiter.connection == connection)
    }

    /// The limits of the two numbers that [`Self::holds`] returns.
    pub(crate) fn limits(&self) -> (usize, usize) {
        (self.held_max, self.window)
    }

    /// Appends the command in `encoded` to the request being filled. Returns false if the queue or the pool is full.
    fn append(&mut self, waiter: Waiter, since: Instant, pool: &Pool) -> bool {
        let size = self.encoded.len();
        let fits = |filling: &Filling| {
            filling.draft.len() + size <= self.request_max
                && filling.waiters.len() < self.commands_max
                && filling.charge.commands < self.charge_max()
        };
        if self.filling.as_ref().is_some_and(|filling| !fits(filling)) {
            if self.waiting.len() >= WAITING_WINDOWS * self.window {
                return false;
            }
            self.close_filling(None);
        }
        if self.filling.is_none() {
            // Each registration closes the request being filled, so the queue may already be over its limit.
            if self.waiting.len() > WAITING_WINDOWS * self.window {
                return false;
            }
            let Some(mut draft) = pool.draft(self.request_max) else { return false };
            draft.resize(REQUEST_HEADER);
            let waiters = self.spare.pop().unwrap_or_default();
            self.filling = Some(Filling { draft, waiters, charge: Charge::default(), since, deferred: 0 });
        }
        let filling = self.filling.as_mut().expect("just made");
        if filling.draft.extend(&self.encoded).is_err() {
            return false;
        }
        filling.since = filling.since.min(since);
        filling.waiters.push(waiter);
        true
    }

    /// Lets the command that was just pushed for this waiter wait for another command's commit.
    pub(crate) fn defer(&mut self, waiter: Waiter) {
        if let Some(filling) = &mut self.filling
            && filling.waiters.get(filling.deferred) == Some(&waiter)
        {
            filling.deferred += 1;
        }
    }

    /// Closes the request being filled. Pass its number if it is sent at once, which avoids a later copy.
    fn close_filling(&mut self, number: Option<u64>) {
        let Some(Filling { mut draft, waiters, charge, since, .. }) = self.filling.take() else { return };
        let digest = RequestHeader::digest_of(&draft.bytes()[REQUEST_HEADER..]);
        if let Some(number) = number {
            let header = self.header(number, draft.len() - REQUEST_HEADER, digest);
            draft.bytes_mut()[..REQUEST_HEADER].copy_from_slice(header.as_bytes());
            self.next_number = number + 1;
        }
        let (payload, number) = (draft.seal(), number.unwrap_or(0));
        let request = Request {
            number,
            digest,
            payload,
            waiters,
            charge,
            load: 0,
            sent: since,
            again: false,
            is_repeat: false,
            since,
        };
        self.waiting.push_back(request);
    }

    fn header(&self, number: u64, size: usize, digest: u128) -> RequestHeader {
        RequestHeader {
            client: self.edge.0.into(),
            session: self.session.into(),
            number: number.into(),
            size: u32::try_from(size).expect("bounded by the request").into(),
            kind: (RequestKind::Commands as u32).into(),
            digest: digest.into(),
        }
    }

    /// Sends as many requests as the window allows.
    pub(crate) fn turn_ended(&mut self, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        if self.session == 0 {
            return;
        }

        self.admit_backlog(now, pool);
        while self.sent.len() < self.window {
            if self.waiting.is_empty()
                && (self.is_filling_due() || self.fills_until().is_none_or(|at| at <= now))
            {
                self.close_filling(Some(self.next_number));
            }
            let Some(mut request) = self.waiting.pop_front() else { return };
            if request.number == 0 && !self.renumber(&mut request, pool) {
                self.waiting.push_front(request);
                return;
            }
            (request.sent, request.again) = (now, false);
            request.load = self.sent.iter().fold(request.charge.commands, |sum, it| sum + it.charge.commands);
            effects.push(self.send(&request));
            self.sent.push_back(request);
        }
    }

    /// When the request being filled leaves at the latest, if it waits only because it is small. See [`batching`].
    fn fills_until(&self) -> Option<Instant> {
        let filling = self.filling.as_ref()?;
        let least = self.timeouts.batch;
        let is_next = self.waiting.is_empty() && self.sent.len() < self.window;
        if !is_next || least.is_zero() || batching::is_full(filling.draft.len(), self.request_max) {
            return None;
        }

        let spacing = || batching::spacing(least, self.reply_time, self.window as u32);
        let spaced =
            self.sent.back().filter(|_| !self.is_second_due()).map(|last| last.sent.after(spacing()));
        let is_deferred = filling.deferred == filling.waiters.len();
        spaced.max(is_deferred.then(|| filling.since.after(least * DEFERRAL)))
    }

    /// Numbers a request in this session by copying its commands behind a new header.
    fn renumber(&mut self, request: &mut Request, pool: &Pool) -> bool {
        let Some(mut draft) = pool.draft(request.payload.len()) else { return false };
        let commands = &request.payload[REQUEST_HEADER..];
        let header = self.header(self.next_number, commands.len(), request.digest);
        draft.extend(header.as_bytes()).expect("measured");
        draft.extend(commands).expect("measured");
        request.payload = draft.seal();
        request.number = self.next_number;
        self.next_number += 1;
        true
    }

    fn send(&self, request: &Request) -> EdgeEffect {
        let mut frame = self.frame(Command::Request);
        frame.payload = Some(request.payload.clone());
        self.to_primary(frame)
    }

    /// Addresses a frame to the primary, directly or through the relaying backup.
    pub(super) fn to_primary(&self, mut frame: Frame) -> EdgeEffect {
        if self.relay.is_some() {
            frame.header.flags |= PASSED_ON;
        }
        EdgeEffect::Send { to: self.address(self.relay.unwrap_or(self.primary)), frame }
    }

    /// Drops all queued requests, and returns their waiters. There must be no session.
    pub(crate) fn forget_requests(&mut self) -> Vec<Waiter> {
        assert_eq!((self.session, self.sent.len()), (0, 0), "what is sent belongs to a session");
        let waiting = self.waiting.drain(..).flat_map(|request| request.waiters);
        let mut waiters =
            waiting.chain(self.filling.take().into_iter().flat_map(|filling| filling.waiters)).collect();

        self.release(self.admitted);
        self.refuse_backlog(&mut waiters);
        waiters
    }

    /// Keeps an answered request's waiter list for reuse, to avoid allocation.
    pub(crate) fn recycle(&mut self, mut waiters: Vec<Waiter>) {
        waiters.clear();
        self.spare.push(waiters);
    }

    /// The newest session that the edge has had.
    pub(crate) fn last(&self) -> u64 {
        self.session.max(self.lost)
    }

    /// Prepares a new state for a shard with which the edge has had the session `last`, which may still exist.
    pub(super) fn resume_after(&mut self, last: u64) {
        (self.lost, self.primary) = (last, self.replicas[0]);
    }

    /// Accepts a reply only if it matches this session's oldest request by number and by digest (H46).
    pub(super) fn on_reply(&mut self, frame: &Frame, now: Instant) -> Answered {
        let header = &frame.header;
        let (number, session) = (header.request_number(), header.session());
        if number == 0 {
            if self.lost == Self::UNKNOWN {
                // This may be a session from before the fork. The next registration ends it. A primary that replays
                // its log also answers the later registrations in it, which are just as old.
                self.lost = session.max(header.commit.get());
                self.registered_at = None;
            }
            // Never adopt an old session again: its request numbers would collide with the restarted numbering.
            if self.session != 0 || self.registered_at.is_none() || session <= self.lost {
                return Answered::Nothing;
            }
            (self.session, self.registered_at, self.next_number) = (session, None, 1);
            (self.search, self.resends, self.refused, self.heard) = (None, 0, None, now);
            // Adopt the view of the registration: an earlier primary may not know this session.
            self.view = self.view.max(header.view.get());
            return Answered::Registered { refused: self.learn_sizes(frame.body()) };
        }
        let oldest = self.sent.front().is_some_and(|request| {
            session == self.session && request.number == number && request.digest == header.request_digest()
        });
        if !oldest {
            return Answered::Nothing;
        }
        self.view = self.view.max(header.view.get());
        (self.search, self.resends) = (None, 0);
        let Request { waiters, since, sent, again, payload, is_repeat, charge, load, .. } =
            self.sent.pop_front().expect("looked at");
        let load = Load { at_send: load, at_reply: self.admitted };
        self.release(charge.commands);
        if !again {
            self.budget.on_reply(load, now.since(sent), now);
            self.reply_time = (self.reply_time * 7 + now.since(sent)) / 8;
        }
        Answered::Reply { waiters, since, request: payload, is_repeat }
    }

    /// Adopts the shard's request limits, which may be lower than the edge was started with. Returns the
    /// waiters of queued requests that no longer fit.
    fn learn_sizes(&mut self, sizes: &[u8]) -> Vec<Waiter> {
        let assumed_max = self.request_max;
        let mut sizes = Reader::new(sizes);
        if let (Ok(request), Ok(window @ 1..)) = (sizes.u32(), sizes.u32()) {
            self.request_max = self.request_max.min(request as usize);
            self.commands_max = self.commands_max.min(self.request_max / OUTCOME);
            self.window = self.window.min(window as usize);
        }
        self.close_filling(None);
        let (request_max, commands_max) = (self.request_max, self.commands_max);
        let fits = |one: &Request| one.payload.len() <= request_max && one.waiters.len() <= commands_max;
        let mut refused = Vec::new();
        let mut released = 0;
        self.waiting.retain_mut(|one| {
            let is_kept = fits(one);
            if !is_kept {
                refused.append(&mut one.waiters);
                released += one.charge.commands;
            }
            is_kept
        });
        self.release(released);

        // A command that no longer fits would block the backlog.
        if self.request_max < assumed_max {
            self.refuse_backlog(&mut refused);
        }
        refused
    }

    /// Whether this command fits in a request at all.
    pub(crate) fn can_hold(&self, command: &Guarded<'_>) -> bool {
        command.size() <= self.request_max.saturating_sub(REQUEST_HEADER)
    }

    /// Returns the waiters that have timed out, to be told that the outcome is unknown. Their requests
    /// continue.
    pub(crate) fn overdue(&mut self, now: Instant) -> Vec<Waiter> {
        let is_late = |since: Instant| now.since(since) >= self.timeouts.request;
        let requests = self.sent.iter_mut().chain(&mut self.waiting);
        let late = requests.filter(|one| is_late(one.since)).map(|one| &mut one.waiters);
        let filling = self.filling.iter_mut().filter(|one| is_late(one.since)).map(|one| &mut one.waiters);
        let late = late.chain(filling).flatten().filter(|waiter| waiter.what != Waiting::Nobody);
        // Keep a placeholder, because outcomes arrive in command order.
        let mut overdue = late
            .map(|waiter| core::mem::replace(waiter, Waiter { what: Waiting::Nobody, ..*waiter }))
            .collect();

        self.backlog.take_overdue(is_late, &mut overdue);
        overdue
    }

    /// Handles an eviction: all unanswered requests wait for a new session, in the same order.
    ///
    /// Evictions from an older view are ignored. A deposed primary that never executed the registration does
    /// not know the session, although it is alive. Obeying it would restart the numbering in a live session,
    /// and the shard would answer nothing.
    ///
    /// Returns true if the shard refused a registration because it has no free session. The edge retries later.
    pub(super) fn on_eviction(&mut self, frame: &Frame, now: Instant) -> bool {
        let session = frame.header.session();
        if session != self.session || frame.header.view.get() < self.view {
            return false;
        }
        if session == 0 {
            let is_refusal = frame.header.flags.get() == SESSIONS_FULL && self.registered_at.is_some();
            if is_refusal {
                self.refused = Some(now);
            }
            return is_refusal;
        }
        (self.lost, self.session, self.resends) = (session, 0, 0);
        while let Some(mut request) = self.sent.pop_back() {
            (request.number, request.is_repeat) = (0, true);
            self.waiting.push_front(request);
        }
        self.waiting.iter_mut().for_each(|request| request.number = 0);
        false
    }

    /// Registers, or searches for the primary because a reply is late.
    pub(super) fn on_deadline(&mut self, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        if self.fills_until().is_some_and(|at| at <= now) {
            self.close_filling(None);
        }
        let reply_timeout = self.reply_timeout();
        let late = |at: Instant| now.since(at) >= reply_timeout;
        if self.session == 0 && self.registered_at.is_none_or(late) {
            // A refusal counts as a reply.
            let is_owed = |at| self.refused.is_none_or(|refused| refused < at);
            if self.registered_at.is_some_and(is_owed) {
                self.resends += 1;
                self.begin_search(now);
            }
            self.register(now, pool, effects);
            self.ping(now, effects);
        } else if let Some(search) = &mut self.search {
            if search.at <= now {
                search.wait = (search.wait * 2).min(self.timeouts.search_max);
                search.at = now.after(search.wait);
                self.ping(now, effects);
            }
        } else if self.sent.front().is_some_and(|request| late(request.sent)) {
            self.begin_search(now);
            self.ping(now, effects);
        }
    }

    fn send_again(&mut self, now: Instant, effects: &mut EdgeEffects) {
        for at in 0..self.sent.len() {
            (self.sent[at].sent, self.sent[at].again) = (now, true);
            effects.push(self.send(&self.sent[at]));
        }
    }

    fn register(&mut self, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        self.registered_at = Some(now);
        let Some(mut draft) = pool.draft(REQUEST_HEADER) else { return };
        let digest = RequestHeader::digest_of(&[]);
        let kind = (RequestKind::Register as u32).into();
        let lost = if self.lost == Self::UNKNOWN { 0 } else { self.lost };
        let header = RequestHeader { session: lost.into(), kind, ..self.header(0, 0, digest) };
        draft.extend(header.as_bytes()).expect("measured");
        let mut frame = self.frame(Command::Request);
        frame.payload = Some(draft.seal());
        effects.push(self.to_primary(frame));
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::edge::config::EdgeLimits;
    use crate::types::{ConnectionId, TenantId};
    use crate::wire::chat::Command as ChatCommand;

    #[test]
    fn no_session_that_a_forked_shard_replays_is_adopted() {
        let env = Env::for_tests(EdgeLimits::for_shard(4096, 2));
        let mut session = Session::new(&env, env.config.shard, &env.config.replicas);
        session.resume_after(Session::UNKNOWN);

        let adopted = [(5, 10), (7, 10), (12, 12)].map(|(op, commit): (u64, u64)| {
            session.on_deadline(env.now.mono, &env.pool, &mut EdgeEffects::new());
            let mut registered = session.frame(Command::Reply);
            registered.header.set_session(op);
            registered.header.commit = commit.into();
            session.on_reply(&registered, env.now.mono);
            session.number()
        });
        assert_eq!(adopted, [0, 0, 12]);
    }

    /// With more edges than sessions and a slow shard, edges evict each other before any request is answered.
    #[test]
    fn repeated_evictions_do_not_grow_the_request_queue() {
        let env = Env::for_tests(EdgeLimits::for_shard(4096, 2));
        let (pool, now) = (env.pool.clone(), env.now.mono);
        let mut session = Session::new(&env, env.config.shard, &env.config.replicas);
        let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" }.into();
        let waiter = Waiter { connection: ConnectionId(1), id: 1, what: Waiting::Join };
        let (mut taken, mut effects) = (Vec::new(), EdgeEffects::new());
        for op in 1..=12_u64 {
            taken.push(session.push(&open, waiter, now, &pool));
            session.on_deadline(now, &pool, &mut effects);
            let (mut registered, mut evicted) =
                (session.frame(Command::Reply), session.frame(Command::Eviction));
            registered.header.set_session(op);
            evicted.header.set_session(op);
            assert!(matches!(session.on_reply(&registered, now), Answered::Registered { .. }));
            session.turn_ended(now, &pool, &mut effects);
            session.on_eviction(&evicted, now);
        }
        assert_eq!(taken, [&[true; 5][..], &[false; 7]].concat(), "two windows wait, and one more");
        assert_eq!((session.holds(), session.limits()), ((5, 0), (7, 2)));
    }
}
