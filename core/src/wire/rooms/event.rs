//! The feed events about members, deletions and revocations. They occur only once these features are used, because
//! an edge of release 0.1.0 stops reading an op at the first one.

use super::{Length, Role, flag};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::chat::Publish;
use crate::wire::codec::{Malformed, Put, Reader};

/// A user's state in a room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub role: Role,
    /// Unix nanoseconds.
    pub muted_until: u64,
    /// The sequence of the read marker.
    pub read: u64,
    /// The number of messages that are not unread: those up to the marker, and the user's own and erased ones after it.
    pub seen: u64,
    /// The room's oldest and newest sequence, and its number of messages.
    pub first: u64,
    pub head: u64,
    pub ordinal: u64,
}

impl Membership {
    /// The number of unread messages. It is at most the number of entries that retention has left.
    #[must_use]
    pub fn unread(&self) -> u64 {
        self.ordinal.saturating_sub(self.seen).min(self.head.saturating_add(1).saturating_sub(self.first))
    }

    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u8(self.role as u8)?;
        let numbers = [self.muted_until, self.read, self.seen, self.first, self.head, self.ordinal];
        numbers.into_iter().try_for_each(|number| out.put_u64(number))
    }

    pub fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (role, muted_until) = (Role::from_code(fields.u8()?)?, fields.u64()?);
        let (read, seen, first) = (fields.u64()?, fields.u64()?, fields.u64()?);
        Ok(Self { role, muted_until, read, seen, first, head: fields.u64()?, ordinal: fields.u64()? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShardEvent<'a> {
    /// Precedes each entry of a room that is private or has members, with the author's state after it.
    ///
    /// One without an author follows the erasure of a message. It has the room's counts, which is all that an edge of
    /// release 2 takes from it, the message's sequence as `read`, and the fingerprint of its author as `seen`.
    Activity {
        tenant: TenantId,
        room: &'a str,
        author: &'a str,
        state: Membership,
    },
    /// A user's role, mute or read marker has changed. It follows the entry, if there is one.
    Member {
        tenant: TenantId,
        room: &'a str,
        user: &'a str,
        state: Membership,
        may_read: bool,
    },
    Deleted {
        tenant: TenantId,
        room: &'a str,
        epoch: u64,
    },
    /// Tokens issued before this time are invalid. An empty user stands for the whole tenant, and a long name
    /// is given by its alias.
    Revoked {
        tenant: TenantId,
        user: &'a str,
        before_ms: u64,
    },
}

const ACTIVITY: u8 = 5;
pub(crate) const MEMBER: u8 = 6;
pub(crate) const DELETED: u8 = 7;
pub(crate) const REVOKED: u8 = 8;

impl<'a> ShardEvent<'a> {
    pub(crate) fn erasure(entry: &Publish<'a>, (seq, author): (u64, u64), counts: Membership) -> Self {
        let state = Membership { read: seq, seen: author, ..counts };
        Self::Activity { tenant: entry.tenant, room: entry.room, author: "", state }
    }

    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        let mut length = Length(0);
        self.encode_fields(&mut length)?;
        out.put_u32(u32::try_from(length.0).map_err(|_| Full)?)?;
        self.encode_fields(out)
    }

    fn encode_fields(&self, out: &mut impl Put) -> Result<(), Full> {
        let (kind, tenant, name) = match *self {
            Self::Activity { tenant, room, .. } => (ACTIVITY, tenant, room),
            Self::Member { tenant, room, .. } => (MEMBER, tenant, room),
            Self::Deleted { tenant, room, .. } => (DELETED, tenant, room),
            Self::Revoked { tenant, user, .. } => (REVOKED, tenant, user),
        };
        out.put_u8(kind)?;
        out.put_u32(tenant.0)?;
        out.put_short(name.as_bytes())?;
        match *self {
            Self::Activity { author, state, .. } => {
                out.put_short(author.as_bytes())?;
                state.encode(out)
            }
            Self::Member { user, state, may_read, .. } => {
                out.put_short(user.as_bytes())?;
                state.encode(out)?;
                out.put_u8(u8::from(may_read))
            }
            Self::Deleted { epoch: number, .. } | Self::Revoked { before_ms: number, .. } => {
                out.put_u64(number)
            }
        }
    }

    /// Whether the next event of a feed is one of these.
    #[must_use]
    pub fn is_next(reader: &Reader<'_>) -> bool {
        reader.rest().get(4).is_some_and(|kind| *kind >= ACTIVITY)
    }

    /// Decodes the next event.
    pub fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let mut fields = Reader::new(reader.long()?);
        let (kind, tenant, room) = (fields.u8()?, TenantId(fields.u32()?), fields.short_str()?);
        let event = match kind {
            ACTIVITY => Self::Activity {
                tenant,
                room,
                author: fields.short_str()?,
                state: Membership::decode(&mut fields)?,
            },
            MEMBER => {
                let (user, state) = (fields.short_str()?, Membership::decode(&mut fields)?);
                Self::Member { tenant, room, user, state, may_read: flag(&mut fields)? }
            }
            DELETED => Self::Deleted { tenant, room, epoch: fields.u64()? },
            REVOKED => Self::Revoked { tenant, user: room, before_ms: fields.u64()? },
            _ => return Err(Malformed),
        };
        fields.finish()?;
        Ok(event)
    }
}
