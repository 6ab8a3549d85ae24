//! The move of members, edits and reactions from the tables of release 2 to disk. Threads keep their lanes.
//!
//! Invariant: a move changes no answer. The tables themselves show what is left, so it needs no note.

use alloc::borrow::ToOwned as _;
use alloc::vec::Vec;

use crate::chat::Chat;
use crate::chat::ids::Position;
use crate::chat::rows::messages::{REACTED, REACTED_EARLIER};
use crate::chat::state::Step;
use crate::chat::tables::{AnnotationRow, MemberRow, Row as _};
use crate::store::rows::Source;
use crate::wire::rooms::KIND_EDIT;

/// An op moves one row for this many rooms that the shard can hold, within bounds.
const ROOMS_PER_MOVE: u32 = 32;
const MOVES_MAX: u32 = 256;
/// The most bytes of rows that a move writes.
const MOVE_BYTES: u64 = 768;

impl Chat {
    pub(in crate::chat) fn migrates(&self) -> bool {
        self.legacy.members.len() + self.legacy.annotations.len() > 0
    }

    /// A full file has no space for the second copy that a move makes at first.
    pub(super) fn plan_migration(&self, space: u64, source: &mut Source<'_>, steps: &mut Vec<Step>) {
        let pace = (self.limits.rooms / ROOMS_PER_MOVE).clamp(1, MOVES_MAX);
        let count = if self.forest.is_full() { 0 } else { (space / MOVE_BYTES).min(pace.into()) as usize };
        for slot in self.legacy.members.slots.iter().take(count) {
            self.disk_census(source, MemberRow::at(&self.forest, slot).room.id());
            steps.push(Step::MoveMember(slot));
        }

        for slot in self
            .legacy
            .annotations
            .slots
            .iter()
            .take(count.saturating_sub(self.legacy.members.len() as usize))
        {
            let row = AnnotationRow::at(&self.forest, slot);
            let message = row.message_id();
            self.summary(source, message);
            if row.edit == 0 {
                self.fetch_emoji(source, message, row.user.get(), self.table_emoji(slot));
            }
            steps.push(Step::MoveAnnotation(slot));
        }
    }

    pub(super) fn move_member(&mut self, slot: u32) {
        let member = self.table_member(slot);
        let user = self.user_name(member.row.user.get()).to_owned();
        self.store_member(member.row.room.id(), &user, &member);
    }

    pub(super) fn move_annotation(&mut self, slot: u32) {
        let Some(&row) = AnnotationRow::get(&self.forest, slot) else { return };
        let message = row.message_id();
        let user = row.user.get();
        if row.edit > 0 {
            self.legacy.annotations.remove(&mut self.forest, &mut self.quotas, slot);
            return self.add_part(message, KIND_EDIT, Position(row.edit.get()), row.detail.bytes(), user);
        }

        // Release 2 let a user add several forms of one emoji.
        let emoji = self.table_emoji(slot);
        let mut shown = row.detail;
        for slot in self.legacy.annotations.own_slots(&self.forest, message, user) {
            if self.table_emoji(slot) != emoji {
                continue;
            }
            shown = shown.max(AnnotationRow::at(&self.forest, slot).detail);
            self.legacy.annotations.remove(&mut self.forest, &mut self.quotas, slot);
        }

        self.set_reaction(message, user, emoji, Some(shown.bytes()));
        self.change_summary(message, &mut |summary| summary.flags |= REACTED | REACTED_EARLIER);
    }
}
