//! The display names of the authors of a room's next events. They are read from the tenant's first shard.
//!
//! Invariant: an event waits for its name only briefly, so an outage of that shard does not stop the webhooks of another.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::room::Turn;
use super::{Hook, Sender};
use crate::edge::upstream::Answer;
use crate::types::{Instant, TenantId};
use crate::wire::people::{Notice, decode_profile, person_id};

const WAIT: Duration = Duration::from_millis(250);
/// The most reads in flight for one shard. Further events go without names, and do not wait.
const READS_MAX: usize = 256;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Authors {
    users: Vec<Arc<str>>,
    /// The names of the first users.
    names: Vec<String>,
    /// The number of the read for the other users.
    read: Option<u64>,
    until: Instant,
}

impl Authors {
    pub(super) fn of(notices: &[Notice<'_>], now: Instant) -> Self {
        let mut users: Vec<Arc<str>> = Vec::new();
        for notice in notices {
            if users.iter().all(|user| **user != *notice.author) {
                users.push(notice.author.into());
            }
        }
        Self { users, until: now.after(WAIT), ..Self::default() }
    }

    /// It is empty if the user has no name, or if it has not been read.
    pub(super) fn name_of(&self, author: &str) -> &str {
        self.users.iter().zip(&self.names).find(|(user, _)| ***user == *author).map_or("", |(_, name)| name)
    }

    pub(super) fn awaited_until(&self, now: Instant) -> Option<Instant> {
        (self.read.is_some() && now < self.until).then_some(self.until)
    }
}

/// A query for profiles.
#[derive(Debug)]
pub(crate) struct AuthorRead {
    pub(crate) number: u64,
    pub(crate) tenant: TenantId,
    pub(crate) ids: Vec<u8>,
}

#[derive(Debug)]
struct WaitingRoom {
    number: u64,
    hook: u32,
    name: Arc<str>,
    until: Instant,
}

#[derive(Debug, Default)]
pub(super) struct AuthorReads {
    pub(super) unsent: Vec<AuthorRead>,
    waiting: Vec<WaitingRoom>,
    started: u64,
}

impl AuthorReads {
    /// Asks for the names that are still missing.
    pub(super) fn want(&mut self, hook: u32, tenant: TenantId, room: &str, authors: &mut Authors) {
        // A read gets no answer if its shard is closed.
        self.waiting.retain(|it| authors.until <= it.until.after(FORGOTTEN_AFTER));
        let missing = &authors.users[authors.names.len()..];
        if missing.is_empty() || self.waiting.len() >= READS_MAX {
            return;
        }

        self.started += 1;
        let number = self.started;
        let ids = missing.iter().flat_map(|user| person_id(tenant, user)).collect();
        self.unsent.push(AuthorRead { number, tenant, ids });
        self.waiting.push(WaitingRoom { number, hook, name: room.into(), until: authors.until });
        authors.read = Some(number);
    }
}

impl Sender<'_> {
    /// Takes the profiles of a read, or `None` if it has failed.
    pub(crate) fn on_authors(&mut self, number: u64, answer: Option<Answer<'_>>) {
        let reads = &mut self.webhooks.author_reads;
        let Some(at) = reads.waiting.iter().position(|it| it.number == number) else { return };
        let WaitingRoom { hook, name, .. } = reads.waiting.swap_remove(at);

        let Some(Hook { config, backlog: Some(backlog), .. }) = self.webhooks.hooks.get_mut(&hook) else {
            return;
        };
        let Some(room) = backlog.rooms.get_mut(&name) else { return };
        let Some(authors) = room.offline.as_mut().map(|it| &mut it.authors) else { return };
        if authors.read.take_if(|read| *read == number).is_none() {
            return;
        }

        if let Some(Answer { head, mut items, .. }) = answer.filter(|it| it.head.error.is_none()) {
            while authors.names.len() < authors.users.len()
                && let Ok([display_name, ..]) = decode_profile(&mut items)
            {
                authors.names.push(display_name.into());
            }
            if head.more && head.count > 0 {
                return reads.want(hook, config.tenant, &name, authors);
            }
        }

        // A room that sleeps until another time is backing off.
        if room.turn == Turn::Sleeping(authors.until) {
            backlog.wake(&name);
        }
    }
}
