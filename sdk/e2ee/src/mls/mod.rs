//! The cryptography of a device: OpenMLS in cipher suite 1.
//!
//! Invariant: no verdict depends on the clock. OpenMLS compares a key package's lifetime with it, so only packages that are
//! valid at all times are accepted.

mod group;
mod provider;

use std::fmt;

use ed25519_dalek::{Signer as _, SigningKey};
use openmls::prelude::tls_codec::Serialize as _;
use openmls::prelude::{
    BasicCredential, Capabilities, CredentialType, CredentialWithKey, GroupId, HpkeCiphertext, HpkeKeyPair,
    KeyPackage, KeyPackageIn, Lifetime, MlsGroup, MlsGroupJoinConfig, OpenMlsCrypto as _, OpenMlsRand as _,
    PURE_PLAINTEXT_WIRE_FORMAT_POLICY, ProtocolVersion, SenderRatchetConfiguration, StagedWelcome, Welcome,
};
use openmls_rust_crypto::RustCrypto;
use tigerchat_e2ee_core::Records;
use tigerchat_e2ee_core::crypto::{self, Crypto, Key, Leaf, Signed};

use self::group::Epoch;
use self::provider::{Provider, SUITE, Seed, parse};

/// The encrypted content of a message is a multiple of this many bytes.
const PADDING: usize = 256;

/// The cryptography for a [`Device`](crate::Device). It uses the system's randomness.
#[derive(Default)]
pub struct Mls(RustCrypto);

impl fmt::Debug for Mls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Mls")
    }
}

fn unbounded() -> Lifetime {
    Lifetime::init(0, u64::MAX)
}

fn capabilities() -> Capabilities {
    Capabilities::new(None, Some(&[SUITE]), None, None, Some(&[CredentialType::Basic]))
}

/// The log has each sender's messages in order, so no key of a skipped one is kept.
fn ratchet() -> SenderRatchetConfiguration {
    SenderRatchetConfiguration::new(0, 1_000)
}

fn config() -> MlsGroupJoinConfig {
    MlsGroupJoinConfig::builder()
        .wire_format_policy(PURE_PLAINTEXT_WIRE_FORMAT_POLICY)
        .sender_ratchet_configuration(ratchet())
        .use_ratchet_tree_extension(true)
        .padding_size(PADDING)
        .build()
}

fn read_package(crypto: &RustCrypto, bytes: &[u8]) -> Option<KeyPackage> {
    let package = parse::<KeyPackageIn>(bytes)?.validate(crypto, ProtocolVersion::Mls10).ok()?;
    (package.ciphersuite() == SUITE && *package.life_time() == unbounded()).then_some(package)
}

impl Mls {
    fn hpke_pair(&self, seed: &Key) -> HpkeKeyPair {
        self.0.derive_hpke_keypair(SUITE.hpke_config(), seed).expect("every seed gives a key of X25519")
    }

    fn credential(&self, seed: &Key, credential: &[u8]) -> CredentialWithKey {
        CredentialWithKey {
            credential: BasicCredential::new(credential.into()).into(),
            signature_key: self.signature_key(seed)[..].into(),
        }
    }
}

impl Crypto for Mls {
    type Group = Epoch;

    fn random(&mut self) -> Key {
        self.0.random_array().expect("the generator is seeded")
    }

    fn derive(&self, secret: &Key, label: &str) -> Key {
        let key = self.0.hkdf_expand(SUITE.hash_algorithm(), secret, label.as_bytes(), size_of::<Key>());
        key.ok().and_then(|it| it.as_slice().try_into().ok()).expect("the lengths are valid")
    }

    fn signature_key(&self, seed: &Key) -> Key {
        SigningKey::from_bytes(seed).verifying_key().to_bytes()
    }

    fn sign(&self, seed: &Key, message: &[u8]) -> [u8; 64] {
        SigningKey::from_bytes(seed).sign(message).to_bytes()
    }

    fn verify(&self, key: &Key, message: &[u8], signature: &[u8]) -> bool {
        self.0.verify_signature(SUITE.signature_algorithm(), message, key, signature).is_ok()
    }

