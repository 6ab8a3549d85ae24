//! The probe: an edge with a wrong shard map. Through it, each tenant tries to create rooms on other shards, and retries
//! publishes at the shards that their rooms have left. With the map from before the splits, it also reads moved rooms.
//!
//! It has a machine and connections of its own, because a wrong map would give other clients wrong answers to reads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tigerchat_core::errors::ErrorCode;
use tigerchat_core::io::Transport;
use tigerchat_core::shard::map::ShardMap;
use tigerchat_core::types::{ConnectionId, ShardId};

use crate::observe::record::{Fault, Record, User};
use crate::workload::client_codec::first_frame;
use crate::workload::residents::{self, NAMES, token};
use crate::world::World;
use crate::world::cluster::ClusterEvent;

const STARTUP: Duration = Duration::from_millis(100);
const LIFETIME: Duration = Duration::from_millis(500);
/// The id of the first retry on a connection.
const RETRIES_FROM: u64 = 100;
/// The reads of moved rooms, and the id of the first.
const READS: [&str; 3] = ["rooms", "history", "members"];
const READS_FROM: u64 = 50;

#[derive(Debug)]
pub(crate) enum Stage {
    Send,
    End,
}

pub(crate) struct Probe {
    map: ShardMap,
    /// The map was right before the splits, which have all ended.
    has_missed_splits: bool,
    /// The start of each connection's next frame.
    partial: BTreeMap<ConnectionId, Vec<u8>>,
}

impl Probe {
    fn new(map: ShardMap) -> Self {
        Self { map, has_missed_splits: false, partial: BTreeMap::new() }
    }

    /// What its edge believes. Only the places of replicas follow the directory.
    pub(crate) fn falsify(&self, current: ShardMap) -> ShardMap {
        let mut map = self.map.clone();
        map.replicas.extend(current.replicas);
        map
    }
}

