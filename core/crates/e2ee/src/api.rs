//! What a device and its host exchange. The JSON forms are those of the WebAssembly package.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::failure::Failure;
use crate::history::{HistoryCommand, HistoryStatus};
use crate::sending::SendOptions;
use crate::trust::Authorship;

/// A new device of a user who has others needs `recovery_key`, `link` or `new_identity`.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Options {
    pub recovery_key: Option<String>,
    /// Reports [`Event::LinkCode`], and waits for another device.
    pub link: bool,
    /// Removes the user's other devices. Peers see a changed identity.
    pub new_identity: bool,
    /// Holds sending until [`Command::Approve`] has answered each [`Event::Approval`].
    pub approval: bool,
    /// Neither asks for missed texts nor supplies any.
    pub without_resending: bool,
    /// The bytes of a handshake, for a server whose limit for bodies is below the default.
    pub part_bytes: Option<usize>,
    /// Where the client connects. At another address than the store's last, the server must have its device or its messages.
    pub address: Option<String>,
    /// The client's tenant, if that is known without a connection.
    pub tenant: Option<u64>,
    /// Accepts a server that has nothing of the store, such as an old backup that was restored at a new address.
    pub adopt: bool,
    /// Starts a new device in the locked store of a removed one, with the identity that the store has kept.
    pub unlock: bool,
    /// A name that only the user's devices can read. It is cut to 100 bytes.
    pub label: Option<String>,
    /// If the user has too many devices, a new one replaces the least recently used, if that has been unused for this long.
    /// The default is 30.
    pub evict_after_days: Option<u32>,
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Input {
    /// The host has a new connection. It must precede all that arrives on it.
    Connected,
    /// The answer to the call with this id. A lost connection is a temporary failure.
    Reply(u64, Result<Value, Failure>),
    /// An entry from a subscription to a room, which saves a read.
    Entry(String, Value),
    /// A push `room_changed`, with the room's head unless the room has left the inbox.
    Changed(String, Option<u64>),
    /// A command with a unique id. It ends with [`Event::Done`], and may be repeated.
    Command(String, Command),
    /// The answer to the [`Read`] with this id, in order.
    Texts(u64, Vec<Text>),
    /// The host has lost its connection, or has failed to get one. Until the next, the device answers from its store.
    Offline,
    /// The cluster's id from the login, after [`Self::Connected`]. With it, rooms are read while the tenant's first shard is down.
    Cluster(String),
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Command {
    /// Once the device is registered, gives its `device` id, the `recovery_key`, the `pending` drafts and the pinned `rooms`.
    /// `outstanding` is true if it is offline, or a shard is down, so that some rooms may not know of it.
    Describe,
    /// Gives the position of the entry, and in `left_out` the members who had no device in the group, if there were any.
    Send(Draft),
    /// Takes back the draft of this command, unless it may have been sent. Gives whether it did.
    Cancel(String),
    /// Reads a room up to the entry with this sequence and time, or else to its head.
    Sync(String, Option<(u64, String)>),
    /// Reads a room to its head. The device then asks for all texts that it lacks, and reports answers as [`Event::Imported`].
    AskAgain(String),
    /// Answers the [`Event::Approval`] of a room.
    Approve(String, Vec<Reader>, bool),
    /// Gives each known [`Identity`](crate::Identity) of a user, or else the pending identities of all users.
    Identities(Option<String>),
    /// Gives the safety number for one identity of a user.
    SafetyNumber {
        user: String,
        identity: String,
    },
    /// Confirms or rejects an identity of a user.
    Decide {
        user: String,
        identity: String,
        is_confirmed: bool,
    },
    /// Gives the present value of [`Text::approved`] for each of these stored texts.
    Verify(Vec<Authorship>),
    /// Gives a user's `devices`, and the `safety_number`.
    Devices(String),
    /// Admits the device that shows this code, and then sends it the history.
    Link(String),
    /// With the device's own id, it is a logout, which empties the store.
    Revoke(String),
    /// Notes that the user recognizes another of their devices.
    AcknowledgeDevice(String),
    /// Notes that the user has saved the recovery key.
    ConfirmRecoveryKey,
    /// Gives an archive in base64.
    Export(Vec<Text>),
    /// Takes an archive, and its recovery key unless that is the current one. Gives the number of texts that still exist.
    Import(String, Option<String>),
    History(HistoryCommand),
    /// Like [`Command::Send`].
    SendWith(Draft, SendOptions),
    /// Gives the sequence of the last entry that the device has read in a room. It needs no connection.
    Cursor(String),
    /// Like [`Self::Describe`], but it waits until nothing is `outstanding`, however long that takes.
    Ready,
    /// Deletes all that the store has of a room that the user cannot read any more, including its pin.
    Forget(String),
}

/// A message or an edit that is to be sent. Without a body, it only brings the room's group up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Draft {
    pub room: String,
    /// JSON.
    pub body: Option<String>,
    /// The message that it replies to or edits, or zero.
    pub parent: u64,
    pub is_edit: bool,
    /// The server sees these.
    pub mentions: Option<Vec<String>>,
    /// The ids of the uploads that a new message names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attachments: Option<Vec<String>>,
}

