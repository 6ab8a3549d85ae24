//! What the cluster runs of a swarm did, and the required minimums.

use std::fmt;

use io_sim::cluster::record::{ClientEvent, Fault, NodeMessage, Phase, Record};
use io_sim::observe::reconciliation::{Reconciliation, RestrictionKind};
use serde::ser::{Serialize, Serializer};
use tigerchat_core::directory::NodeState;
use tigerchat_core::errors::ErrorCode;

use crate::swarm::saved::{Counts, padded};

/// From this many cluster runs on, a missed minimum fails the swarm.
const JUDGED_FROM: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Count {
    Runs,
    Acknowledged,
    DuringOutage,
    Delivered,
    PartialLists,
    Faults,
    Crashes,
    Deaths,
    LostDisks,
    ViewChanges,
    Migrations,
    Moves,
    Transfers,
    RemovedNodes,
    Refusals,
    MissingVolumes,
    LostQuorums,
    Interruptions,
    AtProposals,
    Superseded,
    Clock,
    Heartbeat,
    Log,
    Transfer,
    Support,
    Refetch,
    Splits,
    Compactions,
    StrayRetries,
    Reconciliations,
    EmptyRestarts,
    LostRegions,
    Handovers,
    AtStages,
    RollCall,
    LeaderQuery,
}

/// In the order of [`Count`]: its name, and its minimum in 1,000 runs, which is about a third of the usual number.
/// It is lower for a count to which few runs add.
const ROWS: [(&str, u64); 36] = [
    ("runs", 0),
    ("acknowledged messages", 120_000),
    ("messages acknowledged during an outage", 4_000),
    ("delivered entries", 140_000),
    ("partial lists of rooms", 40),
    ("faults", 30_000),
    ("crashes", 11_000),
    ("dead nodes", 60),
    ("lost disks", 60),
    ("view changes", 15_000),
    ("migrations", 130),
    ("replica moves", 1_100),
    ("leader transfers", 1_700),
    ("removed nodes", 130),
    ("rooms refused by the wrong shard", 6_000),
    ("starts without volumes", 15),
    ("lost quorums", 40),
    ("subscriptions that lost entries", 1_000),
    ("faults at a proposal", 600),
    ("superseded changes", 20),
    ("runs with clock messages", 300),
    ("runs with heartbeat messages", 300),
    ("runs with log messages", 300),
    ("runs with transfer messages", 200),
    ("runs with support messages", 300),
    ("runs with refetch messages", 200),
    ("splits", 120),
    ("compactions of the directory", 250),
    ("retries refused by the wrong shard", 10_000),
    ("rejoins that repeat every restriction", 30),
    ("orders to restart a shard empty", 5),
    ("lost regions", 9),
    ("handovers", 30),
    ("faults at a stage", 450),
    ("runs with a roll call", 9),
    ("runs with a leader query", 100),
];

/// Whether a rejoin had each kind of restriction to repeat, and a newer message to spare.
fn covers_every_kind(found: &Reconciliation) -> bool {
    let kinds = [RestrictionKind::Ban, RestrictionKind::Erasure, RestrictionKind::UserDeletion];
    let was_owed =
        |kind: RestrictionKind| found.restrictions.iter().any(|it| it.kind == kind && it.is_in_old_file());
    kinds.into_iter().all(was_owed) && !found.newer.is_empty()
}

/// The counts of one run, taken from its records.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    table: Clusters,
    is_outage: bool,
}

