//! The interface of the replicated state machine. Chat implements [`Machine`] and knows nothing
//! about replication.

use alloc::vec::Vec;
use core::ops::Range;

use crate::store::forest::Forest;
use crate::store::grid::block::BlockRef;
use crate::store::history::reader::Blocks;
use crate::store::rows::Missing;
use crate::types::ShardId;
use crate::wire::codec::{Malformed, Put};

/// The position of a request's commands in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct At {
    pub op: u64,
    /// Index of the first command in its op.
    pub index: u32,
    /// Unix nanoseconds of the op; command `i` of the op happened at `time + i`.
    pub time: u64,
}

/// The rooms that an entry visits apart from its commands.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Visits {
    /// The entry upgrades the release or sets the time back, and so may visit every room.
    pub(crate) is_all: bool,
    /// The room slots in which it cuts expired messages.
    pub(crate) expiry: Range<u32>,
    /// The number of its requests of any kind.
    pub(crate) requests: u32,
    /// An upper bound on the shard's time during its commands, in Unix nanoseconds.
    pub(crate) latest_time: u64,
}

/// A deterministic state machine. `apply` is total: no input can make it fail or panic (H49).
///
/// All output goes into buffers that the caller reuses, so the steady state does not allocate.
pub trait Machine {
    /// Reads what the next entry needs from disk, because execution reads none. It changes no state. `requests` has the
    /// commands of each request.
    ///
    /// On [`Unanswered::Needs`], repeat the call with the missing blocks. `done` starts at zero for each entry, and when it
    /// rises, the blocks of earlier calls are no longer needed.
    fn prefetch(
        &mut self,
        _timestamp: u64,
        _requests: &mut dyn Iterator<Item = &[u8]>,
        _done: &mut usize,
        _blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        Ok(())
    }

    /// Precedes [`Self::prefetch`] while rows are evicted.
    #[doc(hidden)]
    fn set_visits(&mut self, _visits: Visits) {}

    /// Evicts the rooms in these slots that were not used since the previous call, and returns the number of slots. From
    /// then on, prefetches and queries must run as the trials of a replica.
    #[doc(hidden)]
    fn evict_idle(&mut self, _slots: Range<u32>) -> u32 {
        0
    }

    /// Whether the state has work that empty ops would advance. This is only a hint.
    fn has_tasks(&self) -> bool {
        false
    }

    /// Whether [`Self::backfill_command`] would return a command.
    #[doc(hidden)]
    fn has_backfill(&self) -> bool {
        false
    }

    /// Reads the next part of the history that an index lacks, and returns the command that adds it.
    #[doc(hidden)]
    fn backfill_command(&self, _blocks: &mut dyn Blocks) -> Result<Option<Vec<u8>>, Unanswered> {
        Ok(None)
    }

    /// Sets the release whose rules apply. It is called before each entry, and the release is part
    /// of the state.
    fn set_release(&mut self, release: u32);

    /// Announces an entry's op, and the shard that has prepared it. It is called before each entry.
    fn set_origin(&mut self, _shard: ShardId, _op: u64) {}

    /// Announces the view in which an entry was prepared. It is called before each entry.
    #[doc(hidden)]
    fn set_view(&mut self, _view: u64) {}

    /// Announces the id of this replica's log, which a restore or a fork changes. It is not part of the state, and may
    /// affect only queries. Zero stands for none. `is_restored` holds until a restored replica's first restart.
    /// `inherited_op` is the last op from before the restore or the fork, or zero if the replica does not know it.
    #[doc(hidden)]
    fn set_history(&mut self, _id: u32, _is_restored: bool, _inherited_op: u64) {}

    /// The command that records the announced id, while the state needs it and has another.
    #[doc(hidden)]
    fn history_command(&self) -> Option<Vec<u8>> {
        None
    }

    /// The last op that a split's new shard shares with this log. `None` before its fence, and zero if it may have nothing.
    fn fence_of(&self, _shard: ShardId) -> Option<u64> {
        None
    }

    /// Announces an entry's timestamp and, while that is ahead after a reset, the time by which rules
    /// apply instead. It is called before each entry. Times are Unix nanoseconds.
    fn set_time(&mut self, _timestamp: u64, _reset_time: Option<u64>) {}

    /// Follows [`Self::set_time`] for the entry that resets the time.
    fn time_went_back(&mut self, _from: u64, _to: u64, _feed: &mut Vec<u8>) {}

    /// Does a step of the work that earlier commands have left. It follows the times of each entry.
    fn advance_tasks(&mut self, _feed: &mut Vec<u8>) {}

    /// Applies the commands of one request from `session`, and returns their number. Appends one
    /// [`crate::wire::chat::Outcome`] per command to `reply`, and events for subscribers to `feed`.
    ///
    /// A malformed remainder is skipped without effect; the edge and the primary have already
    /// checked the request. An empty request only advances time.
    fn apply(
        &mut self,
        at: At,
        session: u64,
        commands: &[u8],
        reply: &mut Vec<u8>,
        feed: &mut Vec<u8>,
    ) -> u32;

    /// For a full grid, whether empty ops that advance the clock to `time` would free space. This
    /// is only a hint.
    fn makes_room(&self, time: u64) -> bool;

