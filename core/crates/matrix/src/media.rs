//! Files in both directions. The host moves their bytes.
//!
//! Invariant: a file that cannot be copied crosses as its name, so no user can stop a room with one.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::task::Poll;

use serde::Deserialize;
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;

use crate::chat::{Entry, number_in};
use crate::failure::{Code, Result, unless_refused};
use crate::links::Context;
use crate::matrix::Request;
use crate::matrix::event::Event;
use crate::remote::files::{self, State};
use crate::text;

/// The largest file that crosses. The host has it in memory.
pub const MEDIA_MAX: u64 = 100 << 20;
const IMPOSSIBLE_SIZE: u64 = 1 << 52;
const FILES_MAX: usize = 10;
/// How often a Matrix file is asked for. Its own server may be down, or may never answer.
pub(crate) const FETCHES_MAX: u32 = 3;
const UNKNOWN_TYPE: &str = "application/octet-stream";

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Measure {
    size: u64,
    sha256: String,
}

/// The attachments that a body describes.
pub(crate) fn files_of(entry: &Entry) -> Vec<Value> {
    let is_file = |it: &&Value| it["id"].is_string() && it["sha256"].is_string();
    entry.body()["attachments"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(is_file)
        .take(FILES_MAX)
        .cloned()
        .collect()
}

/// A type that fits a header.
fn media_type(given: &Value) -> String {
    let essence = given.as_str().unwrap_or_default().split(';').next().unwrap_or_default().trim();
    let is_token = |part: &str| {
        (1..128).contains(&part.len())
            && part.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.+".contains(&it))
    };
    let is_valid = essence.split_once('/').is_some_and(|it| is_token(it.0) && is_token(it.1));
    if is_valid { essence.to_ascii_lowercase() } else { UNKNOWN_TYPE.into() }
}

/// `None` in place of a lasting refusal that leaves the room as it is.
fn unless_final<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(failure) if !failure.temporary && !failure.is_room_gone() => Ok(None),
        result => result.map(Some),
    }
}

/// The content for one of a message's files, without its caption.
pub(crate) async fn to_matrix(cx: &Context, entry: &Entry, file: &Value) -> Result<Value> {
    let (name, content_type) = (text::file_name(&file["name"]), media_type(&file["type"]));
    // Each message has its own copy, which ends with it.
    let copy = json!([entry.chain, file]);
    let known = cx.link.copied.borrow().clone().filter(|it| it.0 == copy).map(|it| it.1);
    let uri = match known {
        Some(uri) => uri,
        None => copy_to_matrix(cx, entry.seq, file, (&name, &content_type)).await?,
    };
    cx.link.copied.replace(Some((copy, uri.clone())));
    let kind = content_type.split('/').next().filter(|it| matches!(*it, "image" | "video" | "audio"));
    let info = json!({"mimetype": content_type, "size": number_in(&file["size"])});
    Ok(uri.map_or_else(
        || json!({"msgtype": "m.text", "body": format!("[file: {name}]"), "m.mentions": {}}),
        |uri| {
            let kind = format!("m.{}", kind.unwrap_or("file"));
            json!({"msgtype": kind, "body": name, "filename": name, "url": uri, "info": info, "m.mentions": {}})
        },
    ))
}

async fn copy_to_matrix(
    cx: &Context,
    seq: u64,
    file: &Value,
    (name, content_type): (&str, &str),
) -> Result<Option<String>> {
    let (size, query) = (number_in(&file["size"]), json!({"attachment": file["id"], "seq": seq}));
    let download = unless_final(cx.command::<Value>(None, "download", query).await)?.unwrap_or_default();
    let Some(url) = download["url"].as_str().filter(|_| size <= MEDIA_MAX) else { return Ok(None) };
    let sha256 = file["sha256"].as_str().unwrap_or_default().into();
    let request = Request::CopyToMatrix {
        url: url.into(),
        size,
        sha256,
        name: name.into(),
        content_type: content_type.into(),
    };
    let uploaded: Value = unless_refused(cx.request(request).await)?.unwrap_or_default();
    Ok(uploaded["content_uri"].as_str().map(String::from))
}

