//! The `exactly-once` checker (I05, I24, I32). An idempotency key takes effect at most once, however often,
//! wherever and however late it is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use io_sim::observe::history::{CallId, Final, Observation, SeenMessage, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::ledger::{Ledger, furthest};
use crate::checkers::{Checker, violated};

const NAME: &str = "exactly-once";

/// An idempotency key with its room and author. The key is first because it decides almost all comparisons.
type Scope = (Key, String, String);

/// A body and a parent.
type Content = (Vec<u8>, u64);

#[derive(Debug, Default)]
pub struct ExactlyOnce {
    calls: ByCall<(Scope, Content)>,
    /// The sequence number at which each key was seen, by any client.
    places: BTreeMap<Scope, u64>,
    /// The first message seen with a body, for each key.
    bodies: BTreeMap<Scope, Arc<SeenMessage>>,
    /// Messages already checked. A later contradiction is detected when it arrives.
    passed: Ledger,
    acknowledged: BTreeMap<Scope, Outcome>,
    /// The rejected calls with each key.
    refused: BTreeMap<Scope, Vec<(CallId, ErrorCode)>>,
    /// Calls that erase a message.
    erasures: BTreeSet<CallId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Outcome {
    seq: u64,
    op: u64,
    index: u32,
    time: u64,
    chain: Digest,
    epoch: u64,
}

impl Checker for ExactlyOnce {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, room, author, key, parent, body, .. } => {
                self.calls.insert(*call, ((*key, room.clone(), author.clone()), (body.clone(), *parent)));
                Ok(())
            }
            What::Acknowledged { call, seq, op, index, time, chain, epoch, .. } => {
                let (seq, op, index, time, chain, epoch) = (*seq, *op, *index, *time, *chain, *epoch);
                self.acknowledged(*call, Outcome { seq, op, index, time, chain, epoch })
            }
            What::Erases { call, .. } => {
                self.erasures.insert(*call);
                Ok(())
            }
            What::Refused { call, error, again, .. } => self.refused(*call, *error, *again),
            What::Delivered { message, .. } => self.message(message),
            What::HistoryRead { messages, .. } => {
                messages.iter().try_for_each(|message| self.message(message))
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let rooms = furthest(end).into_iter().flat_map(|replica| &replica.rooms);
        rooms.flat_map(|room| &room.messages).try_for_each(|message| self.message(message))
    }
}

impl ExactlyOnce {
    fn acknowledged(&mut self, call: CallId, outcome: Outcome) -> Result<(), Violation> {
        let Some(scope) = self.calls.get(&call).map(|(scope, _)| scope.clone()) else {
            return violated(NAME, format!("call {} was acknowledged, but was never made", call.0));
        };
        let first = *self.acknowledged.entry(scope.clone()).or_insert(outcome);
        if first != outcome {
            return violated(
                NAME,
                format!(
                    "one key of {} in room {} was acknowledged as {first:?}, then as {outcome:?}",
                    scope.2, scope.1
                ),
            );
        }
        self.check_position(&scope, outcome.seq)
    }

    /// Records a rejection, which guarantees that the call has no effect. These errors give no such
    /// guarantee:
    ///
    /// - A key that is too old or too new for one attempt may take effect in another, because the shard's
    ///   time advances and a primary's clock may lag.
    /// - A retry may find a free thread slot, because a thread ended in between.
    /// - The target of an erasure may be absent for one attempt and present for another.
    /// - A temporary error is not final.
    fn refused(&mut self, call: CallId, error: ErrorCode, again: bool) -> Result<(), Violation> {
        let Some((scope, content)) = self.calls.get(&call) else { return Ok(()) };
        let of_its_time = [ErrorCode::KeyTooOld, ErrorCode::KeyFromFuture].contains(&error)
            || error == ErrorCode::TooManyThreads && again;
        let of_its_place = [ErrorCode::PositionAhead, ErrorCode::PositionGone].contains(&error);
        if of_its_time || of_its_place && self.erasures.contains(&call) || error.entry().temporary {
            return Ok(());
        }
        if let Some(message) = self.bodies.get(scope).filter(|message| has_content(message, content)) {
            return refused_but_stored(call, error, message);
        }
        self.refused.entry(scope.clone()).or_default().push((call, error));
        Ok(())
    }

    fn message(&mut self, message: &Arc<SeenMessage>) -> Result<(), Violation> {
        if self.passed.at(&message.room, message.epoch, message.seq) == Some(message) {
            return Ok(());
        }
        let scope = (message.key, message.room.clone(), message.author.clone());
        let mut refused = self.refused.get(&scope).into_iter().flatten();
        if let Some((call, error)) = refused.find(|(call, _)| has_content(message, &self.calls[call].1)) {
            return refused_but_stored(*call, *error, message);
        }
        self.check_position(&scope, message.seq)?;
        if message.erased.is_none() {
            self.bodies.entry(scope).or_insert_with(|| message.clone());
        }
        // Another checker reports two contents at one position. The second is simply rechecked each time.
        let _ = self.passed.witness(message);
        Ok(())
    }

