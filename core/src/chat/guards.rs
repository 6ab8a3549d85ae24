//! The conditions that a client or an edge has put on a command.
//!
//! Invariant: a remembered key gets its first result before any condition is checked.

use super::keys::entryless;
use super::messages::erase::{BODY_MAX, entry_of};
use super::{Chat, Done, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::wire::chat::{Command, Key, Publish};
use crate::wire::rooms::{Action, Finding, Guard};

impl Chat {
    /// The outcome of a command that its guard keeps from being executed.
    pub(super) fn check_guard(&self, turn: Turn, action: &Action<'_>, guard: &Guard<'_>) -> Option<Done> {
        let lacks_attention = (guard.mentions_room || guard.is_background) && !turn.rules.attention;
        if !turn.rules.guards
            || lacks_attention
            || !self.is_extended()
            || (guard.variant.is_some() && !turn.rules.accounts)
        {
            return Some(Err(turn.refused(ErrorCode::UpgradePending)));
        }

        let subject = action.subject();
        let mut body = [0; BODY_MAX];
        let keyed = keyed_entry(action, guard.key, &mut body);
        let id = self.rooms.find(&self.forest, subject.tenant, subject.room);

        if let Some(first) = keyed.as_ref().and_then(|entry| self.first_result(turn, id, entry)) {
            return Some(first);
        }

        self.check_conditions(turn, action, guard, keyed.as_ref()).err().map(|it| Err(it.outcome(turn)))
    }

    fn check_conditions(
        &self,
        turn: Turn,
        action: &Action<'_>,
        guard: &Guard<'_>,
        keyed: Option<&Publish<'_>>,
    ) -> Result<(), Refusal> {
        let check_key = || keyed.map_or(Ok(()), |entry| self.check_key(turn, entry));
        let is_refused = matches!(guard.finding, Finding::Refusal(..))
            && !(guard.finding == Finding::ADDS_REGIONS && turn.rules.global_guarantees);
        if guard.epoch.or(guard.head).is_none() && guard.kind.is_none() && !is_refused {
            return if guard.key.is_some() { Ok(check_key()?) } else { Ok(()) };
        }

        let subject = action.subject();
        let id = self.find_room(turn, subject.tenant, subject.room)?;
        self.reader(id, subject.user, turn.context.is_admin)?;

        let now = self.at_head(turn, id);
        if guard.epoch.is_some_and(|epoch| epoch != now.epoch) {
            return Err(ErrorCode::EpochMismatch.into());
        }

        // A forgotten key may have been committed when the other conditions held.
        check_key()?;
        match guard.finding {
            Finding::Refusal(error, seq) if is_refused => Err(Refusal(error, seq)),
            _ if guard.kind.is_some_and(|kind| kind != self.details(id).kind()) => {
                Err(ErrorCode::Malformed.into())
            }
            _ if guard.head.is_some_and(|head| head != now.seq) => {
                Err(Refusal(ErrorCode::ExpectationFailed, now.seq))
            }
            _ => Ok(()),
        }
    }
}

/// The entry by which an action's idempotency key is compared, if the action or its guard has a key.
pub(super) fn keyed_entry<'a>(
    action: &Action<'a>,
    guard_key: Option<Key>,
    body: &'a mut [u8; BODY_MAX],
) -> Option<Publish<'a>> {
    match action.carrier() {
        Command::Publish(entry) => Some(entry),
        Command::Erase(erase) => Some(entry_of(&erase, body)),
        _ => guard_key.map(|key| entryless(action, key)),
    }
}
