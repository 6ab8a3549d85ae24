//! The typed methods of the Rust SDK against a real server. The conformance suite covers faults.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use serde_json::json;
use tigerchat_client::backend::{Admin, Claims, Right, Signer};
use tigerchat_client::views::InboxOptions;
use tigerchat_client::{
    Attachment, Client, Commands, DeletionState, Discontinuity, Error, ErrorCode, HistoryQuery, InboxQuery,
    InboxSettings, ListQuery, Mute, NewFile, ProfileChange, PublishOptions, Result, Role, RoomKind,
    RoomSettings, SearchQuery, Start, SubscribeOptions, Subscription, TenantId, Update,
};
use tokio::sync::mpsc::unbounded_channel;

use crate::support::nodes::{Nodes, TIMEOUT};
use crate::support::{Dev, Folder};

fn block_on(test: impl Future<Output = Result<()>>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(2 * TIMEOUT, test).await }).unwrap().unwrap();
}

async fn connect(dev: &Dev, user: &str) -> Result<Client> {
    let builder = Client::builder([format!("ws://{}", dev.web)]).token(format!("demo:{user}"));
    builder.verify_chain(TenantId(1)).backlog(4).connect().await
}

async fn find<T>(subscription: &mut Subscription, select: impl Fn(Update) -> Option<T>) -> Result<T> {
    loop {
        if let Some(found) = select(subscription.next().await.unwrap()?) {
            return Ok(found);
        }
    }
}

#[test]
fn messages_threads_edits_and_the_inbox_have_typed_results() {
    let folder = Folder::new("sdk-messages");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let (ada, bob) = (connect(&dev, "ada").await?, connect(&dev, "bob").await?);
        let room = &ada.direct_open(&["bob"]).await?.room;
        let seq = ada.publish(room, &json!({"text": "helo"})).await?.seq;
        let once = || PublishOptions::default().parent(seq).idempotency_key("reply-1");
        let (reply, again) =
            (ada.publish_with(room, "a", once()).await?, ada.publish_with(room, "a", once()).await?);
        assert_eq!((again.seq, reply.duplicate, again.duplicate), (reply.seq, false, true));
        let stale = ada.publish_with(room, "b", PublishOptions::default().expect_seq(seq)).await;
        assert_eq!(stale.unwrap_err().code(), Some(ErrorCode::ExpectationFailed));
        ada.edit(room, seq, &json!({"text": "hello"})).await?;
        for write in [ada.react(room, seq, "+"), ada.react(room, seq, "-"), ada.unreact(room, seq, "-")] {
            write.await?;
        }
        let page = bob.history(room, HistoryQuery::default().current().linearizable()).await?;
        let message = &page.messages[0];
        assert_eq!(
            (message.text().unwrap(), message.replies, message.edited.is_some()),
            ("hello".into(), 1, true)
        );
        assert_eq!(message.reactions.iter().map(|it| (&*it.emoji, it.count)).collect::<Vec<_>>(), [("+", 1)]);

        let inbox = bob.rooms(InboxQuery::default()).await?;
        assert_eq!((inbox.unread, inbox.rooms[0].kind), (2, RoomKind::Direct));
        assert_eq!(inbox.rooms[0].users, ["ada", "bob"]);
        assert_eq!(inbox.rooms[0].last.as_ref().unwrap().seq, reply.seq);
        assert_eq!(bob.read(room, Some(seq)).await?.unread, 1);
        bob.inbox().wait_for(|rooms| rooms.get(room).is_some_and(|it| it.read == seq)).await.unwrap();

        ada.erase(room, reply.seq).await?;
        let thread = ada.history(room, HistoryQuery::default().thread(seq)).await?;
        assert_eq!((thread.thread.unwrap().head, &thread.messages[0].body), (1, &None));
        assert_eq!((ada.whoami().await?.user, ada.status().await?.replicas), ("ada".into(), 3));
        ada.ping().await
    });
}

