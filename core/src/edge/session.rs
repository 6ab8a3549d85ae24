//! The edge as a client of its shard: one replication session, requests in order, each sent until it is answered.
//!
//! The one law: **an acknowledgement follows from a reply, never from a send** (H43, H47). What was sent and not
//! answered is sent again unchanged, to whichever replica leads; after an eviction it is sent in a new session, in
//! the same order: the keys in it make that safe (H45).

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use zerocopy::IntoBytes;

use super::EdgeTimeouts;
use crate::io::{EdgeEffect, EdgeEffects};
use crate::pool::{Draft, Pool, SharedBuffer};
use crate::shard::membership::Members;
use crate::types::{Address, ClusterId, ConnectionId, EdgeId, Instant, ReplicaId, ShardId};
use crate::wire::chat::{COMMANDS_MAX, Command as ChatCommand, OUTCOME};
use crate::wire::codec::Reader;
use crate::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use crate::wire::flags::eviction::SESSIONS_FULL;
use crate::wire::flags::pong_client::{NO_QUORUM, NORMAL, SHARD_FULL};
use crate::wire::flags::relay::PASSED_ON;
use crate::wire::frame::{Command, Frame, FrameHeader};

/// Unanswered for so many times as long as answers usually take, a request is taken for lost.
const LATE: u32 = 4;
/// Requests that wait for the window, in windows.
const WAITING_WINDOWS: usize = 2;

/// Who waits for the outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) connection: ConnectionId,
    /// The client's command id; zero where the client has none.
    pub(super) id: u32,
    pub(super) what: Waiting,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiting {
    Publish,
    Erase,
    RoomOpen,
    /// The line protocol's `join`: subscribe once the room is there.
    Join,
    /// Presence: nobody is told.
    Nobody,
}

/// Commands on their way: filling, waiting for the window, or sent.
#[derive(Debug)]
struct Request {
    number: u64,
    digest: u128,
    /// Request header and commands. While it is being filled, a draft.
    payload: SharedBuffer,
    waiters: Vec<Waiter>,
    sent: Instant,
    /// Sent more than once: its answer tells nothing of how long answers take.
    again: bool,
    since: Instant,
}

/// Asking who leads.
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
    since: Instant,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Session {
    cluster: ClusterId,
    shard: ShardId,
    edge: EdgeId,
    timeouts: EdgeTimeouts,
    /// The shard's replicas, as of this config number.
    pub(super) replicas: Vec<ReplicaId>,
    members: u32,
    window: usize,
    /// Requests that are held at most, wherever they are: those that were sent wait again after an eviction.
    held_max: usize,
    request_max: usize,
    /// Commands of one request: its outcomes must fit a reply.
    commands_max: usize,
    /// Whom we take for the primary, and since which view.
    pub(super) primary: ReplicaId,
    pub(super) view: u64,
    /// The backup that passes on what is for the primary; none while there is a way to it.
    relay: Option<ReplicaId>,
    /// When the primary last answered a question, itself or through a backup, and whether it then had a quorum.
    heard: Instant,
    has_quorum: bool,
    /// The op of the registration; zero while there is none.
    pub(super) session: u64,
    /// The session before, which the shard said is gone.
    lost: u64,
    registered_at: Option<Instant>,
    /// When it was last said that the shard serves as many edges as it may, without us.
    refused: Option<Instant>,
    /// The primary is gone or owes an answer, or another one was heard of, and it has not said since that it leads.
    search: Option<Search>,
    /// When the primary last said that no quorum has room on its disks, if it said nothing else since.
    full: Option<Instant>,
    /// How long answers usually take.
    answered_in: Duration,
    /// How often in a row something was sent again and nothing was answered.
    in_vain: u32,
    next_number: u64,
    filling: Option<Filling>,
    waiting: VecDeque<Request>,
    sent: VecDeque<Request>,
    spare: Vec<Vec<Waiter>>,
}

/// What a frame of the shard meant for the edge.
#[derive(Debug)]
pub(super) enum Answered {
    Nothing,
    /// The oldest request was answered: its waiters, in the order of the outcomes.
    Reply {
        waiters: Vec<Waiter>,
        since: Instant,
    },
    /// There is a new session: presence must be reported again. These wait for what is larger than the shard takes.
    Registered {
        refused: Vec<Waiter>,
    },
}