    fn check_position(&mut self, scope: &Scope, seq: u64) -> Result<(), Violation> {
        let first = match self.places.get(scope) {
            Some(first) => *first,
            None => *self.places.entry(scope.clone()).or_insert(seq),
        };
        if first == seq {
            return Ok(());
        }
        violated(
            NAME,
            format!("one key of {} appears in room {} as messages {first} and {seq}", scope.2, scope.1),
        )
    }
}

fn has_content(message: &SeenMessage, (body, parent): &Content) -> bool {
    message.erased.is_none() && message.body == *body && message.parent == *parent
}

fn refused_but_stored(call: CallId, error: ErrorCode, message: &SeenMessage) -> Result<(), Violation> {
    let (SeenMessage { room, author, seq, .. }, call) = (message, call.0);
    let name = error.entry().name;
    violated(
        NAME,
        format!(
            "a message of {author} was rejected ({name}), but appears in room {room}: call {call} is message {seq}"
        ),
    )
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::UserId;

    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn h43_a_retry_that_was_executed_twice_is_found() {
        let mut case = Case::valid();
        for replica in &mut case.end.replicas {
            let room = &mut replica.rooms[0];
            let mut twice = room.messages[0].clone();
            Arc::make_mut(&mut twice).seq = 4;
            room.messages.push(twice);
            room.head = 4;
        }
        case.violates::<ExactlyOnce>("one key of alice appears in room general as messages 1 and 4");
    }

    #[test]
    fn two_acknowledgements_of_one_key_that_differ_are_found() {
        let mut case = Case::valid();
        let mut again = case.copy(|what| matches!(what, What::Acknowledged { seq: 1, .. }));
        if let What::Acknowledged { seq, duplicate, .. } = &mut again {
            (*seq, *duplicate) = (4, true);
        }
        case.push(again);
        case.violates::<ExactlyOnce>("one key of alice in room general was acknowledged as");
    }

    #[test]
    fn a_second_acknowledgement_that_repeats_the_first_is_allowed() {
        let mut case = Case::valid();
        let mut again = case.copy(|what| matches!(what, What::Acknowledged { seq: 1, .. }));
        if let What::Acknowledged { duplicate, .. } = &mut again {
            *duplicate = true;
        }
        case.push(again);
        assert_eq!(case.verdict::<ExactlyOnce>(), Ok(()));
    }

    #[test]
    fn a_refused_message_in_the_history_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { user: UserId(0), call: call @ CallId(1), .. } = *what {
                *what = What::Refused { user: UserId(0), call, error: ErrorCode::KeyConflict, again: false };
            }
        });
        case.violates::<ExactlyOnce>("a message of alice was rejected (key_conflict), but appears");
    }

    /// A thread may end between two attempts. After a single attempt the rejection is final.
    #[test]
    fn too_many_threads_is_final_unless_the_call_was_retried() {
        let refused = |again| {
            let mut case = Case::valid();
            case.change(|what| {
                if let What::Acknowledged { user: user @ UserId(0), call: call @ CallId(1), .. } = *what {
                    *what = What::Refused { user, call, error: ErrorCode::TooManyThreads, again };
                }
            });
            case
        };
        assert_eq!(refused(true).verdict::<ExactlyOnce>(), Ok(()));
        refused(false).violates::<ExactlyOnce>("a message of alice was rejected (too_many_threads)");
    }

    #[test]
    fn parent_unknown_is_final_also_after_a_retry() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { user: user @ UserId(0), call: call @ CallId(1), .. } = *what {
                *what = What::Refused { user, call, error: ErrorCode::ParentUnknown, again: true };
            }
        });
        case.violates::<ExactlyOnce>("a message of alice was rejected (parent_unknown)");
    }

    #[test]
    fn position_ahead_is_final_except_for_an_erasure() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { user: UserId(0), call: call @ CallId(1), .. } = *what {
                *what =
                    What::Refused { user: UserId(0), call, error: ErrorCode::PositionAhead, again: false };
            }
        });
        let mut erasure = case.clone();
        erasure.insert_after(
            |what| matches!(what, What::Published { call: CallId(1), .. }),
            What::Erases { user: UserId(0), call: CallId(1), room: "general".into(), seq: 1 },
        );
        assert_eq!(erasure.verdict::<ExactlyOnce>(), Ok(()));
        case.violates::<ExactlyOnce>("a message of alice was rejected (position_ahead), but appears");
    }

    #[test]
    fn an_acknowledgement_of_a_call_that_nobody_made_is_found() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Published { call: CallId(1), .. }));
        case.violates::<ExactlyOnce>("call 1 was acknowledged, but was never made");
    }
}
