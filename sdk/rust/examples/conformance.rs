//! The driver for the SDK conformance suite. `docs/internals/testing/sdk-drivers.md` defines its protocol.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tigerchat_client::backend::{Admin, Claims, Right, Signer};
use tigerchat_client::views::{
    Action, Anchor, Delivery, InboxOptions, InboxValue, InboxView, MembersValue, MembersView, Message,
    MessageChange, MessageId, RoomValue, RoomView, Timeline, TimelineOptions, TimelineValue, ViewStatus,
};
use tigerchat_client::{
    Attachment, Client, Commands, Discontinuity, Error, FailedWrite, Failure, FileStore, Hex, InboxRoom,
    Json, NewFile, Pending, Position, PublishOptions, Receipt, Start, State, Subscription, TenantId, Ticket,
    Update, is_keyed,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    #[serde(rename = "do")]
    action: String,
    id: Value,
    edges: Vec<String>,
    outbox: Option<String>,
    authorities: Option<String>,
    verify: bool,
    cluster: Option<String>,
    token: String,
    room: String,
    since: Option<Since>,
    last: Option<u32>,
    body: Option<Json>,
    method: String,
    params: Option<Json>,
    algorithm: String,
    key: String,
    user: String,
    ttl: f64,
    cap: BTreeMap<String, Vec<String>>,
    server: bool,
    relay: bool,
    url: String,
    #[serde(rename = "as")]
    acting: Option<String>,
    name: Option<String>,
    mentions: Option<Vec<String>>,
    target: Value,
    seq: String,
    view: String,
    thread: Option<String>,
    page_size: Option<u32>,
    limit: Option<u32>,
    side: String,
    message: String,
    at: Option<String>,
    replies: Option<bool>,
    notices: bool,
    background: bool,
    mention_room: bool,
    entry: String,
    emoji: String,
    remove: bool,
    content: String,
    attachment: Option<Attachment>,
}

