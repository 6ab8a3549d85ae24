//! The frames between agents: heartbeats with reports, pieces of the directory's log, and orders for leader transfers.
//!
//! A node sends its report to the nodes that have a replica of the directory, and its log's length to one more node in
//! turn. Whichever side has the longer log sends the next piece. So a node finds the directory wherever that has moved.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::disks::{Disk, bar_unfit};
use super::{Agent, Output};
use crate::directory::codec::{Field, variants};
use crate::directory::observed::{NodeReport, Observed, SILENT, Sighting};
use crate::directory::state::{NodeId, NodeState};
use crate::directory::steward::Order;
use crate::order::Collect as _;
use crate::shard::map::{DIRECTORY, NODES};
use crate::types::{Address, Instant, Now, ReplicaId, ShardId};
use crate::wire::frame::{Command, Frame, FrameHeader};

/// The interval of heartbeats, and the shortest when there is news.
const HEARTBEAT: Duration = Duration::from_millis(250);
const EXPEDITED: Duration = Duration::from_millis(20);
/// One in this many heartbeats comes with the disk's space.
const DISK_EVERY: usize = 4;

#[derive(Debug)]
pub(super) enum Message {
    Heartbeat {
        log_end: u64,
        report: Option<NodeReport>,
    },
    Log {
        offset: u64,
        bytes: Vec<u8>,
    },
    Transfer {
        shard: ShardId,
        view: u64,
        to: ReplicaId,
    },
    /// [`Self::Release`] as version 0.1.2 sends and reads it.
    Support {
        name: String,
        holds_release: bool,
    },
    /// Asks a node of a later edition for its log.
    Refetch {
        offset: u64,
    },
    Disk {
        disk: Disk,
    },
    /// The newest shard release that the sender can run.
    Release {
        name: String,
        holds_release: bool,
        release: u32,
    },
    /// Asks a node of a new cluster whether it is up.
    RollCall,
    /// Answers [`Self::RollCall`] with the sender's memory budget.
    Present {
        memory_mib: u64,
    },
    /// Asks a node whether it leads a shard, at this version of the directory.
    LeaderQuery {
        shard: ShardId,
        version: u64,
    },
    /// Answers [`Self::LeaderQuery`] if the sender does.
    LeaderFound {
        shard: ShardId,
        version: u64,
    },
}
variants!(Message:
    1 => Heartbeat { log_end, report },
    2 => Log { offset, bytes },
    3 => Transfer { shard, view, to },
    4 => Support { name, holds_release },
    7 => Refetch { offset },
    8 => Disk { disk },
    9 => Release { name, holds_release, release },
    12 => RollCall {},
    13 => Present { memory_mib },
    14 => LeaderQuery { shard, version },
    15 => LeaderFound { shard, version },
);

#[derive(Debug)]
pub(super) struct Gossip {
    pub(super) due: Instant,
    sent: Instant,
    /// The wall-clock time of this process's start, and the number of frames since.
    pub(super) incarnation: u64,
    counter: u64,
    rounds: usize,
    peers: LiteMap<NodeId, Peer>,
    has_noted_stuck: bool,
    /// Its log has been as long as that of another node, at some time since this process started.
    pub(super) has_been_level: bool,
}

#[derive(Debug, Default)]
struct Peer {
    /// When the last report came, or when waiting for the first began.
    at: Instant,
    up_since: Option<Instant>,
    /// The incarnation and counter of that report's frame.
    frame: (u64, u64),
    report: NodeReport,
    disk: Disk,
}

impl Gossip {
    pub(super) fn new(now: Now) -> Self {
        let (due, incarnation) = (now.mono, now.wall.0);
        Self {
            due,
            sent: due,
            incarnation,
            counter: 0,
            rounds: 0,
            peers: LiteMap::new(),
            has_noted_stuck: false,
            has_been_level: false,
        }
    }

    /// Brings the next heartbeat forward.
    pub(super) fn expedite(&mut self) {
        self.due = self.due.min(self.sent.after(EXPEDITED));
    }

    /// Time in which this process did not run says nothing about other nodes.
    pub(super) fn discount_stall(&mut self, elapsed: Duration) {
        if let Some(stall) = elapsed.checked_sub(2 * HEARTBEAT) {
            self.peers.iter_mut().for_each(|(_, peer)| peer.at = peer.at.after(stall));
        }
    }
}

