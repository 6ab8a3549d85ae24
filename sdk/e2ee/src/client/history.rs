//! The backup, and history with a link.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Encryption, Result};
use crate::{Command, HistoryCommand, HistoryStatus};

impl Encryption {
    /// Makes this device keep the user's backup current, also after a restart.
    ///
    /// A revoked device knows the recovery key. So a revocation pauses the backup, and this call then needs `accept_revoked`.
    pub async fn enable_backup(&self, accept_revoked: bool) -> Result<()> {
        self.run_history(HistoryCommand::EnableBackup { accept_revoked }).await
    }

    /// Stops this device's uploads. The backup stays.
    pub async fn disable_backup(&self) -> Result<()> {
        self.run_history(HistoryCommand::DisableBackup).await
    }

    /// Deletes the backup under the current recovery key, or under an earlier one.
    pub async fn delete_backup(&self, recovery_key: Option<&str>) -> Result<()> {
        self.run_history(HistoryCommand::DeleteBackup(recovery_key.map(Into::into))).await
    }

    /// Reads a backup. A device that starts with the recovery key does that by itself.
    pub async fn restore_backup(&self, recovery_key: Option<&str>) -> Result<HistoryStatus> {
        self.run_history::<()>(HistoryCommand::Restore(recovery_key.map(Into::into))).await?;
        self.run_history(HistoryCommand::Flush).await
    }

    /// Reads all rooms, and returns when this device has sent, received and backed up all history so far.
    pub async fn sync_history(&self) -> Result<HistoryStatus> {
        self.run_history::<Value>(HistoryCommand::ReadRooms).await?;
        self.run_history(HistoryCommand::Flush).await
    }

    pub async fn history_status(&self) -> Result<HistoryStatus> {
        self.run_history(HistoryCommand::Status).await
    }

    /// Like [`Self::link_device`], but it uploads no history.
    pub async fn link_device_without_history(&self, code: &str) -> Result<()> {
        self.run_history::<Value>(HistoryCommand::LinkOnly(code.into())).await.map(drop)
    }

    pub(super) async fn run_history<T: DeserializeOwned>(&self, command: HistoryCommand) -> Result<T> {
        Ok(serde_json::from_value(self.run(Command::History(command)).await?)?)
    }
}
