//! The listing of the user's rooms. It finds the encrypted ones, and brings retention and announcements to each.

use serde_json::{Value, json};

use super::Device;
use crate::api::Call;
use crate::calls::Lane;
use crate::crypto::Crypto;
use crate::failure::Failure;
use crate::json::Members as _;
use crate::room::Room;
use crate::{HOUR, SECOND};

const PAGE: u32 = 100;
const RETRY: u64 = 5 * SECOND;

#[derive(Default)]
pub(super) struct Listing {
    due: u64,
    is_partial: bool,
    /// It has ended, and some room may not have been read since.
    is_complete: bool,
}

impl<C: Crypto> Device<C> {
    /// An announcement needs a listing that began after the change of devices, or it could miss a new room.
    pub(super) fn restart_listing(&mut self) {
        self.cx.calls.forget(&|lane| *lane == Lane::Listing);
        self.listing = Listing::default();
    }

    pub(super) fn poll_listing(&mut self) {
        if self.listing.is_complete && self.rooms.values().all(Room::is_read) {
            self.listing.is_complete = false;
            self.account.delete_old_packages(&mut self.cx);
        }
        if self.cx.is_listed && self.account.stored.removals.is_empty() && self.cx.is_due(self.listing.due) {
            self.listing = Listing { due: u64::MAX, ..Listing::default() };
            self.plain.clear();
            self.cx.calls.read(Lane::Listing, "rooms", json!({"limit": PAGE}));
        }
    }

    pub(super) fn on_rooms(&mut self, call: &Call, outcome: Result<Value, Failure>) {
        let Ok(page) = outcome else { return self.listing.due = self.cx.now + RETRY };
        for item in page.list("rooms") {
            if item["encrypted"] == true {
                self.with_room(item.text("room"), |room, cx| room.on_changed(cx, Some(item.number("head"))));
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
            self.listing.due = self.cx.now + RETRY;
        } else {
            (self.listing.due, self.listing.is_complete) = (self.cx.now + HOUR, true);
            let stored = &mut *self.account.stored;
            let (is_new, revocations) =
                (std::mem::take(&mut stored.is_new), std::mem::take(&mut stored.revocations));
            stored.is_announcing |= is_new;
            self.rooms.values_mut().for_each(|room| room.announce(is_new, &revocations));
        }
    }
}
