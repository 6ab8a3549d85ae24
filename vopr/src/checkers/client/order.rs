//! The `order` checker (I06). The publishes of one connection commit in the order in which they were sent,
//! across resends, evictions and view changes.
//!
//! A call may be sent several times, and an attempt that gets a temporary error loses its place. The checker
//! therefore bounds the attempt that took effect. It is no later than the first one that no error accounts
//! for, on the connection that acknowledged the call. It is no earlier than the first one on that connection,
//! or than the very first one if the acknowledgment is a duplicate. A call that was sent only once needs no
//! acknowledgment: it is judged by its place in the final history.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::chat::Key;

use crate::checkers::ledger::FinalHistory;
use crate::checkers::{Checker, violated};

const NAME: &str = "order";

#[derive(Debug, Default)]
pub struct Order {
    calls: ByCall<Attempts>,
    /// The first call with each key, room and author.
    scopes: BTreeMap<(Key, String, String), CallId>,
    /// The number of attempts so far. Attempts are numbered in the order in which they are sent.
    sent: u64,
    acknowledged: BTreeMap<ConnectionId, Vec<Committed>>,
}

/// The attempts of one call.
#[derive(Debug, Default)]
struct Attempts {
    first: Option<u64>,
    /// The connection of the last attempt, with the attempts and temporary errors on it.
    connection: Option<ConnectionId>,
    on_connection: Vec<u64>,
    errors: usize,
    is_acknowledged: bool,
    /// Another call has the same key, so its result may be that call's.
    shares_key: bool,
}

#[derive(Clone, Copy, Debug)]
struct Committed {
    call: CallId,
    /// The bounds of the attempt that took effect.
    earliest: u64,
    latest: u64,
    /// Its op, and its index in that op.
    position: (u64, u32),
}

