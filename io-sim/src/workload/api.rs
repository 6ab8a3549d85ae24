//! The workload of the [reference model](tigerchat_model), in a tenant of its own.
//!
//! Invariant: it has its own users, rooms and random stream, and is reported only as [`ModelEvent`]s.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tigerchat_core::edge::{Claims, Edge, TOKEN_LIFETIME_MAX, TokenError, TokenRules, TokenVerifier};
use tigerchat_core::types::{Instant, TenantId};
use tigerchat_model::{CLIENTS, Setup, Step, Violation, Workload};

use crate::faults::Drawn;
use crate::observe::history::clients::{ClientEvent, ModelEvent};
use crate::workload::tenants;
use crate::workload::users::{Kind, User};
use crate::world::clock::wall;
use crate::world::random::{Ppm, Random};
use crate::world::{Event, World};

const TENANT: TenantId = TenantId(4);
/// The share of the runs that could have it.
const WITH_MODEL: Ppm = 600_000;
const CALLS: u32 = 250;
/// The timer's period once all calls are made.
const IDLE: Duration = Duration::from_millis(100);
/// How long the last pushes may take at quiescence.
const CONVERGENCE: Duration = Duration::from_secs(10);
/// A token is this text and its claims. Signatures belong to the IO layer.
const UNSIGNED: &str = "unsigned.";

#[derive(Debug)]
pub(crate) struct ApiClients {
    workload: Workload,
    /// The index of its first client among the users.
    first: usize,
    period: Duration,
}

#[derive(Debug)]
struct Verifier(Arc<TokenRules>);

impl TokenVerifier for Verifier {
    fn verify(&self, token: &str) -> Result<(Claims, Arc<TokenRules>), TokenError> {
        let claims = token.strip_prefix(UNSIGNED).ok_or(TokenError::Invalid("the token has no known key"))?;
        Ok((Claims::parse(claims.as_bytes())?, self.0.clone()))
    }
}

impl ApiClients {
    /// Sometimes adds the model's clients to `users`. A small grid has no space for their rooms.
    pub(crate) fn sample(drawn: &Drawn, seed: u64, users: &mut Vec<User>) -> Option<Self> {
        let mut random = Random::new(seed, "model", 0);
        let fits = drawn.drill.is_none() && drawn.work.users > 0 && drawn.shape.spare_blocks == 0;
        if !fits || !random.chance(WITH_MODEL) {
            return None;
        }
        let first = users.len();
        for id in first..first + CLIENTS {
            let mut user =
                User::new(u32::try_from(id).expect("few users"), format!("client{id}"), Kind::Model);
            user.tenant = TENANT;
            user.breaks_at = drawn.breaks.map(|mean| Instant(0).after(random.waiting(mean)));
            users.push(user);
        }
        let (mut setup, shape) = (Setup::default(), &drawn.shape);
        (setup.methods, setup.calls, setup.has_small_tables) = (Edge::methods().collect(), CALLS, true);
        setup.skew = drawn.clocks.is_none().then_some(Duration::from_millis(1));
        setup.kept = match shape.room_messages {
            _ if shape.room_age_s > 0 || drawn.keeping.is_some() => Some(0),
            kept => (kept > 0).then_some(kept.into()),
        };
        let workload = Workload::new(setup, random.u64(), |claims| format!("{UNSIGNED}{claims}"));
        Some(Self { workload, first, period: Duration::from_millis(*random.pick(&[2, 5, 15])) })
    }

    pub(crate) fn apply(edge: &mut Edge) {
        let mut rules = TokenRules::new(TENANT, "model");
        (rules.max_lifetime, rules.server_tokens) = (TOKEN_LIFETIME_MAX, true);
        edge.set_token_verifier(Some(Arc::new(Verifier(Arc::new(rules)))));
    }

    pub(crate) fn are_done(&self) -> bool {
        self.workload.has_made_calls()
    }
}

/// Whether a room belongs to the model, by its qualified name.
pub(crate) fn is_model_room(room: &str) -> bool {
    tenants::split(room).0 == TENANT
}

impl World<'_> {
    fn api(&mut self) -> &mut ApiClients {
        self.users.api.as_mut().expect("the run has the model")
    }

    /// Passes something to the workload, with the time, and does what that asks for.
    fn drive_model(&mut self, user: usize, report: impl FnOnce(&mut Workload, usize, u64)) {
        let (now, api) = (wall(self.now).0, self.api());
        report(&mut api.workload, user - api.first, now);
        while let Some((client, step)) = self.api().workload.next_step() {
            let user = self.api().first + client;
            match step {
                Step::Open => {
                    self.connect_to_any_edge(user);
                    if self.users.users[user].attachment.is_none() {
                        self.api().workload.closed(client, now);
                    }
                }
                Step::Close => self.disconnect(user),
                Step::Send(frame) => {
                    let connection = self.users.users[user].attachment.as_ref().map(|it| it.connection);
                    let bytes = frame.to_string().into_bytes();
                    self.observe_client(ClientEvent::Model(ModelEvent::Sent { client, frame }));
                    self.send_input(connection.expect("the workload knows of each close"), bytes);
                }
            }
        }
    }

    /// The first client's timer serves all of them.
    pub(crate) fn wake_model(&mut self, user: usize) {
        let (now, healed, api) = (self.now, self.healed, self.api());
        if user != api.first {
            return;
        }
        if healed {
            api.workload.calm_down();
        }
        let pause = if api.are_done() { IDLE } else { api.period };
        self.schedule(now.after(pause), Event::User(user));
        for client in user..user + CLIENTS {
            if self.users.users[client].breaks_at.is_some_and(|at| at <= now) {
                self.break_user_connection(client);
            }
        }
        let mut verdict = Ok(());
        self.drive_model(user, |workload, _, now| verdict = workload.tick(now));
        self.report_verdict(verdict);
    }

    fn report_verdict(&mut self, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict {
            self.observe_client(ClientEvent::Model(ModelEvent::Violated(violation.to_string())));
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
        let frame: Value = serde_json::from_slice(payload).expect("edges send JSON");
        let client = user - self.api().first;
        self.drive_model(user, |workload, client, now| workload.received(client, &frame, now));
        self.observe_client(ClientEvent::Model(ModelEvent::Received { client, frame }));
    }

    /// At quiescence, waits for the last pushes, and reports what the model has judged.
    pub(crate) fn settle_model(&mut self) {
        if self.users.api.is_none() {
            return;
        }
        let deadline = self.now.after(CONVERGENCE);
        while !self.stopped && self.now < deadline && self.api().workload.check_settled().is_err() {
            self.run_until(self.now.after(IDLE));
        }
        let workload = &self.api().workload;
        let (verdict, covered) = (workload.check_settled(), workload.covered().map(str::to_owned).collect());
        self.report_verdict(verdict);
        self.observe_client(ClientEvent::Model(ModelEvent::Covered(covered)));
    }
}
