//! The store of an outbox, which can go back in time, and the rules that relate its writes to the frames.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tigerchat_client_sim::json::Hex;
use tigerchat_client_sim::{
    ErrorCode, Failure, QueuedWrite, Receipt, Records, ServerError, Ticket, is_keyed,
};
use tigerchat_core::types::UnixNanos;

use super::ROOMS;
use super::failed::Refusals;
use super::markers::{ExpectedMarker, Heads};
use super::proxy::{Command, code_of};
use super::steps::HUGE_BODY;
use super::turn::{Turn, items, number, text};
use crate::observe::history::UserId;
use crate::observe::history::sessions::{Outcome, SessionEvent};

/// A stored write or read marker.
#[derive(Clone)]
pub(super) struct Item {
    pub(super) write: QueuedWrite,
    pub(super) params: Value,
    /// The error of its last attempt in this process.
    pub(super) last_error: Option<ErrorCode>,
    /// The number of its attempts in this process.
    attempts: u32,
    is_in_flight: bool,
    /// An attempt with its current key had no answer, or an unknown outcome.
    is_in_doubt: bool,
    /// An error of one of its attempts may have left the client in doubt.
    had_vague_error: bool,
    /// A marker has had its final answer.
    is_answered: bool,
}

impl Item {
    fn new(write: QueuedWrite) -> Self {
        Self {
            params: write.params.parse().expect("it is JSON"),
            is_in_doubt: write.key.is_some(),
            write,
            last_error: None,
            attempts: 0,
            is_in_flight: false,
            had_vague_error: false,
            is_answered: false,
        }
    }

    /// The body of a message or an edit, which identifies it.
    pub(super) fn body(&self) -> Option<String> {
        self.params.get("body").map(Value::to_string)
    }

    pub(super) fn room(&self) -> &str {
        text(&self.params["room"])
    }

    /// Whether the client knows that it is not committed.
    pub(super) fn is_cancellable(&self) -> bool {
        !(self.is_in_flight || self.is_in_doubt || self.had_vague_error)
    }

    pub(super) fn is_delayed(&self) -> bool {
        self.last_error.is_some_and(|code| code.entry().temporary)
    }

    /// Whether it is refused as `overloaded` with a key that is dated after this time.
    pub(super) fn is_early(&self, time: UnixNanos) -> bool {
        let unix_ms = |key: [u8; 16]| u128::from_be_bytes(key) >> 80;
        let is_later = self.write.key.is_some_and(|key| unix_ms(key) * 1_000_000 > u128::from(time.0));
        is_later && self.last_error == Some(ErrorCode::Overloaded)
    }

    /// Whether an erasure may move ahead of it.
    fn may_be_overtaken(&self) -> bool {
        ["publish", "edit", "react", "erase"].contains(&&*self.write.method)
            && self.params["expect_seq"].is_null()
    }

    pub(super) fn epoch(&self) -> u64 {
        number(&self.params["epoch"]).max(number(&self.params["known_epoch"]))
    }

    fn is_marker(&self) -> bool {
        self.write.method == "read"
    }

    /// The thread of a marker, or zero.
    fn thread(&self) -> u64 {
        number(&self.params["thread"])
    }

