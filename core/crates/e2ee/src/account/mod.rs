//! The device's registration, and its supply of key packages.
//!
//! Invariant: a package's private key is stored before the package is uploaded.

pub(crate) mod linking;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::{Call, Write};
use crate::calls::Lane;
use crate::context::{Context, PrivatePackage};
use crate::crypto::Crypto;
use crate::envelope::hex;
use crate::failure::{Cause, Failure};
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

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Registration {
    /// That of the last upload. The server has another one if it, or this store, was restored.
    version: u64,
    cluster: String,
    /// The number and the time of the last replacement of all packages.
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
}

pub(crate) struct Account {
    pub(crate) stored: Stored<Registration>,
    /// The user's devices, while the cluster's id is being read.
    listed: Vec<Value>,
    /// The server has refused an upload, and the next waits until then.
    upload_at: u64,
    has_shown_code: bool,
}

impl Account {
    pub(crate) fn load(records: &mut Records) -> Self {
        Self {
            stored: Stored::load(records, "registration".into()),
            listed: Vec::new(),
            upload_at: 0,
            has_shown_code: false,
        }
    }

    pub(crate) fn save(&mut self, writes: &mut Vec<Write>) {
        self.stored.save(writes);
    }

    pub(crate) fn poll(&self, cx: &mut Context<impl Crypto>) {
        if cx.calls.count(&Lane::Account) > 0 {
            return;
        }
        if let Some(device) = self.stored.removals.first() {
            cx.calls.write(Lane::Account, "device_remove", json!({"device": device}));
        } else if cx.is_due(cx.check_at) {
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
                self.listed = reply["users"][0].list("devices").into();
                cx.calls.write(Lane::Account, "status", json!({}));
            }
            ("status", Ok(reply)) => {
                cx.cluster = reply.text("cluster").into();
                self.check(cx)?;
            }
            ("device_remove", Ok(_)) => self.stored.removals.retain(|it| it != call.params.text("device")),
            (_, Ok(_)) => (self.stored.cluster, cx.check_at) = (cx.cluster.clone(), 0),
            (_, Err(error)) if error.name == "unknown_method" => return Err(Cause::ServerTooOld.into()),
            ("device_set", Err(error)) if error.is(Cause::DeviceUnknown) => cx.check_at = 0,
            ("device_set", Err(_)) if cx.keys.registered > 0 && call.params["version"] != 1 => {
                (self.upload_at, cx.check_at) = (cx.now + HOUR, 0);
            }
            (_, Err(error)) => return Err(error),
        }
        Ok(())
    }

    fn check(&mut self, cx: &mut Context<impl Crypto>) -> Result<(), Failure> {
        let listed = std::mem::take(&mut self.listed);
        if cx.keys.credential.is_empty() && !self.find_identity(cx, &listed)? {
            cx.check_at = cx.now + SECOND;
            return Ok(());
        }
        let identity = cx.own().map(|it| hex(it.identity)).ok_or(Cause::StoreInvalid)?;
        // A restore can bring back a revoked device.
        for device in listed
            .iter()
            .map(|it| it.text("device"))
            .filter(|it| cx.revoked.contains_key(&format!("{identity}{it}")))
        {
            self.stored.removals.push(device.into());
        }
        if !self.stored.removals.is_empty() {
            cx.check_at = 0;
            return Ok(());
        }
        let own = listed.iter().find(|it| it["device"] == *cx.keys.device).unwrap_or(&Value::Null);
        let (version, is_same_cluster) = (own.number("version"), self.stored.cluster == cx.cluster);
        let is_certified = own.bytes("certificate") == cx.keys.credential[..CERTIFICATE_BYTES];
        if own.is_null() && is_same_cluster {
            return Err(Cause::DeviceRemoved.into());
        } else if !is_certified {
            self.stored.is_new = true;
        } else if cx.keys.registered == 0 && self.yield_identity(cx, &listed) {
            return Ok(());
        } else if cx.keys.registered == 0 {
            cx.keys.registered = own.number("time");
        }
        let may_upload = cx.now >= self.upload_at || own.is_null();
        cx.is_listed = !may_upload || (is_certified && is_same_cluster && version == self.stored.version);
        let is_old = cx.now.abs_diff(self.stored.rotated_at) >= ROTATION;
        if may_upload && (!cx.is_listed || is_old) {
            if is_old && cx.is_listed {
                self.stored.kept_from = self.stored.rotation;
            }
            (self.stored.rotation, self.stored.rotated_at) = (self.stored.rotation + 1, cx.now);
            let (last_resort, certificate) =
                (self.new_package(cx, true), BASE64.encode(&cx.keys.credential[..CERTIFICATE_BYTES]));
            self.upload(
                cx,
                version,
                json!({"certificate": certificate, "last_resort": last_resort, "replace": true}),
            );
        } else if may_upload && own.number("key_packages") <= PACKAGES_LOW && cx.packages.len() < PRIVATE_MAX
        {
            let packages = [false; UPLOAD].map(|it| self.new_package(cx, it));
            self.upload(cx, version, json!({"key_packages": packages}));
        }
        Ok(())
    }

    fn new_package(&self, cx: &mut Context<impl Crypto>, is_last_resort: bool) -> String {
        let new = cx.crypto.key_package(&cx.keys.seed, &cx.keys.credential);
        cx.packages.insert(
            hex(&new.reference),
            PrivatePackage { private: new.private, is_last_resort, rotation: self.stored.rotation },
        );
        BASE64.encode(&new.public)
    }

    /// The version is also above that of an upload that may still be in flight.
    fn upload(&mut self, cx: &mut Context<impl Crypto>, listed_version: u64, mut params: Value) {
        self.stored.version =
            if listed_version == 0 { 1 } else { listed_version.max(self.stored.version) + 1 };
        (params["device"], params["version"]) = (json!(cx.keys.device), json!(self.stored.version));
        cx.calls.write(Lane::Account, "device_set", params);
    }

    /// The caller has read all rooms, so no Welcome waits for these keys.
    pub(crate) fn delete_old_packages(&self, cx: &mut Context<impl Crypto>) {
        cx.packages.remove_all(&|it| it.rotation < self.stored.kept_from);
    }
}
