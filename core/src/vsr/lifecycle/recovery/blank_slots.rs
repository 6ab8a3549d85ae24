//! Recovery of log slots whose first sector is blank.
//!
//! Such a slot holds no entry, but its other sectors decide whether it was never written, torn or corrupt
//! ([`crate::store::slot`]). That matters only for an op that this replica may have acknowledged, so a slot
//! is read in full only if it belongs to the log or directly follows it, or if the head is uncertain.
//!
//! Acknowledgements cover a prefix of the log. Beyond a certain head nothing was acknowledged, and a view
//! change treats every op there as absent whatever its slot holds. Of those slots only the first sector is
//! read again, because a misdirected read can return zeros for a slot that holds a witness (H29).

use alloc::vec::Vec;

use super::{Recovery, Reopened, Stage};
use crate::store::slot::SlotFound;
use crate::store::superblock::Superblock;
use crate::vsr::log::journal::Traces;

/// The slots whose first sector was blank and that have not been read in full.
#[derive(Debug, Default)]
pub(super) struct BlankSlots {
    pub(super) slots: Vec<u32>,
    /// The second read of their first sectors has started.
    is_reread: bool,
}

impl BlankSlots {
    pub(super) fn among(found: &[SlotFound]) -> Self {
        let blank = (0..).zip(found).filter(|(_, found)| **found == SlotFound::Blank);
        Self { slots: blank.map(|(slot, _)| slot).collect(), is_reread: false }
    }
}

impl Reopened {
    /// Whether the decision may change if this slot is torn or corrupt behind its blank first sector.
    pub(super) fn depends_on_rest_of(&self, slot: u32) -> bool {
        let journal = &self.journal;
        let first = u64::from(journal.slot_of(journal.base + 1));
        let op = journal.base + 1 + (u64::from(slot) + journal.slots() - first) % journal.slots();
        !self.is_certain() || op <= journal.head + 1
    }
}

impl Recovery {
    /// The stage that follows a round of slot reads. A read can move the head or make it uncertain, so the
    /// choice of blank slots is repeated after each round.
    pub(super) fn after_slot_reads(&mut self, superblock: &Superblock) -> Stage {
        let blank = &mut self.blank.slots;
        blank.retain(|slot| self.found[*slot as usize] == SlotFound::Blank);
        if self.full_reads.is_empty() && !blank.is_empty() {
            let reopened = Reopened::decide(superblock, &self.found);
            self.full_reads.extend(blank.extract_if(.., |slot| reopened.depends_on_rest_of(*slot)));
        }
        if !self.full_reads.is_empty() {
            return Stage::FullReads;
        }
        if !core::mem::replace(&mut self.blank.is_reread, true) {
            return Stage::Blanks;
        }
        // Only a replica leaves a torn write, and it makes its incarnation durable before its first one.
        let traces = match superblock.incarnation {
            0 => Traces::default(),
            _ => Traces::behind_blank_start(superblock.config.layout.slot_sectors),
        };
        self.blank.slots.iter().for_each(|slot| self.traces[*slot as usize] = traces);
        Stage::Flush
    }
}
