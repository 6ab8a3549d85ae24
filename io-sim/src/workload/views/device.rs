//! The driver of an application's client: its process, its store, its tokens and its connection.

use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_client_sim::{Backoff, Cause, Config, ErrorCode, Output, Process, Records, Session, State};
use tigerchat_core::types::Instant;

use super::attempts::Attempts;
use super::conduct::Conduct;
use super::inbox::InboxNews;
use super::pacing::Pacing;
use super::proxy::{Command, Input, Proxy, code_of, error};
use super::store::Store;
use super::tokens::Tokens;
use super::turn::{CONDUCT, OUTBOX, RESUME, Turn, VIEWS, items, text};
use super::{BACKEND, TENANT};
use crate::world::clock::wall;
use crate::world::random::Random;
use crate::world::sockets::signed_token;

/// The lifetime of a short token, in seconds.
const TOKEN_LIFETIME_S: u64 = 3;
/// The close code after which a client needs a new token.
const TOKEN_EXPIRED: u16 = 3005;

pub(super) struct Device {
    /// Its index among the run's users.
    pub(super) user: usize,
    pub(super) config: Config,
    pub(super) process: Process,
    pub(super) store: Store,
    pub(super) proxy: Proxy,
    pub(super) conduct: Conduct,
    pub(super) attempts: Attempts,
    pub(super) inbox_news: InboxNews,
    pacing: Pacing,
    tokens: Tokens,
    /// How often a connection had another cluster id than the one before it.
    pub(super) cluster_changes: u32,
    pub(super) is_closed: bool,
    pub(super) backlog: usize,
    /// When the token source answers.
    token_at: Option<Instant>,
    pub(super) has_connected: bool,
    /// When the session last had nothing more to do.
    idle_at: Option<Instant>,
}

impl Device {
    pub(super) fn new(
        name: &str,
        user: usize,
        edges: usize,
        may_imitate_forks: bool,
        random: &mut Random,
    ) -> Self {
        let is_user = name != BACKEND;
        let imitates_forks = may_imitate_forks && is_user && random.below(3) == 0;

        // Runs last a few seconds, so all times are shorter than in production.
        let mut config = Config::default();
        config.edges = edges;
        config.reconnect = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(400) };
        config.reply_timeout = Duration::from_millis(*random.pick(&[700, 1500, 3000]));
        config.call_timeout = Duration::from_millis(*random.pick(&[1000, 4000]));
        config.outbox_max = *random.pick(&[6, 24, 24]);
        config.pipeline = *random.pick(&[1, 1, 1, 3]);
        config.verify_chain = (!imitates_forks).then_some(TENANT);
        config.acting_as = (is_user && random.below(10) == 0).then(|| name.into());
        config.has_token_source = true;
        config.takes_notices = true;
        config.user = Some(name.into());

