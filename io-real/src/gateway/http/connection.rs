//! One connection on the HTTP thread, from its first byte until it closes or is handed to a socket loop.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tigerchat_core::io::Transport;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::Server;
use super::accept::Port;
use super::idle::Activity;
use super::routes::{self, HEAD_MAX};
use super::stream::{Lent, Stream};
use super::upgrade::Upgrade;
use crate::gateway::settings::Settings;
use crate::gateway::slots::Slot;
use crate::gateway::sockets::Handoff;
use crate::gateway::{Arrival, ArrivalKind};
use crate::net::sockets;

/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// Concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
const HEADERS_MAX: usize = 200;
/// How long a connection that has timed out, or is being stopped, has to finish its responses.
const FINISH: Duration = Duration::from_secs(2);

/// What the requests of one connection share.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) activity: Arc<Activity>,
    pub(super) is_tls: bool,
    /// Set by the request that makes it a WebSocket.
    pub(super) upgrade: Mutex<Option<Upgrade>>,
    /// Bytes of request bodies being read and of responses not written yet.
    buffered: Arc<AtomicUsize>,
}

/// Bytes that count toward a connection's buffers until this is dropped.
#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) bytes: Vec<u8>,
    total: Arc<AtomicUsize>,
}

impl Client {
    pub(super) fn buffer(&self, bytes: Vec<u8>) -> Buffered {
        self.buffered.fetch_add(bytes.len(), Relaxed);
        Buffered { bytes, total: Arc::clone(&self.buffered) }
    }

    pub(super) fn buffered(&self) -> usize {
        self.buffered.load(Relaxed)
    }
}

impl Buffered {
    pub(super) fn extend(&mut self, more: &[u8]) {
        self.total.fetch_add(more.len(), Relaxed);
        self.bytes.extend_from_slice(more);
    }
}

impl AsRef<[u8]> for Buffered {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes.len(), Relaxed);
    }
}

pub(super) async fn run(
    socket: TcpStream,
    slot: Slot,
    port: Port,
    activity: Arc<Activity>,
    server: Arc<Server>,
) {
    let settings = server.shared.settings();
    let serving = async {
        match port {
            Port::Http => http(socket, slot, &activity, &settings, &server).await,
            Port::Line | Port::LineTls => line(socket, slot, port, &activity, &settings).await,
        }
    };
    let result = tokio::select! {
        biased;
        result = serving => result,
        () = activity.displaced() => Err(io::Error::other("closed to make space for another connection")),
    };
    let peer = activity.peer;
    drop(activity);
    match result {
        Ok(Some(arrival)) => server.shared.deliver(arrival).await,
        Ok(None) => {}
        Err(error) => tracing::debug!(%peer, "a client connection failed: {error}"),
    }
}

async fn accept_tls(socket: TcpStream, config: Arc<ServerConfig>, deadline: Instant) -> io::Result<Stream> {
    // Boxed, like the HTTP connection, so that a socket that has sent nothing costs little memory.
    let stream = timeout_at(deadline, Box::pin(TlsAcceptor::from(config).accept(socket))).await??;
    Ok(Stream::Tls(Box::new(stream)))
}

async fn line(
    socket: TcpStream,
    slot: Slot,
    port: Port,
    activity: &Activity,
    settings: &Settings,
) -> io::Result<Option<Arrival>> {
    // The edge pings WebSockets, but a line client may be silent for days.
    sockets::keep_alive(&socket)?;
    let stream = if port == Port::LineTls {
        let mut config = ServerConfig::clone(settings.tls.as_ref().ok_or(io::ErrorKind::Unsupported)?);
        config.alpn_protocols.clear();
        accept_tls(socket, Arc::new(config), Instant::now() + settings.handshake).await?
    } else {
        Stream::Plain(socket)
    };
    let (stream, frame_max) = (stream.for_socket_loop(slot)?, settings.frame_max);
    let handoff = Handoff { stream, transport: Transport::Line, frame_max, early_input: Vec::new() };
    Ok(Some(Arrival { address: activity.peer, token: None, kind: ArrivalKind::Socket(Box::new(handoff)) }))
}

async fn http(
    socket: TcpStream,
    slot: Slot,
    activity: &Arc<Activity>,
    settings: &Settings,
    server: &Arc<Server>,
) -> io::Result<Option<Arrival>> {
    let (deadline, mut first) = (Instant::now() + settings.handshake, [0]);
    tokio::select! {
        peeked = timeout_at(deadline, socket.peek(&mut first)) => peeked??,
        () = server.shared.stopping() => return Ok(None),
    };
    let stream = match &settings.tls {
        Some(config) if first == [TLS_HANDSHAKE] => accept_tls(socket, Arc::clone(config), deadline).await?,
        _ => Stream::Plain(socket),
    };
    let (activity, is_tls) = (Arc::clone(activity), matches!(stream, Stream::Tls(_)));
    let client = Arc::new(Client { activity, is_tls, upgrade: Mutex::default(), buffered: Arc::default() });
    let (lent, mut returned) = Lent::new(stream);
    Box::pin(requests(lent, &client, deadline, settings.keep_alive, server)).await;

    let upgrade = client.upgrade.lock().expect("nothing panics with the lock").take();
    let Some(Upgrade { pending, address, token, frame_max }) = upgrade else {
        if let Ok(stream) = returned.try_recv() {
            stream.close().await;
        }
        return Ok(None);
    };
    let parts = auto::upgrade::downcast::<TokioIo<Lent>>(pending.await.map_err(io::Error::other)?);
    let auto::upgrade::Parts { io, read_buf, .. } = parts.expect("the type that hyper was given");
    drop(io);
    let stream = returned.try_recv().expect("just dropped").for_socket_loop(slot)?;
    let handoff =
        Handoff { stream, transport: Transport::WebSocket, frame_max, early_input: read_buf.to_vec() };
    Ok(Some(Arrival { address, token, kind: ArrivalKind::Socket(Box::new(handoff)) }))
}

/// Serves requests until the connection ends, is upgraded or times out.
async fn requests(
    stream: Lent,
    client: &Arc<Client>,
    first: Instant,
    keep_alive: Duration,
    server: &Arc<Server>,
) {
    let (for_requests, router, shared) =
        (Arc::clone(client), server.router.clone(), Arc::clone(&server.shared));
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        routes::respond(request, Arc::clone(&for_requests), router.clone(), shared.settings())
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper's limits are a backstop, and give a bare 431. `routes` checks the exact size.
    builder
        .http1()
        .half_close(true)
        .max_buf_size(2 * HEAD_MAX)
        .max_headers(HEADERS_MAX)
        .title_case_headers(true);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None);
    builder.http2().max_concurrent_streams(STREAMS_MAX).max_header_list_size(2 * HEAD_MAX as u32);
    let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    tokio::select! {
        biased;
        _ = connection.as_mut() => return,
        () = client.activity.timed_out(first, keep_alive) => {}
        () = server.shared.stopping() => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = timeout(FINISH, connection).await;
}
