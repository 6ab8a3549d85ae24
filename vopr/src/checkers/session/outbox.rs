//! The `outbox` checker (I55). A message is in a room at most once and after the earlier ones of its author, and
//! its application is told the truth about it.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::faults::mix::Operation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::sessions::{Outcome, SessionEvent};
use io_sim::observe::history::teams::{Entry, TeamEvent};
use io_sim::observe::history::{Final, UserId, Violation};
use io_sim::workload::notices::Notice;
use tigerchat_core::client::EntryKind;
use tigerchat_core::errors::ErrorCode;

use super::model::Rooms;
use crate::checkers::{Checker, violated};

const NAME: &str = "outbox";

#[derive(Debug)]
struct Message {
    user: UserId,
    room: String,
    /// Its place among all messages, unless a pipeline or an old store may change their order.
    rank: Option<usize>,
    outcome: Option<Outcome>,
    /// It is in a store, and must get an outcome.
    is_owed: bool,
    /// It may be on both sides of a fork. An audit shows that the room has it once in the end.
    spans_fork: bool,
    /// Its store has gone back to before its key was saved.
    has_lost_key: bool,
}

#[derive(Debug, Default)]
pub struct Outbox {
    rooms: Rooms,
    /// The bodies that nothing can find in a deleted room.
    forgotten_without_epoch: BTreeSet<String>,
    by_body: BTreeMap<String, Message>,
    queued: usize,
    /// The operations that have forked a shard, while nodes may still serve its old history.
    forking: BTreeSet<Operation>,
    is_forked: bool,
}

impl Checker for Outbox {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Session(event) => return self.on_event(event),
            ClientEvent::Notice(Notice::Forked(fork)) => {
                self.forking.insert(fork.cause);
                self.is_forked = true;
                self.by_body.values_mut().for_each(|message| message.spans_fork = true);
            }
            ClientEvent::Notice(Notice::Ended(operation, _)) => _ = self.forking.remove(operation),
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        let Some((body, _)) = self.by_body.iter().find(|(_, it)| it.is_owed) else { return Ok(()) };
        violated(NAME, format!("message {body} never got an outcome"))
    }
}

