//! The terminal's connection.

use serde_json::json;

use super::{CALLERS, Step, TERMINAL, WITHOUT_EFFECT, Workload};
use crate::auditor::Seen;
use crate::call::Call;
use crate::terminal::{self, Progress, Visit};

impl Workload {
    pub(super) fn begin_visit(&mut self, now: u64) {
        self.auditor.streams.remove(&TERMINAL);
        self.steps.push_back((TERMINAL, Step::Close));
        // A line cannot connect as a user.
        let client = self.generator.below(CALLERS as u64 - 1) as usize;
        let mut login = self.login(client, now);
        // A line without an answer holds back all writes to its room, and a doubt could let a line succeed.
        let only_reads = !self.is_calm || self.unsettled_calls().next().is_some();
        login.token.cap = only_reads.then(|| [("*".to_owned(), json!(["read"]))].into_iter().collect());
        let token = self.token(&login.token);
        self.visit = Visit::plan(&self.setup, &self.auditor.shards, login, &token, &mut self.generator);
        self.steps.extend(self.visit.as_ref().map(|_| (TERMINAL, Step::Open)));
    }

    pub(super) fn continue_visit(&mut self) {
        let Some(visit) = &self.visit else { return };
        match visit.command() {
            Some(command) => {
                self.steps.extend(command.lines().map(|line| (TERMINAL, Step::Send(line.into()))));
            }
            None => drop(self.auditor.streams.insert(TERMINAL, visit.stream(&self.auditor.shards))),
        }
    }

    pub(super) fn end_visit(&mut self, now: u64, error: Option<&str>) {
        self.steps.push_back((TERMINAL, Step::Close));
        let Some(visit) = self.visit.take() else { return };

        if visit.may_write() && error.is_none_or(|it| !WITHOUT_EFFECT.contains(&it)) {
            let members = json!({"room": visit.room});
            let call = Call { client: TERMINAL, login: visit.login.clone(), members, ..Call::default() };
            self.note_lost_line(call, now);
        }
        self.seen.push(Seen::Closed(TERMINAL, visit.login, error.map(str::to_owned)));
    }

    pub(super) fn on_line(&mut self, line: &str, now: u64) {
        let (Some(visit), error) = (&mut self.visit, terminal::error_name(line)) else { return };
        if visit.command().is_none() {
            let push = match error {
                Some("not_member" | "banned" | "room_deleted" | "position_gone") => {
                    json!({"room": visit.room, "resync": {"name": error}})
                }
                Some(_) => return self.end_visit(now, error),
                None if line.starts_with('[') => json!({"room": visit.room, "line": line}),
                None => return,
            };
            return self.seen.push(Seen::Pushed(TERMINAL, push));
        }
        match visit.judge(&self.auditor.shards, line) {
            Ok(Progress::None) => {}
            Ok(Progress::Answered) => {
                self.covered.extend(error.map(|name| format!("error.{name}")));
                self.continue_visit();
            }
            Ok(Progress::Ended { is_refused }) => {
                self.visit.take_if(|_| is_refused);
                self.end_visit(now, error);
            }
            Err(violation) => self.verdict = self.verdict.clone().and(Err(violation)),
        }
    }
}
