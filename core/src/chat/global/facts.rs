//! The members and settings of a global room.
//!
//! Invariant: each has the value of the fact with the highest rank, and among those of the last in the merged order. A user
//! who joins or leaves so never undoes a concurrent ban (I102).

use alloc::vec::Vec;

use crate::chat::ids::{RoomId, Seq};
use crate::chat::names::is_user_name;
use crate::chat::rows::global::{FactVersion, Rank};
use crate::chat::state::{Chat, Turn};
use crate::chat::tables::{self, GlobalRow, Row as _, STAYS_READER};
use crate::store::rows::Source;
use crate::wire::chat::{KIND_MESSAGE, Publish};
use crate::wire::global::{EntryId, Fact, Field, INITIAL, Item, KIND_STATE};
use crate::wire::rooms::{
    Change, EMOJI_MAX, KIND_EDIT, KIND_MEMBER, KIND_REACTION, KIND_ROOM, META_MAX, Role, Settings, TITLE_MAX,
    fingerprint, plain_emoji,
};

/// Whether an entry of this kind can have a fact, in a room with this many regions.
pub(super) fn is_valid(fact: &Fact<'_>, kind: u8, regions: usize) -> bool {
    match (fact.field, kind) {
        (Field::Mention, _) => matches!(kind, KIND_MESSAGE | KIND_EDIT) && is_user_name(fact.text),
        (Field::Reaction, _) => kind == KIND_REACTION && fact.text.len() <= EMOJI_MAX,
        (Field::Member | Field::Mute, KIND_STATE | KIND_ROOM | KIND_MEMBER) => {
            is_user_name(fact.text) && Role::from_code(fact.code & !STAYS_READER).is_ok()
        }
        (Field::Title, KIND_STATE | KIND_ROOM) => fact.text.len() <= TITLE_MAX,
        (Field::Home, KIND_STATE | KIND_ROOM) => fact.number < regions as u64,
        (_, KIND_STATE | KIND_ROOM) => fact.text.len() <= META_MAX,
        _ => false,
    }
}

/// A fact as a change of settings, which is empty unless it is about one.
pub(super) fn as_settings<'a>(fact: &Fact<'a>) -> Settings<'a> {
    let is = |field| fact.field == field;
    Settings {
        title: is(Field::Title).then_some(fact.text),
        meta: is(Field::Meta).then_some(fact.text),
        slow_s: is(Field::SlowMode).then_some(fact.number as u32),
        retain_bytes: is(Field::RetainBytes).then_some(fact.number),
        retain_until_read: None,
        is_immutable: is(Field::Immutable),
    }
}

impl Chat {
    /// Stores what a change has done, so that it can be exported.
    #[cold]
    pub(in crate::chat) fn record_facts(&mut self, entry: &Publish<'_>, change: &Change<'_>) {
        let id = self.rooms.find(&self.forest, entry.tenant, entry.room).expect("it has the entry");
        match *change {
            Change::Create { settings, members, .. } => {
                // An equal creation may come later in the merged order, and must not undo the changes before it.
                let code = if self.rules().global_guarantees { INITIAL } else { 0 };
                let home = GlobalRow::at(&self.forest, id).roles.home;
                self.record_settings(id, &settings, code);
                self.record_fact(id, &Fact { code, ..Fact::of(Field::Home, home.into()) });
                members
                    .iter()
                    .filter(|(_, role)| *role != Role::None)
                    .for_each(|(user, _)| self.record_member(id, user, Some(Rank::Initial), None));
            }
            Change::Update(settings) => self.record_settings(id, &settings, 0),
            Change::Depart => self.record_member(id, entry.user, Some(Rank::Inherited), None),
            Change::React { emoji, is_on, .. } => {
                let emoji = fingerprint(&plain_emoji(emoji));
                self.put_fact(id, &Fact { code: is_on.into(), ..Fact::of(Field::Reaction, emoji) });
                self.note_latest(self.entry_at(id, Seq(entry.parent)), entry.user, self.newest_id(id), emoji);
            }
            Change::Edit { .. } | Change::RemoveFile(_) => {
                self.note_latest(self.entry_at(id, Seq(entry.parent)), "", self.newest_id(id), 0);
            }
            // Only `set_member` knows what it has changed.
            Change::Member { .. } | Change::Report | Change::QuotingReport(_) | Change::Handshake { .. } => {}
        }
    }

    fn record_settings(&mut self, id: RoomId, settings: &Settings<'_>, code: u8) {
        let given = [
            (Field::Title, settings.title.map(|_| 0)),
            (Field::Meta, settings.meta.map(|_| 0)),
            (Field::SlowMode, settings.slow_s.map(u64::from)),
            (Field::RetainBytes, settings.retain_bytes),
            (Field::Immutable, settings.is_immutable.then_some(0)),
        ];

        for (field, number) in given {
            number.inspect(|number| self.record_fact(id, &Fact { code, ..Fact::of(field, *number) }));
        }
    }

    /// Whether a fact replaces the copy's value. The same entry may come again with its text erased.
    pub(super) fn prevails(&self, id: RoomId, fact: &Fact<'_>, entry: EntryId) -> bool {
        let current = self.version(&mut Source::fetched(), id, fact);
        let rank = if self.rules().global_guarantees { fact.rank(entry) } else { current.rank };
        let is_higher = current < FactVersion { rank, entry };
        let is_cleared = matches!(fact.field, Field::Title | Field::Meta) && fact.text.is_empty();
        is_higher || (current.entry == entry && is_cleared) || fact.field == Field::Detached
    }

    /// Applies the members and settings of an imported item.
    pub(super) fn apply_facts(&mut self, turn: Turn, id: RoomId, item: &Item<'_>, feed: &mut Vec<u8>) {
        for mut fact in item.facts() {
            if !self.prevails(id, &fact, item.id()) {
                continue;
            }

            match fact.field {
                Field::Member | Field::Mute => self.apply_member(turn, id, &fact, feed),
                Field::Home => GlobalRow::at_mut(&mut self.forest, id).roles.home = fact.number as u8,
                Field::Detached => {
                    self.detach(turn, id, fact.number as u8);
                    fact.number = GlobalRow::at(&self.forest, id).roles.detached.into();
                }
                Field::RetainBytes if self.details(id).has(tables::IMMUTABLE) => {}
                _ => {
                    if fact.field == Field::Immutable && fact.code != INITIAL {
                        self.begin_immutable(id, 0);
                    }
                    self.put_settings(turn, id, &as_settings(&fact));
                    self.put_setter(turn, id, item.author, &as_settings(&fact));
                }
            }

            self.put_version(id, &fact, item.id());
        }
    }

    fn apply_member(&mut self, turn: Turn, id: RoomId, fact: &Fact<'_>, feed: &mut Vec<u8>) {
        let mut member = self.member(&mut Source::fetched(), id, fact.text).unwrap_or_default();
        let role = Role::from_code(fact.code & !STAYS_READER).expect("it was checked");
        let joins = fact.field == Field::Member && role.is_member() && !member.row.role().is_member();
        if fact.field == Field::Mute {
            member.row.muted_until.set(fact.number);
        } else {
            self.put_role(turn, id, &mut member.row, role);
            member.row.set(STAYS_READER, fact.code & STAYS_READER != 0);
        }

        self.store_member(id, fact.text, &member);
        self.announce_member(id, fact.text, feed);
        if joins {
            // The edges need the settings that the user had in this room.
            self.change_personal(id, fact.text, feed, &|_| {});
        }
    }
}
