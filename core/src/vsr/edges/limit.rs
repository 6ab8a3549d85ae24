//! The limit on a shard's edges, and an operator's request to raise it.
//!
//! Invariant: the limit changes only through an op, never falls, and is part of every checkpoint (I131). The request
//! needs no session, because it is most needed when none is free.

use crate::errors::ErrorCode;
use crate::machine::Machine;
use crate::store::grid::block::BLOCK_REF;
use crate::store::superblock::ShardConfig;
use crate::vsr::dispatch::senders_max;
use crate::vsr::log::pipeline::Pending;
use crate::vsr::replica::Replica;
use crate::wire::chat::{COMMANDS_MAX, OUTCOME};
use crate::wire::codec::{Malformed, Reader};
use crate::wire::rules::Rules;

/// The highest limit of any shard.
pub const EDGES_MAX: u16 = 1024;
/// The default limit, which every layout allows.
pub const USUAL_EDGES: u16 = 64;
/// The most bytes that a kept reply takes in a checkpoint, with its share of the session's own fields.
const REPLY: u64 = (COMMANDS_MAX * OUTCOME + 48) as u64;
/// The usual number of entry-sized buffers in use for one edge.
const BUFFERS: u64 = 4;
/// The first byte of the request. Changes of members have the lower values.
const REQUEST_KIND: u8 = 5;
/// The lower half of the order of a no-op entry that raises the limit. The upper half is the new limit.
const RAISE: u32 = 3;

/// The highest limit that these sizes allow. A checkpoint's root is one block, which lists all blocks of its manifest.
/// Full sessions may take less than half of those. The rest is for the index of history.
#[must_use]
pub fn ceiling(config: &ShardConfig) -> u16 {
    let body = config.layout.grid().body_max() as u64;
    let fitting = body / BLOCK_REF as u64 * body / 2 / (u64::from(config.window.max(1)) * REPLY);
    1 << fitting.clamp(USUAL_EDGES.into(), EDGES_MAX.into()).ilog2()
}

/// The bytes that a replica needs for a busy edge. Its replies are in the state, the checkpoint's tail and the manifest.
#[must_use]
pub fn memory_per_edge(config: &ShardConfig) -> u64 {
    BUFFERS * config.layout.entry_max() as u64 + 3 * u64::from(config.window) * REPLY
}

/// The payload of a `reconfigure` frame that asks for this limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaiseEdges(pub u16);

impl RaiseEdges {
    #[must_use]
    pub fn encode(self) -> [u8; 3] {
        let [low, high] = self.0.to_le_bytes();
        [REQUEST_KIND, low, high]
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [REQUEST_KIND, low, high] = *bytes else { return None };
        Some(Self(u16::from_le_bytes([low, high])))
    }
}

/// The number of a shard's sessions, their limit, and the limit's [`ceiling`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeUsage {
    pub used: u16,
    pub limit: u16,
    pub ceiling: u16,
}

impl EdgeUsage {
    pub(in crate::vsr) fn encode(self) -> [[u8; 2]; 3] {
        [self.used, self.limit, self.ceiling].map(u16::to_le_bytes)
    }

    pub fn decode(fields: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { used: fields.u16()?, limit: fields.u16()?, ceiling: fields.u16()? })
    }
}

impl<M: Machine> Replica<M> {
    /// `None` unless this is the primary, and its release can raise the limit.
    pub(in crate::vsr) fn edge_usage(&self) -> Option<EdgeUsage> {
        let is_reported = self.is_primary() && Rules::of(self.release()).raises_edge_limit;
        is_reported.then(|| EdgeUsage {
            used: self.sessions.iter().count() as u16,
            limit: self.sessions.limit(),
            ceiling: ceiling(&self.config),
        })
    }

    /// Queues the op that raises the limit. The operator repeats its request until the answer shows that limit.
    pub(in crate::vsr) fn request_edge_limit(&mut self, wanted: u16) -> Result<(), ErrorCode> {
        if !self.is_primary() || self.sole_client.is_some() {
            return Err(ErrorCode::NoLeader);
        }

        let usage = self.edge_usage().ok_or(ErrorCode::UpgradePending)?;
        if wanted == usage.limit {
            return Ok(());
        }
        if !(usage.limit..=usage.ceiling).contains(&wanted) {
            return Err(ErrorCode::CapacityInvalid);
        }
        // Further sessions would take the space that a full file keeps for erasures.
        if self.machine.forest().is_full() {
            return Err(ErrorCode::CapacityUnfit);
        }

        if !self.pipeline.queued().any(|pending| matches!(pending, Pending::Maintain { .. })) {
            self.enqueue(Pending::Maintain { order: u64::from(wanted) << 32 | u64::from(RAISE) });
        }
        Ok(())
    }

    /// Raises the limit, if the order of a no-op entry asks for that.
    pub(in crate::vsr) fn execute_edge_limit(&mut self, order: u64) {
        if order as u32 == RAISE && Rules::of(self.release()).raises_edge_limit {
            self.sessions.raise_limit((order >> 32) as u16);
            self.fit_to_edge_limit();
        }
    }

    /// Enlarges the local tables, the queue and the pool, whose sizes follow from the limit.
    pub(in crate::vsr) fn fit_to_edge_limit(&mut self) {
        let added = self.sessions.limit().saturating_sub(self.config.sessions);
        if added <= self.edges.added {
            return;
        }
        self.edges.added = added;

        let window = usize::from(self.config.window);
        self.pipeline.grow(self.edges_max() * window);
        self.pool.extend_by(usize::from(added) * window);
        self.windows.grow(senders_max(&self.config) + usize::from(added));
    }

    /// The number of edges for which the local tables have capacity.
    pub(in crate::vsr) fn edges_max(&self) -> usize {
        usize::from(self.config.sessions + self.edges.added)
    }

    /// The memory for the edges beyond the limit of `format`.
    pub(in crate::vsr) fn added_edge_memory(&self) -> u64 {
        u64::from(self.edges.added) * memory_per_edge(&self.config)
    }
}
