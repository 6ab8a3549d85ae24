//! The `durability` checker (I02, I03, I08, I29, I32). Nothing acknowledged is ever lost. From its first
//! execution on, an op would survive a power loss on a quorum of disks and is in the log of every new view. At
//! the end each message is at its acknowledged position.

use std::collections::BTreeMap;

use io_sim::observe::history::clients::ClientEvent;
use io_sim::observe::history::{CallId, Final, Observation, Violation, What};
use io_sim::workload::calls::ByCall;
use io_sim::workload::notices::Notice;
use io_sim::world::SHARD;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::checkers::ledger::{FinalHistory, Place, furthest};
use crate::checkers::{Checker, violated};

const NAME: &str = "durability";

#[derive(Debug, Default)]
pub struct Durability {
    /// The replication quorum and the voters, by config number.
    quorums: BTreeMap<u32, (usize, Vec<ReplicaId>)>,
    /// The highest config number that each replica has adopted.
    adopted: BTreeMap<ReplicaId, u32>,
    /// The config number in each entry.
    config_of: BTreeMap<u64, u32>,
    /// The last op executed for the first time, and the replicas that had it on disk then.
    last: Option<(u64, Vec<ReplicaId>)>,
    calls: ByCall<(String, Key)>,
    /// The acknowledged messages, by room and sequence number.
    acknowledged: BTreeMap<(String, u64), Acknowledgement>,
    /// The highest op that was found on disks.
    found: u64,
    /// The highest op that any replica executed, and that is therefore committed.
    executed: u64,
    /// The newest view that has a log.
    log_view: u64,
    /// The final state is that of a later history, which has a checker of its own.
    is_abandoned: bool,
}

#[derive(Clone, Copy, Debug)]
struct Acknowledgement {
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
                let adopted = self.adopted.entry(*replica).or_default();
                *adopted = members.number.max(*adopted);
                let quorum = usize::from(members.quorums().replication);
                self.quorums.insert(members.number, (quorum, members.voters().collect()));
                Ok(())
            }
            What::Executed { op, config, .. } => {
                self.config_of.insert(*op, *config);
                self.executed = self.executed.max(*op);
                Ok(())
            }
            What::Position { replica, log_view, op, .. } if *log_view > self.log_view => {
                self.log_view = *log_view;
                self.starts_view(*replica, *op)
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

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        self.is_abandoned |=
            matches!(event, ClientEvent::Notice(Notice::Forked(fork)) if fork.shard == SHARD);
        Ok(())
    }

    fn finish(&mut self, end: &Final) -> Result<(), Violation> {
        let commit = furthest(end).map_or(0, |replica| replica.commit);
        if commit < self.executed && !self.is_abandoned {
            let executed = self.executed;
            return violated(
                NAME,
                format!("op {executed} was committed, but the cluster ends at op {commit}"),
            );
        }
        let history = FinalHistory::of(end);
        for ((room, seq), acknowledgement) in &self.acknowledged {
            let Acknowledgement { key, chain } = acknowledgement;
            let fate = match history.at(room, *seq) {
                Place::Retired => continue,
                Place::Held(message) if message.key == *key && message.chain == *chain => continue,
                Place::Held(_) => ", but another message replaced it",
                Place::Missing => " and is gone",
            };
            return violated(NAME, format!("message {seq} of room {room} was acknowledged{fate}"));
        }
        Ok(())
    }
}

impl Durability {
    /// Checks that the log of the newest view, which ends at `head`, is not shorter than the committed log. The
    /// `agreement` checker compares their entries.
    fn starts_view(&self, replica: ReplicaId, head: u64) -> Result<(), Violation> {
        let Self { executed, log_view, .. } = self;
        if head >= *executed {
            return Ok(());
        }
        let what = format!("replica {} starts view {log_view} with a log that ends at op {head}", replica.0);
        violated(NAME, format!("op {executed} was committed, but {what}"))
    }

