//! The merges that remove terms from the files. Until its segment is merged, a removed message is only marked.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use tantivy::index::{SegmentId, SegmentMeta};
use tantivy::indexer::{LogMergePolicy, MergeCandidate, MergePolicy};

/// The longest time between two commits. The policy is asked at each, and old files are deleted after each.
pub(super) fn commit_interval(purge: Duration) -> Duration {
    (purge / 8).min(Duration::from_secs(20))
}

/// Whether a merge of these segments is running, or will become due without another change.
pub(super) fn needs_merge(segments: &[SegmentMeta]) -> bool {
    segments.iter().any(SegmentMeta::has_deletes)
        || !LogMergePolicy::default().compute_merge_candidates(segments).is_empty()
}

/// Rewrites a segment when half of `purge` has passed since its first removal. Two commits take up to another
/// quarter, which leaves one for the merge.
#[derive(Debug)]
pub(super) struct PurgePolicy {
    by_size: LogMergePolicy,
    delay: Duration,
    due: Mutex<BTreeMap<SegmentId, Instant>>,
}

impl PurgePolicy {
    /// The age of the removals in the `existing` segments is unknown, so they are due at once.
    pub(super) fn new(purge: Duration, existing: &[SegmentMeta]) -> Self {
        let due = existing.iter().filter(|it| it.has_deletes()).map(|it| (it.id(), Instant::now()));
        Self { by_size: LogMergePolicy::default(), delay: purge / 2, due: Mutex::new(due.collect()) }
    }
}

impl MergePolicy for PurgePolicy {
    fn compute_merge_candidates(&self, segments: &[SegmentMeta]) -> Vec<MergeCandidate> {
        let (mut due, now) = (self.due.lock().expect("a panic ends the process"), Instant::now());
        let mut merges = self.by_size.compute_merge_candidates(segments);
        for id in segments.iter().filter(|it| it.has_deletes()).map(SegmentMeta::id) {
            let is_due = *due.entry(id).or_insert(now + self.delay) <= now;
            if is_due && !merges.iter().any(|it| it.0.contains(&id)) {
                merges.push(MergeCandidate(vec![id]));
            }
        }
        // An entry outlasts its merge for a while, so that a merge that has failed is repeated at once.
        due.retain(|_, time| now < *time + self.delay);
        merges
    }
}
