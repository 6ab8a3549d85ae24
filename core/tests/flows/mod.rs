//! Traces of the frames and disk operations of each protocol flow in `docs/internals/vsr/`, compared with the
//! text files in this folder.
//!
//! Any change to wire or disk traffic changes a trace, so the author and the reviewer see its effect.
//! `TIGERCHAT_FLOWS=write cargo test -p tigerchat-core --test core flows` regenerates the files.

use std::fmt::Write as _;
use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, EDGE, SHARD, message_of, replica};
use tigerchat_core::io::DiskOp;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::shard::membership::Change;
use tigerchat_core::store::layout::{Layout, SECTOR, SUPERBLOCK_COPIES, SUPERBLOCK_ZONE};
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::types::{Address, Instant};
use tigerchat_core::wire::entry::RequestKind;
use tigerchat_core::wire::flags::query::LINEARIZABLE;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};

/// A number above this is a random value, a digest or a time. The trace replaces it with a stable name.
const NAMED: u128 = 1 << 40;

/// A flow being recorded.
struct Flow {
    cluster: Cluster,
    began: Instant,
    text: String,
    /// Numbers that have a name.
    names: Vec<u128>,
    last: Option<Line>,
    /// Periodic commands that are irrelevant to the flow and are omitted.
    omitted: &'static [Command],
}

/// One trace line. A frame sent to several receivers, or a disk operation repeated in several places, is one
/// line.
struct Line {
    actor: String,
    /// A frame's contents, or a disk operation and its mode.
    what: (String, String),
    /// The frame's receivers, or the operation's locations.
    places: Vec<u64>,
    is_frame: bool,
}

/// The place that stands for the edge.
const TO_EDGE: u64 = u64::MAX;

fn place_of(address: &Address) -> u64 {
    match address {
        Address::Replica { replica, .. } => replica.0.into(),
        Address::Edge(_) => TO_EDGE,
    }
}

/// Formats places in order, with consecutive ones as `first-last`.
fn listed(places: &[u64]) -> String {
    let name = |place: u64| if place == TO_EDGE { "edge".to_owned() } else { place.to_string() };
    let runs = places.chunk_by(|one, next| one.wrapping_add(1) == *next && *next != TO_EDGE);
    let texts = runs.map(|run| match run {
        [first, _, .., last] => format!("{first}-{last}"),
        few => few.iter().map(|place| name(*place)).collect::<Vec<_>>().join(" "),
    });
    texts.collect::<Vec<_>>().join(" ")
}

/// A disk operation's kind, location and mode.
fn describe_disk_op(layout: &Layout, op: &DiskOp) -> (String, u64, String) {
    let slot = u64::from(layout.slot_sectors) * SECTOR as u64;
    let place = |offset: u64| match offset {
        _ if offset < SUPERBLOCK_ZONE as u64 => {
            let copy = (0..SUPERBLOCK_COPIES).rfind(|copy| Superblock::copy_offset(*copy) <= offset);
            ("superblock copy", copy.unwrap() as u64)
        }
        _ if offset < layout.hot_size() => ("slot", (offset - layout.slot_offset(0)) / slot),
        _ => ("block", (offset - layout.grid().offset_of(1)) / layout.grid().block_bytes() as u64 + 1),
    };
    let at = |what: &str, offset: u64, how: String| {
        let (kind, place) = place(offset);
        (format!("{what} {kind}"), place, how)
    };
    match op {
        DiskOp::Read { offset, into, .. } => at("reads", *offset, format!("{} sectors", into.len() / SECTOR)),
        DiskOp::Write { offset, data, durable, .. } => {
            let how = if *durable { ", flushed" } else { "" };
            at("writes", *offset, format!("{} sectors{how}", data.len() / SECTOR))
        }
        DiskOp::Sync { .. } => ("flushes".to_owned(), 0, String::new()),
        DiskOp::Discard { offset, len, .. } => at("discards", *offset, format!("{len} bytes")),
    }
}

impl Flow {
    fn of(mut cluster: Cluster) -> Self {
        cluster.collect();
        let began = cluster.now.mono;
        Self { cluster, began, text: String::new(), names: Vec::new(), last: None, omitted: &[] }
    }

    fn number(&mut self, number: u128) -> String {
        if number < NAMED {
            return number.to_string();
        }
        let known = self.names.iter().position(|one| *one == number);
        let at = known.unwrap_or_else(|| {
            self.names.push(number);
            self.names.len() - 1
        });
        format!("#{}", at + 1)
    }

    fn log_line(&mut self, actor: &str, what: &str) {
        self.end_line();
        let ms = self.cluster.now.mono.since(self.began).as_millis();
        writeln!(self.text, "{ms:>4} ms  {actor:<12} {what}").unwrap();
    }

    fn end_line(&mut self) {
        let Some(Line { actor, what: (what, how), places, is_frame }) = self.last.take() else { return };
        let places = listed(&places);
        match (is_frame, how.is_empty()) {
            (true, _) => self.log_line(&format!("{actor} -> {places}"), &what),
            (false, true) => self.log_line(&actor, &what),
            (false, false) => self.log_line(&actor, &format!("{what} {places}, {how}")),
        }
    }

