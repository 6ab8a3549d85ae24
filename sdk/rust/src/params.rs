//! The optional parameters of commands.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::ser::{Error as _, SerializeMap};
use serde::{Serialize, Serializer};

use crate::{Attachment, Json, NotifyLevel};

/// The members of a command. A value that is not JSON fails the command when it is sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Params(BTreeMap<&'static str, Result<Json, String>>);

impl Params {
    pub(crate) fn room(room: &str) -> Self {
        Self::default().in_room(room)
    }

    pub(crate) fn user(user: &str) -> Self {
        Self::default().with("user", user)
    }

    pub(crate) fn in_room(self, room: &str) -> Self {
        self.with("room", room)
    }

    pub(crate) fn with(mut self, name: &'static str, value: &(impl Serialize + ?Sized)) -> Self {
        self.insert(name, value);
        self
    }

    /// Adds the body of a `publish`. The descriptions of its files move into it, and their ids stay.
    pub(crate) fn with_body(mut self, body: &(impl Serialize + ?Sized)) -> Self {
        if let Some(Ok(files)) = self.0.remove("attachments") {
            let files: Vec<Attachment> = files.parse().expect("`PublishOptions::attachments` wrote it");
            self.0.insert("body", Attachment::describe(body, &files).map_err(|error| error.to_string()));
            return self.with("attachments", &Attachment::ids(&files));
        }
        self.insert("body", body);
        self
    }

    fn insert(&mut self, name: &'static str, value: &(impl Serialize + ?Sized)) {
        self.0.insert(name, Json::of(value).map_err(|error| format!("`{name}`: {error}")));
    }

    fn linearizable(self) -> Self {
        self.with("consistency", "linearizable")
    }
}

impl Serialize for Params {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(Some(self.0.len()))?;
        for (name, value) in &self.0 {
            map.serialize_entry(name, value.as_ref().map_err(S::Error::custom)?)?;
        }
        map.end()
    }
}

/// The options of [`Commands::publish_with`](crate::Commands::publish_with).
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct PublishOptions(pub(crate) Params);

impl PublishOptions {
    /// Replies to this message, in its thread.
    pub fn parent(self, seq: u64) -> Self {
        Self(self.0.with("parent", &seq))
    }

    /// In an encrypted room, its latest fence. The body is sent as it is.
    pub fn basis(self, seq: u64) -> Self {
        Self(self.0.with("basis", &seq))
    }

    /// Notifies up to 50 users. It needs the feature `people`.
    pub fn mentions(self, users: &[&str]) -> Self {
        Self(self.0.with("mentions", users))
    }

    /// Mentions everyone. It needs the feature `attention`, and a moderator, an owner or a server token.
    pub fn mention_room(self) -> Self {
        Self(self.0.with("mention_room", &true))
    }

    /// Adds up to 10 results of `Client::upload`. They become the member `attachments` of the
    /// body, which must be an object or a text.
    pub fn attachments(self, files: &[Attachment]) -> Self {
        if files.is_empty() { self } else { Self(self.0.with("attachments", files)) }
    }

    /// Publishes only if this is the room's head.
    pub fn expect_seq(self, head: u64) -> Self {
        Self(self.0.with("expect_seq", &head))
    }

    /// Uses this UUIDv7 or ULID as the key. The client never replaces it.
    pub fn key(self, key: &str) -> Self {
        Self(self.0.with("key", key))
    }

    /// Uses any string as the key, such as an order number. A retry is recognized only while the server remembers
    /// the key.
    pub fn idempotency_key(self, key: &str) -> Self {
        Self(self.0.with("idempotency_key", key))
    }
}

/// A page of history. By default it has the newest 50 entries.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct HistoryQuery(pub(crate) Params);

impl HistoryQuery {
    /// This entry and newer ones.
    pub fn from(self, seq: u64) -> Self {
        Self(self.0.with("from", &seq))
    }

    /// The newest entries that are older than this one.
    pub fn before(self, seq: u64) -> Self {
        Self(self.0.with("before", &seq))
    }

