//! The dispatch of each read query, which is answered from this replica's applied state.

use super::answer::page_counts::PageCounts;
use super::answer::{EPOCH_AT, Page, begin, refuse};
use super::attention::marked_pages::Viewer;
use super::global::ExportQuery;
use super::history::budget::BLOCKS_MAX;
use super::history::pages::{self, Counted, Paging};
use super::ids::{Person, RoomId};
use super::inbox::{InboxQuery, marker_counts};
use super::keys::search;
use super::keys::search::KeySearch;
use super::members::listing;
use super::messages::reactors;
use super::rows::Note;
use super::state::Phase;
use super::tables::{MemberRow, RevocationRow, Row as _};
use super::{Chat, attachments, changes, global, history, inbox, people, presence, rooms};
use crate::errors::ErrorCode;
use crate::machine::{PutAnswer, Unanswered};
use crate::store::history::reader::Blocks;
use crate::store::rows::Source;
use crate::types::TenantId;
use crate::wire::attachments::AttachmentQuery;
use crate::wire::attention::PageOptions;
use crate::wire::changes::ChangesQuery;
use crate::wire::chat::Query;
use crate::wire::codec::Malformed;
use crate::wire::global::{GlobalQuery, Order};
use crate::wire::people::PeopleQuery;
use crate::wire::presence::PresenceQuery;
use crate::wire::reactions::ReactionsQuery;
use crate::wire::rooms::{Asker, RoomQuery, ShardEvent};
use crate::wire::splits::listed_tenant;

pub(super) fn query(
    chat: &Chat,
    query: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let split = match chat.fence.phase {
        Phase::None => Ok(0),
        Phase::Branched => Err(ErrorCode::Behind),
        _ => listed_tenant(query).map_or(Ok(0), |tenant| chat.check_tenant(tenant)),
    };

    let start = answer.len();
    let Ok(split) = split.inspect_err(|error| refuse(chat, *error, None, answer)) else { return Ok(()) };

    dispatch(chat, query, blocks, answer)?;
    if split > 0 && answer.len() > start {
        answer.patch(start + EPOCH_AT, &u64::from(split).to_le_bytes());
    }
    Ok(())
}

fn dispatch(
    chat: &Chat,
    query: &[u8],
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let (asker, query) = Asker::split(query);
    let (options, query) = PageOptions::split(query);
    match RoomQuery::decode(query) {
        // The replica replaces the page with its signature.
        Ok(RoomQuery::Receipt { tenant, room, seq }) => {
            let id = readable(chat, asker, tenant, room, blocks, answer)?;
            return id.map_or(Ok(()), |id| history::from_sequence(chat, id, seq, 1, None, blocks, answer));
        }
        Ok(query) => return room_query(chat, asker, query, blocks, answer),
        Err(Malformed) => {}
    }

    if let (Some(Asker::TRUSTED), Ok(query)) = (asker, ChangesQuery::decode(query)) {
        return changes::answer(chat, &query, blocks, answer);
    }
    if let Ok(query) = PeopleQuery::decode(query) {
        return people::answer(chat, query, blocks, answer);
    }
    if let Ok(query) = AttachmentQuery::decode(query) {
        return attachment_query(chat, asker, query, blocks, answer);
    }
    if let Ok(query) = ReactionsQuery::decode(query) {
        let id = readable(chat, asker, query.tenant, query.room, blocks, answer)?;
        let id = id.filter(|id| !refuses_text(chat, asker, *id, answer));
        return id.map_or(Ok(()), |id| {
            reactors::list(chat, id, asker.unwrap_or_default(), &query, blocks, answer)
        });
    }

    let presence_page = PresenceQuery::decode(query).ok();
    let (query, order) = match GlobalQuery::decode(query) {
        Ok(GlobalQuery::Export { tenant, room, ends, after, clock })
            if asker.is_some_and(|it| it.is_admin) =>
        {
            let query = ExportQuery { tenant, name: room, ends, after, clock };
            return global::export(chat, query, blocks, answer);
        }
        Ok(GlobalQuery::Page(page, order)) => (Some(Query::Page(page)), order),
        _ => (Query::decode(query).ok(), Order::Arrival),
    };

    if let Some(Query::Retention { tenant, room: "" }) = query {
        retention(chat, tenant, None, answer);
        return Ok(());
    }
    let Some((tenant, room)) = query.map(room_of).or(presence_page.as_ref().map(|it| (it.tenant, it.room)))
    else {
        refuse(chat, ErrorCode::Malformed, None, answer);
        return Ok(());
    };

    let Some(access @ Access { id, .. }) = access(chat, asker, tenant, room, blocks, answer)? else {
        return Ok(());
    };
    if shows_text(query, asker) && refuses_text(chat, asker, id, answer) {
        return Ok(());
    }

    match query {
        Some(Query::Retention { tenant, .. }) => retention(chat, tenant, Some(id), answer),
        Some(Query::Presence { .. }) | None => presence::list(chat, id, presence_page.as_ref(), answer),
        Some(query) => {
            let request = EntriesQuery { asker: asker.unwrap_or_default(), query, order, options };
            return entries(chat, &access, &request, blocks, answer);
        }
    }
    Ok(())
}

