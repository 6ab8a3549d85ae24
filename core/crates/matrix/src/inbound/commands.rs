//! Executing a Matrix event's commands exactly once, as its sender.
//!
//! Invariant: an intent is stored before the first command. An entry with one of the bridge's keys thus has a mapping or an
//! intent, unless an older database lacks both. Otherwise its event has been given up, and the entry is erased.

use alloc::string::String;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use crate::chat::{Commit, ERASURE, Entry, number_in, unless_denied};
use crate::failure::{Failure, Result};
use crate::keys::Key;
use crate::links::Context;
use crate::links::mappings::{Mapping, reaction_of};
use crate::matrix::event::Event;
use crate::outbound::erasures;
use crate::owed::{expiry, gaps, redactions};
use crate::recovery::unplaced;
use crate::store::{Table, ordered};

const SENDERS_REMEMBERED: usize = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Intent {
    /// The time of its keys.
    time: u64,
    /// No earlier entry has one of them.
    from: u64,
    /// For the entry that it makes, without the chain value.
    mapping: Option<Mapping>,
    /// Once it is stored, the event is not tried again.
    refusal: Option<Failure>,
}

#[derive(Clone, Debug)]
pub(super) struct Command<'a> {
    pub(super) method: &'a str,
    pub(super) members: Value,
    /// Each command of an event has its own.
    pub(super) part: u8,
    /// If its entry stands for the event.
    pub(super) mapping: Option<Mapping>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// It asked for what was already so.
    Unchanged,
    Refused(Failure),
}

fn intents(cx: &Context) -> Table<'_, Intent> {
    cx.table("intents")
}

fn key_of(event: &Event) -> String {
    ordered(Key::event_of(&event.id))
}

/// Whether the bridge has made this entry for a Matrix user. Nobody else has both such a name and such a key.
pub(crate) fn is_ours(cx: &Context, entry: &Entry) -> bool {
    cx.names.is_matrix_user(&entry.author) && Key::parse(&entry.key).is_some_and(|it| it.tag == cx.tag.get())
}

/// Takes one of the bridge's own messages, edits or reactions from the room's log.
pub(crate) async fn recognize(cx: &Context, entry: &Entry) -> Result {
    let key = Key::parse(&entry.key).expect("it is ours");
    let intent =
        intents(cx).get(&ordered(key.event)).filter(|it| it.time == key.time && it.refusal.is_none());
    if let Some(mapping) = intent.and_then(|it| it.mapping) {
        cx.add_mapping(entry.seq, Mapping { chain: entry.chain.clone(), ..mapping });
    } else if entry.is_withdrawal() {
        redact_withdrawn(cx, entry, key).await?;
    } else if !unplaced::place(cx, entry, key).await? {
        give_up(cx, entry).await?;
    }
    Ok(())
}

/// Erases one of the bridge's own entries whose event is gone or has been given up.
pub(crate) async fn give_up(cx: &Context, entry: &Entry) -> Result {
    if !entry.erased {
        unless_denied(cx.command::<Value>(None, "erase", json!({"seq": entry.seq})).await)?;
    }
    Ok(())
}

/// Repeats the redaction of a reaction, if the homeserver may have lost it before the database had recorded it.
async fn redact_withdrawn(cx: &Context, withdrawal: &Entry, key: Key) -> Result {
    let reaction = reaction_of(&withdrawal.author, withdrawal.body()["emoji"].as_str().unwrap_or_default());
    let live = cx.live_reaction(withdrawal.parent, reaction).filter(|seq| *seq < withdrawal.seq);
    let Some(seq) = live else { return Ok(()) };

    // The other task completes an intent only if the homeserver still has the redaction.
    if let Some(mapping) = cx.mapping(seq).filter(|_| has_intent(cx, key)) {
        let event = cx.event(&cx.room_of(&mapping), &mapping.event).await?;
        if event.is_none_or(|it| it.redacted_by().is_some()) {
            cx.retire(seq, true);
            return Ok(());
        }
    }
    erasures::redact(cx, seq).await
}

pub(crate) fn has_intent(cx: &Context, key: Key) -> bool {
    intents(cx).get(&ordered(key.event)).is_some_and(|it| it.time == key.time)
}

/// After a restore, an intent's entry may have any position from the link's on.
pub(crate) fn search_from_start(cx: &Context) {
    for (key, intent) in intents(cx).from("", usize::MAX) {
        intents(cx).put(&key, &Intent { from: intent.from.min(cx.record().next), ..intent });
    }
}

pub(super) fn finish(cx: &Context, event: &Event) {
    if intents(cx).get(&key_of(event)).is_some() {
        intents(cx).delete(&key_of(event));
    }
}

