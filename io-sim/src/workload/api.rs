//! The workload of the [reference model](tigerchat_model), in one or two tenants of its own.
//!
//! Invariant: it has its own users, rooms and random stream, and is reported only as [`ModelEvent`]s.

pub(crate) mod attachments;
mod audits;
mod executions;
mod forks;
mod pacing;
mod protobuf;
pub(crate) mod receipts;
mod refusals;
mod reports;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::edge::{
    Claims, Edge, Encoding, Regions, TOKEN_LIFETIME_MAX, TokenError, TokenRules, TokenVerifier,
};
use tigerchat_core::types::{ConnectionId, Instant, TenantId};
use tigerchat_core::vsr::replica::Replica;
use tigerchat_core::wire::frame::{Command, FrameHeader};
use tigerchat_core::wire::rooms::{Asker, Quotas, STRICT_RELEASE};
use tigerchat_model::{CLIENTS, Release, Setup, Step, TERMINAL, Violation, Workload};

use self::attachments::Store;
use self::executions::Requests;
use self::forks::Follower;
use self::pacing::Pacing;
use self::refusals::Refuser;
use super::greed::MODEL_PERCENT;

use crate::faults::Drawn;
use crate::nemesis::held_frames::HeldFrames;
use crate::observe::history::clients::{ClientEvent, ModelEvent};
use crate::workload::users::{Kind, User};
use crate::workload::{greed, tenants};
use crate::world::SHARD;
use crate::world::clock::wall;
use crate::world::network::Place;
use crate::world::process::{Act, TrapAt};
use crate::world::random::{Ppm, Random};
use crate::world::setup::shard_config;
use crate::world::{Event, World};

/// Each has a workload, and both have the same names of rooms and users.
pub(crate) const TENANTS: [TenantId; 2] = [TenantId(4), TenantId(5)];
const WITH_BOTH: Ppm = 200_000;
/// The share of the runs that could have it.
const WITH_MODEL: Ppm = 900_000;
/// The share of runs whose edges have peers, so that the model creates global rooms. No relay connects.
const WITH_REGIONS: Ppm = 200_000;
/// The share of clients that speak Protobuf.
const BINARY: Ppm = 300_000;
/// The share of runs with a small key table in which one client overfills it.
const FLOODS: Ppm = 600_000;
/// The share of runs with one shard in which the model fills the table of rooms at the end.
const FLOODS_ROOMS: Ppm = 60_000;
/// The share of runs that delete a user at the end, and of those that try to during the faults.
const DELETES: Ppm = 300_000;
/// The share of the runs with a deletion whose reports have quotes.
const QUOTES: Ppm = 400_000;
/// The kind of the query for a user's data, and the chance that its edge crashes with one of its next requests.
const ACCOUNT_QUERY: u8 = 22;
const DELETER_CRASHES: Ppm = 500_000;
/// This share of the runs with frame faults loses the feeds' frames during the last calls, so that edges skip ops.
const WITH_GAP: Ppm = 500_000;
const GAP_CALLS: u32 = 50;
const GAP_MAX: Duration = Duration::from_millis(400);
/// Percentages that leave a user one room or two, in the runs that have a quota.
const USER_QUOTAS: [u8; 8] = [0, 0, 0, 0, 0, 0, 3, 6];
/// The calls of all tenants, without those for operations.
const CALLS: u32 = 220;
/// A cluster has larger tables of rooms, and a longer fault phase.
const CLUSTER_SCENES: u32 = 5;
/// The timer's period. A round that is due also begins with the last answer of the one before.
const PERIOD: Duration = Duration::from_millis(15);
/// The timer's period once all calls are made.
const IDLE: Duration = Duration::from_millis(100);
/// How long the last pushes may take at quiescence.
const CONVERGENCE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct ApiClients {
    workloads: Vec<Workload>,
    /// The index of its first client among the users.
    first: usize,
    pacing: Pacing,
    followers: [Follower; TENANTS.len()],
    refuser: Option<Refuser>,
    requests: Requests,
    /// Its shards have reached the release that the model describes.
    has_rules: bool,
    /// The commands that each replica had executed when its tables were last inspected.
    inspected: BTreeMap<Place, u64>,
    gap: Gap,
    /// It has yet to fill the table of rooms.
    floods_rooms: bool,
    /// The clients of each workload that speak Protobuf.
    binary: Vec<usize>,
    /// Each user's percentage of the tables, or zero.
    pub(crate) quota: u8,
    pub(crate) has_regions: bool,
    quotes_reports: bool,
    /// An op, and where each history started after it, by room and epoch.
    firsts: (u64, BTreeMap<(String, u64), u64>),
    fewest_voters: usize,
    /// The run upgrades from release 2, with calls before that.
    pub(crate) migrates: bool,
    /// Until the run takes it, to share it with other workloads.
    store: Option<Store>,
}

