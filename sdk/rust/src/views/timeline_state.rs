//! A window of a room's or thread's current messages, followed by the user's unconfirmed ones. It does no IO.
//!
//! Invariant: a row includes the effect of every entry up to its `as_of` or the last applied entry, whichever is
//! later. So a page must be at least as new as the last applied entry. The rows are a range of the merged order, which
//! in a global room is not that of their `seq`. Other users' reactions may be missing until their totals arrive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tigerchat_protocol::client::{Output, json};

use super::message::{Delivery, Message, MessageId};
use super::view::{Effect, Model, ViewStatus};
use crate::shared::Event;
use crate::{Entry, EntryKind, Failure, Json, MessageTotals, Page, QueuedWrite, Receipt, State, Ticket};

const FAILED_MAX: usize = 100;

/// A snapshot of a [`Timeline`](super::Timeline).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimelineValue {
    /// Whether it has the server's data.
    pub status: ViewStatus,
    /// Oldest first, in the merged order. Pending and failed messages come last.
    pub messages: Vec<Arc<Message>>,
    /// Older messages can be loaded.
    pub has_older: bool,
    /// Older pages have pushed the newest messages beyond the limit.
    pub has_newer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Older,
    Newer,
}

/// What must be read again after an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stale {
    Message(u64),
    /// The message that this erased entry may have belonged to.
    ParentOf(u64),
}

#[derive(Debug)]
struct Row {
    seq: u64,
    as_of: u64,
    /// The user has at most this many reactions to the message, including any that a full list hides.
    own_max: usize,
    message: Arc<Message>,
}

impl Row {
    /// Its place in the merged order.
    fn rank(&self) -> (Option<[u8; 16]>, u64) {
        (self.message.origin.as_ref().map(|origin| origin.id), self.seq)
    }
}

/// The members of a `publish` that a retry repeats.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Draft {
    room: String,
    body: Json,
    #[serde(default, deserialize_with = "json::optional_number")]
    parent: Option<u64>,
    mentions: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attachments: Option<Json>,
}

#[derive(Debug)]
pub(super) struct Unconfirmed {
    pub(super) draft: Draft,
    key: Option<[u8; 16]>,
    /// The epoch and the position in its receipt.
    place: Option<(u64, u64)>,
    message: Arc<Message>,
}

impl Unconfirmed {
    fn has_failed(&self) -> bool {
        matches!(self.message.delivery, Delivery::Failed(_))
    }
}

#[derive(Debug, Default)]
pub(super) struct TimelineState {
    pub(super) status: ViewStatus,
    pub(super) epoch: Option<u64>,
    pub(super) unconfirmed: BTreeMap<Ticket, Unconfirmed>,
    /// The last position that was marked as read.
    pub(super) marked: u64,
    /// The number of connections since the start.
    pub(super) connections: u64,
    /// The id of the cluster in which it last started.
    cluster: Option<String>,
    room: String,
    thread: Option<u64>,
    limit: usize,
    user: String,
    blocked: Arc<BTreeSet<String>>,
    rows: VecDeque<Row>,
    has_older: bool,
    has_newer: bool,
    /// No message up to this entry remains to be appended.
    head: u64,
}

impl Model for TimelineState {
    type Value = TimelineValue;

    fn value(&self) -> TimelineValue {
        let unconfirmed = self.unconfirmed.values().map(|item| &item.message);
        let messages = self.rows.iter().map(|row| &row.message).chain(unconfirmed).cloned().collect();
        TimelineValue {
            status: self.status.clone(),
            messages,
            has_older: self.has_older,
            has_newer: self.has_newer,
        }
    }

    fn on_event(&mut self, event: Event<'_>) -> Effect {
        let mut effect = Effect::default();
        match event {
            Event::Output(Output::Save(write)) => effect.is_changed = self.on_saved(write),
            Event::Output(Output::Written(ticket, outcome)) => {
                effect.is_changed = self.on_written(*ticket, outcome);
            }
            Event::Output(Output::Inbox(room, _)) => effect.wakes = *room == self.room,
            Event::Output(Output::State(State::Connected(connected))) => {
                (self.user, self.connections) = (connected.user.clone(), self.connections + 1);
                effect.wakes = true;
                for item in self.unconfirmed.values_mut().filter(|item| item.message.author.is_empty()) {
                    Arc::make_mut(&mut item.message).author.clone_from(&self.user);
                    effect.is_changed = true;
                }
            }
            Event::Delayed(ticket, error) => {
                if let Some(item) = self.unconfirmed.get_mut(&ticket) {
                    Arc::make_mut(&mut item.message).delivery = Delivery::Pending(Some(error.clone().into()));
                    effect.is_changed = true;
                }
            }
            Event::Output(_) => {}
        }
        effect
    }

    fn set_blocked(&mut self, users: Arc<BTreeSet<String>>) {
        for Row { message, .. } in &mut self.rows {
            if users.contains(&message.author) != message.blocked {
                Arc::make_mut(message).blocked ^= true;
            }
        }
        self.blocked = users;
    }

