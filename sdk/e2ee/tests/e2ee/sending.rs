//! Idempotency keys and slow mode.

use serde_json::json;
use tigerchat_client::Commands as _;
use tigerchat_e2ee::{Command, Draft, SendOptions};
use tigerchat_e2ee_scenarios::ModelCrypto;
use tigerchat_e2ee_scenarios::bed::refusal;

use crate::bed::{ADA, BOB, ROOM, team};
use crate::client::open;
use crate::server::Server;

fn keyed(text: &str) -> Command {
    let mut options = SendOptions::default();
    options.idempotency_key = Some("job".into());
    Command::SendWith(
        Draft { room: ROOM.into(), body: Some(json!(text).to_string()), ..Draft::default() },
        options,
    )
}

#[test]
fn a_repeated_key_gets_the_first_position_unless_a_restore_has_lost_the_message() {
    let mut bed = team(ModelCrypto::new(1));
    let backup = bed.server.clone();
    let first = bed.run(ADA, keyed("first")).unwrap();
    bed.stop(ADA);
    bed.start(ADA);

    let second = bed.run(ADA, keyed("second")).unwrap();
    assert_eq!(second["seq"], first["seq"]);
    assert_eq!(second["duplicate"], true);
    assert_eq!(bed.read(BOB, ROOM), ["first"]);

    bed.restore(&backup);
    assert_eq!(bed.run(ADA, keyed("third")).unwrap()["duplicate"], false);
    assert_eq!(bed.read(ADA, ROOM), ["third"]);
}

#[test]
fn a_repeated_key_gets_the_position_of_a_message_that_has_survived_a_restore() {
    for is_cursor_lost in [false, true] {
        let mut bed = team(ModelCrypto::new(1));
        let first = bed.run(ADA, keyed("first")).unwrap();
        let backup = bed.server.clone();
        if is_cursor_lost {
            bed.send(ADA, ROOM, "lost");
        }
        bed.restore(&backup);

        // A real server refuses another ciphertext with the same key.
        bed.intercept(|server, _, user, call| match call.method {
            "publish" => Err(refusal("key_conflict")),
            method => server.call(user, method, &call.params),
        });
        let second = bed.run(ADA, keyed("second")).unwrap();
        assert_eq!(second["seq"], first["seq"]);
        assert_eq!(second["duplicate"], true);
    }
}

#[tokio::test]
async fn an_edit_overtakes_a_message_that_waits_for_slow_mode() {
    let server = Server::start();
    let (_, bob) = open(&server, "bob").await;
    let (client, ada) = open(&server, "ada").await;
    ada.create_room(ROOM, &["bob"]).await.unwrap();
    client.write("room_update", &json!({"room": ROOM, "slow_mode": 3_600})).await.unwrap();
    let seq = bob.publish(ROOM, "typo").await.unwrap().seq;

    tokio::select! {
        biased;
        sent = bob.publish(ROOM, "waiting") => panic!("the message has not waited: {sent:?}"),
        edit = bob.edit(ROOM, seq, "edited") => assert!(edit.unwrap().seq > seq),
    }
}
