//! The user's own devices as the server lists them: their identities, labels and revocations, and the choice of one to evict.

use data_encoding::{BASE64, HEXLOWER};
use serde_json::Value;

use super::Account;
use crate::DAY;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::identity::{Credential, revocation, statement};
use crate::json::Members as _;

/// In bytes. Its ciphertext must fit the server's limit.
const LABEL_MAX: usize = 100;
const EVICT_AFTER_DAYS: u32 = 30;

/// The last time at which a listed device is known to have run, in Unix milliseconds.
pub(crate) fn last_use(listed: &Value) -> u64 {
    listed.number("used").max(listed.number("time")) / 1_000_000
}

impl<C: Crypto> Context<C> {
    /// `None` if the device's certificate is invalid or revoked.
    pub(super) fn identity_of(&self, listed: &Value) -> Option<String> {
        let credential = self.credential_of(&self.keys.user, listed, &|_| false)?;
        Credential::parse(&credential).map(|it| hex(it.identity))
    }

    pub(crate) fn has_revoked(&self, device: &str) -> bool {
        self.own_identity().is_some_and(|identity| self.revoked.contains_key(&(identity + device)))
    }

    /// `None` if the id is malformed.
    pub(crate) fn sign_revocation(&self, device: &str) -> Option<Vec<u8>> {
        let id = HEXLOWER.decode(device.as_bytes()).ok()?.try_into().ok()?;
        Some(revocation(&self.crypto, &self.keys.secret, &self.keys.user, &id))
    }

    /// Its public key stays secret too, so the server cannot make a label.
    fn label_seed(&self) -> Key {
        self.crypto.derive(&self.keys.secret, "tigerchat 1 label")
    }

    pub(crate) fn label_of(&self, listed: &Value) -> Option<String> {
        let encrypted = Some(listed.bytes("label")).filter(|it| !it.is_empty())?;
        let info = statement("label", &self.keys.user, listed.text("device").as_bytes());
        String::from_utf8(self.crypto.decrypt(&self.label_seed(), &info, &encrypted)?).ok()
    }

    /// The encrypted label of this device, unless the server has it.
    pub(super) fn new_label(&mut self, own: &Value) -> Option<String> {
        let whole = self.options.label.as_deref()?;
        let label = (0..=LABEL_MAX).rev().find_map(|end| whole.get(..end))?;
        if self.label_of(own).as_deref() == Some(label) {
            return None;
        }

        let key = self.crypto.encryption_key(&self.label_seed());
        let info = statement("label", &self.keys.user, self.keys.device.as_bytes());
        Some(BASE64.encode(&self.crypto.encrypt(&key, &info, label.as_bytes())?))
    }
}

impl Account {
    /// The device that gives up its place when the user has too many.
    pub(crate) fn choose_eviction(&self, cx: &Context<impl Crypto>, listed: &[Value]) -> Option<String> {
        let age = u64::from(cx.options.evict_after_days.unwrap_or(EVICT_AFTER_DAYS)) * DAY;
        // An old device without a time of use may still be in daily use.
        let is_dated = |it: &Value| it.number("used") > 0 || it["idle"] == true;
        let is_unused = |it: &&Value| age == 0 || (is_dated(it) && last_use(it) + age <= cx.now);

        let others = listed.iter().filter(|it| it["device"] != *cx.keys.device);
        let unwanted = others.clone().find(|it| self.is_unwanted(cx, it));
        let chosen = unwanted.or_else(|| others.filter(is_unused).min_by_key(|it| last_use(it)))?;
        Some(chosen.text("device").into())
    }
}
