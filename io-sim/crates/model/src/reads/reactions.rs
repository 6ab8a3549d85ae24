//! The pages of a message's reactions with their users.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::call::Call;
use crate::json::{self, Members as _};
use crate::people::People;
use crate::refusals::Refusals;
use crate::state::{Room, plain_emoji};
use crate::{Verdict, require, writes};

/// The longest name whose reactions from before release 4 are listed.
const SHORT_NAME_MAX: usize = 64;

/// No reply tells the op of a block's copy, so a user whom the reader has ever blocked may be left out.
pub(crate) fn judge(room: &Room, people: &People, call: &Call, outcome: &Result<Value, Value>) -> Verdict {
    let mut refusals = Refusals::default();
    writes::target(room, call, &mut refusals);
    let Some(result) = refusals.judge(outcome)? else { return Ok(()) };
    require!(!room.withholds_text(), "expected peers_awaited");

    let seq = call.members.number("seq");
    let items = json::items(&result["reactions"]);
    let reaction = |it: &Value| (seq, plain_emoji(it.text("emoji")), it.text("user").to_owned());
    let mut listed: BTreeSet<_> = items.iter().map(reaction).collect();
    require!(listed.len() == items.len(), "a reaction is listed twice");

    let has_more = result["more"] == true;
    let is_wanted = |emoji: &str| !call.gives("emoji") || emoji == plain_emoji(call.text("emoji"));
    for expected @ (_, emoji, user) in room.reactions.iter().filter(|it| it.0 == seq && is_wanted(&it.1)) {
        let may_be_left_out = has_more
            || people.block_changes(call.user(), user) > 0
            || (room.predates_release_4 && user.len() > SHORT_NAME_MAX);
        let is_absent = may_be_left_out && items.iter().all(|it| it["user"] != **user);
        require!(listed.remove(expected) || is_absent, "the reaction {emoji} of {user} is missing");
    }
    require!(listed.is_empty(), "{listed:?} are not expected");

    let limit = call.number("limit").unwrap_or(100) as usize;
    let last_user = items.last().map(|it| &it["user"]);
    require!(
        items.iter().skip(limit - 1).all(|it| Some(&it["user"]) == last_user),
        "the page exceeds its limit"
    );
    require!(!has_more || items.len() >= limit, "the page ends early");
    require!(has_more == result.get("after").is_some(), "`after` does not agree with `more`");
    Ok(())
}
