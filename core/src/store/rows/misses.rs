//! The detection of *misses*: reads during execution of rows that were not fetched.
//!
//! Invariant: whether a read is a miss depends only on the log. The fetched rows do not depend on the cache, and the
//! active memtable has exactly the writes since the last checkpoint's op, also after a restart.

use core::sync::atomic::{AtomicU64, Ordering};

use super::{Bytes, Map, RowTable, Rows, concat, pack, unpack};

/// Among fetched rows, a key that begins with this records a [`ScannedRange`].
const SCANNED: u8 = 0xfe;

/// Decides by [`Misses::new_rows`] that no earlier entry has written a key, or the range that begins at that key.
type IsNew = fn(&Map, &[u8]) -> bool;

#[derive(Debug, Default)]
pub(crate) struct Misses {
    /// The caller's record of the rows that begin with the current entry, and so need no fetch.
    pub(crate) new_rows: Map,
    /// Set while an entry is being executed. At other times the fetched rows are stale, and every read of them is a miss.
    pub(crate) is_new: Option<IsNew>,
    /// Reads have only a shared reference. A `Cell` would take `Sync` away from the public types that contain this one.
    count: AtomicU64,
}

impl Misses {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: u64) {
        self.count.fetch_add(count, Ordering::Relaxed);
    }
}

/// The keys that a scan has passed. `from` and `end` follow the prefix.
pub(super) struct ScannedRange<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) from: &'a [u8],
    /// The first key after the range. It is empty if the scan has reached the end of the prefix.
    pub(super) end: &'a [u8],
}

impl ScannedRange<'_> {
    /// The start of the records of all ranges with this prefix.
    fn group(&self) -> Bytes {
        concat(&[&[SCANNED], &pack(&[self.prefix.len() as u64]), self.prefix])
    }

    /// Both bounds are in the record's key, so that the order of two scans makes no difference.
    pub(super) fn record(&self, fetched: &mut RowTable) {
        fetched.insert(&concat(&[&self.group(), &pack(&[self.from.len() as u64]), self.from, self.end]), &[]);
    }

    fn is_within(&self, fetched: &RowTable) -> bool {
        let group = self.group();
        fetched.range(&group, &group).any(|(key, _)| {
            let mut bounds = &key[group.len()..];
            let [from_len] = unpack(&mut bounds);
            let (from, end) = bounds.split_at(from_len as usize);
            from <= self.from && (end.is_empty() || (!self.end.is_empty() && self.end <= end))
        })
    }
}

impl Rows {
    /// Counts a miss, unless execution knows a key's value. Without any fetched rows, the shard had no rows before the entry.
    pub(super) fn check_lookup(&self, key: &[u8], is_found: bool) {
        let is_known =
            |is_new: IsNew| is_found || self.fetched.is_none() || is_new(&self.misses.new_rows, key);
        if !self.misses.is_new.is_some_and(is_known) {
            self.misses.add(1);
        }
    }

    /// Counts a miss, unless execution knows all rows of a range.
    pub(super) fn check_scan(&self, scanned: &ScannedRange<'_>) {
        let is_fetched = self.fetched.as_ref().is_some_and(|fetched| scanned.is_within(fetched));
        self.check_lookup(&concat(&[scanned.prefix, scanned.from]), is_fetched);
    }

    /// Forgets a fetched row or range, as if it had not been predicted. A row takes the ranges of its prefix with it.
    #[cfg(test)]
    pub(crate) fn omit(&mut self, omitted: &[u8]) {
        let fetched = self.fetched.as_mut().expect("rows were fetched");
        for (key, value) in core::mem::take(fetched).to_map() {
            let has_it = key.strip_prefix(&[SCANNED]).is_some_and(|mut rest| {
                let [len] = unpack(&mut rest);
                omitted.starts_with(&rest[..len as usize])
            });
            if !has_it && *key != *omitted {
                fetched.insert(&key, &[&value]);
            }
        }
    }
}
