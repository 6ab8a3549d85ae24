//! The phases of a run: faults, healing, quiescence and final checks.

mod cluster;
pub(crate) mod forks;
pub(crate) mod operations;
pub(crate) mod traffic;

use std::time::Duration;

use tigerchat_core::types::Instant;

pub(crate) use self::cluster::SETTLE_MAX;
use crate::faults::Plan;
use crate::nemesis::sequences::Sequences;
use crate::nemesis::torn_writes::TornWrites;
use crate::observe::history::clients::ClientObserver;
use crate::observe::history::{Final, What};
use crate::observe::trace::Tell;
use crate::report::{Findings, RunReport};
use crate::workload::applications::Supplied;
use crate::world::network::Place;
use crate::world::{World, links};
use crate::{Observer, Recipe, Simulation};

/// The time after healing within which all outstanding work must finish.
const BOUND: Duration = Duration::from_secs(60);
/// Time allowed for the last commits, of expired leases, to reach every replica.
const LAST_COMMITS: Duration = Duration::from_secs(5);
/// How long edges may take to learn that clients are gone.
const PROPAGATION: Duration = Duration::from_secs(5);
/// How long an edge may take to find a replica that it can follow: a few seconds for each that it cannot.
const LAST_FEEDS: Duration = Duration::from_secs(15);
/// How long a run must be idle before it ends: longer than an edge's retry timeout.
const SETTLED: Duration = Duration::from_millis(600);
/// The polling interval for the end of a phase.
const POLL: Duration = Duration::from_millis(50);
/// The factor by which the fault phase may be extended while the log has not wrapped often enough.
const OVERTIME: u32 = 10;
/// Overtime ends if nothing is executed for this long: too many replicas are down, and only healing helps.
const STALL_TIMEOUT: Duration = Duration::from_secs(6);
/// The extension of the fault phase while a user is being deleted, which begins only after a second.
const DELETION_OVERTIME: Duration = Duration::from_millis(1_500);
/// The number of remaining calls that users are topped up to meanwhile, at each poll.
const CALLS_LEFT: u32 = 64;

/// Runs one seed of a plan. A panic in the system under test unwinds through here; nothing is shared with other
/// runs, so that catching it is sound.
pub fn run(plan: &Plan, seed: u64, observer: &mut Observer<'_>) -> RunReport {
    run_recipe(&Recipe::of(plan, seed), observer, None)
}

/// Runs a recipe, and sends trace events to `emit` if it is given.
pub fn run_recipe<'a>(recipe: &Recipe, observer: &'a mut Observer<'a>, emit: Option<Tell<'a>>) -> RunReport {
    examine(recipe, observer, None, emit).0
}

/// Like [`run_recipe`], and also sends client events to `clients` and returns the simulator's own findings.
pub fn examine<'a>(
    recipe: &Recipe,
    observer: &'a mut Observer<'a>,
    clients: Option<&'a mut ClientObserver<'a>>,
    emit: Option<Tell<'a>>,
) -> (RunReport, Findings) {
    Simulation::from(recipe.clone()).run(observer, clients, emit)
}

impl Simulation {
    /// Runs it, and sends observations, client events and trace events to their receivers.
    pub fn run<'a>(
        &self,
        observer: &'a mut Observer<'a>,
        clients: Option<&'a mut ClientObserver<'a>>,
        emit: Option<Tell<'a>>,
    ) -> (RunReport, Findings) {
        self.run_with(None, observer, clients, emit)
    }

    /// Like [`Self::run`], with an application from another crate. Only so does a run get the Matrix bridge.
    #[doc(hidden)]
    pub fn run_with<'a>(
        &self,
        application: Option<Supplied>,
        observer: &'a mut Observer<'a>,
        clients: Option<&'a mut ClientObserver<'a>>,
        emit: Option<Tell<'a>>,
    ) -> (RunReport, Findings) {
        let (recipe, (drawn, cluster)) = (&self.recipe, self.configure());
        let mut world = World::with_cluster(drawn, cluster, recipe.dice, observer);
        world.client_observer = clients;
        world.tuning.cache_budget = crate::world::caches::sample_budget(recipe);
        world.tuning.is_sampled = true;
        world.add_planned_views(recipe);
        world.add_applications(self, application);
        world.add_relays(recipe);
        world.add_store(recipe.dice);
        world.sample_global_files(recipe.dice);
        if links::sample(&world.drawn, recipe.seed) {
            world.sign_links(recipe.dice);
        }
        world.scheduler.restrict_to(recipe.troubles.clone());
        if let Some(emit) = emit {
            world.show(emit);
        }
        let mut sequences = Sequences::sample(&world.drawn, recipe.seed, recipe.dice);
        world.begin_users();
        if world.has_agents() {
            world.begin_cluster();
        }
        sequences.play_early(&mut world);
        world.begin_faults_when_ready();
        world.begin_edge_limit_operator(recipe.seed);
        world.run_model_phase();
        world.torn_writes = TornWrites::sample(&world.drawn, recipe.seed);
        world.run_fault_phase(&mut sequences);
        world.run_operations();
        if !world.healed {
            world.heal();
        }
        let healed = world.now;
        let quiet = become_quiet(&mut world, healed);
        if quiet {
            check_at_rest(&mut world, healed);
        }
        let end = (quiet && !world.stopped).then(|| world.end(&world.core_members()));
        let lost_ops = if end.is_none() { world.lost_ops() } else { Vec::new() };
        let findings = Findings { situations: std::mem::take(&mut world.situations.reached), lost_ops };
        if end.is_some() && world.has_agents() {
            world.end_cluster();
        }
        (close(world, end), findings)
    }
}

