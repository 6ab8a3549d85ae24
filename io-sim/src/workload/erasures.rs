//! Erasures by users: mostly of their own messages, sometimes repeated, and sometimes of foreign or missing
//! ones.
//!
//! Only some runs have them. They use their own random stream, so other runs are unaffected. A `vopr` checker
//! verifies that erased messages are gone. For the operator's erasures, see `operator/erase.rs`.
//!
//! Invariant: an erasure is a call like a publish. It keeps one idempotency key, and observers see it as the
//! publish of its erasure entry. A user's second erasure of a message would add no entry, so that is left to the
//! workload of the reference model.

mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tigerchat_core::types::Instant;
use tigerchat_core::wire::chat::Key;

use crate::faults::{Damage, Drawn, Shape};
use crate::observe::history::{CallId, What};
use crate::workload::users::{Message, Request, Users};
use crate::world::World;
use crate::world::clock::wall;
use crate::world::random::{Ppm, Random};

/// The share of runs with erasures: among those with an operator, and among the rest.
const WITH_OPERATOR: Ppm = 800_000;
const WITHOUT: Ppm = 200_000;
/// Of the many runs with encrypted or corrupted disks, the share with an operator. Its empty ops make a run much longer.
const OPERATED: Ppm = 80_000;
/// The share of operators that do not hurry wipes.
const UNHURRIED: Ppm = 600_000;
/// The share of calls that erase.
const CALLS: Ppm = 60_000;
/// Repeats of acknowledged erasures, as a share of erasing calls.
const AGAIN: Ppm = 150_000;
/// The number of erasures kept for repeating.
const REMEMBERED: usize = 32;
/// No room has this many messages.
const FAR_AHEAD: u64 = 1_000_000;

/// The erasure settings of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Erasures {
    /// Mean time between the steps of an operator that also erases, and checks that the bytes are gone.
    pub operator: Option<Duration>,
}

impl Erasures {
    /// There is no operator if its session would evict an edge's, or if the grid is small (a full shard rejects erasures).
    pub(crate) fn sample(seed: u64, shape: &Shape, damage: Option<&Damage>) -> Option<Self> {
        let mut random = Random::new(seed, "erasures", 0);
        let every = Duration::from_millis(random.within(5..=60));
        let has_session = shape.sessions > u16::from(shape.edges) && shape.spare_blocks == 0;
        let is_plain = !shape.sealed && damage.is_none();
        let operates = has_session && (is_plain || Random::new(seed, "erasures", 1).chance(OPERATED));
        let enabled = random.chance(if operates { WITH_OPERATOR } else { WITHOUT });
        enabled.then_some(Self { operator: operates.then_some(every) })
    }
}

/// A call that erases a message.
#[derive(Clone, Debug)]
pub(crate) struct Erasure {
    pub(crate) call: CallId,
    pub(crate) room: String,
    pub(crate) key: Key,
    pub(crate) seq: u64,
}

impl Erasure {
    /// The body of its erasure entry.
    pub(crate) fn body(&self) -> Vec<u8> {
        format!(r#"{{"erased":"{}"}}"#, self.seq).into_bytes()
    }
}

/// A message that was acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) call: CallId,
    pub(crate) user: usize,
    pub(crate) room: String,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    pub(crate) key: Key,
}

/// The state of users' erasures.
#[derive(Debug)]
pub(crate) struct Erasers {
    pub(crate) random: Random,
    pub(crate) enabled: bool,
    /// The operator omits `--now` until its last erasure, so that wipes span checkpoints and overlap.
    pub(crate) is_unhurried: bool,
    /// The ops of all acknowledged erasures.
    pub(crate) ops: BTreeSet<u64>,
    /// The messages that may be erased, in order of acknowledgement.
    pub(crate) known: Vec<Known>,
    /// Acknowledged erasures, with their users.
    done: Vec<(usize, Erasure)>,
    /// The parent of each known reply, by room and sequence number.
    parents: BTreeMap<(String, u64), u64>,
    /// The messages that any call has tried to erase, by sequence number and room.
    targets: BTreeSet<(u64, String)>,
    /// The question id and commit number of each answer that a primary has sent through a backup.
    relayed: BTreeSet<(u128, u64)>,
    /// Erased messages that the user that is receiving will try to read, by room and sequence number.
    probes: Vec<(String, u64)>,
}

impl Erasers {
    pub(crate) fn new(drawn: &Drawn, seed: u64) -> Self {
        let random = Random::new(seed, "erasers", 0);
        Self {
            random,
            enabled: drawn.erasures.is_some(),
            is_unhurried: Random::new(seed, "erasers", 1).chance(UNHURRIED),
            ops: BTreeSet::new(),
            known: Vec::new(),
            done: Vec::new(),
            parents: BTreeMap::new(),
            targets: BTreeSet::new(),
            relayed: BTreeSet::new(),
            probes: Vec::new(),
        }
    }

