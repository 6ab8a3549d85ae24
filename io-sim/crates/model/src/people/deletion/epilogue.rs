//! The script after a deletion. It has the calls that may span shards: those for the successors of direct rooms, and the
//! erasure of a quoted message.
//!
//! Invariant: it has one call at a time, and its group has users of its own, so each result is known.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::{call, read};
use crate::call::Call;
use crate::json::Members as _;
use crate::people::reports::REPORTS;
use crate::refusals::Refusals;
use crate::state::State;
use crate::{Setup, Verdict, require};

/// Stands for the id of the group until that is known.
const GROUP: &str = "the group";
const TEXT: &str = "evidence";

#[derive(Debug)]
enum Expected {
    Success,
    /// A direct room other than the current one. It becomes the current one.
    OtherRoom,
    SameRoom,
    Unread(u64),
    NewReport,
    Quote,
    ErasedReport,
}

#[derive(Debug, Default)]
pub(super) struct Epilogue {
    steps: VecDeque<(Call, Expected)>,
    /// The current direct room.
    room: String,
    /// The sequence of the report.
    report: u64,
    /// It is part of each name and key, and differs between scenes.
    label: String,
}

impl Epilogue {
    /// `state` is the state after the deletion of `user`.
    pub(super) fn plan(setup: &Setup, state: &State, user: &str) -> Self {
        let mut script = Self { label: user.trim_end_matches('~').into(), ..Self::default() };
        let is_blocked = state.people.block_pairs().any(|(_, blocked)| blocked == user);
        let mut rooms =
            state.direct_ids.iter().filter(|(_, id)| state.rooms.contains_key(*id) && !is_blocked);
        if let Some(((users, is_encrypted), id)) = rooms.find(|((users, _), _)| users.contains(user)) {
            script.room.clone_from(id);
            let open = call("direct_open", json!({"users": users, "encrypted": is_encrypted}));
            script.add(user, open.clone(), Expected::OtherRoom);
            script.add(user, open, Expected::SameRoom);
        }

        if setup.kept.is_none() {
            script.add_group(setup.quotes_reports);
        }
        script
    }

    /// The empty name stands for the backend.
    fn add(&mut self, user: &str, mut call: Call, expected: Expected) {
        call.acting = (!user.is_empty()).then(|| user.into());
        if call.takes_key() {
            call.members["idempotency_key"] = format!("epilogue {} {}", self.label, self.steps.len()).into();
        }
        self.steps.push_back((call, expected));
    }

    fn add_group(&mut self, quotes_reports: bool) {
        let [ada, bob, eve] = &["ada", "bob", "eve"].map(|name| format!("{name}.{}", self.label));
        let open = || call("direct_open", json!({"users": [ada, bob, eve]}));
        let at = |method, seq: u64| call(method, json!({"room": GROUP, "seq": seq}));

        self.add(ada, open(), Expected::OtherRoom);
        self.add(ada, call("block", json!({"user": eve})), Expected::Success);
        for author in [eve, bob, eve] {
            self.add(author, call("publish", json!({"room": GROUP, "body": TEXT})), Expected::Success);
        }
        if quotes_reports {
            self.add(ada, at("report", 4), Expected::NewReport);
        }

        self.add(eve, at("erase", 4), Expected::Success);
        self.add(ada, read("room_info", json!({"room": GROUP})), Expected::Unread(1));
        self.add(ada, at("read", 2), Expected::Unread(1));
        if quotes_reports {
            let report = || read("history", json!({"room": REPORTS, "limit": 1}));
            self.add("", report(), Expected::Quote);
            self.add("", at("erase", 4), Expected::Success);
            self.add("", report(), Expected::ErasedReport);
        }

        self.add(ada, call("member_remove", json!({"room": GROUP, "user": ada})), Expected::Success);
        self.add(bob, open(), Expected::SameRoom);
        self.add(ada, open(), Expected::OtherRoom);
        self.add(bob, open(), Expected::SameRoom);
    }

    pub(super) fn next_call(&self) -> Option<&Call> {
        self.steps.front().map(|(call, _)| call)
    }

    /// Judges the outcome of the next call. A limit ends the script.
    pub(super) fn judge(&mut self, setup: &Setup, outcome: &Result<Value, Value>) -> Verdict {
        let (call, expected) = self.steps.pop_front().expect("it has made the call");
        let mut refusals = Refusals::default();
        setup.tables.allow(&call, setup, &mut refusals);
        refusals.perhaps(matches!(call.method, "direct_open" | "report"), "quota_exceeded");
        refusals.perhaps(call.method == "erase", "too_many_erasures");
        let Some(result) = refusals.judge(outcome)? else {
            self.steps.clear();
            return Ok(());
        };

        match expected {
            Expected::Success => {}
            Expected::OtherRoom => {
                require!(result["room"] != *self.room, "expected a new room");
                self.room = result.text("room").into();
            }
            Expected::SameRoom => result.has("room", &*self.room)?,
            Expected::Unread(count) => result.has("unread", count)?,
            Expected::NewReport => self.report = result.number("seq"),
            Expected::Quote => result["messages"][0]["body"].has("quote", TEXT)?,
            Expected::ErasedReport => result["messages"][0].has("erased", true)?,
        }

        if let Some((next, _)) = self.steps.front_mut() {
            match next.room() {
                GROUP => next.members["room"] = json!(self.room),
                REPORTS => next.members["from"] = self.report.into(),
                _ => {}
            }
        }
        Ok(())
    }
}
