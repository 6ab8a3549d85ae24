//! The routes of the client port, and the checks that come before all of them.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HOST, ORIGIN, REFERRER_POLICY, RETRY_AFTER, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, Version};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tigerchat_core::io::CloseCode;
use tokio::sync::oneshot;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};
use tower_service::Service as _;

use super::connection::{Buffered, Client};
use super::refusal::Refusal;
use super::{Shared, forwarded, upgrade};
use crate::gateway::decode::history;
use crate::gateway::settings::Settings;
use crate::gateway::{Arrival, ArrivalKind};
use crate::server::admin::METRICS_TYPE;

/// The request line and headers, in bytes. Browsers send the cookies of all ports of a host.
pub(super) const HEAD_MAX: usize = 32 * 1024;
/// Buffered bytes of one connection above which its request bodies are refused, and above which its long responses are.
const BODIES_MAX: usize = 2 << 20;
const RESPONSES_MAX: usize = 4 << 20;
/// The reply to a write is shorter than this, and is never withheld.
const SHORT_RESPONSE: usize = 4096;
const PREFLIGHT_LIFETIME: Duration = Duration::from_secs(600);

/// Who sent a request, and the settings that apply to it.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) client: Arc<Client>,
    pub(super) settings: Arc<Settings>,
    pub(super) address: IpAddr,
    pub(super) token: Option<Vec<u8>>,
}

pub(super) fn router(shared: &Arc<Shared>) -> Router {
    let only =
        |allowed, route: MethodRouter<Arc<Shared>>| route.fallback(async move || Refusal::Method(allowed));
    // `admit` has refused the origins that are not allowed.
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::mirror_request())
        .allow_methods([Method::GET, Method::HEAD, Method::POST])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([RETRY_AFTER])
        .max_age(PREFLIGHT_LIFETIME);
    Router::new()
        .route("/v1/ws", only("GET", get(upgrade::handshake)))
        .route("/v1/rpc", only("POST", post(rpc)))
        .route("/v1/rooms/{room}/history", only("GET, HEAD", get(room_history)))
        .route_layer(cors)
        .route("/", only("GET, HEAD", get(page)))
        .route("/livez", only("GET, HEAD", get(livez)))
        .route("/readyz", only("GET, HEAD", get(readyz)))
        .route("/metrics", only("GET, HEAD", get(metrics)))
        .fallback(async || Refusal::Route)
        .with_state(Arc::clone(shared))
}

