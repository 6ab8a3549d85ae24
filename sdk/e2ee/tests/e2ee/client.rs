//! The host on tokio and SQLite.

use serde_json::{Value, json};
use tigerchat_client::{Client, Commands as _, DeviceUpdate, Entry, HistoryQuery, PublishOptions};
use tigerchat_e2ee::{Cause, Draft, Encryption, Error, Event, Options, SendOptions, Store, Unreadable};

use crate::server::Server;

async fn connect(server: &Server, user: &str) -> Client {
    Client::connect(&format!("ws://{}", server.address), &format!("demo:{user}")).await.unwrap()
}

fn store(server: &Server, name: &str) -> Store {
    Store::open(server.folder.path().join(name)).unwrap()
}

pub(crate) async fn open(server: &Server, user: &str) -> (Client, Encryption) {
    let client = connect(server, user).await;
    let secure = Encryption::open(&client, store(server, user), Options::default()).await.unwrap();
    (client, secure)
}

async fn bodies(client: &Client, secure: &Encryption) -> Vec<Result<Value, Unreadable>> {
    let mut bodies = Vec::new();
    secure.sync("team").await.unwrap();
    for entry in client.history("team", HistoryQuery::default()).await.unwrap().messages {
        bodies.extend(secure.decrypt("team", &entry).await.unwrap());
    }
    bodies
}

#[tokio::test]
async fn a_member_who_was_offline_reads_all_but_what_is_erased() {
    let server = Server::start();
    open(&server, "bob").await.1.close().await.unwrap();
    let (client, ada) = open(&server, "ada").await;
    assert!(matches!(Store::open(server.folder.path().join("ada")), Err(Error::Store(_))));
    ada.create_room("team", &["bob"]).await.unwrap();
    let (first, erased) =
        (ada.publish("team", "one").await.unwrap(), ada.publish("team", "regretted").await.unwrap());
    ada.edit("team", first.seq, "two").await.unwrap();
    ada.reply("team", first.seq, "three").await.unwrap();
    client.erase("team", erased.seq).await.unwrap();
    let basis = client.room_info("team").await.unwrap().basis.unwrap();
    client.publish_with("team", "plain", PublishOptions::default().basis(basis)).await.unwrap();
    client.handshake("team", basis, "AAAA", true).await.unwrap();

    let (other, bob) = open(&server, "bob").await;
    let expected = [Ok(json!("one")), Ok(json!("two")), Ok(json!("three")), Err(Unreadable::Invalid)];
    assert_eq!([bodies(&client, &ada).await, bodies(&other, &bob).await], [expected.clone(), expected]);
    assert_eq!(
        ada.safety_number("bob").await.unwrap().unwrap(),
        bob.safety_number("ada").await.unwrap().unwrap()
    );
    ada.close().await.unwrap();
    assert!(
        !String::from_utf8_lossy(&std::fs::read(server.folder.path().join("ada")).unwrap())
            .contains("regretted")
    );
}

