//! Writes of which one attempt got no answer. That attempt may have been executed, or may still wait at an edge.
//!
//! Success under a key settles such a write. After any other answer it stays a *doubt*.
//!
//! Invariant: between rounds, executing a doubt would change nothing. A refused write is repeated as soon as the state
//! would allow it. After a successful write without a key, no call is made that the lost attempt could undo.

use serde_json::Value;

use super::{Attempt, Workload};
use crate::auditor::Seen;
use crate::call::{Answer, Call, When};
use crate::encryption::DEVICE_WRITES;
use crate::json::Members as _;
use crate::request;
use crate::state::{SECOND, State};
use crate::writes::{self, Write};

/// A mute or slow mode keeps a doubt from being executed if it lasts this much longer.
const FORESIGHT: u64 = 60 * SECOND;
/// The errors that a key may get although it has been executed.
const INCONCLUSIVE: [&str; 7] = [
    "room_unknown",
    "room_deleted",
    "epoch_mismatch",
    "not_member",
    "banned",
    "key_too_old",
    "position_gone",
];

#[derive(Debug)]
pub(super) struct Doubt {
    call: Call,
    /// The error of its latest answer.
    refusal: Option<String>,
    /// It has been sent again after all successful writes of this round.
    is_repeated: bool,
}

/// The user whose profile, devices or role a call changes, or whom it blocks.
fn subject(call: &Call) -> &str {
    call.members["user"].as_str().unwrap_or(call.user())
}

fn is_same(call: &Call, other: &Call) -> bool {
    call.method == other.method && call.user() == other.user() && call.members == other.members
}

/// Whether executing `earlier` once more could undo something of `later`.
fn could_undo(earlier: &Call, later: &Call) -> bool {
    let has_same_subject = subject(earlier) == subject(later);
    let has_same_room = earlier.room() == later.room();
    match (earlier.method, later.method) {
        ("user_set", "user_set") => has_same_subject,
        ("block", "unblock") | ("unblock", "block") => has_same_subject && earlier.user() == later.user(),
        ("inbox_set", "inbox_set") | ("inbox_set" | "read", "member_set" | "member_remove") => {
            has_same_room && has_same_subject
        }
        ("inbox_set" | "read" | "room_open", "room_delete") => has_same_room,
        ("direct_open", "room_delete") => later.room().starts_with('@'),
        ("device_remove", other) | (other, "device_remove") => {
            DEVICE_WRITES.contains(&other) && earlier.text("device") == later.text("device")
        }
        _ => false,
    }
}

impl Workload {
    /// Whether a write can be judged although it may be executed more than once.
    pub(super) fn can_repeat(&self, call: &Call) -> bool {
        let is_rival =
            |it: &Seen| matches!(it, Seen::Sent(other) if other.is_write() && other.client != call.client);
        match call.method {
            _ if request::refusals(call, &self.setup).is_certain() => true,
            // No reply tells where the first execution is among the other writes.
            "read" => call.gives("seq") && !self.seen.iter().any(is_rival),
            "inbox_set" => !call.is_set("until_message"),
            _ => call.key().is_some() || !call.takes_key(),
        }
    }

    /// Whether a new call must be left out, so that present and future doubts can be settled.
    pub(super) fn disturbs_doubts(&self, call: &Call) -> bool {
        let races_marker = |other: &Call| {
            call.is_write() && other.is_write() && [call.method, other.method].contains(&"read")
        };
        let mut attempts = self.clients.iter().filter_map(|client| client.attempt.as_ref());
        if self.setup.keeps_scene && attempts.any(|it| races_marker(&it.call)) {
            return true;
        }

        self.doubts.iter().any(|doubt| match doubt.refusal {
            Some(_) => call.key().is_some() && call.key() == doubt.call.key(),
            None => could_undo(&doubt.call, call),
        })
    }

    /// Whether the deletion of this user could be undone by a doubt, or let one be executed.
    pub(super) fn has_doubt_about(&self, user: &str) -> bool {
        self.doubts.iter().any(|doubt| match &doubt.refusal {
            Some(error) => error == "blocked" || doubt.call.text("user") == user,
            None => doubt.call.sets_state() && [doubt.call.user(), subject(&doubt.call)].contains(&user),
        })
    }

