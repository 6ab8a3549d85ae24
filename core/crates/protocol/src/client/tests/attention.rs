//! Background subscriptions, held subscriptions and the markers of threads.

use super::*;

/// A session with a background subscription, and the `subscribe` that the edge has answered.
fn in_background(features: &[&str]) -> (Harness, Value) {
    let mut harness = Harness::new(Config::default(), Vec::new());
    let connect = harness.open();
    harness.welcome(&connect, json!({"features": features}));

    harness
        .session
        .subscribe("a", SubscribeOptions { background: true, ..SubscribeOptions::default() })
        .unwrap();
    let subscribe = harness.command("subscribe");
    harness.answer(&subscribe, json!({"epoch": "3", "head": "5", "next": "6"}));
    (harness, subscribe)
}

#[test]
fn a_room_is_in_the_background_while_all_its_subscriptions_are() {
    let (mut harness, subscribe) = in_background(&["attention"]);
    assert_eq!(subscribe["background"], true);

    let visible = harness.session.subscribe("a", SubscribeOptions::default()).unwrap();
    let attention = harness.command("attention");
    assert_eq!(attention["background"], false);

    harness.session.unsubscribe(visible);
    harness.answer(&attention, json!({}));
    assert_eq!(harness.command("attention")["background"], true);
}

#[test]
fn an_earlier_server_learns_nothing_of_the_background() {
    let (harness, subscribe) = in_background(&[]);
    assert!(subscribe["background"].is_null() && harness.sent.is_empty());
}

#[test]
fn a_held_subscription_resumes_only_on_request() {
    let (mut harness, _) = in_background(&[]);
    harness.session.run_until_disconnect(Ticket(1));
    harness.reconnect();
    assert!(harness.sent.is_empty());

    harness.session.run_until_disconnect(Ticket(1));
    assert_eq!(harness.command("subscribe")["since"]["seq"], "5");
}

#[test]
fn a_marker_replaces_only_those_of_its_own_thread() {
    let mut harness = Harness::new(Config::default(), Vec::new());
    for (seq, thread) in [(5, None), (6, Some(2)), (7, Some(3)), (8, Some(2))] {
        harness
            .session
            .call(harness.now, "read", params(json!({"room": "a", "seq": seq, "thread": thread})))
            .unwrap();
    }

    harness.run();
    let removed =
        harness.take(|output| if let Output::Remove(ticket) = output { Some(ticket.0) } else { None });
    assert_eq!(removed, [2]);
}
