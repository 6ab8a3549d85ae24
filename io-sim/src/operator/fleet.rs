//! An operator's requests to the nodes within reach, and the waits that several operations share.

use std::time::Duration;

use tigerchat_core::directory::agent::{Outcome, Proposal};
use tigerchat_core::directory::{
    Directory, DirectoryLog, NodeId, NodeState, Observed, Placed, Recovery, Refusal, Request, ShardEntry,
    Sighting,
};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::vsr::replica::Status;

use crate::observe::record::Record;
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;

/// How long one request waits for its change.
const DECIDED_WITHIN: Duration = Duration::from_millis(500);

impl World<'_> {
    /// The Unix time on the operator's machine, which has the cluster's time source.
    pub(crate) fn operator_time(&self) -> Duration {
        Duration::from_nanos(wall(self.now).0)
            + Duration::from_secs(self.cluster.setup.ahead_s.unsigned_abs())
    }

    pub(crate) fn nodes_within_reach(&self) -> Vec<Place> {
        (0..self.nodes()).filter(|it| !self.cluster.machines[*it].is_out_of_reach).collect()
    }

    /// What the operator learns by asking these nodes.
    pub(crate) fn survey(&self, nodes: &[Place]) -> Observed {
        let sighting = |report| Sighting { silent: Duration::ZERO, up_for: Some(Duration::MAX), report };
        let answer = |place: &Place| Some((NodeId(*place as u16), sighting(self.agent(*place)?.report())));
        Observed { nodes: nodes.iter().filter_map(answer).collect(), barred: Vec::new() }
    }

    /// A coordinator whose directory is the newest on the nodes within reach.
    pub(crate) fn newest_coordinator(&self) -> Option<Place> {
        let position = |host: Place| Some(self.agent(host)?.directory().position());
        let newest = self.nodes_within_reach().into_iter().filter_map(position).max();
        self.coordinators().find(|it| position(*it) == newest)
    }

    /// Makes a request once. It succeeds if the directory is already as the request asks.
    pub(crate) fn submit(&mut self, request: &Request) -> Result<(), String> {
        let host = self.newest_coordinator().ok_or("no node coordinates")?;
        let is_done = self.request_at(host, request).map_err(|refusal| format!("{request:?}: {refusal}"))?;
        if is_done { Ok(()) } else { Err(format!("{request:?} is proposed")) }
    }

    /// Makes a request of a coordinator. Returns whether its directory is already as the request asks.
    pub(crate) fn request_at(&mut self, host: Place, request: &Request) -> Result<bool, Refusal> {
        if self.agent_mut(host).expect("it coordinates").request(request)?.is_none() {
            return Ok(true);
        }

        self.record(Record::Note(format!("the operator wants {request:?}")));
        self.plan_turn(host, self.now);
        Ok(false)
    }

    /// Repeats a request until a coordinator answers whether this attempt has changed the directory, or refuses it
    /// permanently. Each coordinator first checks that it `is_due`. `None` if the run has stopped.
    pub(crate) fn change_directory(
        &mut self,
        request: &Request,
        is_due: impl Fn(&Directory) -> Result<bool, Refusal>,
    ) -> Option<Result<bool, Refusal>> {
        self.retry_step(|world| {
            let newest = world.cluster.seen.directory.position();
            let host = world.newest_coordinator().ok_or("no node coordinates")?;
            let agent = world.agent_mut(host).expect("it coordinates");
            if agent.directory().position() > newest {
                return Err("the coordinator stores its directory".into());
            }

            match is_due(agent.directory())
                .and_then(|is_due| if is_due { agent.request(request) } else { Ok(None) })
            {
                Ok(None) => Ok(Ok(false)),
                Ok(Some(proposal)) => {
                    world.record(Record::Note(format!("the operator wants {request:?}")));
                    let is_committed = world.await_outcome(host, &proposal) == Some(Outcome::Committed);
                    if is_committed { Ok(Ok(true)) } else { Err(format!("{request:?} is proposed")) }
                }
                Err(refusal) if refusal.code == ErrorCode::DirectoryUnavailable => {
                    Err(format!("{request:?}: {refusal}"))
                }
                Err(refusal) => Ok(Err(refusal)),
            }
        })
    }

    /// `None` if the coordinator has crashed.
    fn await_outcome(&mut self, host: Place, proposal: &Proposal) -> Option<Outcome> {
        let outcome = |world: &Self| Some(world.agent(host)?.outcome(proposal));
        self.plan_turn(host, self.now);
        self.run_while(self.now.after(DECIDED_WITHIN), |world| outcome(world) == Some(Outcome::Pending));
        outcome(self)
    }

    /// Repeats a request until the newest directory is as it asks.
    pub(crate) fn request_until_done(&mut self, request: &Request) -> Option<()> {
        self.retry_step(|world| {
            world.submit(request)?;
            let agent = world.newest_coordinator().and_then(|it| world.agent(it)).expect("it has answered");
            let is_newest = agent.directory().position() == world.cluster.seen.directory.position();
            if is_newest { Ok(()) } else { Err("the coordinator has another directory".into()) }
        })
    }

    /// Orders the recovery of the directory's own group, which continues `log`.
    pub(crate) fn order_directory(&mut self, recovery: &Recovery, log: DirectoryLog) {
        let host = Place::from(recovery.nodes[0].0);
        let answer = self.agent_mut(host).expect("it has answered").recover_directory(recovery, log);
        self.record(Record::Note(format!("the operator orders {recovery:?}: {answer:?}")));
        self.plan_turn(host, self.now);
    }

    /// Waits until the operator's changes of nodes, shards and tenants are done. Returns false if the run has stopped.
    pub(crate) fn await_directory(&mut self) -> bool {
        self.cluster.operator.settings.is_paused = false;
        self.retry_step(|world| world.check_directory()).is_some()
    }

    fn check_directory(&self) -> Result<(), String> {
        let directory = &self.cluster.seen.directory;
        if !directory.is_complete
            || !directory.is_extended()
            || directory.tenants.iter().any(|it| !it.is_ready)
        {
            return Err("the directory is being set up".into());
        }

        let mut agents = (0..self.nodes()).filter_map(|it| self.agent(it));
        let agent = agents.find(|it| it.directory().position() == directory.position());
        let requests = self.open_requests(agent.ok_or("no running node has the newest directory")?);
        // Other operators keep changing the settings.
        match requests.iter().find(|it| !matches!(it, Request::Configure(_))) {
            Some(request) => Err(format!("{request:?} is open")),
            None => Ok(()),
        }
    }

    /// Waits until every shard has all its voters, each with its data. Nodes may be down. No further file is lost or
    /// corrupted until the operation returns. Returns false if the run has stopped.
    pub(crate) fn await_redundancy(&mut self) -> bool {
        self.cluster.faults.spares_files = true;
        self.cluster.operator.settings.is_paused = false;
        self.retry_step(|world| world.check_redundancy()).is_some()
    }

    fn check_redundancy(&self) -> Result<(), String> {
        self.check_directory()?;
        let directory = &self.cluster.seen.directory;
        for node in directory.nodes.values() {
            if node.state != NodeState::Active && self.cluster.machines[Place::from(node.id.0)].is_installed {
                return Err(format!("node {} is being removed", node.name));
            }
        }

        match directory.shards.values().find(|it| !self.has_all_voters(it)) {
            Some(shard) => Err(format!("shard {} lacks a voter, or moves one", shard.id.0)),
            None => Ok(()),
        }
    }

    /// Whether a shard's placed replicas are its voters, and have their data.
    pub(crate) fn has_all_voters(&self, shard: &ShardEntry) -> bool {
        let file_of = |placed: &Placed| self.file_on(placed.node.0.into(), (shard.id, placed.id));
        let Some(files) = shard.replicas.iter().map(file_of).collect::<Option<Vec<Place>>>() else {
            return false;
        };

        let has_data = |file: &Place| {
            let is_accepted =
                || self.view_of(*file).is_some_and(|it| it.status == Status::Normal && it.op > 0);
            self.cluster.seen.served.contains(&self.key_at(*file))
                && (!self.lost.contains(*file) || is_accepted())
        };
        let running = files.iter().filter_map(|file| self.replica(*file));
        let informed =
            running.filter(|replica| shard.replicas.iter().all(|it| replica.members().is_voter(it.id)));

        let directory = &self.cluster.seen.directory;
        let is_established = directory.forks_of(shard.id).is_empty()
            || shard.replicas.last().is_some_and(|it| directory.is_established(shard.id, it.id));
        is_established
            && !shard.is_moving()
            && files.iter().all(has_data)
            && 2 * informed.count() > files.len()
    }

    /// Waits until each of these machines has run with the directory that is now the newest, or with a later one.
    pub(crate) fn await_informed(&mut self, hosts: &[Place]) -> Option<()> {
        let position = self.cluster.seen.directory.position();
        let mut left = hosts.to_vec();
        self.retry_step(|world| {
            left.retain(|host| {
                let machine = &world.cluster.machines[*host];
                let knows =
                    machine.agent.is_some() && machine.reached.min(machine.routes.position()) >= position;
                machine.is_installed && !knows
            });
            if left.is_empty() { Ok(()) } else { Err(format!("the machines {left:?} have an old directory")) }
        })
    }
}