    /// The parameters never change, except that a write from before the first connection gains its `cluster`.
    fn is_saved_as(&self, write: &QueuedWrite) -> bool {
        let cluster = &Self::new(write.clone()).params["cluster"];
        let unbound = write.params.as_str().replace(&format!(r#","cluster":{cluster}"#), "");
        self.write.params == write.params || self.write.params.as_str() == unbound
    }

    fn is_sent_as(&self, command: &Command) -> bool {
        let own_key = self.params["key"].as_str().map(str::to_owned);
        self.write.key.is_some_and(|key| command.key() == Some(&own_key.unwrap_or(Hex(&key).to_string())))
    }

    /// After a lost connection, a `read` without a position would mark what the user has not seen.
    fn is_marked_by(&self, command: &Command) -> bool {
        let seq = number(&command.params["seq"]);
        command.method == "read"
            && number(&command.params["thread"]) == self.thread()
            && (seq == number(&self.params["seq"]) || (seq == 0 && !self.is_in_doubt))
    }

    fn includes_marker(&self, other: &Self) -> bool {
        let is_same_room = self.room() == other.room() && self.epoch() == other.epoch();
        self.is_marker()
            && is_same_room
            && self.thread() == other.thread()
            && number(&self.params["seq"]) >= number(&other.params["seq"])
    }
}

/// What the frames have told a client for certain about a room's epoch.
#[derive(Clone, Copy, Debug)]
enum Epoch {
    AtLeast(u64),
    Gone(u64),
}

struct Backup {
    items: BTreeMap<Ticket, Item>,
    refusals: Refusals,
    records: Records,
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) items: BTreeMap<Ticket, Item>,
    pub(super) refusals: Refusals,
    /// The outcomes of writes since the application last looked.
    pub(super) outcomes: BTreeMap<Ticket, Result<Receipt, Failure>>,
    /// The mentions of each body that has any.
    pub(super) mentions: BTreeMap<String, Value>,
    /// The bodies that have come back with the backup.
    pub(super) requeued: BTreeSet<String>,
    /// Some fields of each write or marker that the application has asked for, until it is stored.
    pub(super) expected: Vec<Value>,
    pub(super) expected_markers: Vec<ExpectedMarker>,
    heads: Heads,
    user: u32,
    pipeline: usize,
    /// The writes that have left the store, and whose outcome comes next.
    removed: BTreeMap<Ticket, Item>,
    backup: Option<Backup>,
    /// The last key of each body.
    keys: BTreeMap<String, [u8; 16]>,
    /// The keys that were refused as too old.
    forgotten: BTreeSet<[u8; 16]>,
    /// The bodies that had such a key, and no epoch.
    forgotten_unbound: BTreeSet<String>,
    /// The rooms in which slow mode has refused a message.
    slowed: BTreeSet<String>,
    epochs: BTreeMap<String, Epoch>,
}

impl Store {
    pub(super) fn new(user: usize, pipeline: usize) -> Self {
        Self { user: user as u32, pipeline, ..Self::default() }
    }

