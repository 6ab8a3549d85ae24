//! Operators who change the directory at the same time, through every node that believes that it coordinates.
//!
//! Each asks for settings that nobody else does, so a version of the directory shows whose change made it.

use std::time::Duration;

use tigerchat_core::directory::agent::{Outcome, Proposal};
use tigerchat_core::directory::{NodeState, Request, Settings};
use tigerchat_core::shard::map::DIRECTORY;

use crate::faults::cluster::REPLICAS;
use crate::observe::record::Record;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Ppm;

/// The chance of a request in one of the operator's intervals, while no earlier one is undecided.
const CHANCE: Ppm = 40_000;
/// The chance that the coordinator is cut off with its proposal, in runs that depose primaries.
const CUT_OFF: Ppm = 500_000;

#[derive(Default)]
pub(crate) struct Rivals {
    requests: u64,
    undecided: Vec<Undecided>,
}

struct Undecided {
    host: Place,
    proposal: Proposal,
    version: u64,
    settings: Settings,
}

impl World<'_> {
    pub(super) fn run_rivals(&mut self) {
        for asked in std::mem::take(&mut self.cluster.operator.rivals.undecided) {
            match self.agent(asked.host).map(|agent| agent.outcome(&asked.proposal)) {
                Some(Outcome::Pending) => self.cluster.operator.rivals.undecided.push(asked),
                Some(outcome) => {
                    let Undecided { version, settings, .. } = asked;
                    let is_committed = outcome == Outcome::Committed;
                    let forks =
                        self.agent(asked.host).expect("it has answered").directory().forks_of(DIRECTORY);
                    let history = self.histories.after(DIRECTORY, &forks);
                    self.record_in(history, Record::Decided { version, settings, is_committed });
                }
                // The operator's command ends with the node's process.
                None => {}
            }
        }
        if self.healed || self.is_in_lull() || !self.cluster.setup.has_rivals {
            return;
        }
        self.retire_one_too_many();
        let newest = self.cluster.seen.directory.version;
        let is_race = self.cluster.operator.rivals.undecided.iter().any(|asked| asked.version > newest);
        if is_race || self.random.chance(CHANCE) {
            Vec::from_iter(self.coordinators())
                .into_iter()
                .for_each(|host| self.request_as_rival(host, !is_race));
        }
    }

    /// Asks to remove a node that is needed. The checkers see whether that was refused.
    fn retire_one_too_many(&mut self) {
        let Some(host) = self.coordinators().next() else { return };
        let agent = self.agent_mut(host).expect("it coordinates");
        let active = agent.directory().nodes.values().filter(|node| node.state == NodeState::Active);
        let active = Vec::from_iter(active.map(|node| node.id));
        if active.len() == REPLICAS && agent.request(&Request::RetireNode(active[0])).is_ok() {
            self.plan_turn(host, self.now);
        }
    }

    fn request_as_rival(&mut self, host: Place, is_first: bool) {
        let operator = &mut self.cluster.operator;
        let mut settings = operator.settings.clone();
        operator.rivals.requests += 1;
        settings.replace_after += Duration::from_millis(operator.rivals.requests);
        let agent = self.agent_mut(host).expect("it coordinates");
        let version = agent.directory().version + 1;
        let Ok(Some(proposal)) = agent.request(&Request::Configure(settings.clone())) else { return };
        self.cluster.operator.rivals.undecided.push(Undecided { host, proposal, version, settings });
        self.plan_turn(host, self.now);
        if is_first && self.drawn.depositions.is_some() && self.random.chance(CUT_OFF) {
            self.isolate(host);
        }
    }
}
