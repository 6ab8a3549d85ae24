//! The test fixture for checkers: a valid history that tests corrupt. It has three replicas, two users, one
//! room and a crash, and ends quiescent.

use std::sync::Arc;
use std::time::Duration;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{
    Asked, CallId, Ends, Final, FinalReplica, FinalRoom, Observation, SeenMessage, UserId, Violation, Way,
    What,
};
use io_sim::world::clock::BEGINNING;
use tigerchat_core::metrics::Load;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, Instant, ReplicaId, ShardId, TenantId};
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;
use tigerchat_core::wire::frame::Command;

use super::client::delivery::Delivery;
use super::client::exactly_once::ExactlyOnce;
use super::client::key_reuse::KeyReuse;
use super::client::linearizability::Linearizability;
use super::client::order::Order;
use super::client::pages::Pages;
use super::client::presence::Presence;
use super::client::presence_view::PresenceView;
use super::client::rate_limit::RateLimit;
use super::client::slow_consumer::SlowConsumer;
use super::client::tenants::Tenants;
use super::replication::agreement::Agreement;
use super::replication::bounds::Bounds;
use super::replication::chain::{Chain, link};
use super::replication::claims::Claims;
use super::replication::convergence::Convergence;
use super::replication::idle::Idle;
use super::replication::liveness::Liveness;
use super::replication::membership::Membership;
use super::replication::release::Release;
use super::replication::service::Service;
use super::replication::storms::Storms;
use super::replication::time::Time;
use super::replication::view::View;
use super::replication::view_change::ViewChange;
use super::storage::capacity::Room;
use super::storage::checkpoint::Checkpoint;
use super::storage::disk::Storage;
use super::storage::durability::Durability;
use super::storage::erasing::Erasing;
use super::storage::retention::Retention;
use super::{Checker, Setup, Suite};

const SETUP: Setup =
    Setup { tenant: TenantId(1), room_messages: 0, room_age_s: 2, rules_change: true, small_grid: true };
const ROOM: &str = "general";
const USERS: [&str; 2] = ["alice", "bob"];

/// A history of observations and its final state.
#[derive(Clone, Debug, Default)]
pub(super) struct Case {
    seen: Vec<Observation>,
    /// Client events, each after the observations up to its time.
    clients: Vec<(Instant, ClientEvent)>,
    pub(super) end: Final,
}

/// A checker that a test can construct.
pub(super) trait Fresh: Checker + Sized {
    fn fresh() -> Self;
}

macro_rules! fresh {
    ($($checker:ident)*) => { $(impl Fresh for $checker {
        fn fresh() -> Self { Self::default() }
    })* };
}

fresh!(Agreement Bounds Checkpoint Claims Convergence Delivery Durability Erasing ExactlyOnce Linearizability Liveness);
fresh!(Membership Pages Presence Release Service Storage Storms Time View ViewChange);
fresh!(KeyReuse Order PresenceView RateLimit SlowConsumer Idle);

impl Fresh for Chain {
    fn fresh() -> Self {
        Self::new(SETUP)
    }
}

impl Fresh for Tenants {
    fn fresh() -> Self {
        Self::new(SETUP)
    }
}

impl Fresh for Room {
    fn fresh() -> Self {
        Self::new(SETUP)
    }
}

impl Fresh for Retention {
    fn fresh() -> Self {
        Self::new(SETUP)
    }
}

impl Case {
    /// Ops 1 and 2 open a session and a room; op 3 holds message 1, op 4 message 2, op 5 message 3; op 6 ends it.
    pub(super) fn valid() -> Self {
        let mut case = Self::default();
        for replica in 0..3 {
            let replica = ReplicaId(replica);
            case.push(What::Started { replica });
            case.push(What::Clock { replica, ahead: 0 });
            case.push(What::Members { replica, members: Members::first(3, 2).expect("a majority") });
            let at = Address::Replica { shard: ShardId(1), replica };
            case.push(What::Fuller { at, load: Load { what: "sessions", holds: 8, limit: 8 } });
        }
        for user in 0..2 {
            case.push(What::Entered { user: UserId(user), room: ROOM.into() });
            case.push(What::Subscribed { user: UserId(user), room: ROOM.into(), epoch: 1, next: 1 });
        }
        let (replica, command, disk) = (ReplicaId(1), Command::PrepareOk, Some((0, 0)));
        case.push(What::Claimed {
            replica,
            command,
            view: 0,
            log_view: 0,
            disk,
            missing: None,
            denied: None,
        });
        case.commit(1);
        case.commit(2);
        let messages: Vec<_> = messages().into_iter().map(Arc::new).collect();
        for (message, call) in messages.iter().zip(1..) {
            case.add_message(message, call);
            if message.seq == 2 {
                case.crash_and_checkpoint();
            }
        }
        case.commit(6);
        case.push(What::HistoryCalled {
            user: UserId(1),
            call: CallId(50),
            room: ROOM.into(),
            asked: Asked { thread: 0, way: Way::From(1), limit: 8 },
            linearizable: false,
        });
        case.push(What::HistoryRead {
            user: UserId(1),
            call: CallId(50),
            room: ROOM.into(),
            first: 1,
            head: 3,
            ends: Ends::default(),
            messages: messages.clone(),
        });
        case.push(What::Healed { core: (0..3).map(ReplicaId).collect() });
        case.push(What::Worked { frames: 120, disk: 90 });
        case.push(What::Quiet);
        for replica in (0..3).map(ReplicaId) {
            case.push(What::Audited { replica, whole: 9, damaged: 0, fits: true, entries: Vec::new() });
        }
        case.end = end(&messages);
        case
    }

