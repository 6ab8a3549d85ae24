//! Keys without a time that the table has evicted. No horizon can refuse them, so they are kept on disk for a day.
//!
//! Invariant: the row of a key whose entry can have text has no salt and no digest, so an erasure need not find it. A retry
//! is compared with the entry itself.

use zerocopy::{FromZeros as _, IntoBytes as _};

use super::content_digest;
use crate::chat::ids::{Position, RoomId};
use crate::chat::rows::Tag;
use crate::chat::rows::packed::{Packed as _, packed};
use crate::chat::tables::{CONTENT, Evicted, KeyRow, NAMED, NO_ENTRY, name_tag, records};
use crate::chat::{Chat, SECOND, StoredName, chain, history};
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::{Bytes, Life, Source, concat};
use crate::types::TenantId;
use crate::wire::attachments::FileRemoval;
use crate::wire::chat::Publish;
use crate::wire::people::{Quote, REPORTS};
use crate::wire::rooms::{KIND_EDIT, KIND_MEMBER};

const KEPT: u64 = 86_400 * SECOND;

packed! {
    /// The start of a key's row: the numbers of its [`KeyRow`]. The chain value follows and, if the command added no
    /// entry, the salt and the digest.
    struct EvictedHead {
        room: RoomId,
        position: Position,
        op: u64,
        index: u32,
        time: u64,
        flags: u8,
    }
}

fn row_key(tenant: TenantId, tag: u32, key: &[u8; 16], author: &[u8]) -> Bytes {
    concat(&[&[Tag::Key as u8], &tenant.0.to_be_bytes(), &tag.to_be_bytes(), key, author])
}

fn key_of(publish: &Publish<'_>) -> Bytes {
    row_key(publish.tenant, name_tag(publish.room), &publish.key.0, StoredName::of(publish.user).as_bytes())
}

impl Chat {
    /// Moves a key to disk. Only a deletion or a revocation in a file without any space can fail to.
    #[inline(never)]
    pub(super) fn keep_evicted(&mut self, Evicted { tenant, author, used, tag }: &Evicted) {
        let left = used.time.get().saturating_add(KEPT).saturating_sub(self.timestamp);
        let key = row_key(*tenant, *tag, &used.key, author.as_bytes());
        let head = EvictedHead {
            room: RoomId(used.room.get()),
            position: Position(used.seq.get()),
            op: used.op.get(),
            index: used.index.get(),
            time: used.time.get(),
            flags: used.flags,
        };

        let digest = concat(&[&used.salt, &used.content]);
        let value = concat(&[&head.pack(), &used.chain.0, if used.has(NO_ENTRY) { &digest } else { &[] }]);
        if left > 0
            && self.still_counts(used)
            && self.forest.rows.bytes_left() >= 2 * (key.len() + value.len()) as u64
        {
            let life = Life { until_s: self.second_after(left), ..Life::default() };
            self.forest.rows.put(&key, life, &value);
            self.prefetched.digests.insert(key, digest);
        }
    }

    /// The row of a key on disk. It counts as erased if its entry is, or if retention has removed that.
    pub(in crate::chat) fn evicted(&self, source: &mut Source<'_>, publish: &Publish<'_>) -> Option<KeyRow> {
        let key = key_of(publish);
        let mut value = &self.row(source, &key)?[..];
        let EvictedHead { room, position, op, index, time, flags } = EvictedHead::take(&mut value);
        let mut used = KeyRow {
            room: room.0.into(),
            seq: position.0.into(),
            op: op.into(),
            index: index.into(),
            time: time.into(),
            flags,
            ..KeyRow::new_zeroed()
        };

        used.chain.as_mut_bytes().copy_from_slice(value.split_off(..32)?);
        let is_erasing = || self.forest.is_erasing(self.history_key(room.at(position)));
        let digest = self.prefetched.digests.get(&key).filter(|_| !used.has(NO_ENTRY) && !is_erasing());
        if let Some((salt, content)) = digest.map_or(value, |digest| digest).split_first_chunk() {
            used.salt = *salt;
            used.content = content.try_into().ok()?;
        }

        self.still_counts(&used).then_some(used)
    }

    /// As in the table, a key of release 2 ends with its room. Replicas then no longer agree on its tag.
    fn still_counts(&self, used: &KeyRow) -> bool {
        used.has(NAMED)
            || (used.room < self.rooms.len() && used.is_of(self.key_scope(RoomId(used.room.get()))))
    }

    /// Reads the entry of a key on disk, to compare this retry with it.
    pub(in crate::chat) fn fetch_digest(
        &mut self,
        used: &KeyRow,
        retry: &Publish<'_>,
        blocks: &mut dyn Blocks,
    ) -> Result<(), Unanswered> {
        let id = RoomId(used.room.get());
        let position = used.seq.get();
        if used.has(NO_ENTRY)
            || !self.rooms.has_slot(id)
            || !(self.first(id)..=self.room_row(id).head).contains(&position)
        {
            return Ok(());
        }

        let digest = history::read_one(self, id, position, blocks, |record| {
            let entry = records::event(&self.forest, record)?;
            let is_altered = match entry.kind {
                KIND_MEMBER => records::as_reader(retry.body).is_some_and(|body| body == entry.body),
                KIND_EDIT => retry.body.starts_with(FileRemoval::MARK),
                _ => false,
            };
            let has_quote = self.rules().accounts
                && entry.room == REPORTS
                && Quote::text_before(entry.body)
                    .is_some_and(|text| Some(text) == retry.body.strip_suffix(b"}"));
            let body =
                chain::salted(&entry.salt, if is_altered || has_quote { retry.body } else { entry.body });
            let first = Publish {
                kind: entry.kind,
                parent: entry.parent,
                content_type: entry.content_type,
                ..*retry
            };
            Ok(entry
                .erased
                .is_none()
                .then(|| concat(&[&entry.salt, &content_digest(&first, &body).0[..CONTENT]])))
        })?;

        if let Some(digest) = digest {
            self.prefetched.digests.insert(key_of(retry), digest);
        }
        Ok(())
    }
}