    /// A message was acknowledged, perhaps not for the first time.
    pub(crate) fn on_acknowledged(&mut self, user: usize, message: &Message, (epoch, seq): (u64, u64)) {
        if self.enabled && !self.known.iter().rev().any(|known| known.call == message.call) {
            let Message { call, room, key, parent, .. } = message;
            if *parent > 0 {
                self.parents.insert((room.clone(), seq), *parent);
            }
            self.known.push(Known { call: *call, user, room: room.clone(), epoch, seq, key: *key });
        }
    }

    /// An erasure was acknowledged.
    pub(crate) fn erased(&mut self, user: usize, erasure: Erasure) {
        self.probes.push((erasure.room.clone(), erasure.seq));
        if self.done.len() < REMEMBERED && !self.done.iter().any(|(_, done)| done.call == erasure.call) {
            self.done.push((user, erasure));
        }
    }

    /// Takes a message for the operator to erase, unless a user's erasure of it may still be in flight.
    pub(crate) fn reserve(&mut self, room: &str, seq: u64) -> bool {
        let is_done = |(_, done): &(usize, Erasure)| (&*done.room, done.seq) == (room, seq);
        self.targets.insert((seq, room.to_owned())) || self.done.iter().any(is_done)
    }

    /// A random known message in one of `rooms`, by this user or by another.
    fn some_known(&mut self, user: usize, own: bool, rooms: &[String]) -> Option<(String, u64)> {
        let fits = |known: &&Known| (known.user == user) == own && rooms.contains(&known.room);
        let fitting: Vec<&Known> = self.known.iter().filter(fits).collect();
        let Known { room, seq, .. } = *fitting.get(self.random.index(fitting.len().max(1)))?;
        Some((room.clone(), *seq))
    }

    /// Chooses the message that a user tries to erase.
    fn target(
        &mut self,
        user: usize,
        rooms: &[String],
        heads: &BTreeMap<String, u64>,
    ) -> Option<(String, u64)> {
        match self.random.below(10) {
            // The newest message may still be on its way to subscribers.
            0..3 => {
                let newest = self.known.iter().rev().find(|known| known.user == user)?;
                Some((newest.room.clone(), newest.seq))
            }
            3..7 => self.some_known(user, true, rooms),
            7 => self.some_known(user, false, rooms),
            kind => {
                let room = self.random.pick(rooms).clone();
                let head = heads.get(&room).copied().unwrap_or(0);
                let seq = if kind == 8 { head + FAR_AHEAD } else { self.random.within(1..=head.max(1)) };
                Some((room, seq))
            }
        }
    }
}

impl Users {
    /// Sometimes chooses an erasure as a user's next call.
    pub(crate) fn some_erasure(&mut self, user: usize, now: Instant) -> Option<Request> {
        let own = self.rooms_of(user);
        let Self { erasers, rooms, heads, next_call, .. } = self;
        if !erasers.enabled || !erasers.random.chance(CALLS) {
            return None;
        }
        let (room, seq) = erasers.target(user, &rooms[own], heads)?;
        if !erasers.targets.insert((seq, room.clone())) {
            return None;
        }
        let key = Key::new(wall(now).0 / 1_000_000, erasers.random.bytes());
        Some(Request::Erase(Erasure { call: CallId(*next_call), room, key, seq }))
    }
}

impl World<'_> {
    /// Sometimes repeats an acknowledged erasure with the same key, which must have no effect.
    pub(crate) fn erase_again(&mut self, user: usize) -> bool {
        let Erasers { random, enabled, done, .. } = &mut self.users.erasers;
        if !*enabled || !random.chance(AGAIN * (CALLS / 1_000) / 1_000) {
            return false;
        }
        let own: Vec<&Erasure> = done.iter().filter(|(of, _)| *of == user).map(|(_, done)| done).collect();
        let Some(erasure) = own.get(random.index(own.len().max(1))).copied().cloned() else { return false };
        self.repeat(user, erasure.call, Request::Erase(erasure));
        true
    }

    /// Reports an erasing call to the observer.
    pub(crate) fn observe_erasure(&mut self, user: usize, erasure: &Erasure) {
        let (id, author) = (self.users.users[user].id, self.users.users[user].name.clone());
        let Erasure { call, room, key, seq } = erasure.clone();
        let (body, parent) = (erasure.body(), 0);
        self.observe(What::Published { user: id, call, room: room.clone(), author, key, parent, body });
        self.observe(What::Erases { user: id, call, room, seq });
    }

    /// Reports a subscription request. The edge's answer must reflect what the user knows now.
    pub(crate) fn observe_subscribe(&mut self, user: usize, room: String) {
        if self.users.erasers.enabled {
            let user = self.users.users[user].id;
            self.observe(What::Subscribes { user, room });
        }
    }
}
