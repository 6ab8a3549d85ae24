//! The cursor of the change stream. Clients keep it as opaque text, for any time.
//!
//! It is base64url of: version u8, cluster u128, tenant u32, the parts, and four bytes of the SHA-256 of all that. The
//! checksum only detects accidents. Any position is safe to read from, because the token decides what is returned.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use data_encoding::BASE64URL_NOPAD;
use zerocopy::IntoBytes as _;

use crate::types::{ClusterId, ShardId, TenantId};
use crate::wire::changes::Position;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::entry::Digest;

const VERSION: u8 = 1;
const CHECKSUM: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) cluster: ClusterId,
    pub(crate) tenant: TenantId,
    /// In the order in which the shards are to be read next.
    pub(crate) parts: Vec<CursorPart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CursorPart {
    pub(crate) shard: ShardId,
    /// The op of the last answer. A fork before it voids the cursor.
    pub(crate) op: u64,
    pub(crate) position: Position,
}

impl Cursor {
    pub(crate) fn encode(&self) -> String {
        let mut bytes = vec![VERSION];
        bytes.extend(self.cluster.0.to_le_bytes());
        bytes.extend(self.tenant.0.to_le_bytes());
        for CursorPart { shard, op, position } in &self.parts {
            bytes.extend([&shard.0.to_le_bytes()[..], &op.to_le_bytes(), position.as_bytes()].concat());
        }
        bytes.extend(&Digest::of(&bytes).0[..CHECKSUM]);
        BASE64URL_NOPAD.encode(&bytes)
    }

    pub(crate) fn decode(text: &str) -> Result<Self, Malformed> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| Malformed)?;
        let (content, checksum) = bytes.split_last_chunk::<CHECKSUM>().ok_or(Malformed)?;
        let mut fields = Reader::new(content);
        if !Digest::of(content).0.starts_with(checksum) || fields.u8()? != VERSION {
            return Err(Malformed);
        }
        let (cluster, tenant) = (ClusterId(u128::from_le_bytes(fields.array()?)), TenantId(fields.u32()?));
        let mut parts = Vec::new();
        while !fields.is_empty() {
            parts.push(CursorPart {
                shard: ShardId(fields.u32()?),
                op: fields.u64()?,
                position: Position::decode(&mut fields)?,
            });
        }
        Ok(Self { cluster, tenant, parts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::changes::Moment;

    /// Consumers have stored cursors, so this text never changes.
    const STORED: &str =
        "AQEAAAAAAAAAAAAAAAAAAAACAAAAAwAAAAQAAAAAAAAABQAAAAAAAAAGAAAABwAAAAAAAAAIAAAACQAAAAoAAAAAAAAAUQWs7Q";

    #[test]
    fn a_stored_cursor_is_read_and_no_part_of_it() {
        let (since, until) =
            (Moment { time: 5.into(), clock: 6.into() }, Moment { time: 7.into(), clock: 8.into() });
        let position = Position { since, until, slot: 9.into(), next: 10.into() };
        let parts = vec![CursorPart { shard: ShardId(3), op: 4, position }];
        let cursor = Cursor { cluster: ClusterId(1), tenant: TenantId(2), parts };
        assert_eq!((&*cursor.encode(), Cursor::decode(STORED)), (STORED, Ok(cursor)));
        assert!((0..STORED.len()).all(|end| Cursor::decode(&STORED[..end]).is_err()));
    }
}
