//! Nothing that was acknowledged is ever missing later (I03, I32): as an op is executed for the first time, and whenever it is
//! looked for later, a quorum's disks have it, whatever a loss of power takes; and at the end the message stands where
//! the acknowledgement said.

use std::collections::BTreeMap;

use io_sim::observe::history::{CallId, Final, Observation, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::ledger::{FinalHistory, Place, furthest};
use crate::checkers::{Checker, violated};

const NAME: &str = "durability";

#[derive(Debug, Default)]
pub struct Durability {
    /// Replicas that must hold an entry, and among whom, by config number.
    quorums: BTreeMap<u32, (usize, Vec<ReplicaId>)>,
    /// The newest members by whom each replica ever acted.
    acts_by: BTreeMap<ReplicaId, u32>,
    /// The config number in each entry.
    config_of: BTreeMap<u64, u32>,
    /// The last op that was executed for the first time, and whose disks had it then.
    last: Option<(u64, Vec<ReplicaId>)>,
    calls: ByCall<(String, Key)>,
    /// What was promised, by room and sequence.
    acknowledged: BTreeMap<(String, u64), Promise>,
    /// The highest op that was found on disks.
    found: u64,
    /// The highest op that any replica executed: it was committed.
    executed: u64,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    key: Key,
    chain: Digest,
}

impl Checker for Durability {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe(&mut self, seen: &Observation) -> Result<(), Violation> {
        match &seen.what {
            What::Published { call, room, key, .. } => {
                self.calls.insert(*call, (room.clone(), *key));
                Ok(())
            }
            What::Members { replica, members } => {
                let acts_by = self.acts_by.entry(*replica).or_default();
                *acts_by = members.number.max(*acts_by);
                let quorum = usize::from(members.quorums().replication);
                self.quorums.insert(members.number, (quorum, members.voters().collect()));
                Ok(())
            }
            What::Executed { op, config, .. } => {
                self.config_of.insert(*op, *config);
                self.executed = self.executed.max(*op);
                Ok(())
            }
            What::OnDisks { op, newest, whole, harmed } => {
                self.found = self.found.max(*op);
                self.on_disks(*op, *newest, whole, harmed)?;
                if op == newest { self.stays(*op, [&whole[..], harmed].concat()) } else { Ok(()) }
            }
            What::Acknowledged { call, seq, op, chain, .. } => self.acknowledged(*call, *seq, *op, *chain),
            _ => Ok(()),
        }
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let commit = furthest(end).map_or(0, |replica| replica.commit);
        if commit < self.executed {
            let executed = self.executed;
            return violated(
                NAME,
                format!("op {executed} was committed, but the cluster ends at op {commit}"),
            );
        }
        let history = FinalHistory::of(end);
        for ((room, seq), promise) in &self.acknowledged {
            match history.at(room, *seq) {
                Place::Retired => {}
                Place::Held(message) if message.key == promise.key && message.chain == promise.chain => {}
                Place::Held(_) => {
                    return violated(
                        NAME,
                        format!(
                            "message {seq} of room {room} was acknowledged, but another stands in its place"
                        ),
                    );
                }
                Place::Missing => {
                    return violated(
                        NAME,
                        format!("message {seq} of room {room} was acknowledged and is gone"),
                    );
                }
            }
        }
        Ok(())
    }
}

impl Durability {
    /// The newest op is on a quorum of those by whose members it was made, and who have acted by them (H57): others may not
    /// know yet that they are no quorum any more. Whoever has an op has all before it. What disks did on purpose counts as if it
    /// were there; but something must be left from which it is had again.
    fn on_disks(
        &self,
        op: u64,
        newest: u64,
        whole: &[ReplicaId],
        harmed: &[ReplicaId],
    ) -> Result<(), Violation> {
        // Of an op that came with a checkpoint the members are not known: the smallest quorum of any must do.
        let number = self.config_of.get(&newest);
        let config = number.and_then(|config| self.quorums.get(config));
        let smallest = self.quorums.values().map(|(quorum, _)| *quorum).min().unwrap_or(1);
        let quorum = config.map_or(smallest, |(quorum, _)| *quorum);
        let counts = |id: &&ReplicaId| {
            config.is_none_or(|(_, voters)| voters.contains(id)) && self.acts_by.get(id) >= number
        };
        let (whole, harmed) = (whole.iter().filter(counts).count(), harmed.iter().filter(counts).count());
        if whole > 0 && whole + harmed >= quorum {
            return Ok(());
        }
        let by_then = if newest > op { format!(" as op {newest} is") } else { String::new() };
        violated(
            NAME,
            format!(
                "op {op} is committed{by_then}, and durable on {whole} disks ({harmed} harmed), not {quorum}"
            ),
        )
    }

    /// Who leaves by a change is not counted for it (H57): a quorum of the others has all up to there. An op is told of as the first
    /// one that was made by other members than the one before.
    fn stays(&mut self, op: u64, holders: Vec<ReplicaId>) -> Result<(), Violation> {
        let before = self.last.replace((op, holders));
        let Some((change, holders)) = before.filter(|(before, _)| before + 1 == op) else { return Ok(()) };
        let members = |op: u64| self.config_of.get(&op).and_then(|config| self.quorums.get(config));
        let (Some((quorum, old)), Some((_, new))) = (members(change), members(op)) else { return Ok(()) };
        let leaves = |id: &ReplicaId| old.contains(id) && !new.contains(id);
        let staying = holders.iter().filter(|id| old.contains(id) && !leaves(id)).count();
        if !old.iter().any(leaves) || staying >= *quorum {
            return Ok(());
        }
        let what = format!(
            "op {change}, by which somebody leaves, was committed with {staying} disks of those who stay"
        );
        violated(NAME, format!("{what}, not {quorum}"))
    }

    fn acknowledged(&mut self, call: CallId, seq: u64, op: u64, chain: Digest) -> Result<(), Violation> {
        if op > self.found {
            return violated(NAME, format!("op {op} was acknowledged before any replica had executed it"));
        }
        if let Some((room, key)) = self.calls.get(&call) {
            self.acknowledged.entry((room.clone(), seq)).or_insert(Promise { key: *key, chain });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tigerchat_core::shard::membership::{Change, Members};

    use super::*;
    use crate::checkers::testing::Story;

    #[test]
    fn an_acknowledged_message_that_is_gone_is_found() {
        let mut story = Story::good();
        for replica in &mut story.end.replicas {
            replica.rooms[0].messages.pop();
            replica.rooms[0].head -= 1;
        }
        story.violates::<Durability>("message 3 of room general was acknowledged and is gone");
    }

    #[test]
    fn an_acknowledged_message_that_was_replaced_is_found() {
        let mut story = Story::good();
        for replica in &mut story.end.replicas {
            Arc::make_mut(&mut replica.rooms[0].messages[1]).key = Key([9; 16]);
        }
        story.violates::<Durability>("message 2 of room general was acknowledged, but another stands");
    }

    /// The same, but of an op only these disks have it whole.
    fn left_on(wanted: u64, sound: &[u16], broken: &[u16]) -> Story {
        let mut story = Story::good();
        let ids = |ids: &[u16]| ids.iter().map(|id| ReplicaId(*id)).collect::<Vec<_>>();
        story.change(|what| match what {
            What::OnDisks { op, whole, harmed, .. } if *op == wanted => {
                (*whole, *harmed) = (ids(sound), ids(broken));
            }
            _ => {}
        });
        story
    }

    #[test]
    fn h04_an_op_that_is_committed_before_a_quorum_has_it_on_disk_is_found() {
        left_on(4, &[1], &[])
            .violates::<Durability>("op 4 is committed, and durable on 1 disks (0 harmed), not 2");
        assert_eq!(left_on(4, &[0, 1], &[]).judge::<Durability>(), Ok(()));
    }

    /// Members 0, 1 and 2; by those of the next number 3 has a vote too, or 2 has none any more.
    fn with_change(change: &Change, acts: &[u16]) -> Story {
        let first = Members::first(3, 2).expect("a majority");
        let address = Vec::new();
        let joined = first
            .after(&Change::Standby { id: ReplicaId(3), address }, ReplicaId(0), 0)
            .expect("there is room");
        let next = joined.after(change, ReplicaId(0), 0).expect("a change that can be");
        let mut story = left_on(4, &[0, 1], &[]);
        story.change(|what| {
            if let What::Executed { op, config, .. } = what {
                *config = if *op < 4 { joined.number } else { next.number };
            }
        });
        for replica in [0, 1, 2].map(ReplicaId) {
            story.push_first(What::Members { replica, members: joined.clone() });
        }
        for replica in acts {
            story.push_first(What::Members { replica: ReplicaId(*replica), members: next.clone() });
        }
        story
    }

    #[test]
    fn h57_disks_of_those_who_never_acted_by_the_members_of_an_entry_do_not_count() {
        let leaves = Change::Remove { id: ReplicaId(2) };
        assert_eq!(with_change(&leaves, &[0, 1]).judge::<Durability>(), Ok(()));
        with_change(&leaves, &[0]).violates::<Durability>("op 4 is committed, and durable on 1 disks");
    }

    #[test]
    fn h57_a_change_that_was_committed_with_the_disk_of_who_leaves_is_found() {
        let mut story = with_change(&Change::Remove { id: ReplicaId(2) }, &[0, 1]);
        story.change(|what| {
            if let What::OnDisks { op: 3, whole, harmed, .. } = what {
                (*whole, *harmed) = (vec![ReplicaId(1), ReplicaId(2)], Vec::new());
            }
        });
        story.violates::<Durability>(
            "op 3, by which somebody leaves, was committed with 1 disks of those who stay",
        );
    }

    #[test]
    fn h33_a_committed_op_that_is_written_over_is_found() {
        let mut story = Story::good();
        let (whole, harmed) = (vec![ReplicaId(2)], Vec::new());
        story.push(What::OnDisks { op: 3, newest: 6, whole, harmed });
        story.violates::<Durability>("op 3 is committed as op 6 is, and durable on 1 disks");
    }

    #[test]
    fn what_a_disk_did_on_purpose_is_no_replicas_fault_as_long_as_something_is_left() {
        assert_eq!(left_on(4, &[1], &[2]).judge::<Durability>(), Ok(()));
        left_on(4, &[], &[0, 1, 2]).violates::<Durability>("durable on 0 disks (3 harmed), not 2");
    }

    #[test]
    fn an_acknowledgement_of_what_nobody_executed_is_found() {
        let mut story = Story::good();
        story.remove(|what| matches!(what, What::OnDisks { op, .. } if *op >= 3));
        story.violates::<Durability>("op 3 was acknowledged before any replica had executed it");
    }

    #[test]
    fn a_cluster_that_ends_below_what_was_committed_is_found() {
        let mut story = Story::good();
        for replica in &mut story.end.replicas {
            replica.commit -= 1;
        }
        story.violates::<Durability>("was committed, but the cluster ends at op");
    }

    #[test]
    fn what_retention_removed_is_not_missing() {
        let mut story = Story::good();
        for replica in &mut story.end.replicas {
            replica.rooms[0].messages.remove(0);
            replica.rooms[0].first += 1;
        }
        assert_eq!(story.judge::<Durability>(), Ok(()));
    }
}