#[derive(Clone, Copy, Debug)]
enum Gap {
    None,
    Planned,
    Until(Instant),
}

/// A token is its tenant's index, a dot and its claims. Signatures belong to the IO layer.
#[derive(Debug)]
struct Verifier([Arc<TokenRules>; 3]);

impl TokenVerifier for Verifier {
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError> {
        if let Some((rules, claims)) = crate::world::sockets::split_token(token) {
            return Ok((Claims::parse(claims.as_bytes())?, rules));
        }
        let parts = token
            .split_once('.')
            .and_then(|(index, claims)| Some((self.0.get(index.parse::<usize>().ok()?)?, claims)));
        let (rules, claims) = parts.ok_or(TokenError::Invalid("the token has no known key"))?;
        Ok((Claims::parse(claims.as_bytes())?, rules.clone()))
    }
}

/// The last tenant is that of the residents' backend.
pub(crate) fn accept_signed_tokens(edge: &mut Edge) {
    let rules = [TENANTS[0], TENANTS[1], super::residents::BACKEND.tenant].map(|tenant| {
        let mut rules = TokenRules::new(tenant, "model");
        (rules.max_lifetime, rules.server_tokens) = (TOKEN_LIFETIME_MAX, true);
        Arc::new(rules)
    });
    edge.set_token_verifier(Some(Arc::new(Verifier(rules))));
}

