//! An S3-compatible object store, for attachments and backups. Every request has a signed URL.
//!
//! Invariant: no error or log line has a signed URL or a credential.

mod credentials;
mod edge_store;
mod place;
pub mod removals;
mod transfer;
mod versions;

use std::io::Read as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use data_encoding::BASE64;
use jiff::Timestamp;
use md5::{Digest as _, Md5};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::CertificateDer;
use rusty_s3::Method;
pub use tigerchat_core::chat::comparison::StoredObject;
use tigerchat_core::edge::{AttachmentStore, SignedUrl, UrlValidity};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::ClusterId;
use ureq::http::{Request, Response};
use ureq::{Agent, Body};

use self::credentials::AccessKey;
pub use self::credentials::Credentials;
pub use self::edge_store::EdgeStore;
pub use self::place::{Endpoint, Location};
use super::outbound::{self, Route};
use crate::error::numbered;

/// The lifetime of the URL of this process's own request. It allows for clocks that differ.
const OWN_LIFETIME_S: u64 = 900;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The bytes of an error's response that are searched for its code.
const ERROR_MAX: u64 = 4096;
/// The bytes that are read of a marker.
const MARKER_MAX: u64 = 256;
/// The type of every stored object, so that not even a public bucket serves a page.
const STORED_TYPE: &str = "application/octet-stream";
const COPY_SOURCE: &str = "x-amz-copy-source";
const RESERVED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{}", numbered(ErrorCode::StoreSettingsInvalid, .0))]
    Settings(String),
    #[error("{}", numbered(ErrorCode::StoreFailed, .0))]
    Failed(String),
    /// Another attempt would get the same answer.
    #[error("{}", numbered(ErrorCode::StoreFailed, .0))]
    Refused(String),
    /// An object is hidden, but the store refuses to remove its versions.
    #[error("{}", numbered(ErrorCode::StoreFailed, .0))]
    VersionKept(String),
}

/// A store of attachments, as sweeps use it. Every call but `name` blocks.
pub trait Objects: std::fmt::Debug + Send + Sync {
    /// An object that is absent counts as removed.
    fn remove(&self, object: &str) -> Result<(), StoreError>;
    /// The start of an object's first line, or `None` if it is absent.
    fn first_line(&self, object: &str) -> Result<Option<String>, StoreError>;
    /// Tries to read, and in a thorough probe also to write and to remove.
    fn probe(&self, is_thorough: bool) -> Result<Probed, StoreError>;
    /// The edge and its store, for messages.
    fn name(&self) -> String;
    /// Shows the nodes that have missed a fork that it has replaced their history.
    fn mark_abandoned(&self, _history: ClusterId) -> Result<(), StoreError> {
        Ok(())
    }
    /// Renews the credentials if that is due. Returns why the last renewal has failed, if it has.
    fn renew_credentials(&self) -> Option<String> {
        None
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Probed {
    Readable,
    /// A thorough probe has succeeded.
    Usable {
        is_public: bool,
    },
}

/// The objects under one prefix of a bucket.
#[derive(Debug)]
pub struct Bucket {
    location: Location,
    /// The bucket's URL for this process, and for clients.
    own: url::Url,
    public: url::Url,
    region: String,
    credentials: Arc<Credentials>,
    agent: Agent,
    /// Whether failed requests are repeated. An edge repeats its work in a later sweep instead.
    retries: bool,
    has_answered: AtomicBool,
    /// An answer has shown that a deletion only hides an object.
    is_versioned: AtomicBool,
    /// The store refuses an upload that does not name its checksum's algorithm, as some do under Object Lock.
    wants_algorithm: AtomicBool,
}

/// Pairs that a signature covers, sorted by name.
type Signed<'a> = &'a [(&'a str, &'a str)];

/// A request of this process.
struct Call<'a> {
    method: Method,
    /// `None` for the bucket itself.
    object: Option<&'a str>,
    query: Signed<'a>,
    body: &'a [u8],
    /// The headers with the body's checksum, in place of its MD5.
    checksum: Option<Signed<'a>>,
    /// The first and the last byte to read.
    range: Option<(u64, u64)>,
    timeout: Duration,
}

impl<'a> Call<'a> {
    fn new(method: Method, object: &'a str) -> Self {
        Self {
            method,
            object: Some(object),
            query: &[],
            body: &[],
            checksum: None,
            range: None,
            timeout: REQUEST_TIMEOUT,
        }
    }
}

impl Bucket {
    /// `endpoints` are the store's own and its public one. It may read files, so it is not for an event loop.
    pub fn new(
        location: Location,
        [own, public]: [&Endpoint; 2],
        region: &str,
        credentials: Arc<Credentials>,
        authorities: Option<Vec<CertificateDer<'static>>>,
    ) -> Self {
        let agent = Route::new(own.url(), authorities).agent(REQUEST_TIMEOUT, removals::THREADS);
        let [own, public] = [own, public].map(|endpoint| endpoint.of_bucket(&location.bucket));
        Self {
            location,
            own,
            public,
            region: region.into(),
            credentials,
            agent,
            retries: false,
            has_answered: false.into(),
            is_versioned: false.into(),
            wants_algorithm: false.into(),
        }
    }

