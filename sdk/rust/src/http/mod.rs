//! A client's requests over HTTP: file transfers and search.

mod file_cache;
mod files;
mod search;

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::sync::oneshot;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use self::file_cache::FileCache;
pub use self::files::NewFile;
pub use self::search::{Highlight, SearchHit, SearchPage, SearchQuery};
use crate::edge::{self, Edge};
use crate::{Error, Failure, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// It also ends the thread of a cancelled transfer whose peer has stalled.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);
const ATTEMPTS_MAX: u32 = 3;
/// The pause after the first failed attempt. It doubles with each.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What requests need of a client's options and connection.
pub(crate) struct Access {
    agent: Agent,
    edges: Vec<Edge>,
    acting_as: Option<String>,
    tokens: Mutex<Tokens>,
    files: Mutex<FileCache>,
}

#[derive(Default)]
struct Tokens {
    /// That of the connection, while there is one.
    current: String,
    /// That of a `refresh` which the edge has not accepted.
    offered: Option<String>,
}

impl Access {
    pub(crate) fn new(edges: &[Edge], authorities: Option<&[u8]>, acting_as: Option<String>) -> Result<Self> {
        let agent = agent(authorities.map_or(Ok(RootCerts::WebPki), roots)?, TRANSFER_TIMEOUT);
        Ok(Self { agent, edges: edges.into(), acting_as, tokens: Mutex::default(), files: Mutex::default() })
    }

    /// Without a connection, the session logs in with this token. With one, it sends `refresh`.
    pub(crate) fn on_token(&self, token: &str, is_connected: bool) {
        let mut tokens = self.tokens();
        if is_connected {
            tokens.offered = Some(token.into());
        } else {
            *tokens = Tokens { current: token.into(), offered: None };
        }
    }

    pub(crate) fn on_frame(&self, frame: &str) {
        #[derive(Deserialize)]
        struct Reply {
            refresh: Option<IgnoredAny>,
        }
        let is_accepted =
            |_: &mut String| serde_json::from_str(frame).is_ok_and(|it: Reply| it.refresh.is_some());
        let mut tokens = self.tokens();
        if let Some(token) = tokens.offered.take_if(is_accepted) {
            tokens.current = token;
        }
    }

    pub(crate) fn files(&self) -> MutexGuard<'_, FileCache> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

pub(crate) fn roots(pem: &[u8]) -> Result<RootCerts> {
    Ok(edge::certificates(pem)?.into_iter().map(|der| Certificate::from_der(&der).to_owned()).into())
}

/// It uses no proxy, and follows no redirect.
pub(crate) fn agent(roots: RootCerts, timeout: Duration) -> Agent {
    let tls =
        TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(edge::provider()).build();
    let config = Agent::config_builder().tls_config(tls).timeout_global(Some(timeout));
    let config = config.timeout_connect(Some(CONNECT_TIMEOUT));
    config.proxy(None).max_redirects(0).http_status_as_error(false).build().into()
}

/// It never quotes a URL, whose signature grants access.
fn failed(error: ureq::Error) -> Error {
    Error::Http(match error {
        ureq::Error::BadUri(_) => "the URL is invalid".into(),
        error => error.to_string(),
    })
}

/// Runs blocking work on a thread of its own, which cannot delay the runtime's shutdown. The work's argument returns
/// true once the future is dropped.
async fn detached<T: Send + 'static>(
    work: impl FnOnce(&dyn Fn() -> bool) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (done, outcome) = oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || {
        let result = work(&|| done.is_closed());
        drop(done.send(result));
    });
    thread.map_err(|error| Error::Http(format!("cannot start a thread: {error}")))?;
    outcome.await.map_err(|_| Failure::Closed)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_token_is_used_only_once_the_edge_has_accepted_it() {
        let access = Access::new(&[], None, None).unwrap();
        access.on_token("first", false);
        access.on_token("refused", true);
        access.on_frame(r#"{"id":2,"error":{"code":10005}}"#);
        access.on_frame(r#"{"push":{"event":{"body":{"refresh":{}}}}}"#);
        assert_eq!(access.tokens().current, "first");
        access.on_token("second", true);
        access.on_frame(r#"{"id":3,"refresh":{"user":"ada"}}"#);
        assert_eq!(access.tokens().current, "second");
    }
}
