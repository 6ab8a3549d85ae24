//! The frames of an application's calls, and the outcomes that may follow from them.
//!
//! Invariant: an application has one unanswered call of a method, and the SDK makes none of these by itself. So a
//! frame's method names its call. The exception is a `room_info` that only a timeline sends: with an epoch for the
//! user's role, or linearizable for "Mentions in a side panel" in `docs/clients/attention.md`.

use std::collections::BTreeMap;

use serde_json::Value;
use tigerchat_client_sim::{ErrorCode, Failure};
use tigerchat_core::types::Instant;

use super::proxy::{Command, code_of};
use super::replies;
use super::turn::{items, millis, number};

/// From the manual, and not from the client's table of methods.
const KEYED: [&str; 5] = ["room_delete", "revoke", "report", "user_delete", "handshake"];
const BOUND_TO_EPOCH: [&str; 4] = ["room_delete", "report", "handshake", "inbox_set"];

/// By method. `None` once the call has ended.
#[derive(Default)]
pub(super) struct Attempts(BTreeMap<&'static str, Option<Call>>);

#[derive(Default)]
struct Call {
    params: Value,
    /// The room's epoch, as far as the client knew it for certain.
    known_epoch: u64,
    begun: Instant,
    key: Option<String>,
    in_flight: Option<u64>,
    retry_from: Instant,
    doubt: Doubt,
    /// It has met a server without `conditions`, which may ignore its key.
    has_met_old_server: bool,
    /// The error of its last reply, or null for a success.
    answer: Option<Value>,
    /// Its result, after those of a reader's earlier calls.
    replies: Vec<Value>,
}

/// Whether an earlier attempt has an unknown outcome.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    #[default]
    None,
    /// A client may take any temporary error for that.
    Allowed,
    Required,
}

impl Call {
    fn is_answered(&self) -> bool {
        self.answer.as_ref().is_some_and(|error| error["temporary"] != true)
    }

    fn fault_of(&self, now: Instant, command: &Command, has_conditions: bool) -> Option<&'static str> {
        let method = &*command.method;
        let mut params = command.params.clone();
        params.as_object_mut()?.retain(|name, _| !["key", "epoch", "cluster"].contains(&name.as_str()));
        let is_bound = number(&command.params["epoch"]) >= self.known_epoch;
        let is_safe_to_repeat = method != "room_delete" || (self.key.is_some() && has_conditions);

        Some(if params != self.params {
            "with other parameters than the application gave"
        } else if self.in_flight.is_some() || self.is_answered() {
            "again, although its last attempt has not failed"
        } else if now < self.retry_from {
            "before `retry_after_ms` has passed"
        } else if method == "signal" && (now > self.begun || self.doubt > Doubt::None) {
            "late, or twice"
        } else if self.key.is_some() && self.key.as_deref() != command.key() {
            "without the key of its earlier attempt"
        } else if self.doubt == Doubt::Required && !is_safe_to_repeat {
            "again, although it may have been executed"
        } else if has_conditions && KEYED.contains(&method) && command.key().is_none() {
            "without a key"
        } else if has_conditions && BOUND_TO_EPOCH.contains(&method) && !is_bound {
            "without the epoch that it knew"
        } else {
            return None;
        })
    }

    /// Takes a result. If a reader must continue, this becomes its next call.
    fn on_result(&mut self, now: Instant, method: &str, result: &Value) -> Result<(), String> {
        self.replies.push(result.clone());
        if let Some(fault) = replies::fault_of(method, &self.params, &self.replies) {
            return Err(format!("gets {fault} for {method} {}: {result}", self.params));
        }

        if let Some(params) = replies::continuation(method, &self.params, &self.replies) {
            *self =
                Self { params, begun: now, replies: std::mem::take(&mut self.replies), ..Self::default() };
        }
        Ok(())
    }

    fn explains(&self, method: &str, failure: Option<&Failure>) -> bool {
        let has_answer = |code: u32| self.answer.as_ref().is_some_and(|error| error["code"] == code);
        let is_unrepeatable = KEYED.contains(&method) && self.has_met_old_server;
        match failure {
            None => self.answer == Some(Value::Null),
            Some(Failure::TimedOut) => !self.is_answered(),
            Some(Failure::Disconnected) => {
                method == "signal" || (is_unrepeatable && self.doubt > Doubt::None)
            }
            Some(Failure::Refused(error)) if error.kind() == Some(ErrorCode::Unsupported) => {
                // The next edge may lack the feature.
                method == "handshake" || self.params["notify"].is_string() || has_answer(error.code)
            }
            Some(Failure::Refused(error)) => {
                has_answer(error.code) && (self.key.is_none() || self.doubt < Doubt::Required)
            }
            Some(Failure::Uncertain(error)) => {
                let may_give_up = if error.temporary { is_unrepeatable } else { self.key.is_some() };
                has_answer(error.code) && self.doubt > Doubt::None && may_give_up
            }
            Some(_) => false,
        }
    }
}

