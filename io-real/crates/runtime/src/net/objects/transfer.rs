//! Listing a store, and copying whole files to and from it. A command repeats a failed request for minutes.

use std::fs::File;
use std::io::{Read as _, Write};
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use rusty_s3::Method;
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use tigerchat_core::wire::entry::Digest;

use super::{Bucket, Call, REQUEST_TIMEOUT, Signed, StoreError, StoredObject, checksum_headers, error_code};
use crate::error::{Failure, cannot};

/// The bytes of one request. A file with more than 10,000 parts gets larger ones.
const PART: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(600);
/// The pause before a further attempt doubles between these two.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a request is repeated after its first failure.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The same for a store that has never answered, whose address is probably wrong.
const FIRST_CONTACT: Duration = Duration::from_secs(10);

/// A complete response.
pub(super) struct Answer {
    etag: String,
    body: Vec<u8>,
}

impl Bucket {
    fn attempt(&self, call: &Call<'_>) -> Result<Option<Answer>, StoreError> {
        let failed =
            |cause: &dyn std::fmt::Display| self.failed(call.method, call.object.unwrap_or_default(), cause);
        let Some(mut response) = self.send(call)? else { return Ok(None) };
        let etag = response.headers().get("etag").and_then(|it| it.to_str().ok()).unwrap_or_default().into();
        let mut body = Vec::new();
        response.body_mut().as_reader().take(PART).read_to_end(&mut body).map_err(|error| failed(&error))?;

        // The completion of an upload can fail with the status 200.
        if matches!(call.method, Method::Post) {
            match error_code(&String::from_utf8_lossy(&body)) {
                "" => {}
                code => return Err(failed(&format_args!("the store answered {code}"))),
            }
        }
        Ok(Some(Answer { etag, body }))
    }

