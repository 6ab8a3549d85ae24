//! The rebuilding of mappings: a ghost's event names its entry in its mark, and a Matrix user's event is named by a key.

use alloc::string::String;
use alloc::vec::Vec;

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::entries::{NANOSECONDS_PER_MS, disregard, entry_for, mapping_for};
use super::{Horizon, Survey, anchors, resumption, unmatched, unplaced};
use crate::chat::{EDIT, Entry, MESSAGE, REACTION, number_in, unless_denied};
use crate::failure::{Result, unless_refused};
use crate::links::Context;
use crate::links::mappings::{Mapping, reaction_of};
use crate::matrix::event::Event;
use crate::matrix::{MESSAGE_EVENT, REACTION_EVENT, REDACTION_EVENT, Timeline};
use crate::media;
use crate::outbound::sending::{self, MARK};
use crate::outbound::{levels, members, removed_files};
use crate::owed::{redactions, users};

/// The most entries of one millisecond that are compared with a redacted event.
const SIMULTANEOUS_MAX: usize = 20;

/// Whether the bridge has sent or carried this event, although the database has no trace of that.
pub(crate) fn is_unaccounted(cx: &Context, event: &Event) -> bool {
    if cx.has_seen(&event.id) {
        return false;
    }
    if !cx.names.is_ours(&event.sender) {
        return entry_for(cx, event).is_some_and(|it| !it.is_expected);
    }

    let record = cx.record();
    let mark = &event.content()[MARK];
    let position = [&mark["seq"], &mark["file"]].map(number_in);
    let first_unsent = [record.next, record.sending.as_ref().map_or(0, |it| it.further.len() as u64 + 1)];
    let is_given_up = record.former_tag.as_ref().is_some_and(|it| mark["link"] == *it);
    sending::has_mark(cx, event) && position >= first_unsent && !is_given_up
}

/// Whether another server's event may have crossed and expired before a rebuild. The rebuild misses it if a restored
/// homeserver fetches it again only later.
pub(crate) fn may_have_expired(cx: &Context, event: &Event) -> bool {
    let expired_until = cx.record().recovery.expired_until;
    expired_until > 0
        && event.time() <= expired_until
        && event.is_content()
        && !cx.names.is_local(&event.sender)
}

/// Looks for what the link has sent, before a fork makes it give up its tag. Those events would then count as leftovers,
/// although they may be the last copies of their entries.
pub(crate) async fn account_for_sent(cx: &Context) -> Result {
    // A link that is rebuilt from the registry has no position yet, and its survey reads the timeline anyway.
    if cx.record().token.is_none() && cx.record().recovery.is_database_behind {
        return Ok(());
    }

    super::accept_invitation(cx).await?;
    let mut from = cx.record().token.clone();
    loop {
        let page = unless_refused(cx.timeline(&cx.matrix_room(), from, false).await)?.unwrap_or_default();
        for event in page.events.iter().flatten().filter(|it| cx.names.is_ours(&it.sender)) {
            if sending::recognize(cx, event) {
                continue;
            }

            if is_unaccounted(cx, event) {
                cx.update(|it| it.recovery.is_database_behind = true);
            } else if is_second_copy(cx, event) {
                // The mapping that proves it may be dropped next.
                redactions::redact(cx, &cx.matrix_room(), &event.id, &event.sender).await?;
            }
        }

        from = page.end;
        if from.is_none() {
            return Ok(());
        }
    }
}

/// Whether another event is mapped to the same entry and file.
fn is_second_copy(cx: &Context, event: &Event) -> bool {
    let mark = &event.content()[MARK];
    let Some(mapping) = cx.mapping(number_in(&mark["seq"])) else { return false };
    let mut events = [&mapping.event].into_iter().chain(&mapping.further);
    let mapped = events.nth(number_in(&mark["file"]) as usize);

    mapping.time == Some(event.time()) && mapped.is_some_and(|it| !it.is_empty() && *it != event.id)
}

/// Whether an unmapped event of the link is the only copy of an entry, and shows nothing that has been erased or removed.
pub(crate) async fn is_intact_copy(cx: &Context, event: &Event) -> Result<bool> {
    let seq = number_in(&event.content()[MARK]["seq"]);
    let Some(entry) = cx.entry(seq).await? else { return Ok(false) };
    if entry.erased || !shows(cx, event, &entry) || is_second_copy(cx, event) {
        return Ok(false);
    }

    let message = if entry.kind == MESSAGE { Some(entry) } else { cx.entry(entry.parent).await? };
    let Some(message) = message.filter(|it| !it.erased) else { return Ok(false) };
    Ok(!removed_files::has_any(cx, &message).await?)
}

