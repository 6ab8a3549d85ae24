//! What the IO layer and an operator can change on a running edge.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::Edge;
use crate::clock::ClockState;
use crate::edge::api::Refusal;
use crate::edge::auth::{TokenVerifier, User};
use crate::edge::codec::Encoding;
use crate::edge::config::{EdgeLimits, GlobalPolicy, Regions, TokenEntry};
use crate::edge::connections::{Rate, RateLimits};
use crate::edge::env::TracedSlice;
use crate::edge::fanout::Bus;
use crate::edge::upstream::AdmissionEvent;
use crate::edge::webhooks::{Delivery, DeliveryOutcome, Refused, Webhook};
use crate::errors::ErrorCode;
use crate::io::{CloseCode, EdgeEffects, Transport};
use crate::order::Collect as _;
use crate::types::{ConnectionId, Now, ShardId, TenantId};
use crate::wire::rooms::Quotas;

impl Edge {
    /// Replaces the static tokens. Clients that have already authenticated stay connected, even if their
    /// token is no longer listed.
    pub fn set_tokens(&mut self, tokens: Vec<TokenEntry>) {
        self.auth.index_tokens(&tokens);
        self.env.config.tokens = tokens;
    }

    /// Replaces the limits without closing any connection.
    ///
    /// - `request` and `window` are ignored: they belong to the session with the shard and size the pool.
    /// - The pool does not grow with a higher `connections`.
    /// - `ping` applies to new connections. An open one keeps the interval that its client was given.
    /// - A lower `send_queue` throttles open connections at once, but does not lower the backlog at which
    ///   they are closed ([`EdgeLimits::unread`]).
    /// - The other limits apply to the next connection or command. Use that already exceeds one is left
    ///   alone, so [`Self::loads`] can report more than the limit for a while.
    pub fn set_limits(&mut self, limits: EdgeLimits) {
        let EdgeLimits { request, window, .. } = self.env.config.limits;
        self.env.config.limits = EdgeLimits { request, window, ..limits };
        self.connections.raise_unread_max(limits.unread());
    }

    /// Moves periodic work to multiples of its period on the clock. The pings of all shards, and of the node's idle
    /// replicas, then leave in one turn, with one wake-up and one signature.
    pub fn align_ticks(&mut self) {
        self.env.align_ticks();
    }

    /// Sets or replaces the check of signed tokens. Without one they are refused. Clients that have already
    /// authenticated stay connected until their token expires, or until [`Self::disconnect_withdrawn`].
    pub fn set_token_verifier(&mut self, verifier: Option<Arc<dyn TokenVerifier>>) {
        self.auth.set_verifier(verifier);
    }

    /// Gives the address of a connection whose `Opened` event comes in the next turn. Without an address, the
    /// limits per address do not apply to it.
    pub fn set_client_address(&mut self, connection: ConnectionId, address: IpAddr) {
        self.connections.arriving(connection).source = Some(address.into());
    }

    /// Gives the encoding of a connection whose `Opened` event comes in the next turn.
    pub fn set_client_encoding(&mut self, connection: ConnectionId, encoding: Encoding) {
        self.connections.arriving(connection).encoding = encoding;
    }

    /// Gives the number of commands of a [`Transport::Http`] connection whose `Opened` event comes in the next turn.
    /// It is closed when all are answered, or when its token is refused. The default is one.
    pub fn set_client_commands(&mut self, connection: ConnectionId, commands: u16) {
        self.connections.arriving(connection).commands = commands;
    }

    /// Replaces the rate limits. The buckets of a rate that has changed start full.
    pub fn set_rate_limits(&mut self, limits: RateLimits) {
        self.rates.configure(limits, self.env.random.next_u64());
    }

    /// Sets whether only a server token may make a room immutable. By default any owner may.
    pub fn restrict_immutable(&mut self, is_on: bool) {
        self.auth.restrict_immutable(is_on);
    }

    /// Sets whether removing a device needs the right `write` in all rooms. By default one room is enough.
    pub fn restrict_device_removal(&mut self, is_on: bool) {
        self.auth.restrict_device_removal(is_on);
    }

    /// Names the tenants in which only a server token may change a profile.
    pub fn reserve_profiles(&mut self, tenants: &[TenantId]) {
        self.auth.reserve_profiles(tenants);
    }

