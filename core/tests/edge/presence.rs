//! Tests of presence in large rooms, under bursts, and for clients and edges that fall behind.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use crate::support::cluster::{Cluster, replica};
use crate::support::gateway::{World, split_frames};
use serde_json::Value;
use tigerchat_core::edge::EdgeLimits;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

/// The edge of the clients under test, and another one. Both have production limits.
const HERE: usize = 0;
const THERE: usize = 1;

type Users = BTreeSet<String>;

fn world() -> World {
    let mut world = World::on(Cluster::with_present(4_096));
    world.edges.clear();
    [503, 504].into_iter().for_each(|id| world.add_edge_with(id, EdgeLimits::for_shard(2 * 4032, 4)));
    world.pass(6_000);
    world
}

fn name(id: u64) -> String {
    format!("user-number-{id}")
}

fn names(ids: Range<u64>) -> Users {
    ids.map(name).chain(["ada".into()]).collect()
}

/// Connects and subscribes a client for each id, all in one turn.
fn join_as(world: &mut World, edge: usize, ids: Range<u64>, name: fn(u64) -> String) {
    let tokens: Vec<_> = ids.map(|id| (ConnectionId(id), format!("demo:{}", name(id)))).collect();
    let events = tokens.iter().flat_map(|&(connection, ref token)| {
        let opened =
            EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: Some(token.as_bytes()) };
        [opened, EdgeEvent::Frame { connection, bytes: br#"{"id":3,"subscribe":{"room":"general"}}"# }]
    });
    world.turn(edge, events);
}

fn join(world: &mut World, edge: usize, ids: Range<u64>) {
    join_as(world, edge, ids, name);
    world.pass(100);
}

fn leave(world: &mut World, edge: usize, ids: Range<u64>) {
    world.turn(edge, ids.map(|id| EdgeEvent::Closed { connection: ConnectionId(id) }));
    world.pass(100);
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
    fn follow(world: &mut World, ids: Range<u64>) -> Rc<RefCell<Self>> {
        let of = ids.map(|id| (ConnectionId(id), 0)).collect();
        let views = Rc::new(RefCell::new(Self { lists: vec![names(0..0)], of, ..Self::default() }));
        let tapped = views.clone();
        world.tap = Some(Box::new(move |connection, bytes| tapped.borrow_mut().receive(connection, bytes)));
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
fn audience(world: &mut World, count: u64) -> Rc<RefCell<Views>> {
    world.client(HERE, 1, "ada");
    join_as(world, HERE, 100_000..100_000 + count, |_| "ada".into());
    world.pass(100);
    assert_eq!(world.edge(HERE).stats().subscriptions, count + 1);
    Views::follow(world, 100_000..100_000 + count)
}

/// Cuts off an edge from the feed while `happens`, and for more ops than the replicas keep.
fn with_feed_lost(world: &mut World, happens: impl FnOnce(&mut World)) {
    let edge = world.edges[HERE].0;
    world.cluster.cut.extend((0..3).map(|at| (replica(at), edge)));
    happens(world);
    let (connection, token) = (ConnectionId(99), Some(&b"secret"[..]));
    world.turn(THERE, Some(EdgeEvent::Opened { connection, transport: Transport::WebSocket, token }));
    for _ in 0..60 {
        world.say(THERE, connection, r#"{"id":2,"room_open":{"room":"general"}}"#);
        world.pass(1);
    }
    world.cluster.cut.clear();
    world.pass(1_500);
}

#[test]
fn a_thousand_users_join_and_leave_at_once_before_five_thousand_subscribers() {
    let mut world = world();
    let views = audience(&mut world, 5_000);
    join_as(&mut world, HERE, 1_000..1_500, name);
    join(&mut world, THERE, 1_500..2_000);
    views.borrow().assert_all(&names(1_000..2_000));
    world.turn(THERE, (1_500..2_000).map(|id| EdgeEvent::Closed { connection: ConnectionId(id) }));
    leave(&mut world, HERE, 1_000..1_500);
    views.borrow().assert_all(&names(0..0));
    assert_eq!([world.closed(HERE), world.closed(THERE)], [[], []]);
    let buffers = views.borrow().steps.len();
    assert!(buffers < 100, "2,000 changes took {buffers} distinct buffers");
}

#[test]
fn losing_an_edge_with_thousands_of_users_disconnects_nobody_elsewhere() {
    let mut world = world();
    let views = audience(&mut world, 500);
    join(&mut world, THERE, 1_000..4_000);
    views.borrow().assert_all(&names(1_000..4_000));
    world.edges.remove(THERE);
    world.pass(8_000);
    views.borrow().assert_all(&names(0..0));
    assert_eq!(world.closed(HERE), []);
}

#[test]
fn changes_that_the_feed_skipped_are_pushed_even_in_a_room_larger_than_one_answer() {
    let mut world = world();
    world.client(THERE, 2, "ada");
    join(&mut world, THERE, 1_000..2_500);
    let ada = world.client(HERE, 1, "ada");
    // The client lists the room in pages.
    let (mut users, mut pages) = (Users::new(), 0);
    loop {
        let after = users.last().cloned().unwrap_or_default();
        let reply =
            world.ask(HERE, ada, &format!(r#"{{"id":5,"presence":{{"room":"general","after":"{after}"}}}}"#));
        let page = &serde_json::from_str::<Value>(&reply).unwrap()["presence"];
        users.extend(page["users"].as_array().unwrap().iter().map(|user| user.as_str().unwrap().to_owned()));
        pages += 1;
        assert_eq!(page["count"], 1_501);
        if page["more"] == false {
            break;
        }
    }
    assert!(pages > 2 && users == names(1_000..2_500), "{pages} pages");
    with_feed_lost(&mut world, |world| {
        leave(world, THERE, 1_000..1_100);
        leave(world, THERE, 2_400..2_500);
        join(world, THERE, 2_500..2_600);
    });
    let frames = world.frames(ada);
    apply(&mut users, &frames);
    assert!(users == &names(1_100..2_400) | &names(2_500..2_600));
    assert_eq!(frames.len(), 300 + 1, "one push for each change, and `live`");
}

#[test]
fn replicas_without_paged_presence_still_serve_an_edge() {
    let mut world = world();
    world.has_old_replicas = true;
    let ada = world.client(HERE, 1, "ada");
    join(&mut world, THERE, 1_000..2_000);
    with_feed_lost(&mut world, |world| leave(world, THERE, 1_000..1_010));
    leave(&mut world, THERE, 1_990..2_000);
    let mut users = names(0..0);
    apply(&mut users, &world.frames(ada));
    assert!(users == names(1_010..1_990));
    assert!(world.ask(HERE, ada, r#"{"id":5,"presence":{"room":"general"}}"#).ends_with(r#""more":true}}"#));
    assert!(world.ask(HERE, ada, r#"{"id":5,"presence":{"room":"general","limit":0}}"#).contains("10007"));
    assert_eq!(world.edge(HERE).questions(), 0);
}

#[test]
fn a_client_that_stops_reading_holds_few_buffers_and_then_gets_each_users_latest_state() {
    let mut world = world();
    let slow = world.client(HERE, 1, "ada");
    world.stop_reading(HERE, slow);
    for round in 0..40 {
        join(&mut world, THERE, 1_000..1_050 + round);
        leave(&mut world, THERE, 1_000..1_050 + round);
    }
    join(&mut world, THERE, 1_020..1_030);
    assert_eq!(world.edges[HERE].2.unread[&slow].len(), 8);
    let mut users = names(0..0);
    apply(&mut users, &world.frames(slow));
    world.resume_reading(HERE, slow);
    let frames = world.frames(slow);
    apply(&mut users, &frames);
    assert_eq!((users, frames.len()), (names(1_020..1_030), 89));
    assert_eq!(world.closed(HERE), []);
}

#[test]
fn a_client_that_is_behind_a_forgotten_departure_is_told_to_list_again() {
    let mut world = world();
    let mut timeouts = tigerchat_core::edge::EdgeTimeouts::default();
    timeouts.client_stuck = Duration::from_secs(1_000);
    let limits = EdgeLimits { ping: Duration::from_secs(1_000), ..EdgeLimits::for_shard(2 * 4032, 4) };
    world.add_edge_with_timeouts(505, limits, timeouts);
    world.pass(600);
    let slow = world.client(2, 1, "ada");
    world.stop_reading(2, slow);
    (1_000..1_010).for_each(|id| join(&mut world, THERE, id..id + 1));
    leave(&mut world, THERE, 1_000..1_010);
    world.pass_in_steps(610, Duration::from_millis(500));
    join(&mut world, THERE, 2_000..2_001);
    world.frames(slow);
    world.resume_reading(2, slow);
    assert_eq!(world.frames(slow), [r#"{"push":{"room":"general","live":{"seq":"0"}}}"#]);
}

#[test]
fn an_answer_that_is_older_than_a_push_is_corrected() {
    let mut world = world();
    let ada = world.client(HERE, 1, "ada");
    join(&mut world, THERE, 1_000..1_002);
    // The answer is delayed, and changes overtake it.
    world.turn(
        HERE,
        Some(EdgeEvent::Frame { connection: ada, bytes: br#"{"id":5,"presence":{"room":"general"}}"# }),
    );
    let sent = std::mem::take(&mut world.edges[HERE].2.sent);
    world.cluster.wire.extend(sent);
    world.cluster.settle();
    let delayed = std::mem::take(&mut world.cluster.to_edge);
    world.turn(THERE, Some(EdgeEvent::Closed { connection: ConnectionId(1_000) }));
    join_as(&mut world, THERE, 1_002..1_003, name);
    world.pass(5);
    world.cluster.to_edge.extend(delayed);
    world.pass(5);
    let (frames, mut users) = (world.frames(ada), Users::new());
    assert!(frames.iter().any(|frame| frame.contains(r#""users":["ada","user-number-1000","#)), "{frames:?}");
    apply(&mut users, &frames);
    assert_eq!(users, names(1_001..1_003));
}

#[test]
fn counts_replace_changes_on_request_while_the_room_is_large() {
    let mut world = world();
    world.edge(HERE).set_presence_counts_above(10);
    let plain = world.client(HERE, 1, "ada");
    let subscribe = |world: &mut World, id| {
        let client = world.open(HERE, id, Transport::WebSocket);
        world.ask(HERE, client, r#"{"id":1,"connect":{"token":"demo:ada"}}"#);
        (client, world.ask(HERE, client, r#"{"id":2,"subscribe":{"room":"general","presence":"counts"}}"#))
    };
    let count = |users: u32, only: bool| {
        format!(
            r#"{{"push":{{"room":"general","presence_count":{{"users":{users},"counts_only":{only}}}}}}}"#
        )
    };
    let (counting, opening) = subscribe(&mut world, 2);
    assert!(!opening.contains("presence"));
    join(&mut world, THERE, 1_000..1_009);
    assert_eq!(world.frames(counting).concat().matches(r#""present":true"#).count(), 9);
    join(&mut world, THERE, 1_009..1_030);
    let counts = world.frames(counting);
    assert!(counts.iter().all(|push| push.contains("presence_count")) && counts.len() < 10, "{counts:?}");
    assert_eq!(counts.last(), Some(&count(31, true)));
    assert_eq!(world.frames(plain).len(), 30);
    assert!(subscribe(&mut world, 3).1.ends_with(&count(31, true)));
    let only_count = world.ask(HERE, counting, r#"{"id":5,"presence":{"room":"general","limit":0}}"#);
    assert_eq!(only_count, r#"{"id":5,"presence":{"users":[],"more":true,"count":31}}"#);
    leave(&mut world, THERE, 1_005..1_030);
    assert_eq!(world.frames(counting).last(), Some(&count(6, true)));
    leave(&mut world, THERE, 1_004..1_005);
    assert_eq!(world.frames(counting), [count(5, false)]);
    leave(&mut world, THERE, 1_003..1_004);
    assert!(matches!(&world.frames(counting)[..], [push] if push.contains(r#"1003","present":false"#)));
}
