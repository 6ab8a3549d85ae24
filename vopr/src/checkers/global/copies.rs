//! What the checkers of global rooms know: every copy, and each entry as it was first written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use io_sim::observe::global::{Entry, Fault, GlobalEvent, Id, REGIONS, kind};
use serde_json::Value;

#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) regions: [Region; REGIONS.len()],
    pub(super) originals: BTreeMap<Id, Original>,
    pub(super) dead: Option<usize>,
    /// The rooms whose deletion was requested, each with the region that was asked.
    pub(super) condemned: BTreeSet<(Id, usize)>,
    /// The entries that have expired in some copy.
    expired: BTreeSet<Id>,
    /// The first entry of each creation, by the room's name and the request. Equal creations make one room.
    creations: BTreeMap<String, Id>,
    /// Some room has gained a region.
    pub(super) has_grown: bool,
}

#[derive(Debug, Default)]
pub(super) struct Region {
    pub(super) state: State,
    backups: Vec<State>,
    /// For each room, the state of each history that a fork has replaced. Only that room's part is kept up to date.
    abandoned: BTreeMap<String, Vec<State>>,
    /// It has been restored, or has had a fork.
    pub(super) is_restored: bool,
    /// What it has ever had, and what has ever expired there, also before a restore.
    pub(super) ever_had: BTreeSet<Id>,
    pub(super) ever_expired: BTreeSet<Id>,
    /// What has expired in a copy for which this region had never confirmed a position.
    pub(super) unawaited: BTreeSet<Id>,
    /// What had reached it before its latest restore. That may bring back the target of an entry that it had dropped.
    reached_before_restore: BTreeSet<Id>,
    /// For each room, the entries whose effects a peer's state may have brought.
    sent_as_state: BTreeMap<String, BTreeSet<Id>>,
    /// The room of each name that each peer has last sent to it.
    offered: BTreeMap<String, BTreeMap<usize, Id>>,
}

/// What a restore brings back.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) copies: BTreeMap<String, RoomCopy>,
    /// The deleted rooms with their names.
    pub(super) deleted: BTreeMap<Id, String>,
    /// The rooms whose shard would not notice a restore or a fork.
    pub(super) unguarded: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RoomCopy {
    name: String,
    /// The id of the entry that created the room, which tells rooms of one name apart.
    pub(super) room: Option<Id>,
    /// The rooms that it may be a copy of. If it was made from a peer's state, it may have no entry that tells.
    sources: Vec<Id>,
    pub(super) epoch: u64,
    pub(super) first: u64,
    /// The peers that have confirmed a position.
    pub(super) confirmed: BTreeSet<usize>,
    /// A client was told here that the room is immutable.
    pub(super) is_immutable: bool,
    /// Both include the entries that have expired.
    pub(super) entries: BTreeMap<u64, Entry>,
    pub(super) seqs: BTreeMap<Id, u64>,
    /// The entries whose text it has never had.
    arrived_erased: BTreeSet<Id>,
}

#[derive(Debug)]
pub(super) struct Original {
    pub(super) entry: Entry,
    pub(super) body: Value,
    pub(super) room: Option<Id>,
    /// Its parent, or the entry that it erases.
    pub(super) target: Option<Id>,
    /// What its region had when it was written, in ascending order.
    pub(super) before: Vec<Id>,
}

/// A 64-bit number of the JSON protocol.
pub(super) fn number(value: &Value) -> Option<u64> {
    value.as_str()?.parse().ok()
}

pub(super) fn id_of(event: &Value) -> Id {
    Id(event["origin"]["id"].as_str().and_then(|it| u128::from_str_radix(it, 16).ok()).unwrap_or_default())
}

pub(super) fn body_of(entry: &Entry) -> Value {
    entry.body.as_ref().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default()
}

impl RoomCopy {
    /// An entry, unless it has expired.
    pub(super) fn get(&self, id: Id) -> Option<&Entry> {
        self.seqs.get(&id).filter(|seq| **seq >= self.first).map(|seq| &self.entries[seq])
    }

    /// The retained entries in the merged order.
    pub(super) fn merged(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.seqs.keys().filter_map(|id| self.get(*id))
    }

    pub(super) fn target_of(&self, entry: &Entry) -> Option<Id> {
        let seq = if entry.kind == kind::ERASURE { number(&body_of(entry)["erased"])? } else { entry.parent };
        self.entries.get(&seq).map(|it| it.id)
    }
}

