//! The `outbox` checker (I55). A message is in a room at most once and after the earlier ones of its author, and
//! its application is told the truth about it.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::sessions::{Outcome, SessionEvent};
use io_sim::observe::history::teams::{Entry, TeamEvent};
use io_sim::observe::history::{Final, UserId, Violation};
use tigerchat_core::errors::ErrorCode;

use super::model::Rooms;
use crate::checkers::{Checker, violated};

const NAME: &str = "outbox";

#[derive(Debug)]
struct Message {
    user: UserId,
    room: String,
    body: String,
    outcome: Option<Outcome>,
}

#[derive(Debug, Default)]
pub struct Outbox {
    rooms: Rooms,
    /// In the order in which they were queued.
    messages: Vec<Message>,
    by_body: BTreeMap<String, usize>,
}

impl Checker for Outbox {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::Session(event) = event else { return Ok(()) };
        match event {
            SessionEvent::Queued { user, room, body } => {
                self.by_body.insert(body.clone(), self.messages.len());
                self.messages.push(Message {
                    user: *user,
                    room: room.clone(),
                    body: body.clone(),
                    outcome: None,
                });
            }
            SessionEvent::Resolved { body, outcome } => return self.resolved(body, *outcome),
            SessionEvent::History(change) => {
                if let TeamEvent::Appended { entry, body } = change {
                    self.appended(entry, body)?;
                }
                self.rooms.observe(change);
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        let Some(Message { body, .. }) = self.messages.iter().find(|it| it.outcome.is_none()) else {
            return Ok(());
        };
        violated(NAME, format!("message {body} never got an outcome"))
    }
}

impl Outbox {
    fn appended(&mut self, entry: &Entry, body: &str) -> Result<(), Violation> {
        let Entry { room, epoch, seq, .. } = entry;
        let Some(at) = self.by_body.get(body).copied().filter(|at| self.messages[*at].room == *room) else {
            return violated(NAME, format!("entry {seq} of {room} is {body}, which nobody sent there"));
        };
        if let Some(first) = self.rooms.get(room, *epoch).find(body) {
            return violated(NAME, format!("message {body} is in {room} twice, at {first} and {seq}"));
        }
        if self.messages[at].outcome == Some(Outcome::Refused) {
            return violated(NAME, format!("message {body} was refused, and then stored in {room}"));
        }
        Ok(())
    }

    fn resolved(&mut self, body: &str, outcome: Outcome) -> Result<(), Violation> {
        let Some(at) = self.by_body.get(body).copied() else {
            return violated(NAME, format!("message {body} got an outcome, but was never queued"));
        };
        self.messages[at].outcome = Some(outcome);
        let Message { user, room, .. } = &self.messages[at];
        let is_true = match outcome {
            Outcome::Stored { epoch, seq } => self.rooms.get(room, epoch).may_hold(seq, body),
            Outcome::Uncertain { code } => {
                code == ErrorCode::KeyFromFuture.code()
                    || code == ErrorCode::RoomUnknown.code()
                    || self.rooms.incarnations(room).any(|room| room.first > 1 || room.is_deleted)
            }
            _ => self.rooms.incarnations(room).all(|room| room.find(body).is_none()),
        };
        if !is_true {
            return violated(
                NAME,
                format!("message {body} got {outcome:?}, which the history of {room} contradicts"),
            );
        }
        let Outcome::Stored { epoch, seq } = outcome else { return Ok(()) };
        let is_misplaced = |(other, it): &(usize, &Message)| match it.outcome {
            Some(Outcome::Stored { epoch: its_epoch, seq: its_seq })
                if (it.user, &it.room) == (*user, room) =>
            {
                other.cmp(&at) != (its_epoch, its_seq).cmp(&(epoch, seq))
            }
            _ => false,
        };
        self.messages.iter().enumerate().find(is_misplaced).map_or(Ok(()), |(_, other)| {
            violated(NAME, format!("messages {body} and {} are in {room} in the wrong order", other.body))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::testing::{appended, trimmed, verdict};
    use super::*;

    fn resolved(body: &str, outcome: Outcome) -> SessionEvent {
        SessionEvent::Resolved { body: body.into(), outcome }
    }

    fn stored(body: &str, seq: u64) -> SessionEvent {
        resolved(body, Outcome::Stored { epoch: 1, seq })
    }

    /// The verdict after `a` and `b` were queued.
    fn after<const N: usize>(events: [SessionEvent; N]) -> String {
        let queued =
            |body: &str| SessionEvent::Queued { user: UserId(0), room: "feed".into(), body: body.into() };
        verdict::<Outbox>([queued("a"), queued("b")].into_iter().chain(events))
    }

    #[test]
    fn messages_that_are_stored_once_and_in_order_pass() {
        assert_eq!(after([appended(1, "a"), stored("a", 1), appended(2, "b"), stored("b", 2)]), "");
    }

    #[test]
    fn h45_duplicates_and_reordering_are_found() {
        assert!(after([appended(1, "a"), appended(2, "a")]).contains("twice"));
        let swapped = [appended(1, "b"), stored("b", 1), appended(2, "a"), stored("a", 2)];
        assert!(after(swapped).contains("wrong order"));
    }

    #[test]
    fn h47_false_and_missing_outcomes_are_found() {
        assert!(after([stored("a", 1)]).contains("contradicts"));
        assert!(after([appended(1, "a"), resolved("a", Outcome::Refused)]).contains("contradicts"));
        assert!(after([resolved("a", Outcome::Refused), appended(1, "a")]).contains("then stored"));
        assert!(after([appended(1, "a"), stored("a", 1)]).contains("b never got an outcome"));
    }

    #[test]
    fn a_forgotten_key_is_uncertain_only_after_retention() {
        let uncertain = |body| resolved(body, Outcome::Uncertain { code: ErrorCode::KeyTooOld.code() });
        assert!(after([uncertain("a")]).contains("contradicts"));
        assert_eq!(after([trimmed(2), uncertain("a"), uncertain("b")]), "");
    }
}
