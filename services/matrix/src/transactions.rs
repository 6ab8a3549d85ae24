//! The API that the homeserver calls.
//!
//! Invariant: nothing is read before the token has been checked, and a transaction is answered only after its commit.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, Response};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use subtle::ConstantTimeEq as _;
use tigerchat_service::http;
use tokio::net::TcpListener;

use crate::config::Secret;
use crate::service::Service;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Synapse sends up to 100 events, of up to 64 KiB each and as much again of their previous content.
const TRANSACTION_MAX: usize = 16 << 20;

#[derive(Deserialize)]
struct Transaction<'a> {
    #[serde(borrow)]
    events: Vec<&'a RawValue>,
}

fn success() -> Response<String> {
    http::response(200, "application/json", "{}")
}

fn refusal(status: u16, errcode: &str, error: &str) -> Response<String> {
    http::response(status, "application/json", json!({"errcode": errcode, "error": error}).to_string())
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Receiver<'a> {
    Bridge(&'a Service<'a>),
    /// It answers only pings, and notes that one has come.
    Check(&'a Cell<bool>),
}

pub(crate) async fn serve(listener: &TcpListener, token: &Secret, receiver: Receiver<'_>) -> Infallible {
    http::serve_requests(listener, TIMEOUT, async |request| answer(request, token, receiver).await).await
}

async fn answer(request: Request<Incoming>, token: &Secret, receiver: Receiver<'_>) -> Response<String> {
    let service = if let Receiver::Bridge(service) = receiver { Some(service) } else { None };
    let given = request.headers().get(AUTHORIZATION).and_then(|it| it.as_bytes().strip_prefix(b"Bearer "));
    if !given.is_some_and(|it| it.ct_eq(token.0.as_bytes()).into()) {
        let count = service.map_or(0, |it| it.unauthorized.replace(it.unauthorized.get() + 1) + 1);
        // Anyone who reaches the port can cause this line.
        if count.is_power_of_two() {
            tracing::warn!(count, "a request without the right hs_token was refused");
        }
        let (status, errcode) = if given.is_some() { (403, "M_FORBIDDEN") } else { (401, "M_UNAUTHORIZED") };
        return refusal(status, errcode, "expected the hs_token of the registration, as a bearer token");
    }
    let route = request.uri().path().split_once("/_matrix/app/v1/").map_or("", |it| it.1);
    match (request.method(), route.split('/').next().unwrap_or_default(), service) {
        (&Method::POST, "ping", _) => {
            if let Receiver::Check(was_pinged) = receiver {
                was_pinged.set(true);
            }
            success()
        }
        (&Method::PUT, "transactions", Some(service)) => transaction(request.into_body(), service).await,
        (&Method::PUT, "transactions", None) => refusal(503, "M_UNKNOWN", "the bridge is not running"),
        (&Method::GET, "users" | "rooms", _) => {
            refusal(404, "M_NOT_FOUND", "the bridge creates nothing on request")
        }
        (_, "ping" | "transactions" | "users" | "rooms", _) => refusal(405, "M_UNRECOGNIZED", "wrong method"),
        _ => refusal(404, "M_UNRECOGNIZED", "unknown route"),
    }
}

async fn transaction(mut body: Incoming, service: &Service<'_>) -> Response<String> {
    let (mut bytes, mut size) = (Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return refusal(400, "M_UNKNOWN", "the body is incomplete") };
        let data = frame.data_ref().map_or(&[][..], |it| it);
        size += data.len();
        if size <= TRANSACTION_MAX {
            bytes.extend_from_slice(data);
        }
    }
    // The homeserver would repeat a refused transaction forever, and send no other.
    if size > TRANSACTION_MAX {
        tracing::warn!(size, "a transaction is too large, so its events are read from the rooms");
        service.update(|bridge| bridge.unreadable_transaction());
        return success();
    }
    let Ok(Transaction { events }) = serde_json::from_slice(&bytes) else {
        tracing::warn!("a malformed transaction was refused");
        service.update(|bridge| bridge.unreadable_transaction());
        return refusal(400, "M_BAD_JSON", "expected an object with a list of events");
    };
    let count = service.update(|bridge| events.iter().filter(|it| !bridge.event(it.get())).count());
    if count > 0 {
        tracing::warn!(count, "malformed events of a transaction are ignored");
    }
    service.commit().map_or_else(|_| refusal(500, "M_UNKNOWN", "the database has failed"), |()| success())
}
