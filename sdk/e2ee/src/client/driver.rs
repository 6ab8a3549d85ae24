//! The thread that runs a device, because cryptography and the store block.
//!
//! Invariant: nothing of an output leaves before its writes are durable.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::mpsc::{Receiver, Sender};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use tigerchat_client::{Client, Commands as _, Membership, State};
use tigerchat_e2ee_core::crypto::Crypto as _;
use tigerchat_e2ee_core::envelope::hex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::error::Result;
use super::store::Store;
use crate::{Call, Cause, Command, Device, Event, Failure, Input, Mls, Text};

pub(super) enum Request {
    Input(Input),
    Command(Command, oneshot::Sender<Result<Value>>),
    Texts(String, RangeInclusive<u64>, oneshot::Sender<Result<Vec<Text>>>),
    /// The client's state has changed.
    Wake,
    Close,
}

pub(super) struct Driver {
    pub(super) device: Device<Mls>,
    pub(super) store: Store,
    pub(super) client: Client,
    pub(super) runtime: Handle,
    pub(super) requests: (Sender<Request>, Receiver<Request>),
    pub(super) events: mpsc::UnboundedSender<Event>,
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

impl Driver {
    pub(super) fn run(mut self) -> Result<()> {
        let watcher = self.runtime.spawn(watch(self.client.clone(), self.requests.0.clone()));
        let outcome = self.serve();
        watcher.abort();
        outcome
    }

    fn serve(&mut self) -> Result<()> {
        let (mut state, mut waiting, mut wake_at, mut ids) =
            (self.client.state(), BTreeMap::new(), 0_u64, Mls::default());
        let initial = state.borrow_and_update().clone();
        self.report_state(initial);

        loop {
            let first = self.requests.1.recv_timeout(Duration::from_millis(wake_at.saturating_sub(now())));
            for request in Vec::from_iter(first.into_iter().chain(self.requests.1.try_iter())) {
                if state.has_changed().unwrap_or(false) {
                    let current = state.borrow_and_update().clone();
                    self.report_state(current);
                }
                match request {
                    Request::Input(input) => self.device.handle(now(), input),
                    Request::Command(command, reply) => {
                        let id = hex(&ids.random()[..16]);
                        waiting.insert(id.clone(), reply);
                        self.device.handle(now(), Input::Command(id, command));
                    }
                    Request::Texts(room, range, reply) => drop(reply.send(self.store.texts(&room, range))),
                    Request::Wake => {}
                    Request::Close => return Ok(()),
                }
            }
            let output = self.device.poll(now());
            self.store.apply(&output.writes)?;
            output.calls.into_iter().for_each(|call| self.call(call));
            wake_at = if output.reads.is_empty() { output.wake_at } else { 0 };
            for read in output.reads {
                let texts = self.store.texts(&read.room, read.from..=read.to)?;
                self.device.handle(now(), Input::Texts(read.id, texts));
            }
            for event in output.events {
                match event {
                    Event::Done { id, outcome } if waiting.contains_key(&id) => {
                        drop(waiting.remove(&id).map(|it| it.send(outcome.map_err(Into::into))));
                    }
                    Event::Queued { .. } | Event::QueuedWith { .. } => {}
                    event => {
                        if let Event::Stopped { error } = &event {
                            std::mem::take(&mut waiting)
                                .into_values()
                                .for_each(|it| drop(it.send(Err(error.clone().into()))));
                        }
                        drop(self.events.send(event));
                    }
                }
            }
        }
    }

    fn report_state(&mut self, state: State) {
        match state {
            State::Connected(connected) => {
                self.device.handle(now(), Input::Connected);
                self.device.handle(now(), Input::Cluster(connected.cluster));
            }
            State::Reconnecting(_) => self.device.handle(now(), Input::Offline),
            _ => {}
        }
    }

    fn call(&self, Call { id, method, params }: Call) {
        let (client, requests) = (self.client.clone(), self.requests.0.clone());
        self.runtime.spawn(async move {
            // The device must learn of slow mode, so that other writes can overtake the message.
            let outcome = match method {
                "publish" => client.attempt(method, &params).await,
                _ => client.call(method, &params).await,
            };
            let outcome = outcome.map_err(|error| failure_of(&error));
            requests.send(Request::Input(Input::Reply(id, outcome))).is_ok()
        });
    }
}

/// Whatever is not the server's answer leaves the outcome of a call open.
fn failure_of(error: &tigerchat_client::Error) -> Failure {
    let mut failure = Failure::from(Cause::Unanswered);
    if let Some(it) = error.server_error().cloned() {
        (failure.code, failure.name, failure.message) = (it.code, it.name, it.message);
        (failure.temporary, failure.retry_after_ms) = (it.temporary, it.retry_after_ms);
    }
    failure
}

/// Forwards the changes of the client's connection and inbox.
async fn watch(client: Client, requests: Sender<Request>) -> Option<()> {
    let (mut state, mut inbox, mut known) =
        (client.state(), client.inbox(), BTreeMap::<String, Membership>::new());
    // The state may have changed since the device was started.
    requests.send(Request::Wake).ok()?;
    while !matches!(*state.borrow(), State::Closed(_)) {
        let rooms = inbox.borrow_and_update().clone();
        for room in rooms.keys().chain(known.keys()).filter(|it| rooms.get(*it) != known.get(*it)) {
            requests
                .send(Request::Input(Input::Changed(room.clone(), rooms.get(room).map(|it| it.head))))
                .ok()?;
        }
        known = rooms;
        tokio::select! {
            _ = state.changed() => requests.send(Request::Wake).ok()?,
            _ = inbox.changed() => {}
        }
    }
    requests.send(Request::Close).ok()
}
