//! The interface for encryption at rest. The IO layer supplies the ciphers. See
//! `docs/internals/decisions/0010-sealing.md`.
//!
//! Invariant: each write has its own key, derived from the file key and a fresh random salt, and
//! each sector of the write has its own nonce. No key and nonce are ever reused together, even
//! after truncation, restore or cloning (H41).

use alloc::sync::Arc;
use core::fmt;

use super::layout::PAYLOAD;
use crate::wire::codec::{Malformed, Reader};

/// Bytes of a salt. A tag has the same size.
pub const SALT: usize = 16;
pub const TAG: usize = 16;
/// Bytes of associated data that a tag covers in addition to the payload: see [`super::sector`].
pub const BOUND: usize = 60;

/// Encryption with the file key of one data file. `Debug` must not reveal secrets.
pub trait Sealing: fmt::Debug + Send + Sync {
    /// Generates a random salt for one write. It must never repeat.
    fn draw_salt(&self) -> [u8; SALT];

    /// Derives the key of the write with this salt and passes it to `with`.
    fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey));

    /// A check value that identifies the file key without revealing it.
    fn check(&self) -> [u8; 8];

    /// The previous file key during a [rotation](super::rotation). It is used only to decrypt.
    fn before(&self) -> Option<&dyn Sealing> {
        None
    }
}

/// A wrapper that hides the previous key once a rotation has finished.
#[derive(Debug)]
pub(crate) struct Alone(pub(crate) Arc<dyn Sealing>);

impl Sealing for Alone {
    fn draw_salt(&self) -> [u8; SALT] {
        self.0.draw_salt()
    }
    fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey)) {
        self.0.with_key(salt, with);
    }
    fn check(&self) -> [u8; 8] {
        self.0.check()
    }
}

/// The key of one write.
pub trait SectorKey {
    /// Encrypts a payload in place and returns its tag.
    fn seal(&self, nonce: u32, bound: &[u8; BOUND], payload: &mut [u8; PAYLOAD]) -> [u8; TAG];

    /// Decrypts a payload in place. Returns false if authentication fails, leaving the bytes
    /// unspecified.
    #[must_use]
    fn open(&self, nonce: u32, bound: &[u8; BOUND], tag: &[u8; TAG], payload: &mut [u8; PAYLOAD]) -> bool;
}

/// A data file's encryption, or `None` if it is not encrypted.
pub type Sealer = Option<Arc<dyn Sealing>>;

/// The key material in the superblock of an encrypted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The id of the master key that wraps the file key. It is derived from that key and does not
    /// reveal it.
    pub master: [u8; 8],
    /// The [check value](Sealing::check) of the file key.
    pub check: [u8; 8],
    /// The file key, encrypted with the master key. Opaque to core.
    pub wrapped: [u8; WRAPPED],
    /// The previous file key during a rotation. A file with two keys has its own format version.
    pub before: Option<NodeKeyBefore>,
}

/// The file key being rotated out, wrapped by the same master key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeKeyBefore {
    pub check: [u8; 8],
    pub wrapped: [u8; WRAPPED],
}

/// Bytes of a wrapped file key: salt 16, key 32, tag 16.
pub const WRAPPED: usize = SALT + 32 + TAG;

impl Envelope {
    pub(super) fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
        out.extend_from_slice(&self.master);
        out.extend_from_slice(&self.check);
        out.extend_from_slice(&self.wrapped);
        if let Some(before) = &self.before {
            out.extend_from_slice(&before.check);
            out.extend_from_slice(&before.wrapped);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>, has_before: bool) -> Result<Self, Malformed> {
        let (master, check, wrapped) = (reader.array()?, reader.array()?, reader.array()?);
        let mut before = || Ok(NodeKeyBefore { check: reader.array()?, wrapped: reader.array()? });
        let before = if has_before { Some(before()?) } else { None };
        Ok(Self { master, check, wrapped, before })
    }
}

/// Why a key does not match a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrongKey {
    /// The file is encrypted, but no key was given.
    Missing { master: [u8; 8] },
    /// A key was given, but the file is not encrypted.
    NotSealed,
    /// The key is not this file's key.
    Another { master: [u8; 8] },
}

