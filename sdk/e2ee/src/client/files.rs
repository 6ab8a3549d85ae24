//! Encrypted attachments, as in `docs/reference/encryption-format.md`.
//!
//! Invariant: a key encrypts one file, which makes the fixed nonce safe. The server gets neither the name nor the type.

use std::mem::{replace, take};

use data_encoding::HEXLOWER;
use openmls_rust_crypto::RustCrypto;
use openmls_traits::crypto::OpenMlsCrypto as _;
use openmls_traits::random::OpenMlsRand as _;
use openmls_traits::types::AeadType::Aes256Gcm;
use serde::Serialize;
use serde_json::{Value, json};
use tigerchat_client::{
    Attachment, Commands as _, Error::AttachmentMismatch, ErrorCode, NewFile, Page, Receipt,
};
use tokio::task::spawn_blocking;

use super::{Encryption, Error, Result};
use crate::{Cause, Draft, Failure, SendOptions};

const OPAQUE: &str = "application/octet-stream";
const NONCE: [u8; 12] = [0; 12];
const ASSOCIATED_DATA: &[u8] = b"tigerchat 1 attachment";

impl Encryption {
    /// Encrypts a file under a fresh key, and stores it. The result has that key, so pass it only to
    /// [`Self::publish_files`]. Dropping the future cancels the transfer.
    pub async fn upload(&self, room: &str, mut file: NewFile) -> Result<Attachment> {
        let (name, content_type) = (take(&mut file.name), replace(&mut file.content_type, OPAQUE.into()));
        let content = take(&mut file.content);
        let encrypted = spawn_blocking(move || encrypt(&content)).await.map_err(|_| Error::Closed)?;
        let (key, ciphertext) = encrypted.ok_or(Failure::from(Cause::CryptoFailed))?;
        file.content = ciphertext;
        let mut stored = self.client.upload(room, file).await?;
        (stored.name, stored.key) = (name, Some(key));
        if !content_type.is_empty() {
            stored.content_type = content_type;
        }
        Ok(stored)
    }

    /// Like [`Self::reply`], with results of [`Self::upload`]. The body is an object or a text, and `parent` may be 0.
    pub async fn publish_files(
        &self,
        room: &str,
        parent: u64,
        body: &(impl Serialize + ?Sized),
        files: &[Attachment],
    ) -> Result<Receipt> {
        if files
            .iter()
            .any(|file| file.key.is_none() || file.preview.as_ref().is_some_and(|it| it.key.is_none()))
        {
            let cause = "an attachment is not encrypted: use `Encryption::upload`";
            return Err(Error::Client(tigerchat_client::Failure::Invalid(cause).into()));
        }
        let body = Some(Attachment::describe(body, files)?.as_str().into());
        let attachments = (!files.is_empty()).then(|| Attachment::ids(files));
        self.send(Draft { room: room.into(), body, parent, attachments, ..Draft::default() }).await
    }

    /// Reads, checks and decrypts a file of the message `seq`. [`Attachment::all_in`] lists those of a decrypted body.
    pub async fn download(&self, room: &str, seq: u64, file: &Attachment) -> Result<Vec<u8>> {
        let mut stored = file.clone();
        let key = stored.key.take().ok_or(AttachmentMismatch)?;
        let ciphertext = self.client.download(room, seq, &stored).await?;
        let content = spawn_blocking(move || decrypt(&key, &ciphertext)).await.map_err(|_| Error::Closed)?;
        Ok(content.ok_or(AttachmentMismatch)?)
    }

    /// Copies a file and its preview from any room into an encrypted one, under fresh keys. The result is like that of
    /// [`Self::upload`].
    pub async fn forward(
        &self,
        room: &str,
        seq: u64,
        file: &Attachment,
        to_room: &str,
    ) -> Result<Attachment> {
        let mut copy = self.copy(room, seq, file, to_room).await?;
        if let Some(preview) = &file.preview {
            copy.preview = Some(self.copy(room, seq, preview, to_room).await?.into());
        }
        Ok(copy)
    }

    async fn copy(&self, room: &str, seq: u64, file: &Attachment, to_room: &str) -> Result<Attachment> {
        let content = match file.key {
            Some(_) => self.download(room, seq, file).await?,
            None => self.client.download(room, seq, file).await?,
        };
        let mut copy = self.upload(to_room, NewFile::new(&file.name, &file.content_type, content)).await?;
        copy.width = file.width;
        copy.height = file.height;
        Ok(copy)
    }

    /// Removes a file and its preview from one's own message. Readers get an edit. It needs the feature `content`.
    pub async fn remove_attachment(&self, room: &str, seq: u64, id: &str) -> Result<Receipt> {
        let unknown = || Error::Client(tigerchat_client::Failure::from(ErrorCode::AttachmentUnknown).into());
        let query =
            json!({"room": room, "from": seq, "limit": 1, "current": true, "consistency": "linearizable"});
        let page: Page = self.client.call("history", &query).await?;
        let entry = page.messages.first().filter(|it| it.seq == seq).ok_or_else(unknown)?;
        let Some(Ok(read)) = self.read(room, entry).await? else { return Err(unknown()) };

        // The edit gives the text this user's signature.
        let is_marked = read.forwarded_by.is_some() || (read.identity.is_some() && !read.approved);
        if is_marked || entry.author != self.client.connected().await?.user {
            return Err(Error::Client(tigerchat_client::Failure::from(ErrorCode::Forbidden).into()));
        }

        let mut body = read.body;
        let file = Attachment::all_in(&body).into_iter().find(|it| it.id == id).ok_or_else(unknown)?;

        if let Value::Array(files) = &mut body["attachments"] {
            files.retain(|it| it["id"] != id);
        }
        let body = Some(body.to_string());
        let draft = Draft { room: room.into(), body, parent: seq, is_edit: true, ..Draft::default() };
        let mut options = SendOptions::default();
        options.removed_file = Some(file.id);
        options.removed_preview = file.preview.map(|it| it.id);
        self.send_with(draft, options).await
    }
}

/// A fresh key in hexadecimal, and the ciphertext.
fn encrypt(content: &[u8]) -> Option<(String, Vec<u8>)> {
    let crypto = RustCrypto::default();
    let key: [u8; 32] = crypto.random_array().ok()?;
    Some((
        HEXLOWER.encode(&key),
        crypto.aead_encrypt(Aes256Gcm, &key, content, &NONCE, ASSOCIATED_DATA).ok()?,
    ))
}

fn decrypt(key: &str, ciphertext: &[u8]) -> Option<Vec<u8>> {
    let key = HEXLOWER.decode(key.as_bytes()).ok()?;
    RustCrypto::default().aead_decrypt(Aes256Gcm, &key, ciphertext, &NONCE, ASSOCIATED_DATA).ok()
}
