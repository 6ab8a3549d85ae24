//! Exhaustive tests of recovery: every possible content of a three-slot log after a crash, with every
//! possible superblock, against the rules of `docs/internals/vsr/startup.md` and decision 6. The tests know
//! by construction which entries belong to the log. The code under test has only digests and links.

use alloc::vec;
use core::fmt;

use super::*;
use crate::shard::limits::Limits;
use crate::shard::membership::Members;
use crate::store::superblock::ShardConfig;
use crate::types::{ClusterId, ReplicaId, ShardId};

const SLOTS: u64 = 3;
/// The checkpoint. The slots hold the ops after it.
const BASE: u64 = 3;
const OPS: RangeInclusive<u64> = BASE + 1..=BASE + SLOTS;
const LOG_VIEW: u64 = 4;

/// The contents of an op's slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holds {
    Blank,
    Torn,
    Corrupt,
    /// The log's entry for this op, written when the log was durable up to `witness`.
    TheEntry {
        witness: u64,
    },
    /// An older view's entry that a view change truncated. `linked`: its parent is the log's previous
    /// entry.
    CutOff {
        linked: bool,
    },
    /// An entry of a newer view's log that was being installed.
    Newer,
    /// A torn write of such an entry.
    TornByNewer,
    /// The entry from one wrap of the log earlier.
    Old,
}

/// The disk state that recovery finds.
struct Case {
    /// The true log from the checkpoint on, as a primary would report it.
    log: Vec<EntryHeader>,
    /// The ops in the superblock's suffix, with which `LOG_VIEW` started.
    suffix: RangeInclusive<u64>,
    witness: u64,
    holds: [Holds; SLOTS as usize],
}

/// Prints only what distinguishes cases.
impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { log, suffix, witness, holds } = self;
        let made_in = log[(suffix.end() - BASE) as usize].view;
        write!(f, "{holds:?}, the view began with {suffix:?} of view {made_in}, witness {witness}")
    }
}

fn entry(op: u64, view: u64, parent: Digest) -> EntryHeader {
    let mut header = config().root();
    (header.op, header.view, header.parent) = (op.into(), view.into(), parent);
    header
}

fn config() -> ShardConfig {
    ShardConfig {
        cluster: ClusterId(1),
        shard: ShardId(1),
        replica: ReplicaId(0),
        pipeline: 1,
        sessions: 1,
        window: 1,
        layout: Layout { wal_slots: 3, slot_sectors: 1, block_sectors: 1, blocks_max: 1, grid_step: 1 },
        limits: Limits::tiny(),
    }
}

/// A log whose ops up to `began_with` were created in view `made_in`, and the rest in `LOG_VIEW`.
fn log(began_with: u64, made_in: u64) -> Vec<EntryHeader> {
    let mut log = vec![entry(BASE, 1, Digest::ZERO)];
    for op in OPS {
        let view = if op <= began_with { made_in } else { LOG_VIEW };
        log.push(entry(op, view, log[log.len() - 1].digest()));
    }
    log
}

impl Case {
    fn holds(&self, op: u64) -> Holds {
        self.holds[(op - BASE - 1) as usize]
    }

    fn entry(&self, op: u64) -> &EntryHeader {
        &self.log[(op - BASE) as usize]
    }

    fn found(&self) -> Vec<SlotFound> {
        let mut found = vec![SlotFound::Blank; SLOTS as usize];
        for op in OPS {
            let before = self.entry(op - 1).digest();
            found[(op % SLOTS) as usize] = match self.holds(op) {
                Holds::Blank => SlotFound::Blank,
                Holds::Torn => SlotFound::Torn { op, view: LOG_VIEW },
                Holds::TornByNewer => SlotFound::Torn { op, view: LOG_VIEW + 1 },
                Holds::Corrupt => SlotFound::Faulty(None),
                Holds::TheEntry { witness } => SlotFound::Entry { header: *self.entry(op), witness },
                // Its witness refers to another log.
                Holds::CutOff { linked } => {
                    let parent = if linked { before } else { Digest::of(b"another") };
                    SlotFound::Entry { header: entry(op, 1, parent), witness: BASE + SLOTS }
                }
                Holds::Newer => {
                    SlotFound::Entry { header: entry(op, LOG_VIEW + 1, before), witness: BASE + SLOTS }
                }
                Holds::Old => {
                    SlotFound::Entry { header: entry(op - SLOTS, 1, Digest::ZERO), witness: op - SLOTS - 1 }
                }
            };
        }
        found
    }

