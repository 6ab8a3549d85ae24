//! A window of a room's or thread's current messages, followed by the user's unconfirmed ones. It does no IO.
//!
//! Invariant: a row includes the effect of every entry up to its `as_of` or the last applied entry, whichever is
//! later. So a page must be at least as new as the last applied entry. The rows are a range of the merged order, which
//! in a global room is not that of their `seq`. Other users' reactions may be missing until their totals arrive.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde::Deserialize;
use tigerchat_protocol::client::{Notice, Output};
use tokio::sync::oneshot;

use super::hidden_mentions::HiddenMentions;
use super::message::{Delivery, Message, MessageChange, MessageId, NoticeKind};
use super::outdated::Outdated;
use super::own_writes::{Identity, OwnWrites};
use super::timeline::{Anchor, TimelineOptions};
use super::timeline_copy::{Header, KeptMessage};
use super::view::{Effect, Model, ViewStatus};
use crate::ledger::{Copies, FailedWrites, ViewCopy};
use crate::shared::Event;
use crate::{
    Entry, EntryKind, Failure, Json, MessageTotals, Page, Pending, QueuedWrite, Receipt, State, Summary,
    Ticket,
};

/// A page counts the unread ones among this many of a thread's last replies.
const REPLIES_COUNTED: u64 = 100;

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
    /// Newer messages can be loaded: it shows an earlier position, or older pages have pushed them beyond the limit.
    pub has_newer: bool,
    /// It is a recent copy, which the server has yet to confirm.
    pub cached: bool,
    /// The `seq` of the first message that was unread when it last opened at or jumped to [`Anchor::Unread`].
    pub first_unread: Option<u64>,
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
    key: [u8; 16],
    as_of: u64,
    /// The user has at most this many reactions to the message, including any that a full list hides.
    own_max: usize,
    message: Arc<Message>,
    /// The last result of [`Self::with_changes`], so that it keeps its `Arc`.
    changed: RefCell<Option<Arc<Message>>>,
}

impl Row {
    fn with_changes(&self, changes: Option<Vec<MessageChange>>) -> Arc<Message> {
        let last = self.changed.take();
        let Some(changes) = changes else { return self.message.clone() };

        let message = Message::clone(&self.message).with_changes(changes);
        let shown = last.filter(|last| **last == message).unwrap_or_else(|| message.into());
        self.changed.borrow_mut().insert(shown).clone()
    }

    /// Its place in the merged order.
    fn rank(&self) -> (Option<[u8; 16]>, u64) {
        (self.message.origin.as_ref().map(|origin| origin.id), self.seq)
    }
}

#[derive(Debug, Default)]
pub(super) struct TimelineState {
    pub(super) status: ViewStatus,
    pub(super) epoch: Option<u64>,
    pub(super) options: TimelineOptions,
    /// The rows are from a copy. The next page replaces them.
    pub(super) is_cached: bool,
    /// The anchor whose page has yet to show.
    pub(super) wanted: Option<Anchor>,
    pub(super) outdated: Outdated,
    /// The position of the subscription.
    pub(super) received: u64,
    /// The last position that was marked as read.
    pub(super) marked: u64,
    pub(super) hidden: HiddenMentions,
    /// The number of connections since the start.
    pub(super) connections: u64,
    /// The id of the cluster in which it last started, or in which its copy was read.
    pub(super) cluster: Option<String>,
    /// Only a member has unread replies. It is unknown until a reply [needs it](Self::needs_role).
    pub(super) is_member: Option<bool>,
    room: String,
    own: OwnWrites,
    features: Vec<String>,
    is_client_in_background: bool,
    /// The subscription has caught up or been interrupted before.
    was_live: bool,
    /// The calls that wait for the page of `wanted`.
    waiters: Vec<oneshot::Sender<Result<(), Failure>>>,
    first_unread: Option<u64>,
    blocked: Arc<BTreeSet<String>>,
    rows: VecDeque<Row>,
    has_older: bool,
    has_newer: bool,
    /// No message up to this entry remains to be appended.
    head: u64,
    /// Every row has the user's changes up to this entry.
    applied: u64,
}

