//! An application with its device, its store and its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::{Value, json};
use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{
    Call, Cause, Command, Device, Event, Input, Options, Output, Read, Records, Text, Write,
};

use crate::absences::Absences;
use crate::link::{Arrival, Link, Network, number};

/// How a store has got a text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The device has sent it, and has reported whom it has left out.
    Sent,
    /// The device has decrypted it, or has sent it without such a report.
    Decrypted,
    /// From an answer, an archive or a backup.
    Copied,
}

#[derive(Clone, Default)]
pub(crate) struct Store {
    pub(crate) records: Records,
    pub(crate) texts: BTreeMap<u64, Text>,
    /// The first source of each text that it has ever had, by the entry's time.
    pub(crate) sources: BTreeMap<String, Source>,
    /// When it last got each text as a copy, even if it had that before, by the entry's time.
    pub(crate) copied: BTreeMap<String, u64>,
    /// When it last changed each of its asks, by the record's key.
    asked: BTreeMap<String, u64>,
}

impl Store {
    /// Takes a transaction before it is applied. A text is from the group if the cursor passes its entry.
    pub(crate) fn note_sources(&mut self, output: &Output, now: u64) {
        let mut cursor = None;
        for write in &output.writes {
            if let Write::Put { key, .. } = write
                && key.contains("/resending/ask/")
            {
                self.asked.insert(key.clone(), now);
            }

            let Write::Text { text: Text { seq, time, body: Some(_), .. } } = write else { continue };
            let names_left_out = |it: &Event| matches!(it, Event::Done { outcome: Ok(result), .. } if result["time"] == **time && result["left_out"].is_array());
            let source = if *seq <= *cursor.get_or_insert_with(|| number(&self.room_state()["seq"])) {
                Source::Copied
            } else if output.events.iter().any(names_left_out) {
                Source::Sent
            } else {
                Source::Decrypted
            };
            if source == Source::Copied && self.texts.get(seq).is_none_or(|it| it.body.is_none()) {
                self.copied.insert(time.clone(), now);
            }
            self.sources.entry(time.clone()).or_insert(source);
        }
    }

    /// Since when it has waited for an answer with this text. `None` if it has sent no ask for it.
    pub(crate) fn asked_at(&self, seq: u64) -> Option<u64> {
        let has_seq = |span: &Value| (number(&span["from"])..=number(&span["to"])).contains(&seq);
        let is_waiting = |key: &str| {
            let ask = self.json(key);
            ask["is_sent"] == true && ask["seqs"].as_array().is_some_and(|spans| spans.iter().any(has_seq))
        };
        let open = self.asked.iter().filter(|(key, _)| self.records.contains_key(*key) && is_waiting(key));
        open.map(|(_, at)| *at).max()
    }

    pub(crate) fn apply(&mut self, write: Write) {
        match write {
            Write::Put { key, value } => drop(self.records.insert(key, value)),
            Write::Delete { prefix } => self.records.retain(|key, _| !key.starts_with(&prefix)),
            Write::Text { text } => drop(self.texts.insert(text.seq, text)),
            Write::Erase { seq, .. } => self.texts.retain(|_, it| it.seq != seq && it.message != seq),
            Write::Confirm { seq, time, .. } => self.texts.retain(|_, it| it.seq != seq || it.time == time),
            Write::Drop { from, to, .. } => self.texts.retain(|seq, _| !(from..=to).contains(seq)),
        }
    }

    /// The groups that a thief of the store would have.
    pub(crate) fn groups<C: Crypto>(&self, crypto: &mut C) -> Vec<C::Group> {
        let under = |slot| {
            self.records
                .iter()
                .filter_map(|(key, it)| Some((key.split_once(slot)?.1.into(), it.clone())))
                .collect()
        };
        ["/group0/", "/group1/"].map(under).into_iter().filter_map(|it| crypto.load_group(it)).collect()
    }

    /// The device's record of the only room.
    pub(crate) fn room_state(&self) -> Value {
        let key = self.records.keys().rfind(|it| it.starts_with("room/") && it.ends_with("/state"));
        key.map(|it| self.json(it)).unwrap_or_default()
    }

    /// Whether the store has a revocation of the device with this id.
    pub(crate) fn has_revoked(&self, device: &str) -> bool {
        self.records.keys().any(|it| it.starts_with("revoked/") && it.ends_with(device))
    }

    /// Whether the store has a transfer of history to the device with this id.
    pub(crate) fn sends_history_to(&self, device: &str) -> bool {
        let mut vaults =
            self.records.keys().filter(|it| it.starts_with("vault/") && it.ends_with("/progress"));
        vaults.any(|it| self.json(it)["role"]["Sender"]["device"] == device)
    }

    pub(crate) fn has_joined_group(&self) -> bool {
        matches!(self.room_state()["standing"].as_str(), Some("Current" | "Stale"))
    }

    pub(crate) fn json(&self, key: &str) -> Value {
        self.records.get(key).and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
    }
}

pub(crate) struct Backup {
    pub(crate) store: Store,
    /// The commands that had no outcome yet.
    pub(crate) commands: Vec<Command>,
}

