//! The changes to a user's state that add no entry.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned};

use super::devices::{DeviceChange, DeviceId};
use super::repair::Repair;
use super::{DeletionMode, RoomEffects, Withdrawal};
use crate::pool::Full;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::rooms::{flag, long_str, optional, put_optional};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PersonChange<'a> {
    /// The fields of the profile that change.
    Profile([Option<&'a str>; 3]),
    /// The tenant's first shard gets it with a zero `stamp`. The others get its time there, and the later one wins.
    Block {
        user: &'a str,
        is_on: bool,
        stamp: u64,
    },
    Inbox {
        hiding: Option<Hiding>,
        is_silenced: Option<bool>,
    },
    /// Like `Inbox`, with a level of notification.
    #[doc(hidden)]
    Notify {
        hiding: Option<Hiding>,
        level: Level,
    },
    /// Moves the user's marker in a thread, by default to the room's head.
    #[doc(hidden)]
    ReadThread {
        thread: u64,
        seq: Option<u64>,
    },
    /// Revokes the user's tokens for `keep_s` seconds, removes the profile, and queues the rest.
    Delete {
        erases: bool,
        shards: u16,
        keep_s: u32,
    },
    /// Replaces a deletion that is still at this step. The command's room, if any, has kept entries of the user.
    Progress(Deletion),
    /// Clears the title and `meta` of the command's room, if the user set them. Without a room, it ends the delay before
    /// the user's files are removed. With a room, it also removes the user's title row from the author index.
    ClearTexts,
    /// Lists a room in the result of the user's deletion with this id.
    Affect {
        deletion: u64,
        room: &'a str,
        effects: RoomEffects,
    },
    /// Records that reports may quote the messages of the command's room.
    MarkQuoted,
    Withdraw(Withdrawal<'a>),
    Device(DeviceId, DeviceChange<'a>),
    Repair(Repair<'a>),
    /// A step of indexing earlier history by author. Only a primary proposes it.
    #[doc(hidden)]
    Backfill(&'a [u8]),
    /// Ends the unused uploads of a user who is being deleted. `ClearTexts` without a room does that too.
    #[doc(hidden)]
    EndUploads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hiding {
    Off,
    On,
    UntilMessage,
}

/// The messages of which a room notifies a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    All,
    Mentions,
    Nothing,
}

/// How far a search for a user's data has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Place {
    /// An index into the tenant's shards.
    pub(crate) shard: U16,
    /// 0 the profile, 1 memberships, 2 blocks, 3 entries.
    pub(crate) phase: u8,
    /// The next room.
    pub(crate) slot: U32,
    /// The next position in that room, or the number of blocks that have been passed.
    pub(crate) next: U64,
}

/// The state of a user's deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, Unaligned)]
#[repr(C)]
pub struct Deletion {
    /// The time at which it was asked for.
    pub(crate) id: U64,
    /// How often it has been replaced.
    pub(crate) step: U64,
    pub(crate) place: Place,
    pub(crate) shards: U16,
    pub(crate) mode: DeletionMode,
    pub(crate) percent: u8,
    pub(crate) rooms_left: U64,
    pub(crate) erased: U64,
}

impl Place {
    /// The place before everything on the tenant's shard at `index`.
    pub(crate) fn start_of(index: u16) -> Self {
        Self { shard: index.into(), ..Self::default() }
    }

    /// The place after the last room of the tenant's shard at `index`.
    pub(crate) fn end_of(index: u16) -> Self {
        Self { shard: index.into(), phase: 3, slot: u32::MAX.into(), ..Self::default() }
    }

    pub(crate) fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::read_from_bytes(fields.take(size_of::<Self>())?).map_err(|_| Malformed)
    }
}

impl Deletion {
    pub(crate) fn is_done(&self) -> bool {
        self.place.shard >= self.shards
    }

    /// Moves to the next page. New rooms and shards lower the estimate, but the percentage never goes back.
    pub(crate) fn advance(&mut self, place: Place, estimate: u8) {
        self.place = place;
        self.percent = self.percent.max(estimate);
    }

    /// Sets the number of the tenant's shards. A split can add one during the step that would have been the last.
    pub(crate) fn cover_shards(&mut self, shards: u16) {
        self.shards = shards.into();
        self.percent = if self.is_done() { 100 } else { self.percent.min(99) };
    }

    pub(crate) fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::read_from_bytes(fields.take(size_of::<Self>())?).map_err(|_| Malformed)
    }
}

impl<'a> PersonChange<'a> {
    #[cold]
    pub(crate) fn encode<P: Put>(&self, out: &mut P) -> Result<(), Full> {
        match *self {
            Self::Profile(texts) => {
                out.put_u8(1)?;
                texts.into_iter().try_for_each(|text| put_optional(out, text.map(str::as_bytes), P::put_long))
            }
            Self::Block { user, is_on, stamp } => {
                out.put(&[2, is_on.into()])?;
                out.put_short(user.as_bytes())?;
                out.put_u64(stamp)
            }
            Self::Inbox { hiding, is_silenced } => {
                out.put_u8(3)?;
                put_optional(out, hiding.map(|it| it as u8), P::put_u8)?;
                put_optional(out, is_silenced.map(u8::from), P::put_u8)
            }
            Self::Notify { hiding, level } => {
                out.put(&[30, level as u8])?;
                put_optional(out, hiding.map(|it| it as u8), P::put_u8)
            }
            Self::ReadThread { thread, seq } => {
                out.put_u8(31)?;
                out.put_u64(thread)?;
                put_optional(out, seq, P::put_u64)
            }
            Self::Delete { erases, shards, keep_s } => {
                out.put(&[4, erases.into()])?;
                out.put(&shards.to_le_bytes())?;
                out.put_u32(keep_s)
            }
            Self::Progress(deletion) => out.put_u8(5).and_then(|()| out.put(deletion.as_bytes())),
            Self::ClearTexts => out.put_u8(6),
            Self::Affect { deletion, room, effects } => {
                out.put(&[70, effects.0])?;
                out.put_u64(deletion)?;
                out.put_short(room.as_bytes())
            }
            Self::Withdraw(withdrawal) => out.put_u8(71).and_then(|()| withdrawal.encode(out)),
            Self::EndUploads => out.put_u8(100),
            Self::MarkQuoted => out.put_u8(72),
            Self::Device(id, change) => out.put_u8(7).and(out.put(&id)).and(change.encode(out)),
            Self::Repair(repair) => out.put_u8(20).and(out.put(&repair.to_bytes()?)),
            Self::Backfill(step) => out.put_u8(21).and_then(|()| out.put_long(step)),
        }
    }

    #[cold]
    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let hiding = |fields: &mut Reader<'_>| {
            [Hiding::Off, Hiding::On, Hiding::UntilMessage]
                .get(usize::from(fields.u8()?))
                .copied()
                .ok_or(Malformed)
        };
        Ok(match fields.u8()? {
            1 => Self::Profile([
                optional(fields, long_str)?,
                optional(fields, long_str)?,
                optional(fields, long_str)?,
            ]),
            2 => Self::Block { is_on: flag(fields)?, user: fields.short_str()?, stamp: fields.u64()? },
            3 => Self::Inbox { hiding: optional(fields, hiding)?, is_silenced: optional(fields, flag)? },
            4 => Self::Delete { erases: flag(fields)?, shards: fields.u16()?, keep_s: fields.u32()? },
            5 => Self::Progress(Deletion::decode(fields)?),
            6 => Self::ClearTexts,
            70 => Self::Affect {
                effects: RoomEffects(fields.u8()?),
                deletion: fields.u64()?,
                room: fields.short_str()?,
            },
            71 => Self::Withdraw(Withdrawal::decode(fields)?),
            72 => Self::MarkQuoted,
            100 => Self::EndUploads,
            7 => Self::Device(fields.array()?, DeviceChange::decode(fields)?),
            20 => Self::Repair(Repair::decode(fields)?),
            21 => Self::Backfill(fields.long()?),
            30 => {
                let level = [Level::All, Level::Mentions, Level::Nothing].get(usize::from(fields.u8()?));
                Self::Notify { level: *level.ok_or(Malformed)?, hiding: optional(fields, hiding)? }
            }
            31 => Self::ReadThread { thread: fields.u64()?, seq: optional(fields, Reader::u64)? },
            _ => return Err(Malformed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_neither_completes_nor_lowers_the_percentage_of_a_deletion() {
        let mut deletion = Deletion::default();
        let mut step = |shard: u16, estimate: u8, shards: u16| {
            deletion.advance(Place { shard: shard.into(), ..Place::default() }, estimate);
            deletion.cover_shards(shards);
            deletion.percent
        };

        assert_eq!(step(0, 40, 1), 40);
        assert_eq!(step(1, 100, 2), 99);
        assert_eq!(step(1, 50, 2), 99);
        assert_eq!(step(2, 100, 2), 100);
    }
}
