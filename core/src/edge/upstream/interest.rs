//! The events that an edge needs from one shard, as the filter of its feed.
//!
//! Invariant: a read that the feed is to continue includes every op that was filtered without its key (H52). A new key
//! counts from the op at which a frame with its version of the filter arrives, and frames of older versions are gaps
//! from then on.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::pool::{Pool, SharedBuffer};
use crate::types::Instant;
use crate::wire::filter::{FILTER_MAX, FilterKey};

/// Bytes of bitmap for each key, so that about one in 16 of the other events passes, and the smallest bitmap.
const BYTES_PER_KEY: usize = 2;
const FILTER_MIN: usize = 64;
/// The interval at which keys that are no longer needed are removed.
const PRUNE_EVERY: Duration = Duration::from_secs(5);
/// The shortest time between two requests for the feed's position.
const NUDGE_EVERY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Interest {
    /// The version of the filter. Zero while the feed is not filtered.
    pub(super) version: u64,
    /// The newest version that the replica has used, and the one in its last frame.
    confirmed: u64,
    seen: u64,
    /// The current version has not been sent, so new keys can join it.
    is_unsent: bool,
    keys: BTreeMap<FilterKey, Wanted>,
    /// The keys that wait for a version, in its order.
    pending: Vec<(u64, FilterKey)>,
    bitmap: Vec<u8>,
    passes_all: bool,
    /// When the follow request is to be repeated, and when it last was.
    pub(super) due: Option<Instant>,
    sent: Instant,
    prune_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Wanted {
    /// The feed has all its events after this op. `None` until that is confirmed.
    since: Option<u64>,
    /// It has been asked for since the last pruning.
    is_used: bool,
}

impl Interest {
    pub(crate) fn is_filtered(&self) -> bool {
        self.version > 0
    }

    /// Whether the replica is known to use the current filter.
    pub(super) fn is_confirmed(&self) -> bool {
        self.seen == self.version
    }

    /// Adds a key if it is new. Returns the op after which the feed has all its events, once that is known.
    pub(crate) fn want(&mut self, key: FilterKey) -> Option<u64> {
        if self.version == 0 {
            return Some(0);
        }
        if let Some(wanted) = self.keys.get_mut(&key) {
            wanted.is_used = true;
            return wanted.since;
        }
        self.change();
        self.keys.insert(key, Wanted { since: None, is_used: true });
        self.pending.push((self.version, key));
        key.set(&mut self.bitmap);
        None
    }

    fn change(&mut self) {
        self.version += u64::from(!core::mem::replace(&mut self.is_unsent, true));
        self.due = Some(self.sent);
    }

    /// Makes the filter pass every event, or only those of its keys.
    pub(crate) fn pass_all(&mut self, passes_all: bool) {
        if self.version > 0 && core::mem::replace(&mut self.passes_all, passes_all) != passes_all {
            self.change();
        }
    }

    /// Repeats the follow request soon. The replica then confirms the filter, and reports the ops that it has left out.
    pub(crate) fn nudge(&mut self) {
        if self.version > 0 {
            self.due.get_or_insert(self.sent.after(NUDGE_EVERY));
        }
    }

    /// Whether a frame with this version has all events that are needed. Version zero has every event.
    pub(super) fn accepts(&self, version: u64) -> bool {
        version == 0 || version >= self.confirmed
    }

    /// Notes the version in a frame of the current stream. `op` is the last of which the edge has any event.
    pub(super) fn confirm(&mut self, version: u64, op: u64) {
        self.seen = version.min(self.version - u64::from(self.is_unsent));
        self.confirmed = self.confirmed.max(self.seen);
        let confirmed = self.pending.partition_point(|(version, _)| *version <= self.confirmed);
        for (_, key) in self.pending.drain(..confirmed) {
            self.keys.entry(key).and_modify(|wanted| wanted.since = Some(op));
        }
    }

    /// The bitmap for a follow request, of at most `most` bytes, unless the replica is known to have it.
    pub(super) fn payload(
        &mut self,
        is_new_stream: bool,
        most: usize,
        pool: &Pool,
        now: Instant,
    ) -> Option<SharedBuffer> {
        (self.due, self.sent, self.is_unsent) = (None, now, false);
        self.seen *= u64::from(!is_new_stream);
        if self.seen == self.version {
            return None;
        }
        let size = (BYTES_PER_KEY * self.keys.len()).next_power_of_two().max(FILTER_MIN);
        let size = size.min(1 << most.min(FILTER_MAX).ilog2());
        if size != self.bitmap.len() {
            self.rebuild(size);
        }
        let bitmap = if self.passes_all { &[u8::MAX][..] } else { &self.bitmap };
        let mut draft = pool.draft(bitmap.len())?;
        draft.extend(bitmap).expect("measured");
        Some(draft.seal())
    }

    fn rebuild(&mut self, size: usize) {
        self.bitmap = vec![0; size];
        self.keys.keys().for_each(|key| key.set(&mut self.bitmap));
    }

    /// Starts the filter, and from then on removes the keys that are no longer needed, at intervals.
    pub(crate) fn update(&mut self, needed: impl Iterator<Item = FilterKey>, now: Instant) {
        if now < self.prune_at {
            return;
        }
        let is_first = self.version == 0;
        for key in needed {
            if is_first {
                self.keys.insert(key, Wanted { since: Some(0), is_used: true });
            } else {
                self.want(key);
            }
        }
        let before = self.keys.len();
        self.keys.retain(|_, wanted| core::mem::take(&mut wanted.is_used) || wanted.since.is_none());
        if is_first || self.keys.len() < before {
            self.rebuild(self.bitmap.len().max(FILTER_MIN));
            self.change();
        }
        self.prune_at = now.after(PRUNE_EVERY);
    }

    /// Raises `floor` to the op that an answer must include for the feed to continue it with these keys. Also returns
    /// whether the answer must wait, because the filter still lacks one.
    pub(crate) fn floor(&mut self, floor: u64, keys: impl Iterator<Item = FilterKey>) -> (u64, bool) {
        if self.version == 0 {
            return (floor, false);
        }
        let mut since = Some(floor);
        keys.for_each(|key| since = self.want(key).zip(since).map(|(one, other)| one.max(other)));
        if since.is_none() {
            self.nudge();
        }
        (since.unwrap_or(floor), since.is_none())
    }
}
