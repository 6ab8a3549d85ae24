//! Key sets that an issuer publishes at a URL (RFC 7517), each fetched by a thread of its own.
//!
//! Invariant: the event loop only reads the cache and asks for a fetch. However often it asks, a URL is fetched at most once
//! per [`PAUSE`]. A failed fetch keeps the cached keys.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::str::FromStr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tigerchat_core::wire::entry::Digest;
use ureq::Agent;

use super::Key;
use super::key_file::{self, Cause, KeyFileError};
use crate::net::outbound::{self, Url};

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

/// An `https` URL, or an `http` one on loopback, without credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwksUrl(Url);

impl FromStr for JwksUrl {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.parse().ok().filter(Url::is_private).map(Self).ok_or(())
    }
}

impl JwksUrl {
    /// Without the query, for logs.
    fn shown(&self) -> String {
        format!("{:?}", self.0)
    }
}

/// Where a key set comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub url: JwksUrl,
    pub refresh: Duration,
    /// Replaces the public authorities, unless it is empty.
    pub authorities: Vec<CertificateDer<'static>>,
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

#[derive(Debug, Default)]
struct Cache {
    keys: Arc<[Key]>,
    /// When the last successful fetch began.
    fetched: Option<Instant>,
    /// Digests of key ids that tokens have named in vain, and when each was first seen.
    unknown: VecDeque<(Digest, Instant)>,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("{0}")]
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
    pub(super) fn new(source: Source) -> Self {
        let (requests, receiver) = mpsc::sync_channel(1);
        Self { source, cache: Mutex::default(), requests, receiver: Mutex::new(Some(receiver)) }
    }

    /// Starts fetching, unless it has been started.
    pub(super) fn start(self: &Arc<Self>) -> io::Result<()> {
        let Some(requests) = self.receiver.lock().expect("nothing panics with the lock").take() else {
            return Ok(());
        };
        let (set, source) = (Arc::downgrade(self), self.source.clone());
        std::thread::Builder::new()
            .name("jwks".into())
            .spawn(move || keep_current(&set, &source, &requests))
            .map(drop)
    }

    pub(super) fn keys(&self) -> Arc<[Key]> {
        Arc::clone(&self.cache().keys)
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
    let (agent, url, mut retry) =
        (outbound::agent(&source.authorities, TIMEOUT, 0), source.url.shown(), PAUSE);
    loop {
        let began = Instant::now();
        let result = fetch(&agent, &source.url);
        let Some(set) = set.upgrade() else { return };
        let wait = match result {
            Ok(keys) => {
                let (count, mut cache) = (keys.len(), set.cache());
                let is_same = cache.keys.iter().map(|key| &key.kid).eq(keys.iter().map(|key| &key.kid));
                let is_news = !is_same || cache.fetched.is_none() || retry > PAUSE;
                (cache.keys, cache.fetched, retry) = (keys.into(), Some(began), PAUSE);
                drop(cache);
                match (is_news, count) {
                    (true, 0) => {
                        tracing::warn!(url, "the issuer has no signing key for EdDSA, ES256 or RS256");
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
                }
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

fn fetch(agent: &Agent, url: &JwksUrl) -> Result<Vec<Key>, FetchError> {
    let mut response = agent.get(url.0.uri()).call()?;
    if response.status() != 200 {
        return Err(FetchError::Status(response.status().as_u16()));
    }
    parse(&response.body_mut().with_config().limit(BYTES_MAX).read_to_vec()?)
}

/// Keys of other kinds are skipped, as RFC 7517 asks.
fn parse(bytes: &[u8]) -> Result<Vec<Key>, FetchError> {
    let set: Value = serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
        .unwrap_or_default();
    let keys: Vec<Key> =
        set["keys"].as_array().ok_or(FetchError::NotKeySet)?.iter().filter_map(signing_key).collect();
    if keys.len() > KEYS_MAX { Err(FetchError::TooManyKeys(keys.len())) } else { Ok(keys) }
}

/// The type of a key pins its algorithm. A published secret or private key proves nothing, and is skipped.
fn signing_key(jwk: &Value) -> Option<Key> {
    let (algorithm, names) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
        ("OKP", Some("Ed25519")) => (Algorithm::EdDSA, ["EdDSA", "Ed25519"]),
        ("EC", Some("P-256")) => (Algorithm::ES256, ["ES256"; 2]),
        ("RSA", _) => (Algorithm::RS256, ["RS256"; 2]),
        _ => return None,
    };
    let verifies = jwk["key_ops"].as_array().is_none_or(|operations| operations.contains(&json!("verify")));
    let is_usable = verifies
        && jwk["d"].is_null()
        && jwk["use"].as_str().is_none_or(|purpose| purpose == "sig")
        && jwk["alg"].as_str().is_none_or(|name| names.contains(&name));
    let material = ["kty", "crv", "x", "y", "n", "e"]
        .into_iter()
        .filter_map(|name| Some((name, jwk.get(name)?.clone())));
    let parsed: Jwk = serde_json::from_value(material.collect()).ok().filter(|_| is_usable)?;
    Some(Key {
        algorithm,
        kid: jwk["kid"].as_str().map(Into::into),
        verifying: DecodingKey::from_jwk(&parsed).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_limited_to_loopback() {
        for url in
            ["https://id.example/keys?p=1", "http://127.0.0.1:81/", "http://[::1]/k", "http://localhost/k"]
        {
            assert!(url.parse::<JwksUrl>().is_ok(), "{url}");
        }
        for url in [
            "http://id.example/",
            "http://localhost.example/",
            "https://a:b@id.example/",
            "id.example",
            "/keys",
        ] {
            assert!(url.parse::<JwksUrl>().is_err(), "{url}");
        }
    }

    #[test]
    fn only_public_signing_keys_of_a_set_are_used() {
        let rsa = |extra: &str| format!(r#"{{"kty":"RSA","n":"AQAB","e":"AQAB",{extra}}}"#);
        let unfit =
            [r#""use":"enc""#, r#""alg":"PS256""#, r#""d":"AQAB""#, r#""key_ops":["encrypt"]"#].map(rsa);
        let set = format!(
            r#"{{"keys":[{},{{"kty":"oct","k":"AQAB"}},7,{}]}}"#,
            unfit.join(","),
            rsa(r#""kid":"a""#)
        );
        let keys = parse(set.as_bytes()).unwrap();
        assert_eq!(keys.iter().map(|key| key.kid.as_deref()).collect::<Vec<_>>(), [Some("a")]);
        assert!(matches!(parse(br#"{"issuer":"x"}"#), Err(FetchError::NotKeySet)));
    }
}
