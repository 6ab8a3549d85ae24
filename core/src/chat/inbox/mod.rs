//! The inbox: a user's rooms by their last message, with unread counts.

mod hiding;
mod last_message;
pub(super) mod marker_counts;
mod read_markers;

use alloc::string::String;
use alloc::vec::Vec;

use super::answer::Page;
use super::history::budget::{BLOCKS_MAX, Needed};
use super::ids::{Person, Position, RoomId};
use super::messages::annotated::Annotated;
use super::rows::members::Member;
use super::tables::records::{self, RoomFields};
use super::tables::{self, RoomText};
use super::{Chat, NEVER_FULL, history, is_vault, matches_pattern};
use crate::machine::Unanswered;
use crate::prefetch::prefetch;
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::chat::KIND_MESSAGE;
use crate::wire::codec::Put as _;
use crate::wire::people::Personal;
use crate::wire::rooms::{InboxDetails, InboxItem, Membership, RoomKind};

/// Maximum number of rooms whose rows and names are loaded into the CPU cache together.
const PREFETCHED_ROOMS: usize = 256;
/// One block for a room's last message, and one for its edit.
const BLOCKS_PER_ROOM: usize = 2;
/// Enough bytes for a typical room in an answer.
const ROOM_BYTES: usize = 1000;
/// Enough bytes for a typical [`ShownRoom::rest`].
const REST_BYTES: usize = 64;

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
    /// The edge can decode all [`InboxDetails`].
    pub(super) wants_details: bool,
}

/// A room of the page, with all that comes from rows.
struct ShownRoom {
    id: RoomId,
    title: String,
    time: u64,
    state: Membership,
    last: Option<Annotated>,
    /// The encoded fields that follow the last message.
    rest: Vec<u8>,
}

impl ShownRoom {
    fn add_blocks(&self, chat: &Chat, needed: &mut Needed) {
        if let Some(last) = &self.last {
            last.edit.into_iter().chain([last.position]).for_each(|at| needed.add(chat, self.id, at));
        }
    }
}

/// Lists a user's rooms, beginning with the room that has the latest message.
pub(super) fn answer(
    chat: &Chat,
    InboxQuery { tenant, user, before, limit, patterns, is_hidden, wants_details }: InboxQuery<'_>,
    blocks: &mut dyn Blocks,
    mut page: Page<'_>,
) -> Result<(), Unanswered> {
    let mut rooms = Vec::new();
    let mut totals = [0_u64; 2];
    let mut source = Source::new(blocks);
    let all = chat.rooms_of(&mut source, Person { tenant, user }, RoomId(0), usize::MAX);
    prefetch_rooms(chat, &all[..all.len().min(PREFETCHED_ROOMS)]);

    let own = chat.personal_rooms(&mut source, Person { tenant, user }, RoomId(0));
    let personal = |source: &mut Source<'_>, id: RoomId, state: &Membership| {
        let has_any = own.binary_search(&id).is_ok() || chat.details(id).has_room_mentions();
        has_any.then(|| chat.shown_personal(source, id, user, state))
    };

    source.check()?;
    for (at, (id, member)) in all.iter().enumerate() {
        let id = *id;
        let row = &member.row;
        let name = tables::room_name(&chat.forest, id);
        if is_vault(name)
            || patterns.is_some_and(|all| !all.split(' ').any(|pattern| matches_pattern(pattern, name)))
        {
            continue;
        }

        let time = chat.last_noticed(&mut source, id, user).time.max(row.joined.get());
        let state = chat.membership(id, Some(member));
        let badge = personal(&mut source, id, &state).map(|it| it.badge(&state)).unwrap_or_default();

        if !badge.is_hidden && !badge.is_silenced {
            let unread = if badge.only_mentions { 0 } else { state.unread() };
            totals = [totals[0].saturating_add(unread), totals[1] + badge.mentions];
        }
        if row.role().is_member() && time < before && badge.is_hidden == is_hidden {
            rooms.push((time, at));
        }
    }

    rooms.sort_unstable_by(|a, b| b.cmp(a));
    let wanted = rooms.len().min(limit as usize);
    source.check()?;
    let ids = Vec::from_iter(rooms[..wanted].iter().map(|(_, at)| all[*at].0));
    let positions = last_message::positions(chat, &ids, user, blocks)?;
    let mut source = Source::new(blocks);

    // Counting blocks takes a search of the runs for each room, which a short page can do without.
    let counts_blocks = wanted * BLOCKS_PER_ROOM > BLOCKS_MAX as usize;
    let mut needed = Needed::default();
    let mut shown = Vec::with_capacity(wanted);
    for (&(time, at), position) in rooms.iter().zip(positions) {
        if needed.blocks + BLOCKS_PER_ROOM > BLOCKS_MAX as usize {
            break;
        }

        let id = all[at].0;
        let last = position.map(|position| last_message::annotate(chat, &mut source, id, position));
        let state = chat.membership(id, Some(&all[at].1));
        let personal = patterns.map(|_| personal(&mut source, id, &state).unwrap_or_default());
        let rest = personal.map(|it| rest_of(chat, &mut source, id, &it, position, wants_details));

        let title =
            if chat.withholds(id) { String::new() } else { chat.room_text(&mut source, id, RoomText::Title) };
        let room = ShownRoom { id, title, time, state, last, rest: rest.unwrap_or_default() };
        if counts_blocks {
            room.add_blocks(chat, &mut needed);
        }
        shown.push(room);
    }

    source.check()?;
    put_rooms(chat, &shown, blocks, &mut page).inspect_err(|_| announce_blocks(chat, &shown, blocks))?;

    page.set_numbers(totals);
    let more = (page.count as usize) < rooms.len();
    page.finish_both(more, patterns.is_some());
    Ok(())
}