    /// Takes the final answer to a write of which an earlier attempt got none.
    pub(super) fn note_doubt(&mut self, call: &Call, error: Option<&Value>) {
        let is_repeated = self.doubts.iter().any(|it| is_same(&it.call, call) && it.is_repeated);
        self.doubts.retain(|it| !is_same(&it.call, call));
        if error.is_none() {
            self.doubts.iter_mut().for_each(|it| it.is_repeated = false);
        }

        let is_settled = match error {
            // An upload whose reply is lost is never used.
            _ if call.method == "upload" => true,
            None => call.key().is_some(),
            Some(error) => error["committed"] == false || request::refusals(call, &self.setup).is_certain(),
        };
        if !is_settled {
            let refusal = error.map(|error| error.text("name").to_owned());
            self.doubts.push(Doubt { call: call.clone(), refusal, is_repeated });
        }
    }

    /// Repeats a refused doubt that a state of this round allows, or ends the scene if that has not settled it. Returns
    /// whether it has done either.
    pub(super) fn settle_doubts(&mut self, now: u64) -> bool {
        for at in 0..self.doubts.len() {
            let Doubt { call, refusal: Some(error), is_repeated } = &self.doubts[at] else { continue };
            // Such a doubt gets the next round for itself.
            if self.successes().any(|(other, _)| other.excludes(call) || call.excludes(other)) {
                continue;
            }

            let chances = self.chances_of(call, now);
            if !chances.contains(&true) {
                continue;
            }
            if !is_repeated {
                self.repeat_doubt(at, now);
                return true;
            }

            let was_not_executed = call.key().is_some() && !INCONCLUSIVE.contains(&error.as_str());
            if !was_not_executed || chances.last() == Some(&true) {
                self.abandon_scene(now, "unsettled-write");
                return true;
            }
        }

        self.doubts.iter_mut().for_each(|it| it.is_repeated = false);
        false
    }

    fn successes(&self) -> impl Iterator<Item = (&Call, &Answer)> {
        self.seen.iter().filter_map(|it| match it {
            Seen::Answered(call, answer) if call.is_write() && answer.outcome.is_ok() => Some((call, answer)),
            _ => None,
        })
    }

    /// Whether a write could be executed at the start of this round, and after each of the round's writes.
    fn chances_of(&self, doubt: &Call, now: u64) -> Vec<bool> {
        let setup = &self.setup;
        let tenant = self.auditor.shards.latest();
        let soon =
            When { earliest: 0, latest: if setup.skew.is_some() { now + FORESIGHT } else { u64::MAX } };
        let mut chances = vec![writes::may_execute(tenant, setup, doubt, soon)];

        let mut round: Vec<_> =
            self.successes().filter(|(call, _)| ["", doubt.room()].contains(&call.room())).collect();
        if round.is_empty() {
            return chances;
        }
        round.sort_by_key(|(_, answer)| {
            answer.outcome.as_ref().ok().map(|it| (it.number("op"), it.number("index")))
        });

        // The op of the whole tenant's state is that of any shard.
        let start = &State { op: 0, ..tenant.clone() };
        let mut state = start.clone();
        for (call, answer) in round {
            let write = Write { setup, call, answer, when: When::ANY, floor: 0, start, tenant };
            match writes::judge(&state, write) {
                Ok(next) => state = next.unwrap_or(state),
                // The doubt explains this only if it has had a chance. Otherwise the auditor reports it.
                Err(_) => break,
            }
            chances.push(writes::may_execute(&state, setup, doubt, soon));
        }
        chances
    }

    fn repeat_doubt(&mut self, at: usize, now: u64) {
        self.doubts[at].is_repeated = true;
        let call = self.doubts[at].call.clone();
        let index = call.client;
        if self.clients[index].login != call.login {
            self.hang_up(index, now, None);
            self.clients[index].login = call.login.clone();
        }
        self.clients[index].attempt = Some(Attempt { call, sent: Err(now), follows_unknown: true });
    }
}