    /// Names the tenants whose reports have a copy of the reported body.
    pub fn quote_in_reports(&mut self, tenants: &[TenantId]) {
        self.env.quoting_tenants = tenants.into();
    }

    /// Names the cluster and its peers. Without that, it can neither create global rooms nor exchange their entries.
    pub fn set_regions(&mut self, regions: Option<Regions>) {
        self.env.regions = regions;
    }

    /// Sets who may create global rooms, and which names are reserved for them. By default nothing is restricted.
    #[doc(hidden)]
    pub fn restrict_global_rooms(&mut self, policies: &[GlobalPolicy]) {
        self.env.global_policies = policies.into();
    }

    /// Sets or removes the external bus. Signals that come through the replicas are accepted either way.
    pub fn set_bus(&mut self, bus: Option<Arc<dyn Bus>>) {
        self.signals.set_bus(bus);
    }

    /// Replaces the limit on each user's signals. `None` means no limit.
    pub fn set_signal_rate(&mut self, rate: Option<Rate>) {
        self.signals.set_rate(rate);
    }

    /// Sets the number of users above which a room's presence is sent as counts to the clients that ask for it.
    /// It applies to each room from its next change.
    pub fn set_presence_counts_above(&mut self, users: u32) {
        self.rooms.set_counts_above(users);
    }

    /// Makes the edge ask each shard of release 2 for only the events that its clients and webhooks need.
    pub fn filter_feeds(&mut self) {
        self.shards.filter_feeds();
    }

    /// Replaces the tenants' quotas. A tenant that is not listed has none. With a directory, the edge also loads the
    /// revocations of these tenants ahead of their first login.
    pub fn set_quotas(&mut self, quotas: impl IntoIterator<Item = (TenantId, Quotas)>) {
        let quotas = quotas.into_iter().inspect(|(tenant, _)| self.shards.serve(*tenant));
        self.env.routing.set_quotas(quotas.collect_lite_map());
        self.shards.open_needed(&self.env, &self.rooms, self.signals.copies_events());
    }

    /// Makes each of these tenants sure of a share, and gives it and its users these percentages of bytes and
    /// connections. A tenant that is not listed can add nothing. An empty list, the default, turns all that off.
    pub fn set_fair_shares(&mut self, tenants: &[(TenantId, Quotas)]) {
        self.env.routing.set_shares(tenants);
    }

    /// For the simulator: sets the most rooms whose pages a connection remembers for read markers, and the most pushed
    /// messages that the edge remembers. Both are at least one.
    #[doc(hidden)]
    pub fn set_marker_cache_size(&mut self, size: usize) {
        self.env.counted_rooms_max = size.max(1);
        self.rooms.set_recent_messages_max(size);
    }

    /// Sets the time between two slices of fan-out. The IO layer raises it above zero while its sockets have a backlog.
    #[doc(hidden)]
    pub fn set_slice_pause(&mut self, pause: Duration) {
        self.env.slicing.pause = pause;
    }

    /// For the simulator: sets the most connections of a slice of fan-out, and records the slices.
    #[doc(hidden)]
    pub fn trace_slices(&mut self, size: usize) {
        self.env.slicing.size = size.max(1);
        self.env.slicing.trace = Some(Vec::new());
    }

    /// The slices that were recorded since the last call.
    #[doc(hidden)]
    pub fn take_slices(&mut self) -> Vec<TracedSlice> {
        self.env.slicing.trace.as_mut().map(core::mem::take).unwrap_or_default()
    }

    /// For the simulator: caps each shard's budget of commands, and records their admission. Call it on a new edge.
    #[doc(hidden)]
    pub fn trace_admission(&mut self, budget_max: usize) {
        self.env.traced_budget = Some(budget_max);
        self.shards.iter_mut().for_each(|shard| shard.upstream.session.trace_admission(budget_max));
    }

    /// The events that each shard has recorded since the last call.
    #[doc(hidden)]
    pub fn take_admission_traces(&mut self) -> Vec<(ShardId, Vec<AdmissionEvent>)> {
        let traces = self.shards.iter_mut().map(|it| (it.upstream.id, it.upstream.session.take_trace()));
        traces.filter(|(_, events)| !events.is_empty()).collect()
    }

