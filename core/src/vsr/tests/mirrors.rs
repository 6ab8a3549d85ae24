//! The entry of a handover, and what a data file keeps when it is forked or becomes a mirror.

use super::*;
use crate::fork::{self, ForkError};
use crate::shard::lineage::{Fork, ForkPlan, MirrorTerms, Survivor};
use crate::store::rotation::{self, DataFile};
use crate::vsr::mirror::commit_in_handover;
use crate::wire::entry::Requests;

/// The last op with commands in these tests. The checkpoint is at op 16.
const LAST: u64 = 26;

/// The data file of a stopped replica.
#[derive(Clone, PartialEq)]
struct File {
    bytes: Vec<u8>,
    /// The writes that succeed before the process is killed.
    writes_left: usize,
}

impl DataFile for File {
    fn size(&mut self) -> Result<u64, DiskError> {
        Ok(self.bytes.len() as u64)
    }

    fn read(&mut self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        into.copy_from_slice(&self.bytes[offset as usize..][..into.len()]);
        Ok(())
    }

    fn write(&mut self, offset: u64, sectors: &[u8]) -> Result<(), DiskError> {
        self.writes_left = self.writes_left.checked_sub(1).ok_or(DiskError::Write)?;
        self.bytes[offset as usize..][..sectors.len()].copy_from_slice(sectors);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}

impl File {
    fn of(stored: Stored) -> Self {
        Self { bytes: stored.file, writes_left: usize::MAX }
    }

    /// Makes it a mirror, and returns the op at which a promotion would fork it.
    fn convert(&mut self, terms: &MirrorTerms) -> Result<u64, ForkError> {
        fork::make_mirror_on(self, None, terms)?;
        let mirror = Stored::started(self.bytes.clone());
        Ok(mirror.one.mirror_progress().expect("it is a mirror").durable)
    }

    fn assess(&mut self) -> Survivor {
        fork::assess(None, &mut |offset, into| self.read(offset, into).is_ok()).unwrap()
    }

    fn is_ahead(&mut self, terms: &MirrorTerms) -> bool {
        fork::is_ahead(&None, &mut |offset, into| self.read(offset, into).is_ok(), &terms.forks).unwrap()
    }

