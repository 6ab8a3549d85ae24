//! One region's copies of the global rooms, in each history that its forks have made.
//!
//! Invariant: a history's journal leads to its copy, so the journal up to an op leads to the copy that a fork there keeps.

use std::collections::BTreeSet;

use tigerchat_core::chat::Chat;
use tigerchat_core::directory::Directory;
use tigerchat_core::machine::Machine as _;
use tigerchat_core::store::history::reader::Blocks;
use tigerchat_core::types::{ClusterId, ShardId};
use tigerchat_core::wire::chat::MessageEvent;

use super::calls::ROOMS;
use super::{FIRST_GLOBAL_RELEASE, TENANT};
use crate::observe::global::{Entry, GlobalEvent, Id};
use crate::workload::notices::Fork;
use crate::world::SHARD;
use crate::world::network::Place;

#[derive(Clone, Debug)]
pub(super) struct Copies {
    pub(super) rooms: Vec<TrackedRoom>,
    /// What has happened since the workload's last tick.
    pub(super) events: Vec<GlobalEvent>,
    /// The cluster id that clients see after each fork of any shard.
    cluster_ids: Vec<ClusterId>,
    /// The position of the directory by which the rooms were last placed.
    placed_at: (u64, u64),
}

#[derive(Clone, Debug)]
pub(super) struct TrackedRoom {
    pub(super) name: &'static str,
    /// The last is the current one. Nodes that are cut off may continue the others.
    pub(super) histories: Vec<RoomHistory>,
}

#[derive(Clone, Debug)]
pub(super) struct RoomHistory {
    shard: ShardId,
    /// The number of the region's forks when it began.
    forks: usize,
    /// The replicas that have run on it.
    places: BTreeSet<Place>,
    /// The highest op that was inspected.
    pub(super) op: u64,
    release: u32,
    notices_loss: bool,
    copy: Option<RoomCopy>,
    /// Each event with the op by which it had happened.
    journal: Vec<(u64, GlobalEvent)>,
}

#[derive(Clone, Debug)]
pub(super) struct RoomCopy {
    epoch: u64,
    first: u64,
    /// From sequence 1, including those that have expired.
    pub(super) entries: Vec<Entry>,
}

/// The last op that a replica has executed.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExecutedOp {
    pub(super) op: u64,
    pub(super) release: u32,
    /// The view in which it was proposed, if the replica's log has it.
    pub(super) view: Option<u64>,
}

impl Copies {
    pub(super) fn new() -> Self {
        let rooms = ROOMS.map(|name| TrackedRoom { name, histories: vec![RoomHistory::new(SHARD, 0)] });
        Self { rooms: rooms.into(), events: Vec::new(), cluster_ids: Vec::new(), placed_at: (0, 0) }
    }

    /// A room's copy in its current history.
    pub(super) fn copy(&self, room: &str) -> Option<&RoomCopy> {
        self.rooms.iter().find(|it| it.name == room)?.current().copy.as_ref()
    }

    pub(super) fn has_forked(&self) -> bool {
        !self.cluster_ids.is_empty()
    }

    /// The lowest release of the rooms' shards.
    pub(super) fn release(&self) -> u32 {
        self.rooms.iter().map(|it| it.current().release).min().unwrap_or(0)
    }

    /// The highest op that was inspected, in a region with one shard.
    pub(super) fn op(&self) -> u64 {
        self.rooms[0].current().op
    }

    pub(super) fn follow_placement(&mut self, directory: &Directory) {
        if std::mem::replace(&mut self.placed_at, directory.position()) == directory.position() {
            return;
        }

        let map = directory.shard_map();
        for room in &mut self.rooms {
            let Some(shard) = map.shard_of(TENANT, room.name) else { continue };
            let history = room.histories.last_mut().expect("there is always one");
            // A recovered directory can be from before the end of a split, whose new shard keeps the room.
            if shard > history.shard {
                history.shard = shard;
                history.op = history.last_change();
            }
        }
    }

    /// Begins a new history for the rooms of the forked shard. Returns whether it has any.
    pub(super) fn fork(&mut self, fork: &Fork) -> bool {
        self.cluster_ids.push(fork.cluster);
        let mut has_room = false;

        for room in self.rooms.iter_mut().filter(|it| it.current().shard == fork.shard) {
            let mut history = RoomHistory::new(fork.shard, self.cluster_ids.len());
            for (op, event) in room.current().journal.iter().filter(|(op, _)| *op <= fork.op) {
                history.add(*op, event.clone());
            }
            history.op = history.last_change();

            let kept = history.journal.iter().map(|(_, event)| event.clone()).collect();
            self.events.push(GlobalEvent::Forked { room: room.name.into(), kept });
            room.histories.push(history);
            has_room = true;
        }
        has_room
    }

    /// Assigns an answer to the history of a room that is served under this cluster id.
    pub(super) fn attribute(&mut self, room: &str, cluster: ClusterId, event: GlobalEvent) -> GlobalEvent {
        let forks = self.cluster_ids.iter().rposition(|it| *it == cluster).map_or(0, |at| at + 1);
        let room = self.rooms.iter_mut().find(|it| it.name == room).expect("the tenant has no other");
        let number = room.histories.iter().rposition(|it| it.forks <= forks).expect("the first has none");

        if let GlobalEvent::Confirmed { op, .. } = event {
            room.histories[number].add(op, event.clone());
        }
        room.attribute(number, event)
    }
}

impl TrackedRoom {
    fn current(&self) -> &RoomHistory {
        self.histories.last().expect("there is always one")
    }

