//! The part of `encrypted-delivery` (I84) that guards a store's own copies. Another device could mask their loss by supplying
//! them again.

use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Text, Write};

use super::{Verdict, require};
use crate::backend::Log;
use crate::host::Host;

const NAME: &str = "encrypted-delivery";

fn hidden_text(key: &str, value: &str) -> Option<Text> {
    let mut record: serde_json::Value =
        serde_json::from_str(key.contains("/hidden/").then_some(value)?).ok()?;
    serde_json::from_value(record["text"].take()).ok()
}

/// A transaction that drops texts for another reason than retention keeps them as hidden.
pub(crate) fn check_writes(host: &Host<impl Crypto>, writes: &[Write]) -> Verdict {
    let tail = writes.iter().find_map(|write| match write {
        Write::Drop { from, to, .. } if *to > u32::MAX.into() => Some(*from),
        _ => None,
    });
    let Some(from) = tail.filter(|_| !host.is_revoked) else { return Ok(()) };

    let hidden = Vec::from_iter(writes.iter().filter_map(|write| match write {
        Write::Put { key, value } => hidden_text(key, value),
        _ => None,
    }));
    let lost = host.store.texts.range(from..).find(|(_, it)| it.body.is_some() && !hidden.contains(it));
    require(NAME, lost.is_none(), || format!("the device {} of {} destroys {lost:?}", host.id, host.user))
}

/// At the end, a text is hidden only if the log lacks its entry.
pub(super) fn check_hidden(host: &Host<impl Crypto>, log: &Log) -> Verdict {
    let mut hidden = host.store.records.iter().filter_map(|(key, value)| hidden_text(key, value));
    let overdue = hidden.find(|text| log.get(&text.seq).is_some_and(|it| it["time"] == *text.time));
    require(NAME, overdue.is_none(), || {
        format!("the device {} of {} still hides {overdue:?}", host.id, host.user)
    })
}
