//! The errors of this crate.

use crate::{Cause, ErrorCode, Failure, ServerError};

/// The result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A command, a subscription or the whole client failed. See [`Error::code`].
    #[error(transparent)]
    Failed(#[from] Failure),
    /// No edge accepted a connection in time. The cause is that of the last attempt.
    #[error("cannot connect: {0}")]
    Unreachable(Cause),
    /// A value cannot be written as JSON, or a reply does not have the expected form.
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The address of an edge is invalid. It is not quoted, in case it holds a secret.
    #[error("expected an edge's address such as wss://chat.example.com, but {0}")]
    Address(&'static str),
    /// The certificates to trust cannot be used.
    #[error("expected PEM certificates of the authorities to trust, but {0}")]
    Certificates(String),
    /// An HTTP request got no reply of the protocol. It may have taken effect.
    #[error("the HTTP request failed: {0}")]
    Http(String),
    /// The operating system has no random numbers for keys.
    #[error("cannot get random numbers: {0}")]
    Entropy(getrandom::Error),
    /// No deletion of the user was started, or its result has expired.
    #[error("no deletion of this user is known")]
    NoDeletion,
    /// A file is not the one that its message describes.
    #[error("the file does not have the size and digest that its message gives")]
    AttachmentMismatch,
}

impl Error {
    /// The server's error, with its details.
    #[must_use]
    pub fn server_error(&self) -> Option<&ServerError> {
        match self {
            Self::Failed(failure) => failure.server_error(),
            Self::Unreachable(Cause::Server(error)) => Some(error),
            _ => None,
        }
    }

    /// The registry's name for the server's error, to `match` on.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        self.server_error()?.kind()
    }
}