pub(super) async fn match_page(cx: &Context, survey: &mut Survey, page: &Timeline) -> Result {
    if survey.room == cx.room_index() {
        anchors::note_read(cx, page);
    }

    let mut entries = Vec::new();
    for event in page.events.iter().flatten() {
        anchors::note_handled(cx, event);
        levels::recover_own(cx, event);
        note_own_event(cx, survey, event);
        match_event(cx, survey, event, &mut entries).await?;
    }
    Ok(())
}

fn note_own_event(cx: &Context, survey: &mut Survey, event: &Event) {
    // An interrupted rebuild may have sent redactions.
    if !cx.names.is_ours(&event.sender) || event.kind == REDACTION_EVENT {
        return;
    }
    survey.active_until = survey.active_until.max(event.time());

    // A ghost keeps its name when all of its messages are redacted.
    if let Some(user) = cx.names.name_of(&event.sender) {
        users::note(cx, &user);
    }
}

/// `entries` is the page of history that was read last.
async fn match_event(cx: &Context, survey: &mut Survey, event: &Event, entries: &mut Vec<Entry>) -> Result {
    if !cx.names.is_ours(&event.sender) {
        return match_foreign(cx, survey, event).await;
    }
    let is_content = matches!(&*event.kind, MESSAGE_EVENT | REACTION_EVENT);
    let is_earlier = event.time() < cx.record().after_entry / NANOSECONDS_PER_MS;
    if !is_content || is_earlier || cx.has_seen(&event.id) || cx.mapping_of(&event.id).is_some() {
        return Ok(());
    }

    // It may be a second copy, which must not take the place of the copy that stays.
    if redactions::is_due(cx, &event.id) {
        return Ok(());
    }

    let result = match event.redacted_by() {
        None => match_sent(cx, survey, event, entries).await,
        Some(moderator) if !cx.names.is_ours(moderator) && !survey.is_room_gone => {
            match_redacted(cx, survey, event).await
        }
        Some(_) => Ok(()),
    };
    match result {
        Err(failure) if failure.is_room_gone() => cx.restart().await,
        result => result,
    }
}

/// Matches an event that the homeserver has fetched since the matching has passed its place.
pub(super) async fn match_fetched(cx: &Context, survey: &mut Survey, event: &Event) -> Result {
    let is_new = cx.record().recovery.is_database_behind && !cx.has_seen(&event.id);
    if !is_new || cx.names.is_ours(&event.sender) {
        return Ok(());
    }

    if entry_for(cx, event).is_some() || unmatched::awaits(cx, event) {
        let horizon = survey.horizon.clone();
        anchors::note_handled(cx, event);
        match_foreign(cx, survey, event).await?;
        survey.horizon = horizon;
    }
    Ok(())
}

async fn match_foreign(cx: &Context, survey: &mut Survey, event: &Event) -> Result {
    if !survey.is_room_gone {
        match match_earlier_entry(cx, event).await {
            Err(failure) if failure.is_room_gone() => return cx.restart().await,
            Err(failure) => return Err(failure),
            Ok(true) => return Ok(()),
            Ok(false) => {}
        }
    }

    match_carried(cx, survey, event);
    Ok(())
}

/// Returns whether the event belongs to an entry that the database knew before this survey.
async fn match_earlier_entry(cx: &Context, event: &Event) -> Result<bool> {
    let Some(found) = entry_for(cx, event) else {
        // An entry behind the link's position may still wait for its event since an earlier rebuild.
        let was_awaited = unmatched::recognize(cx, event).await?;
        if was_awaited {
            cx.mark_seen(&event.id);
        }
        return Ok(was_awaited);
    };

    // The command of an earlier process may have made a second entry. It is given up only if the log proves the first.
    let Some((seq, mapping)) = cx.mapping_of(&event.id).filter(|it| it.0 != found.seq) else {
        return Ok(false);
    };
    let has_first = cx.entry(seq).await?.is_some_and(|it| mapping.has_chain(&it.chain));
    if has_first {
        disregard(cx, event);
    }
    Ok(has_first)
}

/// Takes a Matrix user's redaction that has its entry already.
pub(super) fn note_carried_redaction(cx: &Context, event: &Event) {
    if let Some((seq, mapping)) = event.redacts().and_then(|target| cx.mapping_of(target)) {
        cx.retire(seq, mapping.sender == event.sender);
    }
}

