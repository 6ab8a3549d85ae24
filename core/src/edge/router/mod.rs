//! [`Edge`]: it owns the components, and routes events between them.
//!
//! | module | routes |
//! |---|---|
//! | `commands`, `lines` | a client's input, through the gate to its method |
//! | `clients` | the opening, login and closing of a connection |
//! | `frames`, `answers` | a shard's outcomes and feed, and its answers to reads |
//! | `changes`, `people` | commands that use several shards |
//! | `attachments` | uploads and sweeps |
//! | `immutable` | updates that wait for the peers of a global room |
//! | `splits` | rooms that move to another shard |
//! | `turn` | timers, and the end of a turn |
//! | `settings`, `topology`, `status` | the IO layer's calls between turns |

mod answers;
mod attachments;
mod attention;
mod changes;
mod clients;
mod commands;
mod direct;
mod frames;
mod immutable;
mod lines;
mod people;
mod settings;
mod signals;
mod splits;
mod status;
#[cfg(test)]
mod tests;
mod topology;
mod turn;
mod upload_checks;
mod withdrawals;

use self::immutable::UnconfirmedUpdates;
pub use self::status::LOADS;
use super::api::ReplyTo;
use super::auth::{Auth, User};
use super::changes::Polls;
use super::comparison::Comparisons;
use super::config::{EdgeConfig, EdgeTimeouts};
use super::connections::{Connections, RateLimiter};
use super::deletions::Deletions;
use super::env::Env;
use super::fanout::{Fanout, Rooms, Signals};
use super::methods::{BlockCopies, Call, Gathers};
use super::shards::{Shard, Shards};
use super::sweeps::Sweeps;
use super::upstream::Upstream;
use super::webhooks::{Sender, Webhooks};
use crate::clock::ClockState;
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, EdgeEvent};
use crate::pool::Pool;
use crate::types::{Instant, Now, ShardId};

/// The edge state machine. See the [module documentation](crate::edge).
#[derive(Debug)]
pub struct Edge {
    env: Env,
    auth: Auth,
    connections: Connections,
    rates: RateLimiter,
    rooms: Rooms,
    signals: Signals,
    webhooks: Webhooks,
    shards: Shards,
    gathers: Gathers,
    polls: Polls,
    unconfirmed: UnconfirmedUpdates,
    block_copies: BlockCopies,
    comparisons: Comparisons,
    deletions: Deletions,
    sweeps: Sweeps,
    upload_checks: upload_checks::UploadChecks,
    /// What the node knows about its time.
    clock: Option<ClockState>,
    has_been_ready: bool,
    sweep_at: Instant,
}

impl Edge {
    /// An edge with the default timeouts.
    #[must_use]
    pub fn new(config: EdgeConfig, pool: Pool, seed: [u8; 32], now: Now) -> Self {
        Self::with_timeouts(config, EdgeTimeouts::default(), pool, seed, now)
    }

    /// An edge with the given timeouts.
    #[must_use]
    pub fn with_timeouts(
        config: EdgeConfig,
        timeouts: EdgeTimeouts,
        pool: Pool,
        seed: [u8; 32],
        now: Now,
    ) -> Self {
        let (env, mut auth) = (Env::new(config, timeouts, pool, seed, now), Auth::default());
        auth.index_tokens(&env.config.tokens);
        Self {
            shards: Shards::new(&env),
            env,
            auth,
            connections: Connections::default(),
            rates: RateLimiter::default(),
            rooms: Rooms::default(),
            signals: Signals::default(),
            webhooks: Webhooks::default(),
            gathers: Gathers::default(),
            polls: Polls::default(),
            unconfirmed: UnconfirmedUpdates::default(),
            block_copies: BlockCopies::default(),
            comparisons: Comparisons::default(),
            deletions: Deletions::default(),
            sweeps: Sweeps::default(),
            upload_checks: upload_checks::UploadChecks::default(),
            clock: None,
            has_been_ready: false,
            sweep_at: now.mono,
        }
    }

