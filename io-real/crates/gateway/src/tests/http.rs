//! HTTP on the client port, byte by byte.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use tigerchat_core::io::{Clients as _, CloseCode, Transport};

use super::super::http::origin::Origins;
use super::super::turn::ClientEvent;
use super::{FRAME_MAX, HANDSHAKE, Harness, head, output, send};

const RPC: &str = "POST /v1/rpc HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}";

/// One response, with its head in lower case.
fn response(client: &mut TcpStream) -> (String, String) {
    let head = head(client).to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    client.read_exact(&mut body).unwrap();
    (head, String::from_utf8(body).unwrap())
}

fn get(target: &str, headers: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nHost: a\r\n{headers}\r\n")
}

#[track_caller]
fn expect(harness: &Harness, request: impl AsRef<[u8]>, status: u16, texts: &[&str]) {
    let (head, body) = response(&mut send(harness.http, request.as_ref()));
    let all = format!("{head}{body}");
    assert_eq!(head.split(' ').nth(1), Some(status.to_string().as_str()), "{all}");
    assert!(texts.iter().all(|text| all.contains(text)), "expected {texts:?} in {all}");
}

#[test]
fn each_mistake_gets_its_status_and_a_numbered_error() {
    let harness = Harness::new(1, |_| {});
    expect(&harness, get("/nothing", ""), 404, &["10009 route_unknown", "date: ", "nosniff"]);
    expect(&harness, get("/", ""), 404, &["10009"]);
    expect(&harness, get("/v1/rpc", ""), 405, &["allow: post\r\n", "10010"]);
    expect(&harness, "DELETE /livez HTTP/1.1\r\nHost: a\r\n\r\n", 405, &["allow: get, head\r\n"]);
    expect(&harness, get("/v1/ws", ""), 426, &["upgrade: websocket", "10011", "Upgrade"]);
    expect(&harness, get("/v1/rooms/a%20b/history", ""), 404, &["13006"]);
    expect(&harness, get("/v1/rooms/%FF/history", ""), 404, &["13006"]);
    expect(&harness, get("/v1/rooms/a/history?from=x", ""), 400, &["10012", "parameter from"]);
    expect(&harness, "GET /livez HTTP/1.1\r\n\r\n", 400, &["10012", "Host"]);
    expect(&harness, get("/livez", "Host: b\r\n"), 400, &["Host"]);
    expect(
        &harness,
        "POST /v1/rpc HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
        400,
        &["chunks"],
    );
    expect(&harness, "POST /v1/rpc HTTP/1.1\r\nHost: a\r\nContent-Length: +2\r\n\r\n{}", 400, &[]);
    expect(&harness, get("/readyz", ""), 503, &["starting"]);
}

#[test]
fn unusual_but_valid_requests_are_served() {
    let harness = Harness::new(1, |_| {});
    expect(&harness, "GET /livez HTTP/1.0\r\n\r\n", 200, &["ok\n"]);
    expect(&harness, get("http://a/livez", ""), 200, &["ok\n"]);
    expect(&harness, b"GET /livez HTTP/1.1\r\nHost: a\r\nUser-Agent: caf\xE9\r\n\r\n", 200, &[]);
    let cookie = |bytes| get("/livez", &format!("Cookie: a={}\r\n", "x".repeat(bytes)));
    expect(&harness, cookie(32_000), 200, &[]);
    expect(&harness, cookie(33_000), 431, &["10012"]);
    expect(&harness, cookie(1 << 20), 431, &[]);
    expect(&harness, get("/livez", &"A: b\r\n".repeat(300)), 431, &[]);

    let mut client =
        send(harness.http, format!("HEAD /livez HTTP/1.1\r\nHost: a\r\n\r\n{}", get("/x", "")).as_bytes());
    assert!(head(&mut client).starts_with("HTTP/1.1 200"));
    assert!(
        head(&mut client).starts_with("HTTP/1.1 404"),
        "no body follows HEAD, and the connection stays open"
    );
}

