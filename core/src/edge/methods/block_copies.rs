//! The commands that wait for other shards: `block` and `unblock` for their copies, `erase` for the withdrawal of quotes,
//! and `report` for the mark of its room.

use alloc::vec::Vec;

use crate::edge::api::ReplyTo;
use crate::edge::connections::Connections;
use crate::edge::upstream::{Held, Waiter};
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::Outcome;

#[derive(Debug, Default)]
pub(crate) struct BlockCopies {
    /// By ascending number.
    waiting: Vec<Copying>,
    reports: Vec<(u64, WaitingReport)>,
    started: u64,
}

#[derive(Debug)]
pub(crate) struct WaitingReport {
    pub(crate) to: ReplyTo,
    /// The shard of the reported message.
    pub(crate) shard: ShardId,
    pub(crate) seq: u64,
    pub(crate) held: Held,
}

#[derive(Debug)]
struct Copying {
    number: u64,
    pending: usize,
    /// The client, and the result from the first shard.
    first: (Waiter, ShardId, Outcome),
}

impl BlockCopies {
    /// Returns the number of the copies.
    pub(crate) fn start(&mut self, first: (Waiter, ShardId, Outcome), pending: usize) -> u64 {
        self.started += 1;
        self.waiting.push(Copying { number: self.started, pending, first });
        self.started
    }

    /// Notes the end of a copy. After the last, it returns the first shard's result with the error of any copy.
    pub(crate) fn end(
        &mut self,
        number: u64,
        error: Option<ErrorCode>,
    ) -> Option<(Waiter, ShardId, Outcome)> {
        let at = self.waiting.binary_search_by_key(&number, |it| it.number).ok()?;
        let Copying { pending, first: (.., outcome), .. } = &mut self.waiting[at];
        (*pending, outcome.error) = (*pending - 1, outcome.error.or(error));
        (*pending == 0).then(|| self.waiting.remove(at).first)
    }

    /// Returns the number of the report's mark.
    pub(crate) fn hold_report(&mut self, report: WaitingReport) -> u64 {
        self.started += 1;
        self.reports.push((self.started, report));
        self.started
    }

    pub(crate) fn take_report(&mut self, number: u64) -> Option<WaitingReport> {
        let at = self.reports.iter().position(|(it, _)| *it == number)?;
        Some(self.reports.swap_remove(at).1)
    }

    /// Makes all fail, because a tenant has a new shard that may lack its copy.
    pub(crate) fn interrupt(&mut self) {
        self.waiting.iter_mut().for_each(|it| it.first.2.error = Some(ErrorCode::WrongShard));
    }

    /// Drops the commands of closed connections. After a fork, their copies never end.
    pub(crate) fn sweep(&mut self, connections: &Connections) {
        self.waiting.retain(|it| connections.contains_key(&it.first.0.connection));
        self.reports.retain(|(_, it)| connections.contains_key(&it.to.connection));
    }
}
