//! A publisher with a window in flight, a subscriber on the other edge, and what both observe.

use std::any::Any;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tungstenite::{Message, WebSocket};

use crate::cluster::Cluster;

pub const ROOM: &str = "faults";
pub const TIMEOUT: Duration = Duration::from_secs(20);
const IN_FLIGHT: usize = 64;
/// The error of a shard that is out of disk space.
const STORAGE_FULL: u64 = 11009;
/// The minimum in flight at each fault. A few slots of the window stay free for messages sent after it.
const BURST: u64 = 56;
/// The time between messages between faults.
const PACE: Duration = Duration::from_millis(2);
/// The time between new messages while none is acknowledged.
const ASKS: Duration = Duration::from_millis(50);
/// The edge disconnects a client after 50 s of silence.
const SIGN_OF_LIFE: Duration = Duration::from_secs(10);
/// The timeout of a read.
const READ: Duration = Duration::from_millis(1);

/// An ordinary WebSocket client.
pub struct Client {
    socket: WebSocket<TcpStream>,
}

impl Client {
    pub fn connect(edge: SocketAddr, token: &str) -> Self {
        let began = Instant::now();
        loop {
            if let Ok(stream) = TcpStream::connect(edge) {
                stream.set_nodelay(true).unwrap();
                let (socket, _) = tungstenite::client(format!("ws://{edge}/v1/ws"), stream).unwrap();
                socket.get_ref().set_read_timeout(Some(READ)).unwrap();
                let mut client = Self { socket };
                client.send(&json!({"id": 1, "connect": {"token": token}}));
                client.wait_for("connect");
                return client;
            }
            assert!(began.elapsed() < TIMEOUT, "the edge does not listen");
            sleep(Duration::from_millis(5));
        }
    }

    pub fn send(&mut self, command: &Value) {
        self.socket.send(Message::text(command.to_string())).unwrap();
    }

    /// The next frame, or none for now.
    fn read(&mut self) -> Option<Value> {
        use std::io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
        match self.socket.read() {
            Ok(Message::Text(text)) => Some(serde_json::from_str(&text).unwrap()),
            Ok(_) => None,
            // A debugger's or a shell's stop interrupts a read with a timeout.
            Err(tungstenite::Error::Io(error))
                if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) =>
            {
                None
            }
            Err(error) => panic!("the edge disconnected: {error}"),
        }
    }

    pub fn wait_for(&mut self, wanted: &str) -> Value {
        let began = Instant::now();
        loop {
            if let Some(frame) = self.read() {
                assert!(frame.get("error").is_none(), "{frame}");
                if let Some(reply) = frame.get(wanted) {
                    return reply.clone();
                }
            }
            assert!(began.elapsed() < TIMEOUT, "no answer to {wanted}");
        }
    }
}

pub struct Acknowledged {
    pub number: u64,
    pub seq: u64,
    pub sent: Instant,
    pub at: Instant,
}

#[derive(Default)]
struct Shared {
    /// Messages to be sent at once.
    burst: AtomicU64,
    in_flight: AtomicU64,
    /// Keep the window full at all times.
    full: AtomicBool,
    /// Messages that may be in flight beyond the window.
    beyond: AtomicU64,
    /// Requests that got an error, all of them temporary.
    refused: AtomicU64,
    /// Those that were refused for lack of space.
    no_space: AtomicU64,
    /// Makes the publisher exit once everything is acknowledged.
    enough: AtomicBool,
    acknowledged: Mutex<Vec<Acknowledged>>,
    /// The subscriber exits after this many events.
    expected: AtomicU64,
}

pub struct Traffic {
    shared: Arc<Shared>,
    publisher: JoinHandle<()>,
    subscriber: JoinHandle<Vec<(u64, u64)>>,
}

/// What the clients observed.
pub struct Observed {
    pub acknowledged: Vec<Acknowledged>,
    /// Sequence and number of each event, as they came.
    pub seen: Vec<(u64, u64)>,
}

