//! The fixed workloads whose instructions `cargo xtask gate` counts. The same build always does the same work.
//!
//! It prints the processor features that libraries choose their code by, and then each workload's name as it ends.
//! With the argument `disk`, it prints the bytes that cold pages read instead.

mod application;
mod bystander;
mod cluster;
mod cold;

use std::hint::black_box;
use std::ops::Range;

use cluster::{Cluster, LAYOUT};
use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::types::ConnectionId;

/// The connection that uses the open rooms.
const CLIENT: ConnectionId = ConnectionId(0);
const ROOMS: u64 = 8;
/// The batches to publish, as their size and number. They span two intervals, so a checkpoint completes.
const PUBLISHES: [(u64, u64); 3] = [(512, 4), (64, 32), (1, 256)];
const SUBSCRIBERS: u64 = 1_000;
const FAN_OUTS: [(u64, u64); 2] = [(1, 32), (16, 8)];
const PAGES: u64 = 128;
const PAGE: u64 = 50;

struct Request {
    connection: ConnectionId,
    command: String,
}

struct Workloads {
    cluster: Cluster,
    published: u64,
}

impl Workloads {
    fn connect(&mut self, connections: Range<u64>, user: &str) {
        let opened =
            |connection| EdgeEvent::Opened { connection, transport: Transport::WebSocket, token: None };
        self.cluster.send(connections.clone().map(ConnectionId).map(opened));
        self.send_from_each(connections, &format!(r#"{{"id":1,"connect":{{"token":"demo:{user}"}}}}"#));
    }

    fn send_from_each(&mut self, connections: Range<u64>, command: &str) {
        let frame = |connection| EdgeEvent::Frame { connection, bytes: command.as_bytes() };
        self.cluster.send(connections.map(ConnectionId).map(frame));
        self.cluster.run_until(|_| true);
    }

    /// An [exchange](Self::exchange) in which [`CLIENT`] sends all commands.
    fn ask(&mut self, commands: &[String], marker: &str, times: u64) {
        let requests =
            commands.iter().map(|command| Request { connection: CLIENT, command: command.clone() });
        self.exchange(&requests.collect::<Vec<_>>(), marker, times);
    }

    /// Sends the requests in one turn, and runs until the replies contain `marker` this many `times`.
    fn exchange(&mut self, requests: &[Request], marker: &str, times: u64) {
        self.cluster.received.clear();
        self.cluster.recorded = requests.iter().map(|request| request.connection).collect();

        let frames = requests
            .iter()
            .map(|it| EdgeEvent::Frame { connection: it.connection, bytes: it.command.as_bytes() });
        self.cluster.send(frames);
        self.cluster.run_until_received(marker, times as usize);
    }

    fn publish(&mut self, rooms: Range<u64>, batches: &[(u64, u64)]) {
        let body = "x".repeat(98);
        for size in batches.iter().flat_map(|(size, count)| (0..*count).map(|_| *size)) {
            let millis = self.cluster.now().wall.0 / 1_000_000;
            let command = |number: u64| {
                let (id, room) = (number + 1, rooms.start + number % (rooms.end - rooms.start));
                let key = format!("{millis:012x}{number:020x}");
                format!(r#"{{"id":{id},"publish":{{"room":"room-{room}","key":"{key}","body":"{body}"}}}}"#)
            };
            let commands: Vec<String> = (self.published..self.published + size).map(command).collect();
            self.published += size;
            self.ask(&commands, r#""duplicate":false"#, size);
        }
    }

    fn read_history(&mut self) {
        let starts = total(&PUBLISHES) / ROOMS - PAGE;
        for page in 0..PAGES {
            let (room, from) = (page % ROOMS, 1 + page * 7_919 % starts);
            let command =
                format!(r#"{{"id":1,"history":{{"room":"room-{room}","from":{from},"limit":{PAGE}}}}}"#);
            self.ask(&[command], r#""salt""#, PAGE);
        }
    }

    fn count(&mut self, name: &str, workload: impl FnOnce(&mut Self)) {
        self.cluster.is_counting = true;
        workload(self);
        self.cluster.is_counting = false;
        workload_ended(black_box(name));
    }
}

/// Callgrind writes its counts and resets them when this function returns.
#[inline(never)]
fn workload_ended(name: &str) {
    println!("{name}");
}

fn total(batches: &[(u64, u64)]) -> u64 {
    batches.iter().map(|(size, count)| size * count).sum()
}

fn features() -> Vec<&'static str> {
    macro_rules! detected {
        ($check:ident: $($name:tt)*) => { [$(std::arch::$check!($name).then_some($name)),*] };
    }
    #[cfg(target_arch = "x86_64")]
    let found = detected!(is_x86_feature_detected: "ssse3" "avx" "avx2" "bmi2" "ermsb" "avx512f" "sha");
    #[cfg(target_arch = "aarch64")]
    let found = detected!(is_aarch64_feature_detected: "neon" "sve" "sha2");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let found = [None];
    found.into_iter().flatten().collect()
}

fn main() {
    if std::env::args().nth(1).is_some_and(|argument| argument == "disk") {
        let mut scattered = cold::Scattered::new();
        println!("cold page: {}", scattered.read_cold(&cold::ROOM));
        println!("cold thread: {}", scattered.read_cold(&cold::THREAD));
        return;
    }

    println!("{}", features().join(" "));
    let mut it = Workloads { cluster: Cluster::new(LAYOUT, EdgeTimeouts::default()), published: 0 };
    it.connect(0..1, "ada");
    let open = |room| format!(r#"{{"id":{},"room_open":{{"room":"room-{room}"}}}}"#, room + 1);
    it.ask(&(0..=ROOMS).map(open).collect::<Vec<_>>(), r#""room_open""#, ROOMS + 1);

    it.count("publish", |it| it.publish(0..ROOMS, &PUBLISHES));
    assert!(
        it.cluster.replicas().all(|replica| replica.observe().checkpoint > 0),
        "no checkpoint was counted"
    );

    it.count("history", Workloads::read_history);

    let subscribers = 1..SUBSCRIBERS + 1;
    it.connect(subscribers.clone(), "ada");
    it.send_from_each(subscribers, &format!(r#"{{"id":2,"subscribe":{{"room":"room-{ROOMS}"}}}}"#));
    it.cluster.run_until(|cluster| cluster.edge().stats().subscriptions == SUBSCRIBERS);
    it.count("fan-out", |it| {
        it.publish(ROOMS..ROOMS + 1, &FAN_OUTS);
        it.cluster.run_until(|cluster| cluster.edge().stats().deliveries == SUBSCRIBERS * total(&FAN_OUTS));
    });

    it.count_application();

    it.cluster = Cluster::new(LAYOUT, EdgeTimeouts::recommended());
    it.count_bystander();
}
