//! One end of a link after the hellos: it numbers outgoing batches and checks incoming ones.

use alloc::string::String;
use alloc::vec::Vec;

use super::batch::{Batch, Received};
use super::{Grant, Hello, NodeKey, Rejection, Verifier};
use crate::replay::Counters;
use crate::sha256::Sha256;
use crate::types::{Address, EdgeId};
use crate::wire::entry::Digest;
use crate::wire::frame::{Frame, FrameHeader};

/// A node that the transport has authenticated, as the local configuration describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub name: String,
    pub key: NodeKey,
    pub grant: Grant,
}

/// The sequence numbers and the peer key of one link.
#[derive(Debug)]
pub struct Channel {
    peer: Peer,
    /// The id of the peer's edge or operator session.
    edge: Option<EdgeId>,
    is_signed: bool,
    outgoing: Digest,
    incoming: Digest,
    /// The sequence number of the last outgoing batch.
    sent: u64,
    received: Counters,
    /// Frames of the current incoming batch that have not arrived yet.
    remaining: usize,
    /// The signed digests of all frames of that batch.
    expected: Vec<Digest>,
}

impl Channel {
    /// `key` and `ours` are this node's; `theirs` is the hello that `peer` sent.
    pub fn new(key: &NodeKey, ours: &Hello, peer: Peer, theirs: &Hello) -> Result<Self, Rejection> {
        if ours.cluster != theirs.cluster {
            return Err(Rejection::OtherCluster);
        }
        let may_have_edge = peer.grant.edge || peer.grant.operator;
        Ok(Self {
            edge: theirs.edge.filter(|_| may_have_edge).map(|nonce| nonce.edge_id(&peer.name)),
            is_signed: ours.wants_signatures || theirs.wants_signatures,
            outgoing: direction((key, ours), (&peer.key, theirs)),
            incoming: direction((&peer.key, theirs), (key, ours)),
            peer,
            sent: 0,
            received: Counters::default(),
            remaining: 0,
            expected: Vec::new(),
        })
    }

    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.is_signed
    }

    /// The replicas and the edge that are reached over this link.
    pub fn addresses(&self) -> impl Iterator<Item = Address> {
        let replicas = self.peer.grant.replicas.iter();
        replicas
            .map(|&(shard, replica)| Address::Replica { shard, replica })
            .chain(self.edge.map(Address::Edge))
    }

    /// The header for the next frames to send, which must be sealed.
    ///
    /// # Panics
    /// Unless there are 1 to [`BATCH_FRAMES_MAX`](super::BATCH_FRAMES_MAX) frames.
    pub fn batch<'a>(&mut self, frames: impl Iterator<Item = &'a Frame>) -> Batch {
        if !self.is_signed {
            return Batch::unsigned(frames.count());
        }
        self.sent += 1;
        Batch::to_sign(self.outgoing, self.sent, frames.map(|frame| frame.header.digest).collect())
    }

    /// Whether a frame comes next, and not a batch header.
    #[must_use]
    pub fn expects_frame(&self) -> bool {
        self.remaining > 0
    }

    /// Checks the batch header at the start of `bytes`. Returns its length, or `None` if it is incomplete. Frames that are
    /// still missing from the previous batch are no longer admitted.
    pub fn open_batch(&mut self, bytes: &[u8], peer: &dyn Verifier) -> Result<Option<usize>, Rejection> {
        self.remaining = 0;
        let Some(Received { frames, proof, len }) = Received::decode(bytes, self.incoming)? else {
            return Ok(None);
        };
        match proof {
            None if self.is_signed && frames > 0 => return Err(Rejection::Signature),
            None => {}
            Some(_) if !self.is_signed => return Err(Rejection::Malformed),
            Some(proof) => {
                if !proof.is_signed_by(peer) {
                    return Err(Rejection::Signature);
                }
                if !self.received.insert(proof.sequence) {
                    return Err(Rejection::Replayed);
                }
                self.expected = proof.digests;
            }
        }
        self.remaining = frames;
        Ok(Some(len))
    }

    /// Checks the next frame of the open batch. The caller has verified its digests
    /// ([`FrameHeader::decode`](crate::wire::frame::FrameHeader::decode) and [`Frame::join`]).
    pub fn admit(&mut self, frame: &Frame) -> Result<(), Rejection> {
        self.skip(&frame.header)?;
        self.peer.grant.check(self.edge, frame, None)
    }

    /// Like [`Self::admit`], for a frame of a replica or an agent that runs on the node whose key has the address `node`.
    pub fn admit_hosted(&mut self, frame: &Frame, node: Address) -> Result<(), Rejection> {
        self.skip(&frame.header)?;
        self.peer.grant.check(self.edge, frame, Some(node))
    }

    /// Passes over the next frame of the open batch, which the caller drops.
    pub fn skip(&mut self, header: &FrameHeader) -> Result<(), Rejection> {
        if self.remaining == 0 {
            return Err(Rejection::Signature);
        }
        if self.is_signed && self.expected[self.expected.len() - self.remaining] != header.digest {
            return Err(Rejection::Signature);
        }
        self.remaining -= 1;
        Ok(())
    }
}

/// The identity of one direction of one link. Swapping the sides or changing either challenge changes it.
fn direction(sender: (&NodeKey, &Hello), receiver: (&NodeKey, &Hello)) -> Digest {
    let mut hash = Sha256::new().chain_update(b"tigerchat.v1.link\0");
    for (key, hello) in [sender, receiver] {
        hash.update(key);
        hash.update(hello.encode());
    }
    Digest(hash.finalize())
}