        let backlog = *random.pick(&[4, 8, 1024]);
        let records = Records::new(*random.pick(&[0, 1, 20, 20]));
        let process =
            Process::start(config.clone(), random.bytes(), Instant(0), Vec::new(), records, backlog);
        Self {
            user,
            process: process.expect("the store is empty"),
            store: Store::new(user, config.pipeline),
            proxy: Proxy::new(*random.pick(&[0, 4, 12]), imitates_forks),
            conduct: Conduct::new(edges, None),
            attempts: Attempts::default(),
            inbox_news: InboxNews::default(),
            pacing: Pacing::new(&config),
            tokens: Tokens::default(),
            config,
            cluster_changes: 0,
            is_closed: false,
            backlog,
            token_at: None,
            has_connected: false,
            idle_at: None,
        }
    }

    /// Replaces the process with a new one on the same store.
    pub(super) fn restart(&mut self, turn: &mut Turn<'_, '_>, records: Records) {
        self.proxy.hang_up(turn);
        let seed = turn.scene.random.bytes();
        let process =
            Process::start(self.config.clone(), seed, turn.now(), self.store.load(), records, self.backlog);

        self.process = process.expect("the store is valid");
        self.conduct = Conduct::new(self.config.edges, self.config.cluster.clone());
        self.attempts = Attempts::default();
        self.pacing = Pacing::new(&self.config);
        self.tokens = Tokens::default();
        self.is_closed = false;
        self.token_at = None;
        self.has_connected = false;
        self.idle_at = None;
    }

    /// Ends the client in one of the ways after which it must not connect again.
    pub(super) fn close(&mut self, turn: &mut Turn<'_, '_>) {
        let now = turn.now();
        let revoked = json!({"error": error(ErrorCode::TokenRevoked, 0)}).to_string();
        let close_code = turn.pick(&[3500, 3502, 3999]);
        let way = turn.scene.random.below(if self.pacing.is_connected() { 4 } else { 2 });

        self.end_with(turn, |session| match way {
            0 => session.close(),
            1 => session.log_out(),
            2 => session.on_frame(now, revoked.as_bytes()),
            _ => session.on_close(now, Cause::CloseCode(close_code)),
        });
    }

    fn end_with(&mut self, turn: &mut Turn<'_, '_>, input: impl FnOnce(&mut Session)) {
        self.is_closed = true;
        self.input(turn, input);
        if !matches!(*self.process.client().state().borrow(), State::Closed(_)) {
            let what = "continues after a logout, a revocation, a final close code or a change of user";
            turn.violate(CONDUCT, what);
        }
    }

    /// Whether the client has had a connection, and lost it.
    pub(super) fn is_offline(&self) -> bool {
        self.has_connected && !self.pacing.is_connected()
    }

    /// Requires that the next write reaches the store with these fields, unless the outbox is full.
    pub(super) fn expect_write(&mut self, fields: Value) {
        if self.process.client().pending_writes() < self.config.outbox_max {
            self.store.expected.push(fields);
        }
    }

    /// Checks that nothing was due before now. Other inputs would hide a timer that the session has failed to ask for.
    pub(super) fn check_deadline(&mut self, turn: &mut Turn<'_, '_>) {
        let before = Instant(turn.now().0.saturating_sub(1));
        if self.idle_at.take().is_some_and(|at| at < before) {
            let outputs = self.process.input(|session| session.advance(before));
            if !outputs.is_empty() {
                turn.violate(CONDUCT, format_args!("had {outputs:?} due before the deadline that it gave"));
            }
        }
    }

    /// Passes on the inputs that have arrived, and advances the session. Returns whether anything happened.
    pub(super) fn exchange(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        let now = turn.now();
        let mut is_active = self.input(turn, |_| {});
        if self.token_at.take_if(|at| *at <= now).is_some() {
            let token = self.token(turn);
            self.tokens.on_token(now, token.clone().ok());
            is_active |= self.input(turn, |session| session.on_token(now, token));
        }

        while let Some(input) = self.proxy.receive(turn) {
            is_active = true;
            match input {
                Input::Opened => _ = self.input(turn, |session| session.on_open(now)),
                Input::Closed(cause) => {
                    if cause == Cause::CloseCode(TOKEN_EXPIRED) {
                        self.tokens.on_unusable();
                    }
                    self.input(turn, |session| session.on_close(now, cause));
                }
                Input::Frame(frame, value) => self.on_frame(turn, &frame, value),
            }
        }
        self.input(turn, |session| session.advance(now)) || is_active
    }

    fn on_frame(&mut self, turn: &mut Turn<'_, '_>, frame: &str, mut value: Value) {
        let now = turn.now();
        if value["connect"].is_object() && self.has_connected && !turn.scene.is_at_rest && turn.percent(1) {
            turn.note("has got the token of another user");
            value["connect"]["user"] = json!("stranger");
            return self.end_with(turn, |session| session.on_frame(now, value.to_string().as_bytes()));
        }

        turn.note(format_args!("<- {frame}"));
        let command = self.conduct.on_frame(now, &value);
        let command = command.as_ref();
        if let Some(command) = command {
            check_replacement(turn, command, &value["error"]);
        }

        self.pacing.on_frame(now, &value, command);
        self.tokens.on_frame(now, &value, command);
        judge(turn, CONDUCT, self.attempts.on_frame(now, &value));
        self.inbox_news.on_frame(&value);
        self.store.on_frame(&value, command);
        self.input(turn, |session| session.on_frame(now, frame.as_bytes()));
    }

    /// Ends a turn, and returns when the next is due.
    pub(super) fn rest(&mut self, turn: &mut Turn<'_, '_>) -> Option<Instant> {
        self.idle_at = Some(turn.now());
        if !self.is_closed {
            judge(turn, CONDUCT, self.conduct.on_idle());
            judge(turn, CONDUCT, self.pacing.on_idle(turn.now()));
            judge(turn, CONDUCT, self.tokens.on_idle(turn.now()));
            judge(turn, OUTBOX, self.store.check_delays(&self.process.client().delays().borrow()));
            judge(turn, VIEWS, self.store.refusals.check_client(self.process.client()));
            if self.pacing.has_capacity() {
                judge(turn, OUTBOX, self.store.check_progress());
            }
        }

        let counted = self.process.client().pending_writes();
        let stored = self.store.writes().count();
        if counted != stored && !self.is_closed {
            turn.violate(OUTBOX, format_args!("counts {counted} pending writes, but stores {stored}"));
        }
        if let Some(fields) = self.store.expected.pop() {
            turn.violate(OUTBOX, format_args!("has not stored {fields}"));
        }
        if let Some(marker) = self.store.expected_markers.pop() {
            turn.violate(OUTBOX, format_args!("has not stored {marker:?}"));
        }
        [self.process.deadline(), self.token_at, self.proxy.deadline()].into_iter().flatten().min()
    }

    fn token(&mut self, turn: &mut Turn<'_, '_>) -> Result<String, String> {
        let is_faulty = !turn.scene.is_at_rest;
        if is_faulty && turn.percent(10) {
            self.conduct.on_missing_token();
            return Err("the token source is down".into());
        }

        let subject = if self.config.acting_as.is_some() { BACKEND } else { turn.name };
        let mut claims = json!({"sub": subject, "server": subject == BACKEND});
        // Three bad tokens end a client that has never connected.
        if is_faulty && self.has_connected && turn.percent(10) {
            return Ok("an error page".into());
        }
        if is_faulty && turn.world.drawn.clocks.is_none() && self.has_connected && turn.percent(50) {
            claims["exp"] = json!(wall(turn.now()).0 / 1_000_000_000 + TOKEN_LIFETIME_S);
            return Ok(format!("t{}.{claims}", TENANT.0));
        }
        Ok(signed_token(TENANT, claims))
    }

    /// Gives the session input, and carries out its outputs. Returns whether it had any.
    fn input(&mut self, turn: &mut Turn<'_, '_>, input: impl FnOnce(&mut Session)) -> bool {
        let outputs = self.process.input(input);
        let has_outputs = !outputs.is_empty();
        outputs.into_iter().for_each(|output| self.carry_out(turn, output));
        has_outputs
    }

    fn carry_out(&mut self, turn: &mut Turn<'_, '_>, output: Output) {
        match output {
            Output::NeedToken => {
                judge(turn, CONDUCT, self.tokens.on_request(turn.now()));
                judge(turn, CONDUCT, self.pacing.on_attempt(turn.now()));
                self.token_at = Some(turn.within_ms(30));
            }
            Output::Dial(edge) => {
                judge(turn, CONDUCT, self.conduct.on_dial(edge));
                judge(turn, CONDUCT, self.pacing.on_dial(turn.now()));
                self.proxy.dial(turn, self.user, edge);
            }
            Output::HangUp => {
                self.conduct.on_hang_up();
                self.tokens.on_hang_up();
                self.attempts.on_hang_up();
                self.store.on_hang_up();
                self.proxy.hang_up(turn);
            }
            Output::Send(frame) => self.send(turn, frame),
            Output::Save(write) => {
                let verdict = self.store.save(turn, write);
                judge(turn, OUTBOX, verdict);
            }
            Output::Remove(ticket) => judge(turn, OUTBOX, self.store.remove(ticket)),
            Output::Written(ticket, result) => {
                let verdict =
                    self.store.on_outcome(turn, ticket, &result, self.conduct.has_feature("people"));
                judge(turn, OUTBOX, verdict);
            }
            Output::State(state) => self.on_state(turn, state),
            Output::Answered(..) | Output::Room(..) | Output::Inbox(..) => {}
        }
    }

    fn send(&mut self, turn: &mut Turn<'_, '_>, frame: String) {
        turn.note(format_args!("-> {frame}"));
        let command = Command::parse(&frame);
        if let Some(command) = &command {
            let has_conditions = self.conduct.has_feature("conditions");
            judge(turn, OUTBOX, self.store.on_command(command, has_conditions));
            judge(turn, CONDUCT, self.conduct.on_command(turn.now(), command));
            judge(turn, CONDUCT, self.pacing.on_command(turn.now(), command));
            judge(turn, CONDUCT, self.tokens.on_command(command));
            judge(turn, CONDUCT, self.attempts.on_command(turn.now(), command, has_conditions));
        } else {
            self.conduct.on_pong();
        }
        self.proxy.send(turn, frame, command);
    }

    fn on_state(&mut self, turn: &mut Turn<'_, '_>, state: State) {
        match state {
            State::Connected(connected) if connected.user != turn.name => {
                turn.violate(CONDUCT, format_args!("is connected as {}", connected.user));
            }
            State::Connected(connected) => {
                let before = self.config.cluster.replace(connected.cluster);
                self.cluster_changes += u32::from(before.is_some() && before != self.config.cluster);
                self.has_connected = true;
            }
            State::Closed(_) if self.is_closed => {}
            State::Closed(_) | State::Reconnecting(Cause::Protocol) => {
                turn.violate(CONDUCT, format_args!("gives up on a correct server: {state:?}"));
            }
            State::Reconnecting(cause) => {
                turn.note(format_args!("reconnects: {cause}"));
                judge(turn, CONDUCT, self.pacing.on_failure(turn.now(), &cause, self.token_at));
            }
            State::Connecting => {}
        }
    }
}

/// No edge may take the id of one of the cluster's forks for that of another cluster, however far behind it is.
fn check_replacement(turn: &mut Turn<'_, '_>, command: &Command, error: &Value) {
    if code_of(error) != Some(ErrorCode::ClusterReplaced) || !items(&error["forks"]).is_empty() {
        return;
    }

    let seen = text(&command.params.get("since").unwrap_or(&command.params)["cluster"]);
    if turn.world.cluster.seen.directory.lineage().forks().iter().any(|fork| fork.id.to_string() == seen) {
        turn.violate(RESUME, format_args!("is told that the fork {seen} is another cluster: {error}"));
    }
}

fn judge(turn: &mut Turn<'_, '_>, checker: &'static str, verdict: Result<(), String>) {
    if let Err(what) = verdict {
        turn.violate(checker, what);
    }
}
