//! The search for all that a shard has of a user, for an export or a deletion.
//!
//! Invariant: the place moves past an item only once that is in the answer, so the answer can end anywhere.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use crate::chat::answer::Page;
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::{Person, RoomId, Seq};
use crate::chat::rows::authors::has_text;
use crate::chat::rows::members::Member;
use crate::chat::tables::{self, RoomText, records};
use crate::chat::{Chat, history, is_vault};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::global::Entry;
use crate::wire::people::{AccountItem, Badge, DeletionMode, Place, RoomEffects, Scope, Search, person_id};
use crate::wire::rooms::{Finding, KIND_ROOM, Role, Subject, fingerprint};

const ITEMS_MAX: u32 = 200;
/// Enough bytes for the items of one membership.
const ROOM_BYTES: usize = 544;
/// The entries that one answer examines, so that it does not delay commits. A room counts as several.
const STEPS_MAX: u32 = 8192;
const ROOM_STEPS: u32 = 4;
/// The slots that are taken from the author index at once.
const SLOTS_AHEAD: usize = 64;

struct Walk<'a, 'b> {
    chat: &'a Chat,
    person: Person<'a>,
    search: Search,
    /// `None` if the edge or the shard is older than release 4.
    mode: Option<DeletionMode>,
    at: Place,
    steps_left: u32,
    /// The next slots to visit, in descending order.
    ahead: Vec<RoomId>,
    page: Page<'b>,
}

pub(super) fn answer(
    chat: &Chat,
    person: Person<'_>,
    search: Search,
    scope: Option<Scope>,
    at: Place,
    blocks: &mut dyn Blocks,
    page: Page<'_>,
) -> Result<(), Unanswered> {
    let offset = page.answer.len();
    page.answer.put(at.as_bytes()).map_err(|_| Unanswered::Malformed)?;

    let scope = scope.filter(|_| chat.rules().accounts);
    let mode = scope.map(|it| it.mode);
    let mut walk = Walk { chat, person, search, mode, at, steps_left: STEPS_MAX, ahead: Vec::new(), page };

    // A fork of the first shard can revive a deletion that has passed this one. The name may have a new user by then.
    let source = &mut Source::new(blocks);
    let subject = Subject { tenant: person.tenant, room: "", user: person.user };
    let has_passed =
        search != Search::Export && scope.is_some_and(|it| chat.is_noted(source, subject, &it.age()));
    source.check()?;

    if has_passed {
        walk.leave_shard();
    } else {
        walk.run(blocks)?;
    }

    walk.page.answer.patch(offset, walk.at.as_bytes());
    walk.page.set_numbers([chat.rooms.len().into(), chat.rules().repairs.into()]);
    walk.page.finish(false);
    Ok(())
}

impl Chat {
    /// Whether a room is deleted with its owner. Version 0.1.2 let a global or immutable room have the name of a vault.
    pub(super) fn ends_with_owner(&self, id: RoomId) -> bool {
        is_vault(tables::room_name(&self.forest, id))
            && self.require_home(id).and(self.require_mutable(id)).is_ok()
    }

    /// The rooms whose history an export or a deletion of a user reads. `None` if a block is missing.
    #[doc(hidden)]
    pub fn searched_rooms(&self, tenant: TenantId, user: &str, blocks: &mut dyn Blocks) -> Option<Vec<&str>> {
        let source = &mut Source::new(blocks);
        let slots = self.slots_to_search(source, Person { tenant, user }, RoomId(0), usize::MAX);
        source.check().ok()?;

        let own = slots.into_iter().filter(|id| self.room_row(*id).tenant == tenant);
        Some(own.map(|id| tables::room_name(&self.forest, id)).collect())
    }
}

/// Each phase returns whether it is complete.
impl Walk<'_, '_> {
    fn run(&mut self, blocks: &mut dyn Blocks) -> Result<(), Unanswered> {
        let source = &mut Source::new(blocks);
        while match self.at.phase {
            0 => self.profile(source) && self.delayed_files(source) && self.early_blocks(source),
            1 => self.memberships(source),
            2 => self.blocks(source),
            _ => false,
        } {
            self.at = Place { shard: self.at.shard, phase: self.at.phase + 1, ..Place::default() };
        }

        source.check()?;
        if self.at.phase > 2 {
            let mut budget = BlockBudget::new(blocks, BLOCKS_MAX);
            or_partial(self.rooms(&mut budget), budget.is_exhausted)?;
        }
        Ok(())
    }

