//! The judgement of a *round*: calls that were in flight together, and the pushes that came meanwhile.
//!
//! Invariant: every write of earlier rounds has been judged, so the state at a round's start is exact. Its own writes
//! must fit one order. A read must fit one of the states from its floor on.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::call::{Answer, Call, Login, When};
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{Room, State};
use crate::streams::{self, Stream};
use crate::writes::{self, Write};
use crate::{Setup, Verdict, Violation, reads, request, require};

/// The errors that a read gives only from the latest state.
const DENIALS: [&str; 6] =
    ["room_unknown", "not_member", "banned", "epoch_mismatch", "position_ahead", "parent_unknown"];

/// What a client has seen.
#[derive(Debug)]
pub(crate) enum Seen {
    Connected(usize, Login),
    /// The connection has ended, or its login has failed, perhaps with the name of an error.
    Closed(usize, Login, Option<String>),
    /// A call has been sent. Its effects may be pushed before it is answered.
    Sent(Call),
    Answered(Call, Answer),
    Pushed(usize, Value),
}

/// The state after each write, in commit order.
#[derive(Debug)]
pub(crate) struct Versions(Vec<State>);

impl Versions {
    pub(crate) fn latest(&self) -> &State {
        self.0.last().expect("it begins with the empty state")
    }

    /// The states after the ops from `floor` to `op`.
    pub(crate) fn between(&self, floor: u64, op: u64) -> impl DoubleEndedIterator<Item = &State> {
        let after = |op| self.0.partition_point(|state| state.op <= op);
        self.0[after(floor) - 1..after(op.max(floor))].iter()
    }

    pub(crate) fn since(&self, floor: u64) -> impl DoubleEndedIterator<Item = &State> {
        self.between(floor, u64::MAX)
    }

    /// A room as it is, or as it was when it was deleted.
    pub(crate) fn last_of(&self, name: &str, epoch: u64) -> Option<&Room> {
        self.0
            .iter()
            .rev()
            .filter_map(|state| state.rooms.get(name))
            .map(|it| &**it)
            .find(|it| it.epoch == epoch)
    }
}

#[derive(Debug)]
pub(crate) struct Auditor {
    pub(crate) versions: Versions,
    pub(crate) streams: BTreeMap<usize, Stream>,
    /// Where each client's subscriptions were when their connection ended, as epoch and sequence.
    pub(crate) positions: BTreeMap<(usize, String), (u64, u64)>,
    signals: BTreeMap<String, (String, String)>,
    /// The keys that were reported as not committed.
    denied_keys: BTreeSet<String>,
}

impl Auditor {
    pub(crate) fn new() -> Self {
        let (streams, positions, signals, denied_keys) = Default::default();
        Self { versions: Versions(vec![State::default()]), streams, positions, signals, denied_keys }
    }

    pub(crate) fn judge_round(&mut self, setup: &Setup, seen: &[Seen], when: When) -> Verdict {
        let answered = || {
            seen.iter().filter_map(|it| {
                if let Seen::Answered(call, answer) = it { Some((call, answer)) } else { None }
            })
        };
        let start = &self.versions.latest().clone();
        let writes = answered().filter(|(call, _)| call.is_write());
        let writes: Vec<_> =
            writes.map(|(call, answer)| Write { setup, call, answer, when, start }).collect();
        self.versions.0.extend(order(start, 0, &writes)?);
        for it in seen {
            let Seen::Sent(call) = it else { continue };
            let is_refused = answered().any(|(other, answer)| other == call && answer.outcome.is_err());
            if call.method == "signal" && !is_refused {
                self.signals
                    .insert(call.members["body"].to_string(), (call.room().into(), call.user().into()));
            }
        }
        seen.iter().try_for_each(|it| self.judge(setup, it, start.op, when))
    }

    fn judge(&mut self, setup: &Setup, seen: &Seen, start: u64, when: When) -> Verdict {
        match seen {
            Seen::Connected(client, login) => drop(self.streams.insert(*client, Stream::new(login.clone()))),
            Seen::Closed(client, Login { token, .. }, error) => {
                let is_revoked = self.versions.latest().is_revoked(&token.subject, token.issued);
                require!(is_revoked || error.as_deref() != Some("token_revoked"), "{token:?} is not revoked");
                let is_denied =
                    matches!(error.as_deref(), Some("unauthenticated" | "forbidden" | "malformed"));
                require!(!is_denied, "the valid token {token:?} was refused with {error:?}");
                for (room, it) in self.streams.remove(client).into_iter().flat_map(|it| it.subscriptions) {
                    self.positions.insert((*client, room), (it.epoch, it.next - 1));
                }
            }
            Seen::Answered(call, answer) if !call.is_write() => {
                let verdict = self.judge_read(setup, call, &answer.outcome, start, when);
                verdict.map_err(|violation| violation.within(format_args!("{call} and got {answer}")))?;
            }
            Seen::Pushed(client, push) => {
                let stream =
                    self.streams.get_mut(client).ok_or(Violation(format!("{push} came before a login")))?;
                if let Some(it) = stream.subscriptions.get(push.text("room")) {
                    self.positions.insert((*client, push.text("room").into()), (it.epoch, it.next - 1));
                }
                let verdict = stream.judge_push(&self.versions, &self.signals, push);
                verdict.map_err(|it| it.within(format_args!("{} was pushed {push}", stream.login.user())))?;
            }
            Seen::Sent(call) => {
                let stream = self.streams.get_mut(&call.client).expect("it has logged in");
                stream.offered = call.new_token.clone().map(|token| Login { token, ..call.login.clone() });
            }
            Seen::Answered(call, Answer { outcome: Ok(_), .. }) => {
                require!(
                    !self.denied_keys.contains(call.text("key")),
                    "{call}, which was reported as not committed"
                );
            }
            Seen::Answered(call, Answer { outcome: Err(error), .. }) => {
                if error["committed"] == false && call.gives("key") {
                    self.denied_keys.insert(call.text("key").into());
                }
            }
        }
        Ok(())
    }