impl Attempts {
    pub(super) fn begin(&mut self, now: Instant, method: &'static str, params: Value, known_epoch: u64) {
        let earlier =
            self.0.insert(method, Some(Call { params, known_epoch, begun: now, ..Call::default() }));
        assert!(earlier.flatten().is_none(), "two calls of {method} overlap");
    }

    /// When the unanswered call of a method began. Each call of a reader has its own timeout.
    pub(super) fn begun(&self, method: &str) -> Option<Instant> {
        Some(self.0.get(method)?.as_ref()?.begun)
    }

    pub(super) fn summary(&self, method: &str) -> Value {
        let call = self.0.get(method).and_then(Option::as_ref);
        replies::summary(method, call.map_or(&[], |call| call.replies.as_slice()))
    }

    /// Ends a call, and returns whether its frames explain its outcome.
    pub(super) fn end(&mut self, method: &str, failure: Option<&Failure>) -> bool {
        match self.0.get_mut(method).and_then(Option::take) {
            Some(call) => call.explains(method, failure),
            // The store judges read markers.
            None => matches!(failure, None | Some(Failure::TimedOut | Failure::Refused(_))),
        }
    }

    pub(super) fn on_command(
        &mut self,
        now: Instant,
        command: &Command,
        has_conditions: bool,
    ) -> Result<(), String> {
        let Command { id, method, params } = command;
        if method == "room_info" && (params["consistency"] == "linearizable" || !params["epoch"].is_null()) {
            return Ok(());
        }

        let Some(call) = self.0.get_mut(&**method) else { return Ok(()) };
        let call = call.as_mut().ok_or_else(|| format!("sends {method} {params} after its outcome"))?;
        if let Some(fault) = call.fault_of(now, command, has_conditions) {
            return Err(format!("sends {method} {params} {fault}: the call was {}", call.params));
        }

        call.key = command.key().map(Into::into);
        call.in_flight = Some(*id);
        call.has_met_old_server |= !has_conditions;
        Ok(())
    }

    pub(super) fn on_frame(&mut self, now: Instant, frame: &Value) -> Result<(), String> {
        let is_old = |welcome: &Value| items(&welcome["features"]).iter().all(|it| it != "conditions");
        for (method, call) in &mut self.0 {
            let Some(call) = call else { continue };
            call.has_met_old_server |= frame.get("connect").is_some_and(is_old);
            if call.in_flight.take_if(|id| frame["id"] == *id).is_none() {
                continue;
            }

            let error = &frame["error"];
            call.answer = Some(error.clone());
            call.retry_from = now.after(millis(&error["retry_after_ms"]));
            if code_of(error) == Some(ErrorCode::OutcomeUnknown) {
                call.doubt = Doubt::Required;
            } else if !call.is_answered() {
                call.doubt = call.doubt.max(Doubt::Allowed);
            } else if error.is_null() {
                call.on_result(now, method, &frame[*method])?;
            }
        }
        Ok(())
    }

    pub(super) fn on_hang_up(&mut self) {
        for call in self.0.values_mut().flatten() {
            call.retry_from = Instant(0);
            if call.in_flight.take().is_some() {
                call.doubt = Doubt::Required;
            }
        }
    }
}
