//! Listing a store, and copying whole files to and from it. Each request is tried several times.

use std::fs::File;
use std::io::{Read as _, Write};
use std::path::Path;
use std::time::Duration;

use rusty_s3::Method;
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};

use super::{Bucket, Call, Signed, StoreError, error_code};
use crate::error::{Failure, cannot};

/// The bytes of one request. A file with more than 10,000 parts gets larger ones.
const PART: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(600);
/// The pauses before the further attempts.
const PAUSES: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(4)];

/// A whole response.
struct Answer {
    etag: String,
    body: Vec<u8>,
}

impl Bucket {
    fn attempt(&self, call: &Call<'_>) -> Result<Answer, StoreError> {
        let failed =
            |cause: &dyn std::fmt::Display| self.failed(call.method, call.object.unwrap_or_default(), cause);
        let mut response = self.send(call)?.ok_or_else(|| failed(&"there is no such object"))?;
        let etag = response.headers().get("etag").and_then(|it| it.to_str().ok()).unwrap_or_default().into();
        let mut body = Vec::new();
        response.body_mut().as_reader().take(PART).read_to_end(&mut body).map_err(|error| failed(&error))?;
        Ok(Answer { etag, body })
    }

    fn ask(
        &self,
        method: Method,
        object: Option<&str>,
        query: Signed<'_>,
        body: &[u8],
    ) -> Result<Answer, StoreError> {
        let call = Call { method, object, query, body, range: None, timeout: TIMEOUT };
        self.persist(&call)
    }

    fn persist(&self, call: &Call<'_>) -> Result<Answer, StoreError> {
        for pause in PAUSES {
            match self.attempt(call) {
                Err(StoreError::Failed(_)) => std::thread::sleep(pause),
                outcome => return outcome,
            }
        }
        self.attempt(call)
    }

    /// The name and size of each object, without the prefix.
    pub fn list(&self) -> Result<Vec<(String, u64)>, StoreError> {
        let (mut objects, mut token, prefix) = (Vec::new(), None::<String>, self.location.prefix.as_str());
        loop {
            let query = [
                ("continuation-token", token.as_deref().unwrap_or_default()),
                ("list-type", "2"),
                ("prefix", prefix),
            ];
            let answer = self.ask(Method::Get, None, &query[usize::from(token.is_none())..], &[])?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&answer.body));
            let page = page.map_err(|_| self.failed(Method::Get, "", &"the answer is no list of objects"))?;
            for object in page.contents {
                objects.extend(
                    object.key.strip_prefix(prefix).map(|name| (name.to_owned(), object.size.unwrap_or(0))),
                );
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(objects);
            }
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
            let part = self.persist(&Call {
                method: Method::Get,
                object,
                query: &[],
                body: &[],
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
            self.ask(Method::Put, Some(object), &[], &next()?)?;
            return Ok(());
        }
        let begun = self.ask(Method::Post, Some(object), &[("uploads", "")], &[])?;
        let begun = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(&begun.body));
        let begun = begun.map_err(|_| self.failed(Method::Post, object, &"the answer has no upload id"))?;
        let upload = ("uploadId", begun.upload_id());
        let mut send_parts = || -> Result<(), Failure> {
            let mut list = String::from("<CompleteMultipartUpload>");
            for number in 1..=size.div_ceil(part_size) {
                let query = [("partNumber", &*number.to_string()), upload];
                let etag = self
                    .ask(Method::Put, Some(object), &query, &next()?)?
                    .etag
                    .replace('&', "&amp;")
                    .replace('<', "&lt;");
                list += &format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>");
                progress(size.min(number * part_size));
            }
            list += "</CompleteMultipartUpload>";
            // This request can fail with the status 200.
            match error_code(&String::from_utf8_lossy(
                &self.ask(Method::Post, Some(object), &[upload], list.as_bytes())?.body,
            )) {
                "" => Ok(()),
                code => {
                    Err(self.failed(Method::Post, object, &format_args!("the store answered {code}")).into())
                }
            }
        };
        send_parts().inspect_err(|_| drop(self.ask(Method::Delete, Some(object), &[upload], &[])))
    }
}
