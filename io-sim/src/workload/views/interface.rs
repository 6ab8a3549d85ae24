//! The SDK's typed calls, each with the command that the manual gives for it.

use std::cell::Cell;
use std::rc::Rc;

use serde_json::{Value, json};
use tigerchat_client_sim::{Client, Commands, InboxSettings, ListQuery, NotifyLevel, ProfileChange, Result};

use super::app::App;
use super::timeline::UNREAD_READER;
use super::turn::Turn;
use super::{BACKEND, POPUP, TENANT, USERS};

/// The methods that would disturb the run, or need what it lacks. The proxy refuses them in place of the edge.
pub(super) const WITHHELD: [&str; 13] = [
    "room_open",
    "direct_open",
    "receipt",
    "report",
    "revoke",
    "user_delete",
    "user_set",
    "handshake",
    "device_remove",
    "key_package_claim",
    "export",
    "import",
    "confirm",
];

/// A change without a reply may hold on only some shards, until the application repeats it.
pub(super) struct BlockChange {
    user: &'static str,
    is_on: bool,
    is_confirmed: Rc<Cell<bool>>,
}

impl App {
    /// Makes a call whose result the application ignores.
    pub(super) fn call<T: 'static, F: Future<Output = Result<T>> + 'static>(
        &mut self,
        turn: &Turn<'_, '_>,
        method: &'static str,
        params: Value,
        start: impl FnOnce(Client) -> F,
    ) {
        self.read(turn, method, params, |client| ignore_result(start(client)));
    }

