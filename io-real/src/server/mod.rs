//! The event loops, and what starts and monitors them.

pub mod admin;
pub mod audit;
pub mod capacity;
pub mod checkpoint_flag;
pub mod clock;
pub mod console;
pub mod control;
pub mod data_file;
pub mod edge_options;
pub mod health;
pub mod hosting;
pub mod logging;
pub mod metrics;
mod outside;
pub mod reactor;
pub mod recovery;
pub mod restart;
pub mod signals;
pub mod startup;
pub mod status_log;
pub mod systemd;

use tigerchat_core::types::{Address, ReplicaId, ShardId};

use self::data_file::UNITS_KIB;

/// The shard that every cluster has, and the only one without a directory.
pub const SHARD: ShardId = ShardId(1);
/// The largest payload that any shard sends, in bytes.
pub const PAYLOAD_MAX: usize = UNITS_KIB[UNITS_KIB.len() - 1] * 1024;

pub fn replica_address(replica: u16) -> Address {
    Address::Replica { shard: SHARD, replica: ReplicaId(replica) }
}