/// A query for a room's entries, with its prefixes.
struct EntriesQuery<'a> {
    asker: Asker<'a>,
    query: Query<'a>,
    order: Order,
    options: PageOptions,
}

fn entries(
    chat: &Chat,
    &Access { id, row }: &Access,
    &EntriesQuery { asker, query, order, options }: &EntriesQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    let Asker { user, wants_annotations, .. } = asker;
    let member = row.filter(|row| row.role().is_member());
    let mut viewer = Viewer { id, user, member, is_current: wants_annotations, read: None };
    if let Query::Page(page) = query
        && options.is_around_unread
    {
        viewer.read = viewer.marker(chat, page.thread, blocks)?;
    }

    let counted = match wants_annotations {
        true if options.omits_replies => Counted::Roots,
        true => Counted::Messages,
        false => Counted::Entries,
    };
    let marker_counts = row.and_then(|row| PageCounts::new(chat, id, &row));
    let paging = Paging { blocks_max: BLOCKS_MAX, counted, order, marker_counts, read: viewer.read };
    let write = |blocks: &mut dyn Blocks, answer: &mut dyn PutAnswer| match query {
        Query::History { from, limit, .. } => {
            history::from_sequence(chat, id, from, limit, marker_counts, blocks, answer)
        }
        Query::Page(page) if wants_annotations => {
            chat.annotated_page(id, user, paging, &page, blocks, answer)
        }
        Query::Page(page) => pages::answer(chat, id, paging, &page, blocks, answer),
        Query::Presence { .. } | Query::Retention { .. } => unreachable!("they have no entries"),
    };

    if shows_text(Some(query), Some(asker)) {
        viewer.answer(chat, blocks, answer, &write)
    } else {
        write(blocks, answer)
    }
}

fn room_of(query: Query<'_>) -> (TenantId, &str) {
    match query {
        Query::Page(page) => (page.tenant, page.room),
        Query::History { tenant, room, .. }
        | Query::Presence { tenant, room }
        | Query::Retention { tenant, room } => (tenant, room),
    }
}

/// Whether the entries of an answer go to a client or a webhook. Edges and operators must still read them to erase them.
fn shows_text(query: Option<Query<'_>>, asker: Option<Asker<'_>>) -> bool {
    match query {
        Some(Query::Page(_)) => true,
        Some(Query::History { .. }) => !asker.is_some_and(|it| it == Asker::TRUSTED || it.wants_annotations),
        _ => false,
    }
}