    /// The writes for a new process, in an order that it must not rely on.
    pub(super) fn load(&mut self) -> Vec<QueuedWrite> {
        self.epochs.clear();
        self.outcomes.clear();
        self.heads = Heads::default();
        self.items.values_mut().for_each(|item| *item = Item::new(item.write.clone()));
        self.items.values().rev().map(|item| item.write.clone()).collect()
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = &Item> {
        self.items.values().filter(|item| !item.is_marker())
    }

    /// The least epoch that the client must know of a room, or zero.
    pub(super) fn known_epoch(&self, room: &str) -> u64 {
        if let Some(Epoch::AtLeast(epoch)) = self.epochs.get(room) { *epoch } else { 0 }
    }

    pub(super) fn expect_marker(&mut self, room: &'static str, seq: Option<u64>, is_offline: bool) {
        let least_epoch = self.known_epoch(room);
        let seq = seq.map(|seq| seq..=seq).or_else(|| self.heads.marker_in(room, is_offline));
        self.expected_markers.extend(seq.map(|seq| ExpectedMarker { room, seq, least_epoch }));
    }

    /// Checks that no room waits for another, and no erasure for slow mode. The connection must have capacity.
    pub(super) fn check_progress(&self) -> Result<(), String> {
        for room in ROOMS {
            let queue = || self.writes().filter(|it| it.room() == room);
            let Some(first) = queue().next() else { continue };
            if queue().all(|it| it.attempts == 0) {
                return Err(format!("does not send {:?}", first.write));
            }

            let is_slowed = first.last_error == Some(ErrorCode::SlowMode) && !first.is_in_flight;
            let erasure =
                queue().take_while(|it| it.may_be_overtaken()).find(|it| it.write.method == "erase");
            if is_slowed && erasure.is_some_and(|it| it.attempts == 0) {
                return Err(format!("lets an erasure in {room} wait for slow mode"));
            }
        }
        Ok(())
    }

    pub(super) fn check_delays(&self, delays: &[(Ticket, ServerError)]) -> Result<(), String> {
        let is_listed = |item: &Item| {
            let listed = delays.iter().filter(|(ticket, _)| *ticket == item.write.ticket);
            listed.map(|(_, error)| error.kind()).eq([item.last_error])
        };
        let are_stored = delays.iter().all(|(ticket, _)| self.items.contains_key(ticket));
        if are_stored && self.writes().filter(|it| it.is_delayed()).all(is_listed) {
            return Ok(());
        }
        Err(format!("lists the delays {delays:?}, which are not those of its writes"))
    }

    pub(super) fn back_up(&mut self, records: Records) {
        if !self.items.is_empty() {
            self.backup =
                Some(Backup { items: self.items.clone(), refusals: self.refusals.clone(), records });
        }
    }

    pub(super) fn abandon(&mut self, turn: &mut Turn<'_, '_>) {
        for body in std::mem::take(&mut self.items).values().filter_map(Item::body) {
            turn.report(SessionEvent::Abandoned { body });
        }
    }

    /// Replaces the store with its backup, as when a device is restored. Returns the backup's records.
    pub(super) fn go_back(&mut self, turn: &mut Turn<'_, '_>) -> Option<Records> {
        let backup = self.backup.take()?;
        self.abandon(turn);

        self.items = backup.items;
        self.refusals = backup.refusals;
        for item in self.items.values() {
            let Some(body) = item.body() else { continue };
            let lacks_key = self.keys.get(&body).copied() != item.write.key;
            self.requeued.insert(body.clone());
            turn.report(SessionEvent::Requeued { body, lacks_key });
        }
        Some(backup.records)
    }

    pub(super) fn save(&mut self, turn: &mut Turn<'_, '_>, write: QueuedWrite) -> Result<(), String> {
        let Some(item) = self.items.get_mut(&write.ticket) else { return self.add(turn, Item::new(write)) };
        let keeps_key = item.write.key.is_some_and(|key| !self.forgotten.contains(&key));
        if !item.is_saved_as(&write) || keeps_key {
            return Err(format!("replaces {:?} in its store with {write:?}", item.write));
        }

        self.keys.extend(item.body().zip(write.key));
        item.params = write.params.parse().expect("it is JSON");
        item.write = write;
        item.is_in_doubt = false;
        Ok(())
    }

    fn add(&mut self, turn: &mut Turn<'_, '_>, item: Item) -> Result<(), String> {
        if let Some(body) = item.body() {
            turn.report(SessionEvent::Queued {
                user: UserId(self.user),
                room: item.room().into(),
                body: body.clone(),
            });
            if self.pipeline > 1 {
                turn.report(SessionEvent::Pipelined { body });
            }
        }
        if item.write.method == "room_create" {
            self.epochs.remove(item.room());
        }

        let known = self.epochs.get(item.room());
        let is_retried = item.body().is_some_and(|body| turn.scene.retried.contains(&body));
        let is_right = match known {
            // Its parent is a position of the first attempt's epoch.
            _ if is_retried && number(&item.params["parent"]) > 0 && item.epoch() > 0 => true,
            _ if item.is_marker() => number(&item.params["seq"]) > 0,
            _ if !item.params["epoch"].is_null() => true,
            Some(Epoch::AtLeast(epoch)) => item.epoch() >= *epoch,
            Some(Epoch::Gone(epoch)) => item.epoch() != *epoch,
            None => true,
        };
        if !is_right {
            return Err(format!("stores {:?}, when the room's epoch is {known:?}", item.write));
        }

        let has_field = |(name, value): (&String, &Value)| item.params[name] == *value;
        self.expected.retain(|fields| !fields.as_object().into_iter().flatten().all(has_field));
        if item.is_marker() {
            let seq = number(&item.params["seq"]);
            self.expected_markers.retain(|it| {
                it.room != item.room() || !it.seq.contains(&seq) || item.epoch() < it.least_epoch
            });
        }

        self.mentions.extend(item.body().zip(item.params.get("mentions").cloned()));
        self.items.insert(item.write.ticket, item);
        Ok(())
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Result<(), String> {
        let item = self.items.remove(&ticket).ok_or("removes a write that its store does not have")?;
        if !item.is_marker() {
            self.removed.insert(ticket, item);
        } else if !item.is_answered && !self.items.values().any(|other| other.includes_marker(&item)) {
            return Err(format!("drops the unanswered marker {}", item.params));
        }
        Ok(())
    }

    pub(super) fn on_command(&mut self, command: &Command, has_conditions: bool) -> Result<(), String> {
        let Command { method, params, .. } = command;
        if !is_keyed(method) {
            return Ok(());
        }

        let Some(item) = self.items.values_mut().find(|item| item.is_sent_as(command)) else {
            return Err(format!("sends {method} {params}, whose key is not in its store"));
        };
        if has_conditions && number(&params["epoch"]) != item.epoch() {
            return Err(format!("sends {method} {params}, which is bound to the epoch {}", item.epoch()));
        }
        let mut fields = item.params.as_object().into_iter().flatten();
        if *method != item.write.method
            || fields.any(|(name, it)| name != "known_epoch" && params[name] != *it)
        {
            return Err(format!("sends {method} {params} for {:?}", item.write));
        }

        item.is_in_flight = true;
        item.attempts += 1;

        let ticket = item.write.ticket;
        let room = text(&params["room"]);
        let earlier =
            Vec::from_iter(self.writes().filter(|it| it.room() == room && it.write.ticket < ticket));
        let is_pipelined =
            |it: &&Item| it.write.method == "publish" && (it.is_in_flight || it.last_error.is_some());
        let is_promoted =
            method == "erase" && self.slowed.contains(room) && earlier.iter().all(|it| it.may_be_overtaken());
        if is_promoted || (earlier.len() < self.pipeline && earlier.iter().all(is_pipelined)) {
            return Ok(());
        }
        Err(format!("sends {method} {params} ahead of {:?}", earlier[0].write))
    }

    pub(super) fn on_frame(&mut self, frame: &Value, command: Option<&Command>) {
        let error = &frame["error"];
        self.follow_epochs(frame, command);
        self.heads.on_frame(frame, command);
        let Some(command) = command else { return };

        // The client itself refuses a thread's marker, because this server would mark the whole room.
        if frame
            .get("connect")
            .is_some_and(|it| items(&it["features"]).iter().all(|name| name != "attention"))
        {
            self.items.values_mut().for_each(|item| item.is_answered |= item.thread() > 0);
        }

        for item in self.items.values_mut().filter(|item| item.room() == text(&command.params["room"])) {
            item.is_answered |= item.is_marked_by(command) && error["temporary"] != true;
            if !item.is_sent_as(command) {
                continue;
            }

            item.is_in_flight = false;
            item.last_error = code_of(error);
            item.had_vague_error |=
                !matches!(item.last_error, Some(ErrorCode::SlowMode | ErrorCode::RateLimited));
            match item.last_error {
                Some(ErrorCode::OutcomeUnknown) => item.is_in_doubt = true,
                Some(ErrorCode::KeyTooOld) => {
                    self.forgotten.extend(item.write.key);
                    self.forgotten_unbound.extend(item.body().filter(|_| item.epoch() == 0));
                }
                Some(ErrorCode::SlowMode) => _ = self.slowed.insert(item.room().into()),
                _ => {}
            }
        }
    }

    fn follow_epochs(&mut self, frame: &Value, command: Option<&Command>) {
        use ErrorCode::{ClusterReplaced, EpochMismatch, RoomDeleted, RoomUnknown};
        let code = code_of(&frame["error"]).or(code_of(&frame["push"]["resync"]));
        let is_gone = matches!(code, Some(EpochMismatch | RoomDeleted | RoomUnknown));
        if is_gone || code == Some(ClusterReplaced) || frame["room_delete"].is_object() {
            self.epochs.clear();
        }

        let Some(Command { method, params, .. }) = command else { return };
        let room = text(&params["room"]).to_owned();
        let epoch = number(&frame[method]["epoch"]);
        if is_gone && is_keyed(method) && number(&params["epoch"]) > 0 {
            self.epochs.insert(room, Epoch::Gone(number(&params["epoch"])));
        } else if epoch > 0 && (is_keyed(method) || method == "subscribe") {
            self.epochs.insert(room, Epoch::AtLeast(epoch));
        } else if epoch > 0 && matches!(self.epochs.get(&room), Some(Epoch::Gone(_))) {
            // The client learns from the reply to a call only if the call has not timed out.
            self.epochs.remove(&room);
        }
    }

    pub(super) fn on_hang_up(&mut self) {
        for item in self.items.values_mut() {
            item.is_in_doubt |= std::mem::take(&mut item.is_in_flight) || item.is_marker();
        }
    }

    pub(super) fn on_outcome(
        &mut self,
        turn: &mut Turn<'_, '_>,
        ticket: Ticket,
        result: &Result<Receipt, Failure>,
        has_features: bool,
    ) -> Result<(), String> {
        self.outcomes.insert(ticket, result.clone());
        if *result == Err(Failure::Closed) && self.items.contains_key(&ticket) {
            return Ok(());
        }
        let item =
            self.removed.remove(&ticket).ok_or("reports the outcome of a write that it has not removed")?;

        // Only the room's history can tell what has become of a forgotten key.
        let is_forgotten = item.write.key.is_some_and(|key| self.forgotten.contains(&key));
        let may_be_absent = is_forgotten || !(item.is_in_doubt || item.is_in_flight);
        let may_be_stored = is_forgotten || item.is_in_doubt || item.attempts > 1 || item.is_delayed();
        let is_final = |error: &ServerError| match error.kind() {
            Some(ErrorCode::Malformed | ErrorCode::KeyConflict) => false,
            Some(ErrorCode::KeyFromFuture) => turn.world.drawn.clocks.is_some(),
            Some(ErrorCode::FrameTooLarge) => item.write.params.as_str().len() > HUGE_BODY,
            Some(ErrorCode::Unsupported) if !has_features => true,
            code => !error.temporary && (code == item.last_error || is_forgotten),
        };
        let outcome = match result {
            Ok(receipt) => Outcome::Stored { epoch: receipt.epoch, seq: receipt.seq },
            Err(Failure::Cancelled) if may_be_absent => Outcome::Refused,
            Err(Failure::Refused(error)) if may_be_absent && is_final(error) => Outcome::Refused,
            Err(Failure::Uncertain(error)) if may_be_stored && is_final(error) => {
                Outcome::Uncertain { code: error.code }
            }
            Err(failure) => {
                return Err(format!("ends {:?} with {failure:?}, which its attempts contradict", item.write));
            }
        };

        if let Err(failure) = result {
            self.refusals.on_failure(&item, failure);
        }
        if let Some(body) = item.body() {
            if self.forgotten_unbound.contains(&body) {
                turn.report(SessionEvent::ForgottenWithoutEpoch { body: body.clone() });
            }
            turn.report(SessionEvent::Resolved { body, outcome });
        }
        Ok(())
    }
}
