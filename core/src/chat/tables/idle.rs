//! The rows that an idle room does not keep in memory. Its first row, its details and its times of change always stay.

use super::{BytesRow, GlobalRow, Origin, RETENTION, Row as _, SettingsRow, details, retention_stub};
use crate::chat::ids::RoomId;
use crate::store::forest::Forest;
use crate::store::pages::eviction::{ROOM_EVICTED, TableSlot};

fn evictable_rows(forest: &Forest, id: RoomId) -> impl Iterator<Item = TableSlot> + use<> {
    let tables = [RETENTION, Origin::TABLE, BytesRow::TABLE, GlobalRow::TABLE];
    let settings =
        details(forest, id).settings_slot().map(|slot| TableSlot { table: SettingsRow::TABLE, slot });
    tables.map(|table| TableSlot { table, slot: id.0 }).into_iter().chain(settings)
}

/// Evicts those of a room's rows that a block has.
pub(crate) fn evict_room(forest: &mut Forest, id: RoomId, has_marks: bool) {
    for TableSlot { table, slot } in evictable_rows(forest, id) {
        let stub = (table == RETENTION && has_marks).then(|| retention_stub(forest, id));
        if forest.evict_slot(table, slot, stub.unwrap_or_default().as_flattened()) {
            forest.residency().set_flag(id.0, ROOM_EVICTED, true);
        }
    }
}

pub(crate) fn has_evicted_rows(forest: &Forest, id: RoomId) -> bool {
    forest.residency().has_flag(id.0, ROOM_EVICTED)
        && evictable_rows(forest, id).any(|row| forest.is_evicted(row.table, row.slot))
}

/// Counts as a read of all rows of a room, so that a trial loads them together. Returns whether all are in memory.
pub(crate) fn require_room(forest: &Forest, id: RoomId) -> bool {
    if !forest.residency().has_flag(id.0, ROOM_EVICTED) {
        return true;
    }

    let mut is_complete = true;
    for row in evictable_rows(forest, id).filter(|row| forest.is_evicted(row.table, row.slot)) {
        forest.require_slot(row.table, row.slot);
        is_complete = false;
    }

    forest.residency().set_flag(id.0, ROOM_EVICTED, !is_complete);
    is_complete
}
