//! Uploads and downloads: a command for a signed URL, and then the transfer.
//!
//! Invariant: no request to a store has the chat token.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ring::digest::{SHA256, digest};
use ureq::Error::StatusCode;
use ureq::{Agent, SendBody};

use super::{RETRY_PAUSE, detached, failed};
use crate::attachments::UNKNOWN_TYPE;
use crate::{Attachment, Client, Commands, Error, Failure, Hex, Pending, Result, SignedUrl, runtime};

/// The longest pause between two attempts, and the limit of all pauses together.
const PAUSE_MAX: Duration = Duration::from_secs(5);
const PAUSES_MAX: Duration = Duration::from_secs(60);
const PUT_RESPONSE_MAX: u64 = 64 << 10;
/// The parameter lets an encrypted room refuse the file.
const UNKNOWN_PLAIN_TYPE: &str = "application/octet-stream; plain=1";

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

/// Cancels an upload whose transfer fails, is dropped, or continues at another URL.
struct UnfinishedUpload<'a> {
    client: &'a Client,
    room: &'a str,
    /// Empty for a download, and after a success.
    id: String,
}

impl Drop for UnfinishedUpload<'_> {
    fn drop(&mut self) {
        if !self.id.is_empty() {
            // If this fails, as on an earlier server, the upload expires.
            drop(self.client.upload_cancel(self.room, &self.id));
        }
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

        // An encrypted file has neither a name nor a type here.
        let has_only_name = !name.is_empty() && content_type == UNKNOWN_TYPE;
        let declared = if has_only_name { UNKNOWN_PLAIN_TYPE } else { &content_type };
        let sign = || self.upload_url(room, size, &sha256, declared);
        let request = Request::Put { content, on_progress };
        let (target, _) = self.transfer(room, sign().await?, &sign, request).await?;
        let id = target.attachment;
        Ok(Attachment {
            id,
            name,
            content_type,
            size,
            sha256,
            key: None,
            width: None,
            height: None,
            preview: None,
        })
    }

    /// Has the store copy a file of the message `seq`, and its preview, for `to_room`. The result is like that of
    /// [`Self::upload`]. It needs the feature `content`.
    pub async fn forward(
        &self,
        room: &str,
        seq: u64,
        file: &Attachment,
        to_room: &str,
    ) -> Result<Attachment> {
        require_plain(file)?;
        let mut copy = file.clone();
        copy.id = self.copy(room, seq, &file.id, to_room).await?;
        if let Some(preview) = &mut copy.preview {
            preview.id = self.copy(room, seq, &preview.id, to_room).await?;
        }
        Ok(copy)
    }

    async fn copy(&self, room: &str, seq: u64, id: &str, to_room: &str) -> Result<String> {
        let sign = || self.forward_url(room, seq, id, to_room);
        let request = Request::Put { content: Vec::new(), on_progress: Arc::new(|_, _| {}) };
        Ok(self.transfer(to_room, sign().await?, &sign, request).await?.0.attachment)
    }

    /// Reads a file of the message `seq`, and checks its size and digest. It holds the whole file in memory. The client
    /// keeps the bytes, and the next time only asks the server whether the user may still read them. Dropping the future
    /// cancels the transfer.
    pub async fn download(&self, room: &str, seq: u64, file: &Attachment) -> Result<Vec<u8>> {
        require_plain(file)?;
        let access = &self.shared().access;
        let sign = || self.download_url(room, seq, &file.id, "");
        let source = sign().await.inspect_err(|error| {
            if error.server_error().is_some_and(|refusal| !refusal.temporary) {
                access.files().remove(&file.id);
            }
        })?;

        let kept = access.files().get(file);
        let content = if let Some(content) = kept {
            content
        } else {
            let (_, content) = self.transfer(room, source, &sign, Request::Get { size: file.size }).await?;
            let (sha256, content) = detached(|_| Ok((sha256(&content), Arc::<[u8]>::from(content)))).await?;
            if content.len() as u64 != file.size || sha256 != file.sha256 {
                return Err(Error::AttachmentMismatch);
            }
            content
        };

        access.files().put(seq, file, Arc::clone(&content));
        Ok(content.to_vec())
    }

    /// Repeats a request after a temporary failure. Returns the URL that has worked, and the response's bytes.
    async fn transfer(
        &self,
        room: &str,
        mut target: SignedUrl,
        sign: &(dyn Fn() -> Pending<SignedUrl> + Sync),
        request: Request,
    ) -> Result<(SignedUrl, Vec<u8>)> {
        let request = Arc::new(request);
        let mut retries = Retries::default();
        let guard =
            |target: &SignedUrl| UnfinishedUpload { client: self, room, id: target.attachment.clone() };
        let mut unfinished = guard(&target);
        loop {
            let agent = self.shared().access.agent.clone();
            let request = Arc::clone(&request);
            let url = target.clone();
            let error =
                match detached(move |is_cancelled| Ok(request.send(&agent, &url, is_cancelled))).await? {
                    Ok(content) => {
                        unfinished.id.clear();
                        return Ok((target, content));
                    }
                    Err(error) => error,
                };

            match (retries.pause_after(&error), error) {
                (Some(pause), _) => runtime::sleep(pause).await,
                (None, StatusCode(status)) => {
                    return Err(Error::Http(format!("the store answered with status {status}")));
                }
                (None, error) => return Err(failed(error)),
            }

            // Each URL of an upload counts against the quota, so a valid one is used again.
            let now = UNIX_EPOCH.elapsed().unwrap_or_default();
            retries.reuses_url &= now < Duration::from_millis(target.expires_at);
            if !retries.reuses_url {
                drop(unfinished);
                target = sign().await?;
                unfinished = guard(&target);
            }
        }
    }
}

