//! The decisions of `tigerctl`'s long commands, which the real and the simulated operator share.
//!
//! A driver asks the nodes, waits, prints, and sends the orders.

pub mod recover;
pub mod region;
pub mod split;
mod survey;

use alloc::format;
use alloc::string::String;

pub use self::survey::{KnownMembers, NodeAnswer, Survey};
use crate::shard::map::DIRECTORY;
use crate::types::ShardId;

/// A shard's name in messages.
#[must_use]
pub fn title(shard: ShardId) -> String {
    if shard == DIRECTORY { "the directory".into() } else { format!("shard {}", shard.0) }
}
