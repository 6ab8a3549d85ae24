//! What a seed concentrates on. A rule that needs a certain state and a certain method is rarely reached by calls that
//! are spread over all methods and rooms.

use serde_json::{Value, json};

use super::{Generator, ROOMS, USERS};
use crate::Setup;
use crate::call::Call;
use crate::state::{MEMBER, Room};

/// The percentage of seeds that have a focus.
const FOCUSED: u64 = 75;
/// The factor by which the other methods are rarer than in a seed without a focus.
const PREFERENCE: u64 = 12;
/// The least weight of a method in focus. It is not raised for those that a caller's state makes frequent.
const WEIGHT_LEAST: u64 = 6;
const FREQUENT_BY_STATE: [&str; 6] =
    ["changes", "user_export", "upload", "download", "room_create", "room_delete"];

/// Every seed needs rooms, members, messages, and a way to see them.
const BASICS: [&str; 5] = ["room_create", "member_set", "publish", "history", "subscribe"];

/// Methods whose rules depend on each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topic {
    Roles,
    ReadRetention,
    Inbox,
    Edits,
    Rooms,
    Blocks,
    Accounts,
    ChangeStream,
    Pushes,
    Tokens,
    Encryption,
}

impl Topic {
    const ALL: [Self; 11] = [
        Self::Roles,
        Self::ReadRetention,
        Self::Inbox,
        Self::Edits,
        Self::Rooms,
        Self::Blocks,
        Self::Accounts,
        Self::ChangeStream,
        Self::Pushes,
        Self::Tokens,
        Self::Encryption,
    ];

    fn methods(self) -> &'static [&'static str] {
        match self {
            Self::Roles => &["member_remove", "members", "room_update", "erase"],
            Self::ReadRetention => &["read", "member_remove", "room_info"],
            Self::Inbox => &["read", "rooms", "inbox_set", "erase"],
            Self::Edits => &["edit", "react", "erase"],
            Self::Rooms => &["room_open", "room_update", "room_delete", "room_info", "erase"],
            Self::Blocks => &["block", "unblock", "blocks", "direct_open"],
            Self::Accounts => &["user_set", "users", "report", "user_export", "react"],
            Self::ChangeStream => &["changes", "erase", "room_update", "room_delete"],
            Self::Pushes => &["unsubscribe", "signal", "read", "member_remove"],
            Self::Tokens => &["revoke", "refresh"],
            Self::Encryption => &["handshake", "device_set", "devices", "key_package_claim", "edit"],
        }
    }
}

/// The default is that of a seed without a focus.
#[derive(Debug, Default)]
pub(super) struct Focus {
    topics: Vec<Topic>,
    methods: Vec<&'static str>,
    /// The last names of [`ROOMS`], which are left out.
    unused_rooms: usize,
}

impl Focus {
    pub(super) fn rooms(&self) -> &'static [&'static str] {
        &ROOMS[..ROOMS.len() - self.unused_rooms]
    }

    /// The percentage of calls that go to a direct room.
    pub(super) fn direct_percent(&self) -> u64 {
        if self.topics.contains(&Topic::Blocks) { 50 } else { 14 }
    }

    /// A method's weight, from the one that it has without a focus.
    pub(super) fn weight(&self, setup: &Setup, method: &str, usual: u64) -> u64 {
        // Few seeds have a store or peers, so those that do use them.
        let is_configured = match method {
            "upload" | "download" | "forward" | "attachment_remove" | "upload_cancel" => {
                setup.attachments.is_some()
            }
            "export" | "room_update" | "react" => setup.regions.is_some(),
            _ => false,
        };

        match method {
            _ if self.topics.is_empty() || usual == 0 => usual,
            "read" if self.topics.contains(&Topic::ReadRetention) => 4 * usual * PREFERENCE,
            _ if self.methods.contains(&method) && FREQUENT_BY_STATE.contains(&method) => usual * PREFERENCE,
            _ if self.methods.contains(&method) => usual.max(WEIGHT_LEAST) * PREFERENCE,
            _ if is_configured || BASICS.contains(&method) => usual * PREFERENCE * 2 / 3,
            _ => usual,
        }
    }
}

/// The factor of a method's weight in a room that keeps entries until all members have read them.
pub(super) fn retention_factor(room: &Room, method: &str) -> Option<u64> {
    if !room.settings.retain_until_read {
        return None;
    }

    let has_changed = room.entries.last().is_some_and(|entry| entry.kind == MEMBER);
    let laggards = || room.members().filter(|(_, it)| !it.has_read || it.marker <= room.removed.0).count();
    match method {
        // The next marker would make up for a removal that the change has missed.
        "read" if has_changed => Some(2),
        "room_info" if has_changed => Some(50),
        "member_remove" if laggards() == 1 && room.members().count() > 1 => Some(60),
        _ => None,
    }
}

impl Generator {
    /// Chooses one or two topics, two further methods, and one or two rooms.
    pub(crate) fn choose_focus(&mut self, setup: &Setup) {
        if setup.focuses {
            self.list_aims(setup);
        }
        if !setup.focuses || !self.percent(FOCUSED) {
            return;
        }

        let topics: Vec<Topic> = (0..=self.below(2)).map(|_| self.pick(&Topic::ALL)).collect();
        let mut methods: Vec<_> = topics.iter().flat_map(|topic| topic.methods()).copied().collect();
        methods.extend((0..2).map(|_| self.pick(&setup.methods).0));
        self.focus = Focus { topics, methods, unused_rooms: self.pick(&[1, 2]) };
    }

    /// The value that the focus prefers for a member, if any.
    pub(super) fn of_focus(&mut self, room: &Room, call: &Call, name: &str) -> Option<Value> {
        if self.focus.topics.is_empty() || self.percent(25) {
            return None;
        }

        // In release 2, joining counted as reading.
        let retains_until_read =
            self.focus.topics.contains(&Topic::ReadRetention) && self.early_calls.is_none();
        let encrypts = self.focus.topics.contains(&Topic::Encryption);
        match (call.method, name) {
            (_, "limit") => Some(json!(1 + self.below(2))),
            ("room_create" | "room_update", "retain_until_read") if retains_until_read => Some(true.into()),
            // The member who has read least decides what the room keeps.
            ("member_remove", "user") if room.settings.retain_until_read => {
                room.members().min_by_key(|(_, it)| (it.has_read, it.marker)).map(|(user, _)| json!(user))
            }
            // Most direct rooms have this user.
            ("block", "user") => {
                Some(self.name(USERS[usize::from(call.user() == self.name(USERS[0]))]).into())
            }
            ("room_create", "kind") if encrypts => Some("private".into()),
            ("room_create", "encrypted") if encrypts => Some(true.into()),
            _ => None,
        }
    }
}
