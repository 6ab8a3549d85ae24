//! The `cluster-verdict` checker (I63): when the verdict allows an operator's next step, or calls the cluster healthy, every
//! shard would survive the loss of any node. A restarted node becomes ready, and a cluster at rest is healthy.

use std::collections::BTreeMap;

use io_sim::cluster::record::{Claim, Intact, Phase, Record};
use tigerchat_core::directory::NodeId;
use tigerchat_core::types::{ReplicaId, ShardId};

use super::{Checker, Run, require};

#[derive(Debug, Default)]
pub(super) struct Verdict {
    voters: BTreeMap<ShardId, Vec<ReplicaId>>,
}

impl Verdict {
    fn check_tolerance(&self, run: &Run, intact: &[Intact], claim: &str) -> Result<(), String> {
        // Shard 1 exists without a directory too.
        for shard in run.directory.shards.keys().chain(&[ShardId(1)]) {
            let voters = self.voters.get(shard).map_or(&[][..], Vec::as_slice);
            for lost in run.directory.nodes.keys().chain(&[0, 1, 2].map(NodeId)) {
                let stays = |it: &&Intact| it.shard == *shard && it.node != *lost && voters.contains(&it.id);
                let (left, all) = (intact.iter().filter(stays).count(), voters.len());
                require(left > all / 2, || {
                    format!(
                        "{claim}, but without node {}, shard {} has {left} of {all} voters",
                        lost.0, shard.0
                    )
                })?;
            }
        }
        Ok(())
    }
}

impl Checker for Verdict {
    fn name(&self) -> &'static str {
        "cluster-verdict"
    }

    fn on_restore(&mut self) {
        *self = Self::default();
    }

    fn check(&mut self, run: &Run, record: &Record) -> Result<(), String> {
        if let Record::Members { shard, voters, .. } = record {
            self.voters.insert(*shard, voters.clone());
        }
        let Record::Verdict { claim, intact } = record else { return Ok(()) };
        match claim {
            Claim::Healthy => self.check_tolerance(run, intact, "the verdict is healthy"),
            Claim::NextStep => self.check_tolerance(run, intact, "the verdict allows the next step"),
            Claim::NeverReady(why) => Err(format!("a restarted node does not become ready: {why}")),
            Claim::Unhealthy(summary) if run.phase == Phase::Listing => {
                Err(format!("nothing is wrong, but the verdict is {summary}"))
            }
            _ => Ok(()),
        }
    }
}
