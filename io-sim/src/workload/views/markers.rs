//! The positions at which a client may store a read marker.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::Value;
use tigerchat_client_sim::ErrorCode;

use super::proxy::{Command, code_of};
use super::turn::{number, text};

/// A marker that the application has asked for, until it is stored.
#[derive(Debug)]
pub(super) struct ExpectedMarker {
    pub(super) room: &'static str,
    pub(super) seq: RangeInclusive<u64>,
    pub(super) least_epoch: u64,
}

/// What the frames have told a client about the heads of rooms.
#[derive(Default)]
pub(super) struct Heads(BTreeMap<String, Head>);

/// A client ignores the reply to a call that has timed out, so its head is known only within bounds. Zero is none.
#[derive(Clone, Copy, Default)]
struct Head {
    least: u64,
    most: u64,
}

impl Heads {
    /// Where a `read` without a position must be stored. `None` if it may be a plain call.
    pub(super) fn marker_in(&self, room: &str, is_offline: bool) -> Option<RangeInclusive<u64>> {
        let Head { least, most } = self.0.get(room).copied().unwrap_or_default();
        (least > 0 || is_offline).then(|| least.max(1)..=most.max(1))
    }

    pub(super) fn on_frame(&mut self, frame: &Value, command: Option<&Command>) {
        let push = &frame["push"];
        if let Some(entry) = push.get("event") {
            let head = self.of(&push["room"]);
            head.least = head.least.max(number(&entry["seq"]));
            head.most = head.most.max(head.least);
        } else if let Some(state) = push.get("room_changed") {
            let seq = number(&state["head"]);
            *self.of(&push["room"]) = Head { least: seq, most: seq };
        }

        let Some(Command { method, params, .. }) = command else { return };
        if let Some(seq) = frame[method].get("head").map(number) {
            let head = self.of(&params["room"]);
            head.least = if method == "subscribe" { seq } else { head.least.min(seq) };
            head.most = head.most.max(seq);
        } else if method == "connect" && code_of(&frame["error"]) == Some(ErrorCode::ClusterReplaced) {
            self.0.clear();
        }
    }

    fn of(&mut self, room: &Value) -> &mut Head {
        self.0.entry(text(room).into()).or_default()
    }
}
