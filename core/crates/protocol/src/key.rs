//! Idempotency keys.

use crate::sha256::Sha256;

/// Maximum lead of an idempotency key's timestamp over the op's, in milliseconds.
pub const KEY_AHEAD_MS: u64 = 60_000;

/// The first bytes of a key that has no time. As a time they are after the year 10,000.
const OPAQUE: [u8; 2] = [0xff; 2];

/// A client's idempotency key: 48 bits of Unix milliseconds (big-endian), then randomness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub [u8; 16]);

impl Key {
    #[must_use]
    #[inline]
    pub fn new(unix_ms: u64, random: [u8; 10]) -> Self {
        let mut key = [0; 16];
        key[..6].copy_from_slice(&unix_ms.to_be_bytes()[2..]);
        key[6..].copy_from_slice(&random);
        Self(key)
    }

    /// The key's creation time in Unix milliseconds, by the client's server-corrected clock.
    #[must_use]
    #[inline]
    pub fn unix_ms(&self) -> u64 {
        self.0[..6].iter().fold(0, |ms, byte| ms << 8 | u64::from(*byte))
    }

    /// The key for a client's arbitrary string. The shard ages it from its commit.
    #[must_use]
    pub fn opaque(text: &str) -> Self {
        let mut key = *Sha256::digest(text.as_bytes()).first_chunk().expect("32 bytes");
        key[..OPAQUE.len()].copy_from_slice(&OPAQUE);
        Self(key)
    }

    #[must_use]
    #[inline]
    pub fn is_opaque(&self) -> bool {
        self.0.starts_with(&OPAQUE)
    }
}
