//! The admin port: `/livez`, `/readyz`, `/health`, `/metrics`, `/placement` and the console.
//!
//! It runs on a side thread and answers from a report that the event loop publishes, so probes neither wait for the loop nor
//! compete with clients for connections.

use std::convert::Infallible;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use litemap::LiteMap;
use tigerchat_core::directory::health::{Fact, Verdict};
use tigerchat_gateway::monitoring::{PendingResponse, Phase, Probes};
use tigerchat_runtime::thread;
use tokio::task::JoinHandle;

use super::console;
use super::health::{self, Own, Survey};
use super::metrics::{self, Host, Placement, Snapshot};
use crate::config::webhooks::HeldWebhook;

/// The loop reports twice a second. After this long without a report it counts as stuck.
const STUCK: Duration = Duration::from_secs(10);
/// A connection is closed if it sends no request for this long.
const IDLE: Duration = Duration::from_secs(10);
/// Open connections. Beyond this the oldest is closed, so idle ones cannot lock probes out.
pub(crate) const CONNECTIONS_MAX: usize = 16;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long a request for metrics waits for the loop's first report, and how often it looks.
const FIRST_REPORT: Duration = Duration::from_secs(5);
const FIRST_REPORT_RETRY: Duration = Duration::from_millis(10);
pub const STARTING: &str = "the node is starting";
pub const METRICS_TYPE: &str = "text/plain; version=0.0.4";

#[derive(Debug)]
pub struct Report {
    /// When the loop wrote it. `None` until the loop runs, which may take a while if it formats a data file.
    pub at: Option<Instant>,
    pub not_ready: Option<String>,
    /// The same for the edge alone, which is what the client port reports.
    pub edge_not_ready: Option<&'static str>,
    pub edge_phase: Phase,
    /// `None` until the loop runs.
    pub metrics: Option<Arc<Snapshot>>,
    /// `None` for a loop without an agent.
    pub placement: Option<Arc<Placement>>,
    pub host: Host,
    /// What other threads add to this node's view, by source. Each replaces its own entry.
    pub facts: LiteMap<&'static str, Vec<Fact>>,
    pub held_webhooks: Vec<HeldWebhook>,
    /// `None` until the loop runs.
    pub own: Option<Arc<Own>>,
    pub survey: Survey,
}

impl Report {
    pub(crate) fn stuck(&self) -> Option<&'static str> {
        self.at.filter(|at| at.elapsed() > STUCK).map(|_| "the event loop is stuck")
    }

    /// Why the admin port's `/readyz` fails.
    pub fn problem(&self) -> Option<String> {
        self.stuck().map(String::from).or_else(|| self.not_ready.clone())
    }
}

impl Default for Report {
    fn default() -> Self {
        let starting = Some(STARTING);
        Self {
            at: None,
            not_ready: starting.map(String::from),
            edge_not_ready: starting,
            edge_phase: Phase::Starting,
            metrics: None,
            placement: None,
            host: Host::default(),
            facts: LiteMap::new(),
            held_webhooks: Vec::new(),
            own: None,
            survey: Survey::default(),
        }
    }
}

pub type SharedReport = Arc<Mutex<Report>>;

/// The report as the client port sees it.
#[derive(Debug)]
pub struct EdgeProbes(pub SharedReport);

impl Probes for EdgeProbes {
    fn stuck(&self) -> Option<&'static str> {
        self.0.lock().expect("nothing panics with the lock").stuck()
    }

    fn not_ready(&self) -> Option<&'static str> {
        let report = self.0.lock().expect("nothing panics with the lock");
        report.stuck().or(report.edge_not_ready)
    }

    fn phase(&self) -> Phase {
        self.0.lock().expect("nothing panics with the lock").edge_phase
    }

    fn metrics(&self) -> PendingResponse<'_> {
        Box::pin(metrics(&self.0))
    }
}

/// Serves until the process exits.
pub fn spawn(listener: TcpListener, report: SharedReport) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    thread::spawn_named("admin", move || runtime.block_on(accept(listener, report)))?;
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
            let report = Arc::clone(&report);
            async move { Ok::<_, Infallible>(respond(request, &report).await) }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(IDLE).half_close(true);
        connections.push(tokio::spawn(http.serve_connection(TokioIo::new(socket), service)));
    }
}

