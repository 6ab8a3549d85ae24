//! Whether a node should get traffic: it is in a view, in a quorum and caught up.

use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::node::Node;
use tigerchat_core::types::Instant;
use tigerchat_core::vsr::replica::{Replica, Status};

/// A peer that has sent nothing for this long does not count towards a quorum, unless pings are rarer than that.
const SILENT: Duration = Duration::from_secs(2);
/// A replica is caught up while it executes an op within this time of learning about it. A limit in ops would flap under load.
const BEHIND_MAX: Duration = Duration::from_secs(2);
/// How long a starting edge waits for release 2. A new shard gets there within a round of pings, and a held one never.
const UPGRADE_MAX: Duration = Duration::from_secs(2);

pub(super) fn silence_max(ping: Duration) -> Duration {
    SILENT.max(ping * 4)
}

/// How many voters a replica is in contact with, itself included, and how many a commit needs.
pub fn quorum_contact(replica: &Replica<Chat>, ping: Duration) -> (usize, usize) {
    replica.quorum_heard(silence_max(ping))
}

/// Why its replicas should keep traffic from a node, if there is a reason. [`CatchUp`] adds the one that takes time to see.
pub fn not_ready(node: &Node, ping: Duration) -> Option<&'static str> {
    let of_replica = |(_, replica): (_, &Replica<Chat>)| {
        let (state, (reached, needed)) = (replica.observe(), quorum_contact(replica, ping));
        if state.status != Status::Normal {
            Some("the replica is starting, or is in a view change")
        } else if state.state_lost || state.transferring || replica.transfer().is_some() {
            Some("the replica is fetching its state from a peer")
        } else {
            (reached < needed).then_some("the replica reaches no quorum")
        }
    };
    node.replicas().find_map(of_replica)
}

/// Tracks whether the edge serves. A new shard begins with release 1, and until its upgrade would refuse most commands.
#[derive(Debug, Default)]
pub struct EdgeReadiness {
    /// When the edge first had a session.
    since: Option<Instant>,
}

impl EdgeReadiness {
    /// Call it after each turn.
    pub fn not_ready(&mut self, node: &Node, now: Instant) -> Option<&'static str> {
        let edge = node.edge()?;
        self.judge(edge.is_ready(), edge.has_rooms(), now)
    }

    fn judge(&mut self, has_session: bool, is_upgraded: bool, now: Instant) -> Option<&'static str> {
        if !has_session {
            return Some("the edge has no session with the shard");
        }
        let waited = now.since(*self.since.get_or_insert(now));
        (!is_upgraded && waited < UPGRADE_MAX).then_some("the edge waits for the shard to upgrade")
    }
}

/// Tracks whether each replica keeps up with its primary.
#[derive(Debug, Default)]
pub(super) struct CatchUp(Vec<Pursuit>);

impl CatchUp {
    /// Call it after each turn.
    pub(super) fn not_ready(&mut self, node: &Node, now: Instant) -> Option<&'static str> {
        self.0.resize_with(node.replicas().count(), Pursuit::default);
        let mut is_behind = false;
        for (pursuit, (_, replica)) in self.0.iter_mut().zip(node.replicas()) {
            is_behind |= !pursuit.keeps_up(replica.observe().commit, replica.catch_up_target(), now);
        }
        is_behind.then_some("the replica is catching up")
    }
}

#[derive(Debug, Default)]
struct Pursuit {
    /// An op that the replica is to execute, and since when.
    goal: Option<(u64, Instant)>,
    /// Whether it reached the previous goal in time.
    was_in_time: bool,
}

impl Pursuit {
    fn keeps_up(&mut self, executed: u64, target: Option<u64>, now: Instant) -> bool {
        let Some(target) = target else { return false };
        let (goal, since) = *self.goal.get_or_insert((target, now));
        let is_in_time = now.since(since) <= BEHIND_MAX;
        // The target falls if a view change removes uncommitted entries.
        if executed >= goal.min(target) {
            self.goal = (executed < target).then_some((target, now));
            self.was_in_time = is_in_time || executed >= target;
            return self.was_in_time;
        }
        self.was_in_time && is_in_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_waits_for_the_upgrade_once_and_not_for_long() {
        let is_ready = |steps: [(u64, bool, bool); 5]| {
            let mut edge = EdgeReadiness::default();
            steps.map(|(second, session, upgraded)| {
                edge.judge(session, upgraded, Instant(second * 1_000_000_000)).is_none()
            })
        };
        let new = [(0, false, false), (9, true, false), (9, true, true), (9, false, true), (9, true, true)];
        let held =
            [(0, true, false), (1, true, false), (2, true, false), (3, false, false), (3, true, false)];
        assert_eq!([new, held].map(is_ready), [[false, false, true, false, true]; 2]);
    }

    #[test]
    fn a_replica_is_caught_up_while_it_reaches_its_goals_in_time() {
        let steps = [
            (0, 10, None, false, "it has not heard the primary"),
            (0, 10, Some(900), false, "it starts behind"),
            (5, 900, Some(1_400), false, "it took too long, and the primary has moved on"),
            (6, 1_400, Some(1_500), true, "it took a second"),
            (7, 1_450, Some(9_000), true, "a burst is no reason to flap"),
            (9, 1_460, Some(9_000), false, "it has stalled"),
            (20, 1_460, Some(1_460), true, "a view change has removed the rest"),
            (99, 1_460, Some(1_461), true, "an idle time does not count"),
        ];
        let mut pursuit = Pursuit::default();
        for (second, executed, target, expected, why) in steps {
            assert_eq!(
                pursuit.keeps_up(executed, target, Instant(second * 1_000_000_000)),
                expected,
                "{why}"
            );
        }
    }
}
