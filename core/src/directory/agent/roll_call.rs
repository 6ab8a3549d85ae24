//! The roll call of a new cluster: before it founds the directory, the coordinator asks which nodes can take shards.
//!
//! Invariant: a new shard is placed only on the first shard's nodes and on nodes that have just answered, because it
//! cannot start without all of its replicas.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use litemap::LiteMap;

use super::gossip::Message;
use super::{Agent, Output};
use crate::directory::observed::SILENT;
use crate::directory::state::NodeId;
use crate::shard::map::FIRST_SHARD;
use crate::types::{Instant, ReplicaId};

/// The cluster starts without the missing nodes when no further node has answered for this long.
const WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RollCall {
    last_call: Option<Instant>,
    ends: Instant,
    answers: LiteMap<NodeId, Answer>,
}

#[derive(Debug)]
struct Answer {
    at: Instant,
    memory_mib: u64,
}

impl RollCall {
    /// The memory budget of a node that is up.
    pub(super) fn budget(&self, node: NodeId, now: Instant) -> Option<u64> {
        self.answers.get(&node).filter(|answer| now.since(answer.at) < SILENT).map(|answer| answer.memory_mib)
    }
}

impl Agent {
    /// Calls the configured nodes that have no voter of the first shard. Returns whether the wait for them is over.
    pub(super) fn call_roll(&mut self) -> bool {
        let Some(first) = self.leading(FIRST_SHARD) else { return false };
        let nodes = self.config.nodes.iter().map(|node| node.id);
        let called: Vec<NodeId> = nodes.filter(|node| !first.voters.contains(&ReplicaId(node.0))).collect();
        if called.is_empty() || self.config.shards == Some(1) {
            return true;
        }

        let now = self.now;
        match self.roll_call.last_call.replace(now) {
            None => {
                self.roll_call.ends = now.after(WAIT);
                let text = format!("wait for the other nodes, up to {} s for each", WAIT.as_secs());
                self.outputs.push_back(Output::Note { text, is_problem: false });
            }
            // This node has stalled or has not led, so the answers have expired without a fault of their senders.
            Some(last) if now.since(last) >= SILENT => {
                self.roll_call.ends = self.roll_call.ends.max(now.after(SILENT));
            }
            Some(_) => {}
        }

        for node in &called {
            self.send(node.address(), &Message::RollCall);
        }
        now >= self.roll_call.ends || called.iter().all(|node| self.roll_call.budget(*node, now).is_some())
    }

    pub(super) fn on_roll_call(&mut self, caller: NodeId) {
        // A node that has a directory would not follow a second one.
        if !self.directory().exists() {
            self.send(caller.address(), &Message::Present { memory_mib: self.config.memory_mib });
        }
    }

    pub(super) fn on_present(&mut self, node: NodeId, memory_mib: u64) {
        // Only a first answer extends the wait, so a node that flaps cannot delay the start forever.
        if self.roll_call.answers.insert(node, Answer { at: self.now, memory_mib }).is_none() {
            self.roll_call.ends = self.now.after(WAIT);
            self.gossip.expedite();
        }
    }
}
