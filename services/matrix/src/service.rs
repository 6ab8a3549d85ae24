//! The host of the [`Bridge`]: its connection to the cluster, its requests to the homeserver, and its commits.
//!
//! Invariant: the database is committed before any output is carried out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tigerchat_matrix_core::{Bridge, Code, Failure, LinkStatus, Login, Output, Owed, Report, Timing, Totals};
use tigerchat_service::cluster::Url;
use tigerchat_service::connection::{self, Connection};
use tigerchat_service::credentials::random;
use tigerchat_service::{Error, Result};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::config::Config;
use crate::database::Database;
use crate::login::login;

const _: () = assert!(tigerchat_matrix_core::FIRST_ID >= connection::FIRST_ID);

/// Between two looks for files to delete.
const DELETION_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
enum Cluster {
    /// The bridge's calls in flight bound the channel, and dropping it closes the connection.
    Up(UnboundedSender<String>),
    Down(Option<Error>),
}

type Linked = std::result::Result<LinkStatus, Failure>;

#[derive(Debug)]
pub(crate) struct Service<'a> {
    pub(crate) config: &'a Config,
    /// Requests with a wrong `hs_token`.
    pub(crate) unauthorized: Cell<u64>,
    database: Rc<Database>,
    bridge: RefCell<Bridge>,
    cluster: RefCell<Cluster>,
    tickets: RefCell<BTreeMap<u64, oneshot::Sender<Linked>>>,
    /// Why the last file was not deleted.
    deletion_error: RefCell<Option<Failure>>,
    changed: Notify,
    began: Instant,
}

impl<'a> Service<'a> {
    pub(crate) fn new(config: &'a Config, database: Rc<Database>) -> Self {
        let entropy = u64::from_le_bytes(random());
        Self {
            config,
            unauthorized: Cell::default(),
            bridge: Bridge::new(config.names.clone(), Timing::default(), database.clone(), entropy).into(),
            database,
            cluster: Cluster::Down(None).into(),
            tickets: RefCell::default(),
            deletion_error: RefCell::default(),
            changed: Notify::new(),
            began: Instant::now(),
        }
    }