fn match_carried(cx: &Context, survey: &mut Survey, event: &Event) {
    let Some(found) = entry_for(cx, event) else { return unplaced::note(cx, survey, event) };

    // A blocked link carries redactions ahead of its backlog.
    if event.kind != REDACTION_EVENT {
        survey.horizon = Some(Horizon { event: event.id.clone(), time: found.time });
    }

    if event.kind == REDACTION_EVENT && event.redacts().is_some() {
        note_carried_redaction(cx, event);
    } else if event.membership().is_some_and(|it| it.1 == "ban") {
        members::note_carried_ban(cx, event);
    } else if cx.has_seen(&event.id) && event.redacted_by().is_some() {
        disregard(cx, event);
    } else if let Some(mapping) = found.mapping {
        restore_mapping(cx, found.seq, with_event(survey.room, mapping, event));
    }
    cx.mark_seen(&event.id);
}

async fn match_sent(cx: &Context, survey: &Survey, event: &Event, entries: &mut Vec<Entry>) -> Result {
    let mark = &event.content()[MARK];
    let seq = number_in(&mark["seq"]);
    if number_in(&mark["epoch"]) != cx.link.epoch {
        return Ok(());
    }

    let is_passed = seq < cx.record().next;
    if is_passed && !has_later_tag(cx, event) {
        return Ok(());
    }

    if !survey.is_room_gone && entries.iter().all(|it| it.seq != seq) {
        *entries = match cx.entries_from(seq).await {
            Err(failure)
                if matches!(failure.kind(), Some(ErrorCode::PositionGone | ErrorCode::PositionAhead)) =>
            {
                Vec::new()
            }
            page => page?.messages,
        };
    }

    let mapping = match entries.iter().find(|it| it.seq == seq) {
        Some(entry) if is_passed && (entry.erased || !shows(cx, event, entry)) => return Ok(()),
        Some(entry) if shows(cx, event, entry) => {
            // An ending link is not verified after a fork, so it may still have a mapping of the lost history.
            if let Some(lost) = cx.mapping(seq).filter(|it| !it.has_chain(&entry.chain)) {
                cx.drop_mapping(seq, &lost);
            }
            drop_lost_mapping(cx, seq, event);
            Mapping { reaction: reaction_in(cx, event), ..mapping_for(entry) }
        }
        None if !sending::has_mark(cx, event) => return Ok(()),
        None if survey.is_room_gone || seq < survey.next_entry => {
            drop_lost_mapping(cx, seq, event);
            mapping_without_entry(cx, event)
        }
        _ => {
            // A restore of the cluster has lost its entry. Such an event stays in Matrix.
            cx.mark_seen(&event.id);
            return Ok(());
        }
    };
    adopt(cx, seq, number_in(&mark["file"]) as usize, with_event(survey.room, mapping, event));
    Ok(())
}

/// Whether an unseen event was sent after a change of tag that the database lacks. A fork may have moved the link back then.
fn has_later_tag(cx: &Context, event: &Event) -> bool {
    let tag = &event.content()[MARK]["link"];
    let record = cx.record();
    let is_known = *tag == record.tag || record.former_tag.as_ref().is_some_and(|it| tag == it);
    !is_known && !resumption::is_outdated(cx, event)
}

/// Once an entry has expired, only its event shows that a fork has lost an earlier entry with the same sequence number.
fn drop_lost_mapping(cx: &Context, seq: u64, event: &Event) {
    let Some(mapping) = cx.mapping(seq) else { return };
    if mapping.time.is_some_and(|it| it < event.time()) {
        cx.drop_mapping(seq, &mapping);
    }
}

/// A redaction removes the mark, and leaves the entry's time.
async fn match_redacted(cx: &Context, survey: &Survey, event: &Event) -> Result {
    let query =
        json!({"since_time": event.time().saturating_mul(NANOSECONDS_PER_MS), "limit": SIMULTANEOUS_MAX});
    let page = unless_denied(cx.history(None, query).await)?.unwrap_or_default();

    for entry in page.messages.iter().filter(|it| it.seq >= cx.record().next && shows(cx, event, it)) {
        let file = cx.mapping(entry.seq).map_or(0, |it| it.further.len() + 1);
        // A redacted event of the bot may have been a notice.
        if event.sender != cx.names.bot() && (file == 0 || file < media::files_of(entry).len()) {
            adopt(cx, entry.seq, file, with_event(survey.room, mapping_for(entry), event));
            break;
        }
    }
    Ok(())
}

