//! Uploads and downloads: a command for a signed URL, and then the transfer.
//!
//! Invariant: no request to a store has the chat token.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use ureq::http::Response;
use ureq::{Body, SendBody};

use super::{ATTEMPTS_MAX, RETRY_PAUSE, detached, failed};
use crate::attachments::UNKNOWN_TYPE;
use crate::{Attachment, Client, Commands, Error, Failure, Hex, Result};

/// The input of [`Client::upload`].
#[derive(Clone)]
#[must_use]
pub struct NewFile {
    /// The name that readers see.
    pub name: String,
    /// A media type. If it is empty, `application/octet-stream`.
    pub content_type: String,
    /// The file's bytes.
    pub content: Vec<u8>,
    on_progress: Arc<dyn Fn(u64, u64) + Send + Sync>,
}

impl NewFile {
    /// A file with a name and a media type, such as `image/png`.
    pub fn new(name: &str, content_type: &str, content: impl Into<Vec<u8>>) -> Self {
        let (name, content_type, content) = (name.into(), content_type.into(), content.into());
        Self { name, content_type, content, on_progress: Arc::new(|_, _| {}) }
    }

    /// Reports the bytes sent and their total, from another thread. It starts again if the transfer is repeated.
    pub fn on_progress(self, report: impl Fn(u64, u64) + Send + Sync + 'static) -> Self {
        Self { on_progress: Arc::new(report), ..self }
    }
}

impl fmt::Debug for NewFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewFile").field("size", &self.content.len()).finish_non_exhaustive()
    }
}

impl Client {
    /// Stores a file for one room. Pass the result to [`PublishOptions::attachments`](crate::PublishOptions::attachments)
    /// within 24 hours. Dropping the future cancels the transfer.
    pub async fn upload(&self, room: &str, file: NewFile) -> Result<Attachment> {
        let (sha256, file) = detached(|_| Ok((sha256(&file.content), file))).await?;
        let NewFile { name, content_type, content, on_progress } = file;
        let content_type = if content_type.is_empty() { UNKNOWN_TYPE.into() } else { content_type };
        let size = content.len() as u64;
        let target = self.upload_url(room, size, &sha256, &content_type).await?;
        let (id, agent) = (target.attachment.clone(), self.shared().access.agent.clone());
        detached(move |is_cancelled| {
            let put = || {
                let request = agent.put(&target.url).header("Content-Length", size);
                let request = target.headers.iter().fold(request, |all, it| all.header(&it.name, &it.value));
                let report = |sent| on_progress(sent, size);
                request.send(SendBody::from_reader(&mut Meter::new(&content[..], &report, is_cancelled)))
            };
            persist(is_cancelled, put, |_| Ok(()))
        })
        .await?;
        Ok(Attachment { id, name, content_type, size, sha256, key: None })
    }

    /// Reads a file of the message `seq`, and checks its size and digest. It holds up to `file.size` bytes in memory.
    /// Dropping the future cancels the transfer.
    pub async fn download(&self, room: &str, seq: u64, file: &Attachment) -> Result<Vec<u8>> {
        if file.key.is_some() {
            return Err(Failure::Invalid("the file is encrypted: use `download` of tigerchat-e2ee").into());
        }
        let source = self.download_url(room, seq, &file.id, "").await?;
        let (file, agent) = (file.clone(), self.shared().access.agent.clone());
        detached(move |is_cancelled| {
            let read = |body: Body| {
                // One more byte shows that the object is longer.
                let (limited, mut content) =
                    (body.into_reader().take(file.size.saturating_add(1)), Vec::new());
                Meter::new(limited, &|_| {}, is_cancelled).read_to_end(&mut content).map(|_| content)
            };
            let content = persist(is_cancelled, || agent.get(&source.url).call(), read)?;
            let is_intact = content.len() as u64 == file.size && sha256(&content) == file.sha256;
            if is_intact { Ok(content) } else { Err(Error::AttachmentMismatch) }
        })
        .await
    }
}

fn sha256(content: &[u8]) -> String {
    Hex(digest(&SHA256, content).as_ref()).to_string()
}

/// Repeats a request after a network failure or a temporary status. It blocks.
fn persist<T>(
    is_cancelled: &dyn Fn() -> bool,
    request: impl Fn() -> Result<Response<Body>, ureq::Error>,
    read: impl Fn(Body) -> io::Result<T>,
) -> Result<T> {
    let mut failures = 0;
    while !is_cancelled() {
        let (error, may_pass) = match request().map(|response| (response.status(), response.into_body())) {
            Ok((status, body)) if status.is_success() => match read(body) {
                Ok(value) => return Ok(value),
                Err(error) => (failed(error.into()), true),
            },
            Ok((status, _)) => {
                let error = Error::Http(format!("the store answered with status {status}"));
                (error, status.is_server_error() || status == 429)
            }
            Err(error) => (failed(error), true),
        };
        if !may_pass || failures + 1 == ATTEMPTS_MAX {
            return Err(error);
        }
        std::thread::sleep(RETRY_PAUSE * (1 << failures));
        failures += 1;
    }
    Err(Failure::Cancelled.into())
}

/// A reader that reports its position, and fails after a cancellation.
struct Meter<'a, R> {
    reader: R,
    position: u64,
    report: &'a dyn Fn(u64),
    is_cancelled: &'a dyn Fn() -> bool,
}

impl<'a, R> Meter<'a, R> {
    fn new(reader: R, report: &'a dyn Fn(u64), is_cancelled: &'a dyn Fn() -> bool) -> Self {
        Self { reader, position: 0, report, is_cancelled }
    }
}

impl<R: Read> Read for Meter<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if (self.is_cancelled)() {
            return Err(io::Error::other("the transfer was cancelled"));
        }
        let len = self.reader.read(into)?;
        if len > 0 {
            self.position += len as u64;
            (self.report)(self.position);
        }
        Ok(len)
    }
}
