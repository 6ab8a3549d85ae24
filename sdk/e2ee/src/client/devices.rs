//! The life of a user's devices.

use serde::{Deserialize, Deserializer};

use super::{Encryption, Result};
use crate::{Command, HistoryCommand};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct DeviceInfo {
    pub device: String,
    /// The key that has certified it. A device without one gets no keys.
    pub identity: Option<String>,
    /// Only the devices of the same identity can read it.
    pub label: Option<String>,
    /// Its last use in Unix nanoseconds, to within a day.
    #[serde(default, deserialize_with = "decimal")]
    pub used: Option<u64>,
    /// It has been unused for 90 days.
    #[serde(default)]
    pub idle: bool,
    /// It is a device of this user that is newer than this one, and has not been acknowledged here.
    #[serde(default)]
    pub unacknowledged: bool,
}

fn decimal<'a, D: Deserializer<'a>>(from: D) -> std::result::Result<Option<u64>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.and_then(|it| it.parse().ok()))
}

impl Encryption {
    /// Revokes this device, and empties its store. It fails while the backup or a link lacks texts of the store.
    pub async fn logout(&self) -> Result<()> {
        self.revoke_device(&self.id).await
    }

    /// Like [`Self::logout`], but gives up the texts that have not been uploaded.
    pub async fn logout_discarding_history(&self) -> Result<()> {
        self.run(Command::History(HistoryCommand::AbandonUploads)).await?;
        self.logout().await
    }

    /// Notes that the user recognizes another of their devices.
    pub async fn acknowledge_device(&self, device: &str) -> Result<()> {
        self.run(Command::AcknowledgeDevice(device.into())).await.map(drop)
    }

    /// Whether this device has made the identity, and the user has yet to save its recovery key.
    pub async fn recovery_key_is_new(&self) -> Result<bool> {
        self.member(Command::Describe, "recovery_key_is_new").await
    }

    /// Notes that the user has saved the recovery key.
    pub async fn confirm_recovery_key(&self) -> Result<()> {
        self.run(Command::ConfirmRecoveryKey).await.map(drop)
    }
}
