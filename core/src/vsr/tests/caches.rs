//! The disk reads of a replica with a cache budget.

use super::*;
use crate::vsr::CacheBudget;
use crate::vsr::lifecycle::growth::MemoryClaims;

const PLENTY: u64 = 1 << 30;

fn cached_at(op: u64, bytes: u64) -> Stored {
    let mut stored = Stored::at(op);
    stored.one.cache_within(CacheBudget::new(bytes, PLENTY, MemoryClaims::default()));
    stored
}

/// Reads the first `messages` messages, and returns the number of blocks that came from the disk.
fn disk_reads(stored: &mut Stored, messages: u64) -> usize {
    stored.done.clear();
    for from in (1..=messages).step_by(3) {
        stored.effects.clear();
        reads::ask(stored, from.into(), from, 3);
        stored.settle();
        assert!(sends(&stored.effects, Command::Answer));
    }
    stored.done.iter().filter(|waits| matches!(waits, Waits::BlockRead { .. })).count()
}

#[test]
fn history_that_exceeds_the_reserve_is_read_once_if_it_fits_the_budget() {
    for bytes in [0, 50_000, PLENTY] {
        let mut stored = cached_at(193, bytes);
        assert!(disk_reads(&mut stored, 570) > 64);
        assert_eq!(disk_reads(&mut stored, 570) == 0, bytes == PLENTY);
        assert!(stored.one.cache_usage().bytes <= bytes);
    }
}

#[test]
fn a_cached_page_is_answered_at_once_with_the_same_bytes() {
    let answer = |stored: &mut Stored| match stored.effects.pop() {
        Some(Effect::Send { frame, .. }) => frame.body().to_vec(),
        other => panic!("{other:?}"),
    };
    let mut plain = cached_at(33, 0);
    let mut cached = cached_at(33, PLENTY);
    disk_reads(&mut plain, 45);
    disk_reads(&mut cached, 45);

    for from in 1..40 {
        reads::ask(&mut plain, 1, from, 3);
        plain.act(One::queries_turn);
        reads::ask(&mut cached, 1, from, 3);
        assert_eq!(answer(&mut cached), answer(&mut plain));
    }
}

#[test]
fn scrubbing_leaves_the_cache_unchanged_and_finds_damage_behind_it() {
    let mut stored = cached_at(33, PLENTY);
    assert_eq!(disk_reads(&mut stored, 1), 1);
    let cached = stored.done.iter().find_map(|waits| match waits {
        Waits::BlockRead { address } => Some(u64::from(*address)),
        _ => None,
    });
    let before = stored.one.cache_usage();

    stored.corrupt_block(cached.unwrap());
    maintenance::scrub_until(&mut stored, |counts| counts.rotten > 0);
    assert_eq!(stored.one.cache_usage(), before);
}

#[test]
fn compaction_caches_nothing_and_its_inputs_leave_the_cache() {
    let mut stored = cached_at(33, PLENTY);
    disk_reads(&mut stored, 1);
    assert!(stored.one.cache_usage().bytes > 0);

    stored.execute_through(161);
    stored.one.maintain_caches();
    assert_eq!(stored.one.cache_usage().bytes, 0);
}

#[test]
fn caches_give_way_to_the_claims_of_tables() {
    let claims = MemoryClaims::default();
    let mut stored = Stored::at(33);
    stored.one.cache_within(CacheBudget::new(PLENTY, PLENTY, claims.clone()));
    disk_reads(&mut stored, 45);
    assert!(stored.one.cache_usage().bytes > 0);

    stored.one.grow_within(PLENTY, claims, PLENTY);
    stored.one.maintain_caches();
    assert_eq!(stored.one.cache_usage().bytes, 0);
}

/// A replica whose blocks have sector maps.
fn mapped_at(op: u64, bytes: u64) -> Stored {
    let mut stored = cached_at(2, bytes);
    stored.one.machine.forest_mut().allows_sector_maps = true;
    stored.execute_through(op);
    stored
}

fn answer_to(stored: &mut Stored, from: u64, limit: u32) -> Vec<u8> {
    stored.done.clear();
    stored.effects.clear();
    reads::ask(stored, 1, from, limit);
    stored.settle();

    let answers = reads::answers_of(|effects| effects.append(&mut stored.effects));
    answers.first().expect("it is answered").body().to_vec()
}

#[test]
fn sectors_give_the_same_answers_as_whole_blocks() {
    let mut plain = cached_at(33, 0);
    for bytes in [0, 10_000, PLENTY] {
        let mut mapped = mapped_at(33, bytes);
        for from in 1..40 {
            assert_eq!(answer_to(&mut mapped, from, 3), answer_to(&mut plain, from, 3));
            assert!(mapped.done.iter().all(|waits| matches!(waits, Waits::SectorsRead { .. })));
        }
    }
}

#[test]
fn one_message_takes_one_sector_of_the_cache_and_is_read_once() {
    let mut stored = mapped_at(33, PLENTY);
    for reads in [1, 0] {
        answer_to(&mut stored, 1, 1);
        assert_eq!(stored.done.len(), reads);
        assert_eq!(stored.one.cache_usage().bytes / SECTOR as u64, 1);
    }
}

#[test]
fn a_damaged_sector_has_its_whole_block_repaired() {
    let mut stored = mapped_at(33, PLENTY);
    reads::ask(&mut stored, 1, 1, 1);
    assert!(stored.run_until(|waits| matches!(waits, Waits::SectorsRead { .. })));
    let DiskOp::Read { offset, .. } = stored.asked[0] else { panic!("{:?}", stored.asked) };
    let intact = stored.part(offset, SECTOR).to_vec();

    stored.corrupt(offset);
    stored.settle();
    assert!(!sends(&stored.effects, Command::Answer));

    assert!(stored.be_served_by(&mut mapped_at(33, 0)));
    stored.settle();
    assert!(sends(&stored.effects, Command::Answer));
    assert_eq!(stored.part(offset, SECTOR), intact);
}

#[test]
fn only_a_normal_replica_with_its_whole_state_evicts_rooms() {
    let sweeps = |one: &mut One| {
        one.eviction_turn();
        one.checkpointing.eviction.has_begun()
    };
    holds_unless(|| replica(1), sweeps, &[leave_view, lose_state, ask_for_state, |one| one.commit_max += 1]);
}
