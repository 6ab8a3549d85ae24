//! What the protocol relies on in the binding to OpenMLS.

use openmls::prelude::tls_codec::Serialize as _;
use openmls::prelude::{BasicCredential, Ciphersuite, CredentialWithKey, KeyPackage, SignatureScheme};
use openmls_traits::signatures::{Signer, SignerError};
use tigerchat_e2ee::Mls;
use tigerchat_e2ee_core::crypto::{Crypto, Group as _, Key, Proposals, Rejection};

const ADA: &Key = &[1; 32];
const BOB: &Key = &[2; 32];

fn pair() -> [<Mls as Crypto>::Group; 2] {
    let mut mls = Mls::default();
    let package = mls.key_package(BOB, b"bob");
    let made = mls
        .create_group(ADA, b"ada", b"id")
        .commit(ADA, b"", Proposals { add: &[package.public], remove: &[] })
        .unwrap();
    [made.group, mls.join_group(&made.welcome, &package.private).unwrap().content]
}

#[test]
fn a_message_with_a_forged_sender_does_not_use_up_their_key() {
    let [mut ada, mut bob] = pair();
    // Every member can derive every other's message keys, but not their signature key.
    let forged = Mls::default().load_group(ada.take_changes()).unwrap().encrypt(BOB, b"", b"forged").unwrap();
    assert_eq!(bob.decrypt(&forged).unwrap_err(), Rejection::Invalid);
    let real = ada.encrypt(ADA, b"", b"real").unwrap();
    assert_eq!(bob.decrypt(&real).unwrap().content, b"real");
    assert_eq!(
        [bob.decrypt(&real).unwrap_err(), ada.decrypt(&real).unwrap_err()],
        [Rejection::Invalid, Rejection::NotForUs]
    );
}

#[test]
fn a_message_or_a_commit_with_any_byte_changed_is_rejected() {
    let [mut ada, mut bob] = pair();
    let (message, commit) = (
        ada.encrypt(ADA, b"data", b"text").unwrap(),
        ada.commit(ADA, b"data", Proposals::default()).unwrap().commit,
    );
    let changed = |bytes: &[u8], at: usize| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat();
    assert!((0..message.len()).all(|at| bob.decrypt(&changed(&message, at)).is_err()));
    assert!((0..commit.len()).all(|at| bob.follow(&changed(&commit, at)).is_err()));
    assert!(bob.decrypt(&commit).is_err() && bob.follow(&message).is_err());
    assert!(bob.decrypt(&message).is_ok() && bob.follow(&commit).is_ok());
}

#[test]
fn the_size_of_a_message_grows_in_steps() {
    let [ada, bob] = pair();
    for (mut group, seed) in [(ada, ADA), (bob, BOB)] {
        let sizes = [2, 3, 170, 180].map(|size| group.encrypt(seed, b"", &vec![b'x'; size]).unwrap().len());
        assert_eq!(sizes.map(|it| it - sizes[0]), [0, 0, 0, 256]);
    }
}

#[test]
fn a_group_with_a_damaged_record_is_not_loaded() {
    let records = pair()[0].take_changes();
    for name in records.keys() {
        let mut damaged = records.clone();
        damaged.get_mut(name).unwrap().pop();
        assert!(Mls::default().load_group(damaged).is_none(), "{name}");
    }
}

#[test]
fn a_package_that_expires_is_refused() {
    struct Bob;
    impl Signer for Bob {
        fn sign(&self, payload: &[u8]) -> Result<Vec<u8>, SignerError> {
            Ok(Mls::default().sign(BOB, payload).into())
        }

        fn signature_scheme(&self) -> SignatureScheme {
            SignatureScheme::ED25519
        }
    }
    let (mls, provider) = (Mls::default(), openmls_rust_crypto::OpenMlsRustCrypto::default());
    let credential = CredentialWithKey {
        credential: BasicCredential::new(b"bob".into()).into(),
        signature_key: mls.signature_key(BOB)[..].into(),
    };
    let bundle =
        KeyPackage::builder().build(Ciphersuite::try_from(1).unwrap(), &provider, &Bob, credential).unwrap();
    assert_eq!(mls.package_leaf(&bundle.key_package().tls_serialize_detached().unwrap()), None);
}
