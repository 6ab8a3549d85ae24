//! The choice of what a device writes to a room next, and the sending of handshakes.
//!
//! Invariant: a handshake is stored before it is sent, and takes effect only when it is read from the log.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::slow_mode::SlowMode;
use super::{Room, Standing};
use crate::api::Call;
use crate::calls::Lane;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::{HANDSHAKE, JOIN, REVOKE, entry_key, hex};
use crate::failure::Failure;
use crate::identity::device_id;
use crate::json::Members as _;
use crate::{HOUR, SECOND};

/// Members answer a request to join at a random time, so that few do so at once.
const ANSWER_PER_READER: u64 = 100;
const ANSWER_MAX: u64 = 2 * SECOND;
/// A device that must send waits this long for an answer, and then starts a new group.
const RESET_AFTER: u64 = 3 * SECOND;
const CONFLICT_PAUSE: u64 = 20;

#[derive(Serialize, Deserialize)]
pub(super) struct Handshake {
    /// The idempotency key of its last part, which is the fence.
    key: String,
    parts: Vec<String>,
}

#[derive(Default)]
pub(super) struct Writing {
    /// The parts of the handshake that have been acknowledged.
    sent: usize,
    /// The reply to the first draft, whose entry has not been read yet.
    pub(super) reply: Option<Value>,
    /// The server has found another ciphertext under the first draft's key, and the log has been read again for it.
    has_sought_twin: bool,
    pub(super) slow_mode: SlowMode,
    /// The handshakes in a row that have lost to another fence, and the end of the pause after the last.
    conflicts: u32,
    resume_at: u64,
    /// The end of the pause for work that no draft needs.
    pub(super) idle_until: u64,
    /// Its recent requests to join, and the earliest time of the next.
    pub(super) requests: u32,
    ask_at: u64,
    answer_at: Option<u64>,
    reset_at: Option<u64>,
    /// The number of known revocations at the last poll.
    pub(super) revoked: usize,
}

impl<C: Crypto> Room<C> {
    pub(super) fn writing_lane(&self) -> Lane {
        Lane::Writing(self.name.clone())
    }

    pub(super) fn end_write(&mut self, cx: &mut Context<C>) {
        let lane = self.writing_lane();
        cx.calls.forget(&|it| *it == lane);
        (self.writing.sent, self.writing.reply) = (0, None);
        self.writing.has_sought_twin = false;
    }

    pub(super) fn poll_writing(&mut self, cx: &mut Context<C>) {
        if self.poll_ciphertext(cx) || !self.is_caught_up(cx) {
            return;
        }
        let has_draft = self.choose_draft(cx);
        if self.handshake.is_none()
            && cx.is_listed
            && cx.is_due(self.writing.resume_at)
            && (has_draft || cx.is_due(self.writing.idle_until))
        {
            self.choose(cx, has_draft);
        }
        if let Some(Handshake { key, parts }) = &*self.handshake
            && let Some(data) = parts.get(self.writing.sent)
            && cx.calls.count(&self.writing_lane()) == 0
        {
            let is_fence = self.writing.sent + 1 == parts.len();
            let key = if is_fence { key.clone() } else { format!("{key} {}", self.writing.sent) };
            let (epoch, basis) = (self.state.epoch, self.state.basis);
            let params = json!({"room": self.name, "epoch": epoch, "idempotency_key": key, "basis": basis, "fence": is_fence, "data": data});
            cx.calls.write(self.writing_lane(), "handshake", params);
        }
    }

    fn choose(&mut self, cx: &mut Context<C>, has_draft: bool) {
        self.writing.reset_at = self.writing.reset_at.filter(|_| !self.is_current());
        self.writing.answer_at = self.writing.answer_at.filter(|_| !self.state.joins.is_empty());
        if let Some(revocation) = self.state.revocations.first().filter(|_| cx.now >= self.writing.idle_until)
        {
            self.begin_handshake(hex(&cx.crypto.random()[..16]), &[[&[REVOKE], &revocation[..]].concat()]);
        } else if !self.is_current() {
            self.choose_outside(cx, has_draft || self.must_compare_to_supply(cx.now));
        } else if has_draft && self.may_encrypt(cx.now) {
            self.encrypt(cx);
        } else if has_draft || self.is_update_due(cx.now) || self.must_compare_to_supply(cx.now) {
            self.plan(cx);
        } else if !self.state.joins.is_empty() {
            let span = (ANSWER_PER_READER * (1 + self.readers.len() as u64)).min(ANSWER_MAX);
            let time = *self.writing.answer_at.get_or_insert_with(|| cx.within(span));
            if cx.is_due(time) {
                self.plan(cx);
            }
        }
    }

