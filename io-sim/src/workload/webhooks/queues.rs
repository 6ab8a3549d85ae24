//! The time for which a sender has had an entry in its queue, as its queries show.
//!
//! Invariant: the time is never too long. It begins when a read of recipients names the entry, and is forgotten at any
//! query after which the sender may have a newer copy.

use std::collections::BTreeMap;

use tigerchat_core::types::{Instant, TenantId};
use tigerchat_core::wire::chat::Query;
use tigerchat_core::wire::codec::{Malformed, Reader};
use tigerchat_core::wire::page::{PageQuery, Span};
use tigerchat_core::wire::rooms::Asker;

use super::FeedId;
use super::offline::RECIPIENTS;

/// The kind of the query for the change stream.
const CHANGES: u8 = 19;

/// When each entry was first seen in a room's queue, by the entry's time.
type Queue = BTreeMap<u64, Instant>;

#[derive(Debug, Default)]
pub(super) struct Queues(BTreeMap<(FeedId, TenantId), BTreeMap<String, Queue>>);

impl Queues {
    pub(super) fn on_query(&mut self, feed: FeedId, query: &[u8], now: Instant) {
        let query = Asker::split(query).1;
        if let Some(fields) = query.strip_prefix(&[RECIPIENTS]) {
            self.add_notices(feed, fields, now).expect("an edge has encoded it");
        } else if let Some(fields) = query.strip_prefix(&[CHANGES]) {
            // Every new backlog begins with this query.
            let tenant = Reader::new(fields).u32().expect("an edge has encoded it");
            self.0.remove(&(feed, TenantId(tenant)));
        } else if let Ok(Query::Page(PageQuery { tenant, room, span: Span::Since { .. }, .. })) =
            Query::decode(query)
            && let Some(rooms) = self.0.get_mut(&(feed, tenant))
        {
            rooms.remove(room);
        }
    }

    fn add_notices(&mut self, feed: FeedId, fields: &[u8], now: Instant) -> Result<(), Malformed> {
        let mut fields = Reader::new(fields);
        let tenant = TenantId(fields.u32()?);
        let room = fields.short_str()?;
        let _limit = fields.u32()?;
        let mut notices = Reader::new(fields.long()?);

        let queue = self.0.entry((feed, tenant)).or_default().entry(room.into()).or_default();
        while !notices.is_empty() {
            queue.entry(notices.u64()?).or_insert(now);
            let _seq = notices.u64()?;
            let _message = notices.u64()?;
            let _author = notices.short()?;
        }
        Ok(())
    }

    /// Removes an entry that is being sent, and returns when it was first seen.
    pub(super) fn take(&mut self, feed: FeedId, tenant: TenantId, room: &str, time: u64) -> Option<Instant> {
        self.0.get_mut(&(feed, tenant))?.get_mut(room)?.remove(&time)
    }

    /// Whether a sender has queued an entry of a room from after this time.
    pub(super) fn has_later(&self, tenant: TenantId, room: &str, time: u64) -> bool {
        let senders = self.0.iter().filter(|((_, of), _)| *of == tenant);
        senders.filter_map(|(_, rooms)| rooms.get(room)?.last_key_value()).any(|(last, _)| *last > time)
    }
}
