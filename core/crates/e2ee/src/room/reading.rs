//! The reading of a room's log, across retention, deletion, loss of access and restores of the cluster.

use serde_json::{Value, json};

use super::{Room, Standing, State};
use crate::api::{Call, Event, Write};
use crate::calls::Lane;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::ERASURE;
use crate::failure::{Cause, Failure};
use crate::json::Members as _;
use crate::{HOUR, SECOND};

const PAGE: u32 = 200;
/// In nanoseconds, how far the room's shard may be behind the one that has registered the device.
const CLOCK_MARGIN: u64 = HOUR * 1_000_000;
/// A subscription usually brings an entry within this time of the inbox's push.
const PUSH_WAIT: u64 = SECOND / 20;
/// The entries of a hidden room cause no push.
const HIDDEN_POLL: u64 = 60 * SECOND;
/// The unchanged rooms are checked for retention at random times between this long after a connection and an hour.
const FIRST_CHECK: u64 = 60 * SECOND;

#[derive(Default)]
pub(super) struct Reading {
    /// `room_info` has been read, and nothing since has given cause to read it again.
    is_described: bool,
    describe_at: u64,
    /// The listing of the user's rooms may show that the room is unchanged, which saves its description.
    pub(super) awaits_listing: bool,
    /// The highest sequence and the latest fence that are known to exist.
    head: u64,
    fence: u64,
    due: u64,
    /// The commands that wait, with their sequence unless that is the head of the next description.
    waiting: Vec<(String, Option<u64>)>,
}

impl Reading {
    pub(super) fn restart(&mut self) {
        self.is_described = false;
        self.awaits_listing = false;
        self.waiting.iter_mut().for_each(|it| it.1 = None);
    }

    /// Returns the commands that were waiting.
    pub(super) fn abandon(&mut self) -> Vec<String> {
        std::mem::take(self).waiting.into_iter().map(|(id, _)| id).collect()
    }
}

impl<C: Crypto> Room<C> {
    pub(super) fn reading_lane(&self) -> Lane {
        Lane::Reading(self.name.clone())
    }

    pub(super) fn is_located(&self, cx: &Context<C>) -> bool {
        self.reading.is_described && self.state.cluster == cx.cluster
    }

    pub(super) fn is_caught_up(&self, cx: &Context<C>) -> bool {
        self.is_located(cx) && self.state.seq >= self.reading.head
    }

    pub(crate) fn is_read(&self) -> bool {
        let is_at_head = self.reading.is_described && self.state.seq >= self.reading.head;
        self.state.is_out || (is_at_head && self.are_texts_settled())
    }

    /// The `history` that finds the last entry that was read.
    pub(crate) fn cursor_query(&self) -> Option<Value> {
        let has_cursor = self.state.time > 0 && !self.state.is_out;
        has_cursor.then(|| json!({"room": self.name, "since_time": self.state.time.to_string(), "limit": 1}))
    }

    /// Takes the room's item of `rooms`.
    pub(crate) fn on_listed(&mut self, cx: &mut Context<C>, item: &Value) {
        if std::mem::take(&mut self.reading.awaits_listing) && self.is_unchanged(cx, item) {
            self.reading.is_described = true;
            self.reading.describe_at = cx.within(HOUR - FIRST_CHECK) + FIRST_CHECK;
            self.reading.head = self.state.seq;
            self.reading.fence = self.state.basis;
        }
        self.on_changed(cx, Some(item.number("head")));
    }

    pub(crate) fn end_listing(&mut self) {
        self.reading.awaits_listing = false;
    }

    fn is_unchanged(&self, cx: &Context<C>, item: &Value) -> bool {
        let state = &self.state;
        // Another room with this name would have a later time.
        let has_same_head = item.number("head") == state.seq && item.number("time") <= state.time;
        // A listing does not show retention.
        let is_expiring = (2..=state.seq).contains(&state.first);
        has_same_head
            && state.cluster == cx.cluster
            && !state.is_out
            && !is_expiring
            && item["hidden"] != true
    }

    /// Has the room described again. A read that is in flight may be older than the cause.
    pub(super) fn refresh(&mut self, cx: &mut Context<C>) {
        let lane = self.reading_lane();
        cx.calls.forget(&|it| *it == lane);
        self.reading.restart();
        self.wake();
    }

    pub(super) fn wake(&mut self) {
        if self.state.is_out {
            self.state.is_out = false;
        }
    }

    pub(super) fn expect(&mut self, seq: u64) {
        self.reading.head = self.reading.head.max(seq);
        self.reading.awaits_listing &= seq == self.state.seq;
    }

    pub(crate) fn on_changed(&mut self, cx: &mut Context<C>, head: Option<u64>) {
        let Some(head) = head else { return self.refresh(cx) };
        if self.is_caught_up(cx) {
            self.reading.due = cx.now + PUSH_WAIT;
        }
        self.wake();
        self.expect(head);
    }

