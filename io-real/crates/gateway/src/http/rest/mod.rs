//! The REST API. A route is one command, whose members come from the path, the query, the headers and the body.
//!
//! | module | job |
//! |---|---|
//! | `table`, `command` | the routes, and the command that a request stands for |
//! | `paging`, `batch` | `Link` headers, and many messages in one request |
//! | `events`, `cookie` | server-sent events, and how a browser authenticates for them |
//! | `search` | requests for the search service |
//! | `search_shares` | the tenants' shares of those requests |
//! | `openapi` | the OpenAPI document |

mod batch;
mod command;
mod cookie;
mod events;
mod openapi;
mod paging;
mod search;
mod search_shares;
mod table;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::{ALLOW, CONTENT_TYPE, LINK, LOCATION};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter, get, post, put};
use axum::{Extension, Router};
use serde_json::Value;
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;

use self::command::Members;
use self::table::{ROUTES, Route};
use super::api_error::ApiError;
use super::call::result_of;
use super::routes::Caller;

const JSON: &str = "application/json";

pub(super) fn router() -> Router {
    let fixed: [(&str, MethodRouter); _] = [
        (batch::PATH, post(batch::publish)),
        (search::PATH, post(search::ask)),
        (events::PATH, get(events::follow)),
        (cookie::PATH, put(cookie::set).delete(cookie::clear)),
        ("/v1/openapi.json", get(async || ([(CONTENT_TYPE, JSON)], openapi::DOCUMENT.as_str()))),
    ];
    let mut paths = fixed.into_iter().collect_lite_map();
    for route in ROUTES {
        let handler =
            move |Extension(caller): Extension<Caller>, request: Request| serve(route, caller, request);
        let filter = MethodFilter::try_from(route.verb.clone()).expect("a standard method");
        let others = paths.remove(route.path).unwrap_or_default();
        paths.insert(route.path, others.on(filter, handler));
    }
    // axum adds the header `Allow`.
    let refuse =
        async || ApiError::new(ErrorCode::MethodNotAllowed, format_args!("use a method that {ALLOW} lists"));
    paths
        .into_iter()
        .fold(Router::new(), |router, (path, methods)| router.route(path, methods.fallback(refuse)))
}

async fn serve(route: &'static Route, caller: Caller, request: Request) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = caller.read_body(body, caller.settings.frame_max).await?;
    let members = Members::of(route.method(), route.path, &head)?.with_json(route.fixed);
    let frame = caller.call(members.command(1, &body.bytes)?).await?;
    let (_, result) = result_of(&frame).expect("`call` has checked it");
    let is_new = route.creates && !result.contains("\"duplicate\":true");
    let header = match route.command {
        "room_create" => location(result).map(|path| (LOCATION, path)),
        _ => {
            paging::next(route.command, head.uri.query().unwrap_or_default(), result).map(|link| (LINK, link))
        }
    };
    let body = caller.hold_response([result.as_bytes(), b"\n"].concat(), route.verb != Method::GET)?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = (status, [(CONTENT_TYPE, JSON)], Bytes::from_owner(body)).into_response();
    response
        .headers_mut()
        .extend(header.and_then(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?))));
    Ok(response)
}

/// Relative, so that it holds behind any proxy.
fn location(created: &str) -> Option<String> {
    Some(format!("rooms/{}", serde_json::from_str::<Value>(created).ok()?["room"].as_str()?))
}
