//! The sockets of clients.
//!
//! `http` accepts every connection on a side thread, and does TLS handshakes and HTTP there. It hands WebSocket and line
//! connections over to `sockets`, which runs on the edge's own loop or on threads beside it. [`Gateway`] is the edge loop's
//! end of both.
//!
//! Invariant: the edge receives only complete messages, of at most twice the announced limit, and a connection's `Opened`
//! event comes before its others.

pub mod certificate;
pub mod decode;
pub mod http;
pub mod settings;
mod slots;
mod sockets;
#[cfg(test)]
mod tests;
pub mod turn;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Poll, Registry, Waker};
use tigerchat_core::io::{Clients, CloseCode, Transport};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;
use tokio::sync::{mpsc, oneshot, watch};

use self::settings::Settings;
use self::slots::Slots;
use self::sockets::worker::Worker;
use self::sockets::{Command, Handoff, INPUT_MAX, Sockets};
use self::turn::{ClientEvent, Turn};
use crate::server::admin::SharedReport;

/// The first poll token that clients use.
pub const FIRST_TOKEN: usize = 1 << 20;
/// Connections and requests that may wait for the edge's loop. The HTTP thread waits when there are more.
const ARRIVALS_MAX: usize = 1024;
const STOP_CHECK: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub struct Listeners {
    pub http: TcpListener,
    pub line: Option<TcpListener>,
    pub line_tls: Option<TcpListener>,
}

/// A client that the HTTP thread passes to the edge.
#[derive(Debug)]
struct Arrival {
    address: IpAddr,
    token: Option<Vec<u8>>,
    kind: ArrivalKind,
}

#[derive(Debug)]
enum ArrivalKind {
    Socket(Box<Handoff>),
    /// One command. To the edge it is a connection of its own, which the edge closes after the reply.
    Request {
        command: Vec<u8>,
        reply: ReplySender,
    },
}

type ReplySender = oneshot::Sender<(Vec<u8>, CloseCode)>;

#[derive(Debug)]
pub struct Gateway {
    /// The connections on the edge's own loop: all of them, unless there are workers.
    sockets: Sockets,
    workers: Vec<Worker>,
    arrivals: mpsc::Receiver<Arrival>,
    /// The requests that the edge is working on, each with its reply so far.
    requests: BTreeMap<ConnectionId, (Vec<u8>, ReplySender)>,
    /// Line connections that wait for the edge to accept more input.
    paused: Vec<ConnectionId>,
    next_id: u64,
    slots: Arc<Slots>,
    settings: watch::Sender<Arc<Settings>>,
    is_stopping: watch::Sender<bool>,
    http_thread: std::thread::JoinHandle<()>,
}

impl Gateway {
    /// Starts serving. With `loops` above 1, sockets run on `loops - 1` threads beside the edge's loop, which `waker` wakes.
    pub fn start(
        listeners: Listeners,
        settings: Settings,
        loops: usize,
        report: SharedReport,
        registry: &Registry,
        waker: &Arc<Waker>,
    ) -> io::Result<Self> {
        let workers = (1..loops).map(|number| Worker::spawn(number, Arc::clone(waker)));
        let slots = Arc::new(Slots::default());
        slots.set_max(settings.sockets_max);
        let (settings, is_stopping) = (watch::Sender::new(Arc::new(settings)), watch::Sender::new(false));
        let (sender, arrivals) = mpsc::channel(ARRIVALS_MAX);
        let shared = http::Shared {
            arrivals: sender,
            waker: Arc::clone(waker),
            settings: settings.subscribe(),
            is_stopping: is_stopping.subscribe(),
            slots: Arc::clone(&slots),
            report,
        };
        Ok(Self {
            sockets: Sockets::new(registry.try_clone()?),
            workers: workers.collect::<io::Result<_>>()?,
            arrivals,
            requests: BTreeMap::new(),
            paused: Vec::new(),
            next_id: FIRST_TOKEN as u64,
            slots,
            settings,
            is_stopping,
            http_thread: http::spawn(listeners, shared)?,
        })
    }

    /// Applies to new connections and requests.
    pub fn reconfigure(&self, settings: Settings) {
        self.slots.set_max(settings.sockets_max);
        self.settings.send_replace(Arc::new(settings));
    }

    /// Notes a readiness event. One that is not of a client is ignored.
    pub fn ready(&mut self, event: &Event) {
        self.sockets.ready(event);
    }

