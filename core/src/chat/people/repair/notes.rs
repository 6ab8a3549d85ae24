//! The notes that a deletion leaves on the shards that it has passed, and on that of the reports once it is done.
//!
//! A fork of the first shard can revive a deletion when the name has a new user. The notes keep it away from that user's data.

use core::ops::RangeInclusive;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes as _, IntoBytes as _};

use super::finished;
use crate::chat::rows::Tag;
use crate::chat::rows::people::id_key;
use crate::chat::{Chat, SECOND};
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::people::repair::Deleted;
use crate::wire::people::{Deletion, REPORTS, person_id};
use crate::wire::rooms::Subject;

/// A greater lead of a deletion's id over the time of its note is no ordinary skew between shards.
const SKEW_MAX: u64 = 60 * SECOND;

/// A note, or the first shard's own record.
pub(super) struct NotedDeletion {
    pub(super) deletion: Deletion,
    /// Its id, unless this shard has stored it earlier. The id is then from a clock that was ahead.
    begun: u64,
}

impl NotedDeletion {
    pub(super) fn read(value: &[u8]) -> Option<Self> {
        let (deletion, rest) = Deletion::read_from_prefix(value).ok()?;
        let stored = U64::read_from_bytes(rest).map_or(u64::MAX, U64::get);
        Some(Self { deletion, begun: stored.min(deletion.id.get()) })
    }

    /// The time up to which a comparison repeats it. An id from a wrong clock would reach the name's next user.
    pub(super) fn bound(&self) -> u64 {
        let id = self.deletion.id.get();
        if id - self.begun > SKEW_MAX { self.begun } else { id }
    }

    /// Whether this is the deletion with which the period starts, or one that began within it.
    pub(super) fn is_within(&self, period: &RangeInclusive<u64>) -> bool {
        self.deletion.id == *period.start() || period.contains(&self.begun)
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
        if noted.is_some_and(|it| it.begun > deleted.time.get()) {
            return;
        }

        let deletion = Deletion { step: 1.into(), ..finished(deleted) };
        self.put_result(&note_key(subject), &concat(&[deletion.as_bytes(), &self.timestamp.to_le_bytes()]));
    }
}
