//! A seed's result as a journal stores it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tigerchat_core::wire::entry::Digest;

use super::{Failure, SeedResult};
use crate::attacks::Attacks;
use crate::coverage::Coverage;
use crate::coverage::meetings::Meetings;
use crate::exceptions::Exceptions;
use crate::stats::Stats;

/// A table whose rows are fixed for a build, so that only its numbers need to be stored.
pub(crate) trait Counts {
    fn to_counts(&self) -> Vec<u64>;

    /// Counts that are missing at the end are zero.
    fn from_counts(counts: &[u64]) -> Self;
}

#[derive(Serialize, Deserialize)]
pub(super) struct SavedSeed {
    seed: u64,
    failure: Option<Failure>,
    digest: Option<[u8; 32]>,
    cpu: Option<Duration>,
    stats: Stats,
    view_changes: Vec<Duration>,
    attacks: Attacks,
    meetings: Meetings,
    exceptions: Exceptions,
    frames: Vec<u64>,
    situations: Vec<u64>,
    clusters: Vec<u64>,
    global: Vec<u64>,
    encrypted: Vec<u64>,
    matrix: Vec<u64>,
    model: Vec<u64>,
    boundaries: Vec<u64>,
    marks: Vec<u64>,
    drills: Vec<u64>,
}

fn trimmed(table: &impl Counts) -> Vec<u64> {
    let mut counts = table.to_counts();
    while counts.last() == Some(&0) {
        counts.pop();
    }
    counts
}

impl SavedSeed {
    pub(super) fn of(result: &SeedResult) -> Self {
        let coverage = &result.coverage;
        Self {
            seed: result.seed,
            failure: result.failure.clone(),
            digest: result.digest.map(|digest| digest.0),
            cpu: result.cpu,
            stats: result.stats,
            view_changes: result.view_changes.clone(),
            attacks: coverage.attacks.clone(),
            meetings: coverage.meetings.clone(),
            exceptions: coverage.exceptions.clone(),
            frames: trimmed(coverage),
            situations: trimmed(&coverage.situations),
            clusters: trimmed(&coverage.clusters),
            global: trimmed(&coverage.global),
            encrypted: trimmed(&coverage.encrypted),
            matrix: trimmed(&coverage.matrix),
            model: trimmed(&coverage.model),
            boundaries: trimmed(&result.boundaries),
            marks: trimmed(&result.marks),
            drills: trimmed(&result.stories),
        }
    }

    pub(super) fn into_result(self) -> SeedResult {
        let mut coverage = Coverage::from_counts(&self.frames);
        coverage.attacks = self.attacks;
        coverage.meetings = self.meetings;
        coverage.exceptions = self.exceptions;
        coverage.situations = Counts::from_counts(&self.situations);
        coverage.clusters = Counts::from_counts(&self.clusters);
        coverage.global = Counts::from_counts(&self.global);
        coverage.encrypted = Counts::from_counts(&self.encrypted);
        coverage.matrix = Counts::from_counts(&self.matrix);
        coverage.model = Counts::from_counts(&self.model);

        SeedResult {
            seed: self.seed,
            stats: self.stats,
            coverage,
            boundaries: Counts::from_counts(&self.boundaries),
            marks: Counts::from_counts(&self.marks),
            stories: Counts::from_counts(&self.drills),
            view_changes: self.view_changes,
            cpu: self.cpu,
            digest: self.digest.map(Digest),
            failure: self.failure,
        }
    }
}

/// The rows whose count is not zero.
pub(crate) fn counted<T>(
    rows: impl IntoIterator<Item = T>,
    counts: &[u64],
) -> impl Iterator<Item = (T, u64)> {
    rows.into_iter().zip(counts.iter().copied()).filter(|(_, count)| *count > 0)
}

/// The first `N` counts, with zeros for those that are missing.
pub(crate) fn padded<const N: usize>(counts: &[u64]) -> [u64; N] {
    std::array::from_fn(|at| counts.get(at).copied().unwrap_or(0))
}
