//! Encryption keys and signing keys.

pub mod keys;
pub mod signing;
