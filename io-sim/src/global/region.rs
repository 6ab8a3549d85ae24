//! What a [`World`] has in addition when it is one region of several. Its clients and its observer are outside it.
//!
//! Invariant: a change of a copy is reported in the turn in which the first replica executes it, before any client or
//! relay can learn of it.

use std::collections::BTreeMap;

use tigerchat_core::edge::{Edge, Regions};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::ConnectionId;
use tigerchat_core::wire::chat::MessageEvent;

use crate::TENANT;
use crate::observe::global::{Entry, GlobalEvent, Id, REGIONS};
use crate::observe::observer::AllBlocks;
use crate::workload::api::attachments;
use crate::workload::client_codec::first_frame;
use crate::workload::tenants;
use crate::workload::users::Input;
use crate::world::network::Place;
use crate::world::{SHARD, World};

#[derive(Debug, Default)]
pub(crate) struct Region {
    pub(super) index: usize,
    /// It has no peers, and its rooms are not inspected.
    pub(crate) is_alone: bool,
    pub(crate) events: Vec<GlobalEvent>,
    /// The frames that have reached clients. `None` is the end of a connection.
    pub(crate) output: Vec<(ConnectionId, Option<String>)>,
    pub(super) partial: BTreeMap<ConnectionId, Vec<u8>>,
    pub(super) copies: Copies,
}

/// The rooms at the highest op that was inspected.
#[derive(Clone, Debug, Default)]
pub(super) struct Copies {
    pub(super) op: u64,
    pub(super) rooms: BTreeMap<String, RoomCopy>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RoomCopy {
    epoch: u64,
    first: u64,
    /// From sequence 1, including those that have expired.
    pub(super) entries: Vec<Entry>,
}

impl Region {
    pub(crate) fn configure(&self, edge: &mut Edge) {
        let mut peers = REGIONS.map(String::from).to_vec();
        let own = peers.remove(self.index);
        edge.set_regions(Some(Regions::new(&own, &peers).expect("the names are valid")));
        edge.set_attachments(Some(attachments::without_objects(tenants::nth(0))));
    }

    pub(crate) fn receive(&mut self, connection: ConnectionId, input: &Input<'_>) {
        match *input {
            Input::Opened => {}
            Input::Closed => self.output.push((connection, None)),
            Input::Bytes(bytes) => {
                let partial = self.partial.entry(connection).or_default();
                partial.extend_from_slice(bytes);
                while let Some((payload, end)) = first_frame(partial) {
                    self.output.extend(payload.map(|it| (connection, Some(text(it)))));
                    partial.drain(..end);
                }
            }
        }
    }
}

impl RoomCopy {
    /// Takes an entry as it is stored now, and returns the change.
    fn compare(&mut self, message: &MessageEvent<'_>, id: Id, is_superseded: bool) -> Option<GlobalEvent> {
        let body = message.erased.is_none().then_some(message.body);
        let known = self.entries.get_mut(message.seq as usize - 1);
        if known.as_ref().is_some_and(|it| it.body.as_deref().map(str::as_bytes) == body) {
            return None;
        }
        let entry = Entry {
            seq: message.seq,
            id,
            kind: message.kind.into(),
            author: message.author.into(),
            parent: message.parent,
            is_superseded,
            body: body.map(text),
        };
        let room = message.room.into();
        if let Some(known) = known {
            known.clone_from(&entry);
            return Some(GlobalEvent::Rewritten { room, entry });
        }
        // Entries that expire in the turn that adds them are never seen.
        self.entries.resize_with(message.seq as usize - 1, Entry::default);
        self.entries.push(entry.clone());
        Some(GlobalEvent::Appended { room, entry })
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("it is JSON")
}

impl World<'_> {
    pub(crate) fn region(&mut self) -> &mut Region {
        self.region.as_mut().expect("the run has global rooms")
    }

    /// Reports how the rooms have changed, if this replica has executed more than any other.
    pub(crate) fn inspect_copies(&mut self, place: Place) {
        let Some(info) = self.watches[place].last().filter(|it| !it.state_lost) else { return };
        let Some(mut region) = self.region.take_if(|it| it.copies.op < info.commit) else { return };
        let Region { copies, events, is_alone, .. } = &mut region;
        let chat = self.replica(place).expect("it has had a turn").machine();
        copies.op = info.commit;
        copies.rooms.retain(|name, copy| {
            let exists = chat.room(TENANT, name).is_some_and(|it| it.epoch == copy.epoch);
            events.extend((!exists).then(|| GlobalEvent::Deleted { room: name.clone() }));
            exists
        });
        let mut blocks = AllBlocks { forest: chat.forest(), disks: &mut self.blocks_of(SHARD) };
        for view in chat.rooms().filter(|it| it.tenant == TENANT && !*is_alone) {
            let (room, epoch, before) = (|| view.name.to_owned(), view.epoch, events.len());
            let copy = copies.rooms.entry(room()).or_insert_with(|| {
                events.push(GlobalEvent::Created { room: room(), epoch });
                RoomCopy { epoch, first: 1, entries: Vec::new() }
            });
            if std::mem::replace(&mut copy.first, view.first) != view.first {
                events.push(GlobalEvent::Trimmed { room: room(), first: view.first });
            }
            let read = chat.messages_with_origins(TENANT, view.name, &mut blocks, &mut |entry, origin| {
                let (id, _, is_superseded) = origin.expect("the room is global");
                events.extend(copy.compare(&entry, Id(u128::from_be_bytes(id)), is_superseded));
            });
            read.expect("no disk is corrupted");
            if events.len() > before {
                events.push(GlobalEvent::Inspected { room: room() });
            }
        }
        self.region = Some(region);
    }
}
