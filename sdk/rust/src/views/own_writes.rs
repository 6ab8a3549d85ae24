//! The user's writes that a timeline shows before their entries: messages, and changes of committed messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use tigerchat_protocol::client::json;

use super::message::{Action, Delivery, Message, MessageChange, MessageId};
use super::timeline::TimelineOptions;
use crate::ledger::FailedWrites;
use crate::{Entry, Failure, Json, QueuedWrite, Receipt, Ticket};

/// The fields of a write that a timeline shows.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    room: String,
    body: Option<Json>,
    #[serde(deserialize_with = "json::optional_number")]
    parent: Option<u64>,
    #[serde(deserialize_with = "json::optional_number")]
    seq: Option<u64>,
    #[serde(alias = "known_epoch", deserialize_with = "json::optional_number")]
    epoch: Option<u64>,
    emoji: Option<String>,
    remove: Option<bool>,
}

#[derive(Debug)]
enum Content {
    Message(Arc<Message>),
    Change { epoch: Option<u64>, seq: u64, change: MessageChange },
}

#[derive(Debug)]
struct Item {
    content: Content,
    key: Option<[u8; 16]>,
    receipt: Option<Receipt>,
}

impl Item {
    fn failure(&self) -> Option<&Failure> {
        let delivery = match &self.content {
            Content::Message(message) => &message.delivery,
            Content::Change { change, .. } => &change.delivery,
        };
        if let Delivery::Failed(failure) = delivery { Some(failure) } else { None }
    }

    fn set_delivery(&mut self, delivery: Delivery) {
        match &mut self.content {
            Content::Message(message) => Arc::make_mut(message).delivery = delivery,
            Content::Change { change, .. } => change.delivery = delivery,
        }
    }

    /// The receipt of a change that had no effect names the room's head, so only that of a message counts.
    fn is_stored_as(&self, entry: Identity) -> bool {
        let is_placed = self.receipt.is_some_and(|it| it.epoch == entry.epoch && it.seq == entry.seq);
        self.key == Some(entry.key) || (is_placed && matches!(self.content, Content::Message(_)))
    }
}

/// What a write's entry is recognized by.
#[derive(Clone, Copy)]
pub(super) struct Identity {
    pub(super) epoch: u64,
    pub(super) seq: u64,
    pub(super) key: [u8; 16],
}

impl Identity {
    pub(super) fn of(entry: &Entry) -> Self {
        Self { epoch: entry.epoch, seq: entry.seq, key: entry.key }
    }
}

#[derive(Debug, Default)]
pub(super) struct OwnWrites {
    pub(super) user: String,
    /// The failed writes whose outcome was uncertain, until their entries arrived. The client has yet to remove them.
    pub(super) settled: BTreeSet<Ticket>,
    room: String,
    options: TimelineOptions,
    items: BTreeMap<Ticket, Item>,
}

impl OwnWrites {
    pub(super) fn new(room: &str, options: TimelineOptions, user: &str) -> Self {
        Self { room: room.into(), options, user: user.into(), ..Self::default() }
    }

    pub(super) fn messages(&self) -> impl Iterator<Item = &Arc<Message>> {
        self.items.values().filter_map(|item| match &item.content {
            Content::Message(message) => Some(message),
            Content::Change { .. } => None,
        })
    }

    /// The changes of each message of this epoch, in the order of the outbox.
    pub(super) fn changes(&self, current: Option<u64>) -> BTreeMap<u64, Vec<MessageChange>> {
        let mut changes = BTreeMap::<_, Vec<_>>::new();
        for item in self.items.values() {
            if let Content::Change { epoch, seq, change } = &item.content
                && epoch.or(current) == current
            {
                changes.entry(*seq).or_default().push(change.clone());
            }
        }
        changes
    }

    /// Returns whether a message has got its author.
    pub(super) fn set_user(&mut self, user: &str) -> bool {
        if self.user == user {
            return false;
        }

        self.user = user.into();
        for item in self.items.values_mut() {
            if let Content::Message(message) = &mut item.content {
                Arc::make_mut(message).author = user.into();
            }
        }
        !self.items.is_empty()
    }

    /// Notes a write of the outbox, or its key. Returns whether it is new, and belongs to the timeline.
    pub(super) fn on_saved(&mut self, write: &QueuedWrite) -> bool {
        if let Some(item) = self.items.get_mut(&write.ticket) {
            item.key = write.key;
            return false;
        }

        let Some(content) = self.content_of(write) else { return false };
        self.items.insert(write.ticket, Item { content, key: write.key, receipt: None });
        true
    }

