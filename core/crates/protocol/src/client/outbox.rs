//! The outbox: writes that wait for their outcome, in one queue for each room.
//!
//! Invariant: a write's key is saved before its first send, and changes only once it is certain that the old key
//! was not committed and never will be (I55). A write is not sent before the earlier ones of its room are resolved,
//! unless the application has asked for a pipeline, or it is an erasure behind a message that waits for slow mode.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;

use serde_json::value::RawValue;

use super::conditions::{self, Target};
use super::context::{Context, Purpose};
use super::failure::{Failure, ServerError};
use super::frames::{self, Garbled, Receipt, Reply};
use super::key_search::{Finding, KeySearch};
use super::output::{Notice, Output, QueuedWrite, Ticket};
use crate::errors::ErrorCode;
use crate::key::Key;
use crate::methods::Fact;
use crate::types::Instant;

/// The most keys that one write gets. More would mean that the edge's clock is far behind the shard's.
const KEYS_MAX: u32 = 8;

/// Whether a method takes an idempotency key, and so belongs in the outbox.
#[must_use]
pub fn is_keyed(method: &str) -> bool {
    Fact::Queued.holds_for(method)
}

#[derive(Debug)]
struct Item {
    write: QueuedWrite,
    /// If it has a key of the application's choice, `write.key` only records the first send.
    target: Target,
    /// When it may be sent. `None` while it is in flight.
    send_at: Option<Instant>,
    /// An attempt with the current key may have been committed.
    is_in_doubt: bool,
    /// Slow mode has refused its last attempt.
    is_slowed: bool,
    failures: u32,
    keys: u32,
    search: Option<KeySearch>,
}

impl Item {
    fn send(&mut self, cx: &mut Context, room: &str) {
        let purpose = Purpose::Write(room.into(), self.write.ticket);
        self.send_at = None;
        if let Some(search) = &self.search {
            return cx.send(purpose, "history", search.params(room));
        }
        let key = self.write.key.unwrap_or_else(|| cx.new_key(self.keys > 0).0);
        if self.write.key.replace(key).is_none() {
            self.keys += 1;
            cx.emit(Output::Save(self.write.clone()));
        }
        let QueuedWrite { method, params, .. } = &self.write;
        let key = (!self.target.has_own_key()).then_some(key);
        cx.send(purpose, method, conditions::on_wire(params, key, cx.has_conditions));
    }

    /// Why this connection cannot take the write.
    fn obstacle(&self, cx: &Context) -> Option<ErrorCode> {
        let QueuedWrite { method, params, .. } = &self.write;
        let lacks_feature = cx.lacks_feature(method, &self.target);
        let is_too_large = !cx.fits(method, params.as_str());
        is_too_large.then_some(ErrorCode::FrameTooLarge).or(lacks_feature.then_some(ErrorCode::Unsupported))
    }

    /// Whether later writes must wait for its outcome. Other methods than `publish` can be overtaken at the edge.
    fn blocks_followers(&self) -> bool {
        self.send_at.is_some() || self.failures > 0 || self.write.method != "publish"
    }

    fn retry(&mut self, cx: &mut Context, error: &ServerError) -> Option<Result<Receipt, Failure>> {
        self.send_at = Some(cx.retry_at(error, self.failures));
        self.is_slowed = error.kind() == Some(ErrorCode::SlowMode);
        self.failures = self.failures.saturating_add(1);
        None
    }

    /// Starts over with a new key. The old one was not committed, and never will be.
    fn rekey(&mut self, cx: &mut Context, error: ServerError) -> Option<Result<Receipt, Failure>> {
        if self.keys >= KEYS_MAX {
            return Some(Err(Failure::of(error, false)));
        }
        (self.write.key, self.search, self.is_in_doubt) = (None, None, false);
        cx.edge_lead_ms = 0;

        // The first key may simply have aged. Every second one gets the time of a new connection.
        cx.doubts_edge_clock = self.keys > 0 && self.keys.is_multiple_of(2);
        self.retry(cx, &error)
    }

