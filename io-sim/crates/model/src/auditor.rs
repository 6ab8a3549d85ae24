//! The judgement of a *round*: calls that were in flight together, and the pushes that came meanwhile.
//!
//! Invariant: every write of earlier rounds has been judged, so the state at a round's start is exact. Its own writes
//! must fit one order on each shard. A read must fit one of the states from its floor on.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::call::{Answer, Call, Login, When};
use crate::changes::{self, Consumer, Truth};
use crate::forks::repeats::{self, OPERATOR};
use crate::forks::uncompared::Uncompared;
use crate::forks::{Loss, positions};
use crate::json::{self, Members as _};
use crate::people::People;
use crate::people::export::Export;
use crate::people::reports::REPORTS;
use crate::refusals::Refusals;
use crate::shards::{Floors, Shards};
use crate::state::State;
use crate::streams::{self, Stream};
use crate::writes::{self, Write};
use crate::{Setup, Verdict, Violation, reads, request, require};

/// The errors that a read gives only from the latest state.
const DENIALS: [&str; 8] = [
    "room_unknown",
    "not_member",
    "banned",
    "epoch_mismatch",
    "position_ahead",
    "position_retracted",
    "parent_unknown",
    "attachment_unknown",
];

/// The limit of a signal's body, in bytes.
pub(crate) const SIGNAL_MAX: usize = 1024;

/// What a client has seen.
#[derive(Debug)]
pub(crate) enum Seen {
    Connected(usize, Login),
    /// The connection has ended, or its login has failed, perhaps with the name of an error.
    Closed(usize, Login, Option<String>),
    /// A call has been sent. Its effects may be pushed before it is answered.
    Sent(Call),
    Answered(Call, Answer),
    /// A write that the driver has seen a shard execute, with the answer that no client has got.
    Executed(Call, Answer),
    Pushed(usize, Value),
}

