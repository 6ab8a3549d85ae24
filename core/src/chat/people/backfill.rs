//! The backfill of the [author index](crate::chat::rows::authors) with the history of earlier releases. The primary reads
//! that history, and proposes the rows in steps.
//!
//! Invariant: the note passes an entry only in the op that writes its row. It stays once all is indexed, because a
//! state without it counts as not indexed.

use alloc::vec::Vec;

use crate::chat::ids::{AuthorId, Position, RoomId};
use crate::chat::rows::authors::{IndexWriter, author_id, has_text};
use crate::chat::rows::notes::IndexingNote;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::rows::{Claim, Note, Tag};
use crate::chat::state::Phase;
use crate::chat::tables::{RoomText, records};
use crate::chat::{Chat, NEVER_FULL, Turn, history};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::shard::map::SYSTEM;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, Context, RoomCommand, Subject};

/// A step reads one entry for this many rooms that the shard can hold, within bounds.
const ROOMS_PER_ENTRY: u32 = 4;
const ENTRIES_MIN: u32 = 8;
const ENTRIES_MAX: u32 = 256;
/// A room counts as this many entries, for the rows of its title and `meta`.
const ROOM_ENTRIES: u32 = 2;
/// The most bytes that a row of the index takes, in a block or in a step.
const ROW_BYTES: u64 = 48;

packed! {
    /// A row that a step adds.
    struct FoundRow {
        is_title: bool,
        room: RoomId,
        /// The author's entry, or the base of the room with the title.
        position: Position,
        /// The author's id, or the first half of the setter's.
        id: u64,
        rest_of_id: u64,
    }
}

impl Chat {
    /// The slots whose authors have yet to be indexed. Exports and deletions read all history in these.
    #[doc(hidden)]
    #[must_use]
    pub fn unindexed_rooms(&self) -> u32 {
        let IndexingNote { room, end, .. } = self.indexing();
        end.0.saturating_sub(room.0)
    }

    /// Notes which slots the upgrade leaves to the backfill. If the notes are full, its first step does so.
    pub(in crate::chat) fn begin_indexing(&mut self) {
        if self.noted(Note::Indexing).is_none() && self.has_task_space(1) {
            let last = (0..self.rooms.len()).rfind(|slot| self.needs_indexing(RoomId(*slot)));
            let note =
                IndexingNote { end: RoomId(last.map_or(0, |slot| slot + 1)), ..IndexingNote::default() };
            self.forest.rows.put_note(&[Note::Indexing as u8], &note.pack());
        }
    }

    /// A copy of a global room can have a title without an entry.
    fn needs_indexing(&self, id: RoomId) -> bool {
        let room = self.room_row(id);
        self.indexes_authors_of(room.tenant) && (room.head > 0 || self.is_global(id))
    }

    /// Checks that a step may write this many bytes. The space of a full file is for erasures.
    fn check_backfill_space(&self, bytes: u64) -> Result<(), ErrorCode> {
        let has_note = self.noted(Note::Indexing).is_some() || self.has_task_space(1);
        let fits = has_note && !self.forest.is_full() && self.row_space(Claim::Bulk(bytes)).is_some();
        if fits { Ok(()) } else { Err(ErrorCode::Overloaded) }
    }

    /// The backfill can run for long, so it leaves half of an interval's bulk space to new rooms.
    pub(in crate::chat) fn wants_backfill(&self) -> bool {
        self.rules().indexes_authors
            && self.is_extended()
            && self.fence.phase != Phase::Branched
            && self.unindexed_rooms() > 0
            && self.check_backfill_space(self.forest.rows.budget() / 4).is_ok()
    }