    fn leave_shard(&mut self) {
        self.at = Place::start_of(self.at.shard.get().saturating_add(1));
    }

    #[inline(never)]
    fn put(&mut self, item: &AccountItem<'_>) -> bool {
        self.page.count < ITEMS_MAX && self.page.put_with(|out| item.encode(out))
    }

    fn profile(&mut self, source: &mut Source<'_>) -> bool {
        if self.search != Search::Export || self.at.shard > 0 {
            return true;
        }
        let texts = self.chat.profile(source, &person_id(self.person.tenant, self.person.user));
        self.put(&AccountItem::Profile(
            texts.each_ref().map(|text| core::str::from_utf8(text).unwrap_or_default()),
        ))
    }

    /// Texts without a room stand for the files whose removal is delayed. So an edge of any version ends that delay.
    /// They also stand for unused uploads.
    fn delayed_files(&mut self, source: &mut Source<'_>) -> bool {
        let has_files = self.search == Search::Erasure
            && self.chat.rules().recorded_stores
            && self.chat.has_files(source, self.person.tenant, self.person.user);
        // An earlier edge, which gives no mode, would end the delay for a user who is not erased.
        let has_uploads = self.search != Search::Export
            && self.mode.is_some()
            && self.chat.has_unused_uploads(source, self.person.tenant, self.person.user);
        !(has_files || has_uploads) || self.put(&AccountItem::Texts(""))
    }

    /// A deletion ends the user's blocks before it leaves any room. A comparison may end them too, and finds a pair's
    /// direct room only while the blocker is a member.
    fn early_blocks(&mut self, source: &mut Source<'_>) -> bool {
        if self.search == Search::Export || self.mode.is_none() {
            return true;
        }

        let before = self.page.count;
        self.blocks(source) && self.page.count == before
    }

    fn memberships(&mut self, source: &mut Source<'_>) -> bool {
        let chat = self.chat;
        let from = RoomId(self.at.slot.get());
        let mut rooms = chat.rooms_of(source, self.person, from, ITEMS_MAX as usize);

        // Inbox settings outlast a membership.
        for id in chat.personal_rooms(source, self.person, from) {
            if let Err(at) = rooms.binary_search_by_key(&id, |(other, _)| *other)
                && chat.rooms.has_slot(id)
                && self.is_own(id)
            {
                rooms.insert(at, (id, Member::default()));
                rooms.truncate(ITEMS_MAX as usize);
            }
        }

        for (id, member) in &rooms {
            // A room's items stay together, so that an export repeats none.
            let fits = self.page.count + 2 < ITEMS_MAX && self.page.answer.remaining() >= ROOM_BYTES;
            if !fits || !self.hand_over(source, *id, member) || !self.membership(source, *id, member) {
                return false;
            }
            self.at.slot = (id.0 + 1).into();
        }

        rooms.len() < ITEMS_MAX as usize
    }

    fn membership(&mut self, source: &mut Source<'_>, id: RoomId, member: &Member) -> bool {
        let chat = self.chat;
        let state = chat.membership(id, Some(member));
        let room = tables::room_name(&chat.forest, id);

        // An edge would try for ever to delete the room, instead of leaving it.
        let hides_owner = self.search != Search::Export
            && state.role == Role::Owner
            && is_vault(room)
            && !chat.ends_with_owner(id);
        let role = if hides_owner { Role::Member } else { state.role };
        let item = AccountItem::Room { room, role, epoch: chat.room_row(id).epoch, read: state.read };
        let mut personal = chat.personal(source, id, self.person.user);

        if self.search != Search::Export {
            let has_settings = chat.rules().accounts && personal != personal.after_deletion();
            return !(state.role.is_member() || has_settings) || self.put(&item);
        }

        personal.mentions.clear();
        let badge = personal.badge(&state);
        self.thread_markers(source, id, room)
            && (state.role == Role::None || self.put(&item))
            && (self.mode.is_none()
                || badge == Badge::default()
                || self.put(&AccountItem::Inbox(room, badge)))
    }

