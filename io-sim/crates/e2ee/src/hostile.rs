//! What a hostile member sends. It has the keys of one device.

use data_encoding::BASE64;
use serde_json::{Value, json};
use tigerchat_e2ee_core::crypto::{Crypto as _, Group as _, Proposals};
use tigerchat_e2ee_core::envelope::{
    COMMIT, HANDSHAKE, JOIN, PART, Payload, REVOKE, binding, digest, entry_key,
};

use crate::scenario::{Scenario, Suite, USERS};

pub(crate) const EVE: usize = USERS.len() - 1;

impl<S: Suite> Scenario<S> {
    pub(crate) fn attack(&mut self) -> Option<()> {
        let (eve, basis, noise) =
            (self.users[EVE].clone(), self.backend.basis(), self.suite.crypto().random());
        let garbage =
            Payload { check: noise.into(), cluster: noise.into(), commit: noise.into(), welcome: Vec::new() };
        let data = match self.below(14) {
            0 => {
                let body = json!({"basis": basis, "mls": self.pick(vec![Value::Null, BASE64.encode(&noise).into()]), "text": "plain"});
                self.backend.write(Some(&eve), "publish", json!({"basis": basis, "body": body}));
                return Some(());
            }
            // Once the original is erased, a device that was offline still has its key.
            1..5 => {
                let original = self.backend.log.values().rfind(|it| it["body"]["mls"].is_string())?.clone();
                let author = self.pick(vec![&eve, original["author"].as_str()?]);
                self.backend.write(
                    author,
                    "publish",
                    json!({"basis": original["body"]["basis"], "body": original["body"]}),
                );
                self.backend.write(None, "erase", json!({"seq": original["seq"]}));
                return Some(());
            }
            5 => vec![[&[self.pick(vec![0, PART, COMMIT, JOIN, REVOKE])?], &noise[..16]].concat()],
            6 => garbage.split(basis, S::PART_BYTES)?,
            7 => Payload { commit: Vec::new(), welcome: noise.into(), ..garbage }
                .split(basis, S::PART_BYTES)?,
            8..10 => return self.add_impostor(basis),
            _ => return self.send_commit(basis),
        };
        self.send_handshakes(basis, &BASE64.encode(&noise), &data);
        Some(())
    }

    /// A real commit that may remove anyone, and may misstate its binding or its result.
    fn send_commit(&mut self, basis: u64) -> Option<()> {
        let (mut crypto, store) = (self.suite.crypto(), &self.hosts[EVE].store);
        let (group, seed) = (
            store.groups(&mut crypto).pop()?,
            serde_json::from_value(store.json("keys")["seed"].take()).ok()?,
        );
        let cluster = store.json("registration")["cluster"].as_str()?.into();
        let remove =
            Vec::from_iter(self.pick(group.leaves()).map(|it| it.credential).filter(|_| self.below(2) == 0));
        let (key, lie) = (BASE64.encode(&crypto.random()), self.below(3));
        let binding = binding(HANDSHAKE, 0, basis + u64::from(lie == 1), &entry_key(&format!("{key} 0")));
        let made = group.commit(&seed, &binding, Proposals { add: &[], remove: &remove })?;
        let check = digest(&if lie == 2 { group } else { made.group }.authenticator()).into();
        self.send_handshakes(
            basis,
            &key,
            &Payload { check, cluster, commit: made.commit, welcome: Vec::new() }
                .split(basis, S::PART_BYTES)?,
        );
        self.hosts[EVE].reads_from = usize::MAX;
        Some(())
    }

    pub(crate) fn send_handshakes(&mut self, basis: u64, key: &str, parts: &[Vec<u8>]) {
        for (left, data) in (0..parts.len()).rev().zip(parts) {
            let params = json!({"idempotency_key": format!("{key} {left}"), "basis": basis, "fence": left == 0, "data": BASE64.encode(data)});
            self.backend.write(Some(&self.users[EVE]), "handshake", params);
        }
    }
}
