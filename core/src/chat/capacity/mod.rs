//! Adding the extended tables, and growing tables beyond the sizes of `format`.

mod growth;

use super::tables::{self, Row as _, SettingsRow, TABLE_MAX, ThreadRow};
use super::{Chat, Done, Turn, legacy};
use crate::errors::ErrorCode;
use crate::wire::rooms::Capacity;

/// The first sizes take at most one in this many of the spare blocks.
const FIRST_SHARE: u64 = 2;
/// The first sizes are halved up to this many times until they fit.
const HALVINGS: u32 = 16;

impl Chat {
    /// Adds the extended tables, as large as the free space allows, up to sizes in proportion to the rooms.
    pub(super) fn add_tables(&mut self) {
        // The spare space is the same until the next checkpoint.
        if self.refused_at.replace(self.forest.number()) == Some(self.forest.number()) {
            return;
        }

        let rooms = self.limits.rooms;
        for halvings in 0..=HALVINGS {
            let size =
                |per_room: u32, most: u32| (rooms.saturating_mul(per_room).min(most) >> halvings).max(1);
            let members = size(16, 1 << 20);
            let annotations = size(8, 1 << 20);
            let revocations = size(1, 1 << 16);
            // From release 3 on, these two are on disk.
            let [members, annotations] = if self.rules().rows { [1; 2] } else { [members, annotations] };
            let sizes = Capacity { members, annotations, revocations, ..tables::capacity(&self.forest) };
            let shapes =
                tables::extended_shapes(self.formatted, &self.forest, sizes, [size(1, TABLE_MAX), 0]);
            if self.forest.grow(self.forest.rooms(), &shapes, FIRST_SHARE) {
                return self.clear_extended_indexes();
            }
        }
    }

    /// Whether [`Self::add_tables`] has yet to try with all spare blocks. That takes a checkpoint and an op after it,
    /// which an idle shard would never have.
    pub(super) fn awaits_tables(&self) -> bool {
        let has_tried = self.forest.knows_spare_blocks() && self.refused_at == Some(self.forest.number());
        self.rules().rooms && !self.is_extended() && !has_tried
    }

    /// Raises the sizes of tables. It visits no row.
    pub(super) fn grow(&mut self, turn: Turn, wanted: Capacity) -> Done {
        let wanted = if self.has_rows() {
            Capacity { members: 0, threads: 0, annotations: 0, ..wanted }
        } else {
            wanted
        };

        let before = tables::capacity(&self.forest);
        let wanted = wanted.to_array();
        let mut sizes = before.to_array();
        for (size, wanted) in sizes.iter_mut().zip(wanted).filter(|(_, wanted)| *wanted > 0) {
            if !(*size..=TABLE_MAX).contains(&wanted) {
                return Err(turn.refused(ErrorCode::CapacityInvalid));
            }
            *size = wanted;
        }

        let sizes = Capacity::from_array(sizes);
        if sizes.rooms + sizes.threads > TABLE_MAX {
            return Err(turn.refused(ErrorCode::CapacityInvalid));
        }

        // Asking for rooms also makes up for the tables that began smaller.
        let others = tables::side_sizes(&self.forest)
            .map(|size| if wanted[0] > 0 && size > 0 { sizes.rooms } else { size });
        if sizes == before && others == tables::side_sizes(&self.forest) {
            return Ok(turn.outcome());
        }

        let shapes = tables::extended_shapes(self.formatted, &self.forest, sizes, others);
        if !self.forest.grow(sizes.rooms + sizes.threads, &shapes, 1) {
            return Err(turn.refused(ErrorCode::CapacityUnfit));
        }

        if before.threads > 0 && sizes.threads > before.threads {
            let hand = legacy::hand(&self.forest, before.threads).unwrap_or(0);
            ThreadRow::clear(&mut self.forest, before.threads);
            legacy::put_hand(&mut self.forest, sizes.threads, hand);
        }

        self.grow_indexes(sizes);
        Ok(turn.outcome())
    }

    /// Raises the limits of the indexes, which take their memory as rows are added.
    fn grow_indexes(&mut self, sizes: Capacity) {
        self.limits = tables::current_limits(self.formatted, &self.forest);
        self.rooms.grow(sizes.rooms);
        self.dedup.grow(&self.limits);
        self.presence.grow(&self.limits);
        self.changes.grow(&self.forest);
        self.settings.grow(self.forest.slots(SettingsRow::TABLE));
        self.revocations.slots.grow(sizes.revocations);

        self.legacy.threads.grow(sizes.threads);
        self.legacy.members.slots.grow(sizes.members);
        self.legacy.annotations.slots.grow(sizes.annotations);
    }
}
