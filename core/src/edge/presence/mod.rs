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
use alloc::vec::Vec;

pub(super) use self::push::{Batches, PresenceCursor};
use self::roster::{Page, Roster};
use super::reads::{Asking, Purpose, Question};
use super::{Edge, text};
use crate::errors::ErrorCode;
use crate::io::{EdgeEffects, Transport};
use crate::types::{ConnectionId, Instant, TenantId};
use crate::wire::chat::{AnswerHead, Query};
use crate::wire::codec::Reader;
use crate::wire::presence::PresenceQuery;
use crate::wire::rooms::Asker;

/// The default for [`Edge::set_presence_counts_above`].
pub const PRESENCE_COUNTS_ABOVE: u32 = 1_000;

/// The edge's presence state, apart from that of each room.
#[derive(Debug)]
pub(super) struct Presence {
    counts_above: u32,
    /// Rooms whose subscribers need an update at the end of the turn.
    changed: BTreeSet<usize>,
}

/// The presence state for one shard.
#[derive(Debug, Default)]
pub(super) struct ShardPresence {
    /// Rooms whose next roster page waits for a read slot.
    pub(super) to_load: BTreeSet<usize>,
    /// Tenant, room and user of the changes that could not be queued for the shard yet.
    pub(super) unreported: BTreeSet<(TenantId, Arc<str>, Arc<str>)>,
    /// When the shard first rejected a report because its table was full.
    pub(super) refused_at: Option<Instant>,
}

impl Default for Presence {
    fn default() -> Self {
        Self { counts_above: PRESENCE_COUNTS_ABOVE, changed: BTreeSet::new() }
    }
}

#[derive(Debug, Default)]
pub(super) struct RoomPresence {
    /// This edge's users in the room, each with their number of subscribed connections.
    local: BTreeMap<Arc<str>, u32>,
    roster: Roster,
    load: Load,
}

/// The progress of reading a roster from the shard.
#[derive(Debug, Default, PartialEq, Eq)]
enum Load {
    /// No subscription has opened yet, so the room may not exist.
    #[default]
    NotStarted,
    Running {
        after: String,
    },
    Complete,
    /// The replica is too old to return more than the first page.
    Partial,
}

