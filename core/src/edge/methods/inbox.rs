//! The method `rooms`. With several shards, it gathers one page from each, and merges them by time.
//!
//! Invariant: a reply without `partial` skips no room. It ends before the oldest room of any shard that has more.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::Call;
use crate::edge::api::{
    Consistency, InboxPage, InboxRange, InboxRoom, PAGE_MAX, Reply, ReplyTo, Right, Served,
};
use crate::edge::auth::User;
use crate::edge::codec::documents;
use crate::edge::connections::Connections;
use crate::edge::env::Env;
use crate::edge::shards::Shards;
use crate::edge::upstream::{Answer, Purpose, Question, Step};
use crate::errors::ErrorCode;
use crate::order;
use crate::types::{ConnectionId, Instant, ShardId};
use crate::wire::chat::AnswerHead;
use crate::wire::codec::{Malformed, Reader};
use crate::wire::global::Entry;
use crate::wire::people::Personal;
use crate::wire::rooms::{Annotation, InboxDetails, InboxItem, RoomKind, RoomQuery};

/// How long a reply waits for a shard. That is several failovers.
const PARTIAL_AFTER: Duration = Duration::from_secs(2);
/// The bytes of patterns in one query. No token has more.
const PATTERNS_MAX: usize = 16 * 1024;

impl Call<'_> {
    /// Asks for this shard's page of `rooms`, as the whole reply or as part of a gather.
    pub(crate) fn rooms(&mut self, range: InboxRange, read: &Consistency, gather: Option<u64>) -> Served {
        let InboxRange { before, limit, is_hidden } = range;
        let (tenant, patterns) = (self.user.tenant, &*self.user.readable_patterns());
        let fits = patterns.len() < (self.env.config.limits.request as usize / 2).min(PATTERNS_MAX);
        let question = Question::Rooms(if self.upstream.support.rules().people || is_hidden {
            RoomQuery::InboxOf {
                tenant,
                before,
                limit,
                patterns: if fits { patterns } else { "*" },
                is_hidden,
            }
        } else {
            RoomQuery::Inbox { tenant, before, limit }
        });
        let mut read = match gather {
            Some(gather) => self.read(Purpose::Rooms { gather }, question, read),
            None => self.read_before(Step::Inbox, question, read),
        };
        read.asker.iter_mut().for_each(|asker| asker.wants_annotations = true);

        // Later changes are pushed, so the list must include all that the feed has passed.
        read.floor = read.floor.max(self.upstream.feed.last_seen());
        if gather.is_some() { Ok(self.upstream.ask(self.env, read)?) } else { self.ask(read) }
    }

    pub(crate) fn list_rooms(&mut self, Answer { head, commit, mut items }: Answer<'_>) -> Served {
        let now = self.env.now.wall.0;
        let mut page = InboxPage {
            unread: head.thread[0],
            mentions: head.thread[1],
            more: head.more,
            now,
            ..InboxPage::default()
        };
        page.rooms.reserve(head.count.min(PAGE_MAX) as usize);
        for _ in 0..head.count {
            let room = decode_room(self.upstream.id, &head, &mut items).map_err(|_| ErrorCode::Internal)?;
            page.oldest = Some(room.item.time);
            page.rooms.extend(self.user.may(room.item.room, Right::Read).then_some(room));
        }

        if let Some(mut client) = self.connections.get_mut(&self.to.connection) {
            client.cursors.listing.replace(self.user.tenant, &page.rooms, &|_| commit);
        }
        self.reply(&Reply::Inbox(&page, self.floor()))
    }
}

/// The names of the rooms in a shard's page, which is decoded only as far as they are taken.
pub(crate) fn listed_rooms<'a>(shard: ShardId, mut page: Answer<'a>) -> impl Iterator<Item = &'a str> {
    core::iter::from_fn(move || decode_room(shard, &page.head, &mut page.items).ok())
        .map(|room| room.item.room)
}

fn decode_room<'a>(
    shard: ShardId,
    head: &AnswerHead,
    reader: &mut Reader<'a>,
) -> Result<InboxRoom<'a>, Malformed> {
    let item = InboxItem::decode(reader)?;
    let last = match item.has_last.then(|| Entry::decode(reader)).transpose()? {
        Some(message) => Some((message, Annotation::decode(reader)?)),
        _ => None,
    };
    let count = if head.older && item.kind == RoomKind::Direct { reader.u8()? } else { 0 };
    let users = (0..count).map(|_| reader.short_str()).collect::<Result<_, _>>()?;
    let badge =
        head.older.then(|| Personal::decode(reader)).transpose()?.unwrap_or_default().badge(&item.state);
    let details = head.older.then(|| InboxDetails::decode(reader)).transpose()?.unwrap_or_default();
    Ok(InboxRoom { shard, item, badge, last, users, details })
}

/// The commands that wait for pages, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Gathers {
    waiting: BTreeMap<u64, Gather>,
    started: u64,
}

#[derive(Debug)]
struct Gather {
    to: ReplyTo,
    user: User,
    limit: usize,
    until: Instant,
    /// The number of shards, and of reads that have not ended.
    shards: usize,
    pending: usize,
    pages: Vec<ShardPage>,
}

