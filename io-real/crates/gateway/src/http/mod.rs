//! The side thread of the client ports: it accepts connections, and does TLS handshakes and HTTP with hyper and axum.
//!
//! It has no logic of the chat. A request becomes one command for the edge, and an upgraded connection leaves this thread.
//!
//! | module | job |
//! |---|---|
//! | `accept`, `idle` | listeners, and which connection is closed at a limit |
//! | `connection`, `stream`, `tls_stream` | one connection: TLS, timeouts, the handoff, a lingering close |
//! | `routes`, `upgrade`, `refusal` | the routes, the WebSocket handshake, error responses |
//! | `call`, `subscription`, `api_error`, `buffers` | commands and streams for the edge, their errors, their memory |
//! | `rest`, `grpc`, `quic` | REST with server-sent events, gRPC, HTTP/3 |
//! | `origin`, `forwarded`, `proxy_protocol` | allowed origins, and the client's address behind proxies |

mod accept;
mod api_error;
mod buffers;
mod call;
mod connection;
mod forwarded;
mod grpc;
mod idle;
pub mod origin;
mod proxy_protocol;
mod quic;
mod refusal;
mod rest;
mod routes;
mod stream;
mod subscription;
mod tls_stream;
mod upgrade;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::Waker;
use tigerchat_runtime::thread::{self, JoinHandle};
use tokio::sync::{mpsc, watch};

use self::accept::Port;
pub(super) use self::buffers::Meter;
use self::idle::Idle;
use super::exchanges::Progress;
use super::settings::Settings;
use super::slots::Slots;
use super::{Arrival, Listeners};
use crate::monitoring::Probes;

/// What this thread shares with the edge's loop.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) arrivals: mpsc::Sender<Arrival>,
    pub(super) progress: mpsc::UnboundedSender<Progress>,
    pub(super) waker: Arc<Waker>,
    pub(super) is_woken: Arc<AtomicBool>,
    /// The bytes of all requests that are being read or answered.
    pub(super) requests: Meter,
    pub(super) http3_port: Option<u16>,
    pub(super) settings: watch::Receiver<Arc<Settings>>,
    pub(super) is_stopping: watch::Receiver<bool>,
    pub(super) slots: Arc<Slots>,
    pub(super) probes: Box<dyn Probes>,
}

impl Shared {
    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Passes a client to the edge. If the edge has stopped, the client is dropped.
    async fn deliver(&self, arrival: Arrival) {
        if self.arrivals.send(arrival).await.is_ok() {
            self.wake();
        }
    }

    fn report_progress(&self, progress: Progress) {
        if self.progress.send(progress).is_ok() {
            self.wake();
        }
    }

    /// One system call per turn of the edge is enough.
    fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::SeqCst) {
            let _ = self.waker.wake();
        }
    }

    async fn stopping(&self) {
        let _ = self.is_stopping.clone().wait_for(|is_stopping| *is_stopping).await;
    }
}

#[derive(Debug)]
struct Server {
    shared: Arc<Shared>,
    router: axum::Router,
    idle: Arc<Idle>,
}

/// The thread ends when the gateway is dropped.
pub(super) fn spawn(listeners: Listeners, shared: Shared) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let shared = Arc::new(shared);
    let server = Arc::new(Server { router: routes::router(&shared), shared, idle: Arc::default() });
    let (Listeners { http, line, line_tls, http3 }, inside) = (listeners, runtime.enter());
    http3.map(|socket| quic::spawn(socket, Arc::clone(&server))).transpose()?;
    for (listener, port) in [(Some(http), Port::Http), (line, Port::Line), (line_tls, Port::LineTls)] {
        let Some(listener) = listener else { continue };
        listener.set_nonblocking(true)?;
        runtime.spawn(accept::run(tokio::net::TcpListener::from_std(listener)?, port, Arc::clone(&server)));
    }
    drop(inside);
    thread::spawn_named("http", move || runtime.block_on(server.shared.arrivals.closed()))
}
