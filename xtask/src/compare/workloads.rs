//! The loads, written once for all systems.
//!
//! Invariant: a load returns a figure only if every publish was acknowledged, every subscriber received every message,
//! and the system holds exactly as many messages as it acknowledged.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::driver::{Codec, Driver, Reply, Room, SILENCE_MAX};
use super::servers::Servers;
use crate::repository::Outcome;

const IDLE_CONNECTIONS: usize = 5_000;
const IDLE_ROOMS: usize = 500;
/// No load has more connections.
pub(super) const USERS_MAX: usize = IDLE_CONNECTIONS;
/// Time for Redis to shrink its buffers, and for NATS to send its first pings.
pub(super) const IDLE_SETTLING: Duration = Duration::from_secs(3);
/// Not counted at the start of a load. A short load has a quarter of its time.
const WARM_UP: Duration = Duration::from_millis(500);
/// In the fan-out load, the messages that have not reached all subscribers.
const FAN_OUT_WINDOW: usize = 64;

/// A running system with three replicas.
pub(super) trait Cluster {
    fn servers(&self) -> &Servers;
    /// The client address of the node that orders writes.
    fn leader(&self) -> Outcome<SocketAddr>;
    fn codec(&self, user: usize) -> Box<dyn Codec>;
    fn create(&self, _rooms: &[Room]) -> Outcome<()> {
        Ok(())
    }
    /// The number of messages in these rooms.
    fn stored(&self, rooms: &[Room]) -> Outcome<u64>;
}

pub(super) fn rooms(prefix: &str, count: usize, has_subscribers: bool) -> Vec<Room> {
    (0..count).map(|number| Room { name: format!("{prefix}-{number}"), has_subscribers }).collect()
}

/// The phases of a load: warming up, measuring, and waiting for what is still in flight.
struct Phases {
    warm_up: Duration,
    measured_from: Instant,
    measured_until: Instant,
}

impl Phases {
    fn begin(time: Duration) -> Self {
        let warm_up = WARM_UP.min(time / 4);
        let measured_from = Instant::now() + warm_up;
        Self { warm_up, measured_from, measured_until: measured_from + time }
    }

    fn is_measuring(&self, now: Instant) -> bool {
        (self.measured_from..self.measured_until).contains(&now)
    }

    fn is_over(&self, now: Instant) -> Outcome<bool> {
        if now > self.measured_until + SILENCE_MAX {
            return Err(format!("messages were still in flight {SILENCE_MAX:?} after the load ended").into());
        }
        Ok(now >= self.measured_until)
    }
}

fn check_stored(cluster: &dyn Cluster, rooms: &[Room], acknowledged: u64) -> Outcome<()> {
    match cluster.stored(rooms)? {
        stored if stored == acknowledged => Ok(()),
        stored => Err(format!("{acknowledged} messages were acknowledged, but {stored} are stored").into()),
    }
}

/// Acknowledgements per second in a closed loop. The connections share `in_flight`, and publish to the rooms in turn.
pub(super) fn throughput(
    cluster: &dyn Cluster,
    servers: &[SocketAddr],
    connections_each: usize,
    in_flight: usize,
    rooms: &[Room],
    time: Duration,
) -> Outcome<f64> {
    cluster.create(rooms)?;
    let mut driver = Driver::new()?;
    for server in servers {
        driver.connect(*server, &|user| cluster.codec(user), connections_each, &[])?;
    }
    // The connections that may publish, and how many messages each.
    let connections = servers.len() * connections_each;
    let mut free: Vec<(usize, u64)> = (0..in_flight).map(|slot| (slot % connections, 1)).collect();
    let (mut published, mut acknowledged, mut measured) = (0, 0, 0);
    let (phases, mut is_over) = (Phases::begin(time), false);
    while !is_over || acknowledged < published {
        for (connection, count) in free.drain(..).filter(|_| !is_over) {
            for _ in 0..count {
                driver.publish(connection, &rooms[published as usize % rooms.len()]);
                published += 1;
            }
        }
        driver.turn(|connection, reply| {
            if let Reply::Acknowledged(count) = reply {
                free.push((connection, count));
            }
        })?;
        let (now, count) = (Instant::now(), free.iter().map(|(_, count)| count).sum::<u64>());
        acknowledged += count;
        measured += if phases.is_measuring(now) { count } else { 0 };
        is_over = phases.is_over(now)?;
    }
    check_stored(cluster, rooms, acknowledged)?;
    Ok(measured as f64 / time.as_secs_f64())
}

/// One publisher, which is connection 0, and the subscribers of one room. Messages arrive in the order of publishing.
struct Audience {
    driver: Driver,
    room: Room,
    published: usize,
    acknowledged: u64,
    /// The messages that each subscriber has received.
    received: Vec<usize>,
}