pub(super) async fn execute(cx: &Context, event: &Event, command: Command<'_>) -> Result<Outcome> {
    let Command { method, mut members, part, mapping } = command;
    let earlier = intents(cx).get(&key_of(event));
    if let Some(refusal) = earlier.as_ref().and_then(|it| it.refusal.clone()) {
        return Ok(Outcome::Refused(refusal));
    }
    let (time, from) = earlier.as_ref().map_or((cx.unix(), cx.link.head.get() + 1), |it| (it.time, it.from));
    intents(cx).put(&key_of(event), &Intent { time, from, mapping: mapping.clone(), refusal: None });
    let key = Key { time, tag: cx.tag.get(), event: Key::event_of(&event.id), part };
    members["key"] = key.text().into();
    let reply = match cx.command::<Commit>(Some(&event.sender), method, members).await {
        Ok(commit) if !commit.duplicate => return Ok(done(cx, event, mapping, commit.seq, commit.chain)),
        Ok(duplicate) => Ok(duplicate),
        Err(failure) if is_final(&failure, mapping.is_some()) => Err(failure),
        Err(failure) => return Err(failure),
    };
    // Neither a duplicate nor a refusal tells whether an earlier attempt was committed.
    if mapping.is_some()
        && earlier.is_some()
        && let Some(entry) = search(cx, key, from).await?
    {
        return Ok(done(cx, event, mapping, entry.seq, entry.chain));
    }

    // A message always makes an entry. So if its key is known and the search has failed, that entry has expired.
    match reply {
        Ok(duplicate) if method == "publish" => {
            map_expired(cx, event, mapping, duplicate).await?;
            Ok(Outcome::Done)
        }
        Ok(_) => Ok(Outcome::Unchanged),
        Err(failure) if failure.kind() == Some(ErrorCode::KeyConflict) => {
            if method == "publish" {
                unplaced::note_late(cx, event).await?;
            }
            Ok(Outcome::Unchanged)
        }
        Err(failure) if matches!(failure.kind(), Some(ErrorCode::KeyTooOld | ErrorCode::KeyFromFuture)) => {
            finish(cx, event);
            Err(Failure { temporary: true, ..failure })
        }
        Err(failure) => {
            if failure.kind() == Some(ErrorCode::Forbidden) {
                cx.check_rights(&cx.link.room).await?;
            }
            Ok(Outcome::Refused(failure))
        }
    }
}

/// A lack of capacity blocks the link, but one user cannot do that by using up their own share with messages.
fn is_final(failure: &Failure, is_content: bool) -> bool {
    match failure.kind() {
        Some(
            ErrorCode::KeyConflict | ErrorCode::KeyTooOld | ErrorCode::KeyFromFuture | ErrorCode::SlowMode,
        ) => true,
        _ if failure.is_lack_of_capacity() => is_content && failure.is_user_quota(),
        _ => failure.is_verdict(),
    }
}

fn done(cx: &Context, event: &Event, mapping: Option<Mapping>, seq: u64, chain: String) -> Outcome {
    cx.link.note_head(seq);
    let Some(mapping) = mapping else { return Outcome::Done };
    if mapping.kind == crate::chat::MESSAGE {
        let mut last = cx.link.last_messages.borrow_mut();
        if last.len() >= SENDERS_REMEMBERED {
            last.clear();
        }
        last.insert(event.sender.clone(), event.time());
    }
    cx.add_mapping(seq, Mapping { chain, ..mapping });
    Outcome::Done
}

/// Maps a message whose entry has expired unread. The other task may have passed its erasure, or the gap that has it.
async fn map_expired(cx: &Context, event: &Event, mapping: Option<Mapping>, commit: Commit) -> Result {
    let Commit { seq, chain, .. } = commit;
    let is_erasure = |it: &Entry| it.kind == ERASURE && number_in(&it.body()["erased"]) == seq;
    let first = cx.history(None, json!({"limit": 1})).await?.first;
    let is_unread = seq < first && cx.mapping_of(&event.id).is_none();

    // A mapped event is not carried again, so a failure must come before the mapping.
    let is_erased = is_unread && find_entry(cx, first, is_erasure).await?.is_some();
    if is_erased {
        redactions::redact(cx, event.room(), &event.id, &event.sender).await?;
    }
    done(cx, event, mapping, seq, chain);

    if is_unread {
        cx.retire(seq, is_erased);
        expiry::return_to(cx, seq);
        gaps::note(cx, first);
    }
    Ok(())
}

/// Finds the entry with this key. It ignores the key's `part`, because 0.1.2 uses another `part` for a reply that it
/// publishes without its parent.
async fn search(cx: &Context, key: Key, from: u64) -> Result<Option<Entry>> {
    let has_key =
        |entry: &Entry| Key::parse(&entry.key).is_some_and(|it| Key { part: key.part, ..it } == key);
    find_entry(cx, from, has_key).await
}

async fn find_entry(cx: &Context, mut from: u64, is_it: impl Fn(&Entry) -> bool) -> Result<Option<Entry>> {
    loop {
        let page = match cx.entries_from(from).await {
            Err(failure) if failure.kind() == Some(ErrorCode::PositionGone) => {
                from = failure.seq;
                continue;
            }
            Err(failure) if failure.kind() == Some(ErrorCode::PositionAhead) => return Ok(None),
            page => page?,
        };
        let Some(last) = page.messages.last().map(|it| it.seq) else { return Ok(None) };
        match page.messages.into_iter().find(&is_it) {
            None if last < page.head => from = last + 1,
            found => return Ok(found),
        }
    }
}

/// Keeps the event's commands from being tried again.
pub(super) fn note_refusal(cx: &Context, event: &Event, failure: &Failure) {
    if let Some(intent) = intents(cx).get(&key_of(event)) {
        intents(cx).put(&key_of(event), &Intent { refusal: Some(failure.clone()), ..intent });
    }
}

pub(super) fn is_given_up(cx: &Context, event: &Event) -> bool {
    intents(cx).get(&key_of(event)).is_some_and(|it| it.refusal.is_some())
}
