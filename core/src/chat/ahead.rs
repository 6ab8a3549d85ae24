//! Looking ahead: what the next commands of an entry will ask memory for is asked for at once.
//!
//! The one law: **nothing follows from it but time.** It changes and decides nothing; a wrong guess costs a moment.
//!
//! Where rooms are many, what a publish touches is in no cache: the room, its rows, its place in the memtable, its key's
//! place. A command that comes to one after the other waits for memory at each. What needs no answer of the other can be
//! under way together, so each kind is [prefetched](crate::prefetch) for several commands in a row:
//!
//! ```text
//!  one by one     room ──▶ rows ──▶ places ──▶ room ──▶ rows ──▶ places ──▶ ...
//!  ahead          room room room room ──▶ rows rows rows rows ──▶ places ...       then all commands, from the cache
//! ```

use super::{Chat, tables};
use crate::prefetch::prefetch;
use crate::wire::chat::Command;

/// Commands that are looked at together: about as many loads as a core has under way.
pub(super) const AHEAD: usize = 16;

impl Chat {
    /// These commands are about to be executed.
    pub(super) fn look_ahead(&self, commands: &[Option<Command<'_>>; AHEAD]) {
        let publishes = commands.each_ref().map(|command| {
            let Some(Command::Publish(publish)) = command else { return None };
            let room = self.rooms.prefetch(publish.tenant, publish.room);
            Some((room, self.dedup.prefetch_author(publish.tenant, publish.user), &publish.key))
        });
        let rooms = publishes.map(|publish| {
            let (room, author, key) = publish?;
            let id = self.rooms.guess(room)?;
            tables::prefetch_room(&self.forest, id, &self.limits);
            self.forest.prefetch_room(id);
            self.dedup.prefetch_key(id, author, key);
            Some(id)
        });
        for id in rooms.into_iter().flatten() {
            tables::room_name_bytes(&self.forest, id).inspect(|name| prefetch(*name));
            self.forest.prefetch_newest(id);
        }
    }
}
