//! Retention by bytes and by interest. Both move the room's cut at once, and need no clock.
//!
//! Invariant: with a limit in bytes, the bodies published since it was set and still kept exceed it only if the
//! newest chunk alone does.

use crate::chat::Chat;
use crate::chat::tables::{
    self, CHUNKS, Chunk, Details, HAS_NOT_READ, MemberRow, RoomId, Row as _, SettingsRow,
};

impl Chat {
    /// Counts an entry's bytes in the newest chunk, and cuts the chunks that exceed the limit.
    pub(in crate::chat) fn trim_bytes(&mut self, id: RoomId, position: u64, bytes: u64) {
        let slot = Details::at(&self.forest, id).settings.get() - 1;
        let SettingsRow { retain_bytes, chunks, .. } = SettingsRow::at_mut(&mut self.forest, slot);
        let (limit, mut has_dropped) = (retain_bytes.get(), false);
        if chunks[0].from.get() == 0 || chunks[0].bytes.get() >= limit.div_ceil(CHUNKS as u64 - 1) {
            has_dropped = chunks[CHUNKS - 1].from.get() > 0;
            chunks.copy_within(..CHUNKS - 1, 1);
            chunks[0] = Chunk { from: position.into(), bytes: 0.into() };
        }
        chunks[0].bytes = chunks[0].bytes.get().saturating_add(bytes).into();
        let (mut sum, mut first) = (chunks[0].bytes.get(), chunks[0].from.get());
        for chunk in chunks[1..].iter_mut().filter(|chunk| chunk.from.get() > 0) {
            sum = sum.saturating_add(chunk.bytes.get());
            if sum <= limit {
                first = chunk.from.get();
            } else {
                (*chunk, has_dropped) = (Chunk { from: 0.into(), bytes: 0.into() }, true);
            }
        }
        if has_dropped {
            self.cut(id, first);
        }
    }

    /// Cuts what every member has read, if the room asks for that. A room without members keeps everything, and
    /// joining is not reading.
    pub(in crate::chat) fn trim_read(&mut self, id: RoomId) {
        if !self.details(id).has(tables::UNTIL_READ) {
            return;
        }
        let (first, mut lowest) = (self.first(id), None::<u64>);
        for row in self.members.in_room(id, 0).map(|slot| MemberRow::at(&self.forest, slot)) {
            match row.read.get() {
                _ if !row.role().is_member() => {}
                read if read < first || row.has(HAS_NOT_READ) => return,
                read => lowest = Some(lowest.map_or(read, |lowest| lowest.min(read))),
            }
        }
        if let Some(lowest) = lowest {
            self.cut(id, lowest + 1);
        }
    }
}
