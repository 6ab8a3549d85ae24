//! The decoder of the byte stream that a peer sends over an open link.
//!
//! Invariant: the same bytes give the same frames however they are split into reads, and a frame is returned only if it is
//! intact, addressed to this process and admitted by the link's guard.

use std::sync::Arc;

use tigerchat_core::directory::{Directory, NodeId};
use tigerchat_core::link::{Channel, Rejection, Verifier};
use tigerchat_core::pool::{Pool, SharedBuffer};
use tigerchat_core::shard::map::{FIRST_SHARD, NODES};
use tigerchat_core::types::{Address, ReplicaId};
use tigerchat_core::wire::frame::{FRAME_HEADER, Frame, FrameHeader};

/// The largest payload of a frame that is skipped.
pub(crate) const SKIPPED_MAX: usize = 512 * 1024;

/// A replica, edge or agent of this process.
#[derive(Debug)]
pub struct Receiver {
    pub address: Address,
    /// Provides the buffers for its frames.
    pub pool: Pool,
    pub payload_max: usize,
}

impl Receiver {
    /// A copy of `payload` in the receiver's pool, or `None` if the pool has no buffer now.
    pub(crate) fn copy(&self, payload: &[u8]) -> Option<Option<SharedBuffer>> {
        if payload.is_empty() {
            return Some(None);
        }
        let mut draft = self.pool.draft(payload.len())?;
        draft.extend(payload).expect("the buffer was chosen by this length");
        Some(Some(draft.seal()))
    }
}

/// Which node has which replica. Keys, routes and the dialer know a node by its *link address*: that of the replica of
/// shard 1 with the node's id, whether or not it hosts that replica.
#[derive(Debug, Default)]
pub struct Hosts {
    pub directory: Option<Arc<Directory>>,
    /// The cluster has a directory or is to get one, although this node may lack it yet.
    pub is_sharded: bool,
    /// For an operator's link to one node: every replica that sends on it counts as that node's.
    pub(crate) is_one_node: bool,
}

impl Hosts {
    /// The link address of the node that has a replica or agent. An edge's address is its own.
    pub(crate) fn link_address(&self, address: Address) -> Option<Address> {
        match (address, &self.directory) {
            (Address::Edge(_), _) => Some(address),
            (_, Some(directory)) => directory.host_of(address).map(link_address),
            (_, None) => Some(NodeId::of(address).map_or(address, link_address)),
        }
    }
}

fn link_address(node: NodeId) -> Address {
    Address::Replica { shard: FIRST_SHARD, replica: ReplicaId(node.0) }
}

/// What decides whether the peer may send a frame.
#[derive(Debug)]
pub enum Guard<Key> {
    /// A loopback link without authentication, and the senders seen on it: at most one edge and one replica per shard.
    Plain(Vec<Address>),
    /// An authenticated link, and the peer's public key.
    Secure(Box<Channel>, Key),
}

/// Most senders on a plain link.
const PLAIN_SENDERS_MAX: usize = 256;

/// What the bytes so far begin with.
#[derive(Debug)]
pub enum Next {
    /// More bytes are needed.
    Partial,
    /// A complete frame, for which the pool has no buffer now.
    Starved,
    /// A frame of this length that is dropped: one side has an older directory, or the replica's pool is empty.
    Skipped(usize),
    /// A valid batch header of this length.
    Batch(usize),
    Frame {
        from: Address,
        to: Address,
        frame: Frame,
    },
}

/// Decodes the first item of `bytes`. After an error the link must be closed.
pub fn next(
    bytes: &[u8],
    guard: &mut Guard<impl Verifier>,
    receivers: &[Receiver],
    hosts: &mut Hosts,
) -> Result<Next, Rejection> {
    if let Guard::Secure(channel, key) = guard
        && !channel.expects_frame()
    {
        return Ok(channel.open_batch(bytes, key)?.map_or(Next::Partial, Next::Batch));
    }
    let Some(header) = bytes.first_chunk::<FRAME_HEADER>() else { return Ok(Next::Partial) };
    let header = FrameHeader::decode(header, usize::MAX).map_err(|_| Rejection::Malformed)?;
    let (from, to) = header.from().zip(header.to()).ok_or(Rejection::Malformed)?;
    let receiver = receivers.iter().find(|receiver| receiver.address == to);
    let may_skip = hosts.is_sharded && matches!(to, Address::Replica { .. });
    if receiver.is_none() && !may_skip {
        return Err(Rejection::Receiver(to));
    }
    if header.payload_len() > receiver.map_or(SKIPPED_MAX, |receiver| receiver.payload_max) {
        return Err(Rejection::Malformed);
    }
    let Some(payload) = bytes[FRAME_HEADER..].get(..header.payload_len()) else { return Ok(Next::Partial) };
    let skipped = Next::Skipped(FRAME_HEADER + payload.len());
    let owner = match from {
        Address::Replica { .. } if hosts.is_one_node => guard.replica(),
        _ => hosts.link_address(from),
    };
    let (payload, owner) = match receiver.map(|receiver| receiver.copy(payload)).zip(owner) {
        Some((Some(payload), owner)) => (payload, owner),
        // Waiting for one replica's buffers would hold up all shards on this link.
        Some((None, _)) if !may_skip => return Ok(Next::Starved),
        _ => return guard.skip(&header).map(|()| skipped),
    };
    let frame = Frame::join(header, payload).map_err(|_| Rejection::Malformed)?;
    let admitted = match guard {
        Guard::Secure(channel, _) => channel.admit_hosted(&frame, owner),
        Guard::Plain(senders) => admit_plain(senders, owner),
    };
    match admitted {
        // Only the directory shows whether the peer hosts this replica.
        Err(Rejection::Sender(Address::Replica { shard, .. }))
            if shard != NODES && hosts.is_sharded && hosts.directory.is_none() =>
        {
            return Ok(skipped);
        }
        result => result?,
    }
    hosts.is_sharded |= NodeId::of(from).is_some();
    Ok(Next::Frame { from, to, frame })
}

impl<Key> Guard<Key> {
    /// The link address of the peer, if it can host replicas.
    fn replica(&self) -> Option<Address> {
        let is_replica = |address: &Address| matches!(address, Address::Replica { .. });
        match self {
            Self::Plain(senders) => senders.iter().copied().find(is_replica),
            Self::Secure(channel, _) => channel.addresses().find(is_replica),
        }
    }

    fn skip(&mut self, header: &FrameHeader) -> Result<(), Rejection> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Secure(channel, _) => channel.skip(header),
        }
    }
}

fn admit_plain(senders: &mut Vec<Address>, from: Address) -> Result<(), Rejection> {
    let shard = |address: &Address| match address {
        Address::Replica { shard, .. } => Some(*shard),
        Address::Edge(_) => None,
    };
    match senders.iter().find(|sender| shard(sender) == shard(&from)) {
        Some(sender) if *sender == from => Ok(()),
        None if senders.len() < PLAIN_SENDERS_MAX => {
            senders.push(from);
            Ok(())
        }
        _ => Err(Rejection::Sender(from)),
    }
}
