//! The client calls that a violation involves, with their idempotency keys and ops.
//!
//! A checker refers to calls and messages as `call 7`, `message 3 of room lobby` or `messages 3 and 5 of room
//! lobby`. This module looks those up, so that no checker has to keep what only a report needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, SeenMessage, UserId, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;

use crate::checkers::ledger::{Ledger, furthest};

/// The most calls that are described.
const DESCRIBED_MAX: usize = 6;

/// A record of all calls of a run.
#[derive(Debug, Default)]
pub(in crate::checkers) struct Involved {
    calls: ByCall<Call>,
    /// The calls that have a key, in order.
    writes: Vec<CallId>,
    messages: Ledger,
}

#[derive(Debug)]
struct Call {
    user: UserId,
    room: String,
    action: Action,
    outcome: Outcome,
}

#[derive(Debug)]
enum Action {
    Write { author: String, key: Key, erases: Option<u64> },
    Read { linearizable: bool },
    Presence,
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    Unanswered,
    Acknowledged { seq: u64, op: u64 },
    Refused(ErrorCode),
    Page { head: u64 },
    Listed { users: usize },
}

impl Involved {
    pub(in crate::checkers) fn observe(&mut self, seen: &Observation) {
        match &seen.what {
            What::Published { user, call, room, author, key, .. } => {
                self.begin(
                    *user,
                    *call,
                    room,
                    Action::Write { author: author.clone(), key: *key, erases: None },
                );
                self.writes.push(*call);
            }
            What::Erases { call, seq, .. } => {
                if let Some(Call { action: Action::Write { erases, .. }, .. }) = self.calls.get_mut(call) {
                    *erases = Some(*seq);
                }
            }
            What::HistoryCalled { user, call, room, linearizable, .. } => {
                self.begin(*user, *call, room, Action::Read { linearizable: *linearizable });
            }
            What::Acknowledged { call, seq, op, .. } => {
                self.end(*call, Outcome::Acknowledged { seq: *seq, op: *op });
            }
            What::Refused { call, error, .. } => self.end(*call, Outcome::Refused(*error)),
            What::HistoryRead { call, head, .. } => self.end(*call, Outcome::Page { head: *head }),
            _ => {}
        }
    }

    pub(in crate::checkers) fn observe_client(&mut self, event: &ClientEvent) {
        match event {
            ClientEvent::PresenceRequested { user, call, room } => {
                self.begin(*user, *call, room, Action::Presence);
            }
            ClientEvent::PresenceListed { call, names, .. } => {
                self.end(*call, Outcome::Listed { users: names.len() });
            }
            _ => {}
        }
    }

    fn begin(&mut self, user: UserId, call: CallId, room: &str, action: Action) {
        self.calls.insert(call, Call { user, room: room.to_owned(), action, outcome: Outcome::Unanswered });
    }

    fn end(&mut self, call: CallId, outcome: Outcome) {
        if let Some(call) = self.calls.get_mut(&call) {
            call.outcome = outcome;
        }
    }

    fn remember<'a>(&mut self, messages: impl IntoIterator<Item = &'a Arc<SeenMessage>>) {
        for message in messages {
            // Two contents at one position are a checker's concern.
            let _ = self.messages.witness(message);
        }
    }

    /// Adds the calls to a violation that this observation caused.
    pub(in crate::checkers) fn explain_at(&mut self, violation: Violation, seen: &Observation) -> Violation {
        let mut cause = None;
        match &seen.what {
            What::Delivered { message, .. } => self.remember([message]),
            What::HistoryRead { call, messages, .. } => {
                self.remember(messages);
                cause = Some(*call);
            }
            What::Acknowledged { call, .. } | What::Refused { call, .. } | What::NoRoom { call, .. } => {
                cause = Some(*call);
            }
            _ => {}
        }
        self.explain(violation, cause)
    }

    /// Adds the calls to a violation of the final state.
    pub(in crate::checkers) fn explain_end(&mut self, violation: Violation, end: &Final) -> Violation {
        let rooms = furthest(end).into_iter().flat_map(|replica| &replica.rooms);
        self.remember(rooms.flat_map(|room| &room.messages));
        self.explain(violation, None)
    }

    /// Adds the calls that a violation refers to, and the one whose answer revealed it.
    pub(in crate::checkers) fn explain(&self, mut violation: Violation, cause: Option<CallId>) -> Violation {
        let References { calls, room, seqs } = References::of(&violation.what);
        let mut calls: BTreeSet<CallId> = calls.into_iter().chain(cause).collect();
        if let Some(room) = room {
            let concerns =
                |call: &&CallId| seqs.iter().any(|seq| self.concerns(&self.calls[*call], room, *seq));
            calls.extend(self.writes.iter().filter(concerns));
        }
        let known = calls.iter().filter_map(|call| Some(self.calls.get(call)?.describe(*call)));
        let described: Vec<String> = known.take(DESCRIBED_MAX).collect();
        if !described.is_empty() {
            violation.what = format!("{}. Involved: {}", violation.what, described.join("; "));
        }
        violation
    }

    /// Whether a call published or erased this message.
    fn concerns(&self, call: &Call, room: &str, seq: u64) -> bool {
        let Action::Write { author, key, erases } = &call.action else { return false };
        let is_its = |message: &Arc<SeenMessage>| {
            (message.seq, message.key) == (seq, *key) && message.room == room && message.author == *author
        };
        call.room == room
            && (*erases == Some(seq)
                || matches!(call.outcome, Outcome::Acknowledged { seq: at, .. } if at == seq)
                || self.messages.messages().any(is_its))
    }
}

