//! The record of backward reads that have failed. Three in a row suspend the bridge's search for late events.

use std::collections::BTreeMap;

const FAILURES_MAX: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Searches {
    /// By room, since its last success.
    failures: BTreeMap<String, u32>,
    /// By room, the times of the failures that were at least the third in a row.
    suspensions: BTreeMap<String, Vec<u64>>,
}

impl Searches {
    pub(super) fn note(&mut self, room: String, has_failed: bool, now: u64) {
        let failures = self.failures.entry(room.clone()).or_default();
        *failures = if has_failed { *failures + 1 } else { 0 };
        if *failures >= FAILURES_MAX {
            self.suspensions.entry(room).or_default().push(now);
        }
    }

    pub(crate) fn suspensions(&self, room: &str) -> &[u64] {
        self.suspensions.get(room).map_or(&[], Vec::as_slice)
    }
}
