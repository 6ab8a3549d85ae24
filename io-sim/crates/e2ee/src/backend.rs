//! A backend with a server token. It manages the room, sends what a hostile member makes up, and keeps a copy of the log.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use tigerchat_e2ee_core::envelope::{HANDSHAKE, MEMBER};

use crate::link::{Arrival, Link, Network, number};

const PAUSE_MS: u64 = 30;

pub(crate) type Log = BTreeMap<u64, Value>;

pub(crate) fn is_fence(entry: &Value) -> bool {
    entry["seq"] == "1"
        || entry["kind"] == MEMBER
        || (entry["kind"] == HANDSHAKE && entry["body"]["fence"] == true)
}

/// A write that has ended.
pub(crate) struct Written {
    pub(crate) command: Value,
    pub(crate) reply: Value,
    pub(crate) was_repeated: bool,
}

#[derive(Default)]
pub(crate) struct Backend {
    pub(crate) room: String,
    /// The entries as they were first read.
    pub(crate) log: Log,
    /// A read that began after the last write has reached the head.
    pub(crate) is_idle: bool,
    /// A device may have written since the last read began.
    pub(crate) is_stale: bool,
    /// Each is sent until it has a final answer.
    writes: VecDeque<Value>,
    /// How often the first write has been sent.
    attempts: u32,
    next: u64,
    link: Link,
    /// The id of the command in flight, and whether it is a write.
    asked: Option<(u64, bool)>,
    serial: u64,
    resume_at: u64,
}

impl Backend {
    pub(crate) fn write(&mut self, user: Option<&str>, method: &str, mut params: Value) {
        (self.serial, self.is_idle) = (self.serial + 1, false);
        params["room"] = json!(self.room);
        if params["idempotency_key"].is_null() {
            params["idempotency_key"] = self.serial.to_string().into();
        }
        self.writes.push_back(json!({"as": user, method: params}));
    }

    /// Creates the room before any other write, unless it exists. No command may be in flight.
    pub(crate) fn create_room(&mut self, settings: Value) {
        assert!(self.asked.is_none());
        self.write(None, "room_create", settings);
        self.writes.rotate_right(1);
    }

    fn work_at(&self) -> u64 {
        if self.asked.is_none() && (self.is_stale || !self.is_idle) { self.resume_at } else { u64::MAX }
    }

    pub(crate) fn deadline(&self) -> u64 {
        self.link.deadline(self.work_at())
    }

    pub(crate) fn basis(&self) -> u64 {
        self.log.iter().rfind(|(_, it)| is_fence(it)).map_or(1, |(seq, _)| *seq)
    }

    /// Reads the log from its start again, and returns the earlier copy.
    pub(crate) fn reread(&mut self) -> Log {
        (self.next, self.asked, self.is_idle) = (0, None, false);
        std::mem::take(&mut self.log)
    }

    pub(crate) fn step(&mut self, network: &mut dyn Network, now: u64) -> Option<Written> {
        while let Some(arrival) = self.link.receive(network, now, "demo-server:backend") {
            let Arrival::Frame(frame) = arrival else {
                self.asked = None;
                self.is_stale = true;
                continue;
            };
            match self.asked.take_if(|(id, _)| frame["id"] == *id) {
                Some(_) if frame["error"]["temporary"] == true => self.resume_at = now + PAUSE_MS,
                Some((_, true)) => {
                    let was_repeated = std::mem::take(&mut self.attempts) > 1;
                    return Some(Written { command: self.writes.pop_front()?, reply: frame, was_repeated });
                }
                Some(_) => self.on_page(&frame, now),
                None => {}
            }
        }
        if self.link.is_open && now >= self.work_at() {
            let read = || json!({"history": {"room": self.room, "from": self.next.max(1), "limit": 200, "consistency": "linearizable"}});
            let mut frame = self.writes.front().cloned().unwrap_or_else(read);
            self.serial += 1;
            (frame["id"], self.asked) = (self.serial.into(), Some((self.serial, !self.writes.is_empty())));
            self.link.send(network, &frame);

            self.attempts += u32::from(!self.writes.is_empty());
            self.is_stale = false;
            self.is_idle = false;
        }
        None
    }

    fn on_page(&mut self, frame: &Value, now: u64) {
        if frame["error"]["name"] == "position_gone" {
            self.next = number(&frame["error"]["seq"]);
        } else if frame["error"].is_object() {
            self.resume_at = now + PAUSE_MS;
        }
        for entry in frame["history"]["messages"].as_array().into_iter().flatten() {
            self.next = number(&entry["seq"]) + 1;
            self.log.insert(self.next - 1, entry.clone());
        }
        if frame["history"]["newer"] == false {
            (self.is_idle, self.resume_at) = (self.writes.is_empty(), now + PAUSE_MS);
        }
    }
}
