//! The extension of [`super::chat`] for members and roles, edits, reactions, the inbox, revocation and
//! capacity. Layouts are in `docs/reference/rooms-format.md`.

mod command;
pub(super) mod event;
mod guard;
mod page_counts;
mod query;
mod unresolved;
mod variant;

pub use tigerchat_protocol::names::DIRECT;

pub use self::command::{
    Action, Change, Context, Marker, MemberList, Quotas, RoomCommand, Settings, Subject,
};
pub use self::event::{Membership, ShardEvent};
pub(crate) use self::guard::{
    Finding, Guard, Guarded, Texts, UnfitParent, encode_operators_erasure, fingerprint, plain_emoji,
};
pub use self::guard::{STRICT_RELEASE, encode_erasure, encode_withdrawing_erasure};
pub(crate) use self::page_counts::MemberCounts;
pub use self::query::{Annotation, Asker, InboxItem, MemberItem, RoomInfo, RoomQuery};
pub(crate) use self::query::{Encryption, InboxDetails};
pub(crate) use self::unresolved::{FeedCounts, UnresolvedMarker};
pub(crate) use self::variant::Variant;
use super::codec::{Malformed, Put, Reader};
use crate::pool::Full;

/// The first release that executes these commands.
pub const ROOMS_RELEASE: u32 = 2;

/// Kind of an entry that replaces the body of the message `parent`.
pub const KIND_EDIT: u8 = 3;
/// Kind of an entry that adds or removes a reaction to the message `parent`.
pub const KIND_REACTION: u8 = 4;
/// Kind of an entry that changes a user's role or mutes them.
pub const KIND_MEMBER: u8 = 5;
/// Kind of an entry that creates a room or changes its settings.
pub const KIND_ROOM: u8 = 6;
/// Kind of an entry with which the devices of an encrypted room agree on keys.
pub const KIND_HANDSHAKE: u8 = 7;

/// Maximum length of a title, in bytes.
pub const TITLE_MAX: usize = 256;
/// Maximum length of a room's `meta`, in bytes of JSON.
pub const META_MAX: usize = 1024;
/// Maximum length of a reaction, in bytes.
pub const EMOJI_MAX: usize = 48;

/// A user's standing in a room, in ascending order of rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Not a member.
    #[default]
    None,
    Banned,
    Reader,
    Member,
    Moderator,
    Owner,
}

impl Role {
    const ALL: [Self; 6] =
        [Self::None, Self::Banned, Self::Reader, Self::Member, Self::Moderator, Self::Owner];

    #[must_use]
    pub fn is_member(self) -> bool {
        self >= Self::Reader
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        ["none", "banned", "reader", "member", "moderator", "owner"][self as usize]
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.name() == name)
    }

    pub fn from_code(code: u8) -> Result<Self, Malformed> {
        Self::ALL.get(usize::from(code)).copied().ok_or(Malformed)
    }
}

/// Who may enter a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RoomKind {
    /// Every user of the tenant.
    #[default]
    Open,
    /// Its members.
    Private,
    /// A fixed set of users, from which its id is derived.
    Direct,
}

impl RoomKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        ["open", "private", "direct"][self as usize]
    }

    pub fn from_code(code: u8) -> Result<Self, Malformed> {
        [Self::Open, Self::Private, Self::Direct].get(usize::from(code)).copied().ok_or(Malformed)
    }
}

/// A number for each table that can grow: its size, or its use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    pub rooms: u32,
    pub members: u32,
    pub keys: u32,
    pub threads: u32,
    pub present: u32,
    /// Edits and reactions.
    pub annotations: u32,
    pub revocations: u32,
}

impl Capacity {
    pub const NAMES: [&str; 7] =
        ["rooms", "members", "keys", "threads", "present", "annotations", "revocations"];

    /// The numbers in the order of [`Self::NAMES`].
    #[must_use]
    pub fn to_array(self) -> [u32; 7] {
        [self.rooms, self.members, self.keys, self.threads, self.present, self.annotations, self.revocations]
    }

    #[must_use]
    pub fn from_array([rooms, members, keys, threads, present, annotations, revocations]: [u32; 7]) -> Self {
        Self { rooms, members, keys, threads, present, annotations, revocations }
    }

    pub fn encode(self, out: &mut impl Put) -> Result<(), Full> {
        self.to_array().into_iter().try_for_each(|number| out.put_u32(number))
    }

    pub fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut numbers = [0; 7];
        for number in &mut numbers {
            *number = fields.u32()?;
        }
        Ok(Self::from_array(numbers))
    }
}

/// A sink that only counts.
struct Length(usize);

impl Put for Length {
    fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        self.0 += bytes.len();
        Ok(())
    }
}

pub(super) fn flag(fields: &mut Reader<'_>) -> Result<bool, Malformed> {
    match fields.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}

pub(super) fn long_str<'a>(fields: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    core::str::from_utf8(fields.long()?).map_err(|_| Malformed)
}

/// Writes a flag, and the value if there is one.
pub(super) fn put_optional<P: Put, T>(
    out: &mut P,
    value: Option<T>,
    put: impl FnOnce(&mut P, T) -> Result<(), Full>,
) -> Result<(), Full> {
    out.put_u8(u8::from(value.is_some()))?;
    value.map_or(Ok(()), |value| put(out, value))
}

pub(super) fn optional<'a, T>(
    fields: &mut Reader<'a>,
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<Option<T>, Malformed> {
    flag(fields)?.then(|| read(fields)).transpose()
}
