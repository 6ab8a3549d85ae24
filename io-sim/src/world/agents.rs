//! The driver of an agent: it passes in frames and notices, and carries out the agent's outputs.

use std::time::Duration;

use tigerchat_core::clock::NodeClock;
use tigerchat_core::directory::agent::{Agent, IfMissing, Output};
use tigerchat_core::directory::{DirectoryLog, NodeId, Order};
use tigerchat_core::io::Fatal;
use tigerchat_core::shard::lineage::ForkPlan;
use tigerchat_core::shard::map::DIRECTORY;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::types::{Address, EdgeId, ReplicaId, ShardId};
use tigerchat_core::vsr::replica::ShardConfig;
use tigerchat_core::wire::frame::Frame;
use tigerchat_core::{fork, offline};

use crate::faults::cluster::REPLICAS;
use crate::observe::history::What;
use crate::observe::mirrors::MirrorEvent;
use crate::observe::record::{Fault, Record};
use crate::world::World;
use crate::world::network::Place;
use crate::world::places::Group;
use crate::world::process::{Act, TrapAt};
use crate::world::routing::is_for_agent;

/// The time over which a retired node sends its clients away.
const DRAIN: Duration = Duration::from_millis(200);

impl World<'_> {
    /// Starts the agent of a node whose process has just started, and the replica that it has without a directory.
    pub(super) fn start_agent(&mut self, host: Place, edge: EdgeId) {
        let files = Vec::from_iter(self.files_on(host).into_iter().map(|file| self.key_at(file)));
        let (setup, machine, process) =
            (&self.cluster.setup, &mut self.cluster.machines[host], &mut self.processes[host]);
        let log = DirectoryLog::decode(&machine.cached).expect("the cached log is replaced atomically");
        let id = setup.node_id(host);
        let has_first = machine.reached == (0, 0) && (host < REPLICAS || setup.joins_first_shard);
        let first = id.filter(|_| has_first).map(|id| ReplicaId(id.0));
        let address = id.map_or(Address::Edge(edge), NodeId::address);
        process.address.get_or_insert(address);
        machine.routes = log.directory().clone();
        let config = setup.agent_config(host, address, &self.config, first);
        let agent =
            machine.agent.insert(Agent::new(config, log, process.pool.clone(), process.time(self.now)));
        agent.set_profile(setup.profile(host, self.now));
        agent.set_reached(machine.reached);
        agent.set_files(&files);
        agent.set_disk(1 << 39, 1 << 40);
        self.record(Record::Note(format!("machine {host} starts")));
        if let Some(replica) = first {
            self.open_replica(
                host,
                ShardConfig { replica, ..self.config.clone() },
                self.first_members(replica),
            );
        }
    }

    /// Takes the frames for the agent and the clock out of a node's inbox, and sends the clock's own.
    pub(super) fn serve_agent_frames(&mut self, host: Place) {
        let Some(agent) = self.cluster.machines.get_mut(host).and_then(|it| it.agent.as_mut()) else {
            return;
        };
        let process = &mut self.processes[host];
        let (now, received) =
            (process.time(self.now), process.take_frames(|it| is_for_agent(self.config.cluster, it)));
        let mut clock = process.clock.as_ref().expect("it is a node").borrow_mut();
        let mut frames = agent.compare_clocks(&mut clock.node);
        for frame in received {
            if NodeClock::takes(self.config.cluster, &frame) {
                frames.extend(clock.on_frame(now.mono, &frame));
            } else if let Some(from) = frame.header.from() {
                agent.on_frame(now, from, &frame);
            }
        }
        drop(clock);
        self.correct_clock_without_reference(host);
        frames.into_iter().for_each(|frame| self.send_for_agent(host, frame));
    }

    fn send_for_agent(&mut self, host: Place, frame: Frame) {
        self.observe_agent_frame(&frame);
        self.carry_out(host, vec![Act::send(frame.header.to().expect("it is sealed"), &frame)]);
    }

    /// After a turn, passes a replica's notices to its agent, or carries out all that a host's agent wants.
    pub(super) fn run_agent(&mut self, place: Place) {
        let (host, process) = (self.host_of(place), &mut self.processes[place]);
        let Some(agent) = self.cluster.machines.get_mut(host).and_then(|it| it.agent.as_mut()) else {
            return;
        };
        let now = process.time(self.now);
        let Some(node) = &mut process.node else { return };
        let version = agent.directory().version;
        for notice in node.take_notices() {
            self.cluster.seen.drops.observe_notice(&notice);
            agent.on_notice(now, notice);
        }
        if place == host {
            agent.set_clients(self.connections.held_by(host).count() as u64);
            agent.tick(now);
            node.edge_mut()
                .filter(|_| agent.is_retired())
                .into_iter()
                .for_each(|edge| edge.begin_drain(now, DRAIN));
            self.drain_agent(host);
        } else if agent.directory().version != version {
            self.plan_turn(host, self.now);
        }
        if let Some(agent) = self.agent(host) {
            self.plan_deadline(host, self.processes[host].skew.world(agent.deadline()));
        }
    }

    fn drain_agent(&mut self, host: Place) {
        while self.processes[host].trap.is_none_or(|trap| trap.at != TrapAt::Effects(0)) {
            let Some(output) = self.agent_mut(host).and_then(Agent::poll) else { return };
            if let (Output::Store(_) | Output::Start { .. } | Output::Stop { .. }, Some(left)) =
                (&output, &mut self.cluster.machines[host].trap)
            {
                if *left == 0 {
                    self.record(Record::Fault {
                        fault: Fault::CrashInAgent,
                        what: format!("machine {host}"),
                    });
                    return self.set_trap(host, TrapAt::Effects(0), false);
                }
                *left -= 1;
            }
            self.carry_out_for_agent(host, output);
        }
    }

    fn carry_out_for_agent(&mut self, host: Place, output: Output) {
        let node = NodeId(host as u16);
        match output {
            Output::Send { frame, .. } => self.send_for_agent(host, frame),
            Output::Order(order) => {
                if let Order::Append { .. } = order {
                    self.target_proposal(host);
                }
                self.disks_with(host).into_iter().for_each(|place| self.pass_order(place, &order));
            }
            Output::Changed(directory) => {
                let (now, mut map) =
                    (self.processes[host].time(self.now), self.agent(host).and_then(Agent::shard_map));
                if let Some(probe) =
                    self.cluster.faults.probe.as_ref().filter(|_| host == self.cluster.setup.probe())
                {
                    map = map.map(|it| probe.falsify(it));
                }
                let local = self.cluster.machines[host]
                    .agent
                    .as_ref()
                    .map(Agent::placed_replicas)
                    .unwrap_or_default();
                if let Some((edge, map)) = self.edge_at(host).zip(map) {
                    edge.set_lineage(now, directory.lineage());
                    edge.set_shard_map(now, map);
                    edge.set_local_replicas(local);
                }
                self.cluster.machines[host].routes = directory;
                self.plan_turn(host, self.now);
            }
            Output::Store(log) => {
                self.observe_log(host, &log);
                self.observe_drops(host);
                self.keep_lost_directory(host, &log);
                let position = self.agent(host).expect("it runs").directory().position();
                let machine = &mut self.cluster.machines[host];
                (machine.cached, machine.reached) = (log, position.max(machine.reached));
            }
            Output::Start { config, .. } if self.cluster.faults.fails_to_start(self.now, config.shard) => {
                self.agent_mut(host).expect("it runs").replica_stopped(config.shard, config.replica, None);
            }
            Output::Start { config, members } => self.start_replica(host, config, members),
            Output::SetAside { shard, replica } => {
                self.file_on(host, (shard, replica)).into_iter().for_each(|place| self.set_aside(place));
            }
            Output::SetUnlistedAside { shard, replica } => {
                self.file_on(host, (shard, replica)).into_iter().for_each(|it| self.set_unlisted_aside(it));
            }
            Output::Stop { shard, replica, deletes } => {
                let Some(place) = self.guest(host, (shard, replica)) else { return };
                self.end_place(place, false);
                // A group that a fork has given up may still commit what this member has acknowledged.
                if deletes && (shard != DIRECTORY || self.is_current(place)) {
                    self.group_mut(shard).places.retain(|other| *other != place);
                }
                if deletes && !self.lost.has_no_disk(place) {
                    self.delete_file(host, place);
                }
            }
            Output::Note { text, is_problem: false } => self.record(Record::Step { node, text }),
            Output::Note { text, .. } => self.record(Record::Note(format!("node {host} warns: {text}"))),
            other => panic!("the simulator cannot carry out {other:?}"),
        }
    }

    pub(crate) fn set_aside(&mut self, place: Place) {
        self.record(Record::Note(format!("the file of {:?} is set aside", self.key_at(place))));
        if !self.cluster.settled_files.remove(&place) {
            self.keep_abandoned_file(place);
        }
        self.lost.lose(place);
    }

    /// `None` if no fork guards the file.
    fn is_ahead_of_fork(&mut self, place: Place) -> Option<bool> {
        let directory = self.agent(self.host_of(place)).expect("it runs").directory();
        let forks = directory.forks_guarding_files(self.shard_at(place));
        (!forks.is_empty()).then(|| self.is_ahead_of(place, &forks))
    }

    fn is_ahead_of(&mut self, place: Place, forks: &[ForkPlan]) -> bool {
        let sealing = self.sealer_of(place);
        let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
        fork::is_ahead(&sealing, &mut |offset, into| disk.read_now(offset, into).is_ok(), forks) == Ok(true)
    }

    fn set_unlisted_aside(&mut self, place: Place) {
        let key = self.key_at(place);
        assert!(!self.processes[place].is_up(), "the file of the running replica {key:?} is set aside");
        self.record(Record::Note(format!("the directory does not list {key:?}")));

        let directory = self.agent(self.host_of(place)).expect("it runs").directory();
        let mut forks = directory.forks_for_unlisted(key.0, &[]);
        let disk = self.processes[place].disk.as_ref().expect("replicas have disks");
        let opened = offline::open(&mut |offset, into| disk.read_now(offset, into).is_ok());
        if let (Some(forks), Ok((_, superblock))) = (&mut forks, opened) {
            forks.retain(|plan| plan.may_be_missed_by(key.1, &superblock.members));
        }

        if forks.is_some_and(|forks| !self.is_ahead_of(place, &forks)) {
            self.cluster.settled_files.insert(place);
        }
        self.set_aside(place);
    }

    /// Deletes a stopped replica's file, or sets it aside if it is ahead of a fork.
    fn delete_file(&mut self, host: Place, place: Place) {
        let (shard, replica) = self.key_at(place);
        if let Some(is_ahead) = self.is_ahead_of_fork(place) {
            if is_ahead {
                self.group_mut(shard).abandoned.push(place);
                return self.set_aside(place);
            }
            if let Some(file) = self.stored_log(place) {
                self.record(Record::Mirror(shard, MirrorEvent::Deleted { file }));
            }
        }

        let directory = self.agent(host).expect("it runs").directory();
        if !directory.shards.contains_key(&shard) {
            self.group_mut(shard).abandoned.push(place);
        }

        self.observe_deletion(host, shard, replica);
        self.lost.lose(place);
        self.record(Record::Deleted { node: NodeId(host as u16), shard, replica });
    }

    fn pass_order(&mut self, place: Place, order: &Order) {
        if self.processes[place].is_up() {
            let acts = self.processes[place].obey(self.now, order);
            self.plan_turn(place, self.now);
            self.after_turn(place, acts);
        }
    }

    pub(crate) fn file_on(&self, host: Place, key: (ShardId, ReplicaId)) -> Option<Place> {
        self.guest(host, key).filter(|place| !self.lost.has_no_disk(*place))
    }

    fn start_replica(&mut self, host: Place, config: ShardConfig, members: Members) {
        let key = (config.shard, config.replica);
        let if_missing = self.agent(host).expect("it runs").if_missing(key.0, key.1);
        if let (IfMissing::Fork(plan), None) = (if_missing, self.file_on(host, key)) {
            self.fork_file(host, &config, &plan);
        }
        let mirror = self.agent(host).and_then(|it| it.reusable_mirror(key.0, key.1));
        if let Some(source) = mirror.and_then(|id| self.file_on(host, (config.shard, id)))
            && self.file_on(host, key).is_none()
            && !self.reuse_mirror(source, &config)
        {
            return;
        }
        if if_missing == IfMissing::Format || self.file_on(host, key).is_some() {
            self.open_replica(host, config, members);
        } else if let Some(agent) = self.agent_mut(host) {
            agent.replica_missing(key.0, key.1);
        }
    }

    /// Starts a replica, after formatting its data file if there is none.
    fn open_replica(&mut self, host: Place, config: ShardConfig, members: Members) {
        let key = (config.shard, config.replica);
        let place =
            self.file_on(host, key).unwrap_or_else(|| self.format_file(host, config.clone(), members));
        assert!(!self.processes[place].is_up(), "node {host} starts {key:?} twice");
        if !self.prepare_mirror(place, &config) {
            return;
        }
        self.start_place(place);
        self.pass_order(place, &Order::Directory(self.cluster.machines[host].routes.clone()));
    }

    pub(crate) fn format_file(&mut self, host: Place, config: ShardConfig, members: Members) -> Place {
        let (shard, replica) = (config.shard, config.replica);
        if let Some(place) = self.guest(host, (shard, replica)) {
            // A founder must be refused, whereas a standby may begin again.
            if members.is_unknown() {
                self.observe_at(place, What::Replaced { replica });
            }
            let places = &mut self.group_mut(shard).places;
            places.extend((!places.contains(&place)).then_some(place));
            self.processes[place].first_members = members;
            self.lost.reformat(place);
            self.reformat_disk(place);
            return place;
        }
        let is_new = !self.groups.contains_key(&shard);
        self.groups.entry(shard).or_insert_with(|| Group::new(config.clone()));
        let place = self.add_replica(config, members, self.processes[host].skew, Some(host));
        self.links.iter_mut().for_each(|links| links.grant_replica(place, (shard, replica)));
        self.record(Record::Formatted { node: NodeId(host as u16), shard, replica });
        if self.healed {
            self.core.insert(place);
            self.stop_disk_faults(place);
        }
        if self.healed && is_new {
            self.report_healing(shard);
        }
        place
    }

    /// Stops a replica that has failed, and reports that to its agent.
    pub(crate) fn fail_replica(&mut self, place: Place, why: Option<Fatal>) {
        let (host, (shard, replica)) = (self.host_of(place), self.key_at(place));
        if self.processes[place].is_up() {
            self.end_place(place, false);
            self.agent_mut(host).expect("its process runs").replica_stopped(shard, replica, why);
            self.plan_turn(host, self.now);
            self.remove_rolled_back_disk();
        }
    }
}
