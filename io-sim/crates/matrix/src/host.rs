//! The bridge's process: its store, its connection to the cluster, and its crashes.
//!
//! Invariant: as in the real program, a turn's writes are committed before its outputs leave. A crash can come before the
//! commit, between both, or among the outputs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use io_sim::application::{Arrival, Link, Network, number};
use serde_json::Value;
use tigerchat_matrix_core::{
    Bridge, Code, Failure, LinkStatus, Login, Names, Output, Report, Request, Store, Timing,
};

use crate::homeserver::Homeserver;
use crate::ledger::{Ledger, ROOMS, SECRET};

/// Longer than the homeserver takes for a change of members. Nothing can recall a slower invitation.
const RESTART_MS: u64 = 30;

pub(crate) fn names() -> Names {
    Names { server: "example.org".into(), prefix: "tc".into() }
}

pub(crate) type Rows = BTreeMap<String, String>;

#[derive(Debug, Default)]
struct Memory {
    rows: RefCell<Rows>,
    /// The values before the uncommitted writes.
    undo: RefCell<Vec<(String, Option<String>)>>,
    text: RefCell<Option<String>>,
    /// By event, the entries that it has ever been mapped to, except by writes that a crash has undone.
    mapped: RefCell<BTreeMap<String, Vec<u64>>>,
    /// The records that were written during a rebuild, since the last turn.
    rebuilding: RefCell<Vec<Value>>,
}

impl Store for Memory {
    fn get(&self, key: &str) -> Option<String> {
        self.rows.borrow().get(key).cloned()
    }

    fn put(&self, key: &str, value: &str) {
        if let Some((_, event)) = key.split_once("/events/") {
            self.mapped.borrow_mut().entry(event.into()).or_default().extend(value.parse::<u64>());
        }
        if key.contains(SECRET) || value.contains(SECRET) {
            self.text.replace(Some(format!("{key} = {value}")));
        }
        if value.contains(r#""is_database_behind":true"#) {
            self.rebuilding.borrow_mut().push(serde_json::from_str(value).expect("it is JSON"));
        }
        self.undo.borrow_mut().push((key.into(), self.rows.borrow_mut().insert(key.into(), value.into())));
    }

    fn delete(&self, key: &str) {
        self.undo.borrow_mut().push((key.into(), self.rows.borrow_mut().remove(key)));
    }

    fn scan(&self, from: &str, to: &str, is_descending: bool, limit: usize) -> Vec<(String, String)> {
        let rows = self.rows.borrow();
        let range =
            rows.range(from.to_owned()..to.to_owned()).map(|(key, value)| (key.clone(), value.clone()));
        if is_descending { range.rev().take(limit).collect() } else { range.take(limit).collect() }
    }
}

impl Memory {
    fn roll_back(&self) {
        for (key, value) in self.undo.take().into_iter().rev() {
            self.forget_mapping(&key);
            match value {
                Some(value) => self.rows.borrow_mut().insert(key, value),
                None => self.rows.borrow_mut().remove(&key),
            };
        }
    }

    /// Takes the key of the last write, which a crash undoes.
    fn forget_mapping(&self, key: &str) {
        let Some((_, event)) = key.split_once("/events/") else { return };
        let written = self.get(key).and_then(|it| it.parse().ok());
        if let Some(entries) = self.mapped.borrow_mut().get_mut(event) {
            entries.pop_if(|it| Some(*it) == written);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) bridge: Option<Bridge>,
    pub(crate) timing: Timing,
    /// It crashes in one of its next turns that have outputs.
    pub(crate) is_doomed: bool,
    /// The results of `link`, by ticket.
    pub(crate) linked: Vec<(u64, Result<LinkStatus, Failure>)>,
    pub(crate) starts: u64,
    /// The rooms that the bridge has reported as missing after a fork.
    pub(crate) replaced: Vec<usize>,
    /// The messages, edits and reactions that earlier starts have carried.
    carried: u64,
    /// The commands in flight, by their id.
    asked: BTreeMap<u64, Value>,
    /// The results of `upload`, by their URL.
    uploads: BTreeMap<String, Value>,
    /// The replies to commands that a quota has refused.
    refusals: Vec<String>,
    store: Rc<Memory>,
    link: Link,
    pub(crate) starts_at: u64,
}

impl Host {
    pub(crate) fn commit(&self) {
        self.store.undo.take();
    }

