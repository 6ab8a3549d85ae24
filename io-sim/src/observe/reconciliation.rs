//! What a run records after the operator has repeated the changes that a promotion has lost.

use tigerchat_core::types::{ShardId, TenantId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestrictionKind {
    Ban,
    Erasure,
    UserDeletion,
    Mute,
    Demotion,
    Removal,
    Revocation,
    Block,
}

/// What happens to a member in the new history, before their lost restriction is repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterChange {
    OwnDeparture,
    /// The user leaves, and joins again.
    OwnReturn,
    /// A moderator gives the user a higher role.
    NewRole,
    /// A moderator mutes the user for a limited time.
    NewMute,
}

/// A command that the old region acknowledged while it was cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restriction {
    pub kind: RestrictionKind,
    pub shard: ShardId,
    pub op: u64,
    /// The last op of the shard's longest old file, if the operator could read one.
    pub old_head: Option<u64>,
    pub later: Option<LaterChange>,
    /// Whether it is in force in the promoted region. `None` if its room or message cannot be found.
    pub holds: Option<bool>,
}

impl Restriction {
    #[must_use]
    pub fn is_in_old_file(&self) -> bool {
        self.old_head.is_some_and(|head| head >= self.op)
    }
}

/// A message that the promoted region acknowledged before the procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewerMessage {
    pub author: String,
    pub seq: u64,
    /// Unix nanoseconds.
    pub time: u64,
    /// `None` if the message cannot be found.
    pub is_erased: Option<bool>,
}

/// A key that a lost version of the directory has replaced. A node within the operator's reach had that version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedKey {
    pub owner: String,
    /// Whether the current directory still has it.
    pub is_listed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconciliation {
    pub tenant: TenantId,
    pub restrictions: Vec<Restriction>,
    pub newer: Vec<NewerMessage>,
    pub key: Option<ReplacedKey>,
    /// The files that the operator has read, and the result of each step.
    pub notes: Vec<String>,
}
