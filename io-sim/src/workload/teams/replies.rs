//! The replies and pushes that teammates receive. Every reply is reported, also a second one to a resent call.

use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::wire::chat::Key;

use super::{BACKOFF, CONNECT_ID, Subscription};
use crate::observe::history::teams::{Entry, InboxRoom, PublishResult, TeamEvent};
use crate::workload::tenants::qualified;
use crate::world::World;

/// The error of a shard without release 2.
const NOT_UPGRADED: u32 = 12006;

impl World<'_> {
    pub(crate) fn on_teammate_frame(&mut self, user: usize, payload: &[u8]) {
        let frame: Value = serde_json::from_slice(payload).expect("edges send JSON");
        if let Some(push) = frame.get("push") {
            return self.on_team_push(user, push);
        }
        let index = match (frame["id"].as_u64(), frame.get("error")) {
            (Some(CONNECT_ID) | None, Some(_)) => return self.disconnect(user),
            (Some(CONNECT_ID) | None, None) => return,
            (Some(id), _) => usize::try_from(id - 1).expect("few calls"),
        };
        let (now, healed, teams) = (self.now, self.healed, self.teams());
        // An edge that reaches only one replica serves everything but receipts.
        if frame["error"]["temporary"] == true && teams.calls[index].method != "receipt" {
            teams.calls[index].resend_at = now.after(BACKOFF);
            teams.refusals += u32::from(healed && frame["error"]["code"] == NOT_UPGRADED);
            return;
        }
        teams.teammate(user).in_flight.retain(|other| *other != index);
        let method = teams.calls[index].method;
        match frame.get("error") {
            Some(error) => self.on_team_error(user, index, error),
            None => self.on_team_reply(user, index, &frame[method]),
        }
    }

    fn on_team_error(&mut self, user: usize, index: usize, error: &Value) {
        let code = u32::try_from(number(&error["code"])).ok().and_then(ErrorCode::from_code);
        let call = &self.teams().calls[index];
        let result = match code.expect("a known error") {
            ErrorCode::Malformed | ErrorCode::Internal | ErrorCode::KeyConflict => {
                panic!("{} {} was refused: {error}", call.method, call.params)
            }
            _ if call.method != "publish" => return,
            ErrorCode::KeyTooOld if error["committed"] == false => PublishResult::NotCommitted,
            ErrorCode::KeyTooOld => PublishResult::Unknown,
            ErrorCode::Muted | ErrorCode::Forbidden => PublishResult::ReadOnly,
            _ => return,
        };
        self.observe_result(user, index, result);
    }

    fn observe_result(&mut self, user: usize, index: usize, result: PublishResult) {
        let (tenant, user) = self.identity(user);
        let call = &self.teams().calls[index];
        let (room, key) = (qualified(tenant, text(&call.params["room"])), key(&call.params["key"]));
        let floor = call.floor;
        self.observe_team(TeamEvent::Answered { user, room, key, floor, result });
    }

    fn on_team_reply(&mut self, user: usize, index: usize, reply: &Value) {
        let (tenant, name) = self.identity(user);
        let call = &self.teams().calls[index];
        let (method, floor) = (call.method, call.floor);
        let room = call.params["room"].as_str().unwrap_or_default().to_owned();
        let op = reply.get("op").map(number);
        let seen = &mut self.users.users[user].floor;
        *seen = op.unwrap_or(0).max(*seen);
        let ops = (floor, op.unwrap_or(u64::MAX));
        match method {
            "publish" => {
                let (epoch, seq) = (number(&reply["epoch"]), number(&reply["seq"]));
                self.teams().teammate(user).published.push((index, seq));
                self.observe_result(user, index, PublishResult::Stored { epoch, seq });
            }
            "read" => {
                let (room, seq) = (qualified(tenant, &room), number(&reply["seq"]));
                self.observe_team(TeamEvent::Marked { user: name, room, seq, op: ops.1 });
            }
            "subscribe" => {
                let (epoch, next) = (number(&reply["epoch"]), number(&reply["next"]));
                self.observe_disclosure(user, &room, method, ops);
                self.teams().teammate(user).subscriptions.insert(room, Subscription { epoch, next, floor });
            }
            "history" | "members" | "room_info" | "presence" => {
                self.observe_disclosure(user, &room, method, ops);
                for message in reply["messages"].as_array().into_iter().flatten() {
                    self.observe_entry(user, &room, message, None);
                }
            }
            "receipt" => {
                self.observe_disclosure(user, &room, method, ops);
                self.observe_receipt(tenant, reply);
            }
            "rooms" => {
                let items = reply["rooms"].as_array().expect("a list");
                for item in items {
                    self.observe_disclosure(user, text(&item["room"]), method, ops);
                    if !item["last"].is_null() {
                        self.observe_entry(user, text(&item["room"]), &item["last"], None);
                    }
                }
                let listed = items.iter().map(|item| (qualified(tenant, text(&item["room"])), state(item)));
                self.teams().teammate(user).listed = Some((listed.collect(), number(&reply["unread"])));
            }
            _ => {}
        }
    }

    fn on_team_push(&mut self, user: usize, push: &Value) {
        let Some(room) = push["room"].as_str() else { return };
        let name = qualified(self.users.users[user].tenant, room);
        let teammate = self.teams().teammate(user);
        if let Some(changed) = push.get("room_changed") {
            if changed["removed"] == true {
                teammate.pushed.remove(&name);
            } else {
                teammate.pushed.insert(name, state(changed));
                self.observe_disclosure(user, room, "room_changed", (0, u64::MAX));
            }
            return;
        }
        let Some(subscription) = teammate.subscriptions.get_mut(room) else {
            panic!("user {user} received a push without a subscription: {push}")
        };
        let Subscription { epoch, next, floor } = *subscription;
        if let Some(event) = push.get("event") {
            subscription.next += 1;
            self.observe_entry(user, room, event, Some(epoch));
            assert!(
                self.stopped || number(&event["seq"]) == next,
                "user {user} expects entry {next}: {push}"
            );
        } else if push.get("resync").is_some() {
            teammate.subscriptions.remove(room);
        } else if push.get("presence").is_some() {
            self.observe_disclosure(user, room, "a presence push", (floor, u64::MAX));
        }
    }

    fn observe_disclosure(&mut self, user: usize, room: &str, what: &str, (floor, op): (u64, u64)) {
        let (tenant, user) = self.identity(user);
        let (room, what) = (qualified(tenant, room), what.to_owned());
        self.observe_team(TeamEvent::Disclosed { user, room, what, floor, op });
    }

    fn observe_entry(&mut self, user: usize, room: &str, event: &Value, subscription: Option<u64>) {
        let (tenant, name) = self.identity(user);
        let entry = Entry {
            room: qualified(tenant, room),
            epoch: number(&event["epoch"]),
            seq: number(&event["seq"]),
            op: number(&event["op"]),
            author: text(&event["author"]).to_owned(),
            key: key(&event["key"]),
            kind: u8::try_from(number(&event["kind"])).expect("a kind is a byte"),
            parent: event.get("parent").map_or(0, number),
        };
        let seen = &mut self.users.users[user].floor;
        *seen = entry.op.max(*seen);
        self.observe_team(TeamEvent::Received { user: name, entry, subscription });
    }
}

fn state(item: &Value) -> InboxRoom {
    let [head, read, unread] = ["head", "read", "unread"].map(|name| number(&item[name]));
    InboxRoom { role: text(&item["role"]).to_owned(), head, read, unread }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

pub(super) fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_else(|| text(value).parse().expect("a decimal number"))
}

fn key(value: &Value) -> Key {
    Key(u128::from_str_radix(text(value), 16).expect("hexadecimal digits").to_be_bytes())
}