#[test]
fn a_subscriber_that_falls_behind_gets_everything_and_then_presence_signals_and_the_deletion() {
    let folder = Folder::new("sdk-subscription");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let ada = connect(&dev, "ada").await?;
        ada.room_create("team", RoomKind::Open, &[], RoomSettings::default()).await?;
        let mut room = ada.subscribe("team", Start::Now).await?;
        (0..30).for_each(|number| drop(ada.publish("team", &number)));
        ada.flush().await?;
        for number in 0..30 {
            let body =
                find(&mut room, |it| if let Update::Entry(entry) = it { entry.body } else { None }).await?;
            assert_eq!(body.parse::<u32>()?, number);
        }

        let ada = Client::connect(&format!("ws://{}", dev.web), "demo:ada").await?;
        let mut options = SubscribeOptions::from(Start::Now);
        options.list_presence = true;
        let mut room = ada.subscribe("team", options).await?;
        find(&mut room, |it| matches!(it, Update::Present(_)).then_some(())).await?;
        ada.signal("team", "typing").await?;
        let signal =
            find(&mut room, |it| if let Update::Signal { body, .. } = it { Some(body) } else { None })
                .await?;
        assert_eq!(signal.as_str(), r#""typing""#);
        assert!(ada.presence("team", ListQuery::default().limit(0)).await?.count.is_some());
        ada.room_delete("team").await?;
        find(&mut room, |it| (it == Update::Discontinuity(Discontinuity::Deleted)).then_some(())).await?;
        assert_eq!(room.next().await.unwrap().unwrap_err().code(), Some(ErrorCode::RoomDeleted));
        assert!(room.next().await.is_none());
        Ok(())
    });
}

