//! The `view_change` checker (I19, I20). Among healed replicas, a view change completes within [`BOUND`]. It
//! lasts from the first replica leaving the view until a newer view has a log, which its primary has first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use io_sim::observe::history::{Observation, Violation, What};
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Instant, ReplicaId};

use crate::checkers::{Checker, violated};

const NAME: &str = "view_change";

/// The maximum virtual time of a view change after healing. It allows four attempts at the longest timeout,
/// 4.8 s, which replicas reach after repeated failures.
pub const BOUND: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub struct ViewChange {
    /// The time of healing and the healed replicas.
    healed: Option<(Instant, BTreeSet<ReplicaId>)>,
    /// View and `log_view`, as they were last durable at each replica.
    positions: BTreeMap<ReplicaId, (u64, u64)>,
    /// The newest configuration that any replica has adopted.
    members: Option<Members>,
    changes: Changes,
}

/// Measures view changes from the highest view and the highest log_view among some replicas.
#[derive(Debug, Default)]
pub struct Changes {
    settled: u64,
    entered: u64,
    since: Option<Instant>,
    /// The duration of each completed view change.
    pub took: Vec<Duration>,
}

impl Changes {
    /// Records a replica's view and log_view.
    pub fn stands(&mut self, at: Instant, view: u64, log_view: u64) {
        self.note_views(at, self.entered.max(view), self.settled.max(log_view));
    }

    /// Records the highest view and the highest log_view.
    fn note_views(&mut self, at: Instant, entered: u64, settled: u64) {
        (self.entered, self.settled) = (entered, settled);
        if self.entered > self.settled {
            self.since.get_or_insert(at);
        } else if let Some(since) = self.since.take() {
            self.took.push(at.since(since));
        }
    }

    /// Records an observation. For measuring without checking.
    pub fn observe(&mut self, seen: &Observation) {
        if let What::Position { view, log_view, .. } = seen.what {
            self.stands(seen.at, view, log_view);
        }
    }
}

impl Checker for ViewChange {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Position { replica, view, log_view, .. } => {
                self.positions.insert(*replica, (*view, *log_view));
                self.check_progress(seen.at);
            }
            What::Members { members, .. }
                if self.members.as_ref().is_none_or(|newest| newest.number < members.number) =>
            {
                self.members = Some(members.clone());
                self.check_progress(seen.at);
            }
            What::Healed { core } => {
                self.healed = Some((seen.at, core.iter().copied().collect()));
                self.check_progress(seen.at);
            }
            _ => {}
        }
        self.in_time(seen.at)
    }
}

impl ViewChange {
    /// Considers only healed members. A broken or removed replica may know a newer view, but no peer will
    /// learn of it.
    fn check_progress(&mut self, now: Instant) {
        let Some((_, core)) = &self.healed else { return };
        let is_member =
            |replica: &ReplicaId| self.members.as_ref().is_none_or(|members| members.get(*replica).is_some());
        let among = self.positions.iter().filter(|(replica, _)| core.contains(replica) && is_member(replica));
        let highest = |one: (u64, u64), other: &(u64, u64)| (one.0.max(other.0), one.1.max(other.1));
        let (view, log_view) = among.map(|(_, position)| position).fold((0, 0), highest);
        self.changes.note_views(now, view, log_view);
    }

