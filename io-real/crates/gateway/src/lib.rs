//! The sockets of clients.
//!
//! `http` accepts every connection on a side thread, and does TLS handshakes and HTTP there. It hands WebSocket and line
//! connections over to `sockets`, which runs on the edge's own loop or on threads beside it. Requests and streams stay on the
//! side thread, and reach the edge as `exchanges`. [`Gateway`] is the edge loop's end of all of them.
//!
//! Invariant: the edge receives only complete messages, of at most twice the announced limit, and a connection's `Opened`
//! event comes before its others.
//!
//! Internal to the `tigerchat` binary: any release may change this API.

#![allow(rustdoc::private_intra_doc_links, reason = "documented only with its private items")]

pub mod certificate;
pub mod decode;
mod exchanges;
pub mod http;
pub mod monitoring;
mod schema;
pub mod settings;
mod slots;
mod sockets;
#[cfg(test)]
mod tests;
mod tls;
pub mod turn;

use std::io;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Poll, Registry, Waker};
use tigerchat_core::io::{Clients, CloseCode, Transport};
use tigerchat_core::pool::SharedBuffer;
use tigerchat_core::types::ConnectionId;
use tigerchat_runtime::thread::JoinHandle;
use tokio::sync::{mpsc, watch};

use self::exchanges::{Exchange, Exchanges, Kind};
use self::settings::Settings;
use self::slots::Slots;
use self::sockets::worker::Worker;
use self::sockets::{Command, Handoff, INPUT_MAX, Sockets};
use self::turn::{ClientEvent, Turn};
use crate::monitoring::Probes;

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
    pub http3: Option<UdpSocket>,
}

impl Listeners {
    pub fn new(http: TcpListener) -> Self {
        Self { http, line: None, line_tls: None, http3: None }
    }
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
    Exchange(Exchange),
}

#[derive(Debug)]
pub struct Gateway {
    /// The connections on the edge's own loop: all of them, unless there are workers.
    sockets: Sockets,
    workers: Vec<Worker>,
    arrivals: mpsc::Receiver<Arrival>,
    exchanges: Exchanges,
    /// The HTTP thread has woken the loop since the last turn began.
    is_woken: Arc<AtomicBool>,
    /// Line connections that wait for the edge to accept more input.
    paused: Vec<ConnectionId>,
    next_id: u64,
    slots: Arc<Slots>,
    settings: watch::Sender<Arc<Settings>>,
    is_stopping: watch::Sender<bool>,
    http_thread: JoinHandle<()>,
}

impl Gateway {
    /// Starts serving. With `loops` above 1, sockets run on `loops - 1` threads beside the edge's loop, which `waker` wakes.
    pub fn start(
        listeners: Listeners,
        settings: Settings,
        loops: usize,
        probes: Box<dyn Probes>,
        registry: &Registry,
        waker: &Arc<Waker>,
    ) -> io::Result<Self> {
        let workers = (1..loops).map(|number| Worker::spawn(number, Arc::clone(waker)));
        let (slots, is_woken) = (Arc::new(Slots::default()), Arc::default());
        slots.set_max(settings.sockets_max);
        let (settings, is_stopping) = (watch::Sender::new(Arc::new(settings)), watch::Sender::new(false));
        let (sender, arrivals) = mpsc::channel(ARRIVALS_MAX);
        let (progress, reports) = mpsc::unbounded_channel();
        let shared = http::Shared {
            arrivals: sender,
            progress,
            is_woken: Arc::clone(&is_woken),
            requests: http::Meter::default(),
            http3_port: listeners
                .http3
                .as_ref()
                .map(UdpSocket::local_addr)
                .transpose()?
                .map(|socket| socket.port()),
            waker: Arc::clone(waker),
            settings: settings.subscribe(),
            is_stopping: is_stopping.subscribe(),
            slots: Arc::clone(&slots),
            probes,
        };
        Ok(Self {
            sockets: Sockets::new(registry.try_clone()?),
            workers: workers.collect::<io::Result<_>>()?,
            arrivals,
            exchanges: Exchanges::new(reports),
            is_woken,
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
        self.is_woken.swap(false, Ordering::SeqCst);
        self.exchanges.collect(turn);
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
        let (transport, encoding, commands) = match &kind {
            ArrivalKind::Socket(handoff) => (handoff.transport, handoff.encoding, 0),
            ArrivalKind::Exchange(Exchange { kind: Kind::Stream { .. }, encoding, .. }) => {
                (Transport::WebSocket, *encoding, 0)
            }
            ArrivalKind::Exchange(Exchange { commands, encoding, .. }) => {
                (Transport::Http, *encoding, u16::try_from(commands.len()).expect("a batch is limited"))
            }
        };
        turn.events.push((id, ClientEvent::Opened { transport, token, address, encoding, commands }));
        match (kind, self.worker(id)) {
            (ArrivalKind::Socket(handoff), Some(worker)) => {
                worker.commands.push((id, Command::Adopt(handoff)));
            }
            (ArrivalKind::Socket(handoff), None) => self.sockets.adopt(id, *handoff, turn),
            (ArrivalKind::Exchange(exchange), _) => self.exchanges.open(id, exchange, turn),
        }
    }

    /// Empties `turn`, which the edge has handled. [`Self::write`] must follow before the loop sleeps.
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
    }

    /// Writes the edge's output, and leaves the first events of the next turn in `turn`.
    pub fn write(&mut self, turn: &mut Turn) {
        self.workers.iter_mut().for_each(Worker::post);
        self.sockets.write(turn);
    }

    /// After [`Self::write`], whether output waits for a loop, and not for its client.
    pub fn has_backlog(&self) -> bool {
        self.sockets.has_output() || self.workers.iter().any(Worker::has_backlog)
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

    /// Stops accepting, and gives clients up to `timeout` to read their last output and close.
    pub fn stop(mut self, poll: &mut Poll, timeout: Duration) {
        self.is_stopping.send_replace(true);
        let (end, mut events, mut turn) =
            (Instant::now() + timeout, Events::with_capacity(1024), Turn::default());
        loop {
            self.begin_turn(&mut turn);
            // The edge is gone, and will not answer those that have just arrived.
            for (id, _) in turn.events.iter().filter(|(_, event)| matches!(event, ClientEvent::Opened { .. }))
            {
                self.close(*id, CloseCode::GOING_AWAY);
            }
            self.end_turn(&mut turn, |_| false);
            self.write(&mut turn);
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
        let Some(bytes) = self.exchanges.send(to, bytes) else { return };
        match self.worker(to) {
            Some(worker) => worker.commands.push((to, Command::Send(bytes))),
            None => self.sockets.send(to, bytes),
        }
    }

    fn close(&mut self, to: ConnectionId, why: CloseCode) {
        if self.exchanges.close(to, why) {
            return;
        }
        match self.worker(to) {
            Some(worker) => worker.commands.push((to, Command::Close(why))),
            None => self.sockets.close(to, why),
        }
    }
}
