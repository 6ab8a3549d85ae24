//! A shard's part of the change stream: the query, the consumer's position, and the items of an answer.
//!
//! An answer has its head, the [`Position`] after its last item, and the items.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::codec::{Malformed, Put, Reader};
use super::global::Entry;
use crate::pool::Full;
use crate::types::TenantId;

const CHANGES: u8 = 19;

/// How far a consumer has read. All zeros is the start.
///
/// A *pass* gives the changes between two times: first the deletions, and then each room's in the order of their slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct Position {
    /// The end of the last complete pass.
    pub(crate) since: Moment,
    /// The end of the current pass. Between two passes, this and the rest are zero.
    pub(crate) until: Moment,
    /// Zero during the deletions, and then the current room's slot plus one.
    pub(crate) slot: U32,
    /// The time of the last deletion that was passed, or the position of the room's next entry. Zero before the first.
    pub(crate) next: U64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct Moment {
    /// The time of the shard's last change.
    pub(crate) time: U64,
    /// Retention's clock, by which entries expire without any change of their room.
    pub(crate) clock: U32,
}

impl Position {
    /// The position before the changes from this time on.
    pub(crate) fn before(time: u64) -> Self {
        Self { since: Moment { time: (time.max(2) - 1).into(), ..Moment::default() }, ..Self::default() }
    }

    pub(crate) fn is_between_passes(&self) -> bool {
        self.until.time == 0
    }

    pub(crate) fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bytes: [u8; size_of::<Self>()] = fields.array()?;
        Self::read_from_bytes(&bytes).map_err(|_| Malformed)
    }
}

/// What a pass gives. A partial one starts at any time, and gives what the shard still has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Deletions,
    /// The first unread entry of each room.
    FirstEntries,
    /// The head of each global room that has changed. Even the first pass gives the deletions.
    Global,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChangesQuery<'a> {
    pub(crate) tenant: TenantId,
    /// The start of the names of the rooms that count.
    pub(crate) prefix: &'a str,
    pub(crate) limit: u32,
    pub(crate) scope: Scope,
    /// `None` asks only for the current position.
    pub(crate) after: Option<Position>,
}

impl<'a> ChangesQuery<'a> {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u8(CHANGES)?;
        out.put_u32(self.tenant.0)?;
        out.put_short(self.prefix.as_bytes())?;
        out.put_u32(self.limit)?;
        out.put_u8(self.scope as u8)?;
        self.after.map_or(Ok(()), |after| out.put(after.as_bytes()))
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes.strip_prefix(&[CHANGES]).ok_or(Malformed)?);
        let (tenant, prefix, limit) = (TenantId(fields.u32()?), fields.short_str()?, fields.u32()?);
        let scopes = [Scope::All, Scope::Deletions, Scope::FirstEntries, Scope::Global];
        let scope = *scopes.get(usize::from(fields.u8()?)).ok_or(Malformed)?;
        let after = (!fields.is_empty()).then(|| Position::decode(&mut fields)).transpose()?;
        fields.finish().map(|()| Self { tenant, prefix, limit, scope, after })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeItem<'a> {
    Entry(Entry<'a>),
    Head {
        room: &'a str,
        epoch: u64,
        head: u64,
    },
    /// `first` is the oldest sequence that is left, or the time of a deletion.
    Removal {
        kind: Removal,
        room: &'a str,
        epoch: u64,
        first: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    /// Retention has removed entries that the consumer has not read.
    Gap = 1,
    /// It has removed only entries that the consumer has passed.
    Trimmed = 2,
    Deleted = 3,
}

impl<'a> ChangeItem<'a> {
    /// The name and the epoch of its room.
    pub(crate) fn room(&self) -> (&'a str, u64) {
        match *self {
            Self::Entry(entry) => (entry.room, entry.epoch),
            Self::Head { room, epoch, .. } | Self::Removal { room, epoch, .. } => (room, epoch),
        }
    }

    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        let (kind, number) = match *self {
            Self::Entry(entry) => return out.put_u8(0).and_then(|()| entry.encode(out)),
            Self::Removal { kind, first, .. } => (kind as u8, first),
            Self::Head { head, .. } => (4, head),
        };
        let (room, epoch) = self.room();
        out.put_u8(kind)?;
        out.put_short(room.as_bytes())?;
        out.put_u64(epoch)?;
        out.put_u64(number)
    }

    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        let kind = match fields.u8()? {
            0 => return Entry::decode(fields).map(Self::Entry),
            1 => Removal::Gap,
            2 => Removal::Trimmed,
            3 => Removal::Deleted,
            4 => {
                return Ok(Self::Head {
                    room: fields.short_str()?,
                    epoch: fields.u64()?,
                    head: fields.u64()?,
                });
            }
            _ => return Err(Malformed),
        };
        Ok(Self::Removal { kind, room: fields.short_str()?, epoch: fields.u64()?, first: fields.u64()? })
    }
}
