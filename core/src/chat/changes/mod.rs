//! A shard's part of the change stream. There is no second log: `pass` reads the changes from the rooms' histories.
//!
//! The shard tracks changes from the first request on. Only a webhook's cursor can be older than that.

mod pass;

use alloc::vec::Vec;

pub(super) use self::pass::answer;
use super::tables::{self, Changes, DeletionRow, LongNameRow, Row as _};
use super::{Chat, Done, Turn};
use crate::errors::ErrorCode;
use crate::store::pages::TableShape;
use crate::types::TenantId;

/// The tables take at most one in this many of the spare blocks, unless the smallest need more.
const SHARE: u64 = 2;
/// The longest list of deletions that a shard adds although its tables have grown to their limit.
const LATE_DELETIONS_MAX: u32 = 256;

impl Chat {
    /// The deletions that the shard lists, oldest first: each room's tenant, name and epoch, and the time.
    pub fn deletions(&self) -> impl Iterator<Item = (TenantId, &str, u64, u64)> {
        self.changes.deletions.iter().filter_map(|&(time, slot)| {
            let DeletionRow { tenant, name, epoch, .. } = DeletionRow::at(&self.forest, slot);
            Some((TenantId(tenant.get()), name.get(), epoch.get(), time))
                .filter(|it| !self.has_moved(it.0, it.1))
        })
    }

    pub(crate) fn can_begin_tracking(&self) -> bool {
        self.rules().change_stream && !self.changes.are_tracked()
    }

    /// Whether even the smallest tables of the change stream cannot be added.
    #[doc(hidden)]
    #[must_use]
    pub fn lacks_space_for_changes(&self) -> bool {
        self.can_begin_tracking()
            && (!self.is_extended()
                || self.forest.is_full()
                || !self
                    .forest
                    .has_space_for(&self.shapes_with_changes(1), self.rules().late_tables_exceed_limit))
    }

    fn shapes_with_changes(&self, deletions: u32) -> Vec<TableShape> {
        // Tables are numbered without gaps.
        let names = self.forest.slots(LongNameRow::TABLE).max(1);
        let earlier = self.forest.tables().take(LongNameRow::TABLE).chain([LongNameRow::shape(names)]);
        earlier.chain(tables::change_shapes(self.limits.rooms, deletions)).collect()
    }

    /// Adds the tables. The list of deletions is as long as the table of rooms, if that fits.
    pub(super) fn track_changes(&mut self, turn: Turn) -> Done {
        if !turn.rules.change_stream {
            return Err(turn.refused(ErrorCode::UpgradePending));
        }
        if self.changes.are_tracked() {
            return Ok(turn.outcome());
        }

        let rooms = self.limits.rooms;
        let names = self.forest.slots(LongNameRow::TABLE).max(1);
        for deletions in (0..=rooms.ilog2()).map(|halvings| rooms >> halvings) {
            let shapes = self.shapes_with_changes(deletions);
            let share = if deletions > 1 { SHARE } else { 1 };
            let fits = if deletions > LATE_DELETIONS_MAX {
                self.forest.grow(self.forest.rooms(), &shapes, share)
            } else {
                tables::add_late(&mut self.forest, turn.rules, &shapes, share)
            };

            if fits {
                self.long_names.slots.grow(names);
                self.changes = Changes::begin(&mut self.forest, turn.time);
                return Ok(turn.outcome());
            }
        }

        Err(turn.refused(ErrorCode::StorageFull))
    }
}
