//! Tests of an overloaded replica: every queue stays within its bound (I21), and a rejected request is served
//! on retry.

use std::time::Duration;

use crate::support::cluster::{CLUSTER, Cluster, SHARD, message_of, replica};
use tigerchat_core::io::Event;
use tigerchat_core::pool::Pool;
use tigerchat_core::types::{Address, EdgeId, TenantId};
use tigerchat_core::vsr::replica::{Ignored, pool_classes};
use tigerchat_core::wire::chat::{Command as ChatCommand, OUTCOME};
use tigerchat_core::wire::entry::{REQUEST_HEADER, RequestHeader, RequestKind};
use tigerchat_core::wire::flags::eviction::SESSIONS_FULL;
use tigerchat_core::wire::frame::{Command, Frame, FrameHeader};
use zerocopy::IntoBytes as _;

/// Additional edges, each with its own session and window.
struct Edges {
    cluster: Cluster,
    pool: Pool,
    frames: u64,
}

impl Edges {
    fn new() -> Self {
        let cluster = Cluster::new(3);
        let pool = Pool::new(&pool_classes(&cluster.config, 8));
        Self { cluster, pool, frames: 0 }
    }

    /// Delivers a request to the primary. The resulting frames stay on the wire.
    fn ask(&mut self, edge: u64, session: u64, number: u64, commands: &[u8]) {
        let kind = if session == 0 { RequestKind::Register } else { RequestKind::Commands };
        let request = RequestHeader {
            client: edge.into(),
            session: session.into(),
            number: number.into(),
            size: u32::try_from(commands.len()).unwrap().into(),
            kind: (kind as u32).into(),
            digest: RequestHeader::digest_of(commands).into(),
        };
        let mut draft = self.pool.draft(REQUEST_HEADER + commands.len()).expect("pool");
        draft.extend(&[request.as_bytes(), commands].concat()).unwrap();
        let header = FrameHeader::new(Command::Request, CLUSTER, SHARD);
        let mut frame = Frame { header, payload: Some(draft.seal()) };
        self.frames += 1;
        let from = Address::Edge(EdgeId(edge));
        frame.seal(from, replica(0), 1, self.frames);
        self.cluster.deliver(from, replica(0), frame);
    }

    fn publish(&mut self, edge: u64, session: u64, number: u64) {
        let (key, body) = (self.cluster.key(edge * 100 + number), "x".repeat(300));
        let mut commands = Vec::new();
        message_of(key, &body).encode(&mut commands).unwrap();
        self.ask(edge, session, number, &commands);
    }

    /// The number of queued and in-flight requests together, and their limit.
    fn requests(&self) -> (usize, usize) {
        let [waiting, in_flight, ..] = self.cluster.replica(0).loads();
        assert_eq!((waiting.what, in_flight.what), ("requests that wait", "requests in flight"));
        assert_eq!(waiting.limit, in_flight.limit);
        (waiting.holds + in_flight.holds, in_flight.limit)
    }

    fn refused(&self) -> u64 {
        self.cluster.replica(0).ignored()[Ignored::NoRoom as usize]
    }

    /// A backup acknowledges replica 0's log up to `op`. The resulting frames are lost.
    fn acknowledge(&mut self, op: u64) {
        while self.cluster.complete_one(0) {}
        let half = self.cluster.replica(0).header(op).expect("known").digest().half();
        let view = self.cluster.view(0).view;
        self.cluster.forge(1, 0, Command::PrepareOk, |frame| {
            (frame.header.view, frame.header.op) = (view.into(), op.into());
            frame.header.a = u64::try_from(half & u128::from(u64::MAX)).unwrap().into();
            frame.header.b = u64::try_from(half >> 64).unwrap().into();
        });
        self.cluster.collect();
    }
}

