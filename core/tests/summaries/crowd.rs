//! The number of pushes that each member of a large room gets.

use serde_json::{Value, json};
use tigerchat_core::chat::Limits;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

use crate::rooms::harness_with;
use crate::support::gateway::Harness;

const FIRST_CONNECTION: u64 = 10_000;
/// This many users act in each tenth of a second.
const GROUP: u64 = 30;

/// The members of the open room `hall`, whose entry 2 is a message.
struct Crowd {
    harness: Harness,
    size: u64,
}

impl Crowd {
    fn enter(size: u64, wants_markers: bool) -> Self {
        let mut harness = harness_with(Limits { present: 4_096, keys: 16_384, ..Limits::tiny() });
        harness.edges.clear();
        harness.add_edge_with(503, EdgeLimits::for_shard(2 * 4032, 4));
        harness.pass(500);

        let mut host = harness.user(0, "host");
        host.ok(&mut harness, "room_create", json!({"room": "hall", "kind": "open"}));
        host.send(&mut harness, "hall", "welcome");
        for user in 0..size {
            let token = format!("demo:u{user}");
            let token = Some(token.as_bytes());
            let connection = ConnectionId(FIRST_CONNECTION + user);
            harness.turn(0, [EdgeEvent::Opened { connection, transport: Transport::WebSocket, token }]);
        }

        let mut crowd = Self { harness, size };
        let options =
            json!({"room": "hall", "presence": "none", "reactions": "counts", "markers": wants_markers});
        crowd.all_send(&|user| {
            let join = json!({"id": 1, "member_set": {"room": "hall", "user": format!("u{user}")}});
            vec![join, json!({"id": 2, "subscribe": options})]
        });
        crowd.harness.pass(6_000);
        crowd
    }

    fn all_send(&mut self, commands: &dyn Fn(u64) -> Vec<Value>) {
        for user in 0..self.size {
            let connection = ConnectionId(FIRST_CONNECTION + user);
            for command in commands(user) {
                self.harness
                    .turn(0, [EdgeEvent::Frame { connection, bytes: command.to_string().as_bytes() }]);
            }
            if (user + 1) % GROUP == 0 {
                self.harness.pass(100);
            }
        }
    }

    /// A user's pushes since the last call.
    fn pushes(&mut self, user: u64) -> Vec<String> {
        let mut frames = self.harness.frames(ConnectionId(FIRST_CONNECTION + user));
        assert!(of_kind(&frames, "error").is_empty(), "{frames:?}");
        frames.retain(|frame| frame.starts_with(r#"{"push""#));
        frames
    }
}

fn of_kind<'a>(frames: &'a [String], kind: &str) -> Vec<&'a String> {
    let field = format!("\"{kind}\":{{");
    frames.iter().filter(|frame| frame.contains(&field)).collect()
}

#[test]
fn each_of_3000_users_gets_at_most_20_pushes_while_all_enter_and_60_while_all_react() {
    let mut crowd = Crowd::enter(3_000, false);
    for user in 0..crowd.size {
        let pushes = crowd.pushes(user);
        assert!(pushes.len() <= 20, "{pushes:?}");
        assert!(
            pushes.iter().any(|push| push.contains(r#""seq":"3002""#)),
            "it knows its position: {pushes:?}"
        );
    }

    crowd.all_send(&|_| vec![json!({"id": 3, "react": {"room": "hall", "seq": 2, "emoji": "a"}})]);
    crowd.harness.pass(6_000);
    for user in 0..crowd.size {
        let pushes = crowd.pushes(user);
        let summaries = of_kind(&pushes, "summary");
        assert!(pushes.len() <= 60 && (10..=21).contains(&summaries.len()), "{pushes:?}");
        assert!(summaries.last().unwrap().contains(r#"{"emoji":"a","count":3000}"#), "{pushes:?}");
        assert!(of_kind(&pushes, "room_changed").last().unwrap().contains(r#""head":"6002""#));
        assert_eq!(of_kind(&pushes, "event").len(), 1, "its own reaction");
    }
    assert!(crowd.harness.closed(0).is_empty());
}

#[test]
fn signals_markers_and_room_changed_are_bounded_in_each_second() {
    let mut crowd = Crowd::enter(90, true);
    crowd.pushes(0);
    crowd.all_send(&|user| {
        let signal = json!({"id": 3, "signal": {"room": "hall", "body": "typing"}});
        let publish = json!({"id": 4, "publish": {"room": "hall", "body": "text"}});
        let read = json!({"id": 5, "read": {"room": "hall"}});
        if user == 0 { Vec::new() } else { vec![signal, publish, read] }
    });
    crowd.harness.pass(600);

    let pushes = crowd.pushes(0);
    let counts = ["signal", "marker", "room_changed", "event"].map(|kind| of_kind(&pushes, kind).len());
    assert_eq!(counts, [20, 20, 1, 89]);

    crowd.harness.pass(6_000);
    let later = crowd.pushes(0);
    assert!(of_kind(&later, "marker").len() >= 89 - 20, "markers are delayed, and not dropped");
    assert!(of_kind(&later, "room_changed").last().unwrap().contains(r#""unread":89"#));
}
