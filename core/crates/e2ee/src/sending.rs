//! The options of a draft.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SendOptions {
    /// For a day, another draft for the room with this key is not sent.
    pub idempotency_key: Option<String>,
    /// The message mentions everyone. The server sees that.
    pub mention_room: bool,
    /// The id of a file that this edit removes from the server's store.
    pub removed_file: Option<String>,
    /// The id of the removed file's preview.
    pub removed_preview: Option<String>,
}
