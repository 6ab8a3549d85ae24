//! The `encrypted-keys` checker (I86): no key encrypts two messages, and no command has a text. Whatever the server stores or
//! sends comes from commands.

use std::collections::BTreeMap;

use tigerchat_e2ee_core::Call;

use super::{Ledger, MARK, Verdict, require};
use crate::backend::Log;
use crate::host::Host;
use crate::link::bytes;
use crate::scenario::Suite;

const NAME: &str = "encrypted-keys";

fn note(suite: &impl Suite, generations: &mut BTreeMap<String, Vec<u8>>, message: Vec<u8>) -> Verdict {
    let Some(name) = suite.generation(&message) else { return Ok(()) };
    let other = generations.insert(name.clone(), message.clone());
    require(NAME, other.is_none_or(|it| it == message), || format!("{name} is used twice"))
}

impl Ledger {
    /// A restored store cannot know of a ciphertext that the server has refused.
    pub(crate) fn on_call<S: Suite>(&mut self, suite: &S, host: &Host<S::Crypto>, call: &Call) -> Verdict {
        let message = bytes(&call.params["body"]["mls"]);
        let is_plain =
            call.params.to_string().contains(MARK) || String::from_utf8_lossy(&message).contains(MARK);
        require(NAME, !is_plain, || format!("{call:?} has a text"))?;
        if host.was_restored { Ok(()) } else { note(suite, &mut self.generations, message) }
    }

    pub(super) fn check_committed_keys(&self, suite: &impl Suite, log: &Log) -> Verdict {
        let mut generations = BTreeMap::new();
        log.values().try_for_each(|entry| note(suite, &mut generations, bytes(&entry["body"]["mls"])))
    }
}
