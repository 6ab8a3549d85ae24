//! The state of a shard whose time was set back.
//!
//! Invariant: a reset changes no message, and undoes no removal and no revocation. It only moves the deadlines that
//! were derived from the wrong time.
//!
//! Timestamps cannot go back, so they stand almost still until the shard's time has reached them. They are *frozen*.

use alloc::vec::Vec;
use core::time::Duration;

use super::rows::Note;
use super::tables::{Counters, Row as _};
use super::{Chat, checkpoint};

const MILLISECOND: u64 = 1_000_000;

impl Chat {
    /// Whether every key that was made this long before the shard's `time` is too old.
    pub(crate) fn refuses_keys_made(&self, before: Duration, time: u64) -> bool {
        let age_max =
            self.limits.key_horizon_ms.min((time / MILLISECOND).saturating_sub(self.dedup.horizon()));
        before > Duration::from_millis(age_max)
    }

    pub(super) fn begin_entry(&mut self, timestamp: u64, reset_time: Option<u64>) {
        if core::mem::replace(&mut self.reset_time, reset_time).or(reset_time).is_none() {
            return;
        }

        // The commands of an entry have later times than the entry.
        let last = timestamp.saturating_add(u32::MAX.into());
        if reset_time.is_some() && last > Counters::at(&self.forest, 0).frozen_until() {
            Counters::at_mut(&mut self.forest, 0).set_frozen_until(last);
        }

        self.date_keys();
    }

    /// It visits all rooms, keys, members and revocations, which takes about as long as restoring them does.
    pub(super) fn set_back(&mut self, from: u64, to: u64, feed: &mut Vec<u8>) {
        self.set_retention_back(to);
        let refused_before = (from / MILLISECOND).saturating_sub(self.limits.key_horizon_ms);
        self.dedup.set_horizons_back(&mut self.forest, refused_before, to / MILLISECOND);

        if self.is_extended() {
            self.set_revocations_back(to / MILLISECOND, feed);
            self.legacy.members.set_times_back(&mut self.forest, from, to);
        }
        if self.has_rows() {
            self.add_to_note(
                Note::SetBack,
                (from - to).min(i64::MAX as u64 - self.clock_lead()).cast_signed(),
            );
            self.forest.rows.put_note(&[Note::Announcing as u8], &[]);
            // They were planned for the earlier time.
            self.prefetched.steps.clear();
        }

        // The keys have a new order of eviction.
        self.clear_indexes();
        checkpoint::reindex(self).expect("the rows were valid before their times changed");
    }
}