    /// Returns the outcome, if this error decides it.
    fn on_error(&mut self, cx: &mut Context, error: ServerError) -> Option<Result<Receipt, Failure>> {
        if error.temporary {
            self.is_in_doubt |= error.leaves_doubt();
            cx.notify(Notice::Delayed(self.write.ticket, error.clone()));
            return self.retry(cx, &error);
        }
        let is_forgotten = error.kind() == Some(ErrorCode::KeyTooOld);
        let is_absent = error.committed == Some(false);
        match self.write.key.filter(|_| is_forgotten && !self.target.has_own_key() && self.search.is_none()) {
            Some(_) if is_absent => self.rekey(cx, error),
            // The room does not exist, so it has no history to search.
            Some(_) if self.write.method == "room_create" && !self.is_in_doubt => self.rekey(cx, error),
            Some(key) => {
                (self.search, self.is_in_doubt) =
                    (Some(KeySearch::new(Key(key), self.target.bound_epoch())), true);
                self.retry(cx, &error)
            }
            None => Some(Err(Failure::of(error, !is_absent && (self.is_in_doubt || is_forgotten)))),
        }
    }

    fn on_result(
        &mut self,
        cx: &mut Context,
        result: &RawValue,
    ) -> Result<Option<Result<Receipt, Failure>>, Garbled> {
        let Some(search) = &mut self.search else { return Ok(Some(Ok(frames::parse(result)?))) };
        Ok(match search.on_page(result)? {
            Finding::Stored(receipt) => Some(Ok(receipt)),
            Finding::Absent => self.rekey(cx, ErrorCode::KeyTooOld.into()),
            Finding::Unknown => Some(Err(Failure::of(ErrorCode::KeyTooOld.into(), true))),
            Finding::Pending => {
                self.send_at = Some(cx.now);
                None
            }
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Outbox {
    rooms: BTreeMap<String, VecDeque<Item>>,
    len: usize,
}

impl Outbox {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Appends a write that is new, or from the store.
    pub(super) fn add(
        &mut self,
        now: Instant,
        write: QueuedWrite,
        mut target: Target,
    ) -> Result<(), Failure> {
        let Some(room) = target.room.take().filter(|_| is_keyed(&write.method)) else {
            return Err(Failure::Invalid(
                "a write needs a method that takes a key, and an object with a room",
            ));
        };
        self.rooms.entry(room).or_default().push_back(Item {
            target,
            send_at: Some(now),
            is_in_doubt: write.key.is_some(),
            is_slowed: false,
            failures: 0,
            keys: 0,
            search: None,
            write,
        });
        self.len += 1;
        Ok(())
    }

    pub(super) fn writes(&self, room: &str) -> impl Iterator<Item = &QueuedWrite> {
        self.rooms.get(room).into_iter().flatten().map(|item| &item.write)
    }

    pub(super) fn cancel(&mut self, cx: &mut Context, ticket: Ticket) -> bool {
        let is_it = |item: &Item| item.write.ticket == ticket && item.send_at.is_some() && !item.is_in_doubt;
        let item = self.rooms.values_mut().find_map(|queue| queue.remove(queue.iter().position(is_it)?));
        if item.is_some() {
            self.len -= 1;
            finish(cx, ticket, Err(Failure::Cancelled));
        }
        item.is_some()
    }

    /// Forgets a write, and leaves it in the store.
    pub(super) fn disown(&mut self, cx: &mut Context, ticket: Ticket) {
        let is_it = |item: &Item| item.write.ticket == ticket;
        if self.rooms.values_mut().find_map(|queue| queue.remove(queue.iter().position(is_it)?)).is_some() {
            self.len -= 1;
            cx.emit(Output::Written(ticket, Err(Failure::UserChanged)));
        }
    }

    /// Sends what is due. There must be a connection.
    pub(super) fn advance(&mut self, cx: &mut Context) {
        for (room, queue) in &mut self.rooms {
            promote_erasure(queue);
            let mut at = 0;
            while let Some(item) = queue.get_mut(at).filter(|_| at < cx.config.pipeline.max(1)) {
                let is_due = item.send_at.is_some_and(|at| at <= cx.now) && cx.has_capacity();
                cx.histories.bind_late(&item.write.method, &mut item.write.params, &mut item.target);
                if let Some(obstacle) = item.obstacle(cx).filter(|_| is_due) {
                    let failure = Failure::of(obstacle.into(), item.is_in_doubt);
                    finish(cx, item.write.ticket, Err(failure));
                    queue.remove(at);
                    self.len -= 1;
                    continue;
                }
                if is_due {
                    item.send(cx, room);
                }
                if item.blocks_followers() {
                    break;
                }
                at += 1;
            }
        }
        self.rooms.retain(|_, queue| !queue.is_empty());
    }

    pub(super) fn deadline(&self, cx: &Context) -> Option<Instant> {
        let next = |queue: &VecDeque<Item>| queue.iter().find_map(|item| item.send_at);
        self.rooms.values().filter_map(|queue| cx.future(next(queue)?)).min()
    }

    pub(super) fn on_reply(
        &mut self,
        cx: &mut Context,
        (room, ticket): (&str, Ticket),
        reply: Reply<'_>,
    ) -> Result<(), Garbled> {
        let Some(queue) = self.rooms.get_mut(room) else { return Ok(()) };
        let Some(at) = queue.iter().position(|item| item.write.ticket == ticket) else { return Ok(()) };
        let outcome = match reply {
            Ok(result) => queue[at].on_result(cx, result)?,
            Err(error) => {
                cx.epochs.on_error(room, &queue[at].target, &error);
                queue[at].on_error(cx, error)
            }
        };
        if let Some(outcome) = outcome {
            queue.remove(at);
            self.len -= 1;
            finish(cx, ticket, outcome);
        }
        Ok(())
    }

    pub(super) fn on_disconnect(&mut self, now: Instant) {
        for item in self.rooms.values_mut().flatten().filter(|item| item.send_at.is_none()) {
            (item.send_at, item.is_in_doubt) = (Some(now), true);
        }
    }

    /// Abandons the searches of a history that may have lost its end. Their writes are resent with the same keys.
    pub(super) fn end_searches(&mut self) {
        self.rooms.values_mut().flatten().for_each(|item| item.search = None);
    }

    /// Reports every write as interrupted, and leaves it in the store.
    pub(super) fn abandon(&mut self, cx: &mut Context) {
        for item in core::mem::take(self).rooms.into_values().flatten() {
            cx.emit(Output::Written(item.write.ticket, Err(Failure::Closed)));
        }
    }
}

/// Moves an erasure ahead of a message that waits for slow mode. It overtakes no change of the room or its members,
/// and no write that expects a head.
fn promote_erasure(queue: &mut VecDeque<Item>) {
    if !queue.front().is_some_and(|item| item.is_slowed && item.send_at.is_some()) {
        return;
    }
    let may_reorder = |item: &&Item| {
        item.target.expect_seq.is_none()
            && ["publish", "edit", "react", "erase"].contains(&&*item.write.method)
    };
    let at = queue.iter().take_while(may_reorder).position(|item| item.write.method == "erase");
    if let Some(erasure) = at.and_then(|at| queue.remove(at)) {
        queue.push_front(erasure);
    }
}

fn finish(cx: &mut Context, ticket: Ticket, outcome: Result<Receipt, Failure>) {
    if let Ok(Receipt { time: Some(time), duplicate, .. }) = outcome {
        cx.saw_commit(time);
        if !duplicate {
            cx.saw_own_commit(time);
        }
    }
    cx.emit(Output::Remove(ticket));
    cx.emit(Output::Written(ticket, outcome));
}