    fn superblock(&self) -> Superblock {
        let mut superblock = Superblock::format(config(), Members::first(3, 2).expect("three are"));
        superblock.checkpoint.header = self.log[0];
        (superblock.view, superblock.log_view) = (LOG_VIEW, LOG_VIEW);
        superblock.witness = self.witness;
        superblock.suffix = self.suffix.clone().rev().map(|op| *self.entry(op)).collect();
        superblock
    }

    fn is_here(&self, op: u64) -> bool {
        matches!(self.holds(op), Holds::TheEntry { .. })
    }

    /// The provable head: the suffix, plus the view's entries that are present without a gap.
    fn end(&self) -> u64 {
        let began_with = *self.suffix.end();
        (began_with + 1..=*OPS.end()).take_while(|op| self.is_here(*op)).last().unwrap_or(began_with)
    }

    /// Whether a present entry certainly belongs to the log: it was created after the view started, or the
    /// superblock or the next entry references it.
    fn is_surely_ours(&self, op: u64) -> bool {
        let (lowest, highest) = (*self.suffix.start(), *self.suffix.end());
        op > highest || (op + 1..lowest).all(|above| self.is_here(above))
    }

    /// Whether a witness shows that this op was once durable here. Ops from the first entry of a newer view
    /// on do not count, because a quorum had dropped them.
    fn was_seen(&self, op: u64) -> bool {
        let is_newer = |op| matches!(self.holds(op), Holds::Newer | Holds::TornByNewer);
        let given_up = OPS.clone().any(|newer| newer <= op && is_newer(newer));
        let by_an_entry = OPS.clone().any(|other| match self.holds(other) {
            Holds::TheEntry { witness } => witness >= op && self.is_surely_ours(other),
            _ => false,
        });
        !given_up && (self.witness >= op || by_an_entry)
    }

    /// Whether this replica may have acknowledged an op, which requires all ops up to it to have been
    /// durable.
    fn may_be_acknowledged(&self, op: u64) -> bool {
        (BASE + 1..=op).all(|op| self.is_here(op) || self.holds(op) == Holds::Corrupt || self.was_seen(op))
    }
}

/// Runs a check on every possible case.
fn for_every_start(check: impl Fn(&Case, &Reopened)) {
    let mut holds = vec![Holds::Blank, Holds::Torn, Holds::Corrupt, Holds::Old];
    holds.extend([Holds::Newer, Holds::TornByNewer]);
    holds.extend([true, false].map(|linked| Holds::CutOff { linked }));
    holds.extend((BASE..=*OPS.end()).map(|witness| Holds::TheEntry { witness }));
    let mut starts = 0;
    for (highest, made_in) in (BASE..=*OPS.end()).flat_map(|highest| [(highest, 2), (highest, LOG_VIEW)]) {
        let log = log(highest, made_in);
        for (lowest, witness) in (BASE..=highest).flat_map(|low| (BASE..=*OPS.end()).map(move |w| (low, w))) {
            for number in 0..holds.len().pow(3) {
                let slot = |at: u32| holds[number / holds.len().pow(at) % holds.len()];
                let (log, suffix) = (log.clone(), lowest..=highest);
                let case = Case { log, suffix, witness, holds: [slot(0), slot(1), slot(2)] };
                check(&case, &Reopened::decide(&case.superblock(), &case.found()));
                starts += 1;
            }
        }
    }
    assert_eq!(starts, 2 * 10 * 4 * 12_usize.pow(3));
}

/// A corrupt next slot suffices, even above an op that was never here and beyond which nothing was
/// acknowledged. The slot may have held the only witness of a lost write.
#[test]
fn h24_the_head_is_uncertain_exactly_when_later_entries_may_be_lost() {
    for_every_start(|case, reopened| {
        let next = case.end() + 1;
        let damaged = OPS.contains(&next) && case.holds(next) == Holds::Corrupt;
        let lost = (next..=*OPS.end()).any(|op| case.was_seen(op));
        assert_eq!(reopened.is_certain(), !damaged && !lost, "{case:?}");
        // A certain head claims that the replica never had the next op.
        let silent = !reopened.is_certain() || !OPS.contains(&next) || !case.may_be_acknowledged(next);
        assert!(silent, "{case:?}");
    });
}