/// Puts a text's content under that of a file.
pub(crate) fn with_caption(mut file: Value, text: &Value) -> Value {
    let (caption, name) =
        (text["body"].as_str().unwrap_or_default(), file["body"].as_str().unwrap_or_default());
    file["body"] = match file["filename"].as_str() {
        Some(name) if caption.is_empty() => name.into(),
        Some(_) => caption.into(),
        None => format!("{name} {caption}").trim_end().into(),
    };
    file
}

/// The file of one of the bridge's events, which an edit must repeat.
pub(crate) fn file_in(event: &Event) -> Option<Value> {
    let content = Some(event.content()).filter(|it| it["url"].is_string())?;
    let parts = ["msgtype", "filename", "url", "info", "m.mentions"];
    Some(parts.into_iter().map(|name| (String::from(name), content[name].clone())).collect())
}

/// Uploads the file of an event as its sender, and returns what the message's body says of it.
/// It is pending while the file's server has not answered.
pub(crate) async fn from_matrix(cx: &Context, event: &Event) -> Result<Poll<Option<Value>>> {
    let content = event.content();
    let uri = content["url"].as_str().filter(|_| text::is_file(content));
    let fits = number_in(&content["info"]["size"]) <= MEDIA_MAX;
    let Some(uri) = uri.filter(|_| fits) else { return Ok(Poll::Ready(None)) };
    if !has_store(cx).await? {
        return Ok(Poll::Ready(None));
    }

    if let Some((_, file)) = cx.link.waiting_file.take().filter(|it| it.0 == event.id) {
        return Ok(Poll::Ready(Some(file)));
    }

    let measure = if files::server_in(uri) == cx.names.server {
        None
    } else {
        match files::fetch(cx, event, uri).await {
            State::Pending => return Ok(Poll::Pending),
            State::Failed => return Ok(Poll::Ready(None)),
            State::Fetched(measure) => Some(measure),
        }
    };

    let failures = cx.link.failed_fetches.take();
    match copy_from_matrix(cx, event, uri, measure).await {
        Err(failure) if failure.is(Code::HomeserverUnavailable) && failures + 1 >= FETCHES_MAX => {
            Ok(Poll::Ready(None))
        }
        Err(failure) if !failure.is_refusal() => {
            cx.link.failed_fetches.set(failures + u32::from(failure.is(Code::HomeserverUnavailable)));
            Err(failure)
        }
        copied => Ok(Poll::Ready(copied.unwrap_or_default())),
    }
}

/// An edge may have gained a store since the login. Only an edge with a store finds an upload too large.
async fn has_store(cx: &Context) -> Result<bool> {
    if cx.logged_in().await.has_attachments {
        return Ok(true);
    }

    let upload = json!({"size": IMPOSSIBLE_SIZE, "sha256": "0".repeat(64)});
    match cx.command::<Value>(None, "upload", upload).await {
        Err(failure) if failure.temporary && failure.kind() != Some(ErrorCode::UpgradePending) => {
            Err(failure)
        }
        result => Ok(result.is_err_and(|it| it.kind() == Some(ErrorCode::AttachmentTooLarge))),
    }
}

async fn copy_from_matrix(
    cx: &Context,
    event: &Event,
    uri: &str,
    measure: Option<Measure>,
) -> Result<Option<Value>> {
    #[derive(Deserialize)]
    struct Header {
        name: String,
        value: String,
    }
    #[derive(Deserialize)]
    struct Upload {
        attachment: String,
        url: String,
        headers: Vec<Header>,
    }

    let (content, uri) = (event.content(), String::from(uri));
    let Measure { size, sha256 } = match measure {
        Some(measure) => measure,
        None => cx.request(Request::Measure { uri: uri.clone() }).await?,
    };
    let content_type = media_type(&content["info"]["mimetype"]);
    let asked = json!({"size": size, "sha256": sha256, "content_type": content_type});
    let upload = unless_final(cx.command(Some(&event.sender), "upload", asked).await)?;
    let Some(Upload { attachment, url, headers }) = upload else { return Ok(None) };
    let headers = headers.into_iter().map(|it| (it.name, it.value)).collect();
    cx.execute(Request::CopyToStore { uri, url, headers }).await?;
    let name = text::file_name(content.get("filename").unwrap_or(&content["body"]));
    Ok(Some(json!({"id": attachment, "name": name, "type": content_type, "size": size, "sha256": sha256})))
}
