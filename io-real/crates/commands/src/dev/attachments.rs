//! The attachments of a development cluster: files in a folder, behind signed URLs of its own port.

use std::io::{self, ErrorKind, Write as _};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::extract::Request;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, RANGE,
};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use data_encoding::BASE64URL_NOPAD;
use ring::hmac;
use tigerchat_core::edge::{AttachmentLimits, AttachmentStore, Attachments, SignedUrl, UrlValidity};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::entry::Digest;
use tigerchat_node::edge_options::EdgeOptions;
use tigerchat_runtime::crypto::entropy;
use tigerchat_runtime::disk;
use tigerchat_runtime::error::numbered;
use tigerchat_runtime::net::objects::{Objects, Probed, StoreError, content_disposition};

const PATH: &str = "/dev/files/";
/// The grant of a copy has this in place of a size, and the original in place of a digest.
const COPY: &str = "copy";
const SWEEP: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Folder {
    path: PathBuf,
    address: SocketAddr,
    key: hmac::Key,
}

/// Gives the edge a store in `folder`, and returns its routes.
pub(super) fn configure(options: &mut EdgeOptions, folder: &Path, address: SocketAddr) -> Router {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &entropy::<32>());
    let store = Arc::new(Folder { path: folder.join("attachments"), address, key });
    let mut settings = Attachments::new(Arc::clone(&store) as _);
    (settings.sweep, settings.tenants) = (SWEEP, vec![(TenantId(1), AttachmentLimits::default())]);
    options.attachments = Some((settings, Arc::clone(&store) as _));
    Router::new().route("/dev/files/{*grant}", any(move |request| serve(store, request)))
}

impl Folder {
    /// A URL has the lines of its grant, and their signature: the method, the end, the object and two details.
    fn sign(&self, method: &str, validity: UrlValidity, object: &str, [first, second]: [&str; 2]) -> String {
        let grant = format!("{method}\n{}\n{object}\n{first}\n{second}", validity.from_s + validity.seconds);
        let tag = BASE64URL_NOPAD.encode(hmac::sign(&self.key, grant.as_bytes()).as_ref());
        format!("http://{}{PATH}{}.{tag}", self.address, BASE64URL_NOPAD.encode(grant.as_bytes()))
    }

    /// The object and the details of a request that its URL allows now.
    fn granted(&self, request: &Request) -> Option<[String; 3]> {
        let (grant, tag) = request.uri().path().strip_prefix(PATH)?.split_once('.')?;
        let [grant, tag] =
            [grant, tag].map(|text| BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default());
        hmac::verify(&self.key, &grant, &tag).ok()?;
        let mut lines = str::from_utf8(&grant).ok()?.split('\n');
        let (method, end) = (lines.next()?, UNIX_EPOCH + Duration::from_secs(lines.next()?.parse().ok()?));
        let is_allowed = request.method() == method && SystemTime::now() <= end;
        is_allowed.then(|| [(); 3].map(|()| lines.next().unwrap_or_default().to_owned()))
    }

    fn file(&self, object: &str) -> PathBuf {
        self.path.join(object.replace('/', "-"))
    }

    fn write(&self, object: &str, bytes: &[u8]) -> io::Result<()> {
        disk::create_private_folder(&self.path)?;
        let (mut draft, path) = (tempfile::NamedTempFile::new_in(&self.path)?, self.file(object));
        draft.write_all(bytes)?;
        draft.persist(&path)?.sync_all()?;
        disk::flush_folder_of(&path)
    }
}

impl AttachmentStore for Folder {
    fn sign_upload(&self, object: &str, validity: UrlValidity, size: u64, sha256: &[u8; 32]) -> SignedUrl {
        let url = self.sign("PUT", validity, object, [&size.to_string(), &Digest(*sha256).to_string()]);
        SignedUrl { url, headers: vec![("content-type", "application/octet-stream".into())] }
    }

    fn sign_copy(&self, object: &str, validity: UrlValidity, original: &str) -> Option<SignedUrl> {
        Some(SignedUrl { url: self.sign("PUT", validity, object, [COPY, original]), headers: Vec::new() })
    }