    /// The number of the history that a replica continues, if its shard has the room there.
    pub(super) fn history_at(&mut self, shard: ShardId, place: Place, is_current: bool) -> Option<usize> {
        let (current, older) = self.histories.split_last_mut()?;
        if !is_current {
            return older.iter().rposition(|it| it.shard == shard && it.places.contains(&place));
        }

        current.places.insert(place);
        (current.shard == shard).then_some(older.len())
    }

    pub(super) fn attribute(&self, history: usize, event: GlobalEvent) -> GlobalEvent {
        if history + 1 == self.histories.len() {
            return event;
        }
        GlobalEvent::Abandoned { room: self.name.into(), history, event: Box::new(event) }
    }
}

impl RoomHistory {
    fn new(shard: ShardId, forks: usize) -> Self {
        Self {
            shard,
            forks,
            places: BTreeSet::new(),
            op: 0,
            release: 0,
            notices_loss: true,
            copy: None,
            journal: Vec::new(),
        }
    }

    fn last_change(&self) -> u64 {
        let changes = self.journal.iter().filter(|(_, it)| !matches!(it, GlobalEvent::Confirmed { .. }));
        changes.map(|(op, _)| *op).max().unwrap_or(0)
    }

    /// Takes the state after `op`, and returns how the room has changed.
    pub(super) fn inspect(
        &mut self,
        name: &str,
        chat: &Chat,
        ExecutedOp { op, release, view }: ExecutedOp,
        blocks: &mut dyn Blocks,
    ) -> Vec<GlobalEvent> {
        // A replica that replays its log may lack a block. A later turn then has the same changes.
        let Some(mut changes) = self.changes(name, chat, blocks) else { return Vec::new() };
        if op == self.op + 1 && self.release > FIRST_GLOBAL_RELEASE {
            for change in &mut changes {
                if let GlobalEvent::Appended { entry, .. } = change {
                    entry.view = view;
                }
            }
        }

        self.op = op;
        self.release = release;

        let notices_loss = release > FIRST_GLOBAL_RELEASE && chat.history_command().is_none();
        if notices_loss != self.notices_loss && chat.room(TENANT, name).is_some() {
            changes.push(GlobalEvent::NoticesLoss { room: name.into(), notices_loss });
        }

        changes.iter().for_each(|event| self.add(op, event.clone()));
        changes
    }

    /// `None` if the room's entries cannot be read.
    fn changes(&self, name: &str, chat: &Chat, blocks: &mut dyn Blocks) -> Option<Vec<GlobalEvent>> {
        let room = || name.to_owned();
        let view = chat.room(TENANT, name);
        let known = self.copy.as_ref().filter(|copy| view.is_some_and(|it| it.epoch == copy.epoch));

        let mut changes = Vec::new();
        if self.copy.is_some() && known.is_none() {
            changes.push(GlobalEvent::Deleted { room: room() });
        }
        let Some(view) = view else { return Some(changes) };
        if known.is_none() {
            changes.push(GlobalEvent::Created { room: room(), epoch: view.epoch });
        }
        if known.map_or(1, |it| it.first) != view.first {
            changes.push(GlobalEvent::Trimmed { room: room(), first: view.first });
        }

        // An erasure adds an entry too, so the ops of other rooms cost no reading.
        let entries = known.map_or(&[][..], |it| &it.entries);
        if entries.len() as u64 != view.head {
            let read = chat.messages_with_origins(TENANT, name, blocks, &mut |message, origin| {
                let (id, _, is_superseded) = origin.expect("the room is global");
                changes.extend(compare(entries, &message, Id(u128::from_be_bytes(id)), is_superseded));
            });
            read.ok()?;
        }

        if !changes.is_empty() {
            changes.push(GlobalEvent::Inspected { room: room() });
        }
        Some(changes)
    }

    fn add(&mut self, op: u64, event: GlobalEvent) {
        match (&event, &mut self.copy) {
            (GlobalEvent::Created { epoch, .. }, copy) => {
                *copy = Some(RoomCopy { epoch: *epoch, first: 1, entries: Vec::new() });
            }
            (GlobalEvent::Deleted { .. }, copy) => *copy = None,
            (GlobalEvent::Trimmed { first, .. }, Some(copy)) => copy.first = *first,
            (GlobalEvent::Appended { entry, .. } | GlobalEvent::Rewritten { entry, .. }, Some(copy)) => {
                // Entries that expire in the turn that adds them are never seen.
                let count = copy.entries.len().max(entry.seq as usize);
                copy.entries.resize_with(count, Entry::default);
                copy.entries[entry.seq as usize - 1].clone_from(entry);
            }
            (GlobalEvent::NoticesLoss { notices_loss, .. }, _) => self.notices_loss = *notices_loss,
            _ => {}
        }
        self.journal.push((op, event));
    }
}

/// How a stored entry differs from the known ones.
fn compare(
    entries: &[Entry],
    message: &MessageEvent<'_>,
    id: Id,
    is_superseded: bool,
) -> Option<GlobalEvent> {
    let body = message.erased.is_none().then_some(message.body);
    let known = entries.get(message.seq as usize - 1);
    if known.is_some_and(|it| it.body.as_deref().map(str::as_bytes) == body) {
        return None;
    }

    let room = message.room.into();
    let entry = Entry {
        seq: message.seq,
        id,
        kind: message.kind.into(),
        author: message.author.into(),
        parent: message.parent,
        is_superseded,
        body: body.map(|it| str::from_utf8(it).expect("it is JSON").into()),
        view: None,
    };
    Some(if known.is_some() {
        GlobalEvent::Rewritten { room, entry }
    } else {
        GlobalEvent::Appended { room, entry }
    })
}
