//! The messages of a timeline that must be read again, because entries do not tell their new state.

use std::collections::BTreeSet;

use super::message::Message;

/// A page counts the unread ones among this many of a thread's last replies.
const REPLIES_COUNTED: u64 = 100;

/// The marks are resolved only before a read, so they also cover a page that is in flight.
#[derive(Debug, Default)]
pub(super) struct Outdated {
    pub(super) seqs: BTreeSet<u64>,
    /// All messages up to this one.
    pub(super) up_to: u64,
    /// All messages that have replies.
    pub(super) has_parents: bool,
}

impl Outdated {
    pub(super) fn is_empty(&self) -> bool {
        self.seqs.is_empty() && self.up_to == 0 && !self.has_parents
    }

    pub(super) fn includes(&self, seq: u64, message: &Message) -> bool {
        seq <= self.up_to || self.seqs.contains(&seq) || (self.has_parents && message.replies > 0)
    }
}

/// Whether the user is a member, and so has unread replies. A visitor of a large room must not read for each reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    #[default]
    Unknown,
    /// One parent was read again after a reply, and nothing has shown a membership since.
    Visitor,
    Member,
}

impl Standing {
    /// Counts another user's reply. Returns false if its parent must be read again.
    pub(super) fn count_reply(&mut self, parent: &mut Message) -> bool {
        match self {
            // A thread that began before shard release 3 never has unread replies, and only a page shows that.
            Self::Member if parent.unread_replies == 0 && parent.replies > 1 => return false,
            Self::Member => parent.unread_replies = (parent.unread_replies + 1).min(REPLIES_COUNTED),
            Self::Visitor => {}
            Self::Unknown => {
                *self = Self::Visitor;
                return false;
            }
        }
        true
    }

    /// Notes something that only a member gets. Replies may have gone uncounted until then.
    pub(super) fn on_membership(&mut self, outdated: &mut Outdated) {
        outdated.has_parents |= std::mem::replace(self, Self::Member) == Self::Visitor;
    }
}
