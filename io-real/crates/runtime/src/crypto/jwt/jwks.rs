//! Key sets that an issuer publishes at a URL (RFC 7517), each fetched by a thread of its own.
//!
//! Invariant: the event loop only reads the cache and asks for a fetch. However often it asks, a URL is fetched at most once
//! per [`PAUSE`]. A failed fetch keeps the cached keys.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tigerchat_core::wire::entry::Digest;
use ureq::Agent;

use super::Key;
use super::key_file::{self, Cause, KeyFileError};
use crate::channel::{self, Receiver, RecvTimeoutError, SyncSender};
use crate::net::outbound::{self, Route, Url};
use crate::thread;

/// The shortest time between two fetches of one URL.
const PAUSE: Duration = Duration::from_secs(3);
/// The longest time between two attempts while they fail.
const RETRY_MAX: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long cached keys are trusted while every fetch fails.
const STALE_MAX: Duration = Duration::from_secs(2 * 86_400);
const BYTES_MAX: u64 = 256 * 1024;
const KEYS_MAX: usize = 64;
/// Unknown key ids that are remembered.
const UNKNOWN_MAX: usize = 256;

static VERSION: AtomicU64 = AtomicU64::new(0);

/// A number that rises after the keys of any set have changed.
pub fn version() -> u64 {
    VERSION.load(Ordering::SeqCst)
}

/// Where a key set comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub route: Route,
    pub refresh: Duration,
}

pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, KeyFileError> {
    let (text, _) = key_file::read_text(path)?;
    let all = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| Cause::NoCertificate.of(path))
}

/// The cached keys of one source. Its thread ends when it is dropped.
#[derive(Debug)]
pub(crate) struct KeySet {
    pub(super) source: Source,
    cache: Mutex<Cache>,
    requests: SyncSender<()>,
    /// Until the thread starts.
    receiver: Mutex<Option<Receiver<()>>>,
}

#[derive(Clone, Debug, Default)]
struct Cache {
    /// Why the last fetch failed, if it did.
    failure: Option<String>,
    keys: Arc<[Key]>,
    /// When the last successful fetch began.
    fetched: Option<Instant>,
    /// Digests of key ids that tokens have named in vain, and when each was first seen.
    unknown: VecDeque<(Digest, Instant)>,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{}", outbound::explained(.0))]
    Http(#[from] ureq::Error),
    #[error("expected status 200, found {0} (redirects are not followed)")]
    Status(u16),
    #[error(
        "expected a JSON object with a list `keys`: use the `jwks_uri` of the issuer's discovery document"
    )]
    NotKeySet,
    #[error("expected at most {KEYS_MAX} signing keys, found {0}")]
    TooManyKeys(usize),
}

impl KeySet {
    /// It begins with the keys of `former`, which must have the same route.
    pub(super) fn new(source: Source, former: Option<&Self>) -> Self {
        let cache = Mutex::new(former.map(|set| set.cache().clone()).unwrap_or_default());
        let (requests, receiver) = channel::bounded(1);
        Self { source, cache, requests, receiver: Mutex::new(Some(receiver)) }
    }

    /// Starts fetching, unless it has been started.
    pub(super) fn start(self: &Arc<Self>) -> io::Result<()> {
        let Some(requests) = self.receiver.lock().expect("nothing panics with the lock").take() else {
            return Ok(());
        };
        let (set, source) = (Arc::downgrade(self), self.source.clone());
        thread::spawn_named("jwks", move || keep_current(&set, &source, &requests)).map(drop)
    }

    pub(super) fn keys(&self) -> Arc<[Key]> {
        Arc::clone(&self.cache().keys)
    }

    /// Whether it has had no answer yet, so that any key may still appear.
    pub(super) fn is_unknown(&self) -> bool {
        self.cache().fetched.is_none()
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.cache().failure.clone()
    }

    /// Asks for a fetch, because no key verified a token. Returns whether the token's key may still appear: no fetch has
    /// succeeded since its id was first seen.
    pub(super) fn look_for(&self, kid: Option<&str>) -> bool {
        let mut cache = self.cache();
        let _ = self.requests.try_send(());
        let Some((kid, fetched)) = kid.zip(cache.fetched) else { return cache.fetched.is_none() };
        if cache.keys.iter().any(|key| key.kid.as_deref() == Some(kid)) {
            return false;
        }
        let digest = Digest::of(kid.as_bytes());
        if let Some((_, seen)) = cache.unknown.iter().find(|(other, _)| *other == digest) {
            return fetched < *seen;
        }
        if cache.unknown.len() == UNKNOWN_MAX {
            cache.unknown.pop_front();
        }
        cache.unknown.push_back((digest, Instant::now()));
        true
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().expect("nothing panics with the lock")
    }
}

fn keep_current(set: &Weak<KeySet>, source: &Source, requests: &Receiver<()>) {
    let (agent, url, mut retry) = (source.route.agent(TIMEOUT, 0), format!("{:?}", source.route), PAUSE);
    loop {
        let began = Instant::now();
        let result = fetch(&agent, &source.route.url);
        let Some(set) = set.upgrade() else { return };
        let wait = match result {
            Ok(keys) => {
                let (count, mut cache) = (keys.len(), set.cache());
                let is_same = cache.fetched.is_some() && *cache.keys == *keys;
                let is_news = cache.failure.take().is_some() || !is_same;
                (cache.keys, cache.fetched, retry) = (keys.into(), Some(began), PAUSE);
                VERSION.fetch_add((!is_same).into(), Ordering::SeqCst);
                drop(cache);
                match (is_news, count) {
                    (true, 0) => {
                        tracing::warn!(url, "the issuer has no signing key for a supported algorithm");
                    }
                    (true, _) => tracing::info!(url, keys = count, "fetched the issuer's keys"),
                    (false, _) => {}
                }
                source.refresh
            }
            Err(error) => {
                tracing::warn!(url, "cannot fetch the issuer's keys: {error}");
                let mut cache = set.cache();
                if cache.fetched.take_if(|at| at.elapsed() > STALE_MAX).is_some() {
                    cache.keys = Arc::default();
                    VERSION.fetch_add(1, Ordering::SeqCst);
                }
                cache.failure = Some(error.to_string());
                retry = RETRY_MAX.min(2 * retry);
                source.refresh.min(retry / 2)
            }
        };
        drop(set);
        std::thread::sleep(PAUSE);
        if requests.recv_timeout(wait.saturating_sub(PAUSE)) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

fn fetch(agent: &Agent, url: &Url) -> Result<Vec<Key>, FetchError> {
    let mut response = agent.get(url.uri()).call()?;
    if response.status() != 200 {
        return Err(FetchError::Status(response.status().as_u16()));
    }
    let body = response.body_mut().with_config().limit(BYTES_MAX).read_to_vec()?;
    let keys = Key::all_in(&body).ok_or(FetchError::NotKeySet)?;
    if keys.len() > KEYS_MAX { Err(FetchError::TooManyKeys(keys.len())) } else { Ok(keys) }
}