/// A restore of the cluster uses sequence numbers again, but not times.
pub(super) fn shows(cx: &Context, event: &Event, entry: &Entry) -> bool {
    let is_by_author = cx.names.ghost(&entry.author).is_some_and(|it| it == event.sender);
    matches!(entry.kind, MESSAGE | EDIT | REACTION)
        && !entry.is_withdrawal()
        && sending::event_type(entry.kind) == event.kind
        && entry.time / NANOSECONDS_PER_MS == event.time()
        && (is_by_author || entry.erased || event.sender == cx.names.bot())
}

pub(super) fn reaction_in(cx: &Context, event: &Event) -> u64 {
    let emoji = event.content()["m.relates_to"]["key"].as_str();
    cx.names.name_of(&event.sender).zip(emoji).map_or(0, |(user, emoji)| reaction_of(&user, emoji))
}

pub(super) fn mapping_without_entry(cx: &Context, event: &Event) -> Mapping {
    let kind = match event.relation() {
        Some(("m.annotation", _)) => REACTION,
        Some(("m.replace", _)) => EDIT,
        _ => MESSAGE,
    };
    let parent = event.relation().and_then(|it| cx.mapping_of(it.1)).map_or(0, |it| it.0);
    Mapping {
        kind,
        parent,
        author: author_in(event.content()).map(String::from),
        time: Some(event.time()),
        reaction: reaction_in(cx, event),
        ..Mapping::default()
    }
}

/// For whom the bot has sent this content, if it is the bot's.
fn author_in(content: &Value) -> Option<&str> {
    content[MARK]["author"].as_str().or_else(|| {
        // The marks of 0.1.2 lack the author. A name may contain the separator, so a second one leaves it unknown.
        let (author, text) = content["body"].as_str()?.strip_prefix('<')?.split_once("> ")?;
        (!text.contains("> ")).then_some(author)
    })
}

/// `room` is an index into the link's Matrix rooms.
pub(super) fn with_event(room: usize, mapping: Mapping, event: &Event) -> Mapping {
    Mapping {
        event: event.id.clone(),
        room,
        sender: event.sender.clone(),
        thread: event.relation().filter(|it| it.0 == "m.thread").map(|it| it.1.into()),
        is_redacted: event.redacted_by().is_some(),
        ..mapping
    }
}

/// Stores the mapping of an event that the homeserver has shown only after the survey.
pub(super) fn restore_late_mapping(cx: &Context, seq: u64, mapping: Mapping, event: &Event) {
    restore_mapping(cx, seq, with_event(cx.index_of(event), mapping, event));
}

/// It does not count as carried again.
fn restore_mapping(cx: &Context, seq: u64, mapping: Mapping) -> bool {
    let carried = cx.totals.borrow().carried;
    let is_new = cx.add_mapping(seq, mapping);
    cx.totals.borrow_mut().carried = carried;
    is_new
}

/// Records the event of an entry's file with this index. A second event for the same file remains a stray.
fn adopt(cx: &Context, seq: u64, file: usize, mapping: Mapping) {
    let event = mapping.event.clone();
    if restore_file(cx, seq, file, mapping) {
        cx.mark_seen(&event);
        cx.update(|it| it.recovery.last_sent = it.recovery.last_sent.max(seq));
    }
}

/// Adds the event of the file with this index to an entry's mapping. Returns false if the mapping already has a place
/// for that file, even an empty one.
pub(super) fn restore_file(cx: &Context, seq: u64, file: usize, mapping: Mapping) -> bool {
    if file == 0 {
        return restore_mapping(cx, seq, mapping);
    }

    // The events of earlier files may have been refused or redacted.
    let event = mapping.event.clone();
    restore_mapping(cx, seq, Mapping { event: String::new(), ..mapping });
    for known in 0..file - 1 {
        cx.add_further(seq, known, "");
    }
    cx.add_further(seq, file - 1, &event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_author_of_a_notice_is_in_its_mark_or_beyond_doubt_in_its_text() {
        assert_eq!(author_in(&json!({"body": "<a> b> c", MARK: {"author": "a> b"}})), Some("a> b"));
        assert_eq!(author_in(&json!({"body": "<a> b", MARK: {}})), Some("a"));
        assert_eq!(author_in(&json!({"body": "<a> b> c", MARK: {}})), None);
        assert_eq!(author_in(&json!({"body": "a", MARK: {}})), None);
    }
}