    /// Appends a publish with its op, acknowledgment and deliveries.
    fn add_message(&mut self, message: &Arc<SeenMessage>, call: u64) {
        let user = UserId(u32::from(message.author == USERS[1]));
        let (call, op) = (CallId(call), message.seq + 2);
        self.publish(user, call, ROOM, &message.author, message.key, &message.body);
        self.commit(op);
        self.push(What::Acknowledged {
            user,
            call,
            seq: message.seq,
            op,
            index: 0,
            time: message.time,
            chain: message.chain,
            epoch: 1,
            duplicate: false,
        });
        for user in 0..2 {
            self.push(What::Delivered { user: UserId(user), message: message.clone() });
        }
    }

    fn commit(&mut self, op: u64) {
        for replica in 0..3 {
            let replica = ReplicaId(replica);
            self.push(What::Executed {
                replica,
                op,
                entry: entry(op),
                parent: entry(op - 1),
                entry_view: 0,
                config: 0,
                release: 1,
                time: BEGINNING.0 + op,
            });
            let (view, log_view, checkpoint) = (0, 0, if op > 4 { 4 } else { 0 });
            self.push(What::Position { replica, incarnation: 1, view, log_view, op, commit: op, checkpoint });
        }
        let whole = (0..3).map(ReplicaId).collect();
        self.push(What::OnDisks { op, newest: op, whole, harmed: Vec::new() });
    }

    fn crash_and_checkpoint(&mut self) {
        for replica in 0..3 {
            let replica = ReplicaId(replica);
            self.push(What::Named { replica, op: 4, volatile: 0 });
            self.push(What::Checkpointed { replica, op: 4, state: Digest([4; 32]) });
        }
        self.push(What::Crashed { replica: ReplicaId(2), power: true });
        self.push(What::Started { replica: ReplicaId(2) });
        self.push(What::StateLost { replica: ReplicaId(2), sound_disk: false });
    }

    pub(super) fn publish(
        &mut self,
        user: UserId,
        call: CallId,
        room: &str,
        author: &str,
        key: Key,
        body: &[u8],
    ) {
        let (room, author, body) = (room.into(), author.into(), body.to_vec());
        self.push(What::Published { user, call, room, author, key, parent: 0, body });
    }

    pub(super) fn push(&mut self, what: What) {
        let at = self.seen.last().map_or(Instant(0), |last| last.at).after(Duration::from_millis(1));
        self.seen.push(Observation { at, what });
    }

    /// Appends a client event.
    pub(super) fn push_client(&mut self, event: ClientEvent) {
        self.clients.push((self.seen.last().map_or(Instant(0), |last| last.at), event));
    }

    pub(super) fn push_client_first(&mut self, event: ClientEvent) {
        self.clients.insert(0, (Instant(0), event));
    }

    /// Passes the observations and client events to `target`, in order.
    fn replay<T>(
        &self,
        target: &mut T,
        observe: fn(&mut T, &Observation) -> Result<(), Violation>,
        observe_client: fn(&mut T, &ClientEvent) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let mut clients = self.clients.iter().peekable();
        for seen in &self.seen {
            while let Some((_, event)) = clients.next_if(|(at, _)| *at < seen.at) {
                observe_client(target, event)?;
            }
            observe(target, seen)?;
        }
        clients.try_for_each(|(_, event)| observe_client(target, event))
    }

    /// Inserts an observation at the start.
    pub(super) fn push_first(&mut self, what: What) {
        self.seen.insert(0, Observation { at: Instant(0), what });
    }

    pub(super) fn extend(&mut self, whats: Vec<What>) {
        whats.into_iter().for_each(|what| self.push(what));
    }

    pub(super) fn change(&mut self, mut change: impl FnMut(&mut What)) {
        self.seen.iter_mut().for_each(|seen| change(&mut seen.what));
    }

