//! The queries about rooms and members, the prefix that names a query's user, and the items of their answers.

use alloc::vec::Vec;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

use super::{Membership, Role, RoomKind, Settings, flag, long_str, optional, put_optional};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::chat::{Key, MessageEvent, RoomEvent};
use crate::wire::codec::{Malformed, Put, Reader};

const ASKER: u8 = 6;

/// The prefix of a query that is asked for a user. A query without it cannot read a private room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker<'a> {
    pub user: &'a str,
    /// The user has every right in every room of the tenant.
    pub is_admin: bool,
    /// A page is followed by the [`Annotation`]s of its messages. `Query::History` has none. There it marks an edge's
    /// read before a write, whose text reaches no client.
    pub wants_annotations: bool,
}

impl<'a> Asker<'a> {
    /// An edge or an operator, asking for itself.
    pub const TRUSTED: Self = Self { user: "", is_admin: true, wants_annotations: false };

    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put(&[ASKER, u8::from(self.is_admin), u8::from(self.wants_annotations)])?;
        out.put_short(self.user.as_bytes())
    }

    /// Splits a query into its prefix, if it has a valid one, and the rest.
    #[must_use]
    pub fn split(query: &'a [u8]) -> (Option<Self>, &'a [u8]) {
        let mut fields = Reader::new(query);
        let mut decode = || {
            (fields.u8()? == ASKER).then_some(()).ok_or(Malformed)?;
            let (is_admin, wants_annotations) = (flag(&mut fields)?, flag(&mut fields)?);
            Ok::<_, Malformed>(Self { user: fields.short_str()?, is_admin, wants_annotations })
        };
        match decode() {
            Ok(asker) => (Some(asker), fields.rest()),
            Err(Malformed) => (None, query),
        }
    }
}

