//! Reports. Their room outlives a scene, so the model knows only some of its entries.

use std::rc::Rc;

use serde_json::{Value, json};

use super::People;
use crate::call::Call;
use crate::forks::targets;
use crate::json::Members as _;
use crate::refusals::Refusals;
use crate::state::{Entry, MESSAGE, State};
use crate::writes::{self, Write};
use crate::{Verdict, require};

pub(crate) const REPORTS: &str = "@reports";
/// What the reply to a report has in common with its event.
const POSITION: [&str; 4] = ["epoch", "seq", "op", "time"];

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) call: Call,
    pub(super) result: Value,
    /// The reported entry, and the epoch of its room.
    entry: Entry,
    epoch: u64,
}

/// Returns the state of the reports' shard after a new report.
pub(crate) fn judge(state: &State, write: Write<'_>) -> Verdict<Option<State>> {
    judge_as_read(state, write, write.tenant).or_else(|violation| {
        // A late report may have read its entry in any state that has the room. Only its own shard has this round's.
        let states = write.earlier.into_iter().flat_map(|versions| versions.since(0).rev().chain([state]));
        states.map(|read| judge_as_read(state, write, read)).find(Result::is_ok).unwrap_or(Err(violation))
    })
}

/// `read` is the state in which the edge has read the reported entry.
fn judge_as_read(state: &State, write: Write<'_>, read: &State) -> Verdict<Option<State>> {
    let Write { setup, call, answer, .. } = write;
    let mut refusals = Refusals::default();
    let room = match read.enter_for(call) {
        Ok(room) => room,
        Err(refusals) => return refusals.judge(&answer.outcome).map(|_| None),
    };
    refusals.when(call.number("epoch").is_some_and(|epoch| epoch != room.epoch), "epoch_mismatch");
    for error in ["room_unknown", "not_member", "banned"] {
        refusals.perhaps(write.races_repeat, error);
    }
    if let (Some(_), Ok(result)) = (write.earlier, &answer.outcome) {
        result.has("reported_epoch", room.epoch)?;
    }

    let entry = writes::target(room, call, &mut refusals);
    targets::check(read, write, &mut refusals);
    let people = write.people(state);
    let reports = &people.reports;
    let first = reports.iter().find(|it| call.key().is_some() && it.call.key() == call.key());
    if first.is_some_and(|first| first.epoch != room.epoch) {
        // Nothing is left of an expired report to compare with.
        refusals.when(setup.kept.is_none(), "key_conflict");
        refusals.perhaps(true, "key_conflict");
    }
    setup.tables.allow(call, setup, &mut refusals);
    refusals.perhaps(setup.has_tenant_share && reports.is_empty(), "quota_exceeded");
    let Some((result, entry)) = refusals.judge(&answer.outcome)?.zip(entry) else { return Ok(None) };
    if let Some(first) = first {
        return first.check_position(result).and(result.has("duplicate", true)).map(|()| None);
    }
    let next = reports.last().map_or(0, |last| last.result.number("seq")) + 1;
    result.has_between("seq", next, if setup.has_earlier_rooms { u64::MAX } else { next })?;
    result.has_known("duplicate", (!answer.follows_unknown).then_some(false))?;
    let mut next = write.successor(state, result)?;
    let report =
        Report { call: call.clone(), result: result.clone(), entry: entry.clone(), epoch: room.epoch };
    next.people_mut().reports.push(Rc::new(report));
    Ok(Some(next))
}

impl Report {
    fn check_position(&self, item: &Value) -> Verdict {
        item.has("chain", self.result.text("chain"))?;
        POSITION.into_iter().try_for_each(|name| item.has(name, self.result.number(name)))
    }

    pub(crate) fn check(&self, event: &Value) -> Verdict {
        let Self { call, entry, epoch, .. } = self;
        self.check_position(event)?;
        event.has("author", call.user()).and(event.has("kind", MESSAGE))?;
        let body = json!({
            "room": call.room(),
            "epoch": epoch.to_string(),
            "seq": entry.seq.to_string(),
            "author": entry.author_that(|it| event["body"]["author"] == it),
            "reason": call.text("reason"),
        });
        require!(event["body"] == body, "expected the report {body}");
        Ok(())
    }
}

impl People {
    /// The report of this scene that an item of the change stream or of an export shows.
    pub(crate) fn report_in(&self, item: &Value) -> Option<&Rc<Report>> {
        let seq = item["event"].number("seq");
        self.reports.iter().find(|it| item["room"] == REPORTS && it.result.number("seq") == seq)
    }
}