    fn content_of(&self, write: &QueuedWrite) -> Option<Content> {
        let fields = write.params.parse::<Fields>().ok().filter(|fields| fields.room == self.room)?;
        let body = fields.body.or_else(|| Json::of(&()).ok())?;
        let action = match &*write.method {
            "publish" => {
                let parent = fields.parent.filter(|parent| *parent > 0);
                let message = Message::pending(write.ticket, self.user.clone(), body, parent);
                return self.options.lists(parent).then(|| Content::Message(message.into()));
            }
            "edit" => Action::Edit(body),
            "react" if fields.remove == Some(true) => Action::Unreact(fields.emoji?),
            "react" => Action::React(fields.emoji?),
            "erase" => Action::Erase,
            _ => return None,
        };

        let change = MessageChange { ticket: write.ticket, action, delivery: Delivery::Pending(None) };
        Some(Content::Change { epoch: fields.epoch, seq: fields.seq?, change })
    }

    /// Returns whether the timeline has the write, and it had not failed.
    pub(super) fn set_delivery(&mut self, ticket: Ticket, delivery: Delivery) -> bool {
        let item = self.items.get_mut(&ticket).filter(|item| item.failure().is_none());
        item.map(|item| item.set_delivery(delivery)).is_some()
    }

    /// Takes over the client's failed writes, except those whose entries the timeline has. Returns whether anything changed.
    pub(super) fn set_failed(
        &mut self,
        failed: &FailedWrites,
        has_entry: impl Fn(&QueuedWrite) -> bool,
    ) -> bool {
        let before = self.items.len();
        self.items.retain(|ticket, item| item.failure().is_none() || failed.contains_key(ticket));
        self.settled.retain(|ticket| failed.contains_key(ticket));

        let mut is_changed = self.items.len() < before;
        for (ticket, failed) in failed {
            let failure = failed.failure();
            if matches!(failure, Failure::Uncertain(_)) && has_entry(&failed.write) {
                is_changed |= self.settled.insert(*ticket);
            } else if !self.settled.contains(ticket) {
                self.on_saved(&failed.write);
                is_changed |= self.set_delivery(*ticket, Delivery::Failed(failure));
            }
        }
        is_changed
    }

    /// Returns whether anything changed. A failure that the client keeps has come before, by [`Self::set_failed`].
    pub(super) fn on_written(&mut self, ticket: Ticket, outcome: &Result<Receipt, Failure>) -> bool {
        let Some(item) = self.items.get_mut(&ticket).filter(|item| item.failure().is_none()) else {
            return false;
        };
        match outcome {
            Ok(receipt) => {
                item.set_delivery(Delivery::Sent);
                item.receipt = Some(*receipt);
                if let Content::Message(message) = &mut item.content {
                    let message = Arc::make_mut(message);
                    message.seq = Some(receipt.seq);
                    message.time = receipt.time;
                }
            }
            // It stays in the store.
            Err(Failure::Closed) => return false,
            Err(_) => _ = self.items.remove(&ticket),
        }
        true
    }

    pub(super) fn has(&self, entry: Identity) -> bool {
        self.items.values().any(|item| item.is_stored_as(entry))
    }

    /// Removes the write of one of the user's entries, and returns its id.
    pub(super) fn confirm(&mut self, entry: Identity) -> Option<MessageId> {
        let (&ticket, item) = self.items.iter().find(|(_, item)| item.is_stored_as(entry))?;
        match item.failure() {
            Some(Failure::Uncertain(_)) => _ = self.settled.insert(ticket),
            Some(_) => return None,
            None => {}
        }

        self.items.remove(&ticket);
        Some(MessageId::of(ticket))
    }

    /// An acknowledged write stays until the rows have its effect, so that it never disappears in between. They have
    /// the messages up to `head`, and the changes up to `applied`.
    pub(super) fn advance(&mut self, epoch: u64, head: u64, applied: u64) {
        self.items.retain(|_, item| {
            let shown = if matches!(item.content, Content::Message(_)) { head } else { applied };
            item.receipt.is_none_or(|receipt| receipt.epoch == epoch && receipt.seq > shown)
        });
    }

    pub(super) fn drop_acknowledged(&mut self) {
        self.items.retain(|_, item| item.receipt.is_none());
    }

    pub(super) fn clear(&mut self) {
        self.items.clear();
    }
}
