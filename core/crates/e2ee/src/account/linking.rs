//! How a new device gets its user's identity.

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::Account;
use crate::api::Event;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::failure::Cause;
use crate::history::{Role, Source, backup_secret, link_secret};
use crate::identity::{Credential, GRANT, device_id, from_code, identity_key, statement, to_code};
use crate::json::Members as _;

pub(crate) const RECOVERY_KEY: &str = "recovery key";
const LINK: &str = "link";

impl Account {
    /// Issues the device's credential, or returns false while it waits to be linked.
    pub(super) fn find_identity(
        &mut self,
        cx: &mut Context<impl Crypto>,
        listed: &[Value],
    ) -> Result<bool, Cause> {
        let user = cx.keys.user.clone();
        let others = Vec::from_iter(listed.iter().filter_map(|it| cx.credential_of(&user, it, &|_| false)));
        // The user may have saved the recovery key of devices that were removed, or that a restore has lost.
        let is_first = others.is_empty() && self.listed["had_devices"] != true && !self.has_shown_code;
        if self.stored.is_key_unsaved {
            // An earlier attempt has made an identity that was not kept.
            self.stored.is_key_unsaved = false;
            self.stored.siblings.replaced.clear();
        }

        let secret = if let Some(code) = &cx.options.recovery_key {
            let is_theirs = |secret: &Key| {
                let identity = identity_key(&cx.crypto, secret);
                others.is_empty()
                    || others.iter().filter_map(|it| Credential::parse(it)).any(|it| *it.identity == identity)
            };
            let secret =
                from_code(RECOVERY_KEY, &user, code).filter(is_theirs).ok_or(Cause::RecoveryKeyInvalid)?;
            self.history_source =
                Some(Source { secret: backup_secret(&cx.crypto, &secret), role: Role::Restore });
            secret
        } else if is_first || cx.options.new_identity {
            self.replace_devices(cx, listed);
            self.stored.is_key_unsaved = true;
            cx.crypto.random()
        } else if cx.options.link {
            let Some(secret) = self.take_grant(cx, listed) else { return Ok(false) };
            secret
        } else {
            return Err(Cause::LinkRequired);
        };
        let credential =
            Credential::issue(&cx.crypto, &secret, &user, &cx.crypto.signature_key(&cx.keys.seed));
        cx.keys.secret = secret;
        cx.keys.credential.clone_from(&credential);
        cx.pin(&user, &[credential], true);
        Ok(true)
    }

    fn replace_devices(&mut self, cx: &Context<impl Crypto>, listed: &[Value]) {
        for other in listed.iter().filter(|it| it["device"] != *cx.keys.device) {
            if let Some(identity) = cx.identity_of(other) {
                self.stored.siblings.replaced.push(identity);
                self.remove_permanently(cx, other.text("device"));
            } else {
                self.stored.removals.push(other.text("device").into());
            }
        }
    }

    /// Of first devices that register at once, the earliest keeps its identity. Any other removes itself and starts over.
    pub(super) fn yield_identity(&mut self, cx: &mut Context<impl Crypto>, listed: &[Value]) -> bool {
        let user = cx.keys.user.clone();
        let certified = listed.iter().filter_map(|it| {
            Some(((it.number("time"), it.text("device")), cx.credential_of(&user, it, &|_| false)?))
        });
        let first = certified.min().map(|it| it.1);
        let identity = |credential: &[u8]| Credential::parse(credential).map(|it| *it.identity);
        let is_other = |it: &Vec<u8>| identity(it) != identity(&cx.keys.credential);
        let has_own = |it: &Value| {
            it["device"] != *cx.keys.device
                && cx.credential_of(&user, it, &|_| false).is_some_and(|it| !is_other(&it))
        };
        let is_chosen =
            cx.options.recovery_key.is_some() || cx.options.new_identity || listed.iter().any(has_own);
        if is_chosen || !first.as_ref().is_some_and(is_other) {
            return false;
        }
        self.stored.removals.push(cx.keys.device.clone());
        (self.stored.version, self.stored.cluster, cx.check_at) = (0, String::new(), 0);
        (cx.keys.secret, cx.keys.credential) = Default::default();
        cx.pins.remove_all(&|_| true);
        true
    }

    /// The server cannot forge a grant, because it never sees the key in the code.
    fn take_grant(&mut self, cx: &mut Context<impl Crypto>, listed: &[Value]) -> Option<Key> {
        let (seed, id) = (
            cx.crypto.derive(&cx.keys.seed, "tigerchat 1 link"),
            device_id(&cx.crypto.signature_key(&cx.keys.seed)),
        );
        let Some(own) = listed.iter().find(|it| it["device"] == *cx.keys.device) else {
            if !std::mem::replace(&mut self.has_shown_code, true) {
                cx.emit(Event::LinkCode {
                    code: to_code(LINK, &cx.keys.user, &[&id[..], &cx.crypto.encryption_key(&seed)].concat()),
                });
            }
            return None;
        };

        let secret = cx
            .crypto
            .decrypt(
                &seed,
                &statement(LINK, &cx.keys.user, &id),
                own.bytes("certificate").strip_prefix(&[GRANT])?,
            )?
            .try_into()
            .ok()?;
        let history = link_secret(&cx.crypto, &secret, &cx.crypto.encryption_key(&seed));
        self.history_source = Some(Source { secret: history, role: Role::Receiver });
        Some(secret)
    }
}

pub(crate) struct Grant {
    /// The fields of its `device_set`.
    pub(crate) params: Value,
    pub(crate) history_secret: Key,
}

/// Passes the identity to the device with this code, unless that is revoked.
pub(crate) fn grant(cx: &mut Context<impl Crypto>, code: &str) -> Option<Grant> {
    let bytes: [u8; 48] = from_code(LINK, &cx.keys.user, code)?;
    let (id, key) = bytes.split_last_chunk()?;
    if cx.revoked.contains_key(&(hex(cx.own()?.identity) + &hex(id))) {
        return None;
    }
    let encrypted = cx.crypto.encrypt(key, &statement(LINK, &cx.keys.user, id), &cx.keys.secret)?;
    Some(Grant {
        params: json!({"device": hex(id), "version": 1, "certificate": BASE64.encode(&[&[GRANT], &encrypted[..]].concat())}),
        history_secret: link_secret(&cx.crypto, &cx.keys.secret, key),
    })
}
