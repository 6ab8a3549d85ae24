//! The `matrix-rights` checker (I92): whatever a Matrix user causes is a command of that user, which the shard judges. The
//! bridge itself only writes notices, and erases entries whose events are gone or given up.

use io_sim::application::number;

use super::{End, Verdict, draft_of_entry, require};

const NAME: &str = "matrix-rights";

pub(super) fn check(end: &End<'_>) -> Verdict {
    for log in &end.run.backend.logs {
        for entry in log.values().filter(|it| it["erased"] != true) {
            if let Some(draft) = draft_of_entry(entry).map(|it| &end.run.ledger.drafts[it]) {
                require(NAME, entry["author"] == draft.author, || {
                    format!("{entry} has the text of {draft:?}")
                })?;
            }
            let erased = log.get(&number(&entry["body"]["erased"]));
            let is_allowed = match number(&entry["kind"]) {
                _ if entry["author"] != "matrix" => true,
                1 => entry["body"]["bridge"] == "matrix",
                2 => erased.is_none_or(|erased| {
                    let is_from_matrix = erased["author"].as_str().is_some_and(|it| it.starts_with('@'));
                    let is_gone = draft_of_entry(erased).is_none_or(|it| {
                        end.copies[it].events.iter().all(|it| !it.is_visible() || end.was_refused(it))
                    });
                    is_from_matrix && is_gone
                }),
                _ => false,
            };
            let verdict =
                require(NAME, is_allowed, || format!("the bridge has used its own rights for {entry}"));
            end.excuse(verdict, || {
                let draft = draft_of_entry(erased?)?;
                end.loss(draft).or_else(|| end.erased_late_entry(draft))
            })?;
        }
    }
    Ok(())
}
