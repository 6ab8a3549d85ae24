//! A backend with a server token. It writes for TigerChat's users, and keeps a copy of each room's log.

use std::collections::{BTreeMap, VecDeque};

use io_sim::application::{Arrival, Link, Network, number};
use serde_json::{Value, json};

use crate::ledger::ROOMS;
use crate::writes::Writes;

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
    fn deadline(&self) -> u64 {
        let has_work = self.asked.is_none() && !self.commands.is_empty();
        self.link.deadline(if has_work { self.resume_at } else { u64::MAX })
    }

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
    /// The last page of the change stream was its end.
    pub(crate) is_at_head: bool,
    /// The entries from before the last fork, by their chain value.
    earlier: BTreeMap<String, Value>,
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

    pub(crate) fn pause(&mut self, now: u64) {
        self.writer.resume_at = now + PAUSE_MS;
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.writer.commands.is_empty()
    }

    /// Moves the newest command to the front. No command may be in flight.
    pub(crate) fn hasten_last(&mut self) {
        assert!(self.writer.asked.is_none());
        self.writer.commands.rotate_right(1);
    }

    pub(crate) fn is_uploading(&self) -> bool {
        self.writer.commands.front().is_some_and(|it| it.0["upload"].is_object())
    }

    pub(crate) fn deadline(&self) -> u64 {
        self.writer.deadline().min(self.reader.deadline())
    }

    /// Reads the logs from their start again.
    pub(crate) fn on_fork(&mut self, writes: &mut Writes) {
        // Only a command that has been sent has an id.
        self.writer.commands.retain(|(command, _)| {
            if command["id"].is_null() {
                return true;
            }
            writes.note(command, &Value::Null);
            // A lost text stays in Matrix, so its repeat would be a second event.
            command["publish"].is_null() && command["edit"].is_null()
        });
        self.writer.asked = None;

        self.reader.commands.clear();
        self.reader.asked = None;
        self.cursor = None;
        self.is_at_head = false;
        let entries = std::mem::take(&mut self.logs).into_iter().flat_map(Log::into_values);
        self.earlier.extend(entries.map(|it| (it["chain"].to_string(), it)));
    }

    pub(crate) fn step(&mut self, cluster: &mut dyn Network, now: u64) -> Option<Answered> {
        if let Some((_, frame)) = self.reader.step(cluster, now) {
            let is_partial = frame["changes"]["partial"] == true;
            self.is_at_head = frame["changes"]["more"] == false && !is_partial;
            if is_partial {
                // A shard that has reached its edge limit may never serve this edge.
                self.reader.link.close(cluster, now + PAUSE_MS);
            }

            self.cursor = frame["changes"]["cursor"].as_str().map(String::from);
            for item in frame["changes"]["items"].as_array().into_iter().flatten() {
                let room = ROOMS.iter().position(|it| item["room"] == *it).expect("there is no other room");
                if item["event"].is_object() {
                    let earlier = self.earlier.remove(&item["event"]["chain"].to_string());
                    let slot = self.logs[room].entry(number(&item["event"]["seq"]));
                    slot.or_insert(earlier.unwrap_or_else(|| item["event"].clone()));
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