    fn in_time(&self, now: Instant) -> Result<(), Violation> {
        let open = self.changes.since.filter(|since| now.since(*since) > BOUND);
        let last = self.changes.took.last().filter(|took| **took > BOUND);
        if open.is_none() && last.is_none() {
            return Ok(());
        }
        let Changes { settled, entered, .. } = self.changes;
        let mut what = format!("a view change among healed replicas took more than {} s", BOUND.as_secs());
        if open.is_some() {
            what.push_str(&format!(": view {entered} was entered, but the highest log_view is {settled}"));
        }
        violated(NAME, what)
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::shard::membership::Change;

    use super::*;
    use crate::checkers::testing::Case;

    fn position(replica: u16, view: u64, log_view: u64) -> What {
        let (replica, op, commit, checkpoint) = (ReplicaId(replica), 6, 6, 4);
        What::Position { replica, incarnation: 1, view, log_view, op, commit, checkpoint }
    }

    /// After healing, replica 0 enters view 1, and replica 1 installs its log after the delay `later`.
    fn case_with(core: &[u16], later: Duration) -> Case {
        let mut case = Case::default();
        case.extend(vec![position(0, 0, 0), position(1, 0, 0), position(2, 0, 0)]);
        case.push(What::Healed { core: core.iter().map(|id| ReplicaId(*id)).collect() });
        case.push(position(0, 1, 0));
        let began = case.at(|what| *what == position(0, 1, 0));
        case.push(position(1, 1, 1));
        case.delay(|what| *what == position(1, 1, 1), began.after(later));
        case
    }

    #[test]
    fn a_view_change_that_takes_too_long_is_found() {
        assert_eq!(case_with(&[0, 1], BOUND).verdict::<ViewChange>(), Ok(()));
        let late = case_with(&[0, 1], BOUND + Duration::from_nanos(1)).verdict::<ViewChange>().unwrap_err();
        assert_eq!(late.what, "a view change among healed replicas took more than 20 s");
    }

    #[test]
    fn a_view_change_that_never_ends_is_found_while_other_things_happen() {
        let mut case = case_with(&[0, 1], BOUND + Duration::from_secs(1));
        case.change(|what| {
            if *what == position(1, 1, 1) {
                *what = position(1, 1, 0);
            }
        });
        let stuck = case.verdict::<ViewChange>().unwrap_err();
        assert!(
            stuck.what.ends_with(": view 1 was entered, but the highest log_view is 0"),
            "{}",
            stuck.what
        );
    }

    #[test]
    fn a_view_known_only_to_a_broken_replica_is_ignored() {
        let late = BOUND + Duration::from_secs(1);
        assert_eq!(case_with(&[1, 2], late).verdict::<ViewChange>(), Ok(()));
    }

    #[test]
    fn a_view_known_only_to_a_removed_replica_is_ignored() {
        let mut case = Case::default();
        case.extend(vec![position(0, 1, 0), position(1, 0, 0), position(2, 0, 0)]);
        case.push(What::Healed { core: [0, 1, 2].map(ReplicaId).into() });
        let first = Members::first(3, 2).expect("safe");
        let members =
            first.after(&Change::Remove { id: ReplicaId(0) }, ReplicaId(1), 1).expect("two are left");
        case.push(What::Members { replica: ReplicaId(1), members });
        let began = case.at(|what| matches!(what, What::Healed { .. }));
        case.push(position(1, 0, 0));
        case.delay_last(began.after(BOUND + Duration::from_secs(1)));
        assert_eq!(case.verdict::<ViewChange>(), Ok(()));
    }

    #[test]
    fn time_before_the_healing_does_not_count() {
        let mut case = Case::default();
        case.extend(vec![position(0, 1, 0)]);
        let core = vec![ReplicaId(0), ReplicaId(1)];
        case.push(What::Healed { core });
        let healed = case.at(|what| matches!(what, What::Healed { .. })).after(BOUND);
        case.delay(|what| matches!(what, What::Healed { .. }), healed);
        case.push(position(1, 1, 1));
        assert_eq!(case.verdict::<ViewChange>(), Ok(()));
    }

    #[test]
    fn attempts_that_fail_belong_to_the_view_change_that_succeeds() {
        let mut changes = Changes::default();
        for (at, view, log_view) in
            [(1, 0, 0), (5, 1, 0), (9, 2, 0), (12, 2, 2), (20, 2, 0), (30, 3, 2), (31, 3, 3)]
        {
            changes.stands(Instant(at), view, log_view);
        }
        assert_eq!(changes.took, [Duration::from_nanos(7), Duration::from_nanos(1)]);
    }
}