async fn respond(request: Request<Incoming>, report: &SharedReport) -> Response<String> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "expected GET or HEAD");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    let (stuck, not_ready) = {
        let report = report.lock().expect("nothing panics with the lock");
        (report.stuck(), report.problem())
    };
    match request.uri().path() {
        "/livez" => probe(stuck),
        "/readyz" => probe(not_ready.as_deref()),
        "/health" => verdict(health::verdict(report).await.as_deref()),
        "/metrics" => metrics(report).await,
        "/placement" => placement(placement_of(report).as_deref()),
        path => (path.strip_prefix('/').and_then(console::file)).unwrap_or_else(|| {
            text(StatusCode::NOT_FOUND, "expected /livez, /readyz, /health, /metrics, /placement or /console")
        }),
    }
}

fn text(status: StatusCode, line: &str) -> Response<String> {
    let response = Response::builder().status(status).header(CACHE_CONTROL, "no-store");
    response
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .body(format!("{line}\n"))
        .expect("the headers are valid")
}

pub fn probe(problem: Option<&str>) -> Response<String> {
    problem
        .map_or_else(|| text(StatusCode::OK, "ok"), |problem| text(StatusCode::SERVICE_UNAVAILABLE, problem))
}

/// The answer to `/metrics`: all of them, or a failure.
pub async fn metrics(report: &SharedReport) -> Response<String> {
    let Some(snapshot) = snapshot(report).await else { return probe(Some(STARTING)) };
    let response = Response::builder().header(CACHE_CONTROL, "no-store").header(CONTENT_TYPE, METRICS_TYPE);
    response.body(metrics::encode(snapshot)).expect("the headers are valid")
}

pub fn placement_of(report: &SharedReport) -> Option<Arc<Placement>> {
    report.lock().expect("nothing panics with the lock").placement.clone()
}

/// The answer to `/placement`, which the console draws.
pub fn placement(placement: Option<&Placement>) -> Response<String> {
    json(&serde_json::json!({"placement": placement.map(Placement::to_json)}))
}

/// The answer to `/health`. Its status is 200 in every state, because it is not about this node.
pub fn verdict(verdict: Option<&Verdict>) -> Response<String> {
    verdict.map_or_else(|| probe(Some(STARTING)), |verdict| json(&health::to_json(verdict)))
}

fn json(body: &serde_json::Value) -> Response<String> {
    let response =
        Response::builder().header(CACHE_CONTROL, "no-store").header(CONTENT_TYPE, "application/json");
    response.body(body.to_string()).expect("the headers are valid")
}

/// All metrics, or `None` if the loop does not start in time.
pub async fn snapshot(report: &SharedReport) -> Option<Snapshot> {
    let latest = || {
        let report = report.lock().expect("nothing panics with the lock");
        Some((report.metrics.clone()?, report.host.clone(), report.problem()))
    };
    let began = Instant::now();
    loop {
        if let Some((snapshot, host, not_ready)) = latest() {
            let mut snapshot = Arc::unwrap_or_clone(snapshot);
            snapshot.merge_loops();
            placement_of(report).into_iter().for_each(|placement| placement.collect(&mut snapshot));
            host.complete(&mut snapshot, not_ready.as_deref());
            if let Some(verdict) = health::verdict(report).await {
                metrics::collect_verdict(&mut snapshot, &verdict);
            }
            let own = report.lock().expect("nothing panics with the lock").own.clone();
            if let Some(view) = own.as_ref().and_then(|own| own.node.view()) {
                metrics::collect_facts(&mut snapshot, &view.facts);
            }
            for webhook in &report.lock().expect("nothing panics with the lock").held_webhooks {
                metrics::collect_held_webhook(&mut snapshot, webhook);
            }
            return Some(snapshot);
        }
        if began.elapsed() > FIRST_REPORT {
            return None;
        }
        tokio::time::sleep(FIRST_REPORT_RETRY).await;
    }
}
