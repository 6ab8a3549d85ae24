//! The task that removes what a split has given to the other shard: first the rooms, and then the rows of users.
//!
//! Invariant: no edge and no change stream learns of it. A purge then takes the text off the disk.

use alloc::vec::Vec;

use crate::chat::ids::RoomId;
use crate::chat::rows::notes::SheddingNote;
use crate::chat::rows::packed::Packed as _;
use crate::chat::rows::{Note, Tag, tenant_of};
use crate::chat::state::{Chat, Step};
use crate::chat::tables::{self, ChangeRow, Row as _};
use crate::shard::map::{DIRECTORY_ROOM, RANGES_ROOM, SYSTEM};
use crate::store::rows::{Bytes, Source, concat};
use crate::types::TenantId;
use crate::wire::people::PersonId;
use crate::wire::webhooks::webhook_of;

/// What one op examines at most: slots, the rooms among them that it removes, and rows.
const SLOTS_MAX: u32 = 1024;
const ROOMS_MAX: usize = 16;
const ROWS_MAX: u64 = 256;
/// The most bytes that the removal of one of these rows writes.
const TOMBSTONE_BYTES: u64 = 320;
/// The rows whose keys begin with a tenant, in order, and whether only its first shard has them.
const TAGS: [(Tag, bool); 10] = [
    (Tag::Block, false),
    (Tag::Counts, false),
    (Tag::Deletion, true),
    (Tag::Queued, true),
    (Tag::Kept, true),
    (Tag::Device, true),
    (Tag::Package, true),
    (Tag::DeviceUse, true),
    (Tag::RemovedDevice, true),
    (Tag::Profile, true),
];

impl Chat {
    /// Continues from the [`SheddingNote`].
    pub(super) fn plan_shedding(&self, space: u64, source: &mut Source<'_>, steps: &mut Vec<Step>) {
        let Some(mut cursor) = self.forest.rows.note(&[Note::Shedding as u8]) else { return };
        let SheddingNote { next: mut id, is_new } = SheddingNote::take(&mut cursor);

        let most = steps.len() + ROOMS_MAX;
        let end = RoomId(self.rooms.len().min(id.0.saturating_add(SLOTS_MAX)));
        while id < end && steps.len() < most {
            if self.is_to_shed(id, is_new) {
                // This fetches the only row that the room's removal reads.
                self.disk_census(source, id);
                steps.push(Step::Shed(id));
            }
            id.0 += 1;
        }

        let next = if self.rooms.has_slot(id) {
            Some(concat(&[cursor]))
        } else {
            self.plan_rows(cursor, (space / TOMBSTONE_BYTES).min(ROWS_MAX), source, steps)
        };

        let is_done = next.is_none();
        steps.push(Step::Note(
            concat(&[&[Note::Shedding as u8]]),
            next.map(|next| concat(&[&SheddingNote { next: id, is_new }.pack(), &next])),
        ));

        if is_done {
            steps.push(Step::EndShedding);
        }
    }

    pub(in crate::chat) fn has_left(&self, tenant: TenantId) -> bool {
        self.holding(tenant).is_some_and(|it| it.buckets.0.is_empty())
    }

    fn is_to_shed(&self, id: RoomId, is_new: bool) -> bool {
        let name = tables::room_name(&self.forest, id);
        match self.room_row(id).tenant {
            _ if self.details(id).has(tables::DELETED) => false,
            SYSTEM => webhook_of(name)
                .map_or(is_new && name.starts_with(DIRECTORY_ROOM), |(tenant, _)| self.has_left(tenant)),
            _ => self.is_foreign(id),
        }
    }

    /// Goes through one tenant's rows with one tag. Returns the key at which to continue.
    fn plan_rows(
        &self,
        cursor: &[u8],
        mut left: u64,
        source: &mut Source<'_>,
        steps: &mut Vec<Step>,
    ) -> Option<Bytes> {
        // The cursor is stored, so an earlier release must not stop at later tags.
        let exists = |tag| self.rules().device_records || !matches!(tag, Tag::DeviceUse | Tag::RemovedDevice);
        let (tag, is_of_home) =
            TAGS.into_iter().find(|(tag, _)| exists(*tag) && cursor.first() <= Some(&(*tag as u8)))?;
        let prefix = [tag as u8];
        let mut next = concat(&[&[tag as u8 + 1]]);
        source.scan(
            &self.forest,
            &prefix,
            cursor.strip_prefix(&prefix).unwrap_or_default(),
            &mut |rest, _| {
                let tenant = tenant_of(rest).0;
                if self
                    .holding(TenantId(tenant))
                    .is_none_or(|it| if is_of_home { it.is_home } else { !it.buckets.0.is_empty() })
                {
                    // Skip to the next tenant. After the highest tenant, the carry gives the next tag.
                    next =
                        concat(&[&((u64::from(prefix[0]) << 32 | u64::from(tenant)) + 1).to_be_bytes()[3..]]);
                    return false;
                }
                if left == 0 {
                    next = concat(&[&prefix, rest]);
                    return false;
                }
                left -= 1;
                if self.keeps_note(tag, rest) {
                    return true;
                }
                steps.push(Step::Remove(concat(&[&prefix, rest])));
                if matches!(tag, Tag::Queued) {
                    steps.push(Step::Unqueue);
                }
                true
            },
        );
        Some(next)
    }

    /// Whether a row is the note of a user's deletion, which both sides of a split still need. Only a note's key has a name.
    fn keeps_note(&self, tag: Tag, key: &[u8]) -> bool {
        matches!(tag, Tag::Deletion) && key.len() > size_of::<PersonId>() && !self.has_left(tenant_of(key))
    }

    pub(super) fn shed(&mut self, id: RoomId) {
        if self.check_removal(id).is_err() {
            // It keeps its slot, but is no longer served.
            return;
        }

        let name = alloc::string::String::from(tables::room_name(&self.forest, id));
        self.remove_room(id, &name, &mut Vec::new());
        if let Some(anchor) =
            self.rooms.find(&self.forest, SYSTEM, RANGES_ROOM).filter(|_| self.changes.are_tracked())
        {
            // The room may have had the time of the shard's last change, which cursors rely on.
            ChangeRow::clear(&mut self.forest, id);
            self.changes.stamp(&mut self.forest, anchor, self.changes.latest, |row| &mut row.cut);
        }
    }

    pub(super) fn end_shedding(&mut self) {
        let mut policies = core::mem::take(&mut self.retention.tenants);
        policies.retain(|(tenant, _)| !self.has_left(*tenant));
        self.retention.tenants = policies;
        self.retention.write_tenants(&mut self.forest);
        self.forest.rows.drop_removed_text();
        self.forest.note_removal();
        self.fence.shed_at = self.op;
        self.store_fence();
    }
}
