//! Presence: the loading of each room's roster, and the `presence` command.
//!
//! Invariant: a client that lists presence after `live` and applies every later push ends with the shard's
//! state. Every answer that a subscriber gets is merged into the roster, so the roster knows all that the
//! subscriber knows, and can correct it after the feed has skipped ops.

mod push;
mod report;
mod roster;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;

pub(crate) use self::push::Batches;
use self::report::Attendance;
use self::roster::{Page, Roster};
use super::Fanout;
use super::rooms::Rooms;
use crate::edge::api::{Reply, ReplyTo, Served};
use crate::edge::upstream::{Answer, NewRead, Purpose, Question};
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, Instant, ShardId, TenantId};
use crate::wire::chat::Query;
use crate::wire::presence::PresenceQuery;
use crate::wire::rooms::Asker;

/// The default for [`Edge::set_presence_counts_above`](crate::edge::Edge::set_presence_counts_above).
pub const PRESENCE_COUNTS_ABOVE: u32 = 1_000;

/// The edge's presence state, apart from that of each room.
#[derive(Debug)]
pub(crate) struct Presence {
    counts_above: u32,
    /// Rooms whose subscribers need an update at the end of the turn.
    changed: BTreeSet<usize>,
}

/// The presence state for one shard.
#[derive(Debug, Default)]
pub(crate) struct ShardPresence {
    /// Rooms whose next roster page waits for a read slot.
    pub(super) to_load: BTreeSet<usize>,
    /// Tenant, room and user of the changes that could not be queued for the shard yet.
    pub(super) unreported: BTreeSet<(TenantId, Arc<str>, Arc<str>)>,
    /// When the shard first rejected a report because its table was full.
    refused_at: Option<Instant>,
    /// The reports that it has rejected since.
    refused: BTreeSet<(TenantId, Arc<str>, Arc<str>)>,
}