/// An evicted session leaves requests in flight. Its successor's full window fits only once they are executed.
#[test]
fn requests_in_flight_stay_within_the_windows_of_all_sessions_also_when_one_is_evicted() {
    let mut edges = Edges::new();
    edges.cluster.pass(Duration::from_secs(5));
    let (sessions, window) =
        (u64::from(edges.cluster.config.sessions), u64::from(edges.cluster.config.window));
    let limit = usize::try_from(sessions * window).unwrap();
    let known: Vec<(u64, u64)> = (1..=sessions)
        .map(|edge| {
            edges.ask(edge, 0, 0, &[]);
            edges.cluster.settle();
            (edge, edges.cluster.view(0).commit)
        })
        .collect();
    let before = edges.cluster.view(0).commit;
    // One edge exits and another registers, followed by a full window from all the others.
    let newcomer = sessions + 1;
    edges.cluster.turn(0, Some(Event::PeerReset(Address::Edge(EdgeId(1)))));
    edges.ask(newcomer, 0, 0, &[]);
    for number in 1..=window {
        for (edge, session) in &known {
            edges.publish(*edge, *session, number);
            edges.cluster.collect();
        }
    }
    assert_eq!(
        (edges.requests(), edges.refused()),
        ((limit, limit), 1),
        "the register takes the room of one"
    );
    edges.acknowledge(before + 1);
    assert_eq!((edges.cluster.view(0).commit, edges.requests()), (before + 1, (limit - 1, limit)));
    for number in 1..=window {
        edges.publish(newcomer, before + 1, number);
        edges.cluster.collect();
        assert_eq!(edges.requests(), (limit, limit), "number {number}");
    }
    assert_eq!(edges.refused(), 2, "after the second none is the next one");
    let head = edges.cluster.view(0).op;
    edges.acknowledge(head);
    for number in 1..=window {
        edges.publish(newcomer, before + 1, number);
        edges.cluster.collect();
    }
    edges.acknowledge(head + 1);
    let head = edges.cluster.view(0).op;
    edges.acknowledge(head);
    assert_eq!((edges.requests(), edges.refused()), ((0, limit), 2), "nobody is refused twice");
}

/// A lagging backup keeps receiving new entries. The ones that it lacks arrive in any order and take priority.
#[test]
fn h20_new_entries_do_not_starve_repairs() {
    let mut cluster = Cluster::with_slots(3, 64);
    cluster.pass(Duration::from_millis(150));
    cluster.register();
    cluster.open_room();
    cluster.pass(Duration::from_millis(100));
    let head = cluster.view(2).op;
    (cluster.cut, cluster.missed) =
        (vec![(replica(0), replica(2)), (replica(1), replica(2))], Some(Vec::new()));
    (1..=20).for_each(|number| assert!(cluster.publish(number).is_some()));
    cluster.cut.clear();
    let prepares = cluster.missed.take().expect("wanted");
    let of = |op: u64| {
        let matches =
            |frame: &&Frame| frame.header.command() == Command::Prepare && frame.header.op.get() == op;
        prepares.iter().find(matches).expect("it was sent").clone()
    };
    let new = head + 10..=head + 20;
    let missing = [head + 3, head + 2, head + 2, head + 4, head + 1];
    for op in new.chain(missing) {
        cluster.deliver(replica(0), replica(2), of(op));
    }
    assert_eq!(cluster.view(2).op, head + 4);
}

/// A backup answers with the identity of the primary instead of staying silent.
#[test]
fn a_backup_redirects_a_read_meant_for_the_primary() {
    let mut cluster = Cluster::new(3);
    cluster.pass(Duration::from_millis(150));
    cluster.to_edge.clear();
    let (from, to) = (Address::Edge(EdgeId(5)), replica(1));
    let mut frame = Frame { header: FrameHeader::new(Command::Query, CLUSTER, SHARD), payload: None };
    frame.header.flags = tigerchat_core::wire::flags::query::LINEARIZABLE.into();
    cluster.counter += 1;
    frame.seal(from, to, 1, cluster.counter);
    cluster.deliver(from, to, frame);
    cluster.settle();
    let sent: Vec<_> =
        cluster.to_edge.iter().map(|frame| (frame.header.command(), frame.header.a.get())).collect();
    assert_eq!(sent, [(Command::PongClient, 0)]);
}

/// The requester waits for a block or for a negative answer, which names the missing block.
#[test]
fn a_missing_block_is_reported_by_its_reference() {
    let mut cluster = crate::storage::disk_faults::ready(3, 20);
    cluster.pass(Duration::from_millis(150));
    cluster.collect();
    let checkpoint = cluster.view(0).checkpoint;
    assert!(checkpoint > 0);
    let name = [&5_u64.to_le_bytes()[..], &[7; 32]].concat();
    let mut names = cluster.io[1].pool.draft(name.len()).expect("a buffer");
    names.extend(&name).expect("it fits");
    cluster.forge(1, 0, Command::RequestBlocks, |frame| frame.payload = Some(names.seal()));
    while cluster.complete_one(0) {}
    let sent = cluster.collect();
    let gone = sent.iter().find(|(_, _, frame)| frame.header.command() == Command::Block).expect("an answer");
    assert_eq!((gone.1, gone.2.header.flags.get(), gone.2.body()), (replica(1), 1, &name[..]));
    assert_eq!(
        gone.2.header.op.get(),
        checkpoint,
        "where a newer checkpoint took its place, that is the one to ask for"
    );
}

