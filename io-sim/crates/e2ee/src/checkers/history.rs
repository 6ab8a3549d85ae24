//! The `encrypted-history` checker (I132): a link and the backup bring each text unchanged to a new device, and the backup takes no
//! text after a revocation until the application accepts that.

use tigerchat_e2ee_core::crypto::{Crypto, Key};
use tigerchat_e2ee_core::envelope::hex;
use tigerchat_e2ee_core::{Call, Text};

use super::{Verdict, require};
use crate::host::{Host, Store};

const NAME: &str = "encrypted-history";

pub(crate) fn check_successor(expected: &[Text], store: &Store) -> Verdict {
    for text in expected.iter().filter(|it| it.body.is_some()) {
        let copy = store.texts.get(&text.seq);
        // Another device may have backed up the verified form of a forwarded text.
        let is_equal =
            |it: &Text| it.body == text.body && (it.identity == text.identity || text.forwarded_by.is_some());
        require(NAME, copy.is_some_and(is_equal), || format!("the new device has {copy:?} for {text:?}"))?;
    }
    Ok(())
}

/// The successor's store shows what the backup has, also from devices that are gone.
pub(crate) fn check_reader(successor: &Store, host: &Host<impl Crypto>) -> Verdict {
    for text in successor.texts.values().filter(|it| it.body.is_some()) {
        let copy = host.store.texts.get(&text.seq);
        require(NAME, copy.is_some_and(|it| it.body == text.body), || {
            format!("the device {} has {copy:?}, although its backup has {text:?}", host.id)
        })?;
    }
    Ok(())
}

/// It finds the backup as a thief of the store would.
pub(crate) fn check_paused(crypto: &impl Crypto, store: &Store, call: &Call) -> Verdict {
    if call.method != "publish" {
        return Ok(());
    }

    let secret: Key =
        serde_json::from_value(store.json("keys")["secret"].take()).expect("it has an identity");
    let name = crypto.derive(&crypto.derive(&secret, "tigerchat 1 backup"), "tigerchat 1 vault name");
    let is_backup = call.params["room"] == format!("tigerchat.vault.{}", hex(&name[..16]));
    require(NAME, !is_backup, || format!("a revoked device can read {call:?}"))
}