impl ApiClients {
    /// Sometimes adds the model's clients to `users`. A small grid has no space for their rooms.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "model", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        // The model knows only the quotas of release 3.
        let quota = *Random::new(seed, "quota", 0).pick(&USER_QUOTAS);
        let fits = fits && (quota == 0 || drawn.rolling.is_none());
        // Faults during bootstrap keep most shards from the model's release until they end.
        let fits = fits && !drawn.timing.troubled_birth;
        (fits && random.chance(WITH_MODEL)).then(|| Self { quota, ..Self::new(drawn, random, users, None) })
    }

    pub(crate) fn note_tenant_shares(&mut self) {
        self.workloads.iter_mut().for_each(Workload::note_tenant_shares);
    }

    pub(crate) fn new(
        drawn: &Drawn,
        mut random: Random,
        users: &mut Vec<User>,
        cluster: Option<&crate::faults::cluster::Setup>,
    ) -> Self {
        let in_cluster = cluster.is_some();
        let migrates = drawn.rolling.is_some();
        let (first, count) = (users.len(), 1 + usize::from(random.chance(WITH_BOTH)));
        for id in first..first + count * CLIENTS {
            let mut user =
                User::new(u32::try_from(id).expect("few users"), format!("client{id}"), Kind::Model);
            user.tenant = TENANTS[(id - first) / CLIENTS];
            user.breaks_at = drawn.breaks.map(|mean| Instant(0).after(random.waiting(mean)));
            users.push(user);
        }
        let (mut setup, shape) = (Setup::default(), &drawn.shape);
        let calls = if in_cluster { CALLS } else { CALLS.min(drawn.work.operations / 2) };
        setup.extra_scenes = if in_cluster { CLUSTER_SCENES } else { 0 };
        setup.focuses = true;
        setup.has_cut_edges = drawn.apart.as_ref().is_some_and(|apart| apart.for_good);
        (setup.methods, setup.calls, setup.has_small_tables) =
            (Edge::methods().collect(), calls / count as u32, true);
        (setup.typed, setup.has_terminal) = ((0..TERMINAL).filter(|_| random.chance(BINARY)).collect(), true);
        setup.floods_keys = shape.keys < CALLS && random.chance(FLOODS) && !migrates;
        (setup.upgrades, setup.repeats_signals) = (migrates, !drawn.hears_once);
        (setup.deletes_at_end, setup.deletes_in_faults) = (random.chance(DELETES), random.chance(DELETES));
        setup.quotes_reports = (setup.deletes_at_end || setup.deletes_in_faults) && random.chance(QUOTES);
        // Quotes await the directory's upgrade, which the model does not see. It precedes the tenants of a new cluster.
        setup.quotes_reports &=
            !cluster.is_some_and(|it| it.migrates() || migrates || drawn.timing.troubled_birth);
        setup.skew = drawn.clocks.is_none().then_some(Duration::from_millis(1));
        setup.kept = match shape.room_messages {
            _ if shape.room_age_s > 0 || drawn.keeping.is_some() => Some(0),
            kept => (kept > 0).then_some(kept.into()),
        };
        let store = Store::sample(drawn, in_cluster, &mut random);
        setup.attachments = store.as_ref().map(|it| it.rules);
        let workload = |index: usize| {
            setup.label = TENANTS[index].0.into();
            let mut workload =
                Workload::new(setup.clone(), random.u64(), move |claims| format!("{index}.{claims}"));
            workload.expect_executions();
            workload.expect_table_reports(shard_config(shape).limits.keys_per_author());
            workload
        };
        let workloads = (0..count).map(workload).collect();
        Self {
            workloads,
            first,
            pacing: Pacing::default(),
            followers: Default::default(),
            refuser: Refuser::sample(&mut random)
                .filter(|_| drawn.crashes.is_some() || drawn.frames.is_some()),
            requests: Requests::default(),
            has_rules: false,
            inspected: BTreeMap::new(),
            gap: if random.chance(WITH_GAP) && drawn.frames.is_some() { Gap::Planned } else { Gap::None },
            quotes_reports: setup.quotes_reports,
            binary: setup.typed,
            quota: 0,
            has_regions: random.chance(WITH_REGIONS),
            floods_rooms: !in_cluster && random.chance(FLOODS_ROOMS),
            firsts: Default::default(),
            fewest_voters: usize::MAX,
            migrates,
            store,
        }
    }

    pub(crate) fn apply(&self, edge: &mut Edge) {
        if self.quota > 0 {
            edge.set_quotas(
                TENANTS.map(|tenant| (tenant, Quotas { tenant_percent: 0, user_percent: self.quota })),
            );
        }
        if self.quotes_reports {
            edge.quote_in_reports(&TENANTS);
        }
        if self.has_regions {
            let peers = ["us", "ap", "sa", "af"].map(String::from);
            edge.set_regions(Some(Regions::new("eu", &peers).expect("the names are valid")));
        }
        accept_signed_tokens(edge);
    }

    pub(crate) fn are_done(&self) -> bool {
        self.workloads.iter().all(Workload::has_made_calls)
            && !matches!(self.gap, Gap::Until(_))
            && !self.floods_rooms
            && self.followers.iter().all(|it| it.unaudited.is_empty())
    }

    /// A user's workload, and its index there.
    fn client(&mut self, user: usize) -> (&mut Workload, usize) {
        (&mut self.workloads[(user - self.first) / CLIENTS], (user - self.first) % CLIENTS)
    }

    fn index(&self, user: usize) -> Option<usize> {
        user.checked_sub(self.first).filter(|at| *at < self.workloads.len() * CLIENTS).map(|at| at % CLIENTS)
    }

    fn is_binary(&self, user: usize) -> bool {
        self.index(user).is_some_and(|client| self.binary.contains(&client))
    }

    fn encode(&self, user: usize, frame: &Value) -> Vec<u8> {
        match frame.as_str() {
            Some(line) => line.into(),
            None if self.is_binary(user) => protobuf::encode_command(frame),
            None => serde_json::to_vec(frame).expect("JSON"),
        }
    }

    fn decode(&self, user: usize, payload: &[u8]) -> Value {
        match self.index(user) {
            Some(TERMINAL) => str::from_utf8(payload).expect("lines are UTF-8").into(),
            _ if self.is_binary(user) => protobuf::decode_frame(payload),
            _ => serde_json::from_slice(payload).expect("edges send JSON"),
        }
    }

    fn check_settled(&self) -> Result<(), Violation> {
        self.workloads.iter().try_for_each(Workload::check_settled)
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| text(value).parse().expect("a decimal number"))
}

