//! The backup, and history with a link. Both copy texts through a *vault*: a private room whose name and key come from a secret.
//! `docs/internals/encrypted-history.md` describes them.
//!
//! Invariant: only the application makes a device write to a vault. Nothing that the server stores can cause that.

mod download;
mod index;
pub(crate) mod piece;
mod upload;
mod vault;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::vault::{Role, Vault};
use crate::api::Text;
use crate::context::Context;
use crate::crypto::{Crypto, Key};
use crate::envelope::hex;
use crate::room::Room;

pub(crate) type Rooms<C> = BTreeMap<String, Room<C>>;

/// The commands that move history. An optional recovery key stands in for the current one.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HistoryCommand {
    /// Makes this device keep the backup current. Revoked devices know the recovery key, so they must be accepted.
    EnableBackup {
        accept_revoked: bool,
    },
    DisableBackup,
    /// Disables the backup, and stops sending history to linked devices, so that neither holds up a logout.
    AbandonUploads,
    /// Disables the backup on this device, and deletes it on the server.
    DeleteBackup(Option<String>),
    /// Begins to read a backup.
    Restore(Option<String>),
    /// Gives the [`HistoryStatus`].
    Status,
    /// Gives the [`HistoryStatus`] once all transfers have ended, and the backup has the store's texts.
    Flush,
    /// Like [`Command::Link`](crate::Command::Link), but sends no texts.
    LinkOnly(String),
    /// Reads these rooms, or all, to their heads. Gives the `rooms`, each with the range `from` and `to` of its texts, and
    /// the names of those that are `behind`. Unless it is `partial`, it fails if there are any. It also waits for the
    /// texts of a backup or a link.
    CatchUp {
        rooms: Option<Vec<String>>,
        partial: bool,
    },
    /// Like [`Self::CatchUp`] for all rooms, but it waits for no backup or link.
    ReadRooms,
    /// Gives a part of an archive in base64.
    ExportPart(ArchivePart, Vec<Text>),
    /// Takes such a part, and a recovery key. Gives the number of texts that still exist.
    ImportPart(ArchivePart, String, Option<String>),
}

/// The place of a part in its archive.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct ArchivePart {
    /// The archive's random id.
    pub archive: [u8; 16],
    pub index: u32,
    pub is_last: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum BackupState {
    #[default]
    Off,
    On,
    /// A device has been revoked that the application has not accepted.
    Paused,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryStatus {
    pub backup: BackupState,
    /// This device has yet to send history to a device that it has linked.
    pub sending: bool,
    /// It has yet to read a backup, or the history from its link.
    pub receiving: bool,
}

/// A vault that a new device is to read.
pub(crate) struct Source {
    pub(crate) secret: Key,
    pub(crate) role: Role,
}

pub(crate) fn backup_secret(crypto: &impl Crypto, recovery: &Key) -> Key {
    crypto.derive(recovery, "tigerchat 1 backup")
}

/// The server never sees the key in a link code, so the recovery key alone does not open this vault.
pub(crate) fn link_secret(crypto: &impl Crypto, recovery: &Key, link_key: &Key) -> Key {
    crypto.derive(recovery, &format!("tigerchat 1 history {}", hex(link_key)))
}

/// The other revoked devices that know the recovery key.
pub(crate) fn revoked_devices(cx: &Context<impl Crypto>) -> Vec<String> {
    let Some(identity) = cx.own_identity() else { return Vec::new() };
    let subjects = cx.revoked.range(identity.clone()..);
    subjects
        .map_while(|(subject, _)| subject.strip_prefix(&identity))
        .filter(|it| *it != cx.keys.device)
        .map(String::from)
        .collect()
}
