//! The erasure of an erased message's edits and reactions, including those that were taken back.
//!
//! Invariant: their number never keeps a message from being erased. They are hidden while the task's note exists, and
//! join the forest's pending erasures as those have space.

use alloc::vec::Vec;

use crate::chat::ids::{MessageId, Position, Seq};
use crate::chat::rows::messages::part_position;
use crate::chat::rows::notes::ErasingNote;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Note, Tag, key_of, message_of};
use crate::chat::state::Step;
use crate::chat::tables::records;
use crate::chat::{Chat, StoredName, history};
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::{Bytes, Source, concat};
use crate::wire::chat::Key;
use crate::wire::rooms::KIND_REACTION;

/// What one op handles at most: messages, rows, and entries of history that it searches for each message.
const MESSAGES_MAX: usize = 16;
const ROWS_MAX: u64 = 512;
const SEARCHED_MAX: u32 = 256;
/// The most bytes that the removal of a row writes.
const TOMBSTONE_BYTES: u64 = 96;

/// What is left of an op's limits.
struct Quota {
    rows: u64,
    erasures: usize,
}

impl Chat {
    /// Continues the erasures that have an [`ErasingNote`].
    pub(super) fn plan_erasing(
        &self,
        space: u64,
        blocks: &mut dyn Blocks,
        steps: &mut Vec<Step>,
    ) -> Result<(), Unanswered> {
        let mut quota =
            Quota { rows: (space / TOMBSTONE_BYTES).min(ROWS_MAX), erasures: self.forest.spare_erasures() };
        for (key, mut cursor) in self.forest.rows.notes(&[Note::Erasing as u8]).take(MESSAGES_MAX) {
            if quota.rows == 0 || quota.erasures == 0 {
                break;
            }

            let message = message_of(&key[1..]);
            let ErasingNote { op, cut, next, end } = ErasingNote::take(&mut cursor);
            let mut source = Source::new(blocks);
            let cursor = self.plan_removal(message, cursor, &mut source, &mut quota, steps);

            source.check()?;
            let next = self.plan_search(message, next, end, blocks, &mut quota, steps)?;
            let is_left = cursor.is_some() || next < end;
            let note = concat(&[
                &ErasingNote { op, cut, next, end }.pack(),
                cursor.as_deref().unwrap_or(&[u8::MAX]),
            ]);

            steps.push(Step::Note(concat(&[key]), is_left.then_some(note)));
            if !is_left && cut.0 < self.first(message.room) {
                // The note has kept other rows of the room from expiring.
                steps.push(Step::DropText);
            }
        }
        Ok(())
    }

    /// Removes a message's parts, its mentions and then its emoji. A cursor is a tag and the rest of a key.
    fn plan_removal(
        &self,
        message: MessageId,
        cursor: &[u8],
        source: &mut Source<'_>,
        quota: &mut Quota,
        steps: &mut Vec<Step>,
    ) -> Option<Bytes> {
        let mut next = None;
        for tag in [Tag::Part as u8, Tag::Mention as u8, Tag::Emoji as u8]
            .into_iter()
            .filter(|tag| cursor.first() <= Some(tag))
        {
            let prefix = key_of(tag, message, &[]);
            let from = cursor.strip_prefix(&[tag]).unwrap_or_default();
            source.scan(&self.forest, &prefix, from, &mut |rest, value| {
                if quota.rows == 0 || quota.erasures == 0 {
                    next = Some(concat(&[&[tag], rest]));
                    return false;
                }
                quota.rows -= 1;
                steps.push(Step::Remove(concat(&[&prefix, rest])));
                if tag == Tag::Emoji as u8 {
                    steps.push(Step::DropText);
                } else if let Some(position) = part_position(rest).filter(|_| tag == Tag::Part as u8) {
                    quota.erasures -= 1;
                    steps.push(Step::Erase(message.room.at(position), concat(&[value])));
                }
                true
            });
            if next.is_some() {
                break;
            }
        }
        next
    }

    /// Looks through history for reactions from before release 3. Returns the position that it has reached.
    fn plan_search(
        &self,
        message: MessageId,
        next: Position,
        end: Position,
        blocks: &mut dyn Blocks,
        quota: &mut Quota,
        steps: &mut Vec<Step>,
    ) -> Result<Position, Unanswered> {
        let id = message.room;
        let mut next = next.max(Position(self.first(id)));
        if next < end && quota.erasures > 0 {
            let mut entries = history::ascending(self, id, next.0, end.0 - 1, SEARCHED_MAX);
            history::read(self, &mut entries, blocks, |record| {
                let entry = records::event(&self.forest, record)?;
                if entry.kind == KIND_REACTION && self.entry_at(id, Seq(entry.parent)) == message {
                    quota.erasures -= 1;
                    steps.push(Step::Erase(
                        id.at(Position(record.seq)),
                        concat(&[&entry.key.0, StoredName::of(entry.author).as_bytes()]),
                    ));
                }
                next = Position(record.seq).next();
                Ok(quota.erasures > 0)
            })?;
        }
        Ok(next)
    }

    /// Erases an edit or a reaction. `keyed` has its idempotency key and its author.
    pub(super) fn erase_part(&mut self, part: MessageId, keyed: &[u8]) {
        let is_erased = self.forest.erase(self.history_key(part));
        assert!(is_erased, "the plan keeps to the limit");
        if let Some((key, author)) = keyed.split_first_chunk() {
            self.erase_key(part, core::str::from_utf8(author).unwrap_or_default(), Key(*key));
        }
        if self.forest.hurries() {
            self.hurry_wipes();
        }
    }
}