impl Session {
    pub(super) fn new(config: &super::EdgeConfig, timeouts: EdgeTimeouts) -> Self {
        let window = usize::from(config.limits.window.max(1));
        // Those in flight, those that wait, and one that is being filled.
        let held_max = (1 + WAITING_WINDOWS) * window + 1;
        Self {
            cluster: config.cluster,
            shard: config.shard,
            edge: config.edge,
            timeouts,
            replicas: config.replicas.clone(),
            members: 0,
            window,
            held_max,
            request_max: config.limits.request as usize,
            commands_max: COMMANDS_MAX.min(config.limits.request as usize / OUTCOME),
            primary: ReplicaId(0),
            view: 0,
            relay: None,
            heard: Instant::default(),
            has_quorum: true,
            session: 0,
            lost: 0,
            registered_at: None,
            refused: None,
            search: None,
            full: None,
            answered_in: Duration::ZERO,
            in_vain: 0,
            next_number: 1,
            filling: None,
            waiting: VecDeque::with_capacity(held_max),
            sent: VecDeque::with_capacity(window),
            spare: Vec::new(),
        }
    }

    pub(super) fn address(&self, replica: ReplicaId) -> Address {
        Address::Replica { shard: self.shard, replica }
    }

    pub(super) fn frame(&self, command: Command) -> Frame {
        let mut header = FrameHeader::new(command, self.cluster, self.shard);
        header.view = self.view.into();
        header.config = self.members.into();
        Frame { header, payload: None }
    }

