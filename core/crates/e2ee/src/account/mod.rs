//! The device's registration, and its supply of key packages.
//!
//! Invariant: a package's private key is stored before the package is uploaded.

pub(crate) mod directory;
pub(crate) mod linking;
mod siblings;

use std::collections::BTreeSet;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::siblings::Siblings;
use crate::api::{Call, Write};
use crate::calls::Lane;
use crate::context::{Context, PrivatePackage};
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::failure::{Cause, Failure};
use crate::history::Source;
use crate::identity::CERTIFICATE_BYTES;
use crate::json::Members as _;
use crate::storage::{Records, Stored};
use crate::{DAY, HOUR, SECOND};

/// All packages are replaced this often, and their private keys are deleted as long afterwards.
const ROTATION: u64 = 30 * DAY;
const PACKAGES_LOW: u64 = 24;
const UPLOAD: usize = 8;
/// Anyone can claim packages without using them, and each leaves a private key.
const PRIVATE_MAX: usize = 1_000;
/// The versions that an older store skips. The store that it has replaced may still have uploads in flight.
const SKIPPED_VERSIONS: u64 = 64;
/// No upload can follow one with this version.
const LAST_VERSION: u32 = u32::MAX;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Registration {
    /// That of the last upload. The server has another one if it, or this store, was restored.
    version: u64,
    cluster: String,
    /// The number and the time of the last scheduled replacement of all packages.
    rotation: u64,
    rotated_at: u64,
    /// The first rotation whose private keys may still be needed.
    kept_from: u64,
    /// The devices that are to be removed.
    pub(crate) removals: Vec<String>,
    /// What all of the user's rooms must be told.
    pub(crate) is_new: bool,
    pub(crate) revocations: Vec<Vec<u8>>,
    /// The rooms have taken `is_new` over, and some may not have sent their handshake yet.
    #[serde(default)]
    pub(crate) is_announcing: bool,
    /// The revocations that were sent with a token which cannot list all rooms.
    #[serde(default)]
    pub(crate) partly_announced: Vec<Vec<u8>>,
    /// The device has revoked itself, and empties its store once that is announced.
    #[serde(default)]
    pub(crate) is_leaving: bool,
    /// The device has made the identity, and the application has not confirmed that the user has the recovery key.
    #[serde(default)]
    pub(crate) is_key_unsaved: bool,
    /// The time of the last upload, which the server lists as the device's last use.
    #[serde(default)]
    uploaded_at: u64,
    #[serde(default)]
    pub(crate) siblings: Siblings,
}

impl Registration {
    fn is_rotation_due(&self, now: u64) -> bool {
        self.rotation == 0 || now.abs_diff(self.rotated_at) >= ROTATION
    }

    /// A replacement out of turn begins no rotation. Otherwise one jump of the clock would delete the keys of packages
    /// that were replaced a moment ago, and that a sender may have claimed.
    fn note_replacement(&mut self, now: u64, is_listed: bool) {
        if !self.is_rotation_due(now) {
            return;
        }

        if is_listed {
            self.kept_from = self.rotation;
        }
        self.rotation += 1;
        self.rotated_at = now;
    }
}

pub(crate) struct Account {
    pub(crate) stored: Stored<Registration>,
    /// The user's item in the last list of devices, and the cluster of the last check.
    listed: Value,
    checked_in: String,
    /// That cluster runs shard release 4, and so takes labels and permanent removals.
    server_has_records: bool,
    /// The rotation in which the label was uploaded. A server that drops it must not cause a loop.
    labeled_in: Option<u64>,
    /// The devices whose removal the server has refused since the last routine check.
    pub(crate) refused: BTreeSet<String>,
    /// There are new announcements.
    pub(crate) needs_listing: bool,
    /// The new devices of the user, and the time of their events.
    added: Vec<String>,
    report_at: u64,
    /// The server has refused an upload, and the next waits until then.
    upload_at: u64,
    has_shown_code: bool,
    /// Where a device that has just got its identity finds the history.
    pub(crate) history_source: Option<Source>,
}

impl Account {
    pub(crate) fn load(records: &mut Records) -> Self {
        Self {
            stored: Stored::load(records, "registration".into()),
            listed: Value::Null,
            checked_in: String::new(),
            server_has_records: false,
            labeled_in: None,
            refused: BTreeSet::new(),
            needs_listing: false,
            added: Vec::new(),
            report_at: 0,
            upload_at: 0,
            has_shown_code: false,
            history_source: None,
        }
    }

    /// Keeps only what the next device in this store must know of removals. That device may join any identity.
    pub(crate) fn retire_device(&mut self) {
        let Registration { revocations, partly_announced, mut siblings, .. } =
            std::mem::take(&mut *self.stored);
        siblings.replaced.clear();
        *self.stored = Registration { revocations, partly_announced, siblings, ..Registration::default() };
    }

