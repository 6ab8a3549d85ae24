//! The description of files in a message's body, and the signed URLs of their store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tigerchat_protocol::client::json;

use crate::{Failure, Json, Result};

const ATTACHMENTS_MAX: usize = 10;
/// The largest number that every SDK reads exactly.
const SIZE_MAX: u64 = (1 << 53) - 1;
pub(crate) const UNKNOWN_TYPE: &str = "application/octet-stream";

/// A file as a message's body describes it. All of it is the sender's claim: never use `name` as a path, and never
/// serve a file under its `content_type`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Attachment {
    /// The id from `upload`.
    pub id: String,
    /// The file's name, which may be empty.
    pub name: String,
    /// Its media type.
    #[serde(rename = "type")]
    pub content_type: String,
    /// The length of the stored bytes.
    pub size: u64,
    /// Their digest, in hexadecimal.
    pub sha256: String,
    /// In an encrypted room, the file's encryption key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A picture's width in pixels. Readers get it only together with the height.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub width: Option<u16>,
    /// A picture's height in pixels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub height: Option<u16>,
    /// A small version of the file, from an upload of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<Box<Self>>,
}

impl Attachment {
    /// The well-formed ones among the first 10 attachments of any body.
    #[must_use]
    pub fn all_in(body: &(impl Serialize + ?Sized)) -> Vec<Self> {
        let body = Json::of(body).and_then(|body| body.parse::<Value>()).unwrap_or_default();
        let items = body["attachments"].as_array().into_iter().flatten();
        let parse = |item: &Value| {
            Some(Self { preview: Self::parse(&item["preview"]).map(Box::new), ..Self::parse(item)? })
        };
        items.take(ATTACHMENTS_MAX).filter_map(parse).collect()
    }

    /// The ids that a message with these files names. A preview counts as a file, so only those that fit are included.
    #[must_use]
    pub fn ids(files: &[Self]) -> Vec<String> {
        let previews = files.iter().filter_map(|file| file.preview.as_deref());
        let all = files.iter().chain(previews.take(ATTACHMENTS_MAX.saturating_sub(files.len())));
        all.map(|file| file.id.clone()).collect()
    }

    /// A body, which is an object or a text, with the description of these files. An edit needs it to keep them.
    pub fn describe(body: &(impl Serialize + ?Sized), files: &[Self]) -> Result<Json> {
        let body = Json::of(body)?;
        if files.is_empty() {
            return Ok(body);
        }
        let mut members: BTreeMap<String, Json> = match body.as_str().as_bytes().first() {
            Some(b'{') => body.parse()?,
            Some(b'"') => [("text".into(), body)].into(),
            Some(b'n') => BTreeMap::new(),
            _ => return Err(Failure::Invalid("a body with attachments must be an object or a text").into()),
        };

        let ids = Self::ids(files);
        let mut files = files.to_vec();
        for file in &mut files {
            file.preview.take_if(|preview| !ids.contains(&preview.id));
        }
        members.insert("attachments".into(), Json::of(&files)?);
        Ok(Json::of(&members)?)
    }

    fn parse(item: &Value) -> Option<Self> {
        let hex = |value: &Value, digits: usize| {
            let is_digit = |it: u8| matches!(it, b'0'..=b'9' | b'a'..=b'f');
            value.as_str().filter(|it| it.len() == digits && it.bytes().all(is_digit)).map(String::from)
        };
        let pixels = |name: &str| u16::try_from(item[name].as_u64()?).ok().filter(|pixels| *pixels > 0);
        let (width, height) = pixels("width").zip(pixels("height")).unzip();

        Some(Self {
            width,
            height,
            preview: None,
            id: hex(&item["id"], 48)?,
            name: item["name"].as_str().unwrap_or_default().into(),
            content_type: item["type"].as_str().unwrap_or(UNKNOWN_TYPE).into(),
            size: item["size"].as_u64().filter(|size| *size <= SIZE_MAX)?,
            sha256: hex(&item["sha256"], 64)?,
            key: match item.get("key") {
                Some(key) => Some(hex(key, 64)?),
                None => None,
            },
        })
    }
}

/// A short-lived address in the store of attachments. Anyone who has it can use it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SignedUrl {
    /// The address.
    pub url: String,
    /// When it expires, in Unix milliseconds.
    #[serde(deserialize_with = "json::number")]
    pub expires_at: u64,
    /// For an upload, the file's id.
    #[serde(default)]
    pub attachment: String,
    /// For an upload, what the PUT request needs besides the exact `Content-Length`.
    #[serde(default)]
    pub headers: Vec<Header>,
}

/// A header of an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Header {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}
