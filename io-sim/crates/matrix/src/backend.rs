//! A backend with a server token. It writes for TigerChat's users, and keeps a copy of each room's log.

use std::collections::{BTreeMap, VecDeque};

use io_sim::application::{Arrival, Link, Network, number};
use serde_json::{Value, json};

use crate::ledger::ROOMS;

const PAUSE_MS: u64 = 30;

/// Entries by sequence number.
pub(crate) type Log = BTreeMap<u64, Value>;

/// Sends commands one at a time, each until it has a final answer.
#[derive(Debug, Default)]
struct Client {
    link: Link,
    /// Each with the time at which it was queued.
    commands: VecDeque<(Value, u64)>,
    asked: Option<u64>,
    serial: u64,
    resume_at: u64,
}

/// A command with its time, and the frame that has answered it.
pub(crate) type Answered = ((Value, u64), Value);

impl Client {
    fn step(&mut self, cluster: &mut dyn Network, now: u64) -> Option<Answered> {
        while let Some(arrival) = self.link.receive(cluster, now, "demo-server:backend") {
            match arrival {
                Arrival::Connected(_) => self.asked = None,
                Arrival::Frame(frame) if self.asked.take_if(|id| frame["id"] == *id).is_none() => {}
                Arrival::Frame(frame) if frame["error"]["temporary"] == true => {
                    self.resume_at = now + PAUSE_MS;
                }
                Arrival::Frame(frame) => return self.commands.pop_front().zip(Some(frame)),
            }
        }
        let is_due = self.link.is_open && self.asked.is_none() && now >= self.resume_at;
        if let Some((command, _)) = self.commands.front_mut().filter(|_| is_due) {
            self.serial += 1;
            (command["id"], self.asked) = (self.serial.into(), Some(self.serial));
            self.link.send(cluster, command);
        }
        None
    }
}

#[derive(Debug, Default)]
pub(crate) struct Backend {
    /// By room, the entries as they were first read.
    pub(crate) logs: [Log; 3],
    pub(crate) entries_read: u64,
    writer: Client,
    reader: Client,
    cursor: Option<String>,
    keys: u64,
}

impl Backend {
    pub(crate) fn write(&mut self, now: u64, user: Option<&str>, method: &str, mut members: Value) {
        self.keys += 1;
        members["idempotency_key"] = self.keys.to_string().into();
        self.call(now, user, method, members);
    }

    pub(crate) fn call(&mut self, now: u64, user: Option<&str>, method: &str, members: Value) {
        self.writer.commands.push_back((json!({"as": user, method: members}), now));
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.writer.commands.is_empty()
    }

    /// A write that is repeated in a restored cluster would be a second entry.
    pub(crate) fn on_restore(&mut self) {
        for client in [&mut self.writer, &mut self.reader] {
            (client.commands, client.asked) = Default::default();
        }
        (self.logs, self.cursor) = Default::default();
    }

    pub(crate) fn step(&mut self, cluster: &mut dyn Network, now: u64) -> Option<Answered> {
        if let Some((_, frame)) = self.reader.step(cluster, now) {
            self.cursor = frame["changes"]["cursor"].as_str().map(String::from);
            for item in frame["changes"]["items"].as_array().into_iter().flatten() {
                let room = ROOMS.iter().position(|it| item["room"] == *it).expect("there is no other room");
                if item["event"].is_object() {
                    self.logs[room].insert(number(&item["event"]["seq"]), item["event"].clone());
                    self.entries_read += 1;
                }
            }
        }
        if self.reader.commands.is_empty() {
            self.reader
                .commands
                .push_back((json!({"changes": {"after": self.cursor, "wait_ms": 1_000}}), now));
        }
        self.writer.step(cluster, now)
    }
}
