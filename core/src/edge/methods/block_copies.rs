//! The commands that wait for other shards: `block` and `unblock` for their copies, and `erase` for the withdrawal of quotes.

use alloc::vec::Vec;

use crate::edge::connections::Connections;
use crate::edge::upstream::Waiter;
use crate::errors::ErrorCode;
use crate::types::ShardId;
use crate::wire::chat::Outcome;

#[derive(Debug, Default)]
pub(crate) struct BlockCopies {
    /// By ascending number.
    waiting: Vec<Copying>,
    started: u64,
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

    /// Makes all fail, because a tenant has a new shard that may lack its copy.
    pub(crate) fn interrupt(&mut self) {
        self.waiting.iter_mut().for_each(|it| it.first.2.error = Some(ErrorCode::WrongShard));
    }

    /// Drops the commands of closed connections. After a fork, their copies never end.
    pub(crate) fn sweep(&mut self, connections: &Connections) {
        self.waiting.retain(|it| connections.contains_key(&it.first.0.connection));
    }
}
