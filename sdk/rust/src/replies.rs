//! The results of calls.

use serde::{Deserialize, Serialize};
use tigerchat_protocol::client::json;

use crate::{Entry, Json, Membership, Peer, Pending, Role};

/// A result without members.
#[derive(Deserialize)]
pub(crate) struct Empty {}

impl Empty {
    pub(crate) fn discard(pending: Pending<Self>) -> Pending<()> {
        Pending::new(async { pending.await.map(|Self {}| ()) }).unstored()
    }
}

/// Who may enter a room.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RoomKind {
    /// Every user of the tenant who is not banned.
    Open,
    /// Its members.
    Private,
    /// Its users, who never change.
    Direct,
    /// A kind of a newer server.
    #[serde(other)]
    Other,
}

/// The result of `room_open`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct OpenedRoom {
    /// The room's incarnation.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// The room's last entry.
    #[serde(deserialize_with = "json::number")]
    pub head: u64,
    /// The chain value at the head.
    #[serde(deserialize_with = "json::hex")]
    pub chain: [u8; 32],
}

/// The result of `direct_open`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct DirectRoom {
    /// The room's name, which begins with `@`.
    pub room: String,
    /// The room's incarnation.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// The room's last entry.
    #[serde(deserialize_with = "json::number")]
    pub head: u64,
}

/// The result of `room_delete`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct DeletedRoom {
    /// The incarnation that was deleted.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// An earlier attempt had done it.
    #[serde(default)]
    pub duplicate: bool,
}

/// A page of history.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Page {
    /// The room's incarnation.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// The room's oldest retained entry.
    #[serde(deserialize_with = "json::number")]
    pub first: u64,
    /// The room's last entry.
    #[serde(deserialize_with = "json::number")]
    pub head: u64,
    /// The chain value at the head.
    #[serde(deserialize_with = "json::hex")]
    pub chain: [u8; 32],
    /// There are entries before the page.
    pub older: bool,
    /// There are entries after the page.
    pub newer: bool,
    /// The first position that a page of the current state covers.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub from: Option<u64>,
    /// The last position that it covers.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub to: Option<u64>,
    /// The thread, if the page is of one.
    pub thread: Option<Thread>,
    /// The entries, in ascending order.
    pub messages: Vec<Entry>,
    /// With [`HistoryQuery::around_unread`](crate::HistoryQuery::around_unread), a member's marker.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub read: Option<u64>,
}

/// The extent of a thread.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Thread {
    /// The message that it replies to.
    #[serde(deserialize_with = "json::number")]
    pub parent: u64,
    /// The `thread_seq` of its oldest retained reply.
    #[serde(deserialize_with = "json::number")]
    pub first: u64,
    /// The `thread_seq` of its last reply.
    #[serde(deserialize_with = "json::number")]
    pub head: u64,
}

/// A page of the users who are present.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Presence {
    /// Their names, in ascending order.
    pub users: Vec<String>,
    /// Another page follows.
    pub more: bool,
    /// The number on all pages, if the query had `after` or `limit`.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub count: Option<u64>,
}

/// A room's settings.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct RoomInfo {
    /// Who may enter.
    pub kind: RoomKind,
    /// Empty if it has none.
    pub title: String,
    /// The application's data.
    pub meta: Option<Json>,
    /// The number of a direct room's users who have been deleted.
    #[serde(default)]
    pub deleted_users: u32,
    /// The seconds between two messages of one user, or 0.
    #[serde(default)]
    pub slow_mode: u32,
    /// The most bytes of bodies that are kept, or 0 for all.
    #[serde(default, deserialize_with = "json::number")]
    pub retain_bytes: u64,
    /// An entry is removed once every member has read it.
    #[serde(default)]
    pub retain_until_read: bool,
    /// Edits, erasure, retention and deletion are forbidden.
    pub immutable: bool,
    /// The room's incarnation.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// The room's oldest retained entry.
    #[serde(deserialize_with = "json::number")]
    pub first: u64,
    /// In a global room, this cluster's region.
    pub region: Option<String>,
    /// In a global room, the region that changes its owners and settings.
    pub home: Option<String>,
    /// A global room's other regions.
    #[serde(default)]
    pub peers: Vec<Peer>,
    /// This region has been removed from the global room.
    #[serde(default)]
    pub detached: bool,
    /// The room's head, and the caller's state in it.
    #[serde(flatten)]
    pub membership: Membership,
    /// It is end-to-end encrypted.
    #[serde(default)]
    pub encrypted: bool,
    /// In an encrypted room, its latest fence.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub basis: Option<u64>,
}

