//! The queries about users, and the items of their answers. The edge has checked who may ask.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

use super::{Badge, DeletionMode, Place, Profile, RoomEffects, decode_profile};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::global::Entry;
use crate::wire::rooms::{Role, flag};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeopleQuery<'a> {
    /// A [`Profile`] for each [`PersonId`](super::PersonId), as far as they fit. With `marks_deleted` the head may have
    /// `older`, and each item then ends with whether its user is deleted.
    Profiles { ids: &'a [u8], marks_deleted: bool },
    /// The names of the users whom one has blocked.
    Blocks { tenant: TenantId, user: &'a str, after: &'a str, limit: u32 },
    /// The next [`Place`], and the [`AccountItem`]s before it. The head's thread fields are the number of room slots,
    /// and 1 if the shard takes a note of a deletion.
    /// An edge that gives a scope knows the items of release 4. An earlier replica ignores the scope.
    Account { tenant: TenantId, user: &'a str, search: Search, from: Place, scope: Option<Scope> },
    /// A user's [`Deletion`](super::Deletion) if there is one, and the names of the rooms that it has kept.
    /// With `rooms_after`, the name and the [`RoomEffects`] of each affected room precede those names. The head's thread
    /// fields are the number of affected rooms in the answer, and 1 if there are more.
    Deletion { tenant: TenantId, user: &'a str, after: &'a str, rooms_after: Option<&'a str> },
    /// The tenant, the user and the state of each tenant's oldest unfinished deletion.
    /// Only an edge that knows the options of deletions learns of a deletion that has any.
    Deletions { knows_options: bool },
    /// The [`Recipient`]s of up to 64 [`Notice`]s. The head's thread fields are the number of the room's rows, and that
    /// of the last notices that were left out.
    Recipients { tenant: TenantId, room: &'a str, limit: u32, notices: &'a [u8] },
    /// The rows of the devices of each [`PersonId`](super::PersonId), as far as they fit.
    /// A shard before release 4 ignores `with_use`, so an edge need not know of the upgrade yet.
    Devices { ids: &'a [u8], with_use: bool },
    /// A device's key package at this place, or else its last-resort one. The head has `older` for that.
    Package { tenant: TenantId, user: &'a str, place: u32, device: &'a [u8] },
    /// An encoded [`RepairQuery`](super::repair::RepairQuery).
    Repair { tenant: TenantId, query: &'a [u8] },
}

/// What a user's data is searched for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Search {
    Export,
    Departure,
    Erasure,
}

/// The deletion for which a user's data is searched. An export has the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Scope {
    pub(crate) mode: DeletionMode,
    pub(crate) deletion: U64,
    /// The edge's time, in Unix nanoseconds.
    pub(crate) now: U64,
}

impl Scope {
    pub(crate) fn age(self) -> RangeInclusive<u64> {
        self.deletion.get()..=self.now.get()
    }
}

impl<'a> PeopleQuery<'a> {
    /// Its kind, and the fields that all kinds have: a tenant, a name, a number and some bytes.
    fn fields(&self) -> (u8, TenantId, &str, u32, &[u8]) {
        match *self {
            Self::Profiles { ids, marks_deleted } => (20, TenantId(0), "", marks_deleted.into(), ids),
            Self::Blocks { tenant, user, after, limit } => (21, tenant, user, limit, after.as_bytes()),
            Self::Account { tenant, user, search, ref from, .. } => {
                (22, tenant, user, search as u32, from.as_bytes())
            }
            Self::Deletion { tenant, user, after, rooms_after } => {
                (23, tenant, user, rooms_after.map_or(0, |name| name.len() as u32 + 1), after.as_bytes())
            }
            Self::Deletions { knows_options } => (24, TenantId(0), "", knows_options.into(), &[]),
            Self::Recipients { tenant, room, limit, notices } => (25, tenant, room, limit, notices),
            Self::Devices { ids, with_use } => (29, TenantId(0), "", with_use.into(), ids),
            Self::Package { tenant, user, place, device } => (30, tenant, user, place, device),
            Self::Repair { tenant, query } => (40, tenant, "", 0, query),
        }
    }

    /// What release 4 appends to the bytes.
    fn suffix(&self) -> &[u8] {
        match self {
            Self::Account { scope: Some(scope), .. } => scope.as_bytes(),
            Self::Deletion { rooms_after: Some(name), .. } => name.as_bytes(),
            _ => &[],
        }
    }

    /// The bytes of its fields of variable length.
    pub(crate) fn text_size(&self) -> usize {
        let (.., name, _, bytes) = self.fields();
        name.len() + bytes.len() + self.suffix().len()
    }

    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        let (kind, tenant, name, number, bytes) = self.fields();
        out.put_u8(kind)?;
        out.put_u32(tenant.0)?;
        out.put_short(name.as_bytes())?;
        out.put_u32(number)?;
        out.put_u32((bytes.len() + self.suffix().len()) as u32)?;
        out.put(bytes)?;
        out.put(self.suffix())
    }

    pub(crate) fn decode(query: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(query);
        let kind @ 20.. = fields.u8()? else { return Err(Malformed) };
        let (tenant, name, number, bytes) =
            (TenantId(fields.u32()?), fields.short_str()?, fields.u32()?, fields.long()?);
        let after = || core::str::from_utf8(bytes).map_err(|_| Malformed);
        fields.finish()?;
        Ok(match kind {
            20 => Self::Profiles { ids: bytes, marks_deleted: number > 0 },
            21 => Self::Blocks { tenant, user: name, after: after()?, limit: number },
            22 => {
                let search = *[Search::Export, Search::Departure, Search::Erasure]
                    .get(number as usize)
                    .ok_or(Malformed)?;
                let mut rest = Reader::new(bytes);
                let from = Place::decode(&mut rest)?;
                let scope = Scope::read_from_prefix(rest.rest()).ok().map(|(scope, _)| scope);
                Self::Account { tenant, user: name, search, from, scope }
            }
            23 => {
                let split = bytes.len().saturating_sub(number.saturating_sub(1) as usize);
                let (after, rest) = after()?.split_at_checked(split).ok_or(Malformed)?;
                Self::Deletion { tenant, user: name, after, rooms_after: (number > 0).then_some(rest) }
            }
            24 => Self::Deletions { knows_options: number > 0 },
            25 => Self::Recipients { tenant, room: name, limit: number, notices: bytes },
            29 => Self::Devices { ids: bytes, with_use: number > 0 },
            30 => Self::Package { tenant, user: name, place: number, device: bytes },
            40 => Self::Repair { tenant, query: bytes },
            _ => return Err(Malformed),
        })
    }
}

/// A piece of a user's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccountItem<'a> {
    Profile(Profile<'a>),
    Room {
        room: &'a str,
        role: Role,
        epoch: u64,
        read: u64,
    },
    Block {
        user: &'a str,
        stamp: u64,
    },
    Entry(Entry<'a>),
    /// An immutable room with entries that would have been erased. It is the last item.
    Kept(&'a str),
    /// A room whose title or `meta` is to be erased.
    Texts(&'a str),
    /// A room that the result must list before the page's removals are made.
    Affected(&'a str, RoomEffects),
    /// The member who is to become a room's owner. It is the last item.
    NewOwner {
        room: &'a str,
        epoch: u64,
        user: &'a str,
    },
    /// The user's inbox settings for a room.
    Inbox(&'a str, Badge),
    /// The user's thread markers in a room, each as a parent u64 and a sequence u64. Parent 0 stands for all other threads.
    Threads(&'a str, &'a [u8]),
}

impl<'a> AccountItem<'a> {
    #[cold]
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        match *self {
            Self::Profile(texts) => {
                out.put_u8(0).and(texts.iter().try_for_each(|it| out.put_long(it.as_bytes())))
            }
            Self::Room { room, role, epoch, read } => {
                out.put(&[1, role as u8])?;
                out.put_short(room.as_bytes()).and(out.put_u64(epoch)).and(out.put_u64(read))
            }
            Self::Block { user, stamp } => {
                out.put_u8(2).and(out.put_short(user.as_bytes())).and(out.put_u64(stamp))
            }
            Self::Entry(entry) => out.put_u8(3).and(entry.encode(out)),
            Self::Affected(room, effects) => {
                out.put_u8(70).and(out.put_short(room.as_bytes())).and(out.put_u8(effects.0))
            }
            Self::NewOwner { room, epoch, user } => {
                out.put_u8(71)?;
                out.put_short(room.as_bytes()).and(out.put_u64(epoch)).and(out.put_short(user.as_bytes()))
            }
            Self::Inbox(room, badge) => {
                out.put_u8(72)?;
                out.put_short(room.as_bytes()).and(out.put(&[
                    badge.is_hidden.into(),
                    badge.is_silenced.into(),
                    badge.only_mentions.into(),
                ]))
            }
            Self::Threads(room, markers) => {
                out.put_u8(60).and(out.put_short(room.as_bytes())).and(out.put_long(markers))
            }
            Self::Texts(room) => out.put_u8(5).and(out.put_short(room.as_bytes())),
            Self::Kept(room) => out.put_u8(4).and(out.put_short(room.as_bytes())),
        }
    }

    #[cold]
    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match fields.u8()? {
            0 => Self::Profile(decode_profile(fields)?),
            1 => {
                let (role, room) = (Role::from_code(fields.u8()?)?, fields.short_str()?);
                Self::Room { room, role, epoch: fields.u64()?, read: fields.u64()? }
            }
            2 => Self::Block { user: fields.short_str()?, stamp: fields.u64()? },
            3 => Self::Entry(Entry::decode(fields)?),
            4 => Self::Kept(fields.short_str()?),
            5 => Self::Texts(fields.short_str()?),
            60 => Self::Threads(fields.short_str()?, fields.long()?),
            70 => Self::Affected(fields.short_str()?, RoomEffects(fields.u8()?)),
            71 => {
                Self::NewOwner { room: fields.short_str()?, epoch: fields.u64()?, user: fields.short_str()? }
            }
            72 => Self::Inbox(
                fields.short_str()?,
                Badge {
                    is_hidden: flag(fields)?,
                    is_silenced: flag(fields)?,
                    only_mentions: flag(fields)?,
                    ..Badge::default()
                },
            ),
            _ => return Err(Malformed),
        })
    }
}

/// A message, or an edit of one, that users may be notified of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Notice<'a> {
    pub(crate) time: u64,
    pub(crate) seq: u64,
    pub(crate) message: u64,
    pub(crate) author: &'a str,
}

impl<'a> Notice<'a> {
    pub(crate) const MAX: usize = u64::BITS as usize;

    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), Full> {
        [self.time, self.seq, self.message].into_iter().try_for_each(|number| out.put_u64(number))?;
        out.put_short(self.author.as_bytes())
    }

    pub(crate) fn all(list: &'a [u8]) -> Vec<Self> {
        let (mut fields, mut all) = (Reader::new(list), Vec::new());
        while let (Ok(time), Ok(seq), Ok(message), Ok(author), ..Self::MAX) =
            (fields.u64(), fields.u64(), fields.u64(), fields.short_str(), all.len())
        {
            all.push(Self { time, seq, message, author });
        }
        all
    }
}

/// A member who is not present, or a user who is mentioned. The sets have a bit for each notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recipient {
    /// The member's read marker. It is `u64::MAX` in the item of a mention.
    pub(crate) read: u64,
    pub(crate) blocked: u64,
    pub(crate) mentioned: u64,
}

impl Recipient {
    /// An item about the room, which an earlier edge ignores. Its name is a piece of the title, and `blocked` has the
    /// notices that mention the room.
    pub(crate) const ROOM: Self = Self { read: u64::MAX, blocked: 0, mentioned: 0 };

    pub(crate) fn is_room(&self) -> bool {
        self.read == u64::MAX && self.mentioned == 0
    }

    #[inline(never)]
    pub(crate) fn encode(&self, user: &str, out: &mut Vec<u8>) -> Result<(), Full> {
        out.put_short(user.as_bytes())?;
        [self.read, self.blocked, self.mentioned].into_iter().try_for_each(|number| out.put_u64(number))
    }

    pub(crate) fn decode<'a>(fields: &mut Reader<'a>) -> Result<(&'a str, Self), Malformed> {
        Ok((
            fields.short_str()?,
            Self { read: fields.u64()?, blocked: fields.u64()?, mentioned: fields.u64()? },
        ))
    }
}
