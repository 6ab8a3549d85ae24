//! The fences of end-to-end encrypted rooms.
//!
//! Invariant: the `basis` of every message, edit and handshake in such a room is the latest fence before it.

use crate::chat::rows::Tag;
use crate::chat::tables::RoomId;
use crate::chat::{Chat, Refusal, StoredName};
use crate::errors::ErrorCode;
use crate::store::rows::{Bytes, Source, pack, unpack};
use crate::wire::chat::Outcome;
use crate::wire::rooms::{Action, Change, Encryption};

/// The name under which the room's own row is stored.
const ROOM: &str = "";

impl Chat {
    #[inline(never)]
    fn basis_key(&self, id: RoomId, user: &str) -> Bytes {
        self.room_key(Tag::Basis, id, StoredName::of(user).as_bytes())
    }

    #[inline(never)]
    fn basis_row(&self, source: &mut Source<'_>, id: RoomId, user: &str) -> Option<u64> {
        self.row(source, &self.basis_key(id, user)).map(|row| unpack::<1>(&mut &row[..])[0])
    }

    #[inline(never)]
    fn put_basis_row(&mut self, id: RoomId, user: &str, number: u64) {
        let (key, life) = (self.basis_key(id, user), self.life_in(id));
        self.forest.rows.put(&key, life, &pack(&[number]));
    }

    /// The creation is the first fence.
    fn basis(&self, source: &mut Source<'_>, id: RoomId) -> u64 {
        self.basis_row(source, id, ROOM).unwrap_or(1)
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
            first_joined: self.basis_row(source, id, user).unwrap_or(0).into(),
        }
    }

    /// It must follow the check of the key, because a client takes this refusal for proof that nothing was committed.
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
    #[inline(never)]
    pub(in crate::chat) fn fence_member(
        &mut self,
        id: RoomId,
        (user, was_member): (&str, bool),
        entry: &Outcome,
    ) {
        if self.details(id).is_encrypted() {
            self.put_fence(id, entry.seq);
            if self.basis_row(&mut Source::fetched(), id, user).is_none() {
                self.put_basis_row(id, user, if was_member { 0 } else { entry.time });
            }
        }
    }

    pub(in crate::chat) fn put_fence(&mut self, id: RoomId, seq: u64) {
        self.put_basis_row(id, ROOM, seq);
    }
}
