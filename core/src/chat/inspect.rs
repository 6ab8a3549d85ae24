//! Read-only views of the chat state, for operators, `inspect` and the simulator's final check.

use alloc::vec::Vec;

use super::managed::{number, rows};
use super::rooms::RoomId;
use super::{Chat, answer, history, tables};
use crate::machine::Unanswered;
use crate::store::history::reader::{Blocks, Direction, Ended, Page};
use crate::store::history::record::{Record, State};
use crate::types::TenantId;
use crate::wire::chat::MessageEvent;
use crate::wire::codec::Malformed;
use crate::wire::entry::Digest;

/// A summary of one room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoomView<'a> {
    pub tenant: TenantId,
    pub name: &'a str,
    pub epoch: u64,
    /// Oldest sequence in history; `head + 1` when there is none.
    pub first: u64,
    pub head: u64,
    /// Chain value at `head`.
    pub chain: Digest,
}

/// Occupancy of the shard's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub rooms: u32,
    pub keys: u32,
    /// Idempotency keys older than this Unix time in milliseconds are rejected. Zero until the key table first
    /// overflows.
    pub key_horizon_ms: u64,
    pub present: u32,
    /// Threads that have replies.
    pub threads: u32,
    /// Grid blocks in use, and the maximum.
    pub blocks: u64,
    pub blocks_max: u64,
}

impl Chat {
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            rooms: self.rooms.count(),
            keys: self.dedup.len(),
            key_horizon_ms: self.dedup.horizon(),
            present: self.presence.stay_count(),
            threads: self.threads.len(),
            blocks: self.forest.free_set().used(),
            blocks_max: self.forest.shape().grid.blocks_max,
        }
    }

    /// Whether any room has an age-based retention rule.
    #[must_use]
    pub fn ages(&self) -> bool {
        (0..self.rooms.len()).any(|id| self.policy(id).oldest_s().is_some())
    }

    /// All rooms, in the order in which they were opened, except that one may take the place of a deleted room.
    pub fn rooms(&self) -> impl Iterator<Item = RoomView<'_>> {
        self.rooms.iter().map(|id| self.view(id))
    }

    #[must_use]
    pub fn room(&self, tenant: TenantId, name: &str) -> Option<RoomView<'_>> {
        self.rooms.find(&self.forest, tenant, name).map(|id| self.view(id))
    }

    /// Passes a room's retained messages to `sink` in ascending order.
    ///
    /// Fails with [`Unanswered::Needs`] if a block is missing. `sink` has then seen the messages before that
    /// block, and sees them again when the call is repeated.
    pub fn messages(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
        sink: &mut dyn FnMut(MessageEvent<'_>),
    ) -> Result<(), Unanswered> {
        self.linked_messages(tenant, name, blocks, &mut |message, _| sink(message))
    }

    /// Like [`Self::messages`], and also passes an erased message's content digest, which is needed to verify
    /// its chain value.
    pub fn linked_messages(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
        sink: &mut dyn FnMut(MessageEvent<'_>, Option<Digest>),
    ) -> Result<(), Unanswered> {
        let Some(id) = self.rooms.find(&self.forest, tenant, name) else { return Ok(()) };
        self.records(id, self.first(id), tables::room(&self.forest, id).head, blocks, &mut |record| {
            let erased = match record.state {
                State::Erased => Some(Digest(record.content.try_into().map_err(|_| Malformed)?)),
                State::Whole | State::Anchor => None,
            };
            sink(history::event(&self.forest, record)?, erased);
            Ok(())
        })
    }

    /// The chain value at a room's `first - 1`, where verification of its history starts. Zero if retention has
    /// removed nothing or the room does not exist.
    pub fn anchor(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
    ) -> Result<Digest, Unanswered> {
        let mut chain = Digest::ZERO;
        let id = self.rooms.find(&self.forest, tenant, name).filter(|id| self.view(*id).first > 1);
        if let Some(id) = id {
            let last = self.first(id) - 1;
            self.records(id, last, last, blocks, &mut |record| {
                chain = record.chain;
                Ok(())
            })?;
        }
        Ok(chain)
    }

    /// Visits a room's records from `first` to `last`, inclusive.
    fn records(
        &self,
        id: RoomId,
        first: u64,
        last: u64,
        blocks: &mut dyn Blocks,
        each: &mut dyn FnMut(&Record<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unanswered> {
        let (mut from, mut is_whole) = (first, Ok(()));
        while from <= last {
            let mut page = Page::new(number(&self.forest, id), from, Direction::Up, u32::MAX, first, last);
            let ended = page.go_on(&self.forest.view(), blocks, &mut |record| {
                from = record.seq + 1;
                is_whole = each(record);
                is_whole.is_ok()
            })?;
            is_whole?;
            if let Ended::Needs(reference) = ended {
                return Err(Unanswered::Needs(reference));
            }
        }
        Ok(())
    }

    /// The users present in a room, sorted by name.
    #[must_use]
    pub fn present(&self, tenant: TenantId, name: &str) -> Vec<&str> {
        self.rooms.find(&self.forest, tenant, name).map_or_else(Vec::new, |id| answer::sorted(self, id))
    }

    fn view(&self, id: RoomId) -> RoomView<'_> {
        let (room, base) = (tables::room(&self.forest, id), rows::base(&self.forest, id));
        RoomView {
            tenant: room.tenant,
            name: tables::room_name(&self.forest, id),
            epoch: room.epoch,
            first: self.first(id) - base,
            head: room.head - base,
            chain: room.chain,
        }
    }
}
