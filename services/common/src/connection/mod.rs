//! An authenticated WebSocket connection to an edge, with heartbeats and token renewal.

mod dial;
mod frames;
mod reconnect;

use std::cell::Cell;
use std::time::Duration;

use futures_util::{Sink, SinkExt as _, Stream, StreamExt as _};
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_tungstenite::tungstenite::{self, Message, Utf8Bytes};

use self::dial::{Socket, dial, pause};
use self::frames::Frame;
pub use self::frames::{Limits, Session};
pub use self::reconnect::stay_connected;
use crate::cluster::{Cluster, Url};
use crate::credentials::unix_time;
use crate::{Code, Error, Result};

const CALL_ID: u64 = 1;
const RETRIES_MAX: u32 = 8;
const PROBE_ID: u64 = 2;
const PING_ID: u64 = 3;
const REFRESH_ID: u64 = 4;
/// The lowest id of a command for [`Connection::serve`].
pub const FIRST_ID: u64 = 5;

const PING_MS: u64 = 1_000;
/// How long an edge may be silent, or without its shards.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Connection<'a> {
    cluster: &'a Cluster,
    url: &'a Url,
    socket: Socket,
    pub session: Session,
}

impl<'a> Connection<'a> {
    pub async fn open(cluster: &'a Cluster, url: &'a Url) -> Result<Self> {
        let socket = in_time(dial(cluster, url)).await?;
        let mut this = Self { cluster, url, socket, session: Session::default() };
        let (reply, _) = this.exchange(json!({"connect": {"token": cluster.credentials.token()?}})).await?;
        this.session = reply.connect.ok_or_else(malformed)?;
        this.session.clock_offset_ms =
            this.session.server_time.ok_or_else(malformed)?.saturating_sub(now_ms());
        Ok(this)
    }

    /// Sends a command, and waits for its success.
    pub async fn call(&mut self, command: Value) -> Result<()> {
        self.exchange(command).await.map(drop)
    }

    /// Returns the result of a method that is safe to repeat. It is sent again a few times after a temporary error.
    pub async fn ask(&mut self, method: &str, members: Value) -> Result<Value> {
        let mut failures = 0;
        loop {
            match self.exchange(json!({method: members})).await {
                Ok((_, text)) => {
                    return Ok(serde_json::from_str::<Value>(&text).map_err(|_| malformed())?[method].take());
                }
                Err(error) if !error.temporary || failures == RETRIES_MAX => return Err(error),
                Err(_) => failures += 1,
            }
            tokio::time::sleep(pause(failures)).await;
        }
    }

    /// Fails if the token lacks the right to this command. It waits only for the edge, because a shard may be down.
    pub async fn probe(&mut self, command: Value) -> Result<()> {
        self.socket.feed(message(PROBE_ID, command)).await?;
        self.call(json!({"ping": {}})).await
    }

    async fn exchange(&mut self, command: Value) -> Result<(Frame, Utf8Bytes)> {
        in_time(async {
            self.socket.send(message(CALL_ID, command)).await?;
            loop {
                let (frame, text) = receive(&mut self.socket).await?;
                match frame {
                    Frame { id, error: Some(error), .. }
                        if id == Some(CALL_ID) || error.is(Code::Forbidden) =>
                    {
                        return Err(error);
                    }
                    frame if frame.id == Some(CALL_ID) => return Ok((frame, text)),
                    _ => {}
                }
            }
        })
        .await
    }

    /// Sends commands and delivers their replies, until the connection fails or the channel is closed.
    pub async fn serve(self, commands: UnboundedReceiver<String>, deliver: impl FnMut(&str)) -> Result<()> {
        let Self { cluster, url, socket, session } = self;
        let running = Running {
            cluster,
            url,
            expires_at: Cell::new(session.expires_at),
            renewed: Cell::new(Instant::now()),
            session,
        };
        // A blocked write must not stop the reads, which also detect a dead edge.
        let (sink, stream) = socket.split();
        tokio::select! {
            result = running.write(sink, commands) => result,
            result = running.read(stream, deliver) => result,
        }
    }
}

