//! Why a link ended, or never opened.

use std::io;

use tigerchat_core::errors::ErrorCode;
use tigerchat_core::link::Rejection;

use crate::crypto::signing::PublicKey;

#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer closed the connection")]
    Closed,
    #[error("no answer within timeouts.link_connect")]
    ConnectTimeout,
    #[error("nothing was received for timeouts.link_silent")]
    Silent,
    #[error("a newer link to the same node replaces it")]
    Replaced,
    #[error("its keys or roles are no longer in the configuration")]
    Revoked,
    #[error("{0}")]
    Rejected(#[from] Rejection),
    #[error("the peer's key {0} is not listed under [nodes]")]
    UnknownKey(Box<PublicKey>),
    #[error("the peer does not accept this node's key: add the key under [nodes] there and send SIGHUP")]
    Distrusted,
    /// Unlike [`Self::Distrusted`], this is known to come from a trusted node.
    #[error("the cluster has withdrawn this key: it was rotated, or its owner was removed")]
    Withdrawn,
    #[error("expected node {expected} at this address, found node {found}")]
    WrongNode { expected: String, found: String },
    #[error("expected TLS 1.3 with an Ed25519 certificate: {0}")]
    Tls(rustls::Error),
    #[error("plain peer links are accepted from loopback addresses only")]
    NotLoopback,
    #[error("the peer did not finish its handshake within timeouts.link_connect")]
    HandshakeTimeout,
    #[error("too many connections are waiting for their handshake")]
    TooManyHandshakes,
    /// The numbered refusal of a node's control service.
    #[error("{0}")]
    Refused(String),
}

impl LinkError {
    /// The error's number if one side rejected the other, and `None` if the connection merely ended.
    pub fn rejection(&self) -> Option<ErrorCode> {
        Some(match self {
            Self::Io(_)
            | Self::Closed
            | Self::ConnectTimeout
            | Self::Silent
            | Self::Replaced
            | Self::Refused(_)
            | Self::Revoked => {
                return None;
            }
            Self::Rejected(rejection) => rejection.code(),
            Self::UnknownKey(_) => ErrorCode::PeerKeyUnknown,
            Self::Distrusted | Self::Withdrawn => ErrorCode::PeerDistrustsUs,
            Self::WrongNode { .. } => ErrorCode::PeerAddress,
            Self::Tls(_) => ErrorCode::PeerProtocol,
            Self::NotLoopback => ErrorCode::PeerNotLoopback,
            Self::HandshakeTimeout | Self::TooManyHandshakes => ErrorCode::PeerHandshake,
        })
    }

    /// Whether a node runs at the address, but one side does not accept the other's key.
    pub fn is_about_keys(&self) -> bool {
        matches!(self, Self::UnknownKey(_) | Self::Distrusted | Self::Withdrawn)
    }

    /// Whether the host answered that nothing listens on the port.
    pub(crate) fn is_refused_connection(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}
