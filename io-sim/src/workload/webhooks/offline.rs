//! The users that a webhook's event may name as `offline`.
//!
//! They are taken from the member list and the presence of each replica that answers the sender's read, at that moment.

use std::collections::{BTreeMap, BTreeSet};

use tigerchat_core::machine::Machine as _;
use tigerchat_core::types::TenantId;
use tigerchat_core::wire::chat::AnswerHead;
use tigerchat_core::wire::codec::Reader;
use tigerchat_core::wire::frame::FrameHeader;
use tigerchat_core::wire::rooms::{Asker, MemberItem, RoomQuery};

use crate::world::World;
use crate::world::network::Place;

/// An edge's place and life, and a room.
type Subject = ((Place, u64), TenantId, String);

/// Each sender's latest read of each room's offline members.
#[derive(Debug, Default)]
pub(super) struct OfflineReads(BTreeMap<Subject, Read>);

#[derive(Debug)]
struct Read {
    /// The shard, and the id of the question.
    id: (u32, u128),
    /// The state behind each answer. It is unknown if the replica executed further ops in the same turn.
    states: Vec<Option<Absent>>,
}

/// A room's epoch, and the read markers of its members who are not present.
#[derive(Debug)]
struct Absent(u64, Vec<(String, u64)>);

impl OfflineReads {
    pub(super) fn on_query(&mut self, edge: (Place, u64), header: &FrameHeader, query: &[u8]) {
        let Ok(RoomQuery::Offline { tenant, room, .. }) = RoomQuery::decode(Asker::split(query).1) else {
            return;
        };
        let (subject, id) = ((edge, tenant, room.to_owned()), (header.shard.get(), header.question_id()));
        if self.0.get(&subject).is_none_or(|read| read.id != id) {
            self.0.insert(subject, Read { id, states: Vec::new() });
        }
    }

    /// The right lists for a message, if they are known.
    pub(super) fn lists(
        &self,
        subject: &Subject,
        (epoch, seq): (u64, u64),
        author: &str,
    ) -> Option<Vec<BTreeSet<String>>> {
        let list = |Absent(of, members): &Absent| {
            let unread =
                members.iter().filter(|(user, marker)| *of == epoch && *marker < seq && user != author);
            unread.map(|(user, _)| user.clone()).collect()
        };
        self.0.get(subject)?.states.iter().map(|state| state.as_ref().map(list)).collect()
    }
}

impl World<'_> {
    pub(super) fn observe_offline_answer(&mut self, place: Place, header: &FrameHeader) {
        let (mut reads, id) =
            (std::mem::take(&mut self.webhooks().offline), (header.shard.get(), header.question_id()));
        for ((_, tenant, room), read) in reads.0.iter_mut().filter(|(_, read)| read.id == id) {
            read.states.push(self.absent_at(place, header.commit.get(), *tenant, room));
        }
        self.webhooks().offline = reads;
    }

    fn absent_at(&self, place: Place, op: u64, tenant: TenantId, room: &str) -> Option<Absent> {
        self.view_of(place).filter(|view| view.commit == op && !view.state_lost)?;
        let (chat, mut query, mut answer) = (self.replica(place)?.machine(), Vec::new(), Vec::new());
        let members = RoomQuery::Members { tenant, room, after: "", limit: 1_000 };
        Asker::TRUSTED
            .encode(&mut query)
            .and_then(|()| members.encode(&mut query))
            .expect("a Vec is never full");
        chat.query(&query, &mut self.blocks_of(self.shard_at(place)), &mut answer).ok()?;
        let (mut items, present) = (Reader::new(&answer), chat.present(tenant, room));
        let head = AnswerHead::decode(&mut items).expect("an answer has a head");
        let members = std::iter::from_fn(|| MemberItem::decode(&mut items).ok());
        let absent = members.filter(|it| it.role.is_member() && !present.contains(&it.user));
        Some(Absent(head.epoch, absent.map(|it| (it.user.to_owned(), it.read)).collect()))
    }
}
