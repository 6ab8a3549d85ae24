//! The `matrix-erasure` checker (I93): an erasure reaches the message and its edits on both sides, and the bridge's store
//! has no text at any time.

use io_sim::application::number;

use super::orders::is_of_deleted_user;
use super::{End, Verdict, require};
use crate::homeserver::rooms::{Event, REDACTION};
use crate::host::names;
use crate::ledger::ROOMS;
use crate::obstacles::DELETED_USER;
use crate::scenario::LinkState;

const NAME: &str = "matrix-erasure";

/// Returns the number of erasures that had to arrive.
pub(super) fn check(end: &End<'_>) -> Verdict<u64> {
    let (run, mut required) = (end.run, 0);
    let stored = &run.ledger.stored_text;
    require(NAME, stored.is_none(), || format!("the bridge has stored {stored:?}"))?;
    for (at, (draft, copies)) in run.ledger.drafts.iter().zip(&end.copies).enumerate() {
        let Some((_, entry, Some(now))) = copies.entries.first() else {
            continue;
        };
        let describe = |side: &str| format!("draft {at} is still in {side}: {copies:?}");
        let is_withdrawn = |it: &&Event| it.redacted_by.as_ref() == Some(&it.sender) && draft.is_from_matrix;
        if now["erased"] == true && !copies.events.is_empty() {
            required += 1;
            end.excuse(require(NAME, copies.visible_events() == 0, || describe("Matrix")), || end.loss(at))?;
        } else if let Some(event) = copies.events.iter().copied().find(is_withdrawn) {
            let mut redactions = run.homeserver.rooms.events.iter().filter(|it| it.kind == REDACTION);
            let was_refused = redactions.any(|it| it.content["redacts"] == event.id && end.was_refused(it));
            end.excuse(require(NAME, was_refused, || describe("TigerChat")), || end.loss(at))?;
        }
        if now["erased"] == true && entry["kind"] == 1 {
            let is_edit = |it: &&Event| {
                copies.events.iter().any(|original| {
                    it.relation("m.replace") == Some(&original.id) && it.sender == original.sender
                })
            };
            let is_bridged = |it: &&Event| number(&it.content["tigerchat.entry"]["seq"]) > 0;
            let edit = run
                .homeserver
                .rooms
                .events
                .iter()
                .filter(is_edit)
                .filter(is_bridged)
                .find(|it| it.is_visible());
            let verdict = require(NAME, edit.is_none(), || {
                format!("an edit of the erased draft {at} is still in Matrix: {edit:?}")
            });
            end.excuse(verdict, || end.loss(at))?;
        }
    }
    let links = run.links.iter().filter(|it| **it == LinkState::Linked).count();
    let rows = run.host.rows_of_links();
    let with_rows =
        std::collections::BTreeSet::from_iter(rows.iter().filter_map(|it| it.split('/').next())).len();
    require(NAME, with_rows <= links, || format!("{with_rows} links have rows, but {links} are left"))?;
    Ok(required)
}

/// Checks the orders for entries that have expired, and for a deleted user. Returns how many had to arrive.
pub(super) fn check_expired(end: &End<'_>) -> Verdict<u64> {
    let ledger = &end.run.ledger;
    let is_user_deleted = ledger.obstacles.deleted_after == Some(ledger.writes.forks());
    let gaps = end.run.host.bridge.as_ref().map(|it| it.owed().gaps).unwrap_or_default();
    let mut required = 0;

    for (at, (draft, copies)) in ledger.drafts.iter().zip(&end.copies).enumerate() {
        let Some((_, entry, None)) = copies.entries.first() else { continue };
        // An erasure that has expired may be missed only while the bridge shows a gap.
        let log =
            if gaps.contains(ROOMS[draft.room]) { None } else { Some(&end.run.backend.logs[draft.room]) };
        let mut entries =
            end.run.audits[draft.room].entries.values().chain(log.into_iter().flat_map(|it| it.values()));
        let is_erased = entries.any(|it| it["body"]["erased"] == entry["seq"]);
        let is_deleted = is_user_deleted && copies.events.iter().any(|it| is_of_deleted_user(it));

        if (is_erased || is_deleted) && !copies.events.is_empty() {
            required += 1;
            let verdict = require(NAME, copies.visible_events() == 0, || {
                format!("the expired draft {at} is still in Matrix: {copies:?}")
            });
            let is_shown_as_gap = !is_deleted && gaps.contains(ROOMS[draft.room]);
            end.excuse(verdict, || {
                end.loss(at).or_else(|| end.unmapped_erasure(at).filter(|_| is_shown_as_gap))
            })?;
        }
    }

    if is_user_deleted {
        check_name(end)?;
    }
    Ok(required)
}

fn check_name(end: &End<'_>) -> Verdict {
    let ghost = names().ghost(DELETED_USER).expect("it is short");
    let name = end.run.homeserver.names.get(&ghost);
    let is_named = name.is_some_and(|it| !it.is_empty() && it != DELETED_USER);

    // A rebuild knows ghosts only by their events.
    let has_events = end.run.homeserver.rooms.events.iter().any(|it| it.sender == ghost);
    let is_forgotten = end.run.ledger.drafts_before_rebuild > 0 && !has_events;

    let verdict = require(NAME, !is_named, || format!("a deleted user still has the name {name:?}"));
    end.excuse(verdict, || is_forgotten.then_some("matrix-ghost-forgotten"))
}
