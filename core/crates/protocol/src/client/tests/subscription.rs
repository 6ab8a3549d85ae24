use super::*;

impl Harness {
    fn grant(&mut self, subscribe: &Value, epoch: u64, next: u64) {
        self.answer(subscribe, json!({"epoch": epoch, "head": next - 1, "next": next}));
    }

    fn push(&mut self, name: &str, value: Value) {
        self.frame(&json!({"push": {"room": "a", name: value}}));
    }

    fn deliver(&mut self, seq: u64) {
        self.push("event", entry(seq, &"0".repeat(32)));
    }

    /// The updates since the last call, in short.
    fn updates(&mut self) -> Vec<String> {
        self.take(|output| match output {
            Output::Room(_, Ok(Update::Entry(entry))) => Some(entry.seq.to_string()),
            Output::Room(_, Ok(Update::Subscribed { next, .. })) => Some(format!("from {next}")),
            Output::Room(_, Ok(Update::Discontinuity(what))) => Some(format!("{what:?}")),
            Output::Room(_, Ok(other)) => Some(format!("{other:?}")),
            Output::Room(_, Err(failure)) => Some(format!("{:?}", code(failure))),
            _ => None,
        })
    }

    fn finish_unsubscribe(&mut self) {
        let unsubscribe = self.retried("unsubscribe");
        self.answer(&unsubscribe, json!({}));
    }
}

/// A client that has received entry 5 of room `a`.
fn following(options: SubscribeOptions) -> (Harness, Ticket) {
    let mut client = Harness::connected(Config::default());
    let ticket = client.session.subscribe("a", options).unwrap();
    let subscribe = client.command("subscribe");
    client.grant(&subscribe, 3, 5);
    client.deliver(5);
    assert_eq!(client.updates(), ["from 5", "5"]);
    (client, ticket)
}

#[test]
fn h52_a_duplicate_is_dropped_and_a_gap_is_filled() {
    let (mut client, _) = following(SubscribeOptions::default());
    [5, 6, 8, 7].into_iter().for_each(|seq| client.deliver(seq));
    client.finish_unsubscribe();
    let subscribe = client.command("subscribe");
    assert_eq!(subscribe["since"], json!({"epoch": "3", "seq": "6"}));
    client.grant(&subscribe, 3, 7);
    client.deliver(7);
    assert_eq!(client.updates(), ["6", "from 7", "7"]);
}

#[test]
fn a_thread_may_have_gaps_and_resumes_from_where_it_was_live() {
    let (mut client, _) = following(SubscribeOptions { thread: Some(2), ..SubscribeOptions::default() });
    client.deliver(8);
    client.push("live", json!({"seq": "20"}));
    assert_eq!(client.updates(), ["8", "Live"]);
    client.reconnect();
    assert_eq!(client.command("subscribe")["since"]["seq"], "20");
}

#[test]
fn a_paused_subscription_resumes_at_its_position() {
    let (mut client, ticket) = following(SubscribeOptions::default());
    client.session.set_paused(ticket, true);
    client.deliver(6);
    client.session.set_paused(ticket, false);
    client.finish_unsubscribe();
    assert_eq!(client.command("subscribe")["since"]["seq"], "5");
    assert!(client.updates().is_empty());
}

#[test]
fn retention_is_reported_once_with_its_whole_range() {
    let (mut client, _) = following(SubscribeOptions::default());
    client.push("resync", json!({"code": 14001, "first": "10"}));
    let subscribe = client.retried("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionGone, json!({"seq": "12"}));
    let subscribe = client.retried("subscribe");
    client.grant(&subscribe, 3, 12);
    client.deliver(12);
    assert_eq!(client.updates(), ["Retention { from: 6, to: 11 }", "from 12", "12"]);
}

#[test]
fn h53_the_retention_of_a_replaced_room_does_not_apply_to_its_successor() {
    let mut client = Harness::connected(Config::default());
    client.session.subscribe("a", Start::After(Position::default()).into()).unwrap();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionGone, json!({"seq": "10"}));
    let subscribe = client.retried("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionAhead, json!({"seq": "1"}));
    let subscribe = client.retried("subscribe");
    assert_eq!(subscribe["since"]["seq"], "0");
    client.grant(&subscribe, 3, 1);
    assert_eq!(client.updates(), ["from 1"]);
}

#[test]
fn h53_nor_does_it_apply_to_a_successor_that_has_reached_the_skipped_position() {
    let mut client = Harness::connected(Config::default());
    client.session.subscribe("a", Start::After(Position::default()).into()).unwrap();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionGone, json!({"seq": "3"}));
    let subscribe = client.retried("subscribe");
    client.answer(&subscribe, json!({"epoch": 3, "head": 3, "first": 1, "next": 3}));

    let unsubscribe = client.command("unsubscribe");
    client.answer(&unsubscribe, json!({}));
    let subscribe = client.command("subscribe");
    assert_eq!(subscribe["since"]["seq"], "0");
    client.grant(&subscribe, 3, 1);
    assert_eq!(client.updates(), ["from 1"]);
}

