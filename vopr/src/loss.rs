//! The report of lost data in a failing run: which committed ops are gone, and which acknowledged calls with them.
//!
//! A shard that has lost a committed op often just stalls, because the replicas that executed it refuse to follow.
//! The stall is then only a consequence, so the failure is reported as one of `durability`.

use std::collections::{BTreeMap, BTreeSet};

use io_sim::observe::history::{CallId, Observation, UserId, Violation, What};
use io_sim::workload::calls::ByCall;
use tigerchat_core::wire::chat::Key;
use tigerchat_core::wire::entry::Digest;

use crate::tell::hex;

/// The checkers that report a lack of progress.
const STALLS: [&str; 3] = ["liveness", "service", "view_change"];
/// The most calls that a report lists.
const LISTED_MAX: usize = 8;

/// What was committed and acknowledged in a run, and which of it a later log contradicts.
#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// The first entry that was executed as each op.
    committed: BTreeMap<u64, Digest>,
    /// The newest view that has a log.
    log_view: u64,
    published: ByCall<(String, Key)>,
    /// By op, and by index within the op.
    acknowledged: BTreeMap<(u64, u32), Acknowledgement>,
    /// Committed ops that a later view truncated or replaced.
    dropped: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Acknowledgement {
    user: UserId,
    call: CallId,
    seq: u64,
}

impl Losses {
    pub(crate) fn observe(&mut self, seen: &Observation) {
        match seen.what {
            What::Published { call, ref room, key, .. } => self.published.insert(call, (room.clone(), key)),
            What::Acknowledged { user, call, seq, op, index, .. } => {
                self.acknowledged.entry((op, index)).or_insert(Acknowledgement { user, call, seq });
            }
            What::Executed { op, entry, entry_view, .. } => {
                // An entry of an older view is a mistake of its replica alone, and replaces nothing.
                let first = *self.committed.entry(op).or_insert(entry);
                if first != entry && entry_view == self.log_view {
                    self.drop_from(op);
                }
            }
            What::Position { log_view, op, .. } if log_view > self.log_view => {
                self.log_view = log_view;
                self.drop_from(op + 1);
            }
            _ => {}
        }
    }

    fn drop_from(&mut self, op: u64) {
        self.dropped.extend(self.committed.range(op..).map(|(op, _)| *op));
    }

    /// Adds the lost data, if any, to a violation. `on_no_disk` are the committed ops that no disk holds.
    pub(crate) fn explain(&self, violation: Violation, on_no_disk: &[u64]) -> Violation {
        let Violation { checker, what } = violation;
        let (lost, how) = if self.dropped.is_empty() {
            (on_no_disk.iter().copied().collect(), "on no disk")
        } else {
            (self.dropped.clone(), "dropped by a later view")
        };
        if lost.is_empty() {
            return Violation { checker, what };
        }
        let loss = format!("committed {} lost ({how}), with {}", ops(&lost), self.calls_in(&lost));
        if STALLS.contains(&checker) {
            return Violation {
                checker: "durability",
                what: format!("{loss}; the run then stalled: {what}"),
            };
        }
        Violation { checker, what: format!("{what}; {loss}") }
    }

    fn calls_in(&self, lost: &BTreeSet<u64>) -> String {
        let describe = |((op, _), acknowledgement): (&(u64, u32), &Acknowledgement)| {
            let Acknowledgement { user, call, seq } = acknowledgement;
            let (room, key) = self.published.get(call)?;
            Some(format!(
                "call {} of user {} (op {op}, message {seq} of {room}, key {})",
                call.0,
                user.0,
                hex(&key.0)
            ))
        };
        let calls = self.acknowledged.iter().filter(|((op, _), _)| lost.contains(op));
        let calls: Vec<String> = calls.filter_map(describe).collect();
        let listed = calls[..calls.len().min(LISTED_MAX)].join(", ");
        match calls.len() {
            0 => "no acknowledged call".into(),
            1 => format!("1 acknowledged call: {listed}"),
            count @ ..=LISTED_MAX => format!("{count} acknowledged calls: {listed}"),
            count => format!("{count} acknowledged calls: {listed} and {} more", count - LISTED_MAX),
        }
    }
}