    pub(crate) fn rows(&self) -> Rows {
        self.store.rows.borrow().clone()
    }

    /// By the link's number.
    pub(crate) fn link_records(&self) -> BTreeMap<u64, Value> {
        let parse = |(key, record): (String, String)| {
            let id = u64::from_str_radix(&key["links/".len()..], 16).expect("it is a number");
            (id, serde_json::from_str(&record).expect("it is JSON"))
        };
        self.store.scan("links/", "links0", false, usize::MAX).into_iter().map(parse).collect()
    }

    /// Stops the bridge, and replaces its database.
    pub(crate) fn put_back(&mut self, rows: Rows, cluster: &mut dyn Network, ledger: &mut Ledger) {
        self.crash(cluster, ledger);
        self.store.rows.replace(rows);
    }

    pub(crate) fn entries_of(&self, event: &str) -> Vec<u64> {
        self.store.mapped.borrow().get(event).cloned().unwrap_or_default()
    }

    pub(crate) fn carried(&self) -> u64 {
        self.carried + self.bridge.iter().flat_map(|it| it.totals().carried).sum::<u64>()
    }

    pub(crate) fn deadline(&self) -> u64 {
        match &self.bridge {
            Some(_) if !self.refusals.is_empty() => 0,
            Some(bridge) => bridge.deadline().unwrap_or(u64::MAX).min(self.link.deadline(u64::MAX)),
            None => self.starts_at,
        }
    }

    /// The keys of the rows that belong to links.
    pub(crate) fn rows_of_links(&self) -> Vec<String> {
        self.store.rows.borrow().keys().filter(|it| it.starts_with('0')).cloned().collect()
    }

    pub(crate) fn step(
        &mut self,
        cluster: &mut dyn Network,
        homeserver: &mut Homeserver,
        ledger: &mut Ledger,
    ) {
        let now = ledger.now;
        if self.bridge.is_none() && now >= self.starts_at {
            self.starts += 1;
            self.bridge =
                Some(Bridge::new(names(), self.timing.clone(), self.store.clone(), ledger.below(u64::MAX)));
        }
        let Some(bridge) = &mut self.bridge else { return };
        let was_open = self.link.is_open;
        while let Some(arrival) = self.link.receive(cluster, now, "demo-server:matrix") {
            match arrival {
                Arrival::Connected(session) => {
                    self.asked.clear();
                    // Under a new cluster id, its tasks restart.
                    homeserver.forget_limits();
                    bridge.connected(now, login(&session));
                }
                Arrival::Frame(frame) => {
                    let command = self.asked.remove(&number(&frame["id"])).unwrap_or_default();
                    ledger.writes.note(&command, &frame);
                    ledger.writes.note_retention(&command, &frame);
                    if let Some(url) = frame["upload"]["url"].as_str() {
                        self.uploads.insert(url.into(), frame["upload"].clone());
                    }
                    bridge.receive(&frame.to_string());
                }
            }
        }
        self.refusals.drain(..).for_each(|frame| bridge.receive(&frame));
        if was_open && !self.link.is_open {
            bridge.disconnected();
        }
        for (id, response) in homeserver.take_responses(self.starts, now) {
            bridge.answer(id, response);
        }
        let transaction = homeserver.transaction(now);
        assert!(transaction.iter().all(|event| bridge.event(event)));
        let mut outputs = Vec::from_iter(std::iter::from_fn(|| bridge.poll(now)));
        assert_eq!(bridge.damaged_row(), None);
        ledger.stored_text = ledger.stored_text.take().or(self.store.text.take());
        self.store.rebuilding.take().iter().for_each(|it| ledger.writes.note_rebuild(&it["room"]));
        let crashes = self.is_doomed && !outputs.is_empty() && ledger.chance(30);
        if crashes && ledger.chance(40) {
            return self.crash(cluster, ledger);
        }
        self.commit();
        if crashes {
            // The checkers need the report of each committed decision, even if no log would have it.
            let rest =
                outputs.split_off((ledger.below(outputs.len() as u64 + 2) as usize).min(outputs.len()));
            outputs.extend(rest.into_iter().filter(|it| matches!(it, Output::Report(..))));
        } else {
            homeserver.acknowledge(transaction.len(), ledger);
        }
        outputs.into_iter().for_each(|output| self.carry_out(output, cluster, homeserver, ledger));
        if crashes {
            self.crash(cluster, ledger);
        }
    }