pub(crate) struct Host<C: Crypto> {
    pub(crate) user: String,
    pub(crate) id: String,
    pub(crate) options: Options,
    pub(crate) store: Store,
    pub(crate) backup: Option<Backup>,
    pub(crate) device: Option<Device<C>>,
    /// The commands without an outcome. They are repeated after a crash, as by another tab.
    pub(crate) commands: BTreeMap<String, Command>,
    pub(crate) is_ready: bool,
    /// Its user has been a member since it was added, and it has neither sent a handshake nor been in the group.
    pub(crate) must_announce: bool,
    /// It must read the drafts from this number on.
    pub(crate) reads_from: usize,
    pub(crate) absences: Absences,
    pub(crate) was_restored: bool,
    pub(crate) is_revoked: bool,
    pub(crate) has_stopped: bool,
    pub(crate) link: Link,
    in_flight: BTreeSet<u64>,
    inputs: Vec<Input>,
    asleep: Range<u64>,
}

impl<C: Crypto> Host<C> {
    pub(crate) fn new(user: &str, options: Options, forks: usize) -> Self {
        Self {
            user: user.into(),
            id: String::new(),
            options,
            store: Store::default(),
            backup: None,
            device: None,
            commands: [(String::new(), Command::Describe)].into(),
            is_ready: false,
            must_announce: false,
            reads_from: usize::MAX,
            absences: Absences::after_forks(forks),
            was_restored: false,
            is_revoked: false,
            has_stopped: false,
            link: Link::default(),
            in_flight: BTreeSet::new(),
            inputs: Vec::new(),
            asleep: 0..0,
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.is_ready && !self.is_revoked
    }

    pub(crate) fn command(&mut self, id: String, command: Command) {
        self.inputs.push(Input::Command(id.clone(), command.clone()));
        self.commands.insert(id, command);
    }

    pub(crate) fn crash(&mut self, network: &mut dyn Network, until: u64) {
        self.link.close(network, until);
        (self.device, self.in_flight) = Default::default();
    }

    /// How long the device sleeps from this time of its own clock on.
    pub(crate) fn sleeps_for(&self, clock: u64) -> u64 {
        if self.inputs.is_empty() && self.asleep.contains(&clock) { self.asleep.end - clock } else { 0 }
    }

    /// Runs the device if it has input or a timer. `clock` is the time that it is told.
    pub(crate) fn step(
        &mut self,
        network: &mut dyn Network,
        (now, clock): (u64, u64),
        crypto: impl Fn() -> C,
    ) -> Option<Output> {
        while let Some(arrival) = self.link.receive(network, now, &format!("demo:{}", self.user)) {
            if let Arrival::Connected(session) = &arrival {
                self.absences.on_login(session);
            }
            match arrival {
                Arrival::Connected(_) if self.device.is_none() => {
                    let device =
                        Device::open(crypto(), &self.user, self.options.clone(), self.store.records.clone());
                    self.id = self.device.insert(device.expect("its store is valid")).id().into();
                    self.inputs =
                        self.commands.iter().map(|(id, it)| Input::Command(id.clone(), it.clone())).collect();
                    self.asleep = 0..0;
                }
                Arrival::Connected(_) => {
                    self.inputs.push(Input::Connected);
                    self.inputs.extend(
                        std::mem::take(&mut self.in_flight)
                            .into_iter()
                            .map(|id| Input::Reply(id, Err(Cause::Unanswered.into()))),
                    );
                }
                Arrival::Frame(frame) => self.on_frame(&frame),
            }
        }
        let device = self
            .device
            .as_mut()
            .filter(|_| self.link.is_open && (!self.inputs.is_empty() || !self.asleep.contains(&clock)))?;
        self.inputs.drain(..).for_each(|input| device.handle(clock, input));
        let output = device.poll(clock);
        self.asleep = clock..output.wake_at;
        Some(output)
    }

    fn on_frame(&mut self, frame: &Value) {
        let (id, push) = (number(&frame["id"]), &frame["push"]);
        let room = || push["room"].as_str().unwrap_or_default().to_owned();
        if self.in_flight.remove(&id) {
            let (name, result) = frame
                .as_object()
                .into_iter()
                .flatten()
                .find(|(name, _)| *name != "id")
                .expect("it is a reply");
            if name == "room_info" || name == "history" {
                self.absences.on_bounds(result, &self.store);
            } else if name == "device_set" {
                self.absences.on_upload_answered();
            }
            let outcome = if name == "error" {
                Err(serde_json::from_value(result.clone()).expect("it is an error"))
            } else {
                Ok(result.clone())
            };
            self.inputs.push(Input::Reply(id, outcome));
        } else if push["event"].is_object() {
            self.inputs.push(Input::Entry(room(), push["event"].clone()));
        } else if push["room_changed"].is_object() {
            self.inputs.push(Input::Changed(room(), push["room_changed"].get("head").map(number)));
        }
    }

    pub(crate) fn read(&mut self, read: &Read) {
        let texts = self.store.texts.range(read.from..=read.to).map(|(_, it)| it.clone());
        self.inputs.insert(0, Input::Texts(read.id, texts.filter(|it| it.room == read.room).collect()));
    }

    pub(crate) fn call(&mut self, network: &mut dyn Network, call: &Call) {
        self.must_announce &= call.method != "handshake";
        if call.method == "device_set" {
            self.absences.on_upload(&call.params);
        }

        self.in_flight.insert(call.id);
        self.link.send(network, &json!({"id": call.id, call.method: call.params}));
    }
}
