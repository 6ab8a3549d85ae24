//! The search for what a fork has brought back of deleted users. One pass over the rooms serves many users.
//!
//! Invariant: it finds nothing that is newer than its user's deletion, because the name may have a new user (I97).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use zerocopy::{FromBytes as _, IntoBytes as _};

use super::notes::NotedDeletion;
use crate::chat::answer::Page;
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::{RoomId, Seq};
use crate::chat::rows::Tag;
use crate::chat::rows::authors::has_text;
use crate::chat::rows::people::id_key;
use crate::chat::tables::{self, records};
use crate::chat::{Chat, history};
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::{Erase, JSON, Key, MessageEvent, Publish, USER_NAME_MAX};
use crate::wire::codec::Put as _;
use crate::wire::people::repair::{DELETED_MAX, Deleted, RemainsPlace, admin_command, member_body};
use crate::wire::people::{Quote, REPORTS, person_id};
use crate::wire::rooms::{
    Action, Change, Finding, Guard, KIND_MEMBER, KIND_ROOM, Role, Subject, Texts, Variant,
};

/// The entries and members that one answer examines, so that it does not delay commits. A room counts as several.
const STEPS_MAX: u32 = 2048;
const ROOM_STEPS: u32 = 8;
const MEMBERS_AT_ONCE: usize = 128;
const COMMANDS_MAX: u32 = 32;
/// The space that is kept for the place, and for its length and that of a command.
const PLACE_BYTES: usize = size_of::<RemainsPlace>() + USER_NAME_MAX + 8;
/// Erases another user's copy or quote of the text, because the deleted user's name is not known there.
const NAMELESS_ERASER: &str = "operator";

/// A moderator's edit that has the text of a deleted user.
struct CopiedText {
    position: u64,
    author: Deleted,
}

struct Search<'a, 'b> {
    chat: &'a Chat,
    tenant: TenantId,
    deleted: Vec<Deleted>,
    salt: [u8; 16],
    at: RemainsPlace,
    last_member: String,
    steps_left: u32,
    page: Page<'b>,
}

pub(super) fn answer(
    chat: &Chat,
    tenant: TenantId,
    deleted: &[u8],
    place: &[u8],
    salt: [u8; 16],
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let source = &mut Source::new(blocks);
    let given = <[Deleted]>::ref_from_bytes(deleted).unwrap_or_default().iter().take(DELETED_MAX as usize);
    let mut deleted = Vec::new();
    let mut needs_note = 0;
    for (index, deletion) in given.enumerate().filter(|(_, it)| !has_passed(chat, source, it)) {
        deleted.push(*deletion);
        // Its time would not keep a later search away from the name's next user.
        needs_note |= u64::from(deletion.is_far_ahead_of(chat.timestamp)) << index;
    }
    source.check()?;
    page.set_numbers([needs_note, 0]);

    let (at, name) = RemainsPlace::read_from_prefix(place).unwrap_or_default();
    let last_member = core::str::from_utf8(name).unwrap_or_default().into();
    let mut search = Search { chat, tenant, deleted, salt, at, last_member, steps_left: STEPS_MAX, page };
    let mut budget = BlockBudget::new(blocks, BLOCKS_MAX);
    or_partial(search.rooms(&mut budget), budget.is_exhausted)?;

    let more = search.has_more();
    let place = [search.at.as_bytes(), search.last_member.as_bytes()].concat();
    search.page.put_with(|out| out.put_long(&place));
    search.page.finish_both(more, !chat.rules().repairs);
    Ok(())
}

/// Whether this shard's history has the deletion itself, or a noted search for it, so that nothing can be left of the user.
fn has_passed(chat: &Chat, source: &mut Source<'_>, deleted: &Deleted) -> bool {
    let mut has_passed = false;
    source.scan(&chat.forest, &id_key(Tag::Deletion, &deleted.person, &[]), &[], &mut |_, value| {
        let Some(own) = NotedDeletion::read(value) else { return true };
        // A comparison's note may have the time of a repeat as its id.
        let is_same = own.deletion.id == deleted.id || own.deletion.id == deleted.time;
        let is_same_or_later = is_same || own.begun() >= deleted.time.get();
        has_passed = !own.is_repeat() && is_same_or_later && own.deletion.mode.covers(deleted.mode);
        !has_passed
    });
    has_passed
}

impl Search<'_, '_> {
    fn has_more(&self) -> bool {
        !self.deleted.is_empty() && self.at.slot < self.chat.rooms.len()
    }

    fn deletion_of(&self, user: &str) -> Option<Deleted> {
        let person = person_id(self.tenant, user);
        self.deleted.iter().find(|it| it.person == person).copied()
    }

    /// The deletion of the user whom an entry quotes, if that is a report.
    fn deletion_of_quoted(&self, entry: &MessageEvent<'_>) -> Option<Deleted> {
        let report = Quote::text_before((entry.room == REPORTS).then_some(entry.body)?)?;
        self.deletion_of(&Texts::of(&[report, b"}"].concat()).author?)
    }

    fn put(&mut self, action: Action<'_>, guard: Guard<'_>) -> bool {
        let command = admin_command(action, Some(guard));
        self.page.count < COMMANDS_MAX
            && self.page.answer.remaining() >= command.len() + PLACE_BYTES
            && self.page.put_with(|out| out.put_long(&command))
    }

