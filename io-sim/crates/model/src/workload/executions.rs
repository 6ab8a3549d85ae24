//! The writes that a shard has executed without a client learning of it. Only a simulator can report them.
//!
//! The driver shows each command that an edge sends, and gets a *ticket* for the call that it belongs to. It returns the
//! ticket with each successful execution, before any client can see the effect.
//!
//! Invariant: an execution that no answer names is a write of the round in which it was reported, under the same rules as
//! any other. The effect follows from the call, never from the command.

use std::rc::Rc;

use serde_json::Value;

use super::Workload;
use crate::auditor::Seen;
use crate::call::{Answer, Call};
use crate::encryption::DEVICE_WRITES;
use crate::json::Members as _;
use crate::request;

/// What tells the commands of concurrent calls apart, if they show no client's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature<'a> {
    /// `member_set`, `block` and `device_set` also stand for the methods that share their command.
    pub method: &'a str,
    /// The user that the call runs as, or the one whose profile, devices or tokens it changes.
    pub user: &'a str,
    /// The room that the call names, or the blocked user. A report has none.
    pub target: &'a str,
}

impl<'a> Signature<'a> {
    fn of(call: &'a Call) -> Self {
        let plain = Self { method: call.method, user: call.user(), target: call.room() };
        match call.method {
            "member_remove" => Self { method: "member_set", ..plain },
            "block" | "unblock" => Self { method: "block", target: call.text("user"), ..plain },
            "report" => Self { target: "", ..plain },
            "revoke" | "user_delete" => Self { user: call.text("user"), ..plain },
            "user_set" => Self { user: call.subject(), ..plain },
            name if DEVICE_WRITES.contains(&name) => {
                Self { method: "device_set", user: call.subject(), ..plain }
            }
            _ => plain,
        }
    }
}

/// A key as a client gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenKey<'a> {
    Dated(&'a str),
    Opaque(&'a str),
}

/// The key that a call's command shows. Only a command with an entry shows one.
fn shown_key(call: &Call) -> Option<GivenKey<'_>> {
    let has_entry = call.takes_key() && !matches!(call.method, "room_delete" | "revoke" | "user_delete");
    let key = call.key().filter(|_| has_entry)?;
    Some(if call.gives("key") { GivenKey::Dated(key) } else { GivenKey::Opaque(key) })
}

/// Whether the commands of two calls could be mistaken for each other.
pub(super) fn look_alike(call: &Call, other: &Call) -> bool {
    call.is_write() && Signature::of(call) == Signature::of(other) && shown_key(call) == shown_key(other)
}

/// The call that a command belongs to.
#[derive(Clone, Debug)]
pub struct Ticket {
    call: Rc<Call>,
    scene: u32,
    /// The number of the scene's forks before the command was sent.
    forks: usize,
}

impl Ticket {
    #[must_use]
    pub fn method(&self) -> &'static str {
        self.call.method
    }
}

#[derive(Debug)]
pub(super) struct Execution {
    ticket: Ticket,
    /// The command's index in its op. Not every result has it.
    index: u32,
    result: Value,
}

impl Execution {
    fn position(&self) -> [u64; 3] {
        [self.result.number("shard"), self.result.number("op"), self.index.into()]
    }

    fn is_named_by(&self, seen: &Seen) -> bool {
        let Seen::Answered(call, Answer { outcome: Ok(result), follows_unknown }) = seen else {
            return false;
        };
        // The reply to a claim has the op of a later read.
        let is_only_claim = call.method == "key_package_claim" && !follows_unknown;
        let has_index = result.get("index").is_none() || result.number("index") == u64::from(self.index);
        // Two attempts to open a room can be in one op, with a message between them.
        let has_head = call.method != "room_open" || result.number("head") == self.result.number("head");
        let has_position = result.number("op") == self.result.number("op") && has_index && has_head;
        (has_position || is_only_claim) && call.is_same(&self.ticket.call)
    }
}

#[doc(hidden)]
impl Workload {
    /// Promises to report each execution, so that no lost answer ends a scene.
    pub fn expect_executions(&mut self) {
        self.setup.learns_executions = true;
    }

    /// Reports that an edge has lost its session. It sends its unanswered writes again, whose replies may be duplicates.
    pub fn note_eviction(&mut self, now: u64) {
        self.evicted_at = now;
    }

    /// Whether an edge may send a command for one of the calls.
    #[must_use]
    pub fn has_pending_writes(&self) -> bool {
        self.has_doubts() || self.attempts().any(Call::is_write)
    }

    /// Finds the call of a command. `has_key` compares the command's key with a client's, or else says whether an edge may
    /// have generated it.
    #[must_use]
    pub fn identify(
        &self,
        signature: Signature<'_>,
        has_key: &dyn Fn(Option<GivenKey<'_>>) -> bool,
    ) -> Option<Ticket> {
        let matching = self.attempts().chain(self.doubted_calls()).filter(|call| {
            Signature::of(call) == signature
                && has_key(shown_key(call))
                && !request::refusals(call, &self.setup).is_certain()
        });

        // A client's dated key looks like an edge's, so a call with that key comes first.
        let call = matching.min_by_key(|call| shown_key(call).is_none())?;
        Some(Ticket { call: Rc::new(call.clone()), scene: self.scene, forks: self.auditor.losses.len() })
    }

    /// Reports a successful execution, with the reply that an edge would make of it.
    pub fn note_execution(&mut self, ticket: Ticket, index: u32, result: Value, now: u64) {
        let execution = Execution { ticket, index, result };
        // Two attempts under one key can be in one op.
        let is_known = self.executions.iter().any(|it| it.position() == execution.position());
        if is_known || execution.ticket.scene != self.scene {
            return;
        }

        // A visit expects the state at its start.
        if self.visit.as_ref().is_some_and(|visit| visit.command().is_some()) {
            self.end_visit(now, None);
        }

        let Ticket { call, forks, .. } = &execution.ticket;
        if *forks < self.auditor.losses.len() {
            self.auditor.note_survivor(call, execution.result.number("shard"));

            // The room waits for its peers if the recovered log had its creation, but not if an edge has repeated it.
            if call.method == "room_create" && call.gives("regions") {
                return self.give_up_scene("model-global-room-across-fork", now);
            }
        }
        if self.deletion.is_none() && self.auditor.uncompared.may_decide(call) {
            return self.give_up_scene("model-write-across-fork", now);
        }
        self.executions.push(execution);
    }
}

impl Workload {
    /// Adds the executions that no answer names to the round.
    pub(super) fn add_executions(&mut self) {
        let mut executions = std::mem::take(&mut self.executions);
        executions.retain(|execution| !self.seen.iter().any(|it| execution.is_named_by(it)));
        executions.sort_by_key(Execution::position);

        // A read that resolves repairs must be alone in its round. Without its answer, the probe is made again.
        if !executions.is_empty() && self.script.is_pending() && !self.auditor.uncompared.is_empty() {
            self.seen
                .retain(|it| !matches!(it, Seen::Answered(Call { method: "blocks" | "devices", .. }, _)));
        }

        for Execution { ticket, result, .. } in executions {
            self.settle_doubt(&ticket.call);
            let answer = Answer { outcome: Ok(result), follows_unknown: true };
            self.seen.push(Seen::Executed(Call::clone(&ticket.call), answer));
        }
    }

    /// The result of the order of a deletion, if an attempt without an answer has been executed.
    pub(super) fn take_executed_order(&mut self, call: &Call) -> Option<Value> {
        let at = self.executions.iter().position(|it| it.ticket.call.is_same(call))?;
        Some(self.executions.remove(at).result)
    }
}
