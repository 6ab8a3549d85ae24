//! The final state of both sides, and the checkers that compare them.

mod agreement;
mod delivery;
mod erasure;
mod files;
mod guest;
mod loops;
mod losses;
mod orders;
mod privacy;
mod rights;

use io_sim::application::{Violation, number};
use serde_json::Value;
use tigerchat_matrix_core::{Failure, Report};

pub(crate) use self::delivery::check_progress;
use crate::backend::Log;
use crate::homeserver::rooms::{Event, MESSAGE};
use crate::ledger::{draft_in, draft_in_body};
use crate::scenario::Scenario;

pub(crate) type Verdict<T = ()> = Result<T, Violation>;

fn require(checker: &'static str, holds: bool, what: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { checker, what: what() }) }
}

/// A room as the cluster serves it at the end.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    entries: Log,
    /// The messages with their latest bodies and their reactions.
    current: Log,
    members: Vec<Value>,
    /// Null if it is gone.
    info: Value,
}

impl Audit {
    /// Returns where the next page of history begins, if there is one.
    pub(crate) fn take(&mut self, method: &str, query: &Value, frame: &Value) -> Option<u64> {
        let reply = &frame[method];
        match method {
            "members" => self.members = reply["members"].as_array().cloned().unwrap_or_default(),
            "room_info" => self.info = reply.clone(),
            _ if frame["error"]["name"] == "position_gone" => return Some(number(&frame["error"]["seq"])),
            _ => {
                let is_current = query["current"] == true;
                let (log, page) = (
                    if is_current { &mut self.current } else { &mut self.entries },
                    reply["messages"].as_array()?,
                );
                log.extend(page.iter().map(|it| (number(&it["seq"]), it.clone())));
                let last = number(if is_current { &reply["to"] } else { &page.last()?["seq"] });
                return (reply["newer"] == true).then_some(last + 1);
            }
        }
        None
    }
}

fn draft_of_entry(entry: &Value) -> Option<usize> {
    draft_in_body(&entry["body"])
}

pub(crate) fn draft_of_event(event: &Event) -> Option<usize> {
    draft_in(&event.content["body"]).filter(|_| event.kind == MESSAGE)
}

/// Where a draft has appeared.
#[derive(Debug, Default)]
struct Copies<'a> {
    /// As they were first read, and as they are now. The second has no body if it is erased. The first entry is the one that
    /// stands for the draft.
    entries: Vec<(usize, &'a Value, Option<&'a Value>)>,
    events: Vec<&'a Event>,
}

impl Copies<'_> {
    fn live_entries(&self) -> usize {
        self.entries.iter().filter(|it| it.2.is_some_and(|it| it["erased"] != true)).count()
    }

    fn visible_events(&self) -> usize {
        self.events.iter().filter(|it| it.is_visible()).count()
    }
}

/// What the checkers read.
struct End<'a> {
    run: &'a Scenario,
    /// By draft.
    copies: Vec<Copies<'a>>,
}

impl End<'_> {
    fn refusals(&self, event: &Event) -> impl Iterator<Item = &Failure> {
        self.run.ledger.reports.iter().filter_map(|report| match report {
            Report::Refused(id, failure) if *id == event.id => Some(failure),
            _ => None,
        })
    }

    /// A lack of capacity is no reason to give an event up.
    fn was_refused(&self, event: &Event) -> bool {
        self.refusals(event).any(|it| it.name != "quota_exceeded")
    }

    /// Whether anyone has asked for an entry's erasure.
    fn was_erased(&self, room: usize, seq: u64) -> bool {
        self.run.ledger.writes.of_room(room).any(|it| it.is_erasure && it.target == seq)
    }
}

pub(crate) fn finish(run: &mut Scenario) -> Verdict {
    let mut copies = Vec::from_iter(run.ledger.drafts.iter().map(|_| Copies::default()));
    for (room, log) in run.backend.logs.iter().enumerate() {
        for (seq, entry) in log {
            let now = run.audits[room].entries.get(seq);
            draft_of_entry(entry).inspect(|it| copies[*it].entries.push((room, entry, now)));
        }
    }
    for event in &run.homeserver.rooms.events {
        draft_of_event(event).inspect(|it| copies[*it].events.push(event));
    }
    let mut end = End { run, copies };
    end.put_leftovers_last();

    let refused = run.ledger.reports.iter().filter(|it| matches!(it, Report::Refused(..))).count() as u64;
    let (stayed, after_removals) = (loops::check(&end)?, privacy::check(&end)?);
    rights::check(&end)?;
    let redactions = orders::check(&end)?;
    let ([to_matrix, from_matrix], erasures) = (delivery::check(&end)?, erasure::check(&end)?);
    let [files_to_matrix, files_from_matrix] = files::check(&end)?;
    let counts = [
        ("files that had to reach Matrix", files_to_matrix),
        ("files that have reached TigerChat", files_from_matrix),
        ("texts that had to stay", stayed),
        ("entries sent after a removal", after_removals),
        ("texts that had to reach Matrix", to_matrix),
        ("texts that had to reach TigerChat", from_matrix),
        ("erasures that had to arrive", erasures),
        ("changes to existing rooms", guest::check(&end)?),
        ("messages compared", agreement::check(&end)?),
        ("removals after expiry", erasure::check_expired(&end)?),
        ("refused events", refused),
    ];
    counts.into_iter().chain(redactions).for_each(|(name, count)| run.ledger.add(name, count));
    Ok(())
}