/// What the two halves of a connection share.
struct Running<'a> {
    cluster: &'a Cluster,
    url: &'a Url,
    session: Session,
    expires_at: Cell<Option<i64>>,
    /// The last attempt, whatever its result.
    renewed: Cell<Instant>,
}

impl Running<'_> {
    async fn write(
        &self,
        mut sink: impl Sink<Message, Error = tungstenite::Error> + Unpin,
        mut commands: UnboundedReceiver<String>,
    ) -> Result<()> {
        let every = self.session.ping_ms.map_or(PING_MS, |limit| (limit / 2).clamp(50, PING_MS));
        let mut heartbeat = interval(Duration::from_millis(every));
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let next = tokio::select! {
                command = commands.recv() => command.map(Message::text),
                _ = heartbeat.tick() => self.renewal().or_else(|| Some(message(PING_ID, json!({"ping": {}})))),
            };
            let Some(next) = next else { return Ok(()) };
            sink.feed(next).await?;
            if commands.is_empty() {
                sink.flush().await?;
            }
        }
    }

    /// It is due each time that half of the token's remaining time has passed, which also retries a failed one.
    fn renewal(&self) -> Option<Message> {
        let left = self.expires_at.get()?.saturating_sub(self.session.time());
        if left > self.renewed.get().elapsed().as_millis() as i64 + PING_MS as i64 {
            return None;
        }
        self.renewed.set(Instant::now());
        let token = self.cluster.credentials.token().inspect_err(|error| self.warn_of_renewal(error)).ok()?;
        Some(message(REFRESH_ID, json!({"refresh": {"token": token}})))
    }

    fn warn_of_renewal(&self, error: &Error) {
        tracing::warn!(url = %self.url, %error, "cannot renew the token");
    }

    async fn read(&self, mut stream: impl Incoming, mut deliver: impl FnMut(&str)) -> Result<()> {
        let mut cut_off_since = None;
        loop {
            match in_time(receive(&mut stream)).await? {
                (Frame { id: Some(REFRESH_ID), error: Some(error), .. }, _) => self.warn_of_renewal(&error),
                (Frame { id: Some(REFRESH_ID), connect: Some(renewed), .. }, _) => {
                    self.expires_at.set(renewed.expires_at);
                    tracing::debug!(url = %self.url, expires_at = renewed.expires_at, "renewed the token");
                }
                (frame @ Frame { id: Some(FIRST_ID..), .. }, text) => {
                    deliver(&text);
                    cut_off_since = frame.lacks_shard().then(|| cut_off_since.unwrap_or_else(Instant::now));
                    if cut_off_since.is_some_and(|since| since.elapsed() > TIMEOUT) {
                        return Err(Code::NoLeader.error("the edge does not reach its shards"));
                    }
                }
                _ => {}
            }
        }
    }
}

trait Incoming: Stream<Item = tungstenite::Result<Message>> + Unpin {}
impl<T: Stream<Item = tungstenite::Result<Message>> + Unpin> Incoming for T {}

/// The next frame, unless it ends the connection.
async fn receive(stream: &mut impl Incoming) -> Result<(Frame, Utf8Bytes)> {
    let text = loop {
        match stream.next().await.transpose()? {
            Some(Message::Text(text)) => break text,
            Some(Message::Close(_)) | None => return Err(closed()),
            Some(_) => {}
        }
    };
    match serde_json::from_str(&text).map_err(|_| malformed())? {
        Frame { id: None, error: Some(error), .. } => Err(error),
        frame if frame.push.going_away.is_some() => Err(Code::GoingAway.error("the edge is shutting down")),
        frame => Ok((frame, text)),
    }
}

fn message(id: u64, mut command: Value) -> Message {
    command["id"] = id.into();
    Message::text(command.to_string())
}

async fn in_time<T>(step: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIMEOUT, step)
        .await
        .map_err(|_| Code::PeerUnreachable.error(format_args!("no answer for {TIMEOUT:?}")))?
}

fn now_ms() -> i64 {
    unix_time().as_millis() as i64
}

fn closed() -> Error {
    Code::PeerUnreachable.error("the edge has closed the connection")
}

fn malformed() -> Error {
    Code::PeerProtocol.error("expected a frame of the client protocol")
}
