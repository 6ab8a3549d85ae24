//! The log in memory: which entries there are, which of them are durable here.
//!
//! The one law: **headers `low..=head` are known and linked by digest**; nothing else is believed. An op at or
//! below `base` (our durable checkpoint) may be overwritten; an op above `base + slots` has no place yet, and one behind
//! the second end of an [interval](crate::vsr::checkpoint::interval) after `base` is acknowledged by nobody.
//!
//! State of a slot, as `docs/protocol.md` has it: *reserved* (no entry known), *dirty* (known, not durable here),
//! *clean* (durable here), *faulty* (was here, is damaged). It is derived, never stored, so it can't be stale.

use alloc::vec::Vec;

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
    /// What the entry must be; known before its header when the entry above it is.
    pub(in crate::vsr) digest: Option<Digest>,
    pub(in crate::vsr) header: Option<EntryHeader>,
    /// The entry that lies on disk here, whole and flushed, whether or not it is still the right one.
    pub(in crate::vsr) durable: Option<Digest>,
    /// The entry that a write in flight will leave here. One write per slot at a time.
    pub(in crate::vsr) writing: Option<Digest>,
    /// The disk has something here that can't be read: it may have been acknowledged (H27).
    pub(in crate::vsr) faulty: bool,
    /// The whole entry, while somebody may want it soon.
    pub(in crate::vsr) entry: Option<SharedBuffer>,
    pub(in crate::vsr) traces: Traces,
}

/// What lies in a slot on the disk, whatever it is worth: an entry that is written over it leaves nothing of it.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::vsr) struct Traces {
    /// Sectors from the first on that may hold something.
    pub(in crate::vsr) sectors: u32,
    /// Those that the write in flight fills with its entry.
    pub(in crate::vsr) writing: u32,
    /// The op of the oldest entry of which something may be there; zero: not known.
    pub(in crate::vsr) op: u64,
    pub(in crate::vsr) writing_op: u64,
    /// Nobody has looked since the start: anything may be anywhere.
    unread: bool,
    /// Recovery found the first sector blank, and nothing has been written since.
    starts_blank: bool,
    /// The write in flight is no longer than its entry, and what may lie behind stays.
    leaves_rest: bool,
}

impl Traces {
    /// Of a slot that was not looked at: anything may be anywhere.
    pub(in crate::vsr) fn unknown(sectors: u32) -> Self {
        Self { sectors, unread: true, ..Self::default() }
    }

    /// Of a slot whose first sector is blank and whose other sectors were not read.
    pub(in crate::vsr) fn behind_blank_start(sectors: u32) -> Self {
        Self { starts_blank: true, ..Self::unknown(sectors) }
    }

    pub(in crate::vsr) fn starts_blank(&self) -> bool {
        self.starts_blank
    }

    /// Of one that was read as a whole.
    pub(in crate::vsr) fn seen(sectors: u32, op: u64) -> Self {
        Self { sectors, op, ..Self::default() }
    }

    pub(in crate::vsr) fn is_unknown(&self) -> bool {
        self.unread
    }

    /// An entry of so many sectors is to be written. Says how many are: nothing of what lay there stays behind it. Those
    /// beyond the entry are zeros, sealed like it, and nobody looks at them.
    ///
    /// Where nobody knows what lies there, that would be the whole slot, with each entry until the log has gone round: a
    /// replica that was just started would hold up all commits. So there it is done only in a `hurry`; otherwise
    /// scrubbing looks first.
    pub(in crate::vsr) fn begin(&mut self, op: u64, sectors: usize, hurry: bool) -> usize {
        (self.writing, self.writing_op) = (sectors as u32, op);
        self.leaves_rest = self.unread && !hurry;
        self.starts_blank = false;
        if self.leaves_rest { sectors } else { sectors.max(self.sectors as usize) }
    }