    fn encryption_key(&self, seed: &Key) -> Key {
        self.hpke_pair(seed).public.try_into().expect("32 bytes")
    }

    fn encrypt(&mut self, key: &Key, info: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        self.0.hpke_seal(SUITE.hpke_config(), key, info, &[], plain).ok()?.tls_serialize_detached().ok()
    }

    fn decrypt(&self, seed: &Key, info: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let encrypted = parse::<HpkeCiphertext>(encrypted)?;
        self.0.hpke_open(SUITE.hpke_config(), &encrypted, &self.hpke_pair(seed).private, info, &[]).ok()
    }

    fn encrypt_symmetric(&mut self, key: &Key, associated: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
        let key = &key[..SUITE.aead_key_length()];
        let nonce = &self.random()[..SUITE.aead_nonce_length()];
        let encrypted = self.0.aead_encrypt(SUITE.aead_algorithm(), key, plain, nonce, associated).ok()?;
        Some([nonce, &encrypted].concat())
    }

    fn decrypt_symmetric(&self, key: &Key, associated: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let key = &key[..SUITE.aead_key_length()];
        let (nonce, encrypted) = encrypted.split_at_checked(SUITE.aead_nonce_length())?;
        self.0.aead_decrypt(SUITE.aead_algorithm(), key, encrypted, nonce, associated).ok()
    }

    fn key_package(&mut self, seed: &Key, credential: &[u8]) -> crypto::KeyPackage {
        let (provider, builder) = (
            Provider::default(),
            KeyPackage::builder().key_package_lifetime(unbounded()).leaf_node_capabilities(capabilities()),
        );
        let build = || {
            let bundle =
                builder.build(SUITE, &provider, &Seed(seed), self.credential(seed, credential)).ok()?;
            Some(crypto::KeyPackage {
                public: bundle.key_package().tls_serialize_detached().ok()?,
                reference: bundle.key_package().hash_ref(&self.0).ok()?.as_slice().into(),
                private: serde_json::to_string(&provider.into_records()).ok()?,
            })
        };
        build().expect("the suite is supported")
    }

    fn package_leaf(&self, package: &[u8]) -> Option<Leaf> {
        let package = read_package(&self.0, package)?;
        let leaf = package.leaf_node();
        Some(Leaf {
            credential: leaf.credential().serialized_content().into(),
            signature_key: leaf.signature_key().as_slice().into(),
        })
    }

    fn create_group(&mut self, seed: &Key, credential: &[u8], id: &[u8]) -> Epoch {
        let provider = Provider::default();
        let group = MlsGroup::builder()
            .with_group_id(GroupId::from_slice(id))
            .ciphersuite(SUITE)
            .with_capabilities(capabilities())
            .lifetime(unbounded())
            .with_wire_format_policy(PURE_PLAINTEXT_WIRE_FORMAT_POLICY)
            .sender_ratchet_configuration(ratchet())
            .use_ratchet_tree_extension(true)
            .build(&provider, &Seed(seed), self.credential(seed, credential));
        Epoch::new(group.expect("the suite is supported"), provider)
    }

    fn recipients(&self, welcome: &[u8]) -> Vec<Vec<u8>> {
        parse::<Welcome>(welcome)
            .iter()
            .flat_map(Welcome::secrets)
            .map(|it| it.new_member().as_slice().into())
            .collect()
    }

    fn join_group(&mut self, welcome: &[u8], private: &str) -> Option<Signed<Epoch>> {
        let provider = Provider::with(&serde_json::from_str(private).ok()?)?;
        let staged = StagedWelcome::build_from_welcome(&provider, &config(), parse::<Welcome>(welcome)?)
            .ok()?
            .skip_lifetime_validation()
            .build()
            .ok()?;
        let sender = staged.welcome_sender().ok()?.credential().serialized_content().into();
        // An extension could demand capabilities that keep other devices out.
        let group = staged.into_group(&provider).ok().filter(|it| it.extensions().iter().next().is_none())?;
        Some(Signed { sender, binding: group.group_id().to_vec(), content: Epoch::new(group, provider) })
    }

    fn load_group(&mut self, records: Records) -> Option<Epoch> {
        Epoch::load(records)
    }
}
