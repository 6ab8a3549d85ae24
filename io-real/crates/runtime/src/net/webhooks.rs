//! The sending of webhooks, in the Standard Webhooks format.
//!
//! Invariant: the event loop only queues attempts and collects their outcomes. Each webhook has its own threads, so a receiver
//! that hangs delays neither commits nor other webhooks.

use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use data_encoding::BASE64;
use litemap::LiteMap;
use mio::Waker;
use ring::hmac;
use tigerchat_core::edge::{Delivery, DeliveryOutcome, Edge, Webhook};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::order::Collect as _;
use tigerchat_core::types::TenantId;
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Response};
use ureq::{Agent, Body};

use super::outbound::{self, Route};
use crate::channel::{self, Receiver, Sender, SyncSender};
use crate::error::numbered;
use crate::thread;

/// Threads, and so connections, of one webhook. The edge has no more attempts in flight.
pub const CONNECTIONS_MAX: usize = 16;
/// Bytes of a response that are read, so that its connection can be used again.
const RESPONSE_MAX: u64 = 64 * 1024;
/// How long that may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// The headers that describe the request's body and connection.
const RESERVED: [&str; 7] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "expect",
    "transfer-encoding",
    "upgrade",
];
/// The shortest time between two log lines about one webhook's failures.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A configured webhook with its receiver.
#[derive(Clone, Debug)]
pub struct Target {
    pub webhook: Webhook,
    pub route: Route,
    /// Each signs every request, so that a secret can be replaced without a gap.
    pub secrets: Vec<hmac::Key>,
    pub headers: Vec<Header>,
    pub timeout: Duration,
}

/// A header of each request. Its value is not printed.
#[derive(Clone, Debug)]
pub struct Header(HeaderName, HeaderValue);

impl FromStr for Header {
    type Err = &'static str;

    fn from_str(line: &str) -> Result<Self, Self::Err> {
        let parts = line.split_once(':').filter(|_| line.is_ascii());
        let header =
            parts.and_then(|(name, value)| Some(Self(name.parse().ok()?, value.trim().parse().ok()?)));
        let Self(name, mut value) = header.ok_or("expected `Name: value` in ASCII")?;
        if name.as_str().starts_with("webhook-") || RESERVED.contains(&name.as_str()) {
            return Err("the sender controls this header itself");
        }
        value.set_sensitive(true);
        Ok(Self(name, value))
    }
}

#[derive(Debug)]
pub struct Senders {
    pools: LiteMap<(TenantId, Arc<str>), Pool>,
    outcomes: (Sender<Ended>, Receiver<Ended>),
    waker: Arc<Waker>,
}

/// An attempt's ticket, the status of its answer or zero, and the pause that the answer asks for.
type Ended = (u64, u16, Option<Duration>);

/// Dropping it ends its threads, after the attempts that it has queued.
#[derive(Debug)]
struct Pool {
    queue: SyncSender<(Delivery, Arc<()>)>,
    worker: Arc<Worker>,
    threads: usize,
    /// Has a clone for each attempt that needs a thread.
    attempts: Arc<()>,
}

#[derive(Debug)]
struct Worker {
    target: Target,
    agent: Agent,
    queue: Mutex<Receiver<(Delivery, Arc<()>)>>,
    /// The time of the last warning, and of the last error.
    logged: Mutex<[Option<Instant>; 2]>,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("{}", outbound::explained(.0))]
    Http(#[from] ureq::Error),
    #[error("expected a status from 200 to 299, found {0} (redirects are not followed)")]
    Status(u16),
    #[error("the receiver answered 410, so the webhook pauses for an hour, or until a reload")]
    Gone,
}

impl Senders {
    /// `waker` wakes the edge's loop when an attempt has ended.
    pub fn new(waker: Arc<Waker>) -> Self {
        Self { pools: LiteMap::new(), outcomes: channel::unbounded(), waker }
    }

    pub fn configure(&mut self, targets: &[Target], edge: &mut Edge) {
        edge.set_webhooks(&targets.iter().map(|target| target.webhook.clone()).collect::<Vec<_>>());
        let pool =
            |target: &Target| ((target.webhook.tenant, Arc::clone(&target.webhook.name)), Pool::new(target));
        self.pools = targets.iter().map(pool).collect_lite_map();
    }

    /// Tells the edge the outcomes so far. Call it before a turn.
    pub fn collect(&self, edge: &mut Edge) {
        for (ticket, status, retry_after) in self.outcomes.1.try_iter() {
            match status {
                200..300 => edge.delivery_ended(ticket, DeliveryOutcome::Accepted),
                _ => edge.delivery_refused(ticket, status, retry_after),
            }
        }
    }

