//! The fences of end-to-end encrypted rooms.
//!
//! Invariant: the `basis` of every message, edit and handshake in such a room is the latest fence before it.

use super::packed::{Packed as _, packed};
use crate::chat::ids::{RoomId, Seq};
use crate::chat::rows::Tag;
use crate::chat::{Chat, Refusal, StoredName};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Source};
use crate::wire::chat::Outcome;
use crate::wire::rooms::{Action, Change, Encryption};

/// The name under which the room's own row is stored.
const ROOM: &str = "";

packed! {
    /// The row of the room.
    struct LatestFence {
        seq: Seq,
    }

    /// The row of a user.
    struct FirstJoin {
        /// Zero for a user who has been a member since the room's creation.
        time: u64,
    }
}

impl Chat {
    #[inline(never)]
    fn basis_key(&self, id: RoomId, user: &str) -> Bytes {
        self.room_key(Tag::Basis, id, StoredName::of(user).as_bytes())
    }

    fn basis_row(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Option<Bytes> {
        self.row(source, &self.basis_key(id, user))
    }

    fn put_basis_row(&mut self, id: RoomId, user: &str, value: &[u8]) {
        let key = self.basis_key(id, user);
        let life = self.life_in(id);
        self.forest.rows.put(&key, life, value);
    }

    /// The creation is the first fence.
    fn basis(&self, source: &mut Source<'_>, id: RoomId) -> u64 {
        self.basis_row(source, id, ROOM).map_or(1, |row| LatestFence::unpack(&row).seq.0)
    }

    #[cold]
    pub(in crate::chat) fn fetch_basis(&self, source: &mut Source<'_>, id: RoomId, action: &Action<'_>) {
        let user = match *action {
            Action::Entry(_, Change::Member { user, .. }) => user,
            Action::Entry(entry, Change::Depart) => entry.user,
            _ => ROOM,
        };
        self.basis_row(source, id, user);
    }

    pub(in crate::chat) fn encryption(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Encryption {
        Encryption {
            basis: self.basis(source, id).into(),
            first_joined: self
                .basis_row(source, id, user)
                .map_or(0, |row| FirstJoin::unpack(&row).time)
                .into(),
        }
    }

    /// Checks an entry's basis. This must follow the check of the idempotency key, because a client takes the refusal for
    /// proof that nothing was committed.
    pub(in crate::chat) fn check_basis(&self, id: RoomId, given: Option<u64>) -> Result<(), Refusal> {
        match (self.details(id).is_encrypted(), given) {
            (false, None) => Ok(()),
            (false, Some(_)) => Err(ErrorCode::NotEncrypted.into()),
            (true, None) => Err(ErrorCode::RoomEncrypted.into()),
            (true, Some(given)) => {
                let latest = self.basis(&mut Source::fetched(), id);
                if given == latest { Ok(()) } else { Err(Refusal(ErrorCode::BasisStale, latest)) }
            }
        }
    }

    /// Makes the entry of a member change a fence.
    pub(in crate::chat) fn fence_member(
        &mut self,
        id: RoomId,
        user: &str,
        was_member: bool,
        entry: &Outcome,
    ) {
        if self.details(id).is_encrypted() {
            self.put_fence(id, Seq(entry.seq));
            if self.basis_row(&mut Source::fetched(), id, user).is_none() {
                let time = if was_member { 0 } else { entry.time };
                self.put_basis_row(id, user, &FirstJoin { time }.pack());
            }
        }
    }

    pub(in crate::chat) fn put_fence(&mut self, id: RoomId, seq: Seq) {
        self.put_basis_row(id, ROOM, &LatestFence { seq }.pack());
    }
}
