//! The feed events about mentions and thread markers.
//!
//! An earlier edge drops the rest of an op at an event of unknown kind. So these have the layout of a user's settings, with
//! their numbers in place of the mentions, and with a name that no user or room can have.

use alloc::format;
use alloc::vec::Vec;

use super::user_hash;
use crate::types::TenantId;
use crate::wire::people::{News, PersonEvent, Personal};

/// The user of a [`Mentioned`] event, and the prefix of the room of a [`ThreadRead`] event.
pub(crate) const LABEL: &str = " ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AttentionEvent<'a> {
    Mentioned { room: &'a str, mentioned: Mentioned },
    ThreadRead { room: &'a str, user: &'a str, marker: ThreadRead },
}

/// The users whom a message mentions. It precedes the events of the message, and those of each edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mentioned {
    pub(crate) epoch: u64,
    /// The sequence of the entry that follows.
    pub(crate) seq: u64,
    /// The sequence of the message that this entry is or edits.
    pub(crate) message: u64,
    /// The hash of the author if the whole room is mentioned, and otherwise zero.
    pub(crate) all_but: u64,
    /// The hashes of the users who are named.
    pub(crate) users: Vec<u64>,
}

/// A user's marker in a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ThreadRead {
    pub(crate) epoch: u64,
    pub(crate) thread: u64,
    pub(crate) seq: u64,
    pub(crate) unread: u64,
}

impl Mentioned {
    pub(crate) fn includes(&self, user: &str) -> bool {
        let hash = user_hash(user);
        (self.all_but != 0 && self.all_but != hash) || self.users.contains(&hash)
    }

    pub(crate) fn encode(&self, tenant: TenantId, room: &str, feed: &mut Vec<u8>) {
        let mut numbers = Vec::from([self.epoch, self.seq, self.message, self.all_but]);
        numbers.extend_from_slice(&self.users);
        encode(tenant, room, LABEL, numbers, feed);
    }
}

impl ThreadRead {
    pub(crate) fn encode(&self, tenant: TenantId, room: &str, user: &str, feed: &mut Vec<u8>) {
        let numbers = Vec::from([self.epoch, self.thread, self.seq, self.unread]);
        encode(tenant, &format!("{LABEL}{room}"), user, numbers, feed);
    }
}

fn encode(tenant: TenantId, room: &str, user: &str, numbers: Vec<u64>, feed: &mut Vec<u8>) {
    let news = News::Settings(Personal { mentions: numbers, ..Personal::default() });
    PersonEvent { tenant, room, user, news }.encode(feed).expect("the names are short");
}

impl<'a> AttentionEvent<'a> {
    /// `None` for an ordinary event about a user.
    pub(crate) fn of(event: &PersonEvent<'a>) -> Option<Self> {
        let News::Settings(Personal { mentions: numbers, .. }) = &event.news else { return None };
        if event.user == LABEL {
            let (&[epoch, seq, message, all_but], users) = numbers.split_first_chunk()?;
            let mentioned = Mentioned { epoch, seq, message, all_but, users: users.into() };
            return Some(Self::Mentioned { room: event.room, mentioned });
        }

        let room = event.room.strip_prefix(LABEL)?;
        let &[epoch, thread, seq, unread] = numbers.first_chunk()?;
        Some(Self::ThreadRead { room, user: event.user, marker: ThreadRead { epoch, thread, seq, unread } })
    }
}
