//! Tests of JSON commands with small mistakes, and with valid but unusual spellings.

use crate::support::gateway::Harness;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

/// A harness in which `general` has three messages, and a client that is not subscribed.
fn harness() -> (Harness, ConnectionId) {
    let mut harness = Harness::new();
    let bob = harness.client(1, 2, "bob");
    (1..=3).for_each(|number| harness.publish(1, bob, 9, &harness.key(number), "x"));
    let ada = harness.open(0, 1, Transport::WebSocket);
    harness.ask(0, ada, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
    (harness, ada)
}

#[test]
fn a_mistake_is_answered_under_its_id_and_names_the_member() {
    let (mut harness, ada) = harness();
    for (method, member) in [
        (r#""room_open":{}"#, "room"),
        (r#""room_open":{"room":7}"#, "room"),
        (r#""room_open":{"room":"\ud800"}"#, "room"),
        (r#""room_open":{"room":"a","room":"b"}"#, "room"),
        (r#""room_open":"general""#, "room_open"),
        (r#""room_open":["general"]"#, "room_open"),
        (r#""history":{"room":"general","before":-1}"#, "before"),
        (r#""history":{"room":"general","limit":"many"}"#, "limit"),
        (r#""history":{"room":"general","sinceTime":"1"}"#, "since_time"),
        (r#""history":{"room":"general","consistency":1}"#, "consistency"),
        (r#""subscribe":{"room":"general","since":"3"}"#, "since"),
        (r#""subscribe":{"room":"general","since":{}}"#, "seq"),
        (r#""subscribe":{"room":"general","presence":"all"}"#, "presence"),
        (r#""erase":{"room":"general"}"#, "seq"),
        (r#""connect":{"token":5}"#, "token"),
        (r#""publish":{"room":"general","body":1,"key":5}"#, "key"),
        (r#""publish":{"room":"general","body":1,"expectSeq":"0"}"#, "expect_seq"),
        (r#""epoch":3,"publish":{"room":"general","body":1}"#, "epoch"),
        (r#""publish":{"room":"general","body":1,"users":["bob"]}"#, "users"),
        (r#""member_set":{"room":"general","user":"eve","remove":true}"#, "remove"),
        (r#""member_remove":{"room":"general","user":"eve","role":"banned"}"#, "role"),
        (r#""member_remove":{"room":"general","user":"eve","role":"member","muted":true}"#, "muted"),
        (r#""erase":{"room":"general","seq":1,"emoji":"x"}"#, "emoji"),
        (r#""revoke":{"user":"bob","before":5}"#, "before"),
        (r#""members":{"room":"general","role":"banned"}"#, "role"),
        (r#""rooms":{"kind":"direct"}"#, "kind"),
        (r#""signal":{"room":"general","body":1,"epoch":3}"#, "epoch"),
        (r#""room_open":{"room":"other"},"publish":{"room":"general","body":1}"#, "publish"),
    ] {
        for frame in [format!(r#"{{"id":3,{method}}}"#), format!(r#"{{{method},"id":3}}"#)] {
            let reply = harness.ask(0, ada, &frame);
            assert!(reply.starts_with(r#"{"id":3,"error":{"code":10001,"#), "{frame}: {reply}");
            assert!(reply.ends_with(&format!(r#""member":"{member}"}}}}"#)), "{frame}: {reply}");
        }
    }
    assert!(harness.ask(0, ada, r#"{"ping":1e999,"id":3}"#).starts_with(r#"{"id":3,"error":{"code":10001,"#));
    let page = harness.ask(0, ada, r#"{"id":4,"history":{"room":"general"}}"#);
    assert!(page.contains(r#""head":"3""#), "nothing was published: {page}");
    assert!(harness.ask(0, ada, r#"{"id":5,"history":{"room":"other"}}"#).contains("13001"));
}

#[test]
fn a_frame_without_a_usable_id_is_malformed() {
    let (mut harness, ada) = harness();
    for frame in [
        "[7,null,{}]",
        "[7]",
        r#"{"id":"7","ping":{}}"#,
        r#"{"id":1.5,"ping":{}}"#,
        r#"{"id":12"#,
        r#"{"whoami":{}}"#,
    ] {
        let reply = harness.ask(0, ada, frame);
        assert!(reply.starts_with(r#"{"error":{"code":10001,"#), "{frame}: {reply}");
    }
}

#[test]
fn every_valid_spelling_is_understood() {
    let (mut harness, ada) = harness();
    for (frame, expected) in [
        (r#"{"id":9007199254740991,"ping":{}}"#, r#"{"id":9007199254740991,"ping":{}}"#),
        (
            r#"{"id":1798270275686,"room_open":{"room":"team\u003ared"}}"#,
            r#"{"id":1798270275686,"room_open":"#,
        ),
        (r#"{"id":3,"history":{"room":"team:red"}}"#, r#""messages":[]"#),
        (r#"{"id":3,"room_open":{"room":"caf\u00e9"}}"#, r#"{"id":3,"error":{"code":13006,"#),
        (r#"{"id":3,"room_open":{"room":"a\/b"}}"#, r#"{"id":3,"error":{"code":13006,"#),
        (r#"{"\u0069d":3,"ping":[],"publish":null,"trace":[1]}"#, r#"{"id":3,"ping":{}}"#),
        (
            r#"{"id":3,"history":{"room":"general","before":3,"limit":"1","floor":1,"from":null}}"#,
            r#"[{"seq":"2""#,
        ),
        (r#"{"id":3,"publish":{"room":"general","body":null,"parent":1,"expect_seq":3}}"#, r#"{"seq":"4""#),
        (r#"{"id":3,"history":{"room":"general","from":4}}"#, r#""body":null"#),
        (r#"{"id":3,"erase":{"room":"general","seq":4}}"#, r#"{"id":3,"erase":{"seq":"5""#),
        (
            r#"{"id":3,"publish":{"room":"general","body":{"a":1,"a":2}}}"#,
            r#"{"id":3,"error":{"code":15006,"#,
        ),
        (r#"{"id":3,"subscribe":{"room":"general","since":{"seq":4}}}"#, r#""next":"5""#),
    ] {
        let reply = harness.ask(0, ada, frame);
        assert!(reply.contains(expected), "{frame}: {reply}");
    }
    assert_eq!(harness.ask(0, ada, " { } "), "", "a heartbeat");
}

#[test]
fn the_edge_makes_a_key_for_a_publish_without_one() {
    let (mut harness, _) = harness();
    for seq in [4, 5] {
        let (connection, token) = (ConnectionId(10 + seq), Some(&b"secret"[..]));
        harness.turn(0, Some(EdgeEvent::Opened { connection, transport: Transport::Http, token }));
        harness.send(0, connection, r#"{"id":1,"publish":{"room":"general","body":{"text":"hi"}}}"#);
        harness.pass(5);
        assert!(harness.lines(connection)[0].starts_with(&format!(r#"{{"id":1,"publish":{{"seq":"{seq}""#)));
    }
}

#[test]
fn the_error_for_a_random_key_says_that_keys_begin_with_a_time() {
    let (mut harness, ada) = harness();
    for (key, code) in
        [("9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d", 13004), ("001deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d", 13003)]
    {
        let reply = harness.ask(
            0,
            ada,
            &format!(r#"{{"id":3,"publish":{{"room":"general","key":"{key}","body":1}}}}"#),
        );
        assert!([&code.to_string(), "UUIDv7", "UUIDv4"].iter().all(|part| reply.contains(part)), "{reply}");
    }
}

#[test]
fn a_position_beyond_the_head_names_the_head() {
    let (mut harness, ada) = harness();
    for _ in 0..2 {
        harness.ask(0, ada, r#"{"id":3,"publish":{"room":"general","body":1,"parent":"1"}}"#);
    }
    for (members, head) in [(r#""from":"11""#, 5), (r#""around":"11""#, 5), (r#""thread":"1","from":"9""#, 2)]
    {
        let reply = harness.ask(0, ada, &format!(r#"{{"id":3,"history":{{"room":"general",{members}}}}}"#));
        assert!(reply.contains("14003") && reply.contains(&format!(r#""seq":"{head}""#)), "{reply}");
    }
}

#[test]
fn an_unfit_demo_name_is_refused_with_its_cause() {
    let mut harness = Harness::new();
    let client = harness.open(0, 1, Transport::WebSocket);
    for (name, cause) in [
        ("李".repeat(86), "longer than 255 bytes"),
        ("ada\u{3164}".into(), "invisible"),
        ("\u{2800}".into(), "invisible"),
        (String::new(), "empty"),
    ] {
        let reply = harness.ask(0, client, &format!(r#"{{"id":1,"connect":{{"token":"demo:{name}"}}}}"#));
        assert!(reply.contains("10005") && reply.contains(cause), "{reply}");
    }
}
