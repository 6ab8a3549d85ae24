//! The history of some rooms, read from the first replica that executes each op.
//!
//! The final state is not enough, because retention and deletion remove entries.

use std::collections::BTreeMap;

use tigerchat_core::wire::chat::MessageEvent;

use crate::observe::history::teams::{Entry, TeamEvent};
use crate::observe::observer::read_room;
use crate::workload::tenants;
use crate::world::SHARD;
use crate::world::World;
use crate::world::network::Place;

/// What a room held when it was last inspected.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    pub(crate) epoch: u64,
    first: u64,
    pub(crate) head: u64,
}

/// The highest op after which some rooms were inspected, and what they held, by qualified name.
#[derive(Debug, Default)]
pub(crate) struct Inspected {
    op: u64,
    pub(crate) rooms: BTreeMap<String, Known>,
}

impl World<'_> {
    /// Lets each workload look at a replica after its turn.
    pub(crate) fn inspect_for_workloads(&mut self, place: Place) {
        self.count_voters(place);
        self.report_tables(place);
        self.report_release(place);
        if self.shard_at(place) == SHARD {
            self.verify_wipe(place);
            self.report_shares(place);
            self.check_firsts(place);
        }
        self.inspect_control_rooms(place);
    }

    /// The state of the selected rooms and their changes since `seen`, if this replica has executed more.
    pub(crate) fn inspect_rooms(
        &self,
        place: Place,
        seen: &Inspected,
        is_selected: fn(&str) -> bool,
    ) -> Option<(Inspected, Vec<TeamEvent>)> {
        let info = self.watches[place].last().filter(|info| info.commit > seen.op && !info.state_lost)?;
        let replica = self.replica(place)?;
        let (mut rooms, mut events) = (BTreeMap::new(), Vec::new());
        for room in replica.machine().rooms().filter(|room| is_selected(room.name)) {
            let (name, epoch) = (tenants::qualified(room.tenant, room.name), room.epoch);
            let before = seen.rooms.get(&name).filter(|known| known.epoch == epoch);
            let known = before.cloned().unwrap_or(Known { epoch, first: 1, head: 0 });
            if room.head > known.head {
                let mut report = |message: MessageEvent<'_>| {
                    if message.seq > known.head {
                        events.push(appended(&name, &message));
                        events.push(TeamEvent::Chained {
                            room: name.clone(),
                            epoch,
                            seq: message.seq,
                            chain: message.chain,
                        });
                    }
                };
                read_room(
                    replica.machine(),
                    (room.tenant, room.name),
                    &mut self.blocks_of(self.shard_at(place)),
                    &mut report,
                );
            }
            if room.first > known.first {
                events.push(TeamEvent::Trimmed { room: name.clone(), epoch, first: room.first });
            }
            rooms.insert(name, Known { first: room.first, head: room.head, ..known });
        }
        for (room, Known { epoch, .. }) in &seen.rooms {
            if rooms.get(room).is_none_or(|now| now.epoch != *epoch) {
                let (room, epoch) = (room.clone(), *epoch);
                events.push(TeamEvent::Deleted { room, epoch, after: seen.op, by: info.commit });
            }
        }
        Some((Inspected { op: info.commit, rooms }, events))
    }
}

pub(super) fn appended(room: &str, message: &MessageEvent<'_>) -> TeamEvent {
    let MessageEvent { epoch, seq, op, author, key, kind, parent, body, .. } = *message;
    let entry = Entry { room: room.to_owned(), epoch, seq, op, author: author.to_owned(), key, kind, parent };
    TeamEvent::Appended { entry, body: String::from_utf8_lossy(body).into_owned() }
}
