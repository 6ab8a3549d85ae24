//! The query for the reactions to a message. Its layout is in `docs/reference/rooms-format.md`.

use super::codec::{Malformed, Put, Reader};
use crate::pool::Full;
use crate::types::TenantId;

const REACTIONS: u8 = 80;

/// Its answer has the next `after`, which is empty at the end, and then each user with a count and that many emoji.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReactionsQuery<'a> {
    pub(crate) tenant: TenantId,
    pub(crate) room: &'a str,
    pub(crate) seq: u64,
    /// The fingerprint of the only emoji to list, or zero.
    pub(crate) emoji: u64,
    /// The stored name of the previous page's last user.
    pub(crate) after: &'a [u8],
    pub(crate) limit: u32,
}

impl<'a> ReactionsQuery<'a> {
    #[cold]
    pub(crate) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        out.put_u8(REACTIONS)?;
        out.put_u32(self.tenant.0)?;
        out.put_short(self.room.as_bytes())?;
        out.put_u64(self.seq)?;
        out.put_u64(self.emoji)?;
        out.put_short(self.after)?;
        out.put_u32(self.limit)
    }

    pub(crate) fn decode(query: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Reader::new(query.strip_prefix(&[REACTIONS]).ok_or(Malformed)?);
        let query = Self {
            tenant: TenantId(fields.u32()?),
            room: fields.short_str()?,
            seq: fields.u64()?,
            emoji: fields.u64()?,
            after: fields.short()?,
            limit: fields.u32()?,
        };
        fields.finish().map(|()| query)
    }
}
