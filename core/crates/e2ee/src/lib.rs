//! One device's part in TigerChat's end-to-end encrypted rooms. `docs/internals/encryption.md` describes it, and
//! `docs/reference/encryption-format.md` has its formats.
//!
//! Invariant: it does no IO and reads no clock, and its randomness and cryptography come from a [`crypto::Crypto`]. So the
//! simulator runs the same code as applications, which use it through `tigerchat-e2ee`.

#![forbid(unsafe_code)]

mod account;
#[doc(hidden)]
pub mod answers;
mod api;
mod archive;
mod calls;
mod context;
#[doc(hidden)]
pub mod copies;
pub mod crypto;
mod device;
#[doc(hidden)]
pub mod envelope;
mod failure;
mod history;
#[doc(hidden)]
pub mod identity;
mod json;
mod lists;
mod room;
mod sending;
mod spans;
mod storage;
mod trust;

pub use self::api::{
    Call, Command, Draft, Event, Input, Options, Output, Read, Reader, Text, Unreadable, Write,
};
pub use self::device::Device;
pub use self::failure::{Cause, Failure};
pub use self::history::{ArchivePart, BackupState, HistoryCommand, HistoryStatus};
pub use self::sending::SendOptions;
pub use self::storage::Records;
pub use self::trust::{Authorship, Identity, Trust};

/// Maximum bytes of a body's JSON.
pub const BODY_MAX: usize = 11 * 1024;

/// Times of the host are in milliseconds.
const SECOND: u64 = 1_000;
const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;