/// Power failed after a transfer from a later view, before that view reached the superblock. The entries
/// after the checkpoint belong to the abandoned log, so nothing was lost.
#[test]
fn h24_an_older_views_log_after_a_newer_checkpoint_leaves_the_head_certain() {
    let mut case = Case { log: log(BASE, 2), suffix: BASE..=BASE, witness: BASE, holds: [Holds::Blank; 3] };
    let seen = *OPS.end();
    case.holds = [Holds::TheEntry { witness: BASE }, Holds::TheEntry { witness: seen }, Holds::Blank];
    assert!(!Reopened::decide(&case.superblock(), &case.found()).is_certain(), "this is a lost write");
    let mut superblock = case.superblock();
    superblock.checkpoint.header.view = (LOG_VIEW + 1).into();
    superblock.suffix = vec![superblock.checkpoint.header];
    let reopened = Reopened::decide(&superblock, &case.found());
    assert_eq!((reopened.is_certain(), reopened.journal.head, reopened.ours_through), (true, BASE, BASE));
}

#[test]
fn h25_recovery_loads_the_log_of_its_view_without_truncated_entries() {
    for_every_start(|case, Reopened { journal, .. }| {
        assert_eq!(journal.head, case.end(), "{case:?}");
        for op in journal.low..=journal.head {
            assert_eq!(journal.header(op), Some(case.entry(op)), "{case:?}");
        }
        let unknown = (BASE + 1..journal.low).all(|op| op < *case.suffix.start());
        assert!(unknown, "the superblock names it: {case:?}");
    });
}

/// What the replica reports for each op once it knows all headers, from a primary or from repair.
#[test]
fn h27_an_entry_is_reported_absent_exactly_if_it_was_never_stored() {
    for_every_start(|case, reopened| {
        let mut journal = Journal::new(config().layout, &case.log[0]);
        for slot in 0..SLOTS as u32 {
            let found = reopened.journal.at(slot);
            (journal.at_mut(slot).durable, journal.at_mut(slot).faulty) = (found.durable, found.faulty);
        }
        let headers: Vec<EntryHeader> = case.log.iter().rev().copied().collect();
        journal.install(&headers, BASE);
        for op in OPS {
            let expected = match case.holds(op) {
                Holds::TheEntry { .. } => SlotState::Clean,
                Holds::Corrupt => SlotState::Faulty,
                _ if case.was_seen(op) => SlotState::Faulty,
                _ => SlotState::Dirty,
            };
            let state = journal.get(op).expect("told").state();
            assert_eq!(state, expected, "op {op} of {case:?}");
            assert!(state != SlotState::Dirty || !case.may_be_acknowledged(op), "op {op} of {case:?}");
        }
    });
}

/// Whatever lies behind a blank first sector that recovery does not read past, the outcome is the same.
#[test]
fn h24_the_unread_part_of_a_blank_slot_changes_no_decision() {
    let outcome = |reopened: &Reopened| {
        let journal = &reopened.journal;
        let states =
            Vec::from_iter((BASE + 1..=journal.head).map(|op| journal.at(journal.slot_of(op)).state()));
        (
            reopened.is_certain(),
            journal.head,
            journal.low,
            reopened.ours_through.min(journal.head + 1),
            states,
        )
    };
    let compared = core::cell::Cell::new(0);
    for_every_start(|case, reopened| {
        let is_skipped =
            |op: &u64| case.holds(*op) == Holds::Blank && !reopened.depends_on_rest_of((op % SLOTS) as u32);
        for op in OPS.filter(is_skipped) {
            assert!(!case.may_be_acknowledged(op), "op {op} of {case:?}");
            let torn = |view| SlotFound::Torn { op, view };
            for hidden in [torn(LOG_VIEW), torn(LOG_VIEW + 1), SlotFound::Faulty(None)] {
                let mut found = case.found();
                found[(op % SLOTS) as usize] = hidden;
                let informed = Reopened::decide(&case.superblock(), &found);
                assert_eq!(outcome(&informed), outcome(reopened), "{hidden:?} at op {op} of {case:?}");
                compared.set(compared.get() + 1);
            }
        }
    });
    assert!(compared.get() > 1_000, "{compared:?}");
}