impl World<'_> {
    pub(crate) fn begin_probe(&mut self) {
        let directory = self.cluster.seen.directory.clone();
        if !directory.is_complete || self.cluster.faults.probe.is_some() {
            return;
        }
        // A shard that no tenant has yet may still accept any room, and no map names it.
        let mut map = directory.shard_map();
        let used: BTreeSet<ShardId> = map.tenants.values().flat_map(|tenant| tenant.shards.clone()).collect();
        let used = Vec::from_iter(used);
        let may_fork = self.cluster.setup.mix.forks();
        for tenant in map.tenants.values_mut() {
            // With the first of several shards alone, the edge would end their comparison after a fork. No real edge has
            // that map, because it learns the forks and the shards from one directory.
            let first = (may_fork && tenant.shards.len() > 1).then(|| tenant.shards[0]);
            let choices = Vec::from_iter(used.iter().copied().filter(|shard| Some(*shard) != first));
            tenant.shards = vec![*self.cluster.faults.random.pick(&choices)];
        }
        let chosen = Vec::from_iter(map.tenants.iter().map(|(id, it)| (id.0, it.shards[0].0)));
        self.start_probe(Probe::new(map), format!("{chosen:?}"));
    }

    /// Runs the probe with the map from before the first split, once the sources have dropped the moved rooms.
    pub(crate) fn probe_split_sources(&mut self) {
        let has_split = !self.cluster.seen.directory.splits().is_empty();
        if let Some(map) = self.cluster.seen.unsplit_map.clone()
            && has_split
            && !self.stopped
            && self.cluster.faults.probe.is_none()
        {
            self.start_probe(
                Probe { has_missed_splits: true, ..Probe::new(map) },
                "from before the splits".into(),
            );
            self.run_for(LIFETIME);
        }
    }

    fn start_probe(&mut self, probe: Probe, what: String) {
        let place = self.cluster.setup.probe();
        self.record(Record::Fault { fault: Fault::WrongMap, what });
        self.cluster.faults.probe = Some(probe);
        self.cluster.machines[place].cached.clone_from(&self.cluster.seen.log);
        self.install(place);
        self.after(STARTUP, ClusterEvent::Probe(Stage::Send));
        self.after(LIFETIME, ClusterEvent::Probe(Stage::End));
    }

    pub(crate) fn probe(&mut self, stage: Stage) {
        let place = self.cluster.setup.probe();
        if let Stage::End = stage {
            self.crash(place, false);
            (self.cluster.machines[place].is_installed, self.cluster.faults.probe) = (false, None);
            return;
        }
        let Some(wrong) = self.cluster.faults.probe.as_ref().map(|it| it.map.clone()) else { return };
        let right = self.cluster.seen.directory.shard_map();
        for tenant in wrong.tenants.keys().copied().filter(|it| residents::owns(*it)) {
            let user = User { tenant, name: NAMES[0] };
            let mut commands = vec![json!({"id": 1, "connect": {"token": token(user)}})];
            let rooms = (2_u64..).zip(["room0", "room1", "probe0", "probe1"]);
            commands.extend(rooms.map(|(id, room)| json!({"id": id, "room_open": {"room": room}})));
            let publishes = self.cluster.residents.first_publishes(user);
            let strays =
                publishes.filter(|(room, _)| wrong.shard_of(tenant, room) != right.shard_of(tenant, room));
            commands.extend((RETRIES_FROM..).zip(strays).map(|(id, it)| json!({"id": id, "publish": it.1})));
            self.send_to_probe(&commands);

            if let Some(room) = self.moved_room(user, &wrong) {
                commands.truncate(1);
                for (id, method) in (READS_FROM..).zip(READS) {
                    let params = if method == "rooms" { json!({}) } else { json!({"room": room}) };
                    commands.push(json!({"id": id, method: params}));
                }
                self.send_to_probe(&commands);
            }
        }
    }

    /// A room of the user that splits have moved, if the probe has the map from before them.
    fn moved_room(&self, user: User, wrong: &ShardMap) -> Option<String> {
        let directory = &self.cluster.seen.directory;
        self.cluster.faults.probe.as_ref().filter(|it| it.has_missed_splits)?;

        let right = directory.shard_map();
        let has_moved = |room: &&String| {
            let splits = right.shard_of(user.tenant, room).into_iter().flat_map(|it| directory.ancestry(it));
            let mut own = splits.filter(|it| it.tenant == user.tenant);
            own.any(|it| Some(it.from) == wrong.shard_of(user.tenant, room))
        };
        self.cluster.residents.first_publishes(user).map(|(room, _)| room).find(has_moved).cloned()
    }

    fn send_to_probe(&mut self, commands: &[Value]) {
        let place = self.cluster.setup.probe();
        let connection = self.dial(self.cluster.residents.prober(), place, Transport::WebSocket);
        self.cluster.faults.probe.as_mut().expect("it runs").partial.insert(connection, Vec::new());
        commands.iter().for_each(|it| self.send_input(connection, it.to_string().into_bytes()));
    }

    pub(crate) fn on_probe_output(&mut self, connection: ConnectionId, bytes: &[u8]) {
        // An earlier probe's output may still be on its way.
        let probe = self.cluster.faults.probe.as_mut();
        let Some(input) = probe.and_then(|it| it.partial.get_mut(&connection)) else { return };
        let mut replies = Vec::<Value>::new();
        input.extend_from_slice(bytes);
        while let Some((text, end)) = first_frame(input) {
            replies.extend(text.map(|it| serde_json::from_slice::<Value>(it).expect("edges send JSON")));
            input.drain(..end);
        }
        for reply in replies {
            let error = reply["error"]["code"].as_u64().and_then(|it| ErrorCode::from_code(it as u32));
            if reply["id"].as_u64() >= Some(RETRIES_FROM) {
                self.record(Record::StrayRetry(error));
            } else if let Some((_, method)) = (READS_FROM..).zip(READS).find(|(id, _)| reply["id"] == *id) {
                if reply[method]["partial"] != true {
                    self.record(Record::StrayRead { method, error });
                }
            } else if error == Some(ErrorCode::WrongShard) {
                self.record(Record::Refused);
            }
        }
    }
}