    fn carry_out(
        &mut self,
        output: Output,
        cluster: &mut dyn Network,
        homeserver: &mut Homeserver,
        ledger: &mut Ledger,
    ) {
        match output {
            Output::Chat(frame) => {
                let command: Value = serde_json::from_str(&frame).expect("it is JSON");
                if let Some(refusal) = ledger.obstacles.refusal_of(&command) {
                    ledger.count("commands refused at a quota");
                    return self.refusals.push(refusal);
                }
                ledger.writes.note(&command, &Value::Null);
                self.link.send(cluster, &command);
                self.asked.insert(number(&command["id"]), command);
            }
            Output::Matrix(id, request) if !self.use_store(&request, cluster) => {
                ledger.notes.push(format!("the store refuses {request:?}"));
                homeserver.refuse((self.starts, id), ledger.now);
            }
            Output::Matrix(id, request) => homeserver.submit((self.starts, id), request, ledger),
            Output::Reconnect => self.link.close(cluster, ledger.now),
            Output::Linked(ticket, result) => self.linked.push((ticket, result)),
            Output::Report(room, report) => {
                ledger.notes.push(format!("the bridge reports for {room}: {report:?}"));
                let room = ROOMS.iter().position(|it| *it == room).expect("there is no other room");
                match &report {
                    Report::Blocked(_, failure) if failure.is(Code::RoomReplaced) => self.replaced.push(room),
                    Report::Upgraded(_) | Report::Deleted => ledger.link_changes[room] += 1,
                    _ => {}
                }
                ledger.reports.push(report);
            }
        }
    }

    /// Does a request's part in the store of attachments. Returns false if the store refuses it.
    fn use_store(&self, request: &Request, cluster: &mut dyn Network) -> bool {
        match request {
            Request::CopyToMatrix { url, .. } => cluster.has_object(url),
            Request::CopyToStore { url, .. } => cluster.put_object(&self.uploads[url]),
            _ => true,
        }
    }

    fn crash(&mut self, cluster: &mut dyn Network, ledger: &mut Ledger) {
        ledger.count("crashes of the bridge");
        ledger.notes.push("the bridge crashes".into());
        self.store.roll_back();
        self.carried = self.carried();
        self.replaced.clear();
        self.refusals.clear();
        let longest = if ledger.chance(25) { 1_000 } else { 60 };
        (self.bridge, self.is_doomed, self.starts_at) =
            (None, false, ledger.now + RESTART_MS + ledger.below(longest));
        self.link.close(cluster, self.starts_at);
    }
}

fn login(session: &Value) -> Login {
    let text = |name| session[name].as_str().expect("`connect` has it").to_owned();
    let body_max = number(&session["limits"]["body"]) as usize;
    let (time, has_attachments) =
        (number(&session["server_time"]), session["features"].to_string().contains("attachments"));
    Login { cluster: text("cluster"), user: text("user"), body_max, has_attachments, time }
}
