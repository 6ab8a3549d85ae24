//! The entries after a link's position that the bridge has made for Matrix events, by the events that their keys name.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;

use super::Survey;
use crate::chat::{EDIT, Entry, MESSAGE, REACTION};
use crate::failure::Result;
use crate::inbound::commands;
use crate::keys::{Key, digest};
use crate::links::mappings::{Mapping, reaction_of};
use crate::links::{Context, Ending};
use crate::matrix::event::Event;
use crate::store::{Table, ordered};

pub(crate) const NANOSECONDS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FoundEntry {
    pub(super) seq: u64,
    /// Unix milliseconds.
    pub(super) time: u64,
    /// Without its event. Only a message, an edit and an added reaction have a mapping.
    pub(super) mapping: Option<Mapping>,
    /// The database has an intent for it.
    pub(super) is_expected: bool,
    pub(super) is_erased: bool,
}

fn table(cx: &Context) -> Table<'_, FoundEntry> {
    cx.table("found")
}

/// The author is part of it, so that nobody can claim another user's entry with an event of the same short hash.
fn row_key(author: &str, event: u64) -> String {
    ordered(digest(&[author, &ordered(event)]))
}

pub(super) fn key_of(event: &Event) -> String {
    row_key(&event.sender, Key::event_of(&event.id))
}

pub(super) fn entry_for(cx: &Context, event: &Event) -> Option<FoundEntry> {
    table(cx).get(&key_of(event))
}

/// The row that follows this key, with its own.
pub(super) fn next_found(cx: &Context, after: &str) -> Option<(String, FoundEntry)> {
    table(cx).after(after, 1).pop()
}

/// Leaves an entry to the task that reads the room, because the database has given its event up.
pub(super) fn disregard(cx: &Context, event: &Event) {
    table(cx).delete(&key_of(event));
}

pub(super) fn mapping_for(entry: &Entry) -> Mapping {
    let body = entry.body();
    let emoji = body["emoji"].as_str().filter(|_| entry.kind == REACTION);
    Mapping {
        author: Some(entry.author.clone()),
        kind: entry.kind,
        parent: entry.parent,
        chain: entry.chain.clone(),
        time: Some(entry.time / NANOSECONDS_PER_MS),
        reaction: emoji.map_or(0, |it| reaction_of(&entry.author, it)),
        ..Mapping::default()
    }
}

/// Returns whether another page follows.
pub(super) async fn collect_page(cx: &Context, survey: &mut Survey) -> Result<bool> {
    let ending = cx.record().ending;
    if matches!(ending, Some(Ending::Deleted | Ending::Redacting)) {
        survey.is_room_gone = true;
        return Ok(false);
    }
    if survey.next_entry == 0 {
        // A restore of the cluster may have lost the entries of an earlier survey.
        while let Some((key, _)) = table(cx).first() {
            table(cx).delete(&key);
        }
    }

    match read_entries(cx, survey).await {
        Err(failure) if failure.is_room_gone() || (ending.is_some() && !failure.temporary) => {
            survey.is_room_gone = true;
            Ok(false)
        }
        result => result,
    }
}

async fn read_entries(cx: &Context, survey: &mut Survey) -> Result<bool> {
    if cx.record().next <= 1 && cx.record().after_entry > 0 {
        find_beginning(cx).await?;
    }

    let from = survey.next_entry.max(cx.record().next);
    let page = match cx.entries_from(from).await {
        Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
            let oldest = cx.history(None, json!({"since_time": 1, "limit": 1})).await?.messages.pop();
            survey.expired_until = oldest.map_or(cx.unix(), |it| it.time / NANOSECONDS_PER_MS);
            survey.next_entry = failure.seq;
            return Ok(true);
        }
        page => page?,
    };

    cx.link.note_head(page.head);
    for entry in page.messages.iter().filter(|it| commands::is_ours(cx, it)) {
        collect(cx, entry);
    }
    survey.next_entry = page.messages.last().map_or(page.head, |it| it.seq) + 1;
    Ok(survey.next_entry <= page.head)
}

/// Moves a link from the registry behind the entries that are older than the link.
async fn find_beginning(cx: &Context) -> Result {
    let query = json!({"until_time": cx.record().after_entry + 1, "limit": 1});
    if let Some(last) = cx.history(None, query).await?.messages.pop() {
        cx.update(|it| {
            it.next = last.seq + 1;
            it.chain = last.chain;
        });
    }
    Ok(())
}

fn collect(cx: &Context, entry: &Entry) {
    let key = Key::parse(&entry.key).expect("it is ours");
    let row = row_key(&entry.author, key.event);
    if table(cx).get(&row).is_some_and(|it| !it.is_erased) {
        return;
    }

    let is_content = matches!(entry.kind, MESSAGE | EDIT | REACTION) && !entry.is_withdrawal();
    let is_expected = commands::has_intent(cx, key);
    if is_content && !entry.erased && !is_expected && cx.mapping(entry.seq).is_none() {
        cx.update(|it| it.recovery.is_database_behind = true);
    }

    let found = FoundEntry {
        seq: entry.seq,
        time: entry.time / NANOSECONDS_PER_MS,
        mapping: is_content.then(|| mapping_for(entry)),
        is_expected,
        is_erased: entry.erased,
    };
    table(cx).put(&row, &found);
}

/// Forgets an entry that the link has reached. Returns whether it is content that the survey has dealt with: it has its
/// mapping, or it waits for its event.
pub(crate) fn take(cx: &Context, entry: &Entry) -> bool {
    let Some(key) = Key::parse(&entry.key).filter(|_| commands::is_ours(cx, entry)) else { return false };
    let row = row_key(&entry.author, key.event);
    let Some(found) = table(cx).get(&row).filter(|it| it.seq == entry.seq) else { return false };

    table(cx).delete(&row);
    found.mapping.is_some() && !found.is_expected
}
