//! The replies that a link reads.

use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(crate) struct Frame {
    pub(crate) id: u64,
    pub(crate) error: Option<Failure>,
    #[serde(default, alias = "changes", alias = "export", alias = "import")]
    pub(crate) result: Reply,
}

/// A cluster's refusal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Failure {
    pub code: u32,
    pub name: String,
    pub message: String,
    pub temporary: bool,
    pub(crate) retry_after_ms: u64,
}

/// The members of the replies to `changes`, `export` and `import`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reply {
    pub(crate) items: Vec<Changed>,
    pub(crate) cursor: Option<String>,
    pub(crate) more: bool,
    pub(crate) partial: bool,
    pub(crate) batch: Option<String>,
    pub(crate) position: Option<String>,
    pub(crate) lag: u64,
    pub(crate) gap: bool,
    pub(crate) imported: u64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Changed {
    pub(crate) room: String,
}