    fn judge_read(
        &mut self,
        setup: &Setup,
        call: &Call,
        outcome: &Result<Value, Value>,
        start: u64,
        when: When,
    ) -> Verdict {
        let mut refusals = request::refusals(call, setup);
        let stream = self.streams.get_mut(&call.client).expect("it has logged in");
        let subscription = stream.subscriptions.get(call.room()).copied();
        stream.offered = None;
        if !refusals.is_certain() {
            check_connection(call, subscription.is_some(), when, &mut refusals);
        }
        if refusals.is_certain()
            || ["ping", "status", "whoami", "refresh", "unsubscribe"].contains(&call.method)
        {
            return refusals.judge(outcome)?.map_or(Ok(()), |result| connection_result(stream, call, result));
        }
        let is_latest = call.text("consistency") == "linearizable"
            || outcome.as_ref().is_err_and(|error| DENIALS.contains(&error.text("name")));
        let floor = match subscription {
            // The edge may decide by its own copy of the user's state.
            Some(subscription) if call.method == "signal" && call.acting.is_none() => subscription.since,
            _ => call.floor.max(if is_latest { start } else { 0 }),
        };
        let op = outcome.as_ref().ok().and_then(|result| json::number(&result["op"])).unwrap_or(u64::MAX);
        require!(op >= floor, "the answer is older than op {floor}");
        let mut verdicts = self.versions.between(floor, op).rev().map(|state| match call.method {
            "subscribe" => streams::judge_subscription(state, call, outcome),
            "signal" => judge_signal(state, call, outcome, when),
            _ => reads::judge(state, call, outcome, when),
        });
        let newest = verdicts.next().expect("every op has a state");
        newest.or_else(|violation| verdicts.find(Result::is_ok).unwrap_or(Err(violation)))?;
        if let (Ok(result), "subscribe") = (outcome, call.method) {
            stream.subscribed(call, result);
        }
        Ok(())
    }

    /// Checks that every connection has been pushed all that it is owed.
    pub(crate) fn check_settled(&self, setup: &Setup) -> Verdict {
        let mut streams = self.streams.iter().filter(|(client, _)| !setup.stateless.contains(client));
        streams.try_for_each(|(_, stream)| {
            let verdict = stream.check_settled(self.versions.latest());
            verdict.map_err(|it| it.within(format_args!("on a connection of {}", stream.login.user())))
        })
    }
}

/// Finds an order in which each write gets its answer, and returns the states on the way. `index` is that of the last
/// write within its op.
fn order(state: &State, index: u64, writes: &[Write<'_>]) -> Verdict<Vec<State>> {
    let mut failures = Vec::new();
    for (at, write) in writes.iter().enumerate() {
        let own_index = write.answer.outcome.as_ref().ok().and_then(|result| json::number(&result["index"]));
        let judged = writes::judge(state, *write).and_then(|next| match next {
            None => Ok((index, None)),
            Some(next) if next.op > state.op => Ok((own_index.unwrap_or(0), Some(next))),
            Some(next) => {
                require!(own_index.is_none_or(|own| own >= index), "it was committed earlier");
                Ok((own_index.unwrap_or(index), Some(next)))
            }
        });
        let judged = judged.map_err(|it| it.within(format_args!("{} and got {}", write.call, write.answer)));
        let others = [&writes[..at], &writes[at + 1..]].concat();
        let ordered = judged.and_then(|(index, next)| {
            let later = order(next.as_ref().unwrap_or(state), index, &others)?;
            Ok(next.into_iter().chain(later).collect())
        });
        match ordered {
            Ok(states) => return Ok(states),
            Err(Violation(text)) if !failures.contains(&text) => failures.push(text),
            Err(_) => {}
        }
    }
    if writes.is_empty() { Ok(Vec::new()) } else { Err(Violation(failures.join("; in another order, "))) }
}

/// The refusals that depend on the connection's own state.
fn check_connection(call: &Call, is_subscribed: bool, when: When, refusals: &mut Refusals) {
    refusals.when(call.method == "subscribe" && is_subscribed, "already_subscribed");
    refusals.when(["unsubscribe", "signal"].contains(&call.method) && !is_subscribed, "not_subscribed");
    if let Some(new) = &call.new_token {
        let old = &call.login.token;
        refusals.when(new.expires * 1_000_000 <= when.earliest || new.expires < old.issued, "token_expired");
        refusals.when((&new.subject, new.is_server) != (&old.subject, old.is_server), "forbidden");
    }
}

fn connection_result(stream: &mut Stream, call: &Call, result: &Value) -> Verdict {
    if let Some(token) = &call.new_token {
        (stream.login.token, stream.was_refreshed) = (token.clone(), true);
    }
    match call.method {
        "unsubscribe" => drop(stream.subscriptions.remove(call.room())),
        "whoami" | "refresh" => {
            result.has("user", call.user())?;
            result.has("expires_at", stream.login.token.expires)?;
        }
        _ => {}
    }
    Ok(())
}

fn judge_signal(state: &State, call: &Call, outcome: &Result<Value, Value>, when: When) -> Verdict {
    let refusals = state.enter_for(call).map(|room| {
        let mut refusals = Refusals::default();
        room.check_writer(call, when, &mut refusals);
        refusals.perhaps(room.standing(call.user()).stays_reader, "muted");
        refusals
    });
    refusals.unwrap_or_else(|refusals| refusals).judge(outcome).map(drop)
}