#[test]
fn h53_a_position_beyond_the_head_means_a_deletion_or_a_restore() {
    for (epoch, expected) in [(4, ["Deleted", "Some(RoomDeleted)"]), (3, ["Restored", "from 2"])] {
        let (mut client, _) = following(SubscribeOptions::default());
        client.reconnect();
        let subscribe = client.command("subscribe");
        client.refuse(&subscribe, ErrorCode::PositionAhead, json!({"seq": "1"}));
        let subscribe = client.retried("subscribe");
        client.grant(&subscribe, epoch, 2);
        assert_eq!(client.updates(), expected);
    }
}

#[test]
fn h53_a_restored_cluster_voids_floors_and_positions() {
    let (mut client, _) = following(Start::Last(10).into());
    client.close_with(Cause::CloseCode(3000));
    let connect = client.open();
    client.refuse(&connect, ErrorCode::ClusterReplaced, json!({}));
    let connect = client.accept();
    assert_eq!((&connect["floors"], &connect["cluster"]), (&json!({}), &Value::Null));
    let subscribe = client.command("subscribe");
    assert_eq!((&subscribe["since"], &subscribe["last"]), (&Value::Null, &json!(10)));
    client.grant(&subscribe, 3, 1);
    assert_eq!(client.updates(), ["Restored", "from 1"]);
}

#[test]
fn h53_a_position_that_is_passed_in_after_a_restore_is_checked() {
    for (chain, expected) in [
        (None, json!({"seq": "5", "epoch": "3", "cluster": "c1"})),
        (Some([0; 32]), json!({"seq": "5", "epoch": "3", "chain": "00".repeat(32)})),
    ] {
        let mut client = Harness::connected(Config::default());
        client.close_with(Cause::CloseCode(3000));
        let connect = client.open();
        client.refuse(&connect, ErrorCode::ClusterReplaced, json!({"cluster": "c2"}));
        let connect = client.open();
        client.welcome(&connect, json!({"cluster": "c2"}));

        let stored = Position { epoch: Some(3), seq: 5, chain };
        client.session.subscribe("a", Start::After(stored).into()).unwrap();
        assert_eq!(client.command("subscribe")["since"], expected);
    }
}

#[test]
fn h53_a_position_that_is_passed_in_after_a_restore_and_a_recovery_is_not_just_moved_back() {
    let mut client = Harness::connected(Config::default());
    client.close_with(Cause::CloseCode(3000));
    let connect = client.open();
    client.refuse(&connect, ErrorCode::ClusterReplaced, json!({"cluster": "c2"}));
    let connect = client.open();
    client.welcome(&connect, json!({"cluster": "c2", "recoveries": 1}));

    let stored = Position { epoch: Some(3), seq: 5, chain: Some([0; 32]) };
    client.session.subscribe("a", Start::After(stored).into()).unwrap();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionRetracted, json!({"seq": "5"}));

    let subscribe = client.retried("subscribe");
    client.grant(&subscribe, 3, 9);
    assert_eq!(client.updates(), ["Restored", "from 9"]);
}

#[test]
fn h53_a_recovery_keeps_the_position_for_the_edge_to_check_also_past_an_outdated_edge() {
    let (mut client, _) = following(SubscribeOptions::default());
    client.close_with(Cause::CloseCode(3000));
    for error in [json!({"cluster": "c2", "forks": [{"shard": 1, "op": "103"}]}), json!({"cluster": "c1"})] {
        let connect = client.open();
        client.refuse(&connect, ErrorCode::ClusterReplaced, error);
    }
    let connect = client.open();
    assert_eq!((&connect["floors"], &connect["cluster"]), (&json!({"1": "103"}), &json!("c2")));
    client.welcome(&connect, json!({"cluster": "c2", "recoveries": 1}));
    let subscribe = client.command("subscribe");
    assert_eq!(
        subscribe["since"],
        json!({"seq": "5", "epoch": "3", "cluster": "c1", "chain": "00".repeat(32)})
    );
    client.refuse(&subscribe, ErrorCode::PositionRetracted, json!({"seq": "4"}));
    let subscribe = client.retried("subscribe");
    assert_eq!(subscribe["since"], json!({"seq": "3", "epoch": "3", "cluster": "c1"}));
    client.refuse(&subscribe, ErrorCode::PositionDiverged, json!({}));
    let subscribe = client.retried("subscribe");
    client.grant(&subscribe, 3, 9);
    assert_eq!(client.updates(), ["Retracted { from: 4 }", "Restored", "from 9"]);
}

