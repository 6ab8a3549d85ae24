//! The files that the host is to delete from the homeserver, because a redaction leaves them there.
//!
//! Invariant: only the bridge's own uploads are listed. A Matrix user's event can name anyone's file.

use alloc::string::String;

use serde_json::Value;

use crate::chat::MESSAGE;
use crate::failure::Result;
use crate::links::Context;
use crate::links::mappings::Mapping;
use crate::shared::Shared;

/// By event, the URI of its file.
const UPLOADS: &str = "uploads";
/// The URIs to delete.
const FILES: &str = "files";

pub(super) fn count(shared: &Shared) -> u64 {
    shared.tables.table("bridge").get(FILES).unwrap_or(0)
}

pub(crate) fn uri_in(content: &Value) -> Option<String> {
    content["url"].as_str().map(String::from)
}

/// Keeps the URI of a message's file, which a moderator's redaction would hide.
pub(crate) fn note_upload(cx: &Context, event: &str, uri: String) {
    cx.table(UPLOADS).put(event, &uri);
}

/// Lists the file of an event that is about to be redacted.
pub(crate) async fn order_deletion(cx: &Context, mapping: &Mapping, event: &str) -> Result {
    if mapping.kind != MESSAGE || !cx.names.is_ours(&mapping.sender) {
        return Ok(());
    }
    let uploads = cx.table::<String>(UPLOADS);
    let uri = match uploads.get(event) {
        None => cx.event(&cx.room_of(mapping), event).await?.and_then(|it| uri_in(it.content())),
        known => known,
    };

    let files = cx.tables.table::<bool>(FILES);
    if let Some(uri) = uri.filter(|it| files.get(it).is_none()) {
        files.put(&uri, &true);
        cx.tables.table("bridge").put(FILES, &(count(cx) + 1));
        uploads.delete(event);
    }
    Ok(())
}

pub(crate) fn next(shared: &Shared, after: &str) -> Option<String> {
    shared.tables.table::<bool>(FILES).after(after, 1).pop().map(|it| it.0)
}

pub(crate) fn note_deleted(shared: &Shared, uri: &str) {
    let files = shared.tables.table::<bool>(FILES);
    if files.get(uri).is_some() {
        files.delete(uri);
        shared.tables.table("bridge").put(FILES, &(count(shared) - 1));
    }
}
