//! The inbox: a user's rooms by their last message, with unread counts.

mod hiding;
pub(super) mod read_markers;

use alloc::vec::Vec;

use super::answer::Page;
use super::history::budget::{BLOCKS_MAX, Needed};
use super::ids::{Person, Position, RoomId};
use super::messages::annotated::Annotated;
use super::rows::messages::Summary;
use super::tables::{self, HAS_PARTS, records};
use super::{Chat, NEVER_FULL, history, matches_pattern};
use crate::machine::Unanswered;
use crate::pool::Full;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::codec::Put as _;
use crate::wire::rooms::{InboxItem, Membership, RoomKind};

/// Sixteen users, and the one who opened their room.
const DIRECT_USERS_MAX: usize = 17;

/// A request for a page of a user's inbox.
#[derive(Clone, Copy)]
pub(super) struct InboxQuery<'a> {
    pub(super) tenant: TenantId,
    pub(super) user: &'a str,
    pub(super) before: u64,
    pub(super) limit: u32,
    /// The rooms that the user's token allows. With them, the answer also names the users of direct rooms.
    pub(super) patterns: Option<&'a str>,
    pub(super) is_hidden: bool,
}

/// Lists a user's rooms, beginning with the room that has the latest message.
pub(super) fn answer(
    chat: &Chat,
    InboxQuery { tenant, user, before, limit, patterns, is_hidden }: InboxQuery<'_>,
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let mut rooms = Vec::new();
    let mut totals = [0_u64; 2];
    let mut source = Source::new(blocks);
    let all = chat.rooms_of(&mut source, Person { tenant, user }, RoomId(0), usize::MAX);
    let own = chat.personal_rooms(&mut source, Person { tenant, user }, RoomId(0));

    source.check()?;
    for (at, (id, member)) in all.iter().enumerate() {
        let id = *id;
        let row = &member.row;
        let name = tables::room_name(&chat.forest, id);
        if patterns.is_some_and(|all| !all.split(' ').any(|pattern| matches_pattern(pattern, name))) {
            continue;
        }

        let time = chat.details(id).last_time.get().max(row.joined.get());
        let state = chat.membership(id, Some(member));
        let personal = own.binary_search(&id).map(|_| chat.shown_personal(&mut source, id, user, &state));
        let badge = personal.map(|it| it.badge(&state)).unwrap_or_default();

        if !badge.is_hidden && !badge.is_silenced {
            totals = [totals[0].saturating_add(state.unread()), totals[1] + badge.mentions];
        }
        if row.role().is_member() && time < before && badge.is_hidden == is_hidden {
            rooms.push((time, at));
        }
    }

    rooms.sort_unstable_by(|a, b| b.cmp(a));
    let mut needed = Needed::default();
    let mut shown = Vec::new();
    for &(time, at) in rooms.iter().take(limit as usize) {
        if needed.0.len() + 2 > BLOCKS_MAX as usize {
            break;
        }

        let id = all[at].0;
        let last = if chat.withholds(id) { None } else { last_of(chat, &mut source, id) };
        last.iter()
            .flat_map(|last| last.edit.into_iter().chain([last.position]))
            .for_each(|at| needed.add(chat, id, at));

        let state = chat.membership(id, Some(&all[at].1));
        let mut rest = Vec::new();
        if patterns.is_some() {
            put_users(chat, &mut source, id, &mut rest).expect(NEVER_FULL);
            chat.shown_personal(&mut source, id, user, &state).encode(&mut rest).expect(NEVER_FULL);
            rest.push(chat.details(id).is_encrypted().into());
        }

        shown.push((time, id, state, last, rest));
    }

    source.check()?;
    for (time, id, state, annotated, mut rest) in shown {
        let mut last = Vec::new();
        if let Some(annotated) = annotated {
            last_message(chat, id, &annotated, blocks, &mut last).inspect_err(|_| needed.announce(blocks))?;
        }
        let item = item_of(chat, id, time, state, !last.is_empty());
        last.append(&mut rest);
        if !page.put_with(|out| item.encode(out).map(|()| out.append(&mut last))) {
            break;
        }
    }

    page.set_numbers(totals);
    let more = (page.count as usize) < rooms.len();
    page.finish_both(more, patterns.is_some());
    Ok(())
}

fn item_of(chat: &Chat, id: RoomId, time: u64, state: Membership, has_last: bool) -> InboxItem<'_> {
    let room = tables::room_name(&chat.forest, id);
    let kind = chat.details(id).kind();
    let settings = tables::settings(&chat.forest, id).filter(|_| !chat.withholds(id));
    let title = settings.map_or("", |settings| settings.title.get());
    InboxItem { room, kind, title, time, state, has_last }
}

/// A room's last message with its latest edit.
fn last_of(chat: &Chat, source: &mut Source<'_>, id: RoomId) -> Option<Annotated> {
    let position =
        Some(chat.details(id).last_message.get()).filter(|last| *last >= chat.first(id)).map(Position)?;
    let summary =
        if chat.may_have(id, HAS_PARTS) { chat.summary(source, id.at(position)) } else { Summary::default() };

    Some(Annotated {
        position,
        edit: chat.latest_edit(source, id.at(position), &summary),
        reactions: Vec::new(),
    })
}

/// Encodes the number of a direct room's users, and their names in order.
fn put_users(chat: &Chat, source: &mut Source<'_>, id: RoomId, out: &mut Vec<u8>) -> Result<(), Full> {
    if chat.details(id).kind() != RoomKind::Direct {
        return Ok(());
    }
    let users = chat.roster(source, id, "", DIRECT_USERS_MAX, &|_, role| role.is_member());
    out.put_u8(users.len() as u8)?;
    users.iter().try_for_each(|(name, _)| out.put_short(name.as_bytes()))
}

/// Encodes the entry at a position and its latest edit, if it is a message.
fn last_message(
    chat: &Chat,
    id: RoomId,
    last: &Annotated,
    blocks: &mut dyn Blocks,
    out: &mut Vec<u8>,
) -> Result<(), Unanswered> {
    history::read_one(chat, id, last.position.0, blocks, |record| {
        let message = records::entry(&chat.forest, record)?;
        if message.kind == KIND_MESSAGE {
            message.encode(out).expect(NEVER_FULL);
        }
        Ok(())
    })?;
    if out.is_empty() { Ok(()) } else { last.encode(chat, id, blocks, out) }
}
