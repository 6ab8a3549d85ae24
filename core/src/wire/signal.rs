//! A batch of signals, as it travels between edges. Replicas forward it without reading it.

use super::codec::{Malformed, Put, Reader};
use crate::pool::Full;
use crate::types::{EdgeId, TenantId};

/// Maximum bytes of a batch.
pub(crate) const BATCH_MAX: usize = 4000;

/// The start of a batch. Signals follow until its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchHead {
    pub(crate) origin: EdgeId,
    /// The last op that the origin had received from the feed.
    pub(crate) op: u64,
}

impl BatchHead {
    pub(crate) const SIZE: usize = 16;

    pub(crate) fn encode(self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u64(self.origin.0)?;
        out.put_u64(self.op)
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { origin: EdgeId(reader.u64()?), op: reader.u64()? })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) room: &'a str,
    pub(crate) user: &'a str,
    /// JSON.
    pub(crate) body: &'a [u8],
}

impl<'a> Signal<'a> {
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u32(self.tenant.0)?;
        out.put_short(self.room.as_bytes())?;
        out.put_short(self.user.as_bytes())?;
        out.put_long(self.body)
    }

    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (tenant, room) = (TenantId(reader.u32()?), reader.short_str()?);
        Ok(Self { tenant, room, user: reader.short_str()?, body: reader.long()? })
    }
}
