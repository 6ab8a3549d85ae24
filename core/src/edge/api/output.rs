//! All that an edge sends to a client: replies, errors, pushes and notices.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use super::floors::Floors;
use super::refusal::Refusal;
use super::summary::{Summary, Totals};
use super::table::Method;
use crate::edge::config::{EdgeLimits, Regions, UrlValidity};
use crate::errors::ErrorCode;
use crate::types::{ClusterId, ConnectionId, ReplicaId, ShardId, TenantId};
use crate::wire::attachments::AttachmentId;
use crate::wire::attention::{PageMarks, ThreadRead};
use crate::wire::changes::ChangeItem;
use crate::wire::chat::{AnswerHead, MessageEvent, Outcome};
use crate::wire::global::{CopyInfo, Entry, Region};
use crate::wire::people::{AccountItem, Badge, Deletion, Place, Profile, RoomEffects};
use crate::wire::receipt::Attestation;
use crate::wire::rooms::{Annotation, Encryption, InboxDetails, InboxItem, MemberItem, Membership, RoomInfo};

/// What `connect` announces unless a shard of the tenant is known to run an earlier release. The last needs a store.
pub(crate) const FEATURES: &[&str] = tigerchat_protocol::methods::Feature::NAMES;

#[derive(Clone, Copy)]
pub(crate) enum Output<'a> {
    /// The result of the command with this id.
    Reply(u64, Method, &'a Reply<'a>),
    /// The id is zero if it concerns no command.
    Error(u64, &'a Refusal, Option<&'a Detail>),
    /// News about a room, or about the connection if the name is empty.
    Push(&'a str, Push<'a>),
    Notice(Notice<'a>),
}

/// The recipient of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplyTo {
    pub(crate) connection: ConnectionId,
    /// The command's id, or zero if it has none.
    pub(crate) id: u64,
    pub(crate) method: Method,
}

/// An op with its shard, without which it means nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ShardOp(pub(crate) ShardId, pub(crate) u64);

/// `now` is in Unix nanoseconds, and decides whether a mute still lasts.
pub(crate) enum Reply<'a> {
    Empty,
    Session(SessionInfo<'a>),
    Identity {
        user: &'a str,
        expires: Option<u64>,
        rights: Rights<'a>,
    },
    Status {
        view: u64,
        primary: ReplicaId,
        replicas: u64,
        commit: u64,
        cluster: ClusterId,
        regions: Option<Regions>,
        features: &'static [&'static str],
    },
    Subscribed {
        room: &'a str,
        head: &'a AnswerHead,
        next: u64,
        /// Present if the subscription gets summaries.
        counted: Option<u64>,
        at: ShardOp,
    },
    Unsubscribed {
        room: &'a str,
    },
    Commit(ShardId, &'a Outcome),
    RoomHead(ShardId, &'a Outcome),
    Created {
        room: &'a str,
        epoch: u64,
        head: u64,
        at: ShardOp,
    },
    Deleted {
        room: &'a str,
        epoch: u64,
        at: ShardOp,
        duplicate: bool,
    },
    Marker {
        room: &'a str,
        /// The parent, or zero for the marker of the room.
        thread: u64,
        seq: u64,
        unread: u64,
        index: u32,
        at: ShardOp,
    },
    Revoked {
        before_ms: u64,
        at: ShardOp,
        duplicate: bool,
    },
    History(HistoryPage<'a>),
    Presence {
        users: &'a [&'a str],
        more: bool,
        count: Option<u64>,
    },
    Members {
        members: &'a [MemberItem<'a>],
        more: bool,
        count: u64,
        now: u64,
        at: ShardOp,
    },
    RoomInfo {
        info: RoomInfo<'a>,
        copy: Option<&'a CopyInfo>,
        encryption: Option<Encryption>,
        badge: Badge,
        head: &'a AnswerHead,
        now: u64,
        at: ShardOp,
    },
    Inbox(&'a InboxPage<'a>, ShardOp),
    Changes(&'a ChangePage<'a>),
    Receipt(Receipt<'a>),
    People(PeopleReply<'a>, ShardOp),
    Relay(RelayReply),
    Attachment(&'a AttachmentReply<'a>),
    Reactions {
        /// Each user with an emoji.
        reactions: &'a [(&'a str, &'a str)],
        after: Option<&'a str>,
        at: ShardOp,
    },
}

/// What a service must know of a token to read on behalf of its holder.
#[derive(Clone, Copy)]
pub(crate) struct Rights<'a> {
    pub(crate) tenant: TenantId,
    /// A server token that acts as itself.
    pub(crate) is_admin: bool,
    /// The patterns of the rooms that it may read, separated by spaces.
    pub(crate) readable: &'a str,
}

pub(crate) type Headers = [(&'static str, String)];

pub(crate) struct AttachmentReply<'a> {
    pub(crate) url: &'a str,
    pub(crate) validity: UrlValidity,
    /// The id, the headers and the command's index, unless it is a download.
    pub(crate) upload: Option<(&'a AttachmentId, &'a Headers, u32)>,
    pub(crate) at: ShardOp,
}

pub(crate) struct ShownUser<'a> {
    pub(crate) name: &'a str,
    pub(crate) profile: Profile<'a>,
    pub(crate) is_deleted: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum PeopleReply<'a> {
    Applied {
        index: u32,
    },
    /// The encoded names, and an item for each of the first.
    Devices {
        users: &'a [u8],
        items: &'a [u8],
        more: bool,
    },
    Package {
        bytes: &'a [u8],
        is_last_resort: bool,
    },
    Profiles {
        users: &'a [ShownUser<'a>],
        more: bool,
    },
    Blocks {
        users: &'a [&'a str],
        more: bool,
    },
    Export {
        user: &'a str,
        items: &'a [AccountItem<'a>],
        next: Option<Place>,
    },
    Deletion {
        state: Option<Deletion>,
        kept: &'a [&'a str],
        rooms: &'a [(&'a str, RoomEffects)],
        more_rooms: bool,
        more: bool,
    },
}

