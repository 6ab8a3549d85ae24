//! The `global-bans` checker (I102): only a moderator's later change ends a ban. A user's own joining or leaving does not, nor
//! does an equal creation of the room.

use io_sim::observe::global::{GlobalEvent, kind};

use super::copies::Original;
use super::{Run, require};

pub(super) fn check(run: &Run, _: usize, event: &GlobalEvent) -> Result<(), String> {
    let GlobalEvent::End(audits) = event else { return Ok(()) };
    for audit in audits {
        let copy = run.copy(audit.region, &audit.room);
        let changes =
            copy.entries.values().filter(|it| it.kind == kind::MEMBER).map(|it| &run.originals[&it.id]);
        for ban in changes.filter(|it| it.body["role"] == "banned") {
            let user = &ban.body["user"];
            let replaces = |it: &Original| {
                it.body["user"] == *user && it.body["role"].is_string() && *user != it.entry.author
            };
            let is_replaced = run.originals.range(ban.entry.id..).skip(1).any(|(_, it)| replaces(it));

            let mut members = audit.members["members"].as_array().into_iter().flatten();
            let is_banned = members.any(|it| it["user"] == *user && it["role"] == "banned");
            require(is_banned || is_replaced, || format!("{copy} has lost the ban {:?}", ban.entry))?;
        }
    }
    Ok(())
}
