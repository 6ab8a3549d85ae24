//! Whether a room is at a limit by number, where each answer makes the oldest entry expire. No reply names that limit.

use serde::{Deserialize, Serialize};

use crate::spans::Span;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fullness {
    /// The number of kept entries, once any have expired.
    length: Option<u64>,
    pub(super) is_full: bool,
}

impl Fullness {
    /// A full room keeps its length while entries expire. The first expiry has no length to compare, and counts as full.
    pub(super) fn after(self, earlier_first: u64, kept: Span) -> Self {
        if kept.from <= 1 {
            return Self::default();
        }

        let length = kept.to.saturating_sub(kept.from - 1);
        let is_full =
            self.length.is_none_or(|it| it == length && (self.is_full || kept.from > earlier_first));
        Self { length: Some(length), is_full }
    }
}
