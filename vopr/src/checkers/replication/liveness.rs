//! The `liveness` checker (I19, I20). Once a quorum is permanently healed, all outstanding work finishes
//! within [`BOUND`], even if the other replicas stay broken.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use io_sim::observe::history::{CallId, Final, Observation, Violation, What};
use tigerchat_core::types::{Instant, ReplicaId};

use crate::checkers::{Checker, violated};

const NAME: &str = "liveness";

/// The maximum virtual time from healing to quiescence.
pub const BOUND: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Liveness {
    healed: Option<Instant>,
    quiet: Option<Instant>,
    outstanding: BTreeSet<CallId>,
    /// The last known state of each replica, for the stall report.
    positions: BTreeMap<ReplicaId, LastState>,
}

/// A replica's state, formatted only if a stall is reported.
#[derive(Debug)]
enum LastState {
    At { view: u64, log_view: u64, op: u64, commit: u64 },
    Text(String),
}

impl fmt::Display for LastState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At { view, log_view, op, commit } => {
                write!(f, "view {view} (log_view {log_view}), op {op}, commit {commit}")
            }
            Self::Text(what) => f.write_str(what),
        }
    }
}

impl Checker for Liveness {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, .. } | What::HistoryCalled { call, .. } => {
                self.outstanding.insert(*call);
            }
            What::Acknowledged { call, .. } | What::Refused { call, .. } | What::HistoryRead { call, .. } => {
                self.outstanding.remove(call);
            }
            What::Position { replica, view, log_view, op, commit, .. } => {
                let (view, log_view, op, commit) = (*view, *log_view, *op, *commit);
                self.positions.insert(*replica, LastState::At { view, log_view, op, commit });
            }
            What::Crashed { replica, .. } => {
                self.positions.insert(*replica, LastState::Text("down".into()));
            }
            What::Waits { replica, what } => {
                self.positions.insert(*replica, LastState::Text(what.clone()));
                return Ok(());
            }
            What::Healed { .. } => self.healed = Some(seen.at),
            What::Quiet => {
                self.quiet = Some(seen.at);
                return self.in_time(seen.at);
            }
            _ => {}
        }
        // Check on every observation, so that a stalled run stops early.
        self.in_time(seen.at)
    }

    fn finish(&mut self, _: &Final) -> Result<(), Violation> {
        match (self.healed, self.quiet) {
            (None, _) => violated(NAME, "the run ended before healing"),
            (Some(_), None) => {
                violated(NAME, format!("the run ended before quiescence: {}", self.stall_report()))
            }
            (Some(_), Some(_)) => Ok(()),
        }
    }
}

impl Liveness {
    fn in_time(&self, now: Instant) -> Result<(), Violation> {
        match (self.healed, self.quiet) {
            (Some(healed), None) if now.since(healed) > BOUND => {}
            (Some(healed), Some(quiet)) if quiet.since(healed) > BOUND => {}
            _ => return Ok(()),
        }
        let bound = BOUND.as_secs();
        violated(NAME, format!("not quiescent {bound} s after a quorum was healed: {}", self.stall_report()))
    }

    fn stall_report(&self) -> String {
        let mut report = format!("{} calls outstanding", self.outstanding.len());
        for (replica, position) in &self.positions {
            report.push_str(&format!("; replica {}: {position}", replica.0));
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn a_run_that_becomes_quiet_too_late_is_found() {
        let mut case = Case::valid();
        let healed = case.at(|what| matches!(what, What::Healed { .. }));
        case.delay(|what| matches!(what, What::Quiet), healed.after(BOUND));
        assert_eq!(case.verdict::<Liveness>(), Ok(()));
        case.delay(|what| matches!(what, What::Quiet), healed.after(BOUND + Duration::from_nanos(1)));
        case.violates::<Liveness>("not quiescent 60 s after a quorum was healed: 0 calls outstanding");
    }

    #[test]
    fn h20_a_stall_is_found_and_reports_each_replicas_position() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::Quiet));
        case.remove(|what| matches!(what, What::Acknowledged { call: CallId(2), .. }));
        case.violates::<Liveness>("1 calls outstanding; replica 0: view 0 (log_view 0), op 6");
    }
}