impl Audience {
    fn gather(cluster: &dyn Cluster, name: &str, subscribers: usize) -> Outcome<Self> {
        let (rooms, leader) = (rooms(name, 1, true), cluster.leader()?);
        cluster.create(&rooms)?;
        let mut driver = Driver::to(leader, &|user| cluster.codec(user))?;
        driver.connect(leader, &|user| cluster.codec(user), subscribers, &rooms)?;
        // TigerChat tells each subscriber that the others are present.
        driver.idle(WARM_UP)?;
        let (room, received) = (rooms[0].clone(), vec![0; subscribers]);
        Ok(Self { driver, room, published: 0, acknowledged: 0, received })
    }

    fn publish_up_to(&mut self, count: usize) {
        while self.published < count {
            self.driver.publish(0, &self.room);
            self.published += 1;
        }
    }

    /// Returns the number of deliveries in this turn.
    fn turn(&mut self) -> Outcome<u64> {
        let mut deliveries = 0;
        self.driver.turn(|connection, reply| match reply {
            Reply::Acknowledged(count) => self.acknowledged += count,
            Reply::Delivery => {
                self.received[connection - 1] += 1;
                deliveries += 1;
            }
            Reply::Answer(_) | Reply::Other => {}
        })?;
        Ok(deliveries)
    }

    /// The number of messages that have reached all subscribers.
    fn complete(&self) -> usize {
        self.received.iter().copied().min().unwrap_or(0)
    }

    fn finish(mut self, cluster: &dyn Cluster, phases: &Phases) -> Outcome<()> {
        while self.complete() < self.published || self.acknowledged < self.published as u64 {
            self.turn()?;
            phases.is_over(Instant::now())?;
        }
        if self.received.iter().any(|received| *received != self.published) {
            return Err("a subscriber received more messages than were published".into());
        }
        check_stored(cluster, &[self.room], self.acknowledged)
    }
}

/// Deliveries per second in a closed loop.
pub(super) fn fan_out(cluster: &dyn Cluster, name: &str, subscribers: usize, time: Duration) -> Outcome<f64> {
    let mut audience = Audience::gather(cluster, name, subscribers)?;
    let (phases, mut measured) = (Phases::begin(time), 0);
    while !phases.is_over(Instant::now())? {
        audience.publish_up_to(audience.complete() + FAN_OUT_WINDOW);
        let deliveries = audience.turn()?;
        measured += if phases.is_measuring(Instant::now()) { deliveries } else { 0 };
    }
    audience.finish(cluster, &phases)?;
    Ok(measured as f64 / time.as_secs_f64())
}

/// The p99 in milliseconds from the time that a message is due until its last subscriber has it, in an open loop.
pub(super) fn latency(
    cluster: &dyn Cluster,
    name: &str,
    subscribers: usize,
    rate: u32,
    time: Duration,
) -> Outcome<f64> {
    let mut audience = Audience::gather(cluster, name, subscribers)?;
    let (waker, has_ended) = (audience.driver.waker()?, AtomicBool::new(false));
    let (began, phases, interval) = (Instant::now(), Phases::begin(time), Duration::from_secs(1) / rate);
    let due = |number: usize| began + interval * number as u32;
    let messages = (phases.warm_up + time).div_duration_f64(interval) as usize;
    let mut latencies = Vec::with_capacity(messages);
    let mut publish_all = || -> Outcome<()> {
        while latencies.len() < messages {
            audience.publish_up_to(messages.min(began.elapsed().div_duration_f64(interval) as usize + 1));
            audience.turn()?;
            let now = Instant::now();
            latencies.extend((latencies.len()..audience.complete()).map(|number| now - due(number)));
            phases.is_over(now)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..messages).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                std::thread::sleep(due(number).saturating_duration_since(Instant::now()));
                waker.wake().expect("the driver outlives this thread");
            }
        });
        let outcome = publish_all();
        has_ended.store(true, Ordering::Relaxed);
        outcome
    })?;
    audience.finish(cluster, &phases)?;
    let measured = &mut latencies[phases.warm_up.div_duration_f64(interval) as usize..];
    measured.sort_unstable();
    Ok(measured[(measured.len() * 99).div_ceil(100) - 1].as_secs_f64() * 1e3)
}

/// The servers' KiB for each idle, subscribed connection, and their CPU use in percent of a core with all of them open.
/// The cluster must be fresh, because a server would reuse memory that an earlier load has freed.
pub(super) fn idle(cluster: &dyn Cluster, time: Duration) -> Outcome<(f64, f64)> {
    let (rooms, mut driver) = (rooms("idle", IDLE_ROOMS, true), Driver::new()?);
    cluster.create(&rooms)?;
    let leader = cluster.leader()?;
    driver.idle(WARM_UP)?;
    let before = cluster.servers().resident_kib()?;
    driver.connect(leader, &|user| cluster.codec(user), IDLE_CONNECTIONS, &rooms)?;
    driver.idle(IDLE_SETTLING)?;
    let cpu = cluster.servers().cpu_percent(|| driver.idle(time))?;
    Ok(((cluster.servers().resident_kib()? - before) / IDLE_CONNECTIONS as f64, cpu))
}