#[tokio::test]
async fn a_device_is_linked_imports_an_archive_and_is_revoked() {
    let server = Server::start();
    let (client, old) = open(&server, "ada").await;
    old.create_room("team", &[]).await.unwrap();
    old.publish("team", "early").await.unwrap();
    let unlinked = Encryption::open(&client, store(&server, "new"), Options::default()).await;
    assert!(matches!(unlinked, Err(Error::Refused(it)) if it.is(Cause::LinkRequired)));

    let mut options = Options::default();
    options.link = true;
    options.without_resending = true;
    let (new, mut events) = Encryption::start(&client, store(&server, "new"), options).await.unwrap();
    let Some(Event::LinkCode { code }) = events.recv().await else { panic!("expected a code") };
    old.link_device_without_history(&code).await.unwrap();
    new.ready().await.unwrap();
    old.publish("team", "late").await.unwrap();
    assert_eq!(bodies(&client, &new).await, [Err(Unreadable::BeforeJoin), Ok(json!("late"))]);
    assert_eq!(new.import_archive(&old.export_archive().await.unwrap(), None).await.unwrap(), 2);
    assert_eq!(bodies(&client, &new).await[0], Ok(json!("early")));

    old.revoke_device(new.device()).await.unwrap();
    assert!(matches!(new.publish("team", "x").await, Err(Error::Refused(it)) if it.is(Cause::DeviceRemoved)));
    assert_eq!(new.local_history("team", 1..=99).await.unwrap(), []);
    assert_eq!(old.devices("ada").await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_member_who_was_left_out_gets_the_message() {
    let server = Server::start();
    let (_client, ada) = open(&server, "ada").await;
    ada.create_room("team", &["bob"]).await.unwrap();
    let draft = Draft { room: "team".into(), body: Some("1".into()), ..Draft::default() };
    assert_eq!(ada.send_reporting(draft, SendOptions::default()).await.unwrap().left_out, ["bob"]);

    let (client, bob) = open(&server, "bob").await;
    bob.close().await.unwrap();
    let (bob, mut events) =
        Encryption::start(&client, store(&server, "bob"), Options::default()).await.unwrap();
    bob.ask_again("team").await.unwrap();
    while bodies(&client, &bob).await != [Ok(json!(1))] {
        events.recv().await.unwrap();
    }
}

#[tokio::test]
async fn the_recovery_key_restores_the_backup() {
    let server = Server::start();
    let (client, old) = open(&server, "ada").await;
    old.enable_backup(false).await.unwrap();
    old.create_room("team", &[]).await.unwrap();
    old.publish("team", "early").await.unwrap();
    old.sync_history().await.unwrap();

    let mut options = Options::default();
    options.recovery_key = Some(old.recovery_key().await.unwrap());
    old.close().await.unwrap();
    let new = Encryption::open(&client, store(&server, "new"), options).await.unwrap();
    new.sync_history().await.unwrap();
    assert_eq!(bodies(&client, &new).await, [Ok(json!("early"))]);
}

#[tokio::test]
async fn an_archive_of_several_parts_is_imported() {
    let server = Server::start();
    let (_, ada) = open(&server, "ada").await;
    ada.create_room("team", &[]).await.unwrap();
    ada.publish("team", "large").await.unwrap();
    ada.publish("team", "small").await.unwrap();
    ada.close().await.unwrap();

    // One text that fills a part is much quicker than a hundred messages.
    let database = rusqlite::Connection::open(server.folder.path().join("ada")).unwrap();
    database.execute("UPDATE texts SET text = replace(text, 'large', ?)", ["x".repeat(1 << 20)]).unwrap();
    drop(database);

    let (_client, ada) = open(&server, "ada").await;
    let archive = ada.export_archive().await.unwrap();
    assert!(archive.starts_with(b"tigerchat archive 2\n"));
    assert_eq!(ada.import_archive(&archive, None).await.unwrap(), 2);
    let truncated = ada.import_archive(&archive[..38], None).await;
    assert!(matches!(truncated, Err(Error::Refused(it)) if it.is(Cause::ArchiveInvalid)));
}

#[tokio::test]
async fn the_base_client_manages_devices() {
    let server = Server::start();
    let (client, id) = (connect(&server, "ada").await, "0".repeat(32));
    client
        .device_set(
            DeviceUpdate::new(&id, 1).certificate("AAAA").last_resort("BBBB").key_packages(&["CCCC"], false),
        )
        .await
        .unwrap();
    assert_eq!(client.devices(&["ada"]).await.unwrap().users[0].devices[0].key_packages, 1);
    assert_eq!(client.key_package_claim("ada", &id).await.unwrap().key_package.as_deref(), Some("CCCC"));
    client.device_remove("ada", &id).await.unwrap();
    assert_eq!(client.devices(&["ada"]).await.unwrap().users[0].devices, []);
}

#[tokio::test]
async fn a_store_refuses_another_deployment_opens_offline_and_is_cleared() {
    let other = Server::start();
    let server = Server::start();
    let url = format!("ws://{}", server.address);
    let client = connect(&server, "ada").await;
    let ada = Encryption::open(&client, store(&other, "ada"), Options::default()).await.unwrap();
    ada.create_room("team", &[]).await.unwrap();
    ada.publish("team", "precious").await.unwrap();
    ada.close().await.unwrap();

    let file = || std::fs::read(other.folder.path().join("ada")).unwrap();
    let before = file();
    let stranger = connect(&other, "ada").await;
    let refused = Encryption::open(&stranger, store(&other, "ada"), Options::default()).await;
    assert!(matches!(refused, Err(Error::Refused(it)) if it.is(Cause::StoreOfOtherDeployment)));
    assert!(file() == before);

    let no_token = || async { Err::<String, _>("there is no network") };
    let offline = Client::builder([url]).token_source(no_token).start().unwrap();
    let ada = Encryption::open(&offline, store(&other, "ada"), Options::default()).await.unwrap();
    assert_eq!(ada.local_history("team", 1..=99).await.unwrap().len(), 1);
    ada.close().await.unwrap();

    store(&other, "ada").clear().unwrap();
    assert!(!String::from_utf8_lossy(&file()).contains("precious"));
}

#[tokio::test]
async fn an_edited_reply_names_its_identity_and_cannot_be_moved() {
    let server = Server::start();
    let (client, bob) = open(&server, "bob").await;
    let (_connection, ada) = open(&server, "ada").await;
    ada.create_room("team", &["bob"]).await.unwrap();
    let asked = ada.publish("team", "tea?").await.unwrap();
    let other = ada.publish("team", "sell?").await.unwrap();
    let reply = ada.reply("team", asked.seq, "yes").await.unwrap();
    ada.edit("team", reply.seq, "yes!").await.unwrap();

    bob.sync("team").await.unwrap();
    let mut entry =
        client.history("team", HistoryQuery::default().current()).await.unwrap().messages.pop().unwrap();
    let identity = bob.identities("ada").await.unwrap().remove(0).identity;
    let read = async |entry: &Entry| bob.read("team", entry).await.unwrap().unwrap();
    assert_eq!(read(&entry).await.unwrap().body, "yes!");
    assert_eq!(read(&entry).await.unwrap().identity.as_ref(), Some(&identity));

    assert_eq!(bob.safety_number_of("ada", &identity).await.ok(), ada.safety_number("bob").await.unwrap());
    bob.reject_identity("ada", &identity).await.unwrap();
    assert!(!read(&entry).await.unwrap().approved);
    bob.confirm_identity("ada", &identity).await.unwrap();
    assert!(read(&entry).await.unwrap().approved);
    assert_eq!(bob.pending_identities().await.unwrap(), []);

    for parent in [Some(other.seq), None] {
        entry.parent = parent;
        assert_eq!(read(&entry).await, Err(Unreadable::Invalid));
    }
}
