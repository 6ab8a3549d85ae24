//! An application's unanswered commands. Each must end, and a call by its timeout.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use serde_json::Value;
use tigerchat_client_sim::{Error, ErrorCode, Failure, Pending, Receipt, Result, Ticket};
use tigerchat_core::types::Instant;

use super::device::Device;
use super::turn::{CONDUCT, OUTBOX, Turn, ready};

type Outcome<T> = Pin<Box<dyn Future<Output = Result<T>>>>;

#[derive(Default)]
pub(super) struct Calls {
    calls: Vec<Call>,
    writes: Vec<Pending<Receipt>>,
    /// It exists while the outbox has writes.
    flush: Option<Outcome<()>>,
}

struct Call {
    method: &'static str,
    begun: Instant,
    future: Outcome<Value>,
    outcome: Option<Result<Value>>,
}

impl Calls {
    /// Takes over the writes that a new process has found in its store.
    pub(super) fn recovered(turn: &mut Turn<'_, '_>, device: &Device) -> Self {
        let writes = device.process.client().recovered().into_iter().map(|(_, outcome)| outcome).collect();
        let calls = Self { writes, ..Self::default() };

        let recovered = BTreeSet::from_iter(calls.tickets());
        if !recovered.iter().eq(device.store.writes().map(|it| &it.write.ticket)) {
            turn.violate(OUTBOX, format_args!("recovers {recovered:?}, which are not its stored writes"));
        }
        calls
    }

    pub(super) fn add_call(&mut self, now: Instant, method: &'static str, future: Outcome<Value>) {
        self.calls.push(Call { method, begun: now, future, outcome: None });
    }

    /// Lets each call take its reply. A reader then makes its next call.
    pub(super) fn resume(&mut self) {
        for call in self.calls.iter_mut().filter(|call| call.outcome.is_none()) {
            call.outcome = ready(&mut call.future);
        }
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

    /// Takes the outcomes, once the client has done all that is due.
    pub(super) fn collect(&mut self, turn: &mut Turn<'_, '_>, device: &mut Device) {
        self.collect_writes(turn, device);
        self.collect_flush(turn, device);

        self.calls.retain_mut(|call| {
            let method = call.method;
            let deadline =
                device.attempts.begun(method).unwrap_or(call.begun).after(device.config.call_timeout);
            let left = deadline.since(turn.now().min(deadline));
            let outcome = call.outcome.take();
            let is_right = match &outcome {
                None => !left.is_zero() && !device.is_closed,
                Some(Ok(summary)) => {
                    let expected = device.attempts.summary(method);
                    device.attempts.end(method, None) && *summary == expected
                }
                Some(Err(Error::Failed(failure))) => {
                    let is_explained = device.attempts.end(method, Some(failure));
                    device.is_closed || (is_explained && may_fail(method, failure, left))
                }
                Some(Err(_)) => false,
            };
            if !is_right {
                turn.violate(
                    CONDUCT,
                    format_args!("{method} has the outcome {outcome:?}, with {left:?} left"),
                );
            }
            outcome.is_none()
        });
    }

    /// The application must get the outcome that the store has judged.
    fn collect_writes(&mut self, turn: &mut Turn<'_, '_>, device: &Device) {
        self.writes.retain_mut(|write| {
            let ticket = write.ticket();
            let expected = match ticket {
                Some(ticket) => device.store.outcomes.get(&ticket),
                None => Some(&Err(Failure::QueueFull)),
            };

            let stored = ready(write.stored());
            let outcome = ready(write);
            let is_same = match (&outcome, expected) {
                (None, None) => true,
                (Some(Ok(receipt)), Some(Ok(expected))) => receipt == expected,
                (Some(Err(Error::Failed(failure))), Some(Err(expected))) => failure == expected,
                _ => false,
            };
            if !is_same || stored != Some(ticket.is_some()) {
                let what = format!("{ticket:?} has {outcome:?} for {expected:?}, and is stored: {stored:?}");
                turn.violate(OUTBOX, what);
            }
            outcome.is_none()
        });
    }

    fn collect_flush(&mut self, turn: &mut Turn<'_, '_>, device: &Device) {
        let is_over = device.is_closed || device.store.writes().next().is_none();
        if !is_over && self.flush.is_none() {
            let client = device.process.client().clone();
            self.flush = Some(Box::pin(async move { client.flush().await }));
        }

        let Some(mut flush) = self.flush.take() else { return };
        match ready(&mut flush) {
            None if !is_over => self.flush = Some(flush),
            Some(result) if is_over && result.is_err() == device.is_closed => {}
            outcome => turn.violate(OUTBOX, format_args!("its outbox contradicts the flush {outcome:?}")),
        }
    }
}

fn may_fail(method: &str, failure: &Failure, left: Duration) -> bool {
    match failure {
        Failure::TimedOut => left.is_zero(),
        Failure::Refused(error) if error.kind() == Some(ErrorCode::Malformed) => false,
        Failure::Refused(error) => !error.temporary || method == "signal",
        _ => true,
    }
}