    fn rooms(&mut self, blocks: &mut BlockBudget<'_>) -> Result<(), Unanswered> {
        while self.has_more() && self.steps_left > 0 {
            let id = RoomId(self.at.slot.get());
            if self.chat.room_row(id).tenant == self.tenant && !self.chat.is_foreign(id) {
                if self.at.next == 0 && !blocks.rows(|source| self.members(source, id))? {
                    break;
                }
                if !self.entries(id, blocks)? {
                    break;
                }
            }

            self.at = RemainsPlace { slot: (id.0 + 1).into(), next: 0.into() };
            self.last_member.clear();
            self.steps_left = self.steps_left.saturating_sub(ROOM_STEPS);
        }
        Ok(())
    }

    /// Returns whether all have been passed.
    fn members(&mut self, source: &mut Source<'_>, id: RoomId) -> bool {
        let members = self.chat.roster(source, id, &self.last_member, MEMBERS_AT_ONCE, &|_, _| true);
        self.steps_left = self.steps_left.saturating_sub(members.len() as u32);

        for (user, row) in &members {
            if let Some(deleted) = self.deletion_of(user).filter(|_| row.role().is_member())
                && self.chat.standing(source, id, user).is_some_and(|it| it.row.joined <= deleted.time.get())
                && !self.put_departure(id, user, row.role(), deleted)
            {
                return false;
            }
            self.last_member.clone_from(user);
        }
        members.len() < MEMBERS_AT_ONCE
    }

    fn put_departure(&mut self, id: RoomId, user: &str, role: Role, deleted: Deleted) -> bool {
        let room = tables::room_name(&self.chat.forest, id);
        let epoch = self.chat.room_row(id).epoch;
        if role == Role::Owner && self.chat.ends_with_owner(id) {
            return self
                .put(Action::Delete(Subject { tenant: self.tenant, room, user }, epoch), Guard::default());
        }

        let body = member_body(user, "role", r#""none""#);
        let entry = Publish {
            tenant: self.tenant,
            room,
            user,
            key: key_of(deleted, room, 0),
            kind: KIND_MEMBER,
            parent: 0,
            expect_seq: None,
            salt: self.salt,
            content_type: JSON,
            body: body.as_bytes(),
        };
        self.put(Action::Entry(entry, Change::Depart), Guard { epoch: Some(epoch), ..Guard::default() })
    }

    /// Returns whether all have been passed.
    fn entries(&mut self, id: RoomId, blocks: &mut BlockBudget<'_>) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let head = chat.room_row(id).head;
        self.at.next = self.at.next.get().max(chat.first(id)).into();
        if self.at.next > head
            || chat.require_mutable(id).is_err()
            || (self.deleted.iter().all(|it| !it.mode.erases())
                && tables::room_name(&chat.forest, id) != REPORTS)
        {
            return Ok(true);
        }

        // The departures of this page have yet to commit.
        let stays = |user: &str| self.deletion_of(user).is_none();
        let may_keep = self.deleted.iter().any(|it| it.mode.keeps_settings());
        let is_shared = may_keep && blocks.rows(|source| chat.is_shared(source, id, &stays))?;
        let copies = blocks.rows(|source| self.copies(source, id))?;

        let mut entries = history::ascending(chat, id, self.at.next.get(), head, self.steps_left.max(1));
        history::read(chat, &mut entries, blocks, |record| {
            let entry = records::entry(&chat.forest, record)?;
            let copy = copies.iter().find(|it| it.position == record.seq);
            // The erasure of a retained message reaches its edits.
            let orphan = copy.filter(|_| !chat.is_retained(chat.entry_at(id, Seq(entry.parent))));

            let fits = self.put_erasure(&entry, orphan.map(|it| it.author), is_shared);
            self.at.next += u64::from(fits);
            self.steps_left = self.steps_left.saturating_sub(1);
            Ok(fits)
        })?;
        Ok(self.at.next > head)
    }

    /// The copies among the entries that this answer may still examine.
    fn copies(&self, source: &mut Source<'_>, id: RoomId) -> Vec<CopiedText> {
        let next = self.at.next.get();
        let range = next..next + u64::from(self.steps_left.max(1));

        let mut copies = Vec::new();
        self.chat.scan_copies(source, id, range, &mut |position, person| {
            if let Some(&author) = self.deleted.iter().find(|it| it.person == person) {
                copies.push(CopiedText { position, author });
            }
        });
        copies
    }

    /// Returns false if the entry needs an erasure that does not fit.
    fn put_erasure(&mut self, entry: &MessageEvent<'_>, copied: Option<Deleted>, is_shared: bool) -> bool {
        let is_kept = |it: &Deleted| it.mode.keeps_settings() && is_shared && entry.kind == KIND_ROOM;
        let is_covered = |it: &Deleted| it.mode.erases() && !is_kept(it) && has_text(entry);
        let own = self.deletion_of(entry.author);
        let causes = [own.filter(is_covered), copied.filter(is_covered), self.deletion_of_quoted(entry)];
        let Some(deleted) = causes.into_iter().flatten().find(|it| entry.time <= it.time.get()) else {
            return true;
        };

        let MessageEvent { tenant, room, epoch, seq, author, key: of, .. } = *entry;
        let key = key_of(deleted, room, seq);
        let user = if own.is_some() { author } else { NAMELESS_ERASER };
        let erase = Erase { tenant, room, user, key, epoch, seq, author, of, salt: self.salt, now: false };
        // The deletion has withdrawn the quotes, and a shard that has lost that repeats it too.
        let variant = self.chat.rules().accounts.then_some(Variant::WithdrawsQuotes);
        self.put(Action::Moderate(erase), Guard { finding: Finding::of(entry), variant, ..Guard::default() })
    }
}

/// With the same key on every edge, a late command finds its first result.
fn key_of(deleted: Deleted, room: &str, seq: u64) -> Key {
    Key::opaque(&format!("repeated deletion {} {room} {seq}", deleted.time))
}
