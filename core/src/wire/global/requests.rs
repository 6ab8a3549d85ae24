//! What an edge asks of a shard for a relay, and for pages in the merged order.

use zerocopy::{FromBytes, IntoBytes as _};

use super::{PeerPosition, Region};
use crate::pool::Full;
use crate::types::TenantId;
use crate::wire::chat::Query;
use crate::wire::codec::{Malformed, Put, Reader};
use crate::wire::page::PageQuery;

const EXPORT: u8 = 26;
const MERGED: u8 = 27;
const MERGED_AFTER: u8 = 28;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GlobalChange<'a> {
    /// The outcome has the number of new entries in `seq`, and the position at the start of `chain`.
    Import(&'a [u8]),
    /// A region's name, and its position.
    Confirm(&'a [u8]),
    /// The id of the shard's log. Only the primary proposes it, and it names no room.
    #[doc(hidden)]
    History {
        id: u32,
        /// The state has no id yet, and comes from a backup.
        is_restored: bool,
    },
}

impl<'a> GlobalChange<'a> {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        match *self {
            Self::Import(bytes) => out.put_u8(0).and_then(|()| out.put_long(bytes)),
            Self::Confirm(bytes) => out.put_u8(1).and_then(|()| out.put_long(bytes)),
            Self::History { id, is_restored } => {
                out.put_u8(2)?;
                out.put_u32(id)?;
                out.put_u8(is_restored.into())
            }
        }
    }

    pub(crate) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        match fields.u8()? {
            0 => fields.long().map(Self::Import),
            1 => fields.long().map(Self::Confirm),
            2 => Ok(Self::History { id: fields.u32()?, is_restored: fields.u8()? != 0 }),
            _ => Err(Malformed),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Arrival,
    Merged,
    /// A page `From` a position begins after the entry that has the position before it.
    MergedAfter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GlobalQuery<'a> {
    /// The answer has the position after the batch, or zeros, and then the batch if there is one. The head's first thread
    /// field is the lag, and `older` stands for a gap. `ends` are the source and the destination.
    Export {
        tenant: TenantId,
        room: &'a str,
        ends: [Region; 2],
        after: PeerPosition,
        clock: u64,
    },
    Page(PageQuery<'a>, Order),
}

impl<'a> GlobalQuery<'a> {
    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        match *self {
            Self::Export { tenant, room, ends, after, clock } => {
                out.put_u8(EXPORT)?;
                out.put_u32(tenant.0)?;
                out.put_short(room.as_bytes())?;
                [ends.as_bytes(), after.as_bytes(), &clock.to_le_bytes()]
                    .into_iter()
                    .try_for_each(|it| out.put(it))
            }
            Self::Page(page, order) => {
                out.put_u8(if order == Order::MergedAfter { MERGED_AFTER } else { MERGED })?;
                Query::Page(page).encode(out)
            }
        }
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes);
        match fields.u8()? {
            EXPORT => {
                let (tenant, room) = (TenantId(fields.u32()?), fields.short_str()?);
                let (ends, after, clock) = (read(&mut fields)?, read(&mut fields)?, fields.u64()?);
                fields.finish().map(|()| Self::Export { tenant, room, ends, after, clock })
            }
            kind @ (MERGED | MERGED_AFTER) => {
                let Query::Page(page) = Query::decode(fields.rest())? else { return Err(Malformed) };
                Ok(Self::Page(page, if kind == MERGED { Order::Merged } else { Order::MergedAfter }))
            }
            _ => Err(Malformed),
        }
    }
}

fn read<T: FromBytes>(fields: &mut Reader<'_>) -> Result<T, Malformed> {
    T::read_from_bytes(fields.take(size_of::<T>())?).map_err(|_| Malformed)
}
