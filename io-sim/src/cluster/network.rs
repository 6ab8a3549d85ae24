//! The links between machines.
//!
//! Invariant: as in production, the sender routes a frame by its own version of the directory, and the receiver drops it
//! unless its own version places the frame's source on the sending machine.

use std::time::Duration;

use tigerchat_core::directory::{Directory, NodeId, NodeState};
use tigerchat_core::shard::map::{FIRST_SHARD, NODES};
use tigerchat_core::types::{Address, Instant, ShardId};
use tigerchat_core::wire::frame::Frame;
use zerocopy::IntoBytes as _;

use super::machine::Input;
use super::{Cluster, Event, Setup};
use crate::world::network::Place;
use crate::world::process::{Bytes, checked};
use crate::world::random::{Ppm, Random};

pub(super) struct Network {
    random: Random,
    /// The chance of each kind of frame fault.
    pub(super) chance: Ppm,
    /// By sender and receiver.
    links: Vec<Vec<Link>>,
    /// Until when each machine gets no frames of agents.
    pub(super) stale_until: Vec<Instant>,
    /// A shard whose frames are all lost, and until when.
    pub(super) muted: Option<(ShardId, Instant)>,
    pub(super) faults: u64,
}

#[derive(Clone, Copy, Default)]
struct Link {
    cut_until: Instant,
    /// The arrival of the last frame that kept its order.
    last: Instant,
}

impl Network {
    pub(super) fn new(setup: &Setup) -> Self {
        let places = setup.probe() + 1;
        Self {
            random: Random::new(setup.seed, "cluster network", 0),
            chance: setup.frame_faults,
            links: vec![vec![Link::default(); places]; places],
            stale_until: vec![Instant(0); places],
            muted: None,
            faults: 0,
        }
    }

    pub(super) fn cut(&mut self, from: Place, to: Place, until: Instant) {
        self.links[from][to].cut_until = until;
    }

    pub(super) fn heal(&mut self) {
        self.links.iter_mut().flatten().for_each(|link| link.cut_until = Instant(0));
        self.stale_until.fill(Instant(0));
        (self.chance, self.muted) = (0, None);
    }

    /// When each copy of a frame arrives.
    fn arrivals(&mut self, now: Instant, from: Place, to: Place) -> [Option<Instant>; 2] {
        if from == to {
            return [Some(now), None];
        }
        let (link, us) = (&mut self.links[from][to], Duration::from_micros);
        if link.cut_until > now {
            return [None; 2];
        }
        link.last = link.last.max(now.after(self.random.duration(&(us(100)..=us(600)))));
        if !self.random.chance(4 * self.chance) {
            return [Some(link.last), None];
        }
        self.faults += 1;
        let late = link.last.after(self.random.waiting(Duration::from_millis(20)));
        match self.random.below(4) {
            0 => [None; 2],
            1 => [Some(link.last), Some(late)],
            2 => [Some(late), None],
            _ => {
                link.last = late;
                [Some(late), None]
            }
        }
    }
}

/// The node of a replica or an agent. Without a directory, each replica of shard 1 is on the node with its id.
fn host_of(directory: &Directory, address: Address) -> Option<NodeId> {
    match address {
        Address::Replica { shard: FIRST_SHARD, replica } if !directory.exists() => Some(NodeId(replica.0)),
        _ => directory.host_of(address),
    }
}

impl Cluster<'_> {
    pub(super) fn send(&mut self, from: Place, to: Address, frame: &Frame) {
        let Some(process) = &self.machines[from].process else { return };
        let to = match to {
            Address::Edge(_) => self.machines.iter().position(|machine| machine.edge_address() == Some(to)),
            Address::Replica { .. } => host_of(&process.routes, to).map(|node| usize::from(node.0)),
        };
        let Some(to) = to.filter(|to| *to < self.machines.len() && self.trusts(from, *to)) else { return };
        let bytes: Bytes = [frame.header.as_bytes(), frame.body()].concat().into();
        for at in self.network.arrivals(self.now, from, to).into_iter().flatten() {
            self.queue.push(at, Event::Frame { from, to, bytes: bytes.clone() });
        }
    }

    pub(super) fn deliver(&mut self, from: Place, to: Place, bytes: Bytes) {
        let Some(process) = &self.machines[to].process else { return };
        let (header, _) = checked(&bytes).expect("the network does not corrupt frames");
        let shard = ShardId(header.shard.get());
        let is_from_host = match header.from().expect("a sealed frame has a source") {
            Address::Edge(_) => true,
            source => host_of(&process.routes, source) == self.setup.node_id(from),
        };
        let is_for_earlier_edge =
            matches!(header.to(), Some(Address::Edge(_))) && header.to() != self.machines[to].edge_address();
        let is_blocked = self.network.muted.is_some_and(|(muted, until)| muted == shard && self.now < until)
            || (shard == NODES && self.now < self.network.stale_until[to]);
        if is_from_host && !is_for_earlier_edge && !is_blocked && self.trusts(to, from) {
            self.inform(to, Input::Frame(bytes));
        }
    }

    /// Whether a running machine has a link to another: its directory decides, and otherwise its configuration.
    fn trusts(&self, place: Place, other: Place) -> bool {
        let Some(process) = &self.machines[place].process else { return false };
        match self.setup.node_id(other).and_then(|id| process.routes.nodes.get(&id)) {
            Some(entry) => entry.state != NodeState::Removed,
            None => place == other || !self.setup.is_late(other),
        }
    }

    /// Notifies the machines that can reach `place` that the process with this address has exited.
    pub(super) fn reset_peers(&mut self, place: Place, address: Address) {
        for other in (0..self.machines.len()).filter(|other| *other != place) {
            let link = self.network.links[place][other];
            if link.cut_until <= self.now {
                let (life, input) = (self.machines[other].life, Input::Reset(address));
                let at = link.last.max(self.now).after(Duration::from_millis(1));
                self.queue.push(at, Event::Input { place: other, life, input });
            }
        }
    }
}
