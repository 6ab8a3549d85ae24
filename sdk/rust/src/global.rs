//! The results that only global rooms have.

use serde::Deserialize;
use tigerchat_protocol::client::json;

/// Another region of a global room.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    /// Its name.
    pub region: String,
    /// The entries of this copy that it is not known to have.
    #[serde(default, deserialize_with = "json::number")]
    pub lag: u64,
    /// The age of the oldest of them.
    #[serde(default, deserialize_with = "json::number")]
    pub lag_ms: u64,
    /// It has been removed from the room.
    #[serde(default)]
    pub detached: bool,
}

/// The result of `export`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// What the peer imports, if there is anything. It contains users' messages.
    pub batch: Option<String>,
    /// The peer's position after the import. A batch without entries has none.
    pub position: Option<String>,
    /// Another batch follows.
    #[serde(default)]
    pub more: bool,
    /// The entries that are not confirmed.
    #[serde(default, deserialize_with = "json::number")]
    pub lag: u64,
    /// Entries have expired that the peer lacks.
    #[serde(default)]
    pub gap: bool,
}

/// The result of `import`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Imported {
    /// Where the next export continues.
    pub position: String,
    /// The number of entries that were added.
    pub imported: u32,
}