#[test]
fn a_backend_mints_tokens_with_the_key_of_init_and_administers_rooms_over_tls() {
    let nodes = Nodes::started(&["a"]);
    let read = |name: &str| std::fs::read_to_string(nodes.path(&format!("cluster/operator/{name}"))).unwrap();
    let (signer, authority) = (Signer::from_private_key(&read("token.key")).unwrap(), read("ca.pem"));
    let (edge, lifetime) = (format!("https://{}", nodes.port("a", 1)), Duration::from_secs(600));
    block_on(async {
        let token = signer.mint(&Claims::new("backend", lifetime).server()).unwrap();
        let admin = Admin::new(&edge, &token)?.root_certificates(authority.as_bytes())?;
        let settings = RoomSettings::default().title("Team").meta(&json!({"topic": 1}));
        admin.room_create("team", RoomKind::Private, &[("ada", Role::Owner)], settings).await?;
        admin.room_update("team", RoomSettings::default().slow_mode(5).retain_bytes(1 << 20)).await?;
        admin.member_set("team", "bob", Role::Reader).await?;
        admin.member_mute("team", "bob", Mute::For(lifetime)).await?;
        let bob = admin.members("team", ListQuery::default().after("ada")).await?.members.remove(0);
        assert_eq!((bob.role, bob.muted_until.is_some()), (Role::Reader, true));
        assert!(admin.member_add("team", "bob").await?.duplicate);
        let epoch = admin.room_info("team").await?.epoch;
        let mut changes = admin.changes("start").prefix("te").limit(1);
        for seq in 1..=2 {
            let item = changes.next_page().await?.items.remove(0);
            assert_eq!((&*item.room, item.epoch, item.event.unwrap().seq), ("team", epoch, seq));
        }
        let late = admin.only_if().epoch(epoch + 1).room_delete("team").await;
        assert_eq!(late.unwrap_err().code(), Some(ErrorCode::EpochMismatch));
        admin.only_if().epoch(epoch).member_remove("team", "bob").await?;
        assert_eq!(
            admin.acting_as("bob").publish("team", "hi").await.unwrap_err().code(),
            Some(ErrorCode::NotMember)
        );

        let token = signer.mint(&Claims::new("ada", lifetime).allow("team", &[Right::Read])).unwrap();
        let ada = Client::builder([&edge]).token(token).root_certificates(&*authority).connect().await?;
        let info = ada.room_info("team").await?;
        assert_eq!((&*info.title, info.meta.unwrap().as_str()), ("Team", r#"{"topic":1}"#));
        assert_eq!(info.membership.role, Role::Owner);
        assert_eq!(ada.publish("team", "hi").await.unwrap_err().code(), Some(ErrorCode::Forbidden));
        let mut room = ada.subscribe("team", Start::Now).await?;
        admin.revoke("ada").await?;
        assert_eq!(find(&mut room, |_| None::<()>).await.unwrap_err().code(), Some(ErrorCode::TokenRevoked));
        Ok(())
    });
}

#[test]
fn profiles_mentions_receipts_blocks_reports_and_deletions_have_typed_results() {
    let folder = Folder::new("sdk-people");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let (ada, bob) = (connect(&dev, "ada").await?, connect(&dev, "bob").await?);
        let admin = Admin::new(&format!("http://{}", dev.web), "demo-server:backend")?;
        ada.user_set(ProfileChange::default().name("Ada L.").meta(&1)).await?;
        admin.user_set(ProfileChange::default().user("bob").avatar("b.png")).await?;
        let users = admin.users(&["ada", "bob"].repeat(51)).await?;
        assert_eq!(
            (users[100].name.as_deref(), users[101].avatar.as_deref()),
            (Some("Ada L."), Some("b.png"))
        );

        let room = &ada.direct_open(&["bob"]).await?.room;
        let mut options = SubscribeOptions::default();
        options.markers = true;
        let unpaused = Client::connect(&format!("ws://{}", dev.web), "demo:ada").await?;
        let mut receipts = unpaused.subscribe(room, options).await?;
        find(&mut receipts, |it| (it == Update::Live).then_some(())).await?;
        let seq = ada.publish_with(room, "look", PublishOptions::default().mentions(&["bob"])).await?.seq;
        assert_eq!(admin.acting_as("bob").rooms(InboxQuery::default()).await?.mentions, 1);
        ada.edit_mentioning(room, seq, "never mind", &[]).await?;
        assert_eq!(admin.acting_as("bob").room_info(room).await?.membership.mentions, 0);
        assert_eq!(bob.read(room, Some(1)).await?.unread, 1);
        bob.read(room, Some(seq)).await?;
        find(&mut receipts, |it| (it == Update::Marker { user: "bob".into(), seq }).then_some(())).await?;
        let mut hidden = bob.inbox_view(InboxOptions::default().hidden());
        bob.inbox_set(room, InboxSettings::default().hidden_until_message().silenced(true)).await?;
        while !hidden.next().await.unwrap().rooms.iter().any(|it| it.membership.hidden) {}

        let mut blocks = bob.blocks_changed();
        bob.block("ada").await?;
        blocks.changed().await.unwrap();
        assert_eq!(bob.blocks(ListQuery::default()).await?.users, ["ada"]);
        assert_eq!(ada.publish(room, "hi").await.unwrap_err().code(), Some(ErrorCode::Blocked));
        bob.unblock("ada").await?;
        let report = bob.report(room, seq, Some("spam")).await?;
        assert_eq!(admin.acting_as("bob").report(room, seq, None).await?.seq, report.seq + 1);

        ada.room_create("audit", RoomKind::Open, &[], RoomSettings::default().immutable().slow_mode(600))
            .await?;
        bob.publish("audit", "kept").await?;
        let slowed = bob.publish("audit", "too soon");
        let (ticket, error) = bob.delays().wait_for(|it| !it.is_empty()).await.unwrap()[0].clone();
        assert_eq!((Some(ticket), error.kind()), (slowed.ticket(), Some(ErrorCode::SlowMode)));
        assert!(bob.cancel(ticket) && slowed.await.is_err() && bob.delays().borrow().is_empty());

        let (mut export, mut rooms) = (admin.user_export("bob"), Vec::new());
        while let Some(page) = export.next_page().await? {
            rooms.extend(page.entries.into_iter().map(|entry| entry.room));
        }
        rooms.sort();
        assert_eq!(rooms, ["@reports", "@reports", "audit"]);
        assert!(matches!(admin.wait_for_deletion("bob").await, Err(Error::NoDeletion)));
        admin.user_delete("bob", true).await?;
        let deletion = admin.wait_for_deletion("bob").await?;
        assert_eq!(
            (deletion.state, deletion.erased, deletion.kept),
            (DeletionState::Done, 2, vec!["audit".into()])
        );
        Ok(())
    });
}

