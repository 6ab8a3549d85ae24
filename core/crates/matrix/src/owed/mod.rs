//! The removals that the bridge owes to Matrix. See `docs/internals/matrix-removals.md`.
//!
//! Invariant: an order to remove something ends only when the homeserver has executed it, or the operator abandons it.

pub(crate) mod accounts;
pub(crate) mod blocked;
pub(crate) mod expiry;
pub(crate) mod files;
pub(crate) mod gaps;
pub(crate) mod pages;
pub(crate) mod redactions;
pub(crate) mod users;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::shared::Shared;

/// The removals that are due, and that the bridge could not yet carry out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Owed {
    /// The number of refused redactions, for each room that has some.
    pub redactions: BTreeMap<String, u64>,
    /// The deleted users whose names or expired messages may still be in Matrix.
    pub users: u64,
    /// The files of erased messages that are still on the homeserver.
    pub files: u64,
    /// The rooms in which erasures may have expired unread.
    pub gaps: BTreeSet<String>,
    /// Why a user or a file is still due.
    pub error: Option<Failure>,
}

impl Owed {
    pub(crate) fn of(shared: &Shared) -> Self {
        let mut by_room = BTreeMap::new();
        for link in shared.links.borrow().values() {
            if let count @ 1.. = redactions::count(shared, link) {
                *by_room.entry(link.room.clone()).or_default() += count;
            }
        }

        let links = shared.links.borrow();
        let unfinished = &shared.deletions.borrow().unfinished;
        Self {
            redactions: by_room,
            users: unfinished.len() as u64,
            files: files::count(shared),
            gaps: links.values().filter(|it| it.record().gap.is_due()).map(|it| it.room.clone()).collect(),
            error: unfinished.values().flatten().next().cloned(),
        }
    }
}

/// What a link remembers of this work until its tasks restart.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// When a refused redaction is next tried.
    retry_at: u64,
    /// The event whose redaction was last tried again.
    last_retried: String,
    last_refusal: Option<Failure>,
    /// The next entry that a blocked link searches for erasures.
    next_ahead: u64,
    /// The next entry to redact for a settled gap.
    next_in_gap: u64,
    /// The Matrix room blocks the link.
    pub(crate) is_stopped: bool,
}