/// The checks that follow quiescence.
fn check_at_rest(world: &mut World<'_>, healed: Instant) {
    let (frames, disk) = world.effort();
    if !world.has_agents() {
        world.observe(What::Worked { frames, disk });
    }
    world.observe(What::Quiet);
    world.await_attachments();
    world.await_webhooks();
    let since = if world.has_agents() {
        // Only now are the requests served that its residents and its operator have made during the faults.
        world.settle_cluster();
        world.observe(What::Worked { frames, disk });
        world.run_cluster_phases();
        world.now
    } else {
        healed
    };
    world.await_feeds();
    world.measure_traffic();
    world.race_presence();
    let lease = world.drawn.shape.session_lease;
    // A replayed ping renews the lease of a dead edge, so the grace period must outlast the last replay.
    let echo = world.drawn.frames.as_ref().map_or(Duration::ZERO, |frames| *frames.replay_after.end());
    let grace = echo + 2 * lease + Duration::from_millis(300);
    settle(world, since, grace);
    world.verify_purges(false);
    world.count_buffers();
    world.report_dependencies();
    world.verify_erasures();
    world.audit_disks();
    world.audit_keys();
    world.audit_authors();

    world.settle_model();
    if !world.has_settled() || !world.has_delivered_all() {
        // The checks take time. Meanwhile the view may have changed, or a terminal's last line may have been committed.
        let begun = world.now;
        settle(world, begun, grace);
    }
    world.await_presence();
}

pub(crate) fn close(mut world: World<'_>, end: Option<Final>) -> RunReport {
    let virtual_time = world.now.since(Instant(0));
    world.close();
    RunReport {
        operations: world.users.operations,
        crashes: world.crashes,
        troubles: world.scheduler.count().into(),
        story: world.drill.outcome(),
        view_changes: world.views.iter().filter(|view| **view > 0).count() as u64,
        frames: world.network.counts().clone(),
        struck: std::mem::take(&mut world.struck),
        marks: world.marks,
        disks: world.disk_counts(),
        rotated: world.rotated(),
        intrusions: world.outsider.injections(),
        harm: world.outsider.take_violation(),
        starved: world.starved(),
        virtual_time,
        events: world.events,
        digest: world.digest(),
        leak: world.leak.take(),
        end,
        stopped: world.stopped,
    }
}

/// The longest time that faults wait for bootstrap, which takes one or two rounds of pings: a median of 0.2 s
/// without faults, 1 s with frame loss. In the latter case, faults hit its last part.
const BOOTSTRAP_WAIT: Duration = Duration::from_millis(500);

