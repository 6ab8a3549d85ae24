//! The inner encryption of a text's copy that the server stores. The caller also encrypts the copy for its recipient.
//!
//! Invariant: the key needs the MLS message of the text's entry. Once that is erased or has expired, nobody can read the copy.

use serde_json::Value;

use crate::crypto::{Crypto, Key};
use crate::envelope::digest;
use crate::json::Members as _;

const LABEL: &str = "tigerchat 1 copy";

/// `None` if the entry has no MLS message, such as after its erasure.
pub fn key(crypto: &impl Crypto, entry: &Value) -> Option<Key> {
    let message = entry["body"].bytes("mls");
    if message.is_empty() || entry["erased"] == true {
        return None;
    }

    // The label separates this digest from any that outlives the body.
    Some(crypto.derive(&digest(&[LABEL.as_bytes(), &message].concat()), LABEL))
}

pub fn encrypt(crypto: &mut impl Crypto, entry: &Value, plain: &[u8]) -> Option<Vec<u8>> {
    let key = key(crypto, entry)?;
    crypto.encrypt_symmetric(&key, &[], plain)
}

pub fn decrypt(crypto: &impl Crypto, entry: &Value, copy: &[u8]) -> Option<Vec<u8>> {
    crypto.decrypt_symmetric(&key(crypto, entry)?, &[], copy)
}