    /// Handles one event and appends its effects.
    pub fn on_event(&mut self, now: Now, event: EdgeEvent<'_>, effects: &mut EdgeEffects) {
        self.begin(now, effects);
        match event {
            EdgeEvent::Opened { connection, transport, token } => {
                self.on_opened(connection, transport, token);
            }
            EdgeEvent::Frame { connection, bytes } => self.on_input(connection, Some(bytes)),
            EdgeEvent::TooLarge { connection } => self.on_input(connection, None),
            EdgeEvent::Drained { connection, bytes } => {
                if let Some(mut client) = self.connections.get_mut(&connection) {
                    client.drained(bytes, now.mono);
                    client.touch();
                }
            }
            EdgeEvent::Closed { connection } => self.on_closed(connection),
            EdgeEvent::Received { from, ref frame } => self.on_frame(from, frame),
            EdgeEvent::PeerReset(address) => self.on_peer_reset(address),
            EdgeEvent::Elapsed => self.on_timers(),
        }
        self.swap_effects(effects);
    }

    /// Ends a turn: sends the requests and replies that were batched during it. Call after the turn's last
    /// event.
    pub fn turn_ended(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.begin(now, effects);
        self.end_turn();
        self.swap_effects(effects);
    }

    /// Sends the effects of calls between turns, borrows the caller's list, and closes connections with expired tokens.
    fn begin(&mut self, now: Now, effects: &mut EdgeEffects) {
        if !self.env.effects.is_empty() {
            effects.append(&mut self.env.effects);
        }
        self.env.now = now;
        self.swap_effects(effects);
        while let Some(connection) = self.connections.holders().expired(&self.env) {
            self.close_with(connection, ErrorCode::TokenExpired, CloseCode::TOKEN_EXPIRED);
        }
    }

    /// Lends the caller's list of effects to the components, or returns it.
    fn swap_effects(&mut self, effects: &mut EdgeEffects) {
        core::mem::swap(&mut self.env.effects, effects);
    }

    /// Runs a call between turns that has its own list of effects.
    fn with_effects(&mut self, now: Now, effects: &mut EdgeEffects, work: impl FnOnce(&mut Self)) {
        self.env.now = now;
        self.swap_effects(effects);
        work(self);
        self.swap_effects(effects);
    }

    /// Opens a shard if it is closed, and counts that as a use.
    fn open(&mut self, shard: ShardId) -> &mut Shard {
        self.shards.open(&self.env, &self.rooms, shard)
    }

    /// Runs `work` for each open shard, in the order of their numbers.
    fn each_shard(&mut self, mut work: impl FnMut(&mut Self, ShardId)) {
        let mut done = None;
        while let Some(shard) = self.shards.next(done) {
            work(self, shard);
            done = Some(shard);
        }
    }

    pub(super) fn configured_shard(&self) -> &Upstream {
        self.shards.configured()
    }

    pub(super) fn configured_shard_mut(&mut self) -> (&mut Env, &mut Upstream) {
        let shard = self.shards.get_mut(self.env.config.shard);
        (&mut self.env, &mut shard.upstream)
    }

    fn call<'a>(&'a mut self, shard: ShardId, to: ReplyTo, user: &'a User, room: &'a str) -> Call<'a> {
        let upstream = &mut self.shards.get_mut(shard).upstream;
        let (env, connections, conditions) = (&mut self.env, &mut self.connections, Default::default());
        Call { env, connections, upstream, to, user, room, conditions }
    }

    fn fanout(&mut self, shard: ShardId) -> Fanout<'_> {
        let Self { env, connections, rooms, shards, .. } = self;
        let Shard { upstream, presence, .. } = shards.get_mut(shard);
        Fanout { env, connections, rooms, upstream, presence }
    }

    fn sender(&mut self, shard: ShardId) -> Sender<'_> {
        let Shard { upstream, webhooks, .. } = self.shards.get_mut(shard);
        Sender { env: &mut self.env, upstream, webhooks, all: &mut self.webhooks }
    }
}
