//! Subscriptions with `"presence":"none"` and `"reactions":"counts"`.

mod crowd;

use serde_json::{Value, json};
use tigerchat_core::edge::Encoding;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

use crate::rooms::{harness_of_release, team};
use crate::support::gateway::Harness;
use crate::support::users::{User, column, column_of, number};

/// A room with ada's message 2, which bob follows with counts. Her reaction 3 has just been summarized, so the next summary
/// is half a second away.
struct Scene {
    harness: Harness,
    ada: User,
    bob: User,
}

impl Scene {
    fn new() -> Self {
        Self::on(crate::rooms::harness())
    }

    fn on(mut harness: Harness) -> Self {
        let (ada, bob) = team(&mut harness);
        let mut scene = Self { harness, ada, bob };
        scene.ada_calls("publish", json!({"body": "text"}));
        scene.bob_calls("subscribe", json!({"reactions": "counts", "presence": "none"}));

        scene.react("a");
        assert_eq!(scene.bob.pushes(&mut scene.harness, "summary")[0]["counted"], "3");
        scene
    }

    fn ada_calls(&mut self, method: &str, mut fields: Value) -> Value {
        fields["room"] = "team".into();
        let reply = self.ada.ok(&mut self.harness, method, fields);
        self.harness.pass(10);
        reply
    }

    fn bob_calls(&mut self, method: &str, mut fields: Value) -> Value {
        fields["room"] = "team".into();
        self.bob.ok(&mut self.harness, method, fields)
    }

    fn react(&mut self, emoji: &str) {
        self.ada_calls("react", json!({"seq": 2, "emoji": emoji}));
    }

    /// Bob's pushes of one kind, after the next round.
    fn pushes(&mut self, kind: &str) -> Vec<Value> {
        self.harness.pass(600);
        self.bob.pushes(&mut self.harness, kind)
    }
}

#[test]
fn only_the_users_own_reactions_arrive_as_events_also_with_earlier_replicas() {
    for mut scene in [Scene::new(), Scene::on(harness_of_release(2)), Scene::on(harness_of_release(3))] {
        scene.react("b");
        scene.bob_calls("react", json!({"seq": 2, "emoji": "a"}));
        scene.ada_calls("edit", json!({"seq": 2, "body": "new"}));

        let reactions = json!([{"emoji": "a", "count": 2}, {"emoji": "b", "count": 1}]);
        let summaries = scene.pushes("summary");
        assert_eq!(
            column(&summaries, "messages"),
            json!([[{"seq": "2", "as_of": "6", "reactions": reactions}]])
        );
        assert_eq!(column(&scene.pushes("event"), "seq"), json!(["5", "6"]));
    }
}

#[test]
fn a_plain_subscriber_of_the_same_edge_gets_every_entry_and_presence() {
    let mut scene = Scene::new();
    let mut plain = scene.harness.user(1, "server");
    plain.ok(&mut scene.harness, "subscribe", json!({"room": "team"}));
    scene.ada_calls("subscribe", json!({}));
    scene.react("b");
    scene.ada_calls("member_set", json!({"user": "cy"}));

    assert_eq!(column(&scene.pushes("summary"), "members_changed"), json!([true]));
    assert!(scene.pushes("event").is_empty() && scene.pushes("presence").is_empty());
    assert_eq!(column(&plain.pushes(&mut scene.harness, "event"), "seq"), json!(["4", "5"]));
    assert!(plain.pushes(&mut scene.harness, "presence").iter().any(|it| it["user"] == "ada"));
    assert!(plain.pushes(&mut scene.harness, "summary").is_empty());
}

