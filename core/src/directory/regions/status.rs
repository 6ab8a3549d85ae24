//! How far a shard's mirrors have got, from their nodes' reports.
//!
//! Invariant: an op counts as *copied* only when a majority of the mirrors has it durable, with a complete state. A
//! promotion asks a majority too, so it finds that op.

use alloc::vec::Vec;
use core::time::Duration;

use crate::directory::{Condition, Directory, Observed, Placed, ReplicaReport, ShardEntry};
use crate::types::ReplicaId;
use crate::vsr::mirror::{LAG_MAX, MirrorProgress};

/// The config number in the report of a mirror. No membership has it.
const OF_MIRROR: u32 = u32::MAX;

/// What a mirror reports. It travels in the fields of a [`ReplicaReport`], whose format is fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorReport {
    /// The op through which its log is durable.
    pub op: u64,
    /// The timestamp of its last entry, in Unix nanoseconds.
    pub time: u64,
    /// It has all that was committed this long ago. `None` if it has not caught up since its start.
    pub lag: Option<Duration>,
    pub has_state: bool,
    /// The version of the directory that it acts on.
    pub version: u64,
    /// The fingerprint of the entry at `op`. It is zero from version 0.1.2.
    pub(super) fingerprint: u64,
}

impl MirrorReport {
    /// `None` for a member, and for a replica that does not run.
    #[must_use]
    pub fn of(report: &ReplicaReport) -> Option<Self> {
        (report.config == OF_MIRROR).then(|| Self {
            op: report.commit,
            time: report.view,
            lag: (report.load < u32::MAX).then(|| Duration::from_millis(report.load.into())),
            has_state: report.condition == Condition::Serving,
            version: report.ranges_through,
            fingerprint: report.caught_up.iter().fold(0, |high: u64, part| high << 16 | u64::from(part.0)),
        })
    }

    /// The report without its shard and id.
    pub(in crate::directory) fn encode(progress: MirrorProgress, version: u64) -> ReplicaReport {
        ReplicaReport {
            condition: if progress.has_state { Condition::Serving } else { Condition::Starting },
            view: progress.time,
            commit: progress.durable,
            config: OF_MIRROR,
            load: progress.lag.and_then(|lag| lag.as_millis().try_into().ok()).unwrap_or(u32::MAX),
            ranges_through: if progress.is_stopping { 0 } else { version },
            caught_up: [48_u32, 32, 16, 0]
                .map(|shift| ReplicaId((progress.fingerprint >> shift) as u16))
                .into(),
            ..ReplicaReport::default()
        }
    }

    /// Whether it would reach a fence without a noticeable pause.
    pub(in crate::directory) fn is_close(&self) -> bool {
        self.is_current() && self.lag < Some(LAG_MAX / 4)
    }

    /// Whether it is close enough to serve reads.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.has_state && self.op > 0 && self.lag.is_some_and(|lag| lag <= LAG_MAX)
    }
}

/// One shard's copy in the other region.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardCopy {
    pub mirrors: Vec<(Placed, Option<MirrorReport>)>,
    /// The number of mirrors that it should have, and of those that are current.
    pub wanted: usize,
    pub current: usize,
    /// The highest commit number that any replica reports.
    pub commit: u64,
    /// A leader is among them, so no later op is committed.
    pub is_led: bool,
    /// The op through which it is copied, and how long ago that was everything.
    pub copied: u64,
    pub lag: Option<Duration>,
}

impl ShardCopy {
    #[must_use]
    pub fn of(directory: &Directory, observed: &Observed, shard: &ShardEntry) -> Self {
        // A mirror that does not know of the last fork counts the ops of another log.
        let is_informed = |it: &MirrorReport| it.version >= directory.forked_at(shard.id);
        let report = |it: &Placed| {
            (*it, observed.replica(shard.id, it).and_then(MirrorReport::of).filter(is_informed))
        };
        let mirrors: Vec<_> = directory.mirrors_of(shard.id).iter().map(report).collect();
        let (wanted, reports) = (shard.staying().count(), || mirrors.iter().filter_map(|(_, it)| *it));
        let holds_for_majority = |holds: &dyn Fn(&MirrorReport) -> bool| {
            2 * reports().filter(|it| it.has_state && holds(it)).count() > wanted
        };
        let members = shard.replicas.iter().filter_map(|it| Some(observed.replica(shard.id, it)?.commit));
        Self {
            wanted,
            current: reports().filter(MirrorReport::is_current).count(),
            commit: reports().map(|it| it.op).chain(members).max().unwrap_or(0),
            is_led: observed.leader(shard).is_some(),
            copied: reports()
                .map(|it| it.op)
                .filter(|op| holds_for_majority(&|it| it.op >= *op))
                .max()
                .unwrap_or(0),
            lag: reports()
                .filter_map(|it| it.lag)
                .filter(|lag| holds_for_majority(&|it| it.lag.is_some_and(|it| it <= *lag)))
                .min(),
            mirrors,
        }
    }

    /// The mirror that a promotion would fork, or why there is none.
    pub fn furthest(&self) -> Result<(Placed, MirrorReport), &'static str> {
        let reports = || self.mirrors.iter().filter_map(|(placed, it)| Some((*placed, (*it)?)));
        match reports()
            .max_by_key(|(_, it)| (it.op, it.has_state))
            .filter(|_| 2 * reports().count() > self.wanted)
        {
            None => Err("no majority of its mirrors answers"),
            Some((_, it)) if it.op == 0 => Err("none of its mirrors was seeded"),
            Some((_, it)) if !it.has_state => Err("its furthest mirror has no complete state"),
            Some(furthest) => Ok(furthest),
        }
    }
}
