//! The in-memory index of the log: which entries exist and which are durable on this replica.
//!
//! Invariant: the headers `low..=head` are known and linked by digest; nothing else is trusted. An op at or
//! below `base` (the durable checkpoint) may be overwritten. An op above `base + slots` has no slot yet. An
//! op beyond the end of the second [interval](crate::vsr::checkpoint::interval) after `base` is not
//! acknowledged.
//!
//! A slot is *reserved* (no entry known), *dirty* (known, not durable here), *clean* (durable here) or
//! *faulty* (was durable here, now corrupt). The state is derived, never stored, so it cannot be stale. See
//! `docs/internals/vsr/README.md`.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::pool::SharedBuffer;
use crate::store::layout::Layout;
use crate::vsr::checkpoint::interval::Ends;
use crate::wire::entry::{Digest, EntryHeader};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::vsr) enum SlotState {
    Reserved,
    Dirty,
    Clean,
    Faulty,
}

#[derive(Debug, Default)]
pub(in crate::vsr) struct Slot {
    pub(in crate::vsr) op: u64,
    /// The digest that the entry must have. The next entry's parent gives it before the header is known.
    pub(in crate::vsr) digest: Option<Digest>,
    pub(in crate::vsr) header: Option<EntryHeader>,
    /// The entry that is intact and flushed in this slot, even if it no longer belongs to the log.
    pub(in crate::vsr) durable: Option<Digest>,
    /// The entry being written. A slot has at most one write in flight.
    pub(in crate::vsr) writing: Option<Digest>,
    /// The slot holds unreadable data, which may have been acknowledged (H27).
    pub(in crate::vsr) faulty: bool,
    /// The cached entry, while it may be needed soon.
    pub(in crate::vsr) entry: Option<SharedBuffer>,
    pub(in crate::vsr) traces: Traces,
}

/// The data that may remain in a slot on disk, valid or not. It is tracked so that the next write can erase
/// it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Traces {
    /// Number of leading sectors that may hold data.
    pub(in crate::vsr) sectors: u32,
    /// Number of sectors of the entry being written.
    pub(in crate::vsr) writing: u32,
    /// The oldest op of which data may remain; zero if unknown.
    pub(in crate::vsr) op: u64,
    /// The op of the entry being written.
    pub(in crate::vsr) writing_op: u64,
    /// The slot has not been read since startup, so any sector may hold data.
    unread: bool,
    /// Recovery found the first sector blank, and nothing has been written since.
    starts_blank: bool,
    /// The write in flight covers only its entry and leaves later sectors unchanged.
    leaves_rest: bool,
}

impl Traces {
    /// For a slot that has not been read: any sector may hold data.
    pub(in crate::vsr) fn unknown(sectors: u32) -> Self {
        Self { sectors, unread: true, ..Self::default() }
    }

    /// For a slot whose first sector is blank and whose other sectors were not read.
    pub(in crate::vsr) fn behind_blank_start(sectors: u32) -> Self {
        Self { starts_blank: true, ..Self::unknown(sectors) }
    }

    pub(in crate::vsr) fn starts_blank(&self) -> bool {
        self.starts_blank
    }

    /// For a slot that was read in full.
    pub(in crate::vsr) fn seen(sectors: u32, op: u64) -> Self {
        Self { sectors, op, ..Self::default() }
    }

    pub(in crate::vsr) fn is_unknown(&self) -> bool {
        self.unread
    }

    /// Starts the write of an entry of `sectors` sectors. Returns the number of sectors to write so that no
    /// old data remains. The padding is zeros, encoded like the entry and ignored by readers.
    ///
    /// For an unread slot that would mean writing the full slot, so a restarted replica would slow every
    /// commit until the log wraps. Unread slots are therefore padded only if `is_expedited` is set; otherwise the
    /// scrubber reads them first.
    pub(in crate::vsr) fn begin(&mut self, op: u64, sectors: usize, is_expedited: bool) -> usize {
        self.writing = sectors as u32;
        self.writing_op = op;
        self.leaves_rest = self.unread && !is_expedited;
        self.starts_blank = false;
        if self.leaves_rest { sectors } else { sectors.max(self.sectors as usize) }
    }

    /// Records the result of the write in flight.
    pub(in crate::vsr) fn written(&mut self, written: bool) {
        if written && !self.leaves_rest {
            self.sectors = self.writing;
            self.op = self.writing_op;
            self.unread = false;
        } else {
            self.sectors = self.sectors.max(self.writing);
        }
    }
}

