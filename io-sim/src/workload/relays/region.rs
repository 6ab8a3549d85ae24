//! What a [`World`] has in addition when it is one region of several: its edges' settings, and the inspection of its copies.
//!
//! Invariant: a change of a copy is noted in the turn in which the first replica executes it, before any client or
//! relay can learn of it.

use std::cell::RefCell;
use std::rc::Rc;

use tigerchat_core::edge::{Edge, Regions};
use tigerchat_core::machine::Machine as _;
use tigerchat_core::pool::{Class, Pool};
use tigerchat_core::shard::map::bucket_of;

use super::copies::{Copies, ExecutedOp};
use super::{OWN, TENANT};
use crate::observe::global::{GlobalEvent, REGIONS};
use crate::observe::history::What;
use crate::observe::observer::AllBlocks;
use crate::world::World;
use crate::world::network::Place;
use crate::world::process::Role;

/// The sizes and numbers of an edge's buffers, which must hold a relay's batches.
const BUFFERS: [(usize, usize); 4] = [(512, 4096), (4096, 1024), (16_384, 256), (131_072, 32)];
/// The further peers that the reference model expects. No relay connects to them.
const ABSENT_PEERS: [&str; 2] = ["sa", "af"];

#[derive(Debug)]
pub(crate) struct Region {
    index: usize,
    copies: Rc<RefCell<Copies>>,
}

impl Region {
    pub(crate) fn configure(&self, edge: &mut Edge) {
        let mut peers = Vec::from_iter(REGIONS.into_iter().chain(ABSENT_PEERS).map(String::from));
        let own = peers.remove(self.index);
        edge.set_regions(Some(Regions::new(&own, &peers).expect("the names are valid")));
    }

    /// Whether it belongs to the workload, and so has no observer of its own.
    pub(crate) fn is_peer(&self) -> bool {
        self.index != OWN
    }

    pub(crate) fn observe(&self, what: What) {
        self.copies.borrow_mut().events.push(GlobalEvent::Replica(what));
    }
}

impl World<'_> {
    /// Returns the copies that its replicas' turns will update.
    pub(super) fn become_region(&mut self, index: usize) -> Rc<RefCell<Copies>> {
        for edge in self.processes.iter_mut().filter(|it| matches!(it.role, Role::Edge(_))) {
            assert!(!edge.is_up(), "a running edge keeps its pool");
            edge.pool = Pool::lazy(&BUFFERS.map(|(size, count)| Class { size, count }));
        }

        let copies = Rc::new(RefCell::new(Copies::new()));
        self.region = Some(Region { index, copies: copies.clone() });
        copies
    }

    /// Notes how the rooms have changed, if this replica has executed more of its history than any other.
    pub(crate) fn inspect_copies(&self, place: Place) {
        let Some(region) = &self.region else { return };
        let Some(info) = self.watches[place].last().filter(|it| !it.state_lost) else { return };
        let Some(replica) = self.replica(place) else { return };

        let mut copies = region.copies.borrow_mut();
        copies.follow_placement(&self.cluster.seen.directory);
        let Copies { rooms, events, .. } = &mut *copies;
        let shard = self.shard_at(place);
        let chat = replica.machine();

        for room in rooms {
            let Some(number) = room.history_at(shard, place, self.is_current(place)) else { continue };
            let history = &mut room.histories[number];
            // The source of a split drops a room that still exists.
            let has_moved = || chat.buckets_of(TENANT).is_some_and(|it| !it.contains(bucket_of(room.name)));
            if info.commit <= history.op || has_moved() {
                continue;
            }

            let mut blocks = AllBlocks { forest: chat.forest(), disks: &mut self.blocks_of(shard) };
            let view = replica.committed(info.commit).map(|(header, _)| header.view.get());
            let executed = ExecutedOp { op: info.commit, release: info.release, view };
            let changes = history.inspect(room.name, chat, executed, &mut blocks);
            events.extend(changes.into_iter().map(|event| room.attribute(number, event)));
        }
    }
}