#[test]
fn only_a_complete_handshake_is_upgraded() {
    let harness = Harness::new(1, |_| {});
    let changed = |old, new| HANDSHAKE.replace(old, new);
    expect(&harness, HANDSHAKE, 101, &["sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="]);
    expect(&harness, changed("HTTP/1.1", "HTTP/1.0"), 426, &[]);
    expect(&harness, changed("Version: 13", "Version: 8"), 426, &["sec-websocket-version: 13"]);
    expect(&harness, changed("dGhlIHNhbXBsZSBub25jZQ==", "x"), 400, &["Sec-WebSocket-Key"]);
    expect(&harness, changed("Connection: Upgrade\r\n", ""), 426, &[]);
    expect(
        &harness,
        changed("Connection: Upgrade", "Connection: keep-alive\r\nConnection: upgrade"),
        101,
        &[],
    );
    let offers = "Host: a\r\nSec-WebSocket-Protocol: x, tigerchat.v1.json\r\nSec-WebSocket-Protocol: y";
    expect(&harness, changed("Host: a", offers), 101, &["sec-websocket-protocol: tigerchat.v1.json\r\n"]);
}

#[test]
fn the_status_is_200_only_if_the_edge_replied() {
    let mut harness = Harness::new(1, |_| {});
    for (body, why, expected) in [
        ("{}", CloseCode::DONE, ["http/1.1 200", "application/json"]),
        ("", CloseCode::DONE, ["http/1.1 503", "retry-after: 1\r\n"]),
        ("{}", CloseCode::GOING_AWAY, ["http/1.1 503", "retry-after: 1\r\n"]),
        ("{}", CloseCode::UNAUTHENTICATED, ["http/1.1 401", "www-authenticate: bearer"]),
        (
            r#"{"error":{"retry_after_ms":2001}}"#,
            CloseCode::RATE_LIMITED,
            ["http/1.1 429", "retry-after: 3\r\n"],
        ),
    ] {
        let (mut client, id) = harness.open(harness.http, RPC.as_bytes());
        // A client that has closed its half still gets the response.
        client.shutdown(Shutdown::Write).unwrap();
        if !body.is_empty() {
            output(&mut harness.gateway, id, body.as_bytes());
        }
        harness.gateway.close(id, why);
        let (head, received) = response(&mut client);
        assert!(expected.iter().all(|text| head.contains(text)), "{why:?}: {head}");
        assert_eq!(received, body);
    }
}

