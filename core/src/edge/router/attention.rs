//! The feed's events about mentions and thread markers, and the reads of authors' names for webhooks.

use super::Edge;
use crate::edge::upstream::{Answer, NewRead, Purpose, Question};
use crate::types::{ShardId, TenantId};
use crate::wire::attention::AttentionEvent;
use crate::wire::people::PeopleQuery;

impl Edge {
    #[cold]
    pub(super) fn on_attention(
        &mut self,
        shard: ShardId,
        tenant: TenantId,
        event: AttentionEvent<'_>,
        op: u64,
    ) {
        let inboxes = &mut self.shards.get_mut(shard).inboxes;
        match event {
            AttentionEvent::Mentioned { room, mentioned } => {
                inboxes.count_room_mention(tenant, room, &mentioned, op);
                self.fanout(shard).expect_mentions(tenant, room, mentioned);
            }
            AttentionEvent::ThreadRead { room, user, marker } => {
                let Some(at) = self.rooms.find_on(shard, tenant, room) else { return };
                for connection in inboxes.connections_of(tenant, user) {
                    self.fanout(shard).push_thread_marker(connection, at, marker, op);
                }
            }
        }
    }

    /// Starts the reads that the sender of a shard's webhooks wants. Profiles are on their tenant's first shard.
    pub(super) fn ask_for_authors(&mut self, sender: ShardId) {
        while let Some(wanted) = self.shards.get_mut(sender).webhooks.next_author_read() {
            let question = Question::People(PeopleQuery::Profiles { ids: &wanted.ids, marks_deleted: false });
            let asked = self.env.routing.home(wanted.tenant).is_ok_and(|home| {
                let upstream = &mut self.shards.open(&self.env, &self.rooms, home).upstream;
                let read = NewRead::new(
                    Purpose::Authors(sender, wanted.number),
                    question,
                    upstream.feed.last_seen(),
                );
                upstream.ask(&mut self.env, read.trusted()).is_ok()
            });
            if !asked {
                self.on_authors(sender, wanted.number, None);
            }
        }
    }

    pub(super) fn on_authors(&mut self, sender: ShardId, number: u64, answer: Option<Answer<'_>>) {
        if self.shards.upstream(sender).is_some() {
            self.sender(sender).on_authors(number, answer);
        }
    }
}