/// While all sessions are active a newcomer is refused, until one has been silent for half its lease.
#[test]
fn h45_a_session_can_be_evicted_after_half_a_lease_of_silence() {
    let mut edges = Edges::new();
    edges.cluster.pass(Duration::from_millis(150));
    for edge in 1..=edges.cluster.config.sessions {
        edges.ask(edge.into(), 0, 0, &[]);
        edges.cluster.settle();
    }
    let has_one = |edges: &Edges| edges.cluster.replica(0).sessions().of_client(99).is_some();
    for (ms, room) in [(2_499, false), (1, true)] {
        edges.cluster.pass(Duration::from_millis(ms));
        edges.ask(99, 0, 0, &[]);
        edges.cluster.settle();
        assert_eq!(has_one(&edges), room);
    }
}

/// Two edges register at once for the last session. The one executed second is notified that there is none.
#[test]
fn h45_an_edge_is_notified_if_sessions_run_out_before_its_registration_executes() {
    let mut edges = Edges::new();
    edges.cluster.pass(Duration::from_millis(150));
    let sessions = u64::from(edges.cluster.config.sessions);
    for edge in 1..sessions {
        edges.ask(edge, 0, 0, &[]);
        edges.cluster.settle();
    }
    edges.cluster.to_edge.clear();
    edges.ask(sessions, 0, 0, &[]);
    edges.ask(sessions + 1, 0, 0, &[]);
    edges.cluster.settle();
    let reported: Vec<_> = edges
        .cluster
        .to_edge
        .iter()
        .map(|frame| (frame.header.command(), frame.header.flags.get()))
        .collect();
    assert_eq!(reported, [(Command::Reply, 0), (Command::Eviction, SESSIONS_FULL)]);
}

/// A request of many small commands fits in an entry, but its outcomes would not fit in a reply.
#[test]
fn h49_a_request_is_refused_whose_reply_would_be_too_long() {
    let mut cluster = Cluster::new(3).with_room();
    let open = ChatCommand::RoomOpen { tenant: TenantId(1), room: "general", user: "ada" };
    let most = cluster.config.layout.entry_max() / OUTCOME;
    let head = cluster.view(0).op;
    assert_eq!(cluster.request(&vec![open; most + 1]), None);
    assert_eq!(cluster.view(0).op, head);
    assert_eq!(cluster.replica(0).ignored()[Ignored::Malformed as usize], 1);
    cluster.number -= 1;
    assert_eq!(cluster.request(&vec![open; most]).map(|outcomes| outcomes.len()), Some(most));
}

/// Only a limited number of the blocks that peers request at once are read. The other peers retry.
#[test]
fn h55_block_requests_of_peers_stay_within_their_buffer_budget() {
    let mut cluster = crate::storage::disk_faults::ready(3, 20);
    cluster.collect();
    for first in (1..=40_u64).step_by(8) {
        let names = (first..first + 8).flat_map(|address| [&address.to_le_bytes()[..], &[7; 32]].concat());
        let names: Vec<u8> = names.collect();
        let mut draft = cluster.io[1].pool.draft(names.len()).expect("a buffer");
        draft.extend(&names).expect("it fits");
        cluster.forge(1, 0, Command::RequestBlocks, |frame| frame.payload = Some(draft.seal()));
    }
    let of_blocks =
        cluster.replica(0).loads().into_iter().find(|load| load.what == "blocks being read for peers");
    let of_blocks = of_blocks.expect("it is one of them");
    assert_eq!(of_blocks.holds, of_blocks.limit);
}

/// Block writes fail for now, but the log has space and no request is waiting.
#[test]
fn h35_failed_background_writes_do_not_refuse_requests() {
    let mut cluster = crate::storage::disk_faults::ready(3, 1);
    cluster.full = vec![0, 1, 2];
    while cluster.view(0).op < 10 {
        assert!(cluster.publish(10 + cluster.view(0).op).is_some());
    }
    cluster.pass(Duration::from_millis(600));
    assert!(cluster.replica(0).is_checkpointing(), "it gets no further");
    cluster.to_edge.clear();
    cluster.ping();
    let pong = cluster.to_edge.iter().find(|frame| frame.header.command() == Command::PongClient);
    assert_eq!(pong.expect("an answer").header.flags.get(), 1, "normal, and neither full nor alone");
}
