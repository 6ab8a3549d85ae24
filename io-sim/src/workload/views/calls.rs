//! An application's unanswered commands. Each must end, and a call by its timeout.

use std::time::Duration;

use serde_json::Value;
use tigerchat_client_sim::{Commands, Error, ErrorCode, Failure, Pending, Receipt, Ticket};
use tigerchat_core::types::Instant;

use super::device::Device;
use super::turn::{CONDUCT, OUTBOX, Turn, ready};

#[derive(Default)]
pub(super) struct Calls {
    calls: Vec<Call>,
    writes: Vec<Pending<Receipt>>,
}

struct Call {
    method: &'static str,
    deadline: Instant,
    outcome: Pending<Value>,
}

impl Calls {
    /// Takes over the writes that a new process has found in its store.
    pub(super) fn recovered(device: &Device) -> Self {
        let writes = device.process.client().recovered().into_iter().map(|(_, outcome)| outcome).collect();
        Self { calls: Vec::new(), writes }
    }

    pub(super) fn call(&mut self, device: &Device, now: Instant, method: &'static str, params: &Value) {
        let outcome = device.process.client().call(method, params);
        self.calls.push(Call { method, deadline: now.after(device.config.call_timeout), outcome });
    }

    pub(super) fn add_write(&mut self, turn: &mut Turn<'_, '_>, device: &Device, write: Pending<Receipt>) {
        let pending = device.process.client().pending_writes();
        let most = device.config.outbox_max;
        if pending > most || (write.ticket().is_none() && pending < most) {
            turn.violate(
                OUTBOX,
                format_args!("gives {:?} to a write, at {pending} of {most}", write.ticket()),
            );
        }
        self.writes.push(write);
    }

    pub(super) fn tickets(&self) -> Vec<Ticket> {
        self.writes.iter().filter_map(Pending::ticket).collect()
    }

    pub(super) fn has(&self, method: &str) -> bool {
        self.calls.iter().any(|call| call.method == method)
    }

    pub(super) fn count(&self) -> usize {
        self.calls.len() + self.writes.len()
    }

    /// Takes the outcomes, once the client has done all that is due. The store judges those of writes.
    pub(super) fn collect(&mut self, turn: &mut Turn<'_, '_>, is_closed: bool) {
        self.writes.retain_mut(|write| ready(write).is_none());
        self.calls.retain_mut(|call| {
            let left = call.deadline.since(turn.now().min(call.deadline));
            let outcome = ready(&mut call.outcome);
            let is_right = match &outcome {
                None => !left.is_zero() && !is_closed,
                Some(Ok(_)) => true,
                Some(Err(Error::Failed(failure))) => is_closed || may_fail(call.method, failure, left),
                Some(Err(_)) => false,
            };
            if !is_right {
                let method = call.method;
                turn.violate(
                    CONDUCT,
                    format_args!("{method} has the outcome {outcome:?}, with {left:?} left"),
                );
            }
            outcome.is_none()
        });
    }
}

fn may_fail(method: &str, failure: &Failure, left: Duration) -> bool {
    match failure {
        Failure::TimedOut => left.is_zero(),
        Failure::Refused(error) if error.kind() == Some(ErrorCode::Malformed) => false,
        Failure::Refused(error) => !error.temporary || method == "signal",
        Failure::Uncertain(_) => method == "room_delete",
        Failure::Disconnected => method == "room_delete" || method == "signal",
        _ => false,
    }
}
