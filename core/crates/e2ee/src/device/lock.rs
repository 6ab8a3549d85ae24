//! The store of a device that was removed.
//!
//! Invariant: only a signed revocation empties it. After any other removal its texts are hidden, and they return when a new
//! device is admitted in the same store.

use super::Device;
use crate::SECOND;
use crate::account::linking::RECOVERY_KEY;
use crate::api::Write;
use crate::crypto::Crypto;
use crate::failure::Cause;
use crate::identity::to_code;
use crate::room::Room;
use crate::storage::{Records, Stored};

/// How long a removed device looks for its revocation in its rooms.
const SEARCH_TIMEOUT: u64 = 10 * SECOND;

#[derive(Clone, Copy)]
enum Removal {
    /// With its deadline.
    Searching(u64),
    Hiding,
}

pub(super) struct Lock {
    /// A device was removed in this store. The store is locked until the next device has a credential.
    is_set: Stored<bool>,
    removal: Option<Removal>,
}

impl Lock {
    pub(super) fn load(records: &mut Records) -> Self {
        Self { is_set: Stored::load(records, "locked".into()), removal: None }
    }

    pub(super) fn is_set(&self) -> bool {
        *self.is_set
    }

    pub(super) fn is_closing(&self) -> bool {
        self.removal.is_some()
    }
}

impl<C: Crypto> Device<C> {
    /// Refuses a locked store unless an option admits its next device.
    pub(super) fn open_lock(&mut self) -> Result<(), Cause> {
        let keys = &self.cx.keys;
        if !self.lock.is_set() || !keys.credential.is_empty() {
            return Ok(());
        }

        let options = &mut self.cx.options;
        if options.unlock && options.recovery_key.is_none() {
            options.recovery_key = Some(to_code(RECOVERY_KEY, &keys.user, &keys.secret));
        }
        let is_admitted = options.recovery_key.is_some() || options.link || options.new_identity;
        if is_admitted { Ok(()) } else { Err(Cause::LinkRequired) }
    }

    /// The server's word is unsigned. A revocation may still wait in a room.
    pub(super) fn on_removed(&mut self) {
        self.cx.is_listed = false;
        self.cx.calls.forget(&|_| true);
        self.rooms.values_mut().for_each(|room| room.on_changed(&mut self.cx, None));
        self.lock.removal = Some(Removal::Searching(self.cx.now + SEARCH_TIMEOUT));
    }

    pub(super) fn poll_removal(&mut self) {
        if let Some(Removal::Searching(deadline)) = self.lock.removal {
            if !self.rooms.values().all(Room::is_read) && !self.cx.is_due(deadline) {
                if !self.cx.cluster.is_empty() {
                    self.rooms.values_mut().for_each(|room| room.poll_reading(&mut self.cx));
                }
                return;
            }

            self.cx.calls.forget(&|_| true);
            self.rooms.values_mut().for_each(Room::hide_all);
            self.lock.removal = Some(Removal::Hiding);
        }

        if !self.rooms.values().any(Room::is_hiding) {
            self.lock_store();
        }
    }

    /// A removal is permanent, so the keys of the device go. The identity's secret stays, because it may be the only copy.
    fn lock_store(&mut self) {
        let cx = &mut self.cx;
        *self.lock.is_set = true;
        self.lock.is_set.save(&mut cx.out.writes);

        self.rooms.values_mut().for_each(|room| room.retire_device(cx));
        cx.packages.remove_all(&|_| true);
        cx.keys.renew_device(&mut cx.crypto);
        self.account.retire_device();

        self.stop(Cause::DeviceRemoved.into());
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.cx.own().is_some_and(|it| self.cx.revoked.contains_key(&it.subject()))
    }

    pub(super) fn empty_store(&mut self) {
        self.rooms.values().for_each(|room| room.drop_texts(&mut self.cx, 1));
        self.stop(Cause::DeviceRemoved.into());
        self.cx.out.writes.push(Write::Delete { prefix: String::new() });
    }
}
