//! Search, which is a request to the edge of the client's connection.

use std::time::Duration;

use serde::Deserialize;
use tigerchat_protocol::client::json;

use super::{ATTEMPTS_MAX, RETRY_PAUSE, detached, failed};
use crate::params::Params;
use crate::{Client, Commands, Error, ErrorCode, Failure, Json, Result, ServerError, State};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The attempts while the connection replaces an expired token.
const RENEWAL_ATTEMPTS_MAX: u32 = 8;

/// A page of a search. By default it has the 20 most relevant messages of all rooms.
#[derive(Clone, Debug)]
#[must_use]
pub struct SearchQuery(Params);

impl SearchQuery {
    /// Words, `"phrases"` and `prefixes*`. If `query` is empty, all messages that pass the filters match.
    pub fn new(query: &str) -> Self {
        Self(Params::default().with("query", query).with("offsets", "utf-8"))
    }

    /// Leaves out the messages with any of these words, `"phrases"` and `prefixes*`.
    pub fn exclude(self, words: &str) -> Self {
        Self(self.0.with("exclude", words))
    }

    /// Only messages with files.
    pub fn with_attachments(self) -> Self {
        Self(self.0.with("has_attachments", &true))
    }

    /// Only in these rooms.
    pub fn rooms(self, rooms: &[&str]) -> Self {
        Self(self.0.with("rooms", rooms))
    }

    /// Only by these authors.
    pub fn users(self, users: &[&str]) -> Self {
        Self(self.0.with("users", users))
    }

    /// Only from this time on, in Unix milliseconds.
    pub fn since_time(self, time: u64) -> Self {
        Self(self.0.with("since_time", &time))
    }

    /// Only before this time, in Unix milliseconds.
    pub fn until_time(self, time: u64) -> Self {
        Self(self.0.with("until_time", &time))
    }

    /// By date, the newest first.
    pub fn newest_first(self) -> Self {
        Self(self.0.with("order", "newest"))
    }

    /// By date, the oldest first.
    pub fn oldest_first(self) -> Self {
        Self(self.0.with("order", "oldest"))
    }

    /// The most hits, up to 100.
    pub fn limit(self, hits: u32) -> Self {
        Self(self.0.with("limit", &hits))
    }

    /// Continues after a page of the same query.
    pub fn cursor(self, cursor: &str) -> Self {
        Self(self.0.with("cursor", cursor))
    }
}

/// The result of [`Client::search`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SearchPage {
    /// The messages, in the query's order.
    pub hits: Vec<SearchHit>,
    /// `None` on the last page.
    pub cursor: Option<String>,
    /// A shard does not answer, so hits may be missing.
    #[serde(default)]
    pub partial: bool,
}

/// A message that matches.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SearchHit {
    /// Its room.
    pub room: String,
    /// That room's epoch.
    #[serde(deserialize_with = "json::number")]
    pub epoch: u64,
    /// Its position in the room.
    #[serde(deserialize_with = "json::number")]
    pub seq: u64,
    /// Its author.
    pub user: String,
    /// The time of its commit, in Unix nanoseconds.
    #[serde(deserialize_with = "json::number")]
    pub time: u64,
    /// The message that it replies to.
    #[serde(default, deserialize_with = "json::optional_number")]
    pub parent: Option<u64>,
    /// Its latest body.
    pub body: Json,
    /// The text that was searched. Never insert it as markup.
    pub text: String,
    /// The matches in `text`.
    pub highlights: Vec<Highlight>,
}

/// A match, as `text[start..end]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Highlight {
    /// Its first byte.
    pub start: usize,
    /// The byte after its last.
    pub end: usize,
}

impl Client {
    /// Reads a page of the messages that match and that the user may read. It fails with `unsupported` if the server has
    /// no search service.
    pub async fn search(&self, query: SearchQuery) -> Result<SearchPage> {
        let (body, mut attempts) = (serde_json::to_string(&query.0)?, 0);
        loop {
            // Unlike `connected`, a call has the client's timeout.
            if !matches!(*self.state().borrow(), State::Connected(_)) {
                self.ping().await?;
            }
            let error = match self.search_once(body.clone()).await {
                Ok(page) => return Ok(page),
                Err(error) => error,
            };
            let most = match (error.server_error(), &error) {
                (Some(refusal), _) if refusal.kind() == Some(ErrorCode::TokenExpired) => RENEWAL_ATTEMPTS_MAX,
                (Some(ServerError { temporary: true, .. }), _) | (_, Error::Http(_)) => ATTEMPTS_MAX,
                _ => 1,
            };
            let asked = Duration::from_millis(error.server_error().map_or(0, |it| it.retry_after_ms));
            let pause = asked.max(RETRY_PAUSE * (1 << attempts));
            attempts += 1;
            if attempts >= most {
                return Err(error);
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn search_once(&self, body: String) -> Result<SearchPage> {
        #[derive(Deserialize)]
        struct Refusal {
            error: ServerError,
        }
        let (edge, access) = (self.connected().await?.edge, &self.shared().access);
        let request = access.agent.post(access.edges[edge].url("http", "/v1/search"));
        let mut request = request.header("Authorization", format!("Bearer {}", access.tokens().current));
        if let Some(user) = &access.acting_as {
            request = request
                .header("TigerChat-As", String::from_iter(user.bytes().map(|it| format!("%{it:02X}"))));
        }
        let request =
            request.content_type("application/json").config().timeout_global(Some(REQUEST_TIMEOUT)).build();
        let (status, text) = detached(move |_| {
            let mut response = request.send(body).map_err(failed)?;
            Ok((response.status(), response.body_mut().read_to_string().map_err(failed)?))
        })
        .await?;
        match serde_json::from_str(&text) {
            _ if status.is_success() => Ok(serde_json::from_str(&text)?),
            Ok(Refusal { error }) => Err(Failure::of(error, false).into()),
            Err(_) if status == 404 => Err(Failure::from(ErrorCode::Unsupported).into()),
            Err(_) => Err(Error::Http(format!("the edge answered the search with status {status}"))),
        }
    }
}
