//! The optional features of edges that a run enables, and the observations that their checkers need.

use std::time::Duration;

use tigerchat_core::edge::{Edge, Rate, RateLimits};

use crate::faults::Drawn;
use crate::observe::history::CallId;
use crate::observe::history::clients::ClientEvent;
use crate::workload::users::Kind;
use crate::world::World;
use crate::world::network::Place;
use crate::world::process::{Act, Role};
use crate::world::random::{Ppm, Random};

/// The share of runs in which some subscribers get counts in place of presence pushes.
const COUNTS: Ppm = 300_000;
/// The share of runs that limit each user's commands.
const RATE_LIMITED: Ppm = 80_000;
/// The share of runs whose edges filter their feeds.
const FILTERED: Ppm = 500_000;
/// The share of runs whose edges have a budget of commands, as servers do.
const BUDGETED: Ppm = 600_000;
/// The share of runs whose slices of fan-out are so small that ordinary rooms need several.
const SLICED: Ppm = 500_000;

/// The options of all edges of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EdgeOptions {
    /// The number of users above which a room's presence is sent as counts.
    pub(crate) counts_above: Option<u32>,
    /// Each user's commands per second, and burst.
    pub(crate) user_rate: Option<(u32, u32)>,
    /// Edges of release 2 ask only for the events that they need.
    pub(crate) filters_feeds: bool,
    /// The cap on each budget of commands. A small cap makes the users' bursts wait for their turns.
    pub(crate) budget_max: Option<usize>,
    /// The size of the caches for read markers.
    marker_cache_size: Option<usize>,
    /// The most connections of a slice of fan-out.
    slice_size: Option<usize>,
    /// The time between two slices, in which subscribers and their rights can change.
    slice_pause: Duration,
}

impl EdgeOptions {
    /// Drills and scenarios have none. Visitors share names, so a run with a crowd has no limit per user.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, has_crowd: bool) -> Self {
        if drawn.drill.is_some() || drawn.work.users == 0 {
            return Self::default();
        }
        let mut random = Random::new(seed, "edge options", 0);
        let thresholds: &[u32] = if has_crowd { &[10, 80, 160] } else { &[0, 1, 2] };
        let counts_above = random.chance(COUNTS).then(|| *random.pick(thresholds));
        let user_rate = (!has_crowd && random.chance(RATE_LIMITED))
            .then(|| (*random.pick(&[100, 250, 500]), *random.pick(&[8, 16, 40])));
        let filters_feeds = Random::new(seed, "feed filter", 0).chance(FILTERED);
        let budget_max = random.chance(BUDGETED).then(|| *random.pick(&[4, 8, 16, 1_024]));
        let marker_cache_size = *random.pick(&[None, Some(1), Some(256)]);

        let sizes: &[usize] = if has_crowd { &[8, 32] } else { &[1, 1, 2] };
        let slice_size = random.chance(SLICED).then(|| *random.pick(sizes));
        let slice_pause = Duration::from_micros(*random.pick(&[0, 200, 2_000]));
        Self {
            counts_above,
            user_rate,
            filters_feeds,
            budget_max,
            marker_cache_size,
            slice_size,
            slice_pause,
        }
    }

    pub(crate) fn apply(self, edge: &mut Edge) {
        if let Some(budget_max) = self.budget_max {
            edge.trace_admission(budget_max);
        }
        if let Some(size) = self.slice_size {
            edge.trace_slices(size);
            edge.set_slice_pause(self.slice_pause);
        }
        if let Some(size) = self.marker_cache_size {
            edge.set_marker_cache_size(size);
        }
        if let Some(users) = self.counts_above {
            edge.set_presence_counts_above(users);
        }
        if let Some((per_second, burst)) = self.user_rate {
            let mut limits = RateLimits::default();
            limits.user_commands = Rate::new(per_second, burst);
            edge.set_rate_limits(limits);
        }
    }
}

/// The call that a simulated user's JSON command belongs to. `connect` and heartbeats have none.
pub(crate) fn call_of(command: &[u8]) -> Option<CallId> {
    let digits = command.strip_prefix(br#"{"id":"#)?.split(|byte| *byte == b',').next()?;
    let id: u32 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    (id != u32::MAX).then_some(CallId(id.into()))
}

impl World<'_> {
    /// Reports the client events of a process's turn, before its effects are carried out.
    pub(crate) fn observe_turn_for_clients(&mut self, place: Place, acts: &[Act]) {
        self.observe_served_bodies(place, acts);
        self.observe_webhook_reads(place, acts);
        self.aim_at_deleter(place, acts);
        self.observe_admission(place);
        self.observe_slices(place);
        let Some((per_second, burst)) = self.users.edge_options.user_rate else { return };
        let process = &mut self.processes[place];
        let (edge, at) = ((place, process.life), process.skew.read(self.now).mono);
        for (connection, call) in std::mem::take(&mut process.calls_read) {
            let user = self.connections.user_of(connection).map(|user| &self.users.users[user]);
            if let Some(user) = user.filter(|user| user.kind == Kind::App).map(|user| user.id) {
                self.observe_client(ClientEvent::CommandRead {
                    user,
                    connection,
                    call,
                    edge,
                    at,
                    per_second,
                    burst,
                });
            }
        }
    }

    fn observe_admission(&mut self, place: Place) {
        let process = &mut self.processes[place];
        let Role::Edge(number) = process.role else { return };
        let Some(edge) = process.node.as_mut().and_then(|node| node.edge_mut()) else { return };

        for (shard, events) in edge.take_admission_traces() {
            self.observe_client(ClientEvent::Admission { edge: number, place, shard, events });
        }
    }

    fn observe_slices(&mut self, place: Place) {
        let Some(size) = self.users.edge_options.slice_size else { return };
        let Some(edge) = self.processes[place].node.as_mut().and_then(|node| node.edge_mut()) else { return };

        let slices = edge.take_slices();
        if !slices.is_empty() {
            self.observe_client(ClientEvent::Slices { place, size, slices });
        }
    }

    /// Reports an answer to any attempt of a call, in runs with a rate limit.
    pub(crate) fn observe_answer(&mut self, user: usize, call: CallId, rate_limited: bool) {
        let one = &self.users.users[user];
        if let Some(home) = one.attachment.as_ref().filter(|_| self.users.edge_options.user_rate.is_some()) {
            let (user, connection) = (one.id, home.connection);
            self.observe_client(ClientEvent::CommandAnswered { user, connection, call, rate_limited });
        }
    }
}