/// Writes a refusal if the room withholds its text, and returns whether it has.
fn refuses_text(chat: &Chat, asker: Option<Asker<'_>>, id: RoomId, answer: &mut dyn PutAnswer) -> bool {
    let withholds = chat.withholds(id);
    if withholds {
        // An operator's command first asks without an asker, and asks again as trusted after `forbidden`.
        let error = if asker.is_some() { ErrorCode::PeersAwaited } else { ErrorCode::Forbidden };
        refuse(chat, error, None, answer);
    }
    withholds
}

#[cold]
fn attachment_query(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    query: AttachmentQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    match query {
        _ if !chat.rules().attachments || !chat.is_extended() => {
            refuse(chat, ErrorCode::UpgradePending, None, answer);
            Ok(())
        }
        AttachmentQuery::Find { tenant, room, id, seq } => {
            let room = readable(chat, asker, tenant, room, blocks, answer)?;
            let room = room.filter(|room| !refuses_text(chat, asker, *room, answer));
            let is_backend = asker.is_some_and(|it| it.is_admin);
            room.map_or(Ok(()), |room| attachments::find(chat, room, id, seq, is_backend, blocks, answer))
        }
        AttachmentQuery::Usage { tenant, owner } => attachments::usage(chat, tenant, owner, blocks, answer),
        AttachmentQuery::Copies { from } => attachments::copies(chat, from, blocks, answer),
        AttachmentQuery::List { cursor } => attachments::list(chat, cursor, blocks, answer),
        AttachmentQuery::Sweep { sweep, cursor } => attachments::sweep(chat, sweep, cursor, blocks, answer),
    }
}

fn room_query(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    query: RoomQuery<'_>,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<(), Unanswered> {
    if !chat.is_extended() && !matches!(query, RoomQuery::FindKey { .. } | RoomQuery::Capacity) {
        refuse(chat, ErrorCode::UpgradePending, None, answer);
        return Ok(());
    }

    let Asker { user, wants_annotations, .. } = asker.unwrap_or_default();
    let id = match query {
        RoomQuery::Members { tenant, room, .. }
        | RoomQuery::Marker { tenant, room, .. }
        | RoomQuery::FindKey { tenant, room, .. }
        | RoomQuery::Offline { tenant, room, .. }
        | RoomQuery::Info { tenant, room } => {
            let Some(id) = readable(chat, asker, tenant, room, blocks, answer)? else { return Ok(()) };
            Some(id)
        }
        _ => None,
    };

    if let (RoomQuery::Marker { seq, .. }, Some(id)) = (query, id) {
        return marker_counts::marker(chat, id, user, seq, blocks, answer);
    }

    let Some(page) = begin(chat, None, id, answer) else { return Ok(()) };
    let described = id.filter(|id| matches!(query, RoomQuery::Info { .. }) && chat.is_global(*id));
    let copy = described.map(|id| chat.describe_copy(id, blocks)).transpose()?;
    let source = &mut Source::new(blocks);

    match (query, id) {
        (RoomQuery::FindKey { key, since, until, .. }, Some(id)) => {
            return search::find_key(chat, id, KeySearch { user, key, since, until }, blocks, page);
        }
        (RoomQuery::Inbox { tenant, before, limit }, _) => {
            let query = InboxQuery {
                tenant,
                user,
                before,
                limit,
                patterns: None,
                is_hidden: false,
                wants_details: false,
            };
            return inbox::answer(chat, query, blocks, page);
        }
        (RoomQuery::InboxOf { tenant, before, limit, patterns, is_hidden }, _) => {
            let wants_details = wants_annotations;
            let patterns = Some(patterns);
            let query = InboxQuery { tenant, user, before, limit, patterns, is_hidden, wants_details };
            return inbox::answer(chat, query, blocks, page);
        }
        (RoomQuery::Members { after, limit, .. }, Some(id)) => {
            listing::members(chat, source, id, after, limit, page);
        }
        (RoomQuery::Info { .. }, Some(id)) => rooms::info(chat, source, id, user, copy, page),
        (RoomQuery::Memberships { tenant, from }, _) => {
            listing::memberships(chat, source, Person { tenant, user }, from, wants_annotations, page);
        }
        (RoomQuery::Revocations { from }, _) => revocations(chat, from, page),
        (RoomQuery::Changed { tenant, since, from }, _) => rooms::changed(chat, tenant, since, from, page),
        (RoomQuery::Offline { limit, .. }, Some(id)) => listing::offline(chat, source, id, limit, page),
        _ => capacity(chat, page),
    }

    Ok(source.check()?)
}

