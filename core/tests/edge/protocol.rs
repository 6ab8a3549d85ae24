//! Tests of the client protocol, one behavior each, with real client bytes and a real shard.

use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{Harness, seqs};
use tigerchat_core::io::*;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{ConnectionId, ReplicaId};

#[test]
fn a_publish_is_acknowledged_and_reaches_subscribers_of_both_edges_once() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    let line = harness.open(1, 3, Transport::Line);
    harness.send(1, line, "join general");
    harness.pass(5);
    let key = harness.key(7);
    harness.publish(0, ada, 9, &key, "hello");
    harness.pass(5);
    let to_ada = harness.frames(ada);
    let acks: Vec<_> =
        to_ada.iter().filter(|frame| frame.starts_with(r#"{"id":9,"publish":{"seq":"1""#)).collect();
    assert_eq!(acks.len(), 1, "{to_ada:?}");
    assert_eq!(seqs(&to_ada), [1]);
    assert_eq!(seqs(&harness.frames(bob)), [1]);
    assert!(harness.lines(line).contains(&"[general #1] ada: hello".to_string()));
}

#[test]
fn h43_a_retry_through_another_edge_yields_the_first_result() {
    let mut harness = Harness::new();
    let (ada, again) = (harness.client(0, 1, "ada"), harness.client(1, 2, "ada"));
    let key = harness.key(1);
    harness.publish(0, ada, 9, &key, "once");
    harness.publish(1, again, 4, &key, "once");
    harness.publish(1, again, 5, &key, "other");
    harness.pass(5);
    let frames = harness.frames(again);
    assert!(
        frames.iter().any(|frame| frame.starts_with(r#"{"id":4,"publish":{"seq":"1""#)
            && frame.contains("\"duplicate\":true"))
    );
    assert!(frames.iter().any(
        |frame| frame.starts_with(r#"{"id":5,"error":{"code":13002"#) && frame.contains("\"seq\":\"1\"")
    ));
    assert_eq!(seqs(&frames), [1], "delivered once");
}

#[test]
fn h51_subscribers_miss_nothing_when_the_primary_dies() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    let mut seen = Vec::new();
    for number in 0..60 {
        if number == 30 {
            harness.cluster.crash(0);
        }
        let key = harness.key(number);
        harness.publish(0, ada, number + 10, &key, "x");
        harness.pass(3);
        seen.extend(seqs(&harness.frames(bob)));
    }
    harness.pass(3000);
    seen.extend(seqs(&harness.frames(bob)));
    assert_eq!(seen, (1..=60).collect::<Vec<_>>());
    let acks = harness.frames(ada).iter().filter(|frame| frame.contains(r#""publish":{"seq""#)).count();
    assert!(acks >= 30, "those in flight at the crash are acknowledged too");
}

#[test]
fn h50_pipelined_publishes_of_one_connection_commit_in_the_order_sent() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    for number in 0..200_u32 {
        let key = harness.key(number);
        let text = format!(
            r#"{{"id":{},"publish":{{"room":"general","key":"{key}","body":{number}}}}}"#,
            number + 10
        );
        harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    harness.pass(200);
    let frames = harness.frames(ada);
    for number in 0..200_u32 {
        let ack = format!(r#"{{"id":{},"publish":{{"seq":"{}""#, number + 10, number + 1);
        assert!(frames.iter().any(|frame| frame.starts_with(&ack)), "{number}");
    }
}

#[test]
fn h52_history_and_live_stream_join_without_gap_or_duplicate_wherever_a_subscription_begins() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    for number in 0..150 {
        let key = harness.key(number);
        harness.publish(0, ada, number + 10, &key, "x");
    }
    for (id, since, first) in [(10, r#","since":{"seq":"20"}"#, 21), (11, r#","last":7"#, 144), (12, "", 151)]
    {
        let late = harness.open(1, id, Transport::WebSocket);
        harness.send(1, late, r#"{"id":1,"connect":{"token":"demo:late"}}"#);
        harness.send(1, late, &format!(r#"{{"id":2,"subscribe":{{"room":"general"{since}}}}}"#));
        // Published while the first pages are in flight.
        let key = harness.key(1000 + id as u32);
        harness.publish(0, ada, 999, &key, "x");
        harness.pass(50);
        let frames = harness.frames(late);
        let head = 150 + id - 9;
        let got = seqs(&frames);
        assert_eq!(got.last(), Some(&head), "{frames:?}");
        let begins = got[0];
        assert!(begins == first || since.is_empty() || id == 11 && begins >= first, "{got:?}");
        assert_eq!(got, (begins..=head).collect::<Vec<_>>());
    }
}

#[test]
fn h52_reads_are_monotonic_across_a_reconnect() {
    let mut harness = Harness::new();
    harness.client(0, 1, "ada");
    let late = harness.open(1, 2, Transport::WebSocket);
    let floor = u64::MAX;
    harness.send(1, late, &format!(r#"{{"id":1,"connect":{{"token":"demo:late","floor":"{floor}"}}}}"#));
    harness.send(1, late, r#"{"id":2,"history":{"room":"general"}}"#);
    harness.pass(500);
    let answered = |frames: &[String]| frames.iter().any(|frame| frame.starts_with(r#"{"id":2,"#));
    assert!(!answered(&harness.frames(late)), "no replica has come so far");
    let here = harness.open(1, 3, Transport::WebSocket);
    harness.send(1, here, r#"{"id":1,"connect":{"token":"demo:late","floor":"1"}}"#);
    harness.send(1, here, r#"{"id":2,"history":{"room":"general"}}"#);
    harness.pass(500);
    assert!(answered(&harness.frames(here)));
}

#[test]
fn h48_reads_are_monotonic_over_http_and_lines() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let key = harness.key(1);
    harness.publish(0, ada, 9, &key, "x");
    let mut id = 10;
    // The edge's HTTP response to a read with this floor.
    let mut http = |harness: &mut Harness, what: &str, floor: u64| {
        id += 1;
        let (connection, token) = (ConnectionId(id), Some(&b"demo:bob"[..]));
        harness.turn(1, Some(EdgeEvent::Opened { connection, transport: Transport::Http, token }));
        harness.send(
            1,
            connection,
            &format!(r#"{{"id":1,"{what}":{{"room":"general","floor":"{floor}"}}}}"#),
        );
        harness.pass(500);
        harness.lines(connection)
    };
    for what in ["history", "presence"] {
        assert_eq!(http(&mut harness, what, u64::MAX), Vec::<String>::new(), "no replica has come so far");
        let answer = http(&mut harness, what, 1);
        assert!(answer[0].starts_with(&format!(r#"{{"id":1,"{what}":"#)), "{answer:?}");
    }

    let before = harness.open(0, 2, Transport::Line);
    for line in ["login demo:bob", "join general", "floor"] {
        harness.send(0, before, line);
        harness.pass(5);
    }
    let lines = harness.lines(before);
    let floor = lines.iter().find_map(|line| line.strip_prefix("* floor ")?.split(':').next());
    let floor: u64 = floor.expect("told").parse().unwrap();
    assert!(floor > 0, "{lines:?}");
    for (id, floor, is_shown) in [(3, floor, true), (4, u64::MAX, false)] {
        let line = harness.open(1, id, Transport::Line);
        harness.send(1, line, &format!("login demo:bob {floor}"));
        harness.send(1, line, "join general");
        harness.send(1, line, "history");
        harness.pass(500);
        let lines = harness.lines(line);
        assert_eq!(lines.iter().any(|line| line.contains("ada: ")), is_shown, "{lines:?}");
    }
}

#[test]
fn h48_an_unreachable_floor_blocks_no_other_query() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let floor = u64::MAX;
    harness.send(0, ada, &format!(r#"{{"id":2,"history":{{"room":"general","floor":"{floor}"}}}}"#));
    harness.send(0, ada, r#"{"id":3,"history":{"room":"general"}}"#);
    harness.send(0, ada, r#"{"id":4,"presence":{"room":"general"}}"#);
    harness.pass(500);
    let frames = harness.frames(ada);
    let answered = |id: u32| frames.iter().any(|frame| frame.starts_with(&format!(r#"{{"id":{id},"#)));
    assert_eq!([2, 3, 4].map(answered), [false, true, true], "{frames:?}");
}

#[test]
fn h55_a_stalled_client_loses_nothing_and_blocks_no_other() {
    let mut harness = Harness::new();
    let (ada, slow) = (harness.client(0, 1, "ada"), harness.client(0, 2, "slow"));
    harness.stuck.push(slow);
    for number in 0..300 {
        let key = harness.key(number);
        harness.publish(0, ada, number + 10, &key, "xxxxxxxxxxxxxxxxxxxx");
    }
    harness.pass(20);
    assert_eq!(seqs(&harness.frames(ada)).len(), 300);
    let held = harness.read.get(&slow).map_or(0, Vec::len);
    assert!(held < 16 * 1024, "a budget of 4 KiB, and what was under way: {held}");
    harness.stuck.clear();
    let mut got = Vec::new();
    harness.turn(0, Some(EdgeEvent::Drained { connection: slow, bytes: held }));
    for _ in 0..100 {
        harness.pass(2);
        got.extend(seqs(&harness.frames(slow)));
    }
    assert_eq!(got, (1..=300).collect::<Vec<_>>());
}

/// The client requests pages as fast as it can and reads none. It is refused first, and closed if it continues.
#[test]
fn h55_a_client_that_asks_and_never_reads_is_refused_and_then_closed() {
    let mut harness = Harness::new();
    let (ada, greedy) = (harness.client(0, 1, "ada"), harness.client(0, 2, "greedy"));
    for number in 0..20 {
        let key = harness.key(number);
        harness.publish(0, ada, number + 10, &key, "xxxxxxxxxxxxxxxxxxxx");
    }
    harness.pass(20);
    let _read = harness.frames(greedy);
    harness.stuck.push(greedy);
    let held = |harness: &Harness| harness.read.get(&greedy).map_or(0, Vec::len);
    let mut refused = 0;
    for id in 100..1_000 {
        harness.send(0, greedy, &format!(r#"{{"id":{id},"history":{{"room":"general","limit":20}}}}"#));
        harness.pass(2);
        if harness.edges[0].2.closed.contains(&(greedy, CloseCode::SLOW_CONSUMER)) {
            break;
        }
        let text = String::from_utf8_lossy(&harness.read[&greedy]).into_owned();
        refused = text.matches("\"code\":11004").count();
    }
    assert!(refused > 10, "{refused} questions were refused");
    assert!(
        harness.edges[0].2.closed.contains(&(greedy, CloseCode::SLOW_CONSUMER)),
        "{} bytes wait",
        held(&harness)
    );
    assert!(
        held(&harness) <= crate::support::gateway::limits().unread() + 4096,
        "{} bytes were kept",
        held(&harness)
    );
    let key = harness.key(99);
    harness.publish(0, ada, 99, &key, "still here");
    harness.pass(20);
    assert_eq!(seqs(&harness.frames(ada)).last(), Some(&21));
}

#[test]
fn bad_input_gets_its_numbered_error_and_the_connection_lives() {
    let mut harness = Harness::new();
    let client = harness.open(0, 1, Transport::WebSocket);
    let asked = [
        ("nonsense", 10001),
        (r#"{"id":1,"publish":{"room":"general","key":"00","body":1}}"#, 15001),
        (r#"{"id":2,"history":{"room":"general"}}"#, 10003),
        (r#"{"id":3,"connect":{"token":"wrong"}}"#, 10005),
        (r#"{"id":4,"connect":{"token":"secret"}}"#, 0),
        (r#"{"id":5,"connect":{"token":"secret"}}"#, 10004),
        (r#"{"id":6,"fly":{}}"#, 10002),
        (r#"{"id":7,"history":{"room":"nowhere"}}"#, 13001),
        (r#"{"id":8,"room_open":{"room":"no spaces"}}"#, 13006),
        (r#"{"id":9,"unsubscribe":{"room":"general"}}"#, 14004),
        (r#"{"id":10,"ping":{}}"#, 0),
        (
            r#"{"id":11,"publish":{"room":"general","key":"019a208d7c5337b4a800b0d6c3d41d2e","body":"\ud800"}}"#,
            15006,
        ),
    ];
    for (text, code) in asked {
        harness.send(0, client, text);
        harness.pass(5);
        let frames = harness.frames(client);
        assert_eq!(frames.len(), 1, "{text}: {frames:?}");
        let error = format!("\"error\":{{\"code\":{code},");
        assert_eq!(frames[0].contains(&error), code != 0, "{text}: {frames:?}");
    }
    assert!(harness.edges[0].2.closed.is_empty());
}

#[test]
fn every_command_is_answered_also_when_the_next_one_undoes_it() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    for text in [r#"{"id":4,"room_open":{"room":"other"}}"#, r#"{"id":5,"unsubscribe":{"room":"general"}}"#] {
        harness.send(0, ada, text);
    }
    harness.pass(5);
    harness.frames(ada);
    for text in [r#"{"id":6,"subscribe":{"room":"other"}}"#, r#"{"id":7,"unsubscribe":{"room":"other"}}"#] {
        harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    harness.pass(100);
    let frames = harness.frames(ada);
    assert_eq!(frames.len(), 2, "{frames:?}");
    assert!(frames[0].starts_with(r#"{"id":6,"error":{"code":14004,"#), "{frames:?}");
    assert_eq!(frames[1], r#"{"id":7,"unsubscribe":{}}"#);
}

#[test]
fn each_command_over_http_ends_its_connection_with_the_answer() {
    let mut harness = Harness::new();
    harness.client(0, 1, "ada");
    let asked = [
        (r#"{"id":1,"connect":{"token":"demo:ada"}}"#, r#"{"id":1,"connect":{"session""#),
        (r#"{"id":1,"connect":{"token":"wrong"}}"#, r#"{"id":1,"error":{"code":10005,"#),
        (r#"{"id":1,"ping":{}}"#, r#"{"id":1,"ping":{}}"#),
        // Its token comes with the request, and there is none.
        (r#"{"id":1,"history":{"room":"general"}}"#, r#"{"id":1,"error":{"code":10005,"#),
    ];
    for (id, (text, answer)) in (2..).zip(asked) {
        let connection = harness.open(0, id, Transport::Http);
        harness.send(0, connection, text);
        let lines = harness.lines(connection);
        assert!(matches!(&lines[..], [line] if line.starts_with(answer)), "{text}: {lines:?}");
        let why = if answer.contains("10005") { CloseCode::UNAUTHENTICATED } else { CloseCode::DONE };
        assert!(harness.edges[0].2.closed.contains(&(connection, why)), "{text}");
    }
}

#[test]
fn an_oversized_frame_gets_an_error_and_closes_the_connection_only_if_unreadable() {
    let mut harness = Harness::new();
    let client = harness.open(0, 1, Transport::WebSocket);
    let body = "x".repeat(70 << 10);
    harness.send(
        0,
        client,
        &format!(r#"{{"id":7,"publish":{{"room":"general","key":"00","body":"{body}"}}}}"#),
    );
    let frames = harness.frames(client);
    assert!(frames.len() == 1 && frames[0].starts_with(r#"{"id":7,"error":{"code":11001,"#), "{frames:?}");
    assert!(harness.edges[0].2.closed.is_empty());
    harness.turn(0, Some(EdgeEvent::TooLarge { connection: client }));
    let frames = harness.frames(client);
    assert!(frames.len() == 1 && frames[0].starts_with(r#"{"error":{"code":11001,"#), "{frames:?}");
    assert_eq!(harness.edges[0].2.closed, [(client, CloseCode::PROTOCOL)]);
}

#[test]
fn a_refused_join_does_not_block_the_next() {
    let mut harness = Harness::new();
    let line = harness.open(0, 1, Transport::Line);
    harness.send(0, line, "join no,comma");
    harness.send(0, line, "join general");
    harness.pass(5);
    let lines = harness.lines(line);
    assert!(lines.iter().any(|output| output.starts_with("! 13006 ")), "{lines:?}");
    assert!(lines.contains(&"* joined general".to_string()), "{lines:?}");
}

#[test]
fn h60_presence_follows_connections_and_ends_with_a_crashed_edge() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    harness.pass(5);
    harness.send(0, ada, r#"{"id":5,"presence":{"room":"general"}}"#);
    harness.pass(5);
    let frames = harness.frames(ada);
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada","bob"]"#)), "{frames:?}");
    harness.edges.remove(1);
    harness.pass(8000);
    let frames = harness.frames(ada);
    assert!(
        frames.iter().any(|frame| frame.contains(r#""presence":{"user":"bob","present":false}"#)),
        "{frames:?}"
    );
    harness.send(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    harness.pass(5);
    assert!(harness.frames(ada).iter().any(|frame| frame.contains(r#""users":["ada"]"#)));
    let _ = bob;
}

#[test]
fn a_leave_during_overload_leaves_no_stale_presence() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(0, 2, "bob"));
    // Nothing is answered while ada fills the queue, finally with commands as small as a presence report.
    let body = "x".repeat(900);
    for publishes in [true, false] {
        let refused = (10..1_000).any(|id| {
            let key = harness.key(id);
            let text = if publishes {
                format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{key}","body":"{body}"}}}}"#)
            } else {
                format!(r#"{{"id":{id},"room_open":{{"room":"general"}}}}"#)
            };
            harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
            harness.frames(ada).iter().any(|frame| frame.contains(r#""name":"overloaded""#))
        });
        assert!(refused, "there is an end to what may wait");
    }
    harness.turn(0, Some(EdgeEvent::Closed { connection: bob }));
    harness.pass(3_000);
    harness.frames(ada);
    harness.send(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    harness.pass(50);
    let frames = harness.frames(ada);
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada"]"#)), "{frames:?}");
}

/// The shard tracks two users. A third appears within a minute of someone leaving, without any action of
/// theirs.
#[test]
fn presence_is_reported_again_once_the_table_has_space() {
    let mut harness = Harness::on(Cluster::with_present(2));
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(0, 2, "bob"));
    let cyd = harness.client(1, 3, "cyd");
    let present = |harness: &mut Harness| {
        harness.send(1, cyd, r#"{"id":6,"presence":{"room":"general"}}"#);
        harness.pass(50);
        let frames = harness.frames(cyd);
        let answer = frames.iter().find(|frame| frame.contains(r#""users""#));
        let answer = answer.unwrap_or_else(|| panic!("{frames:?}"));
        answer.split(r#""users":"#).nth(1).unwrap().split(']').next().unwrap().to_owned()
    };
    assert_eq!(present(&mut harness), r#"["ada","bob""#);
    harness.turn(0, Some(EdgeEvent::Closed { connection: bob }));
    harness.pass(50);
    assert_eq!(present(&mut harness), r#"["ada""#);
    for _ in 0..7 {
        harness.pass_in_steps(100, Duration::from_millis(100));
        [(0, ada), (1, cyd)].into_iter().for_each(|(edge, client)| harness.send(edge, client, "{}"));
    }
    assert_eq!(present(&mut harness), r#"["ada","cyd""#);
}

#[test]
fn h60_an_evicted_session_is_replaced_and_nothing_is_lost_or_doubled() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    // The edge is silent for longer than its lease, with publishes in flight.
    let key = harness.key(1);
    let text = format!(r#"{{"id":9,"publish":{{"room":"general","key":"{key}","body":1}}}}"#);
    harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    harness.edges[0].2.sent.clear();
    harness.cluster.pass(Duration::from_secs(9));
    harness.pass(1500);
    let frames = harness.frames(ada);
    assert!(frames.iter().any(|frame| frame.starts_with(r#"{"id":9,"publish":{"seq":"1""#)), "{frames:?}");
    assert_eq!(seqs(&frames), [1]);
    harness.send(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    harness.pass(5);
    assert!(harness.frames(ada).iter().any(|frame| frame.contains(r#""users":["ada"]"#)), "reported again");
}

#[test]
fn a_room_that_is_missing_after_an_eviction_leaves_the_outcome_unknown() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let text = format!(r#"{{"id":9,"publish":{{"room":"gone","key":"{}","body":1}}}}"#, harness.key(1));
    harness.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    harness.edges[0].2.sent.clear();
    harness.cluster.pass(Duration::from_secs(9));
    for error in ["outcome_unknown", "room_unknown"] {
        harness.pass(1500);
        let frames = harness.frames(ada);
        assert!(frames.iter().any(|frame| frame.contains(error)), "{frames:?}");
        harness.send(0, ada, &text);
    }
}

#[test]
fn a_line_client_may_pipeline_join_and_send() {
    let mut harness = Harness::new();
    let bob = harness.client(1, 2, "bob");
    let line = harness.open(0, 1, Transport::Line);
    for text in ["join general", "send first", "send second"] {
        harness.turn(0, Some(EdgeEvent::Frame { connection: line, bytes: text.as_bytes() }));
    }
    harness.pass(20);
    assert_eq!(seqs(&harness.frames(bob)), [1, 2]);
    let lines = harness.lines(line);
    assert!(
        lines.contains(&"* sent #2".to_string()) && lines.contains(&"* joined general".to_string()),
        "{lines:?}"
    );
}

#[test]
fn history_pages_say_how_to_continue_in_every_encoding() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    for number in 1..=5 {
        let (key, id) = (harness.key(number), number + 10);
        let of = if number > 3 { r#","parent":"2""# } else { "" };
        let text = format!(
            r#"{{"id":{id},"publish":{{"room":"general","key":"{key}"{of},"body":"no. {number}"}}}}"#
        );
        harness.send(0, ada, &text);
        harness.pass(5);
    }
    let delivered = harness.frames(ada);
    let has = |frames: &[String], what: &str| frames.iter().any(|frame| frame.contains(what));
    assert!(has(&delivered, r#""parent":"2","thread_seq":"2","chain""#), "{delivered:?}");
    let mut ask = |members: &str| {
        harness.send(0, ada, &format!(r#"{{"id":77,"history":{{"room":"general",{members}}}}}"#));
        harness.pass(5);
        harness.frames(ada).into_iter().find(|frame| frame.starts_with(r#"{"id":77,"#)).expect("an answer")
    };
    let page = ask(r#""before":"4","limit":2"#);
    assert!(page.contains(r#""older":true,"newer":true,"messages":[{"seq":"2""#), "{page}");
    assert!(page.contains(r#""replies":"2","last_reply":"5""#) && page.contains(r#"{"seq":"3""#), "{page}");
    let page = ask(r#""thread":"2","from":"2""#);
    let thread =
        r#""thread":{"parent":"2","first":"1","head":"2"},"older":true,"newer":false,"messages":[{"seq":"5""#;
    assert!(page.contains(thread), "{page}");
    assert!(ask(r#""from":"1","before":"2""#).contains(r#""code":14006,"name":"position_conflict""#));
    assert!(ask(r#""since_time":"2","until_time":"2""#).contains(r#""code":14007,"name":"range_empty""#));
    assert!(ask(r#""before":"9""#).contains(r#""code":14003,"name":"position_ahead""#));

    let line = harness.open(0, 2, Transport::Line);
    let mut ask = |text: &str| {
        harness.send(0, line, text);
        harness.pass(5);
        harness.lines(line)
    };
    ask("join general");
    let output = ["[general #3] ada: no. 3", "* older: history before 3; newer: history from 4"];
    assert_eq!(ask("history around 3 1"), output);
    assert_eq!(ask("thread 2 1").last().map(String::as_str), Some("* older: thread 2 before 2"));
    assert!(ask("reply 3 Hi").contains(&"* sent #6".to_string()));
    assert_eq!(ask("thread 3"), ["[general #6] guest1: Hi"]);
    assert!(ask("reply 99 Hi")[0].starts_with("! 15003 parent_unknown"));
    assert!(ask("history before")[0].starts_with("! 10001 malformed"));
}

#[test]
fn h57_clients_miss_nothing_while_every_replica_is_replaced_by_another() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    let (mut acknowledged, mut seen) = (0, Vec::new());
    for lost in 0..3_u16 {
        harness.cluster.crash(usize::from(lost));
        harness.pass(1000);
        let id = harness.cluster.join();
        let replace = Change::Replace { lost: ReplicaId(lost), id, address: Vec::new() };
        assert_eq!(harness.cluster.change(&replace), None);
        for number in 0..20 {
            let number = 100 * u32::from(lost) + number;
            let key = harness.key(number);
            harness.publish(0, ada, number + 10, &key, "x");
            harness.pass(40);
            let acks = harness.frames(ada);
            acknowledged += acks.iter().filter(|frame| frame.contains("\"publish\":{\"seq\"")).count();
            seen.extend(seqs(&harness.frames(bob)));
        }
    }
    harness.pass(2000);
    acknowledged += harness.frames(ada).iter().filter(|frame| frame.contains("\"publish\":{\"seq\"")).count();
    seen.extend(seqs(&harness.frames(bob)));
    assert_eq!(acknowledged, 60);
    assert_eq!(seen, (1..=60).collect::<Vec<u64>>());
}

/// The feed delivered messages before this edge subscribed to their room, and the answering replica is behind
/// it.
#[test]
fn h52_a_subscription_does_not_start_behind_the_feed() {
    for behind in [1, 2] {
        let mut harness = Harness::new();
        let ada = harness.client(0, 1, "ada");
        let bob = harness.open(1, 2, Transport::WebSocket);
        harness.send(1, bob, r#"{"id":1,"connect":{"token":"demo:bob"}}"#);
        harness.pass(5);
        let others: Vec<usize> = (0..3).filter(|at| *at != behind).collect();
        for other in &others {
            harness.cluster.cut.push((replica(*other), replica(behind)));
        }
        for number in 1..=3 {
            let key = harness.key(number);
            harness.publish(0, ada, 9, &key, "unseen");
        }
        harness.pass(5);
        let edge = harness.edges[1].0;
        let ways = others.iter().map(|other| (edge, replica(*other)));
        harness.cluster.cut.extend(ways);
        harness.send(1, bob, r#"{"id":3,"subscribe":{"room":"general"}}"#);
        harness.pass(400);
        harness.cluster.cut.clear();
        harness.pass(1_500);
        let frames = harness.frames(bob);
        let subscribed = frames.iter().find(|frame| frame.starts_with(r#"{"id":3,"subscribe""#));
        assert!(subscribed.is_some_and(|frame| frame.contains(r#""head":"3""#)), "{behind}: {frames:?}");
    }
}

#[test]
fn an_authors_erasure_reaches_all_subscribers() {
    let mut harness = Harness::new();
    let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
    let line = harness.open(1, 3, Transport::Line);
    harness.send(1, line, "join general");
    harness.pass(5);
    for (number, text) in ["first", "secret", "third"].iter().enumerate() {
        let key = harness.key(number as u32);
        harness.publish(0, ada, 10 + number as u32, &key, text);
    }
    harness.pass(5);
    harness.frames(bob);
    let key = harness.key(50);
    let erase = |id: u32, seq: u64| {
        format!(r#"{{"id":{id},"erase":{{"room":"general","key":"{key}","seq":"{seq}"}}}}"#)
    };
    // A user cannot erase another user's message, or one that does not exist.
    harness.send(1, bob, &erase(20, 2));
    harness.pass(20);
    assert!(harness.frames(bob).iter().any(|frame| frame.starts_with(r#"{"id":20,"error":{"code":10006"#)));
    harness.send(0, ada, &erase(20, 9));
    harness.pass(20);
    harness.send(0, ada, &erase(21, 2));
    harness.pass(20);
    let output = harness.frames(ada);
    assert!(output.iter().any(|frame| frame.starts_with(r#"{"id":20,"error":{"code":14003"#)), "{output:?}");
    assert!(output.iter().any(|frame| frame.starts_with(r#"{"id":21,"erase":{"seq":"4""#)), "{output:?}");
    let reported = harness.frames(bob);
    assert!(
        reported.iter().any(|frame| frame.contains(r#""kind":2"#) && frame.contains(r#"{"erased":"2"}"#))
    );
    assert!(harness.lines(line).contains(&"[general #4] ada erased #2".to_string()));
    // A retry gets the original result.
    harness.send(0, ada, &erase(22, 2));
    harness.pass(20);
    let output = harness.frames(ada);
    let again = output.iter().find(|frame| frame.starts_with(r#"{"id":22,"erase":{"seq":"4""#));
    assert!(again.is_some_and(|frame| frame.contains(r#""duplicate":true"#)), "{output:?}");
    // An erasure entry cannot be erased.
    let next = harness.key(51);
    harness.send(0, ada, &format!(r#"{{"id":23,"erase":{{"room":"general","key":"{next}","seq":"4"}}}}"#));
    harness.pass(20);
    assert!(harness.frames(ada).iter().any(|frame| frame.starts_with(r#"{"id":23,"error":{"code":13008"#)));
    // No later reader sees the content: not in history, catch-up or the line protocol.
    let late = harness.open(1, 9, Transport::WebSocket);
    harness.send(1, late, r#"{"id":1,"connect":{"token":"demo:late"}}"#);
    harness.send(1, late, r#"{"id":2,"subscribe":{"room":"general","since":{"seq":"0"}}}"#);
    for consistency in ["local", "linearizable"] {
        harness.send(
            1,
            late,
            &format!(r#"{{"id":3,"history":{{"room":"general","consistency":"{consistency}"}}}}"#),
        );
    }
    harness.send(1, line, "history");
    harness.pass(50);
    let frames = harness.frames(late);
    assert_eq!(seqs(&frames), [1, 2, 3, 4]);
    assert_eq!(frames.iter().filter(|frame| frame.contains(r#""history""#)).count(), 2);
    for frame in &frames {
        assert!(!frame.contains("secret"), "{frame}");
    }
    assert!(frames.iter().filter(|frame| frame.contains(r#""erased":true"#)).count() == 3);
    let lines = harness.lines(line);
    assert!(lines.contains(&"[general #2] ada: (erased)".to_string()), "{lines:?}");
    assert!(lines.iter().all(|line| !line.contains("secret")));
}

/// A quorum's disks are full: publishes get a numbered error, and reads continue. Once space is free, requests
/// in flight are answered. Rejected ones have had no effect.
#[test]
fn h35_writes_get_a_numbered_error_until_a_quorum_has_space() {
    // A replica that is down contributes no space.
    for (full, away) in [(vec![2], None), (vec![1, 2], None), (vec![0, 1, 2], None), (vec![2], Some(1))] {
        let mut harness = Harness::new();
        let (ada, bob) = (harness.client(0, 1, "ada"), harness.client(1, 2, "bob"));
        harness.cluster.full.clone_from(&full);
        away.into_iter().for_each(|replica| harness.cluster.crash(replica));
        let keys: Vec<String> = (0..150).map(|number| harness.key(number)).collect();
        for (id, key) in (10..).zip(&keys) {
            harness.publish(0, ada, id, key, "x");
            harness.pass(20);
        }
        let of = |frames: &[String], what: &str| frames.iter().filter(|frame| frame.contains(what)).count();
        let (acknowledged, refused) = (r#""publish":{"seq""#, r#""error":{"code":11009"#);
        let reported = harness.frames(ada);
        let (before, refusals) = (of(&reported, acknowledged), of(&reported, refused));
        assert!(before >= 20 && of(&reported, r#""error""#) == refusals, "{full:?}: {reported:?}");
        if full.len() == 1 && away.is_none() {
            assert_eq!((before, refusals), (150, 0), "one replica alone lags");
            continue;
        }
        assert!(refusals >= 50, "{full:?}: {refusals} refused, {before} acknowledged");
        harness.send(1, bob, r#"{"id":9,"history":{"room":"general"}}"#);
        // A read sent to a replica that is down is retried at another.
        harness.pass(if away.is_some() { 500 } else { 50 });
        assert_eq!(of(&harness.frames(bob), r#"{"id":9,"history""#), 1, "reads go on");

        harness.cluster.full.clear();
        harness.pass(1_500);
        let in_flight = of(&harness.frames(ada), acknowledged);
        assert_eq!(before + in_flight + refusals, 150, "each is answered once");
        // Retry all of them: the rejected ones are now published, and none twice.
        for (id, key) in (1_000..).zip(&keys) {
            harness.publish(0, ada, id, key, "x");
        }
        harness.pass(500);
        let reported = harness.frames(ada);
        assert_eq!((of(&reported, acknowledged), of(&reported, refused)), (150, 0));
        assert_eq!(of(&reported, r#""duplicate":true"#), before + in_flight);
    }
}

/// Connection slots are for clients that authenticate.
#[test]
fn a_client_that_never_authenticates_is_disconnected() {
    let mut harness = Harness::new();
    let ada = harness.client(0, 1, "ada");
    let silent = harness.open(0, 2, Transport::WebSocket);
    for _ in 0..29 {
        harness.pass(1_000);
        harness.send(0, silent, "{}");
    }
    let is_released =
        |harness: &Harness, client| harness.edges[0].2.closed.iter().any(|(one, _)| *one == client);
    assert!(!is_released(&harness, silent));
    harness.pass(2_500);
    assert_eq!(harness.edges[0].2.closed, [(silent, CloseCode::UNAUTHENTICATED)]);
    assert!(harness.frames(silent).iter().any(|frame| frame.contains(r#""error":{"code":1"#)));
    assert!(!is_released(&harness, ada));
}
