//! The driver of an agent: it carries out the agent's outputs, and opens, stops and deletes replicas.

use std::time::Duration;

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::NodeId;
use tigerchat_core::directory::agent::{IfMissing, Output};
use tigerchat_core::io::{DiskOp, Effects, Fatal, FileId};
use tigerchat_core::pool::Pool;
use tigerchat_core::shard::membership::Members;
use tigerchat_core::store::layout::SUPERBLOCK_ZONE;
use tigerchat_core::store::superblock::Superblock;
use tigerchat_core::vsr::replica::{ProtocolTimeouts, Replica, ShardConfig, StartOptions, pool_classes};

use super::machine::{HostedReplica, Input, Key, Machine};
use super::record::{Fault, Record};
use super::setup::timeouts;
use super::{Cluster, Event};
use crate::disk::{Disk, Done, Step, Ticket};
use crate::faults::DiskSpeed;
use crate::world::network::Place;
use crate::world::random::Random;

/// The time over which a retired node sends its clients away.
const DRAIN: Duration = Duration::from_millis(200);
/// A replica's buffers per size class for incoming frames.
const INCOMING: usize = 32;

impl Cluster<'_> {
    /// Passes the node's notices to the agent, and carries out all that the agent wants.
    pub(super) fn run_agent(&mut self, place: Place) {
        let Machine { process: Some(process), clock, .. } = &mut self.machines[place] else { return };
        let now = clock.read(self.now);
        process.node.take_notices().for_each(|notice| process.agent.on_notice(now, notice));
        process.agent.set_clients(process.connections.len() as u64);
        process.agent.tick(now);
        if let Some(edge) = process.node.edge_mut().filter(|_| process.agent.is_retired()) {
            edge.begin_drain(now, DRAIN);
        }
        while let Some(process) = &mut self.machines[place].process {
            let Some(output) = process.agent.poll() else { return };
            if let (Output::Store(_) | Output::Start { .. } | Output::Stop { .. }, Some(left)) =
                (&output, &mut process.trap)
            {
                if *left == 0 {
                    return self.crash(place, Fault::CrashInAgent);
                }
                *left -= 1;
            }
            if !matches!(output, Output::Send { .. }) {
                self.plan_turn(place, self.now);
            }
            self.carry_out(place, output);
        }
    }

    fn carry_out(&mut self, place: Place, output: Output) {
        let node = NodeId(place as u16);
        match output {
            Output::Send { to, frame } => self.send(place, to, &frame),
            Output::Order(order) => self.with_io(place, |process, io| process.node.obey(&order, io)),
            Output::Changed(directory) => {
                let wrong = self.faults.wrong_tenants.clone().filter(|_| place == self.setup.probe());
                self.with_io(place, |process, io| {
                    process.routes = directory;
                    if let Some((edge, mut map)) = process.node.edge_mut().zip(process.agent.shard_map()) {
                        map.tenants = wrong.unwrap_or(map.tenants);
                        edge.set_lineage(io.now, process.routes.lineage());
                        edge.set_shard_map(io.now, map);
                    }
                });
            }
            Output::Store(log) => {
                self.observe_log(place, &log);
                let machine = &mut self.machines[place];
                let position = machine.agent().expect("it runs").directory().position();
                (machine.cached, machine.reached) = (log, position.max(machine.reached));
            }
            Output::Start { config, .. } if self.faults.fails_to_start(self.now, config.shard) => {
                self.with_io(place, |process, _| {
                    process.agent.replica_stopped(config.shard, config.replica, None);
                });
            }
            Output::Start { config, members } => self.start_replica(place, config, members),
            Output::SetAside { shard, replica } => drop(self.machines[place].files.remove(&(shard, replica))),
            Output::Stop { shard, replica, deletes } => {
                self.close_replica(place, (shard, replica));
                if deletes && self.machines[place].files.remove(&(shard, replica)).is_some() {
                    self.record(Record::Deleted { node, shard, replica });
                }
            }
            Output::Note { text, is_problem: false } => self.record(Record::Step { node, text }),
            Output::Note { text, .. } => self.record(Record::Note(format!("node {place} warns: {text}"))),
            other => panic!("the simulator cannot carry out {other:?}"),
        }
    }

    fn start_replica(&mut self, place: Place, config: ShardConfig, members: Members) {
        let (key, machine) = ((config.shard, config.replica), &self.machines[place]);
        let if_missing = machine.agent().expect("it runs").if_missing(key.0, key.1);
        if let (IfMissing::Fork(plan), false) = (if_missing, machine.files.contains_key(&key)) {
            self.fork_file(place, &plan);
        }
        if if_missing == IfMissing::Format || self.machines[place].files.contains_key(&key) {
            return self.open_replica(place, config, members);
        }
        self.with_io(place, |process, _| _ = process.agent.replica_missing(key.0, key.1));
    }

    /// Opens a replica's data file, after formatting it if there is none.
    pub(super) fn open_replica(&mut self, place: Place, config: ShardConfig, members: Members) {
        self.seen.opened += 1;
        let (file, key) = (FileId(self.seen.opened), (config.shard, config.replica));
        let disk = self.machines[place].files.entry(key).or_insert_with(|| {
            let us = Duration::from_micros;
            let speed =
                DiskSpeed { read: us(10)..=us(200), write: us(5)..=us(100), flush: us(100)..=us(2_000) };
            let random = Random::new(self.setup.seed, "cluster disk", file.0.into());
            let mut disk = Disk::new(config.layout.file_size_max(), speed, random);
            disk.format(&Superblock::format(config.clone(), members).zone());
            disk
        });
        disk.open();
        let (zone, file_size) = (disk.beginning(SUPERBLOCK_ZONE), disk.reach());
        let start =
            StartOptions { timeouts: timeouts(), file_size, ..StartOptions::with_seed(self.random.bytes()) };
        self.with_io(place, |process, io| {
            assert!(
                process.replicas.iter().all(|hosted| hosted.key != key),
                "node {place} starts {key:?} twice"
            );
            let (pool, mut effects) = (Pool::lazy(&pool_classes(&config, INCOMING)), Effects::new());
            let machine = Chat::new(config.limits, &config.layout);
            let mut replica = Replica::open_with(
                &zone,
                machine,
                pool.clone(),
                start,
                ProtocolTimeouts::recommended(),
                io.now,
                &mut effects,
            )
            .unwrap_or_else(|error| panic!("node {place} cannot open {key:?}: {error}"));
            replica.identify_history();
            process.replicas.push(HostedReplica { file, key, pool });
            process.node.add_replica(file, replica, effects, io);
        });
    }

    /// Stops a replica if it runs. Returns whether it did.
    fn close_replica(&mut self, place: Place, key: Key) -> bool {
        let Machine { process: Some(process), files, .. } = &mut self.machines[place] else { return false };
        let Some(at) = process.replicas.iter().position(|hosted| hosted.key == key) else { return false };
        let hosted = process.replicas.remove(at);
        process.node.remove_replica(hosted.file);
        process.inbox.retain(|input| !matches!(input, Input::Stored { file, .. } if *file == hosted.file));
        files.get_mut(&key).expect("a running replica has a file").process_ended();
        assert!(hosted.pool.is_full(), "{key:?} stopped without returning all buffers to its pool");
        true
    }

    /// Stops a replica that has failed, and reports that to the agent.
    pub(super) fn fail_replica(&mut self, place: Place, key: Key, why: Option<Fatal>) {
        if self.close_replica(place, key) {
            self.with_io(place, |process, _| process.agent.replica_stopped(key.0, key.1, why));
            self.plan_turn(place, self.now);
        }
    }

    /// Handles a replica's fatal error. Panics unless a move or an injected fault explains it.
    pub(super) fn on_fatal(&mut self, place: Place, file: FileId, why: Fatal) {
        let Some(key) = self.machines[place].process.as_ref().and_then(|it| it.key_of(file)) else { return };
        let text = format!("replica {} of shard {} on node {place} stops: {why:?}", key.1.0, key.0.0);
        assert!(
            why == Fatal::Removed || (why == Fatal::FormattedAnew && self.faults.lost.contains(&key)),
            "{text}"
        );
        self.record(Record::Note(text));
        self.fail_replica(place, key, Some(why));
    }

    fn disk(&mut self, place: Place, file: FileId) -> Option<&mut Disk> {
        let Machine { process, files, .. } = &mut self.machines[place];
        files.get_mut(&process.as_ref()?.key_of(file)?)
    }

    pub(super) fn submit(&mut self, place: Place, file: FileId, op: DiskOp) {
        let now = self.now;
        let (ticket, at) = self.disk(place, file).expect("a running replica has a file").submit(now, op);
        self.queue.push(at, Event::Disk { place, file, ticket });
    }

    pub(super) fn on_disk(&mut self, place: Place, file: FileId, ticket: Ticket) {
        let now = self.now;
        match self.disk(place, file).and_then(|disk| disk.step(now, ticket)) {
            Some(Step::Wait(at)) => self.queue.push(at, Event::Disk { place, file, ticket }),
            Some(Step::Done(Done { token, result })) => {
                self.inform(place, Input::Stored { file, token, result });
            }
            None => {}
        }
    }
}
