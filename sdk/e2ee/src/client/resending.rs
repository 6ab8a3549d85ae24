//! The calls about messages that a device or a member has missed.

use tigerchat_client::Receipt;

use super::{Encryption, Result};
use crate::{Command, Draft, SendOptions};

/// A committed message or edit.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sent {
    pub receipt: Receipt,
    /// The members who had no usable device. This device supplies the text once they ask for it.
    pub left_out: Vec<String>,
}

impl Encryption {
    /// Like [`Self::send_with`], and also names the members who cannot read the message yet.
    pub async fn send_reporting(&self, draft: Draft, options: SendOptions) -> Result<Sent> {
        let mut result = self.run(Command::SendWith(draft, options)).await?;
        let receipt = serde_json::from_str(&result.to_string())?;
        let left_out: Option<_> = serde_json::from_value(result["left_out"].take())?;
        Ok(Sent { receipt, left_out: left_out.unwrap_or_default() })
    }

    /// Has the device ask for all texts of a room that it lacks. [`Event::Imported`](crate::Event::Imported) reports answers.
    /// In a room at a limit by number, the ask and each answer expire the oldest entry.
    pub async fn ask_again(&self, room: &str) -> Result<()> {
        self.run(Command::AskAgain(room.into())).await.map(drop)
    }
}
