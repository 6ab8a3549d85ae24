//! The succession of direct rooms. A user who is no longer in a direct room must not regain its history, so the same users
//! then get a *successor* with another id.

use alloc::collections::BTreeSet;
use alloc::string::String;

use tigerchat_protocol::names::direct_id;

use crate::wire::chat::Outcome;
use crate::wire::entry::Digest;

/// The most direct rooms of one set of users. A block looks for each of them.
const GENERATIONS_MAX: usize = 32;

/// The ids of the direct rooms of these users, from the first to the last.
pub(crate) fn direct_ids(users: &BTreeSet<&str>, is_encrypted: bool) -> impl Iterator<Item = String> {
    (0..GENERATIONS_MAX).map(move |generation| {
        if generation == 0 {
            return direct_id(users, is_encrypted);
        }

        // No user's name has a space.
        let label = alloc::format!(" {generation}");
        let mut names: BTreeSet<&str> = users.clone();
        names.insert(&label);
        direct_id(&names, is_encrypted)
    })
}

/// Why the opening of a direct room takes another step. Such an outcome has no chain value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detour {
    Superseded = 1,
    /// Only the tenant's first shard knows whether those users have come back.
    HasDeletedUsers = 2,
}

impl Detour {
    pub(crate) fn outcome(self, base: Outcome) -> Outcome {
        Outcome { seq: self as u64, chain: Digest::ZERO, duplicate: true, ..base }
    }

    pub(crate) fn of(outcome: &Outcome) -> Option<Self> {
        [Self::Superseded, Self::HasDeletedUsers].into_iter().find(|it| it.outcome(*outcome) == *outcome)
    }
}