    fn now(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Gives the bridge an event.
    pub(crate) fn update<T>(&self, event: impl FnOnce(&mut Bridge) -> T) -> T {
        self.changed.notify_one();
        event(&mut self.bridge.borrow_mut())
    }

    pub(crate) fn commit(&self) -> Result<()> {
        match self.bridge.borrow().damaged_row() {
            Some(key) => {
                Err(self.database.error(Code::DatabaseFailed, format_args!("the row {key:?} cannot be read")))
            }
            None => self.database.commit(),
        }
    }

    pub(crate) async fn link(&self, room: &str, to: Option<&str>, via: Option<&str>) -> Linked {
        let (ticket, (sender, result)) = (u64::from_le_bytes(random()), oneshot::channel());
        self.tickets.borrow_mut().insert(ticket, sender);
        self.update(|bridge| bridge.link_via(ticket, room, to, via));
        result.await.expect("each order gets its result")
    }

    pub(crate) fn links(&self) -> Vec<LinkStatus> {
        self.bridge.borrow().links(self.now())
    }

    pub(crate) fn totals(&self) -> Totals {
        self.bridge.borrow().totals()
    }

    /// Files count only if the bridge has a token to delete them.
    pub(crate) fn owed(&self) -> Owed {
        let mut owed = self.bridge.borrow().owed();
        if self.config.admin_token.is_none() {
            owed.files = 0;
        }
        owed.error = owed.error.take().or_else(|| self.deletion_error.borrow().clone());
        owed
    }

    /// Why either side cannot be used.
    pub(crate) fn problems(&self) -> Vec<String> {
        let cluster = match &*self.cluster.borrow() {
            Cluster::Up(_) => None,
            Cluster::Down(error) => Some(error.as_ref().map_or("connecting".into(), ToString::to_string)),
        };
        let homeserver = self.bridge.borrow().homeserver();
        let homeserver = homeserver.map_or(Some("connecting".into()), |it| it.err().map(|it| it.to_string()));
        let sides = [("cluster", cluster), ("homeserver", homeserver)];
        sides.into_iter().filter_map(|(side, problem)| Some(format!("{side}: {}", problem?))).collect()
    }

    /// It ends only if the database fails.
    pub(crate) async fn run(&self) -> Error {
        tokio::select! {
            Err(error) = self.drive() => error,
            never = self.stay_connected() => match never {},
            never = self.delete_files() => match never {},
        }
    }

    async fn drive(&self) -> Result<Infallible> {
        let (mut requests, mut last_ping) = (FuturesUnordered::new(), None);
        loop {
            let now = self.now();
            let outputs = Vec::from_iter(std::iter::from_fn(|| self.bridge.borrow_mut().poll(now)));
            self.commit()?;
            for output in outputs {
                match output {
                    Output::Matrix(id, request) => {
                        requests.push(self.config.homeserver.send(request).map(move |it| (id, it)));
                    }
                    Output::Chat(frame) => self.send(frame),
                    Output::Reconnect => drop(self.cluster.replace(Cluster::Down(None))),
                    Output::Linked(ticket, result) => self.on_linked(ticket, result),
                    Output::Report(room, report) => log(&room, report),
                }
            }
            self.log_ping(&mut last_ping);
            let deadline = self.bridge.borrow().deadline().map(|it| self.began + Duration::from_millis(it));
            let mut response = tokio::select! {
                Some(response) = requests.next() => Some(response),
                () = self.changed.notified() => None,
                () = sleep_until(deadline.unwrap_or(self.began)), if deadline.is_some() => None,
            };
            // All that has arrived shares one commit.
            while let Some((id, result)) = response {
                self.bridge.borrow_mut().answer(id, result);
                response = requests.next().now_or_never().flatten();
            }
        }
    }

    async fn delete_files(&self) -> Infallible {
        let Some(token) = &self.config.admin_token else { std::future::pending::<Infallible>().await };
        let mut last = String::new();
        loop {
            let next = self.bridge.borrow().file_to_delete(&last);
            last = next.unwrap_or_default();
            if !last.is_empty() {
                self.deletion_error.replace(self.config.homeserver.delete_file(&last, token).await.err());
            }

            if last.is_empty() || self.deletion_error.borrow().is_some() {
                tokio::time::sleep(DELETION_PAUSE).await;
            } else {
                self.update(|bridge| bridge.file_deleted(&last));
            }
        }
    }

    fn send(&self, frame: String) {
        if let Cluster::Up(commands) = &*self.cluster.borrow() {
            // If the connection has just ended, the bridge knows.
            drop(commands.send(frame));
        }
    }

    fn on_linked(&self, ticket: u64, result: Linked) {
        if let Ok(LinkStatus { room, matrix_room, .. }) = &result {
            tracing::info!(room, matrix_room, "a room is linked");
        }
        if let Some(sender) = self.tickets.borrow_mut().remove(&ticket) {
            drop(sender.send(result));
        }
    }

    fn log_ping(&self, last: &mut Option<u32>) {
        let Some(result) = self.bridge.borrow().homeserver() else { return };
        let code = result.as_ref().err().map_or(0, |it| it.code);
        match result {
            _ if last.replace(code) == Some(code) => {}
            Ok(()) => tracing::info!(url = self.config.homeserver.url(), "the homeserver answers"),
            Err(error) => {
                tracing::warn!(url = self.config.homeserver.url(), %error, "the bridge is not ready");
            }
        }
    }

    async fn stay_connected(&self) -> Infallible {
        let cluster = &self.config.cluster;
        let failed = |url: &Url, error: Error, is_new| {
            let error = error.at(url);
            if is_new {
                tracing::warn!(%error, "not connected");
            }
            self.cluster.replace(Cluster::Down(Some(error)));
        };
        let serve = async |url: &Url, connection| self.serve(url, connection).await;
        connection::stay_connected(cluster, async |url| login(cluster, url).await, serve, failed).await
    }

    async fn serve(&self, url: &Url, connection: Connection<'_>) -> Error {
        let ((sender, commands), session) = (unbounded_channel(), &connection.session);
        tracing::info!(%url, cluster = session.cluster, "connected");
        let (cluster, user) = (session.cluster.clone(), session.user.clone());
        let has_attachments = session.features.iter().any(|it| it == "attachments");
        let login = Login {
            cluster,
            user,
            has_attachments,
            body_max: session.limits.body as usize,
            time: session.time() as u64,
        };
        self.update(|bridge| bridge.connected(self.now(), login));
        self.cluster.replace(Cluster::Up(sender));
        let result = connection.serve(commands, |frame| self.update(|bridge| bridge.receive(frame))).await;
        self.update(Bridge::disconnected);
        result
            .err()
            .unwrap_or_else(|| crate::error(Code::ClusterUnavailable.failure("a command got no answer")))
    }
}

/// Text from either side is in fields, which are escaped.
fn log(room: &str, report: Report) {
    match report {
        Report::Blocked(direction, error) => {
            tracing::error!(
                room,
                direction = direction.name(),
                error = error.to_string(),
                "a link is blocked"
            );
        }
        Report::Resumed(direction) => {
            tracing::info!(room, direction = direction.name(), "a link has resumed");
        }
        Report::Refused(event, error) => {
            tracing::info!(room, event, error = error.to_string(), "the cluster has refused an event");
        }
        Report::Skipped(seq, error) => {
            tracing::warn!(room, seq, error = error.to_string(), "the homeserver has refused an entry");
        }
        Report::MemberUnchanged(user, error) => {
            tracing::warn!(room, user, error = error.to_string(), "the homeserver has not changed a member");
        }
        Report::Malformed => tracing::warn!(room, "a malformed event is ignored"),
        Report::Gap => tracing::error!(room, "entries have expired before they were sent"),
        Report::Lost => tracing::error!(room, "the cluster has lost entries that were bridged"),
        Report::Upgraded(matrix_room) => tracing::info!(room, matrix_room, "the link follows an upgrade"),
        Report::Deleted => tracing::info!(room, "the room has been deleted"),
        Report::Unlinked => tracing::info!(room, "the link has ended"),
    }
}