    pub fn location(&self) -> &Location {
        &self.location
    }

    fn url(&self, base: &url::Url, object: &str) -> url::Url {
        let mut url = base.clone();
        url.set_path(&[base.path(), &self.location.prefix, object].concat());
        url
    }

    fn sign(
        &self,
        method: Method,
        url: url::Url,
        validity: UrlValidity,
        [query, headers]: [Signed<'_>; 2],
    ) -> String {
        let time = Timestamp::from_second(validity.from_s.cast_signed()).unwrap_or_default();
        let AccessKey { key, secret, token, .. } = &*self.credentials.current();
        let (token, query, headers) =
            (token.as_deref().map(String::as_str), query.iter().copied(), headers.iter().copied());
        rusty_s3::signing::sign(
            &time,
            method,
            url,
            key,
            secret,
            token,
            &self.region,
            validity.seconds,
            query,
            headers,
        )
        .into()
    }

    /// The response to a request, or `None` if the store has no such object.
    fn send(&self, call: &Call<'_>) -> Result<Option<Response<Body>>, StoreError> {
        self.credentials.require_valid()?;
        let url = call.object.map_or_else(|| self.own.clone(), |object| self.url(&self.own, object));
        let validity =
            UrlValidity { from_s: Timestamp::now().as_second().cast_unsigned(), seconds: OWN_LIFETIME_S };

        // Object Lock requires a checksum, and only this one is known to every store, also for the parts of an upload.
        let md5 = matches!(call.method, Method::Put).then(|| BASE64.encode(&Md5::digest(call.body)));
        let md5 = md5.as_deref().map(|md5| ("content-md5", md5));
        let checksum = call.checksum.unwrap_or(md5.as_slice());
        let url = self.sign(call.method, url, validity, [call.query, checksum]);

        let failed =
            |cause: &dyn std::fmt::Display| self.failed(call.method, call.object.unwrap_or_default(), cause);
        let mut request =
            Request::builder().method(call.method.to_str()).uri(url).header("content-type", STORED_TYPE);
        for &(name, value) in checksum {
            request = request.header(name, value);
        }
        if let Some((first, last)) = call.range {
            request = request.header("range", format!("bytes={first}-{last}"));
        }
        let request = request.body(call.body).map_err(|error| failed(&error))?;
        let request = self.agent.configure_request(request).timeout_global(Some(call.timeout));
        let request = request.timeout_connect(Some(REQUEST_TIMEOUT)).build();
        let mut response = self.agent.run(request).map_err(|error| failed(&outbound::explained(&error)))?;
        self.has_answered.store(true, Ordering::Relaxed);
        let is_marker = response.headers().get("x-amz-delete-marker").is_some_and(|it| it == "true");
        self.is_versioned.fetch_or(is_marker, Ordering::Relaxed);
        if response.status().is_success() {
            return Ok(Some(response));
        }

        let mut text = String::new();
        let _ = response.body_mut().as_reader().take(ERROR_MAX).read_to_string(&mut text);
        let status = response.status().as_u16();
        let code = error_code(&text);
        let cause = self.describe(
            call.method,
            call.object.unwrap_or_default(),
            &format_args!("the store answered {status} {code}"),
        );
        match (status, code) {
            (404, "NoSuchKey" | "NoSuchVersion" | "NoSuchUpload") => Ok(None),
            (400, "RequestTimeout" | "BadDigest") => Err(StoreError::Failed(cause)),
            (300..=407 | 501, _) => Err(StoreError::Refused(cause)),
            _ => Err(StoreError::Failed(cause)),
        }
    }

    /// The start of an object's first line, or `None` if it is absent.
    pub fn first_line(&self, object: &str) -> Result<Option<String>, StoreError> {
        let Some(mut response) = self.send(&Call::new(Method::Get, object))? else { return Ok(None) };
        let mut start = Vec::new();
        let read = response.body_mut().as_reader().take(MARKER_MAX).read_to_end(&mut start);
        read.map_err(|error| self.failed(Method::Get, object, &error))?;
        Ok(Some(String::from_utf8_lossy(&start).lines().next().unwrap_or_default().into()))
    }

    fn failed(&self, method: Method, object: &str, cause: &dyn std::fmt::Display) -> StoreError {
        StoreError::Failed(self.describe(method, object, cause))
    }

    fn describe(&self, method: Method, object: &str, cause: &dyn std::fmt::Display) -> String {
        format!("{method} {}{object} at {}: {cause}", self.location, self.own.authority())
    }
}

/// The contents of the XML elements with this name. In a store's answers, they neither nest nor have attributes.
fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    xml.split(start.as_str()).skip(1).filter_map(|rest| Some(rest.split_once(end.as_str())?.0)).collect()
}

/// The content of the first such element, which is empty if there is none.
fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    elements(xml, name).first().copied().unwrap_or_default()
}

