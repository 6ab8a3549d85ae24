//! The published test vectors of the envelope. `UPDATE_VECTORS=1` writes them.

use serde_json::{Value, json};
use tigerchat_e2ee::Mls;
use tigerchat_e2ee_core::crypto::Crypto as _;
use tigerchat_e2ee_core::envelope::{EDIT, Payload, binding, entry_key, group_prefix, hex};
use tigerchat_e2ee_core::identity::{
    Credential, device_id, identity_key, revocation, safety_number, to_code,
};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vectors.json");

#[test]
fn the_published_vectors_are_what_the_crate_computes() {
    let (mls, user, secret, seed) = (Mls::default(), "zoë", [1; 32], [2; 32]);
    let (key, identities) =
        (mls.signature_key(&seed), [secret, [3; 32]].map(|it| [hex(&identity_key(&mls, &it))]));
    let payload =
        Payload { check: vec![4; 32], cluster: vec![b'a'; 32], commit: vec![5; 100], welcome: vec![6; 80] };
    let vectors = json!({
        "identity": {
            "user": user, "secret": hex(&secret), "device_seed": hex(&seed),
            "recovery_key": to_code("recovery key", user, &secret), "identity_key": identities[0][0], "device": hex(&device_id(&key)),
            "credential": hex(&Credential::issue(&mls, &secret, user, &key)),
            "revocation": hex(&revocation(&mls, &secret, user, &device_id(&key))),
        },
        "safety_number": {
            "users": {user: identities[0], "bob": identities[1]},
            "number": safety_number([(user, &identities[0]), ("bob", &identities[1])]),
        },
        "group": {"room": "team", "epoch": 12, "basis": 7, "id": hex(format!("{}7", group_prefix("team", 12)).as_bytes())},
        "binding": {
            "kind": EDIT, "parent": 9, "basis": 7, "idempotency_key": "draft 7", "key": entry_key("draft 7"),
            "authenticated_data": hex(&binding(EDIT, 9, 7, &entry_key("draft 7"))),
        },
        "commit": {
            "check": hex(&payload.check), "cluster": "a".repeat(32), "commit": hex(&payload.commit), "welcome": hex(&payload.welcome),
            "basis": 7, "part_bytes": 120, "handshakes": Vec::from_iter(payload.split(7, 120).unwrap().iter().map(|it| hex(it))),
        },
    });
    if std::env::var_os("UPDATE_VECTORS").is_some() {
        std::fs::write(FILE, format!("{vectors:#}\n")).unwrap();
    }
    assert_eq!(serde_json::from_slice::<Value>(&std::fs::read(FILE).unwrap()).unwrap(), vectors);
}
