//! Pages of rooms and threads, and entries as clients see them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;

use super::check_extent;
use crate::call::Call;
use crate::json::{self, Members as _};
use crate::refusals::Refusals;
use crate::state::{EDIT, Entry, MESSAGE, Room, plain_emoji};
use crate::{Verdict, attention, global, require};

/// A page may end early for its size, but each of its directions has space for this many bytes. An entry takes its
/// author, its body and the overhead.
const SPACE_LEAST: usize = 1_000;
const OVERHEAD: usize = 200;

/// The entries that a request pages through, of which `first` to `last` are left. Positions count from 1.
struct Timeline<'a> {
    entries: Vec<&'a Entry>,
    first: u64,
    last: u64,
}

pub(super) fn judge(room: &Room, call: &Call, outcome: &Result<Value, Value>) -> Verdict {
    let thread = call.number("thread");
    let entries: Vec<&Entry> = match thread {
        Some(parent) => room.children(parent, MESSAGE).collect(),
        None => room.entries.iter().map(|entry| &**entry).collect(),
    };
    let (last, mut refusals) = (entries.len() as u64, Refusals::default());
    let removed = |up_to: u64| entries.iter().filter(|entry| entry.seq <= up_to).count() as u64;
    if let Some(at) = ["from", "before", "around", "after"].into_iter().find_map(|name| call.number(name)) {
        refusals.when(at > last + u64::from(!call.gives("around") && !call.gives("after")), "position_ahead");
        // Only a global room needs the entry that `after` names, to find its place.
        let at = at + u64::from(call.gives("after") && room.regions.is_none());
        refusals.when(at <= removed(room.removed.0), "position_gone");
        refusals.perhaps(at <= removed(room.removed.1), "position_gone");
    }
    if let Some(parent) = thread {
        refusals.when(parent > room.head(), "parent_unknown");
        room.check_retained(entries.last().map_or(parent, |reply| reply.seq), "position_gone", &mut refusals);
    }
    let Some(result) = refusals.judge(outcome)? else { return Ok(()) };
    require!(!room.withholds_text(), "expected peers_awaited");
    let first = removed(check_extent(room, result)? - 1) + 1;
    result.has_known("chain", room.entries.last().and_then(|entry| entry.chain.clone()))?;
    if let Some(parent) = thread {
        let shown = &result["thread"];
        shown.has("parent", parent).and(shown.has("first", first)).and(shown.has("head", last))?;
    }
    result.has("read", room.marker_of_page(call))?;
    check_page(room, &Timeline { entries, first, last }, call, result)
}

impl Timeline<'_> {
    /// The position of the first entry at or after a time. One without a known time began its room.
    fn seek(&self, time: u64) -> u64 {
        (self.entries.iter().filter(|entry| entry.time.unwrap_or(0) < time).count() as u64 + 1)
            .max(self.first)
    }

    /// The position that a page grows from, and the items that it takes before it and from it on.
    fn anchor(&self, call: &Call, marker: Option<u64>) -> (u64, u64, u64) {
        let unread = marker.map(|read| self.entries.iter().filter(|it| it.seq <= read).count() as u64 + 1);
        let unread = unread.map(|at| at.max(self.first)).filter(|at| *at <= self.last);

        let (limit, at) = (call.number("limit").unwrap_or(50), |name| call.number(name));
        match (
            at("from").or(at("after").map(|it| it + 1)),
            at("before"),
            at("around").or(unread),
            at("since_time"),
            at("until_time"),
        ) {
            (Some(from), ..) => (from, 0, limit),
            (_, Some(before), ..) => (before, limit, 0),
            (_, _, Some(around), ..) => (around, limit / 2, limit - limit / 2),
            (.., Some(since), _) => (self.seek(since), 0, limit),
            (.., Some(until)) => (self.seek(until), limit, 0),
            _ => (self.last + 1, limit, 0),
        }
    }
}

