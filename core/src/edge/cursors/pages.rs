//! The counts of a connection's last pages, from which the edge resolves read markers.
//!
//! Invariant: within a room's epoch, the counts at a position never change, so no page needs invalidation. A marker
//! names that epoch, and the shard checks it. A fork keeps the epoch, but closes the connection.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::types::TenantId;
use crate::wire::attention::PageOptions;
use crate::wire::chat::{AnswerHead, KIND_MESSAGE, Query};
use crate::wire::codec::Reader;
use crate::wire::global::{Entry, GlobalQuery};
use crate::wire::rooms::{Asker, Marker, MemberCounts, Subject};

/// The most stretches of one room. They hold any one page.
const STRETCHES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct CountedPages {
    /// The room of the last page is last.
    rooms: Vec<CountedRoom>,
}

/// What a user's pages have shown of a room, in any order and with any gaps.
#[derive(Debug)]
struct CountedRoom {
    tenant: TenantId,
    room: Box<str>,
    user: Box<str>,
    epoch: u64,
    /// The room's head at the time of `member`. No stretch is after it.
    head: u64,
    member: MemberCounts,
    /// The oldest is first. They may overlap.
    stretches: Vec<Stretch>,
}

/// Consecutive entries of one kind.
#[derive(Clone, Copy, Debug)]
struct Stretch {
    /// The sequence before the first entry.
    after: u64,
    /// The number of messages up to `after`.
    ordinal: u64,
    length: u32,
    kind: EntryKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryKind {
    OwnMessage,
    OtherMessage,
    /// Not a message.
    Uncounted,
}

impl CountedPages {
    /// Remembers the answer to a query, if it is a page with counts.
    pub(crate) fn remember(
        &mut self,
        query: &[u8],
        head: &AnswerHead,
        mut items: Reader<'_>,
        rooms_max: usize,
    ) {
        let mut ordinals = items.clone();
        let Ok(member) = MemberCounts::find(&mut ordinals, head.count) else { return };
        let Some(subject) = subject_of(query) else { return };

        let known = self.rooms.iter().position(|room| room.subject() == subject);
        let known = known.map(|index| self.rooms.remove(index)).filter(|room| room.epoch == head.epoch);
        let mut room = known.unwrap_or_else(|| CountedRoom::new(subject, head.epoch));
        if head.head >= room.head {
            room.head = head.head;
            room.member = member;
        }

        while let Ok(ordinal) = ordinals.u64()
            && let Ok(entry) = Entry::decode(&mut items)
        {
            room.add(Stretch::of(&entry, ordinal, subject.user));
        }

        if self.rooms.len() >= rooms_max {
            self.rooms.remove(0);
        }
        self.rooms.push(room);
    }

    /// The resolved marker at a sequence, if the pages give its counts.
    pub(crate) fn marker(&self, subject: Subject<'_>, seq: u64) -> Option<Marker> {
        let room = self.rooms.iter().find(|room| room.subject() == subject)?;
        let ordinal = room.ordinal(seq)?;
        let own_after = if seq >= room.member.last_own { 0 } else { room.own_after(ordinal)? };
        Some(Marker { epoch: room.epoch, seq, ordinal, own: room.member.own.checked_sub(own_after)? })
    }

    /// Forgets the pages of a room that has been replaced.
    pub(crate) fn forget(&mut self, epoch: u64) {
        self.rooms.retain(|room| room.epoch != epoch);
    }
}

fn subject_of(query: &[u8]) -> Option<Subject<'_>> {
    let (asker, query) = Asker::split(query);
    let (_, query) = PageOptions::split(query);
    let user = asker?.user;
    match (Query::decode(query), GlobalQuery::decode(query)) {
        (Ok(Query::History { tenant, room, .. }), _) => Some(Subject { tenant, room, user }),
        (Ok(Query::Page(page)), _) | (_, Ok(GlobalQuery::Page(page, _))) => {
            Some(Subject { tenant: page.tenant, room: page.room, user })
        }
        _ => None,
    }
}

impl CountedRoom {
    fn new(Subject { tenant, room, user }: Subject<'_>, epoch: u64) -> Self {
        let member = MemberCounts::default();
        Self { tenant, room: room.into(), user: user.into(), epoch, head: 0, member, stretches: Vec::new() }
    }

    fn subject(&self) -> Subject<'_> {
        Subject { tenant: self.tenant, room: &self.room, user: &self.user }
    }

    fn add(&mut self, entry: Stretch) {
        match self.stretches.last_mut().filter(|last| last.kind == entry.kind && last.length < u32::MAX) {
            Some(last) if last.end() == entry.after => last.length += 1,
            Some(last) if entry.end() == last.after => *last = Stretch { length: last.length + 1, ..entry },
            _ => {
                if self.stretches.len() == STRETCHES_MAX {
                    self.stretches.drain(..STRETCHES_MAX / 8);
                }
                self.stretches.push(entry);
            }
        }
    }

    /// The number of messages up to a sequence. It is also known in a gap whose two ends have the same number.
    fn ordinal(&self, seq: u64) -> Option<u64> {
        let at_least =
            self.stretches.iter().filter(|it| it.after <= seq).map(|it| it.ordinal_near(seq)).max()?;
        let at_most =
            self.stretches.iter().filter(|it| it.end() >= seq).map(|it| it.ordinal_near(seq)).min()?;
        (at_least == at_most).then_some(at_least)
    }

    /// The user's messages after this many of the room's. The pages must reach the user's last message, or else the marker.
    fn own_after(&self, ordinal: u64) -> Option<u64> {
        let counted = self.ordinal(self.member.last_own).and_then(|last| self.own_between(ordinal, last));
        counted.or_else(|| {
            let read = self.ordinal(self.member.read).filter(|read| *read <= ordinal)?;
            let own = self.member.seen?.checked_sub(read)?.checked_sub(self.own_between(read, ordinal)?)?;
            // The user's last message is still ahead, so zero shows that the marker's scan had ended early.
            (own > 0).then_some(own)
        })
    }

    /// The user's messages between two ordinals, if every message between them is known.
    fn own_between(&self, mut from: u64, to: u64) -> Option<u64> {
        let mut own = 0;
        while from < to {
            let stretch = self.stretches.iter().find(|it| (it.ordinal..it.last_ordinal()).contains(&from))?;
            let next = stretch.last_ordinal().min(to);
            if stretch.kind == EntryKind::OwnMessage {
                own += next - from;
            }
            from = next;
        }
        Some(own)
    }
}

impl Stretch {
    fn of(entry: &Entry<'_>, ordinal: u64, user: &str) -> Self {
        let kind = match entry.kind {
            KIND_MESSAGE if entry.author == user => EntryKind::OwnMessage,
            KIND_MESSAGE => EntryKind::OtherMessage,
            _ => EntryKind::Uncounted,
        };
        let ordinal = ordinal.saturating_sub(u64::from(kind != EntryKind::Uncounted));
        Self { after: entry.seq.saturating_sub(1), ordinal, length: 1, kind }
    }

    /// The sequence of the last entry.
    fn end(&self) -> u64 {
        self.after + u64::from(self.length)
    }

    fn last_ordinal(&self) -> u64 {
        self.ordinal_near(self.end())
    }

    /// The number of messages up to a sequence, or up to the nearer end if the sequence is outside.
    fn ordinal_near(&self, seq: u64) -> u64 {
        let entries = seq.min(self.end()).saturating_sub(self.after);
        self.ordinal.saturating_add(if self.kind == EntryKind::Uncounted { 0 } else { entries })
    }
}