    pub(crate) fn on_entry(&mut self, cx: &mut Context<C>, entry: &Value) {
        if entry.number("epoch") == self.state.epoch {
            self.expect(entry.number("seq"));
            // An erasure must not overtake the page that imported or hidden texts are compared with.
            if self.is_located(cx) && !self.is_importing() && self.are_texts_settled() {
                self.read_entry(cx, entry);
            }
        }
    }

    fn read_entry(&mut self, cx: &mut Context<C>, entry: &Value) {
        self.process(cx, entry);
        if entry["kind"] == ERASURE {
            self.erase_hidden_edits(entry["body"].number("erased"));
        }
    }

    /// Ends the commands that wait for entries which the store already has.
    pub(crate) fn answer_from_store(&mut self, cx: &mut Context<C>) {
        let cursor = self.state.seq;
        for (id, _) in self.reading.waiting.extract_if(.., |(_, seq)| seq.is_some_and(|it| it <= cursor)) {
            cx.done(id, Ok(json!({"seq": cursor})));
        }
    }

    pub(crate) fn sync(&mut self, cx: &mut Context<C>, id: String, until: Option<(u64, String)>) {
        // A later entry that is not ahead is of another room with this name.
        let fits = |(seq, time): &(u64, String)| {
            *seq > self.state.seq || time.parse().is_ok_and(|it: u64| it <= self.state.time)
        };
        let seq = until.filter(fits).map(|(seq, _)| seq);
        seq.into_iter().for_each(|it| self.want_page(it));
        match seq {
            Some(seq) => self.on_changed(cx, Some(seq)),
            None => self.refresh(cx),
        }
        self.reading.waiting.push((id, seq));
    }

    pub(crate) fn poll_reading(&mut self, cx: &mut Context<C>) {
        if self.state.is_out || self.is_hiding() {
            return;
        }
        if self.is_caught_up(cx) {
            self.end_review();
        }
        if self.is_located(cx) && self.are_texts_settled() {
            self.answer_from_store(cx);
        }

        // No entry announces retention.
        let is_old = cx.is_due(self.reading.describe_at);
        let is_urgent = !self.reading.waiting.is_empty() || !self.outbox.is_empty();
        if (self.is_caught_up(cx) && !is_old && !self.is_importing() && self.are_texts_settled())
            || (!is_urgent
                && (self.reading.awaits_listing || cx.calls.is_busy() || !cx.is_due(self.reading.due)))
            || cx.calls.count(&self.reading_lane()) > 0
        {
            return;
        }

        self.reading.awaits_listing = false;
        let mut params = json!({"room": self.name, "epoch": self.state.epoch, "limit": PAGE});
        if is_old || !self.reading.is_described {
            (self.reading.is_described, self.reading.head) = (false, 0);
            return cx.calls.read(self.reading_lane(), "room_info", json!({"room": self.name}));
        } else if !self.is_located(cx) {
            (params["since_time"], params["limit"]) = (self.state.time.to_string().into(), 1.into());
        } else {
            let earlier = self.next_review().or(self.next_import());
            params["from"] = earlier.filter(|_| self.is_caught_up(cx)).unwrap_or(self.state.seq + 1).into();
        }
        cx.calls.read(self.reading_lane(), "history", params);
    }

    pub(crate) fn on_read(&mut self, cx: &mut Context<C>, call: &Call, outcome: Result<Value, Failure>) {
        let reply = match outcome {
            Ok(reply) if call.method == "history" => reply,
            Ok(reply) if reply["encrypted"] == true => return self.on_description(cx, &reply),
            Ok(_) => return self.leave(cx, &Cause::NotEncrypted.into()),
            Err(error) if error.name.starts_with("position_") || error.name == "epoch_mismatch" => {
                return self.refresh(cx);
            }
            Err(error) => return self.leave(cx, &error),
        };

        // The cluster's id has changed during the call, so this page does not show whether the cursor's entry is lost.
        if !self.is_located(cx) && call.params["since_time"].is_null() {
            return self.refresh(cx);
        }

        self.expect(reply.number("head"));
        if !self.is_located(cx) {
            self.locate(cx, &reply);
        } else if reply.list("messages").is_empty() {
            // The expected entry was of an earlier room, or was lost in a restore.
            self.refresh(cx);
        } else {
            reply.list("messages").iter().for_each(|entry| self.read_entry(cx, entry));
            self.review(cx, reply.list("messages"));
            self.compare_import(cx, reply.list("messages"));
        }
        self.expire(cx, reply.number("first"));
    }