pub(super) async fn respond(
    mut request: Request<Incoming>,
    client: Arc<Client>,
    mut router: Router,
    settings: Arc<Settings>,
) -> Result<Response, Infallible> {
    client.activity.requested();
    let mut response = match admit(&request, &client, &settings) {
        Ok(()) => {
            if let Some(uri) = without_prefix(request.uri(), &settings.path_prefix) {
                *request.uri_mut() = uri;
            }
            let (peer, headers) = (client.activity.peer, request.headers());
            let address = forwarded::client_address(peer, headers, |hop| settings.trusts(hop));
            let caller = Caller { client, settings, address, token: bearer(headers) };
            request.extensions_mut().insert(caller);
            router.call(request).await?
        }
        Err(refusal) => refusal.into_response(),
    };
    for (name, value) in
        [(CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (REFERRER_POLICY, "no-referrer")]
    {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

fn admit(request: &Request<Incoming>, client: &Client, settings: &Settings) -> Result<(), Refusal> {
    let (headers, uri) = (request.headers(), request.uri());
    let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if header_bytes + uri.path_and_query().map_or(0, |target| target.as_str().len()) > HEAD_MAX {
        return Err(Refusal::HeadTooLarge);
    }
    // Load balancers often probe without TLS, and a probe carries no token.
    let is_probe = matches!(uri.path(), "/livez" | "/readyz");
    if !client.is_tls && !is_probe && !settings.allows_plaintext(client.activity.peer) {
        return Err(Refusal::Plaintext);
    }
    let host = match (uri.authority(), headers.get_all(HOST).into_iter().collect::<Vec<_>>().as_slice()) {
        (Some(authority), [] | [_]) => authority.to_string(),
        (None, [host]) => Authority::try_from(host.as_bytes()).map_err(|_| Refusal::NoHost)?.to_string(),
        (None, []) if request.version() == Version::HTTP_10 => String::new(),
        _ => return Err(Refusal::NoHost),
    };
    if settings.checks_host && !settings.origins.has_host(&host) {
        return Err(Refusal::Host);
    }
    let is_allowed = |origin: &HeaderValue| settings.origins.allows(origin.as_bytes(), &host);
    if headers.get_all(ORIGIN).into_iter().all(is_allowed) { Ok(()) } else { Err(Refusal::Origin) }
}

fn without_prefix(uri: &Uri, prefix: &str) -> Option<Uri> {
    let rest = uri.path_and_query().filter(|_| !prefix.is_empty())?.as_str().strip_prefix(prefix)?;
    rest.starts_with('/').then(|| rest.parse().ok())?
}

fn bearer(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii().to_vec())
}

async fn rpc(
    State(shared): State<Arc<Shared>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Refusal> {
    let body = tokio::time::timeout(caller.settings.handshake, read_body(body, &caller)).await;
    let command = body.map_err(|_| Refusal::Timeout)??.bytes.clone();
    ask_edge(&shared, caller, command).await
}

async fn read_body(mut body: Body, caller: &Caller) -> Result<Buffered, Refusal> {
    let (mut buffered, limit) = (caller.client.buffer(Vec::new()), caller.settings.frame_max);
    // Before the first read, which is what sends `100 Continue`.
    if body.size_hint().lower() > limit as u64 {
        return Err(Refusal::BodyTooLarge(limit));
    }
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| Refusal::Body)?.into_data() else { continue };
        if buffered.bytes.len() + data.len() > limit {
            return Err(Refusal::BodyTooLarge(limit));
        }
        if caller.client.buffered() > BODIES_MAX {
            return Err(Refusal::Backlog);
        }
        buffered.extend(&data);
    }
    Ok(buffered)
}

async fn room_history(
    State(shared): State<Arc<Shared>>,
    Extension(caller): Extension<Caller>,
    room: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let command = history::command(&room.map_err(|_| Refusal::Room)?, &query.unwrap_or_default());
    let command = command.map_err(|invalid| match invalid {
        history::Invalid::Room => Refusal::Room,
        history::Invalid::Parameter { name, expected } => Refusal::Parameter { name, expected },
    })?;
    ask_edge(&shared, caller, command.into_bytes()).await
}

async fn ask_edge(shared: &Shared, caller: Caller, command: Vec<u8>) -> Result<Response, Refusal> {
    let Caller { client, address, token, .. } = caller;
    let (_busy, (reply, replied)) = (client.activity.busy(), oneshot::channel());
    shared.deliver(Arrival { address, token, kind: ArrivalKind::Request { command, reply } }).await;
    let (body, why) = replied.await.map_err(|_| Refusal::Stopping)?;
    if body.len() > SHORT_RESPONSE && client.buffered() > RESPONSES_MAX {
        return Err(Refusal::Backlog);
    }
    let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
    let status = match why {
        CloseCode::DONE if !body.is_empty() => StatusCode::OK,
        CloseCode::UNAUTHENTICATED => StatusCode::UNAUTHORIZED,
        CloseCode::RATE_LIMITED => StatusCode::TOO_MANY_REQUESTS,
        // The command's outcome is unknown, so the client must retry with the same idempotency key.
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    match status {
        StatusCode::OK => None,
        StatusCode::UNAUTHORIZED => headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")),
        _ => headers.insert(RETRY_AFTER, retry_after_seconds(&body).into()),
    };
    Ok((status, headers, Bytes::from_owner(client.buffer(body))).into_response())
}

fn retry_after_seconds(reply: &[u8]) -> u64 {
    let reply: serde_json::Value = serde_json::from_slice(reply).unwrap_or_default();
    reply["error"]["retry_after_ms"].as_u64().unwrap_or(0).div_ceil(1000).max(1)
}

async fn page(Extension(caller): Extension<Caller>) -> Result<Html<&'static str>, Refusal> {
    caller.settings.page.map(Html).ok_or(Refusal::Route)
}

fn probe(problem: Option<&str>) -> Response {
    match problem {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")).into_response(),
        None => "ok\n".into_response(),
    }
}

async fn livez(State(shared): State<Arc<Shared>>) -> Response {
    probe(shared.report.lock().expect("nothing panics with the lock").stuck())
}

async fn readyz(State(shared): State<Arc<Shared>>) -> Response {
    let report = shared.report.lock().expect("nothing panics with the lock");
    probe(report.stuck().or(report.edge_not_ready))
}

async fn metrics(
    State(shared): State<Arc<Shared>>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, Refusal> {
    if !caller.settings.serves_metrics {
        return Err(Refusal::Route);
    }
    let text = shared.report.lock().expect("nothing panics with the lock").metrics.clone();
    Ok(([(CONTENT_TYPE, METRICS_TYPE)], text).into_response())
}