    fn add(&mut self, actor: String, what: (String, String), place: u64, is_frame: bool) {
        let line = Line { actor, what, places: Vec::new(), is_frame };
        let is_same = |last: &&mut Line| {
            (&last.actor, &last.what, last.is_frame) == (&line.actor, &line.what, line.is_frame)
        };
        if let Some(last) = self.last.as_mut().filter(is_same) {
            return last.places.push(place);
        }
        self.end_line();
        self.last = Some(Line { places: vec![place], ..line });
    }

    fn sent(&mut self, from: &Address, to: &Address, frame: &Frame) {
        let header = &frame.header;
        if self.omitted.contains(&header.command()) {
            return;
        }
        let fields = [
            ("view", header.view.get().into()),
            ("op", header.op.get().into()),
            ("commit", header.commit.get().into()),
            ("a", header.a.get().into()),
            ("b", header.b.get().into()),
            ("nonce", header.nonce.get()),
            ("flags", header.flags.get().into()),
            ("members", header.config.get().into()),
        ];
        let mut what = format!("{:?}", header.command());
        for (name, value) in fields.into_iter().filter(|(_, value)| *value != 0) {
            write!(what, ", {name} {}", self.number(value)).unwrap();
        }
        if let Some(payload) = &frame.payload {
            write!(what, ", {} bytes", payload.len()).unwrap();
        }
        self.add(listed(&[place_of(from)]), (what, String::new()), place_of(to), true);
    }

    /// Records everything that happens without advancing time.
    fn settle(&mut self) {
        loop {
            let frames = self.cluster.collect();
            let mut idle = frames.is_empty();
            for (from, to, frame) in frames {
                self.sent(&from, &to, &frame);
                self.cluster.deliver(from, to, frame);
            }
            for at in 0..self.cluster.nodes.len() {
                while let Some(op) = self.cluster.io[at].submitted.first() {
                    let (what, place, how) = describe_disk_op(&self.cluster.config.layout, op);
                    self.add(at.to_string(), (what, how), place, false);
                    self.cluster.complete_one(at);
                    idle = false;
                }
            }
            if idle {
                return self.end_line();
            }
        }
    }

    fn pass(&mut self, time: Duration) {
        self.settle();
        for _ in 0..time.as_millis() {
            self.cluster.advance_clock(Duration::from_millis(1));
            self.cluster.now.wall.0 += 1_000_000;
            self.settle();
        }
    }

    fn publish(&mut self, number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        message_of(self.cluster.key(number), "text").encode(&mut bytes).unwrap();
        self.cluster.number += 1;
        self.cluster.post_request(RequestKind::Commands, &bytes);
        self.settle();
        bytes
    }

    fn ask(&mut self, at: usize, command: Command, set: impl FnOnce(&mut FrameHeader)) {
        let mut frame = Frame { header: FrameHeader::new(command, CLUSTER, SHARD), payload: None };
        set(&mut frame.header);
        self.cluster.counter += 1;
        frame.seal(Address::Edge(EDGE), replica(at), 1, self.cluster.counter);
        self.cluster.wire.push_back((Address::Edge(EDGE), replica(at), frame));
        self.settle();
    }