#[test]
fn a_backend_carries_a_global_room() {
    let folders = ["sdk-global-eu", "sdk-global-us"].map(Folder::new);
    let eu = Dev::start_with(&folders[0].0, &["--global-region", "eu", "--global-peer", "us"]);
    let us = Dev::start_with(&folders[1].0, &["--global-region", "us", "--global-peer", "eu"]);
    block_on(async {
        let eu = Admin::new(&format!("http://{}", eu.web), "demo-relay:relay")?;
        let us = Client::builder([format!("ws://{}", us.web)]).token("demo-relay:relay").connect().await?;
        assert_eq!(eu.status().await?.peers, ["us"]);
        eu.room_create("r", RoomKind::Open, &[], RoomSettings::default().regions(&["eu", "us"])).await?;
        eu.publish("r", "Hello").await?;
        assert_eq!(eu.changes("start").global().next_page().await?.items[0].head, Some(2));
        let start = us.import("r", &eu.export("r", "us", None).await?.batch.unwrap()).await?;
        let batch = eu.export("r", "us", Some(&start.position)).await?;
        let done = us.import("r", &batch.batch.unwrap()).await?;
        assert_eq!((batch.lag, done.imported, Some(&done.position)), (2, 2, batch.position.as_ref()));
        eu.confirm("r", "us", &done.position).await?;
        assert_eq!(eu.room_info("r").await?.peers[0].lag, 0);

        us.room_update("r", RoomSettings::default().detach("eu").home("us")).await?;
        let info = us.room_info("r").await?;
        assert_eq!((info.home.as_deref(), info.peers[0].detached), (Some("us"), true));
        Ok(())
    });
}

#[test]
fn a_file_is_described_checked_kept_by_an_edit_and_gone_after_erasure() {
    let folder = Folder::new("sdk-files");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let (ada, bob) = (connect(&dev, "ada").await?, connect(&dev, "bob").await?);
        let (content, (progress, reports)) = (vec![7; 300_000], std::sync::mpsc::channel());
        let file = NewFile::new("zoë.png", "image/png", content.clone());
        let file = file.on_progress(move |sent, total| progress.send((sent, total)).unwrap());
        let files =
            [ada.upload("general", file).await?, ada.upload("general", NewFile::new("", "", [])).await?];
        let reports = Vec::from_iter(reports.try_iter());
        assert!(reports.len() > 1 && reports.is_sorted() && reports.last() == Some(&(300_000, 300_000)));

        let with_files = || PublishOptions::default().attachments(&files);
        assert!(ada.publish_with("general", &7, with_files()).await.is_err());
        let stolen = bob.publish_with("general", "mine", with_files()).await;
        assert_eq!(stolen.unwrap_err().code(), Some(ErrorCode::AttachmentUnknown));
        let seq = ada.publish_with("general", "look", with_files()).await?.seq;
        ada.edit("general", seq, &Attachment::describe("see", &files)?).await?;
        let entry = ada.history("general", HistoryQuery::default().current()).await?.messages.pop().unwrap();
        assert_eq!((entry.text().unwrap(), Attachment::all_in(&entry.body)), ("see".into(), files.to_vec()));
        assert_eq!(bob.download("general", seq, &files[0]).await?, content);
        assert!(bob.download("general", seq, &files[1]).await?.is_empty());
        for (size, sha256) in
            [(10, &files[0].sha256), (1 << 50, &files[0].sha256), (300_000, &files[1].sha256)]
        {
            let mut claimed = files[0].clone();
            (claimed.size, claimed.sha256) = (size, sha256.clone());
            assert!(matches!(bob.download("general", seq, &claimed).await, Err(Error::AttachmentMismatch)));
        }
        ada.erase("general", seq).await?;
        let gone = ada.download("general", seq, &files[0]).await;
        assert_eq!(gone.unwrap_err().code(), Some(ErrorCode::AttachmentUnknown));
        let unsupported = ada.search(SearchQuery::new("look")).await;
        assert_eq!(unsupported.unwrap_err().code(), Some(ErrorCode::Unsupported));
        Ok(())
    });
}

