//! The state of a shard whose time was set back.
//!
//! Invariant: a reset changes no message, and undoes no removal and no revocation. It only moves the deadlines that
//! were derived from the wrong time.
//!
//! Timestamps cannot go back, so they stand almost still until the shard's time has reached them. They are *frozen*.

use alloc::vec::Vec;
use core::time::Duration;

use super::{Chat, KEY_AHEAD_MS, checkpoint, tables};

const MILLISECOND: u64 = 1_000_000;

impl Chat {
    /// A bound on all frozen timestamps, in Unix nanoseconds. Zero if the time was never reset.
    pub(super) fn frozen_until(&self) -> u64 {
        tables::frozen_until(&self.forest)
    }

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
        if reset_time.is_some() && last > self.frozen_until() {
            tables::put_frozen_until(&mut self.forest, last);
        }
        self.date_keys();
    }

    pub(super) fn date_keys(&mut self) {
        let latest = self.reset_time.map_or(u64::MAX, |time| time / MILLISECOND + KEY_AHEAD_MS);
        self.dedup.set_frozen(self.frozen_until(), latest);
    }

    /// It visits all rooms, keys, members and revocations, which takes about as long as restoring them does.
    pub(super) fn set_back(&mut self, from: u64, to: u64, feed: &mut Vec<u8>) {
        self.set_retention_back(to);
        let refused_before = (from / MILLISECOND).saturating_sub(self.limits.key_horizon_ms);
        self.dedup.set_horizons_back(&mut self.forest, refused_before, to / MILLISECOND);
        if self.is_managed() {
            self.set_revocations_back(to / MILLISECOND, feed);
            self.set_members_back(from, to, feed);
        }
        // The keys have a new order of eviction.
        self.clear_indexes();
        checkpoint::reindex(self).expect("the rows were valid before their times changed");
    }
}
