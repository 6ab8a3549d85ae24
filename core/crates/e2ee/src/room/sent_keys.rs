//! The application's idempotency keys.
//!
//! The server refuses a second message with a key, because its ciphertext differs. The device remembers its own keys, so
//! that it can answer with the first message's position instead.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Room;
use super::outbox::Item;
use crate::DAY;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::json::Members as _;

const KEYS_MAX: usize = 1_000;

#[derive(Serialize, Deserialize)]
pub(super) struct SentKey {
    key: String,
    /// The last cluster that is known to have the message. Another may have lost it.
    cluster: String,
    expires_at: u64,
    position: Value,
}

impl<C: Crypto> Room<C> {
    pub(super) fn remember_key(&mut self, cx: &Context<C>, item: &Item, position: &Value) {
        let Some(key) = item.application_key() else { return };
        if self.first_result(cx, item).is_some() {
            return;
        }

        self.sent_keys.remove_all(&|it| it.expires_at <= cx.now);
        if self.sent_keys.len() >= KEYS_MAX {
            self.sent_keys.take(&|_| true);
        }

        let mut position = position.clone();
        position["duplicate"] = true.into();
        self.sent_keys.push(SentKey { key, cluster: cx.cluster.clone(), expires_at: cx.now + DAY, position });
    }

    /// The new cluster has the cursor's entry, and so all that the room's previous cluster had before it.
    pub(super) fn confirm_keys_to_cursor(&mut self, cx: &Context<C>) {
        let previous = self.state.cluster.clone();
        let cursor = self.state.seq;
        self.confirm_keys(cx, &|it| it.cluster == previous && it.position.number("seq") <= cursor);
    }

    pub(super) fn confirm_key_of(&mut self, cx: &Context<C>, entry: &Value) {
        let seq = entry.number("seq");
        let time = entry.number("time");
        self.confirm_keys(cx, &|it| it.position.number("seq") == seq && it.position.number("time") == time);
    }

    fn confirm_keys(&mut self, cx: &Context<C>, has_survived: &dyn Fn(&SentKey) -> bool) {
        let survivors = self.sent_keys.iter().filter(|(_, it)| it.cluster != cx.cluster && has_survived(it));
        let names = Vec::from_iter(survivors.map(|(name, _)| name.clone()));

        for name in names {
            let sent = self.sent_keys.remove(&name).expect("it was just listed");
            self.sent_keys.insert(name, SentKey { cluster: cx.cluster.clone(), ..sent });
        }
    }

    /// The position of an earlier message with the draft's key.
    pub(super) fn first_result(&self, cx: &Context<C>, item: &Item) -> Option<Value> {
        let key = item.application_key()?;
        let sent = self.sent_keys.values().rfind(|it| it.key == key && it.cluster == cx.cluster)?;
        let is_valid = cx.now < sent.expires_at && sent.position.number("epoch") == self.state.epoch;
        is_valid.then(|| sent.position.clone())
    }
}
