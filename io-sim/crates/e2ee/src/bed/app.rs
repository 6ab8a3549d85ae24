//! An application on the test bed, with its device and its store.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;
use tigerchat_e2ee_core::crypto::Crypto;
use tigerchat_e2ee_core::{Call, Device, Event, Failure, Input, Options, Records, Text, Write};

/// A clone is a copy of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store {
    pub records: Records,
    /// By room and sequence.
    pub texts: BTreeMap<String, BTreeMap<u64, Text>>,
}

impl Store {
    fn room(&mut self, room: &str) -> &mut BTreeMap<u64, Text> {
        self.texts.entry(room.into()).or_default()
    }

    fn apply(&mut self, write: Write) {
        match write {
            Write::Put { key, value } => drop(self.records.insert(key, value)),
            Write::Delete { prefix } => self.records.retain(|key, _| !key.starts_with(&prefix)),
            Write::Text { text } => drop(self.room(&text.room).insert(text.seq, text)),
            Write::Erase { room, seq } => self.room(&room).retain(|_, it| it.seq != seq && it.message != seq),
            Write::Confirm { room, seq, time } => {
                self.room(&room).retain(|_, it| it.seq != seq || it.time == time);
            }
            Write::Drop { room, from, to } => self.room(&room).retain(|seq, _| !(from..=to).contains(seq)),
        }
    }
}

pub struct App<C: Crypto> {
    pub user: String,
    /// The device's id.
    pub id: String,
    pub options: Options,
    pub store: Store,
    /// `None` while the application is stopped.
    pub device: Option<Device<C>>,
    /// What the device gets before its next poll.
    pub inputs: Vec<Input>,
    /// All events and calls so far. A test may clear them.
    pub events: Vec<Event>,
    pub calls: Vec<Call>,
    pub(super) wake_at: u64,
}

impl<C: Crypto> fmt::Debug for App<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("user", &self.user).field("id", &self.id).finish_non_exhaustive()
    }
}

impl<C: Crypto> App<C> {
    pub(super) fn new(user: &str, options: Options) -> Self {
        Self {
            user: user.into(),
            id: String::new(),
            options,
            store: Store::default(),
            device: None,
            inputs: Vec::new(),
            events: Vec::new(),
            calls: Vec::new(),
            wake_at: 0,
        }
    }

    pub(super) fn deadline(&self) -> u64 {
        match self.device {
            None => u64::MAX,
            Some(_) if self.inputs.is_empty() => self.wake_at,
            Some(_) => 0,
        }
    }

    /// Polls the device once, and returns its calls.
    pub(super) fn step(&mut self, now: u64) -> Vec<Call> {
        let device = self.device.as_mut().expect("it has a deadline");
        self.inputs.drain(..).for_each(|input| device.handle(now, input));
        let output = device.poll(now);

        output.writes.into_iter().for_each(|write| self.store.apply(write));
        for read in output.reads {
            let texts =
                self.store.texts.get(&read.room).into_iter().flat_map(|it| it.range(read.from..=read.to));
            self.inputs.push(Input::Texts(read.id, texts.map(|(_, it)| it.clone()).collect()));
        }

        self.wake_at = output.wake_at;
        self.events.extend(output.events);
        self.calls.extend(output.calls.iter().cloned());
        output.calls
    }

    /// `None` until the command has ended.
    #[must_use]
    pub fn outcome(&self, command: &str) -> Option<Result<Value, Failure>> {
        self.events.iter().rev().find_map(|event| match event {
            Event::Done { id, outcome } if id == command => Some(outcome.clone()),
            _ => None,
        })
    }
}
