use super::*;

impl Harness {
    fn publish(&mut self, room: &str, body: &str) -> Ticket {
        self.session.write("publish", params(json!({"room": room, "body": body}))).unwrap()
    }

    fn acknowledge(&mut self, publish: &Value) {
        self.answer(publish, json!({"seq": "1", "epoch": "3", "op": "9", "shard": 1}));
    }

    fn outcomes(&mut self) -> Vec<Result<Receipt, Failure>> {
        self.take(|output| if let Output::Written(_, result) = output { Some(result.clone()) } else { None })
    }
}

/// A client whose only publish was refused as too old, with its key and the first read of its search.
fn searching() -> (Harness, String, Value) {
    let mut client = Harness::connected(Config::default());
    client.publish("a", "one");
    let publish = client.command("publish");
    client.refuse(&publish, ErrorCode::KeyTooOld, json!({}));
    let read = client.retried("history");
    (client, publish["key"].as_str().unwrap().into(), read)
}

fn page(first: u64, newer: bool, messages: &[Value]) -> Value {
    json!({"epoch": "3", "first": first, "head": "9", "newer": newer, "messages": messages})
}

#[test]
fn h47_a_key_has_the_servers_time_and_survives_reconnects_and_restarts() {
    let mut client = Harness::new(Config::default(), Vec::new());
    client.publish("a", "one");
    client.accept();
    let key = client.command("publish")["key"].clone();
    assert!(key.as_str().unwrap().starts_with(&format!("{SERVER_TIME:012x}")));
    client.reconnect();
    assert_eq!(client.command("publish")["key"], key);

    let saved =
        client.take(|output| if let Output::Save(write) = output { Some(write.clone()) } else { None });
    let stored = serde_json::to_string(saved.last().unwrap()).unwrap();
    let mut restarted = Harness::new(Config::default(), vec![serde_json::from_str(&stored).unwrap()]);
    assert!(restarted.publish("a", "two") > saved[0].ticket);
    restarted.accept();
    assert_eq!(restarted.command("publish")["key"], key);
}

#[test]
fn a_temporary_error_delays_its_room_but_no_other() {
    let mut client = Harness::connected(Config::default());
    client.publish("a", "one");
    client.publish("a", "two");
    let first = client.command("publish");
    client.refuse(&first, ErrorCode::SlowMode, json!({"retry_after_ms": 3000}));
    client.publish("b", "other");
    let other = client.command("publish");
    client.acknowledge(&other);
    assert!(client.wait() >= Duration::from_secs(3));
    let again = client.command("publish");
    assert_eq!((&again["key"], &again["body"]), (&first["key"], &json!("one")));
    client.acknowledge(&again);
    assert_eq!(client.command("publish")["body"], "two");
}

#[test]
fn keys_follow_the_shard_once_the_edges_clock_has_turned_out_to_be_ahead() {
    let mut client = Harness::connected(Config::default());
    client.publish("a", "one");
    client.publish("a", "two");
    let (first, time) = (client.command("publish"), (SERVER_TIME - 20_000) * 1_000_000);
    client.answer(&first, json!({"seq": "1", "epoch": "3", "op": "9", "shard": 1, "time": time}));
    let key = client.command("publish")["key"].clone();
    assert!(key.as_str().unwrap().starts_with(&format!("{:012x}", SERVER_TIME - 19_000)));
}

#[test]
fn keys_do_not_follow_a_frozen_timestamp() {
    let mut client = Harness::connected(Config::default());
    client.publish("a", "one");
    client.publish("a", "two");
    let (first, time) = (client.command("publish"), (SERVER_TIME + 3_600_000) * 1_000_000);
    client.answer(&first, json!({"seq": "1", "epoch": "3", "op": "9", "shard": 1, "time": time}));
    let key = client.command("publish")["key"].clone();
    assert!(key.as_str().unwrap().starts_with(&format!("{SERVER_TIME:012x}")));
}

#[test]
fn a_pipeline_sends_up_to_its_size() {
    let mut client = Harness::connected(Config { pipeline: 2, ..Config::default() });
    for body in ["one", "two", "three"] {
        client.publish("a", body);
    }
    client.run();
    assert_eq!(client.sent.iter().map(|sent| &sent["publish"]["body"]).collect::<Vec<_>>(), ["one", "two"]);
}

#[test]
fn h47_a_refusal_after_a_lost_reply_is_uncertain() {
    for loses_reply in [false, true] {
        let mut client = Harness::connected(Config::default());
        client.publish("a", "one");
        if loses_reply {
            client.run();
            client.reconnect();
        }
        let publish = client.command("publish");
        client.refuse(&publish, ErrorCode::NotMember, json!({}));
        let failure = client.outcomes().remove(0).unwrap_err();
        assert_eq!(code(&failure), Some(ErrorCode::NotMember));
        assert_eq!(matches!(failure, Failure::Uncertain(_)), loses_reply);
    }
}

#[test]
fn h45_a_key_that_was_not_committed_is_replaced_a_limited_number_of_times() {
    let mut client = Harness::connected(Config::default());
    client.publish("a", "one");
    client.run();
    let mut keys = Vec::new();
    for attempt in 1..=8 {
        let publish = client.retried("publish");
        assert!(!keys.contains(&publish["key"]));
        keys.push(publish["key"].clone());
        client.refuse(&publish, ErrorCode::KeyTooOld, json!({"committed": false}));

        // It reads the server's time again.
        if [2, 4, 6].contains(&attempt) {
            client.accept();
        }
    }
    assert!(matches!(client.outcomes()[..], [Err(Failure::Refused(_))]));
}

