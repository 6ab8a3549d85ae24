//! Removals of files on their way to Matrix.
//!
//! Invariant: an event is redacted only if the cluster no longer serves its file. Any edit can leave a file out.

use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use super::erasures::{redact_children, redact_event};
use crate::chat::Entry;
use crate::failure::{Result, unless_refused};
use crate::links::Context;
use crate::media;

/// Redacts the events of the files that an edit has removed. A replacement would leave them in the first version.
pub(super) async fn carry(cx: &Context, edit: &Entry) -> Result {
    if !edit.body()["attachments"].is_array() {
        return Ok(());
    }
    redact(cx, edit.parent, &media::files_of(edit)).await
}

/// Redacts the events of a message's removed files. Those in `kept` are not checked.
pub(crate) async fn redact(cx: &Context, seq: u64, kept: &[Value]) -> Result {
    let Some(mapping) = cx.mapping(seq) else { return Ok(()) };
    let Some(message) = cx.entry(seq).await? else { return Ok(()) };
    let room = cx.room_of(&mapping);

    let events = core::iter::once(&mapping.event).chain(&mapping.further);
    for (file, event) in media::files_of(&message).iter().zip(events) {
        if event.is_empty()
            || kept.iter().any(|it| it["id"] == file["id"])
            || !is_removed(cx, seq, file).await?
        {
            continue;
        }
        let sent = unless_refused(cx.event(&room, event).await)?.flatten();
        if sent.as_ref().and_then(media::file_in).is_none() {
            continue;
        }

        if *event == mapping.event {
            // Its edits repeat the file.
            redact_children(cx, seq).await?;
            redact_event(cx, &mapping, event).await?;
            cx.retire(seq, true);
        } else {
            redact_event(cx, &mapping, event).await?;
        }
    }
    Ok(())
}

pub(crate) async fn has_any(cx: &Context, message: &Entry) -> Result<bool> {
    for file in media::files_of(message) {
        if is_removed(cx, message.seq, &file).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn is_removed(cx: &Context, seq: u64, file: &Value) -> Result<bool> {
    let query = json!({"attachment": file["id"], "seq": seq, "consistency": "linearizable"});
    match cx.command::<Value>(None, "download", query).await {
        Err(failure) if failure.temporary || failure.is_room_gone() => Err(failure),
        result => Ok(result.is_err_and(|failure| failure.kind() == Some(ErrorCode::AttachmentUnknown))),
    }
}
