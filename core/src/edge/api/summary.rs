//! The content of a `summary` push.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::ShardOp;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) epoch: u64,
    /// The subscriber's position.
    pub(crate) seq: u64,
    /// An op that includes the entry at `seq`.
    pub(crate) at: ShardOp,
    /// Summaries have covered every reaction and change of a member up to this sequence.
    pub(crate) counted: u64,
    /// One bit for each of its round's totals that it includes.
    pub(crate) selected: u64,
    pub(crate) members_changed: bool,
    /// The newest message whose totals were dropped, or zero.
    pub(crate) stale: u64,
}

impl Summary {
    pub(crate) fn messages(self, all: &[Totals]) -> impl Iterator<Item = &Totals> {
        let included = all.iter().enumerate().filter(move |(index, _)| self.selected & (1 << index) != 0);
        included.map(|(_, totals)| totals)
    }
}

/// A message's reactions when its room's head was `as_of`.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) message: u64,
    pub(crate) epoch: u64,
    pub(crate) as_of: u64,
    pub(crate) reactions: Vec<ReactionTotal>,
}

#[derive(Debug)]
pub(crate) struct ReactionTotal {
    pub(crate) emoji: Box<str>,
    pub(crate) count: u32,
}
