//! The `key-reuse` checker (I05). Of the calls that use one idempotency key for different content, only the
//! one whose content is stored is acknowledged. `key_conflict` is reported only for such calls, and names the
//! stored message.
//!
//! Content is the body and the parent. An erased message has no content to compare, so once a call has tried
//! to erase it, any call with its key may get its result.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;

use crate::checkers::ledger::{FinalHistory, Place};
use crate::checkers::{Checker, violated};

const NAME: &str = "key-reuse";

#[derive(Debug, Default)]
pub struct KeyReuse {
    /// The index in `scopes` of each key, room and author, and of each call.
    index: BTreeMap<(Key, String, String), usize>,
    scope_of: ByCall<usize>,
    scopes: Vec<Scope>,
    /// The targets of erase calls, by room and sequence number.
    erased: BTreeSet<(String, u64)>,
}

/// The calls of one user with one key in one room.
#[derive(Debug)]
struct Scope {
    room: String,
    key: Key,
    uses: Vec<Use>,
}

#[derive(Debug)]
struct Use {
    call: CallId,
    content: (Vec<u8>, u64),
    /// The sequence number that its acknowledgment or its conflict named.
    seq: Option<u64>,
    /// It was acknowledged while the message could not have been erased.
    is_stored: bool,
}

impl Checker for KeyReuse {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, room, author, key, parent, body, .. } => {
                let at = *self.index.entry((*key, room.clone(), author.clone())).or_insert(self.scopes.len());
                if at == self.scopes.len() {
                    self.scopes.push(Scope { room: room.clone(), key: *key, uses: Vec::new() });
                }
                let content = (body.clone(), *parent);
                self.scopes[at].uses.push(Use { call: *call, content, seq: None, is_stored: false });
                self.scope_of.insert(*call, at);
                Ok(())
            }
            What::Erases { room, seq, .. } => {
                self.erased.insert((room.clone(), *seq));
                Ok(())
            }
            What::Acknowledged { call, seq, .. } => self.named(*call, *seq, true),
            What::Refused { call, error: ErrorCode::KeyConflict, .. } => self.conflict(*call),
            _ => Ok(()),
        }
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::Conflict { call, seq, .. } => self.named(*call, *seq, false),
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let history = FinalHistory::of(end);
        for Scope { room, key, uses } in self.scopes.iter().filter(|scope| scope.uses.len() > 1) {
            for Use { call, content, seq, is_stored } in uses {
                let Some(Place::Held(held)) = seq.map(|seq| history.at(room, seq)) else { continue };
                let differs = held.parent != content.1 || held.erased.is_none() && held.body != content.0;
                if held.key != *key || *is_stored && differs {
                    let (call, seq) = (call.0, held.seq);
                    return violated(
                        NAME,
                        format!(
                            "call {call} was answered with message {seq} of room {room}, which is another"
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}

impl KeyReuse {
    /// Records the message that an acknowledgment or a conflict named.
    fn named(&mut self, call: CallId, seq: u64, acknowledged: bool) -> Result<(), Violation> {
        let Some(at) = self.scope_of.get(&call) else { return Ok(()) };
        let Scope { room, uses, .. } = &mut self.scopes[*at];
        let is_stored =
            acknowledged && (self.erased.is_empty() || !self.erased.contains(&(room.clone(), seq)));
        let this = uses.iter().position(|one| one.call == call).expect("a scope holds its calls");
        uses[this].seq = Some(seq);
        uses[this].is_stored |= is_stored;
        for other in uses.iter().filter(|other| other.call != call) {
            let (call, first) = (call.0, other.call.0);
            if is_stored && other.is_stored && other.content != uses[this].content {
                return violated(
                    NAME,
                    format!(
                        "call {call} has the key of call {first} and other content, but was acknowledged as \
                         message {seq} of room {room}"
                    ),
                );
            }
            if let Some(named) = other.seq.filter(|named| *named != seq) {
                return violated(
                    NAME,
                    format!(
                        "call {first} and call {call} have one key, but their answers name messages {named} \
                         and {seq} of room {room}"
                    ),
                );
            }
        }
        Ok(())
    }

    fn conflict(&self, call: CallId) -> Result<(), Violation> {
        let Some(at) = self.scope_of.get(&call) else { return Ok(()) };
        let uses = &self.scopes[*at].uses;
        if uses.iter().any(|other| other.content != uses[0].content) {
            return Ok(());
        }
        violated(NAME, format!("call {} got key_conflict, but its key was used for nothing else", call.0))
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::UserId;

    use super::*;
    use crate::checkers::testing::Case;

    const ALICE: UserId = UserId(0);
    const AGAIN: CallId = CallId(9);

    /// Alice sends the key of message 1 again.
    fn reused(body: &[u8], parent: u64) -> Case {
        let mut case = Case::valid();
        let (room, author, key, body) =
            ("general".into(), "alice".into(), Key::new(1, [1; 10]), body.to_vec());
        case.push(What::Published { user: ALICE, call: AGAIN, room, author, key, parent, body });
        case
    }

    fn acknowledge(case: &mut Case) {
        let mut result = case.copy(|what| matches!(what, What::Acknowledged { seq: 1, .. }));
        if let What::Acknowledged { call, duplicate, .. } = &mut result {
            (*call, *duplicate) = (AGAIN, true);
        }
        case.push(result);
    }

    fn refuse(mut case: Case, seq: u64) -> Case {
        case.push(What::Refused { user: ALICE, call: AGAIN, error: ErrorCode::KeyConflict, again: false });
        case.push_client(ClientEvent::Conflict { user: ALICE, call: AGAIN, seq });
        case
    }

    #[test]
    fn other_content_must_be_refused() {
        for (body, parent) in [(&b"changed"[..], 0), (b"message 1", 2)] {
            let mut case = reused(body, parent);
            assert_eq!(refuse(case.clone(), 1).violations(), [""; 0]);
            acknowledge(&mut case);
            case.violates::<KeyReuse>("call 9 has the key of call 1 and other content, but was acknowledged");
        }
    }

    #[test]
    fn other_content_is_found_without_the_first_acknowledgment() {
        let mut case = reused(b"changed", 0);
        acknowledge(&mut case);
        case.remove(|what| matches!(what, What::Acknowledged { call: CallId(1), .. }));
        case.violates::<KeyReuse>("call 9 was answered with message 1 of room general, which is another");
    }

    #[test]
    fn the_key_of_an_erased_message_matches_any_content() {
        let mut case = reused(b"changed", 0);
        case.push(What::Erases { user: ALICE, call: CallId(10), room: "general".into(), seq: 1 });
        acknowledge(&mut case);
        assert_eq!(case.verdict::<KeyReuse>(), Ok(()));
    }

    #[test]
    fn a_conflict_needs_other_content_and_names_its_message() {
        refuse(reused(b"message 1", 0), 1).violates::<KeyReuse>("its key was used for nothing else");
        refuse(reused(b"changed", 0), 3).violates::<KeyReuse>("their answers name messages 1 and 3");
    }
}