/// A query of release 2. "The user" is its [`Asker`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RoomQuery<'a> {
    /// A [`MemberItem`] for each name after `after`. The head's first thread field is their total number.
    Members { tenant: TenantId, room: &'a str, after: &'a str, limit: u32 },
    /// An [`InboxItem`] for each of the user's rooms whose last activity is before `before`, newest first. The
    /// head's first thread field is the number of unread messages in all of the user's rooms.
    Inbox { tenant: TenantId, before: u64, limit: u32 },
    /// Like `Inbox`, for the rooms that match one of a token's patterns, which spaces separate. The item of a direct
    /// room goes on with the number and the names of its users. Each ends with the user's own settings and mentions and
    /// with whether it is encrypted, and the head has `older` to say so. Its second thread field is the number of mentions.
    /// For an asker who wants annotations, further fields may follow: see `docs/reference/people-format.md`.
    InboxOf { tenant: TenantId, before: u64, limit: u32, patterns: &'a str, is_hidden: bool },
    /// The name and [`Membership`] of each room in which the user has a role or is muted, from cursor `from`.
    /// The head's thread fields are the next cursor and the version of the user's blocks. For an asker who wants
    /// annotations, it may have `older`, and each item then ends with the user's own settings and mentions.
    /// Its `first` is the epoch of the page's newest room, or zero from version 0.1.2.
    Memberships { tenant: TenantId, from: u32 },
    /// A `Revoked` event for each revocation, from cursor `from`. The head's thread fields are the next cursor and
    /// the shard's number of members. Its epoch is the release in force, or zero from a binary of release 2.
    /// It has `older` while a user's deletion is unfinished.
    Revocations { from: u32 },
    /// The user's [`Marker`](super::Marker) for a sequence, or for the head if `seq` is `u64::MAX`.
    Marker { tenant: TenantId, room: &'a str, seq: u64 },
    /// The user's entry with this key among those committed from `since` and before `until`. If the search has to
    /// continue, the head has `more`, and its first thread field is the next `since`. It has `older` if retention
    /// may have removed part of the range.
    FindKey { tenant: TenantId, room: &'a str, key: Key, since: u64, until: u64 },
    /// A [`RoomInfo`], and the user's own settings and mentions if there are any.
    /// The head's first thread field is the number of a direct room's deleted users.
    Info { tenant: TenantId, room: &'a str },
    /// The sizes of the tables and their use, as two [`Capacity`](super::Capacity) items.
    Capacity,
    /// The names of the tenant's rooms that may have entries from time `since` on, from cursor `from`. The head's
    /// first thread field is the next cursor. A page may be empty and still have `more`.
    Changed { tenant: TenantId, since: u64, from: u32 },
    /// A [`MemberItem`] for each member who is not present. The head's first thread field is the number of rows
    /// that the room has.
    Offline { tenant: TenantId, room: &'a str, limit: u32 },
    /// The replica's signature for an entry, or for the newest if `seq` is zero: see [`crate::wire::receipt`].
    Receipt { tenant: TenantId, room: &'a str, seq: u64 },
}

impl<'a> RoomQuery<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        let (kind, tenant, room) = match *self {
            Self::Members { tenant, room, .. } => (7, tenant, room),
            Self::Inbox { tenant, .. } => (8, tenant, ""),
            Self::Memberships { tenant, .. } => (9, tenant, ""),
            Self::Revocations { .. } => (10, TenantId(0), ""),
            Self::Marker { tenant, room, .. } => (11, tenant, room),
            Self::FindKey { tenant, room, .. } => (12, tenant, room),
            Self::Info { tenant, room } => (13, tenant, room),
            Self::Capacity => (14, TenantId(0), ""),
            Self::Changed { tenant, .. } => (15, tenant, ""),
            Self::Offline { tenant, room, .. } => (16, tenant, room),
            Self::Receipt { tenant, room, .. } => (17, tenant, room),
            Self::InboxOf { tenant, .. } => (18, tenant, ""),
        };
        out.put_u8(kind)?;
        out.put_u32(tenant.0)?;
        out.put_short(room.as_bytes())?;
        match *self {
            Self::Members { after, limit, .. } => {
                out.put_short(after.as_bytes()).and_then(|()| out.put_u32(limit))
            }
            Self::Inbox { before, limit, .. } => out.put_u64(before).and_then(|()| out.put_u32(limit)),
            Self::InboxOf { before, limit, patterns, is_hidden, .. } => {
                out.put_u64(before)?;
                out.put_u32(limit)?;
                out.put_long(patterns.as_bytes())?;
                out.put_u8(is_hidden.into())
            }
            Self::Memberships { from, .. } | Self::Revocations { from } => out.put_u32(from),
            Self::Marker { seq, .. } | Self::Receipt { seq, .. } => out.put_u64(seq),
            Self::FindKey { key, since, until, .. } => {
                out.put(&key.0)?;
                out.put_u64(since)?;
                out.put_u64(until)
            }
            Self::Info { .. } | Self::Capacity => Ok(()),
            Self::Changed { since, from, .. } => out.put_u64(since).and_then(|()| out.put_u32(from)),
            Self::Offline { limit, .. } => out.put_u32(limit),
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes);
        let (kind, tenant, room) = (fields.u8()?, TenantId(fields.u32()?), fields.short_str()?);
        let query = match (kind, tenant.0, room) {
            (7, ..) => Self::Members { tenant, room, after: fields.short_str()?, limit: fields.u32()? },
            (8, _, "") => Self::Inbox { tenant, before: fields.u64()?, limit: fields.u32()? },
            (9, _, "") => Self::Memberships { tenant, from: fields.u32()? },
            (10, 0, "") => Self::Revocations { from: fields.u32()? },
            (11, ..) => Self::Marker { tenant, room, seq: fields.u64()? },
            (12, ..) => Self::FindKey {
                tenant,
                room,
                key: Key(fields.array()?),
                since: fields.u64()?,
                until: fields.u64()?,
            },
            (13, ..) => Self::Info { tenant, room },
            (14, 0, "") => Self::Capacity,
            (15, _, "") => Self::Changed { tenant, since: fields.u64()?, from: fields.u32()? },
            (16, ..) => Self::Offline { tenant, room, limit: fields.u32()? },
            (17, ..) => Self::Receipt { tenant, room, seq: fields.u64()? },
            (18, _, "") => {
                let (before, limit) = (fields.u64()?, fields.u32()?);
                Self::InboxOf {
                    tenant,
                    before,
                    limit,
                    patterns: long_str(&mut fields)?,
                    is_hidden: flag(&mut fields)?,
                }
            }
            _ => return Err(Malformed),
        };
        fields.finish()?;
        Ok(query)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberItem<'a> {
    pub user: &'a str,
    pub role: Role,
    /// Unix nanoseconds, or zero.
    pub muted_until: u64,
    /// The sequence of the read marker.
    pub read: u64,
}

impl<'a> MemberItem<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_short(self.user.as_bytes())?;
        out.put_u8(self.role as u8)?;
        out.put_u64(self.muted_until)?;
        out.put_u64(self.read)
    }

    pub fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (user, role) = (fields.short_str()?, Role::from_code(fields.u8()?)?);
        Ok(Self { user, role, muted_until: fields.u64()?, read: fields.u64()? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomInfo<'a> {
    pub kind: RoomKind,
    pub settings: Settings<'a>,
    /// The user's state.
    pub state: Membership,
}

impl<'a> RoomInfo<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u8(self.kind as u8)?;
        self.settings.encode(out)?;
        self.state.encode(out)
    }

    pub fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (kind, settings) = (RoomKind::from_code(fields.u8()?)?, Settings::decode(fields)?);
        Ok(Self { kind, settings, state: Membership::decode(fields)? })
    }
}

