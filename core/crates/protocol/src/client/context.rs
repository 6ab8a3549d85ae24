//! What the parts of a session share: the output queue, the commands in flight, time, floors and randomness.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::conditions::{Epochs, Recent, Target};
use super::config::{Backoff, Config};
use super::failure::ServerError;
use super::frames::Limits;
use super::histories::Histories;
use super::lineage::ClusterIds;
use super::output::{Notice, Output, Ticket};
use crate::key::{KEY_AHEAD_MS, Key};
use crate::types::Instant;

/// The random wait that is added to the server's `retry_after_ms`.
const RETRY_JITTER: Backoff = Backoff { first: Duration::from_millis(10), max: Duration::from_secs(2) };
/// The lead of an edge's clock that is put down to the delay of a reply, in milliseconds.
const LEAD_TOLERANCE_MS: u64 = 1000;
/// The bytes of a frame that are not its method or parameters, rounded up: the id, a key and punctuation.
const ENVELOPE: usize = 72;

/// The part of the session that waits for a reply.
#[derive(Debug)]
pub(super) enum Purpose {
    Connect,
    /// The `whoami` that follows `connect`.
    Identify,
    Refresh,
    Ping,
    Write(String, Ticket),
    Call(Ticket),
    Room(String),
}

#[derive(Debug)]
pub(super) struct Context {
    pub(super) config: Config,
    pub(super) now: Instant,
    pub(super) outputs: VecDeque<Output>,
    pub(super) notices: Vec<Notice>,
    /// The unanswered commands of the current connection by id, so the oldest first.
    pub(super) in_flight: BTreeMap<u64, (Purpose, Instant)>,
    pub(super) limits: Limits,
    /// The edge has listed the feature `conditions`.
    pub(super) has_conditions: bool,
    /// The edge has listed the feature `people`.
    pub(super) has_people: bool,
    /// The edge has listed the feature `global`.
    pub(super) has_global: bool,
    pub(super) has_encryption: bool,
    pub(super) has_attention: bool,
    pub(super) has_accounts: bool,
    /// The edge has refused `"presence":"none"`, as an earlier server does.
    pub(super) needs_presence: bool,
    pub(super) epochs: Epochs,
    /// The newest entry of each room that the application can know of.
    pub(super) heads: Recent,
    pub(super) cluster: ClusterIds,
    pub(super) histories: Histories,
    /// The highest op seen from each shard.
    pub(super) floors: BTreeMap<u32, u64>,
    /// When the edge reported its time, and that time in Unix milliseconds.
    pub(super) edge_clock: (Instant, u64),
    /// How far the edge's clock has turned out to be ahead of the shard's, in milliseconds.
    pub(super) edge_lead_ms: u64,
    /// A key that was made from that clock has been refused for its age, so the clock must be read again.
    pub(super) doubts_edge_clock: bool,
    /// The latest commit time seen, in Unix milliseconds.
    pub(super) commit_ms: u64,
    next_id: u64,
    random: ChaCha20Rng,
}

impl Context {
    pub(super) fn new(mut config: Config, seed: [u8; 32], now: Instant) -> Self {
        Self {
            histories: Histories::new(config.cluster.clone()),
            cluster: ClusterIds::new(config.cluster.take()),
            config,
            now,
            outputs: VecDeque::new(),
            notices: Vec::new(),
            in_flight: BTreeMap::new(),
            limits: Limits::default(),
            has_conditions: false,
            has_people: false,
            has_global: false,
            has_encryption: false,
            has_attention: false,
            has_accounts: false,
            needs_presence: false,
            epochs: Epochs::default(),
            heads: Recent::default(),
            floors: BTreeMap::new(),
            edge_clock: (now, 0),
            edge_lead_ms: 0,
            doubts_edge_clock: false,
            commit_ms: 0,
            next_id: 1,
            random: ChaCha20Rng::from_seed(seed),
        }
    }