#[test]
fn h53_a_subscription_returns_to_its_position_if_a_fork_loses_the_retention_past_it() {
    let (mut client, _) = following(SubscribeOptions::default());
    client.reconnect();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionGone, json!({"seq": "8"}));
    let subscribe = client.retried("subscribe");
    assert_eq!(subscribe["since"]["seq"], "7");

    client.refuse(&subscribe, ErrorCode::PositionRetracted, json!({"seq": "6"}));
    let subscribe = client.retried("subscribe");
    assert_eq!(subscribe["since"]["seq"], "5");
    client.grant(&subscribe, 3, 6);
    assert_eq!(client.updates(), ["from 6"]);
}

#[test]
fn the_end_of_access_ends_the_subscription() {
    let (mut client, _) = following(SubscribeOptions::default());
    client.push("resync", json!({"code": 13009, "first": "0"}));
    assert_eq!(client.updates(), ["Some(NotMember)"]);
    client.reconnect();
    assert!(client.sent.is_empty());
}

#[test]
fn a_presence_list_combines_its_pages_with_the_changes_between_them() {
    let (mut client, _) = following(SubscribeOptions { list_presence: true, ..SubscribeOptions::default() });
    client.push("live", json!({"seq": "5"}));
    let read = client.command("presence");
    client.answer(&read, json!({"users": ["ada", "cy"], "more": true}));
    client.push("presence", json!({"user": "ada", "present": false}));
    client.push("presence", json!({"user": "bob", "present": true}));
    let read = client.command("presence");
    assert_eq!(read["after"], "cy");
    client.answer(&read, json!({"users": ["dee"], "more": false}));
    assert_eq!(client.updates().last().unwrap(), r#"Present(["bob", "cy", "dee"])"#);
}

#[test]
fn an_entry_that_breaks_the_chain_is_not_delivered() {
    let mut client =
        Harness::connected(Config { verify_chain: Some(crate::types::TenantId(1)), ..Config::default() });
    let ticket = client.session.subscribe("a", Start::After(Position::default()).into()).unwrap();
    let subscribe = client.command("subscribe");
    client.grant(&subscribe, 3, 1);
    client.deliver(1);
    assert_eq!(client.outputs.last(), Some(&Output::Room(ticket, Err(Failure::ChainBroken { seq: 1 }))));
    assert_eq!(client.updates(), ["from 1", "None"]);
}

#[test]
fn a_second_subscription_joins_without_a_command_and_filters_its_thread() {
    let (mut client, first) = following(SubscribeOptions::default());
    client.push("live", json!({"seq": "5"}));
    let second =
        client.session.subscribe("a", SubscribeOptions { thread: Some(2), ..Default::default() }).unwrap();
    client.run();
    client.session.unsubscribe(first);
    for (seq, kind, parent) in [(6, 1, 2), (7, 1, 6), (8, 3, 1), (9, 3, 6)] {
        let mut event = entry(seq, &"0".repeat(32));
        (event["kind"], event["parent"]) = (kind.into(), parent.into());
        client.push("event", event);
    }
    assert_eq!(client.updates(), ["Live", "from 6", "Live", "6", "9"]);
    assert!(client.sent.is_empty());
    client.session.unsubscribe(second);
    client.command("unsubscribe");
}

#[test]
fn a_paused_subscription_neither_delays_another_nor_repeats_its_entries() {
    let (mut client, slow) = following(SubscribeOptions::default());
    client.session.subscribe("a", SubscribeOptions::default()).unwrap();
    client.run();
    client.session.set_paused(slow, true);
    client.deliver(6);
    assert_eq!(client.updates(), ["from 6", "6"]);
    client.session.set_paused(slow, false);
    client.run();
    client.finish_unsubscribe();
    let subscribe = client.command("subscribe");
    client.grant(&subscribe, 3, 6);
    [6, 7].into_iter().for_each(|seq| client.deliver(seq));
    assert_eq!(client.updates(), ["from 6", "from 7", "6", "7", "7"]);
}

#[test]
fn h53_a_position_in_an_earlier_room_ends_only_its_own_subscription() {
    let (mut client, _) = following(SubscribeOptions::default());
    client
        .session
        .subscribe("a", Start::After(Position { epoch: Some(2), seq: 5, chain: None }).into())
        .unwrap();
    client.run();
    client.finish_unsubscribe();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::EpochMismatch, json!({}));
    assert_eq!(client.updates(), ["Deleted", "Some(RoomDeleted)"]);
    assert_eq!(client.command("subscribe")["since"], json!({"epoch": "3", "seq": "5"}));
}

