//! The lookup of a command's room, and the checks of who may do what.

mod regions;
mod revocations;
pub(super) mod rights;

use super::tables::{RoomId, Table};
use super::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::rooms::{Context, DIRECT, Subject};

impl Chat {
    pub(super) fn require_room(&self, turn: Turn, tenant: TenantId, room: &str) -> Result<RoomId, Outcome> {
        self.find_room(turn, tenant, room).map_err(|error| turn.refused(error))
    }

    pub(super) fn find_room(&self, turn: Turn, tenant: TenantId, room: &str) -> Result<RoomId, ErrorCode> {
        self.rooms.find(&self.forest, tenant, room).ok_or_else(|| self.absent_room(turn, tenant, room))
    }

    pub(super) fn absent_room(&self, turn: Turn, tenant: TenantId, room: &str) -> ErrorCode {
        self.hidden_room(tenant, room, turn.rules.hides_direct_rooms && !turn.context.is_admin)
    }

    /// The error for a room that is not here. Anyone can compute a direct room's id, so a user gets the same error
    /// as if it existed.
    pub(super) fn hidden_room(&self, tenant: TenantId, room: &str, is_user: bool) -> ErrorCode {
        match self.missing_room(tenant, room) {
            ErrorCode::RoomUnknown if is_user && room.starts_with(DIRECT) => ErrorCode::NotMember,
            error => error,
        }
    }

    /// Validates the names in a command, and finds its room.
    pub(super) fn checked_room(&self, turn: Turn, subject: Subject<'_>) -> Result<RoomId, Outcome> {
        turn.check_names(subject.room, subject.user)?;
        self.require_room(turn, subject.tenant, subject.room)
    }

    /// Checks that the tenant, and the user unless empty, may have `rows` more rows in a table.
    pub(super) fn check_quota(
        &self,
        turn: Turn,
        (table, rows): (Table, u32),
        tenant: TenantId,
        user: &str,
    ) -> Result<(), ErrorCode> {
        let exceeds = |user: Option<&str>, percent: u8| {
            let most = || (u64::from(table.size(&self.forest)) * u64::from(percent)).div_ceil(100);
            percent > 0 && u64::from(self.quotas.used(table, tenant, user)) + u64::from(rows) > most()
        };
        let Context { quotas, is_admin } = turn.context;
        let is_exceeded = exceeds(None, quotas.tenant_percent)
            || (!user.is_empty() && !is_admin && exceeds(Some(user), quotas.user_percent));
        if is_exceeded { Err(ErrorCode::QuotaExceeded) } else { Ok(()) }
    }
}