    /// Changes each message wherever it appears, and recomputes all chain values.
    pub(super) fn change_with_chain(&mut self, change: impl Fn(&mut SeenMessage)) {
        let mut chain = Digest::ZERO;
        let mut changed = messages();
        for message in &mut changed {
            change(message);
            chain = link(SETUP.tenant, chain, message);
            message.chain = chain;
        }
        let changed: Vec<_> = changed.into_iter().map(Arc::new).collect();
        let again = |message: &mut Arc<SeenMessage>| {
            *message = changed[usize::try_from(message.seq - 1).expect("few")].clone();
        };
        self.change(|what| match what {
            What::Delivered { message, .. } => again(message),
            What::HistoryRead { messages, .. } => messages.iter_mut().for_each(again),
            What::Acknowledged { seq, chain, .. } => {
                *chain = changed[usize::try_from(*seq - 1).expect("few")].chain;
            }
            _ => {}
        });
        for replica in &mut self.end.replicas {
            replica.rooms[0].messages.iter_mut().for_each(again);
        }
    }

    pub(super) fn insert_before(&mut self, which: impl Fn(&What) -> bool, what: What) {
        let position = self.position(which);
        let at = self.seen[position].at;
        self.seen.insert(position, Observation { at, what });
    }

    pub(super) fn insert_after(&mut self, which: impl Fn(&What) -> bool, what: What) {
        let position = self.position(which);
        let at = self.seen[position].at;
        self.seen.insert(position + 1, Observation { at, what });
    }

    pub(super) fn remove(&mut self, which: impl Fn(&What) -> bool) {
        self.take(which);
    }

    /// Removes and returns the matching observations. Panics if there are none.
    pub(super) fn take(&mut self, which: impl Fn(&What) -> bool) -> Vec<What> {
        let taken: Vec<_> =
            self.seen.extract_if(.., |seen| which(&seen.what)).map(|seen| seen.what).collect();
        assert!(!taken.is_empty(), "the story holds no such observation");
        taken
    }

    pub(super) fn copy(&self, which: impl Fn(&What) -> bool) -> What {
        self.seen[self.position(which)].what.clone()
    }

    /// Duplicates the first matching observation.
    pub(super) fn repeat(&mut self, which: impl Fn(&What) -> bool) {
        let at = self.position(which);
        self.seen.insert(at, self.seen[at].clone());
    }

    pub(super) fn at(&self, which: impl Fn(&What) -> bool) -> Instant {
        self.seen[self.position(which)].at
    }

    pub(super) fn delay(&mut self, which: impl Fn(&What) -> bool, until: Instant) {
        let position = self.position(which);
        self.seen[position].at = until;
    }

    /// Moves the last observation to the time `until`.
    pub(super) fn delay_last(&mut self, until: Instant) {
        self.seen.last_mut().expect("something happened").at = until;
    }

    fn position(&self, which: impl Fn(&What) -> bool) -> usize {
        self.seen.iter().position(|seen| which(&seen.what)).expect("the story holds such an observation")
    }

    /// The verdict of one checker.
    pub(super) fn verdict<C: Fresh>(&self) -> Result<(), Violation> {
        let mut checker = C::fresh();
        self.replay(&mut checker, C::observe, C::observe_client)?;
        checker.finish(&self.end)
    }

    /// Asserts that checker `C` fails with a message containing `sentence`, and that the whole suite fails.
    pub(super) fn violates<C: Fresh>(&self, sentence: &str) {
        let violation = self.verdict::<C>().expect_err("this history has a violation");
        assert_eq!(violation.checker, C::fresh().name());
        assert!(violation.what.contains(sentence), "actual message: {}", violation.what);
        assert!(!self.violations().is_empty());
    }

    /// The first violation that the whole suite finds, if any.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut suite = Suite::new(SETUP);
        let verdict = self
            .replay(&mut suite, Suite::observe, Suite::observe_client)
            .and_then(|()| suite.finish(Some(&self.end)));
        verdict.err().map(|violation| violation.what).into_iter().collect()
    }
}

fn entry(op: u64) -> Digest {
    Digest::of(&op.to_le_bytes())
}

fn messages() -> Vec<SeenMessage> {
    let mut chain = Digest::ZERO;
    let mut message = |seq: u64| {
        let mut message = SeenMessage {
            room: ROOM.into(),
            epoch: 1,
            seq,
            time: 1_000 * seq,
            author: USERS[usize::from(seq == 2)].into(),
            key: Key::new(seq, [1; 10]),
            kind: 1,
            parent: 0,
            thread_seq: 0,
            content_type: "text/plain".into(),
            salt: [3; 16],
            chain: Digest::ZERO,
            erased: None,
            body: format!("message {seq}").into_bytes(),
        };
        chain = link(SETUP.tenant, chain, &message);
        message.chain = chain;
        message
    };
    (1..=3).map(&mut message).collect()
}

fn end(messages: &[Arc<SeenMessage>]) -> Final {
    let replica = |replica| FinalReplica {
        replica: ReplicaId(replica),
        commit: 6,
        state: Digest([6; 32]),
        rooms: vec![FinalRoom {
            room: ROOM.into(),
            epoch: 1,
            first: 1,
            head: 3,
            messages: messages.to_vec(),
            present: USERS.map(String::from).to_vec(),
        }],
    };
    let connected = vec![(ROOM.into(), USERS.map(String::from).to_vec())];
    Final { replicas: (0..3).map(replica).collect(), connected }
}
