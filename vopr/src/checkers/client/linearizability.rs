//! The `linearizability` checker (I06, I14, I15, I18, I32). One sequential chat room explains all calls and replies.
//!
//! The model is independent of the state machine under test: a room is a list, and a publish appends to it.
//! An acknowledgment names its position, so no search is needed. Three properties remain, each checked in one
//! pass:
//!
//! - *Real time*: whatever any client saw of a room before a call was made precedes that call's message.
//! - *Content*: each position in the final history holds one call's message, and its acknowledgment names
//!   that position. The final history decides whether an unanswered call took effect.
//! - *Reads*: a page is a contiguous slice of the final history. A local read reaches everything acknowledged
//!   or delivered to its reader before the call; a linearizable read, to any client.

use std::collections::BTreeMap;
use std::sync::Arc;

use io_sim::observe::history::{CallId, Final, Observation, SeenMessage, UserId, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::ledger::{FinalHistory, Ledger, Place};
use crate::checkers::{Checker, violated};

const NAME: &str = "linearizability";

/// An idempotency key with its room and author. The key is first because it decides almost all comparisons.
type Scope = (Key, String, String);

#[derive(Debug, Default)]
pub struct Linearizability {
    calls: ByCall<Scope>,
    /// The bodies sent under each key. More than one is a conflict that the room resolves.
    intents: BTreeMap<Scope, Vec<Intent>>,
    acknowledged: BTreeMap<Scope, Answer>,
    /// The highest sequence number of each room that any client has seen.
    visible: BTreeMap<String, u64>,
    /// The same for each user. This is the floor of that user's reads.
    seen: BTreeMap<UserId, BTreeMap<String, u64>>,
    /// The floor of each read when it was requested.
    reads: ByCall<u64>,
    witnessed: Ledger,
}

/// A message that a client tried to publish.
#[derive(Debug)]
struct Intent {
    body: Vec<u8>,
    /// The highest sequence number of the room that any client had seen when it was first sent.
    floor: u64,
}

#[derive(Clone, Copy, Debug)]
struct Answer {
    seq: u64,
    op: u64,
    index: u32,
    time: u64,
    chain: Digest,
    epoch: u64,
}

impl Checker for Linearizability {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, room, author, key, body, .. } => {
                self.published(*call, (*key, room.clone(), author.clone()), body);
                Ok(())
            }
            What::Acknowledged { user, call, seq, op, index, time, chain, epoch, .. } => {
                let (seq, op, index, time, chain, epoch) = (*seq, *op, *index, *time, *chain, *epoch);
                self.acknowledged(*user, *call, Answer { seq, op, index, time, chain, epoch })
            }
            What::Delivered { user, message } => {
                self.note_seen(*user, &message.room, message.seq);
                self.message(message)
            }
            What::HistoryCalled { user, call, room, linearizable, .. } => {
                let own = self.seen.get(user).and_then(|seen| seen.get(room));
                let floor = if *linearizable { self.visible.get(room) } else { own };
                let floor = floor.copied().unwrap_or(0);
                self.reads.insert(*call, floor);
                Ok(())
            }
            What::HistoryRead { call, room, first, head, ends, messages, .. } => {
                self.read(*call, room, (*first, *head, ends.thread.is_some()), messages)
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let history = FinalHistory::of(end);
        for room in history.rooms() {
            room.messages.iter().try_for_each(|message| self.message(message))?;
        }
        self.witnesses_agree(&history)?;
        self.answers_agree(&history)?;
        self.positions_ascend()
    }
}

impl Linearizability {
    fn published(&mut self, call: CallId, scope: Scope, body: &[u8]) {
        let floor = self.visible.get(&scope.1).copied().unwrap_or(0);
        let intents = self.intents.entry(scope.clone()).or_default();
        if !intents.iter().any(|intent| intent.body == body) {
            intents.push(Intent { body: body.to_vec(), floor });
        }
        self.calls.insert(call, scope);
    }

    fn acknowledged(&mut self, user: UserId, call: CallId, answer: Answer) -> Result<(), Violation> {
        let Some(scope) = self.calls.get(&call).cloned() else {
            return violated(NAME, format!("call {} was answered, but was never made", call.0));
        };
        // If a key has several bodies, only the final history shows which won. Use the lowest floor here.
        let floor = self.intents[&scope].iter().map(|intent| intent.floor).min().unwrap_or(0);
        if answer.seq <= floor {
            return before_its_call(&scope, answer.seq, floor);
        }
        self.note_seen(user, &scope.1, answer.seq);
        self.acknowledged.entry(scope).or_insert(answer);
        Ok(())
    }