    /// A write ended.
    pub(in crate::vsr) fn written(&mut self, written: bool) {
        if written && !self.leaves_rest {
            (self.sectors, self.op, self.unread) = (self.writing, self.writing_op, false);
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
    pub(in crate::vsr) head: u64,
    pub(in crate::vsr) low: u64,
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
}

impl Journal {
    /// A journal whose log is one entry: `root`, which is durable as (part of) the checkpoint.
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
        (slot.header, slot.digest, slot.entry) = (Some(*root), Some(digest), None);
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
            let (durable, writing, faulty) = (slot.durable.take(), slot.writing.take(), slot.faulty);
            *slot = Slot { op, durable, writing, faulty, traces: slot.traces, ..Slot::default() };
        }
        slot
    }

    /// Of no entry up to this op the disk holds anything in the log.
    pub(in crate::vsr) fn cleared(&self) -> u64 {
        let filled = self.slots.iter().filter(|slot| slot.traces.sectors > 0);
        filled.map(|slot| slot.traces.op.saturating_sub(1)).min().unwrap_or(0)
    }

    /// The wall: the last op that may be acknowledged before the checkpoint after this one is durable. It has a place in a log
    /// of this size, and no more than one interval ends before it. Peers say which checkpoint they have, and may say any
    /// number: of one that is older than ours the wall may be lower.
    pub(in crate::vsr) fn wall_after(&self, checkpoint: u64) -> u64 {
        let last = checkpoint.saturating_add(self.slots());
        self.ends.second_after(checkpoint).map_or(last, |end| end.min(last))
    }

    /// Our own wall.
    pub(in crate::vsr) fn wall(&self) -> u64 {
        self.wall_after(self.base)
    }

    /// Whether the log may go on with an op.
    pub(in crate::vsr) fn has_room(&self, op: u64) -> bool {
        op > self.base && op <= self.wall()
    }

    /// Whether an op has a place: everything it would overwrite is checkpointed.
    pub(in crate::vsr) fn has_place(&self, op: u64) -> bool {
        op > self.base && op <= self.base.saturating_add(self.slots())
    }

