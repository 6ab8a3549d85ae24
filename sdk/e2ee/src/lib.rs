#![cfg_attr(feature = "client", doc = include_str!("../README.md"))]
#![forbid(unsafe_code)]

#[cfg(feature = "client")]
mod client;
mod mls;

pub use tigerchat_e2ee_core::{
    ArchivePart, Authorship, BODY_MAX, BackupState, Call, Cause, Command, Device, Draft, Event, Failure,
    HistoryCommand, HistoryStatus, Identity, Input, Options, Output, Read, Reader, Records, SendOptions,
    Text, Trust, Unreadable, Write,
};

#[cfg(feature = "client")]
pub use self::client::{Decrypted, DeviceInfo, Encryption, Error, Result, Sent, Store};
pub use self::mls::Mls;
