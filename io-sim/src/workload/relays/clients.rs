//! The connections of the users and the operator, who have one in each region.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::types::Instant;

use super::wan::{CONNECT, PipeId};
use super::{REDIAL, Relays};
use crate::observe::global::GlobalEvent;

/// It has a server token.
pub(super) const OPERATOR: &str = "operator";
/// The first is the owner of all rooms.
pub(super) const USERS: [&str; 3] = ["ada", "bob", "cy"];
/// A member who neither writes nor reads, so all mentions of her count.
pub(super) const MENTIONED: &str = "mia";
/// A client tries another edge after a call has waited this long. An update to `immutable` may take 5 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);

/// A region and a name.
pub(super) type ClientId = (usize, &'static str);

#[derive(Debug, Default)]
pub(super) struct Client {
    pipe: Option<PipeId>,
    dials_at: Instant,
    /// The id of the last command, or 0 before the login.
    last_id: u64,
    pub(super) calls: BTreeMap<u64, Call>,
    pub(super) subscriptions: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Call {
    pub(super) method: &'static str,
    pub(super) request: Value,
    sent_at: Instant,
}

/// A 64-bit number of the JSON protocol.
pub(super) fn number(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}

impl Relays {
    pub(super) fn client(&mut self, id: ClientId) -> &mut Client {
        self.clients.entry(id).or_default()
    }

    /// Sends a command once, if the client is connected.
    pub(super) fn call(&mut self, id: ClientId, method: &'static str, request: Value) {
        self.call_as(id, (method == "room_info").then_some(MENTIONED), method, request);
    }

    /// Only the operator can act as a user.
    pub(super) fn call_as(&mut self, id: ClientId, user: Option<&str>, method: &'static str, request: Value) {
        let sent_at = self.now;
        let client = self.client(id);
        let Some(pipe) = client.pipe.filter(|_| client.last_id > 0) else { return };

        client.last_id += 1;
        let mut frame = json!({"id": client.last_id, method: request});
        if let Some(user) = user {
            frame["as"] = user.into();
        }
        client.calls.insert(client.last_id, Call { method, request, sent_at });
        self.send(pipe, Some(frame.to_string()));
    }

    pub(super) fn run_client(&mut self, id @ (region, name): ClientId) {
        let &mut Client { pipe, dials_at, .. } = self.client(id);
        let Some(pipe) = pipe else {
            if dials_at <= self.now {
                let claims = json!({"sub": name, "server": name == OPERATOR});
                self.client(id).pipe = Some(self.connect(region, region, claims));
            }
            return;
        };

        while let Some(frame) = self.receive(pipe) {
            let (frame, _) = frame.unwrap_or_default();
            self.record_refusal(region, &frame, || name.into());
            if frame["connect"].is_object() {
                self.client(id).last_id = CONNECT;
            } else if frame.is_null() || frame["id"] == CONNECT {
                return self.disconnect_client(id, pipe);
            } else if let Some(call) = frame["id"].as_u64().and_then(|it| self.client(id).calls.remove(&it)) {
                self.on_answer(id, pipe, &call, &frame);
            } else if let Some(room) = frame["push"]["room"].as_str() {
                self.on_push(id, pipe, room, &frame["push"]);
            }
        }

        let oldest = self.client(id).calls.values().next().map(|it| it.sent_at);
        if oldest.is_some_and(|sent_at| self.now.since(sent_at) > CALL_TIMEOUT) {
            self.disconnect_client(id, pipe);
        }
    }

    fn disconnect_client(&mut self, id: ClientId, pipe: PipeId) {
        *self.client(id) = Client { dials_at: self.now.after(REDIAL), ..Client::default() };
        self.send(pipe, None);
    }

    fn on_push(&mut self, id @ (region, user): ClientId, pipe: PipeId, room: &str, push: &Value) {
        self.record_entry(user, pipe, room, &push["event"]);
        if let Some(cause) = push["resync"]["code"].as_u64() {
            self.client(id).subscriptions.remove(room);
            if matches!(cause, 13009 | 13011) {
                self.record(region, GlobalEvent::Expelled { user });
            }
        }
    }

    fn on_answer(&mut self, id @ (region, user): ClientId, pipe: PipeId, call: &Call, frame: &Value) {
        if let Some(probe) = self.auditor.probes.iter_mut().find(|it| it.awaits(region, call)) {
            probe.answer.clone_from(frame);
            return;
        }

        let method = call.method;
        let reply = &frame[method];
        let Some(room) = call.request["room"].as_str() else {
            if !reply.is_null() {
                self.for_each_extension(|extension, _| extension.on_success(region, call));
            }
            return;
        };

        self.note_audit_answer(region, call, frame);
        match method {
            _ if reply.is_null() => {}
            "subscribe" => drop(self.client(id).subscriptions.insert(room.into())),
            "history" => {
                let last = reply["messages"].as_array().and_then(|it| it.last());
                last.into_iter().for_each(|entry| self.record_entry(user, pipe, room, entry));
            }
            "room_info" => self.manage_regions(region, room, reply),
            "members" => {}
            _ => {
                let request = call.request.clone();
                self.record_answer(
                    pipe,
                    room,
                    GlobalEvent::Acknowledged { method, request, reply: reply.clone() },
                );
                self.note_write(region, method, room);
                self.note_use(region);
            }
        }
    }

    fn record_entry(&mut self, user: &'static str, pipe: PipeId, room: &str, entry: &Value) {
        if let Some((epoch, seq)) = number(&entry["epoch"]).zip(number(&entry["seq"])) {
            self.record_answer(pipe, room, GlobalEvent::Received { user, room: room.into(), epoch, seq });
        }
    }

    pub(super) fn record_refusal(&mut self, region: usize, frame: &Value, client: impl Fn() -> String) {
        if let Some(error) = frame["error"]["name"].as_str() {
            self.record(region, GlobalEvent::Refused { client: client(), error: error.into() });
        }
    }
}
