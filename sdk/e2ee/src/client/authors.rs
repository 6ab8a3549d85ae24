//! The step from the server's entries to the store's texts, and the identities of their authors.
//!
//! Invariant: a body comes only from the store, and only for the entry, author and parent that it was decrypted for.

use serde_json::Value;
use tigerchat_client::{Entry, EntryKind};

use super::{Encryption, Result};
use crate::{Command, Identity, Text, Unreadable};

/// A body with the proof of its author. An edited message has the weaker proof of its original and its edit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Decrypted {
    pub body: Value,
    /// The author's identity key that has signed it. `None` if it is forwarded, or the first release stored it.
    pub identity: Option<String>,
    /// Whether `identity` is approved.
    pub approved: bool,
    /// The user whose device has supplied it without the author's signature.
    pub forwarded_by: Option<String>,
}

fn is_marked(text: &Text) -> bool {
    text.forwarded_by.is_some() || (text.identity.is_some() && !text.approved)
}

/// Returns the text if it is readable, and has the author and the place that the server states.
fn placed(text: Option<Text>, author: &str, message: u64, parent: u64) -> Result<Text, Unreadable> {
    let text = text.ok_or(Unreadable::BeforeJoin)?;
    if text.author != author || text.message != message || text.parent != parent {
        return Err(Unreadable::Invalid);
    }
    text.unreadable.map_or(Ok(text), Err)
}

impl Encryption {
    /// The body that [`Self::read`] gives, without the proof of its author.
    pub async fn decrypt(&self, room: &str, entry: &Entry) -> Result<Option<Result<Value, Unreadable>>> {
        Ok(self.read(room, entry).await?.map(|read| read.map(|it| it.body)))
    }

    /// Decrypts an entry from the client's history, subscription or inbox. `None` if it is erased, or no message or edit.
    pub async fn read(&self, room: &str, entry: &Entry) -> Result<Option<Result<Decrypted, Unreadable>>> {
        if entry.body.is_none() || !matches!(entry.kind, EntryKind::Message | EntryKind::Edit) {
            return Ok(None);
        }

        let Text { body, identity, approved, forwarded_by, .. } = match self.current_text(room, entry).await?
        {
            Ok(text) => text,
            Err(reason) => return Ok(Some(Err(reason))),
        };
        let body = serde_json::from_str(&body.unwrap_or_default())?;
        Ok(Some(Ok(Decrypted { body, identity, approved, forwarded_by })))
    }

    /// The identities that this device has seen of a user, oldest first.
    pub async fn identities(&self, user: &str) -> Result<Vec<Identity>> {
        Ok(serde_json::from_value(self.run(Command::Identities(Some(user.into()))).await?)?)
    }

    /// The identities of all users that wait for [`Self::confirm_identity`] or [`Self::reject_identity`].
    pub async fn pending_identities(&self) -> Result<Vec<Identity>> {
        Ok(serde_json::from_value(self.run(Command::Identities(None)).await?)?)
    }

    /// The safety number for one identity of a user. Compare it before you confirm that identity.
    pub async fn safety_number_of(&self, user: &str, identity: &str) -> Result<String> {
        let command = Command::SafetyNumber { user: user.into(), identity: identity.into() };
        Ok(serde_json::from_value(self.run(command).await?)?)
    }

    /// Approves an identity and its messages. It replaces the user's earlier identities.
    pub async fn confirm_identity(&self, user: &str, identity: &str) -> Result<()> {
        self.run(Command::Decide { user: user.into(), identity: identity.into(), is_confirmed: true })
            .await
            .map(drop)
    }

    /// None of the identity's messages is approved, and sending fails in rooms where it would read.
    pub async fn reject_identity(&self, user: &str, identity: &str) -> Result<()> {
        self.run(Command::Decide { user: user.into(), identity: identity.into(), is_confirmed: false })
            .await
            .map(drop)
    }

    /// Applies the decisions that the application has made since the texts were stored.
    pub(super) async fn verify(&self, mut texts: Vec<Text>) -> Result<Vec<Text>> {
        if texts.is_empty() {
            return Ok(texts);
        }

        let verdicts = self.run(Command::Verify(texts.iter().map(Into::into).collect())).await?;
        for (at, text) in texts.iter_mut().enumerate() {
            text.approved = verdicts[at] == true;
        }
        Ok(texts)
    }

    async fn current_text(&self, room: &str, entry: &Entry) -> Result<Result<Text, Unreadable>> {
        let parent = entry.parent.unwrap_or(0);
        let is_message = entry.kind == EntryKind::Message;
        let message = if is_message { entry.seq } else { parent };
        let original = self.stored_text(room, entry.seq, entry.time).await?;
        let Some(edited) = entry.edited.as_ref().filter(|_| is_message) else {
            return Ok(placed(
                original.filter(|it| it.time == entry.time.to_string()),
                &entry.author,
                message,
                parent,
            ));
        };

        let edit = self.stored_text(room, edited.seq, edited.time).await?;
        let edit =
            placed(edit.filter(|it| it.time == edited.time.to_string()), &entry.author, message, message);

        // An edit's signature does not cover the parent of its message, so only the original proves that.
        Ok(edit.and_then(|edit| match placed(original, &entry.author, message, parent) {
            Err(reason) if reason == Unreadable::Invalid || parent > 0 => Err(reason),
            Ok(mut original) if is_marked(&original) && !is_marked(&edit) => {
                original.body = edit.body;
                Ok(original)
            }
            _ => Ok(edit),
        }))
    }

    /// Waits until the device has read the entry.
    async fn stored_text(&self, room: &str, seq: u64, time: u64) -> Result<Option<Text>> {
        self.run(Command::Sync(room.into(), Some((seq, time.to_string())))).await?;
        Ok(self.local_history(room, seq..=seq).await?.pop())
    }
}
