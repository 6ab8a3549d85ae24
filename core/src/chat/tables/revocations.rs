//! The rows of token revocations, indexed by tenant and user.

use alloc::collections::BTreeMap;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Name, Row as _, Slots};
use crate::store::forest::Forest;
use crate::types::TenantId;

#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RevocationRow {
    pub(crate) tenant: U32,
    /// Unix milliseconds, both. After `until`, every revoked token has expired.
    pub(crate) before: U64,
    pub(crate) until: U64,
    /// Empty for the whole tenant.
    pub(crate) user: Name,
}

pub(crate) struct Revocations {
    pub(crate) slots: Slots,
    pub(crate) index: BTreeMap<(TenantId, Name), u32>,
}

impl Revocations {
    pub(crate) fn new(forest: &Forest) -> Self {
        Self { slots: Slots::new(forest.slots(RevocationRow::TABLE)), index: BTreeMap::new() }
    }

    pub(crate) fn len(&self) -> u32 {
        self.slots.taken()
    }

    pub(crate) fn restore(&mut self, slot: u32, row: &RevocationRow) -> bool {
        self.slots.take_at(slot) && self.index.insert((TenantId(row.tenant.get()), row.user), slot).is_none()
    }
}
