//! The form in which a client keeps the last page of a timeline. Stores hold it, so a field may only be added.

use serde::{Deserialize, Serialize};
use tigerchat_protocol::client::json;

use super::message::{Delivery, Message, MessageId, NoticeKind};
use crate::ledger::Part;
use crate::{Edited, Json, Origin, Reaction};

#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) epoch: u64,
    pub(super) has_older: bool,
    /// The cluster id under which the page was read.
    pub(super) cluster: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeptMessage {
    pub(super) seq: u64,
    /// The outbox may still have its write.
    #[serde(serialize_with = "json::write_hex", deserialize_with = "json::hex")]
    pub(super) key: [u8; 16],
    author: String,
    /// In a list, because a body of null is not an erased one.
    body: Option<[Json; 1]>,
    edited: Option<Edited>,
    reactions: Vec<Reaction>,
    replies: u64,
    unread_replies: u64,
    mentioned: bool,
    notice: Option<NoticeKind>,
    parent: Option<u64>,
    thread_seq: Option<u64>,
    time: Option<u64>,
    origin: Option<Box<Origin>>,
}

impl KeptMessage {
    pub(super) fn new(seq: u64, key: [u8; 16], message: Message) -> Self {
        Self {
            seq,
            key,
            author: message.author,
            body: message.body.map(|body| [body]),
            edited: message.edited,
            reactions: message.reactions,
            replies: message.replies,
            unread_replies: message.unread_replies,
            mentioned: message.mentioned,
            notice: message.notice,
            parent: message.parent,
            thread_seq: message.thread_seq,
            time: message.time,
            origin: message.origin,
        }
    }

    pub(super) fn to_part(&self, room: &str) -> Part {
        let sources = [self.seq].into_iter().chain(self.edited.map(|edit| edit.seq));
        // An erased message has nothing left to lose, and keeps its place.
        Part::new(room, sources.filter(|_| self.body.is_some()).collect(), self)
    }

    pub(super) fn into_message(self, epoch: u64) -> Message {
        Message {
            id: MessageId::at(epoch, self.seq),
            delivery: Delivery::Sent,
            author: self.author,
            blocked: false,
            body: self.body.map(|[body]| body),
            edited: self.edited,
            reactions: self.reactions,
            replies: self.replies,
            parent: self.parent,
            seq: Some(self.seq),
            thread_seq: self.thread_seq,
            time: self.time,
            origin: self.origin,
            unread_replies: self.unread_replies,
            mentioned: self.mentioned,
            notice: self.notice,
            changes: Vec::new(),
        }
    }
}
