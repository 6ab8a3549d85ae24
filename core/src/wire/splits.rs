//! The commands with which a shard takes part in a split, and the queries whose answers depend on its buckets.

use super::changes::ChangesQuery;
use super::codec::{Malformed, Put, Reader};
use super::people::PeopleQuery;
use super::rooms::{Asker, RoomQuery};
use crate::pool::Full;
use crate::types::{ShardId, TenantId};

/// Each can be repeated, and has no effect after a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitStep<'a> {
    /// Freezes the tenant's rooms in these buckets. The new shard's log branches off after this op.
    Fence { to: ShardId, span: (u16, u16) },
    /// Ends that fence, or prevents it.
    Cancel { to: ShardId },
    /// Gives the tenant's room of ranges this title. A shard that `is_new` gives up all other tenants.
    Settle { holding: &'a str, is_new: bool },
}

impl<'a> SplitStep<'a> {
    pub(super) fn encode(&self, out: &mut impl Put) -> Result<(), Full> {
        match *self {
            Self::Fence { to, span } => {
                out.put_u8(0)?;
                out.put_u32(to.0)?;
                out.put_u16(span.0)?;
                out.put_u16(span.1)
            }
            Self::Cancel { to } => out.put_u8(1).and_then(|()| out.put_u32(to.0)),
            Self::Settle { holding, is_new } => {
                out.put_u8(2 + u8::from(is_new)).and_then(|()| out.put_short(holding.as_bytes()))
            }
        }
    }

    pub(super) fn decode(fields: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match fields.u8()? {
            0 => Self::Fence { to: ShardId(fields.u32()?), span: (fields.u16()?, fields.u16()?) },
            1 => Self::Cancel { to: ShardId(fields.u32()?) },
            code @ (2 | 3) => Self::Settle { holding: fields.short_str()?, is_new: code == 3 },
            _ => return Err(Malformed),
        })
    }
}

/// The tenant of a query that names no room. The epoch in its answer is the number of the shard's last split of that tenant.
pub(crate) fn listed_tenant(query: &[u8]) -> Option<TenantId> {
    use PeopleQuery::{Account, Blocks, Deletion, Devices, Package, Profiles, Repair};
    use RoomQuery::{Changed, Inbox, InboxOf, Memberships};
    let (_, query) = Asker::split(query);
    if let Ok(
        Inbox { tenant, .. } | InboxOf { tenant, .. } | Memberships { tenant, .. } | Changed { tenant, .. },
    ) = RoomQuery::decode(query)
    {
        return Some(tenant);
    }
    match PeopleQuery::decode(query) {
        Ok(
            Account { tenant, .. }
            | Blocks { tenant, .. }
            | Deletion { tenant, .. }
            | Package { tenant, .. }
            | Repair { tenant, .. },
        ) => Some(tenant),
        Ok(Profiles { ids, .. } | Devices { ids, .. }) => {
            ids.first_chunk().map(|tenant| TenantId(u32::from_be_bytes(*tenant)))
        }
        _ => ChangesQuery::decode(query).ok().map(|query| query.tenant),
    }
}
