//! What the simulator reads from replicas and cached logs, during a run and at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId};
use tigerchat_core::shard::map::SYSTEM;
use tigerchat_core::types::{Instant, ShardId, TenantId};
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_core::wire::chat::KIND_MESSAGE;

use super::Cluster;
use super::machine::Key;
use super::record::{Entry, FinalNode, FinalReplica, Record, Snapshot};
use crate::observe::observer::{DiskBlocks, read_room};
use crate::world::clock::wall;
use crate::world::network::Place;

/// The newest of everything that any machine has had.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) log: Vec<u8>,
    pub(super) directory: Arc<Directory>,
    /// The replicas that have taken part in a view.
    pub(super) served: BTreeSet<Key>,
    /// The number of times that a data file was opened.
    pub(super) opened: u32,
    shards: BTreeMap<ShardId, SeenShard>,
}

#[derive(Default)]
struct SeenShard {
    config: Option<u32>,
    view: Option<u64>,
    commit: u64,
    ahead_s: i64,
    rooms: BTreeSet<(TenantId, String)>,
}

impl Seen {
    fn observe_replica(
        &mut self,
        now: Instant,
        node: NodeId,
        replica: &Replica<Chat>,
        records: &mut Vec<Record>,
    ) {
        let (state, members, shard) = (replica.observe(), replica.members(), replica.config().shard);
        if state.status != Status::Normal || state.state_lost || members.is_unknown() {
            return;
        }
        self.served.insert((shard, replica.config().replica));
        let seen = self.shards.entry(shard).or_default();
        if seen.config < Some(members.number) {
            seen.config = Some(members.number);
            let (voters, standbys) = members.ids().partition(|id| members.is_voter(*id));
            records.push(Record::Members { shard, voters, standbys });
        }
        if state.is_primary && seen.view < Some(state.view) {
            seen.view = Some(state.view);
            records.push(Record::Leader { shard, node, view: state.view });
        }
        let is_newer = state.commit > seen.commit;
        seen.commit = seen.commit.max(state.commit);
        if let Some(header) = replica.header(state.commit).filter(|_| is_newer) {
            let ahead_s =
                ((header.shard_time().saturating_sub(wall(now).0) + 500_000_000) / 1_000_000_000) as i64;
            if std::mem::replace(&mut seen.ahead_s, ahead_s) != ahead_s {
                records.push(Record::ShardTime { shard, ahead_s });
            }
        }
        // No room is ever deleted.
        if is_newer && replica.machine().usage().rooms as usize > seen.rooms.len() {
            for room in replica.machine().rooms() {
                if seen.rooms.insert((room.tenant, room.name.into())) && room.tenant != SYSTEM {
                    records.push(Record::Room { shard, tenant: room.tenant, room: room.name.into() });
                }
            }
        }
    }
}

impl Cluster<'_> {
    pub(super) fn observe_replicas(&mut self, place: Place) {
        let mut records = Vec::new();
        for (_, replica) in self.machines[place].process.iter().flat_map(|process| process.node.replicas()) {
            self.seen.observe_replica(self.now, NodeId(place as u16), replica, &mut records);
        }
        records.into_iter().for_each(|record| self.record(record));
    }

    pub(super) fn observe_log(&mut self, machine: Place, log: &[u8]) {
        self.record(Record::Cached { machine, log: log.into() });
        if self.seen.log.starts_with(log) {
            return;
        }
        let directory = DirectoryLog::decode(log).expect("an agent stores a valid log").directory().clone();
        if directory.position() > self.seen.directory.position() {
            (self.seen.log, self.seen.directory) = (log.into(), directory);
            self.record(Record::Directory(self.seen.directory.clone()));
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (place, machine) in self.machines[..self.setup.nodes.len()].iter().enumerate() {
            let mut node = FinalNode {
                version: DirectoryLog::decode(&machine.cached).map_or(0, |log| log.directory().version),
                files: machine.files.keys().copied().collect(),
                replicas: Vec::new(),
            };
            for (_, replica) in machine.process.iter().flat_map(|process| process.node.replicas()) {
                let (config, is_primary) = (replica.config(), replica.observe().is_primary);
                let (shard, id, chat) = (config.shard, config.replica, replica.machine());
                let chains = chat.rooms().map(|room| ((room.tenant, room.name.into()), room.chain)).collect();
                let members = replica.members().ids().collect();
                node.replicas.push(FinalReplica { shard, id, is_primary, members, chains });
                let mut blocks = DiskBlocks::new(config.layout, vec![(&machine.files[&(shard, id)], None)]);
                blocks.shard = shard;
                for room in chat.rooms().filter(|room| is_primary && room.tenant != SYSTEM) {
                    let entries = snapshot.rooms.entry((room.tenant, room.name.into())).or_default();
                    read_room(chat, (room.tenant, room.name), &mut blocks, |message| {
                        entries.push(Entry {
                            seq: message.seq,
                            author: message.author.into(),
                            is_message: message.kind == KIND_MESSAGE,
                            body: String::from_utf8_lossy(message.body).into(),
                        });
                    });
                }
            }
            if !machine.is_dead {
                snapshot.nodes.insert(NodeId(place as u16), node);
            }
        }
        snapshot
    }
}
