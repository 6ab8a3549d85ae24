//! The `matrix-delivery` checker (I89): at rest, each accepted message is visible exactly once on each side, in the order
//! of its source.

use std::collections::BTreeMap;

use io_sim::application::number;
use tigerchat_matrix_core::Report;

use super::{End, Verdict, draft_of_event, require};
use crate::actions::CHAT_USERS;
use crate::homeserver::rooms::Event;
use crate::host::names;
use crate::ledger::{LOBBY, ROOMS, TEAM};
use crate::obstacles::DELETED_USER;
use crate::scenario::LinkState;

const NAME: &str = "matrix-delivery";

pub(crate) fn check_progress(is_in_time: bool, state: impl FnOnce() -> String) -> Verdict {
    require(NAME, is_in_time, || format!("the bridge does not come to rest in {}", state()))
}

/// Returns the numbers of required deliveries to Matrix and from it.
pub(super) fn check(end: &End<'_>) -> Verdict<[u64; 2]> {
    let (ledger, mut required) = (&end.run.ledger, [0; 2]);
    for (at, (draft, copies)) in ledger.drafts.iter().zip(&end.copies).enumerate() {
        let describe = |what: &str| format!("draft {at} {what}: {draft:?}, {copies:?}");
        let is_once = copies.entries.len() <= 1 && copies.visible_events() <= 1;
        end.excuse(require(NAME, is_once, || describe("has arrived twice")), || end.repetition(at))?;

        let is_deleted = end.run.links[draft.room] == LinkState::Deleted;
        if draft.is_edit || !draft.is_linked || is_deleted {
            continue;
        }
        if let Some(has_arrived) = has_arrived(end, at) {
            required[usize::from(draft.is_from_matrix)] += u64::from(has_arrived);
            end.excuse(require(NAME, has_arrived, || describe("is lost")), || end.loss_on_the_way(at))?;
        }
    }
    (0..ROOMS.len()).try_for_each(|room| check_order(end, room))?;
    Ok(required)
}

/// `None` if it need not arrive.
fn has_arrived(end: &End<'_>, at: usize) -> Option<bool> {
    let draft = &end.run.ledger.drafts[at];
    let copies = &end.copies[at];
    let bot = names().bot();

    // Only the commands tell what became of an entry that has expired.
    let writes = || end.run.ledger.writes.of_room(draft.room);
    let has_expired = copies.entries.iter().any(|it| it.2.is_none());
    let was_erased = writes().any(|it| it.is_erasure && Some(it.target) == end.seq_of(at));
    let obstacles = &end.run.ledger.obstacles;
    let is_deleted = obstacles.deletes_user && draft.author == DELETED_USER;
    if obstacles.redacts_expired == Some(draft.room)
        && copies.live_entries() == 0
        && copies.visible_events() < copies.events.len()
    {
        // `matrix-orders` judges the redaction.
        return None;
    }
    if has_expired && (was_erased || is_deleted) {
        return None;
    }

    if !draft.is_from_matrix {
        // A Matrix moderator without a role can redact it there.
        let is_shown = (copies.events.iter()).any(|it| {
            it.redacted_by.as_ref() != Some(&bot) || end.has_refused_lost_redaction(draft.room, it)
        });
        // The moderators of an existing Matrix room can silence a ghost.
        let is_of_draft = |seq: &u64| copies.entries.iter().any(|it| number(&it.1["seq"]) == *seq);
        let is_skipped =
            end.run.ledger.reports.iter().any(|it| matches!(it, Report::Skipped(seq, _) if is_of_draft(seq)));
        let is_excused = is_skipped && end.run.adopts && draft.room == LOBBY && draft.author == CHAT_USERS[1];
        return ((has_expired || copies.live_entries() == 1) && !is_excused).then_some(is_shown);
    }
    let event = copies.events.first().filter(|it| it.redacted_by.as_ref().is_none_or(|it| *it == bot))?;
    let log = &end.run.backend.logs[draft.room];
    if event.is_visible() && end.was_refused(event) {
        return None;
    }
    if event.is_visible() {
        let is_acknowledged = writes().any(|it| {
            it.draft == Some(at) && !it.result.is_null() && it.forks == end.run.ledger.writes.forks()
        });
        return Some(is_acknowledged || !copies.entries.is_empty());
    }
    // The bot has redacted it, which takes a refusal or an erasure. The backend may have read the entry only after that.
    let is_erased = |it: &serde_json::Value| it["author"] == draft.author && it["erased"] == true;
    let is_excused = end.was_refused(event)
        || end.has_lost_redaction(event)
        || end.run.ledger.obstacles.deleted_matrix_user == Some(&event.sender)
        || end.run.audits[draft.room].entries.values().chain(log.values()).any(is_erased);
    Some(is_excused && copies.live_entries() == 0)
}

/// A late event has a place only among those of its sender, and none if its transaction is lost.
fn check_order(end: &End<'_>, room: usize) -> Verdict {
    let mut last = BTreeMap::new();
    let mut last_from_matrix = 0;
    let has_place = |it: &Event| !it.is_late || (it.is_within_reach && !it.is_transaction_lost);
    let events = end.run.homeserver.rooms.events.iter().filter(|it| it.is_visible() && has_place(it));
    for (event, at) in events.filter_map(|it| Some((it, draft_of_event(it)?))) {
        let draft = &end.run.ledger.drafts[at];
        let entry = end.copies[at].entries.first().filter(|_| draft.room == room && !draft.is_edit);
        let Some((_, entry, _)) = entry else { continue };
        let seq = number(&entry["seq"]);
        if end.shows_lost_attempt(at, event)
            || end.was_retried(at, event)
            || end.has_returned(at, event)
            || end.has_missed_search(event, entry)
        {
            continue;
        }

        // Slow mode keeps only the order of each sender's messages.
        let is_paced = draft.is_from_matrix && room == TEAM && end.run.ledger.obstacles.had_slow_mode;
        let of_sender = last.insert((draft.is_from_matrix, Some(&draft.author)), seq).unwrap_or(0);
        if event.is_late {
            let describe =
                || format!("entry {seq} follows its sender's entry {of_sender} in Matrix: {event:?}");
            end.excuse(require(NAME, of_sender <= seq, describe), || end.undone_expiry(at))?;
            continue;
        }

        let of_room = last.entry((draft.is_from_matrix, None)).or_insert(0);
        let before =
            if is_paced || (draft.is_from_matrix && of_sender > *of_room) { of_sender } else { *of_room };
        if !end.may_wait_for_file(at) {
            *of_room = seq;
        }

        let verdict = require(NAME, before <= seq, || {
            format!("entry {seq} follows entry {before} in Matrix: {event:?}")
        });
        if draft.is_from_matrix && std::mem::replace(&mut last_from_matrix, seq) > seq && verdict.is_ok() {
            let exception = if is_paced { "matrix-slow-mode-overtaken" } else { "matrix-file-overtaken" };
            end.run.ledger.exceptions.borrow_mut().push(exception);
        }
        end.excuse(verdict, || end.undone_expiry(at).or_else(|| end.kept_stray(at, event)))?;
    }
    Ok(())
}
