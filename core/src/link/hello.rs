//! The first message in each direction of a link.

use super::Rejection;
use crate::sha256::Sha256;
use crate::types::{ClusterId, EdgeId};
use crate::wire::codec::{Malformed, Reader};

/// Bytes of an encoded [`Hello`].
pub const HELLO: usize = 72;

pub(super) const VERSION: u8 = 1;
const MAGIC: [u8; 4] = *b"TCLK";
const WANTS_SIGNATURES: u8 = 1;
const HAS_EDGE: u8 = 2;

/// The random input from which an edge's id is derived, drawn once per process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EdgeNonce(pub [u8; 16]);

impl EdgeNonce {
    /// The id of the edge or operator that runs on `node` with this nonce. The node's name is hashed in, so a node cannot
    /// claim the id of another node's edge and receive its traffic.
    #[must_use]
    pub fn edge_id(self, node: &str) -> EdgeId {
        let digest = Sha256::of_parts([b"tigerchat.v1.edge-id\0", &self.0, node.as_bytes()]);
        let (head, _) = digest.split_first_chunk().expect("32 bytes hold 8");
        // Zero means "no client" in the log.
        EdgeId(u64::from_le_bytes(*head) | 1)
    }
}

/// What a node announces when a link opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster: ClusterId,
    /// Random, and new for each link. Signatures cover it, so a recorded frame is worthless on any later link.
    pub challenge: [u8; 32],
    /// Batches are signed in both directions if either side asks for it.
    pub wants_signatures: bool,
    /// Present if an edge or an operator command runs on the node.
    pub edge: Option<EdgeNonce>,
}

impl Hello {
    #[must_use]
    pub fn encode(&self) -> [u8; HELLO] {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let mut bytes = [0; HELLO];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4] = VERSION;
        bytes[5] = flag(self.wants_signatures, WANTS_SIGNATURES) | flag(self.edge.is_some(), HAS_EDGE);
        bytes[8..24].copy_from_slice(&self.cluster.0.to_le_bytes());
        bytes[24..56].copy_from_slice(&self.challenge);
        bytes[56..].copy_from_slice(&self.edge.map_or([0; 16], |nonce| nonce.0));
        bytes
    }

    /// Accepts only what [`Self::encode`] writes.
    pub fn decode(bytes: &[u8; HELLO]) -> Result<Self, Rejection> {
        let mut reader = Reader::new(bytes);
        let (magic, version) = (reader.array()?, reader.u8()?);
        if magic == MAGIC && version != VERSION {
            return Err(Rejection::Version(version));
        }
        let (flags, _reserved) = (reader.u8()?, reader.u16()?);
        let (cluster, challenge, nonce) = (ClusterId(reader.u128()?), reader.array()?, reader.array()?);
        let edge = (flags & HAS_EDGE != 0).then_some(EdgeNonce(nonce));
        let hello = Self { cluster, challenge, wants_signatures: flags & WANTS_SIGNATURES != 0, edge };
        if hello.encode() == *bytes { Ok(hello) } else { Err(Rejection::Malformed) }
    }
}

impl From<Malformed> for Rejection {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}