    #[track_caller]
    fn assert_refused_and_unchanged(&self, terms: &MirrorTerms) {
        let mut copy = self.clone();
        assert_eq!(copy.convert(terms), Err(ForkError::Ahead));
        assert!(copy == *self, "the file has changed");
    }
}

fn new_members() -> Members {
    voters(3).handed_to(&[3, 4, 5].map(ReplicaId)).unwrap()
}

/// A backup that has the entry of a handover on disk, and does not know whether that is committed.
fn with_handover(stated_commit: u64) -> Stored {
    let mut stored = Stored::at(LAST);
    append(&mut stored.one, &request(RequestKind::Reconfigure, stated_commit, 0, &encoded(&new_members())));
    stored.act(|one, effects| one.write_entry(LAST + 1, effects));
    stored.settle();
    stored
}

fn mirror() -> File {
    let mut file = File::of(with_handover(LAST));
    fork::make_mirror(&mut file, None, &[]).unwrap();
    file
}

fn after_switch() -> MirrorTerms {
    MirrorTerms { handed_over: Some(0), ..MirrorTerms::default() }
}

fn after_recovery(op: u64) -> MirrorTerms {
    let plan = ForkPlan::from_parts(Fork::new(ShardId(1), op, ClusterId(9)), None, ReplicaId(100), 3);
    MirrorTerms { forks: vec![plan.unwrap()], ..MirrorTerms::default() }
}

fn after_rejoin(op: u64) -> MirrorTerms {
    MirrorTerms { saved_forks: 1, ..after_recovery(op) }
}

#[test]
fn a_handover_waits_for_earlier_commits_and_has_an_entry_to_itself() {
    let mut one = serving();
    want_entry(&mut one);
    one.propose_members(&new_members()).unwrap();
    one.enqueue(Pending::Expire { client: 2, session: 2 });
    one.build_entries(&mut vec![]);
    assert_eq!(one.journal.head, 2);
    assert!(one.is_handover_next());

    one.commit_max = 2;
    one.build_entries(&mut vec![]);
    assert_eq!(one.journal.head, 3);

    let entry = one.journal.get(3).unwrap().entry.clone().unwrap();
    assert_eq!(commit_in_handover(&entry, &one.members), Some(2));
    assert_eq!(Requests::new(&entry[ENTRY_HEADER..]).count(), 1);
}

#[test]
fn a_member_that_has_only_acknowledged_a_handover_keeps_every_command() {
    assert_eq!(File::of(with_handover(LAST)).convert(&after_switch()), Ok(LAST));
}

#[test]
fn a_sealed_member_keeps_its_whole_log_also_under_an_older_primary() {
    for stated_commit in [LAST, 0] {
        let mut stored = with_handover(stated_commit);
        stored.one.commit_max = LAST + 1;
        stored.act(One::execute_committed);
        stored.settle();
        assert_eq!(File::of(stored).convert(&after_switch()), Ok(LAST + 1));
    }
}

#[test]
fn a_member_that_has_lagged_keeps_only_what_is_certainly_committed() {
    let pipeline = u64::from(config(0).pipeline);
    assert_eq!(File::of(Stored::at(LAST)).convert(&after_switch()), Ok(LAST - pipeline));
}

#[test]
fn a_conversion_that_is_killed_at_any_write_keeps_as_much_when_it_is_repeated() {
    let original = File::of(with_handover(LAST));
    for (terms, kept) in [(after_switch(), LAST), (after_rejoin(22), 22), (after_rejoin(10), 0)] {
        let completes = |writes_left| {
            let mut file = File { writes_left, ..original.clone() };
            let first = fork::make_mirror_on(&mut file, None, &terms);
            file.writes_left = usize::MAX;
            assert_eq!(file.convert(&terms), Ok(kept), "killed after {writes_left} writes");
            first.is_ok()
        };
        assert!((0..100).any(completes));
    }
}

#[test]
fn a_member_is_not_cut_back_for_a_handover_that_states_no_commit() {
    File::of(with_handover(0)).assert_refused_and_unchanged(&after_switch());
}

#[test]
fn a_member_is_not_cut_back_without_a_handover_or_a_rejoin() {
    let file = File::of(Stored::at(LAST));
    for terms in [MirrorTerms::default(), after_recovery(10), after_recovery(LAST)] {
        file.assert_refused_and_unchanged(&terms);
    }
}

#[test]
fn a_rejoin_cuts_back_only_a_settled_file_that_keeps_its_checkpoint() {
    let mut file = File::of(with_handover(LAST));
    let (_, superblock) = crate::offline::open(&mut |offset, into| file.read(offset, into).is_ok()).unwrap();
    let checkpoint = &superblock.checkpoint.header;

    file.assert_refused_and_unchanged(&after_rejoin(22).for_file(checkpoint, false));
    file.assert_refused_and_unchanged(&after_rejoin(10).for_file(checkpoint, true));
    assert_eq!(file.convert(&after_rejoin(22).for_file(checkpoint, true)), Ok(22));
}

#[test]
fn a_mirror_that_is_ahead_of_a_fork_is_neither_changed_nor_deleted() {
    let mut file = mirror();
    for terms in [after_recovery(10), after_recovery(LAST - 1), after_rejoin(LAST - 1)] {
        file.assert_refused_and_unchanged(&terms);
        assert!(file.is_ahead(&terms));
    }
}

#[test]
fn a_damaged_slot_does_not_hide_that_a_mirror_is_ahead() {
    let mut file = mirror();
    file.bytes[config(0).layout.slot_offset(21) as usize] ^= 1;
    file.assert_refused_and_unchanged(&after_recovery(20));
}

#[test]
fn a_mirror_that_is_not_ahead_follows_a_fork_with_its_whole_log() {
    let mut file = mirror();
    assert!(!file.is_ahead(&after_recovery(LAST)));
    assert_eq!(file.convert(&after_recovery(LAST)), Ok(LAST));
}

#[test]
fn a_file_of_an_abandoned_history_does_not_fit_a_later_fork() {
    let survivor = |highest, head| Survivor {
        highest: ReplicaId(highest),
        head,
        committed: head,
        ..Survivor::default()
    };
    let shard = config(0);
    let plan = |source: &Survivor, highest, earlier: &[ForkPlan]| {
        ForkPlan::new((shard.shard, shard.cluster), source, ReplicaId(highest), 3, earlier).unwrap()
    };
    let earlier = [plan(&survivor(2, 10), 2, &[])];
    let abandoned = survivor(2, 40);
    let current = survivor(102, 30);

    assert!(plan(&current, 102, &earlier).fits(&current, &earlier));
    assert!(!plan(&current, 102, &earlier).fits(&abandoned, &earlier));
    assert!(plan(&abandoned, 102, &earlier).fits(&abandoned, &earlier));
}

/// A recovery whose source has the log of `source`, and knows only op 20 to be committed.
fn after_recovery_from(source: &mut File) -> MirrorTerms {
    let mut terms = after_recovery(20);
    terms.forks[0].tail = source.assess().tail;
    terms
}

#[test]
fn a_mirror_follows_a_recovery_that_keeps_its_entries_after_the_fork_op() {
    for mut source in [File::of(Stored::at(LAST)), File::of(with_handover(LAST))] {
        assert_eq!(mirror().convert(&after_recovery_from(&mut source)), Ok(LAST));
    }
    mirror().assert_refused_and_unchanged(&after_recovery_from(&mut File::of(Stored::at(LAST - 1))));
}

#[test]
fn another_entry_with_the_same_op_is_not_kept() {
    let terms = after_recovery_from(&mut File::of(with_handover(LAST)));
    let mut other = File::of(with_handover(0));
    assert!(other.is_ahead(&terms));
    assert_eq!(fork::apply(&mut other, None, None, &terms.forks[0]), Err(ForkError::Changed));
}

#[test]
fn a_source_may_have_grown_since_it_was_assessed() {
    let terms = after_recovery_from(&mut File::of(Stored::at(LAST - 1)));
    assert_eq!(fork::apply(&mut File::of(Stored::at(LAST)), None, None, &terms.forks[0]), Ok(()));
}

#[test]
fn a_mirror_that_becomes_a_member_stays_a_source_at_every_write() {
    let forks = after_recovery(LAST).forks;
    let completes = |writes_left| {
        let mut file = File { writes_left, ..mirror() };
        let first = fork::make_successor(&mut file, None, None, ReplicaId(101), &forks);
        assert_eq!(file.assess().committed, LAST);

        file.writes_left = usize::MAX;
        assert_eq!(fork::make_successor(&mut file, None, None, ReplicaId(101), &forks), Ok(true));
        assert_eq!(file.assess().replica, ReplicaId(101));
        first.is_ok()
    };
    assert!((0..10).any(completes));
}

#[test]
fn a_file_with_lost_or_uncommitted_entries_does_not_become_a_member() {
    for (original, op) in [(mirror(), LAST - 1), (File::of(Stored::at(LAST)), LAST)] {
        let mut file = original.clone();
        assert_eq!(
            fork::make_successor(&mut file, None, None, ReplicaId(101), &after_recovery(op).forks),
            Ok(false)
        );
        assert!(file == original, "the file has changed");
    }
}

#[test]
fn a_new_member_that_lags_is_a_worse_source_than_a_file_from_before_its_fork() {
    let forks = after_recovery(20).forks;
    let rank =
        |highest, head| Survivor { highest: ReplicaId(highest), head, ..Survivor::default() }.rank(&forks);
    assert!(rank(102, 19) < rank(2, 20));
    assert!(rank(102, 21) > rank(2, 30));
}

#[test]
fn a_rejoin_keeps_the_log_up_to_the_entry_that_the_promotion_names() {
    let mut terms = after_rejoin(LAST);
    terms.forks[0].tail = mirror().assess().tail;
    assert_eq!(File::of(Stored::at(LAST)).convert(&terms), Ok(LAST));
}

/// A backup that knows its whole log to be committed, and cannot read op 24. Its last entry is from this view.
fn with_gap(view: u64) -> File {
    let stored = Stored::at(LAST);
    let mut last = *stored.one.journal.header(LAST).unwrap();
    let mut below = *stored.one.journal.header(LAST - 1).unwrap();
    below.view = view.into();
    last.view = view.into();
    last.parent = below.digest();

    let mut file = File::of(stored);
    let changed = rotation::change(&mut file, |new| {
        new.view = view;
        new.log_view = view;
        new.commit = LAST;
        new.suffix = vec![last, below];
    });
    changed.unwrap();
    file.bytes[config(0).layout.slot_offset(24) as usize] ^= 1;
    file
}

#[test]
fn a_fork_keeps_the_entries_before_a_gap_also_if_it_is_killed_at_any_write() {
    let mut original = with_gap(0);
    let survivor = original.assess();
    assert_eq!((survivor.head, survivor.committed), (23, 23));

    let plan = after_recovery_from(&mut original).forks[0];
    let completes = |writes_left| {
        let mut file = File { writes_left, ..original.clone() };
        let first = fork::apply(&mut file, None, None, &plan);
        file.writes_left = usize::MAX;
        assert_eq!(fork::apply(&mut file, None, None, &plan), Ok(()));

        let forked = rotation::superblock(&mut file).unwrap();
        assert_eq!((forked.commit, forked.suffix_head()), (23, 23));
        first.is_ok()
    };
    assert!((0..20).any(completes));
}

#[test]
fn the_commit_of_a_later_view_does_not_prove_the_entries_before_a_gap() {
    let survivor = with_gap(2).assess();
    assert_eq!((survivor.head, survivor.committed), (23, 23 - u64::from(config(0).pipeline)));
}

#[test]
fn the_ops_from_a_gap_on_count_as_unexecuted() {
    let unexecuted = |mut file: File, after| {
        let read = &mut |offset, into: &mut [u8]| file.read(offset, into).is_ok();
        crate::offline::Stopped::read_survivor(None, read).unwrap().unexecuted_after(after)
    };
    assert_eq!(unexecuted(with_gap(0), 20), LAST - 23);
    assert_eq!(unexecuted(with_gap(0), LAST), 0);
    assert_eq!(unexecuted(mirror(), 20), 0);
}

/// Kills a conversion of a mirror at each write, and repeats it.
fn assert_no_old_superblock_remains(convert: &dyn Fn(&mut File) -> bool) {
    let original = mirror();
    let completes = |writes_left| {
        let mut file = File { writes_left, ..original.clone() };
        let is_complete = convert(&mut file);
        file.writes_left = usize::MAX;
        assert!(convert(&mut file));

        for copy in Superblock::read_copies(&file.bytes) {
            assert!(!copy.unwrap().members.is_mirror, "killed after {writes_left} writes");
        }
        is_complete
    };
    assert!((0..10).any(completes));
}

#[test]
fn a_repeated_fork_leaves_no_superblock_of_the_mirror() {
    let forks = after_recovery(LAST).forks;
    assert_no_old_superblock_remains(&|file| fork::apply(file, None, None, &forks[0]).is_ok());
    assert_no_old_superblock_remains(&|file| {
        fork::make_successor(file, None, None, ReplicaId(101), &forks) == Ok(true)
    });
}
