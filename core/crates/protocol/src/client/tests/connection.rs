use super::*;

fn with_edges(edges: usize) -> Config {
    Config { edges, ..Config::default() }
}

#[test]
fn attempts_visit_every_edge_with_random_waits_below_a_doubling_limit() {
    let mut client = Harness::new(with_edges(3), Vec::new());
    let (mut edge, mut waits) = (client.dial(), Vec::new());
    for attempt in 0..40 {
        let failed_at = client.now;
        client.close_with(Cause::Transport("refused".into()));
        let next = client.dial();
        assert_eq!(next, (edge + 1) % 3);
        edge = next;
        waits.push(client.now.since(failed_at).as_millis());
        assert!(waits[attempt] <= 10_000.min(250 << attempt));
    }
    let late = &waits[6..];
    assert!(late.iter().any(|wait| *wait < 2_500) && late.iter().any(|wait| *wait > 7_500), "{waits:?}");
}

#[test]
fn going_away_sets_the_wait() {
    let mut client = Harness::connected(with_edges(2));
    client.frame(&json!({"push": {"going_away": {"code": 3000, "delay_ms": 4000, "jitter_ms": 500}}}));
    assert!(client.outputs.contains(&Output::HangUp));
    client.close_with(Cause::CloseCode(3000));
    assert!((4000..=4500).contains(&client.wait().as_millis()));
    assert!(matches!(client.outputs.last(), Some(Output::Dial(_))));
}

#[test]
fn a_close_code_can_forbid_reconnecting() {
    let mut client = Harness::connected(Config::default());
    client.close_with(Cause::CloseCode(3501));
    assert_eq!(client.state(), State::Closed(Failure::Rejected { close_code: 3501 }));
    assert_eq!(client.session.deadline(), None);
}

#[test]
fn a_silent_edge_is_pinged_and_then_left() {
    let mut client = Harness::connected(Config::default());
    client.frame(&json!({}));
    assert_eq!(core::mem::take(&mut client.sent), [json!({})]);
    assert_eq!(client.wait(), Duration::from_secs(25));
    client.command("ping");
    assert_eq!(client.wait(), Duration::from_secs(10));
    assert_eq!(client.state(), State::Reconnecting(Cause::TimedOut));
}

#[test]
fn a_token_is_refreshed_before_it_expires_and_the_new_one_is_kept() {
    let mut client = Harness::new(Config::default(), Vec::new());
    let connect = client.open();
    client.welcome(&connect, json!({"expires_at": (SERVER_TIME + 9_000).to_string()}));
    assert_eq!(client.wait(), Duration::from_secs(6));
    assert!(client.was_asked_for_token());
    client.session.on_token(client.now, Err("the backend is down".into()));
    assert_eq!(client.wait(), Duration::from_millis(1500));
    assert!(client.was_asked_for_token());
    client.give_token("second");
    let refresh = client.command("refresh");
    client.answer(&refresh, json!({"expires_at": (SERVER_TIME + 900_000).to_string()}));
    assert_eq!(client.reconnect()["token"], "second");
}

#[test]
fn an_outdated_token_is_replaced_but_a_refused_new_one_ends_the_session() {
    let mut client = Harness::connected(Config::default());
    client.close_with(Cause::CloseCode(3001));
    for is_final in [false, true] {
        let connect = client.open();
        client.refuse(&connect, ErrorCode::Unauthenticated, json!({}));
        assert_eq!(matches!(client.state(), State::Closed(_)), is_final);
    }
}

#[test]
fn a_token_of_another_user_ends_the_session() {
    let mut client = Harness::connected(Config::default());
    client.close_with(Cause::CloseCode(3005));
    let connect = client.open();
    client.welcome(&connect, json!({"user": "bob"}));
    assert_eq!(client.state(), State::Closed(Failure::UserChanged));
}

#[test]
fn h48_each_shard_keeps_its_highest_op_as_floor() {
    let mut client = Harness::connected(Config::default());
    for (shard, op) in [(1, "90"), (2, "7"), (1, "80")] {
        client.session.call(client.now, "room_open", params(json!({"room": "a"}))).unwrap();
        let call = client.command("room_open");
        client.answer(&call, json!({"op": op, "shard": shard}));
    }
    let connect = client.reconnect();
    assert_eq!((&connect["floors"], &connect["cluster"]), (&json!({"1": "90", "2": "7"}), &json!("c1")));
}

#[test]
fn a_read_is_resent_until_its_deadline_but_a_deletion_is_not() {
    let mut client = Harness::connected(Config::default());
    let [read, delete] = ["room_info", "room_delete"]
        .map(|method| client.session.call(client.now, method, params(json!({"room": "a"}))).unwrap());
    client.run();
    client.reconnect();
    assert!(client.outputs.contains(&Output::Answered(delete, Err(Failure::Disconnected))));
    client.command("room_info");
    client.now = Instant(0).after(Duration::from_secs(60));
    client.run();
    assert!(client.outputs.contains(&Output::Answered(read, Err(Failure::TimedOut))));
}

#[test]
fn an_invalid_frame_ends_only_the_connection() {
    for frame in ["", "[]", r#"{"id":5}"#, r#"{"push":{"room":"a","event":{"seq":"x"}}}"#] {
        let mut client = Harness::connected(Config::default());
        client.session.on_frame(client.now, frame.as_bytes());
        client.run();
        assert_eq!(client.state(), State::Reconnecting(Cause::Protocol), "{frame}");
    }
}

#[test]
fn a_token_source_gets_three_tries_and_after_a_connection_any_number_until_a_revocation() {
    let config = Config { has_token_source: true, ..Config::default() };
    let closes = |client: &mut Harness, code| {
        let connect = client.open();
        client.refuse(&connect, code, json!({}));
        matches!(client.state(), State::Closed(_))
    };
    for code in [ErrorCode::Unauthenticated, ErrorCode::TokenExpired] {
        let mut client = Harness::new(config.clone(), Vec::new());
        assert_eq!([code; 3].map(|code| closes(&mut client, code)), [false, false, true]);
        let mut client = Harness::connected(config.clone());
        client.close_with(Cause::TimedOut);
        assert!((0..20).all(|_| !closes(&mut client, code)));
        assert!(closes(&mut client, ErrorCode::TokenRevoked));
    }
}

#[test]
fn a_block_on_a_connection_from_before_an_upgrade_renews_the_features() {
    let mut harness = Harness::connected(Config::default());
    harness.frame(&json!({"push": {"blocks_changed": {}}}));
    assert!(matches!(harness.state(), State::Reconnecting(_)));
}
