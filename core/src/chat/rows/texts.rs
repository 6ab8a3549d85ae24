//! A room's title and `meta`. They are written to its [`SettingsRow`], and from release 4 on move to rows on disk: at once if
//! the interval has space, and otherwise in a [task](crate::chat::tasks).
//!
//! Invariant: a text is in the table or on disk, never in both. The room's [`Details`] count its pieces on disk.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Claim, Tag};
use crate::chat::Chat;
use crate::chat::ids::RoomId;
use crate::chat::tables::{self, Details, PIECE_BYTES, RoomText, Row as _, SettingsRow};
use crate::store::rows::{Bytes, Source};
use crate::wire::rooms::fingerprint;

/// An op moves the texts of one room for this many rooms that the shard can hold, within bounds.
const ROOMS_PER_MOVE: u32 = 32;
const MOVES_MAX: u32 = 256;

impl Chat {
    fn piece_key(&self, id: RoomId, field: RoomText, piece: u8) -> Bytes {
        self.room_key(Tag::RoomText, id, &[field as u8, piece])
    }

    #[inline(never)]
    pub(in crate::chat) fn room_text(&self, source: &mut Source<'_>, id: RoomId, field: RoomText) -> String {
        let pieces = self.details(id).pieces(field);
        if pieces == 0 {
            return tables::settings(&self.forest, id).map_or_else(String::new, |row| row.text(field).into());
        }

        let mut text = Vec::new();
        for piece in 0..pieces {
            text.extend_from_slice(&self.row_or_empty(source, &self.piece_key(id, field, piece)));
        }
        String::from_utf8(text).unwrap_or_default()
    }

    pub(in crate::chat) fn fetch_room_texts(&self, source: &mut Source<'_>, id: RoomId) {
        for field in RoomText::ALL {
            self.room_text(source, id, field);
        }
    }

    /// Whether a text is not empty. It reads no row.
    pub(in crate::chat) fn has_room_text(&self, id: RoomId, field: RoomText) -> bool {
        self.details(id).pieces(field) > 0
            || tables::settings(&self.forest, id).is_some_and(|row| !row.text(field).is_empty())
    }

    /// Replaces the title and the `meta`, where one is given. The caller has checked the space for a command's rows, and
    /// has given the room a [`SettingsRow`] unless the new texts are empty.
    #[inline(never)]
    pub(in crate::chat) fn put_room_texts(&mut self, id: RoomId, texts: [Option<&str>; 2]) {
        let given = RoomText::ALL.into_iter().zip(texts).filter_map(|(field, text)| Some((field, text?)));
        for (field, _) in given.clone() {
            self.remove_pieces(id, field);
        }

        if let Some(slot) = self.details(id).settings_slot() {
            // Released builds dirty this page even without a change, and all replicas must write the same checkpoint.
            let row = SettingsRow::at_mut(&mut self.forest, slot);
            given.for_each(|(field, text)| row.set_text(field, text));
            self.move_room_texts(id);
        }
    }

    /// Clears the title and the `meta` if they have these fingerprints.
    pub(in crate::chat) fn erase_room_texts(&mut self, id: RoomId, fingerprints: [u64; 2]) {
        let cleared = RoomText::ALL.map(|field| {
            let text = self.room_text(&mut Source::fetched(), id, field);
            (fingerprint(&text) == fingerprints[field as usize]).then_some("")
        });
        self.put_room_texts(id, cleared);
    }

    fn remove_pieces(&mut self, id: RoomId, field: RoomText) {
        let pieces = self.details(id).pieces(field);
        if pieces == 0 {
            return;
        }

        for piece in 0..pieces {
            let key = self.piece_key(id, field, piece);
            self.forest.rows.remove(&key);
        }
        Details::at_mut(&mut self.forest, id).set_pieces(field, 0);

        // A replaced text must leave the runs too, because a later erasure of its entry no longer finds it.
        self.forest.rows.drop_removed_text();
    }

    /// Whether the task has texts to move. A full file has no space for their second copy.
    pub(in crate::chat) fn has_texts_to_move(&self) -> bool {
        !self.unmoved_texts.is_empty() && self.rules().texts_on_disk && !self.forest.is_full()
    }

    /// The task's step. It leaves half of an interval's bulk space to new rooms.
    pub(in crate::chat) fn move_some_texts(&mut self) {
        for _ in 0..(self.limits.rooms / ROOMS_PER_MOVE).clamp(1, MOVES_MAX) {
            let has_space = self.row_space(Claim::Bulk(self.forest.rows.budget() / 4)).is_some();
            let Some(&slot) = self.unmoved_texts.first().filter(|_| has_space) else { return };
            self.move_room_texts(RoomId(slot));
        }
    }

    /// Moves a room's texts to disk, or leaves them to the task. It frees a [`SettingsRow`] that has nothing else.
    fn move_room_texts(&mut self, id: RoomId) {
        let slot = self.details(id).settings_slot().expect("the room has a row of settings");
        let mut row = SettingsRow::copy_of(&self.forest, slot);
        self.unmoved_texts.remove(&id.0);
        if !row.is_movable(&self.forest) {
            return;
        }

        // Both texts together take less than the rows of one command.
        let has_space = !self.forest.is_full() && self.row_space(Claim::Bulk(0)).is_some();
        if !self.rules().texts_on_disk || !has_space {
            self.unmoved_texts.insert(id.0);
            return;
        }

        let life = self.life_in(id);
        for field in RoomText::ALL {
            for (piece, bytes) in (0..).zip(row.text(field).as_bytes().chunks(PIECE_BYTES)) {
                let key = self.piece_key(id, field, piece);
                self.forest.rows.put(&key, life, bytes);
                Details::at_mut(&mut self.forest, id).set_pieces(field, piece + 1);
            }
            row.set_text(field, "");
        }

        if row.retain_bytes == 0 {
            self.free_settings_row(id);
        } else {
            row.put(&mut self.forest, slot);
        }
    }

    pub(in crate::chat) fn free_settings_row(&mut self, id: RoomId) {
        if let Some(slot) = self.details(id).settings_slot() {
            self.settings.release(slot);
            self.unmoved_texts.remove(&id.0);
            SettingsRow::clear(&mut self.forest, slot);
            Details::at_mut(&mut self.forest, id).set_settings_slot(None);
        }
    }

    /// The rooms whose title or `meta` has yet to move to disk.
    #[doc(hidden)]
    #[must_use]
    pub fn rooms_with_unmoved_texts(&self) -> usize {
        self.unmoved_texts.len()
    }
}
