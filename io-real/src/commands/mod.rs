//! The subcommands of `tigerchat`.

pub mod admin;
pub mod audit;
pub mod backup;
pub mod bench;
pub mod chat;
pub mod ctl;
pub mod dev;
pub mod export;
pub mod format;
pub mod init;
pub mod inspect;
pub mod key;
mod mint;
pub mod misplaced;
pub mod moved;
mod rotate_master;
pub mod serve;
pub mod sign;
pub mod start;
pub mod token;
pub mod verify;
