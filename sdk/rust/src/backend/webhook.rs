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
    /// The users whom a message mentions, or whom an edit has added.
    #[serde(default)]
    pub mentions: Vec<String>,
    /// The message mentions the whole room.
    #[serde(default)]
    pub mention_room: bool,
    /// For a message or an edit, if the room has a title.
    pub room_title: Option<String>,
    /// The name in the author's profile.
    pub author_name: Option<String>,
}

/// A webhook of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WebhookEvent {
    /// An entry of a room.
    Entry(Box<Webhook>),
    /// The type `room.deleted`.
    #[non_exhaustive]
    RoomDeleted {
        /// The header `webhook-id`.
        id: String,
        /// The time of the deletion, as in RFC 3339.
        timestamp: String,
        /// The tenant's name.
        tenant: String,
        /// The room's name.
        room: String,
        /// The incarnation that was deleted.
        epoch: u64,
    },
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
        let id = self.authenticate(now, header, body)?;
        Ok(Webhook { id, ..serde_json::from_slice(body)? })
    }

    /// Like [`Self::verify_at`], for a webhook that also sends `room.deleted`.
    pub fn verify_event<'a>(
        &self,
        now: SystemTime,
        header: impl Fn(&str) -> Option<&'a str>,
        body: &[u8],
    ) -> Result<WebhookEvent, WebhookError> {
        #[derive(Deserialize)]
        struct Payload {
            r#type: String,
            timestamp: String,
            data: Data,
        }
        #[derive(Deserialize)]
        struct Data {
            tenant: String,
            room: String,
            #[serde(default)]
            epoch: String,
        }
        let id = self.authenticate(now, header, body)?;
        let Payload { r#type, timestamp, data: Data { tenant, room, epoch } } = serde_json::from_slice(body)?;
        Ok(if r#type == "room.deleted" {
            WebhookEvent::RoomDeleted { id, timestamp, tenant, room, epoch: serde_json::from_str(&epoch)? }
        } else {
            WebhookEvent::Entry(Box::new(Webhook { id, ..serde_json::from_slice(body)? }))
        })
    }

    /// Returns the id of a genuine request.
    fn authenticate<'a>(
        &self,
        now: SystemTime,
        header: impl Fn(&str) -> Option<&'a str>,
        body: &[u8],
    ) -> Result<String, WebhookError> {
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
        Ok(id.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_verified_and_decoded() {
        let body = r#"{"type":"room.deleted","timestamp":"t","data":{"tenant":"a","room":"b","epoch":"12"}}"#;
        let verifier = WebhookVerifier::new("whsec_c2VjcmV0").unwrap();
        let tag = hmac::sign(&verifier.0, format!("0.0.{body}").as_bytes());
        let signature = format!("v1,{}", BASE64.encode(tag.as_ref()));
        let header = |name: &str| Some(if name == "webhook-signature" { &*signature } else { "0" });
        let verify = |body: &str| verifier.verify_event(UNIX_EPOCH, header, body.as_bytes());
        assert!(matches!(verify(body), Ok(WebhookEvent::RoomDeleted { epoch: 12, room, .. }) if room == "b"));
        assert!(matches!(verify(&body.replace("12", "13")), Err(WebhookError::Signature)));
    }
}
