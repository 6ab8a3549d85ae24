//! The WebSocket handshake (RFC 6455, section 4.2).

use std::net::IpAddr;

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Version};
use axum::response::Response;
use hyper::upgrade::OnUpgrade;
use tungstenite::error::{Error, ProtocolError};
use tungstenite::handshake::server::create_response_with_body;

use super::refusal::Refusal;
use super::routes::Caller;

/// Subprotocol of the JSON envelope.
const SUBPROTOCOL: &str = "tigerchat.v1.json";

/// An accepted handshake. hyper releases the connection after it has written the response.
#[derive(Debug)]
pub(super) struct Upgrade {
    pub(super) pending: OnUpgrade,
    pub(super) address: IpAddr,
    pub(super) token: Option<Vec<u8>>,
    pub(super) frame_max: usize,
}

pub(super) async fn handshake(
    Extension(caller): Extension<Caller>,
    mut request: Request,
) -> Result<Response, Refusal> {
    let headers = request.headers();
    let offers = lists(headers, SEC_WEBSOCKET_PROTOCOL, |item| item == SUBPROTOCOL.as_bytes());
    let upgrades = lists(headers, UPGRADE, |item| item.eq_ignore_ascii_case(b"websocket"))
        && lists(headers, CONNECTION, |item| item.eq_ignore_ascii_case(b"upgrade"));
    if !upgrades || request.version() != Version::HTTP_11 {
        return Err(Refusal::NotUpgrade);
    }
    // tungstenite reads only the first line of each.
    request.headers_mut().insert(UPGRADE, HeaderValue::from_static("websocket"));
    request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    let mut response = create_response_with_body(&request, Body::empty).map_err(|error| match error {
        Error::Protocol(ProtocolError::WrongHttpMethod) => Refusal::NotUpgrade,
        Error::Protocol(ProtocolError::MissingSecWebSocketVersionHeader) => Refusal::WebSocketVersion,
        _ => Refusal::WebSocketKey,
    })?;
    if offers {
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
    }
    let Caller { client, settings, address, token } = caller;
    let upgrade =
        Upgrade { pending: hyper::upgrade::on(&mut request), address, token, frame_max: settings.frame_max };
    *client.upgrade.lock().expect("nothing panics with the lock") = Some(upgrade);
    Ok(response)
}

/// Whether any line of a comma-separated header has a wanted item.
fn lists(headers: &HeaderMap, name: HeaderName, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
    let mut items =
        headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    items.any(|item| is_wanted(item.trim_ascii()))
}