/// Whether a room belongs to the model or to the greedy clients beside it, by its qualified name.
pub(crate) fn is_model_room(room: &str) -> bool {
    TENANTS.iter().chain(&greed::TENANTS).any(|tenant| *tenant == tenants::split(room).0)
}

impl World<'_> {
    fn api(&mut self) -> &mut ApiClients {
        self.users.api.as_mut().expect("the run has the model")
    }

    /// Passes something to the workload, with the time, and does what that asks for.
    fn drive_model(&mut self, user: usize, report: impl FnOnce(&mut Workload, usize, u64)) {
        let (now, (workload, own)) = (wall(self.now).0, self.api().client(user));
        report(workload, own, now);
        while let Some((client, step)) = self.api().client(user).0.next_step() {
            let user = user - own + client;
            match step {
                Step::Open => {
                    self.connect_model_client(user);
                    if self.users.users[user].attachment.is_none() {
                        self.api().client(user).0.closed(client, now);
                    }
                }
                Step::Close => self.disconnect(user),
                Step::Send(frame) => {
                    let connection = self.users.users[user].attachment.as_ref().map(|it| it.connection);
                    let (client, bytes) = (user - self.api().first, self.api().encode(user, &frame));
                    self.note_mentions(self.users.users[user].tenant, &frame);
                    self.observe_client(ClientEvent::Model(ModelEvent::Sent { client, frame }));
                    self.send_input(connection.expect("the workload knows of each close"), bytes);
                }
            }
        }
    }

    /// The timer of a workload's first client serves all of them.
    pub(crate) fn wake_model(&mut self, user: usize) {
        let now = self.now;
        let (workload, 0) = self.api().client(user) else { return };
        let pause = if workload.has_made_calls() { IDLE } else { PERIOD };
        self.schedule(now.after(pause), Event::User(user));
        for client in user..user + CLIENTS {
            if self.users.users[client].breaks_at.is_some_and(|at| at <= now) {
                self.break_user_connection(client);
            }
        }

        self.follow_phases();
        self.flood_rooms();
        let awaits_rules = match self.report_rules() {
            Release::Unknown => !self.healed,
            release => release == Release::Earlier,
        };
        let index = (user - self.api().first) / CLIENTS;
        self.follow_audit(index);
        if awaits_rules && !self.api().migrates {
            return;
        }
        self.step_gap();
        self.serve_audit(user);
        self.tick_model(user);
    }

    fn tick_model(&mut self, user: usize) {
        self.end_model_doubts(user);

        let mut verdict = Ok(());
        self.drive_model(user, |workload, _, now| verdict = workload.tick(now));
        self.tally_model(user);
        self.report_verdict(verdict);
    }

    pub(crate) fn is_deleting_user(&self) -> bool {
        !self.has_agents() && self.users.api.iter().flat_map(|api| &api.workloads).any(Workload::is_deleting)
    }

    /// A deletion's work takes milliseconds, so random crashes and calls would miss it.
    pub(crate) fn aim_at_deleter(&mut self, place: Place, acts: &[Act]) {
        let reads_account = |act: &Act| {
            matches!(act, Act::Send { command: Command::Query, bytes, .. }
                if Asker::split(&bytes[size_of::<FrameHeader>()..]).1.starts_with(&[ACCOUNT_QUERY]))
        };
        let mut workloads = self.users.api.iter().flat_map(|api| &api.workloads);
        let Some(deleting) = workloads.position(Workload::is_deleting) else { return };
        if !acts.iter().any(reads_account) {
            return;
        }

        let api = self.api();
        api.workloads[deleting].note_deletion_work();
        let user = api.first + deleting * CLIENTS;
        self.tick_model(user);

        let may_crash = !self.healed && self.drawn.crashes.is_some() && self.is_deleting_user();
        if may_crash && self.random.chance(DELETER_CRASHES) {
            let requests = *self.random.pick(&[1, 2]);
            self.set_trap(place, TrapAt::Sent(Command::Request, requests), false);
        }
    }

    fn step_gap(&mut self) {
        let (now, healed, api) = (self.now, self.healed, self.api());
        let (left, is_over) = (api.workloads[0].calls_left(), api.workloads[0].has_made_calls());
        match api.gap {
            Gap::Planned if healed && left <= GAP_CALLS && !is_over => {
                api.gap = Gap::Until(now.after(GAP_MAX));
                self.held_frames.hold(Command::Committed, self.edge_places.clone());
            }
            Gap::Until(end) if end <= now || is_over => {
                api.gap = Gap::None;
                self.held_frames = HeldFrames::default();
            }
            _ => {}
        }
    }

    /// Tells the model what the quota comes to, for the sizes of a replica's tables.
    pub(crate) fn report_shares(&mut self, place: Place) {
        let Some(quota @ 1..) = self.users.api.as_ref().map(|api| api.quota) else { return };
        let sizes = self.replica(place).map(|replica| replica.machine().capacity());
        let Some(sizes) = sizes.filter(|sizes| sizes.members > 0) else { return };
        let rooms = (sizes.rooms as usize * usize::from(quota)).div_ceil(100);
        // Once an edge sends terms, the percentage is of the tenant's quota.
        let least = if self.users.greed.is_some() { rooms * usize::from(MODEL_PERCENT) / 100 } else { rooms };
        for workload in &mut self.api().workloads {
            workload.note_shares(least.max(1));
            workload.note_shares(rooms);
        }
    }

    /// Tells the model and the applications which ops may be of release 3, or of an earlier one.
    pub(crate) fn report_release(&mut self, place: Place) {
        let is_used =
            (self.users.api.is_some() || self.users.views.is_some()) && self.shard_at(place) >= SHARD;
        let Some(view) = is_used.then(|| self.view_of(place)).flatten() else { return };

        if view.release < STRICT_RELEASE {
            self.users.views.iter_mut().for_each(|views| views.note_release_2(view.op));
        } else if view.release == STRICT_RELEASE {
            let shard = self.shard_at(place).0.into();
            let workloads = self.users.api.iter_mut().flat_map(|api| &mut api.workloads);
            workloads.for_each(|workload| workload.note_release_3(shard, view.op, view.commit));
            self.users.views.iter_mut().for_each(|views| views.note_release_3(view.op));
        }
    }

    /// Checks that no history starts earlier than after an earlier op. Between two of its reads, the model would miss that.
    pub(crate) fn check_firsts(&mut self, place: Place) {
        let Some((api, view)) = self.users.api.as_ref().zip(self.view_of(place)) else { return };
        if view.commit <= api.firsts.0 || view.state_lost || self.has_agents() {
            return;
        }

        let Some(chat) = self.replica(place).map(Replica::machine).filter(|chat| chat.ages()) else { return };
        let firsts: BTreeMap<_, _> =
            chat.rooms().map(|it| ((tenants::qualified(it.tenant, it.name), it.epoch), it.first)).collect();
        let revived = firsts.iter().find(|(room, first)| api.firsts.1.get(room) > Some(first));
        let revived =
            revived.map(|((room, _), first)| format!("room {room} serves its removed entry {first} again"));
        self.api().firsts = (view.commit, firsts);
        revived
            .into_iter()
            .for_each(|what| self.observe_client(ClientEvent::Model(ModelEvent::Violated(what))));
    }

    fn report_verdict(&mut self, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict {
            self.observe_client(ClientEvent::Model(ModelEvent::Violated(violation.to_string())));
        }
    }

    pub(crate) fn is_model_terminal(&self, user: usize) -> bool {
        self.users.api.as_ref().is_some_and(|api| api.index(user) == Some(TERMINAL))
    }

    /// Whether the terminal reaches an edge that has yet to learn of the release, and so has the earlier rules. The other
    /// clients see that in `features`, which the line protocol lacks.
    pub(crate) fn is_terminal_early(&mut self, place: Place, connection: ConnectionId) -> bool {
        self.connections.user_of(connection).is_some_and(|user| self.is_model_terminal(user))
            && self.edge_at(place).is_some_and(|edge| !edge.has_all_features())
    }

    /// Stands in for the WebSocket handshake of a connection that an edge is about to accept.
    pub(crate) fn choose_encoding(&mut self, place: Place, connection: ConnectionId) {
        let client = self.users.api.as_ref().zip(self.connections.user_of(connection));
        if client.is_some_and(|(api, user)| api.is_binary(user))
            && let Some(edge) = self.edge_at(place)
        {
            edge.set_client_encoding(connection, Encoding::Protobuf);
        }
    }

    pub(crate) fn on_model_open(&mut self, user: usize) {
        self.drive_model(user, Workload::opened);
    }

    pub(crate) fn on_model_close(&mut self, user: usize) {
        self.drive_model(user, Workload::closed);
    }

    pub(crate) fn on_model_frame(&mut self, user: usize, payload: &[u8]) {
        // The workload may have closed the connection because of an earlier frame of the same read.
        if self.users.users[user].attachment.is_none() {
            return;
        }
        let frame = self.api().decode(user, payload);
        let (client, now) = (user - self.api().first, self.now);
        if let Some((reply, store)) =
            frame.get("upload").or(frame.get("forward")).zip(self.users.store.as_mut())
        {
            store.put(reply, now);
            self.tally_upload(self.users.users[user].tenant);
        }
        if frame.get("error").is_some_and(|error| error["temporary"] == true) {
            self.report_obstacles();
        }
        self.drive_model(user, |workload, client, now| workload.received(client, &frame, now));
        if let Some(receipt) = frame.get("receipt") {
            self.observe_receipt(self.users.users[user].tenant, receipt);
        }
        let is_answer = !frame["id"].is_null();
        self.observe_client(ClientEvent::Model(ModelEvent::Received { client, frame }));
        if is_answer {
            self.tick_model(user);
        }
    }

    /// At quiescence, waits for the last pushes, and reports what the model has judged.
    pub(crate) fn settle_model(&mut self) {
        if self.users.api.is_none() {
            return;
        }
        let deadline = self.now.after(CONVERGENCE);
        while !self.stopped && self.now < deadline && self.api().check_settled().is_err() {
            self.run_until(self.now.after(IDLE));
        }
        let covered = self.api().workloads.iter().flat_map(Workload::covered).map(str::to_owned).collect();
        let verdict = self.api().check_settled();
        self.report_verdict(verdict);
        self.observe_client(ClientEvent::Model(ModelEvent::Covered(covered)));
    }
}