impl Outbox {
    fn on_event(&mut self, event: &SessionEvent) -> Result<(), Violation> {
        match event {
            SessionEvent::Queued { user, room, body } => self.queued(*user, room, body),
            SessionEvent::Pipelined { body } => self.message(body)?.rank = None,
            SessionEvent::Abandoned { body } => self.message(body)?.is_owed = false,
            SessionEvent::Requeued { body, lacks_key } => {
                let message = self.message(body)?;
                message.rank = None;
                message.outcome = None;
                message.is_owed = true;
                message.has_lost_key |= lacks_key;
            }
            SessionEvent::ForgottenWithoutEpoch { body } => {
                _ = self.forgotten_without_epoch.insert(body.clone());
            }
            SessionEvent::Resolved { body, outcome } => return self.resolved(body, *outcome),
            SessionEvent::Audited { room, bodies } => return self.audited(room, bodies),
            SessionEvent::Violated { checker: NAME, what } => return violated(NAME, what),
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

    fn message(&mut self, body: &str) -> Result<&mut Message, Violation> {
        let unknown = || Violation { checker: NAME, what: format!("message {body} was never queued") };
        self.by_body.get_mut(body).ok_or_else(unknown)
    }

    /// A refused message may be queued again.
    fn queued(&mut self, user: UserId, room: &str, body: &str) {
        let earlier = self.by_body.get(body);
        let message = Message {
            user,
            room: room.into(),
            rank: Some(self.queued),
            outcome: None,
            is_owed: true,
            spans_fork: !self.forking.is_empty() || earlier.is_some_and(|it| it.spans_fork),
            has_lost_key: earlier.is_some_and(|it| it.has_lost_key),
        };
        self.by_body.insert(body.into(), message);
        self.queued += 1;
    }

    fn appended(&mut self, entry: &Entry, body: &str) -> Result<(), Violation> {
        let Entry { room, epoch, seq, .. } = entry;
        if body.is_empty() || !matches!(entry.kind.into(), EntryKind::Message | EntryKind::Edit) {
            return Ok(());
        }
        let Some(message) = self.by_body.get(body).filter(|it| it.room == *room) else {
            return violated(NAME, format!("entry {seq} of {room} is {body}, which nobody sent there"));
        };

        if let Some(first) = self.rooms.get(room, *epoch).find(body).filter(|_| !message.spans_fork) {
            return message.contradict(format!("message {body} is in {room} twice, at {first} and {seq}"));
        }
        if message.outcome == Some(Outcome::Refused) {
            return message.contradict(format!("message {body} was refused, and then stored in {room}"));
        }
        Ok(())
    }

    fn audited(&mut self, room: &str, bodies: &[String]) -> Result<(), Violation> {
        let mut seen = BTreeSet::new();
        for body in bodies {
            let message = self.message(body)?;
            if !seen.insert(body) || message.outcome == Some(Outcome::Refused) {
                message.contradict(format!("{room} ends with {body}, twice or despite its refusal"))?;
            }
        }
        Ok(())
    }

    fn is_absent(&self, room: &str, body: &str) -> bool {
        self.rooms.incarnations(room).filter(|room| room.find(body).is_some()).all(|room| {
            let is_excused = room.is_deleted && self.forgotten_without_epoch.contains(body);
            if is_excused {
                crate::exceptions::note("key-forgotten-with-its-room");
            }
            is_excused
        })
    }

    fn resolved(&mut self, body: &str, outcome: Outcome) -> Result<(), Violation> {
        let message = self.message(body)?;
        message.outcome = Some(outcome);
        message.is_owed = false;

        let message = &self.by_body[body];
        let room = &message.room;
        let is_true = match outcome {
            Outcome::Stored { epoch, seq } => self.rooms.get(room, epoch).may_hold(seq, body, self.is_forked),
            _ if message.spans_fork => true,
            // The workload checks that any other error has followed an attempt with an unknown outcome.
            Outcome::Uncertain { code } => {
                code != ErrorCode::KeyTooOld.code()
                    || self.rooms.incarnations(room).any(|room| room.first > 1 || room.is_deleted)
            }
            _ => self.is_absent(room, body),
        };
        if !is_true {
            return message.contradict(format!(
                "message {body} got {outcome:?}, which the history of {room} contradicts"
            ));
        }

        let Some((other, _)) = self.by_body.iter().find(|(_, other)| message.is_swapped_with(other)) else {
            return Ok(());
        };
        violated(NAME, format!("messages {body} and {other} are in {room} in the wrong order"))
    }
}

impl Message {
    /// A violation, unless the client could not know of the message's earlier attempt.
    fn contradict(&self, what: String) -> Result<(), Violation> {
        if !self.has_lost_key {
            return violated(NAME, what);
        }
        crate::exceptions::note("outbox-restored-without-key");
        Ok(())
    }

    /// Its epoch and position, if they must follow from its rank.
    fn place(&self) -> Option<(u64, u64)> {
        let Some(Outcome::Stored { epoch, seq }) = self.outcome else { return None };
        (self.rank.is_some() && !self.spans_fork).then_some((epoch, seq))
    }

    fn is_swapped_with(&self, other: &Self) -> bool {
        let places =
            self.place().zip(other.place()).filter(|_| self.user == other.user && self.room == other.room);
        places.is_some_and(|(own, others)| own.cmp(&others) != self.rank.cmp(&other.rank))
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
    fn an_old_store_may_repeat_a_message_only_if_it_lacks_the_key() {
        let repeated = |lacks_key| {
            let requeued = SessionEvent::Requeued { body: "a".into(), lacks_key };
            let abandoned = SessionEvent::Abandoned { body: "b".into() };
            after([appended(1, "a"), stored("a", 1), abandoned, requeued, appended(2, "a"), stored("a", 2)])
        };
        assert_eq!(repeated(true), "");
        assert!(repeated(false).contains("twice"));
    }

    #[test]
    fn a_forgotten_key_is_uncertain_only_after_retention() {
        let uncertain = |body| resolved(body, Outcome::Uncertain { code: ErrorCode::KeyTooOld.code() });
        assert!(after([uncertain("a")]).contains("contradicts"));
        assert_eq!(after([trimmed(2), uncertain("a"), uncertain("b")]), "");
    }
}
