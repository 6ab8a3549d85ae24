//! The errors of the host.

use crate::Failure;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server or the device has refused, with a numbered error.
    #[error(transparent)]
    Refused(#[from] Failure),
    #[error(transparent)]
    Client(#[from] tigerchat_client::Error),
    #[error("the store has failed: {0}")]
    Store(#[from] rusqlite::Error),
    #[error("cannot create the store: {0}")]
    File(#[from] std::io::Error),
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error(
        "the device has stopped, because its client was closed or its store has failed; `close` gives the cause"
    )]
    Closed,
}
