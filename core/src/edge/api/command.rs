//! A valid command of any transport. It borrows from the input where it can.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::arguments::{Arguments, Given};
use super::cursor::Cursor;
use super::floors::Floors;
use super::refusal::Refusal;
use super::table::{Method, Scope, validator};
use crate::types::ClusterId;
use crate::wire::attachments::AttachmentId;
use crate::wire::attention::PageOptions;
use crate::wire::chat::Key;
use crate::wire::entry::Digest;
use crate::wire::global::{Order, PeerPosition, Region, RegionChange};
use crate::wire::page::Span;
use crate::wire::people::devices::DeviceId;
use crate::wire::people::{DeletionMode, Hiding, Level, Place};
use crate::wire::rooms::{Role, RoomKind, Settings};

/// Maximum number of messages in a history page, and maximum `last`.
pub(crate) const PAGE_MAX: u32 = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command<'a> {
    pub(crate) method: Method,
    /// The user that a server token sends it as.
    pub(crate) acting: Option<Cow<'a, str>>,
    /// Empty unless the method applies to a room.
    pub(crate) room: Cow<'a, str>,
    pub(crate) conditions: Conditions,
    /// The cluster id under which the client has seen the entry that the command names.
    pub(crate) seen_in: Option<ClusterId>,
    pub(crate) request: Request<'a>,
}

/// What a room must be like for a command. The head of a publish is part of its message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    pub(crate) epoch: Option<u64>,
    pub(crate) head: Option<u64>,
    pub(crate) basis: Option<u64>,
    /// The last op that the shard has kept of the history in which the client has seen the entry that it names.
    pub(crate) kept_op: Option<u64>,
}

impl<'a> Command<'a> {
    pub(crate) fn new(method: Method, room: &'a str, request: Request<'a>) -> Self {
        Self {
            method,
            acting: None,
            room: room.into(),
            conditions: Conditions::default(),
            seen_in: None,
            request,
        }
    }

    pub(crate) fn ping() -> Self {
        Self::new(Method::Ping, "", Request::Ping)
    }

    /// Validates a frame's members. A mistake in `id` or `as` is reported only if the others have none.
    pub(crate) fn validate(
        method: Method,
        id: u64,
        acting: Given<Cow<'a, str>>,
        members: &dyn Arguments<'a>,
    ) -> Result<Self, Refusal> {
        let row = method.row();
        let room = if row.scope == Scope::Room { members.required_text("room")? } else { "".into() };
        let request = validator(method)(members)?;
        let mut conditions = Conditions::default();
        if row.takes_epoch {
            conditions.epoch = members.number("epoch")?;
            if matches!(method, Method::Publish | Method::Edit | Method::Handshake | Method::AttachmentRemove)
            {
                conditions.basis = members.number("basis")?;
            }
            if method != Method::Publish && row.members.contains(&"expect_seq") {
                conditions.head = members.number("expect_seq")?;
            }
        }
        let names_entry = match &request {
            Request::Publish(message, ..) => message.parent > 0,
            Request::Read { seq } => seq.is_some_and(|seq| seq > 0),
            _ => {
                matches!(method, Method::Edit | Method::Erase | Method::React | Method::Read | Method::Report)
            }
        };
        let seen_in = if names_entry { super::validate::cluster(members)? } else { None };
        if id == 0 && method != Method::Ping {
            return Err(Refusal::bad_id());
        }
        let acting = match (acting?, method) {
            (_, Method::Ping | Method::Status) => None,
            // Tokens, subscriptions and presence belong to the connection.
            (Some(_), Method::Refresh | Method::Subscribe | Method::Unsubscribe | Method::Attention) => {
                return Err(Refusal::of_member("as", "does not apply to this method; give it in `connect`"));
            }
            (acting, _) => acting,
        };
        Ok(Self { method, acting, room, conditions, seen_in, request })
    }
}

