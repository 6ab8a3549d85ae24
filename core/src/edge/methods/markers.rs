//! The method `read`. See `docs/internals/read-markers.md`.

use super::Call;
use crate::edge::api::{Consistency, Served};
use crate::edge::upstream::{Answer, Question, Step, Waiter, Waiting};
use crate::errors::ErrorCode;
use crate::wire::people::PersonChange;
use crate::wire::rooms::{Action, FeedCounts, Guard, Marker, RoomQuery, UnresolvedMarker};

impl Call<'_> {
    /// Moves the user's read marker, by default to the room's head. `from_feed` has the feed's counts, with their op.
    pub(crate) fn mark_read(&mut self, seq: Option<u64>, from_feed: Option<(FeedCounts, u64)>) -> Served {
        if self.conditions.kept_op.is_some() {
            return self.look_up_marked(None, seq);
        }
        if !self.upstream.support.rules().resolves_markers {
            return self.query_marker(seq);
        }

        let client = &self.connections[&self.to.connection];
        let counted =
            from_feed.or_else(|| client.cursors.listing.counts(self.upstream.id, self.subject(), seq?));
        // A subscriber marks what it is pushed, and no person waits for the reply.
        let can_wait = seq.is_some() && !client.cursors.subscriptions.is_empty();
        let known_op = client.floors.of(self.upstream.id).max(self.upstream.feed.last_seen());
        let timeout = u64::try_from(self.env.timeouts.read.as_nanos()).unwrap_or(u64::MAX);
        let marker = UnresolvedMarker {
            seq,
            known_op: counted.map_or(known_op, |(_, op)| op),
            feed_counts: counted.map(|(counts, _)| counts),
            deadline: self.env.now.wall.0.saturating_add(timeout),
            avoids_blocks: self.upstream.session.replicas().len() == 1,
        };
        let guard = Guard { epoch: self.conditions.epoch, ..Guard::default() };
        let what = Waiting::Reply(self.to.method);

        let cached = seq.and_then(|seq| client.cursors.pages.marker(self.subject(), seq));
        let is_hit = cached.is_some() || counted.is_some();
        self.env.marker_cache_hits += u64::from(is_hit);
        self.env.marker_cache_misses += u64::from(!is_hit && seq.is_some());

        match cached {
            // Even an empty guard is sent. After a refusal, it shows that no query has been tried.
            Some(resolved) => self.submit_for(what, (Action::Read(self.subject(), resolved), Some(guard)))?,
            None => self.submit(Action::Read(self.subject(), marker.encoded()), guard)?,
        }

        if can_wait {
            self.upstream.session.defer(Waiter { connection: self.to.connection, id: self.to.id, what });
        }
        Ok(())
    }

    pub(crate) fn mark_thread_read(&mut self, thread: u64, seq: Option<u64>) -> Served {
        self.require_attention()?;
        if self.conditions.kept_op.is_some() {
            return self.look_up_marked(Some(thread), seq);
        }
        self.submit(Action::Person(self.subject(), PersonChange::ReadThread { thread, seq }), self.guard())
    }

    /// Reads the last entry that a marker from before a fork names. If the fork has kept it, it has kept the earlier ones.
    fn look_up_marked(&mut self, thread: Option<u64>, seq: Option<u64>) -> Served {
        let last = seq.max(thread).unwrap_or_default();
        self.look_up(Step::MarkedEntry { thread, seq }, last, 1)
    }

    pub(super) fn mark_kept_entry(
        &mut self,
        thread: Option<u64>,
        seq: Option<u64>,
        answer: &Answer<'_>,
    ) -> Served {
        // A marker within what retention has removed hides no message.
        if let Err(refusal) = self.entry_read(answer)
            && refusal.error != ErrorCode::PositionGone
        {
            return Err(refusal);
        }

        self.conditions.kept_op = None;
        match thread {
            Some(thread) => self.mark_thread_read(thread, seq),
            None => self.mark_read(seq, None),
        }
    }

    /// Asks a replica for the counts of a marker that the shard does not resolve.
    pub(crate) fn query_marker(&mut self, seq: Option<u64>) -> Served {
        // A replica that is behind may have an earlier head, or an earlier room of the same name.
        let linearizable = seq.is_none() || self.conditions.epoch.is_some();
        let read = Consistency { linearizable, ..Consistency::default() };
        let seq = Marker::seq_or_head(seq);
        let query = RoomQuery::Marker { tenant: self.user.tenant, room: self.room, seq };
        self.ask(self.read_before(Step::Read, Question::Rooms(query), &read))
    }

    pub(super) fn submit_marker(&mut self, mut answer: Answer<'_>) -> Served {
        self.check_answer(&answer)?;
        let marker = Marker::decode(&mut answer.items).map_err(|_| ErrorCode::Internal)?;
        // The marker has the epoch that was checked.
        self.submit(Action::Read(self.subject(), marker), Guard::default())
    }
}
