//! The rows of a room's members, and of the users who are banned, muted or slowed down there.

mod direct;
pub(super) mod ignored;
pub(super) mod listing;
pub(super) mod roles_and_bans;
mod slow_mode;

use alloc::vec::Vec;

use super::ids::{Person, RoomId};
use super::tables::{self};
use super::{Chat, NEVER_FULL, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::rooms::ShardEvent;

impl Chat {
    /// Checks that there is space for a user's new row.
    fn check_new_member(&self, turn: Turn, id: RoomId) -> Result<(), ErrorCode> {
        self.check_member_space(
            turn,
            Person { tenant: self.room_row(id).tenant, user: tables::creator(&self.forest, id).get() },
            1,
        )
    }

    /// Notifies the edges of a user's state.
    pub(super) fn announce_member(&self, id: RoomId, user: &str, feed: &mut Vec<u8>) {
        let tenant = self.room_row(id).tenant;
        let room = tables::room_name(&self.forest, id);
        let state = self.membership(id, self.member(&mut Source::fetched(), id, user).as_ref());
        let may_read = self.reader(id, user, false).is_ok();
        ShardEvent::Member { tenant, room, user, state, may_read }.encode(feed).expect(NEVER_FULL);
    }
}
