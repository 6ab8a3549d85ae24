//! A tenant's connection to the cluster, on which several tasks read at once.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::cluster::{Cluster, Url};
use tigerchat_service::connection::{Connection, FIRST_ID, stay_connected};
use tigerchat_service::{Code, Error, Result};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use super::{Identity, login};

/// The reads that an edge allows a connection at a time.
const READS_MAX: usize = 16;
/// It is longer than any wait for changes.
const TIMEOUT: Duration = Duration::from_secs(40);
const RETRIES_MAX: u32 = 2;

#[derive(Debug, Deserialize)]
struct Reply {
    id: u64,
    #[serde(alias = "changes", alias = "history", alias = "room_info", alias = "rooms")]
    result: Option<Box<RawValue>>,
    error: Option<Refused>,
}

/// An error of the cluster.
#[derive(Debug, Deserialize)]
pub(super) struct Refused {
    #[serde(flatten)]
    pub(super) error: Error,
    pub(super) seq: Option<String>,
    retry_after_ms: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Link<'a> {
    tenant: &'a str,
    cluster: &'a Cluster,
    fails_fast: bool,
    /// The open connection, or why there is none.
    commands: RefCell<Result<UnboundedSender<String>>>,
    /// That of the last login.
    identity: RefCell<Option<Identity>>,
    next_id: Cell<u64>,
    places: Arc<Semaphore>,
    /// A read keeps its place until its reply, also if its task has been dropped.
    pending: RefCell<BTreeMap<u64, (oneshot::Sender<Reply>, OwnedSemaphorePermit)>>,
}

impl<'a> Link<'a> {
    pub(crate) fn new(tenant: &'a str, cluster: &'a Cluster) -> Self {
        Self {
            tenant,
            cluster,
            fails_fast: false,
            commands: RefCell::new(Err(Code::PeerUnreachable.error("not connected yet"))),
            identity: RefCell::default(),
            next_id: Cell::new(FIRST_ID),
            places: Arc::new(Semaphore::new(READS_MAX)),
            pending: RefCell::default(),
        }
    }

    /// Its reads fail with `behind` at a shard that is down, so that they do not hold the places of other reads.
    pub(crate) fn failing_fast(self) -> Self {
        Self { fails_fast: true, ..self }
    }

    /// The service's own, or why it is not connected.
    pub(crate) fn identity(&self) -> Result<Identity> {
        self.commands.borrow().as_ref().map_err(Error::clone)?;
        Ok(self.identity.borrow().clone().expect("a login precedes a connection"))
    }

    /// The tenant's number, once there has been a login.
    pub(crate) fn tenant_id(&self) -> Option<u32> {
        self.identity.borrow().as_ref().map(|it| it.tenant)
    }

    pub(crate) async fn run(&self) -> Infallible {
        let open = async |url| {
            let (connection, identity) = login(self.cluster, url).await?;
            self.identity.replace(Some(identity));
            Ok(connection)
        };
        let serve = async |url: &Url, connection: Connection<'a>| {
            tracing::info!(tenant = self.tenant, %url, "connected");
            let (sender, commands) = unbounded_channel();
            *self.commands.borrow_mut() = Ok(sender);
            connection.serve(commands, |frame| self.deliver(frame)).await.expect_err("the channel stays open")
        };
        let failed = |url: &Url, error: Error, is_new| {
            if is_new {
                tracing::warn!(tenant = self.tenant, %url, %error, "no connection");
            }
            *self.commands.borrow_mut() = Err(error.at(url));
            self.pending.borrow_mut().clear();
        };
        stay_connected(self.cluster, open, serve, failed).await
    }

    fn deliver(&self, frame: &str) {
        let mut pending = self.pending.borrow_mut();
        match serde_json::from_str::<Reply>(frame) {
            Ok(reply) => drop(pending.remove(&reply.id).map(|(waiter, _)| waiter.send(reply))),
            // Its read is unknown, and would keep its place forever.
            Err(_) => pending.clear(),
        }
    }

    /// Reads as `user`, or else with the service's own rights.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        user: Option<&str>,
        method: &str,
        members: Value,
    ) -> Result<T> {
        self.try_ask(user, method, members).await?.map_err(|it| it.error)
    }

    /// The inner error is the cluster's final refusal. The outer one means that there is no answer for now.
    pub(super) async fn try_ask<T: DeserializeOwned>(
        &self,
        user: Option<&str>,
        method: &str,
        members: Value,
    ) -> Result<std::result::Result<T, Refused>> {
        let (mut command, mut failures) = (json!({"as": user, method: members}), 0);
        if self.fails_fast {
            command[method]["fail_fast"] = true.into();
        }

        loop {
            let reply = timeout(TIMEOUT, self.exchange(&mut command)).await;
            let reply = reply.map_err(|_| Code::PeerUnreachable.error("the edge does not answer"))??;
            match reply.error {
                Some(Refused { error, retry_after_ms: Some(pause), .. }) => {
                    failures += u32::from(error.kind() != Some(ErrorCode::RateLimited));
                    if failures > RETRIES_MAX || (self.fails_fast && error.kind() == Some(ErrorCode::Behind))
                    {
                        return Err(error);
                    }
                    sleep(Duration::from_millis(pause.clamp(10, 1000))).await;
                }
                Some(refused) => return Ok(Err(refused)),
                None => {
                    // The parser's own error could quote a message.
                    let result = reply.result.and_then(|it| serde_json::from_str(it.get()).ok());
                    let expected =
                        || Code::PeerProtocol.error(format_args!("expected a result of `{method}`"));
                    return result.map(Ok).ok_or_else(expected);
                }
            }
        }
    }

    async fn exchange(&self, command: &mut Value) -> Result<Reply> {
        let lost = || Code::PeerUnreachable.error("the connection ended before the reply");
        let place = self.places.clone().acquire_owned().await.expect("it is never closed");
        let (id, (waiter, reply)) = (self.next_id.replace(self.next_id.get() + 1), oneshot::channel());
        command["id"] = id.into();
        self.commands
            .borrow()
            .as_ref()
            .map_err(Error::clone)?
            .send(command.to_string())
            .map_err(|_| lost())?;
        self.pending.borrow_mut().insert(id, (waiter, place));
        reply.await.map_err(|_| lost())
    }
}