impl Default for Presence {
    fn default() -> Self {
        Self { counts_above: PRESENCE_COUNTS_ABOVE, changed: BTreeSet::new() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct RoomPresence {
    /// This edge's users in the room, each with their number of subscribed connections.
    local: BTreeMap<Arc<str>, Attendance>,
    roster: Roster,
    load: Load,
}

/// The progress of reading a roster from the shard.
#[derive(Debug, Default, PartialEq, Eq)]
enum Load {
    /// No subscription has opened yet, so the room may not exist.
    #[default]
    NotStarted,
    /// The next page starts after this name.
    Running { after: String },
    /// The last page has been merged.
    Complete,
    /// The replica is too old to return more than the first page.
    Partial,
}

impl RoomPresence {
    /// The presence of a room whose events are followed after op `floor`.
    pub(crate) fn new(floor: u64) -> Self {
        let mut presence = Self::default();
        presence.roster.floor = floor;
        presence
    }

    /// The op that a page must include before it can be merged.
    pub(super) fn floor(&self) -> u64 {
        self.roster.floor
    }

    /// Prepares for a new shard. The start of its feed reloads the roster, and its session gets the reports.
    pub(super) fn branch(&mut self, fence: u64) {
        self.roster.branch(fence);
    }

    pub(super) fn is_loading(&self) -> bool {
        matches!(self.load, Load::Running { .. })
    }
}

/// The tenant, room and start of a presence query of either kind, and whether it is the paged kind.
fn subject(query: &[u8]) -> Option<(TenantId, &str, &str, bool)> {
    let (_, query) = Asker::split(query);
    match (Query::decode(query), PresenceQuery::decode(query)) {
        (Ok(Query::Presence { tenant, room }), _) => Some((tenant, room, "", false)),
        (_, Ok(PresenceQuery { tenant, room, after, .. })) => Some((tenant, room, after, true)),
        _ => None,
    }
}

fn decode_page<'a>(after: &'a str, Answer { head, commit: op, mut items }: Answer<'a>) -> Page<'a> {
    let mut last = after;
    let names = core::iter::from_fn(|| items.short_str().ok());
    let names = names.take_while(|name| core::mem::replace(&mut last, name) < *name).collect();
    Page { op, after, names, more: head.more }
}

impl Rooms {
    pub(crate) fn set_counts_above(&mut self, users: u32) {
        self.presence.counts_above = users;
    }

    /// The next room whose subscribers need an update, and its shard.
    pub(crate) fn next_changed(&mut self) -> Option<(ShardId, usize)> {
        loop {
            let at = self.presence.changed.pop_first()?;
            if let Some(room) = self.get(at) {
                return Some((room.shard, at));
            }
        }
    }
}

impl Fanout<'_> {
    /// Records a presence event of the feed. It is sent at the end of the turn.
    pub(crate) fn presence_changed(&mut self, at: usize, user: &str, present: bool, op: u64) {
        if let Some(room) = self.rooms.get_mut(at) {
            room.presence.roster.apply(user, present, op, self.env.now.mono);
            self.rooms.presence.changed.insert(at);
        }
    }

    /// Starts presence for a subscription that has just opened.
    pub(super) fn begin_presence(&mut self, connection: ConnectionId, at: usize) {
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        let Some(room) = self.rooms.get_mut(at) else { return };
        if room.presence.load == Load::NotStarted {
            room.presence.load = Load::Running { after: String::new() };
            self.presence.to_load.insert(at);
        }
        if let Some(subscription) = client.subscription(at) {
            subscription.presence.version = room.presence.roster.version;
        }
        // It may need a first count.
        client.cursors.lags_presence = true;
        if let Some(user) = client.user().cloned() {
            self.count_user(connection, at, &user.name, true);
        }
    }

    /// Reads every roster again, because the feed has skipped the ops after `from`.
    pub(crate) fn reload_rosters(&mut self, from: u64) {
        self.upstream.reads.forget(|_, purpose| matches!(purpose, Purpose::Roster { .. }));
        for (at, room) in self.rooms.iter_mut().filter(|(_, room)| room.shard == self.upstream.id) {
            let presence = &mut room.presence;
            presence.roster.skip(from, self.upstream.feed.cursor(), self.env.now.mono);
            if presence.load != Load::NotStarted {
                (presence.load, presence.roster.announces_new) =
                    (Load::Running { after: String::new() }, true);
                self.presence.to_load.insert(at);
            }
        }
    }

    /// Requests the next page of one waiting roster. Returns false if it requested none.
    pub(crate) fn load_next_roster(&mut self) -> bool {
        let Some(&at) = self.presence.to_load.first() else { return false };
        let room = self.rooms.get(at).expect("a removed room is not loaded");
        let Load::Running { after } = &room.presence.load else { unreachable!("only a running load waits") };
        let (tenant, room, after) = (room.tenant, &room.name.clone(), &after.clone());
        // Every replica knows the query for the first page.
        let question = match after.as_str() {
            "" => Question::Chat(Query::Presence { tenant, room }),
            after => Question::Presence(PresenceQuery { tenant, room, after, limit: u32::MAX }),
        };
        let read =
            NewRead::new(Purpose::Roster { room: at }, question, self.upstream.feed.cursor()).trusted();
        self.upstream.ask(self.env, read).is_ok() && self.presence.to_load.remove(&at)
    }

    /// The room of a presence query, if it has subscribers.
    pub(super) fn presence_room(&self, query: &[u8]) -> Option<usize> {
        subject(query).and_then(|(tenant, room, ..)| self.rooms.find_on(self.upstream.id, tenant, room))
    }

    /// Merges a roster's page, or asks for it again.
    pub(crate) fn on_roster_page(&mut self, at: usize, answer: Option<Answer<'_>>) {
        let Some(answer) = answer else {
            self.presence.to_load.insert(at);
            return;
        };
        let Some(presence) = self.rooms.get_mut(at).map(|room| &mut room.presence) else { return };
        let Load::Running { after } = core::mem::take(&mut presence.load) else { return };
        presence.load = Load::Partial;
        if answer.head.error.is_none() {
            let page = decode_page(&after, answer);
            presence.roster.merge(&page, self.env.now.mono);
            if !page.more {
                presence.load = Load::Complete;
            } else if let Some(last) = page.names.last() {
                presence.load = Load::Running { after: String::from(*last) };
                self.presence.to_load.insert(at);
            }
        }
        presence.roster.announces_new |= presence.load == Load::Complete;
        self.rooms.presence.changed.insert(at);
    }

    /// Answers a client's `presence` command with the shard's answer.
    pub(crate) fn list_presence(&mut self, to: ReplyTo, query: &[u8], answer: Answer<'_>) -> Served {
        let (_, room, after, is_paged) = subject(query).expect("encoded by this edge");
        if let Some(error) = answer.head.error {
            let error = if error == ErrorCode::Malformed { ErrorCode::Unsupported } else { error };
            return Err(error.into());
        }
        let (count, page) = (is_paged.then_some(answer.head.thread[0]), decode_page(after, answer));
        self.connections.reply(self.env, to, &Reply::Presence { users: &page.names, more: page.more, count });
        if self.rooms.subscription(&self.connections[&to.connection], room).is_some()
            && let Some(at) = self.presence_room(query)
        {
            self.reconcile(to.connection, at, &page);
        }
        Ok(())
    }

    /// Merges a page that a subscriber has received, and repeats the pushes that the page has overwritten.
    fn reconcile(&mut self, connection: ConnectionId, at: usize, page: &Page<'_>) {
        let Some(mut client) = self.connections.get_mut(&connection) else { return };
        let Some(room) = self.rooms.get_mut(at) else { return };
        let roster = &mut room.presence.roster;
        let before = roster.version;
        if let Some(missed) = roster.merge(page, self.env.now.mono) {
            let cursor = &mut client.subscription(at).expect("subscribed").presence;
            cursor.version = cursor.version.min(missed - 1);
            client.cursors.lags_presence = true;
        }
        if roster.version != before {
            self.rooms.presence.changed.insert(at);
        }
    }
}
