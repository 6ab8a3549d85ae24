//! The drafts of a room, which are sent one at a time.
//!
//! Invariant: a ciphertext is stored with the group's new state before it is sent. The same bytes are retried until the
//! server has committed or refused them, and only then is the draft encrypted again.

use std::ops::RangeInclusive;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Room;
use super::destination::Destination;
use super::entries::{Content, is_body};
use super::resending::Recipients;
use crate::api::{Draft, Event};
use crate::context::Context;
use crate::crypto::{Crypto, Group as _};
use crate::envelope::{EDIT, MESSAGE, binding, digest, entry_key, hex};
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::sending::SendOptions;

const DRAFTS_MAX: usize = 1_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) id: String,
    pub(super) draft: Draft,
    #[serde(default)]
    pub(super) options: SendOptions,
    /// The epoch of the room that it is for, or zero for whichever has the name.
    pub(super) epoch: u64,
    #[serde(default)]
    destination: Destination,
    /// The members of its command, once it is encrypted.
    pub(super) call: Option<Value>,
    /// Whom its ciphertext is for.
    #[serde(default)]
    recipients: Recipients,
}

impl Item {
    pub(super) fn kind(&self) -> u64 {
        if self.draft.is_edit { EDIT } else { MESSAGE }
    }

    /// It is not random, so that a restored store recognizes what has been sent since.
    fn key(&self, basis: u64) -> String {
        self.application_key().unwrap_or_else(|| format!("{} {basis}", self.id))
    }

    /// The form in which the server gets the application's key.
    pub(super) fn application_key(&self) -> Option<String> {
        let key = self.options.idempotency_key.as_ref()?;
        Some(hex(&digest(format!("{} {key}", self.draft.room).as_bytes())))
    }

    /// The method and the parameters that send its ciphertext.
    fn request(&self, mut params: Value) -> (&'static str, Value) {
        if !self.draft.is_edit {
            if self.options.mention_room {
                params["mention_room"] = true.into();
            }
            return ("publish", params);
        }
        let Some(file) = &self.options.removed_file else { return ("edit", params) };

        let mut removal = json!({"attachment": file, "preview": self.options.removed_preview, "data": params["body"]["mls"]});
        for name in ["room", "epoch", "idempotency_key", "basis", "seq"] {
            removal[name] = params[name].take();
        }
        ("attachment_remove", removal)
    }

    fn queued(&self) -> Event {
        let id = self.id.clone();
        let draft = self.draft.clone();
        if self.options == SendOptions::default() {
            Event::Queued { id, draft }
        } else {
            Event::QueuedWith { id, draft, options: self.options.clone() }
        }
    }
}

fn position_of(entry: &Value, recipients: &Recipients) -> Value {
    let mut position = json!({"duplicate": false});
    for name in ["seq", "epoch", "op", "shard", "index", "time", "chain"] {
        position[name] = entry[name].clone();
    }
    if !recipients.left_out.is_empty() {
        position["left_out"] = json!(recipients.left_out);
    }
    position
}

impl<C: Crypto> Room<C> {
    pub(crate) fn pending(&self) -> impl Iterator<Item = Event> {
        self.outbox.values().map(Item::queued)
    }

    pub(crate) fn queue(
        &mut self,
        cx: &mut Context<C>,
        id: String,
        draft: Draft,
        options: SendOptions,
        registered_in: &str,
    ) {
        if let Some(item) = self.outbox.values().find(|it| it.id == id) {
            cx.emit(item.queued());
        } else if !draft.body.as_deref().is_none_or(is_body) {
            cx.done(id, Err(Cause::TextInvalid.into()));
        } else if self.outbox.len() >= DRAFTS_MAX {
            cx.done(id, Err(Cause::OutboxFull.into()));
        } else {
            let destination = self.destination(cx, registered_in);
            let epoch = if self.state.is_out || draft.body.is_none() { 0 } else { self.state.epoch };
            if epoch == 0 {
                self.refresh(cx);
            }
            let item = Item {
                id,
                draft,
                options,
                epoch,
                destination,
                call: None,
                recipients: Recipients::default(),
            };
            cx.emit(item.queued());
            self.outbox.push(item);
        }
    }

    pub(crate) fn cancel(&mut self, cx: &mut Context<C>, id: &str) -> bool {
        let before = self.outbox.len();
        self.fail_drafts(cx, &Cause::Cancelled.into(), &|it| it.id == id && it.call.is_none());
        // The application may never answer, so the next draft asks again.
        self.awaits_approval &= !self.outbox.is_empty();
        self.outbox.len() < before
    }

