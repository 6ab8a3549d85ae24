//! The search for all that a shard has of a user, for an export or a deletion.
//!
//! Invariant: the place moves past an item only once that is in the answer, so the answer can end anywhere.

use alloc::vec::Vec;

use zerocopy::IntoBytes as _;

use crate::chat::answer::Page;
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::{Person, RoomId};
use crate::chat::rows::authors::has_text;
use crate::chat::tables::{self, records};
use crate::chat::{Chat, history};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::people::{AccountItem, Place, Search, person_id};
use crate::wire::rooms::Role;

const ITEMS_MAX: u32 = 200;
/// The entries that one answer examines, so that it does not delay commits. A room counts as several.
const STEPS_MAX: u32 = 8192;
const ROOM_STEPS: u32 = 4;
/// The slots that are taken from the author index at once.
const SLOTS_AHEAD: usize = 64;

struct Walk<'a, 'b> {
    chat: &'a Chat,
    person: Person<'a>,
    search: Search,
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
    at: Place,
    blocks: &mut dyn Blocks,
    page: Page<'_>,
) -> Result<(), Unanswered> {
    let offset = page.answer.len();
    page.answer.put(at.as_bytes()).map_err(|_| Unanswered::Malformed)?;

    let mut walk = Walk { chat, person, search, at, steps_left: STEPS_MAX, ahead: Vec::new(), page };
    let source = &mut Source::new(blocks);
    while match walk.at.phase {
        0 => walk.profile(source) && walk.delayed_files(source),
        1 => walk.memberships(source),
        2 => walk.blocks(source),
        _ => false,
    } {
        walk.at = Place { shard: at.shard, phase: walk.at.phase + 1, ..Place::default() };
    }

    source.check()?;
    if walk.at.phase > 2 {
        let mut budget = BlockBudget::new(blocks, BLOCKS_MAX);
        or_partial(walk.rooms(&mut budget), budget.is_exhausted)?;
    }

    walk.page.answer.patch(offset, walk.at.as_bytes());
    walk.page.set_numbers([chat.rooms.len().into(), chat.rules().repairs.into()]);
    walk.page.finish(false);
    Ok(())
}

impl Chat {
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
    fn delayed_files(&mut self, source: &mut Source<'_>) -> bool {
        let has_files = self.search == Search::Erasure
            && self.chat.rules().recorded_stores
            && self.chat.has_files(source, self.person.tenant, self.person.user);
        !has_files || self.put(&AccountItem::Texts(""))
    }

    fn memberships(&mut self, source: &mut Source<'_>) -> bool {
        let chat = self.chat;
        let rooms = chat.rooms_of(source, self.person, RoomId(self.at.slot.get()), ITEMS_MAX as usize);
        for (id, member) in &rooms {
            let state = chat.membership(*id, Some(member));
            let room = tables::room_name(&chat.forest, *id);
            let item = AccountItem::Room {
                room,
                role: state.role,
                epoch: chat.room_row(*id).epoch,
                read: state.read,
            };

            let counts =
                state.role.is_member() || (state.role == Role::Banned && self.search == Search::Export);
            if counts && !self.put(&item) {
                return false;
            }

            self.at.slot = (id.0 + 1).into();
        }

        rooms.len() < ITEMS_MAX as usize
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
            self.at = Place { shard: self.at.shard.get().saturating_add(1).into(), ..Place::default() };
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
        Ok(true)
    }

    fn entries(&mut self, id: RoomId, blocks: &mut BlockBudget<'_>) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let head = self.chat.room_row(id).head;
        let keeps = self.search == Search::Erasure && chat.details(id).has(tables::IMMUTABLE);
        if self.search == Search::Erasure && self.at.next == 0 {
            let is_setter = blocks.rows(|source| chat.has_texts_to_clear(source, id, self.person))?;
            if is_setter && !self.put(&AccountItem::Texts(tables::room_name(&chat.forest, id))) {
                return Ok(false);
            }
        }

        self.at.next = self.at.next.get().max(chat.first(id)).into();
        if self.at.next <= head {
            let mut entries = history::ascending(chat, id, self.at.next.get(), head, self.steps_left);
            history::read(chat, &mut entries, blocks, |record| {
                let entry = records::entry(&chat.forest, record)?;
                let is_found = entry.author == self.person.user && has_text(&entry);
                if is_found && self.search == Search::Export && chat.withholds(id) {
                    // An export without these entries would pass for a complete one.
                    self.page.set_error(ErrorCode::PeersAwaited);
                    return Ok(false);
                }
                if is_found
                    && !self.put(&if keeps {
                        AccountItem::Kept(entry.room)
                    } else {
                        AccountItem::Entry(entry)
                    })
                {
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
