use super::*;

const FEATURES: [&str; 1] = ["conditions"];

impl Harness {
    fn accept_with(&mut self, features: &[&str]) {
        let connect = self.open();
        self.welcome(&connect, json!({"features": features}));
    }

    fn reconnect_with(&mut self, features: &[&str]) {
        self.close_with(Cause::Transport("reset".into()));
        self.accept_with(features);
    }

    fn write_to_a(&mut self) -> Value {
        self.session.write("publish", params(json!({"room": "a", "body": 1}))).unwrap();
        self.command("publish")
    }

    fn codes(&mut self) -> Vec<Option<u32>> {
        self.take(|output| match output {
            Output::Written(_, Err(failure)) | Output::Answered(_, Err(failure)) => {
                Some(failure.server_error().map(|error| error.code))
            }
            _ => None,
        })
    }
}

/// A client that knows room `a` at epoch 3.
fn acquainted() -> Harness {
    let mut client = Harness::new(Config::default(), Vec::new());
    client.accept_with(&FEATURES);
    let publish = client.write_to_a();
    assert_eq!(publish.get("epoch"), None);
    client.answer(&publish, json!({"seq": "1", "epoch": "3", "op": "9", "shard": 1}));
    client.outputs.clear();
    client
}

#[test]
fn h53_a_write_keeps_the_epoch_of_its_call_across_a_restart() {
    let mut client = acquainted();
    assert_eq!(client.write_to_a()["epoch"], "3");
    let saved = client.take(|it| if let Output::Save(write) = it { Some(write.clone()) } else { None });
    let stored = serde_json::to_string(&saved[0]).unwrap();
    let mut restarted = Harness::new(Config::default(), vec![serde_json::from_str(&stored).unwrap()]);
    restarted.accept_with(&[]);
    assert!(!restarted.command("publish").to_string().contains("epoch"));
    restarted.reconnect_with(&FEATURES);
    assert_eq!(restarted.command("publish")["epoch"], "3");
}

#[test]
fn a_handshake_is_bound_to_the_known_epoch() {
    let mut client = acquainted();
    client.reconnect_with(&["conditions", "encryption"]);
    let handshake = params(json!({"room": "a", "basis": 1, "data": "AA=="}));
    client.session.call(client.now, "handshake", handshake).unwrap();
    assert_eq!(client.command("handshake")["epoch"], "3");
}

#[test]
fn a_refused_epoch_is_forgotten() {
    let mut client = acquainted();
    let publish = client.write_to_a();
    client.refuse(&publish, ErrorCode::EpochMismatch, json!({}));
    assert_eq!(client.codes(), [Some(14002)]);
    assert_eq!(client.write_to_a().get("epoch"), None);
}

#[test]
fn a_write_behind_a_creation_goes_to_the_new_room() {
    let mut client = acquainted();
    client.session.write("room_create", params(json!({"room": "a"}))).unwrap();
    client.session.write("publish", params(json!({"room": "a", "body": 1}))).unwrap();
    let create = client.command("room_create");
    client.answer(&create, json!({"head": "1", "epoch": "12", "op": "12", "shard": 1}));
    assert_eq!((create.get("epoch"), client.command("publish").get("epoch")), (None, None));
}

#[test]
fn a_condition_is_not_sent_to_a_server_that_would_ignore_it() {
    let mut client = Harness::connected(Config::default());
    client.session.write("erase", params(json!({"room": "a", "seq": 1, "expect_seq": 1}))).unwrap();
    client.session.call(client.now, "room_delete", params(json!({"room": "a", "epoch": 3}))).unwrap();
    client.run();
    assert_eq!((client.codes(), client.sent.len()), (vec![Some(10007); 2], 0));
}

#[test]
fn a_deletion_is_resent_only_with_a_key_that_the_server_honors() {
    let mut client = acquainted();
    client.session.call(client.now, "room_delete", params(json!({"room": "a"}))).unwrap();
    let first = client.command("room_delete");
    client.reconnect_with(&FEATURES);
    let second = client.command("room_delete");
    assert!(first["key"].is_string() && second["key"] == first["key"] && second["epoch"] == "3");
    client.reconnect_with(&[]);
    client.run();
    assert_eq!((client.codes(), client.sent.len()), (vec![None], 0));
}

#[test]
fn a_client_asks_for_the_features_again_if_the_shard_lacks_them() {
    let mut client = acquainted();
    let mut publish = client.write_to_a();
    for _ in 0..3 {
        client.refuse(&publish, ErrorCode::UpgradePending, json!({}));
        publish = client.retried("publish");
    }
    client.refuse(&publish, ErrorCode::UpgradePending, json!({}));
    client.accept_with(&[]);
    assert_eq!(client.retried("publish").get("epoch"), None);
}

#[test]
fn mentions_hidden_rooms_and_markers_need_the_feature_people() {
    let mut client = acquainted();
    client.session.write("publish", params(json!({"room": "a", "mentions": ["bob"]}))).unwrap();
    client.session.write("edit", params(json!({"room": "a", "mentions": []}))).unwrap();
    client.session.call(client.now, "rooms", params(json!({"hidden": true}))).unwrap();
    let ticket =
        client.session.subscribe("a", SubscribeOptions { markers: true, ..Default::default() }).unwrap();
    client.run();
    assert_eq!((client.codes(), client.sent.len()), (vec![Some(10007); 3], 0));
    assert!(client.outputs.contains(&Output::Room(ticket, Err(ErrorCode::Unsupported.into()))));
}

#[test]
fn a_report_and_the_deletion_of_a_user_keep_their_key_and_change_no_epoch() {
    for (method, members) in
        [("report", json!({"room": "a", "seq": 1})), ("user_delete", json!({"user": "eve"}))]
    {
        let mut client = acquainted();
        client.session.call(client.now, method, params(members)).unwrap();
        let first = client.command(method);
        client.reconnect_with(&FEATURES);
        let second = client.command(method);
        assert!(first["key"].is_string() && second["key"] == first["key"]);
        client.answer(&second, json!({"seq": "1", "epoch": "50", "op": "51", "shard": 1}));
        assert_eq!(client.write_to_a()["epoch"], "3");
    }
}