    /// Counts the intervals of what is known of the log behind the checkpoint.
    fn count_ends(&mut self) {
        let goes_on = |(op, digest)| op >= self.base && self.digest(op) == Some(digest);
        if !self.ends.last().is_some_and(goes_on) {
            // That there are headers up to the checkpoint shows in its own, or in that of the entry behind it.
            let root = self.digest(self.base).or_else(|| Some(self.header(self.base + 1)?.parent));
            // Of a log that does not reach down to the checkpoint no end is known, least of all those of the log before.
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

    pub(in crate::vsr) fn digest(&self, op: u64) -> Option<Digest> {
        self.header(op)?;
        self.get(op)?.digest
    }

    /// Appends a header that links to the head. The caller checked that it has [room](Self::has_room).
    pub(in crate::vsr) fn append(&mut self, header: EntryHeader, digest: Digest) {
        let op = header.op.get();
        assert!(
            op == self.head + 1 && self.has_place(op),
            "op {op} on head {} base {}",
            self.head,
            self.base
        );
        assert_eq!(Some(header.parent), self.digest(self.head), "the chain is never broken (I09)");
        self.know(header, digest);
        self.head = op;
        self.low = self.low.max((op + 1).saturating_sub(self.slots()));
        self.count_ends();
    }

    /// Notes what an op's entry is.
    fn know(&mut self, header: EntryHeader, digest: Digest) {
        let slot = self.place_mut(header.op.get());
        if slot.digest != Some(digest) {
            slot.entry = None;
        }
        (slot.header, slot.digest) = (Some(header), Some(digest));
    }

    /// Links a header below the lowest known one. Refused unless it is the very one that the chain asks for.
    pub(in crate::vsr) fn extend_down(&mut self, header: EntryHeader) -> bool {
        let Some(parent) = self.header(self.low).map(|lowest| lowest.parent) else { return false };
        let digest = header.digest();
        let op = header.op.get();
        if op + 1 != self.low || digest != parent || !self.has_place(op) {
            return false;
        }
        self.know(header, digest);
        self.low = op;
        self.relink();
        self.count_ends();
        true
    }

    /// Goes on downwards along headers that are known already, as far as they link. Otherwise a log that a new view
    /// has cut off from what is below it never counts as durable, though all of it is here: what was executed is
    /// not asked for again.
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

    /// Makes `suffix` (descending) the newest part of the log: what is above it is forgotten, what is below it
    /// stays when it links, and is forgotten above `committed` when it does not (H06, H14).
    /// What lies on disk is remembered, so that a header which comes again finds its entry.
    pub(in crate::vsr) fn install(&mut self, suffix: &[EntryHeader], committed: u64) {
        let (first, last) = (suffix[0], suffix[suffix.len() - 1]);
        let (head, lowest) = (first.op.get(), last.op.get());
        let links =
            lowest > self.low && lowest <= self.head + 1 && self.digest(lowest - 1) == Some(last.parent);
        for op in self.low..=self.head {
            if op > head || op >= lowest || (!links && op > committed) {
                self.forget_unless(op, suffix);
            }
        }
        let base = self.base;
        for header in suffix.iter().filter(|header| header.op.get() > base) {
            self.know(*header, header.digest());
        }
        self.head = head;
        if !links {
            let base_known = self.get(self.base).is_some_and(|slot| slot.header.is_some());
            self.low = lowest.max(if base_known { self.base } else { self.base + 1 });
        }
        self.low = self.low.max((head + 1).saturating_sub(self.slots()));
        // What lies right below the suffix may be known, and not have been linked to what was the log before.
        self.relink();
        self.count_ends();
    }

    fn forget_unless(&mut self, op: u64, suffix: &[EntryHeader]) {
        let kept = suffix.iter().find(|header| header.op.get() == op).map(EntryHeader::digest);
        let Some(slot) = self.get_mut(op) else { return };
        if kept.is_none() || slot.digest != kept {
            (slot.header, slot.digest, slot.entry) = (None, None, None);
        }
    }

    /// Entries that the disk refused are not written any more once a checkpoint holds what they did: nobody else would let go of
    /// them. (Found by the simulator: seeds 1549 and 2483.)
    pub(in crate::vsr) fn let_go_below(&mut self, op: u64) {
        let old = self.slots.iter_mut().filter(|slot| slot.op < op && slot.writing.is_none());
        old.for_each(|slot| slot.entry = None);
    }

    /// A checkpoint came from a peer: the log goes on beyond it, or begins anew with its entry. What lies above may have
    /// been acknowledged here, and stays unless it is of another log (H36), also where headers in between are missing:
    /// whoever forgets it votes as if it had never been.
    pub(in crate::vsr) fn restart_at(&mut self, root: &EntryHeader) {
        let (op, digest) = (root.op.get(), root.digest());
        self.base = op;
        let goes_on = if op >= self.low {
            self.digest(op) == Some(digest)
        } else {
            self.low > op + 1 || self.header(self.low).is_some_and(|lowest| lowest.parent == digest)
        };
        if !goes_on {
            for slot in &mut self.slots {
                (slot.header, slot.digest, slot.entry) = (None, None, None);
            }
            self.set_root(root);
            (self.head, self.low) = (op, op);
        }
        // Nobody executes these any more, nor lets go of them.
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
            (header.op, header.parent) = (op.into(), log[log.len() - 1].digest());
            log.push(header);
        }
        log
    }

    /// A journal that knows of `log` what is above `low`, and nothing below.
    fn knows_above(log: &[EntryHeader], low: usize) -> Journal {
        let mut journal = Journal::new(layout(64), &log[0]);
        let suffix: Vec<EntryHeader> = log[low..].iter().rev().copied().collect();
        journal.install(&suffix, 0);
        journal
    }

    #[test]
    fn nothing_is_known_of_a_slot_that_was_not_looked_at_and_of_no_other() {
        assert!(Traces::unknown(8).is_unknown());
        assert!(!Traces::default().is_unknown(), "a blank slot is known to be blank");
        assert!(!Traces { sectors: 8, ..Traces::default() }.is_unknown(), "something reaches to its end");
    }

    /// An entry of one sector over eight of which nobody knows what they hold.
    #[test]
    fn only_a_hurry_writes_over_what_nobody_has_looked_at() {
        for hurry in [false, true] {
            let mut traces = Traces::unknown(8);
            assert_eq!(traces.begin(5, 1, hurry), if hurry { 8 } else { 1 });
            traces.written(true);
            assert_eq!((traces.is_unknown(), traces.sectors), if hurry { (false, 1) } else { (true, 8) });
        }
        let mut known = Traces { sectors: 8, ..Traces::default() };
        assert_eq!(known.begin(5, 1, false), 8);
    }

    /// What was written over counts no more; what is empty never did; of a slot that was not looked at nothing is known.
    #[test]
    fn cleared_is_what_lies_before_the_oldest_entry_in_any_slot() {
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

    /// Where the ends are follows from the log from the checkpoint on: it is the same however that became known.
    #[test]
    fn h36_the_wall_is_the_second_end_after_a_checkpoint() {
        let layout = layout(64);
        let mut log = log(40);
        // Three such entries are an interval by their bytes.
        let size = u32::try_from(layout.interval_bytes() / 3 + 1).unwrap();
        for at in 1..log.len() {
            (log[at].size, log[at].parent) = (size.into(), log[at - 1].digest());
        }
        let mut journal = Journal::new(layout, &log[0]);
        assert_eq!(journal.wall(), 64, "nothing is known of what comes");
        log[1..].iter().for_each(|header| journal.append(*header, header.digest()));
        assert_eq!((journal.wall(), journal.wall_after(6), journal.wall_after(39)), (6, 12, 103));
        journal.base = 3;
        assert_eq!((journal.wall(), journal.has_room(9), journal.has_room(10)), (9, true, false));

        // Of the log of a newer view the upper part comes first, and what was known of the log before says nothing of it.
        let mut journal = Journal::new(layout, &log[0]);
        log[1..].iter().for_each(|header| journal.append(*header, header.digest()));
        for at in 1..log.len() {
            (log[at].view, log[at].parent) = (1.into(), log[at - 1].digest());
        }
        let suffix: Vec<EntryHeader> = log[20..].iter().rev().copied().collect();
        journal.install(&suffix, 0);
        assert_eq!(journal.wall(), 64);
        assert!(log[1..20].iter().rev().all(|header| journal.extend_down(*header)));
        assert_eq!(journal.wall(), 6);
    }

    #[test]
    fn h36_a_checkpoint_below_the_known_part_of_the_log_costs_none_of_it() {
        let log = log(29);
        for low in [12, 11, 10, 9] {
            let mut journal = knows_above(&log, low);
            journal.restart_at(&log[10]);
            assert_eq!((journal.base, journal.head), (10, 29), "low {low}");
            assert_eq!(journal.digest(29), Some(log[29].digest()));
        }
    }

    /// A checkpoint lies below what is known of the log; then a suffix brings all that lies between.
    #[test]
    fn a_suffix_that_begins_right_above_the_checkpoint_is_known_as_a_whole() {
        let log = log(20);
        let mut journal = knows_above(&log, 10);
        journal.restart_at(&log[4]);
        let suffix: Vec<EntryHeader> = log[5..].iter().rev().copied().collect();
        journal.install(&suffix, 4);
        assert_eq!((journal.base, journal.low, journal.head), (4, 5, 20));
        assert_eq!(journal.header(5).map(|header| header.op.get()), Some(5));
    }

    /// The headers of a longer log did not reach down to what is here; that log is given up, and those of the next one do.
    #[test]
    fn h14_what_one_suffix_was_not_linked_to_the_next_one_is() {
        let log = log(40);
        let mut journal = knows_above(&log[..=20], 0);
        let suffix = |from: usize, to: usize| log[from..=to].iter().rev().copied().collect::<Vec<_>>();
        journal.install(&suffix(23, 30), 20);
        assert_eq!((journal.low, journal.head), (23, 30), "21 and 22 are not known");
        journal.install(&suffix(20, 27), 20);
        assert_eq!((journal.low, journal.head), (0, 27));
    }

    /// All of the log before is on the disk, and the one of the new view is not known right above what was executed: nothing
    /// of the log before counts there.
    #[test]
    fn h32_what_a_new_view_cut_off_is_not_said_to_have_been_durable() {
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
    fn a_checkpoint_of_another_log_or_beyond_the_head_begins_it_anew() {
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
        assert_eq!(journal.wall(), 25 + 64, "nothing is known of what follows");
    }
}
