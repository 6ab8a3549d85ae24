//! The receiver of a frame.
//!
//! Invariant: as in production, a node routes a frame by its own version of the directory, and the receiver drops it
//! unless its own version places the frame's source on the sending machine.

use tigerchat_core::directory::{Directory, NodeId, NodeState};
use tigerchat_core::shard::map::{FIRST_SHARD, NODES};
use tigerchat_core::types::{Address, ClusterId, ShardId};
use tigerchat_core::wire::frame::FrameHeader;
use zerocopy::FromBytes as _;

use crate::world::World;
use crate::world::network::Place;

/// Whether a frame is for a node's agent or its clock, whose frames have a cluster id of their own.
pub(crate) fn is_for_agent(cluster: ClusterId, frame: &[u8]) -> bool {
    FrameHeader::ref_from_prefix(frame)
        .is_ok_and(|(header, _)| header.shard.get() == NODES.0 || header.cluster.get() != cluster.0)
}

/// The node of a replica or an agent. Without a directory, each replica of shard 1 is on the node with its id.
fn node_of(directory: &Directory, address: Address) -> Option<NodeId> {
    match address {
        Address::Replica { shard: FIRST_SHARD, replica } if !directory.exists() => Some(NodeId(replica.0)),
        _ => directory.host_of(address),
    }
}

impl World<'_> {
    /// The place to which `from` sends a frame. A replica keeps its address; an edge gets a new one at each start.
    pub(super) fn route(&self, from: Place, address: Address, frame: &[u8]) -> Option<Place> {
        let to = match (address, self.cluster.machines.get(self.host_of(from))) {
            (Address::Edge(_), _) => {
                self.processes.iter().position(|process| process.address == Some(address))?
            }
            (Address::Replica { replica, .. }, None) => {
                Some(usize::from(replica.0)).filter(|place| *place < self.nodes())?
            }
            (Address::Replica { shard, replica }, Some(machine)) => {
                let host = node_of(&machine.routes, address).map(|node| usize::from(node.0));
                let host = host.filter(|host| *host < self.nodes())?;
                if is_for_agent(self.config.cluster, frame) {
                    host
                } else {
                    self.guest(host, (shard, replica))?
                }
            }
        };
        self.trusts(from, to).then_some(to)
    }

    /// Whether a node passes on a frame that has arrived. A damaged one is left to the checks of its digest.
    pub(super) fn accepts(&self, (from, to): (Place, Place), frame: &[u8]) -> bool {
        let host = self.host_of(to);
        let (Some(machine), Ok((header, _))) =
            (self.cluster.machines.get(host), FrameHeader::ref_from_prefix(frame))
        else {
            return true;
        };
        let is_from_host = match header.from() {
            Some(source @ Address::Replica { .. }) => {
                node_of(&machine.routes, source) == self.cluster.setup.node_id(self.host_of(from))
            }
            _ => true,
        };
        let is_for_earlier_edge =
            matches!(header.to(), Some(Address::Edge(_))) && header.to() != self.processes[to].address;
        let is_blocked = self.cluster.faults.blocks(self.now, ShardId(header.shard.get()), host);
        is_from_host && !is_for_earlier_edge && !is_blocked && self.trusts(to, from)
    }

    /// Whether a process has a link to another: its directory decides, and otherwise its configuration.
    fn trusts(&self, place: Place, other: Place) -> bool {
        let (host, other, setup) = (self.host_of(place), self.host_of(other), &self.cluster.setup);
        let Some(machine) = self.cluster.machines.get(host) else { return true };
        match setup.node_id(other).and_then(|id| machine.routes.nodes.get(&id)) {
            Some(entry) => entry.state != NodeState::Removed,
            None => host == other || !setup.is_late(other),
        }
    }
}
