//! The verdict on a simulated cluster, and an operator who wipes or restarts the next node the moment that it allows.

use std::time::Duration;

use tigerchat_core::directory::NodeId;
use tigerchat_core::directory::health::{self, EdgeState, NodeView, Presence, State, Surveyed, Verdict};
use tigerchat_core::vsr::replica::Status;

use crate::observe::record::{Claim, Intact, Record};
use crate::run::SETTLE_MAX;
use crate::world::World;
use crate::world::network::Place;
use crate::world::random::Random;

/// The nodes that it visits.
const STEPS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the operator waits for.
#[derive(Clone, Copy, Debug)]
enum Signal {
    /// The node's own probe, as Kubernetes and systemd do.
    Probe,
    /// `tigerctl wait`, with the node's name and without.
    Node,
    Cluster,
}

impl World<'_> {
    fn surveyed(&self, place: Place) -> Surveyed {
        let process = &self.processes[place];
        let presence =
            self.agent(place).filter(|_| process.paused_until <= self.now).map_or(Presence::Down, |agent| {
                let mut view = NodeView::default();
                if let Some(edge) = process.node.as_ref().and_then(|node| node.edge()) {
                    view.edge = if edge.is_ready() { EdgeState::Ready } else { EdgeState::NoSession };
                }
                agent.describe(&mut view);
                Presence::Up(view)
            });
        Surveyed::new(&format!("n{place}"), self.cluster.setup.node_id(place), presence)
    }

    fn installed(&self) -> impl Iterator<Item = Place> {
        (0..self.cluster.setup.probe()).filter(|place| self.cluster.machines[*place].is_installed)
    }

    fn verdict(&self) -> Verdict {
        health::assess(
            &self.cluster.seen.directory,
            &Vec::from_iter(self.installed().map(|it| self.surveyed(it))),
        )
    }

    /// Records what `tigerctl status` would print now.
    pub(crate) fn record_verdict(&mut self) {
        let Verdict { state, summary, .. } = self.verdict();
        self.record_claim(if state == State::Healthy { Claim::Healthy } else { Claim::Unhealthy(summary) });
    }

    fn record_claim(&mut self, claim: Claim) {
        let mut intact = Vec::new();
        for (place, process) in self.processes.iter().enumerate() {
            if let Some(replica) = self.replica(place) {
                let (state, config) = (replica.observe(), replica.config());
                let has_log =
                    state.op > 0 || (state.status == Status::Normal && !replica.members().is_unknown());
                // Under faults, a state transfer may have begun since the replica's last report.
                if has_log && !(state.state_lost && claim == Claim::NextStep) {
                    intact.push(Intact {
                        node: NodeId(process.host as u16),
                        shard: config.shard,
                        id: config.replica,
                    });
                }
            }
        }
        self.record(Record::Verdict { claim, intact });
    }

    /// Call it when the cluster has settled. It has again afterwards.
    pub(crate) fn roll_through_nodes(&mut self) {
        let mut random = Random::new(self.cluster.setup.seed, "cluster rolling", 0);
        if self.stopped {
            return;
        }
        let hosts =
            Vec::from_iter(self.installed().filter(|place| self.cluster.setup.node_id(*place).is_some()));
        let signal = *random.pick(&[Signal::Probe, Signal::Probe, Signal::Node, Signal::Cluster]);
        if random.chance(300_000) {
            self.restart(&hosts, false, signal, &mut random);
        }
        for place in hosts.iter().cycle().skip(random.index(hosts.len())).take(STEPS) {
            self.restart(&[*place], random.chance(700_000) && self.may_be_lost(*place), signal, &mut random);
        }
        self.settle_cluster();
    }

    /// Stops the nodes, starts them again, and returns as soon as the signal allows.
    fn restart(&mut self, places: &[Place], wipes: bool, signal: Signal, random: &mut Random) {
        let verb = if wipes { "wipes" } else { "restarts" };
        self.record(Record::Note(format!("the operator {verb} {places:?}, and waits for {signal:?}")));
        for &place in places {
            self.crash(place, random.chance(500_000));
            if wipes {
                self.wipe(place);
            }
        }
        for &place in places {
            self.run_for(random.duration(&(Duration::ZERO..=Duration::from_millis(300))));
            self.start(place);
        }
        let end = self.now.after(SETTLE_MAX);
        while let Some(obstacle) = places.iter().find_map(|place| self.obstacle(*place, signal)) {
            if self.stopped || self.now >= end {
                return self.record_claim(Claim::NeverReady(obstacle));
            }
            self.run_for(POLL_INTERVAL);
        }
        self.record_claim(Claim::NextStep);
    }

    fn obstacle(&self, place: Place, signal: Signal) -> Option<String> {
        let (node, agent) = (self.surveyed(place), self.agent(place).expect("it was started"));
        let finding = match signal {
            Signal::Probe => health::unready(agent.directory(), &node),
            Signal::Node => self.verdict().unready.remove(&node.name),
            Signal::Cluster => self.verdict().problems.into_iter().next(),
        };
        finding.map(|finding| finding.text)
    }
}