impl Seen {
    fn answered(&self) -> Option<(&Call, &Answer)> {
        match self {
            Self::Answered(call, answer) | Self::Executed(call, answer) => Some((call, answer)),
            _ => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Auditor {
    pub(crate) shards: Shards,
    pub(crate) streams: BTreeMap<usize, Stream>,
    /// Where each client's subscriptions were when their connection ended, as epoch and sequence.
    pub(crate) positions: BTreeMap<(usize, String), (u64, u64)>,
    /// One for each page of the change stream, the latest last.
    pub(crate) consumers: Vec<Consumer>,
    /// The export whose last page had `more`.
    pub(crate) export: Option<Export>,
    signals: BTreeMap<String, (String, String)>,
    /// The keys that were reported as not committed.
    pub(crate) denied_keys: BTreeSet<String>,
    /// The users whose revocation was sent again after an attempt with an unknown outcome.
    pub(crate) retried_revocations: BTreeSet<String>,
    /// The highest `first` that each room has shown, and at which op, by name and epoch.
    pub(crate) firsts: BTreeMap<(String, u64), (u64, u64)>,
    /// One for each fork of the scene, oldest first.
    pub(crate) losses: Vec<Loss>,
    pub(crate) uncompared: Uncompared,
}

impl Auditor {
    pub(crate) fn new() -> Self {
        let (streams, positions, consumers, signals, denied_keys, firsts) = Default::default();
        Self {
            shards: Shards::new(),
            streams,
            positions,
            consumers,
            export: None,
            signals,
            denied_keys,
            retried_revocations: BTreeSet::new(),
            firsts,
            losses: Vec::new(),
            uncompared: Uncompared::default(),
        }
    }

    pub(crate) fn judge_round(&mut self, setup: &Setup, seen: &[Seen], when: When) -> Verdict {
        self.shards.follow(&setup.splits)?;
        let start = &self.shards.ops();
        self.judge_writes(setup, seen, when)?;

        for it in seen {
            let Seen::Sent(call) = it else { continue };
            let is_refused = seen
                .iter()
                .filter_map(Seen::answered)
                .any(|(other, answer)| other == call && answer.outcome.is_err());
            if call.method == "signal" && !is_refused {
                self.signals
                    .insert(call.members["body"].to_string(), (call.room().into(), call.user().into()));
            }
        }
        seen.iter().try_for_each(|it| self.judge(setup, it, start, when))
    }

    /// Adds the states after a round's writes.
    fn judge_writes(&mut self, setup: &Setup, seen: &[Seen], when: When) -> Verdict {
        let answered = || seen.iter().filter_map(Seen::answered);
        let first_runs = Vec::from_iter(answered().filter_map(|(call, answer)| {
            first_run(call, answer, &self.shards, answered()).map(|it| Seen::Answered(call.clone(), it))
        }));
        let writes = || {
            seen.iter().chain(&first_runs).filter_map(|it| {
                let (call, answer) = it.answered().filter(|(call, _)| call.is_write())?;
                Some((call, answer, matches!(it, Seen::Executed(..))))
            })
        };
        for (call, answer, _) in writes() {
            answer.outcome.iter().try_for_each(|result| self.shards.locate(room_of(call, answer), result))?;
        }

        let is_repaired = |room| answered().any(|(call, _)| call.client == OPERATOR && call.room() == room);
        let touched =
            BTreeSet::from_iter(writes().map(|(call, answer, _)| self.shard_of(setup, call, answer)));
        for shard in touched {
            let start = self.shards.get(shard).latest();
            let own = writes().filter(|(call, answer, _)| self.shard_of(setup, call, answer) == shard);
            let mut own = Vec::from_iter(own.map(|(call, answer, is_late)| Write {
                setup,
                call,
                answer,
                when: if is_late { When { earliest: 0, ..when } } else { when },
                floor: call.floors.of(shard),
                start,
                tenant: self.shards.latest(),
                earlier: is_late.then(|| self.shards.get(self.shards.home(call.room()))),
                races_repeat: is_repaired(if call.method == "report" {
                    call.room()
                } else {
                    call.text("from_room")
                }),
            }));

            // An outage can leave dozens of executions, and after a wrong first choice the search would try all their orders.
            if own.iter().any(|it| it.earlier.is_some()) {
                own.sort_by_key(|it| {
                    it.answer.outcome.as_ref().ok().map(|it| [it.number("op"), it.number("index")])
                });
            }
            let states = order(start, 0, &own)?;
            self.shards.extend(shard, states);
        }
        Ok(())
    }

    /// A refusal names no shard, although a quota depends on the other rooms there.
    fn shard_of(&self, setup: &Setup, call: &Call, answer: &Answer) -> u64 {
        if setup.shares.is_some() || setup.has_tenant_share {
            1
        } else if call.method == "direct_open" && answer.outcome.is_err() {
            self.shards.home(self.shards.latest().direct_ids.get(&call.direct_room()).map_or("@", |id| id))
        } else {
            self.shards.home(room_of(call, answer))
        }
    }

    fn judge(&mut self, setup: &Setup, seen: &Seen, start: &Floors, when: When) -> Verdict {
        match seen {
            Seen::Connected(client, login) => drop(self.streams.insert(*client, Stream::new(login.clone()))),
            Seen::Closed(client, Login { token, .. }, error) => {
                let state = self.shards.latest();
                let may_be_merged = setup.tables.may_have_merged_revocations()
                    && state.revoked.values().any(|before| token.issued < *before);
                let is_revoked = may_be_merged || state.is_revoked(&token.subject, token.issued);
                require!(is_revoked || error.as_deref() != Some("token_revoked"), "{token:?} is not revoked");
                require!(
                    token.is_expired_at(when.latest) || error.as_deref() != Some("token_expired"),
                    "{token:?} has not expired"
                );
                let is_denied =
                    matches!(error.as_deref(), Some("unauthenticated" | "forbidden" | "malformed"));
                require!(!is_denied, "the valid token {token:?} was refused with {error:?}");
                for (room, it) in self.streams.remove(client).into_iter().flat_map(|it| it.subscriptions) {
                    self.positions.insert((*client, room), (it.epoch, it.next - 1));
                }
            }
            Seen::Answered(call, answer) if !call.is_write() => {
                let verdict = self.judge_read(setup, call, &answer.outcome, start, when).and_then(|()| {
                    answer.outcome.iter().try_for_each(|result| self.judge_first(call, result))
                });
                verdict.map_err(|violation| violation.within(format_args!("{call} and got {answer}")))?;
            }
            // It concerns the connection, so it needs no login.
            Seen::Pushed(_, push) if push.get("going_away").is_some() => {}
            Seen::Pushed(client, push) => {
                let stream =
                    self.streams.get_mut(client).ok_or(Violation(format!("{push} came before a login")))?;
                if let Some(it) = stream.subscriptions.get(push.text("room")) {
                    self.positions.insert((*client, push.text("room").into()), (it.epoch, it.next - 1));
                }
                let shard = self.shards.home(push.text("room"));
                push.get("event")
                    .map_or(Ok(()), |event| self.shards.check_shard(push.text("room"), event))?;
                if setup.repeats_signals {
                    stream.signals.clear();
                }
                let verdict = stream.judge_push(self.shards.get(shard), &self.signals, push);
                verdict.map_err(|it| it.within(format_args!("{} was pushed {push}", stream.login.user())))?;
            }
            Seen::Sent(call) => {
                let stream = self.streams.get_mut(&call.client).expect("it has logged in");
                stream.offered = call.new_token.clone().map(|token| Login { token, ..call.login.clone() });
                stream.subscription_at_call = stream.subscriptions.get(call.room()).copied();
                // The first attempt may have made the change, before a later connection began.
                if matches!(call.method, "block" | "unblock") && !call.is_retry {
                    self.owe_blocks(call, start);
                }
                if call.method == "revoke" && call.is_retry {
                    self.retried_revocations.insert(call.text("user").into());
                }
            }
            Seen::Answered(call, Answer { outcome: Ok(result), .. }) if call.client == OPERATOR => {
                repeats::check_cause(&self.losses, self.shards.latest(), call, result)?;
            }
            Seen::Answered(call, Answer { outcome: Ok(_), .. }) | Seen::Executed(call, _) => {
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

    /// If a call changes a block, each connection that its user has by now must be told.
    fn owe_blocks(&mut self, call: &Call, start: &Floors) {
        let (shard, changes) =
            (self.shards.home(""), |it: &State| it.people.block_changes(call.user(), call.text("user")));
        let is_change = self
            .shards
            .get(shard)
            .since(start.of(shard))
            .any(|it| changes(it) != changes(self.shards.latest()));
        for stream in self.streams.values_mut().filter(|it| it.login.user() == call.user()) {
            stream.is_owed_blocks |= is_change;
        }
    }

    fn judge_read(
        &mut self,
        setup: &Setup,
        call: &Call,
        outcome: &Result<Value, Value>,
        start: &Floors,
        when: When,
    ) -> Verdict {
        let mut refusals = request::refusals(call, setup);
        let stream = self.streams.get_mut(&call.client).expect("it has logged in");
        let subscription = stream.subscription_for(call, outcome);
        stream.offered = None;
        require!(outcome.is_err() || !call.login.token.is_expired_at(when.earliest), "its token had expired");
        if !refusals.is_certain() {
            check_connection(call, subscription.is_some(), when, &mut refusals);
            let is_full =
                setup.subscriptions_max.is_some_and(|most| stream.subscriptions.len() as u64 >= most);
            refusals.when(call.method == "subscribe" && is_full, "too_many_subscriptions");
        }
        if refusals.is_certain()
            || ["ping", "status", "whoami", "refresh", "unsubscribe", "attention"].contains(&call.method)
        {
            return refusals.judge(outcome)?.map_or(Ok(()), |result| connection_result(stream, call, result));
        }
        if call.method == "changes" {
            return self.judge_changes(setup, call, outcome, start);
        }
        if call.method == "user_export" {
            let page = refusals.judge(outcome)?.expect("no error is allowed");
            self.export = Export::judge(self.export.take(), (setup, &self.shards, start), call, page)?;
            return Ok(());
        }
        let is_latest = call.text("consistency") == "linearizable"
            || outcome.as_ref().is_err_and(|error| DENIALS.contains(&error.text("name")));
        let floor = |shard| match subscription {
            // The edge may decide by its own copy of the user's state.
            Some(subscription) if call.method == "signal" && call.acting.is_none() => subscription.since,
            _ => self.shards.floor(&call.floors, shard).max(if is_latest { start.of(shard) } else { 0 }),
        };
        let shard = self.shards.home(call.room());
        let sources = match outcome {
            Ok(result) if call.method == "rooms" => sources(result, &self.shards)?,
            Ok(result) if result.get("op").is_some() => {
                vec![(self.shards.heir(call.room(), result)?, result.number("op"))]
            }
            _ => vec![(shard, u64::MAX)],
        };
        let ranges: Vec<_> = sources.into_iter().map(|(shard, op)| [shard, floor(shard), op]).collect();
        self.shards.judge_some(&State::default(), &ranges, &|state| match call.method {
            "history" if shard != self.shards.home("") => {
                judge_with_copies(&self.shards, state, call, outcome, when)
            }
            "subscribe" if call.members["since"].get("cluster").is_some() => {
                positions::judge(setup, &self.losses, state, call, outcome)
            }
            "subscribe" => streams::judge_subscription(state, call, outcome),
            "reactions" => {
                let people = self.shards.latest().people.clone();
                reads::judge(&State { people, ..state.clone() }, call, outcome, when)
            }
            "signal" => judge_signal(state, &self.shards.latest().people, call, outcome, when),
            _ => reads::judge(state, call, outcome, when),
        })?;
        if let (Ok(result), "subscribe") = (outcome, call.method) {
            stream.subscribed(call, self.shards.floor(&call.floors, shard), result);
        }
        Ok(())
    }

    fn judge_changes(
        &mut self,
        setup: &Setup,
        call: &Call,
        outcome: &Result<Value, Value>,
        start: &Floors,
    ) -> Verdict {
        let mut refusals = Refusals::default();
        if let Some(consumer) = self.consumers.iter().rfind(|it| it.cursor == call.text("after")) {
            refusals.perhaps(setup.has_small_tables, "cursor_expired");
            consumer.check_cursor(&mut refusals);
        }

        let truth = Truth { shards: &self.shards, start, firsts: &self.firsts };
        let next = refusals.judge(outcome)?.map(|page| changes::judge(&self.consumers, truth, call, page));
        self.consumers.extend(next.transpose()?);
        Ok(())
    }

    /// What retention has removed never returns.
    fn judge_first(&mut self, call: &Call, result: &Value) -> Verdict {
        let (first @ 1.., op) = (result.number("first"), result.number("op")) else { return Ok(()) };
        let highest = self.firsts.entry((call.room().into(), result.number("epoch"))).or_default();
        require!(first >= highest.0 || op <= highest.1, "`first` was {} at op {}", highest.0, highest.1);
        if first > highest.0 {
            *highest = (first, op);
        }
        Ok(())
    }

    /// Checks that every connection has been pushed all that it is owed.
    pub(crate) fn check_settled(&self, setup: &Setup) -> Verdict {
        let mut streams = self.streams.iter().filter(|(client, _)| !setup.stateless.contains(client));
        streams.try_for_each(|(_, stream)| {
            let verdict = stream.check_settled(self.shards.latest());
            verdict.map_err(|it| it.within(format_args!("on a connection of {}", stream.login.user())))
        })
    }
}

/// The room of a write, which `direct_open` has only in its result.
pub(crate) fn room_of<'a>(call: &'a Call, answer: &'a Answer) -> &'a str {
    if call.method == "report" {
        return REPORTS;
    }
    answer.outcome.as_ref().ok().and_then(|result| result["room"].as_str()).unwrap_or(call.room())
}

/// An edge whose session has ended sends its commands again, and those that open a room have no key. If no answer of the
/// round has the op that created the room, this is the result of the lost first execution.
fn first_run<'a>(
    call: &Call,
    answer: &Answer,
    shards: &Shards,
    mut round: impl Iterator<Item = (&'a Call, &'a Answer)>,
) -> Option<Answer> {
    let result = answer.outcome.as_ref().ok().filter(|_| call.method.ends_with("_open"))?;
    let room = room_of(call, answer);
    let shard = shards.heir(room, result).ok()?;
    let epoch = result.number("epoch");
    let is_explained = round.any(|(call, it)| {
        let creates = call.method.ends_with("_open") || call.method == "room_create";
        creates && room_of(call, it) == room && it.outcome.as_ref().is_ok_and(|it| it.number("op") == epoch)
    });
    let head = u64::from(call.method == "direct_open");
    let outcome =
        Ok(serde_json::json!({"room": room, "shard": shard, "op": epoch, "epoch": epoch, "head": head}));
    (epoch > shards.get(shard).latest().op && !is_explained)
        .then_some(Answer { outcome, follows_unknown: false })
}

/// The shards that a reply to `rooms` is from, each with its op.
fn sources(result: &Value, shards: &Shards) -> Verdict<Vec<(u64, u64)>> {
    let listed = result.get("ops").map_or(std::slice::from_ref(result), json::items);
    let mut sources: Vec<_> = listed.iter().map(|it| (it.number("shard"), it.number("op"))).collect();
    shards.add_heirs(&mut sources);
    let is_complete = shards.ops().0.keys().all(|shard| sources.iter().any(|(it, _)| it == shard));
    require!(is_complete || result["partial"] == true, "a shard is missing, but the list is not `partial`");
    Ok(sources)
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
        let verb = if write.earlier.is_some() { "missed" } else { "got" };
        let judged =
            judged.map_err(|it| it.within(format_args!("{} and {verb} {}", write.call, write.answer)));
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
    refusals.when(
        ["unsubscribe", "signal", "attention"].contains(&call.method) && !is_subscribed,
        "not_subscribed",
    );
    if let Some(new) = &call.new_token {
        let old = &call.login.token;
        refusals.when(new.expires * 1_000_000 <= when.earliest || new.expires < old.issued, "token_expired");
        refusals.when((&new.subject, new.is_server) != (&old.subject, old.is_server), "forbidden");
    }
}

fn connection_result(stream: &mut Stream, call: &Call, result: &Value) -> Verdict {
    if let Some(token) = &call.new_token {
        (stream.login.token, stream.lacks_inbox) = (token.clone(), true);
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

fn judge_signal(
    state: &State,
    latest: &People,
    call: &Call,
    outcome: &Result<Value, Value>,
    when: When,
) -> Verdict {
    let refusals = state.enter_for(call).map(|room| {
        let mut refusals = Refusals::default();
        room.check_writer(call, when, &mut refusals);
        // The op of a block's copy is not known.
        let changes =
            |people: &People| room.partner(call.user()).map(|it| people.block_changes(it, call.user()));
        let is_settled = changes(&state.people) == changes(latest);
        refusals.when(is_settled && latest.stops_in(room, call), "blocked");
        refusals.perhaps(!is_settled, "blocked");
        refusals.when(call.members["body"].to_string().len() > SIGNAL_MAX, "signal_too_large");
        refusals.perhaps(room.standing(call.user()).stays_reader, "muted");
        refusals
    });
    refusals.unwrap_or_else(|refusals| refusals).judge(outcome).map(drop)
}

/// Judges a page of a shard that has only copies of blocks. No reply has the op at which it has stored one.
fn judge_with_copies(
    shards: &Shards,
    state: &State,
    call: &Call,
    outcome: &Result<Value, Value>,
    when: When,
) -> Verdict {
    let judge = |state: &State| reads::judge(state, call, outcome, when);
    let differs = |it: &&State| it.people.blocked_by(call.user()).ne(state.people.blocked_by(call.user()));
    let mut others = shards.get(shards.home("")).since(0).filter(differs);
    judge(state).or_else(|violation| {
        others
            .find_map(|it| judge(&State { people: it.people.clone(), ..state.clone() }).ok())
            .ok_or(violation)
    })
}
