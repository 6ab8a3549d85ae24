//! Many `publish` commands in one request. They are sent in order, and each succeeds or fails alone.

use std::fmt::Write as _;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::CloseCode;

use super::command::{self, IDEMPOTENCY_KEY, Members};
use crate::http::api_error::ApiError;
use crate::http::call::result_of;
use crate::http::routes::Caller;
use crate::schema;

pub(super) const PATH: &str = "/v1/messages";
pub(super) const MESSAGES_MAX: usize = 500;
const BYTES_MAX: usize = 1 << 20;

/// Ignoring another member, such as `as`, could publish under the wrong name.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch<'a> {
    #[serde(borrow)]
    messages: Vec<&'a RawValue>,
}

#[derive(Deserialize)]
struct Keys {
    key: Option<IgnoredAny>,
    idempotency_key: Option<IgnoredAny>,
}

pub(super) async fn publish(
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, ApiError> {
    caller.require_token()?;
    let (mut head, body) = request.into_parts();
    let body = caller.read_body(body, BYTES_MAX).await?;
    let key = command::idempotency_key(&head)?.map(String::from);
    head.headers.remove(IDEMPOTENCY_KEY);
    let commands =
        commands(&Members::of(schema::method("publish"), PATH, &head)?, key.as_deref(), &body.bytes)?;
    let count = commands.len();
    let (replies, why) = caller.exchange(commands).await?;
    // The token or the connection was refused.
    if why == CloseCode::UNAUTHENTICATED || replies.starts_with(b"{\"error\"") {
        return Err(ApiError::of_frame(replies.split(|byte| *byte == b'\n').next().unwrap_or_default()));
    }
    let body = caller.hold_response(results(&replies, count).into_bytes(), true)?;
    Ok(([(CONTENT_TYPE, super::JSON)], Bytes::from_owner(body)).into_response())
}

/// A message without a key gets one from the request's key and its index.
fn commands(common: &Members, key: Option<&str>, body: &[u8]) -> Result<Vec<Vec<u8>>, ApiError> {
    let batch = serde_json::from_str::<Batch<'_>>(command::object(body)?.unwrap_or_default()).ok();
    let is_valid = |batch: &Batch<'_>| {
        (1..=MESSAGES_MAX).contains(&batch.messages.len())
            && batch.messages.iter().all(|it| it.get().starts_with('{'))
    };
    let cause = format!("the request body must have only `messages`, a list of 1 to {MESSAGES_MAX} objects");
    let batch = batch.filter(is_valid).ok_or_else(|| ApiError::new(ErrorCode::Malformed, cause))?;
    let command = |(at, message): (usize, &&RawValue)| {
        let lacks_key = |_: &&str| {
            matches!(serde_json::from_str(message.get()), Ok(Keys { key: None, idempotency_key: None }))
        };
        let derived = key.filter(lacks_key).map(|key| format!("{key}/{at}"));
        common.clone().with("idempotency_key", derived).command(at + 1, message.get().as_bytes())
    };
    batch.messages.iter().enumerate().map(command).collect()
}

/// The response body: for each message its status, and its `result` or `error`.
fn results(replies: &[u8], count: usize) -> String {
    let mut by_index = vec![&b""[..]; count];
    for reply in replies.split_inclusive(|byte| *byte == b'\n') {
        let id = str::from_utf8(reply)
            .ok()
            .and_then(|reply| reply.strip_prefix("{\"id\":")?.split_once(',')?.0.parse::<usize>().ok());
        id.and_then(|id| by_index.get_mut(id.wrapping_sub(1))).into_iter().for_each(|slot| *slot = reply);
    }
    let (mut items, mut failed) = (String::new(), 0);
    for reply in by_index {
        let _ = match result_of(reply) {
            Some((_, result)) => {
                let status = if result.contains("\"duplicate\":true") { 200 } else { 201 };
                write!(items, r#"{{"status":{status},"result":{result}}},"#)
            }
            None => {
                let error = ApiError::of_frame(reply);
                failed += 1;
                write!(items, r#"{{"status":{},"error":{}}},"#, error.status().as_u16(), error.details)
            }
        };
    }
    format!("{{\"failed\":{failed},\"results\":[{}]}}\n", items.trim_end_matches(','))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_in_the_order_of_the_request_and_a_missing_one_is_unknown() {
        let replies = b"{\"id\":2,\"error\":{\"code\":13001}}\n{\"id\":1,\"publish\":{\"seq\":\"4\"}}\n{\"id\":3,\"publ";
        let body: serde_json::Value = serde_json::from_str(&results(replies, 4)).unwrap();
        let statuses: Vec<_> =
            body["results"].as_array().unwrap().iter().map(|item| item["status"].clone()).collect();
        assert_eq!((statuses, &body["failed"]), ([201, 404, 503, 503].map(Into::into).into(), &3.into()));
        assert_eq!(body["results"][3]["error"]["name"], "outcome_unknown");
    }
}
