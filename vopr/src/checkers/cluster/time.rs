//! The `cluster-time` checker (I50): no shard's time is ahead of the time that the cluster began with or that its
//! operator has confirmed, whatever the system clocks show.

use std::collections::BTreeMap;

use io_sim::cluster::record::Record;
use tigerchat_core::types::ShardId;

use super::{Checker, Run, require};

/// More than the largest step that is followed, and less than the smallest that is injected.
const TOLERANCE_S: i64 = 5;

/// Seconds ahead of the true time.
#[derive(Debug, Default)]
pub(super) struct Time {
    cluster: i64,
    shards: BTreeMap<ShardId, i64>,
}

impl Checker for Time {
    fn name(&self) -> &'static str {
        "cluster-time"
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        match *record {
            Record::ClusterTime { ahead_s } => {
                self.cluster = ahead_s;
                self.shards.retain(|shard, _| run.directory.shards.contains_key(shard));
            }
            Record::ShardTime { shard, ahead_s } => drop(self.shards.insert(shard, ahead_s)),
            _ => return Ok(()),
        }
        self.shards.iter().try_for_each(|(shard, ahead_s)| {
            let lead = ahead_s - self.cluster;
            require(lead <= TOLERANCE_S, || format!("the time of shard {} is {lead} s ahead", shard.0))
        })
    }
}