impl World<'_> {
    /// Begins the faults after the first commit, or at once if they are to hit bootstrap.
    fn begin_faults_when_ready(&mut self) {
        while !self.drawn.timing.troubled_birth
            && self.executed() == 0
            && self.now < Instant(0).after(BOOTSTRAP_WAIT)
        {
            self.run_until(self.now.after(Duration::from_millis(2)));
        }
        self.begin_faults();
    }

    /// Runs the fault phase until its time is up or users are done, and beyond that until the log has wrapped
    /// enough.
    fn run_fault_phase(&mut self, sequences: &mut Sequences) {
        let faulty_for = self.drawn.faulty_for;
        let (end, latest) = (self.now.after(faulty_for), self.now.after(faulty_for * OVERTIME));
        let (mut executed, mut executed_at) = (0, self.now);
        while !self.stopped && !self.healed {
            if self.executed() > executed {
                (executed, executed_at) = (self.executed(), self.now);
            }
            if self.needs_more_wraps() && self.now < latest.min(executed_at.after(STALL_TIMEOUT)) {
                let left = self.users.left.max(CALLS_LEFT);
                self.users.left = left;
                self.run_until(self.now.after(POLL));
                if self.now > end {
                    // As in any other run, the calls left when time ran out are kept for the healed shard.
                    self.users.left = left;
                }
            } else if self.now < end && (!self.users.are_done() || self.is_drilling() || self.has_agents()) {
                self.run_until(self.now.after(POLL).min(end));
            } else if self.is_deleting_user() && self.now < end.after(DELETION_OVERTIME) {
                self.run_until(self.now.after(POLL));
            } else {
                break;
            }
            sequences.play_due(self);
        }
    }

    /// Whether the log must wrap more often before healing.
    pub(crate) fn needs_more_wraps(&self) -> bool {
        self.executed() < (self.drawn.timing.wraps * self.drawn.shape.wal_slots) as usize
    }

    /// The sessions of edges that the primary has.
    fn sessions(&self) -> Vec<(u64, u64)> {
        let primary = self.primary().and_then(|place| self.replica(place));
        primary.map_or(Vec::new(), |one| one.sessions().iter().map(|one| (one.client, one.session)).collect())
    }

    /// Waits while an edge follows a replica over a link that stays cut. Only a timeout makes it try the next one.
    fn await_feeds(&mut self) {
        let is_cut_off = |world: &Self, edge: Place| {
            let (process, network) = (&world.processes[edge], &world.network);
            process.node.is_some()
                && process.follows.is_some_and(|it| network.is_cut(edge, it) || network.is_cut(it, edge))
        };
        let deadline = self.now.after(LAST_FEEDS);
        while !self.stopped && self.now < deadline && (0..self.processes.len()).any(|it| is_cut_off(self, it))
        {
            self.run_until(self.now.after(POLL));
        }
    }

    /// Whether subscribers have all committed messages. Users know only of the acknowledged ones, which excludes a terminal's.
    fn has_delivered_all(&self) -> bool {
        let primary = self.primary().and_then(|place| self.replica(place));
        let mut rooms = primary.into_iter().flat_map(|one| one.machine().rooms());
        !rooms.any(|room| self.users.is_awaited(room.tenant, room.name, room.head))
    }

    /// Whether an edge is waiting for a query's answer. An edge cut off from most replicas tries them in
    /// turn, which takes a while. One that never stops fails the buffer leak check.
    fn has_pending_query(&self) -> bool {
        self.running_edges().any(|edge| edge.questions() > 0)
    }

    /// Whether every edge has its current session. After lost pings, an edge may have yet to learn that its
    /// lease expired, and to report presence again.
    pub(crate) fn edges_know_their_sessions(&self) -> bool {
        let primary = self.primary().and_then(|place| self.replica(place));
        self.running_edges().all(|edge| {
            let known = primary.and_then(|one| one.sessions().of_client(edge.config().edge.0));
            // A node's edge opens a shard only while it needs it.
            let is_closed = self.has_agents() && edge.session() == 0;
            is_closed || edge.is_refused() || known.is_some_and(|known| known.session == edge.session())
        })
    }
}

/// Waits for the leases of dead edges to expire, within `grace`, and for the last commits to reach every
/// replica.
fn settle(world: &mut World<'_>, healed: Instant, grace: Duration) {
    let deadline = world.now.after(PROPAGATION);
    while !world.stopped && world.now < deadline && world.connections.has_ghosts() {
        world.run_until(world.now.after(POLL));
    }
    let (mut deadline, mut sessions) = (world.now.after(grace), world.sessions());
    let mut settled = world.now;
    while !world.stopped && world.now < deadline && world.now < settled.after(SETTLED) {
        let executed = world.executed();
        world.run_until(world.now.after(POLL));
        if !world.has_settled() || world.has_pending_query() {
            settled = world.now;
        }
        let is_served =
            world.has_sound_primary() && world.edges_know_their_sessions() && world.has_delivered_all();
        let before = std::mem::replace(&mut sessions, world.sessions());
        // Nobody waits for the lines that a terminal has typed ahead, and its edge sends them one by one.
        let is_draining = world.executed() > executed && world.running_edges().any(|edge| !edge.is_idle());
        if (!is_served || is_draining || sessions != before) && world.now < healed.after(BOUND) {
            // Leases restart with each primary and each session. With more edges than sessions, one edge may
            // still evict another, and its users with it.
            (deadline, settled) = (world.now.after(grace), world.now);
        }
    }
    let deadline = world.now.after(LAST_COMMITS);
    while !world.stopped && world.now < deadline && !world.has_converged() {
        world.run_until(world.now.after(POLL));
    }
}

/// Whether all calls complete and the replicas converge within the bound.
fn become_quiet(world: &mut World<'_>, healed: Instant) -> bool {
    while !world.stopped && world.now <= healed.after(BOUND) {
        if world.now == healed.after(BOUND / 2) {
            world.correct_late_clocks();
            world.end_dispute_of_clocks();
        }
        if world.now == healed.after(BOUND) {
            // Report now: if the log is still advancing, the next observation ends the run.
            world.report_placement();
            world.report_waits();
        }
        world.run_until(world.now.after(POLL));
        if world.users.are_done() && world.has_converged() {
            return true;
        }
        world.step_retention_after_healing();
    }
    false
}
