//! The clients' connections and timers.
//!
//! Invariant: a connection delivers its frames once and in order, or it breaks.

use std::time::Duration;

use tigerchat_core::client::{Cause, Output};
use tigerchat_core::types::{ConnectionId, Instant, TenantId};

use super::app::App;
use super::machine::Input;
use super::record::{Phase, Record};
use super::setup::users;
use super::{Cluster, Event, Setup};
use crate::world::network::Place;
use crate::world::random::Random;

/// A connection's id ends in the index of its client. The probe's is the one after the last.
const INDEXES: u64 = 16;
const NEVER: Instant = Instant(u64::MAX);
/// The mean time between two steps of a client.
const THINK_TIME: Duration = Duration::from_millis(250);
/// The most steps of a client outside the outage.
const STEPS_MAX: u32 = 70;
const WS_TEXT: u8 = 0x81;

#[derive(Debug)]
pub(super) enum ToClient {
    Opened,
    Bytes(Vec<u8>),
    Closed,
}

pub(super) struct Client {
    app: App,
    connection: Option<(Place, ConnectionId)>,
    steps: u32,
    /// `None` until its tenant exists.
    step_at: Option<Instant>,
    /// The earliest timer event in the queue.
    wake_at: Instant,
}

impl Client {
    pub(super) fn all(setup: &Setup) -> Vec<Self> {
        let client = |(index, user)| {
            let app = App::new(user, setup.edges(), Random::new(setup.seed, "cluster client", index));
            Self { app, connection: None, steps: 0, step_at: None, wake_at: NEVER }
        };
        (0..).zip(users()).map(client).collect()
    }
}

/// The same in both directions, and for a connection's whole life.
fn latency(connection: ConnectionId) -> Duration {
    Duration::from_micros(100 + connection.0 * 397 % 1_900)
}

/// Takes the complete WebSocket frames out of `bytes`, and returns the payloads of those with text.
fn take_frames(bytes: &mut Vec<u8>) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    loop {
        let (header, len) = match bytes[..] {
            [_, 126, high, low, ..] => (4, u16::from_be_bytes([high, low])),
            [_, len @ 0..126, ..] => (2, len.into()),
            _ => return frames,
        };
        let Some(payload) = bytes.get(header..header + usize::from(len)) else { return frames };
        frames.extend((bytes[0] == WS_TEXT).then(|| payload.to_vec()));
        bytes.drain(..header + usize::from(len));
    }
}