fn require_plain(file: &Attachment) -> Result<()> {
    match file.key {
        Some(_) => Err(Failure::Invalid("the file is encrypted: use `download` of tigerchat-e2ee").into()),
        None => Ok(()),
    }
}

fn sha256(content: &[u8]) -> String {
    Hex(digest(&SHA256, content).as_ref()).to_string()
}

#[derive(Default)]
struct Retries {
    paused: Duration,
    /// The next attempt has the URL of the last one.
    reuses_url: bool,
}

impl Retries {
    /// `None` if the transfer is given up.
    fn pause_after(&mut self, error: &ureq::Error) -> Option<Duration> {
        match error {
            // The store's refusal shows an expiry even if this clock is wrong.
            StatusCode(403) => std::mem::take(&mut self.reuses_url).then_some(Duration::ZERO),
            StatusCode(status) if !matches!(status, 408 | 429 | 500..) => None,
            _ if self.paused >= PAUSES_MAX => None,
            _ => {
                let pause = (self.paused + RETRY_PAUSE).min(PAUSE_MAX);
                self.paused += pause;
                self.reuses_url = true;
                Some(pause)
            }
        }
    }
}

enum Request {
    Get { size: u64 },
    Put { content: Vec<u8>, on_progress: Arc<dyn Fn(u64, u64) + Send + Sync> },
}

impl Request {
    /// Makes one attempt, and returns the response's bytes. It blocks.
    fn send(
        &self,
        agent: &Agent,
        target: &SignedUrl,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Vec<u8>, ureq::Error> {
        let (response, limit) = match self {
            // One more byte shows that the object is longer.
            Self::Get { size } => (agent.get(&target.url).call()?, size.saturating_add(1)),
            Self::Put { content, on_progress } => {
                let size = content.len() as u64;
                let request = agent.put(&target.url).header("Content-Length", size);
                let request = target.headers.iter().fold(request, |all, it| all.header(&it.name, &it.value));
                let report = |sent| on_progress(sent, size);
                let mut body = Meter::new(&content[..], &report, is_cancelled);
                (request.send(SendBody::from_reader(&mut body))?, PUT_RESPONSE_MAX)
            }
        };
        if !response.status().is_success() {
            return Err(StatusCode(response.status().as_u16()));
        }

        let mut content = Vec::new();
        Meter::new(response.into_body().into_reader().take(limit), &|_| {}, is_cancelled)
            .read_to_end(&mut content)?;

        // S3 sends its status before it has copied, and reports a later failure in the body.
        let has_failed =
            matches!(self, Self::Put { .. }) && String::from_utf8_lossy(&content).contains("<Error>");
        if has_failed { Err(StatusCode(500)) } else { Ok(content) }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_retried_for_a_minute() {
        let mut retries = Retries::default();
        let paused: Duration = std::iter::from_fn(|| retries.pause_after(&StatusCode(503))).sum();
        assert!((60..=65).contains(&paused.as_secs()));
    }

    #[test]
    fn a_refused_url_is_replaced_unless_it_is_fresh() {
        let mut retries = Retries::default();
        let steps = [503, 403, 403]
            .map(|status| (retries.pause_after(&StatusCode(status)).is_some(), retries.reuses_url));
        assert_eq!(steps, [(true, true), (true, false), (false, false)]);
    }
}