impl Model for TimelineState {
    type Value = TimelineValue;

    fn value(&self) -> TimelineValue {
        let mut changes = self.own.changes(self.epoch);
        let committed = self.rows.iter().map(|row| row.with_changes(changes.remove(&row.seq)));
        let messages = committed.chain(self.own.messages().cloned()).collect();
        TimelineValue {
            status: self.status.clone(),
            messages,
            has_older: self.has_older,
            has_newer: self.has_newer,
            cached: self.is_cached,
            first_unread: self.first_unread,
        }
    }

    fn on_event(&mut self, event: Event<'_>) -> Effect {
        let mut effect = Effect::default();
        match event {
            Event::Output(Output::Save(write)) => effect.is_changed = self.on_saved(write),
            Event::Output(Output::Written(ticket, outcome)) => {
                effect.is_changed = self.on_written(*ticket, outcome);
            }
            Event::Output(Output::Inbox(room, _)) if *room == self.room => effect.wakes = true,
            Event::Output(Output::State(State::Connected(connected))) => {
                self.connections += 1;
                self.set_features(&connected.features);
                effect = Effect { is_changed: self.own.set_user(&connected.user), wakes: true };
            }
            Event::Notice(Notice::Delayed(ticket, error)) => {
                effect.is_changed =
                    self.own.set_delivery(*ticket, Delivery::Pending(Some(error.clone().into())));
            }
            Event::Notice(notice) => effect.wakes = self.on_notice(notice),
            Event::Failed(failed) => effect.is_changed = self.on_failed(failed),
            Event::Background(is_background) => {
                self.is_client_in_background = is_background;
                effect.wakes = true;
            }
            Event::Output(_) => {}
        }
        effect
    }

    fn set_blocked(&mut self, users: Arc<BTreeSet<String>>) {
        // Pages leave out the reactions of blocked users.
        if users != self.blocked && self.is_loaded() {
            self.outdated.up_to = u64::MAX;
        }

        for Row { message, .. } in &mut self.rows {
            if users.contains(&message.author) != message.blocked {
                Arc::make_mut(message).blocked ^= true;
            }
        }
        self.blocked = users;
    }

    fn copy(&self) -> Option<ViewCopy> {
        let epoch = self.epoch.filter(|_| !self.is_cached && !self.has_newer)?;
        let skipped = self.rows.len().saturating_sub(self.options.page_size as usize);
        let has_older = self.has_older || skipped > 0;
        let header = Json::of(&Header { epoch, has_older, cluster: self.cluster.clone() }).ok()?;

        let kept = self
            .rows
            .range(skipped..)
            .map(|row| KeptMessage::new(row.seq, row.key, Message::clone(&row.message)));
        let parts = kept.map(|message| message.to_part(&self.room)).collect();
        Some(ViewCopy { name: self.copy_name(), room: Some(self.room.clone()), header, parts })
    }

    fn room(&self) -> Option<&str> {
        Some(&self.room)
    }

    fn settled(&self) -> Vec<Ticket> {
        self.own.settled.iter().copied().collect()
    }

    fn clear(&mut self, status: ViewStatus) {
        (self.rows, self.head, self.epoch, self.marked, self.has_older, self.has_newer) = Default::default();
        self.is_cached = false;
        self.first_unread = None;
        self.hidden = HiddenMentions::default();
        self.own.drop_acknowledged();

        if let ViewStatus::Failed(failure) = &status {
            self.waiters.drain(..).for_each(|waiter| _ = waiter.send(Err(failure.clone())));
            if *failure == Failure::LoggedOut {
                self.own.clear();
            }
        }
        self.status = status;
    }
}