/// The host must store `writes` durably, in one transaction, before it acts on the rest. If that fails, it must drop the device.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Output {
    pub writes: Vec<Write>,
    pub reads: Vec<Read>,
    pub calls: Vec<Call>,
    pub events: Vec<Event>,
    /// The latest time for the next poll.
    pub wake_at: u64,
}

/// A request for a room's stored texts in a range with both ends. The host answers with [`Input::Texts`] before its next poll.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Read {
    pub id: u64,
    pub room: String,
    pub from: u64,
    pub to: u64,
}

/// A command of the client protocol.
#[derive(Clone, Debug, Serialize)]
pub struct Call {
    pub id: u64,
    pub method: &'static str,
    pub params: Value,
}

/// A change to the store, which has records by key, and texts by room and sequence.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Write {
    Put {
        key: String,
        value: String,
    },
    /// Removes the records whose keys begin so. Keys are ASCII.
    Delete {
        prefix: String,
    },
    Text {
        text: Text,
    },
    /// Removes the texts whose `seq` or `message` is this one.
    Erase {
        room: String,
        seq: u64,
    },
    /// Removes the text with this sequence unless it has this time.
    Confirm {
        room: String,
        seq: u64,
        time: String,
    },
    /// Removes the texts in this range, with both ends.
    Drop {
        room: String,
        from: u64,
        to: u64,
    },
}

/// A message or an edit as this device has read it. It can be decrypted only once, so the store has the only copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Text {
    pub room: String,
    pub seq: u64,
    /// For an edit its message, and otherwise `seq`.
    pub message: u64,
    pub parent: u64,
    pub author: String,
    /// Unix nanoseconds. It tells the entry from one that had its sequence before a restore.
    pub time: String,
    /// JSON, unless it is unreadable.
    pub body: Option<String>,
    pub unreadable: Option<Unreadable>,
    /// The author's identity key that has signed it. `None` if it is unreadable or forwarded, or the first release stored it.
    pub identity: Option<String>,
    /// Whether `identity` is approved. The store has the value at the text's arrival, which [`Command::Verify`] updates.
    #[serde(default)]
    pub approved: bool,
    /// The user whose device has supplied it without the author's signature.
    pub forwarded_by: Option<String>,
    /// The ids of this device's records of whom it was meant for. Without them, only the user's own devices can ask for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audiences: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Unreadable {
    /// It precedes this device's time in the room. The store has nothing for such an entry.
    BeforeJoin,
    /// This device had lost or missed the keys.
    MissedKeys,
    /// It is garbage, or was replayed, moved or reattributed.
    Invalid,
}

/// A user with one of their identity keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reader {
    pub user: String,
    pub identity: String,
    /// This device has known the user under another key.
    pub changed: bool,
}

#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    Done {
        id: String,
        outcome: Result<Value, Failure>,
    },
    /// A draft is in the store.
    Queued {
        id: String,
        draft: Draft,
    },
    /// The server has refused a draft temporarily.
    Waiting {
        id: String,
        error: Failure,
    },
    LinkCode {
        code: String,
    },
    /// The store treats the room as encrypted from now on.
    Pinned {
        room: String,
    },
    /// Someone new can read a room, or is about to.
    Reader {
        room: String,
        reader: Reader,
    },
    /// Another device has joined the user's identity.
    DeviceAdded {
        device: String,
    },
    IdentityChanged {
        user: String,
    },
    /// One of the user's identities has become pending, or the application has decided about one.
    TrustChanged {
        user: String,
    },
    Approval {
        room: String,
        readers: Vec<Reader>,
    },
    /// A member has no usable device, and reads what is sent now only once this device supplies it.
    Unreachable {
        room: String,
        user: String,
    },
    /// A handshake was invalid, and is ignored.
    Ignored {
        room: String,
        author: String,
    },
    /// The device lacks the room's current keys, perhaps because of this user's handshake.
    Rejoining {
        room: String,
        author: Option<String>,
    },
    /// Entries that were unreadable may now have texts.
    Imported,
    HistoryChanged {
        status: HistoryStatus,
    },
    /// The backup or a transfer of history cannot continue now. The device tries again later.
    HistoryFailed {
        error: Failure,
    },
    /// The device does nothing any more.
    Stopped {
        error: Failure,
    },
    /// Like [`Event::Queued`], for a draft with options.
    #[serde(rename = "queued")]
    QueuedWith {
        id: String,
        draft: Draft,
        options: SendOptions,
    },
    /// [`Command::Forget`] has undone [`Self::Pinned`].
    Unpinned {
        room: String,
    },
}
