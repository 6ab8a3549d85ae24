//! Wire and log formats, with checked decoding. Integers are little-endian, sizes are explicit, all
//! padding is covered by a digest, and numeric codes are never reused.
//!
//! Layouts are in `docs/reference/wire-format.md` and `docs/reference/chat-format.md`.

pub(crate) mod attachments;
pub(crate) mod attention;
pub(crate) mod changes;
pub mod chat;
pub mod codec;
pub mod entry;
pub mod fields;
pub(crate) mod filter;
pub mod flags;
pub mod frame;
pub(crate) mod global;
pub mod page;
pub(crate) mod people;
pub mod presence;
pub mod proto;
pub(crate) mod reactions;
pub mod receipt;
pub mod retention;
pub mod rooms;
pub(crate) mod rules;
pub mod shares;
pub(crate) mod signal;
#[doc(hidden)]
pub mod splits;
#[doc(hidden)]
pub mod stores;
pub mod webhooks;

pub(crate) use tigerchat_protocol::hex;

#[doc(hidden)]
pub use self::people::{PersonChange, Withdrawal, repair::Repair};