#[derive(Debug)]
pub(in crate::vsr) struct Journal {
    slots: Vec<Slot>,
    layout: Layout,
    ends: Ends,
    /// The highest op of the log.
    pub(in crate::vsr) head: u64,
    /// The lowest op that the hash chain connects to the head.
    pub(in crate::vsr) low: u64,
    /// The op of the durable checkpoint.
    pub(in crate::vsr) base: u64,
}

impl Slot {
    pub(in crate::vsr) fn state(&self) -> SlotState {
        match self.digest {
            Some(digest) if self.durable == Some(digest) => SlotState::Clean,
            _ if self.faulty => SlotState::Faulty,
            Some(_) => SlotState::Dirty,
            None => SlotState::Reserved,
        }
    }

    /// Removes the slot's entry from the log. What is known about the data on disk stays.
    fn forget_entry(&mut self) {
        self.header = None;
        self.digest = None;
        self.entry = None;
    }
}

impl Journal {
    /// Creates a journal with the single entry `root`, which is durable as part of the checkpoint.
    pub(in crate::vsr) fn new(layout: Layout, root: &EntryHeader) -> Self {
        let op = root.op.get();
        let slots = (0..layout.wal_slots).map(|_| Slot::default()).collect();
        let mut journal = Self { slots, layout, ends: Ends::default(), head: op, low: op, base: op };
        journal.set_root(root);
        journal.count_ends();
        journal
    }

    fn set_root(&mut self, root: &EntryHeader) {
        let digest = root.digest();
        let slot = self.place_mut(root.op.get());
        slot.header = Some(*root);
        slot.digest = Some(digest);
        slot.entry = None;
    }

    pub(in crate::vsr) fn slots(&self) -> u64 {
        self.slots.len() as u64
    }

    pub(in crate::vsr) fn slot_of(&self, op: u64) -> u32 {
        u32::try_from(op % self.slots()).expect("there are less than 2^32 slots")
    }

    pub(in crate::vsr) fn at(&self, slot: u32) -> &Slot {
        &self.slots[slot as usize]
    }

    pub(in crate::vsr) fn at_mut(&mut self, slot: u32) -> &mut Slot {
        &mut self.slots[slot as usize]
    }

    /// The slot that holds this op, if it does.
    pub(in crate::vsr) fn get(&self, op: u64) -> Option<&Slot> {
        let slot = self.at(self.slot_of(op));
        (slot.op == op).then_some(slot)
    }

    pub(in crate::vsr) fn get_mut(&mut self, op: u64) -> Option<&mut Slot> {
        let slot = self.slot_of(op);
        let slot = self.at_mut(slot);
        (slot.op == op).then_some(slot)
    }

    /// The slot for this op, emptied if it held another one.
    pub(in crate::vsr) fn place_mut(&mut self, op: u64) -> &mut Slot {
        let slot = self.slot_of(op);
        let slot = self.at_mut(slot);
        if slot.op != op {
            // These fields describe the disk, which still holds the other op.
            let Slot { durable, writing, faulty, traces, .. } = *slot;
            *slot = Slot { op, durable, writing, faulty, traces, ..Slot::default() };
        }
        slot
    }

    /// The op up to which no entry has left any data in the log on disk.
    pub(in crate::vsr) fn cleared(&self) -> u64 {
        let filled = self.slots.iter().filter(|slot| slot.traces.sectors > 0);
        filled.map(|slot| slot.traces.op.saturating_sub(1)).min().unwrap_or(0)
    }

    /// The op limit of a replica with this checkpoint: the last op that it may acknowledge before its next
    /// checkpoint is durable. That op has a slot, and at most one interval ends before it. `checkpoint` may
    /// be any number that a peer reported. For one older than ours, the true limit may be lower.
    pub(in crate::vsr) fn op_limit_after(&self, checkpoint: u64) -> u64 {
        let last = checkpoint.saturating_add(self.slots());
        self.ends.second_after(checkpoint).map_or(last, |end| end.min(last))
    }

    /// This replica's op limit.
    pub(in crate::vsr) fn op_limit(&self) -> u64 {
        self.op_limit_after(self.base)
    }

    /// Whether `op` is above the checkpoint and within the op limit.
    pub(in crate::vsr) fn has_slot_for(&self, op: u64) -> bool {
        op > self.base && op <= self.op_limit()
    }