/// The end of the answer that describes an encrypted room.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Encryption {
    pub(crate) basis: U64,
    /// The time at which the user first joined, or zero if that was at the creation.
    pub(crate) first_joined: U64,
}

/// One room of an inbox. If `has_last`, its last message follows as an event, and then that message's
/// [`Annotation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InboxItem<'a> {
    pub room: &'a str,
    pub kind: RoomKind,
    pub title: &'a str,
    /// Unix nanoseconds of the last message, or of joining if that is later.
    pub time: u64,
    pub state: Membership,
    pub has_last: bool,
}

impl<'a> InboxItem<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_short(self.room.as_bytes())?;
        out.put_u8(self.kind as u8)?;
        out.put_long(self.title.as_bytes())?;
        out.put_u64(self.time)?;
        self.state.encode(out)?;
        out.put_u8(u8::from(self.has_last))
    }

    pub fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (room, kind, title) =
            (fields.short_str()?, RoomKind::from_code(fields.u8()?)?, long_str(fields)?);
        let (time, state) = (fields.u64()?, Membership::decode(fields)?);
        Ok(Self { room, kind, title, time, state, has_last: flag(fields)? })
    }
}

/// The end of an inbox's item. Without further fields it is one byte, which is all that an earlier edge can decode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InboxDetails<'a> {
    pub(crate) is_encrypted: bool,
    pub(crate) meta: &'a str,
    pub(crate) deleted_users: u8,
    /// The room has a later message than the one in the item.
    pub(crate) skips_messages: bool,
}

impl<'a> InboxDetails<'a> {
    const HAS_FIELDS: u8 = 2;

    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        let flags = u8::from(self.is_encrypted);
        if self.meta.is_empty() && self.deleted_users == 0 && !self.skips_messages {
            return out.put_u8(flags);
        }
        out.put(&[flags | Self::HAS_FIELDS, self.deleted_users, self.skips_messages.into()])?;
        out.put_long(self.meta.as_bytes())
    }

    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let flags = fields.u8()?;
        let is_encrypted = flags & 1 != 0;
        if flags & Self::HAS_FIELDS == 0 {
            return Ok(Self { is_encrypted, ..Self::default() });
        }
        Ok(Self {
            is_encrypted,
            deleted_users: fields.u8()?,
            skips_messages: flag(fields)?,
            meta: long_str(fields)?,
        })
    }
}

/// What later entries have made of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Annotation<'a> {
    pub seq: u64,
    /// Each emoji with its count and whether the user is among them, the most frequent first.
    pub reactions: Vec<(&'a str, u32, bool)>,
    /// The latest edit.
    pub edit: Option<MessageEvent<'a>>,
}

impl<'a> Annotation<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u64(self.seq)?;
        out.put_u8(u8::try_from(self.reactions.len()).map_err(|_| Full)?)?;
        for (emoji, count, is_own) in &self.reactions {
            out.put_short(emoji.as_bytes())?;
            out.put_u32(*count)?;
            out.put_u8(u8::from(*is_own))?;
        }
        put_optional(out, self.edit, |out, edit| RoomEvent::Message(edit).encode(out))
    }

    pub fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (seq, count) = (fields.u64()?, fields.u8()?);
        let reactions = (0..count).map(|_| Ok((fields.short_str()?, fields.u32()?, flag(fields)?)));
        let reactions = reactions.collect::<Result<_, Malformed>>()?;
        let edit = optional(fields, |fields| match RoomEvent::decode(fields)? {
            RoomEvent::Message(edit) => Ok(edit),
            _ => Err(Malformed),
        })?;
        Ok(Self { seq, reactions, edit })
    }
}
