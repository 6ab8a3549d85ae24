//! Writes of which one attempt got no answer. That attempt may still wait at an edge or in a log, so the write is a *doubt*
//! until the driver reports that it can no longer be executed.
//!
//! Invariant: no call is made that could not be judged together with a doubt's [execution](super::executions). If the
//! driver reports no executions, a doubt that could change anything ends the scene.

use serde_json::Value;

use super::Workload;
use super::executions::look_alike;
use crate::auditor::Seen;
use crate::call::Call;
use crate::encryption::DEVICE_WRITES;
use crate::request;

#[derive(Debug)]
pub(super) struct Doubt {
    call: Call,
    risk: Risk,
    /// When its client stopped trying.
    since: u64,
}

/// What the lost attempt can still do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Risk {
    /// Nothing, because its key is used.
    None,
    /// It sets a state that a later attempt has set already.
    Repetition,
    /// It may have the write's effect.
    Effect,
    /// It is the terminal's, and changes nothing while its room stays as it is.
    Line,
}

impl Doubt {
    fn rules_out(&self, call: &Call) -> bool {
        let is_block = matches!(call.method, "block" | "unblock");
        let changes_block = is_block && self.call.depends_on_block(call.user(), call.text("user"));
        let has_same_room = call.room() == self.call.room();
        match self.risk {
            Risk::None => false,
            Risk::Repetition => could_undo(&self.call, call),
            // The new token could be revoked before the edge sees it.
            Risk::Effect if self.call.method == "revoke" => call.method == "refresh",
            // Nothing tells the op at which the original was read.
            Risk::Effect | Risk::Line
                if call.method == "forward" && call.text("from_room") == self.call.room() =>
            {
                true
            }
            // Nothing tells the op of a block's copy, or of a report's read.
            Risk::Effect => changes_block || (call.method == "report" && has_same_room),
            Risk::Line => changes_block || (call.is_write() && has_same_room),
        }
    }
}

/// Whether a write has no key, and an effect that depends on the messages before it.
fn follows_head(call: &Call) -> bool {
    (call.method == "read" && !call.gives("seq")) || call.is_set("until_message")
}

/// Whether executing `earlier` once more could undo something of `later`.
fn could_undo(earlier: &Call, later: &Call) -> bool {
    let has_same_subject = earlier.subject() == later.subject();
    let has_same_room = earlier.room() == later.room();
    match (earlier.method, later.method) {
        ("user_set", "user_set") => has_same_subject,
        ("block", "unblock") | ("unblock", "block") => has_same_subject && earlier.user() == later.user(),
        ("inbox_set", "inbox_set") | ("inbox_set" | "read", "member_set" | "member_remove") => {
            has_same_room && has_same_subject
        }
        ("inbox_set" | "read" | "room_open", "room_delete") => has_same_room,
        ("direct_open", "room_delete") => later.room().starts_with('@'),
        ("device_remove", other) | (other, "device_remove") => {
            DEVICE_WRITES.contains(&other) && earlier.text("device") == later.text("device")
        }
        _ => false,
    }
}

#[doc(hidden)]
impl Workload {
    #[must_use]
    pub fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    /// Reports that no attempt that its client had given up before this time can still be executed.
    pub fn end_doubts_before(&mut self, time: u64) {
        self.doubts.retain(|doubt| doubt.since >= time);
    }
}

impl Workload {
    /// The calls whose lost attempts may still be sent to a shard, the newest first.
    pub(super) fn doubted_calls(&self) -> impl Iterator<Item = &Call> {
        self.doubts.iter().rev().filter(|it| it.risk != Risk::Line).map(|it| &it.call)
    }

    /// The calls whose lost attempts could change the state.
    pub(super) fn unsettled_calls(&self) -> impl Iterator<Item = &Call> {
        self.doubts.iter().filter(|it| it.risk == Risk::Effect).map(|it| &it.call)
    }

    /// Whether a write is sent again after an attempt that may have been executed.
    pub(super) fn can_repeat(&self, call: &Call) -> bool {
        let learns = self.setup.learns_executions;
        let is_rival =
            |it: &Seen| matches!(it, Seen::Sent(other) if other.is_write() && other.client != call.client);
        match call.method {
            _ if request::refusals(call, &self.setup).is_certain() => true,
            _ if follows_head(call) => learns,
            // No reply tells where the first execution is among the other writes.
            "read" => learns || !self.seen.iter().any(is_rival),
            // A backend needs to know that it is in force.
            "revoke" if learns && call.text("user") != call.login.token.subject => true,
            _ => call.key().is_some() || !call.takes_key(),
        }
    }

    /// Whether a new call must be left out, so that present and future doubts can be judged.
    pub(super) fn disturbs_doubts(&self, call: &Call) -> bool {
        let doubted = self.doubts.iter().filter(|it| it.risk != Risk::None).map(|it| &it.call);
        let is_ambiguous =
            self.setup.learns_executions && self.attempts().chain(doubted).any(|it| look_alike(it, call));
        is_ambiguous || self.doubts.iter().any(|doubt| doubt.rules_out(call))
    }

    /// Whether a doubt could change what the deletion of this user leaves.
    pub(super) fn has_doubt_about(&self, user: &str) -> bool {
        self.doubts.iter().any(|Doubt { call, risk, .. }| match risk {
            Risk::None => false,
            Risk::Repetition => call.sets_state() && [call.user(), call.subject()].contains(&user),
            Risk::Effect | Risk::Line => true,
        })
    }

    /// Takes a write of which an attempt got no answer, with the final answer to a later attempt if there is one.
    pub(super) fn note_doubt(&mut self, call: Call, outcome: Option<&Result<Value, Value>>, now: u64) {
        // An upload whose reply is lost is never used.
        if matches!(call.method, "upload" | "forward") || request::refusals(&call, &self.setup).is_certain() {
            return;
        }

        let risk = match outcome {
            Some(Ok(_)) if call.takes_key() && call.key().is_some() => Risk::None,
            Some(Ok(_)) if !call.takes_key() && !follows_head(&call) => Risk::Repetition,
            Some(Err(error)) if error["committed"] == false => Risk::None,
            _ => Risk::Effect,
        };
        if risk == Risk::Effect && !self.setup.learns_executions {
            return self.next_scene(now);
        }
        self.doubts.push(Doubt { call, risk, since: now });
    }

    /// Takes a command of the terminal that got no answer.
    pub(super) fn note_lost_line(&mut self, call: Call, now: u64) {
        self.doubts.push(Doubt { call, risk: Risk::Line, since: now });
    }

    /// Notes the execution of a write. If its client gave no key, its edge has made one, except for a revocation.
    pub(super) fn settle_doubt(&mut self, call: &Call) {
        if call.takes_key() && call.method != "revoke" {
            self.doubts.iter_mut().filter(|it| it.call.is_same(call)).for_each(|it| it.risk = Risk::None);
        }
    }
}
