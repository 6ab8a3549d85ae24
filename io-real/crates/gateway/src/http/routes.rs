//! The routes of the client port, and the checks that come before all of them.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, Request};
use axum::http::header::{
    ALT_SVC, AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HOST, LINK, LOCATION, ORIGIN, REFERRER_POLICY,
    RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, Version};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::{MethodRouter, any, get, post};
use axum::{Extension, Router};
use tigerchat_core::io::CloseCode;
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};
use tower_service::Service as _;

use super::call::{ACTING, names_user};
use super::connection::Client;
use super::refusal::Refusal;
use super::{Server, Shared, forwarded, grpc, rest, upgrade};
use crate::decode::history;
use crate::settings::Settings;

/// The request line and headers, in bytes. Browsers send the cookies of all ports of a host.
pub(super) const HEAD_MAX: usize = 32 * 1024;
/// Seconds for which a client may assume that HTTP/3 is served.
const ALT_SVC_LIFETIME: u32 = 3_600;
const PREFLIGHT_LIFETIME: Duration = Duration::from_secs(600);

/// Who sent a request, and the settings that apply to it.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) shared: Arc<Shared>,
    pub(super) client: Arc<Client>,
    pub(super) settings: Arc<Settings>,
    pub(super) address: IpAddr,
    pub(super) token: Option<Vec<u8>>,
    /// The connection seems to be a proxy's, which may carry many clients. This grants no right.
    pub(super) is_relayed: bool,
}

pub(super) fn router(shared: &Arc<Shared>) -> Router {
    let only = |allowed, route: MethodRouter| route.fallback(async move || Refusal::Method(allowed));
    // `admit` has refused the origins that are not allowed.
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::mirror_request())
        .allow_methods([Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::PATCH, Method::DELETE])
        // Only the route of events takes a cookie, and only from the origin that set it.
        .allow_credentials(true)
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([RETRY_AFTER, LINK, LOCATION])
        .max_age(PREFLIGHT_LIFETIME);
    Router::new()
        .route("/v1/ws", only("GET", get(upgrade::handshake)))
        .route("/v1/rpc", only("POST", post(rpc)))
        .route("/v1/rooms/{room}/history", only("GET, HEAD", get(room_history)))
        .merge(rest::router())
        .route("/dev/files/{*rest}", any(extra))
        .route_layer(cors)
        .merge(grpc::router(shared))
        .route("/dev/{*rest}", any(extra))
        .route("/", only("GET, HEAD", get(page)))
        .route("/livez", only("GET, HEAD", get(livez)))
        .route("/readyz", only("GET, HEAD", get(readyz)))
        .route("/metrics", only("GET, HEAD", get(metrics)))
        .fallback(async |request: Request| refuse(Refusal::Route, request.headers()))
}

/// A gRPC client would show only the status of an HTTP error, without its number and cause.
fn refuse(refusal: Refusal, request: &HeaderMap) -> Response {
    if grpc::is_call(request) { grpc::refuse(refusal) } else { refusal.into_response() }
}

pub(super) async fn respond(
    mut request: Request,
    client: Arc<Client>,
    server: Arc<Server>,
) -> Result<Response, Infallible> {
    let (shared, settings) = (Arc::clone(&server.shared), server.shared.settings());
    let http3_port =
        shared.http3_port.filter(|_| client.is_tls).map(|port| settings.http3_port.unwrap_or(port));
    client.activity.requested();
    let mut response = match admit(&request, &client, &settings) {
        Ok(()) => {
            if let Some(uri) = without_prefix(request.uri(), &settings.path_prefix) {
                *request.uri_mut() = uri;
            }
            let (peer, headers) = (client.activity.peer, request.headers());
            let address = forwarded::client_address(peer, headers, |hop| settings.trusts(hop));
            let is_relayed = settings.trusts(peer) || forwarded::is_relayed(headers);
            let caller = Caller { shared, client, settings, address, token: bearer(headers), is_relayed };
            request.extensions_mut().insert(caller);
            server.router.clone().call(request).await?
        }
        Err(refusal) => refuse(refusal, request.headers()),
    };
    for (name, value) in
        [(CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (REFERRER_POLICY, "no-referrer")]
    {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    if let Some(port) = http3_port {
        let announcement = format!("h3=\":{port}\"; ma={ALT_SVC_LIFETIME}");
        response.headers_mut().insert(ALT_SVC, announcement.try_into().expect("it is ASCII"));
    }
    Ok(response)
}

fn admit(request: &Request, client: &Client, settings: &Settings) -> Result<(), Refusal> {
    let (headers, uri) = (request.headers(), request.uri());
    let header_bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if header_bytes + uri.path_and_query().map_or(0, |target| target.as_str().len()) > HEAD_MAX {
        return Err(Refusal::HeadTooLarge);
    }
    // Load balancers often probe without TLS, and a probe carries no token.
    let is_probe = matches!(uri.path(), "/livez" | "/readyz" | "/grpc.health.v1.Health/Check");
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

async fn rpc(Extension(caller): Extension<Caller>, request: Request) -> Result<Response, Refusal> {
    if names_user(request.headers(), request.uri()) {
        return Err(Refusal::Acting("the command"));
    }
    let command = caller.read_body(request.into_body(), caller.settings.frame_max).await?.bytes;
    ask_edge(&caller, command).await
}

async fn room_history(
    Extension(caller): Extension<Caller>,
    room: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    if headers.contains_key(ACTING) {
        return Err(Refusal::Acting("the query"));
    }
    let command = history::command(&room.map_err(|_| Refusal::Room)?, &query.unwrap_or_default());
    let command = command.map_err(|invalid| match invalid {
        history::Invalid::Room => Refusal::Room,
        history::Invalid::Parameter { name, expected } => Refusal::Parameter { name, expected },
    })?;
    ask_edge(&caller, command.into_bytes()).await
}

/// Responds with the whole envelope. Only a failure of the request itself has another status than 200.
async fn ask_edge(caller: &Caller, command: Vec<u8>) -> Result<Response, Refusal> {
    let (body, why) = caller.exchange(vec![command]).await?;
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
    Ok((status, headers, Bytes::from_owner(caller.hold_response(body, false)?)).into_response())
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

async fn livez(Extension(caller): Extension<Caller>) -> Response {
    probe(caller.shared.probes.stuck())
}

async fn readyz(Extension(caller): Extension<Caller>) -> Response {
    probe(caller.shared.probes.not_ready())
}

async fn metrics(Extension(caller): Extension<Caller>) -> Result<Response, Refusal> {
    if !caller.settings.serves_metrics {
        return Err(Refusal::Route);
    }
    Ok(caller.shared.probes.metrics().await.into_response())
}

async fn extra(Extension(caller): Extension<Caller>, request: Request) -> Result<Response, Refusal> {
    let (mut head, body) = request.into_parts();
    // They hold the parameters of this route.
    head.extensions.clear();
    let Ok(response) = caller
        .settings
        .extra_routes
        .clone()
        .ok_or(Refusal::Route)?
        .call(Request::from_parts(head, body))
        .await;
    Ok(response)
}
