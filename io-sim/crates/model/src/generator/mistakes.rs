//! Deliberate mistakes in calls.

use serde_json::{Value, json};

use super::{Context, Generator};
use crate::call::Call;

/// A frame is made too large only up to this limit, far below that at which a server stops reading it.
const SMALL_FRAME: usize = 4096;

/// A member of another method that would change this one's result if it were honored.
pub(super) fn foreign_member(method: &str) -> Option<(&'static str, Value)> {
    Some(match method {
        "room_open" | "room_update" => ("members", json!(["ada"])),
        "direct_open" => ("title", json!("ours")),
        "room_delete" => ("user", json!("bob")),
        "publish" => ("thread", json!(1)),
        "edit" => ("attachments", json!(["0".repeat(48)])),
        "history" => ("last", json!(1)),
        "block" => ("remove", json!(true)),
        "inbox_set" => ("muted", json!(true)),
        _ => return None,
    })
}

impl Generator {
    /// Perhaps puts a mistake into a call, and returns its error.
    pub(super) fn spoil(
        &mut self,
        context: Context<'_>,
        call: &mut Call,
        is_typed: bool,
    ) -> Option<&'static str> {
        let (name, value, error) = match (call.method, self.below(4)) {
            ("ping" | "status" | "whoami", _) if !is_typed => {
                call.method = "shout";
                return Some("unknown_method");
            }
            ("publish", 0) => return call.members.as_object_mut()?.remove("body").map(|_| "body_missing"),
            ("publish", 1) => ("body", (0..40).fold(json!(1), |inner, _| json!([inner])), "body_unfit"),
            ("publish", 2) => ("body", "x".repeat(context.body_max).into(), "body_too_large"),
            ("edit", 0..3) if context.frame_max <= SMALL_FRAME => {
                ("body", "x".repeat(context.frame_max).into(), "frame_too_large")
            }
            ("refresh", _) if context.setup.focuses => {
                call.new_token = None;
                ("token", "no.valid.token".into(), "unauthenticated")
            }
            ("member_set" | "member_remove", 0) => ("user", "two words".into(), "user_name_invalid"),
            ("block", 0) => ("user", "two words".into(), "user_name_invalid"),
            ("user_set", 0) => ("name", "two\nlines".into(), "malformed"),
            ("report", 0) => ("reason", "x".repeat(1025).into(), "malformed"),
            ("react", 0..3) if call.gives("key") => ("key", "f".repeat(32).into(), "key_from_future"),
            (_, 3) if call.gives("key") => ("key", "short".into(), "key_invalid"),
            _ => return None,
        };
        call.members[name] = value;
        Some(error)
    }
}
