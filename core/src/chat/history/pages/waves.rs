//! The search for the end of a *wave*: consecutive entries that a page leaves out, such as reactions, joins or replies.
//!
//! Invariant: the search skips no message that the page shows. Each record counts the earlier entries that are not messages,
//! which gives the number of messages between two records. They are in one wave if the wave's threads have as many replies there.

use alloc::vec::Vec;
use core::ops::Range;

use super::{Leg, Timeline};
use crate::chat::Chat;
use crate::chat::history::ascending;
use crate::chat::history::budget::BlockBudget;
use crate::chat::ids::Position;
use crate::chat::tables::records;
use crate::machine::Unanswered;
use crate::store::history::reader::Direction;
use crate::store::history::record::Record;

/// A little more than the record of a reaction.
const RECORD_BYTES: usize = 256;
/// The factor between the distances of two probes, until one is beyond the wave.
const GROWTH: u64 = 8;
/// The most threads whose replies one search skips.
const THREADS_MAX: usize = 16;

/// The part of a wave that a page has read since its last message or search.
#[derive(Default)]
pub(super) struct Wave {
    length: u64,
    /// The entry that was read last.
    last: Tally,
    /// The position of the message to which that entry refers, or zero.
    parent: u64,
    /// The positions of the parents of its last replies.
    threads: Vec<u64>,
}

/// An entry's position, and the messages that precede it. That count includes the slot's earlier rooms.
#[derive(Clone, Copy, Default)]
struct Tally {
    position: u64,
    before: u64,
    is_message: bool,
}

impl Tally {
    fn of(record: &Record<'_>) -> Self {
        let is_message = records::is_message(record);
        let before = record.seq.saturating_sub(records::others(record) + u64::from(is_message));
        Self { position: record.seq, before, is_message }
    }
}

impl Wave {
    pub(super) fn extend(&mut self, record: &Record<'_>, parent: u64) {
        self.length += 1;
        self.last = Tally::of(record);
        self.parent = parent;

        if self.last.is_message && !self.threads.contains(&parent) {
            self.threads.truncate(THREADS_MAX - 1);
            self.threads.insert(0, parent);
        }
    }

    /// Whether it fills about a block, from which searching is cheaper than reading on.
    pub(super) fn is_long(&self, chat: &Chat) -> bool {
        self.length >= (chat.forest.shape().grid.block_bytes() / RECORD_BYTES) as u64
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
            let position = if is_up { wave.last.position + distance } else { wave.last.position - distance };
            let mut found = None;
            self.read(chat, ascending(chat, self.room, position, position, 1), budget, &mut |record| {
                found = Some(Tally::of(record));
                Ok(false)
            })?;
            found.map(|other| self.wave_reaches(chat, wave, other, budget)).transpose()
        };

        // The wave has the entry at distance `inside`, and not the one at `outside`.
        let mut inside = 0;
        let mut outside =
            if is_up { leg.until - wave.last.position } else { wave.last.position + 1 - self.first };

        // Most waves of reactions begin right after their message.
        if !is_up && (self.first..wave.last.position).contains(&wave.parent) {
            outside = wave.last.position - wave.parent;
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

    /// Whether the page leaves out every entry from the wave's last entry to another one.
    fn wave_reaches(
        &self,
        chat: &Chat,
        wave: &Wave,
        other: Tally,
        budget: &mut BlockBudget<'_>,
    ) -> Result<bool, Unanswered> {
        let [low, high] =
            if other.position < wave.last.position { [other, wave.last] } else { [wave.last, other] };
        let mut replies = 0;
        for parent in &wave.threads {
            replies += self.replies_in(chat, *parent, low.position..high.position + 1, budget)?;
        }
        Ok(low.before + replies == high.before + u64::from(high.is_message))
    }

    /// The number of a thread's replies at these positions. It is zero for a thread with a lane, which is then not skipped.
    fn replies_in(
        &self,
        chat: &Chat,
        parent: u64,
        positions: Range<u64>,
        budget: &mut BlockBudget<'_>,
    ) -> Result<u64, Unanswered> {
        let last = budget.rows(|source| chat.summary(source, self.room.at(Position(parent))))?.replies;
        let thread = Self { parent, first: 1, last, ..*self };
        Ok(thread.reply_from(chat, positions.end, budget)?
            - thread.reply_from(chat, positions.start, budget)?)
    }
}
