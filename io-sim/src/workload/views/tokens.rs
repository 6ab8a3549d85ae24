//! The rules for which token a client presents, and for when it asks for the next.

use std::ops::Range;
use std::time::Duration;

use serde_json::Value;
use tigerchat_client_sim::ErrorCode;
use tigerchat_core::types::Instant;

use super::proxy::{Command, code_of};
use super::turn::millis;

/// A client need not ask for tokens more often than this, even if its token expires meanwhile.
const REFRESH_TIME_MIN: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Tokens {
    /// The token for the next `connect`. `None` once it is known to be unusable.
    current: Option<String>,
    /// A token that has arrived during a connection, until its `refresh` is answered.
    next: Option<String>,
    owes_refresh: bool,
    login: Option<Login>,
}

struct Login {
    at: Instant,
    /// The edge's time at that moment, since 1970.
    server_time: Duration,
    expires: Instant,
    /// When the client must ask for a token, unless it has done so.
    due: Option<Range<Instant>>,
}

impl Login {
    fn set_expiry(&mut self, reply: &Value) {
        self.expires = self.at.after(millis(&reply["expires_at"]).saturating_sub(self.server_time));
    }

    fn plan_refresh(&mut self, now: Instant) {
        let left = self.expires.max(now).since(now);
        self.due = Some(now.after(left / 3)..now.after((left * 3 / 4).max(REFRESH_TIME_MIN)));
    }
}

impl Tokens {
    pub(super) fn on_request(&mut self, now: Instant) -> Result<(), String> {
        if self.login.as_mut().is_some_and(|login| login.due.take().is_none_or(|due| now < due.start)) {
            return Err("asks for a token long before its own expires, or during a refresh".into());
        }
        Ok(())
    }

    /// Takes the answer of the token source.
    pub(super) fn on_token(&mut self, now: Instant, token: Option<String>) {
        match &mut self.login {
            Some(login) if token.is_none() => login.plan_refresh(now),
            Some(_) => {
                self.next = token;
                self.owes_refresh = true;
            }
            None => self.current = token.or(self.current.take()),
        }
    }

    pub(super) fn on_command(&mut self, command: &Command) -> Result<(), String> {
        let expected = match &*command.method {
            "connect" => &self.current,
            "refresh" => &self.next,
            _ => return Ok(()),
        };
        if command.params["token"].as_str() != expected.as_deref() {
            return Err(format!("sends {} with a token that was replaced or refused", command.method));
        }

        self.owes_refresh = false;
        Ok(())
    }

    pub(super) fn on_frame(&mut self, now: Instant, frame: &Value, command: Option<&Command>) {
        if let Some(welcome) = frame.get("connect") {
            let server_time = millis(&welcome["server_time"]);
            let login = self.login.insert(Login { at: now, server_time, expires: now, due: None });
            login.set_expiry(welcome);
            return login.plan_refresh(now);
        }

        match (command.map(|it| &*it.method), code_of(&frame["error"])) {
            (Some("refresh"), _) => {
                let token = self.next.take();
                let login = self.login.as_mut().expect("only a connected client has a next token");
                if let Some(reply) = frame.get("refresh") {
                    self.current = token;
                    login.set_expiry(reply);
                }
                login.plan_refresh(now);
            }
            (None | Some("connect"), Some(ErrorCode::TokenExpired))
            | (Some("connect"), Some(ErrorCode::Unauthenticated)) => self.on_unusable(),
            _ => {}
        }
    }

    pub(super) fn on_unusable(&mut self) {
        self.current = None;
    }

    pub(super) fn on_hang_up(&mut self) {
        self.login = None;
        self.current = self.next.take().or(self.current.take());
    }

    pub(super) fn on_idle(&self, now: Instant) -> Result<(), String> {
        let due = self.login.as_ref().and_then(|login| login.due.as_ref());
        if self.owes_refresh || due.is_some_and(|due| due.end <= now) {
            return Err("does not refresh its token in time".into());
        }
        Ok(())
    }
}
