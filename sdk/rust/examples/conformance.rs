//! The driver for the SDK conformance suite. `docs/internals/testing/sdk-conformance.md` defines its protocol.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tigerchat_client::backend::{Admin, Claims, Right, Signer};
use tigerchat_client::{
    Client, Commands, Discontinuity, Error, Failure, FileStore, Json, Pending, Position, Receipt, Start,
    State, Subscription, TenantId, Update, is_keyed,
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
    url: String,
    #[serde(rename = "as")]
    acting: Option<String>,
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
    readers: BTreeMap<String, JoinHandle<()>>,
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
                if let Some(reader) = self.readers.remove(&line.room) {
                    reader.abort();
                    let _ = reader.await;
                }
            }
            "publish" => {
                let mut write = self.client()?.publish(&line.room, &line.body);
                tokio::spawn(async move {
                    if write.stored().await {
                        print(&json!({"type": "queued", "id": line.id}));
                    }
                    report(&line.id, write.await.map(receipt));
                });
            }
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
        if let Some(id) = line.cluster {
            builder = builder.cluster(id);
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

    fn subscribe(&mut self, line: Line) -> Outcome {
        let start = match line.since {
            Some(Since { seq, epoch }) => {
                let epoch = epoch.map(|epoch| epoch.parse()).transpose()?;
                Start::After(Position { epoch, seq: seq.parse()?, chain: None })
            }
            None => line.last.map_or(Start::Now, Start::Last),
        };
        let (subscription, room) = (self.client()?.subscribe(&line.room, start), line.room.clone());
        let is_paused = self.is_paused.subscribe();
        let reader = tokio::spawn(async move {
            let code = match read(&room, subscription, is_paused).await {
                Err(Error::Failed(Failure::ChainBroken { .. })) => json!("chain"),
                result => json!(result.err().and_then(|error| Some(error.server_error()?.code))),
            };
            print(&json!({"type": "ended", "room": room, "code": code}));
        });
        self.readers.insert(line.room, reader);
        Ok(())
    }
}

async fn read(
    room: &str,
    opening: Pending<Subscription>,
    mut is_paused: watch::Receiver<bool>,
) -> Result<(), Error> {
    let mut subscription = opening.await?;
    while let Some(update) = subscription.next().await {
        let _ = is_paused.wait_for(|is_paused| !is_paused).await;
        match update? {
            Update::Entry(entry) => {
                let (seq, epoch, kind, author) = (entry.seq, entry.epoch, u8::from(entry.kind), entry.author);
                let mut event = json!({"type": "event", "room": room, "seq": seq, "epoch": epoch, "kind": kind, "author": author});
                if let Some(body) = entry.body {
                    event["body"] = body.parse()?;
                }
                print(&event);
            }
            Update::Live => print(&json!({"type": "live", "room": room})),
            Update::Discontinuity(Discontinuity::Retracted { from }) => {
                print(&json!({"type": "discontinuity", "room": room, "reason": "retracted", "first": from}));
            }
            Update::Discontinuity(discontinuity) => {
                let reason = match discontinuity {
                    Discontinuity::Retention { .. } => "retention",
                    Discontinuity::Deleted => "deleted",
                    _ => "restored",
                };
                print(&json!({"type": "discontinuity", "room": room, "reason": reason}));
            }
            _ => {}
        }
    }
    Ok(())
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

fn receipt(receipt: Receipt) -> Value {
    let Receipt { seq, epoch, op, duplicate, .. } = receipt;
    json!({"seq": seq, "head": seq, "epoch": epoch, "op": op, "duplicate": duplicate})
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
    Ok(signer.mint(&if line.server { claims.server() } else { claims })?)
}

fn report(id: &Value, result: Result<Value, Error>) {
    print(&match result {
        Ok(result) => json!({"type": "result", "id": id, "result": result}),
        Err(error) => {
            let (code, name) = error.code().map_or((0, ""), |code| (code.code(), code.entry().name));
            json!({"type": "error", "id": id, "code": code, "name": name, "message": error.to_string()})
        }
    });
}

fn print(line: &Value) {
    println!("{line}");
}
