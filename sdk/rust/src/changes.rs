//! The change stream of a tenant.

use serde::Deserialize;
use tigerchat_protocol::client::json;

use crate::params::Params;
use crate::{Commands, Entry, Result};

/// How long the server holds a request for news. It is well within the time of an attempt.
const WAIT_MS: u32 = 5_000;

/// A reader of the change stream, from [`Commands::changes`].
#[derive(Debug)]
#[must_use]
pub struct Changes<'a, C: ?Sized> {
    commands: &'a C,
    params: Params,
}

impl<'a, C: Commands + ?Sized> Changes<'a, C> {
    pub(crate) fn new(commands: &'a C, after: &str) -> Self {
        Self { commands, params: Params::default().with("after", after) }
    }

    /// Only the rooms whose names begin with this.
    pub fn prefix(self, prefix: &str) -> Self {
        Self { params: self.params.with("prefix", prefix), ..self }
    }

    /// Lists the heads of global rooms in place of entries. It needs the feature `global`.
    pub fn global(self) -> Self {
        Self { params: self.params.with("global", &true), ..self }
    }

    /// The most items of a page: 500 by default, and at most 1,000.
    pub fn limit(self, limit: u32) -> Self {
        Self { params: self.params.with("limit", &limit), ..self }
    }

    /// The next page. Once the reader has caught up, this waits a few seconds for news, and the page may be empty.
    /// After an error or a cancellation, the next call continues at the same position.
    pub async fn next_page(&mut self) -> Result<ChangePage> {
        let page: ChangePage = self.commands.call("changes", &self.params).await?;
        let wait_ms = if page.more { 0 } else { WAIT_MS };
        self.params = std::mem::take(&mut self.params).with("after", &page.cursor).with("wait_ms", &wait_ms);
        Ok(page)
    }
}

/// A page of the change stream.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct ChangePage {
    /// In order within each room.
    pub items: Vec<ChangeItem>,
    /// The position after the items. Store it together with their effects.
    pub cursor: String,
    /// Further items may be there already.
    pub more: bool,
    /// A shard has not answered. Its items come in a later page.
    #[serde(default)]
    pub partial: bool,
}

/// An item of the change stream. It has one of `event`, `gap`, `trimmed`, `deleted` and `head`.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct ChangeItem {
    /// The room's name.
    pub room: String,
    /// The room's incarnation.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// The room's next entry.
    pub event: Option<Entry>,
    /// Retention has removed entries before they were read.
    pub gap: Option<Removal>,
    /// Retention has removed entries that were read.
    pub trimmed: Option<Removal>,
    /// The room is gone.
    #[serde(default)]
    pub deleted: bool,
    /// With [`Changes::global`], the room's last entry.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub head: Option<u64>,
}

/// Asks a consumer to drop a room's oldest entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Removal {
    /// The oldest entry that is left.
    #[serde(deserialize_with = "json::number")]
    pub first: u64,
}
