//! What the simulator reads from replicas and cached logs, during a run and at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::{Directory, DirectoryLog, NodeId, SplitStage};
use tigerchat_core::shard::map::{SYSTEM, ShardMap};
use tigerchat_core::types::{Instant, ReplicaId, ShardId, TenantId};
use tigerchat_core::vsr::replica::{Replica, Status};
use tigerchat_core::wire::chat::KIND_MESSAGE;
use tigerchat_core::wire::frame::Frame;

use crate::observe::histories::History;
use crate::observe::observer::read_room;
use crate::observe::record::{Entry, FinalNode, FinalReplica, NodeMessage, Record, Snapshot};
use crate::workload::{residents, restrictions};
use crate::world::World;
use crate::world::clock::wall;
use crate::world::network::Place;

/// How a replica's report begins its progress in a split, once it has had its purge.
const PURGED: TenantId = TenantId(4);

/// The highest epoch and head of each room.
type Heads = BTreeMap<(TenantId, String), (u64, u64)>;

/// The newest of everything that any machine has had.
#[derive(Default)]
pub(crate) struct Seen {
    pub(crate) log: Vec<u8>,
    pub(crate) directory: Arc<Directory>,
    /// The replicas that have taken part in a view.
    pub(crate) served: BTreeSet<(ShardId, ReplicaId)>,
    /// For each process of a replica, the number of its log's forks, and what has been recorded.
    pub(crate) copies: BTreeMap<(Place, u64), (usize, super::mirrors::Recorded)>,
    /// Since when no frame passes between the regions.
    pub(crate) separated_at: Option<Instant>,
    messages: BTreeSet<NodeMessage>,
    pub(crate) drops: super::drops::Drops,
    /// The blocked user and the stamp of each block that a tenant had when one of its shards forked.
    pub(crate) blocks_before_fork: BTreeSet<(TenantId, (String, u64))>,
    /// The new shards of all splits, also of cancelled ones.
    pub(crate) split_shards: BTreeSet<ShardId>,
    /// The map at the start of the first split.
    pub(crate) unsplit_map: Option<ShardMap>,
    heads: Heads,
    /// The same in abandoned histories, by their shard.
    abandoned_heads: BTreeMap<ShardId, Heads>,
    shards: BTreeMap<History, SeenShard>,
}

#[derive(Default)]
struct SeenShard {
    config: Option<u32>,
    view: Option<u64>,
    commit: u64,
    ahead_s: i64,
    /// The names that its rooms have had, and their number now.
    rooms: BTreeSet<(TenantId, String)>,
    count: u32,
}

impl Seen {
    /// Keeps only what still holds for a cluster that is restored from this one.
    pub(crate) fn forget_cluster(&mut self) {
        let Self { messages, split_shards, .. } = std::mem::take(self);
        *self = Self { messages, split_shards, ..Self::default() };
    }

    /// The lost side of a fork can complete a split, whose new shard begins with entries that no record has shown.
    fn observe_abandoned(&mut self, history: History, replica: &Replica<Chat>) {
        let seen = self.shards.entry(history).or_default();
        let commit = replica.observe().commit;
        if self.split_shards.is_empty() || commit <= seen.commit {
            return;
        }

        seen.commit = commit;
        let heads = self.abandoned_heads.entry(history.shard).or_default();
        for room in replica.machine().rooms() {
            let head = heads.entry((room.tenant, room.name.to_owned())).or_default();
            *head = (room.epoch, room.head).max(*head);
        }
    }

    fn observe_replica(
        &mut self,
        now: Instant,
        node: NodeId,
        history: History,
        replica: &Replica<Chat>,
        records: &mut Vec<Record>,
    ) {
        let (state, members, shard) = (replica.observe(), replica.members(), replica.config().shard);
        if state.status != Status::Normal || state.state_lost || members.is_unknown() {
            return;
        }
        self.served.insert((shard, replica.config().replica));
        let seen = self.shards.entry(history).or_default();
        if seen.config < Some(members.number) {
            seen.config = Some(members.number);
            let (voters, standbys) = members.ids().partition(|id| members.is_voter(*id));
            records.push(Record::Members { shard, voters, standbys });
        }
        if state.is_primary && seen.view < Some(state.view) {
            seen.view = Some(state.view);
            records.push(Record::Leader { shard, node, view: state.view });
        }
        if state.commit <= seen.commit {
            return;
        }

        seen.commit = state.commit;
        if let Some(header) = replica.header(state.commit) {
            let ahead_s =
                ((header.shard_time().saturating_sub(wall(now).0) + 500_000_000) / 1_000_000_000) as i64;
            if std::mem::replace(&mut seen.ahead_s, ahead_s) != ahead_s {
                records.push(Record::ShardTime { shard, ahead_s });
            }
        }
        let count = replica.machine().usage().rooms;
        if std::mem::replace(&mut seen.count, count) == count && self.split_shards.is_empty() {
            return;
        }
        for room in replica.machine().rooms() {
            let (key, head) = ((room.tenant, room.name.to_owned()), (room.epoch, room.head));
            let is_new = if self.split_shards.is_empty() {
                seen.rooms.insert(key)
            } else {
                // The new shard begins with all rooms of its source.
                let mut sources = self.abandoned_heads.iter().filter(|(source, _)| **source < shard);
                let is_inherited = self.split_shards.contains(&shard)
                    && sources.any(|(_, heads)| heads.get(&key) >= Some(&head));
                !is_inherited
                    && self.heads.get(&key) < Some(&head)
                    && self.heads.insert(key, head) != Some(head)
            };
            if is_new && room.tenant != SYSTEM {
                records.push(Record::Room { shard, tenant: room.tenant, room: room.name.into() });
            }
        }
    }
}