fn check_page(room: &Room, timeline: &Timeline<'_>, call: &Call, result: &Value) -> Verdict {
    let items = json::items(&result["messages"]);
    let omits_replies = call.members["replies"] == false;
    let is_current = call.is_set("current") || omits_replies;
    let (at, older, newer) = timeline.anchor(call, room.marker_of_page(call));
    let until = call.number("until_time").filter(|_| newer > 0);
    let end = until.map_or(timeline.last + 1, |time| timeline.seek(time).max(at));
    let position = |item: &Value| item.number(if call.gives("thread") { "thread_seq" } else { "seq" });
    let covered = match items {
        _ if is_current && result.get("from").is_some() => result.number("from")..result.number("to") + 1,
        [first, ..] if !is_current => position(first)..position(first) + items.len() as u64,
        _ => at..at,
    };
    let is_placed = (timeline.first..=at).contains(&covered.start) && (at..=end).contains(&covered.end);
    require!(is_placed, "the page covers {covered:?}, but is to grow from {at}");
    let shown = |from: u64, to: u64| {
        let entries = &timeline.entries[from as usize - 1..to as usize - 1];
        entries
            .iter()
            .filter(|entry| !is_current || (entry.kind == MESSAGE && (!omits_replies || entry.parent == 0)))
    };
    let sides = [
        (covered.start, at, older, covered.start > timeline.first),
        (at, covered.end, newer, covered.end < end),
    ];
    for ((from, to, limit, has_more), name) in sides.into_iter().zip(["older", "newer"]) {
        let count = shown(from, to).count() as u64;
        require!(count <= limit, "the page has {count} {name} items, for a limit of {limit}");
        let is_full = || {
            let with_next = timeline.entries[from as usize - 1 - usize::from(name == "older")..]
                .iter()
                .take((to - from) as usize + 1);
            with_next
                .map(|it| {
                    OVERHEAD
                        + it.author_that(|rival| rival.len() > it.author.len()).len()
                        + it.body.to_string().len()
                })
                .sum::<usize>()
                > SPACE_LEAST
        };
        let counted =
            count + earlier_replies(room, call, &timeline.entries[from as usize - 1..to as usize - 1]);
        require!(counted >= limit || !has_more || is_full(), "the page lacks {name} items");
        result.has(name, has_more)?;
    }
    require!(
        shown(covered.start, covered.end).count() == items.len(),
        "the page lacks a message of {covered:?}"
    );
    for (entry, item) in shown(covered.start, covered.end).zip(items) {
        check_replies(room, entry, item)?;
        attention::check_marks(room, entry, call.user(), is_current, item)?;
        if is_current {
            check_current(room, entry, item)?;
            check_reactions(room, entry, call.user(), item)?;
        } else {
            check_entry(room, entry, item, room.erased.contains(&entry.seq))?;
        }
    }
    Ok(())
}

/// The omitted replies that may count toward a page's limit. The merged order marks a reply only from release 4.
fn earlier_replies(room: &Room, call: &Call, covered: &[&Entry]) -> u64 {
    let is_merged = room.regions.is_some() && call.text("order") == "merged";
    let may_count = is_merged && room.predates_release_4 && call.members["replies"] == false;

    covered.iter().filter(|entry| may_count && entry.kind == MESSAGE && entry.parent > 0).count() as u64
}

/// A reply that was erased before release 4 still counts.
fn check_replies(room: &Room, entry: &Entry, item: &Value) -> Verdict {
    let replies: Vec<&Entry> = room.children(entry.seq, MESSAGE).collect();
    let intact = replies.iter().filter(|reply| !room.erased.contains(&reply.seq)).count() as u64;
    let most = if room.predates_release_4 { replies.len() as u64 } else { intact };
    item.has("replies", Some(item.number("replies").clamp(intact, most)).filter(|count| *count > 0))?;
    item.has("last_reply", replies.last().map(|reply| reply.seq))
}

pub(crate) fn check_entry(room: &Room, entry: &Entry, item: &Value, is_erased: bool) -> Verdict {
    let replies = || room.children(entry.parent, MESSAGE).filter(|reply| reply.seq <= entry.seq).count();
    let check = || {
        item.has("seq", entry.seq)?;
        item.has("epoch", room.epoch)?;
        item.has("op", entry.op)?;
        item.has("author", entry.author_that(|it| item["author"] == it))?;
        item.has("kind", entry.kind)?;
        global::check_origin(room, entry, item)?;
        item.has_known("time", entry.time)?;
        item.has_known("key", entry.key.as_deref())?;
        item.has_known("chain", entry.chain.as_deref())?;
        item.has("parent", Some(entry.parent).filter(|parent| *parent > 0))?;
        item.has("thread_seq", (entry.kind == MESSAGE && entry.parent > 0).then(replies))?;
        item.has("erased", is_erased.then_some(true))?;
        require!(item.get("salt").is_none() == is_erased, "only an intact entry has its salt");
        item.has("body", (!is_erased).then(|| entry.body.clone()))
    };
    check().map_err(|violation| violation.within(format_args!("entry {}", entry.seq)))
}

/// A message with the body of its latest edit that is not erased.
pub(super) fn check_current(room: &Room, entry: &Entry, item: &Value) -> Verdict {
    let edit = room.children(entry.seq, EDIT).filter(|edit| !room.erased.contains(&edit.seq)).last();
    item["edited"].has("seq", edit.map(|edit| edit.seq))?;
    item["edited"].has("time", edit.and_then(|edit| edit.time))?;
    let current = Entry { body: edit.unwrap_or(entry).body.clone(), ..entry.clone() };
    check_entry(room, &current, item, room.erased.contains(&entry.seq))
}

fn check_reactions(room: &Room, entry: &Entry, user: &str, item: &Value) -> Verdict {
    let mut expected: BTreeMap<String, (u64, bool)> = BTreeMap::new();
    for (_, emoji, by) in room.reactions.iter().filter(|(message, ..)| *message == entry.seq) {
        let (count, is_own) = expected.entry(emoji.clone()).or_default();
        (*count, *is_own) = (*count + 1, *is_own || by == user);
    }
    let listed = json::items(&item["reactions"]);
    let read = |it: &Value| (plain_emoji(it.text("emoji")), (it.number("count"), it["own"] == true));
    let is_right = listed.len() == expected.len()
        && listed.iter().map(read).collect::<BTreeMap<_, _>>() == expected
        && listed.is_sorted_by_key(|it| Reverse(it.number("count")));
    require!(is_right, "message {} has the reactions {expected:?}", entry.seq);
    Ok(())
}