    fn sign_download(&self, object: &str, validity: UrlValidity, content_type: &str, name: &str) -> String {
        self.sign("GET", validity, object, [content_type, &content_disposition(name)])
    }
}

impl Objects for Folder {
    /// The folder is inside its cluster's own, so it has no markers.
    fn first_line(&self, object: &str) -> Result<Option<String>, StoreError> {
        Ok(self.file(object).exists().then(String::new))
    }

    fn probe(&self, _: bool) -> Result<Probed, StoreError> {
        self.remove("probe").map(|()| Probed::Usable { is_public: false })
    }

    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn remove(&self, object: &str) -> Result<(), StoreError> {
        let path = self.file(object);
        match std::fs::remove_file(&path).and_then(|()| disk::flush_folder_of(&path)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(StoreError::Failed(format!("cannot remove {}: {error}", path.display())))
            }
            _ => Ok(()),
        }
    }
}

fn refuse(status: StatusCode, code: ErrorCode, cause: impl std::fmt::Display) -> Response {
    (status, numbered(code, cause) + "\n").into_response()
}

/// The bytes that a header `Range` asks for. `None` unless it has one valid range, and then HTTP lets a server ignore it.
fn parse_range(header: &str, size: usize) -> Option<Range<usize>> {
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", count) => Some(size.saturating_sub(count.parse().ok()?)..size),
        (first, "") => Some(first.parse().ok()?..size),
        (first, last) => {
            let first: usize = first.parse().ok()?;
            let last: usize = last.parse().ok()?;
            (first <= last).then_some(first..last.saturating_add(1).min(size))
        }
    }
}

fn part_of(bytes: Vec<u8>, header: &str) -> Response {
    let size = bytes.len();
    let Some(range) = parse_range(header, size) else { return bytes.into_response() };
    if range.is_empty() {
        let headers = [(CONTENT_RANGE, format!("bytes */{size}"))];
        return (StatusCode::RANGE_NOT_SATISFIABLE, headers, Vec::<u8>::new()).into_response();
    }

    let headers = [(CONTENT_RANGE, format!("bytes {}-{}/{size}", range.start, range.end - 1))];
    (StatusCode::PARTIAL_CONTENT, headers, bytes[range].to_vec()).into_response()
}

async fn serve(folder: Arc<Folder>, request: Request) -> Response {
    let Some([object, first, second]) = folder.granted(&request) else {
        return refuse(
            StatusCode::FORBIDDEN,
            ErrorCode::Forbidden,
            "the URL has expired, or is not for this request",
        );
    };
    let range = request.headers().get(RANGE).and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned();
    let mut upload = None;
    if request.method() == Method::PUT {
        let bytes = axum::body::to_bytes(request.into_body(), first.parse().unwrap_or(0)).await;
        upload = Some(bytes.ok().filter(|bytes| bytes.len().to_string() == first));
    }
    let answer = move || match upload {
        Some(_) if first == COPY => {
            folder.write(&object, &std::fs::read(folder.file(&second))?).map(|()| ().into_response())
        }
        Some(Some(bytes)) if Digest::of(&bytes).to_string() == second => {
            folder.write(&object, &bytes).map(|()| ().into_response())
        }
        Some(_) => {
            let cause = "the bytes lack the size or the digest that `upload` was given";
            Ok(refuse(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid, cause))
        }
        None => {
            let headers = [
                (CONTENT_TYPE, first),
                (CONTENT_DISPOSITION, second),
                (CONTENT_SECURITY_POLICY, "sandbox".into()),
                (ACCEPT_RANGES, "bytes".into()),
            ];
            std::fs::read(folder.file(&object)).map(|bytes| (headers, part_of(bytes, &range)).into_response())
        }
    };
    tokio::task::spawn_blocking(answer).await.expect("it does not panic").unwrap_or_else(|error| match error
        .kind()
    {
        ErrorKind::NotFound => {
            refuse(StatusCode::NOT_FOUND, ErrorCode::AttachmentUnknown, "the file was removed, or never sent")
        }
        _ => refuse(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::StoreFailed, error),
    })
}
