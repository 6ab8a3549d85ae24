//! Numbered errors: the server's, and those of this layer.

use std::fmt;

use serde::{Deserialize, Serialize};
use tigerchat_protocol::errors::ErrorCode;

/// An error in the form of the client protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Failure {
    pub code: u32,
    pub name: String,
    pub message: String,
    pub temporary: bool,
    pub retry_after_ms: u64,
}

macro_rules! causes {
    ($($cause:ident = $code:expr, $name:literal, $message:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Cause {
            $(#[doc = $message] $cause = $code),*
        }

        impl From<Cause> for Failure {
            fn from(cause: Cause) -> Self {
                let (name, message) = match cause {
                    $(Cause::$cause => ($name, $message)),*
                };
                let temporary = cause == Cause::Unanswered;
                Self { code: cause as u32, name: name.into(), message: message.into(), temporary, retry_after_ms: 0 }
            }
        }
    };
}

// Only numbers come from the registry, which keeps its texts out of the WebAssembly build.
causes! {
    NotMember = ErrorCode::NotMember as isize, "not_member", "only a member can send to an encrypted room";
    NotEncrypted = ErrorCode::NotEncrypted as isize, "not_encrypted", "the room is not end-to-end encrypted";
    DeviceUnknown = ErrorCode::DeviceUnknown as isize, "device_unknown", "the user has no other device with this id";
    RoomDeleted = ErrorCode::RoomDeleted as isize, "room_deleted", "the room was deleted, and another has its name";
    PositionRetracted = ErrorCode::PositionRetracted as isize, "position_retracted", "the cluster has lost the message that this edits or answers";
    LinkRequired = 20001, "link_required", "the user has an identity: link this one, give the recovery key, or start a new identity";
    RecoveryKeyInvalid = 20002, "recovery_key_invalid", "the recovery key is mistyped, or is not this user's";
    LinkCodeInvalid = 20003, "link_code_invalid", "the link code is mistyped, or is of another user's device";
    ArchiveInvalid = 20004, "archive_invalid", "the archive is damaged, or was made with another recovery key";
    DeviceRemoved = 20005, "device_removed", "this device was removed, and its store is now empty or locked";
    NotApproved = 20006, "not_approved", "the application has refused one of the room's readers";
    TextInvalid = 20007, "text_invalid", "an encrypted body must be JSON of at most 11,264 bytes";
    RoomTooLarge = 20008, "room_too_large", "the change of the room's keys does not fit into 256 handshakes";
    OutboxFull = 20009, "outbox_full", "1,000 messages are waiting for this room";
    StoreInvalid = 20010, "store_invalid", "the store is damaged, or was written by a later release";
    StoreOfOtherUser = 20011, "store_of_other_user", "the store belongs to another user: give each user their own";
    Cancelled = 20012, "cancelled", "the message was cancelled";
    Unanswered = 20013, "unanswered", "the server has not answered";
    ServerTooOld = 20014, "server_too_old", "the server lacks the feature `encryption`";
    CryptoFailed = 20015, "crypto_failed", "the MLS library has refused to create a group";
    ArgumentInvalid = 20016, "argument_invalid", "an argument or an option has the wrong type";
    StoreOfOtherTenant = 20020, "store_of_other_tenant", "the store belongs to a user of another tenant: give each tenant's users their own";
    StoreOfOtherDeployment = 20021, "store_of_other_deployment", "this login reaches neither the store's device nor its messages: use another store, or the option `adopt` if the store does belong here";
    RoomInUse = 20022, "room_in_use", "the user can still read this encrypted room";
    RoomsOutstanding = 20023, "rooms_outstanding", "a shard is down: the device notifies its rooms when it is back";
    RevocationPending = 20025, "revocation_pending", "the server has refused a part of the revocation, which stays due: connect with a token for all rooms";
    RoomsBehind = 20035, "rooms_behind", "these rooms cannot be read to their heads now";
    BackupPaused = 20036, "backup_paused", "a revoked device knows the recovery key: start a new identity, or enable the backup and accept that";
    HistoryUnsaved = 20037, "history_unsaved", "the backup or a linked device still lacks texts of this store: sync the history, or log out and discard it";
    RoomUnproven = 20038, "room_unproven", "the message was written in another cluster, and this room may have other readers: check them, and send it again";
    IdentityUnknown = 20040, "identity_unknown", "this device has not seen that identity of the user, or it is the device's own";
}

impl Failure {
    pub(crate) fn rooms_behind(rooms: &[String]) -> Self {
        let failure = Self::from(Cause::RoomsBehind);
        Self { message: format!("{}: {}", failure.message, rooms.join(", ")), ..failure }
    }

    #[must_use]
    pub fn is(&self, cause: Cause) -> bool {
        self.code == cause as u32
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.code)
    }
}

impl std::error::Error for Failure {}
