//! A timeline's message, and how entries change it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Attachment, Edited, Entry, EntryKind, Failure, Json, Origin, Reaction, ServerError, Ticket};

/// History lists this many of a message's reactions. With a full list, the counts of others are unknown.
const REACTIONS_LISTED: usize = 32;
/// With more reactions than this, the few of blocked users are not worth a read for each summary.
const WAVE: u64 = 100;

/// A message's key in its timeline. It stays when a pending message is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId {
    /// With it, `number` is a position. Without it, it is a ticket.
    epoch: Option<u64>,
    number: u64,
}

impl MessageId {
    pub(super) fn of(ticket: Ticket) -> Self {
        Self { epoch: None, number: ticket.0 }
    }

    pub(super) fn at(epoch: u64, seq: u64) -> Self {
        Self { epoch: Some(epoch), number: seq }
    }

    pub(super) fn ticket(self) -> Option<Ticket> {
        self.epoch.is_none().then_some(Ticket(self.number))
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            Some(epoch) => write!(f, "{epoch}:{}", self.number),
            None => write!(f, "own:{}", self.number),
        }
    }
}

/// Whether a message is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It is in the outbox. The error is its last temporary one, such as `slow_mode`.
    Pending(Option<Box<ServerError>>),
    /// It is committed.
    Sent,
    /// It has left the outbox with this failure.
    Failed(Failure),
}

/// What a [`MessageChange`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Replaces the body.
    Edit(Json),
    /// Adds this reaction.
    React(String),
    /// Takes this reaction back.
    Unreact(String),
    /// Erases the message.
    Erase,
}

/// The user's pending or failed change of a committed message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageChange {
    /// For [`Client::retry`](crate::Client::retry) and [`Client::cancel`](crate::Client::cancel).
    pub ticket: Ticket,
    /// What it does.
    pub action: Action,
    /// The message shows its effect unless it has failed.
    pub delivery: Delivery,
}

/// What a row is about, if it is not a message. Its body is that of the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NoticeKind {
    /// A user has joined or left, or has another role or mute.
    Member,
    /// The room was created, or has other settings.
    Room,
}

impl NoticeKind {
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        match entry.kind {
            _ if entry.origin.as_ref().is_some_and(|origin| origin.superseded) => None,
            EntryKind::Member => Some(Self::Member),
            EntryKind::Settings => Some(Self::Room),
            _ => None,
        }
    }
}

/// A message in its current state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The key for a list.
    pub id: MessageId,
    /// Whether it is committed.
    pub delivery: Delivery,
    /// Empty for a pending message until the client knows its user.
    pub author: String,
    /// The user has blocked its author.
    pub blocked: bool,
    /// The latest body, or `None` if the message is erased. Any user can publish any JSON.
    pub body: Option<Json>,
    /// The latest edit.
    pub edited: Option<Edited>,
    /// The most frequent first.
    pub reactions: Vec<Reaction>,
    /// The number of replies to it.
    pub replies: u64,
    /// The message that it replies to.
    pub parent: Option<u64>,
    /// Its position in the room, once it is committed.
    pub seq: Option<u64>,
    /// Its number among the replies to its parent.
    pub thread_seq: Option<u64>,
    /// The time of its commit, in Unix nanoseconds.
    pub time: Option<u64>,
    /// In a global room, where it was written. An own message has it once its entry has arrived.
    pub origin: Option<Box<Origin>>,
    /// The replies of other users after the user's marker in its thread.
    pub unread_replies: u64,
    /// It mentions the user, or the whole room.
    pub mentioned: bool,
    /// Only with [`TimelineOptions::notices`](super::TimelineOptions::notices).
    pub notice: Option<NoticeKind>,
    /// The user's pending and failed edits, reactions and erasures, oldest first.
    pub changes: Vec<MessageChange>,
}

