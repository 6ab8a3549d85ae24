//! Verification of webhooks in the Standard Webhooks format.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::{BASE64, BASE64_NOPAD};
use ring::hmac;
use serde::Deserialize;

use crate::Entry;

/// How far a request's time may be from this machine's, in either direction.
const TOLERANCE: Duration = Duration::from_secs(300);

/// Why a webhook is rejected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WebhookError {
    /// The secret is malformed.
    #[error("expected a secret of the form whsec_BASE64")]
    Secret,
    /// This header is missing or malformed.
    #[error("the header {0} is missing or malformed")]
    Header(&'static str),
    /// The request may be a replay.
    #[error("the request's time is more than five minutes from this machine's")]
    Time,
    /// The request is forged, was changed, or was signed with another secret.
    #[error("no signature matches; pass the body exactly as it was received")]
    Signature,
    /// The request is genuine, but its body has an unknown form.
    #[error("the payload has an unknown form: {0}")]
    Payload(#[from] serde_json::Error),
}

/// The payload of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Webhook {
    /// The header `webhook-id`. A delivery may be repeated, and then has the same id.
    #[serde(skip)]
    pub id: String,
    /// Its type, such as `message.created`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The entry's time, as in RFC 3339.
    pub timestamp: String,
    /// What happened.
    pub data: WebhookData,
}

/// The entry that a webhook announces.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct WebhookData {
    /// The tenant's name.
    pub tenant: String,
    /// The room's name.
    pub room: String,
    /// The entry, as a subscriber gets it.
    pub event: Entry,
    /// For a new message, the members who are not connected.
    #[serde(default)]
    pub offline: Vec<String>,
    /// `offline` is incomplete.
    #[serde(default)]
    pub offline_truncated: bool,
}

/// An endpoint's secret, which verifies its requests.
#[derive(Clone, Debug)]
pub struct WebhookVerifier(hmac::Key);

impl WebhookVerifier {
    /// Takes a secret of the form `whsec_BASE64`.
    pub fn new(secret: &str) -> Result<Self, WebhookError> {
        let digits = secret.trim().strip_prefix("whsec_").unwrap_or(secret.trim()).trim_end_matches('=');
        let key = BASE64_NOPAD.decode(digits.as_bytes()).ok().filter(|key| !key.is_empty());
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, &key.ok_or(WebhookError::Secret)?)))
    }

    /// Verifies a request and decodes it. `header` looks up a header by its lowercase name, and `body` is the raw body.
    pub fn verify<'a>(
        &self,
        header: impl Fn(&str) -> Option<&'a str>,
        body: &[u8],
    ) -> Result<Webhook, WebhookError> {
        self.verify_at(SystemTime::now(), header, body)
    }

    /// Like [`Self::verify`], at another time than now.
    pub fn verify_at<'a>(
        &self,
        now: SystemTime,
        header: impl Fn(&str) -> Option<&'a str>,
        body: &[u8],
    ) -> Result<Webhook, WebhookError> {
        let get = |name| header(name).ok_or(WebhookError::Header(name));
        let (id, time, signatures) =
            (get("webhook-id")?, get("webhook-timestamp")?, get("webhook-signature")?);
        let seconds: u64 = time.parse().map_err(|_| WebhookError::Header("webhook-timestamp"))?;
        if now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().abs_diff(seconds)
            > TOLERANCE.as_secs()
        {
            return Err(WebhookError::Time);
        }
        let signed = [id.as_bytes(), b".", time.as_bytes(), b".", body].concat();
        let mut tags =
            signatures.split(' ').filter_map(|it| BASE64.decode(it.strip_prefix("v1,")?.as_bytes()).ok());
        if !tags.any(|tag| hmac::verify(&self.0, &signed, &tag).is_ok()) {
            return Err(WebhookError::Signature);
        }
        Ok(Webhook { id: id.into(), ..serde_json::from_slice(body)? })
    }
}
