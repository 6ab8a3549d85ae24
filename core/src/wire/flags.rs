//! The values of a frame header's `flags` field, in one module per command.
//!
//! `request_prepare` and `commit` have no module: their field holds the number of entries requested, and the
//! idle period in milliseconds. The values are part of
//! the wire format (`docs/reference/wire-format.md`) and never change.

/// Flags of `ping` and `pong`.
pub(crate) mod ping {
    /// The sender's status is normal in the frame's view, and the position that it reports is binding.
    pub(crate) const NORMAL: u16 = 1;
    /// The sender's bootstrap stage is `flags >> STAGE_SHIFT & STAGE_BITS`.
    pub(crate) const STAGE_SHIFT: u32 = 1;
    /// See [`STAGE_SHIFT`].
    pub(crate) const STAGE_BITS: u16 = 3;
    /// The sender's disk refuses writes for lack of space.
    pub(crate) const DISK_FULL: u16 = 8;
    /// The sender has not finished its rollback check, so [`NORMAL`] is clear. In a ping, this asks the
    /// receiver for what it remembers of the sender.
    pub(crate) const ROLLBACK_CHECK_PENDING: u16 = 16;
    /// The sender has had no work for a while, and agrees to idle mode.
    pub(crate) const MAY_IDLE: u16 = 32;
    /// The sender has waited for a purge for long enough.
    pub(crate) const WANTS_PURGE: u16 = 64;
    /// The sender has sent a `prepare_ok` for the frame's view and op. This is for operators, and counts towards no quorum.
    pub(crate) const ACKNOWLEDGED: u16 = 128;
}

/// Flags of a mirror's `ping` and of the `pong` that answers it, in addition to `ping::WANTS_PURGE`.
pub(crate) mod mirror {
    /// The sender has a complete state.
    pub(crate) const HAS_STATE: u16 = 1;
    /// The sender gets new commits: from the primary if it is a member, and otherwise from a member.
    pub(crate) const CURRENT: u16 = 2;
    /// The sender is a mirror that is receiving a member's checkpoint.
    pub(crate) const COPYING: u16 = 4;
}

/// The flag that `follow` and `prepare_ok` share.
pub(crate) mod audience {
    /// The edge has subscribers, or one that follows the backup has.
    pub(crate) const HAS_SUBSCRIBERS: u16 = 1;
}

/// Flags of `ping_client`, in addition to `relay::PASSED_ON`.
pub(crate) mod ping_client {
    /// The edge misses the primary. This wakes a replica from idle mode.
    pub(crate) const SEARCHING: u16 = 1;
    /// A periodic renewal, for which nothing waits. The edge would accept a rest.
    pub(crate) const ROUTINE: u16 = 2;
}

/// Flags of `follow`, in addition to `audience::HAS_SUBSCRIBERS`.
pub(crate) mod follow {
    /// A periodic renewal, for which nothing waits.
    pub(crate) const ROUTINE: u16 = 2;
}

/// The flag that `ping_client`, `request`, `query` and `pong_client` share.
pub(crate) mod relay {
    /// From an edge: a backup should forward this frame to its primary. In a `pong_client`: this is the
    /// primary's answer to a forwarded frame.
    pub(crate) const PASSED_ON: u16 = 4;
}

/// Flags of `pong_client`, in addition to `relay::PASSED_ON`.
pub mod pong_client {
    /// The sender's status is normal and its state is intact.
    pub const NORMAL: u16 = 1;
    /// No quorum has disk space left, so the edge should reject new publishes.
    pub const SHARD_FULL: u16 = 2;
    /// The primary has no quorum, and no other replica is taking over.
    pub const NO_QUORUM: u16 = 8;
    /// The frame answers a routine ping.
    pub(crate) const ROUTINE: u16 = 16;
    /// The shard is idle, and the edge may skip renewals.
    #[doc(hidden)]
    pub const MAY_REST: u16 = 32;
}

/// Flags of `prepare`.
pub(crate) mod prepare {
    /// The frame answers a `request_prepare`.
    pub(crate) const ANSWER: u16 = 1;
    /// The sender's status is normal in the frame's view, so the entry belongs to that view's log. Only
    /// such a prepare may advance the receiver's head (H14): a replica that is between views can still hold
    /// entries that the view has dropped.
    pub(crate) const OF_THE_VIEW: u16 = 2;
    /// The entry is committed. A mirror takes no other.
    pub(crate) const COMMITTED: u16 = 4;
}

/// Flags of `start_view_change`.
pub(crate) mod start_view_change {
    /// The sender is the target of a leader transfer: its primary asked it to lead this view.
    pub(crate) const PLANNED: u16 = 1;
}

/// Flags of `request_blocks` and `block`.
pub(crate) mod block {
    /// In a `block`: the payload is not a block, but references to blocks that the sender does not have.
    pub(crate) const GONE: u16 = 1;
    /// In a `request_blocks`: asks which checkpoint the receiver has. In a `block`: the payload names the
    /// sender's checkpoint.
    pub(crate) const OFFER: u16 = 2;
}

/// Reasons for an `eviction`. The field holds exactly one of them: they are numbers, not bits.
pub mod eviction {
    /// The shard does not know the session.
    pub const SESSION_UNKNOWN: u16 = 1;
    /// An op ended the session, usually because its edge was silent.
    pub const SESSION_EXPIRED: u16 = 2;
    /// The edge cannot register, because all sessions are in use.
    pub const SESSIONS_FULL: u16 = 3;
}

/// Flags of `hand_over`.
pub(crate) mod hand_over {
    /// The target declines the leader transfer.
    pub(crate) const REFUSED: u16 = 1;
}

/// Flags of `committed`.
pub mod committed {
    /// The feed has a gap: the sender no longer has the ops before this one.
    pub const RESET: u16 = 1;
    /// Another frame with more events of the same op follows.
    pub const PARTIAL: u16 = 2;
}

/// Flags of `query`.
pub mod query {
    /// The answer must reflect everything that was committed before the query was sent.
    pub const LINEARIZABLE: u16 = 1;
}

/// Flags of a `members` frame that answers an operator.
pub mod members {
    /// The sender is the primary.
    pub const FROM_PRIMARY: u16 = 1;
    /// The sender is waiting for bootstrap to complete, so the shard has no primary yet.
    pub const BOOTSTRAPPING: u16 = 2;
}

/// Flags of `checkpoint`.
pub(crate) mod checkpoint {
    /// The frame answers another `checkpoint` frame and gets no answer itself.
    pub(crate) const ANSWER: u16 = 1;
}
