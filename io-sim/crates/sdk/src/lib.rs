//! The Rust SDK above its driver, on a deterministic runtime and without TLS or sockets.
//!
//! `sdk` is a link to the SDK's sources, so the simulator runs the client and the views that applications run. This crate
//! is internal to the simulator.

#![forbid(unsafe_code)]
#![expect(unexpected_cfgs, reason = "the SDK's features are always off here")]

#[path = "sdk/attachments.rs"]
mod attachments;
#[expect(dead_code, reason = "only the SDK's own driver skips empty batches")]
#[path = "sdk/batch.rs"]
mod batch;
#[path = "sdk/changes.rs"]
mod changes;
#[path = "sdk/client.rs"]
mod client;
#[path = "sdk/commands.rs"]
mod commands;
#[path = "sdk/conditions.rs"]
mod conditions;
#[path = "sdk/devices.rs"]
mod devices;
#[path = "sdk/error.rs"]
mod error;
#[path = "sdk/global.rs"]
mod global;
#[expect(dead_code, reason = "only the terminal client has a bare keeper")]
#[path = "sdk/ledger/mod.rs"]
mod ledger;
#[path = "sdk/params.rs"]
mod params;
#[path = "sdk/pending.rs"]
mod pending;
#[path = "sdk/people.rs"]
mod people;
#[path = "sdk/replies.rs"]
mod replies;
#[expect(dead_code, reason = "only the SDK's own driver sets timers and aborts")]
#[path = "sdk/shared.rs"]
mod shared;
#[path = "sdk/subscription.rs"]
mod subscription;
#[expect(dead_code, reason = "only the SDK's own builder starts to refresh copies")]
#[path = "sdk/views/mod.rs"]
pub mod views;
#[path = "sdk/wire.rs"]
#[rustfmt::skip]
pub mod wire;

mod process;
mod runtime;

pub use tigerchat_protocol::client::*;
pub use tigerchat_protocol::errors::ErrorCode;

pub use crate::attachments::*;
pub use crate::batch::*;
pub use crate::changes::*;
pub use crate::client::*;
pub use crate::commands::*;
pub use crate::conditions::*;
pub use crate::devices::*;
pub use crate::error::*;
pub use crate::global::*;
pub use crate::ledger::*;
pub use crate::params::*;
pub use crate::pending::*;
pub use crate::people::*;
pub use crate::process::{Process, Records};
pub use crate::replies::*;
pub use crate::runtime::Entered;
pub use crate::subscription::*;
