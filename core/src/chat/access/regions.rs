//! What a region may do in a global room.

use crate::chat::ids::RoomId;
use crate::chat::state::Chat;
use crate::chat::tables::records::{COUNTED_CONTENT_TYPE_MAX, global_excess, name_excess};
use crate::chat::tables::{self, CopyState};
use crate::errors::ErrorCode;
use crate::wire::chat::Publish;

impl Chat {
    /// Checks that this region decides on a room's owners and settings.
    pub(in crate::chat) fn require_home(&self, id: RoomId) -> Result<(), ErrorCode> {
        let is_elsewhere = tables::global(&self.forest, id).is_some_and(|it| it.roles.home != it.roles.own);
        if is_elsewhere { Err(ErrorCode::NotHome) } else { Ok(()) }
    }

    /// Checks that this region may moderate a room, and let users join and leave. A peer of release 3 knows no ranks, so
    /// a user who leaves here could undo a ban there.
    pub(in crate::chat) fn require_moderating_region(&self, id: RoomId) -> Result<(), ErrorCode> {
        let is_shared = self.rules().global_guarantees
            && tables::global(&self.forest, id)
                .is_some_and(|it| it.are_peers_upgraded() && !it.roles.is_detached(it.roles.own));
        if is_shared { Ok(()) } else { self.require_home(id) }
    }

    /// Checks that this region's copy takes an entry, if the room is global.
    pub(in crate::chat) fn check_copy(&self, id: RoomId, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        let Some(row) = tables::global(&self.forest, id) else { return Ok(()) };
        self.check_exportable(id, entry)?;
        if row.state().has(CopyState::IS_PARTIAL) { Err(ErrorCode::PeersAwaited) } else { Ok(()) }
    }

    /// Checks that an entry can reach a room's other regions, if it has any.
    pub(in crate::chat) fn check_exportable(&self, id: RoomId, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        match tables::global(&self.forest, id) {
            Some(row) if row.roles.is_detached(row.roles.own) => Err(ErrorCode::RegionDetached),
            Some(_) => self.check_global_size(entry),
            None => Ok(()),
        }
    }

    pub(in crate::chat) fn check_global_size(&self, entry: &Publish<'_>) -> Result<(), ErrorCode> {
        if entry.content_type.len() > COUNTED_CONTENT_TYPE_MAX {
            return Err(ErrorCode::ContentTypeInvalid);
        }
        let fits =
            entry.body.len() + global_excess(entry.user, entry.content_type) <= self.limits.body_max as usize;
        if fits { Ok(()) } else { Err(ErrorCode::BodyTooLarge) }
    }

    /// The bytes by which the rest of a record in this room is larger than usual.
    pub(in crate::chat) fn record_excess(&self, id: RoomId, author: &str, content_type: &str) -> usize {
        if self.is_global(id) {
            global_excess(author, content_type)
        } else {
            name_excess(author, content_type)
        }
    }
}