    /// Collects the input of the next turn.
    pub fn begin_turn(&mut self, turn: &mut Turn) {
        for _ in 0..ARRIVALS_MAX {
            let Ok(arrival) = self.arrivals.try_recv() else { break };
            self.open(arrival, turn);
            // Leave most of the turn to the connections that are open.
            if turn.arena.len() >= INPUT_MAX / 4 {
                break;
            }
        }
        self.sockets.read(turn);
        self.workers.iter().for_each(|worker| worker.collect(turn));
    }

    fn open(&mut self, Arrival { address, token, kind }: Arrival, turn: &mut Turn) {
        let id = ConnectionId(self.next_id);
        self.next_id += 1;
        let transport =
            if let ArrivalKind::Socket(handoff) = &kind { handoff.transport } else { Transport::Http };
        turn.events.push((id, ClientEvent::Opened { transport, token, address }));
        match (kind, self.worker(id)) {
            (ArrivalKind::Socket(handoff), Some(worker)) => {
                worker.commands.push((id, Command::Adopt(handoff)));
            }
            (ArrivalKind::Socket(handoff), None) => self.sockets.adopt(id, *handoff, turn),
            (ArrivalKind::Request { command, reply }, _) => {
                let event = ClientEvent::Text(turn.store(&command));
                turn.events.push((id, event));
                self.requests.insert(id, (Vec::new(), reply));
            }
        }
    }

    /// Writes the output of the turn that handled `turn`, and leaves the first events of the next one in it.
    pub fn end_turn(&mut self, turn: &mut Turn, accepts_input: impl Fn(ConnectionId) -> bool) {
        turn.arena.clear();
        for (id, event) in turn.events.drain(..) {
            match event {
                ClientEvent::Paused => self.paused.push(id),
                // The edge sends it nothing more, so its close frame can follow.
                ClientEvent::Closed => self.close(id, CloseCode::DONE),
                _ => {}
            }
        }
        let mut paused = std::mem::take(&mut self.paused);
        for id in paused.extract_if(.., |id| accepts_input(*id)) {
            match self.worker(id) {
                Some(worker) => worker.commands.push((id, Command::Resume)),
                None => self.sockets.resume(id),
            }
        }
        self.paused = paused;
        self.workers.iter_mut().for_each(Worker::post);
        self.sockets.write(turn);
    }

    /// When the next turn is due without a readiness event.
    pub fn deadline(&self) -> Option<Instant> {
        if self.sockets.has_input() || !self.arrivals.is_empty() {
            Some(Instant::now())
        } else {
            self.sockets.deadline()
        }
    }

    /// Whether one of its threads has ended, which leaves clients unserved.
    pub fn has_failed(&self) -> bool {
        self.http_thread.is_finished() || self.workers.iter().any(Worker::has_failed)
    }

    /// Stops accepting, and gives clients up to `patience` to read their last output and close.
    pub fn stop(mut self, poll: &mut Poll, patience: Duration) {
        self.is_stopping.send_replace(true);
        let (end, mut events, mut turn) =
            (Instant::now() + patience, Events::with_capacity(1024), Turn::default());
        loop {
            self.begin_turn(&mut turn);
            // The edge is gone, and will not answer those that have just arrived.
            for (id, _) in turn.events.iter().filter(|(_, event)| matches!(event, ClientEvent::Opened { .. }))
            {
                self.close(*id, CloseCode::GOING_AWAY);
            }
            self.end_turn(&mut turn, |_| false);
            // The other threads close their sockets without waking this one.
            if self.slots.open() == 0
                || Instant::now() >= end
                || poll.poll(&mut events, Some(STOP_CHECK)).is_err()
            {
                return;
            }
            events.iter().for_each(|event| self.ready(event));
        }
    }

    fn worker(&mut self, id: ConnectionId) -> Option<&mut Worker> {
        let index = id.0.checked_rem(self.workers.len() as u64)?;
        self.workers.get_mut(index as usize)
    }
}

impl Clients for Gateway {
    fn send(&mut self, to: ConnectionId, bytes: SharedBuffer) {
        if let Some((body, _)) = self.requests.get_mut(&to) {
            return body.extend_from_slice(&bytes);
        }
        match self.worker(to) {
            Some(worker) => worker.commands.push((to, Command::Send(bytes))),
            None => self.sockets.send(to, bytes),
        }
    }

    fn close(&mut self, to: ConnectionId, why: CloseCode) {
        if let Some((body, reply)) = self.requests.remove(&to) {
            // The client may have left.
            return drop(reply.send((body, why)));
        }
        match self.worker(to) {
            Some(worker) => worker.commands.push((to, Command::Close(why))),
            None => self.sockets.close(to, why),
        }
    }
}