/// Lets the blocks of the rooms' last messages be read together.
fn announce_blocks(chat: &Chat, rooms: &[ShownRoom], blocks: &mut dyn Blocks) {
    let mut needed = Needed::default();
    rooms.iter().for_each(|room| room.add_blocks(chat, &mut needed));
    needed.announce(blocks);
}

/// Lets the rooms' cache misses overlap: first those of their rows, which then locate their names.
fn prefetch_rooms(chat: &Chat, rooms: &[(RoomId, Member)]) {
    rooms.iter().for_each(|(id, _)| chat.prefetch_for_query(*id));
    rooms.iter().filter_map(|(id, _)| tables::room_name_bytes(&chat.forest, *id)).for_each(prefetch);
}

/// Encodes [`ShownRoom::rest`].
fn rest_of(
    chat: &Chat,
    source: &mut Source<'_>,
    id: RoomId,
    personal: &Personal,
    last: Option<Position>,
    wants_details: bool,
) -> Vec<u8> {
    let room = chat.details(id);
    let mut rest = Vec::with_capacity(REST_BYTES);
    let mut details = InboxDetails { is_encrypted: room.is_encrypted(), ..InboxDetails::default() };

    if room.kind() == RoomKind::Direct {
        let users = chat.direct_users(source, id);
        rest.push(users.len() as u8);
        users.iter().for_each(|(name, _)| rest.put_short(name.as_bytes()).expect(NEVER_FULL));
        details.deleted_users = if wants_details { chat.deleted_users(source, id, &users) } else { 0 };
    }
    personal.encode(&mut rest).expect(NEVER_FULL);

    let meta = (wants_details && !chat.withholds(id)).then(|| chat.room_text(source, id, RoomText::Meta));
    details.meta = meta.as_deref().unwrap_or_default();
    details.skips_messages = wants_details && last.is_some_and(|it| it.0 < room.last_message.get());
    details.encode(&mut rest).expect(NEVER_FULL);
    rest
}

/// Appends rooms with their last messages, as many as fit.
fn put_rooms(
    chat: &Chat,
    rooms: &[ShownRoom],
    blocks: &mut dyn Blocks,
    page: &mut Page<'_>,
) -> Result<(), Unanswered> {
    let mut bytes = Vec::with_capacity(ROOM_BYTES);
    for room in rooms {
        bytes.clear();
        if let Some(last) = &room.last {
            last_message(chat, room.id, last, blocks, &mut bytes)?;
        }

        // The item comes first in the answer, but depends on whether a message was found.
        let item = InboxItem {
            room: tables::room_name(&chat.forest, room.id),
            kind: chat.details(room.id).kind(),
            title: &room.title,
            time: room.time,
            state: room.state,
            has_last: !bytes.is_empty(),
        };
        bytes.extend_from_slice(&room.rest);
        let item_at = bytes.len();
        item.encode(&mut bytes).expect(NEVER_FULL);
        if !page.put([&bytes[item_at..], &bytes[..item_at]]) {
            break;
        }
    }
    Ok(())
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
        let message = records::entry_in(&chat.forest, &RoomFields::of(&chat.forest, id), record)?;
        if message.kind == KIND_MESSAGE {
            message.encode(out).expect(NEVER_FULL);
        }
        Ok(())
    })?;
    if out.is_empty() { Ok(()) } else { last.encode(chat, id, blocks, out) }
}