impl TimelineState {
    pub(super) fn new(room: &str, options: TimelineOptions, user: &str) -> Self {
        let own = OwnWrites::new(room, options, user);
        Self { room: room.into(), options, wanted: Some(options.anchor), own, ..Self::default() }
    }

    fn copy_name(&self) -> String {
        let TimelineOptions { thread, omits_replies, has_notices, .. } = self.options;
        format!("timeline/{}/{}/{has_notices}/{}", thread.unwrap_or(0), !omits_replies, self.room)
    }

    /// Shows the client's copy, if it has one that can be read and that includes the anchor.
    pub(super) fn restore(&mut self, copies: &mut Copies) -> Option<()> {
        let copy = copies.find(&self.copy_name())?;
        let Header { epoch, has_older, cluster } = copy.header.parse().ok()?;
        let skipped = copy.parts.len().saturating_sub(self.options.page_size as usize);
        let kept: Vec<KeptMessage> =
            copy.parts[skipped..].iter().map(|part| part.value.parse().ok()).collect::<Option<_>>()?;
        if matches!(self.options.anchor, Anchor::Message(seq) if kept.iter().all(|it| it.seq != seq)) {
            return None;
        }

        for message in kept {
            let identity = Identity { epoch, seq: message.seq, key: message.key };
            // Only the server confirms a write, because a recovery may have lost the copy's entry.
            if !self.own.has(identity) {
                let row = self.make_row(identity, message.into_message(epoch), 0);
                self.rows.push_back(row);
            }
        }
        self.epoch = Some(epoch);
        self.cluster = cluster;
        self.has_older = has_older || skipped > 0;
        self.is_cached = true;
        self.status = ViewStatus::Ready;
        Some(())
    }

    /// Whether the rows are from the server.
    fn is_loaded(&self) -> bool {
        self.epoch.is_some() && !self.is_cached
    }

    pub(super) fn is_background(&self) -> bool {
        self.options.is_background || self.is_client_in_background
    }

    pub(super) fn has_feature(&self, feature: &str) -> bool {
        self.features.iter().any(|name| name == feature)
    }

    /// After an upgrade, pages count differently.
    pub(super) fn set_features(&mut self, features: &[String]) {
        if self.features != features {
            self.features = features.into();
            self.outdated.up_to = u64::MAX;
        }
    }

    /// Returns whether messages must be read again.
    fn on_notice(&mut self, notice: &Notice) -> bool {
        match notice {
            // A page may have been read under a block that the client's list never had.
            Notice::BlocksChanged => self.outdated.up_to = u64::MAX,
            Notice::Removed(room) if *room == self.room => self.on_role_change(),
            // The push has a count, but does not say which of the live replies it includes.
            Notice::ThreadRead { room, thread } if *room == self.room => {
                self.outdated.seqs.insert(*thread);
                self.hidden.is_due = true;
            }
            _ => return false,
        }
        true
    }

    fn on_role_change(&mut self) {
        self.is_member = None;
        self.outdated.has_parents |= self.has_feature("attention");
    }

    pub(super) fn subscribe_at(&mut self, seq: u64) {
        self.received = seq;
        self.was_live = false;
        self.is_member = None;
    }

    /// Markers are missed even if the connection broke before the subscription was first live.
    pub(super) fn on_reconnect(&mut self) {
        self.was_live = true;
    }

    /// A subscription that resumes has missed the markers of threads.
    pub(super) fn on_live(&mut self) {
        self.hidden.is_due = true;
        if std::mem::replace(&mut self.was_live, true) {
            self.outdated
                .seqs
                .extend(self.rows.iter().filter(|row| row.message.unread_replies > 0).map(|row| row.seq));
        }
    }

    pub(super) fn take_outdated(&mut self) -> BTreeSet<u64> {
        let outdated = std::mem::take(&mut self.outdated);
        let messages = self.rows.iter().filter(|row| row.message.notice.is_none());
        messages.filter(|row| outdated.includes(row.seq, &row.message)).map(|row| row.seq).collect()
    }

