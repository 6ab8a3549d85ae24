//! The search for the end of a *wave*: consecutive entries of which none is a message, such as reactions or joins.
//!
//! Invariant: each record counts the earlier entries that are not messages. Two such records are therefore in one wave exactly
//! if their counts differ as much as their positions, and the search skips no message.

use super::{Leg, Timeline};
use crate::chat::Chat;
use crate::chat::history::ascending;
use crate::chat::history::budget::BlockBudget;
use crate::chat::tables::records;
use crate::machine::Unanswered;
use crate::store::history::reader::Direction;
use crate::store::history::record::Record;

/// A little more than the record of a reaction.
const RECORD_BYTES: usize = 256;
/// The factor between the distances of two probes, until one is beyond the wave.
const GROWTH: u64 = 8;

/// The part of a wave that a page has read since its last message or search.
#[derive(Default)]
pub(super) struct Wave {
    length: u64,
    /// The position of the entry that was read last.
    position: u64,
    /// That entry's count of entries that are not messages.
    others: u64,
    /// The position of the message to which that entry refers, or zero.
    parent: u64,
}

impl Wave {
    pub(super) fn extend(&mut self, record: &Record<'_>, parent: u64) {
        *self =
            Self { length: self.length + 1, position: record.seq, others: records::others(record), parent };
    }

    /// Whether it fills about a block, from which searching is cheaper than reading on.
    pub(super) fn is_long(&self, chat: &Chat) -> bool {
        self.length >= (chat.forest.shape().grid.block_bytes() / RECORD_BYTES) as u64
    }

    fn includes(&self, record: &Record<'_>) -> bool {
        !records::is_message(record)
            && records::others(record).abs_diff(self.others) == record.seq.abs_diff(self.position)
    }
}

impl Timeline {
    /// The number of further entries of a wave in a leg's direction. It is lower if the budget ends the search.
    #[cold]
    pub(super) fn rest_of_wave(
        &self,
        chat: &Chat,
        wave: &Wave,
        leg: Leg,
        budget: &mut BlockBudget<'_>,
    ) -> Result<u64, Unanswered> {
        let is_up = leg.direction == Direction::Up;
        // `None` if the entry's block is beyond the budget.
        let mut probe = |distance: u64| {
            let position = if is_up { wave.position + distance } else { wave.position - distance };
            let mut is_inside = None;
            self.read(chat, ascending(chat, self.room, position, position, 1), budget, &mut |record| {
                is_inside = Some(wave.includes(record));
                Ok(false)
            })?;
            Ok::<_, Unanswered>(is_inside)
        };

        // The wave has the entry at distance `inside`, and not the one at `outside`.
        let mut inside = 0;
        let mut outside = if is_up { leg.until - wave.position } else { wave.position + 1 - self.first };

        // Most waves of reactions begin right after their message.
        if !is_up && (self.first..wave.position).contains(&wave.parent) {
            outside = wave.position - wave.parent;
            if probe(outside - 1)? == Some(true) {
                return Ok(outside - 1);
            }
        }

        while inside + 1 < outside {
            let distance = inside.midpoint(outside).min(inside.max(wave.length).saturating_mul(GROWTH));
            match probe(distance)? {
                Some(true) => inside = distance,
                Some(false) => outside = distance,
                None => break,
            }
        }
        Ok(inside)
    }
}
