//! The output of `tigerchat members`: one line per member, or one JSON object.
//!
//! Invariant: a replica is shown as primary only if it can lead. The primary of the answering replica's view may
//! have abdicated, or may not know yet that it leads.

use serde_json::Value;
use tigerchat_core::shard::membership::{Member, Role};
use tigerchat_core::types::ReplicaId;
use tigerchat_runtime::object;

use super::{Answer, Known, Operator, SILENT};

impl Known {
    fn is_reachable(&self) -> bool {
        self.silent.is_some_and(|silent| silent < SILENT)
    }
}

impl Answer {
    /// The number of voters that are reachable.
    fn reachable(&self) -> usize {
        let members = self.members.list().iter().zip(&self.known);
        members.filter(|(member, known)| member.role == Role::Voter && known.is_reachable()).count()
    }

    fn has_quorum(&self) -> bool {
        self.reachable() >= usize::from(self.members.quorums().replication)
    }

    /// The answering replica if it claims to lead, otherwise the primary that it follows.
    fn leader(&self) -> Option<ReplicaId> {
        let can_lead = self.bootstrapping.is_none() && self.has_quorum();
        let mut members = self.members.ids().zip(&self.known);
        let is_reachable = members.any(|(id, known)| id == self.primary && known.is_reachable());
        let is_claimed = self.is_primary || self.primary != self.by;
        (can_lead && is_reachable && is_claimed).then_some(self.primary)
    }

    fn role(&self, member: &Member) -> &'static str {
        match member.role {
            Role::Voter if self.leader() == Some(member.id) => "primary",
            Role::Voter => "voter",
            Role::Standby => "standby",
            Role::Successor => "successor",
        }
    }

    /// The op that a member acknowledged. Only the primary knows that of other replicas.
    fn acknowledged(&self, member: &Member, known: &Known) -> Option<u64> {
        (self.is_primary || member.id == self.by).then_some(known.acknowledged)
    }

    fn state(&self, member: &Member, known: &Known) -> String {
        let Some(silent) = known.silent else { return "not heard".into() };
        if !known.is_reachable() {
            return format!("silent for {} s", silent.as_secs());
        }
        let acknowledged = match self.acknowledged(member, known) {
            None => "acknowledged: not known".into(),
            Some(0) => "acknowledged nothing yet".into(),
            Some(op) => format!("acknowledged op {op}"),
        };
        format!("{acknowledged}  heard {} ms ago  runs release {}", silent.as_millis(), known.runs)
    }

    /// Explains why the shard accepts no writes, or why the report is incomplete.
    fn remark(&self) -> Option<String> {
        let quorums = self.members.quorums();
        if let Some(missing) = &self.bootstrapping {
            let waits = waits_for(missing);
            return Some(format!(
                "no primary yet: a new shard bootstraps when all its replicas run, and {waits}"
            ));
        }
        if !self.has_quorum() {
            return Some(format!(
                "no quorum: {} of {} voters are reachable, and {} are needed: writes wait until more are back",
                self.reachable(),
                quorums.replicas,
                quorums.replication
            ));
        }
        (!self.is_primary).then(|| {
            format!("no primary answered: this is what replica {} knows, and it does not lead", self.by.0)
        })
    }
}

fn waits_for(missing: &[ReplicaId]) -> String {
    let ids: Vec<String> = missing.iter().map(|id| id.0.to_string()).collect();
    if ids.is_empty() { "is about to".into() } else { format!("waits for {}", ids.join(", ")) }
}

impl Operator {
    /// A member's address. The shard itself stores addresses only for replicas that joined later.
    fn address(&self, member: &Member) -> Option<String> {
        self.cluster.replicas.get(&member.id).map(|target| target.endpoint.to_string())
    }

    pub(super) fn show(&self, answer: &Answer) {
        let quorums = answer.members.quorums();
        println!(
            "members {}: view {}, op {} committed, {} copies and {} votes of {} voters, release {}",
            answer.members.number,
            answer.view,
            answer.commit,
            quorums.replication,
            quorums.view_change,
            quorums.replicas,
            answer.release
        );
        for (member, known) in answer.members.list().iter().zip(&answer.known) {
            let (role, state) = (answer.role(member), answer.state(member, known));
            let address = self.address(member).unwrap_or_else(|| "address not among --replicas".into());
            println!("replica {}  {role:<9}  {state}  {address}", member.id.0);
        }
        if let Some(remark) = answer.remark() {
            println!("{remark}");
        }
    }

    pub(super) fn as_json(&self, answer: &Answer) -> Value {
        let members = answer.members.list().iter().zip(&answer.known).map(|(member, known)| {
            object!({
                "replica": member.id.0,
                "role": answer.role(member),
                "acknowledged": answer.acknowledged(member, known),
                "silent_ms": known.silent.map(|silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX)),
                "runs_release": known.runs,
                "address": self.address(member),
            })
        });
        let quorums = answer.members.quorums();
        object!({
            "shard": self.cluster.shard.0,
            "cluster": self.cluster.id.to_string(),
            "config": answer.members.number,
            "view": answer.view,
            "commit": answer.commit,
            "release": answer.release,
            "voters": quorums.replicas,
            "copies": quorums.replication,
            "votes": quorums.view_change,
            "primary": answer.leader().map(|id| id.0),
            "quorum": answer.has_quorum(),
            "waits_for": answer.bootstrapping.as_ref().map(|missing| missing.iter().map(|id| id.0).collect::<Vec<_>>()),
            "replicas": members.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tigerchat_core::shard::membership::Members;

    use super::*;

    /// The report of replica `by` of three, in a view whose primary is `primary`.
    fn report(by: u16, primary: u16, is_primary: bool) -> Answer {
        let reachable = Known { acknowledged: 0, runs: 1, silent: Some(Duration::ZERO) };
        let members = Members::first(3, 2).expect("a majority");
        Answer {
            members,
            known: vec![reachable; 3],
            release: 1,
            cleared: 0,
            edges: None,
            by: ReplicaId(by),
            primary: ReplicaId(primary),
            is_primary,
            bootstrapping: None,
            view: u64::from(primary),
            commit: 7,
            error: None,
        }
    }

    #[test]
    fn only_the_primary_reports_the_progress_of_others() {
        let (of_primary, of_backup) = (report(0, 0, true), report(1, 0, false));
        assert_eq!((of_primary.leader(), of_backup.leader()), (Some(ReplicaId(0)), Some(ReplicaId(0))));
        let other = &of_primary.members.list()[2];
        assert!(of_primary.state(other, &of_primary.known[2]).starts_with("acknowledged nothing yet"));
        assert!(of_backup.state(other, &of_backup.known[2]).starts_with("acknowledged: not known"));
        assert_eq!(of_primary.remark(), None);
        assert!(of_backup.remark().expect("a remark").contains("what replica 1 knows"));
        // It is the primary of its view, but does not claim to lead.
        assert_eq!(report(1, 1, false).leader(), None);
    }
}
