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
pub(crate) struct Keys {
    pub(crate) user: String,
    pub(crate) seed: Key,
    pub(crate) credential: Vec<u8>,
}

impl<S: Suite> Scenario<S> {
    pub(crate) fn ask_as_thief(&mut self) -> Option<()> {
        let keys: Keys = serde_json::from_value(self.ledger.revoked_store()?.json("keys")).ok()?;
        self.ask_without_right(&keys, self.backend.basis())?;
        self.count("asks of thieves");
        Some(())
    }

    /// Sends an ask that no device may answer.
    pub(crate) fn ask_without_right(&mut self, keys: &Keys, basis: u64) -> Option<()> {
        let mut crypto = self.suite.crypto();
        let seed = crypto.random();
        let ask =
            Ask { key: crypto.encryption_key(&seed), seqs: Spans::between(0, u64::MAX), may_expire: false };
        self.ledger.asks_of_thieves.insert(ask.key, self.ledger.forks);
        self.send_signed(keys, basis, &ask.encode())
    }

    pub(crate) fn send_signed(&mut self, keys: &Keys, basis: u64, content: &[u8]) -> Option<()> {
        let prefix = group_prefix(&self.backend.room, number(&self.backend.log.values().next()?["epoch"]));
        let data = answers::sign(&self.suite.crypto(), &keys.seed, &keys.credential, &prefix, content);
        let params = json!({"basis": basis, "fence": false, "data": BASE64.encode(&data)});
        self.backend.write(Some(&keys.user), "handshake", params);
        Some(())
    }
}
