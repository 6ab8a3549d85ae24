//! The deletion of rooms.
//!
//! Invariant: a deleted room keeps no row in any table but those of keys and deletions and, until they are swept,
//! its threads. Its messages are cut as by retention, and its rows on disk end without being visited.

use alloc::vec::Vec;

use crate::chat::ids::RoomId;
use crate::chat::rows::Claim;
use crate::chat::tables::{self, DeletionRow, Details, Origin, Room, Row as _, Text};
use crate::chat::{Chat, Done, NEVER_FULL, Turn, presence};
use crate::errors::ErrorCode;
use crate::wire::rooms::{Role, ShardEvent, Subject};

impl Chat {
    pub(in crate::chat) fn delete(
        &mut self,
        turn: Turn,
        subject: Subject<'_>,
        epoch: u64,
        feed: &mut Vec<u8>,
    ) -> Done {
        let id = self.checked_room(turn, subject)?;
        let Subject { room: name, user, .. } = subject;
        let refused = |error| turn.refused(error);
        self.require_role(turn, id, user, Role::Owner).and(self.require_mutable(id)).map_err(refused)?;

        let room = self.room_row(id);
        let outcome = self.at_head(turn, id);
        if room.epoch != epoch {
            return Err(refused(ErrorCode::EpochMismatch));
        }
        self.check_removal(id).map_err(refused)?;

        // A detached copy is nobody else's concern.
        if let Some(&row) = tables::global(&self.forest, id).filter(|it| !it.roles.is_detached(it.roles.own))
        {
            self.require_home(id).and(self.check_row_space(Claim::Reserve)).map_err(refused)?;
            self.put_ended(id, name, row.roles.own);
        }

        self.delete_unchecked(turn, id, name, feed);
        Ok(outcome)
    }

    /// A room's rows end when the base of its slot moves. A copy that has imported only state needs a record for that.
    fn has_only_state(&self, id: RoomId) -> bool {
        self.is_global(id) && self.room_row(id).head == self.base(id)
    }

    pub(in crate::chat) fn check_removal(&self, id: RoomId) -> Result<(), ErrorCode> {
        if self.has_only_state(id) && !self.forest.admits_erasure(0) {
            Err(ErrorCode::StorageFull)
        } else {
            Ok(())
        }
    }

    pub(in crate::chat) fn delete_unchecked(
        &mut self,
        turn: Turn,
        id: RoomId,
        name: &str,
        feed: &mut Vec<u8>,
    ) {
        let Room { tenant, epoch, .. } = self.room_row(id);
        ShardEvent::Deleted { tenant, room: name, epoch }.encode(feed).expect(NEVER_FULL);
        self.remove_room(id, name, feed);

        let time = turn.time.into();
        let epoch = epoch.into();
        let tenant = tenant.0.into();
        self.changes.note_deletion(
            &mut self.forest,
            id,
            &DeletionRow { time, epoch, tenant, name: Text::new(name) },
        );
    }

    pub(in crate::chat) fn remove_room(&mut self, id: RoomId, name: &str, feed: &mut Vec<u8>) {
        if self.has_only_state(id) {
            self.skip_position(id);
        }

        let room @ Room { tenant, .. } = self.room_row(id);
        self.presence.clear(&mut self.forest, id, |forest, user| {
            presence::depart(forest, &mut self.quotas, &mut self.long_names, id, user, feed);
        });
        self.remove_members(id);

        let number = tables::number(&self.forest, id);
        self.forest.rows.end_room(number, room.head);
        self.cut(id, room.head + 1);
        self.forget_retention(id);

        self.free_settings_row(id);
        if self.details(id).has_texts_on_disk() {
            // If all entries had expired, there was no cut that asks for a sweep and a purge.
            self.forest.rows.drop_removed_text();
            self.forest.note_removal();
        }

        self.quotas.forget_threads(tenant, id);
        self.quotas.add_room(tenant, name, tables::creator(&self.forest, id).get(), -1);
        self.rooms.remove(tenant, name, id);

        if !self.details(id).has(tables::RENAMED) {
            tables::blank_name(&mut self.forest, id);
        }
        if self.is_global(id) {
            tables::GlobalRow::clear(&mut self.forest, id);
        }

        Origin::clear(&mut self.forest, id);
        *Details::at_mut(&mut self.forest, id) = Details::deleted(room.head);
    }
}