impl Checker for Order {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, room, author, key, .. } => {
                let first = *self.scopes.entry((*key, room.clone(), author.clone())).or_insert(*call);
                self.calls.insert(*call, Attempts { shares_key: first != *call, ..Attempts::default() });
                if let Some(attempts) = self.calls.get_mut(&first).filter(|_| first != *call) {
                    attempts.shares_key = true;
                }
                Ok(())
            }
            What::Acknowledged { call, op, index, duplicate, .. } => {
                self.acknowledged(*call, (*op, *index), *duplicate)
            }
            _ => Ok(()),
        }
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        match event {
            ClientEvent::PublishSent { connection, call, .. } => {
                let Some(attempts) = self.calls.get_mut(call) else { return Ok(()) };
                self.sent += 1;
                attempts.first.get_or_insert(self.sent);
                if attempts.connection.replace(*connection) != Some(*connection) {
                    attempts.on_connection.clear();
                    attempts.errors = 0;
                }
                attempts.on_connection.push(self.sent);
            }
            ClientEvent::Deferred { call, .. } => {
                if let Some(attempts) = self.calls.get_mut(call) {
                    attempts.errors += 1;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        for room in FinalHistory::of(end).rooms() {
            let mut last: BTreeMap<ConnectionId, (u64, CallId, u64)> = BTreeMap::new();
            for message in &room.messages {
                let scope = (message.key, message.room.clone(), message.author.clone());
                let Some(call) = self.scopes.get(&scope) else { continue };
                let Some((connection, attempt)) = self.calls[call].only() else { continue };
                let before = last.insert(connection, (attempt, *call, message.seq));
                if let Some((_, other, seq)) = before.filter(|(other, ..)| *other > attempt) {
                    return violated(
                        NAME,
                        format!(
                            "call {} was sent before call {} on connection {}, but they are messages {} and \
                             {seq} of room {}",
                            call.0, other.0, connection.0, message.seq, room.room
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}

impl Attempts {
    /// The connection and number of its attempt, if it had exactly one.
    fn only(&self) -> Option<(ConnectionId, u64)> {
        let first = self.first.filter(|first| !self.shares_key && self.on_connection == [*first])?;
        Some((self.connection?, first))
    }
}

impl Order {
    fn acknowledged(&mut self, call: CallId, position: (u64, u32), duplicate: bool) -> Result<(), Violation> {
        let Some(attempts) = self.calls.get_mut(&call) else { return Ok(()) };
        let is_repeat = std::mem::replace(&mut attempts.is_acknowledged, true) || attempts.shares_key;
        // An erasure has no reported attempts: the edge reads before it submits one.
        let (Some(first), Some(connection), false) = (attempts.first, attempts.connection, is_repeat) else {
            return Ok(());
        };
        let sent = &attempts.on_connection;
        let earliest = if duplicate { first } else { sent[0] };
        let this = Committed { call, earliest, latest: sent[attempts.errors.min(sent.len() - 1)], position };
        let others = self.acknowledged.entry(connection).or_default();
        let pairs = others.iter().flat_map(|other| [(other, &this), (&this, other)]);
        let reversed =
            { pairs }.find(|(one, next)| one.latest < next.earliest && one.position > next.position);
        if let Some((one, next)) = reversed {
            let ((op, index), (next_op, next_index)) = (one.position, next.position);
            return violated(
                NAME,
                format!(
                    "call {} was sent before call {} on connection {}, but committed after it: at op {op}, \
                     index {index}, against op {next_op}, index {next_index}",
                    one.call.0, next.call.0, connection.0
                ),
            );
        }
        others.push(this);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use io_sim::observe::history::UserId;
    use tigerchat_core::errors::ErrorCode;

    use super::*;
    use crate::checkers::testing::Case;

    const ALICE: UserId = UserId(0);

    /// Alice's calls 1 and 3, which are messages 1 and 3, with these attempts. Call 0 stands for a temporary
    /// error for call 3.
    fn sent(attempts: &[(u64, u64)]) -> Case {
        let mut case = Case::valid();
        let acknowledged = case.take(|what| matches!(what, What::Acknowledged { user: ALICE, .. }));
        for (connection, call) in attempts {
            case.push_client(match call {
                0 => ClientEvent::Deferred { user: ALICE, call: CallId(3), error: ErrorCode::Overloaded },
                _ => ClientEvent::PublishSent {
                    user: ALICE,
                    connection: ConnectionId(*connection),
                    call: CallId(*call),
                },
            });
        }
        case.extend(acknowledged);
        case
    }

    #[test]
    fn h50_two_publishes_that_commit_in_reverse_are_found() {
        assert_eq!(sent(&[(7, 1), (7, 3)]).violations(), [""; 0]);
        sent(&[(7, 3), (7, 1)]).violates::<Order>(
            "call 3 was sent before call 1 on connection 7, but committed after it: at op 5, index 0, against op 3",
        );
    }

    #[test]
    fn an_attempt_loses_its_place_only_through_an_error() {
        assert_eq!(sent(&[(7, 3), (7, 1), (7, 0), (7, 3)]).verdict::<Order>(), Ok(()));
        sent(&[(7, 3), (7, 1), (7, 3)]).violates::<Order>("call 3 was sent before call 1");
        sent(&[(7, 3), (7, 0), (7, 3), (7, 1)]).violates::<Order>("call 3 was sent before call 1");
    }

    #[test]
    fn different_connections_have_no_order() {
        assert_eq!(sent(&[(7, 3), (8, 1)]).verdict::<Order>(), Ok(()));
    }

    #[test]
    fn resends_on_a_new_connection_keep_their_order_unless_an_earlier_attempt_committed() {
        let mut case = sent(&[(7, 1), (7, 3), (8, 3), (8, 1)]);
        case.violates::<Order>("call 3 was sent before call 1 on connection 8");
        case.change(|what| {
            if let What::Acknowledged { call: CallId(1), duplicate, .. } = what {
                *duplicate = true;
            }
        });
        assert_eq!(case.verdict::<Order>(), Ok(()));
    }

    #[test]
    fn unacknowledged_publishes_are_judged_by_the_final_history() {
        let mut case = sent(&[(7, 3), (7, 1)]);
        case.remove(|what| matches!(what, What::Acknowledged { user: ALICE, .. }));
        case.violates::<Order>("on connection 7, but they are messages 3 and 1 of room general");
    }
}