    /// The room slots from `from` on that one step of a pass of at most `steps` steps checks for expired messages. The
    /// last slice ends at `u32::MAX`.
    #[doc(hidden)]
    fn expiry_slice(&self, _from: u32, _steps: u32) -> Range<u32> {
        0..u32::MAX
    }

    /// Like [`Self::has_expired`], for some room slots.
    #[doc(hidden)]
    fn has_expired_in(&self, _slots: Range<u32>, time: u64) -> bool {
        self.has_expired(time)
    }

    /// Like [`Self::expire`], for some room slots.
    #[doc(hidden)]
    fn expire_in(&mut self, _slots: Range<u32>) {}

    /// The bytes of memory that growth has added to full tables.
    fn grown_memory(&self) -> u64 {
        0
    }

    /// The commands that enlarge the tables that are filling up, by at most `spare` bytes of memory.
    fn growth(&self, _spare: u64) -> Option<Vec<u8>> {
        None
    }

    /// Whether [`Self::expire`] would remove anything in an entry of this time. This is only a hint.
    fn has_expired(&self, _time: u64) -> bool {
        false
    }

    /// Cuts all that has expired by the time of the current entry.
    fn expire(&mut self) {}

    /// Drops the state of a session that expired or was evicted. Returns the number of command
    /// indexes used.
    fn session_closed(&mut self, at: At, session: u64, feed: &mut Vec<u8>) -> u32;

    /// Answers a query from the committed state. An invalid query gets an answer with an error
    /// code.
    ///
    /// Data that is not in memory comes from `blocks`. On [`Unanswered::Needs`], discard the
    /// partial answer and repeat the query once that block is available.
    fn query(
        &self,
        query: &[u8],
        blocks: &mut dyn Blocks,
        answer: &mut dyn PutAnswer,
    ) -> Result<(), Unanswered>;

    /// The forest, which holds the entire state: one opened from a checkpoint is enough to restore
    /// the machine.
    fn forest(&self) -> &Forest;

    fn forest_mut(&mut self) -> &mut Forest;

    /// Replaces the state with a checkpoint's. On error the state is unspecified, and the caller
    /// must discard it.
    fn restore(&mut self, forest: Forest) -> Result<(), Malformed>;

    /// Encodes the tables for comparison. Equal states give equal bytes on every replica, however
    /// they were reached. The chain values in the tables cover history.
    fn encode(&self, out: &mut Vec<u8>);

    /// Whether commands are well-formed. The primary refuses malformed ones before they enter the
    /// log.
    fn check(&self, commands: &[u8]) -> bool;
}

/// Why a query has no answer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unanswered {
    /// This block is needed.
    Needs(BlockRef),
    /// A block matches its digest but contradicts the index. This indicates a bug on some replica.
    Malformed,
}

impl From<Malformed> for Unanswered {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl From<Missing> for Unanswered {
    fn from(missing: Missing) -> Self {
        match missing {
            Missing::Block(reference) => Self::Needs(reference),
            Missing::Malformed => Self::Malformed,
        }
    }
}

/// A bounded sink for an answer, so that a page ends when its frame is full.
pub trait PutAnswer {
    fn remaining(&self) -> usize;
    fn put(&mut self, bytes: &[u8]) -> Result<(), crate::pool::Full>;
    /// Overwrites earlier bytes starting at `at`, for example to fill in a count.
    fn patch(&mut self, at: usize, bytes: &[u8]);
    fn len(&self) -> usize;
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Put for &mut dyn PutAnswer {
    fn put(&mut self, bytes: &[u8]) -> Result<(), crate::pool::Full> {
        (**self).put(bytes)
    }
}

impl PutAnswer for crate::pool::Draft {
    fn remaining(&self) -> usize {
        crate::pool::Draft::remaining(self)
    }
    fn put(&mut self, bytes: &[u8]) -> Result<(), crate::pool::Full> {
        self.extend(bytes)
    }
    fn patch(&mut self, at: usize, bytes: &[u8]) {
        self.bytes_mut()[at..at + bytes.len()].copy_from_slice(bytes);
    }
    fn len(&self) -> usize {
        crate::pool::Draft::len(self)
    }
}

impl PutAnswer for Vec<u8> {
    fn remaining(&self) -> usize {
        usize::MAX
    }
    fn put(&mut self, bytes: &[u8]) -> Result<(), crate::pool::Full> {
        self.extend_from_slice(bytes);
        Ok(())
    }
    fn patch(&mut self, at: usize, bytes: &[u8]) {
        self[at..at + bytes.len()].copy_from_slice(bytes);
    }
    fn len(&self) -> usize {
        Vec::len(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::{Class, Pool};

    /// A page with its count filled in afterwards.
    fn write(answer: &mut dyn PutAnswer) -> usize {
        answer.put(b"head").unwrap();
        let at = answer.len();
        answer.put(&[0, 0]).unwrap();
        answer.put(b"tail").unwrap();
        answer.patch(at, &[7, 9]);
        assert!(!answer.is_empty());
        answer.len()
    }

    #[test]
    fn an_answer_is_the_same_in_every_kind_of_buffer() {
        let (mut bytes, pool) = (Vec::new(), Pool::new(&[Class { size: 32, count: 1 }]));
        let mut draft = pool.draft(10).unwrap();
        assert_eq!((write(&mut bytes), write(&mut draft)), (10, 10));
        assert_eq!(bytes, b"head\x07\x09tail");
        assert_eq!(&draft.seal()[..], &bytes[..]);
    }
}
