//! Redis as the bus for signals, and as the outlet for a copy of committed events. One thread publishes, and one subscribes.
//!
//! Invariant: the event loop never waits for Redis. The queues are bounded, and what does not fit is dropped. While Redis is
//! down, the edge sends its signals through the replicas.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mio::Waker;
use redis::{Client, Connection, ConnectionLike as _, RedisError, Value};
use tigerchat_core::edge::Bus;
use tigerchat_core::types::{ClusterId, TenantId};

use super::endpoint::{self, Endpoint};
use super::outbound;
use crate::crypto::entropy;
use crate::thread;

/// The interval of heartbeats, of lease renewals and of reconnects.
const TICK: Duration = Duration::from_secs(1);
/// The time after which a silent server counts as down.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long the edge that publishes events keeps that job without renewing it, in milliseconds.
const LEASE_MS: u64 = 3_000;
const OUTGOING_MAX: usize = 32_768;
const OUTGOING_BYTES_MAX: usize = 16 << 20;
const PIPELINE_MAX: usize = 512;
const INCOMING_MAX: usize = 256;
/// The causes that are logged for one outage.
const CAUSES_MAX: usize = 8;
/// Longer messages on the channel are not from an edge.
const BATCH_MAX: usize = 4096;

/// Not `Debug`, because the client holds the password.
pub struct RedisOptions {
    pub client: Client,
    /// Makes it again from the files, which may have been renewed.
    pub renew: Box<dyn Fn() -> Option<Client> + Send + Sync>,
    pub address: Endpoint,
    pub prefix: String,
    pub cluster: ClusterId,
    /// Whether committed events are published.
    pub events: bool,
}

/// Why a connection cannot be used.
#[derive(Debug, thiserror::Error)]
enum Outage {
    #[error("{}", outbound::explained(.0))]
    Failed(RedisError),
    #[error(
        "the server is a replica, whose messages reach only its own clients: redis.address must lead to the primary"
    )]
    Replica,
    #[error("the server is a Sentinel, which is not supported: redis.address must lead to the primary")]
    Sentinel,
    #[error("Redis Cluster is not supported with redis.events: use a server without cluster mode")]
    Cluster,
}

impl From<RedisError> for Outage {
    fn from(error: RedisError) -> Self {
        if matches!(error.code(), Some("MOVED" | "ASK" | "CLUSTERDOWN")) {
            Self::Cluster
        } else {
            Self::Failed(error)
        }
    }
}

/// A channel and a message.
type Outgoing = (String, Vec<u8>);

/// The event loop's end. The threads end when it is dropped.
#[derive(Debug)]
pub struct RedisBus {
    state: Arc<State>,
    prefix: String,
    outgoing: SyncSender<Outgoing>,
    incoming: Mutex<Receiver<Vec<u8>>>,
}

#[derive(Debug, Default)]
struct State {
    signals_channel: String,
    is_publishing: AtomicBool,
    is_subscribed: AtomicBool,
    /// This edge is the one that publishes events.
    has_lease: AtomicBool,
    is_edge_ready: AtomicBool,
    is_stopped: AtomicBool,
    queued_bytes: AtomicUsize,
    /// Events that did not fit the queue: since the last warning, and in all.
    dropped: AtomicUsize,
    dropped_total: AtomicUsize,
    /// Why the publishing connection, or else the other, last ended.
    failure: Mutex<String>,
}

impl RedisBus {
    pub fn start(options: RedisOptions, waker: Arc<Waker>) -> io::Result<Self> {
        endpoint::use_builtin_name_services();
        let signals_channel = format!("{}:signals:{}", options.prefix, options.cluster);
        let state = Arc::new(State { signals_channel, ..State::default() });
        let (outgoing, to_publish) = mpsc::sync_channel(OUTGOING_MAX);
        let (received, incoming) = mpsc::sync_channel(INCOMING_MAX);
        let (prefix, incoming) = (options.prefix.clone(), Mutex::new(incoming));
        let bus = Self { state: Arc::clone(&state), prefix, outgoing, incoming };
        let publisher =
            Arc::new(Link { options, state, holder: format!("{:x}", u128::from_le_bytes(entropy())) });
        let (subscriber, lease_waker) = (Arc::clone(&publisher), Arc::clone(&waker));
        thread::spawn_named("redis-out", move || {
            publisher.keep_up("publish", &publisher.state.is_publishing, |redis| {
                publisher.publish(redis, &to_publish, &lease_waker)
            });
        })?;
        thread::spawn_named("redis-in", move || {
            let is_up = &subscriber.state.is_subscribed;
            subscriber.keep_up("subscribe", is_up, |redis| subscriber.subscribe(redis, &received, &waker));
        })?;
        Ok(bus)
    }