impl Message {
    /// The body if it is a string, or else its member `text`. Never insert it as markup.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        self.body.as_ref()?.text()
    }

    /// The files that its body describes.
    #[must_use]
    pub fn attachments(&self) -> Vec<Attachment> {
        Attachment::all_in(&self.body)
    }

    pub(super) fn pending(ticket: Ticket, author: String, body: Json, parent: Option<u64>) -> Self {
        Self {
            id: MessageId::of(ticket),
            delivery: Delivery::Pending(None),
            author,
            blocked: false,
            body: Some(body),
            edited: None,
            reactions: Vec::new(),
            replies: 0,
            parent,
            seq: None,
            thread_seq: None,
            time: None,
            origin: None,
            unread_replies: 0,
            mentioned: false,
            notice: None,
            changes: Vec::new(),
        }
    }

    pub(super) fn committed(entry: Entry) -> Self {
        let notice = NoticeKind::of(&entry);
        let Entry {
            epoch, seq, time, author, body, edited, mut reactions, replies, parent, thread_seq, ..
        } = entry;
        let id = MessageId::at(epoch, seq);
        let (delivery, seq, time) = (Delivery::Sent, Some(seq), Some(time));
        rank(&mut reactions);
        Self {
            id,
            delivery,
            author,
            blocked: false,
            body,
            edited,
            reactions,
            replies,
            parent,
            seq,
            thread_seq,
            time,
            origin: entry.origin,
            unread_replies: entry.unread_replies,
            mentioned: entry.mentioned,
            notice,
            changes: Vec::new(),
        }
    }

    /// The message as it will be once these changes are committed.
    pub(super) fn with_changes(mut self, mut changes: Vec<MessageChange>) -> Self {
        for change in changes.iter().filter(|change| !matches!(change.delivery, Delivery::Failed(_))) {
            match &change.action {
                _ if self.body.is_none() => {}
                Action::Edit(body) => self.body = Some(body.clone()),
                Action::React(emoji) if !self.has_own(emoji) => self.count(emoji, false, true),
                Action::Unreact(emoji) if self.has_own(emoji) => self.count(emoji, true, true),
                Action::React(_) | Action::Unreact(_) => {}
                Action::Erase => self.erase(),
            }
        }

        changes.retain(|change| change.delivery != Delivery::Sent);
        Self { changes, ..self }
    }

    fn has_own(&self, emoji: &str) -> bool {
        self.reactions.iter().any(|it| it.own && essence(&it.emoji).eq(essence(emoji)))
    }

    fn erase(&mut self) {
        self.body = None;
        self.edited = None;
        self.reactions.clear();
        self.mentioned = false;
    }

    /// Applies an entry that names this message. Returns false if the message must be read again.
    pub(super) fn apply(&mut self, entry: &Entry, user: &str) -> bool {
        match (entry.kind, &entry.body) {
            (EntryKind::Erasure, _) => self.erase(),
            (EntryKind::Message, Some(_)) => self.replies += 1,
            // Whether an erased reply counts depends on the server's release.
            (EntryKind::Message, None) => return false,
            _ if self.body.is_none() => {}
            _ if entry.origin.as_ref().is_some_and(|origin| origin.superseded) => {}
            (_, None) => return false,
            (EntryKind::Edit, Some(body)) => {
                let edited = self.edited.get_or_insert_default();
                (edited.seq, edited.time, self.body) = (entry.seq, entry.time, Some(body.clone()));
                self.mentioned = entry.mentioned;
            }
            (EntryKind::Reaction, Some(body)) => {
                return self.reactions.len() < REACTIONS_LISTED && self.react(body, entry.author == user);
            }
            _ => {}
        }
        true
    }

    /// An upper bound for the number of the user's reactions, from the list alone.
    pub(super) fn own_max(&self) -> usize {
        if self.reactions.len() < REACTIONS_LISTED { self.count_own() } else { usize::MAX }
    }

    fn count_own(&self) -> usize {
        self.reactions.iter().filter(|it| it.own).count()
    }

    /// Whether these totals are large, and have no emoji that the message lacks.
    pub(super) fn is_wave(&self, totals: &[Reaction]) -> bool {
        let is_shown =
            |total: &Reaction| self.reactions.iter().any(|it| essence(&it.emoji).eq(essence(&total.emoji)));
        totals.iter().map(|total| u64::from(total.count)).sum::<u64>() > WAVE && totals.iter().all(is_shown)
    }

    /// Replaces the counts of its reactions, of which the user has at most `own_max`. Returns false if the message must be
    /// read again.
    pub(super) fn set_totals(&mut self, mut totals: Vec<Reaction>, own_max: usize) -> bool {
        let may_hide_own = self.count_own() < own_max.min(self.own_max());
        for total in &mut totals {
            match self.reactions.iter().find(|it| essence(&it.emoji).eq(essence(&total.emoji))) {
                Some(known) => total.own = known.own,
                None if may_hide_own => return false,
                None => {}
            }
        }

        rank(&mut totals);
        self.reactions = totals;
        true
    }

    fn react(&mut self, body: &Json, is_own: bool) -> bool {
        #[derive(Deserialize)]
        struct Change {
            emoji: String,
            #[serde(default)]
            remove: bool,
        }
        let Ok(Change { emoji, remove }) = body.parse() else { return false };
        self.count(&emoji, remove, is_own);
        true
    }

    fn count(&mut self, emoji: &str, remove: bool, is_own: bool) {
        let mut reaction = Reaction::default();
        match self.reactions.iter().position(|it| essence(&it.emoji).eq(essence(emoji))) {
            Some(at) => reaction = self.reactions.remove(at),
            None => reaction.emoji = emoji.into(),
        }
        reaction.count = reaction.count.saturating_add_signed(if remove { -1 } else { 1 });
        if is_own {
            reaction.own = !remove;
        }
        self.reactions.extend((reaction.count > 0).then_some(reaction));
        rank(&mut self.reactions);
    }
}

/// Emoji that differ only by variation selectors are one reaction.
fn essence(emoji: &str) -> impl Iterator<Item = char> {
    emoji.chars().filter(|it| !matches!(it, '\u{fe0e}' | '\u{fe0f}'))
}

fn rank(reactions: &mut [Reaction]) {
    reactions.sort_by(|a, b| b.count.cmp(&a.count).then_with(|| essence(&a.emoji).cmp(essence(&b.emoji))));
}