impl fmt::Display for WrongKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing { master } => {
                write!(f, "the file is encrypted: expected master key {}, found none", KeyId(master))
            }
            Self::NotSealed => f.write_str("a key was given, but the file is not encrypted"),
            Self::Another { master } => {
                write!(f, "wrong key: expected the file key wrapped by master key {}", KeyId(master))
            }
        }
    }
}

/// Displays the id of a master key in hexadecimal.
#[derive(Clone, Copy, Debug)]
pub struct KeyId<'a>(pub &'a [u8; 8]);

impl fmt::Display for KeyId<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Checks that the given keys are exactly those of the file.
pub(crate) fn must_fit(envelope: Option<&Envelope>, sealing: Option<&dyn Sealing>) -> Result<(), WrongKey> {
    match (envelope, sealing) {
        (None, None) => Ok(()),
        (None, Some(_)) => Err(WrongKey::NotSealed),
        (Some(envelope), None) => Err(WrongKey::Missing { master: envelope.master }),
        (Some(envelope), Some(sealing))
            if sealing.check() == envelope.check
                && sealing.before().map(Sealing::check) == envelope.before.map(|before| before.check) =>
        {
            Ok(())
        }
        (Some(envelope), Some(_)) => Err(WrongKey::Another { master: envelope.master }),
    }
}

/// An insecure cipher for this crate's tests. Its tag depends on every bit of the key, nonce,
/// payload and associated data.
#[cfg(test)]
pub(crate) mod fake {
    use super::*;
    use crate::sha256::Sha256;
    use core::sync::atomic::{AtomicU64, Ordering};

    #[derive(Debug)]
    pub(crate) struct FakeCipher {
        node: u64,
        salts: AtomicU64,
        before: Option<alloc::boxed::Box<Self>>,
    }

    impl FakeCipher {
        pub(crate) fn new(node: u64) -> Self {
            Self { node, salts: AtomicU64::new(0), before: None }
        }

        /// The next key in a rotation, which can also decrypt what `before` encrypted.
        pub(crate) fn after(before: Self) -> Self {
            let node = before.node + 1;
            Self { before: Some(alloc::boxed::Box::new(Self { before: None, ..before })), ..Self::new(node) }
        }
    }

    impl Sealing for FakeCipher {
        fn draw_salt(&self) -> [u8; SALT] {
            (u128::from(self.salts.fetch_add(1, Ordering::Relaxed)) | 1 << 100).to_le_bytes()
        }
        fn with_key(&self, salt: &[u8; SALT], with: &mut dyn FnMut(&dyn SectorKey)) {
            with(&FakeKey(Sha256::new().chain_update(self.node.to_le_bytes()).chain_update(salt)));
        }
        fn check(&self) -> [u8; 8] {
            (!self.node).to_le_bytes()
        }
        fn before(&self) -> Option<&dyn Sealing> {
            self.before.as_deref().map(|before| before as &dyn Sealing)
        }
    }

    struct FakeKey(Sha256);

    impl FakeKey {
        fn tag(&self, nonce: u32, bound: &[u8; BOUND], sealed: &[u8; PAYLOAD]) -> [u8; TAG] {
            let hash = self.0.clone().chain_update(nonce.to_le_bytes()).chain_update(bound);
            let digest: [u8; 32] = hash.chain_update(sealed).finalize();
            *digest.first_chunk().expect("32 bytes hold 16")
        }
        fn flip(&self, nonce: u32, payload: &mut [u8; PAYLOAD]) {
            let stream: [u8; 32] =
                self.0.clone().chain_update([0xFF]).chain_update(nonce.to_le_bytes()).finalize();
            payload.iter_mut().zip(stream.iter().cycle()).for_each(|(byte, other)| *byte ^= other);
        }
    }

    impl SectorKey for FakeKey {
        fn seal(&self, nonce: u32, bound: &[u8; BOUND], payload: &mut [u8; PAYLOAD]) -> [u8; TAG] {
            self.flip(nonce, payload);
            self.tag(nonce, bound, payload)
        }
        fn open(
            &self,
            nonce: u32,
            bound: &[u8; BOUND],
            tag: &[u8; TAG],
            payload: &mut [u8; PAYLOAD],
        ) -> bool {
            let is_valid = self.tag(nonce, bound, payload) == *tag;
            self.flip(nonce, payload);
            is_valid
        }
    }
}
