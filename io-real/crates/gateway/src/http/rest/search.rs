//! `POST /v1/search`, which the search service answers. So a client needs one address, and the edge's limits apply.

use std::sync::atomic::Ordering;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::net::search::TIMEOUT;

use super::JSON;
use super::command::{Members, invalid};
use super::search_shares::SearchSlot;
use crate::http::api_error::ApiError;
use crate::http::call::{ACTING, acting_user};
use crate::http::routes::Caller;
use crate::monitoring::{SEARCH_FAILS, count_http_refusal};
use crate::schema;

pub(super) const PATH: &str = "/v1/search";

pub(super) async fn ask(
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = caller.read_body(body, caller.settings.frame_max).await?;
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(invalid("search takes its members in the body, and no parameter"));
    }
    let whoami = Members::new(schema::method("whoami")).with("as", acting_user(&head.headers)?);
    let identity = caller.call(whoami.command(1, &[])?).await?;
    let tenant = tenant_in(&identity).ok_or(ErrorCode::Internal)?;

    let cause =
        "this edge has no search service: its operator must run tigerchat-search, and set `search.url`";
    let service =
        caller.settings.search.clone().ok_or_else(|| ApiError::new(ErrorCode::Unsupported, cause))?;
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(JSON))]);
    for name in [AUTHORIZATION, ACTING] {
        headers.extend(head.headers.get(&name).map(|value| (name, value.clone())));
    }
    let _busy = caller.client.activity.busy();
    let slot = tokio::time::timeout(TIMEOUT, SearchSlot::take(tenant)).await.map_err(|_| unavailable())?;
    let asking = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        service.ask(headers, &body.bytes)
    });
    let answer = asking.await.map_err(|_| unavailable())?;
    let answer = answer.map(|it| it.map_err(|error| ApiError::in_json(&error).unwrap_or_else(unavailable)));

    let failure = match &answer {
        Err(error) => Some(error.to_string()),
        Ok(Err(error)) if error.code == ErrorCode::SearchUnavailable => {
            Some("the service cannot search".into())
        }
        Ok(_) => None,
    };
    match (SEARCH_FAILS.swap(failure.is_some(), Ordering::Relaxed), failure) {
        (false, Some(cause)) => tracing::warn!("{}: {cause}", ErrorCode::SearchUnavailable),
        (true, None) => tracing::info!("the search service answers again"),
        _ => {}
    }

    let result = answer.map_err(|_| unavailable())??;
    Ok(([(CONTENT_TYPE, JSON)], Bytes::from_owner(caller.hold_response(result, false)?)).into_response())
}

/// The tenant's id in a reply to `whoami`.
fn tenant_in(frame: &[u8]) -> Option<u64> {
    serde_json::from_slice::<Value>(frame).ok()?["whoami"]["tenant"].as_u64()
}

fn unavailable() -> ApiError {
    count_http_refusal(ErrorCode::SearchUnavailable);
    ErrorCode::SearchUnavailable.into()
}
