//! Growth of the tables beyond the sizes chosen at `format`.
//!
//! Invariant: whether a growth is granted depends only on the previous checkpoint and the log (I34), and it is
//! granted only from space that no message was promised (I39).
//!
//! [`Forest::shape`] never changes. The manifest lists the steps since then, and new pages are numbered after
//! all earlier ones, so no stored page moves.

use alloc::vec::Vec;

use super::manifest::require;
use super::{Admits, CUTS, Forest, ForestShape};
use crate::store::pages::{PageLog, Step, TableShape};
use crate::wire::codec::{Malformed, Reader};

/// Maximum number of steps in the life of a shard.
const STEPS_MAX: usize = 320;
/// Maximum bytes of an encoded [`Growth`].
const ENCODED_MAX: u64 = 8 + 4 + 12 * STEPS_MAX as u64;
/// Blocks that cover the rounding of a growth's cost, and the list of steps in two manifests.
const ROUNDING: u64 = 6;
/// Growth leaves at least one in this many blocks of the grid for history.
const HISTORY_SHARE: u64 = 4;

/// The steps so far, and the space for more.
#[derive(Clone, Debug, Default)]
pub(super) struct Growth {
    steps: Vec<Step>,
    /// Blocks that the current interval may still add to the reserve.
    spare: u64,
    /// Blocks that all steps together may add to it.
    total_max: u64,
    /// A growth has been requested, so manifests record `spare`. Until then they keep version 1, and `spare` is
    /// only what `admits` implies.
    is_recorded: bool,
    /// The number of steps and the spare blocks that the current checkpoint records, if it records any.
    frozen: Option<(usize, u64)>,
}

impl Growth {
    pub(super) fn is_in_manifest(&self) -> bool {
        self.frozen.is_some()
    }

    pub(super) fn encoded_max(&self) -> u64 {
        if self.is_in_manifest() { ENCODED_MAX } else { 0 }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Some((steps, spare)) = self.frozen else { return };
        out.extend_from_slice(&spare.to_le_bytes());
        out.extend_from_slice(&(steps as u32).to_le_bytes());
        for Step { table, shape } in &self.steps[..steps] {
            for word in [*table as u32, shape.slot_bytes, shape.slots] {
                out.extend_from_slice(&word.to_le_bytes());
            }
        }
    }

    /// Decodes the growth of a manifest, and returns it with the resulting number of rooms.
    pub(super) fn decode(fields: &mut Reader<'_>, shape: &ForestShape) -> Result<(Self, u32), Malformed> {
        let (spare, count) = (fields.u64()?, fields.u32()? as usize);
        require(spare <= shape.grid.blocks_max && count <= STEPS_MAX)?;
        let mut steps = Vec::with_capacity(count);
        for _ in 0..count {
            let (table, slot_bytes, slots) = (fields.u32()? as usize, fields.u32()?, fields.u32()?);
            steps.push(Step { table, shape: TableShape { slot_bytes, slots } });
        }
        let tables = after(shape, shape.all_tables(), &steps).ok_or(Malformed)?;
        require(blocks_of(shape, &tables) <= shape.grid.blocks_max)?;
        Ok((
            Self { steps, spare, total_max: 0, is_recorded: true, frozen: Some((count, spare)) },
            tables[CUTS].slots,
        ))
    }
}

/// The tables after these steps, or `None` if a step is invalid.
fn after(shape: &ForestShape, mut tables: Vec<TableShape>, steps: &[Step]) -> Option<Vec<TableShape>> {
    for step in steps {
        if step.table == tables.len() {
            tables.push(TableShape { slots: 0, ..step.shape });
        }
        let table = tables.get_mut(step.table)?;
        (table.slot_bytes == step.shape.slot_bytes && table.slots < step.shape.slots).then_some(())?;
        *table = step.shape;
    }
    let grown =
        ForestShape { rooms: tables[CUTS].slots, tables: tables[CUTS + 1..].to_vec(), ..shape.clone() };
    grown.is_sane().then_some(tables)
}

/// Blocks that hold every page of these tables once.
fn blocks_of(shape: &ForestShape, tables: &[TableShape]) -> u64 {
    let pages: u64 = tables.iter().map(|table| u64::from(table.pages(shape.page_bytes as usize))).sum();
    pages.div_ceil(PageLog::capacity(&shape.grid, shape.page_bytes as usize) as u64)
}

impl Forest {
    /// The number of slots of one of the caller's tables, including growth. Zero if it does not exist.
    #[must_use]
    pub fn slots(&self, table: usize) -> u32 {
        self.pages.shape(table + 1).map_or(0, |shape| shape.slots)
    }

    /// Whether the current checkpoint records the spare blocks. Until one does, growth gets only a small margin.
    pub(crate) fn knows_spare_blocks(&self) -> bool {
        self.growth.is_in_manifest()
    }

    /// The current shapes of the caller's tables.
    pub fn tables(&self) -> impl Iterator<Item = TableShape> {
        self.pages.shapes().skip(1)
    }

    /// The maximum number of rooms, including growth.
    #[must_use]
    pub fn rooms(&self) -> u32 {
        self.pages.shape(CUTS).map_or(0, |shape| shape.slots)
    }

