//! The connection's life cycle: tokens, the choice of an edge, backoff and liveness.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::context::{Context, Purpose};
use super::failure::{Failure, ServerError};
use super::frames::{GoingAway, Welcome};
use super::json::quoted;
use super::output::{Cause, Connected, Output, State};
use crate::errors::ErrorCode;
use crate::methods::Feature;
use crate::types::{Instant, TenantId};

/// Consecutive refusals of tokens after which the session ends, unless their source has worked before.
const REFUSED_TOKENS_MAX: u32 = 3;
/// Consecutive errors about an unreachable shard, after which another edge is tried.
const SHARD_ERRORS_MAX: u32 = 16;
/// The longest wait that an edge can ask for before a reconnect.
const ASKED_WAIT_MAX: Duration = Duration::from_secs(300);
/// The shortest time between two requests for a token on one connection.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The shortest ping interval that is honoured.
const PING_MIN: Duration = Duration::from_millis(100);
const NEVER: Instant = Instant(u64::MAX);

/// How a connection ends.
pub(super) enum End {
    /// Reconnect, after the usual backoff and not before this wait.
    Retry(Cause, Duration),
    /// Reconnect after exactly this wait.
    Move(Cause, Duration),
    Stop(Failure),
}

impl From<Cause> for End {
    fn from(cause: Cause) -> Self {
        Self::Retry(cause, Duration::ZERO)
    }
}

impl From<ServerError> for End {
    fn from(error: ServerError) -> Self {
        let wait = Duration::from_millis(error.retry_after_ms);
        Self::Retry(Cause::Server(error.into()), wait)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Until the backoff ends and there is a token.
    Waiting(Instant),
    /// Until the transport opens or this deadline passes.
    Dialing(Instant),
    /// `connect` is unanswered.
    Greeting,
    /// Connected since then.
    Ready(Instant),
    Closed,
}

struct Token {
    text: String,
    /// An edge has accepted it, so a refusal may only mean that it is outdated.
    was_accepted: bool,
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    phase: Phase,
    edge: usize,
    /// Attempts since a connection last proved useful.
    failures: u32,
    shard_errors: u32,
    refused_tokens: u32,
    token: Option<Token>,
    /// The token of an unanswered `refresh`.
    next_token: Option<Token>,
    awaits_token: bool,
    refresh_at: Instant,
    expires: Instant,
    pub(super) user: Option<String>,
    pub(super) tenant: Option<TenantId>,
    /// The tenant of the current token has been checked. An edge refuses a `refresh` that would change it.
    is_tenant_checked: bool,
    /// While the tenant is being checked: the news of the connection, which the application gets afterwards.
    withheld: Option<Vec<Output>>,
    ping: Duration,
    /// When the last frame arrived, or the ping that followed it was sent.
    last_received: Instant,
    has_pinged: bool,
}

impl Connection {
    pub(super) fn new(cx: &mut Context) -> Self {
        let edge = cx.up_to(cx.config.edges.saturating_sub(1) as u64);
        Self {
            phase: Phase::Waiting(cx.now),
            edge: usize::try_from(edge).expect("below a usize"),
            failures: 0,
            shard_errors: 0,
            refused_tokens: 0,
            token: None,
            next_token: None,
            awaits_token: false,
            refresh_at: NEVER,
            expires: NEVER,
            user: None,
            tenant: cx.config.tenant,
            is_tenant_checked: false,
            withheld: None,
            ping: Duration::MAX,
            last_received: cx.now,
            has_pinged: false,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Ready(_)) && self.withheld.is_none()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// Whether the transport is open.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Greeting | Phase::Ready(_))
    }

    pub(super) fn has_transport(&self) -> bool {
        self.is_open() || matches!(self.phase, Phase::Dialing(_))
    }