impl RoomPresence {
    /// The presence of a room whose events are followed after op `floor`.
    pub(super) fn new(floor: u64) -> Self {
        let mut presence = Self::default();
        presence.roster.floor = floor;
        presence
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

fn decode_page<'a>(after: &'a str, head: &AnswerHead, op: u64, mut reader: Reader<'a>) -> Page<'a> {
    let mut last = after;
    let names = core::iter::from_fn(|| reader.short_str().ok());
    let names = names.take_while(|name| core::mem::replace(&mut last, name) < *name).collect();
    Page { op, after, names, more: head.more }
}

impl Edge {
    /// Sets the number of users above which a room's presence is sent as counts to the clients that ask for it.
    /// It applies to each room from its next change.
    pub fn set_presence_counts_above(&mut self, users: u32) {
        self.presence.counts_above = users;
    }

    /// Records a presence event of the feed. It is sent at the end of the turn.
    pub(super) fn presence_changed(&mut self, at: usize, user: &str, present: bool, op: u64) {
        if let Some(room) = self.rooms.get_mut(at) {
            room.presence.roster.apply(user, present, op, self.now.mono);
            self.presence.changed.insert(at);
        }
    }

    /// Starts presence for a subscription that has just opened.
    pub(super) fn begin_presence(&mut self, connection: ConnectionId, at: usize) {
        let (Some(client), Some(room)) = (self.connections.get_mut(&connection), self.rooms.get_mut(at))
        else {
            return;
        };
        if room.presence.load == Load::NotStarted {
            room.presence.load = Load::Running { after: String::new() };
            self.shard.presence.to_load.insert(at);
        }
        if let Some(subscription) = client.subscription(at) {
            subscription.presence.version = room.presence.roster.version;
        }
        // It may need a first count.
        client.lags_presence = true;
        if let Some(user) = client.user.clone() {
            self.count_user(connection, at, &user.name, true);
        }
    }

    /// Reads every roster again, because the feed has skipped the ops after `from`.
    pub(super) fn reload_rosters(&mut self, from: u64) {
        self.shard.reads.forget(|_, purpose| matches!(purpose, Purpose::Roster { .. }));
        for (at, room) in self.rooms.iter_mut().filter(|(_, room)| room.shard == self.shard.id) {
            let presence = &mut room.presence;
            presence.roster.skip(from, self.shard.feed.cursor, self.now.mono);
            if presence.load != Load::NotStarted {
                (presence.load, presence.roster.announces_new) =
                    (Load::Running { after: String::new() }, true);
                self.shard.presence.to_load.insert(at);
            }
        }
    }

    /// Requests the next page of one waiting roster. Returns false if it requested none.
    pub(super) fn load_next_roster(&mut self, effects: &mut EdgeEffects) -> bool {
        let Some(&at) = self.shard.presence.to_load.first() else { return false };
        let room = self.rooms.get(at).expect("a removed room is not loaded");
        let Load::Running { after } = &room.presence.load else { unreachable!("only a running load waits") };
        let (tenant, room, after) = (room.tenant, &room.name.clone(), &after.clone());
        // Every replica knows the query for the first page.
        let question = match after.as_str() {
            "" => Question::Chat(Query::Presence { tenant, room }),
            after => Question::Presence(PresenceQuery { tenant, room, after, limit: u32::MAX }),
        };
        let sees = (self.shard.feed.cursor, false);
        self.ask(
            None,
            Purpose::Roster { room: at },
            Asking { asker: Some(Asker::TRUSTED), ..question.into() },
            sees,
            effects,
        )
        .is_ok()
            && self.shard.presence.to_load.remove(&at)
    }

    /// The op that an answer to a presence query must include before it can be merged.
    pub(super) fn presence_floor(&self, query: &[u8]) -> u64 {
        self.presence_room(query)
            .and_then(|at| self.rooms.get(at))
            .map_or(0, |room| room.presence.roster.floor)
    }

    /// The room of a presence query, if it has subscribers.
    pub(super) fn presence_room(&self, query: &[u8]) -> Option<usize> {
        subject(query).and_then(|(tenant, room, ..)| self.room_here(tenant, room))
    }

    pub(super) fn roster_page(&mut self, at: usize, head: &AnswerHead, op: u64, reader: Reader<'_>) {
        let Some(presence) = self.rooms.get_mut(at).map(|room| &mut room.presence) else { return };
        let Load::Running { after } = core::mem::take(&mut presence.load) else { return };
        presence.load = Load::Partial;
        if head.error.is_none() {
            let page = decode_page(&after, head, op, reader);
            presence.roster.merge(&page, self.now.mono);
            if !page.more {
                presence.load = Load::Complete;
            } else if let Some(last) = page.names.last() {
                presence.load = Load::Running { after: String::from(*last) };
                self.shard.presence.to_load.insert(at);
            }
        }
        presence.roster.announces_new |= presence.load == Load::Complete;
        self.presence.changed.insert(at);
    }

    /// Answers a client's `presence` command with the shard's answer.
    pub(super) fn list_presence(
        &mut self,
        (connection, id): (ConnectionId, u64),
        query: &[u8],
        head: &AnswerHead,
        op: u64,
        reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        let (_, room, after, is_paged) = subject(query).expect("encoded by this edge");
        if let Some(error) = head.error {
            let error = if error == ErrorCode::Malformed { ErrorCode::Unsupported } else { error };
            self.send_error(connection, id, error, effects);
            return self.close_if_http(connection, effects);
        }
        let (page, count) = (decode_page(after, head, op, reader), is_paged.then_some(head.thread[0]));
        self.frame_for(connection, |out, transport| write_users(out, transport, id, &page, count), effects);
        if page.more && self.line_state(connection).is_some() {
            self.notice(connection, "* more users are here than fit in one answer", effects);
        }
        if let Some(at) =
            self.subscribed_room(connection, room).filter(|_| self.presence_room(query).is_some())
        {
            self.reconcile(connection, at, &page);
        }
        self.close_if_http(connection, effects);
    }

    /// Merges a page that a subscriber has received, and repeats the pushes that the page has overwritten.
    fn reconcile(&mut self, connection: ConnectionId, at: usize, page: &Page<'_>) {
        let (Some(client), Some(room)) = (self.connections.get_mut(&connection), self.rooms.get_mut(at))
        else {
            return;
        };
        let roster = &mut room.presence.roster;
        let before = roster.version;
        if let Some(missed) = roster.merge(page, self.now.mono) {
            let cursor = &mut client.subscription(at).expect("subscribed").presence;
            cursor.version = cursor.version.min(missed - 1);
            client.lags_presence = true;
        }
        if roster.version != before {
            self.presence.changed.insert(at);
        }
    }
}

fn write_users(out: &mut Vec<u8>, transport: Transport, id: u64, page: &Page<'_>, count: Option<u64>) {
    if transport == Transport::Line {
        text::text(out, "* here:");
        for name in &page.names {
            out.push(b' ');
            text::text(out, name);
        }
        return;
    }
    out.push(b'{');
    text::id(out, id);
    text::text(out, "\"presence\":{\"users\":[");
    for (at, name) in page.names.iter().enumerate() {
        text::text(out, if at > 0 { "," } else { "" });
        text::string(out, name);
    }
    text::text(out, if page.more { "],\"more\":true" } else { "],\"more\":false" });
    if let Some(count) = count {
        text::text(out, ",\"count\":");
        text::number(out, count);
    }
    text::text(out, "}}");
}
