//! The side thread of the client ports: it accepts connections, and does TLS handshakes and HTTP with hyper and axum.
//!
//! It has no logic of the chat. A request becomes one command for the edge, and an upgraded connection leaves this thread.
//!
//! | module | job |
//! |---|---|
//! | `accept`, `idle` | listeners, and which connection is closed at a limit |
//! | `connection`, `stream` | one connection: TLS, timeouts, the handoff, a lingering close |
//! | `routes`, `upgrade`, `refusal` | the routes, the WebSocket handshake, error responses |
//! | `origin`, `forwarded` | allowed origins, and the client's address behind proxies |

mod accept;
mod connection;
mod forwarded;
mod idle;
pub mod origin;
mod refusal;
mod routes;
mod stream;
mod upgrade;

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use mio::Waker;
use tokio::sync::{mpsc, watch};

use self::accept::Port;
use self::idle::Idle;
use super::settings::Settings;
use super::slots::Slots;
use super::{Arrival, Listeners};
use crate::server::admin::SharedReport;

/// What this thread shares with the edge's loop.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) arrivals: mpsc::Sender<Arrival>,
    pub(super) waker: Arc<Waker>,
    pub(super) settings: watch::Receiver<Arc<Settings>>,
    pub(super) is_stopping: watch::Receiver<bool>,
    pub(super) slots: Arc<Slots>,
    pub(super) report: SharedReport,
}

impl Shared {
    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Passes a client to the edge. If the edge has stopped, the client is dropped.
    async fn deliver(&self, arrival: Arrival) {
        if self.arrivals.send(arrival).await.is_ok() {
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
    let Listeners { http, line, line_tls } = listeners;
    for (listener, port) in [(Some(http), Port::Http), (line, Port::Line), (line_tls, Port::LineTls)] {
        let Some(listener) = listener else { continue };
        listener.set_nonblocking(true)?;
        let _inside = runtime.enter();
        runtime.spawn(accept::run(tokio::net::TcpListener::from_std(listener)?, port, Arc::clone(&server)));
    }
    std::thread::Builder::new()
        .name("http".into())
        .spawn(move || runtime.block_on(server.shared.arrivals.closed()))
}