/// A page of a room's members.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Members {
    /// In ascending order of their names.
    pub members: Vec<Member>,
    /// Another page follows.
    pub more: bool,
    /// The number of members on all pages.
    #[serde(deserialize_with = "json::number")]
    pub count: u64,
}

/// A user with a role or a mute in a room.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Member {
    /// The user's name.
    pub user: String,
    /// The user's rights.
    pub role: Role,
    /// The user may only read.
    #[serde(default)]
    pub muted: bool,
    /// When the mute ends, in Unix milliseconds.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub muted_until: Option<u64>,
    /// A member's read marker.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub read: Option<u64>,
}

/// A page of the user's rooms.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Inbox {
    /// The most recently active first.
    pub rooms: Vec<InboxRoom>,
    /// The unread messages of all rooms that are neither hidden nor silenced, on any page.
    #[serde(deserialize_with = "json::number")]
    pub unread: u64,
    /// Those of them that mention the user.
    #[serde(default, deserialize_with = "json::number")]
    pub mentions: u64,
    /// Another page follows.
    pub more: bool,
    /// The position of the next page.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub before: Option<u64>,
    /// A shard of the tenant did not answer, so its rooms are missing. Ask again later.
    #[serde(default)]
    pub partial: bool,
}

/// One of the user's rooms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InboxRoom {
    /// The room's name.
    pub room: String,
    /// Who may enter.
    pub kind: RoomKind,
    /// Empty if it has none.
    pub title: String,
    /// The time of the last message or of joining, in Unix nanoseconds.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
    /// The last message, with its current body.
    pub last: Option<Entry>,
    /// The user has blocked the author of `last`. Only an [`InboxView`](crate::views::InboxView) sets it.
    #[serde(skip)]
    pub last_blocked: bool,
    /// The application's data.
    pub meta: Option<Json>,
    /// The number of a direct room's users who have been deleted.
    #[serde(default)]
    pub deleted_users: u32,
    /// The users of a direct room.
    #[serde(default)]
    pub users: Vec<String>,
    /// The room's head, and the user's state in it.
    #[serde(flatten)]
    pub membership: Membership,
    /// It is end-to-end encrypted.
    #[serde(default)]
    pub encrypted: bool,
}

/// The result of `read`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Marker {
    /// The marker, which never moves back.
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// The messages of other users after it.
    #[serde(deserialize_with = "json::number")]
    pub unread: u64,
}

/// The result of `revoke` and `user_delete`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Revocation {
    /// Tokens that were issued before this time are void. In Unix milliseconds.
    #[serde(deserialize_with = "json::number")]
    pub before: u64,
    /// An earlier attempt had done it.
    #[serde(default)]
    pub duplicate: bool,
}

/// The result of `whoami`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Identity {
    /// The user's name.
    pub user: String,
    /// When the token expires, in Unix milliseconds.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub expires_at: Option<u64>,
}

/// The result of `status`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// It grows with each change of primary.
    #[serde(deserialize_with = "json::number")]
    pub view: u64,
    /// The primary's replica id.
    pub primary: u16,
    /// The number of replicas.
    pub replicas: u32,
    /// The last op that the edge has seen.
    #[serde(deserialize_with = "json::number")]
    pub commit: u64,
    /// As in [`Connected::features`](crate::Connected::features).
    #[serde(default)]
    pub features: Vec<String>,
    /// The cluster's name in global rooms, if it has one.
    pub region: Option<String>,
    /// The regions that it can share them with.
    #[serde(default)]
    pub peers: Vec<String>,
}
