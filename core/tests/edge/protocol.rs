//! Tests of the client protocol, one behavior each, with real client bytes and a real shard.

use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{World, seqs};
use tigerchat_core::io::*;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::types::{ConnectionId, ReplicaId};

#[test]
fn a_publish_is_acknowledged_and_reaches_subscribers_of_both_edges_once() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    let line = world.open(1, 3, Transport::Line);
    world.say(1, line, "join general");
    world.pass(5);
    let key = world.key(7);
    world.publish(0, ada, 9, &key, "hello");
    world.pass(5);
    let to_ada = world.frames(ada);
    let acks: Vec<_> =
        to_ada.iter().filter(|frame| frame.starts_with(r#"{"id":9,"publish":{"seq":"1""#)).collect();
    assert_eq!(acks.len(), 1, "{to_ada:?}");
    assert_eq!(seqs(&to_ada), [1]);
    assert_eq!(seqs(&world.frames(bob)), [1]);
    assert!(world.lines(line).contains(&"[general #1] ada: hello".to_string()));
}

#[test]
fn h43_a_retry_through_another_edge_yields_the_first_result() {
    let mut world = World::new();
    let (ada, again) = (world.client(0, 1, "ada"), world.client(1, 2, "ada"));
    let key = world.key(1);
    world.publish(0, ada, 9, &key, "once");
    world.publish(1, again, 4, &key, "once");
    world.publish(1, again, 5, &key, "other");
    world.pass(5);
    let frames = world.frames(again);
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
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    let mut seen = Vec::new();
    for number in 0..60 {
        if number == 30 {
            world.cluster.crash(0);
        }
        let key = world.key(number);
        world.publish(0, ada, number + 10, &key, "x");
        world.pass(3);
        seen.extend(seqs(&world.frames(bob)));
    }
    world.pass(3000);
    seen.extend(seqs(&world.frames(bob)));
    assert_eq!(seen, (1..=60).collect::<Vec<_>>());
    let acks = world.frames(ada).iter().filter(|frame| frame.contains(r#""publish":{"seq""#)).count();
    assert!(acks >= 30, "those in flight at the crash are acknowledged too");
}

#[test]
fn h50_pipelined_publishes_of_one_connection_commit_in_the_order_sent() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    for number in 0..200_u32 {
        let key = world.key(number);
        let text = format!(
            r#"{{"id":{},"publish":{{"room":"general","key":"{key}","body":{number}}}}}"#,
            number + 10
        );
        world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    world.pass(200);
    let frames = world.frames(ada);
    for number in 0..200_u32 {
        let ack = format!(r#"{{"id":{},"publish":{{"seq":"{}""#, number + 10, number + 1);
        assert!(frames.iter().any(|frame| frame.starts_with(&ack)), "{number}");
    }
}

#[test]
fn h52_history_and_live_stream_join_without_gap_or_duplicate_wherever_a_subscription_begins() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    for number in 0..150 {
        let key = world.key(number);
        world.publish(0, ada, number + 10, &key, "x");
    }
    for (id, since, first) in [(10, r#","since":{"seq":"20"}"#, 21), (11, r#","last":7"#, 144), (12, "", 151)]
    {
        let late = world.open(1, id, Transport::WebSocket);
        world.say(1, late, r#"{"id":1,"connect":{"token":"demo:late"}}"#);
        world.say(1, late, &format!(r#"{{"id":2,"subscribe":{{"room":"general"{since}}}}}"#));
        // Published while the first pages are in flight.
        let key = world.key(1000 + id as u32);
        world.publish(0, ada, 999, &key, "x");
        world.pass(50);
        let frames = world.frames(late);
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
    let mut world = World::new();
    world.client(0, 1, "ada");
    let late = world.open(1, 2, Transport::WebSocket);
    let floor = u64::MAX;
    world.say(1, late, &format!(r#"{{"id":1,"connect":{{"token":"demo:late","floor":"{floor}"}}}}"#));
    world.say(1, late, r#"{"id":2,"history":{"room":"general"}}"#);
    world.pass(500);
    let answered = |frames: &[String]| frames.iter().any(|frame| frame.starts_with(r#"{"id":2,"#));
    assert!(!answered(&world.frames(late)), "no replica has come so far");
    let here = world.open(1, 3, Transport::WebSocket);
    world.say(1, here, r#"{"id":1,"connect":{"token":"demo:late","floor":"1"}}"#);
    world.say(1, here, r#"{"id":2,"history":{"room":"general"}}"#);
    world.pass(500);
    assert!(answered(&world.frames(here)));
}

#[test]
fn h48_reads_are_monotonic_over_http_and_lines() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    let key = world.key(1);
    world.publish(0, ada, 9, &key, "x");
    let mut id = 10;
    // The edge's HTTP response to a read with this floor.
    let mut http = |world: &mut World, what: &str, floor: u64| {
        id += 1;
        let (connection, token) = (ConnectionId(id), Some(&b"demo:bob"[..]));
        world.turn(1, Some(EdgeEvent::Opened { connection, transport: Transport::Http, token }));
        world.say(1, connection, &format!(r#"{{"id":1,"{what}":{{"room":"general","floor":"{floor}"}}}}"#));
        world.pass(500);
        world.lines(connection)
    };
    for what in ["history", "presence"] {
        assert_eq!(http(&mut world, what, u64::MAX), Vec::<String>::new(), "no replica has come so far");
        let answer = http(&mut world, what, 1);
        assert!(answer[0].starts_with(&format!(r#"{{"id":1,"{what}":"#)), "{answer:?}");
    }

    let before = world.open(0, 2, Transport::Line);
    for line in ["login demo:bob", "join general", "floor"] {
        world.say(0, before, line);
        world.pass(5);
    }
    let lines = world.lines(before);
    let floor = lines.iter().find_map(|line| line.strip_prefix("* floor ")?.split(':').next());
    let floor: u64 = floor.expect("told").parse().unwrap();
    assert!(floor > 0, "{lines:?}");
    for (id, floor, is_shown) in [(3, floor, true), (4, u64::MAX, false)] {
        let line = world.open(1, id, Transport::Line);
        world.say(1, line, &format!("login demo:bob {floor}"));
        world.say(1, line, "join general");
        world.say(1, line, "history");
        world.pass(500);
        let lines = world.lines(line);
        assert_eq!(lines.iter().any(|line| line.contains("ada: ")), is_shown, "{lines:?}");
    }
}

#[test]
fn h48_an_unreachable_floor_blocks_no_other_query() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    let floor = u64::MAX;
    world.say(0, ada, &format!(r#"{{"id":2,"history":{{"room":"general","floor":"{floor}"}}}}"#));
    world.say(0, ada, r#"{"id":3,"history":{"room":"general"}}"#);
    world.say(0, ada, r#"{"id":4,"presence":{"room":"general"}}"#);
    world.pass(500);
    let frames = world.frames(ada);
    let answered = |id: u32| frames.iter().any(|frame| frame.starts_with(&format!(r#"{{"id":{id},"#)));
    assert_eq!([2, 3, 4].map(answered), [false, true, true], "{frames:?}");
}

#[test]
fn h55_a_stalled_client_loses_nothing_and_blocks_no_other() {
    let mut world = World::new();
    let (ada, slow) = (world.client(0, 1, "ada"), world.client(0, 2, "slow"));
    world.stuck.push(slow);
    for number in 0..300 {
        let key = world.key(number);
        world.publish(0, ada, number + 10, &key, "xxxxxxxxxxxxxxxxxxxx");
    }
    world.pass(20);
    assert_eq!(seqs(&world.frames(ada)).len(), 300);
    let held = world.read.get(&slow).map_or(0, Vec::len);
    assert!(held < 16 * 1024, "a budget of 4 KiB, and what was under way: {held}");
    world.stuck.clear();
    let mut got = Vec::new();
    world.turn(0, Some(EdgeEvent::Drained { connection: slow, bytes: held }));
    for _ in 0..100 {
        world.pass(2);
        got.extend(seqs(&world.frames(slow)));
    }
    assert_eq!(got, (1..=300).collect::<Vec<_>>());
}

/// The client requests pages as fast as it can and reads none. It is refused first, and closed if it continues.
#[test]
fn h55_a_client_that_asks_and_never_reads_is_refused_and_then_closed() {
    let mut world = World::new();
    let (ada, greedy) = (world.client(0, 1, "ada"), world.client(0, 2, "greedy"));
    for number in 0..20 {
        let key = world.key(number);
        world.publish(0, ada, number + 10, &key, "xxxxxxxxxxxxxxxxxxxx");
    }
    world.pass(20);
    let _read = world.frames(greedy);
    world.stuck.push(greedy);
    let held = |world: &World| world.read.get(&greedy).map_or(0, Vec::len);
    let mut refused = 0;
    for id in 100..1_000 {
        world.say(0, greedy, &format!(r#"{{"id":{id},"history":{{"room":"general","limit":20}}}}"#));
        world.pass(2);
        if world.edges[0].2.closed.contains(&(greedy, CloseCode::SLOW_CONSUMER)) {
            break;
        }
        let text = String::from_utf8_lossy(&world.read[&greedy]).into_owned();
        refused = text.matches("\"code\":11004").count();
    }
    assert!(refused > 10, "{refused} questions were refused");
    assert!(
        world.edges[0].2.closed.contains(&(greedy, CloseCode::SLOW_CONSUMER)),
        "{} bytes wait",
        held(&world)
    );
    assert!(
        held(&world) <= crate::support::gateway::limits().unread() + 4096,
        "{} bytes were kept",
        held(&world)
    );
    let key = world.key(99);
    world.publish(0, ada, 99, &key, "still here");
    world.pass(20);
    assert_eq!(seqs(&world.frames(ada)).last(), Some(&21));
}

#[test]
fn bad_input_gets_its_numbered_error_and_the_connection_lives() {
    let mut world = World::new();
    let client = world.open(0, 1, Transport::WebSocket);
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
        world.say(0, client, text);
        world.pass(5);
        let frames = world.frames(client);
        assert_eq!(frames.len(), 1, "{text}: {frames:?}");
        let error = format!("\"error\":{{\"code\":{code},");
        assert_eq!(frames[0].contains(&error), code != 0, "{text}: {frames:?}");
    }
    assert!(world.edges[0].2.closed.is_empty());
}

#[test]
fn every_command_is_answered_also_when_the_next_one_undoes_it() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    for text in [r#"{"id":4,"room_open":{"room":"other"}}"#, r#"{"id":5,"unsubscribe":{"room":"general"}}"#] {
        world.say(0, ada, text);
    }
    world.pass(5);
    world.frames(ada);
    for text in [r#"{"id":6,"subscribe":{"room":"other"}}"#, r#"{"id":7,"unsubscribe":{"room":"other"}}"#] {
        world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    }
    world.pass(100);
    let frames = world.frames(ada);
    assert_eq!(frames.len(), 2, "{frames:?}");
    assert!(frames[0].starts_with(r#"{"id":6,"error":{"code":14004,"#), "{frames:?}");
    assert_eq!(frames[1], r#"{"id":7,"unsubscribe":{}}"#);
}

#[test]
fn each_command_over_http_ends_its_connection_with_the_answer() {
    let mut world = World::new();
    world.client(0, 1, "ada");
    let asked = [
        (r#"{"id":1,"connect":{"token":"demo:ada"}}"#, r#"{"id":1,"connect":{"session""#),
        (r#"{"id":1,"connect":{"token":"wrong"}}"#, r#"{"id":1,"error":{"code":10005,"#),
        (r#"{"id":1,"ping":{}}"#, r#"{"id":1,"ping":{}}"#),
        // Its token comes with the request, and there is none.
        (r#"{"id":1,"history":{"room":"general"}}"#, r#"{"id":1,"error":{"code":10005,"#),
    ];
    for (id, (text, answer)) in (2..).zip(asked) {
        let connection = world.open(0, id, Transport::Http);
        world.say(0, connection, text);
        let lines = world.lines(connection);
        assert!(matches!(&lines[..], [line] if line.starts_with(answer)), "{text}: {lines:?}");
        let why = if answer.contains("10005") { CloseCode::UNAUTHENTICATED } else { CloseCode::DONE };
        assert!(world.edges[0].2.closed.contains(&(connection, why)), "{text}");
    }
}

#[test]
fn an_oversized_frame_gets_an_error_and_closes_the_connection_only_if_unreadable() {
    let mut world = World::new();
    let client = world.open(0, 1, Transport::WebSocket);
    let body = "x".repeat(70 << 10);
    world.say(0, client, &format!(r#"{{"id":7,"publish":{{"room":"general","key":"00","body":"{body}"}}}}"#));
    let frames = world.frames(client);
    assert!(frames.len() == 1 && frames[0].starts_with(r#"{"id":7,"error":{"code":11001,"#), "{frames:?}");
    assert!(world.edges[0].2.closed.is_empty());
    world.turn(0, Some(EdgeEvent::TooLarge { connection: client }));
    let frames = world.frames(client);
    assert!(frames.len() == 1 && frames[0].starts_with(r#"{"error":{"code":11001,"#), "{frames:?}");
    assert_eq!(world.edges[0].2.closed, [(client, CloseCode::PROTOCOL)]);
}

#[test]
fn a_refused_join_does_not_block_the_next() {
    let mut world = World::new();
    let line = world.open(0, 1, Transport::Line);
    world.say(0, line, "join no,comma");
    world.say(0, line, "join general");
    world.pass(5);
    let lines = world.lines(line);
    assert!(lines.iter().any(|said| said.starts_with("! 13006 ")), "{lines:?}");
    assert!(lines.contains(&"* joined general".to_string()), "{lines:?}");
}

#[test]
fn h60_presence_follows_connections_and_ends_with_a_crashed_edge() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    world.pass(5);
    world.say(0, ada, r#"{"id":5,"presence":{"room":"general"}}"#);
    world.pass(5);
    let frames = world.frames(ada);
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada","bob"]"#)), "{frames:?}");
    world.edges.remove(1);
    world.pass(8000);
    let frames = world.frames(ada);
    assert!(
        frames.iter().any(|frame| frame.contains(r#""presence":{"user":"bob","present":false}"#)),
        "{frames:?}"
    );
    world.say(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    world.pass(5);
    assert!(world.frames(ada).iter().any(|frame| frame.contains(r#""users":["ada"]"#)));
    let _ = bob;
}

#[test]
fn a_leave_during_overload_leaves_no_stale_presence() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(0, 2, "bob"));
    // Nothing is answered while ada fills the queue, finally with commands as small as a presence report.
    let body = "x".repeat(900);
    for publishes in [true, false] {
        let refused = (10..1_000).any(|id| {
            let key = world.key(id);
            let text = if publishes {
                format!(r#"{{"id":{id},"publish":{{"room":"general","key":"{key}","body":"{body}"}}}}"#)
            } else {
                format!(r#"{{"id":{id},"room_open":{{"room":"general"}}}}"#)
            };
            world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
            world.frames(ada).iter().any(|frame| frame.contains(r#""name":"overloaded""#))
        });
        assert!(refused, "there is an end to what may wait");
    }
    world.turn(0, Some(EdgeEvent::Closed { connection: bob }));
    world.pass(3_000);
    world.frames(ada);
    world.say(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    world.pass(50);
    let frames = world.frames(ada);
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada"]"#)), "{frames:?}");
}

/// The shard tracks two users. A third appears within a minute of someone leaving, without any action of
/// theirs.
#[test]
fn presence_is_reported_again_once_the_table_has_space() {
    let mut world = World::on(Cluster::with_present(2));
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(0, 2, "bob"));
    let cyd = world.client(1, 3, "cyd");
    let present = |world: &mut World| {
        world.say(1, cyd, r#"{"id":6,"presence":{"room":"general"}}"#);
        world.pass(50);
        let frames = world.frames(cyd);
        let answer = frames.iter().find(|frame| frame.contains(r#""users""#));
        let answer = answer.unwrap_or_else(|| panic!("{frames:?}"));
        answer.split(r#""users":"#).nth(1).unwrap().split(']').next().unwrap().to_owned()
    };
    assert_eq!(present(&mut world), r#"["ada","bob""#);
    world.turn(0, Some(EdgeEvent::Closed { connection: bob }));
    world.pass(50);
    assert_eq!(present(&mut world), r#"["ada""#);
    for _ in 0..7 {
        world.pass_in_steps(100, Duration::from_millis(100));
        [(0, ada), (1, cyd)].into_iter().for_each(|(edge, client)| world.say(edge, client, "{}"));
    }
    assert_eq!(present(&mut world), r#"["ada","cyd""#);
}

#[test]
fn h60_an_evicted_session_is_replaced_and_nothing_is_lost_or_doubled() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    // The edge is silent for longer than its lease, with publishes in flight.
    let key = world.key(1);
    let text = format!(r#"{{"id":9,"publish":{{"room":"general","key":"{key}","body":1}}}}"#);
    world.turn(0, Some(EdgeEvent::Frame { connection: ada, bytes: text.as_bytes() }));
    world.edges[0].2.sent.clear();
    world.cluster.pass(Duration::from_secs(9));
    world.pass(1500);
    let frames = world.frames(ada);
    assert!(frames.iter().any(|frame| frame.starts_with(r#"{"id":9,"publish":{"seq":"1""#)), "{frames:?}");
    assert_eq!(seqs(&frames), [1]);
    world.say(0, ada, r#"{"id":6,"presence":{"room":"general"}}"#);
    world.pass(5);
    assert!(world.frames(ada).iter().any(|frame| frame.contains(r#""users":["ada"]"#)), "reported again");
}

#[test]
fn a_line_client_may_pipeline_join_and_send() {
    let mut world = World::new();
    let bob = world.client(1, 2, "bob");
    let line = world.open(0, 1, Transport::Line);
    for text in ["join general", "send first", "send second"] {
        world.turn(0, Some(EdgeEvent::Frame { connection: line, bytes: text.as_bytes() }));
    }
    world.pass(20);
    assert_eq!(seqs(&world.frames(bob)), [1, 2]);
    let lines = world.lines(line);
    assert!(
        lines.contains(&"* sent #2".to_string()) && lines.contains(&"* joined general".to_string()),
        "{lines:?}"
    );
}

#[test]
fn history_pages_say_how_to_continue_in_every_encoding() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    for number in 1..=5 {
        let (key, id) = (world.key(number), number + 10);
        let of = if number > 3 { r#","parent":"2""# } else { "" };
        let text = format!(
            r#"{{"id":{id},"publish":{{"room":"general","key":"{key}"{of},"body":"no. {number}"}}}}"#
        );
        world.say(0, ada, &text);
        world.pass(5);
    }
    let delivered = world.frames(ada);
    let has = |frames: &[String], what: &str| frames.iter().any(|frame| frame.contains(what));
    assert!(has(&delivered, r#""parent":"2","thread_seq":"2","chain""#), "{delivered:?}");
    let mut ask = |members: &str| {
        world.say(0, ada, &format!(r#"{{"id":77,"history":{{"room":"general",{members}}}}}"#));
        world.pass(5);
        world.frames(ada).into_iter().find(|frame| frame.starts_with(r#"{"id":77,"#)).expect("an answer")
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

    let line = world.open(0, 2, Transport::Line);
    let mut ask = |text: &str| {
        world.say(0, line, text);
        world.pass(5);
        world.lines(line)
    };
    ask("join general");
    let said = ["[general #3] ada: no. 3", "* older: history before 3; newer: history from 4"];
    assert_eq!(ask("history around 3 1"), said);
    assert_eq!(ask("thread 2 1").last().map(String::as_str), Some("* older: thread 2 before 2"));
    assert!(ask("reply 3 Hi").contains(&"* sent #6".to_string()));
    assert_eq!(ask("thread 3"), ["[general #6] guest1: Hi"]);
    assert!(ask("reply 99 Hi")[0].starts_with("! 15003 parent_unknown"));
    assert!(ask("history before")[0].starts_with("! 10001 malformed"));
}

#[test]
fn h57_clients_miss_nothing_while_every_replica_is_replaced_by_another() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    let (mut acknowledged, mut seen) = (0, Vec::new());
    for lost in 0..3_u16 {
        world.cluster.crash(usize::from(lost));
        world.pass(1000);
        let id = world.cluster.join();
        let replace = Change::Replace { lost: ReplicaId(lost), id, address: Vec::new() };
        assert_eq!(world.cluster.change(&replace), None);
        for number in 0..20 {
            let number = 100 * u32::from(lost) + number;
            let key = world.key(number);
            world.publish(0, ada, number + 10, &key, "x");
            world.pass(40);
            let acks = world.frames(ada);
            acknowledged += acks.iter().filter(|frame| frame.contains("\"publish\":{\"seq\"")).count();
            seen.extend(seqs(&world.frames(bob)));
        }
    }
    world.pass(2000);
    acknowledged += world.frames(ada).iter().filter(|frame| frame.contains("\"publish\":{\"seq\"")).count();
    seen.extend(seqs(&world.frames(bob)));
    assert_eq!(acknowledged, 60);
    assert_eq!(seen, (1..=60).collect::<Vec<u64>>());
}

/// The feed delivered messages before this edge subscribed to their room, and the answering replica is behind
/// it.
#[test]
fn h52_a_subscription_does_not_start_behind_the_feed() {
    for behind in [1, 2] {
        let mut world = World::new();
        let ada = world.client(0, 1, "ada");
        let bob = world.open(1, 2, Transport::WebSocket);
        world.say(1, bob, r#"{"id":1,"connect":{"token":"demo:bob"}}"#);
        world.pass(5);
        let others: Vec<usize> = (0..3).filter(|at| *at != behind).collect();
        for other in &others {
            world.cluster.cut.push((replica(*other), replica(behind)));
        }
        for number in 1..=3 {
            let key = world.key(number);
            world.publish(0, ada, 9, &key, "unseen");
        }
        world.pass(5);
        let edge = world.edges[1].0;
        let ways = others.iter().map(|other| (edge, replica(*other)));
        world.cluster.cut.extend(ways);
        world.say(1, bob, r#"{"id":3,"subscribe":{"room":"general"}}"#);
        world.pass(400);
        world.cluster.cut.clear();
        world.pass(1_500);
        let frames = world.frames(bob);
        let subscribed = frames.iter().find(|frame| frame.starts_with(r#"{"id":3,"subscribe""#));
        assert!(subscribed.is_some_and(|frame| frame.contains(r#""head":"3""#)), "{behind}: {frames:?}");
    }
}

#[test]
fn an_authors_erasure_reaches_all_subscribers() {
    let mut world = World::new();
    let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
    let line = world.open(1, 3, Transport::Line);
    world.say(1, line, "join general");
    world.pass(5);
    for (number, text) in ["first", "secret", "third"].iter().enumerate() {
        let key = world.key(number as u32);
        world.publish(0, ada, 10 + number as u32, &key, text);
    }
    world.pass(5);
    world.frames(bob);
    let key = world.key(50);
    let erase = |id: u32, seq: u64| {
        format!(r#"{{"id":{id},"erase":{{"room":"general","key":"{key}","seq":"{seq}"}}}}"#)
    };
    // A user cannot erase another user's message, or one that does not exist.
    world.say(1, bob, &erase(20, 2));
    world.pass(20);
    assert!(world.frames(bob).iter().any(|frame| frame.starts_with(r#"{"id":20,"error":{"code":10006"#)));
    world.say(0, ada, &erase(20, 9));
    world.pass(20);
    world.say(0, ada, &erase(21, 2));
    world.pass(20);
    let said = world.frames(ada);
    assert!(said.iter().any(|frame| frame.starts_with(r#"{"id":20,"error":{"code":14003"#)), "{said:?}");
    assert!(said.iter().any(|frame| frame.starts_with(r#"{"id":21,"erase":{"seq":"4""#)), "{said:?}");
    let told = world.frames(bob);
    assert!(told.iter().any(|frame| frame.contains(r#""kind":2"#) && frame.contains(r#"{"erased":"2"}"#)));
    assert!(world.lines(line).contains(&"[general #4] ada erased #2".to_string()));
    // A retry gets the original result.
    world.say(0, ada, &erase(22, 2));
    world.pass(20);
    let said = world.frames(ada);
    let again = said.iter().find(|frame| frame.starts_with(r#"{"id":22,"erase":{"seq":"4""#));
    assert!(again.is_some_and(|frame| frame.contains(r#""duplicate":true"#)), "{said:?}");
    // An erasure entry cannot be erased.
    let next = world.key(51);
    world.say(0, ada, &format!(r#"{{"id":23,"erase":{{"room":"general","key":"{next}","seq":"4"}}}}"#));
    world.pass(20);
    assert!(world.frames(ada).iter().any(|frame| frame.starts_with(r#"{"id":23,"error":{"code":13008"#)));
    // No later reader sees the content: not in history, catch-up or the line protocol.
    let late = world.open(1, 9, Transport::WebSocket);
    world.say(1, late, r#"{"id":1,"connect":{"token":"demo:late"}}"#);
    world.say(1, late, r#"{"id":2,"subscribe":{"room":"general","since":{"seq":"0"}}}"#);
    for consistency in ["local", "linearizable"] {
        world.say(
            1,
            late,
            &format!(r#"{{"id":3,"history":{{"room":"general","consistency":"{consistency}"}}}}"#),
        );
    }
    world.say(1, line, "history");
    world.pass(50);
    let frames = world.frames(late);
    assert_eq!(seqs(&frames), [1, 2, 3, 4]);
    assert_eq!(frames.iter().filter(|frame| frame.contains(r#""history""#)).count(), 2);
    for frame in &frames {
        assert!(!frame.contains("secret"), "{frame}");
    }
    assert!(frames.iter().filter(|frame| frame.contains(r#""erased":true"#)).count() == 3);
    let lines = world.lines(line);
    assert!(lines.contains(&"[general #2] ada: (erased)".to_string()), "{lines:?}");
    assert!(lines.iter().all(|line| !line.contains("secret")));
}

/// A quorum's disks are full: publishes get a numbered error, and reads continue. Once space is free, requests
/// in flight are answered. Rejected ones have had no effect.
#[test]
fn h35_writes_get_a_numbered_error_until_a_quorum_has_space() {
    // A replica that is down contributes no space.
    for (full, away) in [(vec![2], None), (vec![1, 2], None), (vec![0, 1, 2], None), (vec![2], Some(1))] {
        let mut world = World::new();
        let (ada, bob) = (world.client(0, 1, "ada"), world.client(1, 2, "bob"));
        world.cluster.full.clone_from(&full);
        away.into_iter().for_each(|replica| world.cluster.crash(replica));
        let keys: Vec<String> = (0..150).map(|number| world.key(number)).collect();
        for (id, key) in (10..).zip(&keys) {
            world.publish(0, ada, id, key, "x");
            world.pass(20);
        }
        let of = |frames: &[String], what: &str| frames.iter().filter(|frame| frame.contains(what)).count();
        let (acknowledged, refused) = (r#""publish":{"seq""#, r#""error":{"code":11009"#);
        let told = world.frames(ada);
        let (before, refusals) = (of(&told, acknowledged), of(&told, refused));
        assert!(before >= 20 && of(&told, r#""error""#) == refusals, "{full:?}: {told:?}");
        if full.len() == 1 && away.is_none() {
            assert_eq!((before, refusals), (150, 0), "one replica alone lags");
            continue;
        }
        assert!(refusals >= 50, "{full:?}: {refusals} refused, {before} acknowledged");
        world.say(1, bob, r#"{"id":9,"history":{"room":"general"}}"#);
        // A read sent to a replica that is down is retried at another.
        world.pass(if away.is_some() { 500 } else { 50 });
        assert_eq!(of(&world.frames(bob), r#"{"id":9,"history""#), 1, "reads go on");

        world.cluster.full.clear();
        world.pass(1_500);
        let under_way = of(&world.frames(ada), acknowledged);
        assert_eq!(before + under_way + refusals, 150, "each is answered once");
        // Retry all of them: the rejected ones are now published, and none twice.
        for (id, key) in (1_000..).zip(&keys) {
            world.publish(0, ada, id, key, "x");
        }
        world.pass(500);
        let told = world.frames(ada);
        assert_eq!((of(&told, acknowledged), of(&told, refused)), (150, 0));
        assert_eq!(of(&told, r#""duplicate":true"#), before + under_way);
    }
}

/// Connection slots are for clients that authenticate.
#[test]
fn a_client_that_never_authenticates_is_disconnected() {
    let mut world = World::new();
    let ada = world.client(0, 1, "ada");
    let silent = world.open(0, 2, Transport::WebSocket);
    for _ in 0..29 {
        world.pass(1_000);
        world.say(0, silent, "{}");
    }
    let is_let_go = |world: &World, client| world.edges[0].2.closed.iter().any(|(one, _)| *one == client);
    assert!(!is_let_go(&world, silent));
    world.pass(2_500);
    assert_eq!(world.edges[0].2.closed, [(silent, CloseCode::UNAUTHENTICATED)]);
    assert!(world.frames(silent).iter().any(|frame| frame.contains(r#""error":{"code":1"#)));
    assert!(!is_let_go(&world, ada));
}
