//! The query for one page of a room's present users.
//!
//! Replicas of release 0.1.0 do not know it, and answer `malformed`.

use super::codec::{Malformed, Put, Reader};
use crate::pool::Full;
use crate::types::TenantId;

/// The query's kind. It continues the numbering of [`Query`](super::chat::Query).
const KIND: u8 = 5;

/// Up to `limit` names that sort after `after`, as many as fit in the answer. The answer's
/// [`thread[0]`](super::chat::AnswerHead::thread) is the number of users in the room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PresenceQuery<'a> {
    pub tenant: TenantId,
    pub room: &'a str,
    pub after: &'a str,
    pub limit: u32,
}

impl<'a> PresenceQuery<'a> {
    pub fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u8(KIND)?;
        out.put_u32(self.tenant.0)?;
        out.put_short(self.room.as_bytes())?;
        out.put_short(self.after.as_bytes())?;
        out.put_u32(self.limit)
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(bytes);
        if fields.u8()? != KIND {
            return Err(Malformed);
        }
        let (tenant, room) = (TenantId(fields.u32()?), fields.short_str()?);
        let query = Self { tenant, room, after: fields.short_str()?, limit: fields.u32()? };
        fields.finish()?;
        Ok(query)
    }
}