impl Call {
    fn describe(&self, call: CallId) -> String {
        let room = &self.room;
        let action = match &self.action {
            Action::Write { author, key, erases } => {
                let verb = erases.map_or("publishes to".into(), |seq| format!("erases message {seq} of"));
                let key: String = key.0.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("as {author} {verb} {room} with key {key}")
            }
            Action::Read { linearizable: true } => format!("reads {room} linearizably"),
            Action::Read { linearizable: false } => format!("reads {room}"),
            Action::Presence => format!("reads the users of {room}"),
        };
        let outcome = match self.outcome {
            Outcome::Unanswered => "unanswered".into(),
            Outcome::Acknowledged { seq, op } => format!("acknowledged as message {seq} in op {op}"),
            Outcome::Refused(error) => format!("refused with {}", error.entry().name),
            Outcome::Page { head } => format!("answered with head {head}"),
            Outcome::Listed { users } => format!("answered with {users} users"),
        };
        format!("call {} (user {} {action}, {outcome})", call.0, self.user.0)
    }
}

/// What a sentence refers to.
#[derive(Debug, Default, PartialEq, Eq)]
struct References<'a> {
    calls: Vec<CallId>,
    /// The first room that it names.
    room: Option<&'a str>,
    seqs: Vec<u64>,
}

impl<'a> References<'a> {
    fn of(sentence: &'a str) -> Self {
        let words: Vec<&str> =
            sentence.split([' ', ',', ';']).map(|word| word.trim_matches(['(', ')', ':'])).collect();
        let number = |at: usize| words.get(at)?.parse::<u64>().ok();
        let mut found = Self::default();
        for (at, word) in words.iter().enumerate() {
            match *word {
                "call" => found.calls.extend(number(at + 1).map(CallId)),
                "message" | "sequence" => found.seqs.extend(number(at + 1)),
                "messages" => found.seqs.extend(number(at + 1).into_iter().chain(number(at + 3))),
                "room" => found.room = found.room.or(words.get(at + 1).copied()),
                _ => {}
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn a_violations_text_refers_to_calls_and_messages() {
        let found =
            References::of("call 7 (user 2): messages 3 and 5 of room t2/a, but message 9, a message");
        assert_eq!(found, References { calls: vec![CallId(7)], room: Some("t2/a"), seqs: vec![3, 5, 9] });
    }

    #[test]
    fn a_stale_read_names_the_read_and_the_publish_that_it_missed() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::HistoryRead { head, messages, .. } = what {
                *head = 2;
                messages.truncate(2);
            }
        });
        let expected = "a read of room general ends at 2, but message 3 had been seen. Involved: call 3 (user 0 \
            as alice publishes to general with key 00000000000301010101010101010101, acknowledged as message 3 \
            in op 5); call 50 (user 1 reads general, answered with head 2)";
        assert_eq!(case.violations(), [expected]);
    }

    #[test]
    fn an_unanswered_call_is_found_through_its_key() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Acknowledged { seq: 2, .. }));
        case.repeat(|what| matches!(what, What::Delivered { message, .. } if message.seq == 2));
        let violation = case.violations().remove(0);
        assert!(violation.contains("Involved: call 2 (user 1 as bob publishes"), "{violation}");
        assert!(violation.ends_with("unanswered)"), "{violation}");
    }
}
