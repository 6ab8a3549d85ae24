//! What a webhook has for a push notification.

use serde_json::{Value, json};
use tigerchat_core::edge::{DeliveryOutcome, Webhook};
use tigerchat_core::types::TenantId;

use super::{in_team, publish};
use crate::edge::shards;
use crate::rooms::{harness, restart_from_checkpoint, team};
use crate::support::gateway::Harness;
use crate::support::users::column_of;

fn add_webhook(harness: &mut Harness) {
    harness.pass(10);
    harness.edge(0).set_webhooks(&[Webhook::new(TenantId(1), "default", "push")]);
}

/// The data of the deliveries of the next two seconds.
fn deliveries(harness: &mut Harness) -> Value {
    let mut all: Vec<Value> = Vec::new();
    for _ in 0..400 {
        while let Some(delivery) = harness.edge(0).next_delivery() {
            all.push(serde_json::from_slice(&delivery.data).unwrap());
            harness.edge(0).delivery_ended(delivery.ticket, DeliveryOutcome::Accepted);
        }
        harness.pass(5);
    }
    all.into()
}

#[test]
fn a_subscription_in_the_background_is_present_but_does_not_stop_notifications() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    in_team(harness, &mut bob, "subscribe", json!({"background": true}));
    restart_from_checkpoint(harness);
    add_webhook(harness);

    for (offline, background_next) in [(json!(["bob"]), false), (json!([]), true), (json!(["bob"]), true)] {
        publish(harness, &mut ada, json!({}));
        assert_eq!(deliveries(harness)[0]["offline"], offline);
        assert_eq!(in_team(harness, &mut ada, "presence", json!({}))["users"], json!(["bob"]));
        in_team(harness, &mut bob, "attention", json!({"background": background_next}));
        harness.pass(50);
    }
}

#[test]
fn one_visible_subscription_on_any_edge_stops_notifications_until_it_ends() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    add_webhook(harness);
    in_team(harness, &mut bob, "subscribe", json!({"background": true}));

    for edge in 0..2 {
        let mut visible = harness.user(edge, "bob");
        for (method, offline) in [("subscribe", json!([])), ("unsubscribe", json!(["bob"]))] {
            in_team(harness, &mut visible, method, json!({}));
            harness.pass(50);
            publish(harness, &mut ada, json!({}));
            assert_eq!(deliveries(harness)[0]["offline"], offline);
        }
    }
}

#[test]
fn a_member_who_wants_only_mentions_is_named_only_for_those() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    in_team(harness, &mut bob, "inbox_set", json!({"notify": "mentions"}));
    add_webhook(harness);
    for fields in [json!({}), json!({"mentions": ["bob"]}), json!({"mention_room": true})] {
        publish(harness, &mut ada, fields);
    }

    let all = deliveries(harness);
    assert_eq!(column_of(&all, "offline"), json!([[], ["bob"], ["bob"]]));
    assert_eq!(column_of(&all, "mentions"), json!([null, ["bob"], null]));
    assert_eq!(column_of(&all, "mention_room"), json!([null, null, true]));
}

#[test]
fn the_webhook_and_the_badge_agree_on_a_mention_that_an_edit_adds() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let seqs = [(); 2].map(|()| publish(harness, &mut ada, json!({})));
    in_team(harness, &mut bob, "read", json!({"seq": seqs[0]}));
    add_webhook(harness);
    for seq in &seqs {
        in_team(harness, &mut ada, "edit", json!({"seq": seq, "body": 1, "mentions": ["bob"]}));
    }

    assert_eq!(column_of(&deliveries(harness), "mentions"), json!([null, ["bob"]]));
    assert_eq!(in_team(harness, &mut bob, "room_info", json!({}))["first_mention"], seqs[1]);
}

#[test]
fn a_message_has_the_title_of_its_room_and_the_name_of_its_author() {
    let harness = &mut harness();
    let (mut ada, mut bob) = team(harness);
    let title = "🐯".repeat(64);
    in_team(harness, &mut ada, "room_update", json!({"title": title}));
    ada.ok(harness, "user_set", json!({"name": "Ada L."}));
    add_webhook(harness);
    publish(harness, &mut ada, json!({}));
    publish(harness, &mut bob, json!({}));

    let all = deliveries(harness);
    assert_eq!(column_of(&all, "room_title"), json!([title, title]));
    assert_eq!(column_of(&all, "author_name"), json!(["Ada L.", null]));
}

#[test]
fn the_name_comes_from_the_first_shard_whose_outage_does_not_stop_the_webhook() {
    let harness = &mut shards::harness(&[1, 2, 3]);
    let mut ada = harness.user(0, "ada");
    let room = shards::room(2, 0);
    ada.ok(harness, "room_create", json!({"room": room}));
    ada.ok(harness, "user_set", json!({"name": "Ada L."}));
    add_webhook(harness);

    ada.send(harness, &room, "x");
    assert_eq!(column_of(&deliveries(harness), "author_name"), json!(["Ada L."]));

    shards::stop(&mut harness.cluster);
    ada.send(harness, &room, "x");
    assert_eq!(column_of(&deliveries(harness), "author_name"), json!([null]));
}