    /// The entries that follow this one in the merged order. It needs the feature `global`.
    pub fn after(self, seq: u64) -> Self {
        Self(self.merged().0.with("after", &seq))
    }

    /// In the order that is the same in all regions of a global room. In any other room it is the ordinary one.
    pub fn merged(self) -> Self {
        Self(self.0.with("order", "merged"))
    }

    /// The entries on both sides of this one.
    pub fn around(self, seq: u64) -> Self {
        Self(self.0.with("around", &seq))
    }

    /// The entries on both sides of the user's read marker, or of that in the thread. It needs the feature `attention`.
    pub fn around_unread(self) -> Self {
        Self(self.0.with("around_unread", &true))
    }

    /// Like [`Self::current`], with only the messages that have no parent. It needs the feature `attention`.
    pub fn without_replies(self) -> Self {
        Self(self.0.with("replies", &false))
    }

    /// The first entries at or after this time, in Unix nanoseconds.
    pub fn since_time(self, time: u64) -> Self {
        Self(self.0.with("since_time", &time))
    }

    /// The entries before this time, in Unix nanoseconds.
    pub fn until_time(self, time: u64) -> Self {
        Self(self.0.with("until_time", &time))
    }

    /// At most this many, up to 200. A page may have fewer, even in the middle of a room.
    pub fn limit(self, entries: u32) -> Self {
        Self(self.0.with("limit", &entries))
    }

    /// The replies to this message. Positions are then their `thread_seq`.
    pub fn thread(self, parent: u64) -> Self {
        Self(self.0.with("thread", &parent))
    }

    /// Only messages, each with its latest body and its reactions.
    pub fn current(self) -> Self {
        Self(self.0.with("current", &true))
    }

    /// Sees everything that anyone has seen, not only this client. It costs a round trip among replicas.
    pub fn linearizable(self) -> Self {
        Self(self.0.linearizable())
    }
}

/// A page of users, in the order of their names.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ListQuery(pub(crate) Params);

impl ListQuery {
    /// Continues after this name.
    pub fn after(self, user: &str) -> Self {
        Self(self.0.with("after", user))
    }

    /// At most this many.
    pub fn limit(self, users: u32) -> Self {
        Self(self.0.with("limit", &users))
    }

    /// See [`HistoryQuery::linearizable`].
    pub fn linearizable(self) -> Self {
        Self(self.0.linearizable())
    }
}

/// A page of the user's rooms, the most recently active first.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct InboxQuery(pub(crate) Params);

impl InboxQuery {
    /// Continues from the [`Inbox::before`](crate::Inbox::before) of the previous page.
    pub fn before(self, time: u64) -> Self {
        Self(self.0.with("before", &time))
    }

    /// Only the rooms that the user has hidden. It needs the feature `people`.
    pub fn hidden(self) -> Self {
        Self(self.0.with("hidden", &true))
    }

    /// At most this many, up to 100. The default is 20.
    pub fn limit(self, rooms: u32) -> Self {
        Self(self.0.with("limit", &rooms))
    }

    /// See [`HistoryQuery::linearizable`].
    pub fn linearizable(self) -> Self {
        Self(self.0.linearizable())
    }
}

/// The settings of a room. Those that are not given keep their value.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct RoomSettings(pub(crate) Params);

impl RoomSettings {
    /// Any text of up to 256 bytes.
    pub fn title(self, title: &str) -> Self {
        Self(self.0.with("title", title))
    }

    /// Any JSON of up to 1 KiB. Null, such as `&()`, removes it.
    pub fn meta(self, meta: &(impl Serialize + ?Sized)) -> Self {
        Self(self.0.with("meta", meta))
    }

    /// The seconds between two messages of one user, or 0.
    pub fn slow_mode(self, seconds: u32) -> Self {
        Self(self.0.with("slow_mode", &seconds))
    }

    /// Keeps at most this many bytes of bodies, or all with 0.
    pub fn retain_bytes(self, bytes: u64) -> Self {
        Self(self.0.with("retain_bytes", &bytes))
    }