    fn clear(&mut self, status: ViewStatus) {
        (self.rows, self.head, self.epoch, self.marked, self.has_older, self.has_newer) = Default::default();
        self.unconfirmed.retain(|_, item| item.place.is_none());
        self.status = status;
    }
}

impl TimelineState {
    pub(super) fn new(room: &str, thread: Option<u64>, limit: usize, user: &str) -> Self {
        Self { room: room.into(), thread, limit, user: user.into(), ..Self::default() }
    }

    /// Drops what came from another cluster. A lost message that was acknowledged would otherwise wait for its entry.
    pub(super) fn enter_cluster(&mut self, cluster: &str) {
        if self.cluster.replace(cluster.into()).is_some_and(|before| before != cluster) {
            self.clear(ViewStatus::Loading);
        }
    }

    pub(super) fn has_more(&self, side: Side) -> bool {
        if side == Side::Older { self.has_older } else { self.has_newer }
    }

    /// The committed message at one end of the window.
    pub(super) fn end(&self, side: Side) -> Option<&Message> {
        let row = if side == Side::Older { self.rows.front() } else { self.rows.back() };
        row.map(|row| &*row.message)
    }

    pub(super) fn index_of(&self, seq: u64) -> Option<usize> {
        if self.is_global() {
            return self.rows.iter().rposition(|row| row.seq == seq);
        }
        self.rows.binary_search_by_key(&seq, |row| row.seq).ok()
    }

    pub(super) fn highest_seq(&self) -> Option<u64> {
        self.rows.iter().map(|row| row.seq).max()
    }

    /// The lowest `seq` in the window that is above this one.
    pub(super) fn seq_after(&self, after: u64) -> Option<u64> {
        self.rows.iter().map(|row| row.seq).filter(|seq| *seq > after).min()
    }

    pub(super) fn is_global(&self) -> bool {
        self.rows.front().is_some_and(|row| row.message.origin.is_some())
    }

    /// Whether retention has emptied the window but not the room, so that a new message has no known place.
    pub(super) fn needs_reload(&self) -> bool {
        self.rows.is_empty() && self.has_older
    }

    /// Starts again from the newest page.
    pub(super) fn reset(&mut self, page: Page) {
        (self.rows, self.head, self.marked) = Default::default();
        (self.epoch, self.has_older) = (Some(page.epoch), page.older);
        if self.status != ViewStatus::Ready {
            self.status = ViewStatus::Loading;
        }
        self.extend(Side::Newer, Page { newer: false, ..page });
    }

    /// Adds a page that adjoins the window. Beyond the limit, messages leave at the other end.
    pub(super) fn extend(&mut self, side: Side, page: Page) {
        let rows: Vec<Row> = page.messages.into_iter().map(|entry| self.confirm(entry, page.head)).collect();
        if side == Side::Older {
            rows.into_iter().rev().for_each(|row| self.rows.push_front(row));
            self.has_older = page.older;
            self.trim(Side::Newer);
        } else {
            self.rows.extend(rows);
            self.trim(Side::Older);
            self.has_newer = page.newer;
            self.advance(if page.newer { 0 } else { page.head });
        }
        self.expire(page.first);
    }

    /// Replaces the messages that were read again.
    pub(super) fn refresh(&mut self, page: Page) {
        for entry in page.messages {
            let Some(row) = self.index_of(entry.seq).map(|at| &mut self.rows[at]) else { continue };
            row.message = Message::committed(Some(row.message.id), row.message.blocked, entry).into();
            row.as_of = page.head;
        }
    }

    /// Drops what retention has removed.
    pub(super) fn expire(&mut self, first: u64) {
        if self.rows.iter().any(|row| row.seq <= first) {
            self.start_at(first);
        }
    }

    /// Like [`Self::expire`], when retention is known to have reached the window.
    pub(super) fn start_at(&mut self, first: u64) {
        // Retention follows the order of arrival, so late messages before the window may be left.
        self.has_older &= self.is_global();
        self.rows.retain(|row| row.seq >= first);
    }

    /// Applies the room's next entry.
    pub(super) fn apply(&mut self, entry: Entry) -> Option<Stale> {
        let (seq, stale) = (entry.seq, self.apply_to_target(&entry));
        // A page that reaches the head lacks the late messages that belong before it.
        let may_be_new = seq > self.head || entry.origin.is_some();
        if entry.kind == EntryKind::Message && may_be_new && self.includes(entry.parent) {
            let row = self.confirm(entry, seq);
            self.insert(row);
        }
        self.advance(seq);
        stale
    }

    fn apply_to_target(&mut self, entry: &Entry) -> Option<Stale> {
        let erased = entry.erased_seq();
        let Some(at) = self.index_of(erased.or(entry.parent)?) else {
            return erased
                .filter(|erased| self.rows.iter().any(|row| row.seq < *erased))
                .map(Stale::ParentOf);
        };
        let row = &mut self.rows[at];
        if entry.kind == EntryKind::Reaction && entry.author == self.user {
            row.own_max = row.own_max.saturating_add(1);
        }

        let is_current = entry.seq <= row.as_of || Arc::make_mut(&mut row.message).apply(entry, &self.user);
        (!is_current).then_some(Stale::Message(row.seq))
    }

