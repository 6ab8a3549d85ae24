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