    /// The answer to a request, or `None` if the store has no such object.
    pub(super) fn persist(&self, call: &Call<'_>) -> Result<Option<Answer>, StoreError> {
        let mut first_failure = None;
        let mut pause = PAUSE_MIN;
        loop {
            let cause = match self.attempt(call) {
                Err(StoreError::Failed(cause)) if self.retries => cause,
                outcome => return outcome,
            };

            let limit = if self.has_answered.load(Ordering::Relaxed) { RETRY_FOR } else { FIRST_CONTACT };
            let since = first_failure.get_or_insert_with(|| {
                let _ = writeln!(std::io::stderr(), "{cause}: retrying for up to {} s", limit.as_secs());
                Instant::now()
            });
            if since.elapsed() >= limit {
                return Err(StoreError::Failed(cause));
            }

            std::thread::sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn require(&self, call: &Call<'_>) -> Result<Answer, StoreError> {
        let absent = || self.failed(call.method, call.object.unwrap_or_default(), &"there is no such object");
        self.persist(call)?.ok_or_else(absent)
    }

    fn ask(
        &self,
        method: Method,
        object: &str,
        query: Signed<'_>,
        body: &[u8],
    ) -> Result<Answer, StoreError> {
        self.require(&Call { query, body, timeout: TIMEOUT, ..Call::new(method, object) })
    }

    /// A page of one of the bucket's lists.
    pub(super) fn listing(&self, query: Signed<'_>) -> Result<String, StoreError> {
        let timeout = if self.retries { TIMEOUT } else { REQUEST_TIMEOUT };
        let answer = self.require(&Call { object: None, query, timeout, ..Call::new(Method::Get, "") })?;
        Ok(String::from_utf8_lossy(&answer.body).into())
    }

    /// The name and size of each object, without the prefix.
    pub fn list(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let mut objects = Vec::new();
        self.each_object(&mut |object| objects.push((object.name, object.size)))?;
        Ok(objects)
    }

    pub fn each_object(&self, visit: &mut dyn FnMut(StoredObject)) -> Result<(), StoreError> {
        let prefix = self.location.prefix.as_str();
        let mut token = None::<String>;
        loop {
            let query = [
                ("continuation-token", token.as_deref().unwrap_or_default()),
                ("list-type", "2"),
                ("prefix", prefix),
            ];
            let page = ListObjectsV2::parse_response(&self.listing(&query[usize::from(token.is_none())..])?);
            let page = page.map_err(|_| self.failed(Method::Get, "", &"the answer is no list of objects"))?;

            for object in page.contents {
                let Some(name) = object.key.strip_prefix(prefix) else { continue };
                let modified_ms = object.last_modified.and_then(|it| u64::try_from(it.as_millisecond()).ok());
                visit(StoredObject {
                    name: name.into(),
                    size: object.size.unwrap_or(0),
                    // An unknown time counts as the latest, so that no sweep takes the object for old.
                    modified_ms: modified_ms.unwrap_or(u64::MAX),
                    ..StoredObject::default()
                });
            }

            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(());
            }
        }
    }

    /// Stores a small object with the headers of a client's upload, and learns which of them the store needs.
    pub(super) fn put_as_client(&self, object: &str, body: &[u8]) -> Result<(), StoreError> {
        let sha256 = BASE64.encode(&Digest::of(body).0);
        let put = |names_algorithm: bool| -> Result<(), StoreError> {
            let headers = checksum_headers(&sha256, names_algorithm);
            self.require(&Call { body, checksum: Some(&headers[..]), ..Call::new(Method::Put, object) })?;
            self.wants_algorithm.store(names_algorithm, Ordering::Relaxed);
            Ok(())
        };

        match put(false) {
            Err(StoreError::Refused(_)) => put(true),
            result => result,
        }
    }

    /// Writes an object of this size to `out`. `progress` gets the bytes so far.
    pub fn get(
        &self,
        object: &str,
        size: u64,
        out: &mut dyn Write,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Failure> {
        for from in (0..size).step_by(PART as usize) {
            let (to, object) = (size.min(from + PART), Some(object));
            let range = Some((from, to - 1));
            let part = self.require(&Call {
                method: Method::Get,
                object,
                query: &[],
                body: &[],
                checksum: None,
                range,
                timeout: TIMEOUT,
            })?;
            out.write_all(&part.body).map_err(cannot("write", &std::env::temp_dir()))?;
            progress(to);
        }
        Ok(())
    }

    pub fn put(&self, object: &str, path: &Path, progress: &mut dyn FnMut(u64)) -> Result<(), Failure> {
        let (file, fail) = (File::open(path), cannot("read", path));
        let (size, file) = file.and_then(|file| Ok((file.metadata()?.len(), file))).map_err(fail)?;
        let part_size = PART.max(size.div_ceil(PARTS_MAX));
        let next = || {
            let mut part = Vec::new();
            (&file).take(part_size).read_to_end(&mut part).map(|_| part).map_err(fail)
        };
        if size <= part_size {
            self.ask(Method::Put, object, &[], &next()?)?;
            return Ok(());
        }
        let begun = self.ask(Method::Post, object, &[("uploads", "")], &[])?;
        let begun = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(&begun.body));
        let begun = begun.map_err(|_| self.failed(Method::Post, object, &"the answer has no upload id"))?;
        let upload = ("uploadId", begun.upload_id());
        let mut send_parts = || -> Result<(), Failure> {
            let mut list = String::from("<CompleteMultipartUpload>");
            for number in 1..=size.div_ceil(part_size) {
                let query = [("partNumber", &*number.to_string()), upload];
                let etag = self
                    .ask(Method::Put, object, &query, &next()?)?
                    .etag
                    .replace('&', "&amp;")
                    .replace('<', "&lt;");
                list += &format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>");
                progress(size.min(number * part_size));
            }
            list += "</CompleteMultipartUpload>";

            // After a lost answer, the store no longer knows the upload. The caller reads the object back in any case.
            self.persist(&Call {
                query: &[upload],
                body: list.as_bytes(),
                timeout: TIMEOUT,
                ..Call::new(Method::Post, object)
            })?;
            Ok(())
        };
        send_parts()
            .inspect_err(|_| drop(self.send(&Call { query: &[upload], ..Call::new(Method::Delete, object) })))
    }
}
