//! The `matrix-files` checker (I89, I93): each file of a message that has crossed is in Matrix once, and ends with it.

use io_sim::application::number;
use tigerchat_matrix_core::Report;

use super::{End, Verdict, require};
use crate::host::names;

const NAME: &str = "matrix-files";

/// Returns the numbers of files that had to reach Matrix, and that have reached TigerChat.
pub(super) fn check(end: &End<'_>) -> Verdict<[u64; 2]> {
    let (ledger, mut counts) = (&end.run.ledger, [0; 2]);
    for (at, (draft, copies)) in ledger.drafts.iter().zip(&end.copies).enumerate() {
        let Some((_, entry, Some(now))) = copies.entries.first() else {
            continue;
        };
        let files = entry["body"]["attachments"].as_array().filter(|_| !draft.is_edit);
        let is_skipped = |it: &Report| matches!(it, Report::Skipped(seq, _) if *seq == number(&entry["seq"]));
        for file in files.into_iter().flatten() {
            if draft.is_from_matrix {
                counts[1] += 1;
                continue;
            }
            let all = end.run.homeserver.rooms.events.iter();
            let events = Vec::from_iter(all.filter(|it| it.content["filename"] == file["name"]));
            let visible = events.iter().filter(|it| it.is_visible()).count();
            let most = usize::from(now["erased"] != true);
            let verdict =
                require(NAME, visible <= most, || format!("{file} of {now} is visible as {events:?}"));
            end.excuse(verdict, || end.loss(at))?;
            if most > 0 && copies.visible_events() > 0 && !ledger.reports.iter().any(is_skipped) {
                counts[0] += 1;
                let has_crossed = events.iter().any(|it| {
                    it.redacted_by != Some(names().bot()) || end.has_refused_lost_redaction(draft.room, it)
                });
                let verdict = require(NAME, has_crossed, || format!("{file} of {now} is lost"));
                let is_lost = end.run.homeserver.lost.iter().any(|it| it.content["filename"] == file["name"]);
                end.excuse(verdict, || end.loss(at).or(is_lost.then_some("matrix-event-lost")))?;
            }
        }
    }
    Ok(counts)
}
