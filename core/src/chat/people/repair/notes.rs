//! The notes that a deletion leaves on the shards that it has passed, and on that of the reports once it is done.
//!
//! A fork of the first shard can revive a deletion when the name has a new user. The notes keep it away from that user's data.

use core::ops::RangeInclusive;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::finished;
use crate::chat::Chat;
use crate::chat::rows::Tag;
use crate::chat::rows::people::id_key;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::people::repair::Deleted;
use crate::wire::people::{Deletion, PersonId, REPORTS, person_id};
use crate::wire::rooms::Subject;

/// Stands for the user's name in the key of a comparison's note. It is no valid name.
pub(super) const UNKNOWN_NAME: &str = "\0";

/// A note, or the first shard's own record.
pub(super) struct NotedDeletion {
    pub(super) deletion: Deletion,
    /// The time at which a note was stored, or the id that a repeated deletion had at first.
    suffix: Option<u64>,
}

impl NotedDeletion {
    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let (deletion, rest) = Deletion::read_from_prefix(value).ok()?;
        Some(Self { deletion, suffix: U64::read_from_bytes(rest).ok().map(U64::get) })
    }

    /// Such a record does not show that the deletion has passed its shard.
    pub(super) fn is_repeat(&self) -> bool {
        self.deletion.step == 0 && self.deletion.is_done()
    }

    /// Its id, unless this shard has stored it earlier. The id is then from a clock that was ahead.
    pub(super) fn begun(&self) -> u64 {
        self.suffix.unwrap_or(u64::MAX).min(self.deletion.id.get())
    }

    /// What a comparison repeats.
    pub(super) fn as_deleted(&self, person: PersonId) -> Deleted {
        let deleted = Deleted::whole(person, self.deletion.id.get(), self.deletion.mode);
        match self.suffix {
            Some(id) if self.is_repeat() => Deleted { id: id.into(), ..deleted },
            _ => deleted.seen_at(self.begun()),
        }
    }

    /// Whether this is the deletion with which the period starts, or one that began within it.
    fn is_within(&self, period: &RangeInclusive<u64>) -> bool {
        self.deletion.id == *period.start() || period.contains(&self.begun())
    }
}

/// The room of reports stands for the note about the user's quotes.
fn note_key(Subject { tenant, room, user }: Subject<'_>) -> Bytes {
    let person = &person_id(tenant, user);
    if room == REPORTS {
        id_key(Tag::Withdrawn, person, &[0])
    } else {
        id_key(Tag::Deletion, person, user.as_bytes())
    }
}

impl Chat {
    pub(super) fn noted_deletion(
        &self,
        source: &mut Source<'_>,
        subject: Subject<'_>,
    ) -> Option<NotedDeletion> {
        NotedDeletion::read(&self.row(source, &note_key(subject))?)
    }

    /// Whether a deletion has no work left here. A later one begins only after it, or takes its work over.
    /// `age` runs from its id to the edge's time: a note from the future may be older than the deletion.
    pub(in crate::chat::people) fn is_noted(
        &self,
        source: &mut Source<'_>,
        subject: Subject<'_>,
        age: &RangeInclusive<u64>,
    ) -> bool {
        self.noted_deletion(source, subject).is_some_and(|note| note.is_within(age))
    }

    /// A revived deletion leaves the note of a later one, which may be the last record of that.
    pub(super) fn note_deletion(&mut self, subject: Subject<'_>, deleted: Deleted) {
        let noted = self.noted_deletion(&mut Source::fetched(), subject);
        if noted.is_some_and(|it| it.begun() > deleted.time.get()) {
            return;
        }
        self.put_note(&note_key(subject), deleted);
    }

    /// Such a note stops only later comparisons. It does not show that the deletion itself has done its work here.
    pub(super) fn note_search(&mut self, deleted: Deleted) {
        // A further fork can give such a repeat another time, but not another id.
        let time = if deleted.ends_early() { deleted.id } else { deleted.time };
        let key = id_key(Tag::Deletion, &deleted.person, UNKNOWN_NAME.as_bytes());
        self.put_note(&key, Deleted { time, ..deleted });
    }

    fn put_note(&mut self, key: &[u8], deleted: Deleted) {
        let deletion = Deletion { step: 1.into(), ..finished(deleted) };
        self.put_result(key, &concat(&[deletion.as_bytes(), &self.timestamp.to_le_bytes()]));
    }
}
