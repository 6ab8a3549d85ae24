//! The `edge-limit` checker (I131). A shard's limit on edges follows from its log, and never falls. It makes no
//! difference whether a replica has executed an entry, or has its result from a checkpoint, a peer or a backup.

use std::collections::BTreeMap;

use io_sim::observe::histories::History;
use io_sim::observe::history::Violation;
use io_sim::observe::history::clients::ClientEvent;
use io_sim::operator::edge_limit::{EntryStamp, LimitReport};
use tigerchat_core::types::ShardId;

use crate::checkers::{Checker, violated};

const NAME: &str = "edge-limit";

#[derive(Debug, Default)]
pub(crate) struct EdgeLimit {
    after_entry: BTreeMap<(ShardId, EntryStamp), u16>,
    by_op: BTreeMap<History, BTreeMap<u64, u16>>,
}

impl Checker for EdgeLimit {
    fn name(&self) -> &'static str {
        NAME
    }

    fn observe_client(&mut self, event: &ClientEvent) -> Result<(), Violation> {
        let ClientEvent::EdgeLimit(LimitReport { history, is_member, entry, limit, .. }) = *event else {
            return Ok(());
        };

        let first = *self.after_entry.entry((history.shard, entry)).or_insert(limit);
        if first != limit {
            return violated(NAME, format!("{event}, but the limit after that entry was {first}"));
        }
        if !is_member {
            return Ok(());
        }

        let limits = self.by_op.entry(history).or_default();
        limits.insert(entry.op, limit);
        match limits.range(..entry.op).next_back() {
            Some((op, earlier)) if *earlier > limit => {
                violated(NAME, format!("{event}, but the limit was {earlier} at op {op}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use tigerchat_core::types::ReplicaId;

    use super::*;

    fn report(number: usize, op: u64, limit: u16) -> ClientEvent {
        ClientEvent::EdgeLimit(LimitReport {
            history: History { number, ..History::FIRST },
            replica: ReplicaId(0),
            is_member: true,
            entry: EntryStamp { op, view: 0, timestamp: op },
            limit,
        })
    }

    fn is_valid_after_a_raise(event: &ClientEvent) -> bool {
        let mut checker = EdgeLimit::default();
        checker.observe_client(&report(0, 5, 9)).unwrap();
        checker.observe_client(event).is_ok()
    }

    #[test]
    fn a_limit_that_falls_is_found() {
        assert!(is_valid_after_a_raise(&report(0, 4, 4)));
        assert!(!is_valid_after_a_raise(&report(0, 6, 4)));
    }

    #[test]
    fn a_restore_may_lose_a_limit_only_with_its_entry() {
        assert!(is_valid_after_a_raise(&report(1, 6, 4)));
        assert!(!is_valid_after_a_raise(&report(1, 5, 4)));
    }
}