#[derive(Clone, Copy)]
pub(crate) enum Push<'a> {
    Event(ShardId, &'a Entry<'a>),
    /// An event for a subscriber whose summaries end at this earlier sequence.
    EventAfter(ShardId, &'a Entry<'a>, u64),
    /// An event that mentions its subscriber, with the end of the summaries if it has any.
    Mention(ShardId, &'a Entry<'a>, Option<u64>),
    ThreadRead(ThreadRead),
    Summary(&'a Summary, &'a [Totals]),
    /// It has an op for a subscriber with summaries, which may not have received the entry at `seq`.
    Live {
        seq: u64,
        at: Option<ShardOp>,
    },
    Resync {
        error: ErrorCode,
        first: u64,
    },
    Presence {
        user: &'a str,
        present: bool,
    },
    PresenceCount {
        users: u32,
        counts_only: bool,
    },
    Signal {
        user: &'a str,
        body: &'a [u8],
    },
    RoomChanged {
        state: Option<&'a Membership>,
        badge: Badge,
        now: u64,
    },
    Marker {
        user: &'a str,
        seq: u64,
    },
    BlocksChanged,
    GoingAway,
}

/// Output that only the line protocol has.
#[derive(Clone, Copy)]
pub(crate) enum Notice<'a> {
    Welcome { must_log_in: bool },
    Help { is_demo: bool },
    Joined(&'a str),
    Timestamps(bool),
    Floors { floors: &'a Floors, first: ShardId },
    Bye,
}

/// The lowest op at which each shard has forked.
pub(crate) type Forks = BTreeMap<ShardId, u64>;

/// What an error has beyond its refusal.
pub(crate) enum Detail {
    /// The cluster's current id, and the forks since the client's id unless that is another cluster's.
    Replaced {
        cluster: ClusterId,
        forks: Option<Forks>,
    },
    Home(Region),
    /// The value of the limit that an upload exceeds.
    Limit(String),
}

pub(crate) enum RelayReply {
    Exported { batch: Option<String>, position: Option<String>, more: bool, lag: u64, is_gap: bool },
    Imported { position: String, count: u64, at: ShardOp },
}

pub(crate) struct SessionInfo<'a> {
    pub(crate) connection: ConnectionId,
    pub(crate) user: &'a str,
    pub(crate) expires: Option<u64>,
    pub(crate) cluster: ClusterId,
    pub(crate) recoveries: u64,
    pub(crate) regions: Option<Regions>,
    pub(crate) time_ms: u64,
    pub(crate) limits: EdgeLimits,
    pub(crate) features: &'static [&'static str],
}

pub(crate) struct HistoryPage<'a> {
    pub(crate) head: &'a AnswerHead,
    /// The thread's parent, or zero for the whole room.
    pub(crate) thread: u64,
    /// In ascending order.
    pub(crate) messages: &'a [Entry<'a>],
    /// With these, the page shows only messages, in their current state.
    pub(crate) annotations: Option<&'a [Annotation<'a>]>,
    pub(crate) is_merged: bool,
    pub(crate) omits_replies: bool,
    pub(crate) marks: &'a PageMarks,
    pub(crate) at: ShardOp,
}

impl HistoryPage<'_> {
    pub(crate) fn position(&self, message: &MessageEvent<'_>) -> u64 {
        if self.thread > 0 { message.thread.seq } else { message.seq }
    }
}

pub(crate) struct ChangePage<'a> {
    pub(crate) items: Vec<(ShardId, ChangeItem<'a>)>,
    pub(crate) cursor: String,
    pub(crate) more: bool,
    pub(crate) is_partial: bool,
}

#[derive(Default)]
pub(crate) struct InboxPage<'a> {
    pub(crate) rooms: Vec<InboxRoom<'a>>,
    pub(crate) unread: u64,
    pub(crate) mentions: u64,
    pub(crate) more: bool,
    /// The time of the last room that the page covers, even if the token hides that room.
    pub(crate) oldest: Option<u64>,
    /// A shard has not answered.
    pub(crate) is_partial: bool,
    /// Empty unless the tenant has several shards.
    pub(crate) ops: Vec<ShardOp>,
    pub(crate) now: u64,
}

pub(crate) struct InboxRoom<'a> {
    pub(crate) shard: ShardId,
    pub(crate) item: InboxItem<'a>,
    pub(crate) badge: Badge,
    pub(crate) last: Option<(Entry<'a>, Annotation<'a>)>,
    /// Those of a direct room, if the shard has named them.
    pub(crate) users: Vec<&'a str>,
    pub(crate) details: InboxDetails<'a>,
}

pub(crate) struct Receipt<'a> {
    pub(crate) cluster: ClusterId,
    pub(crate) shard: ShardId,
    pub(crate) tenant: TenantId,
    pub(crate) room: &'a str,
    pub(crate) epoch: u64,
    /// At least one, all for the same entry.
    pub(crate) signatures: &'a [Attestation],
}

impl<'a> Push<'a> {
    pub(crate) fn event(
        shard: ShardId,
        entry: &'a Entry<'a>,
        counted: Option<u64>,
        is_mentioned: bool,
    ) -> Self {
        if is_mentioned {
            return Self::Mention(shard, entry, counted);
        }
        counted.map_or(Self::Event(shard, entry), |counted| Self::EventAfter(shard, entry, counted))
    }
}
