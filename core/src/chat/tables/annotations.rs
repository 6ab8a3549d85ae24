//! The layout of the [legacy](crate::chat::legacy) table of edits and reactions.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Name, Text};
use crate::chat::ids::{MessageId, Position, StoredRoom};
use crate::wire::rooms::EMOJI_MAX;

/// An edit of a message, or one user's reaction to it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct AnnotationRow {
    pub(crate) room: StoredRoom,
    /// The position of the message.
    pub(crate) message: U64,
    /// The position of the edit. Zero for a reaction.
    pub(crate) edit: U64,
    /// The edit's idempotency key, or the emoji.
    pub(crate) detail: Text<EMOJI_MAX>,
    pub(crate) user: Name,
}

impl AnnotationRow {
    pub(crate) fn message_id(&self) -> MessageId {
        self.room.id().at(Position(self.message.get()))
    }
}