    /// Checks that a visible message was sent by a client, and follows everything seen before it was sent.
    fn message(&mut self, message: &Arc<SeenMessage>) -> Result<(), Violation> {
        let (room, seq) = (&message.room, message.seq);
        if self.witnessed.at(room, message.epoch, seq) == Some(message) {
            return Ok(());
        }
        let scope = (message.key, room.clone(), message.author.clone());
        let intents = self.intents.get(&scope).map_or(&[][..], Vec::as_slice);
        // An erased message has no body to compare. The ledger compares its digest with earlier sightings.
        let matches = |intent: &&Intent| message.erased.is_some() || intent.body == message.body;
        let Some(intent) = intents.iter().find(matches) else {
            return violated(NAME, format!("message {seq} of room {room} exists, but was never sent"));
        };
        if seq <= intent.floor {
            return before_its_call(&scope, seq, intent.floor);
        }
        match self.witnessed.witness(message) {
            Ok(()) => Ok(()),
            Err(_) => violated(NAME, format!("message {seq} of room {room} was seen with two contents")),
        }
    }

    fn read(
        &mut self,
        call: CallId,
        room: &str,
        (first, head, is_thread): (u64, u64, bool),
        messages: &[Arc<SeenMessage>],
    ) -> Result<(), Violation> {
        let Some(floor) = self.reads.remove(&call) else {
            return violated(NAME, format!("call {} was answered, but was never requested", call.0));
        };
        if head < floor {
            return violated(
                NAME,
                format!("a read of room {room} ends at {head}, but message {floor} had been seen"),
            );
        }
        let from = messages.first().map_or(first, |message| message.seq);
        for (message, expected) in messages.iter().zip(from..) {
            let seq = message.seq;
            // The `pages` checker verifies which messages belong to a thread.
            let is_next = seq == expected || is_thread;
            if !is_next || seq < first || seq > head || message.room != room {
                let of = &message.room;
                return violated(
                    NAME,
                    format!(
                        "a page of room {room} ({first} to {head}) holds {seq} of room {of}, expected {expected}"
                    ),
                );
            }
            self.message(message)?;
        }
        raise(&mut self.visible, room, head);
        Ok(())
    }

    fn note_seen(&mut self, user: UserId, room: &str, seq: u64) {
        raise(&mut self.visible, room, seq);
        raise(self.seen.entry(user).or_default(), room, seq);
    }

    fn witnesses_agree(&self, history: &FinalHistory<'_>) -> Result<(), Violation> {
        for message in self.witnessed.messages() {
            let (room, seq) = (&message.room, message.seq);
            match history.at(room, seq) {
                Place::Held(held) if held.is_same(message) => {}
                Place::Retired => {}
                Place::Held(_) | Place::Missing => {
                    return violated(
                        NAME,
                        format!("message {seq} of room {room} was seen, but is not in the final history"),
                    );
                }
            }
        }
        for (room, seq) in &self.visible {
            if *seq > 0 && history.at(room, *seq) == Place::Missing {
                return violated(NAME, format!("room {room} reached message {seq}, but ends before it"));
            }
        }
        Ok(())
    }

    fn answers_agree(&self, history: &FinalHistory<'_>) -> Result<(), Violation> {
        for ((key, room, author), answer) in &self.acknowledged {
            let seq = answer.seq;
            let held = match history.at(room, seq) {
                Place::Held(held) => held,
                Place::Retired => continue,
                Place::Missing => {
                    return violated(
                        NAME,
                        format!("message {seq} of room {room} was acknowledged to {author}, but is missing"),
                    );
                }
            };
            let same = held.author == *author
                && held.key == *key
                && held.time == answer.time
                && held.chain == answer.chain
                && held.epoch == answer.epoch;
            if !same {
                return violated(
                    NAME,
                    format!("message {seq} of room {room} differs from the acknowledgment to {author}"),
                );
            }
        }
        Ok(())
    }

