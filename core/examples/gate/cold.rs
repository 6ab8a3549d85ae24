//! The disk reads of 20 short messages that are in 20 runs, after a restart. `core`'s tests also build this file.

use std::time::Duration;

use tigerchat_core::edge::EdgeTimeouts;
use tigerchat_core::io::{EdgeEvent, Transport};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::layout::Layout;
use tigerchat_core::types::{ConnectionId, RELEASE};

use super::cluster::{Cluster, LAYOUT};

const CLIENT: ConnectionId = ConnectionId(0);
const MESSAGES: usize = 20;
/// The body of the messages that are read.
const NEEDLE: &str = "a needle in a haystack";
/// The time for a restarted shard to elect its primary and complete its checkpoint.
const SETTLING: Duration = Duration::from_millis(3_300);

/// Where the messages are.
pub(crate) struct Timeline {
    /// The fields of `history` that select it.
    fields: &'static str,
    first: usize,
}

/// The first entry of a private room is its creation.
pub(crate) const ROOM: Timeline = Timeline { fields: r#""room":"plain""#, first: 2 };
pub(crate) const THREAD: Timeline = Timeline { fields: r#""room":"threads","thread":"2""#, first: 1 };

pub(crate) struct Scattered {
    cluster: Cluster,
    published: u64,
}

impl Scattered {
    /// Publishes one message of each timeline in each interval, between many of other rooms.
    pub(crate) fn new() -> Self {
        let cluster = Cluster::new(Layout { wal_slots: 32, ..LAYOUT }, EdgeTimeouts::default());
        let mut it = Self { cluster, published: 0 };
        it.cluster.run_until(|cluster| cluster.replicas().all(|replica| replica.release() == RELEASE));
        it.create_rooms();

        for _ in 0..MESSAGES {
            it.publish(r#""room":"plain""#, NEEDLE, 1);
            it.publish(r#""room":"threads","parent":"2""#, NEEDLE, 1);
            it.fill_interval();
        }
        // The previous interval is still in memory.
        it.fill_interval();
        it
    }

    /// Restarts the replicas and reads a timeline's messages. Returns the bytes that were read from the grids.
    pub(crate) fn read_cold(&mut self, timeline: &Timeline) -> usize {
        self.cluster.start_replicas();
        let settled = self.cluster.now().mono.after(SETTLING);
        self.cluster.run_until(|cluster| cluster.now().mono >= settled);
        self.read(timeline)
    }

    /// All messages must come in one reply.
    fn read(&mut self, Timeline { fields, first }: &Timeline) -> usize {
        self.cluster.grid_bytes_read = 0;
        let command = format!(
            r#"{{"id":1,"history":{{{fields},"from":"{first}","limit":{MESSAGES},"current":true}}}}"#
        );
        self.ask(&[command], NEEDLE, MESSAGES);
        self.cluster.grid_bytes_read
    }

    fn create_rooms(&mut self) {
        self.cluster.recorded = vec![CLIENT];
        let opened = EdgeEvent::Opened { connection: CLIENT, transport: Transport::WebSocket, token: None };
        self.cluster.send([opened].into_iter());
        self.ask(&[r#"{"id":1,"connect":{"token":"demo:ada"}}"#.to_owned()], r#""connect":{"#, 1);

        self.create("room_open", r#""room":"before""#);
        self.create("room_create", r#""room":"plain","members":["bob"]"#);
        self.create("room_create", r#""room":"threads","members":["bob"]"#);
        self.create("room_open", r#""room":"after""#);
        self.publish(r#""room":"threads""#, "the parent", 1);
    }

    fn create(&mut self, method: &str, fields: &str) {
        self.ask(&[format!(r#"{{"id":1,"{method}":{{{fields}}}}}"#)], &format!(r#""{method}":{{"#), 1);
    }

    /// Publishes messages of varying sizes until a checkpoint begins.
    fn fill_interval(&mut self) {
        let checkpoint =
            |it: &Self| it.cluster.replicas().map(|replica| replica.machine().forest().number()).max();
        let before = checkpoint(self);
        while checkpoint(self) == before {
            let body = "x".repeat(1 + self.published as usize % 499);
            self.publish(r#""room":"before""#, &body, 10);
            self.publish(r#""room":"after""#, &body, 10);
        }
    }

    fn publish(&mut self, fields: &str, body: &str, count: usize) {
        let millis = self.cluster.now().wall.0 / 1_000_000;
        let command = |id: u64| {
            format!(r#"{{"id":{id},"publish":{{{fields},"key":"{millis:012x}{id:020x}","body":"{body}"}}}}"#)
        };
        let commands: Vec<String> = (self.published + 1..).take(count).map(command).collect();
        self.published += count as u64;
        self.ask(&commands, r#""duplicate":false"#, count);
    }

    fn ask(&mut self, commands: &[String], marker: &str, times: usize) {
        self.cluster.received.clear();
        self.cluster
            .send(commands.iter().map(|it| EdgeEvent::Frame { connection: CLIENT, bytes: it.as_bytes() }));
        self.cluster.run_until_received(marker, times);
    }
}
