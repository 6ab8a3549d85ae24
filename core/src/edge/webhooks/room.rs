//! One room's undelivered events: the deletions of earlier rooms of its name, and then its entries.
//!
//! Invariant: no attempt has text that history has stopped serving, as far as the feed has told. The queue is
//! dropped and read again after an erasure, a deletion, a gap in the feed or a failed attempt, and when it gets old.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::Webhook;
use super::authors::Authors;
use crate::chat::is_vault;
use crate::edge::codec::documents::{self, Notification};
use crate::types::{Instant, ShardId};
use crate::wire::chat::{KIND_MESSAGE, MessageEvent, Thread};
use crate::wire::global;
use crate::wire::people::{Notice, Recipient};
use crate::wire::rooms::KIND_EDIT;
use crate::wire::webhooks::{Event, Failure, KIND_DELETION};

/// How long a queued entry is used. Retention removes entries without notice.
const QUEUE_LIFETIME: Duration = Duration::from_secs(1);
/// How long a list of offline members is used for the messages that were queued before it was read.
const OFFLINE_LIFETIME: Duration = Duration::from_secs(1);
const PAGE: u32 = 100;
/// With this many bytes of notices, a query takes no further one.
const NOTICE_BYTES: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Room {
    pub(super) deletions: VecDeque<Event>,
    pub(super) queue: VecDeque<Entry>,
    /// Entries from this time on are not queued yet.
    pub(super) next_time: u64,
    /// Set while history may have such entries: the op that a page must include to end that.
    pub(super) behind: Option<u64>,
    /// The op that the queued entries are from, and the last op that may have removed text from the room.
    queued_op: u64,
    pub(super) removed_at: u64,
    queued_at: Instant,
    pub(super) turn: Turn,
    /// Its last attempt has failed, so it shares the places for retries.
    pub(super) is_retrying: bool,
    /// Its last page was refused until the peers of its global room have been heard, which can take any time.
    pub(super) is_withheld: bool,
    /// Something that may free it has happened during its attempt.
    pub(super) is_woken: bool,
    pub(super) failure: Option<Failure>,
    /// A skipped event that is sent out of order. Meanwhile the queue holds nothing else, and `next_time` stays.
    pub(super) replay: Option<Event>,
    pub(super) offline: Option<Offline>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Turn {
    #[default]
    Idle,
    Queued,
    Sleeping(Instant),
    /// It has a read or an attempt in flight.
    Active {
        is_retry: bool,
    },
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) event: Event,
    pub(super) place: (u64, u32),
    pub(super) author: Arc<str>,
    /// The sequence of the message that it is or edits.
    message: Option<u64>,
    pub(super) is_erased: bool,
    pub(super) json: Vec<u8>,
}

/// The members who are not in a room, and the users whom its entries mention.
#[derive(Debug, Default)]
pub(super) struct Offline {
    pub(super) members: Vec<(Arc<str>, Recipient)>,
    /// The times of the entries that the recipients' sets stand for. It is empty before release 3.
    pub(super) times: Vec<u64>,
    pub(super) is_truncated: bool,
    pub(super) title: String,
    pub(super) authors: Authors,
    /// The op that it is from. A later erasure may have removed the title.
    pub(super) op: u64,
    /// The op that created their room. An entry from before it belongs to a deleted room of the same name.
    pub(super) epoch: u64,
    /// Before release 3: it was read after the entries before this time were committed.
    pub(super) covers: u64,
    pub(super) read_at: Instant,
    /// Large rooms are not asked again at once, because the answer costs the replica time.
    pub(super) next_read: Instant,
}

impl Offline {
    pub(super) fn notification(&self, entry: &Entry) -> Notification<'_> {
        let Some(bit) = self.bit_of(entry.event) else { return Notification::default() };
        let mut offline = Vec::new();
        let mut notification = Notification {
            is_truncated: self.is_truncated,
            room_title: &self.title,
            author_name: self.authors.name_of(&entry.author),
            ..Notification::default()
        };

        for (user, it) in &self.members {
            if it.is_room() {
                notification.mentions_room |= it.blocked & bit != 0 && !entry.is_erased;
            } else if it.mentioned & bit != 0 && !entry.is_erased {
                notification.mentions.push(user);
            } else if it.read < entry.event.seq && it.blocked & bit == 0 && *user != entry.author {
                offline.push(&**user);
            }
        }
        Notification { offline: Some(offline), ..notification }
    }

    /// An entry's bit in the recipients' sets, if the list is for that entry.
    pub(super) fn bit_of(&self, event: Event) -> Option<u64> {
        let bit = self.times.binary_search(&event.time).ok().map(|at| 1 << at);
        bit.or((event.time < self.covers).then_some(0))
    }
}

/// What an active room does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    ReadPage { since: u64, floor: u64, limit: u32 },
    ReadOffline,
    Deliver(Event),
}

impl Room {
    pub(super) fn from(next_time: u64) -> Self {
        Self { next_time, ..Self::default() }
    }

