//! The sending of webhooks, in the Standard Webhooks format.
//!
//! Invariant: the event loop only queues attempts and collects their outcomes. Each webhook has its own threads, so a receiver
//! that hangs delays neither commits nor other webhooks.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use data_encoding::BASE64;
use mio::Waker;
use ring::hmac;
use rustls::pki_types::CertificateDer;
use tigerchat_core::edge::{Delivery, DeliveryOutcome, Edge, Webhook};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use ureq::Agent;

use super::outbound::{self, Url};
use crate::error::numbered;

/// Threads, and so connections, of one webhook. The edge has no more attempts in flight.
pub const CONNECTIONS_MAX: usize = 16;
/// Bytes of a response that are read, so that its connection can be used again.
const RESPONSE_MAX: u64 = 64 * 1024;
/// The shortest time between two log lines about one webhook's failures.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A configured webhook with its receiver.
#[derive(Clone, Debug)]
pub struct Target {
    pub webhook: Webhook,
    pub url: Url,
    /// Each signs every request, so that a secret can be replaced without a gap.
    pub secrets: Vec<hmac::Key>,
    pub authorities: Vec<CertificateDer<'static>>,
    pub timeout: Duration,
}

#[derive(Debug)]
pub struct Senders {
    pools: BTreeMap<(TenantId, Arc<str>), Pool>,
    outcomes: (Sender<Ended>, Receiver<Ended>),
    waker: Arc<Waker>,
}

/// An attempt's ticket and outcome, and its place among its pool's attempts.
type Ended = (u64, DeliveryOutcome, Arc<()>);

/// Dropping it ends its threads, after the attempts that it has queued.
#[derive(Debug)]
struct Pool {
    queue: SyncSender<(Delivery, Arc<()>)>,
    worker: Arc<Worker>,
    threads: usize,
    /// Has a clone for each attempt that has not ended.
    attempts: Arc<()>,
}

#[derive(Debug)]
struct Worker {
    target: Target,
    agent: Agent,
    queue: Mutex<Receiver<(Delivery, Arc<()>)>>,
    logged: Mutex<Option<Instant>>,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("{0}")]
    Http(#[from] ureq::Error),
    #[error("expected a status from 200 to 299, found {0} (redirects are not followed)")]
    Status(u16, Option<Duration>),
}

impl Senders {
    /// `waker` wakes the edge's loop when an attempt has ended.
    pub fn new(waker: Arc<Waker>) -> Self {
        Self { pools: BTreeMap::new(), outcomes: mpsc::channel(), waker }
    }

    pub fn configure(&mut self, targets: &[Target], edge: &mut Edge) {
        edge.set_webhooks(&targets.iter().map(|target| target.webhook.clone()).collect::<Vec<_>>());
        let pool =
            |target: &Target| ((target.webhook.tenant, Arc::clone(&target.webhook.name)), Pool::new(target));
        self.pools = targets.iter().map(pool).collect();
    }

    /// Tells the edge the outcomes so far. Call it before a turn.
    pub fn collect(&self, edge: &mut Edge) {
        self.outcomes.1.try_iter().for_each(|(ticket, outcome, _)| edge.delivery_ended(ticket, outcome));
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
        let (queue, receiver) = mpsc::sync_channel(2 * CONNECTIONS_MAX);
        let agent = outbound::agent(&target.authorities, target.timeout, CONNECTIONS_MAX);
        let worker =
            Worker { target: target.clone(), agent, queue: Mutex::new(receiver), logged: Mutex::default() };
        Self { queue, worker: Arc::new(worker), threads: 0, attempts: Arc::default() }
    }

    /// Returns false if there is no thread or no space for it.
    fn start(&mut self, delivery: Delivery, outcomes: &Sender<Ended>, waker: &Arc<Waker>) -> bool {
        if self.threads < Arc::strong_count(&self.attempts).min(CONNECTIONS_MAX) {
            let (worker, outcomes, waker) = (Arc::clone(&self.worker), outcomes.clone(), Arc::clone(waker));
            let thread = std::thread::Builder::new()
                .name("webhook".into())
                .spawn(move || worker.run(&outcomes, &waker));
            self.threads += usize::from(thread.is_ok());
        }
        self.threads > 0 && self.queue.try_send((delivery, Arc::clone(&self.attempts))).is_ok()
    }
}

impl Worker {
    fn run(&self, outcomes: &Sender<Ended>, waker: &Waker) {
        let next = || self.queue.lock().expect("nothing panics with the lock").recv();
        while let Ok((delivery, attempt)) = next() {
            let outcome =
                self.send(&delivery).map_or_else(|error| self.failed(&error), |()| DeliveryOutcome::Accepted);
            let _ = outcomes.send((delivery.ticket, outcome, attempt));
            let _ = waker.wake();
        }
    }

    fn send(&self, delivery: &Delivery) -> Result<(), SendError> {
        let (body, now) = (payload(delivery), crate::clock::unix_time().as_secs());
        let request = self.agent.post(self.target.url.uri()).content_type("application/json");
        let request = request.header("webhook-id", &delivery.id).header("webhook-timestamp", now);
        let request =
            request.header("webhook-signature", signatures(&self.target.secrets, &delivery.id, now, &body));
        let mut response = request.send(&body[..])?;
        let _ = response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec();
        let retry_after =
            response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.trim().parse().ok());
        let status = response.status();
        if status.is_success() {
            Ok(())
        } else {
            Err(SendError::Status(status.as_u16(), retry_after.map(Duration::from_secs)))
        }
    }

    fn failed(&self, error: &SendError) -> DeliveryOutcome {
        let mut logged = self.logged.lock().expect("nothing panics with the lock");
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            let (tenant, webhook) = (&self.target.webhook.tenant_name, &*self.target.webhook.name);
            tracing::warn!(tenant, webhook, "{}", numbered(ErrorCode::WebhookFailed, error));
        }
        DeliveryOutcome::Failed {
            retry_after: if let SendError::Status(_, pause) = error { *pause } else { None },
        }
    }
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