    /// Asserts that the trace, including each replica's final state, matches its file.
    fn assert_matches(mut self, name: &str) {
        let running: Vec<usize> =
            (0..self.cluster.nodes.len()).filter(|at| self.cluster.nodes[*at].is_some()).collect();
        for at in running {
            let (deadline, timer) = self.cluster.replica(at).deadline().expect("there is always a next ping");
            let left = deadline.since(self.cluster.now.mono).as_micros();
            let waits = self.cluster.replica(at).waits_for();
            self.log_line(&at.to_string(), &format!("{waits}; then {timer:?} in {left} us"));
        }
        let path = format!("{}/tests/flows/{name}.txt", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("TIGERCHAT_FLOWS").is_some_and(|what| what == "write") {
            std::fs::write(&path, &self.text).unwrap();
        }
        let expected = std::fs::read_to_string(&path).unwrap_or_default();
        let pairs = expected.lines().chain(std::iter::repeat("")).zip(self.text.lines()).enumerate();
        for (line, (expected, found)) in pairs {
            assert_eq!(
                found,
                expected,
                "line {} of {name}.txt; the module documentation explains how to regenerate it",
                line + 1
            );
        }
        assert_eq!(expected.lines().count(), self.text.lines().count(), "{name}.txt goes on");
    }
}

fn ready(slots: u32) -> Cluster {
    let mut cluster = Cluster::with_slots(3, slots).with_room();
    cluster.publish(1).expect("acknowledged");
    cluster.pass(Duration::from_millis(130));
    cluster
}

const MS: Duration = Duration::from_millis(1);

#[test]
fn bootstrap_matches_its_transcript() {
    let mut flow = Flow::of(Cluster::before_bootstrap(3));
    (0..3).for_each(|at| flow.cluster.start(at));
    flow.pass(MS * 5);
    flow.assert_matches("bootstrap");
}

/// Includes a request that is resent because its reply was lost.
#[test]
fn the_normal_case_matches_its_transcript() {
    let mut flow = Flow::of(ready(32));
    let request = flow.publish(2);
    flow.pass(MS * 22);
    flow.cluster.post_request(RequestKind::Commands, &request);
    flow.settle();
    flow.assert_matches("normal-case");
}

#[test]
fn a_view_change_matches_its_transcript() {
    let mut flow = Flow::of(ready(32));
    flow.cluster.crash(0);
    flow.pass(MS * 260);
    flow.publish(2);
    flow.assert_matches("view-change");
}

#[test]
fn a_leader_transfer_matches_its_transcript() {
    let mut flow = Flow::of(ready(32));
    flow.ask(0, Command::HandOver, |header| (header.a, header.nonce) = (2.into(), 77.into()));
    flow.pass(MS * 5);
    flow.assert_matches("leader-transfer");
}

/// A backup restarts, passes the rollback check and repairs the entries that it missed.
#[test]
fn rollback_check_and_repair_match_their_transcript() {
    let mut cluster = ready(32);
    cluster.crash(1);
    (2..=12).for_each(|number| assert!(cluster.publish(number).is_some()));
    let mut flow = Flow::of(cluster);
    flow.cluster.start(1);
    flow.pass(MS * 60);
    flow.assert_matches("rollback-check-and-repair");
}

#[test]
fn a_checkpoint_matches_its_transcript() {
    let mut cluster = ready(16);
    let interval = cluster.config.layout.interval();
    while !(cluster.view(0).op + 1).is_multiple_of(interval) {
        cluster.publish(cluster.view(0).op).expect("acknowledged");
    }
    let mut flow = Flow::of(cluster);
    flow.publish(100);
    flow.publish(101);
    flow.pass(MS * 40);
    flow.ask(0, Command::HandOver, |header| header.a = 2.into());
    flow.assert_matches("checkpoint");
}

/// The whole shard restarts, and replays the log above the checkpoint.
#[test]
fn startup_matches_its_transcript() {
    let mut cluster = ready(16);
    (2..=18).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(MS * 50);
    (0..3).for_each(|at| cluster.crash(at));
    let mut flow = Flow::of(cluster);
    (0..3).for_each(|at| flow.cluster.start(at));
    flow.pass(MS * 50);
    flow.publish(19);
    flow.assert_matches("start");
}

/// Corruption in the log and in a block is detected and repaired from peers.
#[test]
fn scrubbing_matches_its_transcript() {
    let mut cluster = ready(16);
    (2..=18).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(MS * 2_000);
    let entry = cluster.config.layout.slot_offset(2);
    let block = cluster.replica(1).machine().forest().references().map(|block| block.address).max();
    let block = cluster.config.layout.grid().offset_of(block.expect("there is a checkpoint"));
    for offset in [entry, block] {
        cluster.io[1].disk[usize::try_from(offset).unwrap() + 100] ^= 1;
    }
    [0, 2].iter().for_each(|other| cluster.crash(*other));
    [0, 2].iter().for_each(|other| cluster.start(*other));
    cluster.pass(MS * 200);
    let mut flow = Flow { omitted: &[Command::Ping, Command::Pong, Command::Commit], ..Flow::of(cluster) };
    flow.pass(MS * 600);
    flow.assert_matches("scrubbing");
}

#[test]
fn a_state_transfer_matches_its_transcript() {
    let mut cluster = ready(16);
    cluster.crash(2);
    (2..=40).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.pass(MS * 50);
    let mut flow = Flow::of(cluster);
    flow.cluster.start(2);
    flow.pass(MS * 60);
    flow.assert_matches("state-transfer");
}

#[test]
fn a_membership_change_matches_its_transcript() {
    let mut cluster = ready(32);
    let id = cluster.join();
    let mut flow = Flow::of(cluster);
    flow.cluster.post_change(&Change::Standby { id, address: Vec::new() });
    flow.pass(MS * 30);
    // An entry of the current configuration must be committed first.
    for _ in 0..2 {
        flow.cluster.post_change(&Change::Promote { id });
        flow.pass(MS * 5);
    }
    flow.assert_matches("members");
}

/// A ping for the primary, a linearizable read and a feed subscription.
#[test]
fn edge_requests_match_their_transcript() {
    let mut flow = Flow::of(ready(32));
    let session = flow.cluster.session;
    flow.ask(0, Command::PingClient, |header| header.a = session.into());
    flow.ask(1, Command::PingClient, |header| header.a = session.into());
    flow.ask(0, Command::Query, |header| (header.nonce, header.flags) = (5.into(), LINEARIZABLE.into()));
    flow.ask(1, Command::Follow, |header| (header.nonce, header.op) = (6.into(), 1.into()));
    flow.publish(2);
    flow.pass(MS * 22);
    flow.assert_matches("edges");
}