    pub(super) fn advance(&mut self, cx: &mut Context) -> Result<(), End> {
        let now = cx.now;
        if reply_deadline(cx) <= now {
            return Err(Cause::TimedOut.into());
        }
        match self.phase {
            Phase::Waiting(until) if until <= now && !self.awaits_token => {
                self.token.take_if(|token| token.was_accepted && self.refresh_at <= now);
                if self.token.is_none() {
                    self.request_token(cx);
                } else {
                    self.phase = Phase::Dialing(now.after(cx.config.reply_timeout));
                    cx.emit(Output::Dial(self.edge));
                }
            }
            Phase::Dialing(deadline) if deadline <= now => return Err(Cause::TimedOut.into()),
            Phase::Ready(_) => {
                if self.refresh_deadline() <= now {
                    self.request_token(cx);
                }
                // Only a reply shows that the connection is alive, and the edge does not answer `{}`.
                if self.silence_deadline() <= now {
                    if core::mem::replace(&mut self.has_pinged, true) {
                        return Err(Cause::TimedOut.into());
                    }
                    self.last_received = now;
                    cx.send(Purpose::Ping, "ping", "{}");
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn deadline(&self, cx: &Context) -> Instant {
        match self.phase {
            Phase::Waiting(_) if self.awaits_token => NEVER,
            Phase::Waiting(at) | Phase::Dialing(at) => at,
            Phase::Greeting => reply_deadline(cx),
            Phase::Ready(_) => reply_deadline(cx).min(self.silence_deadline()).min(self.refresh_deadline()),
            Phase::Closed => NEVER,
        }
    }

    /// When to ping, or to give up after a ping. The edge itself allows twice the interval.
    fn silence_deadline(&self) -> Instant {
        self.last_received.after(self.ping.saturating_mul(if self.has_pinged { 2 } else { 1 }))
    }

    fn refresh_deadline(&self) -> Instant {
        let is_busy = self.awaits_token || self.next_token.is_some() || self.withheld.is_some();
        if is_busy { NEVER } else { self.refresh_at }
    }

    fn request_token(&mut self, cx: &mut Context) {
        self.awaits_token = true;
        cx.emit(Output::NeedToken);
    }

    pub(super) fn on_token(&mut self, cx: &mut Context, token: Result<String, String>) -> Result<(), End> {
        if !core::mem::take(&mut self.awaits_token) || self.is_closed() {
            return Ok(());
        }
        match (token, self.is_ready()) {
            (Ok(text), true) => {
                cx.send(Purpose::Refresh, "refresh", format_args!(r#"{{"token":{}}}"#, quoted(&text)));
                self.next_token = Some(Token { text, was_accepted: true });
            }
            (Ok(text), false) => self.token = Some(Token { text, was_accepted: false }),
            (Err(_), true) => self.plan_refresh(cx, 2),
            (Err(what), false) => return Err(Cause::NoToken(what).into()),
        }
        Ok(())
    }

    /// Takes the token for the next connection, in place of any that was requested.
    pub(super) fn set_token(&mut self, text: String) {
        self.token = Some(Token { text, was_accepted: false });
        self.next_token = None;
        self.awaits_token = false;
    }

    /// Plans the next refresh for when one part in `parts` of the token's remaining time is left.
    fn plan_refresh(&mut self, cx: &Context, parts: u32) {
        let left = self.expires.since(cx.now);
        let wait = (left - left / parts).max(REFRESH_INTERVAL_MIN);
        self.refresh_at = if self.expires == NEVER { NEVER } else { cx.now.after(wait) };
    }

    fn note_expiry(&mut self, cx: &Context, expires_at: Option<u64>) {
        let left = expires_at.map(|at| Duration::from_millis(at.saturating_sub(cx.edge_ms())));
        self.expires = left.map_or(NEVER, |left| cx.now.after(left));
        self.plan_refresh(cx, 3);
    }

    /// Handles the reply to `refresh`. After a refusal, the old token stays in force.
    pub(super) fn on_refreshed(&mut self, cx: &Context, expires_at: Result<Option<u64>, ServerError>) {
        let token = self.next_token.take();
        match expires_at {
            Ok(expires_at) => {
                self.token = token;
                self.note_expiry(cx, expires_at);
            }
            Err(_) => self.plan_refresh(cx, 2),
        }
    }

    pub(super) fn on_open(&mut self, cx: &mut Context) {
        let (Phase::Dialing(_), Some(token)) = (self.phase, &self.token) else { return };
        self.is_tenant_checked &= token.was_accepted;

        let mut params = format!(r#""token":{}"#, quoted(&token.text));
        for (name, value) in [("cluster", cx.cluster.current()), ("as", cx.config.acting_as.as_ref())] {
            params.extend(value.map(|value| format!(r#","{name}":{}"#, quoted(value))));
        }
        let floors: Vec<String> =
            cx.floors.iter().map(|(shard, op)| format!(r#""{shard}":"{op}""#)).collect();
        cx.send(
            Purpose::Connect,
            "connect",
            format_args!(r#"{{{params},"floors":{{{}}}}}"#, floors.join(",")),
        );
        self.phase = Phase::Greeting;
    }

    pub(super) fn on_welcome(&mut self, cx: &mut Context, welcome: Welcome) -> Result<(), End> {
        let Welcome { user, cluster, recoveries, ping_ms, server_time, expires_at, limits, features } =
            welcome;
        let is_unexpected = cx.config.user.as_ref().is_some_and(|expected| *expected != user);
        if is_unexpected || *self.user.get_or_insert_with(|| user.clone()) != user {
            return Err(End::Stop(Failure::UserChanged));
        }
        (cx.limits, cx.edge_clock, cx.edge_lead_ms) = (limits, (cx.now, server_time), 0);
        self.note_expiry(cx, expires_at);
        self.token.iter_mut().for_each(|token| token.was_accepted = true);
        (self.phase, self.refused_tokens, self.shard_errors) = (Phase::Ready(cx.now), 0, 0);
        (self.ping, cx.cluster.is_recovered) = (Duration::from_millis(ping_ms).max(PING_MIN), recoveries > 0);
        cx.cluster.adopt(&cluster);
        cx.histories.note_login(&cluster);
        let is_listed = |feature: Feature| features.iter().any(|name| name == feature.name());
        cx.has_conditions = is_listed(Feature::Conditions);
        cx.has_people = is_listed(Feature::People);
        cx.has_global = is_listed(Feature::Global);
        cx.has_encryption = is_listed(Feature::Encryption);
        cx.has_accounts = is_listed(Feature::Accounts);
        cx.has_attention = is_listed(Feature::Attention);
        cx.needs_presence = false;

        if cx.config.checks_tenant && !self.is_tenant_checked {
            self.withheld = Some(Vec::new());
            cx.send(Purpose::Identify, "whoami", "{}");
        }
        self.report(
            cx,
            Output::State(State::Connected(Connected { edge: self.edge, user, cluster, limits, features })),
        );
        Ok(())
    }

    /// Passes on news of the connection, once its tenant is checked.
    pub(super) fn report(&mut self, cx: &mut Context, output: Output) {
        match &mut self.withheld {
            Some(withheld) => withheld.push(output),
            None => cx.emit(output),
        }
    }

    /// Handles the result of `whoami`. Users of two tenants can have the same name.
    pub(super) fn on_identified(&mut self, cx: &mut Context, tenant: Option<TenantId>) -> Result<(), End> {
        if tenant.is_some_and(|tenant| *self.tenant.get_or_insert(tenant) != tenant) {
            return Err(End::Stop(Failure::UserChanged));
        }

        self.is_tenant_checked = true;
        for output in self.withheld.take().unwrap_or_default() {
            cx.emit(output);
        }
        Ok(())
    }

    /// Decides what follows a refusal of `connect`.
    pub(super) fn on_refused(&mut self, cx: &Context, error: ServerError) -> End {
        let has_source = cx.config.has_token_source;
        let may_retry = match error.kind() {
            Some(kind)
                if kind == ErrorCode::TokenExpired || (kind == ErrorCode::Unauthenticated && has_source) =>
            {
                self.token = None;
                self.refused_tokens = self.refused_tokens.saturating_add(1);
                // A source that has worked before is probably returning an error page or a cached token.
                self.refused_tokens < REFUSED_TOKENS_MAX || (has_source && self.user.is_some())
            }
            Some(ErrorCode::Unauthenticated | ErrorCode::TokenRevoked) => {
                self.token.take().is_some_and(|token| token.was_accepted)
            }
            _ => error.temporary,
        };
        if may_retry { error.into() } else { End::Stop(Failure::of(error, false)) }
    }

    /// Handles an error without an id, which precedes the end of the connection.
    pub(super) fn on_notice(&mut self, error: ServerError) -> End {
        match error.kind() {
            Some(ErrorCode::TokenRevoked) => return End::Stop(Failure::of(error, false)),
            Some(ErrorCode::TokenExpired) => self.token = None,
            _ => {}
        }
        error.into()
    }

    pub(super) fn on_close_code(&mut self, code: u16) -> End {
        match code {
            3005 => self.on_notice(ErrorCode::TokenExpired.into()),
            3502 => self.on_notice(ErrorCode::TokenRevoked.into()),
            3500..=3999 => End::Stop(Failure::Rejected { close_code: code }),
            _ => Cause::CloseCode(code).into(),
        }
    }

    pub(super) fn on_going_away(cx: &mut Context, notice: &GoingAway) -> End {
        let wait = Duration::from_millis(notice.delay_ms.saturating_add(cx.up_to(notice.jitter_ms)));
        End::Move(Cause::Server(ServerError::from(ErrorCode::GoingAway).into()), wait)
    }

    pub(super) fn on_frame(&mut self, now: Instant) {
        (self.last_received, self.has_pinged) = (now, false);
    }

    /// Judges the edge by its reply to a command that needs the shard.
    pub(super) fn on_reply(&mut self, cx: &Context, error: Option<&ServerError>) -> Result<(), End> {
        let Some(error) = error else {
            (self.failures, self.shard_errors) = (0, 0);
            return Ok(());
        };
        match error.kind() {
            Some(ErrorCode::GoingAway | ErrorCode::TooManyEdges) => self.shard_errors = SHARD_ERRORS_MAX,
            Some(ErrorCode::NoLeader | ErrorCode::Behind | ErrorCode::OutcomeUnknown) => {
                self.shard_errors = self.shard_errors.saturating_add(1);
            }
            // The edge listed its features before it knew the shard's release. It knows better now.
            Some(ErrorCode::UpgradePending) if cx.has_conditions => {
                self.shard_errors = self.shard_errors.saturating_add(SHARD_ERRORS_MAX / 4);
            }
            _ => {}
        }
        let may_improve = cx.config.edges > 1 || error.kind() == Some(ErrorCode::UpgradePending);
        let should_move = self.shard_errors >= SHARD_ERRORS_MAX && may_improve;
        if should_move { Err(error.clone().into()) } else { Ok(()) }
    }

    /// Drops the transport, and plans the next attempt unless `end` is final.
    pub(super) fn end(&mut self, cx: &mut Context, end: End) {
        if self.has_transport() {
            cx.emit(Output::HangUp);
        }
        cx.in_flight.clear();
        self.withheld = None;
        if let Some(token) = self.next_token.take() {
            self.token = Some(Token { was_accepted: false, ..token });
        }
        let backoff = cx.config.reconnect;
        if matches!(self.phase, Phase::Ready(since) if since.after(backoff.max) <= cx.now) {
            self.failures = 0;
        }
        let (cause, wait) = match end {
            End::Retry(cause, least) => {
                (cause, least.saturating_add(cx.jitter(backoff.limit(self.failures))))
            }
            End::Move(cause, wait) => (cause, wait),
            End::Stop(failure) => {
                self.phase = Phase::Closed;
                return cx.emit(Output::State(State::Closed(failure)));
            }
        };
        self.failures = self.failures.saturating_add(1);
        self.edge = (self.edge + 1) % cx.config.edges.max(1);
        self.phase = Phase::Waiting(cx.now.after(wait.min(ASKED_WAIT_MAX.max(backoff.max))));
        cx.emit(Output::State(State::Reconnecting(cause)));
    }
}

fn reply_deadline(cx: &Context) -> Instant {
    cx.in_flight.first_key_value().map_or(NEVER, |(_, (_, sent))| sent.after(cx.config.reply_timeout))
}