    /// Makes a call that gives a summary of its result, unless one of its method is unanswered.
    pub(super) fn read<F: Future<Output = Result<Value>> + 'static>(
        &mut self,
        turn: &Turn<'_, '_>,
        method: &'static str,
        params: Value,
        start: impl FnOnce(Client) -> F,
    ) {
        if self.calls.has(method) {
            return;
        }

        let known_epoch = params["room"].as_str().map_or(0, |room| self.device.store.known_epoch(room));
        self.device.attempts.begin(turn.now(), method, params, known_epoch);
        let outcome = start(self.client());
        self.calls.add_call(turn.now(), method, Box::pin(outcome));
    }

    pub(super) fn delete_popup(&mut self, turn: &Turn<'_, '_>) {
        self.call(turn, "room_delete", json!({"room": POPUP}), |it| it.room_delete(POPUP));
    }

    pub(super) fn mark_read(&mut self, turn: &Turn<'_, '_>, room: &'static str, seq: Option<u64>) {
        let is_offline = self.device.is_offline();
        self.device.store.expect_marker(room, seq, is_offline);
        let outcome = ignore_result(self.client().read(room, seq));
        self.calls.add_call(turn.now(), "read", Box::pin(outcome));
    }

    pub(super) fn signal(&mut self, turn: &Turn<'_, '_>, room: &str) {
        let body = signal_body(self.name, room);
        self.call(turn, "signal", json!({"room": room, "body": body}), |it| it.signal(room, &body));
    }

    pub(super) fn change_blocks(&mut self, turn: &mut Turn<'_, '_>) {
        let others = Vec::from_iter(USERS.into_iter().chain([BACKEND]).filter(|it| *it != self.name));
        let user = turn.pick(&others);
        let is_on = turn.percent(63);
        self.set_block(turn, user, is_on);
    }

    /// Repeats the oldest change without a reply. It does so only for a stale copy, because its push also repairs views.
    pub(super) fn repeat_block_change(&mut self, turn: &Turn<'_, '_>) {
        self.block_changes.retain(|it| !it.is_confirmed.get());
        let is_busy = self.calls.has("block") || self.calls.has("unblock");
        if self.block_changes.is_empty() || is_busy || !turn.world.has_stale_block_copy(TENANT) {
            return;
        }

        let BlockChange { user, is_on, .. } = self.block_changes.remove(0);
        self.set_block(turn, user, is_on);
    }

    fn set_block(&mut self, turn: &Turn<'_, '_>, user: &'static str, is_on: bool) {
        let method = if is_on { "block" } else { "unblock" };
        if self.calls.has(method) {
            return;
        }

        let is_confirmed = Rc::new(Cell::new(false));
        self.block_changes.push(BlockChange { user, is_on, is_confirmed: is_confirmed.clone() });
        self.call(turn, method, json!({"user": user}), |client| {
            let reply = if is_on { client.block(user) } else { client.unblock(user) };
            async move { reply.await.inspect(|_| is_confirmed.set(true)) }
        });
    }

    pub(super) fn change_inbox(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let is_on = turn.percent(50);
        let empty = InboxSettings::default();
        let (settings, params) = match turn.scene.random.below(100) {
            0..15 if self.device.conduct.has_feature("attention") => {
                (empty.notify(NotifyLevel::Mentions), json!({"room": room, "notify": "mentions"}))
            }
            0..45 => (empty.silenced(is_on), json!({"room": room, "silenced": is_on})),
            45..83 => (empty.hidden(is_on), json!({"room": room, "hidden": is_on})),
            _ => (empty.hidden_until_message(), json!({"room": room, "hidden": true, "until_message": true})),
        };
        self.call(turn, "inbox_set", params, |it| it.inbox_set(room, settings));
    }

    /// Makes a read that no view needs. The SDK must be able to parse the edge's reply.
    pub(super) fn look_up(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let user = turn.pick(&USERS);
        match turn.scene.random.below(4) {
            0 if self.name != UNREAD_READER => {
                self.call(turn, "room_info", json!({"room": room}), |it| it.room_info(room));
            }
            1 => self.call(turn, "whoami", json!({}), |it| it.whoami()),
            2 => self.call(turn, "status", json!({}), |it| it.status()),
            _ => {
                let query = ListQuery::default().after(user).limit(1).linearizable();
                let params = json!({"room": room, "after": user, "limit": 1, "consistency": "linearizable"});
                self.call(turn, "members", params, |it| it.members(room, query));
            }
        }
    }

    /// Calls one of the [`WITHHELD`] methods.
    pub(super) fn call_withheld(&mut self, turn: &mut Turn<'_, '_>, room: &str) {
        let user = turn.pick(&USERS);
        let is_on = turn.percent(50);
        let method = turn.pick(&WITHHELD);
        let device = json!({"user": user, "device": "d"});
        match method {
            "room_open" => self.call(turn, method, json!({"room": room}), |it| it.room_open(room)),
            "direct_open" => self.call(turn, method, json!({"users": [user]}), |it| it.direct_open(&[user])),
            "receipt" => {
                self.call(turn, method, json!({"room": room, "seq": 2}), |it| {
                    it.signed_receipt(room, Some(2))
                });
            }
            "report" => {
                let params = json!({"room": room, "seq": 2, "reason": "spam"});
                self.call(turn, method, params, |it| it.report(room, 2, Some("spam")));
            }
            "revoke" if is_on => self.call(turn, method, json!({"all": true}), |it| it.revoke_all()),
            "revoke" => self.call(turn, method, json!({"user": user}), |it| it.revoke(user)),
            "user_delete" => {
                let params = json!({"user": user, "erase": is_on});
                self.call(turn, method, params, |it| it.user_delete(user, is_on));
            }
            "user_set" => {
                let change = ProfileChange::default().user(user).name("n").avatar("a").meta(&1);
                let params = json!({"user": user, "name": "n", "avatar": "a", "meta": 1});
                self.call(turn, method, params, |it| it.user_set(change));
            }
            "handshake" => {
                let params = json!({"room": room, "basis": 2, "data": "d", "fence": is_on});
                self.call(turn, method, params, |it| it.handshake(room, 2, "d", is_on));
            }
            "device_remove" => self.call(turn, method, device, |it| it.device_remove(user, "d")),
            "key_package_claim" => self.call(turn, method, device, |it| it.key_package_claim(user, "d")),
            "export" => {
                let params = json!({"room": room, "to": "west", "after": "p"});
                self.call(turn, method, params, |it| it.export(room, "west", Some("p")));
            }
            "import" => {
                self.call(turn, method, json!({"room": room, "batch": "b"}), |it| it.import(room, "b"));
            }
            "confirm" => {
                let params = json!({"room": room, "to": "west", "position": "p"});
                self.call(turn, method, params, |it| it.confirm(room, "west", "p"));
            }
            _ => unreachable!("{method} has no call"),
        }
    }
}

async fn ignore_result<T>(outcome: impl Future<Output = Result<T>>) -> Result<Value> {
    outcome.await.map(|_| json!([]))
}

/// A body from which a subscriber can tell whether the signal has the right user and room.
pub(super) fn signal_body(user: &str, room: &str) -> String {
    format!("{user} types in {room}")
}