    /// Whether `op` has a slot: the checkpoint covers whatever it would overwrite.
    pub(in crate::vsr) fn has_place(&self, op: u64) -> bool {
        op > self.base && op <= self.base.saturating_add(self.slots())
    }

    /// Updates the interval ends from the known headers after the checkpoint.
    fn count_ends(&mut self) {
        let continues = |(op, digest)| op >= self.base && self.digest(op) == Some(digest);
        if !self.ends.last().is_some_and(continues) {
            // The checkpoint's digest comes from its own header or from the parent of the next entry.
            let root = self.digest(self.base).or_else(|| Some(self.header(self.base + 1)?.parent));
            // If the log does not reach down to the checkpoint, no end is known. Drop those of the old log.
            self.ends = Ends::default();
            let Some(root) = root else { return };
            self.ends.begin(self.base, root);
        }

        while let Some((op, _)) = self.ends.last()
            && let Some(next) = self.header(op + 1).copied()
            && let Some(digest) = self.digest(op + 1)
        {
            self.ends.count(&next, digest, &self.layout, self.head.saturating_sub(self.slots()));
        }
    }

    /// The header of an op in the linked part of the log.
    pub(in crate::vsr) fn header(&self, op: u64) -> Option<&EntryHeader> {
        if op < self.low || op > self.head {
            return None;
        }
        self.get(op)?.header.as_ref()
    }

    /// The digest of an op in the linked part of the log.
    pub(in crate::vsr) fn digest(&self, op: u64) -> Option<Digest> {
        self.header(op)?;
        self.get(op)?.digest
    }

    /// Appends a header that links to the head. The caller checked that it has [a slot](Self::has_slot_for).
    pub(in crate::vsr) fn append(&mut self, header: EntryHeader, digest: Digest) {
        let op = header.op.get();
        assert!(
            op == self.head + 1 && self.has_place(op),
            "op {op} on head {} base {}",
            self.head,
            self.base
        );
        assert_eq!(Some(header.parent), self.digest(self.head), "the chain is never broken (I09)");

        self.set_header(header, digest);
        self.head = op;
        // The new op may have taken the slot of the lowest.
        self.low = self.low.max((op + 1).saturating_sub(self.slots()));
        self.count_ends();
    }

    /// Records which entry belongs to an op.
    fn set_header(&mut self, header: EntryHeader, digest: Digest) {
        let slot = self.place_mut(header.op.get());
        if slot.digest != Some(digest) {
            slot.entry = None;
        }
        slot.header = Some(header);
        slot.digest = Some(digest);
        // An intact entry counts as lost while its header is unknown.
        slot.faulty &= slot.durable != Some(digest);
    }

    /// Links a header below the lowest known one. Returns false unless it is the parent and has a slot.
    pub(in crate::vsr) fn extend_down(&mut self, header: EntryHeader) -> bool {
        let Some(parent) = self.header(self.low).map(|lowest| lowest.parent) else { return false };
        let digest = header.digest();
        let op = header.op.get();
        if op + 1 != self.low || digest != parent || !self.has_place(op) {
            return false;
        }

        self.set_header(header, digest);
        self.low = op;
        self.relink();
        self.count_ends();
        true
    }

    /// Lowers `low` along headers that are already known, as far as they link. Executed entries are never
    /// requested again, so without this a log that a view change cut from its prefix would never count as
    /// durable.
    fn relink(&mut self) {
        while let Some(below) = self.low.checked_sub(1).filter(|below| *below >= self.base) {
            let parent = self.header(self.low).map(|lowest| lowest.parent);
            let links = |slot: &Slot| slot.header.is_some() && slot.digest == parent;
            if !self.get(below).is_some_and(links) {
                return;
            }
            self.low = below;
        }
    }

    /// Makes `suffix` (descending) the top of the log. Headers above it are dropped. Those below it stay if
    /// they link, and are otherwise dropped above `committed` (H06, H14). Slots keep their durable digest,
    /// so a header that returns finds its entry.
    pub(in crate::vsr) fn install(&mut self, suffix: &[EntryHeader], committed: u64) {
        let last = suffix[suffix.len() - 1];
        let head = suffix[0].op.get();
        let lowest = last.op.get();
        let links =
            lowest > self.low && lowest <= self.head + 1 && self.digest(lowest - 1) == Some(last.parent);

        for op in self.low..=self.head {
            if op > head || op >= lowest || (!links && op > committed) {
                self.forget_unless(op, suffix);
            }
        }

        let base = self.base;
        for header in suffix.iter().filter(|header| header.op.get() > base) {
            self.set_header(*header, header.digest());
        }

        self.head = head;
        if !links {
            let base_known = self.get(self.base).is_some_and(|slot| slot.header.is_some());
            self.low = lowest.max(if base_known { self.base } else { self.base + 1 });
        }
        self.low = self.low.max((head + 1).saturating_sub(self.slots()));

        // Headers just below the suffix may be known even though they did not link to the previous log.
        self.relink();
        self.count_ends();
    }