impl Line {
    fn publish_options(&self) -> PublishOptions {
        let options = PublishOptions::default().attachments(self.attachment.as_slice());
        let options = if self.mention_room { options.mention_room() } else { options };
        let Some(users) = &self.mentions else { return options };
        options.mentions(&users.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn anchor(&self) -> Outcome<Anchor> {
        Ok(match self.at.as_deref() {
            None | Some("end") => Anchor::End,
            Some("unread") => Anchor::Unread,
            Some(seq) => Anchor::Message(seq.parse()?),
        })
    }

    fn timeline_options(&self) -> Outcome<TimelineOptions> {
        let thread = self.thread.as_deref().map_or(Ok(0), str::parse)?;
        let options = TimelineOptions::default().thread(thread).at(self.anchor()?);
        let options = self.page_size.into_iter().fold(options, TimelineOptions::page_size);
        let options = self.limit.into_iter().fold(options, TimelineOptions::limit);
        let options = if self.replies == Some(false) { options.without_replies() } else { options };
        let options = if self.notices { options.notices() } else { options };
        Ok(if self.background { options.background() } else { options })
    }
}

/// A view, and its value at the last notification.
enum View {
    Timeline(Timeline, TimelineValue),
    Inbox(InboxView, InboxValue),
    Room(RoomView, RoomValue),
    Members(MembersView, MembersValue),
}

impl View {
    fn latest(&mut self) -> Value {
        match self {
            Self::Inbox(inbox, value) => {
                take_if_ready(inbox.next(), value);
                let InboxValue { status, rooms, unread, mentions, has_more, cached, .. } = value;
                let rooms: Vec<&InboxRoom> = rooms.iter().map(|room| &**room).collect();
                let value = json!({
                    "rooms": rooms, "unread": unread, "mentions": mentions, "has_more": has_more, "cached": cached,
                });
                with_status(value, status)
            }
            Self::Timeline(timeline, value) => {
                take_if_ready(timeline.next(), value);
                let TimelineValue { status, messages, has_older, has_newer, cached, first_unread, .. } =
                    value;
                let messages: Vec<_> = messages.iter().map(|message| message_json(message)).collect();
                let value = json!({
                    "messages": messages, "has_older": has_older, "has_newer": has_newer, "cached": cached,
                    "first_unread": first_unread,
                });
                with_status(value, status)
            }
            Self::Room(room, value) => {
                take_if_ready(room.next(), value);
                let info = value
                    .info
                    .as_ref()
                    .map(|it| json!({"title": it.title, "meta": it.meta, "role": it.membership.role}));
                with_status(json!({"info": info}), &value.status)
            }
            Self::Members(list, value) => {
                take_if_ready(list.next(), value);
                let MembersValue { status, members, count, has_more, .. } = value;
                let members: Vec<_> =
                    members.iter().map(|it| json!({"user": it.user, "role": it.role})).collect();
                with_status(json!({"members": members, "count": count, "has_more": has_more}), status)
            }
        }
    }
}

#[derive(Deserialize)]
struct Since {
    seq: String,
    epoch: Option<String>,
}

#[derive(Default)]
struct Driver {
    client: Option<Client>,
    token_requests: Arc<Mutex<VecDeque<oneshot::Sender<String>>>>,
    readers: BTreeMap<(String, Option<String>), JoinHandle<()>>,
    tickets: BTreeMap<String, Ticket>,
    views: BTreeMap<String, View>,
    messages: BTreeMap<String, MessageId>,
    is_paused: watch::Sender<bool>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let (sender, mut lines) = mpsc::channel(64);
    std::thread::spawn(move || std::io::stdin().lines().all(|line| sender.blocking_send(line).is_ok()));
    let mut driver = Driver::default();
    while let Some(line) = lines.recv().await {
        driver.handle(serde_json::from_str(&line?)?).await?;
    }
    if let Some(client) = driver.client {
        client.close().await;
    }
    Ok(())
}

impl Driver {
    async fn handle(&mut self, line: Line) -> Outcome {
        match &*line.action {
            "connect" => self.connect(line)?,
            "token" => {
                let request = self.token_requests.lock().expect("no panic").pop_front();
                let _ = request.ok_or("no token was requested")?.send(line.token);
            }
            "subscribe" => self.subscribe(line)?,
            "unsubscribe" => {
                if let Some(reader) = self.readers.remove(&(line.room, line.name)) {
                    reader.abort();
                    let _ = reader.await;
                }
            }
            "publish" | "change" => self.write(line)?,
            "set_token" | "background" | "logout" | "failed" | "failed_retry" | "failed_cancel" => {
                self.use_state(line).await?;
            }
            "cancel" => {
                let ticket = self.tickets.get(&line.target.to_string()).ok_or("unknown target")?;
                report(&line.id, Ok(json!({"cancelled": self.client()?.cancel(*ticket)})));
            }
            "read" => report_later(line.id, self.client()?.read(&line.room, Some(line.seq.parse()?))),
            "timeline" | "inbox" | "room" | "members" => self.open_view(line)?,
            "view_close" => report(&line.id, Ok(json!({"closed": self.views.remove(&line.view).is_some()}))),
            action if action.starts_with("view_") => self.use_view(line).await?,
            "upload" => upload(self.client()?.clone(), line),
            "download" => download(self.client()?.clone(), line)?,
            "call" => call(self.client()?, line),
            "admin" => {
                let admin = Admin::new(&line.url, &line.token)?;
                call(&line.acting.as_ref().map_or(admin.clone(), |user| admin.acting_as(user)), line);
            }
            "mint" => report(&line.id, Ok(json!({"token": mint(&line)?}))),
            "pause" | "resume" => drop(self.is_paused.send_replace(line.action == "pause")),
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(())
    }

    fn write(&mut self, line: Line) -> Outcome {
        let client = self.client()?;
        let mut write = match &*line.method {
            "edit" => client.edit(&line.room, line.seq.parse()?, &line.body),
            "react" if line.remove => client.unreact(&line.room, line.seq.parse()?, &line.emoji),
            "react" => client.react(&line.room, line.seq.parse()?, &line.emoji),
            "erase" => client.erase(&line.room, line.seq.parse()?),
            _ => client.publish_with(&line.room, &line.body, line.publish_options()),
        };

        self.tickets.extend(write.ticket().map(|ticket| (line.id.to_string(), ticket)));
        tokio::spawn(async move {
            if write.stored().await {
                print(&json!({"type": "queued", "id": line.id}));
            }
            report(&line.id, write.await.map(receipt));
        });
        Ok(())
    }

    async fn use_state(&self, line: Line) -> Outcome {
        let client = self.client()?;
        let outcome = match &*line.action {
            "set_token" => {
                client.set_token(line.token);
                Ok(Value::Null)
            }
            "background" => {
                client.set_background(line.background);
                Ok(Value::Null)
            }
            "logout" => client.logout().await.map(|()| Value::Null),
            "failed_retry" => Ok(json!({"stored": client.retry(Ticket(line.entry.parse()?)).stored().await})),
            "failed_cancel" => {
                let is_cancelled = client.cancel(Ticket(line.entry.parse()?));
                client.saved().await.map(|()| json!({"cancelled": is_cancelled}))
            }
            _ => Ok(json!({"failed": Vec::from_iter(client.failed().iter().map(failed_json))})),
        };
        report(&line.id, outcome);
        Ok(())
    }

    fn client(&self) -> Outcome<&Client> {
        Ok(self.client.as_ref().ok_or("connect must come first")?)
    }

    fn connect(&mut self, line: Line) -> Outcome {
        let requests = self.token_requests.clone();
        let mut builder = Client::builder(line.edges).token_source(move || {
            let (request, token) = oneshot::channel();
            requests.lock().expect("no panic").push_back(request);
            print(&json!({"type": "token_request"}));
            token
        });
        if let Some(path) = line.outbox {
            builder = builder.outbox(FileStore::open(path)?);
        }
        if let Some(path) = line.authorities {
            builder = builder.root_certificates(std::fs::read(path)?);
        }
        if let Some(id) = line.cluster {
            builder = builder.cluster(id);
        }
        if !line.user.is_empty() {
            builder = builder.user(line.user);
        }
        if line.verify {
            builder = builder.verify_chain(TenantId(1));
        }
        let mut states = self.client.insert(builder.start()?).state();
        tokio::spawn(async move {
            while states.changed().await.is_ok() {
                print(&match &*states.borrow_and_update() {
                    State::Connected(_) => json!({"type": "state", "state": "connected"}),
                    State::Closed(failure) => {
                        json!({"type": "state", "state": "closed", "code": failure.server_error().map(|it| it.code)})
                    }
                    other => json!({"type": "state", "state": "connecting", "detail": format!("{other:?}")}),
                });
            }
        });
        Ok(())
    }

    fn open_view(&mut self, line: Line) -> Outcome {
        let client = self.client()?;
        let view = match &*line.action {
            "inbox" => {
                let options =
                    line.page_size.into_iter().fold(InboxOptions::default(), InboxOptions::page_size);
                View::Inbox(client.inbox_view(options), InboxValue::default())
            }
            "room" => View::Room(client.room_view(&line.room), RoomValue::default()),
            "members" => View::Members(
                client.members_view(&line.room, line.page_size.unwrap_or(100)),
                MembersValue::default(),
            ),
            _ => View::Timeline(
                client.timeline(&line.room, line.timeline_options()?),
                TimelineValue::default(),
            ),
        };
        self.views.insert(line.view, view);
        report(&line.id, Ok(Value::Null));
        Ok(())
    }

    async fn use_view(&mut self, line: Line) -> Outcome {
        let message = self.messages.get(&line.message).copied().ok_or("unknown message");
        match (&*line.action, self.views.get_mut(&line.view).ok_or("unknown view")?) {
            ("view_get", view) => {
                report(&line.id, Ok(view.latest()));
                if let View::Timeline(_, value) = view {
                    self.messages.extend(value.messages.iter().map(|it| (it.id.to_string(), it.id)));
                }
            }
            ("view_jump", View::Timeline(timeline, _)) => {
                drop(timeline.jump_to(line.anchor()?));
                report(&line.id, Ok(Value::Null));
            }
            ("view_background", View::Timeline(timeline, _)) => {
                timeline.set_background(line.background);
                report(&line.id, Ok(Value::Null));
            }
            ("view_load", View::Members(members, _)) => {
                members.load_more();
                report(&line.id, Ok(Value::Null));
            }
            ("view_load", View::Inbox(inbox, _)) => {
                inbox.load_more();
                report(&line.id, Ok(Value::Null));
            }
            ("view_load", View::Timeline(timeline, _)) => {
                report_later(
                    line.id,
                    if line.side == "older" { timeline.load_older() } else { timeline.load_newer() },
                );
            }
            ("view_send", View::Timeline(timeline, _)) => {
                let id = timeline.send_with(&line.body, line.publish_options()).await;
                self.messages.extend(id.iter().map(|id| (id.to_string(), *id)));
                report(&line.id, id.map(|id| json!({"message": id.to_string()})));
            }
            ("view_cancel", View::Timeline(timeline, _)) => {
                let is_cancelled = timeline.cancel(message?);
                report(&line.id, self.client()?.saved().await.map(|()| json!({"cancelled": is_cancelled})));
            }
            ("view_retry", View::Timeline(timeline, _)) => report_later(line.id, timeline.retry(message?)),
            ("view_read", View::Timeline(timeline, _)) => report_later(line.id, timeline.mark_read()),
            (other, _) => return Err(format!("this view has no command {other}").into()),
        }
        Ok(())
    }

    fn subscribe(&mut self, line: Line) -> Outcome {
        let start = match line.since {
            Some(Since { seq, epoch }) => {
                let epoch = epoch.map(|epoch| epoch.parse()).transpose()?;
                Start::After(Position { epoch, seq: seq.parse()?, chain: None })
            }
            None => line.last.map_or(Start::Now, Start::Last),
        };
        let (subscription, room) = (self.client()?.subscribe(&line.room, start), line.room.clone());
        let (is_paused, name) = (self.is_paused.subscribe(), line.name.clone());
        let print = move |mut line: Value| {
            (line["room"], line["name"]) = (json!(room), json!(name));
            print(&line);
        };
        let reader = tokio::spawn(async move {
            let code = match read(&print, subscription, is_paused).await {
                Err(Error::Failed(Failure::ChainBroken { .. })) => json!("chain"),
                result => json!(result.err().and_then(|error| Some(error.server_error()?.code))),
            };
            print(json!({"type": "ended", "code": code}));
        });
        self.readers.insert((line.room, line.name), reader);
        Ok(())
    }
}

async fn read(
    print: impl Fn(Value),
    opening: Pending<Subscription>,
    mut is_paused: watch::Receiver<bool>,
) -> Result<(), Error> {
    let mut subscription = opening.await?;
    while let Some(update) = subscription.next().await {
        let _ = is_paused.wait_for(|is_paused| !is_paused).await;
        match update? {
            Update::Entry(entry) => {
                let (seq, epoch, kind, author) = (entry.seq, entry.epoch, u8::from(entry.kind), entry.author);
                let mut event =
                    json!({"type": "event", "seq": seq, "epoch": epoch, "kind": kind, "author": author});
                if let Some(body) = entry.body {
                    event["body"] = body.parse()?;
                }
                print(event);
            }
            Update::Live => print(json!({"type": "live"})),
            Update::Discontinuity(Discontinuity::Retracted { from }) => {
                print(json!({"type": "discontinuity", "reason": "retracted", "first": from}));
            }
            Update::Discontinuity(discontinuity) => {
                let reason = match discontinuity {
                    Discontinuity::Retention { .. } => "retention",
                    Discontinuity::Deleted => "deleted",
                    _ => "restored",
                };
                print(json!({"type": "discontinuity", "reason": reason}));
            }
            _ => {}
        }
    }
    Ok(())
}

fn take_if_ready<T>(next: impl Future<Output = Option<T>>, value: &mut T) {
    if let Poll::Ready(Some(next)) = std::pin::pin!(next).poll(&mut Context::from_waker(Waker::noop())) {
        *value = next;
    }
}

fn with_status(mut value: Value, status: &ViewStatus) -> Value {
    let (status, error) = match status {
        ViewStatus::Loading => ("loading", None),
        ViewStatus::Ready => ("ready", None),
        ViewStatus::Failed(failure) => ("failed", failure.server_error()),
    };
    (value["status"], value["code"]) = (json!(status), json!(error.map(|error| error.code)));
    value
}

fn message_json(message: &Message) -> Value {
    let Message { id, delivery, seq, author, body, parent, edited, replies, reactions, blocked, .. } =
        message;
    let changes: Vec<_> = message.changes.iter().map(change_json).collect();
    let reactions: Vec<_> =
        reactions.iter().map(|it| json!({"emoji": it.emoji, "count": it.count, "own": it.own})).collect();
    let origin = message.origin.as_ref().map(
        |it| json!({"region": it.region, "seq": it.seq, "stamp": it.stamp, "id": Hex(&it.id).to_string()}),
    );
    let value = json!({
        "id": id.to_string(), "seq": seq, "author": author, "body": body, "parent": parent, "edited": edited.is_some(),
        "erased": body.is_none(), "replies": replies, "reactions": reactions, "blocked": blocked, "origin": origin,
        "mentioned": message.mentioned, "unread_replies": message.unread_replies, "notice": message.notice,
        "changes": changes,
    });
    with_delivery(value, delivery)
}

fn change_json(change: &MessageChange) -> Value {
    let method = match change.action {
        Action::Edit(_) => "edit",
        Action::Erase => "erase",
        _ => "react",
    };
    with_delivery(json!({"id": change.ticket.0.to_string(), "method": method}), &change.delivery)
}

fn with_delivery(mut value: Value, delivery: &Delivery) -> Value {
    let (status, error) = match delivery {
        Delivery::Pending(delay) => ("pending", delay.as_deref()),
        Delivery::Sent => ("sent", None),
        Delivery::Failed(failure) => ("failed", failure.server_error()),
    };
    value["status"] = json!(status);
    value["code"] = json!(error.map(|error| error.code));
    value
}

fn failed_json(FailedWrite { write, room, body, failure, .. }: &FailedWrite) -> Value {
    let code = failure.server_error().map(|error| error.code);
    json!({"id": write.ticket.0.to_string(), "room": room, "body": body, "code": code})
}

fn call(target: &impl Commands, line: Line) {
    let params = line.params.unwrap_or_else(|| Json::from_text("{}").expect("it is JSON"));
    if is_keyed(&line.method) {
        let write = target.write(&line.method, &params);
        tokio::spawn(async move { report(&line.id, write.await.map(receipt)) });
    } else {
        let call = target.call(&line.method, &params);
        tokio::spawn(async move { report(&line.id, call.await) });
    }
}

fn upload(client: Client, line: Line) {
    let file = NewFile::new("note.txt", "text/plain", line.content.into_bytes());
    tokio::spawn(async move {
        let stored = client.upload(&line.room, file).await;
        report(&line.id, stored.map(|attachment| json!(attachment)));
    });
}

fn download(client: Client, line: Line) -> Outcome {
    let seq = line.seq.parse()?;
    let attachment = line.attachment.ok_or("download needs an attachment")?;
    tokio::spawn(async move {
        let content = client.download(&line.room, seq, &attachment).await;
        report(&line.id, content.map(|bytes| json!({"content": String::from_utf8_lossy(&bytes)})));
    });
    Ok(())
}

fn receipt(receipt: Receipt) -> Value {
    let Receipt { seq, epoch, op, shard, duplicate, .. } = receipt;
    json!({"seq": seq, "head": seq, "epoch": epoch, "op": op, "shard": shard, "duplicate": duplicate})
}

fn mint(line: &Line) -> Outcome<String> {
    let is_secret = line.algorithm == "HS256";
    let signer =
        if is_secret { Signer::from_secret(&line.key) } else { Signer::from_private_key(&line.key) }?;
    let mut claims = Claims::new(&line.user, Duration::from_secs_f64(line.ttl));
    for (pattern, names) in &line.cap {
        let all = [("read", Right::Read), ("write", Right::Write), ("manage", Right::Manage)];
        let rights =
            all.into_iter().filter(|(name, _)| names.iter().any(|it| it == name)).map(|(_, right)| right);
        claims = claims.allow(pattern, &rights.collect::<Vec<_>>());
    }
    if line.relay {
        claims = claims.relay();
    }
    Ok(signer.mint(&if line.server { claims.server() } else { claims })?)
}

fn report_later<T: 'static>(id: Value, outcome: Pending<T>) {
    tokio::spawn(async move { report(&id, outcome.await.map(|_| Value::Null)) });
}

fn report(id: &Value, result: Result<Value, Error>) {
    print(&match result {
        Ok(result) => json!({"type": "result", "id": id, "result": result}),
        Err(error) => {
            let (code, name) = error.code().map_or((0, ""), |code| (code.code(), code.entry().name));
            let home = error.server_error().and_then(|error| error.home.as_ref());
            json!({"type": "error", "id": id, "code": code, "name": name, "home": home, "message": error.to_string()})
        }
    });
}

fn print(line: &Value) {
    println!("{line}");
}