    /// Whether a new message would be outside the window, now or after the jump that is due.
    pub(super) fn is_away_from_end(&self) -> bool {
        self.wanted.map_or(self.has_newer, |anchor| anchor != Anchor::End)
    }

    /// Completes when the page of `wanted` shows.
    pub(super) fn await_page(&mut self) -> Pending<()> {
        if let ViewStatus::Failed(failure) = &self.status {
            return Pending::failed(failure.clone());
        }

        let (waiter, shown) = oneshot::channel();
        self.waiters.retain(|waiter| !waiter.is_closed());
        self.waiters.push(waiter);
        Pending::new(async { Ok(shown.await.unwrap_or(Err(Failure::Closed))?) }).unstored()
    }

    /// Where the next window is: at the anchor that was asked for, or else where the user is.
    pub(super) fn begin_load(&mut self) -> Anchor {
        self.outdated = Outdated::default();
        let middle = self.rows.get(self.rows.len() / 2).filter(|_| self.has_newer);
        self.wanted.unwrap_or(middle.map_or(Anchor::End, |row| Anchor::Message(row.seq)))
    }

    pub(super) fn end_load(&mut self, anchor: Anchor) {
        if self.wanted.take_if(|wanted| *wanted == anchor).is_some() {
            self.waiters.drain(..).for_each(|waiter| _ = waiter.send(Ok(())));
        }
    }