#[test]
fn a_request_reaches_the_edge_with_its_token_and_address() {
    let mut harness = Harness::new(1, |settings| {
        settings.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
        settings.path_prefix = "/chat".into();
    });
    let headers = "authorization: bEARER  t\r\nX-Forwarded-For: 192.0.2.7\r\n";
    for target in ["/v1/rooms/%72/history?limit=2", "/chat/v1/rooms/r/history?limit=2"] {
        let _client = harness.open(harness.http, get(target, headers).as_bytes());
        let (token, address) = (Some(b"t".to_vec()), [192, 0, 2, 7].into());
        let (transport, encoding) = (Transport::Http, Default::default());
        assert_eq!(
            harness.seen[0].1,
            ClientEvent::Opened { transport, token, address, encoding, commands: 1 }
        );
        assert_eq!(harness.texts(), [r#"{"id":1,"history":{"room":"r","limit":2}}"#]);
    }
    expect(&harness, get("/chatter/livez", ""), 404, &[]);
}

#[test]
fn a_chunked_body_is_requested_with_100_continue() {
    let mut harness = Harness::new(1, |_| {});
    let request =
        "POST /v1/rpc HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n";
    let mut client = send(harness.http, request.as_bytes());
    assert_eq!(head(&mut client), "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"1\r\n{\r\n1\r\n}\r\n0\r\n\r\n").unwrap();
    harness.until("the command arrives", |harness| harness.texts() == ["{}"]);

    let long = format!("{request}{:x}\r\n{}\r\n", FRAME_MAX + 1, "x".repeat(FRAME_MAX + 1));
    expect(&harness, long.replace("Expect: 100-continue\r\n", ""), 413, &["11001"]);
    expect(&harness, request.replace("Transfer-Encoding: chunked", "Content-Length: 4097"), 413, &["11001"]);
}

#[test]
fn a_client_that_sends_a_long_body_receives_its_refusal() {
    let harness = Harness::new(1, |_| {});
    for (target, status) in [("/nothing", 404), ("/v1/rpc", 413)] {
        let head = format!("POST {target} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", 16 << 20);
        expect(&harness, head + &"x".repeat(16 << 20), status, &[]);
    }
}

#[test]
fn origins_apply_to_websockets_and_cors() {
    let origins = Origins(vec!["https://app.example.com".parse().unwrap()]);
    let mut harness = Harness::new(1, |settings| settings.origins = origins);
    let from =
        |request: &str, origin| request.replace("Host: a\r\n", &format!("Host: a\r\nOrigin: {origin}\r\n"));
    let preflight = "OPTIONS /v1/rpc HTTP/1.1\r\nHost: a\r\nAccess-Control-Request-Method: POST\r\n\
                     Access-Control-Request-Headers: authorization\r\n\r\n";
    let allowed = "access-control-allow-origin: https://app.example.com\r\n";
    let headers = "access-control-allow-headers: authorization";
    expect(&harness, from(preflight, "https://app.example.com"), 200, &[allowed, headers, "vary: origin"]);
    for request in [preflight, HANDSHAKE, RPC] {
        expect(&harness, from(request, "https://other.example.com"), 403, &["16001"]);
    }
    let (mut client, id) = harness.open(harness.http, from(RPC, "https://app.example.com").as_bytes());
    harness.gateway.close(id, CloseCode::UNAUTHENTICATED);
    assert!(response(&mut client).0.contains(allowed), "a page can read an error too");
    let (head, _) =
        response(&mut send(harness.http, from(&get("/metrics", ""), "https://app.example.com").as_bytes()));
    assert!(head.starts_with("http/1.1 200") && !head.contains("access-control"), "{head}");
    expect(&harness, from(HANDSHAKE, "https://app.example.com"), 101, &[]);
}

#[test]
fn stalled_and_idle_connections_are_closed_but_not_one_that_waits_for_the_edge() {
    let short = Duration::from_millis(500);
    let mut harness =
        Harness::new(1, |settings| (settings.handshake, settings.keep_alive) = (short, 2 * short));
    let (mut waiting, id) = harness.open(harness.http, RPC.as_bytes());
    let stalled = ["", "GET /livez HTTP/1.1\r\nHo", RPC.trim_end_matches('}'), &get("/livez", "")];
    let stalled = stalled.map(|bytes| send(harness.http, bytes.as_bytes()));
    for (mut client, expected) in stalled.into_iter().zip(["", "", "HTTP/1.1 408", "HTTP/1.1 200"]) {
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        assert_eq!(received.get(..12).unwrap_or_default(), expected);
    }
    output(&mut harness.gateway, id, b"{}");
    harness.gateway.close(id, CloseCode::DONE);
    let (head, _) = response(&mut waiting);
    assert!(head.starts_with("http/1.1 200") && !head.contains("connection: close"), "{head}");
}

#[test]
fn a_probe_is_answered_when_silent_sockets_fill_every_slot() {
    // Without displacement, the silent ones would stay for longer than the test waits.
    let mut harness = Harness::new(1, |settings| {
        (settings.sockets_max, settings.handshake) = (8, Duration::from_secs(600));
    });
    let (mut waiting, id) = harness.open(harness.http, RPC.as_bytes());
    let _websockets = [harness.websocket(), harness.websocket()];
    let _silent: Vec<_> = (0..40).map(|_| send(harness.http, b"")).collect();
    expect(&harness, get("/livez", ""), 200, &[]);
    assert!(harness.gateway.slots.open() <= 9);
    harness.gateway.close(id, CloseCode::UNAUTHENTICATED);
    assert!(response(&mut waiting).0.starts_with("http/1.1 401"));
}
