//! The bytes of files, between the homeserver and the store of attachments.
//!
//! Invariant: the store never gets the bridge's token, and a file that a user can make unusable is a refusal, not an outage.

use std::fmt::Display;
use std::time::Duration;

use data_encoding::HEXLOWER;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::body::Body as _;
use hyper::body::Incoming;
use ring::digest::{Context, SHA256};
use ruma::OwnedMxcUri;
use ruma::api::client::authenticated_media::{get_content, get_media_config};
use ruma::api::client::media::create_content;
use serde_json::{Value, json};
use tigerchat_matrix_core::{Code, Failure, MEDIA_MAX};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::requests::invalid;
use super::{Homeserver, TIMEOUT, failure_of, innermost};

/// The time for one file, without the wait for memory.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// The bytes of all files that are in memory at once.
static MEMORY: Semaphore = Semaphore::const_new(2 * MEDIA_MAX as usize);

async fn reserve(bytes: u64) -> SemaphorePermit<'static> {
    MEMORY.acquire_many(bytes.min(MEDIA_MAX) as u32).await.expect("it is never closed")
}

/// Passes on up to `most` bytes of a body. Returns their number and digest. `down` is the code for the sender's failure.
async fn read(
    mut body: Incoming,
    most: u64,
    down: Code,
    mut take: impl FnMut(&[u8]),
) -> Result<(u64, String), Failure> {
    let (mut size, mut digest) = (0, Context::new(&SHA256));
    let reading = async {
        while let Some(frame) = body.frame().await {
            let Ok(bytes) = frame.map_err(|error| down.failure(error))?.into_data() else { continue };
            size += bytes.len() as u64;
            if size > most {
                return Err(invalid(format_args!("the file has more than {most} bytes")));
            }
            digest.update(&bytes);
            take(&bytes);
        }
        Ok(())
    };
    timeout(TRANSFER_TIMEOUT, reading).await.map_err(|_| down.failure("a file's transfer is too slow"))??;
    Ok((size, HEXLOWER.encode(digest.finish().as_ref())))
}

impl Homeserver {
    pub(super) async fn copy_to_matrix(
        &self,
        url: String,
        expected: (u64, String),
        name: String,
        content_type: String,
    ) -> Result<String, Failure> {
        // A homeserver may just close the connection of a larger upload.
        let limits =
            self.exchange(self.encoder.build_media(get_media_config::v1::Request::new())?, TIMEOUT).await;
        let limits = limits.or_else(|failure| {
            if failure.errcode == "M_UNRECOGNIZED" { Ok(String::new()) } else { Err(failure) }
        })?;
        let most = serde_json::from_str::<Value>(&limits).unwrap_or_default()["m.upload.size"].as_u64();
        if most.is_some_and(|most| expected.0 > most) {
            return Err(invalid("the file is larger than the homeserver allows"));
        }
        let (_memory, mut bytes) = (reserve(expected.0).await, Vec::with_capacity(expected.0 as usize));
        let body = self.ask_store(hyper::Request::get(url), Vec::new()).await?;
        if read(body, expected.0, Code::StoreUnavailable, |part| bytes.extend_from_slice(part)).await?
            != expected
        {
            return Err(invalid("the file is not the one that its message describes"));
        }
        let mut request = create_content::v3::Request::new(bytes);
        (request.filename, request.content_type) = (Some(name), Some(content_type));
        self.exchange(self.encoder.build_media(request)?, TRANSFER_TIMEOUT).await
    }

    pub(super) async fn measure(&self, uri: String) -> Result<String, Failure> {
        let (size, sha256) =
            read(self.download(uri).await?, MEDIA_MAX, Code::HomeserverUnavailable, |_| ()).await?;
        Ok(json!({"size": size, "sha256": sha256}).to_string())
    }

    pub(super) async fn copy_to_store(
        &self,
        uri: String,
        url: String,
        headers: Vec<(String, String)>,
    ) -> Result<String, Failure> {
        let body = self.download(uri).await?;
        let most = body.size_hint().exact().unwrap_or(MEDIA_MAX).min(MEDIA_MAX);
        let (_memory, mut bytes) = (reserve(most).await, Vec::new());
        read(body, most, Code::HomeserverUnavailable, |part| bytes.extend_from_slice(part)).await?;
        let request = hyper::Request::put(url).header("content-length", bytes.len());
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        self.ask_store(request, bytes).await.map(|_| "{}".into())
    }

    async fn download(&self, uri: String) -> Result<Incoming, Failure> {
        let request = get_content::v1::Request::from_uri(&OwnedMxcUri::from(uri)).map_err(invalid)?;
        let asking = async {
            let response = self.respond(self.encoder.build_media(request)?).await?;
            if response.status().is_success() {
                Ok(response.into_body())
            } else {
                Err(failure_of(response).await)
            }
        };
        timeout(TIMEOUT, asking)
            .await
            .map_err(|_| Code::HomeserverUnavailable.failure("no answer for a file"))?
    }

    async fn ask_store(
        &self,
        request: hyper::http::request::Builder,
        bytes: Vec<u8>,
    ) -> Result<Incoming, Failure> {
        let down = |cause: &dyn Display| {
            Code::StoreUnavailable.failure(format_args!("the store of attachments: {cause}"))
        };
        let patience = if bytes.is_empty() { TIMEOUT } else { TRANSFER_TIMEOUT };
        let response =
            timeout(patience, self.store.request(request.body(Full::from(bytes)).map_err(invalid)?)).await;
        let response = response.map_err(|_| down(&"no answer"))?.map_err(|error| down(&innermost(&error)))?;
        match response.status() {
            status if status.is_success() => Ok(response.into_body()),
            // A store may answer 403 for an object that was never sent.
            status @ (StatusCode::BAD_REQUEST
            | StatusCode::FORBIDDEN
            | StatusCode::NOT_FOUND
            | StatusCode::PAYLOAD_TOO_LARGE) => {
                tracing::warn!(%status, "the store of attachments has refused a file, which crosses as its name");
                Err(invalid(format_args!("the store answered {status}")))
            }
            status => Err(down(&status)),
        }
    }
}
