//! The subcommands of `tigerchat`.

pub mod admin;
pub mod backup;
pub mod bench;
pub mod dev;
pub mod export;
pub mod format;
pub mod inspect;
pub mod key;
pub mod misplaced;
pub mod moved;
pub mod sign;
pub mod start;
pub mod token;
pub mod verify;
