//! The connections of the users and the operator, who have one in each region.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tigerchat_core::types::Instant;

use super::wan::{CONNECT, Socket};
use super::{REDIAL, Run};
use crate::observe::global::GlobalEvent;

/// It has a server token.
pub(super) const OPERATOR: &str = "operator";
/// The first is the owner of all rooms.
pub(super) const USERS: [&str; 3] = ["ada", "bob", "cy"];
/// A member who neither writes nor reads, so all mentions of her count.
pub(super) const MENTIONED: &str = "mia";

/// A region and a name.
pub(super) type ClientId = (usize, &'static str);

#[derive(Debug, Default)]
pub(super) struct Client {
    socket: Option<Socket>,
    dials_at: Instant,
    /// The id of the last command, or 0 before the login.
    last_id: u64,
    pub(super) calls: BTreeMap<u64, (&'static str, Value)>,
    pub(super) subscriptions: BTreeSet<String>,
    /// The answer to the last command.
    pub(super) answer: Value,
}

/// A 64-bit number of the JSON protocol.
pub(super) fn number(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}

impl Run<'_> {
    pub(super) fn client(&mut self, id: ClientId) -> &mut Client {
        self.clients.entry(id).or_default()
    }

    /// Sends a command once, if the client is connected.
    pub(super) fn call(&mut self, id: ClientId, method: &'static str, request: Value) {
        let client = self.client(id);
        let Some(socket) = client.socket.filter(|_| client.last_id > 0) else { return };
        (client.last_id, client.answer) = (client.last_id + 1, Value::Null);
        let mut frame = json!({"id": client.last_id, method: request});
        if method == "room_info" {
            frame["as"] = MENTIONED.into();
        }
        client.calls.insert(client.last_id, (method, request));
        self.send(socket, Some(frame.to_string()));
    }

    pub(super) fn run_client(&mut self, id @ (region, name): ClientId) {
        let &mut Client { socket, dials_at, .. } = self.client(id);
        let Some(socket) = socket else {
            if dials_at <= self.now && self.sites[region].is_upgraded {
                let kind = if name == OPERATOR { "demo-server" } else { "demo" };
                self.client(id).socket = Some(self.connect(region, region, &format!("{kind}:{name}")));
            }
            return;
        };
        while let Some(frame) = self.receive(socket) {
            let (frame, _) = frame.unwrap_or_default();
            self.record_refusal(region, &frame, || name.into());
            if frame["connect"].is_object() {
                self.client(id).last_id = CONNECT;
            } else if frame.is_null() || frame["id"] == CONNECT {
                *self.client(id) = Client { dials_at: self.now.after(REDIAL), ..Client::default() };
                return self.send(socket, None);
            } else if let Some(call) = frame["id"].as_u64() {
                self.on_answer(id, call, frame);
            } else if let Some(room) = frame["push"]["room"].as_str() {
                self.record_entry(id, room, &frame["push"]["event"]);
                if let Some(cause) = frame["push"]["resync"]["code"].as_u64() {
                    self.client(id).subscriptions.remove(room);
                    if matches!(cause, 13009 | 13011) {
                        self.record(region, GlobalEvent::Expelled { user: name });
                    }
                }
            }
        }
    }

    fn on_answer(&mut self, id: ClientId, call: u64, frame: Value) {
        let Some((method, request)) = self.client(id).calls.remove(&call) else { return };
        let (room, reply) = (request["room"].as_str().expect("all calls have one"), &frame[method]);
        match method {
            _ if reply.is_null() => {}
            "subscribe" => drop(self.client(id).subscriptions.insert(room.into())),
            "history" => {
                let last = reply["messages"].as_array().and_then(|it| it.last());
                last.into_iter().for_each(|entry| self.record_entry(id, room, entry));
            }
            "room_info" => self.manage_regions(id.0, room, reply),
            "members" => {}
            _ => {
                self.report.operations += 1;
                self.note_write(id.0, method, room);
                self.record(id.0, GlobalEvent::Acknowledged { method, request, reply: reply.clone() });
            }
        }
        if self.client(id).last_id == call {
            self.client(id).answer = frame;
        }
    }

    fn record_entry(&mut self, (region, user): ClientId, room: &str, entry: &Value) {
        if let Some((epoch, seq)) = number(&entry["epoch"]).zip(number(&entry["seq"])) {
            self.record(region, GlobalEvent::Received { user, room: room.into(), epoch, seq });
        }
    }

    pub(super) fn record_refusal(&mut self, region: usize, frame: &Value, client: impl Fn() -> String) {
        if let Some(error) = frame["error"]["name"].as_str() {
            self.record(region, GlobalEvent::Refused { client: client(), error: error.into() });
        }
    }
}
