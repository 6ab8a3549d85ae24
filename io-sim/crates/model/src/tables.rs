//! The refusals of a shard whose tables are full. Other tenants fill them too, so only a driver can tell when they are.

use std::collections::BTreeMap;

use crate::Setup;
use crate::call::Call;
use crate::refusals::Refusals;
use crate::state::SECOND;

/// A report holds this long, because a driver sees a table only now and then.
const REPORT_LIFETIME: u64 = SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Table {
    Rooms,
    Erasures,
    Revocations,
    Keys,
    /// This and the next two have a size only in release 2.
    Threads,
    Members,
    Annotations,
}

impl Table {
    pub(crate) const ALL: [Self; 7] = [
        Self::Rooms,
        Self::Erasures,
        Self::Revocations,
        Self::Keys,
        Self::Threads,
        Self::Members,
        Self::Annotations,
    ];

    pub(crate) fn error(self) -> &'static str {
        match self {
            Self::Rooms => "too_many_rooms",
            Self::Erasures => "too_many_erasures",
            Self::Revocations => "too_many_revocations",
            Self::Keys => "key_too_old",
            Self::Threads => "too_many_threads",
            Self::Members => "too_many_members",
            Self::Annotations => "too_many_annotations",
        }
    }

    fn is_needed_by(self, call: &Call) -> bool {
        match self {
            Self::Rooms => {
                matches!(call.method, "room_create" | "room_open" | "direct_open" | "room_update" | "report")
            }
            Self::Erasures => call.method == "erase",
            Self::Revocations => matches!(call.method, "revoke" | "user_delete"),
            Self::Keys => uses_key(call) && !call.gives("idempotency_key"),
            Self::Threads => call.gives("parent"),
            Self::Members => call.method == "room_create",
            Self::Annotations => matches!(call.method, "edit" | "react"),
        }
    }
}

/// What the driver has reported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tables {
    /// The keys that a shard remembers of one user. `None` if the driver reports nothing, so that any table may be full.
    pub(crate) user_keys: Option<u32>,
    /// When each table was last seen full, in Unix nanoseconds.
    pub(crate) full_at: BTreeMap<Table, u64>,
    /// When the calls that are being judged began.
    pub(crate) round_began: u64,
    /// The writes with a key that have been sent for each user.
    keys_sent: BTreeMap<String, u32>,
}

impl Tables {
    pub(crate) fn count_key(&mut self, call: &Call) {
        *self.keys_sent.entry(key_owner(call).into()).or_default() += u32::from(uses_key(call));
    }

    /// A full table replaces some of a tenant's revocations by one for all its users.
    pub(crate) fn may_have_merged_revocations(&self) -> bool {
        self.full_at.contains_key(&Table::Revocations)
    }

    fn may_be_full(&self, table: Table, call: &Call) -> bool {
        let Some(user_keys) = self.user_keys else { return true };
        let has_used_share = table == Table::Keys && self.keys_sent.get(key_owner(call)) > Some(&user_keys);
        has_used_share || self.full_at.get(&table).is_some_and(|at| at + REPORT_LIFETIME >= self.round_began)
    }

    /// Adds the errors that a write may get for a full table or a wrong clock. They have no effect.
    pub(crate) fn allow(&self, call: &Call, setup: &Setup, refusals: &mut Refusals) {
        if !setup.has_small_tables {
            return;
        }

        for table in Table::ALL {
            refusals.perhaps(table.is_needed_by(call) && self.may_be_full(table, call), table.error());
        }

        let may_be_misdated = setup.skew.is_none() && Table::Keys.is_needed_by(call);
        refusals.perhaps(may_be_misdated, "key_too_old");
        refusals.perhaps(may_be_misdated, "key_from_future");
    }
}

/// The edge makes a key for an entry that has none, such as the first of a direct room.
fn uses_key(call: &Call) -> bool {
    call.takes_key() || call.method == "direct_open"
}

/// The keys of a tenant's revocations have one share together.
fn key_owner(call: &Call) -> &str {
    if Table::Revocations.is_needed_by(call) { "" } else { call.user() }
}