    /// Removes the entry at `op` from the log, unless `suffix` has the same entry.
    fn forget_unless(&mut self, op: u64, suffix: &[EntryHeader]) {
        let kept = suffix.iter().find(|header| header.op.get() == op).map(EntryHeader::digest);
        let Some(slot) = self.get_mut(op) else { return };
        if kept.is_none() || slot.digest != kept {
            slot.forget_entry();
        }
    }

    /// Evicts cached entries below `op`. An entry whose write failed is not retried once a checkpoint
    /// covers it, so nothing else would release its buffer.
    pub(in crate::vsr) fn evict_below(&mut self, op: u64) {
        let old = self.slots.iter_mut().filter(|slot| slot.op < op && slot.writing.is_none());
        old.for_each(|slot| slot.entry = None);
    }

    /// Rebases the log on a peer's checkpoint, or restarts it from that entry. Entries above the checkpoint
    /// may have been acknowledged here, so they stay unless they belong to another log (H36), even if
    /// headers in between are missing. A replica that forgot them would vote as if they had never existed.
    pub(in crate::vsr) fn restart_at(&mut self, root: &EntryHeader) {
        let op = root.op.get();
        let digest = root.digest();

        // Nothing that the checkpoint covers is lost, and later ops must not inherit that mark from an intact slot.
        let covered = self.base + 1..=op;
        for slot in self.slots.iter_mut().filter(|slot| covered.contains(&slot.op)) {
            slot.faulty &= slot.durable.is_none();
        }
        self.base = op;

        let continues = if op >= self.low {
            self.digest(op) == Some(digest)
        } else {
            self.low > op + 1 || self.header(self.low).is_some_and(|lowest| lowest.parent == digest)
        };
        if !continues {
            self.slots.iter_mut().for_each(Slot::forget_entry);
            self.set_root(root);
            self.head = op;
            self.low = op;
        }

        // These entries will never be executed, so nothing else would release them.
        self.slots.iter_mut().filter(|slot| slot.op <= op).for_each(|slot| slot.entry = None);
        self.count_ends();
    }

    /// The newest headers, descending, at most `max`, none below the linked part.
    pub(in crate::vsr) fn suffix(&self, max: usize) -> Vec<EntryHeader> {
        (self.low..=self.head).rev().take(max).map_while(|op| self.header(op).copied()).collect()
    }

    /// The highest op up to which everything above `from` is durable here.
    pub(in crate::vsr) fn durable_through(&self, from: u64) -> u64 {
        let mut op = from;
        while op < self.head && self.get(op + 1).is_some_and(|slot| slot.state() == SlotState::Clean) {
            op += 1;
        }
        op
    }

    /// The last faulty op that this replica may have acknowledged. Acknowledgements cover a prefix, so nothing counts
    /// beyond an entry that was never here.
    pub(in crate::vsr) fn last_lost(&self) -> Option<u64> {
        let state = |op: u64| self.get(op).map(Slot::state);
        let may_have_held = |op: &u64| *op < self.low || state(*op) != Some(SlotState::Dirty);

        let held = (self.base + 1..=self.head).take_while(may_have_held);
        held.filter(|op| state(*op) == Some(SlotState::Faulty)).last()
    }

    /// The highest op up to which this replica may have held the log. It includes faulty entries, because the entries that
    /// have shown their loss may not be in this log (H32).
    pub(in crate::vsr) fn witness(&self) -> u64 {
        self.durable_through(self.last_lost().unwrap_or(self.base))
    }