    /// Replaces a message's counts. Returns the message if it must be read again.
    pub(super) fn apply_totals(&mut self, totals: MessageTotals) -> Option<u64> {
        let at = self.index_of(totals.seq)?;
        let row = &mut self.rows[at];
        if totals.as_of <= row.as_of || row.message.body.is_none() {
            return None;
        }
        (!Arc::make_mut(&mut row.message).set_totals(totals.reactions, row.own_max)).then_some(row.seq)
    }

    /// Notes a write of the outbox, or its key. Returns whether that adds a message.
    pub(super) fn on_saved(&mut self, write: &QueuedWrite) -> bool {
        if let Some(item) = self.unconfirmed.get_mut(&write.ticket) {
            item.key = write.key;
            return false;
        }
        let Some(Ok(draft)) = (write.method == "publish").then(|| write.params.parse::<Draft>()) else {
            return false;
        };
        let parent = draft.parent.filter(|parent| *parent > 0);
        let is_listed = draft.room == self.room && self.includes(parent);
        if is_listed {
            // A write gets a new key after its entry has arrived only if a recovery has lost that entry.
            self.rows.retain(|row| row.message.id != MessageId::of(write.ticket));

            let message =
                Message::pending(write.ticket, self.user.clone(), draft.body.clone(), parent).into();
            self.unconfirmed
                .insert(write.ticket, Unconfirmed { draft, key: write.key, place: None, message });
        }
        is_listed
    }

    fn on_written(&mut self, ticket: Ticket, outcome: &Result<Receipt, Failure>) -> bool {
        let Some(item) = self.unconfirmed.get_mut(&ticket) else { return false };
        let message = Arc::make_mut(&mut item.message);
        match outcome {
            // A failed timeline receives no entries, so nothing would replace the message.
            Ok(_) if matches!(self.status, ViewStatus::Failed(_)) => _ = self.unconfirmed.remove(&ticket),
            Ok(receipt) => {
                (message.delivery, message.seq, message.time) =
                    (Delivery::Sent, Some(receipt.seq), receipt.time);
                item.place = Some((receipt.epoch, receipt.seq));
                self.advance(0);
            }
            // It stays in the store.
            Err(Failure::Closed) => {}
            Err(Failure::Cancelled) => _ = self.unconfirmed.remove(&ticket),
            Err(failure) => {
                message.delivery = Delivery::Failed(failure.clone());
                let mut failed = self.unconfirmed.iter().filter(|(_, item)| item.has_failed());
                if let Some((&oldest, _)) = failed.nth_back(FAILED_MAX) {
                    self.unconfirmed.remove(&oldest);
                }
            }
        }
        true
    }

    pub(super) fn take_failed(&mut self, ticket: Ticket) -> Option<Unconfirmed> {
        self.unconfirmed.get(&ticket).filter(|item| item.has_failed())?;
        self.unconfirmed.remove(&ticket)
    }

    fn includes(&self, parent: Option<u64>) -> bool {
        self.thread.is_none() || parent == self.thread
    }

    /// Adds a row, unless the window has it or it belongs to a page that is not loaded.
    fn insert(&mut self, row: Row) {
        let Err(at) = self.rows.binary_search_by_key(&row.rank(), Row::rank) else { return };
        if (at == 0 && self.has_older) || (at == self.rows.len() && self.has_newer) {
            return;
        }
        self.rows.insert(at, row);
        self.trim(if self.has_newer { Side::Newer } else { Side::Older });
    }

    fn trim(&mut self, side: Side) {
        let excess = self.rows.len().saturating_sub(self.limit);
        if side == Side::Older {
            self.rows.drain(..excess);
            self.has_older |= excess > 0;
        } else {
            self.rows.truncate(self.limit);
            self.has_newer |= excess > 0;
        }
    }

    /// An acknowledged message stays until its entry has arrived, so that it never disappears in between.
    fn advance(&mut self, seq: u64) {
        self.head = self.head.max(seq);
        let Some(current) = self.epoch else { return };
        self.unconfirmed
            .retain(|_, item| item.place.is_none_or(|(epoch, seq)| epoch == current && seq > self.head));
    }

    /// Makes a row, which takes the place of the unconfirmed message with its key or its position.
    fn confirm(&mut self, entry: Entry, as_of: u64) -> Row {
        let is_same =
            |item: &Unconfirmed| item.key == Some(entry.key) || item.place == Some((entry.epoch, entry.seq));
        let mut own = self.unconfirmed.iter().take_while(|_| entry.author == self.user);
        let ticket = own.find_map(|(ticket, item)| is_same(item).then_some(*ticket));
        let id = ticket.and_then(|ticket| self.unconfirmed.remove(&ticket)).map(|item| item.message.id);
        let is_blocked = self.blocked.contains(&entry.author);

        let seq = entry.seq;
        let message = Message::committed(id, is_blocked, entry);
        Row { seq, as_of, own_max: message.own_max(), message: message.into() }
    }
}
