//! Sending an entry's event exactly once.
//!
//! A homeserver forgets transaction ids when it restarts. So each event has a mark with its entry, and after an unknown
//! outcome the timeline is searched for it.
//!
//! Invariant: at most one event of a link is in flight, and the record describes it before it is sent.

use alloc::string::ToString as _;

use serde_json::{Value, json};

use crate::chat::{Entry, MESSAGE, REACTION, number_in};
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::matrix::event::Event;
use crate::matrix::{MESSAGE_EVENT, REACTION_EVENT, Request};
use crate::owed::{files, redactions};

pub(crate) const MARK: &str = "tigerchat.entry";
/// All tags of a link begin with the same digits.
pub(super) const LASTING_DIGITS: usize = 8;

pub(crate) fn event_type(kind: u8) -> &'static str {
    if kind == REACTION { REACTION_EVENT } else { MESSAGE_EVENT }
}

/// Sends the event that `mapping` describes.
pub(super) async fn send(cx: &Context, entry: &Entry, mapping: Mapping, mut content: Value) -> Result {
    let (epoch, seq) = (cx.link.epoch.to_string(), entry.seq.to_string());
    content[MARK] = json!({"link": cx.record().tag, "epoch": epoch, "seq": seq});
    if let Some(author) = mapping.author.as_deref().filter(|_| mapping.sender == cx.names.bot()) {
        // Once the entry has expired, a rebuild has no other source for it.
        content[MARK]["author"] = author.into();
    }

    let mut transaction = cx.unique(seq);
    if let file @ 1.. = mapping.further.len() {
        content[MARK]["file"] = file.into();
        transaction = alloc::format!("{transaction}-{file}");
    }
    let upload = files::uri_in(&content).filter(|_| entry.kind == MESSAGE);
    let request = Request::Send {
        sender: mapping.sender.clone(),
        room: cx.matrix_room(),
        kind: event_type(entry.kind),
        transaction,
        content,
        time: Some(entry.time / 1_000_000),
    };
    cx.update(|it| it.sending = Some(mapping.clone()));
    let event = cx.create(request).await?;
    if let Some(uri) = upload {
        files::note_upload(cx, &event, uri);
    }
    record(cx, entry.seq, Mapping { event, ..mapping });
    Ok(())
}

fn record(cx: &Context, seq: u64, mapping: Mapping) -> bool {
    let event = mapping.event.clone();
    let is_new = match mapping.further.len() {
        0 => cx.add_mapping(seq, mapping),
        file => cx.add_further(seq, file - 1, &event),
    };
    if is_new {
        cx.mark_seen(&event);
    }
    is_new
}

/// Looks for the event that may have been sent. The other task has looked at all before its position.
pub(crate) async fn resolve(cx: &Context) -> Result {
    let (next, mut from) = (cx.record().next, cx.record().token.clone());
    let is_missing = |sent: &Mapping| cx.mapping(next).is_none_or(|it| it.further.len() < sent.further.len());
    while cx.record().sending.as_ref().is_some_and(is_missing) {
        let page = cx.timeline(&cx.matrix_room(), from, false).await?;
        for event in page.events.iter().flatten().filter(|it| cx.names.is_ours(&it.sender)) {
            recognize(cx, event);
        }
        from = page.end;
        if from.is_none() {
            break;
        }
    }
    Ok(())
}

/// Does the other task's part for the rest of the timeline, when that task has ended.
pub(crate) async fn redact_strays(cx: &Context) -> Result {
    loop {
        let (room, from) = (cx.matrix_room(), cx.record().token.clone());
        let page = cx.timeline(&room, from, false).await?;
        for event in page.events.iter().flatten().filter(|it| cx.names.is_ours(&it.sender)) {
            if !recognize(cx, event) {
                redactions::redact(cx, &room, &event.id, &event.sender).await?;
            }
        }
        let Some(end) = page.end else { return Ok(()) };
        cx.update(|it| it.token = Some(end));
    }
}

/// Takes an event of the bot or of a ghost, and records it if it is the one in flight. Returns false for a stray one: a
/// second event for its entry, or one that has arrived after its entry was given up.
pub(crate) fn recognize(cx: &Context, event: &Event) -> bool {
    if cx.has_seen(&event.id) {
        return true;
    }
    let (next, sending) = (cx.record().next, cx.record().sending.clone());
    let mark = &event.content()[MARK];
    let is_marked = mark["link"] == cx.record().tag;
    // A moderator's redaction has removed the mark. The bot redacts only what is mapped or stray.
    let is_redacted = event.redacted_by().is_some_and(|it| !cx.names.is_ours(it));
    // An earlier attempt may have had another sender. Were it redacted, a retry of its transaction would return it.
    let is_same = |it: &Mapping| {
        is_marked && [&mark["seq"], &mark["file"]].map(number_in) == [next, it.further.len() as u64]
    };
    let is_it = |it: &Mapping| {
        event_type(it.kind) == event.kind && (is_same(it) || (is_redacted && it.sender == event.sender))
    };
    let is_recorded = sending.filter(is_it).is_some_and(|it| {
        let thread = event.relation().filter(|it| it.0 == "m.thread").map(|it| it.1.into());
        let (sender, thread) = (event.sender.clone(), if is_redacted { it.thread } else { thread });
        record(cx, next, Mapping { event: event.id.clone(), sender, thread, is_redacted, ..it })
    });
    is_recorded || !has_mark(cx, event)
}

/// Whether an event of the bot or of a ghost stands for one of this link's entries.
pub(crate) fn has_mark(cx: &Context, event: &Event) -> bool {
    let (record, tag) = (cx.record(), &event.content()[MARK]["link"]);
    let lasting = tag.as_str().and_then(|it| it.get(..LASTING_DIGITS));
    lasting.is_some_and(|it| record.tag.starts_with(it))
        || record.former_tag.as_ref().is_some_and(|it| *tag == *it)
}
