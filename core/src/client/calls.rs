//! Commands without an idempotency key: reads, and the few writes that need none.

use alloc::collections::BTreeMap;
use alloc::string::String;

use super::context::{Context, Purpose};
use super::failure::Failure;
use super::frames::Reply;
use super::json::Json;
use super::output::{Output, Ticket};
use crate::errors::ErrorCode;
use crate::types::Instant;

/// The most calls that may wait for their outcome.
const CALLS_MAX: usize = 4096;

/// Whether a method without a key is harmless to repeat. A second `room_delete` could delete a new room of the same
/// name.
#[must_use]
pub fn is_repeatable(method: &str) -> bool {
    let reads =
        ["history", "members", "ping", "presence", "receipt", "room_info", "rooms", "status", "whoami"];
    reads.contains(&method) || ["direct_open", "read", "revoke", "room_open"].contains(&method)
}

#[derive(Debug)]
struct Call {
    method: String,
    params: Json,
    deadline: Instant,
    /// When it may be sent. `None` while it is in flight.
    send_at: Option<Instant>,
    failures: u32,
}

impl Call {
    /// A late signal would be wrong, so it never waits.
    fn is_signal(&self) -> bool {
        self.method == "signal"
    }
}

#[derive(Debug, Default)]
pub(super) struct Calls(BTreeMap<Ticket, Call>);

impl Calls {
    pub(super) fn add(
        &mut self,
        cx: &Context,
        ticket: Ticket,
        method: &str,
        params: Json,
    ) -> Result<(), Failure> {
        if self.0.len() >= CALLS_MAX {
            return Err(Failure::QueueFull);
        }
        let deadline = cx.now.after(cx.config.call_timeout);
        self.0.insert(
            ticket,
            Call { method: method.into(), params, deadline, send_at: Some(cx.now), failures: 0 },
        );
        Ok(())
    }

    pub(super) fn advance(&mut self, cx: &mut Context, is_connected: bool) {
        let mut in_flight = self.0.values().filter(|call| call.send_at.is_none()).count();
        self.0.retain(|ticket, call| {
            let is_due = is_connected && call.send_at.is_some_and(|at| at <= cx.now);
            let failure = if call.deadline <= cx.now {
                Failure::TimedOut
            } else if call.is_signal() && !is_connected {
                Failure::Disconnected
            } else if is_due && !cx.fits(&call.method, call.params.as_str()) {
                ErrorCode::FrameTooLarge.into()
            } else {
                if is_due
                    && (call.is_signal() || (in_flight < cx.limits.questions.max(1) && cx.has_capacity()))
                {
                    cx.send(Purpose::Call(*ticket), &call.method, &call.params);
                    call.send_at = None;
                    in_flight += 1;
                }
                return true;
            };
            cx.emit(Output::Answered(*ticket, Err(failure)));
            false
        });
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.0
            .values()
            .flat_map(|call| [call.send_at, Some(call.deadline)])
            .filter_map(|at| cx.future(at?))
            .min()
    }

    pub(super) fn on_reply(&mut self, cx: &mut Context, ticket: Ticket, reply: Reply<'_>) {
        let Some(call) = self.0.get_mut(&ticket) else { return };
        let result = match reply {
            Ok(result) => Ok(result.into()),
            Err(error) if !error.temporary || call.is_signal() => Err(Failure::of(error, false)),
            Err(error) if error.leaves_doubt() && !is_repeatable(&call.method) => {
                Err(Failure::of(error, true))
            }
            Err(error) => {
                call.send_at = Some(cx.retry_at(&error, call.failures));
                call.failures += 1;
                return;
            }
        };
        self.0.remove(&ticket);
        cx.emit(Output::Answered(ticket, result));
    }

    pub(super) fn on_disconnect(&mut self, cx: &mut Context) {
        self.0.retain(|ticket, call| {
            let may_resend = call.send_at.replace(cx.now).is_some() || is_repeatable(&call.method);
            if !may_resend {
                cx.emit(Output::Answered(*ticket, Err(Failure::Disconnected)));
            }
            may_resend
        });
    }

    pub(super) fn fail_all(&mut self, cx: &mut Context, failure: &Failure) {
        for ticket in core::mem::take(&mut self.0).into_keys() {
            cx.emit(Output::Answered(ticket, Err(failure.clone())));
        }
    }
}