/// Finds a room that the asker may read, or writes a refusal that tells nothing about it (I28).
fn readable(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    tenant: TenantId,
    room: &str,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<Option<RoomId>, Unanswered> {
    Ok(access(chat, asker, tenant, room, blocks, answer)?.map(|access| access.id))
}

/// A room that the asker may read, and the asker's row in it.
struct Access {
    id: RoomId,
    row: Option<MemberRow>,
}

/// Like [`readable`], with the row that the check has read.
fn access(
    chat: &Chat,
    asker: Option<Asker<'_>>,
    tenant: TenantId,
    room: &str,
    blocks: &mut dyn Blocks,
    answer: &mut dyn PutAnswer,
) -> Result<Option<Access>, Unanswered> {
    let Asker { user, is_admin, .. } = asker.unwrap_or_default();
    // A query without an asker is from a binary that knows no newer error.
    let known = |error| if asker.is_some() { error } else { ErrorCode::Forbidden };
    let missing = || chat.hidden_room(tenant, room, asker.is_some() && !is_admin);
    let id =
        chat.check_owned(tenant, room).and(chat.rooms.find(&chat.forest, tenant, room).ok_or_else(missing));
    if let Ok(id) = id {
        chat.prefetch_for_query(id);
    }

    let mut source = Source::new(blocks);
    let access = id.and_then(|id| {
        let actor = chat.reader_in(&mut source, id, user, is_admin).map_err(known)?;
        Ok(Access { id, row: actor.member.map(|member| member.row) })
    });

    source.check()?;
    Ok(access.inspect_err(|error| refuse(chat, *error, None, answer)).ok())
}

fn retention(chat: &Chat, tenant: TenantId, id: Option<RoomId>, answer: &mut dyn PutAnswer) {
    let Some(mut page) = begin(chat, None, id, answer) else { return };
    page.put_with(|out| chat.retained(tenant, id).encode(out));

    let peers = match id {
        Some(id) => chat.peers_of(id),
        None => chat.late_peers(Some(tenant)).into_iter().map(|late| late.progress).collect(),
    };
    let has_all = peers.iter().all(|peer| page.put_with(|out| peer.encode(out)));
    page.finish(!has_all);
}

fn revocations(chat: &Chat, from: u32, mut page: Page<'_>) {
    let next = chat.revocations.slots.iter().skip_while(|slot| *slot < from).find(|slot| {
        let row = RevocationRow::at(&chat.forest, *slot);
        let tenant = TenantId(row.tenant.get());
        let user = row.user.get();
        let before_ms = row.before.get();
        !page.put_with(|out| ShardEvent::Revoked { tenant, user, before_ms }.encode(out))
    });

    page.set_epoch(chat.release.into());
    // Muted guests on disk are not counted, but edges must not take the shard for one without rows.
    let members =
        u64::from(chat.legacy.members.len()) + chat.noted(Note::Roles).map_or(0, |roles| roles.max(1));

    page.set_numbers([next.unwrap_or(0).into(), members]);
    page.finish_both(next.is_some(), chat.noted(Note::Deletions) > Some(0));
}

fn capacity(chat: &Chat, mut page: Page<'_>) {
    for sizes in [chat.capacity(), chat.occupancy()] {
        page.put_with(|out| sizes.encode(out));
    }
    let has_all = chat.shares().iter().all(|share| page.put_with(|out| share.encode(out)));
    page.finish(!has_all);
}
