//! Observations of a webhook's receiver.

/// An entry, by its qualified room, epoch and sequence.
pub type EntryId = (String, u64, u64);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WebhookEvent {
    /// A request reached the receiver, which qualifies the room by the webhook's tenant. `time` is the entry's.
    Received { id: String, entry: EntryId, time: u64, is_accepted: bool },
    /// At quiescence: the retained entries that must have been accepted, each with its time.
    Owed(Vec<(EntryId, u64)>),
}