impl Cluster<'_> {
    /// Starts a tenant's clients, unless they run.
    pub(super) fn start_clients(&mut self, tenant: TenantId) {
        for index in 0..self.clients.len() {
            let client = &mut self.clients[index];
            if client.app.user.tenant == tenant && client.step_at.is_none() {
                client.step_at = Some(self.now);
                self.drive_client(index);
            }
        }
    }

    pub(super) fn wake_client(&mut self, index: usize) {
        let (now, client) = (self.now, &mut self.clients[index]);
        if client.wake_at > now {
            return;
        }
        client.wake_at = NEVER;
        if client.step_at <= Some(now) {
            client.step_at = Some(now.after(client.app.random.waiting(THINK_TIME)));
            match self.phase {
                Phase::Faults | Phase::Healing if client.steps < STEPS_MAX => {
                    client.steps += client.app.step(now);
                }
                Phase::Outage(_) | Phase::Accident => client.steps += client.app.step(now),
                _ => {}
            }
        }
        self.drive_client(index);
    }

    pub(super) fn finish_clients(&mut self) {
        for index in 0..self.clients.len() {
            self.clients[index].app.finish(self.now);
            self.drive_client(index);
        }
    }

    pub(super) fn list_all_rooms(&mut self) {
        for index in 0..self.clients.len() {
            self.clients[index].app.list(self.now);
            self.drive_client(index);
        }
    }

    /// What clients still wait for. During healing they go on writing, so only old commands count.
    pub(super) fn client_waits(&self) -> Vec<String> {
        let age = if self.phase == Phase::Healing { Duration::from_millis(100) } else { Duration::ZERO };
        self.clients.iter().filter_map(|client| client.app.waits_for(self.now, age)).collect()
    }

    /// Carries out a session's outputs until it has none, and sets its timer.
    fn drive_client(&mut self, index: usize) {
        let (now, mut is_active) = (self.now, true);
        while std::mem::take(&mut is_active) {
            self.clients[index].app.session.advance(now);
            while let Some(output) = self.clients[index].app.session.poll() {
                is_active = true;
                self.carry_out_for_client(index, output);
            }
        }
        let client = &mut self.clients[index];
        let at =
            [client.step_at, client.app.session.deadline()].into_iter().flatten().fold(NEVER, Instant::min);
        if at < client.wake_at {
            client.wake_at = at.max(now);
            self.queue.push(client.wake_at, Event::ClientTimer(index));
        }
        let user = client.app.user;
        std::mem::take(&mut client.app.events)
            .into_iter()
            .for_each(|event| self.record(Record::Client(user, event)));
    }

    fn carry_out_for_client(&mut self, index: usize, output: Output) {
        let client = &mut self.clients[index];
        match (output, client.connection) {
            (Output::Dial(edge), _) => {
                let place = client.app.edges[edge];
                let is_accepted = self.connect(index, place).is_some();
                let connection = self.last_connection(index);
                self.clients[index].connection = Some((place, connection));
                self.send_to_client(
                    connection,
                    if is_accepted { ToClient::Opened } else { ToClient::Closed },
                );
            }
            (Output::HangUp, Some((place, connection))) => {
                client.connection = None;
                self.send_to_edge(place, connection, Input::Closed(connection));
            }
            (Output::Send(text), Some((place, connection))) => {
                self.send_to_edge(place, connection, Input::Text(connection, text));
            }
            (output, _) => client.app.on_output(self.now, output),
        }
    }

    fn last_connection(&self, index: usize) -> ConnectionId {
        ConnectionId(self.connections * INDEXES + index as u64)
    }

    /// Opens a connection, if the machine's process runs.
    pub(super) fn connect(&mut self, index: usize, place: Place) -> Option<ConnectionId> {
        self.connections += 1;
        let connection = self.last_connection(index);
        let machine = Some(&mut self.machines[place]).filter(|machine| !machine.clock.is_unverified())?;
        machine.process.as_mut()?.connections.insert(connection);
        self.inform(place, Input::Opened(connection));
        Some(connection)
    }

    pub(super) fn break_connections(&mut self, place: Place) {
        for connection in
            self.machines[place].process.as_ref().map(|it| it.connections.clone()).unwrap_or_default()
        {
            self.inform(place, Input::Closed(connection));
            self.send_to_client(connection, ToClient::Closed);
        }
    }

    fn send_to_edge(&mut self, place: Place, connection: ConnectionId, input: Input) {
        self.after(latency(connection), Event::Input { place, life: self.machines[place].life, input });
    }

    pub(super) fn send_to_client(&mut self, connection: ConnectionId, what: ToClient) {
        self.after(latency(connection), Event::ToClient(connection, what));
    }

    pub(super) fn reach_client(&mut self, connection: ConnectionId, what: ToClient) {
        let (now, index) = (self.now, (connection.0 % INDEXES) as usize);
        let mut unread = self.unread.remove(&connection).unwrap_or_default();
        if let ToClient::Bytes(bytes) = &what {
            unread.extend_from_slice(bytes);
        }
        let frames = take_frames(&mut unread);
        self.unread.extend((!unread.is_empty()).then_some((connection, unread)));
        let Some(client) = self.clients.get_mut(index) else {
            return frames.iter().for_each(|frame| self.on_probe_frame(frame));
        };
        let Some((place, _)) = client.connection.filter(|(_, current)| *current == connection) else {
            return;
        };
        match what {
            ToClient::Opened => client.app.session.on_open(now),
            ToClient::Bytes(bytes) => {
                frames.iter().for_each(|frame| client.app.session.on_frame(now, frame));
                self.inform(place, Input::Drained(connection, bytes.len()));
            }
            ToClient::Closed => {
                client.connection = None;
                client.app.session.on_close(now, Cause::Transport(String::new()));
            }
        }
        self.drive_client(index);
    }
}