    /// Lists the user's markers in a room's threads, if the room's other items fit too.
    fn thread_markers(&mut self, source: &mut Source<'_>, id: RoomId, room: &str) -> bool {
        if self.mode.is_none() || !self.chat.may_have(id, tables::HAS_THREADS) {
            return true;
        }

        let markers = self.chat.thread_markers(source, id, self.person.user).exported();
        let fits = self.page.answer.remaining() >= ROOM_BYTES + room.len() + markers.len();
        markers.is_empty() || (fits && self.put(&AccountItem::Threads(room, &markers)))
    }

    /// Lists a room that loses its last owner. Returns false if the user cannot leave it in this page.
    fn hand_over(&mut self, source: &mut Source<'_>, id: RoomId, member: &Member) -> bool {
        let chat = self.chat;
        let Some(mode) = self.mode.filter(|_| self.search != Search::Export) else { return true };
        if !chat.is_last_owner(source, id, Some(member)) || chat.require_moderating_region(id).is_err() {
            return true;
        }

        let room = tables::room_name(&chat.forest, id);
        if chat.ends_with_owner(id) {
            return true;
        }

        let Some(user) = mode.appoints_owners().then(|| chat.next_owner(source, id)).flatten() else {
            return self.put(&AccountItem::Affected(room, RoomEffects::OWNERLESS));
        };
        if self.put(&AccountItem::Affected(room, RoomEffects::OWNER_APPOINTED)) {
            self.put(&AccountItem::NewOwner { room, epoch: chat.room_row(id).epoch, user: &user });
        }
        false
    }

    fn note_clearing(&mut self, room: &str) -> bool {
        self.mode.is_none() || self.put(&AccountItem::Affected(room, RoomEffects::SETTINGS_CLEARED))
    }

    /// Lists a room's title and `meta` if the user has set either.
    fn settings(&mut self, id: RoomId, blocks: &mut BlockBudget<'_>) -> Result<bool, Unanswered> {
        let chat = self.chat;
        if !blocks.rows(|source| chat.has_texts_to_clear(source, id, self.person))? {
            return Ok(true);
        }

        let room = tables::room_name(&chat.forest, id);
        let is_setter = blocks.rows(|source| chat.set_by(source, id, self.person))?.contains(&true);
        Ok((!is_setter || self.note_clearing(room)) && self.put(&AccountItem::Texts(room)))
    }

    /// Lists an entry. Its erasure clears those of the room's `current` texts that have the entry's fingerprints.
    fn put_entry(&mut self, entry: Entry<'_>, current: [Option<u64>; 2]) -> bool {
        let clears = match Finding::of(&entry) {
            Finding::Entry { kind: KIND_ROOM, texts, .. } => {
                current[0] == Some(texts[0]) || current[1] == Some(texts[1])
            }
            _ => false,
        };
        (!clears || self.note_clearing(entry.room)) && self.put(&AccountItem::Entry(entry))
    }

    /// A deletion removes those that it is given, so it always begins with the first.
    fn blocks(&mut self, source: &mut Source<'_>) -> bool {
        let is_export = self.search == Search::Export;
        let skipped = self.at.next.get();
        let mut seen = 0;
        let mut fits = true;

        if !is_export || self.at.shard == 0 {
            self.chat.scan_blocks(source, self.person, "", &mut |user, stamp| {
                fits = seen < skipped || self.put(&AccountItem::Block { user, stamp });
                seen += u64::from(fits && is_export);
                fits
            });
        }

        self.at.next = seen.into();
        fits
    }

    fn rooms(&mut self, blocks: &mut BlockBudget<'_>) -> Result<(), Unanswered> {
        if self.search == Search::Departure || self.texts(blocks)? {
            self.leave_shard();
        }
        Ok(())
    }