    /// The time of its oldest event that may be undelivered.
    pub(super) fn oldest(&self) -> Option<u64> {
        let queued = self.queue.front().filter(|_| self.replay.is_none()).map(|entry| entry.event.time);
        self.deletions.front().map(|it| it.time).or(queued).or(self.behind.map(|_| self.next_time))
    }

    /// The event to send next, unless it has to be read first.
    pub(super) fn front(&self) -> Option<Event> {
        let deletion = self.replay.or(self.deletions.front().copied()).filter(|it| it.kind == KIND_DELETION);
        deletion.or(self.queue.front().map(|entry| entry.event))
    }

    /// Its next step, or the time to ask again, or nothing if it is done. The `notified` kinds of entry name users.
    pub(super) fn task(&self, now: Instant, notified: &[u8]) -> Option<Result<Task, Instant>> {
        let Some(event) = self.front() else {
            let (since, limit) = self.replay.map_or((self.next_time, PAGE), |event| (event.time, 1));
            return self.behind.map(|floor| Ok(Task::ReadPage { since, floor, limit }));
        };
        let is_fresh = |list: &Offline| {
            let has_current_title = list.title.is_empty() || list.op >= self.removed_at;
            has_current_title && now < list.next_read.max(list.read_at.after(OFFLINE_LIFETIME))
        };
        Some(match &self.offline {
            _ if !notified.contains(&event.kind) => Ok(Task::Deliver(event)),
            Some(list) if list.bit_of(event).is_some() && is_fresh(list) => {
                list.authors.awaited_until(now).map_or(Ok(Task::Deliver(event)), Err)
            }
            Some(list) if now < list.next_read => Err(list.next_read),
            _ => Ok(Task::ReadOffline),
        })
    }

    /// The first messages and edits of the queue, encoded.
    pub(super) fn notices(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for Entry { event: Event { time, seq, .. }, author, message, .. } in
            self.queue.iter().take(Notice::MAX)
        {
            if let Some(message) = message.filter(|_| out.len() < NOTICE_BYTES) {
                Notice { time: *time, seq: *seq, message, author }.encode(&mut out).expect("a name is short");
            }
        }
        out
    }

    /// Drops the queue, whose entries will be read again. Returns their bytes.
    pub(super) fn unqueue(&mut self) -> usize {
        let Some((first, last)) = self.queue.front().zip(self.queue.back()) else { return 0 };
        self.next_time = if self.replay.is_none() { first.event.time } else { self.next_time };
        self.behind = self.behind.max(Some(last.place.0.max(self.removed_at)));
        core::mem::take(&mut self.queue).iter().map(|entry| entry.json.len()).sum()
    }

    /// Begins or ends a replay. Returns the bytes that it has dropped.
    pub(super) fn set_replay(&mut self, replay: Option<Event>) -> usize {
        let dropped = self.unqueue();
        // The feed adds nothing to the queue of a room that is behind.
        (self.replay, self.behind) = (replay, self.behind.max(Some(0)));
        dropped
    }

    /// Removes the first deletion or entry, which was accepted or skipped. Returns the bytes that it has dropped.
    pub(super) fn pass(&mut self, event: Event) -> usize {
        self.failure.take_if(|failure| failure.event.time <= event.time);
        self.is_retrying = false;
        if event.kind != KIND_DELETION {
            return self.queue.pop_front().expect("it was at the front").json.len();
        }
        self.deletions.pop_front();
        let dropped = self.unqueue();
        // The feed may have yet to show entries of the deleted room.
        self.next_time = self.next_time.max(event.time + 1);
        dropped
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        self.queued_op < self.removed_at || now.since(self.queued_at) > QUEUE_LIFETIME
    }

    /// Queues an entry as it was after an op. Returns the bytes that it has queued.
    pub(super) fn push(
        &mut self,
        entry: &global::Entry<'_>,
        (config, shard): (&Webhook, ShardId),
        at: (u64, Instant),
    ) -> usize {
        if self.queue.is_empty() {
            (self.queued_op, self.queued_at) = at;
        }
        match self.replay {
            Some(event) if event.time != entry.time => return 0,
            Some(_) => {}
            None => self.next_time = entry.time + 1,
        }
        if config.events.get(usize::from(entry.kind).wrapping_sub(1)) != Some(&true) || is_vault(entry.room) {
            return 0;
        }
        // A page also has the number of replies so far, which is not part of the event.
        let thread = Thread { seq: entry.thread.seq, ..Default::default() };
        let json =
            documents::event(shard, &global::Entry { message: MessageEvent { thread, ..**entry }, ..*entry });
        let (MessageEvent { time, epoch, seq, kind, .. }, bytes) = (**entry, json.len());
        let (place, author) = ((entry.op, entry.index), entry.author.into());
        let message = (kind == KIND_MESSAGE).then_some(seq).or((kind == KIND_EDIT).then_some(entry.parent));
        let (event, is_erased) = (Event { time, epoch, seq, kind }, entry.erased.is_some());
        self.queue.push_back(Entry { event, place, author, message, is_erased, json });
        bytes
    }
}
