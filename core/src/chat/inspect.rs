//! Read-only views of the chat state, for operators, `inspect` and the simulator's final check.

use alloc::vec::Vec;

use super::ids::RoomId;
use super::rows::{ANNOTATIONS, Note, THREADS};
use super::tables::{self, Row as _, ThreadRow, records};
use super::{Chat, history, presence};
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::types::TenantId;
use crate::wire::chat::MessageEvent;
use crate::wire::entry::Digest;
use crate::wire::rooms::Capacity;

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

/// No member, thread or annotation takes less of the file.
const ROW_BYTES_MIN: u64 = 64;

fn with_disk(in_table: u32, on_disk: u64) -> u32 {
    u32::try_from(on_disk.saturating_add(in_table.into())).unwrap_or(u32::MAX)
}

/// An entry's id, its region, and whether it is superseded.
type OriginView<'a> = ([u8; 16], &'a str, bool);

impl Chat {
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            rooms: self.rooms.count(),
            keys: self.dedup.len(),
            key_horizon_ms: self.dedup.horizon(),
            present: self.presence.stay_count(),
            threads: with_disk(self.legacy.threads.len(), self.forest.rows.count(THREADS)),
            blocks: self.forest.free_set().used(),
            blocks_max: self.forest.shape().grid.blocks_max,
        }
    }

    /// The sizes of the tables. Members, annotations and revocations have none until release 2 is in force. From release 3
    /// on, those of members, threads and annotations are a bound on what the data file could hold.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        let sizes = tables::capacity(&self.forest);
        let grid = self.forest.shape().grid;
        let most = with_disk(0, grid.blocks_max * grid.block_bytes() as u64 / ROW_BYTES_MIN);
        if self.has_rows() && self.is_extended() {
            Capacity { members: most, threads: most, annotations: most, ..sizes }
        } else {
            sizes
        }
    }

    /// The rows in use in each table. Threads and annotations on disk count until a merge has dropped them.
    #[must_use]
    pub fn occupancy(&self) -> Capacity {
        let usage = self.usage();
        Capacity {
            rooms: usage.rooms,
            members: with_disk(self.legacy.members.len(), self.noted(Note::Roles).unwrap_or(0)),
            keys: usage.keys,
            threads: usage.threads,
            present: usage.present,
            annotations: with_disk(self.legacy.annotations.len(), self.forest.rows.count(ANNOTATIONS)),
            revocations: self.revocations.len(),
        }
    }

    /// How many more rooms with settings the tables can hold.
    #[doc(hidden)]
    #[must_use]
    pub fn rooms_left(&self) -> u32 {
        let rooms = tables::capacity(&self.forest).rooms - self.rooms.count();
        let settings = self.forest.slots(tables::SettingsRow::TABLE) - self.settings.taken();
        if self.is_extended() { rooms.min(settings) } else { rooms }
    }

    /// Whether half of the space for erasures is used, so that users and tenants have shares of the rest.
    #[doc(hidden)]
    #[must_use]
    pub fn is_short_of_erasures(&self) -> bool {
        self.forest.scarce_erasures().is_some() || !self.has_task_space(2)
    }

    /// Whether any room has an age-based retention rule.
    #[must_use]
    pub fn ages(&self) -> bool {
        self.rooms.ids().any(|id| self.policy(id).oldest_s().is_some())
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
        self.messages_with_origins(tenant, name, blocks, &mut |message, _| sink(message, message.erased))
    }

    /// Like [`Self::messages`], with the origin of each entry of a global room.
    #[doc(hidden)]
    pub fn messages_with_origins(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
        sink: &mut dyn FnMut(MessageEvent<'_>, Option<OriginView<'_>>),
    ) -> Result<(), Unanswered> {
        let Some(id) = self.rooms.find(&self.forest, tenant, name) else { return Ok(()) };
        let mut from = self.first(id);
        let head = self.room_row(id).head;
        while from <= head {
            history::read(self, &mut history::ascending(self, id, from, head, u32::MAX), blocks, |record| {
                let entry = records::entry(&self.forest, record)?;
                sink(
                    entry.message,
                    entry.origin.map(|(it, region)| (it.id.to_bytes(), region, it.is_superseded())),
                );
                from = record.seq + 1;
                Ok(true)
            })?;
        }
        Ok(())
    }

    /// The chain value at a room's `first - 1`, where verification of its history starts. Zero if retention has
    /// removed nothing or the room does not exist.
    pub fn anchor(
        &self,
        tenant: TenantId,
        name: &str,
        blocks: &mut dyn Blocks,
    ) -> Result<Digest, Unanswered> {
        let id = self.rooms.find(&self.forest, tenant, name).filter(|id| self.view(*id).first > 1);
        let Some(id) = id else { return Ok(Digest::ZERO) };
        history::read_one(self, id, self.first(id) - 1, blocks, |record| Ok(record.chain))
    }

    /// The users present in a room, sorted by name.
    #[must_use]
    pub fn present(&self, tenant: TenantId, name: &str) -> Vec<&str> {
        self.rooms.find(&self.forest, tenant, name).map_or_else(Vec::new, |id| presence::sorted(self, id))
    }

    /// All threads that began before release 3, as (room, parent, reply count, sequence of the last reply).
    #[must_use]
    pub fn threads(&self) -> Vec<(&str, u64, u64, u64)> {
        let threads =
            self.legacy.threads.slots.iter().filter_map(|slot| ThreadRow::get(&self.forest, slot).copied());
        let of_existing_rooms = threads.filter_map(|row| {
            let room = tables::room_name(&self.forest, RoomId(row.room.get()));
            let base = self.base(RoomId(row.room.get()));
            (row.parent.get() > base)
                .then(|| (room, row.parent.get() - base, row.count.get(), row.last.get() - base))
        });

        of_existing_rooms.collect()
    }

    fn view(&self, id: RoomId) -> RoomView<'_> {
        let room = self.room_row(id);
        let base = self.base(id);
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
