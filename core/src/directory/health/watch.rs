//! The observation of one running replica, with the little memory that keeps its state from flapping.

use alloc::string::ToString as _;
use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::facts::Fact;
use super::peers::PeerWatch;
use super::view::{ReplicaState, ReplicaView};
use crate::chat::Chat;
use crate::machine::Machine as _;
use crate::shard::membership::Role;
use crate::types::{Instant, ReplicaId};
use crate::vsr::replica::{Replica, Status};

/// A replica is caught up while it executes an op within this time of learning about it. A limit in ops would flap under load.
const BEHIND_MAX: Duration = Duration::from_secs(2);
/// A replica that was caught up stays so during a view change of up to this length, which another node's failure causes.
const VIEW_CHANGE_MAX: Duration = Duration::from_secs(5);

/// A peer that has sent nothing for this long does not count toward a quorum. `ping` is how often replicas ping.
#[must_use]
pub fn silence_max(ping: Duration) -> Duration {
    Duration::from_secs(2).max(ping * 4)
}

#[derive(Debug, Default)]
pub struct Watch {
    catch_up: CatchUp,
    /// When it was last caught up in a view, and whether it voted then.
    caught_up: Option<(Instant, bool)>,
    /// On the primary, when each member last followed closely, and the commit number of that time.
    followed: LiteMap<ReplicaId, (Instant, u64)>,
    peers: PeerWatch,
}

impl Watch {
    /// Call it at least once a second, always with the same replica.
    pub fn look(&mut self, now: Instant, replica: &Replica<Chat>) -> (ReplicaView, Vec<Fact>) {
        let (observed, members, config) = (replica.observe(), replica.members(), replica.config());
        let (shard, silence) = (config.shard, silence_max(replica.ping_interval()));
        let (reached, needed) = replica.quorum_heard(silence);
        // A member under load is often a few ops too far behind for a moment. An idle one has no such excuse.
        self.followed.retain(|_, (at, commit)| now.since(*at) <= BEHIND_MAX && *commit < observed.commit);
        for id in members.ids().filter(|id| observed.is_primary && replica.is_caught_up(*id)) {
            self.followed.insert(id, (now, observed.commit));
        }
        let state = self.state(now, replica, reached >= needed);
        let follows = |id: &ReplicaId| {
            replica.member_progress(*id, silence).0
                && (!observed.is_primary || self.followed.contains_key(id))
        };
        let view = ReplicaView {
            shard,
            id: config.replica,
            state,
            detail: replica.transfer().map(|progress| progress.to_string()).unwrap_or_default(),
            view: observed.view,
            leads: observed.is_primary && reached >= needed && !replica.is_sealed(),
            highest: members.highest,
            voters: members.voters().collect(),
            standbys: members.ids().filter(|id| !members.is_voter(*id)).collect(),
            successors: members
                .list()
                .iter()
                .filter(|it| it.role == Role::Successor)
                .map(|it| it.id)
                .collect(),
            quorum: members.quorums().replication.max(members.quorums().view_change),
            followers: members.ids().filter(follows).collect(),
        };
        let facts = [
            replica.has_foreign_member().then_some(Fact::OtherBeginning),
            replica.lacks_disk_space().then_some(Fact::DiskFull { shard }),
            (view.leads && replica.machine().forest().is_full()).then_some(Fact::DataFileFull { shard }),
            Fact::of_erasures(replica.machine(), shard).filter(|_| view.leads),
            Fact::of_shard_time(replica).filter(|_| view.leads || view.state == ReplicaState::CaughtUp),
        ];
        let shares = if view.leads { replica.machine().shares() } else { Vec::new() };
        let peers = if view.leads { self.peers.look(now, replica.machine(), shard) } else { Vec::new() };
        (
            view,
            facts.into_iter().flatten().chain(Fact::of_shares(&shares, Some(shard))).chain(peers).collect(),
        )
    }

    fn state(&mut self, now: Instant, replica: &Replica<Chat>, has_quorum: bool) -> ReplicaState {
        let (observed, votes) = (replica.observe(), replica.members().is_voter(replica.config().replica));
        let is_normal = observed.status == Status::Normal;
        // A primary that cannot commit its own entries does not keep up either.
        let own = if observed.is_primary { observed.op } else { 0 };
        let target = replica.catch_up_target().filter(|_| is_normal).map(|target| target.max(own));
        let keeps_up = self.catch_up.keeps_up(observed.commit, target, now);
        let is_recent = |(at, voted)| voted == votes && now.since(at) <= VIEW_CHANGE_MAX;
        let state = if observed.state_lost || observed.transferring || replica.transfer().is_some() {
            ReplicaState::Fetching
        } else if replica.is_mirror() && is_normal {
            if replica.refuses_reads() { ReplicaState::CatchingUp } else { ReplicaState::CaughtUp }
        } else if has_quorum && target.is_none() && self.caught_up.is_some_and(is_recent) {
            return ReplicaState::CaughtUp;
        } else if !has_quorum && !replica.members().is_unknown() {
            ReplicaState::NoQuorum
        } else if !is_normal || replica.members().is_unknown() {
            ReplicaState::Starting
        } else if keeps_up {
            ReplicaState::CaughtUp
        } else {
            ReplicaState::CatchingUp
        };
        self.caught_up = (state == ReplicaState::CaughtUp).then_some((now, votes));
        state
    }
}

#[derive(Debug, Default)]
struct CatchUp {
    /// An op that the replica is to execute, and since when.
    goal: Option<(u64, Instant)>,
    /// Whether it reached the previous goal in time.
    was_in_time: bool,
}

impl CatchUp {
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
        let mut catch_up = CatchUp::default();
        for (second, executed, target, expected, why) in steps {
            assert_eq!(
                catch_up.keeps_up(executed, target, Instant(second * 1_000_000_000)),
                expected,
                "{why}"
            );
        }
    }
}
