//! Tests that need no server. Those against a real one are in `io-real/tests/processes/sdk.rs`.

mod stores;

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;
use tigerchat_client::backend::{Signer, SignerError, WebhookData, WebhookVerifier};
use tigerchat_client::views::{InboxOptions, TimelineOptions, ViewStatus};
use tigerchat_client::{
    Attachment, Builder, Change, Client, Commands, Entry, Error, Failure, FileStore, Json, MemoryStore,
    OutboxStore, PublishOptions, QueuedWrite, State, TenantId, Ticket, verify_chain,
};

fn vectors() -> Value {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance/vectors.json");
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

#[test]
fn the_chain_of_the_shared_vectors_verifies_and_a_changed_entry_does_not() {
    #[derive(serde::Deserialize)]
    struct Frame {
        push: Push,
    }
    #[derive(serde::Deserialize)]
    struct Push {
        event: Entry,
    }
    let (chain, mut previous) = (&vectors()["chain"], [0; 32]);
    let room = chain["room"].as_str().unwrap();
    for frame in chain["frames"].as_array().unwrap() {
        let entry = serde_json::from_str::<Frame>(frame.as_str().unwrap()).unwrap().push.event;
        assert!(verify_chain(TenantId(1), room, &previous, &entry), "{frame}");
        assert!(!verify_chain(TenantId(2), room, &previous, &entry));
        let mut changed = entry.clone();
        changed.body = Some(Json::of("forged").unwrap());
        assert!(!verify_chain(TenantId(1), room, &previous, &changed));
        previous = entry.chain;
    }
    assert_ne!(previous, [0; 32]);
}

#[test]
fn webhooks_are_judged_as_in_the_shared_vectors() {
    for case in vectors()["webhooks"].as_array().unwrap() {
        let now = UNIX_EPOCH + Duration::from_secs(case["now"].as_u64().unwrap());
        let result = WebhookVerifier::new(case["secret"].as_str().unwrap()).and_then(|verifier| {
            verifier.verify_at(
                now,
                |name| case["headers"][name].as_str(),
                case["body"].as_str().unwrap().as_bytes(),
            )
        });
        assert_eq!(result.is_ok(), case["valid"] == true, "{}: {result:?}", case["name"]);
        assert!(result.is_ok_and(|webhook| webhook.id == case["headers"]["webhook-id"]) == case["valid"]);
    }
}

#[test]
fn bodies_have_the_attachments_of_the_shared_vectors() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("../../conformance/attachments.json")).unwrap();
    for case in cases {
        assert_eq!(
            serde_json::json!(Attachment::all_in(&case["body"])),
            case["attachments"],
            "{}",
            case["name"]
        );
    }
}

#[tokio::test]
async fn the_outbox_keeps_a_messages_files_and_only_the_option_names_any() {
    let cases: Value = serde_json::from_str(include_str!("../../conformance/attachments.json")).unwrap();
    let (mut store, (_edge, builder), body) = (MemoryStore::default(), unanswered(), &cases[0]["body"]);
    let (client, files) = (builder.outbox(store.clone()).start().unwrap(), Attachment::all_in(body));
    let timeline = client.timeline("a", TimelineOptions::default());
    timeline.send_with("hi", PublishOptions::default().attachments(&files)).await.unwrap();
    timeline.send(body).await.unwrap();
    assert_eq!(timeline.current().messages[0].attachments(), files);
    let ids =
        store.load().unwrap().into_iter().map(|it| it.params.parse::<Value>().unwrap()["attachments"].take());
    assert_eq!(Vec::from_iter(ids), [serde_json::json!([files[0].id]), Value::Null]);
}

#[test]
fn unfit_signing_keys_are_refused() {
    assert_eq!(Signer::from_secret("short").unwrap_err(), SignerError::ShortSecret);
    for text in ["", "ed25519-secret 00", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----"] {
        assert_eq!(Signer::from_private_key(text).unwrap_err(), SignerError::NotKey);
    }
}

fn write(ticket: u64, body: &str) -> QueuedWrite {
    let params = Json::from_text(format!("{{\"room\":\"a\",\n\"body\": \"{body}\"}}")).unwrap();
    QueuedWrite { ticket: Ticket(ticket), method: "publish".into(), params, key: Some([7; 16]) }
}

#[test]
fn a_file_store_cut_at_any_byte_of_its_last_batch_has_the_earlier_ones() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("outbox");
    let mut store = FileStore::open(&path).unwrap();
    store.apply(&[Change::Save(write(1, "one"))]).unwrap();
    let intact = std::fs::read(&path).unwrap().len();
    store.apply(&[Change::Remove(Ticket(1)), Change::Remove(Ticket(2))]).unwrap();
    drop(store);
    let content = std::fs::read(&path).unwrap();
    assert_eq!(FileStore::open(&path).unwrap().load().unwrap(), []);
    for len in intact..content.len() - 1 {
        std::fs::write(&path, &content[..len]).unwrap();
        assert_eq!(FileStore::open(&path).unwrap().load().unwrap(), [write(1, "one")]);
    }
}

#[test]
fn a_file_store_keeps_no_sent_text_after_an_erasure() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("outbox");
    let mut store = FileStore::open(&path).unwrap();

    for write in [write(1, "secret"), QueuedWrite { method: "erase".into(), ..write(2, "") }] {
        store.apply(&[Change::Save(write.clone())]).unwrap();
        store.apply(&[Change::Remove(write.ticket)]).unwrap();
    }
    assert!(!std::fs::read_to_string(&path).unwrap().contains("secret"));
}