/// The subject and verb of the report, such as "ops 4 to 6, 9 are".
fn ops(lost: &BTreeSet<u64>) -> String {
    let lost: Vec<u64> = lost.iter().copied().collect();
    let range = |run: &[u64]| match run {
        [first, .., last] => format!("{first} to {last}"),
        _ => run[0].to_string(),
    };
    let ranges: Vec<String> = lost.chunk_by(|one, next| one + 1 == *next).map(range).collect();
    if lost.len() == 1 { format!("op {} is", lost[0]) } else { format!("ops {} are", ranges.join(", ")) }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::{Instant, ReplicaId};

    use super::*;

    fn executed(op: u64, entry_view: u64) -> What {
        let (replica, entry, parent) = (ReplicaId(0), Digest::of(&entry_view.to_le_bytes()), Digest::ZERO);
        What::Executed { replica, op, entry, parent, entry_view, config: 0, release: 1, time: 0 }
    }

    fn view_starts(log_view: u64, op: u64) -> What {
        let replica = ReplicaId(1);
        What::Position { replica, incarnation: 1, view: log_view, log_view, op, commit: 0, checkpoint: 0 }
    }

    /// The report after ops 1 to 12, each with one acknowledged call, and then `later`.
    fn report(later: &[What], checker: &'static str, on_no_disk: &[u64]) -> (&'static str, String) {
        let commit = |op: u64| {
            let (user, call, room, author) = (UserId(2), CallId(100 + op), "general".into(), "ada".into());
            let (seq, chain) = (op + 50, Digest::ZERO);
            [
                What::Published {
                    user,
                    call,
                    room,
                    author,
                    key: Key([0xab; 16]),
                    parent: 0,
                    body: Vec::new(),
                },
                executed(op, 0),
                What::Acknowledged {
                    user,
                    call,
                    seq,
                    op,
                    index: 0,
                    time: 0,
                    chain,
                    epoch: 1,
                    duplicate: false,
                },
            ]
        };
        let mut losses = Losses::default();
        for what in (1..=12).flat_map(commit).chain(later.iter().cloned()) {
            losses.observe(&Observation { at: Instant(0), what });
        }
        let violation = losses.explain(Violation { checker, what: "it failed".into() }, on_no_disk);
        (violation.checker, violation.what)
    }

    #[test]
    fn a_stall_without_a_loss_is_reported_as_it_is() {
        assert_eq!(report(&[view_starts(1, 12)], "liveness", &[]), ("liveness", "it failed".into()));
    }

    #[test]
    fn a_stall_after_a_loss_is_reported_as_the_loss() {
        let call = format!("call 107 of user 2 (op 7, message 57 of general, key {})", "ab".repeat(16));
        let loss = format!("committed op 7 is lost (on no disk), with 1 acknowledged call: {call}");
        assert_eq!(
            report(&[], "service", &[7]),
            ("durability", format!("{loss}; the run then stalled: it failed"))
        );
    }

    #[test]
    fn truncated_ops_are_added_to_another_violation_with_a_bounded_list_of_calls() {
        let (checker, what) = report(&[view_starts(1, 2)], "claims", &[]);
        assert_eq!(checker, "claims");
        let start =
            "it failed; committed ops 3 to 12 are lost (dropped by a later view), with 10 acknowledged calls";
        assert!(what.starts_with(start) && what.ends_with(" and 2 more"), "{what}");
    }

    #[test]
    fn only_an_entry_of_the_newest_view_replaces_committed_ops() {
        let (_, what) = report(&[view_starts(2, 12), executed(11, 2)], "agreement", &[]);
        assert!(what.contains("ops 11 to 12 are lost"), "{what}");
        assert_eq!(report(&[view_starts(2, 12), executed(11, 1)], "agreement", &[]).1, "it failed");
    }
}