    /// Removes an entry once every member has read it.
    pub fn retain_until_read(self, is_on: bool) -> Self {
        Self(self.0.with("retain_until_read", &is_on))
    }

    /// Forbids edits, erasure, retention and deletion. It cannot be turned off.
    pub fn immutable(self) -> Self {
        Self(self.0.with("immutable", &true))
    }

    /// In `room_create`, makes a global room of this cluster's region and some of its peers. It needs the feature
    /// `global`. In `room_update` it adds regions, and lists those that are attached too.
    pub fn regions(self, regions: &[&str]) -> Self {
        Self(self.0.with("regions", regions))
    }

    /// In `room_create`, leaves out the members who have blocked the caller. It needs the feature `accounts`.
    pub fn skip_blocked(self) -> Self {
        Self(self.0.with("skip_blocked", &true))
    }

    /// In `room_create`, makes a room that only `tigerchat-e2ee` can write and read.
    pub fn encrypted(self) -> Self {
        Self(self.0.with("encrypted", &true))
    }

    /// In `room_update`, removes a region from a global room permanently.
    pub fn detach(self, region: &str) -> Self {
        Self(self.0.with("detach", region))
    }

    /// In `room_update`, names the new home of a global room whose home is detached.
    pub fn home(self, region: &str) -> Self {
        Self(self.0.with("home", region))
    }
}

/// How a room shows in the user's inbox. What is not given stays.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct InboxSettings(pub(crate) Params);

impl InboxSettings {
    /// A silenced room counts in no total, and does not notify the user.
    pub fn silenced(self, is_on: bool) -> Self {
        Self(self.0.with("silenced", &is_on))
    }

    /// The messages of which the room notifies, in place of [`Self::silenced`]. It needs the feature `attention`.
    pub fn notify(self, level: NotifyLevel) -> Self {
        Self(self.0.with("notify", &level))
    }

    /// A hidden room is silent too, and leaves the list.
    pub fn hidden(self, is_on: bool) -> Self {
        Self(self.0.with("hidden", &is_on))
    }

    /// Hides the room until its next message.
    pub fn hidden_until_message(self) -> Self {
        Self(self.hidden(true).0.with("until_message", &true))
    }
}

/// What a user's deletion does besides ending their memberships and blocks.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct DeletionOptions(pub(crate) Params);

impl DeletionOptions {
    /// Erases all that the user wrote.
    pub fn erase(self) -> Self {
        Self(self.0.with("erase", &true))
    }

    /// Spares the titles and `meta` of rooms that others use. It needs the feature `accounts`.
    pub fn keep_settings(self) -> Self {
        Self(self.0.with("keep_settings", &true))
    }

    /// Gives each room whose last owner the user is a new owner. It needs the feature `accounts`.
    pub fn appoint_owners(self) -> Self {
        Self(self.0.with("appoint_owners", &true))
    }
}

/// A change of a profile. What is not given stays.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ProfileChange(pub(crate) Params);

impl ProfileChange {
    /// A display name of up to 128 bytes. An empty one removes it.
    pub fn name(self, name: &str) -> Self {
        Self(self.0.with("name", name))
    }

    /// Up to 512 bytes, such as a URL. An empty one removes it.
    pub fn avatar(self, avatar: &str) -> Self {
        Self(self.0.with("avatar", avatar))
    }

    /// Any JSON of up to 1 KiB. Null, such as `&()`, removes it.
    pub fn meta(self, meta: &(impl Serialize + ?Sized)) -> Self {
        Self(self.0.with("meta", meta))
    }

    /// With a server token, changes this user's profile in place of the caller's.
    pub fn user(self, user: &str) -> Self {
        Self(self.0.with("user", user))
    }
}

/// Whether a user may only read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mute {
    /// Ends a mute.
    Off,
    /// For this long, rounded up to seconds.
    For(Duration),
    /// Until it is turned off.
    On,
}

impl Serialize for Mute {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::For(time) => {
                to.serialize_u64(time.as_secs().saturating_add((time.subsec_nanos() > 0).into()))
            }
            _ => to.serialize_bool(*self == Self::On),
        }
    }
}