    /// When something must be asked again if nothing comes.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let search = self.search.as_ref().map(|search| search.at);
        if self.session == 0 {
            let again = self.registered_at.map_or(Instant(0), |at| at.after(self.patience()));
            return Some(search.map_or(again, |search| search.min(again)));
        }
        search.or_else(|| Some(self.sent.front()?.sent.after(self.patience())))
    }

    /// How long to wait for an answer: longer each time that none came, so that a shard in trouble is not drowned.
    fn patience(&self) -> Duration {
        if self.is_refused() {
            return self.timeouts.register_retry;
        }
        let first = (self.answered_in * LATE).max(self.timeouts.resend_min);
        (first * (1 << self.in_vain.min(4))).min(self.timeouts.resend_max)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.refused.is_some()
    }

    /// Whether the shard waits for room on its disks: what is new is refused, what was sent stays under way.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        self.full.is_some_and(|at| now.since(at) < self.timeouts.disk_full_lifetime)
    }

    /// Requests that were sent and not answered.
    pub(super) fn in_flight(&self) -> usize {
        self.sent.len()
    }

    /// Requests that are not answered, and of these those in flight.
    pub(super) fn holds(&self) -> (usize, usize) {
        (usize::from(self.filling.is_some()) + self.waiting.len() + self.sent.len(), self.sent.len())
    }

    /// The most of both.
    pub(super) fn limits(&self) -> (usize, usize) {
        (self.held_max, self.window)
    }

    /// Appends a command to the request that is being filled; false when there is no room for it anywhere.
    pub(super) fn push(
        &mut self,
        command: &ChatCommand<'_>,
        waiter: Waiter,
        now: Instant,
        pool: &Pool,
    ) -> bool {
        let size = command.size();
        let fits = |filling: &Filling| {
            filling.draft.len() + size <= self.request_max && filling.waiters.len() < self.commands_max
        };
        if self.filling.as_ref().is_some_and(|filling| !fits(filling)) {
            if self.waiting.len() >= WAITING_WINDOWS * self.window {
                return false;
            }
            self.close_filling(None);
        }
        if self.filling.is_none() {
            // Each registration closes the one that is being filled, however many wait.
            if self.waiting.len() > WAITING_WINDOWS * self.window {
                return false;
            }
            let Some(mut draft) = pool.draft(self.request_max) else { return false };
            draft.resize(REQUEST_HEADER);
            let waiters = self.spare.pop().unwrap_or_default();
            self.filling = Some(Filling { draft, waiters, since: now });
        }
        let filling = self.filling.as_mut().expect("just made");
        if command.encode(&mut filling.draft).is_err() {
            return false;
        }
        filling.waiters.push(waiter);
        true
    }

    /// Ends filling; with a number if the request leaves right now, so that its bytes are written once.
    fn close_filling(&mut self, number: Option<u64>) {
        let Some(Filling { mut draft, waiters, since }) = self.filling.take() else { return };
        let digest = RequestHeader::digest_of(&draft.bytes()[REQUEST_HEADER..]);
        if let Some(number) = number {
            let header = self.header(number, draft.len() - REQUEST_HEADER, digest);
            draft.bytes_mut()[..REQUEST_HEADER].copy_from_slice(header.as_bytes());
            self.next_number = number + 1;
        }
        let (payload, number) = (draft.seal(), number.unwrap_or(0));
        self.waiting.push_back(Request {
            number,
            digest,
            payload,
            waiters,
            sent: since,
            again: false,
            since,
        });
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

    /// Sends what the window has room for.
    pub(super) fn turn_ended(&mut self, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        if self.session == 0 {
            return;
        }
        while self.sent.len() < self.window {
            if self.waiting.is_empty() {
                self.close_filling(Some(self.next_number));
            }
            let Some(mut request) = self.waiting.pop_front() else { return };
            if request.number == 0 && !self.renumber(&mut request, pool) {
                self.waiting.push_front(request);
                return;
            }
            (request.sent, request.again) = (now, false);
            effects.push(self.send(&request));
            self.sent.push_back(request);
        }
    }

    /// Gives a request its number in this session: its header is written anew, its commands stay.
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

    /// Sends what only the primary can answer: to itself, or to the backup that passes it on.
    pub(super) fn to_primary(&self, mut frame: Frame) -> EdgeEffect {
        if self.relay.is_some() {
            frame.header.flags |= PASSED_ON;
        }
        EdgeEffect::Send { to: self.address(self.relay.unwrap_or(self.primary)), frame }
    }

    /// Lets go of what was not sent in a session.
    pub(super) fn forget_requests(&mut self) {
        assert_eq!((self.session, self.sent.len()), (0, 0), "what is sent belongs to a session");
        self.filling = None;
        self.waiting.clear();
    }

    /// Gives the waiters of an answered request back, so that the next one does not allocate.
    pub(super) fn recycle(&mut self, mut waiters: Vec<Waiter>) {
        waiters.clear();
        self.spare.push(waiters);
    }

    pub(super) fn on_pong_client(
        &mut self,
        frame: &Frame,
        now: Instant,
        pool: &Pool,
        effects: &mut EdgeEffects,
    ) {
        let view = frame.header.view.get();
        let normal = frame.header.flags.get() & NORMAL != 0;
        let Some(primary) = frame.header.primary() else { return };
        if !normal || view < self.view || !self.replicas.contains(&primary) {
            return;
        }
        let other = self.primary != primary;
        (self.view, self.primary) = (view, primary);
        if other {
            // Perhaps there is a way to this one, and it has not owed an answer for long.
            (self.relay, self.search, self.full) = (None, None, None);
            self.begin_search(now);
        }
        let Some(by) = self.answered_by(frame, now) else { return };
        let relay = (by != self.primary).then_some(by);
        (self.heard, self.has_quorum) = (now, frame.header.flags.get() & NO_QUORUM == 0);
        self.full = (frame.header.flags.get() & SHARD_FULL != 0).then_some(now);
        let is_awaited = self.search.take().is_some();
        if relay.is_none() || is_awaited {
            self.relay = relay;
        }
        if is_awaited {
            self.in_vain = if other { 0 } else { self.in_vain + 1 };
            if self.session == 0 { self.register(now, pool, effects) } else { self.send_again(now, effects) }
        }
    }

    /// Who brings an answer of the primary: itself, or a backup that passed our question on.
    fn answered_by(&self, pong: &Frame, now: Instant) -> Option<ReplicaId> {
        let Some(Address::Replica { replica, .. }) = pong.header.from() else { return None };
        let asked = pong.header.ping_time();
        let is_new = asked.is_some_and(|asked| now.since(asked) < self.timeouts.answer_lifetime);
        let counts = if replica == self.primary {
            // Who begins to lead says so unasked. That it is heard does not mean that it hears us.
            is_new || self.relay.is_none()
        } else {
            is_new && pong.header.flags.get() & PASSED_ON != 0
        };
        counts.then_some(replica)
    }

    /// The primary owes an answer: it is asked whether it leads, and others with it, until it is known who does.
    pub(super) fn begin_search(&mut self, now: Instant) {
        if self.search.is_none() {
            let wait = self.timeouts.search_min;
            self.search = Some(Search { since: now, at: now.after(wait), wait });
        }
    }

    /// The members changed: whom to ask, and whom to follow.
    pub(super) fn on_members(&mut self, members: &Members, now: Instant) {
        if members.number > self.members && !members.is_unknown() {
            self.members = members.number;
            self.replicas = members.ids().collect();
            self.relay = self.relay.filter(|relay| self.replicas.contains(relay));
            if !self.replicas.contains(&self.primary) {
                self.primary = self.replicas[0];
                self.begin_search(now);
            }
        }
    }

    /// The replica to turn to after another one.
    pub(super) fn next_replica(&self, after: ReplicaId) -> ReplicaId {
        let at = self.replicas.iter().position(|replica| *replica == after).map_or(0, |at| at + 1);
        self.replicas[at % self.replicas.len()]
    }

    /// A reply counts when it answers the oldest request of this session, by number and by digest (H46).
    pub(super) fn on_reply(&mut self, frame: &Frame, now: Instant) -> Answered {
        let header = &frame.header;
        let (number, session) = (header.request_number(), header.session());
        if number == 0 {
            // What was numbered in the session before must not meet what is numbered anew.
            if self.session != 0 || self.registered_at.is_none() || session <= self.lost {
                return Answered::Nothing;
            }
            (self.session, self.registered_at, self.next_number) = (session, None, 1);
            (self.search, self.in_vain, self.refused, self.heard) = (None, 0, None, now);
            // Numbers of the session are of this view: who led before it may not know them.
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
        (self.search, self.in_vain) = (None, 0);
        let Request { waiters, since, sent, again, .. } = self.sent.pop_front().expect("looked at");
        if !again {
            self.answered_in = (self.answered_in * 7 + now.since(sent)) / 8;
        }
        Answered::Reply { waiters, since }
    }

    /// The shard says what its requests may be: it may have been formatted with other sizes than we were started for.
    fn learn_sizes(&mut self, said: &[u8]) -> Vec<Waiter> {
        let mut said = Reader::new(said);
        if let (Ok(request), Ok(window @ 1..)) = (said.u32(), said.u32()) {
            self.request_max = self.request_max.min(request as usize);
            self.commands_max = self.commands_max.min(self.request_max / OUTCOME);
            self.window = self.window.min(window as usize);
        }
        self.close_filling(None);
        let (request_max, commands_max) = (self.request_max, self.commands_max);
        let fits = |one: &Request| one.payload.len() <= request_max && one.waiters.len() <= commands_max;
        let mut refused = Vec::new();
        self.waiting.retain_mut(|one| {
            let is_kept = fits(one);
            if !is_kept {
                refused.append(&mut one.waiters);
            }
            is_kept
        });
        refused
    }

    /// Whether the shard ever takes a request with this command.
    pub(super) fn can_hold(&self, command: &ChatCommand<'_>) -> bool {
        REQUEST_HEADER + command.size() <= self.request_max
    }

    /// Who has waited for so long hears that nobody knows what becomes of it. The requests go on.
    pub(super) fn overdue(&mut self, now: Instant) -> Vec<Waiter> {
        let is_late = |since: Instant| now.since(since) >= self.timeouts.request;
        let requests = self.sent.iter_mut().chain(&mut self.waiting);
        let late = requests.filter(|one| is_late(one.since)).map(|one| &mut one.waiters);
        let filling = self.filling.iter_mut().filter(|one| is_late(one.since)).map(|one| &mut one.waiters);
        let late = late.chain(filling).flatten().filter(|waiter| waiter.what != Waiting::Nobody);
        // Its place stays: outcomes come in the order of commands.
        late.map(|waiter| core::mem::replace(waiter, Waiter { what: Waiting::Nobody, ..*waiter })).collect()
    }

    /// Whether who leads has said anything of late, and can write.
    pub(super) fn hears_primary(&self, now: Instant) -> bool {
        self.session != 0 && self.has_quorum && now.since(self.heard) < self.timeouts.not_ready
    }

    /// The shard no longer knows the session: everything unanswered waits for a new one, in the same order.
    ///
    /// A deposed primary that never executed the registration does not know the session either: what it says of an
    /// older view than we have heard of is not listened to. (Found by the simulator: the session lived, its numbers
    /// began anew, and nobody answered.)
    ///
    /// True: there is no room for a new one, which is asked for again later.
    pub(super) fn on_eviction(&mut self, frame: &Frame, now: Instant) -> bool {
        let session = frame.header.session();
        if session != self.session || frame.header.view.get() < self.view {
            return false;
        }
        if session == 0 {
            let is_told = frame.header.flags.get() == SESSIONS_FULL && self.registered_at.is_some();
            if is_told {
                self.refused = Some(now);
            }
            return is_told;
        }
        (self.lost, self.session, self.in_vain) = (session, 0, 0);
        while let Some(mut request) = self.sent.pop_back() {
            request.number = 0;
            self.waiting.push_front(request);
        }
        self.waiting.iter_mut().for_each(|request| request.number = 0);
        false
    }

    /// Registers, or asks who leads because an answer is late.
    pub(super) fn on_deadline(&mut self, now: Instant, pool: &Pool, effects: &mut EdgeEffects) {
        let patience = self.patience();
        let late = |at: Instant| now.since(at) >= patience;
        if self.session == 0 && self.registered_at.is_none_or(late) {
            // A refusal is an answer too.
            let is_owed = |at| self.refused.is_none_or(|told| told < at);
            if self.registered_at.is_some_and(is_owed) {
                self.in_vain += 1;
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
        let header = RequestHeader { session: self.lost.into(), kind, ..self.header(0, 0, digest) };
        draft.extend(header.as_bytes()).expect("measured");
        let mut frame = self.frame(Command::Request);
        frame.payload = Some(draft.seal());
        effects.push(self.to_primary(frame));
    }

    /// Renews the lease. A primary that has not answered for long is looked for, also while it owes nothing else.
    pub(super) fn renew(&mut self, now: Instant, effects: &mut EdgeEffects) {
        if self.session != 0 && now.since(self.heard) >= self.timeouts.primary_silent {
            self.begin_search(now);
        }
        self.ping(now, effects);
    }

    /// Asks every replica where it stands, and the primary through all others too, if there may be no other way to it.
    fn ping(&self, now: Instant, effects: &mut EdgeEffects) {
        let is_late = |search: &Search| now.since(search.since) >= self.timeouts.cut_off;
        let is_cut_off = self.relay.is_some() || self.search.as_ref().is_some_and(is_late);
        for replica in self.replicas.iter().copied() {
            let mut frame = self.frame(Command::PingClient);
            frame.header.set_session(self.session);
            frame.header.set_ping_time(now);
            frame.header.flags = if is_cut_off { PASSED_ON } else { 0 }.into();
            effects.push(EdgeEffect::Send { to: self.address(replica), frame });
        }
    }

    /// A replica's process is gone. If it led, somebody else soon will: ask until it is known who.
    pub(super) fn on_peer_reset(&mut self, address: Address, now: Instant, effects: &mut EdgeEffects) {
        if [Some(self.primary), self.relay]
            .into_iter()
            .flatten()
            .any(|awaited| address == self.address(awaited))
        {
            self.begin_search(now);
            self.ping(now, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::super::{EdgeConfig, EdgeLimits};
    use super::*;
    use crate::types::TenantId;

    /// More edges than sessions, and a shard in trouble: each takes the other's place before anything is answered.
    #[test]
    fn who_is_evicted_again_and_again_holds_no_more_requests_for_it() {
        let limits = EdgeLimits::for_shard(4096, 2);
        let (pool, now) = (Pool::lazy(&limits.pool_classes(0)), Instant::default());
        let config = EdgeConfig {
            cluster: ClusterId(1),
            edge: EdgeId(1),
            shard: ShardId(1),
            replicas: vec![ReplicaId(0)],
            tokens: Vec::new(),
            demo: false,
            limits,
            hears_once: false,
        };
        let mut session = Session::new(&config, EdgeTimeouts::default());
        let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" };
        let waiter = Waiter { connection: ConnectionId(1), id: 1, what: Waiting::RoomOpen };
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