    pub(super) fn find_unread(&mut self, anchor: Anchor, marker: Option<u64>) {
        if anchor == Anchor::Unread {
            let counts =
                |it: &Message| it.author != self.own.user && it.notice.is_none() && it.body.is_some();
            let first = marker
                .and_then(|marker| self.rows.iter().find(|row| row.seq > marker && counts(&row.message)));
            self.first_unread = first.map(|row| row.seq);
        }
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

    fn index_of(&self, seq: u64) -> Option<usize> {
        if self.is_global() {
            return self.rows.iter().rposition(|row| row.seq == seq);
        }
        self.rows.binary_search_by_key(&seq, |row| row.seq).ok()
    }

    /// The position for a read marker. The room counts replies as unread, so it passes those that the list leaves out.
    pub(super) fn last_seen(&self) -> Option<u64> {
        let highest = self.rows.iter().map(|row| row.seq).max()?;
        Some(if self.options.omits_replies && !self.has_newer { highest.max(self.head) } else { highest })
    }

    pub(super) fn is_global(&self) -> bool {
        self.rows.front().is_some_and(|row| row.message.origin.is_some())
    }

    /// Whether retention has emptied the window but not the room, so that a new message has no known place.
    pub(super) fn needs_reload(&self) -> bool {
        self.rows.is_empty() && self.has_older
    }

    /// Replaces the window with a page. A message that stays keeps its id.
    pub(super) fn reset(&mut self, page: Page) {
        let mut old = BTreeMap::from_iter(self.rows.drain(..).map(|row| ((row.seq, row.key), row.message)));
        self.epoch = Some(page.epoch);
        self.has_older = page.older;
        self.head = page.head;
        self.applied = page.head;
        self.marked = 0;
        self.is_cached = false;
        if self.status != ViewStatus::Ready {
            self.status = ViewStatus::Loading;
        }
        self.extend(Side::Newer, page);

        for row in &mut self.rows {
            if let Some(old) = old.remove(&(row.seq, row.key)) {
                row.message = succeed(old, Message::clone(&row.message));
            }
        }
    }

    /// Adds a page that adjoins the window. Beyond the limit, messages leave at the other end.
    pub(super) fn extend(&mut self, side: Side, page: Page) {
        let rows: Vec<Row> = page.messages.into_iter().map(|entry| self.confirm(entry, page.head)).collect();
        if side == Side::Older {
            rows.into_iter().rev().for_each(|row| self.rows.push_front(row));
            self.has_older = page.older;
            self.trim(Side::Newer);
        } else {
            self.hidden.suspect(page.head);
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
            row.message = succeed(row.message.clone(), Message::committed(entry));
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

    /// Whether the user's role must be read before this entry is applied.
    pub(super) fn needs_role(&self, entry: &Entry) -> bool {
        self.is_member.is_none() && self.may_be_unread_reply(entry)
    }

    fn may_be_unread_reply(&self, entry: &Entry) -> bool {
        entry.kind == EntryKind::Message
            && entry.author != self.own.user
            && self.has_feature("attention")
            && entry.parent.is_some_and(|parent| self.index_of(parent).is_some())
    }

    /// Applies the room's next entry.
    pub(super) fn apply(&mut self, entry: Entry) -> Option<Stale> {
        let (seq, stale) = (entry.seq, self.apply_to_target(&entry));
        if entry.kind == EntryKind::Member && is_about(&entry, &self.own.user) {
            self.on_role_change();
        }

        self.hidden.is_due |= entry.erased_seq().is_some();
        if entry.mentioned && entry.parent.is_some() {
            self.hidden.suspect(seq);
        }

        // A page that reaches the head lacks the late messages that belong before it.
        let may_be_new = seq > self.head || entry.origin.is_some();
        if may_be_new && self.lists(&entry) {
            let row = self.confirm(entry, seq);
            self.insert(row);
        } else if entry.author == self.own.user {
            self.own.confirm(Identity::of(&entry));
        }
        self.receive(seq);
        stale
    }

    fn apply_to_target(&mut self, entry: &Entry) -> Option<Stale> {
        let erased = entry.erased_seq();
        let Some(at) = self.index_of(erased.or(entry.parent)?) else {
            return erased
                .filter(|erased| self.rows.iter().any(|row| row.seq < *erased))
                .map(Stale::ParentOf);
        };

        let is_own = entry.author == self.own.user;
        let is_unread_reply = self.may_be_unread_reply(entry) && self.is_member == Some(true);
        let hides_reactions = self.has_feature("accounts");
        let row = &mut self.rows[at];
        if entry.kind == EntryKind::Reaction && is_own {
            row.own_max = row.own_max.saturating_add(1);
        }
        if erased.is_some() {
            self.outdated.seqs.extend(row.message.parent);
        }
        if entry.seq <= row.as_of {
            return None;
        }

        let is_current = if entry.kind == EntryKind::Reaction && self.blocked.contains(&entry.author) {
            // The server may have been upgraded since it listed its features, so without this one a page decides.
            hides_reactions
        } else {
            let message = Arc::make_mut(&mut row.message);
            message.apply(entry, &self.own.user) && (!is_unread_reply || count_unread_reply(message))
        };
        (!is_current).then_some(Stale::Message(row.seq))
    }

    pub(super) fn apply_summary(&mut self, summary: Summary) {
        for totals in summary.messages {
            let outdated = self.apply_totals(totals);
            self.outdated.seqs.extend(outdated);
        }
        self.outdated.up_to = self.outdated.up_to.max(summary.stale.unwrap_or(0));
        self.receive(summary.seq);
    }

    /// Replaces a message's counts. Returns the message if it must be read again.
    fn apply_totals(&mut self, totals: MessageTotals) -> Option<u64> {
        let at = self.index_of(totals.seq)?;
        let row = &mut self.rows[at];
        if totals.as_of <= row.as_of || row.message.body.is_none() {
            return None;
        }

        // All subscribers share the totals, so they include the reactions of blocked users.
        let are_usable = self.blocked.is_empty() || row.message.is_wave(&totals.reactions);
        let is_current =
            are_usable && Arc::make_mut(&mut row.message).set_totals(totals.reactions, row.own_max);
        (!is_current).then_some(row.seq)
    }

    /// Notes a write of the outbox, or its key. Returns whether that changes the list.
    pub(super) fn on_saved(&mut self, write: &QueuedWrite) -> bool {
        let is_new = self.own.on_saved(write);
        if is_new {
            // A write gets a new key after its entry has arrived only if a recovery has lost that entry.
            self.rows.retain(|row| row.message.id != MessageId::of(write.ticket));
        }
        is_new
    }

    fn on_written(&mut self, ticket: Ticket, outcome: &Result<Receipt, Failure>) -> bool {
        if !self.own.on_written(ticket, outcome) {
            return false;
        }

        // A failed timeline receives no entries, so nothing would replace the write.
        if matches!(self.status, ViewStatus::Failed(_)) {
            self.own.drop_acknowledged();
        }
        self.advance(0);
        true
    }

    fn on_failed(&mut self, failed: &FailedWrites) -> bool {
        // A copy proves no commit, because a recovery may have lost its entries.
        let has_entry =
            |write: &QueuedWrite| !self.is_cached && self.rows.iter().any(|row| Some(row.key) == write.key);
        let is_changed = self.own.set_failed(failed, has_entry);
        if is_changed {
            let listed = BTreeSet::from_iter(self.own.messages().map(|message| message.id));
            self.rows.retain(|row| !listed.contains(&row.message.id));
        }
        is_changed
    }

    fn lists(&self, entry: &Entry) -> bool {
        match entry.kind {
            EntryKind::Message => self.options.lists(entry.parent),
            _ => self.options.has_notices && NoticeKind::of(entry).is_some(),
        }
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
        let limit = self.options.limit as usize;
        let excess = self.rows.len().saturating_sub(limit);
        if side == Side::Older {
            self.rows.drain(..excess);
            self.has_older |= excess > 0;
        } else {
            self.rows.truncate(limit);
            self.has_newer |= excess > 0;
        }
    }

    /// Notes that the subscription has delivered or summarized the entries up to this one.
    fn receive(&mut self, seq: u64) {
        self.received = seq;
        self.applied = self.applied.max(seq);
        self.advance(seq);
    }

    fn advance(&mut self, seq: u64) {
        self.head = self.head.max(seq);
        if let Some(epoch) = self.epoch.filter(|_| !self.is_cached) {
            self.own.advance(epoch, self.head, self.applied);
        }
    }

    fn confirm(&mut self, entry: Entry, as_of: u64) -> Row {
        self.make_row(Identity::of(&entry), Message::committed(entry), as_of)
    }

    /// Makes a row, which takes the place of the user's write with its key or its position.
    fn make_row(&mut self, identity: Identity, mut message: Message, as_of: u64) -> Row {
        if message.author == self.own.user {
            message.id = self.own.confirm(identity).unwrap_or(message.id);
        }
        message.blocked = self.blocked.contains(&message.author);

        let Identity { seq, key, .. } = identity;
        Row {
            seq,
            key,
            as_of,
            own_max: message.own_max(),
            message: message.into(),
            changed: RefCell::default(),
        }
    }
}

/// The new state of a message under its old id, and in its old `Arc` if nothing has changed.
fn succeed(old: Arc<Message>, new: Message) -> Arc<Message> {
    let new = Message { id: old.id, blocked: old.blocked, ..new };
    if *old == new { old } else { new.into() }
}

/// Returns false if the parent must be read again.
fn count_unread_reply(parent: &mut Message) -> bool {
    // A thread that began before shard release 3 never has unread replies, and only a page shows that.
    if parent.unread_replies == 0 && parent.replies > 1 {
        return false;
    }

    parent.unread_replies = (parent.unread_replies + 1).min(REPLIES_COUNTED);
    true
}

/// Whether the entry of a member's change may concern this user.
fn is_about(entry: &Entry, user: &str) -> bool {
    #[derive(Deserialize)]
    struct Change {
        user: String,
    }
    entry.body.as_ref().and_then(|body| body.parse::<Change>().ok()).is_none_or(|change| change.user == user)
}
