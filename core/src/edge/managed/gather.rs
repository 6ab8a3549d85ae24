//! The command `rooms` for a tenant with several shards: one page from each, merged by time.
//!
//! Invariant: a reply without `partial` skips no room. It ends before the oldest room of any shard that has more.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::listings::{Listed, write_room};
use crate::edge::Edge;
use crate::edge::auth::User;
use crate::edge::reads::{Purpose, Question};
use crate::edge::shards::Floors;
use crate::edge::text::{self, big, flag, member, number};
use crate::errors::ErrorCode;
use crate::io::EdgeEffects;
use crate::types::{ConnectionId, Instant, ShardId};
use crate::wire::chat::AnswerHead;
use crate::wire::codec::Reader;
use crate::wire::rooms::RoomQuery;

/// How long a reply waits for a shard. That is several failovers.
const PARTIAL_AFTER: Duration = Duration::from_secs(2);

/// The commands that wait for pages, oldest first.
#[derive(Debug, Default)]
pub(super) struct Gathers {
    waiting: BTreeMap<u64, Gather>,
    started: u64,
}

#[derive(Debug)]
struct Gather {
    to: (ConnectionId, u64),
    user: User,
    limit: usize,
    until: Instant,
    /// The number of shards, and of reads that have not ended.
    shards: usize,
    pending: usize,
    pages: Vec<(ShardId, AnswerHead, Vec<u8>)>,
}

impl Gathers {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|(_, gather)| gather.until)
    }
}

impl Edge {
    pub(super) fn gather_rooms(
        &mut self,
        to: (ConnectionId, u64),
        user: &User,
        (before, limit): (u64, u32),
        (floors, linearizable): (&Floors, bool),
        effects: &mut EdgeEffects,
    ) -> Result<(), ErrorCode> {
        self.check_reader(to.0)?;
        self.managed.gathers.started += 1;
        let (gather, mut pending) = (self.managed.gathers.started, 0);
        let question = Question::Rooms(RoomQuery::Inbox { tenant: user.tenant, before, limit });
        self.each_shard_of(user.tenant, |edge| {
            let (shard, known) = (edge.shard.id, &edge.connections[&to.0].floors);
            // Later changes are pushed, so the list must include all that the feed has passed.
            let floor = floors.of(shard).max(known.of(shard)).max(edge.shard.feed.last_seen());
            edge.shard.inboxes.listed(user);
            let asked = edge.ask(
                None,
                Purpose::Rooms { gather },
                user.asks(question),
                (floor, linearizable),
                effects,
            );
            pending += usize::from(asked.is_ok());
        });
        let client = self.connections.get_mut(&to.0).filter(|_| pending > 0).ok_or(ErrorCode::Overloaded)?;
        client.questions += 1;
        let (shards, until) = (self.shards_of(user.tenant).len(), self.now.mono.after(PARTIAL_AFTER));
        let state = Gather {
            to,
            user: user.clone(),
            limit: limit as usize,
            until,
            shards,
            pending,
            pages: Vec::new(),
        };
        self.managed.gathers.waiting.insert(gather, state);
        Ok(())
    }