/// The code in an error's XML. The rest may quote the request.
fn error_code(xml: &str) -> &str {
    let code = element(xml, "Code");
    if code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()) { code } else { "" }
}

/// The header `Cache-Control` of a file. It never changes, but a browser may keep it only for the lifetime of its URL.
fn cache_control(lifetime_s: u64) -> String {
    format!("private, max-age={lifetime_s}, immutable")
}

/// The header `Content-Disposition` of a file that is saved, and never shown as a page.
pub fn content_disposition(name: &str) -> String {
    // The marks of direction would let `gpj.exe` read as `exe.jpg`.
    let is_unsafe = |it: char| {
        it.is_control()
            || matches!(it, '/' | '\\' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let name: String = name.chars().map(|it| if is_unsafe(it) { '_' } else { it }).collect();
    if name.is_empty() {
        return "attachment".into();
    }
    format!("attachment; filename*=UTF-8''{}", utf8_percent_encode(&name, RESERVED))
}

/// The algorithm is named only where that is needed, because a bucket's CORS rules must allow each header.
fn checksum_headers(sha256: &str, names_algorithm: bool) -> Vec<(&'static str, &str)> {
    let mut headers = vec![("x-amz-checksum-sha256", sha256)];
    headers.extend(names_algorithm.then_some(("x-amz-sdk-checksum-algorithm", "SHA256")));
    headers
}

impl AttachmentStore for Bucket {
    fn credentials_end_s(&self) -> Option<u64> {
        self.credentials.current().end_s
    }

    fn sign_upload(&self, object: &str, validity: UrlValidity, size: u64, sha256: &[u8; 32]) -> SignedUrl {
        let (size, sha256) = (size.to_string(), BASE64.encode(sha256));
        let mut headers = vec![("content-length", &*size), ("content-type", STORED_TYPE)];
        headers.extend(checksum_headers(&sha256, self.wants_algorithm.load(Ordering::Relaxed)));
        let url = self.sign(Method::Put, self.url(&self.public, object), validity, [&[], &headers]);
        SignedUrl {
            url,
            headers: headers[1..].iter().map(|(name, value)| (*name, (*value).into())).collect(),
        }
    }

    fn sign_copy(&self, object: &str, validity: UrlValidity, original: &str) -> Option<SignedUrl> {
        const ESCAPED: &percent_encoding::AsciiSet = &RESERVED.remove(b'/');
        let path = format!("/{}/{}{original}", self.location.bucket, self.location.prefix);
        let source = utf8_percent_encode(&path, ESCAPED).to_string();
        let url = self.sign(
            Method::Put,
            self.url(&self.public, object),
            validity,
            [&[], &[(COPY_SOURCE, &source)]],
        );
        Some(SignedUrl { url, headers: vec![(COPY_SOURCE, source)] })
    }

    fn sign_download(&self, object: &str, validity: UrlValidity, content_type: &str, name: &str) -> String {
        let query = [
            ("response-cache-control", &*cache_control(validity.seconds)),
            ("response-content-disposition", &content_disposition(name)),
            ("response-content-type", content_type),
        ];
        self.sign(Method::Get, self.url(&self.public, object), validity, [&query, &[]])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_in_its_header() {
        assert_eq!(content_disposition(""), "attachment");
        assert_eq!(
            content_disposition("../a\"; b=\r\nü\u{202e}.png"),
            "attachment; filename*=UTF-8''.._a%22%3B%20b%3D__%C3%BC_.png"
        );
    }

    #[test]
    fn only_the_code_of_an_error_is_shown() {
        assert_eq!(error_code("<Error><Code>NoSuchBucket</Code><Key>k</Key></Error>"), "NoSuchBucket");
        assert_eq!(error_code("<Code>\x1b[2J</Code>"), "");
        assert_eq!(error_code("<html>"), "");
    }
}