    fn choose_outside(&mut self, cx: &mut Context<C>, has_draft: bool) {
        let wait = if self.state.standing == Standing::NoGroup { 0 } else { RESET_AFTER };
        if has_draft && cx.is_due(*self.writing.reset_at.get_or_insert(cx.now + wait)) {
            self.plan(cx);
        } else if self.has_asked(cx) {
            if self.state.must_ask {
                self.state.must_ask = false;
            }
        } else if (has_draft || self.state.must_ask) && cx.is_due(self.writing.ask_at) {
            let device = device_id(&cx.crypto.signature_key(&cx.keys.seed));
            self.begin_handshake(hex(&cx.crypto.random()[..16]), &[[&[JOIN], &device[..]].concat()]);
        }
    }

    /// A member whose commits keep shutting this device out must not make it fill the log.
    pub(super) fn pace_requests(&mut self, time: u64) {
        let Writing { requests, ask_at, .. } = &mut self.writing;
        *requests = if time > *ask_at + HOUR { 1 } else { *requests + 1 };
        *ask_at = time + (CONFLICT_PAUSE << (*requests).min(12));
    }

    pub(super) fn begin_handshake(&mut self, key: String, parts: &[Vec<u8>]) {
        *self.handshake = Some(Handshake { key, parts: parts.iter().map(|it| BASE64.encode(it)).collect() });
    }

    pub(super) fn is_own_handshake(&self, entry: &Value) -> bool {
        let is_it = |it: &Handshake| {
            entry["key"] == entry_key(&it.key)
                && it.parts.last().is_some_and(|data| entry["body"]["data"] == **data)
        };
        self.handshake.as_ref().is_some_and(is_it)
    }

    pub(super) fn drop_handshake(&mut self, cx: &mut Context<C>) {
        if self.handshake.is_some() {
            *self.handshake = None;
            self.next_slot().set(None);
            self.end_write(cx);
            self.writing.resume_at = cx.within(CONFLICT_PAUSE << self.writing.conflicts.min(8));
            self.writing.conflicts += 1;
        }
    }

    pub(super) fn on_own_fence(&mut self, checked_at: Option<u64>) {
        (self.writing.conflicts, self.writing.resume_at, self.writing.idle_until) = (0, 0, 0);
        self.planning.checked_at = checked_at;
    }

    pub(crate) fn on_written(&mut self, cx: &mut Context<C>, call: &Call, outcome: Result<Value, Failure>) {
        let is_outdated = |error: &Failure| error.name == "basis_stale" || error.name == "epoch_mismatch";
        match outcome {
            Ok(reply) => {
                self.writing.sent += 1;
                self.on_acknowledged(cx, call, reply);
            }
            Err(error) if is_outdated(&error) => {
                self.discard_ciphertext(cx);
                self.refresh(cx);
            }
            Err(error) if call.method == "handshake" => {
                self.drop_handshake(cx);
                self.give_up(cx, &error);
            }
            Err(error)
                if matches!(&*error.name, "body_too_large" | "frame_too_large")
                    && self.remove_statement() => {}
            Err(error) if error.name == "key_conflict" && self.may_have_twin() => {
                self.writing.has_sought_twin = true;
                self.refresh(cx);
            }
            Err(error) => self.finish_draft(cx, Err(error)),
        }
    }

    /// Whether the log may have the first draft from before the store was restored. That attempt can be committed late.
    fn may_have_twin(&self) -> bool {
        let has_own_key = self.outbox.first().is_some_and(|it| it.application_key().is_none());
        has_own_key && !self.writing.has_sought_twin
    }

    /// The reply and the call together are the entry, which saves a read if it is the next one.
    fn on_acknowledged(&mut self, cx: &mut Context<C>, Call { method, params, .. }: &Call, mut entry: Value) {
        // The original of a duplicate may have been erased.
        let is_new = entry["duplicate"] != true;
        (entry["author"], entry["key"]) =
            (json!(cx.keys.user), entry_key(params.text("idempotency_key")).into());
        if *method == "handshake" {
            (entry["kind"], entry["body"]) = (HANDSHAKE.into(), params.clone());
        } else if let Some(item) = self.outbox.first()
            && let Some(call) = &item.call
        {
            (entry["kind"], entry["parent"], entry["body"]) =
                (item.kind().into(), item.draft.parent.into(), call["body"].clone());
            self.writing.reply = Some(entry.clone());
        }
        self.expect(entry.number("seq"));
        if is_new {
            self.on_entry(cx, &entry);
        }
    }

    /// Fails the drafts that wait for what could not be done. A ciphertext may be committed, and gets its own answer.
    pub(super) fn give_up(&mut self, cx: &mut Context<C>, error: &Failure) {
        self.fail_drafts(cx, error, &|it| it.call.is_none());
        self.drop_plan(cx);
        self.writing.idle_until = if self.state.is_out { 0 } else { cx.now + 60 * SECOND };
    }
}