impl Traffic {
    pub fn start(cluster: &Cluster) -> Self {
        let shared = Arc::new(Shared::default());
        shared.expected.store(u64::MAX, SeqCst);
        // Both open the room, because one edge may learn of the other's acknowledgement a moment later.
        let [publisher, subscriber] = [0, 1].map(|edge| {
            let mut client = Client::connect(cluster.edges[edge], &cluster.token);
            client.send(&json!({"id": 2, "room_open": {"room": ROOM}}));
            client.wait_for("room_open");
            client
        });
        Self {
            publisher: {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || publish(publisher, &shared))
            },
            subscriber: {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || subscribe(subscriber, &shared))
            },
            shared,
        }
    }

    /// Fills the window, so that the next fault meets messages in flight.
    pub fn fill_window(&self) {
        let began = Instant::now();
        while self.shared.in_flight.load(SeqCst) < BURST / 2 {
            assert!(began.elapsed() < TIMEOUT, "the window is never full");
            if self.shared.burst.load(SeqCst) == 0 {
                self.shared.burst.store(BURST, SeqCst);
            }
            // Do not sleep: they are acknowledged within a millisecond.
            std::thread::yield_now();
        }
    }

    /// Whether the window is full from now on, at all times.
    pub fn keep_full(&self, full: bool) {
        self.shared.full.store(full, SeqCst);
    }

    pub fn in_flight(&self) -> u64 {
        self.shared.in_flight.load(SeqCst)
    }

    /// How many are acknowledged.
    pub fn count(&self) -> usize {
        self.shared.acknowledged.lock().unwrap().len()
    }

    /// How many requests got an error so far.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(SeqCst)
    }

    /// Sends new messages until one is refused for lack of space. Messages in flight stay in flight.
    pub fn wait_for_refusal(&self) {
        let (before, mut sent) = (self.shared.no_space.load(SeqCst), Instant::now());
        wait_until("new messages are refused for lack of space", || {
            if sent.elapsed() > ASKS {
                sent = Instant::now();
                self.shared.beyond.fetch_add(1, SeqCst);
            }
            self.shared.no_space.load(SeqCst) > before
        });
        self.shared.beyond.store(0, SeqCst);
    }

    /// The latency of each message that was in flight between `from` and `until`.
    pub fn latencies(&self, from: Instant, until: Instant) -> Vec<Duration> {
        let acknowledged = self.shared.acknowledged.lock().unwrap();
        let later = acknowledged.iter().rev().take_while(|one| one.at >= from);
        later.filter(|one| one.sent < until).map(|one| one.at - one.sent).collect()
    }

    /// How long after `fault` the first message was acknowledged that was sent after it.
    pub fn first_after(&self, fault: Instant) -> Option<Duration> {
        let acknowledged = self.shared.acknowledged.lock().unwrap();
        let later = acknowledged.iter().rev().take_while(|one| one.at > fault);
        later.filter(|one| one.sent > fault).map(|one| one.at - fault).min()
    }

    /// The longest time without any acknowledgement between the two.
    pub fn longest_pause(&self, from: Instant, until: Instant) -> Duration {
        let acknowledged = self.shared.acknowledged.lock().unwrap();
        let times = acknowledged.iter().map(|one| one.at).filter(|at| (from..until).contains(at));
        let mut last = from;
        let mut longest = Duration::ZERO;
        for at in times.chain([until]) {
            longest = longest.max(at - last);
            last = at;
        }
        longest
    }

    /// Waits until everything in flight is acknowledged and delivered.
    pub fn finish(self) -> Result<Observed, String> {
        self.shared.enough.store(true, SeqCst);
        self.publisher.join().map_err(|panic| format!("publisher: {}", panic_message(&*panic)))?;
        self.shared.expected.store(self.shared.acknowledged.lock().unwrap().len() as u64, SeqCst);
        let seen =
            self.subscriber.join().map_err(|panic| format!("subscriber: {}", panic_message(&*panic)))?;
        let acknowledged = std::mem::take(&mut *self.shared.acknowledged.lock().unwrap());
        Ok(Observed { acknowledged, seen })
    }
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let owned = panic.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("it panicked")
}

pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let began = Instant::now();
    while !done() {
        assert!(began.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        sleep(Duration::from_millis(1));
    }
}