#[test]
fn a_resumed_subscription_gets_the_totals_that_an_event_had_overtaken() {
    let mut scene = Scene::new();
    scene.react("b");
    scene.ada_calls("publish", json!({"body": "overtakes"}));
    scene.bob_calls("unsubscribe", json!({}));
    assert_eq!(column(&scene.pushes("event"), "seq"), json!(["5"]));
    assert!(scene.pushes("summary").is_empty());

    let reply =
        scene.bob_calls("subscribe", json!({"reactions": "counts", "since": {"seq": 5}, "counted": 3}));
    assert_eq!(reply["counted"], "3");

    let summaries = scene.pushes("summary");
    assert_eq!(column(&summaries, "counted"), json!(["5"]));
    assert_eq!(column_of(&summaries[0]["messages"][0]["reactions"], "count"), json!([1, 1]));
    assert!(scene.pushes("event").is_empty());
}

#[test]
fn totals_show_no_erased_emoji() {
    for (erased, left) in [(4, json!(["a"])), (2, json!([]))] {
        let mut scene = Scene::new();
        scene.react("secret");
        scene.ada_calls("erase", json!({"seq": erased}));
        assert_eq!(column_of(&scene.pushes("summary")[0]["messages"][0]["reactions"], "emoji"), left);
    }
}

#[test]
fn a_removed_member_gets_no_summary() {
    let mut scene = Scene::new();
    scene.react("b");
    scene.ada_calls("member_remove", json!({"user": "bob"}));
    scene.react("c");

    assert!(scene.pushes("summary").is_empty());
    assert_eq!(column(&scene.pushes("resync"), "name"), json!(["not_member"]));
}

#[test]
fn a_long_catch_up_gets_the_newest_totals_and_is_told_which_are_stale() {
    let mut scene = Scene::new();
    scene.bob_calls("unsubscribe", json!({}));
    let mut messages = Vec::new();
    for _ in 0..260 {
        let seq = scene.ada.send(&mut scene.harness, "team", "text");
        scene.ada.ok(&mut scene.harness, "react", json!({"room": "team", "seq": seq, "emoji": "a"}));
        messages.push(seq);
    }

    scene.bob_calls("subscribe", json!({"reactions": "counts", "since": {"seq": 3}}));
    scene.harness.pass(8_000);
    let summaries = scene.pushes("summary");
    let totals = summaries.iter().flat_map(|it| it["messages"].as_array().unwrap());
    let mut counted: Vec<u64> = totals.map(|it| number(&it["seq"])).collect();
    counted.sort_unstable();

    assert_eq!(number(&summaries[0]["stale"]), messages[3]);
    assert_eq!(counted, messages[4..]);
    assert_eq!(scene.pushes("event").len(), 260);
}

#[test]
fn the_id_of_a_server_sent_event_has_counted_until_the_summary() {
    let mut scene = Scene::new();
    let connection = ConnectionId(1);
    let opened = EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: Some(b"demo:bob") };
    let bytes = br#"{"id":2,"subscribe":{"room":"team","reactions":"counts"}}"#;
    scene.harness.edge(1).set_client_encoding(connection, Encoding::EventStream);
    scene.harness.turn(1, [opened, EdgeEvent::Frame { connection, bytes }]);
    scene.harness.pass(10);

    scene.react("b");
    scene.ada_calls("publish", json!({"body": "overtakes"}));
    scene.harness.pass(600);

    let text = String::from_utf8_lossy(&scene.harness.read[&connection]);
    let ids = text.lines().filter_map(|line| Some(line.split_once("id: ")?.1));
    let positions: Vec<Vec<&str>> = ids.map(|id| id.split('-').step_by(3).collect()).collect();
    assert_eq!(positions, [vec!["3"], vec!["5", "3"], vec!["5"]]);
}

#[test]
fn a_bad_option_is_refused_by_its_name() {
    let mut scene = Scene::new();
    for (fields, name) in [
        (json!({"room": "team", "reactions": "none"}), "reactions"),
        (json!({"room": "team", "reactions": "counts", "counted": 1}), "counted"),
        (json!({"room": "team", "since": {"seq": 2}, "counted": 1}), "counted"),
    ] {
        assert_eq!(scene.ada.call(&mut scene.harness, "subscribe", fields).unwrap_err()["member"], name);
    }
}
