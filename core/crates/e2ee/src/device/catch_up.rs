//! The reading of rooms to their heads, before their texts are exported.
//!
//! Invariant: each room is either read past all that was committed before the command, or named as behind.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Device;
use crate::SECOND;
use crate::crypto::Crypto;
use crate::failure::Failure;

/// The command ends if no room that it waits for has advanced for this long.
const TIMEOUT: u64 = 30 * SECOND;
/// It stands among the rooms that are behind for those that the server could not list, or whose history is still to come.
const UNLISTED: &str = "*";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Sync,
    Export,
    PartialExport,
}

pub(super) struct CatchUp {
    id: String,
    purpose: Purpose,
    awaits_listing: bool,
    rooms: BTreeSet<String>,
    unread: BTreeSet<String>,
    /// The rooms that the token may not read.
    forbidden: BTreeSet<String>,
    deadline: u64,
}

impl CatchUp {
    pub(super) fn extend(&mut self, now: u64) {
        self.deadline = now + TIMEOUT;
    }
}

impl<C: Crypto> Device<C> {
    pub(super) fn begin_catch_up(&mut self, id: String, rooms: Option<Vec<String>>, purpose: Purpose) {
        let awaits_listing = rooms.is_none();
        if awaits_listing {
            self.restart_listing();
        }

        let mut names = BTreeSet::new();
        for name in rooms.unwrap_or_else(|| self.rooms.keys().cloned().collect()) {
            self.with_room(&name, |room, cx| room.on_changed(cx, None));
            names.insert(name);
        }
        self.history.catch_ups.push(CatchUp {
            id,
            purpose,
            awaits_listing,
            unread: names.clone(),
            rooms: names,
            forbidden: BTreeSet::new(),
            deadline: self.cx.now + TIMEOUT,
        });
    }

    /// Takes the answer to any read of a room.
    pub(super) fn note_progress(&mut self, room: &str, outcome: &Result<Value, Failure>) {
        for catch_up in self.history.catch_ups.iter_mut().filter(|it| it.unread.contains(room)) {
            catch_up.extend(self.cx.now);
            if outcome.as_ref().is_err_and(|it| it.name == "forbidden") {
                catch_up.forbidden.insert(room.into());
            }
        }
    }

    pub(super) fn poll_catch_ups(&mut self, expects_texts: bool) {
        for mut catch_up in std::mem::take(&mut self.history.catch_ups) {
            if catch_up.awaits_listing {
                catch_up.awaits_listing = !self.has_listed_all();
                let found = self.rooms.keys().filter(|it| catch_up.rooms.insert((*it).clone()));
                catch_up.unread.extend(found.cloned());
            }
            catch_up.unread.retain(|name| self.rooms.get(name).is_some_and(|it| !it.is_read()));

            let lacks_unnamed =
                catch_up.awaits_listing || (expects_texts && catch_up.purpose != Purpose::Sync);
            let is_done = !lacks_unnamed && catch_up.unread.is_empty();
            if is_done || self.owner.is_offline() || self.cx.is_due(catch_up.deadline) {
                self.end_catch_up(catch_up, lacks_unnamed);
            } else {
                self.history.catch_ups.push(catch_up);
            }
        }
    }

    fn end_catch_up(&mut self, catch_up: CatchUp, lacks_unnamed: bool) {
        let mut behind = Vec::from_iter(catch_up.unread.into_iter().chain(catch_up.forbidden));
        behind.extend(lacks_unnamed.then(|| UNLISTED.into()));
        if !behind.is_empty() && catch_up.purpose != Purpose::PartialExport {
            return self.cx.done(catch_up.id, Err(Failure::rooms_behind(&behind)));
        }

        let rooms = Vec::from_iter(catch_up.rooms.iter().filter_map(|name| {
            let range = self.rooms.get(name)?.text_range();
            Some(json!({"room": name, "from": range.start(), "to": range.end()}))
        }));
        self.cx.done(catch_up.id, Ok(json!({"rooms": rooms, "behind": behind})));
    }
}