#[test]
fn a_forwarded_picture_outlives_its_removed_original_and_is_read_once() {
    let folder = Folder::new("sdk-forward");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let ada = connect(&dev, "ada").await?;
        let with = |file: &Attachment| PublishOptions::default().attachments(std::slice::from_ref(file));
        let mut file = ada.upload("general", NewFile::new("", "", "original")).await?;
        file.preview = Some(ada.upload("general", NewFile::new("", "", "small")).await?.into());
        let first = ada.publish_with("general", "look", with(&file)).await?.seq;

        let mut copy = ada.forward("general", first, &file, "general").await?;
        let second = ada.publish_with("general", "again", with(&copy)).await?.seq;
        ada.attachment_remove("general", first, &file.id).await?;
        assert_eq!(ada.download("general", second, &copy).await?, b"original");
        assert_eq!(ada.download("general", second, &copy.preview.take().unwrap()).await?, b"small");
        let gone = ada.download("general", first, &file).await;
        assert_eq!(gone.unwrap_err().code(), Some(ErrorCode::AttachmentUnknown));

        // The store never gets this object, so only the cache has its bytes.
        copy.id = ada.forward_url("general", second, &copy.id, "general").await?.attachment;
        let third = ada.publish_with("general", "once more", with(&copy)).await?.seq;
        assert_eq!(ada.download("general", third, &copy).await?, b"original");
        Ok(())
    });
}

#[test]
fn a_refused_upload_has_the_limit() {
    let folder = Folder::new("sdk-limit");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let (ada, limit) = (connect(&dev, "ada").await?, 25 << 20);
        let error = ada.upload("general", NewFile::new("", "", vec![0; limit + 1])).await.unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::AttachmentTooLarge));
        assert_eq!(error.server_error().unwrap().limit, Some(limit.to_string()));
        Ok(())
    });
}

#[test]
fn dropping_an_upload_stops_its_transfer() {
    let folder = Folder::new("sdk-cancel");
    let dev = Dev::start(&folder.0);
    block_on(async {
        let ada = connect(&dev, "ada").await?;
        let ((progress, mut reports), gate) = (unbounded_channel(), Arc::new(Barrier::new(2)));
        let held = gate.clone();
        let file = NewFile::new("", "", vec![0; 1 << 20]).on_progress(move |sent, _| {
            progress.send(sent).unwrap();
            held.wait();
        });
        tokio::select! {
            result = ada.upload("general", file) => panic!("it has ended with {result:?}"),
            sent = reports.recv() => assert!(sent.unwrap() < 1 << 20),
        }
        gate.wait();
        assert_eq!(reports.recv().await, None);
        Ok(())
    });
}

#[test]
fn a_search_has_the_token_and_typed_hits() {
    let (folder, service) = (Folder::new("sdk-search"), TcpListener::bind("127.0.0.1:0").unwrap());
    let dev = Dev::start_with(&folder.0, &["--search", &format!("http://{}", service.local_addr().unwrap())]);
    let hit = json!({
        "room": "a", "epoch": "4", "seq": "9", "user": "bob", "time": "5", "body": "é cat", "text": "é cat",
        "highlights": [{"start": 3, "end": 6}],
    });
    let received = std::thread::spawn(move || {
        let (mut stream, mut request) = (BufReader::new(service.accept().unwrap().0), Vec::new());
        stream.read_until(b'}', &mut request).unwrap();
        let page = json!({"hits": [hit], "cursor": "next"}).to_string();
        let head =
            format!("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}", page.len());
        write!(stream.get_mut(), "{head}\r\n\r\n{page}").unwrap();
        String::from_utf8(request).unwrap()
    });
    block_on(async {
        let query = SearchQuery::new("cat").exclude("dog").with_attachments().rooms(&["a"]).newest_first();
        let page = connect(&dev, "ada").await?.search(query).await?;
        let (hit, found) = (&page.hits[0], page.hits[0].highlights[0]);
        assert_eq!(
            (hit.seq, &hit.text[found.start..found.end], page.cursor.as_deref()),
            (9, "cat", Some("next"))
        );
        Ok(())
    });
    let request = received.join().unwrap();
    assert!(request.contains("Bearer demo:ada"));
    assert!(request.contains(r#"{"exclude":"dog","has_attachments":true,"#));
    assert!(request.ends_with(r#""offsets":"utf-8","order":"newest","query":"cat","rooms":["a"]}"#));
}
