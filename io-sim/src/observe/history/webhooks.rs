//! Observations of a webhook's receiver.

use std::collections::BTreeSet;

use tigerchat_core::types::ShardId;

/// An entry, by its qualified room, epoch and sequence. A room's deletion has its time in place of a sequence. In a run
/// with forks, which use positions again, an entry has its time in place of its epoch.
pub type EntryId = (String, u64, u64);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WebhookEvent {
    /// A request reached the receiver, which qualifies the room by the webhook's tenant. `time` is the entry's.
    Received { id: String, entry: EntryId, time: u64, is_accepted: bool },
    /// In a run with forks: an edge began an attempt with an entry of this op. A deletion has its room's epoch, and no shard.
    Located { entry: EntryId, shard: Option<ShardId>, op: u64 },
    /// A request of a restored copy of the cluster reached the receiver.
    FromCopy { id: String },
    /// An edge began an attempt with the text of this entry, or of an edit of it, after its feed had passed op `fed`.
    TextOffered { entry: EntryId, fed: u64 },
    /// An edge began an attempt with an entry that it had last read at least this long before.
    Dequeued { entry: EntryId, age: std::time::Duration },
    /// An edge began an attempt with the erasure of this entry.
    ErasureOffered { entry: EntryId, op: u64 },
    /// An edge began an attempt that names these users as offline. `right` has a list for each state that it may have read.
    OfflineNamed { entry: EntryId, named: BTreeSet<String>, right: Vec<BTreeSet<String>> },
    /// The same for `mentions`. Each item of `right` has the users that must be named, and those that may be.
    MentionsNamed { entry: EntryId, named: BTreeSet<String>, right: Vec<[BTreeSet<String>; 2]> },
    /// The shard has stored a cursor, which lies after these retained entries.
    Passed(Vec<EntryId>),
    /// An operator has ordered to skip or to replay an event.
    Ordered { entry: EntryId, is_skip: bool },
    /// An edge began an attempt this long before the end of a pause that its receiver had asked it for.
    Early { entry: EntryId, by: std::time::Duration },
    /// Long after healing: the events that no stored cursor has passed, although only other rooms fail.
    HeldBack(Vec<EntryId>),
    /// At quiescence: the retained entries that must have been accepted, each with its time.
    Owed(Vec<(EntryId, u64)>),
}