#[test]
fn the_subscriptions_of_a_room_skip_expired_entries_together() {
    let (mut client, _) = following(SubscribeOptions::default());
    client.session.subscribe("a", SubscribeOptions::default()).unwrap();
    client.run();
    client.reconnect();
    let subscribe = client.command("subscribe");
    client.refuse(&subscribe, ErrorCode::PositionGone, json!({"seq": "12"}));
    let subscribe = client.retried("subscribe");
    client.grant(&subscribe, 3, 12);
    assert_eq!(client.updates()[1..], ["Retention { from: 6, to: 11 }", "from 12"].repeat(2));
    assert!(client.sent.is_empty());
}

#[test]
fn a_summary_is_due_across_reconnects_until_it_arrives() {
    let mut client = Harness::connected(Config::default());
    client
        .session
        .subscribe("a", SubscribeOptions { reaction_counts: true, ..SubscribeOptions::default() })
        .unwrap();
    let subscribe = client.command("subscribe");
    client.answer(&subscribe, json!({"epoch": 3, "head": 4, "next": 5, "counted": 4}));
    [5, 9].into_iter().for_each(|seq| client.deliver(seq));
    assert_eq!(client.updates(), ["from 5", "5", "9"]);

    client.reconnect();
    let subscribe = client.command("subscribe");
    assert_eq!([&subscribe["since"]["seq"], &subscribe["counted"]], ["9", "5"]);
    client.answer(&subscribe, json!({"epoch": 3, "head": 12, "next": 10, "counted": 5}));
    client.push("summary", json!({"seq": 12, "counted": 12, "op": 112, "shard": 1}));

    assert_eq!(client.reconnect()["floors"]["1"], "112");
    let subscribe = client.command("subscribe");
    assert_eq!(subscribe["since"]["seq"], "12");
    assert!(subscribe["counted"].is_null());
}

#[test]
fn an_earlier_server_is_asked_for_counts_of_presence_and_leaves_due_totals_stale() {
    let mut client = Harness::connected(Config::default());
    let start = Start::After(Position { epoch: Some(3), seq: 9, chain: None });
    let options =
        SubscribeOptions { presence_none: true, reaction_counts: true, counted: Some(5), ..start.into() };
    client.session.subscribe("a", options).unwrap();
    let subscribe = client.command("subscribe");
    assert_eq!(subscribe["presence"], "none");
    client.refuse(&subscribe, ErrorCode::Malformed, json!({"member": "presence"}));

    let subscribe = client.command("subscribe");
    assert_eq!(subscribe["presence"], "counts");
    client.grant(&subscribe, 3, 10);
    client.push("presence", json!({"user": "bob", "present": true}));
    assert_eq!(
        client.updates(),
        ["from 10".to_string(), format!("{:?}", Update::Summary(Summary::all_stale(9)))]
    );
}

#[test]
fn a_thread_that_shares_the_stream_of_its_room_gets_only_its_own_markers() {
    let (mut client, whole_room) = following(SubscribeOptions::default());
    client.push("live", json!({"seq": "5"}));
    client.session.subscribe("a", SubscribeOptions { thread: Some(2), ..Default::default() }).unwrap();
    client.run();

    for thread in ["2", "3"] {
        client.push("thread_read", json!({"thread": thread, "seq": "5", "unread": 0}));
    }
    let threads = client.take(|output| match output {
        Output::Room(ticket, Ok(Update::ThreadRead { thread, .. })) if *ticket != whole_room => Some(*thread),
        _ => None,
    });
    assert_eq!(threads, [2]);
}
