//! A node's configuration, control service, backups and monitoring.
//!
//! Internal to the `tigerchat` binary: any release may change this API.

#![allow(missing_debug_implementations, reason = "an internal API, and some types hold secrets")]
#![allow(rustdoc::private_intra_doc_links, reason = "documented only with its private items")]

// Replaces `println!`.
#[macro_use]
extern crate tigerchat_runtime;

pub mod admin;
pub mod audit;
pub mod backup;
pub mod capacity;
pub mod config;
pub mod console;
pub mod control;
pub mod data_file;
pub mod edge_options;
pub mod export;
pub mod health;
pub mod logging;
pub mod metrics;
#[cfg(test)]
#[path = "../../runtime/src/own_process.rs"]
mod own_process;
pub mod recovery;
pub mod restart;
pub mod retention;
pub mod static_tokens;
pub mod systemd;
