//! The comparison of a replica's author index with its history.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::machine::Machine as _;
use tigerchat_core::wire::chat::KIND_MESSAGE;
use tigerchat_core::wire::rooms::{KIND_EDIT, KIND_REACTION};

use crate::observe::history::clients::ClientEvent;
use crate::world::World;
use crate::world::network::Place;

impl World<'_> {
    /// An audit reads all history, so ever fewer checkpoints have one.
    pub(crate) fn audit_authors_at_checkpoint(&mut self, place: Place) {
        let is_due = self.replica(place).is_some_and(|it| it.machine().forest().number().is_power_of_two());
        if is_due && self.primary_of(self.shard_at(place)) == Some(place) {
            self.audit_authors_of(place);
        }
    }

    /// Audits all members and mirrors.
    pub(crate) fn audit_authors(&mut self) {
        (0..self.processes.len()).for_each(|place| self.audit_authors_of(place));
    }

    fn audit_authors_of(&mut self, place: Place) {
        if let Some(missed) = self.missed_author(place).filter(|_| !self.stopped) {
            self.observe_client(ClientEvent::MissedAuthor(missed));
        }
    }

    /// Describes a room that has a user's text, and that the user's deletion would not search.
    fn missed_author(&self, place: Place) -> Option<String> {
        let chat = self.replica(place).filter(|it| !it.observe().state_lost)?.machine();
        let shard = self.shard_at(place);
        let mut disks = self.blocks_of(shard);

        let mut written = BTreeMap::<_, BTreeSet<&str>>::new();
        for room in chat.rooms() {
            // If no disk has a block, the entries before it are still judged.
            let _ = chat.messages(room.tenant, room.name, &mut disks, &mut |entry| {
                if entry.erased.is_none() && matches!(entry.kind, KIND_MESSAGE | KIND_EDIT | KIND_REACTION) {
                    written.entry((room.tenant, entry.author.to_owned())).or_default().insert(room.name);
                }
            });
        }

        written.iter().find_map(|((tenant, user), rooms)| {
            let searched = chat.searched_rooms(*tenant, user, &mut disks)?;
            let room = rooms.iter().find(|room| !searched.contains(room))?;
            Some(format!(
                "{user} of tenant {} has text in {room}, which replica {} of shard {} would not search",
                tenant.0,
                self.id_at(place).0,
                shard.0
            ))
        })
    }
}
