//! The choice of a room and a method.

use std::rc::Rc;

use super::{Context, Generator, focus};
use crate::Method;
use crate::call::WRITES;
use crate::global::RELAY_METHODS;
use crate::people::reports::REPORTS;
use crate::state::Room;

/// The id of a direct room that does not exist.
pub(super) const UNKNOWN_DIRECT: &str = "@00000000000000000000000000000000";
/// The methods that a request of its own cannot have.
const OF_CONNECTIONS: [&str; 7] =
    ["attention", "refresh", "ping", "status", "subscribe", "unsubscribe", "signal"];

fn weight(method: &str) -> u64 {
    match method {
        "connect" => 0,
        "ping" | "status" | "whoami" | "revoke" | "refresh" | "unsubscribe" | "presence" | "changes" => 1,
        "users" | "blocks" | "user_export" | "user_delete" | "user_deletion" => 1,
        "room_open" | "room_create" | "direct_open" | "room_delete" | "receipt" => 2,
        "user_set" | "unblock" | "report" | "attention" => 2,
        "import" | "confirm" | "upload" | "download" => 1,
        "forward" | "attachment_remove" | "reactions" | "upload_cancel" => 1,
        "device_remove" => 1,
        "devices" | "key_package_claim" | "handshake" => 2,
        "device_set" => 3,
        "export" => 5,
        "block" | "inbox_set" => 5,
        "room_info" | "members" | "signal" | "room_update" | "rooms" | "edit" => 5,
        "subscribe" | "read" | "member_remove" | "erase" => 7,
        "react" | "history" => 10,
        "member_set" | "publish" => 18,
        other => panic!("the generator does not know the method {other}"),
    }
}

/// The factor of a method's weight for this client and room. It is zero if the client must not call the method.
pub(super) fn factor(context: Context<'_>, room: &str, method: &str) -> u64 {
    let state = context.state();
    let is_subscribed = || context.subscriptions().iter().any(|it| *it == room);
    let is_missing = || !state.rooms.contains_key(room) && !room.starts_with('@');
    let is_global = || state.rooms.get(room).is_some_and(|it| it.regions.is_some());
    let has_files = |room: &Rc<Room>| room.uploads.values().any(|it| it.seq > 0);
    let has_unused =
        |room: &Rc<Room>| room.uploads.values().any(|it| it.seq == 0 && it.owner == context.login.user());

    match method {
        name if context.is_stateless() && OF_CONNECTIONS.contains(&name) => 0,
        // A write that is cut off by the expiry could end the scene.
        name if context.login.token.is_short() && WRITES.contains(&name) => 0,
        "refresh" if context.login.token.is_short() => 80,
        // A new token must be dated after the revocation, which needs a clock.
        "revoke" if context.setup.skew.is_none() => 0,
        "revoke" if context.setup.has_full_revocations => 0,
        "revoke" if context.login.is_admin() => 60,
        // One that succeeds is planned apart.
        "report" if context.setup.quotes_reports => 0,
        "user_delete" if context.login.is_admin() => 0,
        "user_export" if context.login.is_admin() && context.auditor.export.is_some() => 600,
        "user_export" if context.login.is_admin() => 100,
        "user_export" | "user_delete" | "user_deletion" => 2,
        "export" if context.login.is_admin() && is_global() => 300,
        name if RELAY_METHODS.contains(&name) => {
            if context.login.is_admin() {
                30
            } else {
                1
            }
        }
        "room_delete" if context.login.is_admin() => 20,
        "changes" if context.login.is_admin() => 700,
        "room_create" | "room_open" if is_missing() => 500,
        "upload" if context.setup.attachments.is_some() => 180,
        "download" if state.rooms.get(room).is_some_and(|it| !it.uploads.is_empty()) => 90,
        "upload_cancel" if state.rooms.get(room).is_some_and(|it| !it.uploads.is_empty()) => 60,
        "forward" if state.rooms.values().any(has_files) => 60,
        "attachment_remove" if state.rooms.get(room).is_some_and(has_files) => 60,
        "reactions" if state.rooms.get(room).is_some_and(|it| !it.reactions.is_empty()) => 60,
        "upload" | "download" | "forward" | "attachment_remove" | "reactions" | "upload_cancel" => 3,
        "publish" if context.floods() => 150,
        "publish" if state.rooms.get(room).is_some_and(has_unused) => 40,
        "room_update" if state.rooms.get(room).is_some_and(|room| context.may_expire(room)) => 400,
        // Few rooms are global, and only a server token detaches their peers.
        "room_update" if context.login.is_admin() && is_global() => 400,
        "handshake" if state.rooms.get(room).is_some_and(|it| it.is_encrypted) => 70,
        "subscribe" if is_subscribed() => 1,
        "signal" | "attention" if !is_subscribed() => 1,
        name => state.rooms.get(room).and_then(|it| focus::retention_factor(it, name)).unwrap_or(10),
    }
}

impl Generator {
    pub(super) fn room(&mut self, context: Context<'_>) -> String {
        let direct = self.pick_any(context.state().direct_ids.values());
        match self.below(100) {
            // To a user, it is like a direct room of others.
            0 if !context.login.is_admin() => REPORTS.into(),
            0..2 => UNKNOWN_DIRECT.into(),
            chance if direct.is_some() && chance < 2 + self.focus.direct_percent() => {
                direct.cloned().unwrap_or_default()
            }
            _ => {
                let name = self.pick(self.focus.rooms());
                self.name(name)
            }
        }
    }

    pub(super) fn method(&mut self, context: Context<'_>, room: &str) -> Method {
        let rows = context.setup.methods.iter().map(|row| {
            (*row, self.focus.weight(context.setup, row.0, weight(row.0)) * factor(context, room, row.0))
        });
        let rows: Vec<(Method, u64)> = rows.collect();
        let mut left = self.below(rows.iter().map(|(_, weight)| weight).sum());
        let chosen =
            rows.into_iter().find(|(_, weight)| left.checked_sub(*weight).map(|it| left = it).is_none());
        chosen.expect("the table has methods").0
    }
}