    /// Checks that sequence numbers, log positions and timestamps give the same order.
    fn positions_ascend(&self) -> Result<(), Violation> {
        let mut by_position: Vec<_> = self
            .acknowledged
            .iter()
            .map(|((_, room, _), answer)| (answer.op, answer.index, room, answer))
            .collect();
        by_position.sort_by_key(|(op, index, ..)| (*op, *index));
        let mut heads: BTreeMap<&str, u64> = BTreeMap::new();
        let mut before: Option<(u64, u32, u64)> = None;
        for (op, index, room, answer) in by_position {
            let (seq, time) = (answer.seq, answer.time);
            match before.replace((op, index, time)) {
                Some((op_before, index_before, _)) if (op, index) == (op_before, index_before) => {
                    return violated(
                        NAME,
                        format!(
                            "two messages were acknowledged at the same position: op {op}, index {index}; one is message {seq} of room {room}"
                        ),
                    );
                }
                Some((.., time_before)) if time <= time_before => {
                    return violated(
                        NAME,
                        format!(
                            "the timestamp does not increase at op {op}, index {index}: message {seq} of room {room}"
                        ),
                    );
                }
                _ => {}
            }
            match heads.insert(room, seq) {
                Some(head) if seq <= head => {
                    return violated(
                        NAME,
                        format!(
                            "message {seq} of room {room} comes after message {head} in the log (op {op})"
                        ),
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Raises a room's highest seen sequence number. This runs for every message, so it copies the name only
/// once.
fn raise(heads: &mut BTreeMap<String, u64>, room: &str, seq: u64) {
    match heads.get_mut(room) {
        Some(head) => *head = seq.max(*head),
        None => drop(heads.insert(room.into(), seq)),
    }
}

fn before_its_call((_, room, author): &Scope, seq: u64, floor: u64) -> Result<(), Violation> {
    violated(
        NAME,
        format!(
            "{author} published to room {room} after message {floor} had been seen, but got sequence {seq}"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn a_call_ordered_before_an_earlier_observation_is_found() {
        let mut case = Case::valid();
        // Message 2 is sent only after message 3 was acknowledged, and nobody saw it before.
        case.remove(|what| matches!(what, What::Delivered { message, .. } if message.seq == 2));
        case.remove(|what| matches!(what, What::HistoryRead { .. }));
        let late = case.take(|what| matches!(what, What::Published { call: CallId(2), .. }));
        let answer = case.take(|what| matches!(what, What::Acknowledged { seq: 2, .. }));
        case.extend(late);
        case.extend(answer);
        case.violates::<Linearizability>(
            "bob published to room general after message 3 had been seen, but got sequence",
        );
    }

    #[test]
    fn a_message_that_nobody_sent_is_found() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Published { call: CallId(2), .. }));
        case.remove(|what| matches!(what, What::Acknowledged { call: CallId(2), .. }));
        case.violates::<Linearizability>("message 2 of room general exists, but was never sent");
    }

    #[test]
    fn h47_an_unanswered_call_may_or_may_not_be_in_the_history() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Acknowledged { call: CallId(2), .. }));
        assert_eq!(case.verdict::<Linearizability>(), Ok(()), "it stands there");
        case.publish(UserId(1), CallId(77), "general", "bob", Key([77; 16]), b"lost");
        assert_eq!(case.verdict::<Linearizability>(), Ok(()), "it does not");
    }

    #[test]
    fn another_message_at_an_acknowledged_position_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { call: CallId(2), chain, .. } = what {
                *chain = Digest([9; 32]);
            }
        });
        case.violates::<Linearizability>("message 2 of room general differs from the acknowledgment to bob");
    }

    #[test]
    fn h48_a_read_below_the_readers_floor_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::HistoryRead { head, messages, .. } = what {
                *head = 2;
                messages.truncate(2);
            }
        });
        case.violates::<Linearizability>("a read of room general ends at 2, but message 3 had been seen");
    }

    #[test]
    fn h48_a_linearizable_read_that_misses_what_another_had_seen_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::HistoryCalled { linearizable, user, .. } = what {
                // A user who has seen nothing yet.
                (*linearizable, *user) = (true, UserId(77));
            }
        });
        assert_eq!(case.verdict::<Linearizability>(), Ok(()));
        case.change(|what| {
            if let What::HistoryRead { head, messages, .. } = what {
                *head = 2;
                messages.truncate(2);
            }
        });
        case.violates::<Linearizability>("a read of room general ends at 2, but message 3 had been seen");
    }

    #[test]
    fn a_page_with_a_hole_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::HistoryRead { messages, .. } = what {
                drop(messages.remove(1));
            }
        });
        case.violates::<Linearizability>("holds 3 of room general, expected 2");
    }

    #[test]
    fn a_page_that_is_not_the_final_history_is_found() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Delivered { .. }));
        case.change(|what| {
            if let What::HistoryRead { messages, .. } = what {
                Arc::make_mut(&mut messages[1]).time += 1;
            }
        });
        case.violates::<Linearizability>("message 2 of room general was seen with two contents");
    }

    #[test]
    fn two_messages_at_one_log_position_are_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { call: CallId(2), op, index, .. } = what {
                (*op, *index) = (3, 0);
            }
        });
        case.violates::<Linearizability>(
            "two messages were acknowledged at the same position: op 3, index 0",
        );
    }

    #[test]
    fn a_log_position_that_contradicts_the_sequence_is_found() {
        let mut case = Case::valid();
        case.change(|what| {
            if let What::Acknowledged { call: CallId(2), op, .. } = what {
                *op = 40;
            }
        });
        case.violates::<Linearizability>("does not increase at op 40");
    }
}