impl fmt::Display for RoomCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Original {
    /// The entry without which an edit, a reaction or an erasure is dropped.
    pub(super) fn needs(&self) -> Option<Id> {
        self.target.filter(|_| self.entry.kind != kind::MESSAGE)
    }
}

impl Run {
    pub(super) fn copy(&self, region: usize, room: &str) -> &RoomCopy {
        &self.regions[region].state.copies[room]
    }

    pub(super) fn survivors(&self) -> impl Iterator<Item = usize> {
        (0..REGIONS.len()).filter(|it| Some(*it) != self.dead)
    }

    /// Whether a copy lacks an entry, although it retains the entry's target.
    pub(super) fn lacks(&self, copy: &RoomCopy, id: Id) -> bool {
        !copy.seqs.contains_key(&id) && self.originals[&id].needs().is_none_or(|it| copy.get(it).is_some())
    }

    /// Whether a region may get an entry's successors from a peer that no longer has it, or has dropped it with its target.
    pub(super) fn may_be_late(&self, region: usize, id: Id) -> bool {
        let mut targets = std::iter::successors(self.originals[&id].needs(), |it| self.originals[it].needs());
        self.is_gone(region, id) || targets.any(|it| self.expired.contains(&it))
    }

    /// Whether a room was deleted by the dead region. A region that has detached that one brings the room back.
    pub(super) fn may_return(&self, room: Id) -> bool {
        self.dead.is_some_and(|dead| self.condemned.contains(&(room, dead)))
    }

    fn has_lost_entries(&self, region: usize) -> bool {
        let Region { is_restored, state, .. } = &self.regions[region];
        *is_restored || state.deleted.keys().any(|it| self.may_return(*it))
    }

    /// Retention waits neither for a dead region, nor for one that has never had the room or later loses the entry.
    pub(super) fn is_gone(&self, region: usize, id: Id) -> bool {
        ((self.has_lost_entries(region) || self.dead == Some(region)) && self.expired.contains(&id))
            || self.regions[region].unawaited.contains(&id)
    }

    /// Whether an entry is an erasure that a copy may have dropped because its source no longer had the target. A slower peer
    /// can still bring an edit or a reaction, which is then stored without its text.
    pub(super) fn may_precede_target(&self, region: usize, copy: &RoomCopy, id: Id) -> bool {
        let original = &self.originals[&id];
        original.entry.kind == kind::ERASURE
            && original.target.is_some_and(|target| {
                copy.arrived_erased.contains(&target)
                    && matches!(self.originals[&target].entry.kind, kind::EDIT | kind::REACTION)
                    && self.is_gone(region, target)
            })
    }

    /// Whether a region has had the entry, or may have dropped it with its target or because it began with later entries.
    pub(super) fn has_reached(&self, at: usize, id: Id) -> bool {
        let region = &self.regions[at];
        let is_gone = |target| {
            let is_retained = region.state.copies.values().any(|it| it.get(target).is_some());
            region.ever_expired.contains(&target) || (!is_retained && self.has_reached(at, target))
        };
        region.ever_had.contains(&id)
            || region.unawaited.contains(&id)
            || region.reached_before_restore.contains(&id)
            || self.originals[&id].needs().is_some_and(is_gone)
    }

    fn restore(&mut self, at: usize, backup: usize) {
        let reached = self.originals.keys().copied().filter(|id| self.has_reached(at, *id)).collect();

        let region = &mut self.regions[at];
        region.reached_before_restore = reached;
        region.state = region.backups[backup].clone();
        region.is_restored = true;
    }

    /// Whether a peer that knew of an entry has sent its members and settings to this copy.
    pub(super) fn was_sent_as_state(&self, region: usize, room: &str, id: Id) -> bool {
        self.regions[region].sent_as_state.get(room).is_some_and(|it| it.contains(&id))
    }

    /// Exchanges a region's state with that of an abandoned history.
    pub(super) fn swap_history(&mut self, region: usize, room: &str, history: usize) {
        let Region { state, abandoned, .. } = &mut self.regions[region];
        std::mem::swap(state, &mut abandoned.get_mut(room).expect("the room has forked")[history]);
    }

    fn fork(&mut self, at: usize, room: &str, kept: &[GlobalEvent]) {
        let Region { state, abandoned, is_restored, .. } = &mut self.regions[at];
        abandoned.entry(room.into()).or_default().push(state.clone());
        *is_restored = true;

        state.copies.remove(room);
        state.deleted.retain(|_, name| name != room);
        state.unguarded.remove(room);
        kept.iter().for_each(|event| self.apply(at, event));
    }

