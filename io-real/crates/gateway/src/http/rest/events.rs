//! Server-sent events: one room's subscription as a response that does not end.

use std::convert::Infallible;

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{ACCEPT, CONNECTION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Version};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use tigerchat_core::edge::Encoding;
use tigerchat_runtime::crypto::entropy;
use tokio_stream::StreamExt as _;

use super::command::{self, Members, invalid};
use super::cookie;
use crate::decode::history;
use crate::http::api_error::ApiError;
use crate::http::call::{acting_user, single_header};
use crate::http::routes::Caller;
use crate::http::subscription::{self, Chunk, payloads};
use crate::schema;

pub(super) const PATH: &str = "/v1/rooms/{room}/events";
pub(super) const EVENT_STREAM: &str = "text/event-stream";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// nginx buffers a response without this.
const UNBUFFERED: (&str, &str) = ("x-accel-buffering", "no");
/// A browser waits between these numbers of milliseconds before it reconnects. Each stream gets its own.
const RECONNECT_MS: (u64, u64) = (250, 2_000);

pub(super) async fn follow(
    Extension(mut caller): Extension<Caller>,
    request: Request,
) -> Result<Response, ApiError> {
    let head = request.into_parts().0;
    let from_cookie = caller.token.is_none();
    caller.token = caller.token.or_else(|| cookie::token(&head));
    let (connect, subscribe) = commands(&head)?;
    let delay = RECONNECT_MS.0 + u64::from_le_bytes(entropy()) % (RECONNECT_MS.1 - RECONNECT_MS.0);
    let is_browser = head.headers.get(ACCEPT).is_some_and(|accept| accept == EVENT_STREAM) && from_cookie;
    let reserved = if from_cookie { subscription::reserve(&caller)? } else { None };
    let body = match subscription::open(&caller, Encoding::EventStream, connect, subscribe, reserved).await {
        Ok(chunks) => {
            let first = tokio_stream::once(format!("retry: {delay}\n\n").into_bytes());
            Body::from_stream(first.chain(chunks.map(text)).map(Ok::<_, Infallible>))
        }
        // An `EventSource` never tries again after another status than 200.
        Err(error) if is_browser && error.code.entry().temporary => {
            let delay = delay + error.retry_after_ms().unwrap_or(0);
            [format!("retry: {delay}\n").into_bytes(), text(Err(error))].concat().into()
        }
        Err(error) => return Err(error),
    };
    let mut response = ([(CONTENT_TYPE.as_str(), EVENT_STREAM), UNBUFFERED], body).into_response();
    if head.version <= Version::HTTP_11 {
        caller.client.end_on_input();
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response)
}

fn text(chunk: Chunk) -> Vec<u8> {
    let failure = |error: ApiError| format!("event: error\ndata: {}\n\n", error.details).into_bytes();
    let chunk = match chunk {
        Ok(chunk) => chunk,
        Err(error) => return failure(error),
    };
    let mut out = Vec::with_capacity(chunk.len());
    for payload in payloads(&chunk) {
        match payload {
            Ok(event) => out.extend_from_slice(event),
            Err(error) => out.extend(failure(error)),
        }
    }
    out
}

/// The members of `connect`, and the `subscribe` command. `Last-Event-ID` replaces the start that the URL gives.
fn commands(request: &Parts) -> Result<(Value, Vec<u8>), ApiError> {
    let (mut connect, mut members) =
        (json!({ "as": acting_user(&request.headers)? }), Members::new(schema::method("subscribe")));
    let resumed = single_header(&request.headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty());
    let (mut position, mut since) = (resumed.map(String::from), json!({}));
    let mut counted = None;
    for (name, value) in form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()) {
        match &*name {
            "since" | "last" | "chain" | "cluster" | "epoch" | "counted" if resumed.is_some() => {}
            "chain" | "cluster" | "epoch" => since[&*name] = value.into(),
            "since" => position = Some(value.into()),
            "counted" => counted = Some(value.into_owned()),
            "last" | "thread" | "presence" | "reactions" => members = members.with(&name, Some(value)),
            "markers" | "background" => members.parse(&name, &value)?,
            "as" if !connect["as"].is_null() => return Err(invalid("`as` is given twice")),
            "as" | "floor" => connect[&*name] = value.into(),
            "floors" => {
                connect["floors"] =
                    history::floors(&value).ok_or_else(|| invalid("parameter floors: expected SHARD:OP"))?;
            }
            _ => {}
        }
    }
    if let Some(position) = position {
        let mut parts = position.splitn(4, '-');
        let mut number = || parts.next().map(str::parse::<u64>).transpose();
        let (Ok(seq), Ok(epoch)) = (number(), number()) else {
            return Err(invalid(
                "Last-Event-ID and since: expected the id of an event, or a sequence number",
            ));
        };
        connect["cluster"] = parts.next().into();
        counted = parts.next().map(String::from).or(counted);
        since["seq"] = seq.into();
        epoch.into_iter().for_each(|epoch| since["epoch"] = epoch.into());
        members = members.with("since", Some(since));
    } else if !since["epoch"].is_null() {
        return Err(invalid("parameter epoch: needs `since`"));
    }
    let room = command::path_parameters(PATH, request)?.pop().map(|(_, room)| room);
    Ok((connect, members.with("counted", counted).with("room", room).command(2, b"")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_event_id_replaces_the_counted_of_the_url() {
        for (id, counted) in [("9-2-ff-5", json!("5")), ("9-2-ff", Value::Null)] {
            let request = axum::http::Request::get("/v1/rooms/r/events?reactions=counts&since=3&counted=1");
            let (head, ()) = request.header(LAST_EVENT_ID, id).body(()).unwrap().into_parts();
            let Ok((connect, command)) = commands(&head) else { panic!("{id} was refused") };

            let command: Value = serde_json::from_slice(&command).unwrap();
            assert_eq!(connect["cluster"], "ff");
            assert_eq!(command["subscribe"]["reactions"], "counts");
            assert_eq!(command["subscribe"]["counted"], counted);
        }
    }

    #[test]
    fn an_epoch_is_part_of_the_position() {
        let subscribe = |query: &str| {
            let request = axum::http::Request::get(format!("/v1/rooms/r/events?{query}")).body(()).unwrap();
            commands(&request.into_parts().0)
                .ok()
                .map(|(_, command)| serde_json::from_slice::<Value>(&command).unwrap())
        };
        assert_eq!(
            subscribe("since=4&epoch=9").unwrap()["subscribe"]["since"],
            json!({"seq": 4, "epoch": "9"})
        );
        assert_eq!(subscribe("epoch=9"), None);
    }
}