impl Agent {
    /// Handles a frame whose header has the shard [`NODES`]. The driver has checked that `from` sent it.
    pub fn on_frame(&mut self, now: Now, from: Address, frame: &Frame) {
        self.advance(now.mono);
        let header = &frame.header;
        let is_ours = header.cluster.get() == self.config.cluster.0 && header.command() == Command::Signal;
        let Some(message) = Message::from_bytes(frame.body()).ok().filter(|_| is_ours) else { return };
        if self.on_other_history(from, header, &message) {
            return self.record_across_compaction(from, header, message);
        }
        self.track_process(from, header.incarnation.get(), &message);
        // A node that only has an edge may read the directory, and nothing else.
        match (message, NodeId::of(from)) {
            (Message::Heartbeat { log_end, report }, node) => {
                self.compare_logs(from, log_end);
                if let Some((node, report)) = node.zip(report) {
                    self.record(node, (header.incarnation.get(), header.counter.get()), report);
                }
            }
            (Message::Log { offset, bytes }, Some(_)) if offset == self.log.end() => {
                self.log.extend(offset, &bytes);
                self.send(from, &Message::Heartbeat { log_end: self.log.end(), report: None });
            }
            (Message::Disk { disk }, Some(node)) => self.record_disk(node, disk),
            (Message::RollCall, Some(node)) => self.on_roll_call(node),
            (Message::Present { memory_mib }, Some(node)) => self.on_present(node, memory_mib),
            (Message::LeaderQuery { shard, version }, Some(_)) => self.on_leader_query(from, shard, version),
            (Message::LeaderFound { shard, version }, Some(_)) => self.on_leader_found(shard, version),
            (Message::Transfer { shard, view, to }, Some(_)) => {
                self.outputs.push_back(Output::Order(Order::Transfer { shard, view, to }));
            }
            _ => {}
        }
    }

    pub(super) fn compare_logs(&mut self, with: Address, log_end: u64) {
        self.gossip.has_been_level |= log_end > 0 && log_end == self.log.end();
        let rest = usize::try_from(log_end).ok().and_then(|offset| self.log.bytes().get(offset..));
        match rest {
            Some(rest @ [_, ..]) if self.node().is_some() => {
                let bytes = rest[..rest.len().min(self.config.chunk)].into();
                self.send(with, &Message::Log { offset: log_end, bytes });
            }
            None if log_end > self.log.end() && NodeId::of(with).is_some() => {
                self.send(with, &Message::Heartbeat { log_end: self.log.end(), report: None });
            }
            _ => {}
        }
    }

    /// A compaction does not change the history. A node that is fetching the compacted log must not count as down.
    fn record_across_compaction(&mut self, from: Address, header: &FrameHeader, message: Message) {
        let directory = self.directory();
        if directory.is_foreign(header.op.get()) || header.view.get() != directory.position().0 {
            return;
        }

        if let (Some(node), Message::Heartbeat { report: Some(report), .. }) = (NodeId::of(from), message) {
            self.record(node, (header.incarnation.get(), header.counter.get()), report);
        }
    }

    fn record_disk(&mut self, node: NodeId, disk: Disk) {
        if let Some(peer) = self.gossip.peers.get_mut(&node) {
            peer.disk = disk;
        }
    }

    fn record(&mut self, node: NodeId, frame: (u64, u64), report: NodeReport) {
        let Some(peer) = self.gossip.peers.get_mut(&node) else { return };
        let (is_up, is_same_process) = (self.now.since(peer.at) < SILENT, frame.0 == peer.frame.0);
        if is_same_process && frame.1 <= peer.frame.1 {
            return;
        }
        let up_since = peer.up_since.filter(|_| is_up && is_same_process).or(Some(self.now));
        (peer.at, peer.up_since, peer.frame, peer.report) = (self.now, up_since, frame, report);
        // Setting up and splitting take several steps that each wait for a report.
        self.coordinator.may_have_changed |=
            !self.directory().is_complete || self.directory().open_split().is_some();
    }

    pub(super) fn send(&mut self, to: Address, message: &Message) {
        let bytes = message.to_bytes();
        let Some(mut draft) = self.pool.draft(bytes.len()) else { return };
        draft.extend(&bytes).expect("measured");
        let mut header = FrameHeader::new(Command::Signal, self.config.cluster, NODES);
        self.stamp(&mut header);
        let mut frame = Frame { header, payload: Some(draft.seal()) };
        self.gossip.counter += 1;
        frame.seal(self.config.address, to, self.gossip.incarnation, self.gossip.counter);
        self.outputs.push_back(Output::Send { to, frame });
    }