    pub(super) fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    pub(super) fn notify(&mut self, notice: Notice) {
        if self.config.takes_notices {
            self.notices.push(notice);
        }
    }

    /// Whether the edge would ignore a member of this command.
    pub(super) fn lacks_feature(&self, method: &str, target: &Target) -> bool {
        (!self.has_conditions && target.needs_conditions(method))
            || (!self.has_people && target.needs_people(method))
            || (!self.has_accounts && target.needs_accounts())
            || (!self.has_attention && target.needs_attention(method))
            || (!self.has_global && target.needs_global())
            || (!self.has_encryption && target.needs_encryption())
    }

    pub(super) fn send(&mut self, purpose: Purpose, method: &str, params: impl core::fmt::Display) {
        let id = self.next_id;
        self.next_id += 1;
        self.in_flight.insert(id, (purpose, self.now));
        self.emit(Output::Send(format!(r#"{{"id":{id},"{method}":{params}}}"#)));
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.in_flight.len() < self.limits.inflight.max(1)
    }

    /// Whether a command is within the frame limit. The edge may close the connection for one that is not.
    pub(super) fn fits(&self, method: &str, params: &str) -> bool {
        ENVELOPE + method.len() + params.len() <= self.limits.frame
    }

    pub(super) fn raise_floor(&mut self, shard: u32, op: u64) {
        if op > 0 {
            let floor = self.floors.entry(shard).or_default();
            *floor = op.max(*floor);
        }
    }

    pub(super) fn saw_commit(&mut self, unix_ns: u64) {
        self.commit_ms = self.commit_ms.max(unix_ns / 1_000_000);
    }

    /// Compares the edge's clock with the time of a write that was just committed. A shard with a full key table
    /// delays a key until its time has come, so every write would otherwise wait as long as the edge is ahead.
    pub(super) fn saw_own_commit(&mut self, unix_ns: u64) {
        self.edge_lead_ms =
            self.edge_ms().saturating_sub(unix_ns / 1_000_000).saturating_sub(LEAD_TOLERANCE_MS);
    }

    /// The edge's time in Unix milliseconds.
    pub(super) fn edge_ms(&self) -> u64 {
        let (at, unix_ms) = self.edge_clock;
        unix_ms.saturating_add(self.now.0.saturating_sub(at.0) / 1_000_000)
    }

    /// A UUIDv7. Commit times bound it from below, in case the edge's clock is behind the shard's. One that is far
    /// ahead may be a frozen timestamp, which other shards would refuse, so it counts only for a replaced key.
    pub(super) fn new_key(&mut self, replaces_one: bool) -> Key {
        let is_near = self.commit_ms <= self.edge_ms().saturating_add(KEY_AHEAD_MS);
        let earliest = if is_near || replaces_one { self.commit_ms } else { 0 };
        let mut random = [0; 10];
        self.random.fill_bytes(&mut random);
        (random[0], random[2]) = (0x70 | random[0] & 0x0f, 0x80 | random[2] & 0x3f);
        Key::new(self.edge_ms().saturating_sub(self.edge_lead_ms).max(earliest), random)
    }

    /// A random number from zero to `most`.
    pub(super) fn up_to(&mut self, most: u64) -> u64 {
        self.random.next_u64() % most.saturating_add(1)
    }

    pub(super) fn jitter(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.up_to(Instant(0).after(most).0))
    }

    /// When to resend a command that has failed this many times before.
    pub(super) fn retry_at(&mut self, error: &ServerError, failures: u32) -> Instant {
        let jitter = self.jitter(RETRY_JITTER.limit(failures));
        self.now.after(Duration::from_millis(error.retry_after_ms)).after(jitter)
    }

    /// `at`, if it is still to come. What is due and still waiting needs a reply, not a timer.
    pub(super) fn future(&self, at: Instant) -> Option<Instant> {
        (at > self.now).then_some(at)
    }
}