#[test]
fn h45_a_forgotten_key_is_found_in_the_history() {
    let (mut client, key, read) = searching();
    assert_eq!(read["since_time"], ((SERVER_TIME - 60_000) * 1_000_000).to_string());
    client.answer(&read, page(1, true, &[entry(8, &"0".repeat(32))]));
    let read = client.command("history");
    assert_eq!(read["from"], "9");
    client.answer(&read, page(1, false, &[entry(9, &key)]));
    assert!(matches!(client.outcomes()[..], [Ok(Receipt { seq: 9, duplicate: true, .. })]));
}

#[test]
fn h45_a_missing_key_is_replaced_only_if_retention_cannot_have_removed_it() {
    let (mut client, key, read) = searching();
    client.answer(&read, page(8, false, &[entry(9, &"0".repeat(32))]));
    assert_ne!(client.retried("publish")["key"], key);

    let (mut client, _, read) = searching();
    client.answer(&read, page(9, false, &[entry(9, &"0".repeat(32))]));
    assert!(matches!(client.outcomes()[..], [Err(Failure::Uncertain(_))]));
}

#[test]
fn a_write_that_exceeds_a_limit_fails_alone() {
    let mut client = Harness::connected(Config { outbox_max: 2, ..Config::default() });
    client.publish("a", &"x".repeat(5000));
    client.publish("a", "short");
    assert_eq!(client.session.write("publish", params(json!({"room": "a"}))), Err(Failure::QueueFull));
    assert_eq!(client.command("publish")["body"], "short");
    assert_eq!(client.outcomes(), [Err(ErrorCode::FrameTooLarge.into())]);
}

#[test]
fn closing_leaves_unresolved_writes_in_the_store() {
    let mut client = Harness::connected(Config::default());
    let ticket = client.publish("a", "one");
    client.session.close();
    client.run();
    assert_eq!(client.outcomes(), [Err(Failure::Closed)]);
    assert!(!client.outputs.contains(&Output::Remove(ticket)));
}

#[test]
fn a_write_can_be_cancelled_unless_it_may_have_been_committed() {
    for (refusal, is_cancelled) in [(ErrorCode::RateLimited, true), (ErrorCode::OutcomeUnknown, false)] {
        let mut client = Harness::connected(Config::default());
        let [sent, unsent] = ["one", "two"].map(|body| client.publish("a", body));
        let publish = client.command("publish");
        assert!(!client.session.cancel(sent) && client.session.cancel(unsent));
        client.refuse(&publish, refusal, json!({"retry_after_ms": 100}));
        assert_eq!(client.outcomes(), [Err(Failure::Cancelled)]);
        assert!(client.outputs.contains(&Output::Remove(unsent)));
        assert_eq!(client.session.cancel(sent), is_cancelled);
    }
}

#[test]
fn a_wait_for_slow_mode_is_reported_and_does_not_delay_an_erasure() {
    let mut client = Harness::connected(Config { takes_notices: true, ..Config::default() });
    let slowed = client.publish("a", "one");
    for method in ["publish", "erase", "room_update", "erase"] {
        client.session.write(method, params(json!({"room": "a"}))).unwrap();
    }
    let publish = client.command("publish");
    client.refuse(&publish, ErrorCode::SlowMode, json!({"retry_after_ms": 20_000}));
    assert!(matches!(client.session.take_notices()[..], [Notice::Delayed(ticket, _)] if ticket == slowed));
    let erase = client.command("erase");
    client.acknowledge(&erase);
    assert_eq!(client.retried("publish")["body"], "one");
}

#[test]
fn the_highest_offline_marker_is_sent_after_its_timeout_and_after_a_restart() {
    let mut client = Harness::new(Config::default(), Vec::new());
    let [low, high] = [2, 5].map(|seq| {
        client.session.call(client.now, "read", params(json!({"room": "a", "seq": seq}))).unwrap()
    });
    client.now = Instant(0).after(Duration::from_secs(600));
    client.run();
    assert!(client.outputs.contains(&Output::Answered(high, Err(Failure::TimedOut))));
    assert_eq!(client.take(|it| if let Output::Remove(ticket) = it { Some(*ticket) } else { None }), [low]);
    let saved = client.take(|it| if let Output::Save(write) = it { Some(write.clone()) } else { None });
    for mut client in [client, Harness::new(Config::default(), saved[1..].into())] {
        client.accept();
        let read = client.command("read");
        client.answer(&read, json!({}));
        assert_eq!((&read["seq"], client.outputs.last()), (&json!(5), Some(&Output::Remove(high))));
    }
}

#[test]
fn reading_everything_marks_only_what_was_known_once_the_connection_has_ended() {
    for (room, is_offline, expected) in [("a", false, "7"), ("a", true, "7"), ("unseen", true, "1")] {
        let mut client = Harness::connected(Config::default());
        client.frame(&json!({"push": {"room": "a", "room_changed": {"head": "7"}}}));
        if is_offline {
            client.close_with(Cause::TimedOut);
        }
        client.session.call(client.now, "read", params(json!({"room": room, "seq": null}))).unwrap();
        assert!(is_offline || client.command("read")["seq"].is_null());
        client.reconnect();
        assert_eq!(client.command("read")["seq"], expected);
    }
}