    pub(super) fn encrypt(&mut self, cx: &mut Context<C>) {
        cx.out.wake_at = cx.now;
        let Some(item) = self.outbox.first() else { return };
        let (Draft { body, parent, is_edit, mentions, attachments, .. }, basis, epoch) =
            (item.draft.clone(), self.state.basis, self.state.epoch);
        let Some(body) = body else { return self.finish_draft(cx, Ok(Value::Null)) };
        if let Some(position) = self.first_result(cx, item) {
            return self.finish_draft(cx, Ok(position));
        }

        let key = item.key(basis);
        let binding = binding(item.kind(), parent, basis, &entry_key(&key));
        // The server writes the body of such an edit.
        let removes_file = item.options.removed_file.is_some();
        let destination = item.destination.clone();
        let recipients = self.recipients(cx);
        if !self.is_destination(cx, &destination, &recipients) {
            return self.finish_draft(cx, Err(Cause::RoomUnproven.into()));
        }

        let Some(message) =
            self.group(&mut cx.crypto).and_then(|it| it.encrypt(&cx.keys.seed, &binding, body.as_bytes()))
        else {
            return self.miss_commit(cx, None);
        };
        self.state.allowance -= 1;

        let mut body = json!({"basis": basis.to_string(), "mls": BASE64.encode(&message)});
        if !removes_file {
            self.add_statement(cx, &recipients, &mut body);
        }

        let mut call =
            json!({"room": self.name, "epoch": epoch, "idempotency_key": key, "basis": basis, "body": body});
        if is_edit || parent > 0 {
            call[if is_edit { "seq" } else { "parent" }] = parent.into();
        }
        mentions.into_iter().for_each(|users| call["mentions"] = users.into());
        attachments.into_iter().for_each(|ids| call["attachments"] = ids.into());
        let item = self.outbox.first_mut().expect("it was just read");
        item.recipients = recipients;
        (item.epoch, item.call) = (epoch, Some(call));
        self.writing.slow_mode.is_first_attempt = true;
        self.poll_ciphertext(cx);
    }

    /// Sends or ends the first draft if it is encrypted. Returns whether it still is.
    pub(super) fn poll_ciphertext(&mut self, cx: &mut Context<C>) -> bool {
        let Some(item @ Item { call: Some(call), .. }) = self.outbox.first() else { return false };
        match &self.writing.reply {
            // Its entry has expired, or is out of reach.
            Some(reply) if self.state.is_out || reply.number("seq") <= self.state.seq => {
                self.finish_draft(cx, Ok(position_of(reply, &item.recipients)));
                return false;
            }
            // The log comes first, because the server forgets keys after a day.
            None if (self.state.is_out || self.is_caught_up(cx))
                && cx.calls.count(&self.writing_lane()) == 0 =>
            {
                let (method, params) = item.request(call.clone());
                cx.calls.write(self.writing_lane(), method, params);
            }
            _ => {}
        }
        true
    }

    /// If the entry is that of a draft, ends the draft and returns its body. A sender cannot decrypt its own message.
    pub(super) fn take_sent(&mut self, cx: &mut Context<C>, entry: &Value) -> Option<Content> {
        let basis = if entry["erased"] == true { self.state.basis } else { entry["body"].number("basis") };
        let is_it = |it: &Item| {
            let keys = [it.key(basis), it.key(it.call.as_ref().map_or(basis, |call| call.number("basis")))];
            // Another draft or device may have used the application's key for another text.
            let is_same_text = it.options.idempotency_key.is_none()
                || it
                    .call
                    .as_ref()
                    .is_some_and(|call| entry["erased"] == true || call["body"] == entry["body"]);
            is_same_text
                && (it.kind(), it.draft.parent) == (entry.number("kind"), entry.number("parent"))
                && keys.iter().any(|key| entry["key"] == entry_key(key))
        };
        let mut item = (entry["author"] == *cx.keys.user).then(|| self.outbox.take(&is_it))??;
        if item.call.as_ref().is_none_or(|call| call["body"] != entry["body"]) {
            // The store was restored, and does not know which key was used.
            self.state.allowance = 0;
        }
        if item.call.as_ref().is_none_or(|call| call.number("basis") != basis) {
            let audiences =
                if self.is_current() { self.audiences_of_received(&mut cx.crypto) } else { Vec::new() };
            item.recipients = Recipients { audiences, left_out: Vec::new() };
        }
        if item.call.is_some() {
            self.end_write(cx);
        }
        self.note_stated(&entry["body"]);

        let position = position_of(entry, &item.recipients);
        self.remember_key(cx, &item, &position);
        cx.done_once(item.id, Ok(position));
        Some(Content {
            body: item.draft.body?,
            identity: cx.own_identity(),
            audiences: item.recipients.audiences,
        })
    }

    pub(super) fn discard_ciphertext(&mut self, cx: &mut Context<C>) {
        if let Some(item) = self.outbox.first_mut() {
            item.call = None;
        }
        self.end_write(cx);
    }

    pub(super) fn finish_draft(&mut self, cx: &mut Context<C>, outcome: Result<Value, Failure>) {
        if let Some(item) = self.outbox.take(&|_| true) {
            if let Ok(position @ Value::Object(_)) = &outcome {
                self.remember_key(cx, &item, position);
            }
            cx.done_once(item.id, outcome);
        }
        self.end_write(cx);
    }

    /// Fails the edits of lost messages, and the replies to them. Other messages get those sequence numbers.
    pub(super) fn retract_parents(&mut self, cx: &mut Context<C>, lost: RangeInclusive<u64>) {
        let has_lost_parent = |it: &Item| it.draft.parent > 0 && lost.contains(&it.draft.parent);
        self.fail_drafts(cx, &Cause::PositionRetracted.into(), &has_lost_parent);
    }

    pub(super) fn fail_drafts(
        &mut self,
        cx: &mut Context<C>,
        error: &Failure,
        matches: &dyn Fn(&Item) -> bool,
    ) {
        while let Some(item) = self.outbox.take(matches) {
            if item.call.is_some() {
                self.end_write(cx);
            }
            cx.done_once(item.id, Err(error.clone()));
        }
    }
}
