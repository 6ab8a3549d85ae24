//! The temporary errors that may outlast the faults.
//!
//! Invariant: a call is given up for such an error only with evidence of its cause. Any other is repeated, so that the
//! run fails if the error stays.

use super::Workload;
use crate::call::Call;

/// The first release of the model's methods.
const MODEL_RELEASE: u32 = 3;

/// What the driver sees in the shards.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct Obstacles {
    pub lowest_release: u32,
    /// A file has no space for the tables of the change stream.
    pub lacks_space: bool,
    /// A key table has enough keys to refuse one from the future.
    pub has_many_keys: bool,
}

impl Obstacles {
    pub const NONE: Self = Self { lowest_release: u32::MAX, lacks_space: false, has_many_keys: false };
    /// For a driver that cannot look into the shards.
    pub(super) const UNKNOWN: Self = Self { lowest_release: 0, lacks_space: true, has_many_keys: true };

    fn explain_pending(self, call: &Call) -> Option<&'static str> {
        match call.method {
            "changes" if self.lowest_release < MODEL_RELEASE => Some("call-before-upgrade"),
            "changes" if self.lacks_space => Some("changes-without-space"),
            _ if self.lowest_release < 4 && needs_release_4(call) => Some("call-before-upgrade"),
            _ => None,
        }
    }
}

/// The options of the feature `accounts` are not listed, because they are sent only after a login that has it.
fn needs_release_4(call: &Call) -> bool {
    match call.method {
        "reactions" | "attachment_remove" | "upload_cancel" => true,
        "room_update" => call.gives("regions"),
        "history" => call.is_set("around_unread") || call.members["replies"] == false,
        "publish" => call.is_set("mention_room"),
        "read" => call.gives("thread"),
        "device_set" => call.gives("label"),
        "device_remove" => call.is_set("permanent"),
        "inbox_set" => call.gives("notify"),
        _ => false,
    }
}

impl Workload {
    /// Reports the state of the shards, before a temporary error is received.
    #[doc(hidden)]
    pub fn note_obstacles(&mut self, obstacles: Obstacles) {
        self.obstacles = obstacles;
    }

    /// The exception under which a call with this error is given up. `is_early` says that its login was at release 2.
    pub(super) fn lasting_refusal(&self, call: &Call, error: &str, is_early: bool) -> Option<&'static str> {
        match error {
            "upgrade_pending" if is_early => Some("call-before-upgrade"),
            "upgrade_pending" => self.obstacles.explain_pending(call),
            // The peers of global rooms never answer.
            "peers_awaited" if self.setup.lineage.has_forks() && self.may_read_global_room(call) => {
                Some("withheld-read")
            }
            _ => None,
        }
    }

    fn may_read_global_room(&self, call: &Call) -> bool {
        // These also read the rooms of earlier scenes.
        if matches!(call.method, "changes" | "user_export") {
            return self.setup.regions.is_some();
        }
        let read = if call.method == "forward" { call.text("from_room") } else { call.room() };
        self.auditor.shards.latest().rooms.get(read).is_some_and(|room| room.regions.is_some())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pending_call_is_given_up_only_for_its_own_cause() {
        let changes = Call { method: "changes", ..Call::default() };
        let update = Call { method: "room_update", members: json!({"regions": ["eu"]}), ..Call::default() };
        let explained =
            |obstacles: Obstacles| [&changes, &update].map(|it| obstacles.explain_pending(it).is_some());

        assert_eq!(explained(Obstacles::NONE), [false, false]);
        assert_eq!(explained(Obstacles { lacks_space: true, ..Obstacles::NONE }), [true, false]);
        assert_eq!(explained(Obstacles { lowest_release: 3, ..Obstacles::NONE }), [false, true]);
        assert_eq!(explained(Obstacles { lowest_release: 2, ..Obstacles::NONE }), [true, true]);
    }
}