    /// Marks those of the log's ops above the checkpoint as faulty that are in this range and not known to be durable.
    pub(in crate::vsr) fn mark_lost(&mut self, ops: RangeInclusive<u64>) {
        for op in (self.base + 1).max(*ops.start())..=self.head.min(*ops.end()) {
            let slot = self.place_mut(op);
            slot.faulty |= slot.state() != SlotState::Clean;
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use zerocopy::FromZeros as _;

    use super::*;

    fn layout(wal_slots: u32) -> Layout {
        Layout { wal_slots, slot_sectors: 2, block_sectors: 2, blocks_max: 64, grid_step: 8 }
    }

    /// Linked headers of ops `0..=head`.
    fn log(head: u64) -> Vec<EntryHeader> {
        let mut log = vec![EntryHeader::new_zeroed()];
        for op in 1..=head {
            let mut header = EntryHeader::new_zeroed();
            header.op = op.into();
            header.parent = log[log.len() - 1].digest();
            log.push(header);
        }
        log
    }

    /// A journal that knows the headers of `log` from `low` up.
    fn knows_above(log: &[EntryHeader], low: usize) -> Journal {
        let mut journal = Journal::new(layout(64), &log[0]);
        let suffix: Vec<EntryHeader> = log[low..].iter().rev().copied().collect();
        journal.install(&suffix, 0);
        journal
    }

    #[test]
    fn a_witness_covers_faulty_entries_up_to_the_first_that_was_never_here() {
        let log = log(8);
        let mut journal = knows_above(&log, 3);
        assert_eq!(journal.witness(), 0);

        journal.place_mut(3).faulty = true;
        journal.place_mut(4).durable = Some(log[4].digest());
        journal.place_mut(6).faulty = true;
        assert_eq!(journal.witness(), 4);

        journal.place_mut(5).faulty = true;
        assert_eq!(journal.witness(), 6);
    }

    #[test]
    fn an_intact_slot_is_not_faulty_once_its_entry_is_linked_or_in_a_checkpoint() {
        let log = log(8);
        let mut journal = knows_above(&log, 5);
        journal.mark_lost(1..=4);
        for op in 2..=4 {
            journal.place_mut(op).durable = Some(log[op as usize].digest());
        }
        let faulty = |journal: &Journal| Vec::from_iter((1..=8).filter(|op| journal.at(*op).faulty));

        assert!(journal.extend_down(log[4]));
        assert_eq!(faulty(&journal), [1, 2, 3]);

        journal.restart_at(&log[2]);
        assert_eq!(faulty(&journal), [1, 3]);
    }

    #[test]
    fn only_unread_slots_are_unknown() {
        assert!(Traces::unknown(8).is_unknown());
        assert!(!Traces::default().is_unknown(), "a blank slot is known to be blank");
        assert!(!Traces { sectors: 8, ..Traces::default() }.is_unknown(), "something reaches to its end");
    }

    /// A one-sector entry is written to an unread slot of eight sectors.
    #[test]
    fn an_unread_slot_is_padded_only_during_expedited_work() {
        for is_expedited in [false, true] {
            let mut traces = Traces::unknown(8);
            assert_eq!(traces.begin(5, 1, is_expedited), if is_expedited { 8 } else { 1 });
            traces.written(true);
            assert_eq!(
                (traces.is_unknown(), traces.sectors),
                if is_expedited { (false, 1) } else { (true, 8) }
            );
        }
        let mut known = Traces { sectors: 8, ..Traces::default() };
        assert_eq!(known.begin(5, 1, false), 8);
    }

    /// Overwritten entries and empty slots do not count. An unread slot may hold any op.
    #[test]
    fn ops_before_the_oldest_entry_in_any_slot_are_cleared() {
        let mut journal = Journal::new(layout(4), &log(0)[0]);
        assert_eq!(journal.cleared(), 0, "nothing is there");
        for op in 5..=8_u64 {
            let traces = &mut journal.at_mut((op % 4) as u32).traces;
            assert_eq!(traces.begin(op, 1, false), 1);
            traces.written(true);
        }
        assert_eq!(journal.cleared(), 4);
        journal.at_mut(0).traces = Traces::unknown(2);
        assert_eq!(journal.cleared(), 0);
    }

    /// Interval ends depend only on the log after the checkpoint, not on the order in which it was learned.
    #[test]
    fn h36_the_op_limit_is_the_second_interval_end_after_a_checkpoint() {
        let layout = layout(64);
        let mut log = log(40);
        // Three such entries fill an interval by bytes.
        let size = u32::try_from(layout.interval_bytes() / 3 + 1).unwrap();
        for at in 1..log.len() {
            log[at].size = size.into();
            log[at].parent = log[at - 1].digest();
        }
        let mut journal = Journal::new(layout, &log[0]);
        assert_eq!(journal.op_limit(), 64, "nothing is known of what comes");
        log[1..].iter().for_each(|header| journal.append(*header, header.digest()));
        assert_eq!((journal.op_limit(), journal.op_limit_after(6), journal.op_limit_after(39)), (6, 12, 103));
        journal.base = 3;
        assert_eq!((journal.op_limit(), journal.has_slot_for(9), journal.has_slot_for(10)), (9, true, false));

        // A newer view's log arrives top first. The ends of the previous log do not apply to it.
        let mut journal = Journal::new(layout, &log[0]);
        log[1..].iter().for_each(|header| journal.append(*header, header.digest()));
        for at in 1..log.len() {
            log[at].view = 1.into();
            log[at].parent = log[at - 1].digest();
        }
        let suffix: Vec<EntryHeader> = log[20..].iter().rev().copied().collect();
        journal.install(&suffix, 0);
        assert_eq!(journal.op_limit(), 64);
        assert!(log[1..20].iter().rev().all(|header| journal.extend_down(*header)));
        assert_eq!(journal.op_limit(), 6);
    }

    #[test]
    fn h36_a_checkpoint_below_the_known_log_drops_no_header() {
        let log = log(29);
        for low in [12, 11, 10, 9] {
            let mut journal = knows_above(&log, low);
            journal.restart_at(&log[10]);
            assert_eq!((journal.base, journal.head), (10, 29), "low {low}");
            assert_eq!(journal.digest(29), Some(log[29].digest()));
        }
    }

    /// The checkpoint is below the known headers; then a suffix fills the gap.
    #[test]
    fn a_suffix_that_starts_right_above_the_checkpoint_is_fully_known() {
        let log = log(20);
        let mut journal = knows_above(&log, 10);
        journal.restart_at(&log[4]);
        let suffix: Vec<EntryHeader> = log[5..].iter().rev().copied().collect();
        journal.install(&suffix, 4);
        assert_eq!((journal.base, journal.low, journal.head), (4, 5, 20));
        assert_eq!(journal.header(5).map(|header| header.op.get()), Some(5));
    }

    /// The suffix of a longer log leaves a gap to our headers. The suffix that replaces it closes the gap.
    #[test]
    fn h14_a_later_suffix_relinks_headers_below_a_gap() {
        let log = log(40);
        let mut journal = knows_above(&log[..=20], 0);
        let suffix = |from: usize, to: usize| log[from..=to].iter().rev().copied().collect::<Vec<_>>();
        journal.install(&suffix(23, 30), 20);
        assert_eq!((journal.low, journal.head), (23, 30), "21 and 22 are not known");
        journal.install(&suffix(20, 27), 20);
        assert_eq!((journal.low, journal.head), (0, 27));
    }

    /// The old log is fully on disk, and the new view's log has a gap just above the executed op. No entry
    /// of the old log counts as durable in that gap.
    #[test]
    fn h32_truncated_entries_do_not_count_as_durable() {
        let before = log(20);
        let mut journal = knows_above(&before, 0);
        (1..=20).for_each(|op| journal.get_mut(op).unwrap().durable = Some(before[op as usize].digest()));
        assert_eq!(journal.durable_through(0), 20);
        let mut after = log(30);
        after[11].timestamp = 1.into();
        (12..=30).for_each(|op| after[op].parent = after[op - 1].digest());
        let suffix: Vec<EntryHeader> = after[23..].iter().rev().copied().collect();
        journal.install(&suffix, 10);
        assert_eq!((journal.low, journal.head, journal.durable_through(0)), (23, 30, 10));
    }

    #[test]
    fn a_checkpoint_of_another_log_or_beyond_the_head_resets_the_journal() {
        let log = log(29);
        let mut other = log[10];
        other.timestamp = 1.into();
        for low in [11, 10] {
            let mut journal = knows_above(&log, low);
            journal.restart_at(&other);
            assert_eq!((journal.base, journal.low, journal.head), (10, 10, 10), "low {low}");
            let is_known = |op| journal.get(op).is_some_and(|slot| slot.digest.is_some());
            assert!((11..30).all(|op| !is_known(op)), "nothing is left of the log before");
        }
        let mut journal = knows_above(&log[..20], 5);
        journal.restart_at(&log[25]);
        assert_eq!((journal.base, journal.low, journal.head), (25, 25, 25));
        assert_eq!(journal.op_limit(), 25 + 64, "nothing is known of what follows");
    }
}
