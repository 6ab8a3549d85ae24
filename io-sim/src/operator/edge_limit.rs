//! The operator who raises the limit on edges during the faults, and the reports of each replica's limit.

use std::fmt;
use std::time::Duration;

use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::types::ReplicaId;
use tigerchat_core::vsr::edges::limit::RaiseEdges;
use tigerchat_core::vsr::replica::Status;
use tigerchat_core::wire::frame::Command;

use crate::faults::large;
use crate::observe::histories::History;
use crate::observe::history::clients::ClientEvent;
use crate::world::World;
use crate::world::network::Place;
use crate::world::queue::Scheduled;
use crate::world::random::{Ppm, Random};

/// The share of runs with this operator.
const RAISES: Ppm = 250_000;
/// The mean time between its steps.
const INTERVAL: Duration = Duration::from_millis(200);
/// The chance that a step chooses a higher limit, and how often that may happen.
const GOES_HIGHER: Ppm = 150_000;
const INCREASES_MAX: u32 = 3;

#[derive(Debug)]
pub(crate) struct EdgeLimitOperator {
    random: Random,
    /// The limit that all shards should have.
    wanted: u16,
    increases_left: u32,
}

/// A replica's limit after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitReport {
    pub history: History,
    pub replica: ReplicaId,
    /// False for a mirror and for a replica on a wrong disk, whose logs may belong to another history.
    pub is_member: bool,
    pub entry: EntryStamp,
    pub limit: u16,
}

impl fmt::Display for LimitReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { history, replica, entry, limit, .. } = self;
        write!(
            f,
            "replica {} of shard {} allows {limit} edges at op {}",
            replica.0, history.shard.0, entry.op
        )
    }
}

/// The identity of an entry in its shard. Unlike its digest, it survives a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryStamp {
    pub op: u64,
    pub view: u64,
    pub timestamp: u64,
}

impl World<'_> {
    pub(crate) fn begin_edge_limit_operator(&mut self, seed: u64) {
        let mut random = Random::new(seed, "edge limit", 0);
        // While a shard's time is ahead of the clocks, the entries of two histories can have equal stamps.
        let fits = self.drawn.drill.is_none() && self.cluster.setup.ahead_s == 0;
        let wanted = match (self.drawn.is_large(), self.has_agents()) {
            (true, false) => large::RAISED_LIMIT,
            (false, _) if fits && random.chance(RAISES) => self.drawn.shape.sessions + 1,
            _ => return,
        };

        let increases_left = if self.drawn.is_large() { 0 } else { INCREASES_MAX };
        self.queue.push(self.now.after(random.waiting(INTERVAL)), Scheduled::EdgeLimit);
        self.edge_limit_operator = Some(EdgeLimitOperator { random, wanted, increases_left });
    }

    /// Sends the request to each primary that has a lower limit.
    pub(crate) fn step_edge_limit_operator(&mut self) {
        // Only a large run has users who depend on the new limit.
        let is_active = !self.healed || self.drawn.is_large();
        let Some(operator) = self.edge_limit_operator.as_mut().filter(|_| is_active) else { return };
        self.queue.push(self.now.after(operator.random.waiting(INTERVAL)), Scheduled::EdgeLimit);

        if operator.increases_left > 0 && operator.random.chance(GOES_HIGHER) {
            operator.increases_left -= 1;
            operator.wanted += *operator.random.pick(&[1, 10]);
        }

        let request = RaiseEdges(operator.wanted);
        let via = *operator.random.pick(&self.edge_places);
        for shard in self.shards().into_iter().filter(|shard| *shard != DIRECTORY) {
            let Some(primary) = self.primary_of(shard) else { continue };
            if self.replica(primary).is_some_and(|it| it.sessions().limit() < request.0) {
                self.send_operator_frame(
                    self.console_id(),
                    via,
                    primary,
                    Command::Reconfigure,
                    &request.encode(),
                );
            }
        }
    }

    pub(crate) fn report_edge_limit(&mut self, place: Place) {
        let Some(replica) = self.replica(place).filter(|_| self.edge_limit_operator.is_some()) else {
            return;
        };
        let state = replica.observe();
        let has_state = state.status != Status::Recovering && !state.state_lost && !state.transferring;
        let Some(header) = replica.header(state.commit).filter(|_| has_state) else { return };

        let report = LimitReport {
            history: self.history_at(place),
            replica: self.id_at(place),
            is_member: !replica.is_mirror() && !self.lost.has_wrong_disk(place),
            entry: EntryStamp {
                op: state.commit,
                view: header.view.get(),
                timestamp: header.timestamp.get(),
            },
            limit: replica.sessions().limit(),
        };
        self.observe_client(ClientEvent::EdgeLimit(report));
    }
}