    /// The last cluster in which the device has registered.
    pub(crate) fn cluster(&self) -> &str {
        &self.stored.cluster
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        self.stored.save(writes);
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<impl Crypto>) {
        self.report_siblings(cx);
        if cx.calls.count(&Lane::Account) > 0 {
            return;
        }

        let is_checked = !cx.cluster.is_empty() && self.checked_in == cx.cluster;
        if let Some(device) = self.stored.removals.first().filter(|_| is_checked || cx.keys.registered == 0) {
            let mut params = json!({"device": device});
            if is_checked && self.server_has_records && self.stored.siblings.is_removed(device) {
                params["permanent"] = true.into();
            }
            cx.calls.write(Lane::Account, "device_remove", params);
        } else if cx.is_due(cx.check_at) {
            // The token may have more rights by now.
            if cx.check_at > 0 || cx.cluster.is_empty() {
                let refused = std::mem::take(&mut self.refused);
                refused.into_iter().for_each(|device| self.stored.removals.push(device));
            }
            cx.check_at = cx.now + HOUR;
            cx.calls.read(Lane::Account, "devices", json!({"users": [cx.keys.user]}));
        }
    }

    /// An error stops the device.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Context<impl Crypto>,
        call: &Call,
        outcome: Result<Value, Failure>,
    ) -> Result<(), Failure> {
        match (call.method, outcome) {
            // The id is read second, so that a restore in between is never taken for a removal.
            ("devices", Ok(reply)) => {
                self.listed = reply["users"][0].clone();
                cx.calls.write(Lane::Account, "status", json!({}));
            }
            ("status", Ok(reply)) => {
                cx.cluster = reply.text("cluster").into();
                self.check(cx)?;
            }
            ("device_remove", Ok(_)) => self.stored.removals.retain(|it| it != call.params.text("device")),
            ("device_remove", Err(error)) => {
                self.on_refused_removal(cx, call.params.text("device"), error)?;
            }
            ("device_set", _) if call.params["version"] == LAST_VERSION => {
                self.stored.removals.clear();
                cx.keys.renew_device(&mut cx.crypto);
                return Err(Cause::LinkRequired.into());
            }
            (_, Ok(_)) => (self.stored.cluster, cx.check_at) = (cx.cluster.clone(), 0),
            (_, Err(error)) if error.name == "unknown_method" => return Err(Cause::ServerTooOld.into()),
            ("device_set", Err(error)) if error.is(Cause::DeviceUnknown) => cx.check_at = 0,
            ("device_set", Err(_)) if cx.keys.registered > 0 && call.params["version"] != 1 => {
                (self.upload_at, cx.check_at) = (cx.now + HOUR, 0);
            }
            ("device_set", Err(error)) => self.on_refused_registration(cx, error)?,
            (_, Err(error)) => return Err(error),
        }
        Ok(())
    }

    fn on_refused_removal(
        &mut self,
        cx: &mut Context<impl Crypto>,
        device: &str,
        error: Failure,
    ) -> Result<(), Failure> {
        if cx.keys.registered == 0 && device == cx.keys.device {
            // It has yielded to another identity. With an invalid certificate, it gets no keys either.
            let params = json!({"device": device, "version": LAST_VERSION, "certificate": "AA=="});
            cx.calls.write(Lane::Account, "device_set", params);
        } else if cx.keys.registered > 0 && self.stored.removals.iter().any(|it| it == device) {
            self.stored.removals.retain(|it| it != device);
            self.refused.insert(device.into());
        } else {
            return Err(error);
        }
        Ok(())
    }

    fn on_refused_registration(&self, cx: &mut Context<impl Crypto>, error: Failure) -> Result<(), Failure> {
        match &*error.name {
            "forbidden" if cx.keys.registered > 0 => Err(Cause::DeviceRemoved.into()),
            "forbidden" => {
                // Its id may have been removed already, so the next attempt takes another.
                cx.keys.renew_device(&mut cx.crypto);
                Err(error)
            }
            "too_many_devices" => {
                let device = self.choose_eviction(cx, self.listed.list("devices")).ok_or(error)?;
                cx.calls.write(Lane::Account, "device_remove", json!({"device": device}));
                cx.check_at = 0;
                Ok(())
            }
            _ => Err(error),
        }
    }

    fn check(&mut self, cx: &mut Context<impl Crypto>) -> Result<(), Failure> {
        let listed = self.listed.list("devices").to_vec();
        self.checked_in.clone_from(&cx.cluster);
        self.server_has_records = listed.iter().any(|it| it.number("used") > 0);
        if self.stored.is_leaving {
            cx.is_listed = true;
            return Ok(());
        }

        if cx.keys.credential.is_empty() && !self.find_identity(cx, &listed)? {
            cx.check_at = cx.now + SECOND;
            return Ok(());
        }
        cx.own().ok_or(Cause::StoreInvalid)?;

        let own = listed.iter().find(|it| it["device"] == *cx.keys.device).unwrap_or(&Value::Null);
        let is_same_cluster = self.stored.cluster == cx.cluster;
        let is_certified = own.bytes("certificate") == cx.keys.credential[..CERTIFICATE_BYTES];
        if own.is_null() && !is_same_cluster && cx.keys.registered > 0 {
            cx.unproven_clusters.insert(cx.cluster.clone(), ());
        }

        if own.is_null() && is_same_cluster {
            return Err(Cause::DeviceRemoved.into());
        } else if !is_certified {
            self.stored.is_new = true;
        } else if cx.keys.registered == 0 && self.yield_identity(cx, &listed) {
            return Ok(());
        } else if cx.keys.registered == 0 {
            cx.keys.registered = own.number("time");
        }

        if is_certified {
            self.compare_siblings(cx, &listed);
        }
        if !self.stored.removals.is_empty() {
            cx.check_at = 0;
            return Ok(());
        }

        let may_upload = cx.now >= self.upload_at || own.is_null();
        let is_current = is_certified && is_same_cluster && own.number("version") == self.stored.version;
        cx.is_listed = !may_upload || is_current;
        if may_upload && let Some(params) = self.next_upload(cx, own) {
            self.upload(cx, own.number("version"), params);
        }
        Ok(())
    }

    fn next_upload(&mut self, cx: &mut Context<impl Crypto>, own: &Value) -> Option<Value> {
        if !cx.is_listed || self.stored.is_rotation_due(cx.now) {
            self.stored.note_replacement(cx.now, cx.is_listed);
            self.labeled_in = None;
            let certificate = BASE64.encode(&cx.keys.credential[..CERTIFICATE_BYTES]);
            return Some(
                json!({"certificate": certificate, "last_resort": self.new_package(cx, true), "replace": true}),
            );
        }

        if self.server_has_records
            && self.labeled_in != Some(self.stored.rotation)
            && let Some(label) = cx.new_label(own)
        {
            self.labeled_in = Some(self.stored.rotation);
            // The device is not ready until the label is stored, because a short session would end without one.
            cx.is_listed = false;
            return Some(json!({"label": label}));
        }

        let has_space = cx.packages.len() < PRIVATE_MAX;
        let used = cx.packages.iter().find(|(_, it)| it.is_used).map(|(name, _)| name.clone());
        if let Some(name) = used.filter(|_| has_space) {
            // Its private key stays, because other senders may have claimed the package too.
            cx.mark_package(name, false);
            Some(json!({"last_resort": self.new_package(cx, true)}))
        } else if has_space && own.number("key_packages") <= PACKAGES_LOW {
            let packages = [false; UPLOAD].map(|it| self.new_package(cx, it));
            Some(json!({"key_packages": packages}))
        } else {
            (cx.now.abs_diff(self.stored.uploaded_at) >= DAY).then(|| json!({}))
        }
    }

    fn new_package(&self, cx: &mut Context<impl Crypto>, is_last_resort: bool) -> String {
        let new = cx.crypto.key_package(&cx.keys.seed, &cx.keys.credential);
        cx.packages.insert(
            hex(&new.reference),
            PrivatePackage {
                private: new.private,
                is_last_resort,
                is_used: false,
                rotation: self.stored.rotation,
            },
        );
        BASE64.encode(&new.public)
    }

    fn upload(&mut self, cx: &mut Context<impl Crypto>, listed_version: u64, mut params: Value) {
        self.stored.uploaded_at = cx.now;
        self.stored.version = next_version(self.stored.version, listed_version);
        (params["device"], params["version"]) = (json!(cx.keys.device), json!(self.stored.version));
        cx.calls.write(Lane::Account, "device_set", params);
    }

    /// The caller has read all rooms, so no Welcome waits for these keys.
    pub(crate) fn delete_old_packages(&self, cx: &mut Context<impl Crypto>) {
        cx.packages.remove_all(&|it| it.rotation < self.stored.kept_from);
    }
}

