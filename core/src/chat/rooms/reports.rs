//! The room of a tenant's reports, in which any user may write, and which has no members.

use alloc::vec::Vec;

use crate::chat::ids::RoomId;
use crate::chat::tables::{Details, Row as _};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::people::{Quote, REPORTS};
use crate::wire::rooms::{Context, RoomKind, Subject};

impl Chat {
    #[cold]
    pub(in crate::chat) fn add_report(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        existing: Option<RoomId>,
        quote: Option<&Quote<'_>>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        if entry.room != REPORTS {
            return Err(ErrorCode::RoomNameInvalid.into());
        }
        self.check_entry(turn, entry)?;

        let Some(id) = existing else {
            // The room does not count against its first reporter.
            let own = Turn { context: Context { is_admin: true, ..turn.context }, ..turn };
            self.check_new_room(own, entry.tenant, REPORTS, "")?;
            let id = self.insert_room(own, Subject { tenant: entry.tenant, room: REPORTS, user: "" }, feed);
            Details::at_mut(&mut self.forest, id).kind = RoomKind::Private as u8;
            return Ok(self.append_report(turn, entry, id, quote, feed));
        };

        Ok(self.append_report(turn, entry, id, quote, feed))
    }
}