impl Activity {
    pub(crate) fn observe(&mut self, record: &Record) {
        let counts = &mut self.table.0;
        let added: &[Count] = match record {
            Record::Phase(phase) => {
                self.is_outage = matches!(phase, Phase::Outage(_));
                if *phase == Phase::Faults { &[Count::Runs] } else { &[] }
            }
            Record::Directory(directory) => {
                let removed = directory.nodes.values().filter(|node| node.state == NodeState::Removed);
                counts[Count::RemovedNodes as usize] = removed.count() as u64;
                counts[Count::Splits as usize] = directory.splits().len() as u64;
                counts[Count::Migrations as usize] = u64::from(directory.is_complete && !directory.spreads);
                &[]
            }
            Record::Client(_, event) => match event {
                ClientEvent::Acknowledged { .. } if self.is_outage => {
                    &[Count::Acknowledged, Count::DuringOutage]
                }
                ClientEvent::Acknowledged { .. } => &[Count::Acknowledged],
                ClientEvent::Interrupted { .. } => &[Count::Interruptions],
                ClientEvent::Received { .. } => &[Count::Delivered],
                ClientEvent::Listed { is_partial: true, .. } => &[Count::PartialLists],
                _ => &[],
            },
            Record::Fault { fault, .. } => match fault {
                Fault::Crash | Fault::PowerLoss => &[Count::Faults, Count::Crashes],
                Fault::MissingVolume => &[Count::Faults, Count::MissingVolumes],
                Fault::LostQuorum => &[Count::Faults, Count::LostQuorums],
                Fault::AtProposal => &[Count::Faults, Count::AtProposals],
                Fault::LostRegion => &[Count::Faults, Count::LostRegions],
                Fault::AtStage => &[Count::Faults, Count::AtStages],
                Fault::Death => &[Count::Faults, Count::Deaths],
                Fault::LostDisk => &[Count::Faults, Count::LostDisks],
                _ => &[Count::Faults],
            },
            Record::Leader { view: 1.., .. } => &[Count::ViewChanges],
            Record::Step { text, .. } if text.starts_with("move the replica") => &[Count::Moves],
            Record::Step { text, .. } if text.starts_with("transfer the leadership") => &[Count::Transfers],
            Record::Step { text, .. } if text.starts_with("compact") => &[Count::Compactions],
            Record::Step { text, .. } if text.starts_with("record the handover") => &[Count::Handovers],
            Record::Decided { is_committed: false, .. } => &[Count::Superseded],
            Record::Sent(NodeMessage::Clock) => &[Count::Clock],
            Record::Sent(NodeMessage::Heartbeat) => &[Count::Heartbeat],
            Record::Sent(NodeMessage::Log) => &[Count::Log],
            Record::Sent(NodeMessage::Transfer) => &[Count::Transfer],
            Record::Sent(NodeMessage::Support) => &[Count::Support],
            Record::Sent(NodeMessage::Refetch) => &[Count::Refetch],
            Record::Sent(NodeMessage::RollCall) => &[Count::RollCall],
            Record::Sent(NodeMessage::LeaderQuery) => &[Count::LeaderQuery],
            Record::Reconciled(found) if covers_every_kind(found) => &[Count::Reconciliations],
            Record::RestartedEmpty(_) => &[Count::EmptyRestarts],
            Record::Refused => &[Count::Refusals],
            Record::StrayRetry(Some(ErrorCode::WrongShard)) => &[Count::StrayRetries],
            _ => &[],
        };
        added.iter().for_each(|count| counts[*count as usize] += 1);
    }

    pub(crate) fn count(&self, count: Count) -> u64 {
        self.table.0[count as usize]
    }

    pub(crate) fn table(&self) -> Clusters {
        self.table.clone()
    }
}

/// The sums over the cluster runs of a swarm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Clusters([u64; ROWS.len()]);

impl Default for Clusters {
    fn default() -> Self {
        Self([0; ROWS.len()])
    }
}

impl Clusters {
    pub(crate) fn runs(&self) -> u64 {
        self.0[Count::Runs as usize]
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.0.iter_mut().zip(other.0).for_each(|(sum, more)| *sum += more);
    }

    /// The main counts, in one line.
    pub(crate) fn summary(&self) -> String {
        let shown = [Count::Moves, Count::Transfers, Count::Migrations, Count::Deaths];
        let counts = shown.map(|count| format!("{} {}", self.0[count as usize], ROWS[count as usize].0));
        format!("{} cluster runs: {}", self.runs(), counts.join(", "))
    }

    /// One message for each minimum that the runs missed.
    pub(crate) fn below(&self) -> impl Iterator<Item = String> {
        let runs = self.runs();
        let rows =
            ROWS.into_iter().zip(self.0).map(move |((name, least), sum)| (name, sum, least * runs / 1_000));
        rows.filter(move |(_, sum, least)| runs >= JUDGED_FROM && sum < least).map(
            move |(name, sum, least)| {
                format!("{runs} cluster runs had {sum} {name}, expected at least {least}")
            },
        )
    }
}

impl fmt::Display for Clusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<40}{:>9}", format!("in {} cluster runs", self.runs()), "total")?;
        ROWS.iter().zip(self.0).skip(1).try_for_each(|((name, _), sum)| writeln!(f, "{name:<40}{sum:>9}"))
    }
}

impl Serialize for Clusters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(ROWS.iter().map(|(name, _)| name.replace(' ', "_")).zip(self.0))
    }
}

impl Counts for Clusters {
    fn to_counts(&self) -> Vec<u64> {
        self.0.to_vec()
    }

    fn from_counts(counts: &[u64]) -> Self {
        Self(padded(counts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enough_runs_with_too_few_moves_miss_a_minimum() {
        let mut table = Clusters([u64::from(u32::MAX); ROWS.len()]);
        (table.0[Count::Runs as usize], table.0[Count::Moves as usize]) = (JUDGED_FROM - 1, 1);
        assert_eq!(table.below().count(), 0);
        table.0[Count::Runs as usize] = JUDGED_FROM;
        let missed: Vec<String> = table.below().collect();
        assert!(
            missed.len() == 1 && missed[0].starts_with("100 cluster runs had 1 replica moves"),
            "{missed:?}"
        );
    }
}
