//! The authenticated link between two nodes: which frames a peer may send, and proof that it sent them.
//!
//! Invariant: a frame is admitted only if the peer's key signed it for this link and this direction, it was not admitted
//! before, and the key's roles allow it (I25).
//!
//! The transport authenticates the peer's key. Each side then sends a [`Hello`] with a fresh challenge, and from the two
//! hellos both derive a [`Channel`]. Frames travel in [`Batch`]es. The signature algorithm is the caller's, behind
//! [`Signer`] and [`Verifier`]. The bytes are described in `docs/internals/peer-links.md`.

mod access;
mod batch;
mod channel;
mod hello;
#[cfg(test)]
mod tests;
mod upkeep;

use core::fmt;

pub use self::access::Grant;
pub use self::batch::{BATCH_FRAMES_MAX, BATCH_HEADER_MAX, Batch, HEARTBEAT, sign};
pub use self::channel::{Channel, Peer};
pub use self::hello::{EdgeNonce, HELLO, Hello};
#[doc(hidden)]
pub use self::upkeep::Upkeep;
use crate::errors::ErrorCode;
use crate::types::Address;
use crate::wire::frame::Command;

/// A node's public key.
pub type NodeKey = [u8; 32];

/// A signature by a node's key.
pub type Signature = [u8; 64];

/// The private half of a node's key.
pub trait Signer {
    fn sign(&self, message: &[u8]) -> Signature;
}

/// The public half of a peer's key.
pub trait Verifier {
    fn verify(&self, message: &[u8], signature: &Signature) -> bool;
}

/// Why input from a peer was rejected. The link that carried it is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The bytes are not a hello, a batch header or a frame.
    Malformed,
    /// The peer uses this other version of the link protocol.
    Version(u8),
    /// The peer belongs to another cluster.
    OtherCluster,
    /// A batch has no valid signature for this link, or a frame is not the one that was signed.
    Signature,
    /// A batch was received before.
    Replayed,
    /// The frame's sender is not the authenticated peer.
    Sender(Address),
    /// The frame's receiver does not run on this node.
    Receiver(Address),
    /// The roles of the peer's key do not allow this frame.
    Role(Command),
}

impl Rejection {
    /// The registry's error for it.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::Malformed | Self::Version(_) => ErrorCode::PeerProtocol,
            Self::OtherCluster => ErrorCode::PeerOtherCluster,
            Self::Signature => ErrorCode::PeerSignature,
            Self::Replayed => ErrorCode::PeerReplay,
            Self::Sender(_) | Self::Receiver(_) => ErrorCode::PeerAddress,
            Self::Role(_) => ErrorCode::PeerRole,
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("the peer sent bytes that are not part of the link protocol"),
            Self::Version(found) => {
                write!(f, "expected link protocol version {}, found {found}", hello::VERSION)
            }
            Self::OtherCluster => f.write_str("the peer belongs to another cluster"),
            Self::Signature => f.write_str("a frame has no valid signature for this link"),
            Self::Replayed => f.write_str("a batch of frames was replayed"),
            Self::Sender(sender) => {
                write!(f, "the peer sent a frame as {sender}, which its key does not own")
            }
            Self::Receiver(receiver) => {
                write!(f, "the peer sent a frame to {receiver}, which does not run on this node")
            }
            Self::Role(command) => {
                write!(f, "the roles of the peer's key do not allow this {command:?} frame")
            }
        }
    }
}

impl core::error::Error for Rejection {}
