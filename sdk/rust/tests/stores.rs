//! The stores in `golden`, which every later version must open. Never edit one: a new format gets a new folder.
//!
//! Both have Ada's unsent message "pending" in the room `team`. `records-1` also has owners, her failed message
//! "refused", and copies of the timeline and the inbox with "committed".

use std::fs;
use std::net::TcpListener;
use std::path::Path;

use tempfile::TempDir;
use tigerchat_client::views::{Delivery, InboxOptions, TimelineOptions};
use tigerchat_client::{Builder, Client, Failure, FileStore, State, TenantId};

/// A copy of a golden store, and an edge that never answers.
struct Device {
    folder: TempDir,
    edge: TcpListener,
}

impl Device {
    fn with(golden: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for file in
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(golden)).unwrap()
        {
            let file = file.unwrap();
            fs::copy(file.path(), folder.path().join(file.file_name())).unwrap();
        }
        Self { folder, edge: TcpListener::bind("127.0.0.1:0").unwrap() }
    }

    fn builder(&self) -> Builder {
        let store = FileStore::open(self.folder.path().join("store")).unwrap();
        Client::builder([format!("ws://{}", self.edge.local_addr().unwrap())]).token("demo:ada").outbox(store)
    }

    fn content(&self) -> String {
        let files = fs::read_dir(self.folder.path()).unwrap();
        files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
    }
}

fn texts(client: &Client) -> Vec<String> {
    let timeline = client.timeline("team", TimelineOptions::default());
    timeline.current().messages.iter().filter_map(|message| message.text()).collect()
}

#[tokio::test]
async fn an_outbox_without_owners_opens_for_any_user() {
    let device = Device::with("outbox-1");
    assert_eq!(texts(&device.builder().user("ada").start().unwrap()), ["pending"]);
}

#[tokio::test]
async fn a_store_with_records_shows_its_views_and_failed_messages_offline() {
    let device = Device::with("records-1");
    let client = device.builder().user("ada").start().unwrap();
    assert_eq!(texts(&client), ["committed", "refused", "pending"]);

    let timeline = client.timeline("team", TimelineOptions::default()).current();
    assert!(
        timeline.cached && matches!(timeline.messages[1].delivery, Delivery::Failed(Failure::Refused(_)))
    );

    let inbox = client.inbox_view(InboxOptions::default()).current();
    assert_eq!(inbox.rooms[0].last.as_ref().unwrap().text().unwrap(), "committed");
}

#[tokio::test]
async fn another_user_or_tenant_neither_sees_nor_clears_a_store() {
    let device = Device::with("records-1");
    for (tenant, user) in [(1, "bob"), (2, "ada")] {
        let client = device.builder().tenant(TenantId(tenant)).user(user).start().unwrap();
        client.timeline("team", TimelineOptions::default()).send("other").await.unwrap();
        assert_eq!(texts(&client), ["other"]);
        client.logout().await.unwrap();
    }
    assert_eq!(texts(&device.builder().user("ada").start().unwrap()), ["committed", "refused", "pending"]);
}

#[tokio::test]
async fn a_logout_leaves_no_text_in_the_files_or_fails() {
    let device = Device::with("records-1");
    assert!(device.builder().start().unwrap().logout().await.is_err());
    assert!(device.content().contains("pending"));

    device.builder().user("ada").start().unwrap().logout().await.unwrap();
    assert_eq!(device.content(), "tigerchat outbox 1\n[]\n[]\n");
}

#[tokio::test]
async fn failed_messages_fill_the_outbox_of_a_timeline_until_they_are_cancelled() {
    let device = Device::with("records-1");
    let client = device.builder().user("ada").outbox_max(2).start().unwrap();
    let timeline = client.timeline("team", TimelineOptions::default());
    assert!(timeline.send("third").await.is_err());

    assert!(client.cancel(client.failed()[0].write.ticket));
    timeline.send("third").await.unwrap();
    assert!(!device.content().contains("refused"));
}

#[tokio::test]
async fn a_client_with_stored_views_closes_when_it_is_dropped() {
    let device = Device::with("records-1");
    let mut state = device.builder().user("ada").start().unwrap().state();
    state.wait_for(|state| matches!(state, State::Closed(_))).await.unwrap();
}
