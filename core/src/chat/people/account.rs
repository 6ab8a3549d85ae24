//! The search for all that a shard has of a user, for an export or a deletion.
//!
//! Invariant: the place moves past an item only once that is in the answer, so the answer can end anywhere.

use zerocopy::IntoBytes as _;

use crate::chat::answer::Page;
use crate::chat::history::budget::{BLOCKS_MAX, BlockBudget, or_partial};
use crate::chat::ids::{Person, RoomId};
use crate::chat::tables::{self, records};
use crate::chat::{Chat, history};
use crate::errors::ErrorCode;
use crate::machine::Unanswered;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::wire::chat::MessageEvent;
use crate::wire::people::{AccountItem, Place, Search, person_id};
use crate::wire::rooms::{Finding, KIND_EDIT, KIND_REACTION, Role, fingerprint};

const ITEMS_MAX: u32 = 200;
/// The entries that one answer examines, so that it does not delay commits. A room counts as several.
const STEPS_MAX: u32 = 8192;
const ROOM_STEPS: u32 = 4;

struct Walk<'a, 'b> {
    chat: &'a Chat,
    person: Person<'a>,
    search: Search,
    at: Place,
    steps_left: u32,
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

    let mut walk = Walk { chat, person, search, at, steps_left: STEPS_MAX, page };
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

/// Whether an entry still has text that its author wrote.
pub(super) fn has_text(entry: &MessageEvent<'_>) -> bool {
    match Finding::of(entry) {
        Finding::Nothing | Finding::Entry { kind: KIND_EDIT | KIND_REACTION, .. } => true,
        Finding::Entry { texts, .. } => texts.iter().any(|text| ![0, fingerprint("")].contains(text)),
        _ => false,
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

    fn rooms(&mut self, blocks: &mut dyn Blocks) -> Result<(), Unanswered> {
        while self.at.slot < self.chat.rooms.len() && self.search != Search::Departure {
            let id = RoomId(self.at.slot.get());
            self.steps_left = self.steps_left.saturating_sub(ROOM_STEPS);
            if self.steps_left == 0
                || (self.chat.room_row(id).tenant == self.person.tenant
                    && !self.chat.is_foreign(id)
                    && !self.entries(id, blocks)?)
            {
                return Ok(());
            }
            self.at.slot = (id.0 + 1).into();
            self.at.next = 0.into();
        }

        self.at = Place { shard: self.at.shard.get().saturating_add(1).into(), ..Place::default() };
        Ok(())
    }

    fn entries(&mut self, id: RoomId, blocks: &mut dyn Blocks) -> Result<bool, Unanswered> {
        let chat = self.chat;
        let head = self.chat.room_row(id).head;
        let keeps = self.search == Search::Erasure && chat.details(id).has(tables::IMMUTABLE);
        if self.search == Search::Erasure && self.at.next == 0 {
            let source = &mut Source::new(blocks);
            let is_setter = chat.set_by(source, id, self.person).contains(&true);
            source.check()?;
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
