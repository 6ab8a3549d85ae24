//! What a run reports for the coverage of a swarm: the features that it used, its operations, and what it excused.

use tigerchat_core::types::TenantId;
#[doc(hidden)]
pub use tigerchat_model::audited_kinds;

use crate::faults::mix::Operation;
use crate::observe::history::clients::ClientEvent;
use crate::world::World;

/// A feature meets an operation if a tenant has used it both before the operation ended and afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    Members,
    /// Edits and reactions.
    Edits,
    Erasure,
    /// Profiles, blocks, reports and exports.
    People,
    UserDeletion,
    ChangeStream,
    Attachments,
    Webhooks,
    Views,
    EncryptedRooms,
    Bridge,
    GlobalRooms,
}

impl Feature {
    pub const ALL: [Self; 12] = [
        Self::Members,
        Self::Edits,
        Self::Erasure,
        Self::People,
        Self::UserDeletion,
        Self::ChangeStream,
        Self::Attachments,
        Self::Webhooks,
        Self::Views,
        Self::EncryptedRooms,
        Self::Bridge,
        Self::GlobalRooms,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tally {
    /// A use has succeeded, and was judged.
    Used(TenantId, Feature),
    /// An operation has taken effect, for one tenant or for all.
    Operated(Operation, Option<TenantId>),
    /// The model has completed the audit of one tenant after an operation.
    Audited(Operation),
    /// The model has judged this many further successful replies.
    Judged { replies: u32, during_faults: bool },
    /// The faults have paused for this long, because a step starved.
    Paused { ms: u64 },
    /// A result was accepted, or a fault left out, under this exception of `docs/internals/testing/exceptions.md`.
    Excused(&'static str),
}

impl World<'_> {
    pub(crate) fn tally(&mut self, tally: Tally) {
        self.observe_client(ClientEvent::Tally(tally));
    }
}