#[derive(Debug)]
struct ShardPage {
    shard: ShardId,
    commit: u64,
    head: AnswerHead,
    items: Vec<u8>,
}

impl Gathers {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|(_, gather)| gather.until)
    }

    pub(crate) fn user(&self, number: u64) -> Option<&User> {
        self.waiting.get(&number).map(|gather| &gather.user)
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.started + 1
    }

    /// Waits for the reads that have been started under [`Self::next_number`].
    pub(crate) fn start(&mut self, env: &Env, to: ReplyTo, user: User, limit: u32, pending: usize) {
        let (shards, until) = (env.routing.shards_of(user.tenant).len(), env.now.mono.after(PARTIAL_AFTER));
        let gather = Gather { to, user, limit: limit as usize, until, shards, pending, pages: Vec::new() };
        self.started += 1;
        self.waiting.insert(self.started, gather);
    }

    /// Takes a shard's page, or `None` if it has given none. Returns whether it was the last.
    pub(crate) fn on_page(
        &mut self,
        connections: &mut Connections,
        (number, shard): (u64, ShardId),
        page: Option<Answer<'_>>,
    ) -> bool {
        let Some(gather) = self.waiting.get_mut(&number) else { return false };
        if let Some(Answer { head, commit, items }) = page.filter(|page| page.head.error.is_none()) {
            gather.pages.push(ShardPage { shard, commit, head, items: items.rest().into() });
            if let Some(mut client) = connections.get_mut(&gather.to.connection) {
                client.floors.raise(shard, commit);
            }
        }
        gather.pending -= 1;
        gather.pending == 0
    }

    /// A command that has waited long enough.
    pub(crate) fn overdue(&self, now: Instant) -> Option<u64> {
        self.waiting.first_key_value().filter(|(_, gather)| gather.until <= now).map(|(number, _)| *number)
    }

    /// Drops a connection's commands and their reads.
    pub(crate) fn forget(&mut self, shards: &mut Shards, connection: ConnectionId) {
        for (&gather, _) in self.waiting.iter().filter(|(_, gather)| gather.to.connection == connection) {
            shards.forget_reads(&|_, purpose| purpose == Purpose::Rooms { gather });
        }
        self.waiting.retain(|_, gather| gather.to.connection != connection);
    }

    /// Answers a command with the pages that it has.
    pub(crate) fn end(
        &mut self,
        env: &mut Env,
        connections: &mut Connections,
        number: u64,
    ) -> (ReplyTo, Served) {
        let gather = self.waiting.remove(&number).expect("it is waiting");
        let mut client =
            connections.get_mut(&gather.to.connection).expect("a closed connection has no command");
        client.end_read();
        if gather.pages.is_empty() {
            return (gather.to, Err(ErrorCode::Behind.into()));
        }
        let at = client.floors.at(env.routing.home(gather.user.tenant).unwrap_or(env.config.shard));
        let ops = gather.pages.iter().map(|page| client.floors.at(page.shard)).collect();
        let page = InboxPage { ops, ..merge(&gather, env.config.limits.request as usize, env.now.wall.0) };

        let op_of = |shard: ShardId| {
            gather.pages.iter().find(|it| it.shard == shard).expect("it listed a room").commit
        };
        client.cursors.listing.replace(gather.user.tenant, &page.rooms, &op_of);
        connections.reply(env, gather.to, &Reply::Inbox(&page, at));
        (gather.to, Ok(()))
    }
}

/// The newest rooms of all pages, until the limit or `bytes_max` is reached.
fn merge(gather: &Gather, bytes_max: usize, now: u64) -> InboxPage<'_> {
    let is_partial = gather.pages.len() < gather.shards;
    let mut page = InboxPage { is_partial, now, ..InboxPage::default() };
    let (mut rooms, mut horizon) = (Vec::new(), None);
    for ShardPage { shard, head, items, .. } in &gather.pages {
        let mut reader = Reader::new(items);
        rooms.extend(core::iter::from_fn(|| decode_room(*shard, head, &mut reader).ok()));
        let oldest = rooms.last().filter(|room| head.more && room.shard == *shard);
        horizon = horizon.max(oldest.map(|room| room.item.time));
        (page.unread, page.more) = (page.unread.saturating_add(head.thread[0]), page.more || head.more);
        page.mentions = page.mentions.saturating_add(head.thread[1]);
    }
    order::sort_by_key(&mut rooms, |room| (Reverse(room.item.time), room.shard));
    let mut bytes = documents::inbox_start_size(gather.to.id);
    for (taken, room) in rooms.into_iter().enumerate() {
        // The next page begins before `oldest`, so rooms with the same time stay together.
        let (time, is_full) = (Some(room.item.time), taken >= gather.limit || bytes >= bytes_max);
        if time < horizon || (is_full && time != page.oldest) {
            return InboxPage { more: true, ..page };
        }
        page.oldest = time;
        if gather.user.may(room.item.room, Right::Read) {
            bytes += documents::inbox_room_size(&room, &page);
            page.rooms.push(room);
        }
    }
    page
}