    /// Replaces the webhooks. One that keeps its tenant and name keeps its state. A new one starts at its stored
    /// cursor, or now if it has none. All pauses and backoffs end.
    pub fn set_webhooks(&mut self, webhooks: &[Webhook]) {
        self.webhooks.configure(webhooks);
        self.place_webhooks();
        self.shards.iter_mut().for_each(|shard| shard.webhooks.wake_all());
    }

    /// The next delivery to attempt. Call it after each turn, until it returns `None`.
    pub fn next_delivery(&mut self) -> Option<Delivery> {
        self.webhooks.next_delivery()
    }

    /// Reports the end of an attempt. It takes effect in the next turn.
    pub fn delivery_ended(&mut self, ticket: u64, outcome: DeliveryOutcome) {
        match outcome {
            DeliveryOutcome::Accepted => self.end_delivery(ticket, Ok(())),
            DeliveryOutcome::Failed { retry_after } => self.delivery_refused(ticket, 0, retry_after),
        }
    }

    /// Reports the end of a failed attempt with its HTTP status, by which a receiver can pause the whole webhook.
    pub fn delivery_refused(&mut self, ticket: u64, status: u16, retry_after: Option<Duration>) {
        self.end_delivery(ticket, Err(Refused { status, retry_after }));
    }

    fn end_delivery(&mut self, ticket: u64, outcome: Result<(), Refused>) {
        for shard in self.shards.iter_mut() {
            if shard.webhooks.end_delivery(ticket, outcome) {
                return shard.upstream.mark_used(self.env.now.mono);
            }
        }
    }

    /// Closes a connection with an error that lets its client reconnect. Returns whether it did. An HTTP request is
    /// left to finish, because its client would not learn the outcome.
    pub fn disconnect(&mut self, now: Now, connection: ConnectionId, effects: &mut EdgeEffects) -> bool {
        let stays_open =
            self.connections.get(&connection).is_some_and(|it| it.transport() != Transport::Http);
        self.with_effects(now, effects, |edge| {
            if stays_open {
                edge.close_with(connection, ErrorCode::Disconnected, CloseCode::GOING_AWAY);
            }
        });
        stays_open
    }

    /// Closes, like [`Self::disconnect`], the connections whose signing key the verifier no longer has, and those of
    /// tenants that are not served. Returns their number. It visits every connection.
    pub fn disconnect_withdrawn(
        &mut self,
        now: Now,
        is_served: &dyn Fn(TenantId) -> bool,
        effects: &mut EdgeEffects,
    ) -> usize {
        let is_withdrawn = |user: &User| !is_served(user.tenant) || self.auth.has_lost_key(user);
        let withdrawn = self
            .connections
            .select(&|it| it.transport() != Transport::Http && it.user().is_some_and(is_withdrawn));
        self.with_effects(now, effects, |edge| {
            for &connection in &withdrawn {
                edge.close_with(connection, Refusal::withdrawn(), CloseCode::GOING_AWAY);
            }
        });
        withdrawn.len()
    }

    /// Reverses [`Self::begin_drain`]: the remaining connections stay, and new ones are accepted.
    pub fn end_drain(&mut self) {
        self.connections.end_drain();
    }

    /// Starts a paced shutdown. From the next turn on, the edge refuses new connections and closes the open
    /// ones at an even pace over `over`, but at least 1,000 a second. HTTP and line clients get their pending
    /// answers first, within that time. A second call has no effect.
    pub fn begin_drain(&mut self, now: Now, over: Duration) {
        self.connections.begin_drain(now, over);
    }

    /// Notifies every client that the edge is shutting down, and closes its connection.
    pub fn shutdown(&mut self, now: Now, effects: &mut EdgeEffects) {
        self.with_effects(now, effects, |edge| {
            while let Some(connection) = edge.connections.first() {
                edge.send_away(connection);
            }
        });
    }

    /// Takes what the node knows about the time of this turn. Clients date their keys by the time that they were
    /// sent when they connected, so after a jump they have to reconnect.
    pub(crate) fn set_clock(&mut self, now: Now, state: ClockState, effects: &mut EdgeEffects) {
        if self.clock.replace(state).is_none_or(|before| before.jumps == state.jumps) {
            return;
        }
        self.with_effects(now, effects, |edge| {
            for connection in edge.connections.select(&|it| it.transport() == Transport::WebSocket) {
                edge.close_with(connection, ErrorCode::ClockUncertain, CloseCode::GOING_AWAY);
            }
        });
    }
}
