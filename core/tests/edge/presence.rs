//! Tests of presence in large rooms, under bursts, and for clients and edges that fall behind.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{Harness, split_frames};
use serde_json::Value;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

/// The edge of the clients under test, and another one. Both have production limits.
const LOCAL: usize = 0;
const REMOTE: usize = 1;

type Users = BTreeSet<String>;

fn harness() -> Harness {
    let mut harness = Harness::on(Cluster::with_present(4_096));
    harness.edges.clear();
    [503, 504].into_iter().for_each(|id| harness.add_edge_with(id, EdgeLimits::for_shard(2 * 4032, 4)));
    harness.pass(6_000);
    harness
}

fn name(id: u64) -> String {
    format!("user-number-{id}")
}

fn names(ids: Range<u64>) -> Users {
    ids.map(name).chain(["ada".into()]).collect()
}

/// Connects and subscribes a client for each id, all in one turn.
fn join_as(harness: &mut Harness, edge: usize, ids: Range<u64>, name: fn(u64) -> String) {
    let tokens: Vec<_> = ids.map(|id| (ConnectionId(id), format!("demo:{}", name(id)))).collect();
    let events = tokens.iter().flat_map(|&(connection, ref token)| {
        let opened =
            EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: Some(token.as_bytes()) };
        [opened, EdgeEvent::Frame { connection, bytes: br#"{"id":3,"subscribe":{"room":"general"}}"# }]
    });
    harness.turn(edge, events);
}

fn join(harness: &mut Harness, edge: usize, ids: Range<u64>) {
    join_as(harness, edge, ids, name);
    harness.pass(100);
}

fn leave(harness: &mut Harness, edge: usize, ids: Range<u64>) {
    harness.turn(edge, ids.map(|id| EdgeEvent::Closed { connection: ConnectionId(id) }));
    harness.pass(100);
}

/// Updates a client's list as the protocol prescribes.
fn apply(users: &mut Users, frames: &[String]) {
    for frame in frames {
        let frame: Value = serde_json::from_str(frame).unwrap();
        if let Some(listed) = frame["presence"]["users"].as_array() {
            *users = listed.iter().map(|user| user.as_str().unwrap().into()).collect();
        }
        let change = &frame["push"]["presence"];
        match (change["user"].as_str(), change["present"].as_bool()) {
            (Some(user), Some(true)) => drop(users.insert(user.into())),
            (Some(user), _) => drop(users.remove(user)),
            _ => {}
        }
    }
}

/// The lists of many clients. Clients that receive the same bytes share a list, so each buffer is parsed once.
#[derive(Default)]
struct Views {
    lists: Vec<Users>,
    of: BTreeMap<ConnectionId, usize>,
    steps: BTreeMap<(usize, Vec<u8>), usize>,
}

impl Views {
    /// Follows the clients with these ids, who know that only ada is present. Other output is dropped.
    fn follow(harness: &mut Harness, ids: Range<u64>) -> Rc<RefCell<Self>> {
        let of = ids.map(|id| (ConnectionId(id), 0)).collect();
        let views = Rc::new(RefCell::new(Self { lists: vec![names(0..0)], of, ..Self::default() }));
        let tapped = views.clone();
        harness.tap = Some(Box::new(move |connection, bytes| tapped.borrow_mut().receive(connection, bytes)));
        views
    }

    fn receive(&mut self, connection: ConnectionId, bytes: Vec<u8>) {
        let Some(view) = self.of.get_mut(&connection) else { return };
        *view = *self.steps.entry((*view, bytes)).or_insert_with_key(|(view, bytes)| {
            let ((frames, rest), mut list) = (split_frames(bytes), self.lists[*view].clone());
            assert!(rest.is_empty(), "a buffer holds whole frames");
            apply(&mut list, &frames);
            self.lists.push(list);
            self.lists.len() - 1
        });
    }

    #[track_caller]
    fn assert_all(&self, expected: &Users) {
        for view in self.of.values().collect::<BTreeSet<_>>() {
            let wrong: Vec<_> = self.lists[*view].symmetric_difference(expected).take(5).collect();
            assert!(wrong.is_empty(), "{wrong:?}");
        }
    }
}

/// Subscribes ada on this many connections, and follows their lists.
fn audience(harness: &mut Harness, count: u64) -> Rc<RefCell<Views>> {
    harness.client(LOCAL, 1, "ada");
    join_as(harness, LOCAL, 100_000..100_000 + count, |_| "ada".into());
    harness.pass(100);
    assert_eq!(harness.edge(LOCAL).stats().subscriptions, count + 1);
    Views::follow(harness, 100_000..100_000 + count)
}

/// Cuts off an edge from the feed while `happens`, and for more ops than the replicas keep.
fn with_feed_lost(harness: &mut Harness, happens: impl FnOnce(&mut Harness)) {
    let edge = harness.edges[LOCAL].0;
    harness.cluster.cut.extend((0..3).map(|at| (replica(at), edge)));
    happens(harness);
    let (connection, token) = (ConnectionId(99), Some(&b"secret"[..]));
    harness.turn(REMOTE, Some(EdgeEvent::Opened { connection, transport: Transport::WebSocket, token }));
    for _ in 0..60 {
        harness.send(REMOTE, connection, r#"{"id":2,"room_open":{"room":"general"}}"#);
        harness.pass(1);
    }
    harness.cluster.cut.clear();
    harness.pass(1_500);
}

#[test]
fn a_thousand_users_join_and_leave_at_once_before_five_thousand_subscribers() {
    let mut harness = harness();
    let views = audience(&mut harness, 5_000);
    join_as(&mut harness, LOCAL, 1_000..1_500, name);
    join(&mut harness, REMOTE, 1_500..2_000);
    views.borrow().assert_all(&names(1_000..2_000));
    harness.turn(REMOTE, (1_500..2_000).map(|id| EdgeEvent::Closed { connection: ConnectionId(id) }));
    leave(&mut harness, LOCAL, 1_000..1_500);
    views.borrow().assert_all(&names(0..0));
    assert_eq!([harness.closed(LOCAL), harness.closed(REMOTE)], [[], []]);
    let buffers = views.borrow().steps.len();
    assert!(buffers < 100, "2,000 changes took {buffers} distinct buffers");
}

#[test]
fn losing_an_edge_with_thousands_of_users_disconnects_nobody_elsewhere() {
    let mut harness = harness();
    let views = audience(&mut harness, 500);
    join(&mut harness, REMOTE, 1_000..4_000);
    views.borrow().assert_all(&names(1_000..4_000));
    harness.edges.remove(REMOTE);
    harness.pass(8_000);
    views.borrow().assert_all(&names(0..0));
    assert_eq!(harness.closed(LOCAL), []);
}

#[test]
fn changes_that_the_feed_skipped_are_pushed_even_in_a_room_larger_than_one_answer() {
    let mut harness = harness();
    harness.client(REMOTE, 2, "ada");
    join(&mut harness, REMOTE, 1_000..2_500);
    let ada = harness.client(LOCAL, 1, "ada");
    // The client lists the room in pages.
    let (mut users, mut pages) = (Users::new(), 0);
    loop {
        let after = users.last().cloned().unwrap_or_default();
        let reply = harness.ask(
            LOCAL,
            ada,
            &format!(r#"{{"id":5,"presence":{{"room":"general","after":"{after}"}}}}"#),
        );
        let page = &serde_json::from_str::<Value>(&reply).unwrap()["presence"];
        users.extend(page["users"].as_array().unwrap().iter().map(|user| user.as_str().unwrap().to_owned()));
        pages += 1;
        assert_eq!(page["count"], 1_501);
        if page["more"] == false {
            break;
        }
    }
    assert!(pages > 2 && users == names(1_000..2_500), "{pages} pages");
    with_feed_lost(&mut harness, |harness| {
        leave(harness, REMOTE, 1_000..1_100);
        leave(harness, REMOTE, 2_400..2_500);
        join(harness, REMOTE, 2_500..2_600);
    });
    let frames = harness.frames(ada);
    apply(&mut users, &frames);
    assert!(users == &names(1_100..2_400) | &names(2_500..2_600));
    assert_eq!(frames.len(), 300 + 1, "one push for each change, and `live`");
}

#[test]
fn replicas_without_paged_presence_still_serve_an_edge() {
    let mut harness = harness();
    harness.has_old_replicas = true;
    let ada = harness.client(LOCAL, 1, "ada");
    join(&mut harness, REMOTE, 1_000..2_000);
    with_feed_lost(&mut harness, |harness| leave(harness, REMOTE, 1_000..1_010));
    leave(&mut harness, REMOTE, 1_990..2_000);
    let mut users = names(0..0);
    apply(&mut users, &harness.frames(ada));
    assert!(users == names(1_010..1_990));
    assert!(
        harness.ask(LOCAL, ada, r#"{"id":5,"presence":{"room":"general"}}"#).ends_with(r#""more":true}}"#)
    );
    assert!(harness.ask(LOCAL, ada, r#"{"id":5,"presence":{"room":"general","limit":0}}"#).contains("10007"));
    assert_eq!(harness.edge(LOCAL).questions(), 0);
}

#[test]
fn a_client_that_stops_reading_holds_few_buffers_and_then_gets_each_users_latest_state() {
    let mut harness = harness();
    let slow = harness.client(LOCAL, 1, "ada");
    harness.stop_reading(LOCAL, slow);
    for round in 0..40 {
        join(&mut harness, REMOTE, 1_000..1_050 + round);
        leave(&mut harness, REMOTE, 1_000..1_050 + round);
    }
    join(&mut harness, REMOTE, 1_020..1_030);
    assert_eq!(harness.edges[LOCAL].2.unread[&slow].len(), 8);
    let mut users = names(0..0);
    apply(&mut users, &harness.frames(slow));
    harness.resume_reading(LOCAL, slow);
    let frames = harness.frames(slow);
    apply(&mut users, &frames);
    assert_eq!((users, frames.len()), (names(1_020..1_030), 89));
    assert_eq!(harness.closed(LOCAL), []);
}

#[test]
fn a_client_that_is_behind_a_forgotten_departure_is_told_to_list_again() {
    let mut harness = harness();
    let mut timeouts = tigerchat_core::edge::EdgeTimeouts::default();
    timeouts.client_stuck = Duration::from_secs(1_000);
    let limits = EdgeLimits { ping: Duration::from_secs(1_000), ..EdgeLimits::for_shard(2 * 4032, 4) };
    harness.add_edge_with_timeouts(505, limits, timeouts);
    harness.pass(600);
    let slow = harness.client(2, 1, "ada");
    harness.stop_reading(2, slow);
    (1_000..1_010).for_each(|id| join(&mut harness, REMOTE, id..id + 1));
    leave(&mut harness, REMOTE, 1_000..1_010);
    harness.pass_in_steps(610, Duration::from_millis(500));
    join(&mut harness, REMOTE, 2_000..2_001);
    harness.frames(slow);
    harness.resume_reading(2, slow);
    assert_eq!(harness.frames(slow), [r#"{"push":{"room":"general","live":{"seq":"0"}}}"#]);
}

#[test]
fn an_answer_that_is_older_than_a_push_is_corrected() {
    let mut harness = harness();
    let ada = harness.client(LOCAL, 1, "ada");
    join(&mut harness, REMOTE, 1_000..1_002);
    // The answer is delayed, and changes overtake it.
    harness.turn(
        LOCAL,
        Some(EdgeEvent::Frame { connection: ada, bytes: br#"{"id":5,"presence":{"room":"general"}}"# }),
    );
    let sent = std::mem::take(&mut harness.edges[LOCAL].2.sent);
    harness.cluster.wire.extend(sent);
    harness.cluster.settle();
    let delayed = std::mem::take(&mut harness.cluster.to_edge);
    harness.turn(REMOTE, Some(EdgeEvent::Closed { connection: ConnectionId(1_000) }));
    join_as(&mut harness, REMOTE, 1_002..1_003, name);
    harness.pass(5);
    harness.cluster.to_edge.extend(delayed);
    harness.pass(5);
    let (frames, mut users) = (harness.frames(ada), Users::new());
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada","user-number-1000","#)), "{frames:?}");
    apply(&mut users, &frames);
    assert_eq!(users, names(1_001..1_003));
}

#[test]
fn counts_replace_changes_on_request_while_the_room_is_large() {
    let mut harness = harness();
    harness.edge(LOCAL).set_presence_counts_above(10);
    let plain = harness.client(LOCAL, 1, "ada");
    let subscribe = |harness: &mut Harness, id| {
        let client = harness.open(LOCAL, id, Transport::WebSocket);
        harness.ask(LOCAL, client, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
        (client, harness.ask(LOCAL, client, r#"{"id":2,"subscribe":{"room":"general","presence":"counts"}}"#))
    };
    let count = |users: u32, only: bool| {
        format!(
            r#"{{"push":{{"room":"general","presence_count":{{"users":{users},"counts_only":{only}}}}}}}"#
        )
    };
    let (counting, opening) = subscribe(&mut harness, 2);
    assert!(!opening.contains("presence"));
    join(&mut harness, REMOTE, 1_000..1_009);
    assert_eq!(harness.frames(counting).concat().matches(r#""present":true"#).count(), 9);
    join(&mut harness, REMOTE, 1_009..1_030);
    let counts = harness.frames(counting);
    assert!(counts.iter().all(|push| push.contains("presence_count")) && counts.len() < 10, "{counts:?}");
    assert_eq!(counts.last(), Some(&count(31, true)));
    assert_eq!(harness.frames(plain).len(), 30);
    assert!(subscribe(&mut harness, 3).1.ends_with(&count(31, true)));
    let only_count = harness.ask(LOCAL, counting, r#"{"id":5,"presence":{"room":"general","limit":0}}"#);
    assert_eq!(only_count, r#"{"id":5,"presence":{"users":[],"more":true,"count":31}}"#);
    leave(&mut harness, REMOTE, 1_005..1_030);
    assert_eq!(harness.frames(counting).last(), Some(&count(6, true)));
    leave(&mut harness, REMOTE, 1_004..1_005);
    assert_eq!(harness.frames(counting), [count(5, false)]);
    leave(&mut harness, REMOTE, 1_003..1_004);
    assert!(matches!(&harness.frames(counting)[..], [push] if push.contains(r#"1003","present":false"#)));
}