/// A command's other members. A `thread` is its parent's sequence, or zero for the whole room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request<'a> {
    Connect(Login<'a>),
    Refresh {
        token: Cow<'a, str>,
    },
    Ping,
    Whoami,
    Status,
    Revoke {
        user: Option<Cow<'a, str>>,
        key: Option<Key>,
    },
    Subscribe {
        since: Since,
        options: SubscribeOptions,
    },
    Unsubscribe,
    Attention {
        is_background: bool,
    },
    Signal {
        body: &'a str,
    },
    Presence {
        page: Option<NamePage<'a>>,
        read: Consistency,
    },
    History(HistoryRange, Consistency),
    Receipt {
        seq: Option<u64>,
        read: Consistency,
    },
    /// With the encoded ids of its attachments.
    Publish(NewMessage<'a>, Mentions, Option<Box<[u8]>>),
    Edit {
        key: Option<Key>,
        seq: u64,
        body: &'a str,
        mentions: Mentions,
    },
    Erase {
        key: Option<Key>,
        seq: u64,
    },
    React(Reaction, Option<Key>),
    RoomOpen,
    RoomCreate(Box<NewRoom<'a>>, Option<Key>),
    RoomUpdate {
        settings: NewSettings<'a>,
        kind: Option<RoomKind>,
        key: Option<Key>,
    },
    RoomDelete(Option<Key>),
    RoomInfo(Consistency),
    DirectOpen {
        users: Vec<Cow<'a, str>>,
        is_encrypted: bool,
    },
    Member(MemberChange<'a>, Option<Key>),
    Members(NamePage<'a>, Consistency),
    Rooms(InboxRange, Consistency),
    Read {
        seq: Option<u64>,
    },
    ReadThread {
        thread: u64,
        seq: Option<u64>,
    },
    Changes(Box<ChangeRange<'a>>),
    People(PeopleRequest<'a>),
    Global(GlobalRequest),
    Encryption(EncryptionRequest<'a>),
    Upload(Box<NewUpload>),
    CancelUpload(AttachmentId),
    Download(Box<NewDownload>, Consistency),
    Forward(Box<Original>),
    RemoveFile(MessageFile, Option<Key>, Option<Box<EncryptedEdit>>),
    Reactions(Box<ReactionRange>, Consistency),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageFile {
    pub(crate) id: AttachmentId,
    /// Its message. A read may give zero.
    pub(crate) seq: u64,
}

/// A body without one of its files. Its author has encrypted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncryptedEdit {
    pub(crate) basis: u64,
    pub(crate) data: String,
    /// The preview of that file.
    pub(crate) preview: Option<AttachmentId>,
}

/// The file that is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Original {
    pub(crate) room: String,
    pub(crate) file: MessageFile,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReactionRange {
    pub(crate) seq: u64,
    /// A fingerprint, or zero for all.
    pub(crate) emoji: u64,
    pub(crate) after: Vec<u8>,
    pub(crate) limit: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewUpload {
    pub(crate) size: u64,
    pub(crate) sha256: [u8; 32],
    /// In lower case, without parameters.
    pub(crate) content_type: String,
    /// Whether the media type shows that the file is not encrypted.
    pub(crate) is_plain: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewDownload {
    pub(crate) file: MessageFile,
    pub(crate) name: String,
    /// The seconds for which the URL should work, or zero.
    pub(crate) lifetime_s: u64,
}

/// The requests that need the feature `encryption`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EncryptionRequest<'a> {
    Handshake {
        key: Option<Key>,
        data: Cow<'a, str>,
        is_fence: bool,
    },
    SetDevice {
        device: DeviceId,
        version: u32,
        replaces: bool,
        fields: Vec<u8>,
        label: Vec<u8>,
    },
    RemoveDevice {
        user: Option<Cow<'a, str>>,
        device: DeviceId,
        is_permanent: bool,
    },
    Claim {
        user: Cow<'a, str>,
        device: DeviceId,
    },
    /// With the encoded names.
    Devices(Box<[u8]>, Consistency),
}

/// The requests about a global room's regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GlobalRequest {
    Update(Box<RegionChange>, Option<Key>),
    Export { to: Region, after: PeerPosition },
    Import(Vec<u8>),
    Confirm { to: Region, position: PeerPosition },
}

/// Encoded names, each once.
pub(crate) type Mentions = Option<Box<[u8]>>;

/// The requests that need the feature `people`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeopleRequest<'a> {
    Inbox {
        hiding: Option<Hiding>,
        is_silenced: Option<bool>,
    },
    Notify {
        hiding: Option<Hiding>,
        level: Level,
    },
    Report {
        key: Option<Key>,
        seq: u64,
        reason: Cow<'a, str>,
    },
    SetProfile {
        user: Option<Cow<'a, str>>,
        texts: Box<[Option<Cow<'a, str>>; 3]>,
    },
    /// With the encoded names.
    Profiles(Box<[u8]>, Consistency),
    Block {
        user: Cow<'a, str>,
        is_on: bool,
    },
    Blocks(NamePage<'a>, Consistency),
    Export {
        user: Cow<'a, str>,
        from: Place,
    },
    Delete {
        user: Cow<'a, str>,
        mode: DeletionMode,
        key: Option<Key>,
    },
    Deletion {
        user: Cow<'a, str>,
        rooms_after: Cow<'a, str>,
        after: Cow<'a, str>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChangeRange<'a> {
    pub(crate) after: After,
    pub(crate) prefix: Cow<'a, str>,
    pub(crate) limit: u32,
    pub(crate) wait: Duration,
    pub(crate) is_global: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum After {
    Start,
    Now,
    Cursor(Cursor),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Login<'a> {
    pub(crate) token: Cow<'a, str>,
    /// The highest ops whose effects the user has seen on any connection. No read returns older state.
    pub(crate) floors: Floors,
    /// The cluster that the client's floor and positions belong to, if given.
    pub(crate) cluster: Option<ClusterId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewMessage<'a> {
    pub(crate) key: Option<Key>,
    pub(crate) parent: u64,
    pub(crate) expect_seq: Option<u64>,
    pub(crate) body: &'a [u8],
    pub(crate) content_type: &'static str,
    pub(crate) mentions_room: bool,
}

/// Where a subscription starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// With the next entry.
    Now,
    /// After `seq`. If `epoch` is given, the room must still have that epoch.
    Position { epoch: Option<u64>, seq: u64, origin: Option<Box<Origin>> },
    /// With this many of the newest entries.
    Last(u32),
}

/// What a client knows of its position: the cluster id under which it got there, and the entry's chain value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) chain: Option<Digest>,
}

/// The consistency requirements of a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Consistency {
    /// Like those of `connect`, for clients that read without connecting first.
    pub(crate) floors: Floors,
    pub(crate) linearizable: bool,
    /// The read does not wait for a shard that is down.
    pub(crate) fails_fast: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryRange {
    pub(crate) thread: u64,
    pub(crate) span: Span,
    pub(crate) limit: u32,
    /// Only messages, with their latest edits and their reactions.
    pub(crate) is_current: bool,
    pub(crate) order: Order,
    pub(crate) options: PageOptions,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamePage<'a> {
    pub(crate) after: Cow<'a, str>,
    pub(crate) limit: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reaction {
    pub(crate) seq: u64,
    pub(crate) emoji: Box<str>,
    pub(crate) is_on: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberChange<'a> {
    pub(crate) user: Cow<'a, str>,
    /// Without it and without a mute, the user is only added.
    pub(crate) role: Option<Role>,
    pub(crate) mute_s: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InboxRange {
    pub(crate) before: u64,
    pub(crate) is_hidden: bool,
    pub(crate) limit: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewRoom<'a> {
    pub(crate) kind: RoomKind,
    pub(crate) settings: NewSettings<'a>,
    pub(crate) members: BTreeMap<Cow<'a, str>, Role>,
    /// Sorted. Empty unless it is global.
    pub(crate) regions: Vec<Region>,
    pub(crate) skips_blockers: bool,
    pub(crate) is_encrypted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NewSettings<'a> {
    pub(super) title: Option<Cow<'a, str>>,
    /// All but the title.
    pub(super) others: Settings<'a>,
}

impl NewSettings<'_> {
    pub(crate) fn get(&self) -> Settings<'_> {
        Settings { title: self.title.as_deref(), ..self.others }
    }
}

/// What a subscription follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubscribeOptions {
    /// The parent of its only thread, or zero.
    pub(crate) thread: u64,
    pub(crate) presence: PresenceMode,
    pub(crate) wants_markers: bool,
    pub(crate) wants_summaries: bool,
    pub(crate) is_background: bool,
    /// The `counted` that an earlier subscription has reached.
    pub(crate) counted: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PresenceMode {
    #[default]
    Users,
    Counts,
    None,
}
