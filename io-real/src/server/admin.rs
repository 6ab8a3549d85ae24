//! The admin port: `/livez`, `/readyz` and `/metrics`.
//!
//! It runs on a side thread and answers from a report that the event loop publishes, so probes neither wait for the loop nor
//! compete with clients for connections.

use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinHandle;

/// The loop reports twice a second. After this long without a report it counts as stuck.
const STUCK: Duration = Duration::from_secs(10);
/// A connection is closed if it sends no request for this long.
const IDLE: Duration = Duration::from_secs(10);
/// Open connections. Beyond this the oldest is closed, so idle ones cannot lock probes out.
pub const CONNECTIONS_MAX: usize = 16;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
pub const METRICS_TYPE: &str = "text/plain; version=0.0.4";

#[derive(Debug)]
pub struct Report {
    /// When the loop wrote it. `None` until the loop runs, which may take a while if it formats a data file.
    pub at: Option<Instant>,
    pub not_ready: Option<&'static str>,
    /// The same for the edge alone, which is what the client port reports.
    pub edge_not_ready: Option<&'static str>,
    pub metrics: String,
}

impl Report {
    pub fn stuck(&self) -> Option<&'static str> {
        self.at.filter(|at| at.elapsed() > STUCK).map(|_| "the event loop is stuck")
    }
}

impl Default for Report {
    fn default() -> Self {
        let starting = Some("the node is starting");
        Self { at: None, not_ready: starting, edge_not_ready: starting, metrics: String::new() }
    }
}

pub type SharedReport = Arc<Mutex<Report>>;

/// Serves until the process exits.
pub fn spawn(listener: TcpListener, report: SharedReport) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    std::thread::Builder::new()
        .name("admin".into())
        .spawn(move || runtime.block_on(accept(listener, report)))?;
    Ok(())
}

async fn accept(listener: tokio::net::TcpListener, report: SharedReport) {
    let mut connections: Vec<JoinHandle<_>> = Vec::new();
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() == CONNECTIONS_MAX {
            connections.remove(0).abort();
        }
        let report = Arc::clone(&report);
        let service = service_fn(move |request| {
            let response = respond(&request, &report.lock().expect("nothing panics with the lock"));
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(IDLE).half_close(true);
        connections.push(tokio::spawn(http.serve_connection(TokioIo::new(socket), service)));
    }
}

fn respond(request: &Request<Incoming>, report: &Report) -> Response<String> {
    let stuck = report.stuck();
    let probe = |problem: Option<&str>| match problem {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}\n")),
        None => (StatusCode::OK, "ok\n".into()),
    };
    let mut response = Response::builder().header(CACHE_CONTROL, "no-store");
    let mut content_type = "text/plain; charset=utf-8";
    let (status, body) = match request.uri().path() {
        "/livez" | "/readyz" | "/metrics" if !matches!(*request.method(), Method::GET | Method::HEAD) => {
            response = response.header(ALLOW, "GET, HEAD");
            (StatusCode::METHOD_NOT_ALLOWED, "expected GET or HEAD\n".into())
        }
        "/livez" => probe(stuck),
        "/readyz" => probe(stuck.or(report.not_ready)),
        "/metrics" => {
            content_type = METRICS_TYPE;
            (StatusCode::OK, report.metrics.clone())
        }
        _ => (StatusCode::NOT_FOUND, "expected /livez, /readyz or /metrics\n".into()),
    };
    response.status(status).header(CONTENT_TYPE, content_type).body(body).expect("the headers are valid")
}
