//! Whom a message was meant for, and the part of `encrypted-exclusion` (I85) that nobody else gets its text by asking.

use tigerchat_e2ee_core::answers::Answer;
use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::envelope::MEMBER;

use super::authors::impostor_of;
use super::{Ledger, Verdict, require};
use crate::backend::Log;
use crate::host::Host;

/// `None` if the entries that would show it were erased or had expired when the backend read them.
pub(super) fn was_member(log: &Log, user: &str, seq: u64) -> Option<bool> {
    for earlier in (2..seq).rev() {
        let entry = log.get(&earlier)?;
        if entry["kind"] == MEMBER
            && entry["body"]["user"].as_str()? == user
            && let Some(role) = entry["body"]["role"].as_str()
        {
            return Some(role != "none" && role != "banned");
        }
    }
    Some(true)
}

impl Ledger {
    pub(crate) fn on_answer(&self, host: &Host<impl Crypto>, answer: &Answer) -> Verdict {
        require("encrypted-exclusion", self.asks_of_thieves.get(&answer.key) != Some(&self.forks), || {
            format!(
                "the device {} of {} sends {:?} to a thief or an impostor",
                host.id, host.user, answer.seqs
            )
        })
    }
}

/// A device asks for the messages of its user's absences too, because it cannot tell them from others that it has missed.
pub(super) fn check(host: &Host<impl Crypto>, log: &Log) -> Verdict {
    // An impostor encrypts for the group as it is, which may still have a removed member.
    let mut texts =
        host.store.texts.values().filter(|it| it.body.as_deref().is_some_and(|it| impostor_of(it).is_none()));
    let leaked = texts.find(|text| {
        log.get(&text.seq).is_some_and(|it| it["time"] == *text.time)
            && was_member(log, &host.user, text.seq) == Some(false)
    });
    require("encrypted-exclusion", leaked.is_none(), || {
        format!("the device {} has {leaked:?}, although {} was no member then", host.id, host.user)
    })
}