    /// Executes a step, which has the note before and after it, and its rows. Rooms may have changed since it was read.
    pub(super) fn backfill(&mut self, turn: Turn, mut step: &[u8]) -> Result<(), ErrorCode> {
        let before = IndexingNote::take(&mut step);
        let after = IndexingNote::take(&mut step);
        let rows =
            Vec::from_iter(core::iter::from_fn(|| (!step.is_empty()).then(|| FoundRow::take(&mut step))));

        let exists =
            |row: &FoundRow| row.room < before.end && row.position <= self.newest_entry(row.room).position;
        if turn.session != 0 || !turn.rules.indexes_authors {
            return Err(ErrorCode::Forbidden);
        }
        if before != self.indexing() || after.end != before.end || !rows.iter().all(exists) {
            return Err(ErrorCode::ExpectationFailed);
        }
        self.check_backfill_space(rows.len() as u64 * ROW_BYTES)?;

        for FoundRow { is_title, room, position, id, rest_of_id } in rows {
            if !is_title {
                self.index_author(AuthorId(id), room.at(position), IndexWriter::Backfill);
            } else if self.base(room) == position.0 {
                self.index_setter(&(u128::from(id) << 64 | u128::from(rest_of_id)).to_be_bytes(), room);
            }
        }
        self.forest.rows.put_note(&[Note::Indexing as u8], &after.pack());
        Ok(())
    }

    /// Reads the next step, and returns its command.
    #[cold]
    pub(in crate::chat) fn plan_backfill(&self, blocks: &mut dyn Blocks) -> Result<Vec<u8>, Unanswered> {
        let space = (self.forest.rows.budget() / 4).min(self.limits.body_max.into());
        let pace = (self.limits.rooms / ROOMS_PER_ENTRY).clamp(ENTRIES_MIN, ENTRIES_MAX);
        let mut left = ((space / ROW_BYTES) as u32).clamp(ROOM_ENTRIES + 1, pace);

        let mut rows = Vec::new();
        let mut note = self.indexing();
        while note.room < note.end && left > ROOM_ENTRIES {
            let id = note.room;
            left -= ROOM_ENTRIES;

            if self.needs_indexing(id) {
                let first = note.next.max(self.first_uncut(id));
                let count = self.plan_authors(id, first, left, blocks, &mut rows)?;
                left -= count;
                note.next = Position(first.0 + u64::from(count));
                if note.next <= self.newest_entry(id).position {
                    break;
                }
                self.plan_setters(id, blocks, &mut rows)?;
            }
            note = IndexingNote { room: RoomId(id.0 + 1), next: Position::NONE, ..note };
        }

        let step = [&self.indexing().pack()[..], &note.pack(), &rows].concat();
        let action =
            Action::Person(Subject { tenant: SYSTEM, room: "", user: "" }, PersonChange::Backfill(&step));
        let mut command = Vec::new();
        RoomCommand { context: Context::default(), action }.encode(&mut command).expect(NEVER_FULL);
        Ok(command)
    }

    /// Reads up to `limit` entries, and returns their number.
    fn plan_authors(
        &self,
        id: RoomId,
        first: Position,
        limit: u32,
        blocks: &mut dyn Blocks,
        rows: &mut Vec<u8>,
    ) -> Result<u32, Unanswered> {
        let mut count = 0;
        let mut entries = history::ascending(self, id, first.0, self.room_row(id).head, limit);
        history::read(self, &mut entries, blocks, |record| {
            let entry = records::event(&self.forest, record)?;
            if has_text(&entry) {
                let AuthorId(author) = author_id(entry.tenant, entry.author);
                let row =
                    FoundRow { room: id, position: Position(record.seq), id: author, ..FoundRow::default() };
                rows.extend_from_slice(&row.pack());
            }
            count += 1;
            Ok(true)
        })?;
        Ok(count)
    }

    fn plan_setters(
        &self,
        id: RoomId,
        blocks: &mut dyn Blocks,
        rows: &mut Vec<u8>,
    ) -> Result<(), Unanswered> {
        let source = &mut Source::new(blocks);
        for field in RoomText::ALL.into_iter().filter(|field| self.has_room_text(id, *field)) {
            let setter = self.row_or_empty(source, &self.room_key(Tag::Setter, id, &[field as u8]));
            if let Some(setter) = setter.first_chunk() {
                let setter = u128::from_be_bytes(*setter);
                let row = FoundRow {
                    is_title: true,
                    room: id,
                    position: Position(self.base(id)),
                    id: (setter >> 64) as u64,
                    rest_of_id: setter as u64,
                };
                rows.extend_from_slice(&row.pack());
            }
        }
        Ok(source.check()?)
    }
}