    /// Takes the current shard's page with its commit number, or `None` if it has given none.
    pub(in crate::edge) fn on_rooms_page(
        &mut self,
        number: u64,
        page: Option<(&AnswerHead, u64, Reader<'_>)>,
        effects: &mut EdgeEffects,
    ) {
        let Some(gather) = self.managed.gathers.waiting.get_mut(&number) else { return };
        if let Some((head, commit, items)) = page.filter(|(head, ..)| head.error.is_none()) {
            gather.pages.push((self.shard.id, *head, items.rest().into()));
            if let Some(client) = self.connections.get_mut(&gather.to.0) {
                client.floors.raise(self.shard.id, commit);
            }
        }
        gather.pending -= 1;
        if gather.pending == 0 {
            self.end_gather(number, effects);
        }
    }

    /// Answers the commands that have waited long enough with the pages that they have.
    pub(in crate::edge) fn end_overdue_gathers(&mut self, effects: &mut EdgeEffects) {
        while let Some((&number, _)) =
            self.managed.gathers.waiting.first_key_value().filter(|(_, it)| it.until <= self.now.mono)
        {
            self.each_shard(|edge| {
                edge.shard.reads.forget(|_, purpose| purpose == Purpose::Rooms { gather: number });
            });
            self.end_gather(number, effects);
        }
    }

    pub(in crate::edge) fn forget_gathers(&mut self, connection: ConnectionId) {
        let theirs = self.managed.gathers.waiting.iter().filter(|(_, gather)| gather.to.0 == connection);
        for gather in theirs.map(|(number, _)| *number).collect::<Vec<u64>>() {
            self.managed.gathers.waiting.remove(&gather);
            self.each_shard(|edge| {
                edge.shard.reads.forget(|_, purpose| purpose == Purpose::Rooms { gather });
            });
        }
    }

    fn end_gather(&mut self, key: u64, effects: &mut EdgeEffects) {
        let gather = self.managed.gathers.waiting.remove(&key).expect("it is waiting");
        let ((connection, id), home) = (gather.to, self.home(gather.user.tenant).unwrap_or(self.shard.id));
        let client = self.connections.get_mut(&connection).expect("a closed connection has no command");
        client.questions -= 1;
        if gather.pages.is_empty() {
            self.send_error(connection, id, ErrorCode::Behind, effects);
            return self.close_if_http(connection, effects);
        }
        let mut reply = Vec::new();
        let out = text::open_reply(&mut reply, id, "rooms");
        merge(out, &gather, self.config.limits.request as usize, self.now.wall.0);
        text::op(out, home, client.floors.of(home));
        member(out, "ops").push(b'[');
        for (shard, ..) in &gather.pages {
            text::item(out).push(b'{');
            big(member(out, "op"), client.floors.of(*shard));
            number(member(out, "shard"), shard.0.into());
            out.push(b'}');
        }
        text::text(out, "]}}");
        self.frame_for(connection, |out, _| out.append(&mut reply), effects);
        self.close_if_http(connection, effects);
    }
}

/// Writes the newest rooms of all pages, until the limit or `bytes_max` is reached.
fn merge(out: &mut Vec<u8>, gather: &Gather, bytes_max: usize, now: u64) {
    let (mut rooms, mut horizon) = (Vec::new(), None);
    for (shard, head, items) in &gather.pages {
        let mut reader = Reader::new(items);
        rooms.extend(core::iter::from_fn(|| Listed::decode(&mut reader).ok()).map(|listed| (*shard, listed)));
        let oldest =
            rooms.last().filter(|(of, _)| head.more && of == shard).map(|(_, listed)| listed.item.time);
        horizon = horizon.max(oldest);
    }
    rooms.sort_by_key(|(shard, listed)| (Reverse(listed.item.time), *shard));
    member(out, "rooms").push(b'[');
    let (mut taken, mut oldest) = (0, None);
    for (shard, listed) in &rooms {
        // The next page begins before `oldest`, so rooms with the same time stay together.
        let (time, is_full) = (Some(listed.item.time), taken >= gather.limit || out.len() >= bytes_max);
        if time < horizon || (is_full && time != oldest) {
            break;
        }
        write_room(out, (&gather.user, *shard), listed, now);
        (taken, oldest) = (taken + 1, time);
    }
    out.push(b']');
    let more = taken < rooms.len() || gather.pages.iter().any(|(_, head, _)| head.more);
    number(
        member(out, "unread"),
        gather.pages.iter().fold(0, |sum: u64, (_, head, _)| sum.saturating_add(head.thread[0])),
    );
    flag(member(out, "more"), more);
    oldest.filter(|_| more).into_iter().for_each(|time| big(member(out, "before"), time));
    if gather.pages.len() < gather.shards {
        flag(member(out, "partial"), true);
    }
}
