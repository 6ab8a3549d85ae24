//! What OpenMLS needs around it: primitives, a signer, and a storage that lasts for one operation.

use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signer as _, SigningKey};
use openmls::prelude::tls_codec::Deserialize;
use openmls::prelude::{Ciphersuite, SignatureScheme};
use openmls_rust_crypto::{MemoryStorage, RustCrypto};
use openmls_traits::OpenMlsProvider;
use openmls_traits::signatures::{Signer, SignerError};
use tigerchat_e2ee_core::Records;
use tigerchat_e2ee_core::crypto::Key;

pub(super) const SUITE: Ciphersuite = Ciphersuite::MLS_128_DHKEMX25519_AES128GCM_SHA256_Ed25519;

/// In a debug build, the codec panics at some invalid lengths.
pub(super) fn parse<T: Deserialize>(bytes: &[u8]) -> Option<T> {
    std::panic::catch_unwind(|| T::tls_deserialize_exact(bytes).ok()).ok()?
}

#[derive(Default)]
pub(super) struct Provider {
    crypto: RustCrypto,
    storage: MemoryStorage,
}

impl Provider {
    /// `None` if a record is damaged. The library's storage would panic at it.
    pub(super) fn with(records: &Records) -> Option<Self> {
        let mut provider = Self::default();
        for (name, value) in records {
            provider
                .storage
                .values
                .get_mut()
                .ok()?
                .insert(BASE64URL_NOPAD.decode(name.as_bytes()).ok()?, checked(value)?.into());
        }
        Some(provider)
    }

    pub(super) fn into_records(self) -> Records {
        let (values, mut records) =
            (self.storage.values.into_inner().expect("nothing has panicked"), Records::new());
        records.extend(
            values.into_iter().map(|(key, value)| (BASE64URL_NOPAD.encode(&key), with_checksum(&value))),
        );
        records
    }
}

/// The hexadecimal digits of a CRC-32.
const CHECKSUM: usize = 8;

fn with_checksum(json: &[u8]) -> String {
    format!("{:08x}{}", crc32fast::hash(json), str::from_utf8(json).expect("it is JSON"))
}

fn checked(record: &str) -> Option<&str> {
    let (sum, json) = record.split_at_checked(CHECKSUM)?;
    (u32::from_str_radix(sum, 16) == Ok(crc32fast::hash(json.as_bytes()))).then_some(json)
}

impl OpenMlsProvider for Provider {
    type CryptoProvider = RustCrypto;
    type RandProvider = RustCrypto;
    type StorageProvider = MemoryStorage;

    fn storage(&self) -> &MemoryStorage {
        &self.storage
    }

    fn crypto(&self) -> &RustCrypto {
        &self.crypto
    }

    fn rand(&self) -> &RustCrypto {
        &self.crypto
    }
}

pub(super) struct Seed<'a>(pub(super) &'a Key);

impl Signer for Seed<'_> {
    fn sign(&self, payload: &[u8]) -> Result<Vec<u8>, SignerError> {
        Ok(SigningKey::from_bytes(self.0).sign(payload).to_vec())
    }

    fn signature_scheme(&self) -> SignatureScheme {
        SUITE.signature_algorithm()
    }
}
