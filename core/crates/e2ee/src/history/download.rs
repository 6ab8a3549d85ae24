//! The reading of a vault's pieces, one page at a time.
//!
//! Invariant: the cursor passes a piece only once its texts are stored, or its room is recorded as skipped.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Rooms;
use super::index::{BUCKET, Bucket, Indexed};
use super::piece::Piece;
use super::vault::{ROOM_TIMEOUT, Role, Vault};
use crate::api::Event;
use crate::context::Context;
use crate::crypto::Crypto;
use crate::envelope::ERASURE;
use crate::failure::Cause;
use crate::json::Members as _;
use crate::room::Room;
use crate::storage::Records;

const PAGE: u32 = 200;

/// A page whose texts the rooms are importing.
pub(super) struct Download {
    last: u64,
    rooms: BTreeSet<String>,
    deadline: u64,
    /// It has the last piece of a link.
    is_final: bool,
}

impl Vault {
    pub(super) fn on_description<C: Crypto>(&mut self, cx: &Context<C>, rooms: &Rooms<C>, info: &Value) {
        let epoch = info.number("epoch");
        if epoch != self.state.epoch || cx.cluster != self.state.cluster {
            self.rewind();
            self.state.epoch = epoch;
            self.state.cluster.clone_from(&cx.cluster);
            for (name, room) in rooms {
                let range = room.text_range();
                for number in range.start() / BUCKET..=range.end() / BUCKET {
                    self.mark(Bucket { room: name.clone(), number });
                }
            }
        }

        let first = info.number("first");
        while let Some(seq) = self.index.first().map(|it| it.seq).filter(|it| *it < first) {
            self.forget_piece(seq);
        }
        if self.state.cursor < first.saturating_sub(1) {
            self.state.cursor = first - 1;
        }
        self.pass.head = info.number("head");
    }

    fn rewind(&mut self) {
        // A piece may have been erased beyond the cursor.
        while let Some(seq) = self.index.first().map(|it| it.seq) {
            self.forget_piece(seq);
        }
        self.state.cursor = 0;
        self.state.skipped.clear();
        self.state.is_complete = false;
        // The pass may be beyond the buckets that this has marked.
        self.pass.position.clear();
    }

    /// The next upload replaces those of its texts that no other piece has.
    fn forget_piece(&mut self, seq: u64) {
        if let Some(piece) = self.index.remove(&Indexed::name(seq)) {
            self.mark(piece.bucket);
        }
    }

    /// Rewinds if a skipped room can be read now, and returns whether it did.
    pub(super) fn retry_skipped<C: Crypto>(&mut self, rooms: &Rooms<C>) -> bool {
        let is_back = self
            .state
            .skipped
            .iter()
            .filter_map(|it| rooms.get(it))
            .any(|it| it.is_read() && !it.lacks_access());
        if is_back {
            self.rewind();
        }
        is_back
    }

    /// Returns whether it has work left.
    pub(super) fn poll_download<C: Crypto>(&mut self, cx: &mut Context<C>, rooms: &mut Rooms<C>) -> bool {
        if let Some(download) = &mut self.pass.download {
            let is_late = cx.is_due(download.deadline);
            for name in download.rooms.clone() {
                match rooms.get_mut(&name) {
                    Some(room) if room.imports_copies() && !is_late => continue,
                    Some(room) if !room.imports_copies() && !room.has_dropped_copies() => {}
                    room => {
                        room.into_iter().for_each(Room::drop_copies);
                        self.state.skipped.insert(name.clone());
                        if is_late {
                            self.pass.deadline = Some(cx.now);
                        }
                    }
                }
                download.rooms.remove(&name);
                if download.rooms.is_empty() {
                    cx.emit(Event::Imported);
                }
            }
            if !download.rooms.is_empty() {
                return true;
            }

            self.state.cursor = download.last;
            self.state.is_complete |= download.is_final;
            self.pass.download = None;
        }

        if self.state.cursor >= self.pass.head && (self.pass.upload.is_some() || !self.retry_skipped(rooms)) {
            return false;
        }
        let page = json!({"room": self.name, "epoch": self.state.epoch, "from": self.state.cursor + 1, "limit": PAGE});
        cx.calls.read(self.lane(), "history", page);
        true
    }

    pub(super) fn on_pieces<C: Crypto>(&mut self, cx: &mut Context<C>, rooms: &mut Rooms<C>, page: &Value) {
        let entries = page.list("messages");
        let Some(last) = entries.last().map(|it| it.number("seq")).filter(|it| *it > self.state.cursor)
        else {
            return self.end_pass(cx, Some(Cause::Unanswered.into()));
        };

        let mut download =
            Download { last, rooms: BTreeSet::new(), deadline: cx.now + ROOM_TIMEOUT, is_final: false };
        for entry in entries {
            if let Some(piece) =
                self.index_entry(cx, entry, &mut download).filter(|it| !self.state.skipped.contains(&it.room))
            {
                let room = rooms
                    .entry(piece.room.clone())
                    .or_insert_with_key(|it| Room::load(it, &mut Records::new()));
                room.import_lists(&piece.lines, piece.bucket().map_or(0, |it| *it.range().end()));
                room.import_copies(cx, piece.items);
                download.rooms.insert(piece.room);
            }
        }
        self.pass.download = Some(download);
        self.retries = 0;
    }

    /// Returns the entry's piece if it is to be imported.
    fn index_entry(
        &mut self,
        cx: &Context<impl Crypto>,
        entry: &Value,
        download: &mut Download,
    ) -> Option<Piece> {
        let seq = entry.number("seq");
        if entry["kind"] == ERASURE {
            self.forget_piece(entry["body"].number("erased"));
        }
        if self.index.get(&Indexed::name(seq)).is_some_and(|it| it.is_own) {
            return None;
        }

        let piece = Piece::decrypt(&cx.crypto, &self.state.secret, &entry["body"])?;
        let Some(indexed) = Indexed::new(seq, &piece, false) else {
            download.is_final = true;
            return None;
        };
        if self.is_writer() {
            // Some of its texts may have been erased while no device was there to notice.
            self.mark(indexed.bucket.clone());
            self.index.insert(Indexed::name(seq), indexed);
        }
        (!matches!(self.state.role, Role::Sender { .. })).then_some(piece)
    }
}