    /// Checks that an op is on a quorum of the voters of `newest`'s configuration; a replica that has an op
    /// has all earlier ones. Only voters that have adopted the configuration count (H57), because the others
    /// may not know that their old quorum is obsolete. A copy that the simulator corrupted counts as present,
    /// but one intact copy must remain.
    fn on_disks(
        &self,
        op: u64,
        newest: u64,
        whole: &[ReplicaId],
        harmed: &[ReplicaId],
    ) -> Result<(), Violation> {
        // The configuration of an op that arrived in a checkpoint is unknown, so accept the smallest quorum.
        let number = self.config_of.get(&newest);
        let config = number.and_then(|config| self.quorums.get(config));
        let smallest = self.quorums.values().map(|(quorum, _)| *quorum).min().unwrap_or(1);
        let quorum = config.map_or(smallest, |(quorum, _)| *quorum);
        let counts = |id: &&ReplicaId| {
            config.is_none_or(|(_, voters)| voters.contains(id)) && self.adopted.get(id) >= number
        };
        let (whole, harmed) = (whole.iter().filter(counts).count(), harmed.iter().filter(counts).count());
        if whole > 0 && whole + harmed >= quorum {
            return Ok(());
        }
        let by_then = if newest > op { format!(" (newest: op {newest})") } else { String::new() };
        violated(
            NAME,
            format!(
                "op {op} is committed{by_then}, but durable on {whole} disks ({harmed} corrupted), expected {quorum}"
            ),
        )
    }

    /// Checks that an op that removes a voter was committed by a quorum of the remaining voters (H57). A
    /// removal is detected at the following op, the first of the new configuration. That is the old quorum, or
    /// the new one if it is smaller and a majority.
    fn stays(&mut self, op: u64, holders: Vec<ReplicaId>) -> Result<(), Violation> {
        let before = self.last.replace((op, holders));
        let Some((change, holders)) = before.filter(|(before, _)| before + 1 == op) else { return Ok(()) };
        let members = |op: u64| self.config_of.get(&op).and_then(|config| self.quorums.get(config));
        let (Some((quorum, old)), Some((next, new))) = (members(change), members(op)) else { return Ok(()) };
        let quorum = if *next > new.len() / 2 { quorum.min(next) } else { quorum };
        let leaves = |id: &ReplicaId| old.contains(id) && !new.contains(id);
        let staying = holders.iter().filter(|id| old.contains(id) && !leaves(id)).count();
        // In a handover none remains. The next op, which has just been found on a quorum of the new voters, includes it.
        let is_handover = old.iter().all(leaves);
        if is_handover || !old.iter().any(leaves) || staying >= *quorum {
            return Ok(());
        }
        let what = format!(
            "op {change} removes a voter, but was committed on {staying} disks of the remaining voters"
        );
        violated(NAME, format!("{what}, expected {quorum}"))
    }