    /// The next slot that may have the user's text. `from` is the slot after the previous one.
    fn next_slot(
        &mut self,
        from: RoomId,
        blocks: &mut BlockBudget<'_>,
    ) -> Result<Option<RoomId>, Unanswered> {
        if self.ahead.is_empty() {
            self.ahead =
                blocks.rows(|source| self.chat.slots_to_search(source, self.person, from, SLOTS_AHEAD))?;
            self.ahead.reverse();
        }
        self.steps_left = self.steps_left.saturating_sub(ROOM_STEPS);
        Ok(self.ahead.pop())
    }

    fn is_own(&self, id: RoomId) -> bool {
        self.chat.room_row(id).tenant == self.person.tenant && !self.chat.is_foreign(id)
    }

    fn texts(&mut self, blocks: &mut BlockBudget<'_>) -> Result<bool, Unanswered> {
        while let Some(id) = self.next_slot(RoomId(self.at.slot.get()), blocks)? {
            if self.at.slot != id.0 {
                self.at = Place { slot: id.0.into(), next: 0.into(), ..self.at };
            }
            if self.steps_left == 0 || (self.is_own(id) && !self.entries(id, blocks)?) {
                return Ok(false);
            }
            self.at.slot = (id.0 + 1).into();
            self.at.next = 0.into();
        }

        // A kept room uses up the steps. It is then stored before the shard gets its note, which hides it from later searches.
        Ok(self.steps_left > 0)
    }

    fn entries(&mut self, id: RoomId, blocks: &mut BlockBudget<'_>) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let head = self.chat.room_row(id).head;
        let keeps = self.search == Search::Erasure && chat.details(id).has(tables::IMMUTABLE);
        let spares_settings = self.mode.is_some_and(DeletionMode::keeps_settings)
            && blocks.rows(|source| chat.is_shared(source, id, &|user| user != self.person.user))?;
        let clears_settings = self.search == Search::Erasure && !spares_settings;
        if clears_settings && self.at.next == 0 && !self.settings(id, blocks)? {
            return Ok(false);
        }

        // In a global room, only the erasure of the deciding entry clears a text, and its author is the setter.
        let clears_by_text = clears_settings && !chat.is_global(id);
        let current = blocks.rows(|source| {
            RoomText::ALL.map(|field| {
                (clears_by_text && chat.has_room_text(id, field))
                    .then(|| fingerprint(&chat.room_text(source, id, field)))
            })
        })?;

        self.at.next = self.at.next.get().max(chat.first(id)).into();
        if self.at.next <= head {
            let range = self.at.next.get()..self.at.next.get() + u64::from(self.steps_left);
            let copies = blocks.rows(|source| chat.copies_of(source, self.person.user, id, range))?;

            let mut entries = history::ascending(chat, id, self.at.next.get(), head, self.steps_left);
            history::read(chat, &mut entries, blocks, |record| {
                let entry = records::entry(&chat.forest, record)?;
                let is_spared = spares_settings && !keeps && entry.kind == KIND_ROOM;
                // The erasure of a retained message reaches its edits.
                let is_orphan = self.search == Search::Erasure
                    && !keeps
                    && copies.contains(&record.seq)
                    && !chat.is_retained(chat.entry_at(id, Seq(entry.parent)));
                let is_found =
                    (entry.author == self.person.user || is_orphan) && has_text(&entry) && !is_spared;
                if is_found && self.search == Search::Export && chat.withholds(id) {
                    // An export without these entries would pass for a complete one.
                    self.page.set_error(ErrorCode::PeersAwaited);
                    return Ok(false);
                }
                let mut list = || {
                    if keeps {
                        self.put(&AccountItem::Kept(entry.room))
                    } else {
                        self.put_entry(entry, current)
                    }
                };
                if is_found && !list() {
                    return Ok(false);
                }
                (self.at.next, self.steps_left) = if is_found && keeps {
                    ((head + 1).into(), 0)
                } else {
                    (self.at.next + 1, self.steps_left - 1)
                };
                Ok(self.steps_left > 0)
            })?;
        }

        Ok(self.at.next > head)
    }
}
