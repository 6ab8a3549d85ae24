//! The rules for when a client connects, pings and gives up, and for how many commands it has in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use tigerchat_client_sim::{Backoff, Cause, Config};
use tigerchat_core::types::Instant;

use super::proxy::Command;
use super::turn::{millis, number};

/// After this many failed attempts, at most one wait in eight is as short as the first.
const GROWN_AFTER: u32 = 3;
/// So many short waits in a row are no coincidence.
const SHORT_WAITS_MAX: u32 = 12;
/// The methods that no shard answers.
const OF_CONNECTION: [&str; 3] = ["connect", "refresh", "ping"];
/// Further methods that need not wait for the edge's limit of commands in flight.
const OF_SUBSCRIPTION: [&str; 5] = ["subscribe", "unsubscribe", "attention", "presence", "signal"];

pub(super) struct Pacing {
    backoff: Backoff,
    reply_timeout: Duration,
    /// The attempts since a connection last answered a command, or lasted as long as the longest wait.
    failures: u32,
    /// The attempts since an edge last accepted the client.
    refusals: u32,
    short_waits: u32,
    wait: Option<Wait>,
    link: Link,
}

/// The pause between two attempts.
struct Wait {
    /// The end of the part that the edge has asked for.
    earliest: Instant,
    latest: Instant,
    has_grown: bool,
}

#[derive(Default)]
struct Link {
    /// When each unanswered command was sent. Zero stands for the opening of the transport.
    sent_at: BTreeMap<u64, Instant>,
    welcome: Option<Welcome>,
    last_frame: Instant,
    has_pinged: bool,
    going_away: Option<Wait>,
}

#[derive(Clone, Copy)]
struct Welcome {
    at: Instant,
    ping: Duration,
    in_flight_max: u64,
}

impl Pacing {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            backoff: config.reconnect,
            reply_timeout: config.reply_timeout,
            failures: 0,
            refusals: 0,
            short_waits: 0,
            wait: None,
            link: Link::default(),
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.link.welcome.is_some()
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.link.welcome.is_some_and(|it| (self.link.sent_at.len() as u64) < it.in_flight_max)
    }

    /// Ends the pause. An attempt begins with a request for a token, or by dialing.
    pub(super) fn on_attempt(&mut self, now: Instant) -> Result<(), String> {
        let Some(Wait { earliest, latest, has_grown }) = self.wait.take() else { return Ok(()) };
        if !(earliest..=latest).contains(&now) {
            return Err(format!("connects again at {now:?}, and not from {earliest:?} to {latest:?}"));
        }

        if has_grown {
            let is_short = now.since(earliest) <= self.backoff.first;
            self.short_waits = if is_short { self.short_waits + 1 } else { 0 };
        }
        if self.short_waits == SHORT_WAITS_MAX {
            return Err("does not wait longer after further failed attempts".into());
        }
        Ok(())
    }

    pub(super) fn on_dial(&mut self, now: Instant) -> Result<(), String> {
        self.link.sent_at.insert(0, now);
        self.on_attempt(now)
    }

    pub(super) fn on_command(&mut self, now: Instant, command: &Command) -> Result<(), String> {
        let method = &*command.method;
        if !self.has_capacity() && !OF_CONNECTION.contains(&method) && !OF_SUBSCRIPTION.contains(&method) {
            return Err(format!("sends {method} beyond the edge's limit of commands in flight"));
        }

        self.link.sent_at.remove(&0);
        self.link.sent_at.insert(command.id, now);
        self.link.has_pinged |= method == "ping";
        Ok(())
    }

    pub(super) fn on_frame(&mut self, now: Instant, frame: &Value, command: Option<&Command>) {
        self.link.last_frame = now;
        self.link.has_pinged = false;
        if let Some(notice) = frame["push"].get("going_away") {
            let earliest = now.after(millis(&notice["delay_ms"]));
            let latest = earliest.after(millis(&notice["jitter_ms"]));
            self.link.going_away = Some(Wait { earliest, latest, has_grown: false });
        }

        let Some(command) = command else { return };
        self.link.sent_at.remove(&command.id);
        if let Some(welcome) = frame.get("connect") {
            let in_flight_max = number(&welcome["limits"]["inflight"]);
            self.link.welcome = Some(Welcome { at: now, ping: millis(&welcome["ping_ms"]), in_flight_max });
            self.refusals = 0;
        } else if frame["error"].is_null() && !OF_CONNECTION.contains(&&*command.method) {
            self.failures = 0;
        }
    }

    /// Begins the pause. It also lasts until a token that was requested arrives, at `token_at`.
    pub(super) fn on_failure(
        &mut self,
        now: Instant,
        cause: &Cause,
        token_at: Option<Instant>,
    ) -> Result<(), String> {
        if *cause == Cause::TimedOut && !self.has_timed_out(now) {
            return Err("gives up on an edge before any timeout".into());
        }

        let link = std::mem::take(&mut self.link);
        if link.welcome.is_some_and(|it| it.at.after(self.backoff.max) <= now) {
            self.failures = 0;
        }

        let asked_ms = if let Cause::Server(error) = cause { error.retry_after_ms } else { 0 };
        let earliest = now.after(Duration::from_millis(asked_ms));
        let limit = (self.backoff.first * 2_u32.saturating_pow(self.failures)).min(self.backoff.max);
        let has_grown = self.refusals >= GROWN_AFTER;
        let mut wait = link.going_away.unwrap_or(Wait { earliest, latest: earliest.after(limit), has_grown });
        wait.latest = wait.latest.max(token_at.unwrap_or(now));

        self.wait = Some(wait);
        self.failures += 1;
        self.refusals += 1;
        Ok(())
    }

    fn is_silent_for(&self, pings: u32, now: Instant) -> bool {
        self.link.welcome.is_some_and(|it| self.link.last_frame.after(pings * it.ping) <= now)
    }

    fn has_timed_out(&self, now: Instant) -> bool {
        self.is_silent_for(3, now) || self.link.sent_at.values().any(|at| at.after(self.reply_timeout) <= now)
    }

    pub(super) fn on_idle(&self, now: Instant) -> Result<(), String> {
        if self.has_timed_out(now) {
            return Err("stays with an edge that does not answer".into());
        }
        if self.is_silent_for(1, now) && !self.link.has_pinged {
            return Err("does not ping a silent edge".into());
        }
        Ok(())
    }
}
