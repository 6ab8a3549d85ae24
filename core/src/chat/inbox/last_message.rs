//! The message that an inbox shows for a room: the last one that is neither erased nor ignored.

use alloc::vec::Vec;

use crate::chat::history::budget::{BlockBudget, or_partial};
use crate::chat::ids::{Position, RoomId};
use crate::chat::members::ignored::LastNoticed;
use crate::chat::messages::annotated::Annotated;
use crate::chat::rows::messages::Summary;
use crate::chat::tables::{HAS_PARTS, number, records};
use crate::chat::{Chat, history};
use crate::machine::Unanswered;
use crate::store::history::reader::{self, Blocks, Direction};
use crate::store::rows::Source;
use crate::wire::chat::KIND_MESSAGE;

/// The blocks that one page reads to search behind erased messages, and the entries that it reads of one room.
const SEARCHED_BLOCKS: u32 = 8;
const SEARCHED_ENTRIES: u32 = 1_024;
/// How often the search in one room continues behind ignored messages.
const RESTARTS_MAX: u32 = 64;

/// The position of each room's message. The list ends early if the searches have used up their blocks.
pub(super) fn positions(
    chat: &Chat,
    rooms: &[RoomId],
    user: &str,
    blocks: &mut dyn Blocks,
) -> Result<Vec<Option<Position>>, Unanswered> {
    let mut budget = BlockBudget::new(blocks, SEARCHED_BLOCKS);
    let mut positions = Vec::with_capacity(rooms.len());
    let mut erased = Vec::new();
    budget.rows(|source| {
        for &id in rooms {
            let details = chat.details(id);
            let last = chat.last_noticed(source, id, user).position;
            let is_shown = last.0 >= chat.first(id) && !chat.withholds(id);
            if is_shown && details.last_erasure.get() > last.0 && chat.is_erased_message(source, id.at(last))
            {
                erased.push(positions.len());
            }
            positions.push(is_shown.then_some(last));
        }
    })?;

    for &at in &erased {
        positions[at] = search_noticed(chat, rooms[at], user, positions[at], &mut budget)?;
        if budget.is_exhausted && at > erased[0] {
            positions.truncate(at);
            break;
        }
    }
    Ok(positions)
}

#[cold]
fn search_noticed(
    chat: &Chat,
    id: RoomId,
    user: &str,
    mut from: Option<Position>,
    budget: &mut BlockBudget<'_>,
) -> Result<Option<Position>, Unanswered> {
    for _ in 0..RESTARTS_MAX {
        let Some(last) = from.filter(|it| it.0 >= chat.first(id)) else { break };
        let Some(position) = search(chat, id, last.0, budget)? else { break };

        let found = LastNoticed { position, time: 0 };
        from = Some(budget.rows(|source| chat.noticed_until(source, id, user, found))?.position);
        if from == Some(position) {
            return Ok(from);
        }
    }
    Ok(None)
}

fn search(
    chat: &Chat,
    id: RoomId,
    last: u64,
    budget: &mut BlockBudget<'_>,
) -> Result<Option<Position>, Unanswered> {
    let room = number(&chat.forest, id);
    let mut cursor = reader::Page::new(room, last, Direction::Down, SEARCHED_ENTRIES, chat.first(id), last);
    let mut found = None;

    budget.is_exhausted = false;
    let read = history::read(chat, &mut cursor, budget, |record| {
        let entry = records::event(&chat.forest, record)?;
        found = (entry.kind == KIND_MESSAGE && entry.erased.is_none()).then_some(Position(record.seq));
        Ok(found.is_none())
    });
    or_partial(read, budget.is_exhausted).map(|()| found)
}

/// A message with its latest edit.
pub(super) fn annotate(chat: &Chat, source: &mut Source<'_>, id: RoomId, position: Position) -> Annotated {
    let summary =
        if chat.may_have(id, HAS_PARTS) { chat.summary(source, id.at(position)) } else { Summary::default() };
    Annotated { position, edit: chat.latest_edit(source, id.at(position), &summary), reactions: Vec::new() }
}