/// The version of the next upload, from the store's and the server's. It is also above that of an upload that may still
/// be in flight.
fn next_version(stored: u64, listed: u64) -> u64 {
    if listed == 0 {
        return 1;
    }

    let is_older_store = listed > stored;
    let can_skip = listed + 2 * SKIPPED_VERSIONS < u64::from(LAST_VERSION);
    let skipped = if is_older_store && can_skip { SKIPPED_VERSIONS } else { 0 };
    listed.max(stored) + skipped + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_jump_of_the_clock_keeps_the_keys_that_were_replaced_out_of_turn() {
        let mut stored = Registration::default();
        stored.note_replacement(SECOND, false);
        let claimed_in = stored.rotation;

        stored.note_replacement(2 * SECOND, false);
        stored.note_replacement(ROTATION + DAY, true);
        assert_eq!(stored.kept_from, claimed_in);

        stored.note_replacement(2 * ROTATION + DAY, true);
        assert!(stored.kept_from > claimed_in);
    }

    #[test]
    fn only_an_older_store_skips_versions() {
        assert_eq!(next_version(7, 0), 1);
        assert_eq!(next_version(7, 6), 8);
        assert_eq!(next_version(7, 7), 8);
        assert_eq!(next_version(7, 8), 9 + SKIPPED_VERSIONS);
    }

    #[test]
    fn a_skip_never_reaches_the_version_of_a_removed_device() {
        let last = u64::from(LAST_VERSION);
        for listed in last - 4 * SKIPPED_VERSIONS..last - 1 {
            assert!((listed + 1..last).contains(&next_version(1, listed)), "{listed}");
        }
    }
}
