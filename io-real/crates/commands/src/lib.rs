//! The command line and its subcommands.
//!
//! Internal to the `tigerchat` binary: any release may change this API.

#![allow(rustdoc::private_intra_doc_links, reason = "documented only with its private items")]

// Replaces `println!`.
#[macro_use]
extern crate tigerchat_runtime;

mod admin;
mod audit;
mod backup;
mod chat;
pub mod cli;
mod ctl;
pub mod dev;
mod export;
mod format;
mod init;
mod inspect;
mod key;
mod mint;
mod misplaced;
mod moved;
mod probe;
pub mod program;
mod rotate_master;
mod scratch;
mod serve;
mod sign;
mod start;
mod token;
mod verify;
