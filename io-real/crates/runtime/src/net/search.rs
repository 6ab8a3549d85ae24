//! The requests that an edge passes on to the search service.

use std::time::Duration;

use ureq::Agent;
use ureq::http::Request;

use super::outbound::{self, Route};

/// The requests of one edge that are in flight at once. One tenant has at most half of them.
pub const REQUESTS_MAX: usize = 32;
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// A page has up to 100 messages, each with its text and its highlights.
const RESPONSE_MAX: u64 = 32 << 20;

#[derive(Clone, Debug)]
pub struct Search {
    url: String,
    agent: Agent,
}

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error("{}", outbound::explained(.0))]
    Http(#[from] ureq::Error),
    #[error("expected an answer of tigerchat-search, found the status {0} without JSON")]
    Foreign(u16),
}

impl Search {
    /// `route` has the service's base URL.
    pub fn new(route: &Route) -> Self {
        let url = format!("{}/v1/search", route.url.uri().to_string().trim_end_matches('/'));
        Self { url, agent: route.agent(TIMEOUT, REQUESTS_MAX) }
    }

    /// It blocks. Returns the JSON of a result, or that of an error as the second case.
    pub fn ask(
        &self,
        headers: ureq::http::HeaderMap,
        body: &[u8],
    ) -> Result<Result<Vec<u8>, Vec<u8>>, SearchError> {
        let mut request = Request::post(&self.url).body(body).map_err(ureq::Error::from)?;
        *request.headers_mut() = headers;
        let mut response = self.agent.run(request)?;
        if response.body().mime_type() != Some("application/json") {
            return Err(SearchError::Foreign(response.status().as_u16()));
        }
        let json = response.body_mut().with_config().limit(RESPONSE_MAX).read_to_vec()?;
        Ok(if response.status().is_success() { Ok(json) } else { Err(json) })
    }
}