    /// Every growth of the caller's tables, oldest first, as the table and its new number of slots.
    pub fn steps(&self) -> impl Iterator<Item = (usize, u32)> {
        self.growth.steps.iter().filter_map(|step| Some((step.table.checked_sub(1)?, step.shape.slots)))
    }

    /// Raises the number of rooms and the sizes of the caller's tables, and adds tables after the last. It may
    /// take one in `share` of the spare blocks. Returns false if that is too little or a size is invalid.
    ///
    /// It copies nothing. Even a refused call changes the next manifest, which then allows more.
    pub fn grow(&mut self, rooms: u32, tables: &[TableShape], share: u64) -> bool {
        self.grow_within(self.growth.total_max, rooms, tables, share)
    }

    /// Like [`Self::grow`], for small tables that may take spare blocks from the share of history.
    pub(crate) fn grow_past_limit(&mut self, tables: &[TableShape], share: u64) -> bool {
        self.grow_within(u64::MAX, self.rooms(), tables, share)
    }

    fn grow_within(&mut self, total_max: u64, rooms: u32, tables: &[TableShape], share: u64) -> bool {
        self.growth.is_recorded = true;
        let steps = self.steps_to(rooms, tables);
        if steps.is_empty() {
            return true;
        }

        let Some(cost) = self.cost_of(&steps, share, total_max) else { return false };
        self.growth.spare -= cost;
        self.extend(&steps);
        self.growth.steps.extend(steps);
        true
    }

    /// Whether all spare blocks suffice for these larger tables.
    pub(crate) fn has_space_for(&self, tables: &[TableShape], may_pass_limit: bool) -> bool {
        let total_max = if may_pass_limit { u64::MAX } else { self.growth.total_max };
        self.cost_of(&self.steps_to(self.rooms(), tables), 1, total_max).is_some()
    }

    fn steps_to(&self, rooms: u32, tables: &[TableShape]) -> Vec<Step> {
        let wanted = [TableShape { slot_bytes: 8, slots: rooms }].into_iter().chain(tables.iter().copied());
        let steps = wanted.enumerate().map(|(table, shape)| Step { table, shape });
        steps.filter(|step| self.pages.shape(step.table) != Some(step.shape)).collect()
    }

    /// The spare blocks that these steps take, or `None` if they are refused.
    fn cost_of(&self, steps: &[Step], share: u64, total_max: u64) -> Option<u64> {
        let now: Vec<TableShape> = self.pages.shapes().collect();
        let blocks = blocks_of(&self.shape, &now);
        let grown = after(&self.shape, now, steps)?;
        // The reserve has two copies of every page, and their references in the manifest.
        let added = blocks_of(&self.shape, &grown) - blocks;
        let cost = 2 * added + added / 8 + ROUNDING;
        let total = 2 * (blocks + added - blocks_of(&self.shape, &self.shape.all_tables()));
        if cost > self.growth.spare / share
            || (added > 0 && total > total_max)
            || self.growth.steps.len() + steps.len() > STEPS_MAX
        {
            return None;
        }
        Some(cost)
    }

    /// Allows rows. The reserve covers them from the next checkpoint on, and until then they get spare blocks.
    pub(crate) fn enable_rows(&mut self) {
        let mut budget = self.row_bytes(self.admits);
        let manifest = self.manifest_rows_max().div_ceil(self.shape.grid.body_max() as u64);
        while budget > 0 && self.row_blocks(budget) + manifest > self.growth.spare {
            budget /= 2;
        }
        self.growth.spare = self.growth.spare.saturating_sub(self.row_blocks(budget) + manifest);
        (self.growth.is_recorded, self.rows.is_enabled, self.rows.budget) = (true, true, budget);
        self.note_earlier_removals();
    }

    fn extend(&mut self, steps: &[Step]) {
        self.pages.grow(steps);
        let rooms = self.rooms();
        self.active.grow(rooms);
        self.frozen.grow(rooms);
    }

    /// Sets the spare blocks of a forest without a checkpoint, whose blocks are all free.
    pub(super) fn begin_growth(&mut self) {
        self.growth.spare = self.shape.grid.blocks_max.saturating_sub(self.blocks_wanted(0));
        self.growth.total_max = self.growth.spare.saturating_sub(self.shape.grid.blocks_max / HISTORY_SHARE);
    }

    /// Fixes which steps the checkpoint that is being frozen records.
    pub(super) fn freeze_growth(&mut self) {
        self.growth.frozen = self.growth.is_recorded.then_some((self.growth.steps.len(), 0));
    }

    /// Sets the spare blocks of the next interval, once `admits` is decided. `surplus` are the free blocks beyond
    /// those that it needs.
    pub(super) fn allow_growth(&mut self, surplus: u64) {
        self.growth.spare = match &mut self.growth.frozen {
            Some((_, spare)) => {
                *spare = surplus;
                surplus
            }
            None if self.admits == Admits::Anything => self.margin(),
            None => 0,
        };
    }

    /// Adopts the growth of a manifest, before any page is loaded and after `admits` is set.
    pub(super) fn restore_growth(&mut self, growth: Growth) {
        if growth.is_in_manifest() {
            self.extend(&growth.steps);
            self.growth = Growth { total_max: self.growth.total_max, ..growth };
        } else {
            self.allow_growth(0);
        }
    }
}
