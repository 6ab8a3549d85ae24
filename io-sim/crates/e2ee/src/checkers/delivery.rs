//! The `encrypted-delivery` checker (I84): a device has each message of its time in the room once, until that is erased or
//! expires.

use tigerchat_e2ee_core::Text;
use tigerchat_e2ee_core::crypto::Crypto;

use super::{Drafted, Ledger, Verdict, number_of, require};
use crate::absences::Point;
use crate::backend::Log;
use crate::host::Host;

const NAME: &str = "encrypted-delivery";

/// The application may exit once its device is ready, and senders notice a new device only at a fence.
pub(crate) fn check_ready(host: &Host<impl Crypto>) -> Verdict {
    require(NAME, !host.must_announce, || {
        let state = host.store.room_state();
        format!("the device {} of {} is ready before its room knows of it: {state}", host.id, host.user)
    })
}

impl Ledger {
    pub(super) fn check_once(&self, host: &Host<impl Crypto>, text: &Text) -> Verdict {
        let twin = host
            .store
            .texts
            .values()
            .find(|it| it.body.is_some() && it.body == text.body && it.seq != text.seq);
        let drafted = text.body.as_deref().and_then(number_of).map(|at| &self.drafts[at]);
        require(NAME, twin.is_none() || drafted.is_some_and(|it| self.excuses_repeat(it)), || {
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

        let from = host.reads_from.max(member_from).min(self.calm_from);
        let mut required = 0;
        for (at, drafted) in self.drafts.iter().enumerate().skip(from) {
            let point = drafted.position.as_ref().filter(|it| it.is_in(log)).map(|it| it.point);
            let Some(point) = point.filter(|it| intact(&it.seq).is_some()) else { continue };

            let text = host.store.texts.get(&point.seq);
            if text.is_some_and(|it| it.body == drafted.draft.body) {
                required += 1;
                continue;
            }

            let exception = host.absences.exception(point).or_else(|| self.lost_erasure(drafted, point));
            require(NAME, at < self.calm_from && self.excuses(exception), || {
                let Host { id, user, absences, .. } = host;
                format!("the device {id} of {user} has {text:?} for draft {at} at {point:?}; {absences:?}")
            })?;
        }
        Ok(required)
    }

    /// A device cannot get a text back when a fork undoes its erasure.
    fn lost_erasure(&self, drafted: &Drafted, point: Point) -> Option<&'static str> {
        let is_target = |seq| seq == point.seq || (drafted.draft.is_edit && seq == drafted.draft.parent);
        let is_lost = |it: &Point| (point.forks..self.forks).contains(&it.forks) && is_target(it.seq);
        self.erasures.iter().any(is_lost).then_some("device-keeps-lost-erasure")
    }
}