    fn acknowledged(&mut self, call: CallId, seq: u64, op: u64, chain: Digest) -> Result<(), Violation> {
        if op > self.found {
            return violated(NAME, format!("op {op} was acknowledged before any replica had executed it"));
        }
        if let Some((room, key)) = self.calls.get(&call) {
            self.acknowledged.entry((room.clone(), seq)).or_insert(Acknowledgement { key: *key, chain });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tigerchat_core::shard::membership::{Change, Members};
    use tigerchat_core::types::Instant;

    use super::*;
    use crate::checkers::testing::Case;

    #[test]
    fn an_acknowledged_message_that_is_gone_is_found() {
        let mut case = Case::valid();
        for replica in &mut case.end.replicas {
            replica.rooms[0].messages.pop();
            replica.rooms[0].head -= 1;
        }
        case.violates::<Durability>("message 3 of room general was acknowledged and is gone");
    }

    #[test]
    fn an_acknowledged_message_that_was_replaced_is_found() {
        let mut case = Case::valid();
        for replica in &mut case.end.replicas {
            Arc::make_mut(&mut replica.rooms[0].messages[1]).key = Key([9; 16]);
        }
        case.violates::<Durability>("message 2 of room general was acknowledged, but another message");
    }

    #[test]
    fn h01_a_view_that_starts_without_a_committed_op_is_found_at_once() {
        let starts = |head| {
            let mut durability = Durability { executed: 5, ..Durability::default() };
            let (replica, view, log_view) = (ReplicaId(1), 1, 1);
            let what = What::Position {
                replica,
                incarnation: 1,
                view,
                log_view,
                op: head,
                commit: 3,
                checkpoint: 0,
            };
            durability.observe(&Observation { at: Instant(1), what }).map_err(|violation| violation.what)
        };
        assert_eq!(starts(5), Ok(()));
        let expected = "op 5 was committed, but replica 1 starts view 1 with a log that ends at op 4";
        assert_eq!(starts(4), Err(expected.into()));
    }

    /// The valid history, with op `wanted` intact only on `sound` and corrupted on `broken`.
    fn left_on(wanted: u64, sound: &[u16], broken: &[u16]) -> Case {
        let mut case = Case::valid();
        let ids = |ids: &[u16]| ids.iter().map(|id| ReplicaId(*id)).collect::<Vec<_>>();
        case.change(|what| match what {
            What::OnDisks { op, whole, harmed, .. } if *op == wanted => {
                (*whole, *harmed) = (ids(sound), ids(broken));
            }
            _ => {}
        });
        case
    }

    #[test]
    fn h04_an_op_that_is_committed_before_a_quorum_has_it_on_disk_is_found() {
        left_on(4, &[1], &[])
            .violates::<Durability>("op 4 is committed, but durable on 1 disks (0 corrupted), expected 2");
        assert_eq!(left_on(4, &[0, 1], &[]).verdict::<Durability>(), Ok(()));
    }

    /// Voters 0, 1 and 2 and standby 3, with `change` in force from op 4 and adopted by the replicas `acts`.
    fn with_change(change: &Change, acts: &[u16]) -> Case {
        let first = Members::first(3, 2).expect("a majority");
        let address = Vec::new();
        let joined = first
            .after(&Change::Standby { id: ReplicaId(3), address }, ReplicaId(0), 0)
            .expect("there is room");
        let next = joined.after(change, ReplicaId(0), 0).expect("a change that can be");
        let mut case = left_on(4, &[0, 1], &[]);
        case.change(|what| {
            if let What::Executed { op, config, .. } = what {
                *config = if *op < 4 { joined.number } else { next.number };
            }
        });
        for replica in [0, 1, 2].map(ReplicaId) {
            case.push_first(What::Members { replica, members: joined.clone() });
        }
        for replica in acts {
            case.push_first(What::Members { replica: ReplicaId(*replica), members: next.clone() });
        }
        case
    }

    #[test]
    fn h57_replicas_that_never_adopted_an_entrys_configuration_do_not_count() {
        let leaves = Change::Remove { id: ReplicaId(2) };
        assert_eq!(with_change(&leaves, &[0, 1]).verdict::<Durability>(), Ok(()));
        with_change(&leaves, &[0]).violates::<Durability>("op 4 is committed, but durable on 1 disks");
    }

    #[test]
    fn h57_a_removal_committed_with_the_removed_voters_disk_is_found() {
        let mut case = with_change(&Change::Remove { id: ReplicaId(2) }, &[0, 1]);
        case.change(|what| {
            if let What::OnDisks { op: 3, whole, harmed, .. } = what {
                (*whole, *harmed) = (vec![ReplicaId(1), ReplicaId(2)], Vec::new());
            }
        });
        case.violates::<Durability>(
            "op 3 removes a voter, but was committed on 1 disks of the remaining voters",
        );
    }

    #[test]
    fn h33_a_committed_op_that_is_written_over_is_found() {
        let mut case = Case::valid();
        let (whole, harmed) = (vec![ReplicaId(2)], Vec::new());
        case.push(What::OnDisks { op: 3, newest: 6, whole, harmed });
        case.violates::<Durability>("op 3 is committed (newest: op 6), but durable on 1 disks");
    }

    #[test]
    fn injected_corruption_is_tolerated_while_an_intact_copy_remains() {
        assert_eq!(left_on(4, &[1], &[2]).verdict::<Durability>(), Ok(()));
        left_on(4, &[], &[0, 1, 2]).violates::<Durability>("durable on 0 disks (3 corrupted), expected 2");
    }

    #[test]
    fn an_acknowledgement_of_an_unexecuted_op_is_found() {
        let mut case = Case::valid();
        case.remove(|what| matches!(what, What::OnDisks { op, .. } if *op >= 3));
        case.violates::<Durability>("op 3 was acknowledged before any replica had executed it");
    }

    #[test]
    fn a_cluster_that_ends_below_what_was_committed_is_found() {
        let mut case = Case::valid();
        for replica in &mut case.end.replicas {
            replica.commit -= 1;
        }
        case.violates::<Durability>("was committed, but the cluster ends at op");
    }

    #[test]
    fn expired_messages_do_not_count_as_lost() {
        let mut case = Case::valid();
        for replica in &mut case.end.replicas {
            replica.rooms[0].messages.remove(0);
            replica.rooms[0].first += 1;
        }
        assert_eq!(case.verdict::<Durability>(), Ok(()));
    }
}