#[test]
fn a_file_store_stays_small_and_keeps_what_is_unresolved() {
    let folder = tempfile::tempdir().unwrap();
    let (path, long) = (folder.path().join("outbox"), "x".repeat(100_000));
    let mut store = FileStore::open(&path).unwrap();
    store.apply(&[Change::Save(write(1, "kept"))]).unwrap();
    for ticket in 2..25 {
        store.apply(&[Change::Remove(Ticket(ticket)), Change::Save(write(ticket + 1, &long))]).unwrap();
    }
    drop(store);
    assert!(std::fs::metadata(&path).unwrap().len() < 1_300_000);
    assert_eq!(FileStore::open(&path).unwrap().load().unwrap(), [write(1, "kept"), write(25, &long)]);
}

#[test]
fn a_file_store_refuses_a_second_client_and_leaves_foreign_and_damaged_files_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("outbox");
    let store = FileStore::open(&path).unwrap();
    assert_eq!(FileStore::open(&path).unwrap_err().kind(), ErrorKind::ResourceBusy);
    drop(store);
    for content in ["my notes", "tigerchat outbox 1\n[{\"sa\n[]\n"] {
        std::fs::write(&path, content).unwrap();
        assert_eq!(FileStore::open(&path).unwrap_err().kind(), ErrorKind::InvalidData);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
    }
}

/// A client of an edge that never answers.
fn unanswered() -> (TcpListener, Builder) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder = Client::builder([format!("ws://{}", listener.local_addr().unwrap())]).token("demo:ada");
    (listener, builder)
}

#[tokio::test]
async fn a_write_without_a_connection_is_left_to_the_next_client() {
    let (store, (_edge, builder)) = (MemoryStore::default(), unanswered());
    let client = builder.outbox(store.clone()).outbox_max(1).start().unwrap();
    let (mut first, mut second) = (client.publish("a", "one"), client.publish("a", "two"));
    assert!(first.stored().await && !second.stored().await);
    assert!(matches!(second.await, Err(Error::Failed(Failure::QueueFull))));
    drop(client);
    assert!(matches!(first.await, Err(Error::Failed(Failure::Closed))));

    let (_edge, builder) = unanswered();
    let recovered = builder.outbox(store).start().unwrap().recovered();
    assert_eq!(recovered[0].0.params.as_str(), r#"{"body":"one","room":"a"}"#);
}

#[tokio::test]
async fn a_failing_store_closes_the_client_with_its_error() {
    struct Full;
    impl OutboxStore for Full {
        fn load(&mut self) -> io::Result<Vec<QueuedWrite>> {
            Ok(Vec::new())
        }

        fn apply(&mut self, _: &[Change]) -> io::Result<()> {
            Err(io::Error::other("the disk is full"))
        }
    }
    let (_edge, builder) = unanswered();
    let client = builder.outbox(Full).start().unwrap();
    let mut write = client.publish("a", "one");
    assert!(!write.stored().await);
    assert!(write.await.unwrap_err().to_string().contains("the disk is full"));
    assert!(matches!(*client.state().borrow(), State::Closed(Failure::Store(_))));
}

#[tokio::test]
async fn connect_gives_up_after_its_timeout() {
    let (_edge, builder) = unanswered();
    let result = builder.connect_timeout(Duration::from_millis(20)).connect().await;
    assert!(matches!(result, Err(Error::Unreachable(_))));
}

#[test]
fn a_webhook_names_its_mentions() {
    let frame: Value = serde_json::from_str(vectors()["chain"]["frames"][0].as_str().unwrap()).unwrap();
    let data =
        serde_json::json!({"tenant": "t", "room": "a", "event": frame["push"]["event"], "mentions": ["bob"]});
    assert_eq!(serde_json::from_str::<WebhookData>(&data.to_string()).unwrap().mentions, ["bob"]);
}

#[tokio::test]
async fn a_logout_closes_the_client_and_ends_its_views() {
    let (_edge, builder) = unanswered();
    let client = builder.optional_token_source(|| async { io::Result::Ok(None) }).start().unwrap();
    let (mut inbox, mut last) = (client.inbox_view(InboxOptions::default()), None);
    while let Some(value) = inbox.next().await {
        last = Some(value.status);
    }
    assert_eq!(last, Some(ViewStatus::Failed(Failure::LoggedOut)));
}

#[tokio::test]
async fn the_client_closes_with_its_last_view() {
    let (_edge, builder) = unanswered();
    let client = builder.start().unwrap();
    let (timeline, mut state) = (client.timeline("a", TimelineOptions::default()), client.state());
    drop((client.inbox_view(InboxOptions::default()), client));
    timeline.send("still open").await.unwrap();
    drop(timeline);
    let closed = state.wait_for(|state| *state == State::Closed(Failure::Closed));
    assert!(matches!(tokio::time::timeout(Duration::from_secs(60), closed).await, Ok(Ok(_))));
}

#[tokio::test]
async fn a_timeline_can_cancel_the_message_of_an_earlier_client_and_its_marker_stays() {
    let (mut store, (_edge, builder)) = (MemoryStore::default(), unanswered());
    let client = builder.outbox(store.clone()).start().unwrap();
    assert!(client.read("a", Some(2)).stored().await && client.publish("a", "one").stored().await);
    client.close().await;

    let (_edge, builder) = unanswered();
    let client = builder.outbox(store.clone()).start().unwrap();
    let timeline = client.timeline("a", TimelineOptions::default());
    let message = timeline.current().messages.remove(0);
    assert!(message.text().unwrap() == "one" && timeline.cancel(message.id));
    assert!(matches!(client.recovered().remove(0).1.await, Err(Error::Failed(Failure::Cancelled))));
    assert_eq!(timeline.current().messages, []);
    assert_eq!(store.load().unwrap().iter().map(|write| &write.method).collect::<Vec<_>>(), ["read"]);
}