    fn on_description(&mut self, cx: &mut Context<C>, info: &Value) {
        let (epoch, head) = (info.number("epoch"), info.number("head"));
        self.end_forgetting(cx, &Err(Cause::RoomInUse.into()));
        if epoch != self.state.epoch {
            if self.is_pinned() {
                self.hide_texts(1);
                self.fail_drafts(cx, &Cause::RoomDeleted.into(), &|it| it.epoch != 0);
            }
            self.forget_group(cx);
            self.readers.clear();
            self.reset_resending(cx, info.number("first_joined"));
            let time = info.number("first_joined").max(cx.keys.registered.saturating_sub(CLOCK_MARGIN));
            let State { must_ask, revocations, .. } = std::mem::take(&mut *self.state);
            *self.state =
                State { epoch, time, basis: 1, first: 1, must_ask, revocations, ..State::default() };
            cx.emit(Event::Pinned { room: self.name.clone() });
        }
        let pause = if info["hidden"] == true { HIDDEN_POLL } else { HOUR };
        (self.reading.is_described, self.reading.describe_at, self.reading.fence) =
            (true, cx.now + pause, info.number("basis"));
        self.reading.waiting.iter_mut().for_each(|it| it.1 = it.1.or(Some(head)));
        self.expect(self.reading.waiting.iter().filter_map(|it| it.1).fold(head, u64::max));
        if !self.may_be_foreign(cx) {
            self.expire(cx, info.number("first"));
        }
        self.note_retention(info, cx.now);
        self.end_import_at(head);
        if self.is_located(cx) && self.state.seq + 1 < info.number("first") {
            // A restored store may have sent some of what has expired.
            self.state.allowance = 0;
            self.state.has_gap = true;
            if self.reading.fence != self.state.basis {
                self.miss_commit(cx, None);
            }
            self.skip_to(cx, info.number("first") - 1);
        }
    }

    /// Finds the cursor by its time: at first, and in a cluster that may have lost its latest entries.
    fn locate(&mut self, cx: &mut Context<C>, page: &Value) {
        let entry = &page["messages"][0];
        let next = if entry.is_null() { page.number("head") + 1 } else { entry.number("seq") };
        let (first, last) = (page.number("first"), next.saturating_sub(1));
        let is_intact = (next, entry.number("time")) == (self.state.seq, self.state.time);
        if is_intact {
            self.confirm_keys_to_cursor(cx);
        } else if self.may_be_foreign(cx) {
            self.detach_texts();
        }

        // A restore can undo retention, even between the room's first description and its first page.
        let has_regained_entries = first < self.state.first;
        self.state.first = self.state.first.min(first);

        self.begin_review();
        if std::mem::replace(&mut self.state.cluster, cx.cluster.clone()).is_empty() {
            if next > 1 {
                self.state.standing = Standing::Outside;
                // Its Welcome may have expired.
                self.state.must_ask |= next == first;
            }
            self.skip_texts(last);
            return self.skip_to(cx, last);
        }
        self.repeat_asks(cx);
        if has_regained_entries {
            self.doubt_texts();
        }
        let forked_at = self.state.forked_at.unwrap_or(u64::MAX).min(self.state.seq).min(next);
        self.state.forked_at = Some(forked_at);
        if !is_intact {
            self.miss_commit(cx, None);
            self.forget_group(cx);
            // Otherwise the cursor's entry may merely have expired.
            if next <= self.state.seq || next > first || cx.unproven_clusters.contains_key(&cx.cluster) {
                self.discard_ciphertext(cx);
            }
            self.retract_parents(cx, next..=self.state.seq);
            self.skip_to(cx, last);
            // The new cluster's first entries may be dated before the lost ones, until its clocks are synchronized.
            let from = next.saturating_sub(PAGE.into()).min(forked_at + 1).max(first);
            self.hide_texts(from);
            (self.state.seq, self.state.doubted) = (from.saturating_sub(1), last);
        }
    }

    /// The basis is right once the rest has been read.
    fn skip_to(&mut self, cx: &mut Context<C>, seq: u64) {
        self.state.seq = seq;
        if self.reading.fence != self.state.basis {
            // The first basis is the room's creation, which is not read as a fence.
            self.pass_fence(cx, if self.reading.fence <= seq.max(1) { self.reading.fence } else { 0 });
        }
    }

    fn expire(&mut self, cx: &mut Context<C>, first: u64) {
        if first > self.state.first {
            self.state.first = first;
            self.resending.expire(first);
            // The store may still have the texts of another room with this name.
            if !self.is_hiding_all() {
                cx.out.writes.push(Write::Drop { room: self.name.clone(), from: 1, to: first - 1 });
            }
        }
        self.expire_import(first);
        self.expire_hidden(first);
    }

    pub(super) fn forget_group(&mut self, cx: &mut Context<C>) {
        self.pass_fence(cx, 0);
        self.slots.iter_mut().for_each(|it| it.set(None));
    }
}
