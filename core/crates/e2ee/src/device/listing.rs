//! The listing of the user's rooms. It finds the encrypted ones, and brings retention and announcements to each.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Device;
use super::commands::Awaited;
use crate::api::Call;
use crate::calls::Lane;
use crate::crypto::Crypto;
use crate::failure::Failure;
use crate::json::Members as _;
use crate::room::Room;
use crate::{HOUR, SECOND};

const PAGE: u32 = 100;
const RETRY: u64 = 5 * SECOND;
/// One partial listing may be due to a change of primary. After this many in a row, commands stop waiting for the shard.
const PARTIAL_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Listing {
    due: u64,
    is_partial: bool,
    /// It has ended, and some room may not have been read since.
    is_complete: bool,
    /// Some listing since the last restart has had all rooms.
    has_listed_all: bool,
    /// The partial listings in a row.
    partial_count: u32,
    /// The encrypted rooms of the listing in flight, and those of the last listing if that was partial.
    found: BTreeSet<String>,
    reachable: BTreeSet<String>,
    /// The rooms that partial listings have given the announcements.
    announced: BTreeSet<String>,
}

impl<C: Crypto> Device<C> {
    /// An announcement needs a listing that began after the change of devices, or it could miss a new room.
    pub(super) fn restart_listing(&mut self) {
        self.cx.calls.forget(&|lane| *lane == Lane::Listing);
        self.listing = Listing::default();
    }

    /// A listing shows whether the announcements that a command waits for are held up by a shard that is down.
    pub(super) fn suspect_shards(&mut self) {
        let is_awaited =
            self.awaited.iter().any(|(_, it)| matches!(it, Awaited::Announcements(_) | Awaited::Revoking(_)));
        if is_awaited && self.listing.due != u64::MAX {
            self.listing.due = self.listing.due.min(self.cx.now + RETRY);
        }
    }

    /// Whether a shard is down, and the rooms of all others have their announcements.
    pub(super) fn has_announced_where_possible(&self) -> bool {
        let mut reachable = self.listing.reachable.iter().filter_map(|it| self.rooms.get(it));
        self.listing.partial_count >= PARTIAL_MAX && reachable.all(Room::has_announced)
    }

    pub(super) fn has_listed_all(&self) -> bool {
        self.listing.has_listed_all
    }

    pub(super) fn poll_listing(&mut self) {
        if self.listing.is_complete && self.rooms.values().all(Room::is_read) {
            self.listing.is_complete = false;
            self.account.delete_old_packages(&mut self.cx);
        }
        if self.cx.is_listed && self.account.stored.removals.is_empty() && self.cx.is_due(self.listing.due) {
            self.listing.due = u64::MAX;
            self.listing.is_partial = false;
            self.listing.is_complete = false;
            self.listing.found.clear();
            self.plain.clear();
            self.cx.calls.read(Lane::Listing, "rooms", json!({"limit": PAGE}));
        }
    }

    pub(super) fn on_rooms(&mut self, call: &Call, outcome: Result<Value, Failure>) {
        let Ok(page) = outcome else { return self.listing.due = self.cx.now + RETRY };
        for item in page.list("rooms") {
            if item["encrypted"] == true {
                self.with_room(item.text("room"), |room, cx| room.on_listed(cx, item));
                self.listing.found.insert(item.text("room").into());
            } else if !self.rooms.contains_key(item.text("room")) {
                self.plain.insert(item.text("room").into());
            }
        }
        self.listing.is_partial |= page["partial"] == true;
        let is_hidden = call.params["hidden"] == true;
        if page["more"] == true {
            self.cx.calls.read(
                Lane::Listing,
                "rooms",
                json!({"limit": PAGE, "hidden": is_hidden, "before": page["before"]}),
            );
        } else if !is_hidden {
            self.cx.calls.read(Lane::Listing, "rooms", json!({"limit": PAGE, "hidden": true}));
        } else if self.listing.is_partial {
            self.on_partial_listing();
        } else {
            self.on_complete_listing();
        }
    }

    /// The announcements stay due, for the rooms that are missing.
    fn on_partial_listing(&mut self) {
        let listing = &mut self.listing;
        listing.partial_count += 1;
        listing.due = self.cx.now + if listing.partial_count < PARTIAL_MAX { 0 } else { RETRY };
        listing.reachable = std::mem::take(&mut listing.found);

        let stored = &self.account.stored;
        for (name, room) in &mut self.rooms {
            if listing.reachable.contains(name) && listing.announced.insert(name.clone()) {
                room.announce(stored.is_new, &stored.revocations);
            }
        }
    }

    fn on_complete_listing(&mut self) {
        self.listing = Listing {
            due: self.cx.now + HOUR,
            is_complete: true,
            has_listed_all: true,
            ..Listing::default()
        };

        let stored = &mut *self.account.stored;
        let is_new = std::mem::take(&mut stored.is_new);
        let revocations = std::mem::take(&mut stored.revocations);
        stored.is_announcing |= is_new;
        for room in self.rooms.values_mut() {
            room.end_listing();
            room.announce(is_new, &revocations);
        }
    }
}