impl World<'_> {
    pub(crate) fn record_replica(&mut self, place: Place) {
        // Mirrors must stay with the shard's first history, so the entries of a second one do not count as committed.
        if self.cluster.setup.standby_nodes > 0 && self.shard_at(place).0 > 0 && !self.is_refounded(place) {
            self.record_copy(place);
        }
        // The checkers of the cluster compare these records with the newest directory.
        let history = self.history_at(place);
        if !self.is_current(place) {
            for (_, replica) in self.processes[place].node.iter().flat_map(|node| node.replicas()) {
                self.cluster.seen.observe_abandoned(history, replica);
            }
            return;
        }

        let (node, mut records) = (NodeId(self.host_of(place) as u16), Vec::new());
        for (_, replica) in self.processes[place].node.iter().flat_map(|node| node.replicas()) {
            self.cluster.seen.observe_replica(self.now, node, history, replica, &mut records);
        }
        for record in records {
            if let Record::Members { shard, voters, .. } = &record {
                self.target_move(*shard, voters);
            }
            self.record(record);
        }
    }

    pub(crate) fn observe_agent_frame(&mut self, frame: &Frame) {
        let message = match frame.body().first() {
            None => NodeMessage::Clock,
            Some(1) => NodeMessage::Heartbeat,
            Some(2) => NodeMessage::Log,
            Some(3) => NodeMessage::Transfer,
            Some(4 | 9) => NodeMessage::Support,
            Some(7) => NodeMessage::Refetch,
            Some(8) => NodeMessage::Disk,
            Some(12 | 13) => NodeMessage::RollCall,
            Some(14 | 15) => NodeMessage::LeaderQuery,
            Some(tag) => panic!("the coverage of agents' messages lacks the type {tag}"),
        };
        if self.cluster.seen.messages.insert(message) {
            self.record(Record::Sent(message));
        }
    }

    pub(crate) fn keys_on(&self, host: Place) -> Vec<(ShardId, ReplicaId)> {
        BTreeSet::from_iter(self.files_on(host).into_iter().map(|place| self.key_at(place)))
            .into_iter()
            .collect()
    }

    pub(crate) fn observe_log(&mut self, machine: Place, log: &[u8]) {
        self.record(Record::Cached { machine, log: log.into() });
        if self.cluster.seen.log.starts_with(log) {
            return;
        }
        let directory = DirectoryLog::decode(log).expect("an agent stores a valid log").directory().clone();
        if directory.position() > self.cluster.seen.directory.position() {
            self.note_blocks_before_fork(&directory);
            self.record_branches(&self.cluster.seen.directory.clone(), &directory);
            let [was, is] = [&self.cluster.seen.directory, &directory]
                .map(|it| it.open_split().map(|it| (it.split, it.stage)));
            self.cluster.seen.split_shards.extend(is.map(|(split, _)| split.to));
            if is.is_some() {
                self.cluster.seen.unsplit_map.get_or_insert_with(|| directory.shard_map());
            }
            self.cluster.seen.log = log.into();
            let old = std::mem::replace(&mut self.cluster.seen.directory, directory);
            self.record(Record::Directory(self.cluster.seen.directory.clone()));
            self.report_directory();
            self.announce_forks();
            self.target_stage(&old);
            if let (Some((split, SplitStage::Clearing)), None) = (was, is) {
                [split.from, split.to].into_iter().for_each(|it| self.search_grids(it));
            }
        }
    }

    /// The log is left out, because it may have a refused command of an edge that has missed the split.
    fn search_grids(&mut self, shard: ShardId) {
        for place in Vec::from_iter(self.current_replicas(shard)) {
            let reports = self.agent(self.host_of(place)).map(|it| it.report().replicas).unwrap_or_default();
            if reports
                .iter()
                .any(|it| (it.shard, it.id) == self.key_at(place) && it.strays.first() == Some(&PURGED))
            {
                let found = self.search_disk(place, self.layout().hot_size(), residents::bodies_in);
                let bodies = found.intact.into_iter().collect();
                self.record(Record::Cleared { shard, bodies });
            }
        }
    }

    pub(crate) fn cluster_snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for (place, machine) in self.cluster.machines[..self.cluster.setup.nodes.len()].iter().enumerate() {
            let mut node = FinalNode {
                version: DirectoryLog::decode(&machine.cached).map_or(0, |log| log.directory().version),
                files: self.keys_on(place),
                replicas: Vec::new(),
            };
            for replica in self.files_on(place).into_iter().filter_map(|file| self.replica(file)) {
                let (config, is_primary) = (replica.config(), replica.observe().is_primary);
                let (shard, id, chat) = (config.shard, config.replica, replica.machine());
                let chains = chat.rooms().map(|room| ((room.tenant, room.name.into()), room.chain)).collect();
                let members = replica.members().ids().collect();
                node.replicas.push(FinalReplica { shard, id, is_primary, members, chains });
                let mut blocks = self.blocks_of(shard);
                let of_residents =
                    chat.rooms().filter(|it| residents::owns(it.tenant) && it.name != restrictions::ROOM);
                for room in of_residents.filter(|_| is_primary) {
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
            if !machine.is_dead && (machine.is_installed || !self.cluster.setup.standby().contains(&place)) {
                snapshot.nodes.insert(NodeId(place as u16), node);
            }
        }
        snapshot
    }
}