struct Waiting {
    key: String,
    sent: Instant,
}

fn key(number: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    format!("{now:012x}{number:020x}")
}

/// Publishes steadily, and in bursts on request. After a temporary error it retries with the same key.
fn publish(mut client: Client, shared: &Shared) {
    let mut waiting: BTreeMap<u64, Waiting> = BTreeMap::new();
    let (mut next, mut due, mut last_seen) = (0, Instant::now(), Instant::now());
    while !shared.enough.load(SeqCst) || !waiting.is_empty() {
        let window = IN_FLIGHT + usize::try_from(shared.beyond.load(SeqCst)).unwrap();
        while waiting.len() < window && !shared.enough.load(SeqCst) {
            let burst = shared.burst.load(SeqCst);
            if burst == 0 && !shared.full.load(SeqCst) && Instant::now() < due {
                break;
            }
            waiting.insert(next, Waiting { key: key(next), sent: Instant::now() });
            send_publish(&mut client, next, &waiting[&next].key);
            next += 1;
            due = Instant::now() + PACE;
            shared.in_flight.store(waiting.len() as u64, SeqCst);
            shared.burst.fetch_sub(burst.min(1), SeqCst);
        }
        let Some(reply) = client.read() else {
            assert!(waiting.is_empty() || last_seen.elapsed() < TIMEOUT, "no service for {TIMEOUT:?}");
            continue;
        };
        last_seen = Instant::now();
        let Some(number) = reply["id"].as_u64().and_then(|id| id.checked_sub(10)) else { continue };
        if let Some(error) = reply.get("error") {
            assert_eq!(error["temporary"], json!(true), "{reply}");
            shared.refused.fetch_add(1, SeqCst);
            if error["code"] == json!(STORAGE_FULL) {
                shared.no_space.fetch_add(1, SeqCst);
                // Back off instead of retrying as fast as the edge can refuse.
                sleep(PACE);
            }
            send_publish(&mut client, number, &waiting[&number].key);
            continue;
        }
        let seq = number_of(&reply["publish"]["seq"]);
        let Waiting { sent, .. } = waiting.remove(&number).expect("answered once");
        shared.in_flight.store(waiting.len() as u64, SeqCst);
        let acknowledged = Acknowledged { number, seq, sent, at: last_seen };
        shared.acknowledged.lock().unwrap().push(acknowledged);
    }
}

fn send_publish(client: &mut Client, number: u64, key: &str) {
    let body = json!({"text": number.to_string()});
    client.send(&json!({"id": number + 10, "publish": {"room": ROOM, "key": key, "body": body}}));
}

/// Reads the room's events until all expected ones have arrived, and a little longer.
fn subscribe(mut client: Client, shared: &Shared) -> Vec<(u64, u64)> {
    client.send(&json!({"id": 2, "subscribe": {"room": ROOM, "since": {"seq": "0"}}}));
    let mut seen: Vec<(u64, u64)> = Vec::new();
    let (mut since, mut quiet, mut pinged) = (Instant::now(), 0, Instant::now());
    loop {
        if pinged.elapsed() > SIGN_OF_LIFE {
            pinged = Instant::now();
            client.send(&json!({"id": 3, "ping": {}}));
        }
        let Some(frame) = client.read() else {
            let expected = shared.expected.load(SeqCst);
            quiet += 1;
            // The extra wait catches late duplicates.
            if seen.len() as u64 >= expected && quiet > 20 {
                return seen;
            }
            let late = expected != u64::MAX && since.elapsed() > TIMEOUT;
            assert!(!late, "expected {expected} events, saw {} within {TIMEOUT:?}", seen.len());
            continue;
        };
        (since, quiet) = (Instant::now(), 0);
        assert!(frame.get("error").is_none(), "{frame}");
        let event = &frame["push"]["event"];
        if event.is_object() {
            seen.push((number_of(&event["seq"]), number_of(&event["body"]["text"])));
        }
    }
}

fn number_of(text: &Value) -> u64 {
    text.as_str().unwrap().parse().unwrap()
}
