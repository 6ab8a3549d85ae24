//! The `encrypted-delivery` checker (I84): a device has each message of its time in the room once, until that is erased or
//! expires.

use tigerchat_e2ee_core::Text;
use tigerchat_e2ee_core::crypto::Crypto;

use super::{Ledger, Verdict, require};
use crate::backend::Log;
use crate::host::Host;

const NAME: &str = "encrypted-delivery";

impl Ledger {
    /// A restored store sends a draft again if its entry is lost or has expired.
    pub(super) fn check_once(&self, host: &Host<impl Crypto>, text: &Text) -> Verdict {
        let twin = host
            .store
            .texts
            .values()
            .find(|it| it.body.is_some() && it.body == text.body && it.seq != text.seq);
        require(NAME, twin.is_none() || self.has_losses, || {
            format!("{} has both {twin:?} and {text:?}", host.user)
        })
    }

    pub(super) fn check_store(
        &self,
        host: &Host<impl Crypto>,
        member_from: usize,
        log: &Log,
    ) -> Verdict<u64> {
        let intact = |seq: &u64| log.get(seq).filter(|it| it["erased"] != true);
        for text in host.store.texts.values() {
            require(NAME, intact(&text.seq).is_some_and(|it| it["time"] == *text.time), || {
                format!("{} still has {text:?}", host.user)
            })?;
        }
        let from = if self.has_losses { usize::MAX } else { host.reads_from.max(member_from) };
        let mut required = 0;
        for drafted in &self.drafts[from.min(self.calm_from)..] {
            let Some(seq) = drafted.seq.filter(|seq| intact(seq).is_some()) else { continue };
            let text = host.store.texts.get(&seq);
            let has_it = text.is_some_and(|it| it.body == drafted.draft.body);
            require(NAME, has_it, || {
                format!("the device {} of {} has {text:?} for entry {seq}", host.id, host.user)
            })?;
            required += 1;
        }
        Ok(required)
    }
}
