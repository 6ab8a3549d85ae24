//! The lookup of a command's room, and the checks of who may do what.

mod regions;
mod revocations;
pub(super) mod rights;

use super::ids::RoomId;
use super::tables::{Demand, Table};
use super::{Chat, Turn};
use crate::errors::ErrorCode;
use crate::types::TenantId;
use crate::wire::chat::Outcome;
use crate::wire::rooms::{DIRECT, Subject};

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

    /// Checks that the tenant, and the user unless empty, may have another row in a table.
    pub(super) fn check_table_quota(
        &self,
        turn: Turn,
        table: Table,
        tenant: TenantId,
        user: &str,
    ) -> Result<(), ErrorCode> {
        Demand { context: turn.context, tenant, user, rows: 1 }.check_quota(&self.forest, &self.quotas, table)
    }
}