    pub fn is_up(&self) -> bool {
        self.state.is_publishing.load(Relaxed) && self.state.is_subscribed.load(Relaxed)
    }

    /// Why it is not up, once an attempt has failed.
    pub fn failure(&self) -> Option<String> {
        let last = self.state.failure.lock().expect("nothing panics with the lock");
        (!self.is_up() && !last.is_empty()).then(|| last.clone())
    }

    pub fn dropped_events(&self) -> u64 {
        self.state.dropped_total.load(Relaxed) as u64
    }

    fn enqueue(&self, channel: String, message: &[u8]) -> bool {
        let has_space = self.state.queued_bytes.fetch_add(message.len(), Relaxed) < OUTGOING_BYTES_MAX;
        let is_queued = has_space && self.outgoing.try_send((channel, message.into())).is_ok();
        if !is_queued {
            self.state.queued_bytes.fetch_sub(message.len(), Relaxed);
        }
        is_queued
    }
}

impl Drop for RedisBus {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Relaxed);
    }
}

impl Bus for RedisBus {
    fn send_signals(&self, batch: &[u8]) -> bool {
        self.is_up() && self.enqueue(self.state.signals_channel.clone(), batch)
    }

    fn receive_signals(&self) -> Option<Vec<u8>> {
        self.incoming.lock().expect("nothing panics with the lock").try_recv().ok()
    }

    fn set_edge_ready(&self, is_ready: bool) {
        self.state.is_edge_ready.store(is_ready, Relaxed);
    }

    fn wants_events(&self) -> bool {
        self.state.is_publishing.load(Relaxed) && self.state.has_lease.load(Relaxed)
    }

    fn send_event(&self, tenant: TenantId, room: &str, json: &[u8]) {
        if !self.enqueue(format!("{}:events:{}:{room}", self.prefix, tenant.0), json) {
            self.state.dropped.fetch_add(1, Relaxed);
            self.state.dropped_total.fetch_add(1, Relaxed);
        }
    }
}

/// What the threads share.
struct Link {
    options: RedisOptions,
    state: Arc<State>,
    /// This process's name in the lease.
    holder: String,
}

impl Link {
    /// Runs `work` on one connection after another. Each cause is logged once in an outage.
    fn keep_up(&self, job: &str, is_up: &AtomicBool, work: impl Fn(&mut Connection) -> Result<(), Outage>) {
        let attempt = || {
            let renewed = (self.options.renew)();
            let mut redis =
                renewed.as_ref().unwrap_or(&self.options.client).get_connection_with_timeout(TIMEOUT)?;
            redis.set_read_timeout(Some(TIMEOUT))?;
            redis.set_write_timeout(Some(TIMEOUT))?;
            work(&mut redis)
        };
        let (address, mut logged) = (&self.options.address, Vec::new());
        let events = if self.options.events { " and this edge publishes no events" } else { "" };
        while !self.state.is_stopped.load(Relaxed) {
            let Err(outage) = attempt() else { return };
            if job == "publish" || self.state.is_publishing.load(Relaxed) {
                *self.state.failure.lock().expect("nothing panics with the lock") = outage.to_string();
            }
            if is_up.swap(false, Relaxed) {
                logged.clear();
            }
            if logged.len() < CAUSES_MAX && !logged.contains(&outage.to_string()) {
                logged.push(outage.to_string());
                tracing::warn!(%address, job, "Redis is unavailable, so signals go through the replicas{events}: {outage}");
            }
            std::thread::sleep(TICK);
        }
    }

    fn note_up(&self, job: &str, is_up: &AtomicBool) {
        if !is_up.swap(true, Relaxed) {
            tracing::info!(address = %self.options.address, job, "connected to Redis");
        }
    }

