//! Changes of a room's title, metadata and other settings.

use alloc::vec::Vec;

use zerocopy::FromZeros as _;

use crate::chat::ids::{RoomId, StoredRoom};
use crate::chat::rows::Tag;
use crate::chat::rows::members::Guests;
use crate::chat::tables::{self, CopyState, Details, RoomText, Row as _, SettingsRow};
use crate::chat::{Chat, Refusal, Turn};
use crate::errors::ErrorCode;
use crate::store::rows::Source;
use crate::wire::chat::{Outcome, Publish};
use crate::wire::global::UnfitRegions;
use crate::wire::people::person_id;
use crate::wire::rooms::{META_MAX, Role, Settings, TITLE_MAX};

impl Chat {
    pub(in crate::chat) fn update(
        &mut self,
        turn: Turn,
        entry: &Publish<'_>,
        id: RoomId,
        settings: &Settings<'_>,
        feed: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        // A text outlives the entry that set it, so erasure alone could not always remove it.
        let [title, meta] = [settings.title, settings.meta]
            .map(|it| it.filter(|text| text.is_empty() && turn.rules.moderators_clear_texts));
        let is_moderation =
            *settings == Settings { title, meta, slow_s: settings.slow_s, ..Settings::default() };
        let role = if is_moderation { Role::Moderator } else { Role::Owner };

        self.require_role(turn, id, entry.user, role)?;
        if is_moderation {
            self.require_moderating_region(id)?;
        } else {
            self.require_home(id)?;
        }
        if settings.retain_until_read == Some(true) && self.is_global(id) {
            return Err(UnfitRegions::UntilRead.into());
        }
        if settings.is_immutable && self.has_had_quotes(turn, entry, id) {
            return Err(ErrorCode::Forbidden.into());
        }
        self.check_settings(Some(id), settings)?;
        if turn.rules.skips_repeated_changes && self.has_settings(id, settings) {
            return Ok(self.keep_unchanged(turn, id, entry)?);
        }
        self.check_entry(turn, entry)?;

        if settings.is_immutable {
            self.begin_immutable(id, CopyState::MADE_IMMUTABLE);
        }
        self.put_settings(turn, id, settings);
        self.put_setter(turn, id, entry.user, settings);

        let outcome = self.append(turn, entry, id, feed);
        self.trim_read(id, true);
        Ok(outcome)
    }

    /// Fetches the read markers by which [`Self::update`] may trim the room.
    pub(in crate::chat) fn fetch_update(&self, source: &mut Source<'_>, id: RoomId, settings: &Settings<'_>) {
        self.fetch_roster(source, id, settings.retain_until_read == Some(true) || self.trims_read(id));
    }

    /// Notes that a global room is about to become immutable, which its peers have yet to learn.
    pub(in crate::chat) fn begin_immutable(&mut self, id: RoomId, further_flags: u8) {
        if self.rules().global_guarantees && self.is_global(id) && !self.details(id).has(tables::IMMUTABLE) {
            let state = tables::GlobalRow::at_mut(&mut self.forest, id).state_mut();
            state.flags |= CopyState::BECAME_IMMUTABLE | further_flags;
        }
    }

    fn has_settings(&self, id: RoomId, wanted: &Settings<'_>) -> bool {
        let details = self.details(id);
        let row = tables::settings(&self.forest, id);
        let row = row.as_ref();
        let text = |field| self.room_text(&mut Source::fetched(), id, field);
        wanted.title.is_none_or(|title| title == text(RoomText::Title))
            && wanted.meta.is_none_or(|meta| meta == text(RoomText::Meta))
            && wanted.slow_s.is_none_or(|seconds| seconds == details.slow_s.get())
            && wanted.retain_bytes.is_none_or(|bytes| bytes == row.map_or(0, |row| row.retain_bytes.get()))
            && wanted.retain_until_read.is_none_or(|is_on| is_on == details.has(tables::UNTIL_READ))
            && (!wanted.is_immutable || details.has(tables::IMMUTABLE))
    }

    pub(in crate::chat) fn check_settings(
        &self,
        id: Option<RoomId>,
        settings: &Settings<'_>,
    ) -> Result<(), ErrorCode> {
        let is_within = |text: Option<&str>, most| text.is_none_or(|text| text.len() <= most);
        if !is_within(settings.title, TITLE_MAX) || !is_within(settings.meta, META_MAX) {
            return Err(ErrorCode::BodyTooLarge);
        }

        let details = id.map_or_else(Details::new_zeroed, |id| self.details(id));
        let removes =
            settings.retain_bytes.is_some_and(|bytes| bytes > 0) || settings.retain_until_read == Some(true);
        if removes && (settings.is_immutable || details.has(tables::IMMUTABLE)) {
            return Err(ErrorCode::RoomImmutable);
        }

        let lacks_row = needs_row(settings) && details.settings_slot().is_none();
        if lacks_row && self.settings.is_full() { Err(ErrorCode::TooManyRooms) } else { Ok(()) }
    }

    /// Notes who sets a text, for that user's deletion.
    pub(in crate::chat) fn put_setter(
        &mut self,
        turn: Turn,
        id: RoomId,
        user: &str,
        settings: &Settings<'_>,
    ) {
        for (field, text) in (0..).zip([settings.title, settings.meta]) {
            if turn.rules.people && text.is_some_and(|text| !text.is_empty()) {
                let key = self.room_key(Tag::Setter, id, &[field]);
                let life = self.life_in(id);
                let setter = person_id(self.room_row(id).tenant, user);
                self.forest.rows.put(&key, life, &setter);
                if self.indexes_authors_of(self.room_row(id).tenant) {
                    self.index_setter(&setter, id);
                }
            }
        }
    }

    pub(in crate::chat) fn put_settings(&mut self, turn: Turn, id: RoomId, settings: &Settings<'_>) {
        if needs_row(settings) && self.details(id).settings_slot().is_none() {
            let slot = self.settings.take();
            SettingsRow::at_mut(&mut self.forest, slot).room = StoredRoom::of(id);
            Details::at_mut(&mut self.forest, id).set_settings_slot(Some(slot));
        }

        if settings.is_immutable {
            // What has expired must not reappear.
            self.cut_off(id);
        }

        let retain_bytes = if settings.is_immutable { Some(0) } else { settings.retain_bytes };
        let until_read = if settings.is_immutable { Some(false) } else { settings.retain_until_read };
        let details = Details::at_mut(&mut self.forest, id);
        details.flags |= if settings.is_immutable { tables::IMMUTABLE } else { 0 };
        details.slow_s = settings.slow_s.map_or(details.slow_s, Into::into);
        details.set(tables::UNTIL_READ, until_read.unwrap_or(details.has(tables::UNTIL_READ)));
        details.set(tables::BY_BYTES, retain_bytes.map_or(details.has(tables::BY_BYTES), |bytes| bytes > 0));

        if let Some(slot) = details.settings_slot() {
            let row = SettingsRow::at_mut(&mut self.forest, slot);
            row.retain_bytes = retain_bytes.map_or(row.retain_bytes, Into::into);
            if retain_bytes == Some(0) {
                row.chunks.zero();
            }
        }
        self.put_room_texts(id, [settings.title, settings.meta]);

        if settings.slow_s.is_some() {
            self.sweep_guests(turn, id, Guests::All);
        }
    }
}

fn needs_row(settings: &Settings<'_>) -> bool {
    let has_text = [settings.title, settings.meta].into_iter().flatten().any(|text| !text.is_empty());
    has_text || settings.retain_bytes.is_some_and(|bytes| bytes > 0)
}
