//! `POST /v1/search`, which the search service answers. So a client needs one address, and the edge's limits apply.

use std::sync::atomic::Ordering;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse as _, Response};
use tigerchat_core::errors::ErrorCode;
use tigerchat_runtime::net::search::{REQUESTS_MAX, TIMEOUT};
use tokio::sync::Semaphore;

use super::JSON;
use super::command::{Members, invalid};
use crate::http::api_error::ApiError;
use crate::http::call::{ACTING, acting_user};
use crate::http::routes::Caller;
use crate::monitoring::{SEARCH_FAILS, count_http_refusal};
use crate::schema;

pub(super) const PATH: &str = "/v1/search";

static THREADS: Semaphore = Semaphore::const_new(REQUESTS_MAX);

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
    caller.call(whoami.command(1, &[])?).await?;
    let cause =
        "this edge has no search service: its operator must run tigerchat-search, and set `search.url`";
    let service =
        caller.settings.search.clone().ok_or_else(|| ApiError::new(ErrorCode::Unsupported, cause))?;
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(JSON))]);
    for name in [AUTHORIZATION, ACTING] {
        headers.extend(head.headers.get(&name).map(|value| (name, value.clone())));
    }
    let _busy = caller.client.activity.busy();
    let permit = tokio::time::timeout(TIMEOUT, THREADS.acquire()).await.map_err(|_| unavailable())?;
    let asking = tokio::task::spawn_blocking(move || {
        let _permit = permit;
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

fn unavailable() -> ApiError {
    count_http_refusal(ErrorCode::SearchUnavailable);
    ErrorCode::SearchUnavailable.into()
}