    /// Starts the attempts that the edge has offered in a turn.
    pub fn start(&mut self, edge: &mut Edge) {
        while let Some(delivery) = edge.next_delivery() {
            let (ticket, pool) =
                (delivery.ticket, self.pools.get_mut(&(delivery.tenant, Arc::clone(&delivery.webhook))));
            if !pool.is_some_and(|pool| pool.start(delivery, &self.outcomes.0, &self.waker)) {
                edge.delivery_ended(ticket, DeliveryOutcome::Failed { retry_after: None });
            }
        }
    }
}

impl Pool {
    fn new(target: &Target) -> Self {
        let (queue, receiver) = channel::bounded(2 * CONNECTIONS_MAX);
        let agent = target.route.agent(target.timeout, CONNECTIONS_MAX);
        let worker =
            Worker { target: target.clone(), agent, queue: Mutex::new(receiver), logged: Mutex::default() };
        Self { queue, worker: Arc::new(worker), threads: 0, attempts: Arc::default() }
    }

    /// Returns false if there is no thread or no space for it.
    fn start(&mut self, delivery: Delivery, outcomes: &Sender<Ended>, waker: &Arc<Waker>) -> bool {
        if self.threads < Arc::strong_count(&self.attempts).min(CONNECTIONS_MAX) {
            let (worker, outcomes, waker) = (Arc::clone(&self.worker), outcomes.clone(), Arc::clone(waker));
            let thread = thread::spawn_named("webhook", move || worker.run(&outcomes, &waker));
            self.threads += usize::from(thread.is_ok());
        }
        self.threads > 0 && self.queue.try_send((delivery, Arc::clone(&self.attempts))).is_ok()
    }
}

impl Worker {
    fn run(&self, outcomes: &Sender<Ended>, waker: &Waker) {
        let next = || self.queue.lock().expect("nothing panics with the lock").recv();
        while let Ok((delivery, _attempt)) = next() {
            let response = self.send(&delivery).map_err(|error| self.log(&delivery, &error.into())).ok();
            let status = response.as_ref().map_or(0, |response| response.status().as_u16());
            match status {
                0 | 200..300 => {}
                410 => self.log(&delivery, &SendError::Gone),
                _ => self.log(&delivery, &SendError::Status(status)),
            }
            let _ = outcomes.send((
                delivery.ticket,
                status,
                response.as_ref().and_then(|it| retry_after(it.headers())),
            ));
            let _ = waker.wake();
            response.into_iter().for_each(drain);
        }
    }

    fn send(&self, delivery: &Delivery) -> Result<Response<Body>, ureq::Error> {
        let (body, now) = (payload(delivery), crate::clock::unix_time().as_secs());
        let request = self.agent.post(self.target.route.url.uri()).content_type("application/json");
        let request = request.header("webhook-id", &delivery.id).header("webhook-timestamp", now);
        let request =
            request.header("webhook-signature", signatures(&self.target.secrets, &delivery.id, now, &body));
        let request = self.target.headers.iter().fold(request, |request, it| request.header(&it.0, &it.1));
        request.config().timeout_recv_body(Some(RESPONSE_TIMEOUT)).build().send(&body[..])
    }

    fn log(&self, delivery: &Delivery, error: &SendError) {
        let is_gone = matches!(error, SendError::Gone);
        let logged = &mut self.logged.lock().expect("nothing panics with the lock")[usize::from(is_gone)];
        if logged.is_some_and(|at| at.elapsed() < LOG_EVERY) {
            return;
        }
        *logged = Some(Instant::now());
        let (tenant, webhook) = (&self.target.webhook.tenant_name, &*self.target.webhook.name);
        let (room, seq, error) = (&*delivery.room, delivery.seq, numbered(ErrorCode::WebhookFailed, error));
        if is_gone {
            tracing::error!(tenant, webhook, room, seq, "{error}");
        } else {
            tracing::warn!(tenant, webhook, room, seq, "{error}");
        }
    }
}

/// Reads a body, unless only the end of its connection would end it.
fn drain(mut response: Response<Body>) {
    if ["content-length", "transfer-encoding"].iter().any(|name| response.headers().contains_key(*name)) {
        let _ = response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec();
    }
}

/// A date counts from the receiver's own, because its clock may differ.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: &str| Some(headers.get(name)?.to_str().ok()?.trim());
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let now = || date("date").unwrap_or(UNIX_EPOCH + crate::clock::unix_time());
    let seconds = text("retry-after")?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| date("retry-after")?.duration_since(now()).ok())
}

fn payload(delivery: &Delivery) -> Vec<u8> {
    let time = humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(delivery.time));
    let head = format!(r#"{{"type":"{}","timestamp":"{time}","data":"#, delivery.event);
    [head.as_bytes(), &delivery.data, b"}"].concat()
}

fn signatures(secrets: &[hmac::Key], id: &str, timestamp: u64, body: &[u8]) -> String {
    let signed = [format!("{id}.{timestamp}.").as_bytes(), body].concat();
    let each =
        secrets.iter().map(|secret| format!("v1,{}", BASE64.encode(hmac::sign(secret, &signed).as_ref())));
    each.collect::<Vec<_>>().join(" ")
}