    pub(super) fn send_heartbeats(&mut self) {
        let (now, directory, me) = (self.now, self.directory().clone(), self.node());
        (self.gossip.sent, self.gossip.due) = (now, now.next_multiple(HEARTBEAT));
        self.gossip.rounds += 1;
        let directory_nodes = directory.shards.get(&DIRECTORY).into_iter().flat_map(|shard| &shard.replicas);
        let directory_nodes = directory_nodes.map(|placed| placed.node).collect_set();
        let (log_end, report) = (self.log.end(), me.map(|_| self.report()));
        let is_listed =
            |node: &NodeId| directory.nodes.get(node).is_none_or(|entry| entry.state != NodeState::Removed);
        let all = self.config.nodes.iter().map(|node| node.id).chain(directory.nodes.keys().copied());
        let others = all
            .filter(|node| is_listed(node) && Some(*node) != me && !directory_nodes.contains(node))
            .collect_set();
        if let Some(other) = others.iter().nth(self.gossip.rounds % others.len().max(1)) {
            self.send_support(other.address());
            self.send(other.address(), &Message::Heartbeat { log_end, report: None });
        }
        for directory_node in directory_nodes.iter().filter(|directory_node| Some(**directory_node) != me) {
            self.send_support(directory_node.address());
            self.send(directory_node.address(), &Message::Heartbeat { log_end, report: report.clone() });
        }
        // Only keepers get reports, so the silence of others counts from when this node became one.
        let is_directory_node = me.is_some_and(|me| directory_nodes.contains(&me));
        self.gossip.peers.retain(|node, _| is_directory_node && is_listed(node));
        for node in directory.nodes.keys().filter(|node| is_directory_node && is_listed(node)) {
            self.gossip.peers.entry(*node).or_insert_with(|| Peer { at: now, ..Peer::default() });
        }
        if let Some((me, report)) = me.zip(report) {
            self.gossip.counter += 1;
            self.record(me, (self.gossip.incarnation, self.gossip.counter), report);
        }
        if self.disk.1 > 0 && self.gossip.rounds.is_multiple_of(DISK_EVERY) {
            let files = self.hosted.iter().map(|((shard, _), it)| (*shard, it.bytes)).collect();
            let disk = Disk { free: self.disk.0, total: self.disk.1, files };
            for node in directory_nodes {
                if Some(node) == me {
                    self.record_disk(node, disk.clone());
                } else {
                    self.send(node.address(), &Message::Disk { disk: disk.clone() });
                }
            }
        }
        if self.log.is_stuck() && !core::mem::replace(&mut self.gossip.has_noted_stuck, true) {
            let text =
                format!("cannot apply version {} of the directory: upgrade this node", directory.version + 1);
            self.outputs.push_back(Output::Note { text, is_problem: true });
        }
    }

    /// Sends the change that made this version to all nodes, which would otherwise get it with their next heartbeat.
    pub(super) fn push_version(&mut self) {
        let directory = self.directory().clone();
        let Some(start) = self.log.entry(directory.version).map(|it| self.log.bytes().len() - it.len() - 4)
        else {
            return;
        };
        for node in directory.nodes.values().filter(|it| it.state != NodeState::Removed) {
            if Some(node.id) != self.node() {
                self.compare_logs(node.id.address(), start as u64);
            }
        }
    }

    /// The reports that this node has. It is empty unless the node has a replica of the directory.
    #[must_use]
    pub fn observed(&self) -> Observed {
        let sighting = |peer: &Peer| {
            let silent = self.now.since(peer.at);
            let up_for = peer.up_since.filter(|_| silent < SILENT).map(|since| self.now.since(since));
            Sighting { silent, up_for, report: peer.report.clone() }
        };
        let nodes = self.gossip.peers.iter().map(|(node, peer)| (*node, sighting(peer))).collect_map();
        let disks: Vec<_> = self
            .gossip
            .peers
            .iter()
            .map(|(node, it)| (*node, &it.disk))
            .filter(|(_, it)| it.total > 0)
            .collect();
        let mut barred = self.coordinator.barred(self.now);
        bar_unfit(self.directory(), &disks, &mut barred);
        Observed { nodes, barred }
    }
}
