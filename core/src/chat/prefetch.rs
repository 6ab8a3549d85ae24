//! Cache prefetching for the next commands of an entry, and for queries.
//!
//! Invariant: prefetching affects only timing. It changes no state, and a wrong guess only wastes a load.
//!
//! With many rooms, nothing that a publish touches is in the CPU cache: the room's index cell, its rows, its
//! memtable position and its key's index cell. Executing commands one by one stalls on each miss in turn.
//! Independent loads can overlap, so each stage is [prefetched](crate::prefetch) for a group of commands:
//!
//! ```text
//!  one by one     room ──▶ rows ──▶ places ──▶ room ──▶ rows ──▶ places ──▶ ...
//!  ahead          room room room room ──▶ rows rows rows rows ──▶ places ...       then all commands, from the cache
//! ```

use super::Chat;
use super::ids::RoomId;
use super::rows::Tag;
use super::tables::{self, number};
use crate::prefetch::{AHEAD, prefetch};
use crate::wire::chat::Command;
use crate::wire::rooms::{Action, Guarded};

impl Chat {
    /// Prefetches what a query reads of a room before it turns to the runs.
    pub(super) fn prefetch_for_query(&self, id: RoomId) {
        tables::prefetch_room(&self.forest, id, &self.limits);
        self.forest.prefetch_for_read(number(&self.forest, id));
    }

    /// Prefetches what the [fetch](super::fetch) of these commands will touch: their rooms, and their users' rows.
    pub(super) fn look_ahead_of_fetch(&self, commands: &[Option<Guarded<'_>>; AHEAD]) {
        let subjects = || commands.iter().flatten().map(|command| command.command.action.subject());

        let mut room_hashes = [None; AHEAD];
        for (hash, subject) in room_hashes.iter_mut().zip(subjects()) {
            *hash = Some(self.rooms.prefetch(subject.tenant, subject.room));
        }

        let rooms = room_hashes.map(|hash| {
            let id = self.rooms.guess(hash?)?;
            tables::prefetch_room(&self.forest, id, &self.limits);
            Some(id)
        });

        let mut row_hashes = [None; AHEAD];
        for (at, subject) in subjects().enumerate() {
            let Some(id) = rooms[at] else { continue };
            tables::room_name_bytes(&self.forest, id).inspect(|name| prefetch(*name));
            if self.has_members(id) {
                let key = self.user_key(Tag::Membership, id, subject.user);
                row_hashes[at] = Some(self.forest.rows.prefetch_slots(&key));
            }
        }

        row_hashes.iter().flatten().for_each(|hash| self.forest.rows.prefetch_row(*hash));
    }

    /// Prefetches what these commands will touch when they are executed.
    pub(super) fn look_ahead(&self, commands: &[Option<Guarded<'_>>; AHEAD]) {
        let publishes = commands.each_ref().map(|command| {
            let Action::Plain(Command::Publish(publish)) = &command.as_ref()?.command.action else {
                return None;
            };
            Some(publish)
        });

        let room_hashes = publishes.map(|it| it.map(|it| self.rooms.prefetch(it.tenant, it.room)));
        self.dedup.look_ahead(&publishes);

        let rooms: [_; AHEAD] = core::array::from_fn(|at| {
            let publish = publishes[at]?;
            let id = self.rooms.guess(room_hashes[at]?)?;
            tables::prefetch_room(&self.forest, id, &self.limits);
            self.forest.prefetch_room(number(&self.forest, id));
            self.stored.prefetch(&self.forest, id, publish.tenant, publish.user);
            Some(id)
        });

        for id in rooms.into_iter().flatten() {
            tables::room_name_bytes(&self.forest, id).inspect(|name| prefetch(*name));
            self.forest.prefetch_newest(number(&self.forest, id));
        }
    }
}