    fn publish(
        &self,
        redis: &mut Connection,
        queue: &Receiver<Outgoing>,
        waker: &Waker,
    ) -> Result<(), Outage> {
        let state = &*self.state;
        let release = |(_, message): &Outgoing| {
            state.queued_bytes.fetch_sub(message.len(), Relaxed);
        };
        // These are from before an outage. A late signal would mislead, and a late event may have been erased.
        queue.try_iter().for_each(|stale| release(&stale));
        let mut next_tick = Instant::now();
        while !state.is_stopped.load(Relaxed) {
            if next_tick <= Instant::now() {
                self.tick(redis)?;
                self.note_up("publish", &state.is_publishing);
                // An idle edge that has just got the lease must ask the shards for all events now.
                if state.has_lease.load(Relaxed) {
                    let _ = waker.wake();
                }
                next_tick = Instant::now() + TICK;
            }
            let Ok(first) = queue.recv_timeout(next_tick.saturating_duration_since(Instant::now())) else {
                continue;
            };
            let mut pipeline = redis::pipe();
            for (channel, message) in
                [first].into_iter().chain(queue.try_iter()).take(PIPELINE_MAX).inspect(release)
            {
                pipeline.cmd("PUBLISH").arg(channel).arg(message).ignore();
            }
            pipeline.exec(redis)?;
        }
        Ok(())
    }

    /// Sends the heartbeat that subscribers wait for, and takes or renews the lease on publishing events.
    fn tick(&self, redis: &mut Connection) -> Result<(), Outage> {
        check_role(redis)?;
        redis::cmd("PUBLISH").arg(&self.state.signals_channel).arg("").exec(redis)?;
        if !self.options.events {
            return Ok(());
        }
        let key = format!("{}:publisher:{}", self.options.prefix, self.options.cluster);
        // An edge that has lost the shard lets its lease run out.
        let is_ready = self.state.is_edge_ready.load(Relaxed);
        if is_ready {
            redis::cmd("SET").arg(&key).arg(&self.holder).arg("NX").arg("PX").arg(LEASE_MS).exec(redis)?;
        }
        let holder: Option<Vec<u8>> = redis::cmd("GET").arg(&key).query(redis)?;
        let is_ours = holder.as_deref() == Some(self.holder.as_bytes());
        if is_ours && is_ready {
            redis::cmd("PEXPIRE").arg(&key).arg(LEASE_MS).exec(redis)?;
        }
        if !self.state.has_lease.swap(is_ours, Relaxed) && is_ours {
            tracing::info!("this edge now publishes events to Redis");
        }
        if let events @ 1.. = self.state.dropped.swap(0, Relaxed) {
            tracing::warn!(events, "Redis is too slow, and events were not published");
        }
        Ok(())
    }

    fn subscribe(
        &self,
        redis: &mut Connection,
        received: &SyncSender<Vec<u8>>,
        waker: &Waker,
    ) -> Result<(), Outage> {
        let mut subscription = redis.as_pubsub();
        subscription.subscribe(&self.state.signals_channel)?;
        // Without heartbeats it would be reported as up and down in turn.
        if self.state.is_publishing.load(Relaxed) {
            self.note_up("subscribe", &self.state.is_subscribed);
        }
        while !self.state.is_stopped.load(Relaxed) {
            let message = subscription.get_message()?;
            self.note_up("subscribe", &self.state.is_subscribed);
            let batch = message.get_payload_bytes();
            if (1..=BATCH_MAX).contains(&batch.len()) && received.try_send(batch.into()).is_ok() {
                let _ = waker.wake();
            }
        }
        Ok(())
    }
}

/// Checks that what is published here reaches all edges. Unlike `ROLE` and `INFO`, `HELLO` needs no right in an ACL.
fn check_role(redis: &mut Connection) -> Result<(), Outage> {
    // A proxy, or Redis before version 6, answers with an error.
    let Value::Array(fields) = redis.req_command(redis::cmd("HELLO").arg(2))? else { return Ok(()) };
    let has =
        |field: [&str; 2]| fields.chunks(2).any(|it| it == field.map(|text| Value::BulkString(text.into())));
    if has(["mode", "sentinel"]) {
        Err(Outage::Sentinel)
    } else if has(["role", "replica"]) && !has(["mode", "cluster"]) {
        Err(Outage::Replica)
    } else {
        Ok(())
    }
}
