//! A thief with a token and the keys of a revoked device, who asks the room for all texts.

use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::json;
use tigerchat_e2ee_core::answers::{self, Ask, Spans};
use tigerchat_e2ee_core::crypto::{Crypto as _, Key};
use tigerchat_e2ee_core::envelope::group_prefix;

use crate::link::number;
use crate::scenario::{Scenario, Suite};

/// A store's record `keys`.
#[derive(Deserialize)]
struct Keys {
    user: String,
    seed: Key,
    credential: Vec<u8>,
}

impl<S: Suite> Scenario<S> {
    pub(crate) fn ask_as_thief(&mut self) -> Option<()> {
        let keys: Keys = serde_json::from_value(self.ledger.revoked_store()?.json("keys")).ok()?;
        let prefix = group_prefix(&self.backend.room, number(&self.backend.log.values().next()?["epoch"]));
        let mut crypto = self.suite.crypto();
        let seed = crypto.random();
        let ask = Ask { key: crypto.encryption_key(&seed), seqs: Spans::between(0, u64::MAX) };
        let data = answers::sign(&crypto, &keys.seed, &keys.credential, &prefix, &ask.encode());

        self.ledger.asks_of_thieves.insert(ask.key, self.ledger.forks);
        let params = json!({"basis": self.backend.basis(), "fence": false, "data": BASE64.encode(&data)});
        self.backend.write(Some(&keys.user), "handshake", params);
        self.count("asks of thieves");
        Some(())
    }
}