    fn send_state(&mut self, from: usize, room: &str, to: usize) {
        let source = &self.regions[from];
        let passed_on = source.sent_as_state.get(room).into_iter().flatten();
        let known = Vec::from_iter(source.ever_had.iter().chain(passed_on).copied());
        self.regions[to].sent_as_state.entry(room.into()).or_default().extend(known);
    }

    fn store(&mut self, at: usize, room: &str, entry: &Entry) {
        let region = &mut self.regions[at];
        let copy = region.state.copies.get_mut(room).expect("it was created");
        let mut request = body_of(entry);
        let creation = request.get("members").is_some().then(|| {
            request["home"].take();
            *self.creations.entry(format!("{room} {request}")).or_insert(entry.id)
        });
        self.has_grown |= creation.is_none() && request.get("regions").is_some();

        let original = self.originals.entry(entry.id).or_insert_with(|| Original {
            entry: entry.clone(),
            body: body_of(entry),
            room: copy.room.or(creation),
            target: copy.target_of(entry),
            before: copy.seqs.keys().copied().collect(),
        });
        copy.room = copy.room.or(original.room);
        if copy.seqs.insert(entry.id, entry.seq).is_none() && entry.body.is_none() {
            copy.arrived_erased.insert(entry.id);
        }
        copy.entries.insert(entry.seq, entry.clone());
        region.ever_had.insert(entry.id);
    }

    pub(super) fn apply(&mut self, at: usize, event: &GlobalEvent) {
        let region = &mut self.regions[at];
        let copies = &mut region.state.copies;
        match event {
            GlobalEvent::Created { room, epoch } => {
                let name = format!("{room} in {}", REGIONS[at]);
                let sources =
                    region.offered.get(room).into_iter().flat_map(|it| it.values().copied()).collect();
                let copy = RoomCopy { name, sources, epoch: *epoch, first: 1, ..RoomCopy::default() };
                copies.insert(room.clone(), copy);
            }
            GlobalEvent::Exported { room, to } => {
                if let Some(id) = copies.get(room).and_then(|it| it.room) {
                    self.regions[*to].offered.entry(room.clone()).or_default().insert(at, id);
                }
            }
            GlobalEvent::Appended { room, entry } | GlobalEvent::Rewritten { room, entry } => {
                self.store(at, room, entry);
            }
            GlobalEvent::Trimmed { room, first } => {
                let copy = copies.get_mut(room).expect("it was created");
                let expired = Vec::from_iter(copy.entries.range(copy.first..*first).map(|(_, it)| it.id));
                self.expired.extend(&expired);
                region.ever_expired.extend(&expired);
                copy.first = *first;

                let confirmed = copy.confirmed.clone();
                for peer in (0..REGIONS.len()).filter(|it| *it != at && !confirmed.contains(it)) {
                    self.regions[peer].unawaited.extend(&expired);
                }
            }
            GlobalEvent::Confirmed { room, peer, op } => {
                if let Some(copy) = copies.get_mut(room).filter(|it| it.epoch < *op) {
                    copy.confirmed.insert(*peer);
                }
            }
            GlobalEvent::Acknowledged { request, .. } if request["immutable"] == true => {
                let copy = request["room"].as_str().and_then(|room| copies.get_mut(room));
                copy.expect("an immutable room stays").is_immutable = true;
            }
            GlobalEvent::DeletionRequested { room } => {
                let copy = &copies[room];
                let rooms = if copy.room.is_some() { copy.room.as_slice() } else { &copy.sources };
                self.condemned.extend(rooms.iter().map(|it| (*it, at)));
            }
            GlobalEvent::Deleted { room } => {
                let deleted = copies.remove(room).and_then(|it| it.room);
                region.state.deleted.extend(deleted.map(|id| (id, room.clone())));
            }
            GlobalEvent::BackedUp => region.backups.push(region.state.clone()),
            GlobalEvent::Restored { backup } => self.restore(at, *backup),
            GlobalEvent::Forked { room, kept } => self.fork(at, room, kept),
            GlobalEvent::NoticesLoss { room, notices_loss: true } => {
                region.state.unguarded.remove(room);
            }
            GlobalEvent::NoticesLoss { room, notices_loss: false } => {
                region.state.unguarded.insert(room.clone());
            }
            GlobalEvent::StateSent { room, to } => self.send_state(at, room, *to),
            GlobalEvent::Fault(Fault::Death) => self.dead = Some(at),
            _ => {}
        }
    }
}
