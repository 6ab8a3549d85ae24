//! A backend that writes, asks and answers as an honest user under an identity of its own. The hostile member adds its leaf to the group.

use data_encoding::BASE64;
use serde_json::json;
use tigerchat_e2ee_core::answers::{self, Answer, Ask, Spans};
use tigerchat_e2ee_core::crypto::{Crypto as _, Group as _, Proposals};
use tigerchat_e2ee_core::envelope::{HANDSHAKE, MESSAGE, Payload, binding, digest, entry_key, hex};
use tigerchat_e2ee_core::identity::{Credential, identity_key};

use crate::backend::Written;
use crate::checkers::authors::forged_body;
use crate::hostile::EVE;
use crate::link::{bytes, number};
use crate::scenario::{Scenario, Suite};
use crate::thief::Keys;

/// An impostor answers this many of the latest asks.
const ASKS_ANSWERED: usize = 2;

/// A leaf whose commit is in flight.
pub(crate) struct Impostor {
    keys: Keys,
    identity: String,
    welcome: Vec<u8>,
    private_package: String,
    /// The idempotency key of the commit's fence.
    fence_key: String,
}

impl<S: Suite> Scenario<S> {
    pub(crate) fn add_impostor(&mut self, basis: u64) -> Option<()> {
        let mut crypto = self.suite.crypto();
        let store = &self.hosts[EVE].store;
        let group = store.groups(&mut crypto).pop()?;
        let eves_seed = serde_json::from_value(store.json("keys")["seed"].take()).ok()?;
        let cluster = store.json("registration")["cluster"].as_str()?.into();

        // Each device that can follow the commit knows the real identity of a user in the group.
        let user = Credential::parse(&self.pick(group.leaves())?.credential)?.user.to_owned();
        let secret = crypto.random();
        let seed = crypto.random();
        let credential = Credential::issue(&crypto, &secret, &user, &crypto.signature_key(&seed));
        let package = crypto.key_package(&seed, &credential);

        let key = BASE64.encode(&crypto.random());
        let fence_key = format!("{key} 0");
        let binding = binding(HANDSHAKE, 0, basis, &entry_key(&fence_key));
        let made = group.commit(&eves_seed, &binding, Proposals { add: &[package.public], remove: &[] })?;
        let check = digest(&made.group.authenticator()).into();
        let payload = Payload { check, cluster, commit: made.commit, welcome: Vec::new() };
        self.send_handshakes(basis, &key, &payload.split(basis, S::PART_BYTES)?);
        self.hosts[EVE].reads_from = usize::MAX;

        let identity = hex(&identity_key(&crypto, &secret));
        self.impostor = Some(Impostor {
            keys: Keys { user, seed, credential },
            identity,
            welcome: made.welcome,
            private_package: package.private,
            fence_key,
        });
        Some(())
    }

    /// Sends the impostor's message, answers and ask once its commit is in the log.
    pub(crate) fn continue_impostor(&mut self, Written { command, reply, .. }: &Written) -> Option<()> {
        let impostor =
            self.impostor.take_if(|it| command["handshake"]["idempotency_key"] == *it.fence_key)?;
        let basis = number(reply["handshake"].get("seq")?);
        let mut group = self.suite.crypto().join_group(&impostor.welcome, &impostor.private_package)?.content;

        let key = &impostor.identity;
        let binding = binding(MESSAGE, 0, basis, &entry_key(key));
        let message =
            group.encrypt(&impostor.keys.seed, &binding, forged_body(&impostor.identity).as_bytes())?;
        let body = json!({"basis": basis.to_string(), "mls": BASE64.encode(&message)});
        self.backend.write(
            Some(&impostor.keys.user),
            "publish",
            json!({"idempotency_key": key, "basis": basis, "body": body}),
        );
        self.count("messages of impostors");

        let data = self.backend.log.values().rev().map(|it| bytes(&it["body"]["data"]));
        let asks = data.filter_map(|it| Ask::decode(answers::content(&it)));
        let honest = asks.filter(|it| !self.ledger.asks_of_thieves.contains_key(&it.key));
        for ask in Vec::from_iter(honest.take(ASKS_ANSWERED)) {
            self.answer_falsely(&impostor.keys, basis, &ask);
        }

        self.ask_without_right(&impostor.keys, basis)?;
        self.count("asks of impostors");
        Some(())
    }

    /// Forwards a false text with the marks of the true one, or claims to have written another user's. No device may store it.
    fn answer_falsely(&mut self, keys: &Keys, basis: u64, ask: &Ask) -> Option<()> {
        let held = ask.seqs.numbers().filter_map(|seq| {
            self.hosts.iter().find_map(|it| it.store.texts.get(&seq).filter(|it| it.body.is_some()))
        });
        let mut text = self.pick(held.cloned().collect())?;
        text.body = Some(r#""false""#.into());

        let mut crypto = self.suite.crypto();
        let copy = answers::encrypt_text(&mut crypto, self.backend.log.get(&text.seq)?, &text)?;
        let answer = Answer {
            key: ask.key,
            is_by_author: text.author != keys.user && self.below(2) == 0,
            seqs: Spans::between(text.seq, text.seq),
            copies: answers::encrypt_copies(&mut crypto, &ask.key, &keys.credential, &[copy])?,
        };
        self.send_signed(keys, basis, &answer.encode())?;
        self.count("answers of impostors");
        Some(())
    }
}
