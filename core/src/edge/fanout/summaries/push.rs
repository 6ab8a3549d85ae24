//! One subscriber's summary.
//!
//! Invariant: a summary never closes a client. Without space in its queue or in the pool, everything stays owed.

use super::RoomPosition;
use crate::edge::api::{Push, ShardOp, Summary, Totals};
use crate::edge::codec::Format;
use crate::edge::config::GATHER;
use crate::edge::connections::share;
use crate::edge::cursors::{QUIET_PAUSE, SubscriptionState, SummaryCursor};
use crate::edge::fanout::Fanout;
use crate::pool::SharedBuffer;
use crate::types::ConnectionId;

/// A summary takes no further message once it has about this many bytes.
const BYTES_MAX: usize = 12 * 1024;
/// About what JSON adds to a message, and to each of its emoji.
const MESSAGE_BYTES: usize = 64;
const REACTION_BYTES: usize = 32;
/// A cursor that is owed nothing keeps the space for this many messages.
const OWED_KEPT: usize = 8;

/// The last summary of a slice in each format. Most subscribers get the same.
#[derive(Default)]
pub(super) struct SharedSummaries([Option<(Summary, SharedBuffer)>; Format::SHARED]);

impl SummaryCursor {
    /// The summary that these totals allow at a position.
    fn draft(
        &self,
        position: RoomPosition,
        at: ShardOp,
        all: &[Totals],
        last_erasure: RoomPosition,
        space: usize,
    ) -> Summary {
        let mut selected = 0;
        let mut bytes = 0;
        for (index, totals) in all.iter().enumerate() {
            let Ok(owed) = self.owed.find(totals.message).map(|found| self.owed.list[found]) else {
                continue;
            };
            let read_at = RoomPosition { epoch: totals.epoch, seq: totals.as_of };

            // Older totals would undo the user's own reaction, or show an erased emoji again.
            let oldest = RoomPosition { seq: owed.first.max(owed.own), ..position }.max(last_erasure);
            if (oldest..=position).contains(&read_at) && bytes < space {
                selected |= 1 << index;
                bytes += MESSAGE_BYTES;
                bytes += totals.reactions.iter().map(|it| REACTION_BYTES + it.emoji.len()).sum::<usize>();
            }
        }

        Summary {
            epoch: position.epoch,
            seq: position.seq,
            at,
            counted: position.seq,
            selected,
            members_changed: self.members_changed,
            stale: self.owed.stale,
        }
    }

    /// Records a summary as sent, and lowers its `counted` to before what stays owed.
    fn settle(&mut self, summary: &mut Summary, all: &[Totals]) {
        for totals in summary.messages(all) {
            let index = self.owed.find(totals.message).expect("it was selected");
            if self.owed.list[index].last <= totals.as_of {
                self.owed.list.remove(index);
            } else {
                self.owed.list[index].first = totals.as_of + 1;
            }
        }

        if self.owed.list.is_empty() {
            self.owed.list.shrink_to(OWED_KEPT);
        }

        self.members_changed = false;
        self.owed.stale = 0;
        self.uncounted_from = self.owed.list.iter().map(|owed| owed.first).min();
        summary.counted = self.uncounted_from.map_or(summary.seq, |from| from - 1);
        assert!(summary.counted <= summary.seq, "only entries that were passed are owed");
    }
}

impl Fanout<'_> {
    /// Sends a subscriber its summary if one is due, and notes what it needs of the next round.
    pub(super) fn push_summary(
        &mut self,
        connection: ConnectionId,
        at: usize,
        all: &[Totals],
        shared: &mut SharedSummaries,
    ) {
        let Some(summary) = self.take_summary(connection, at, all) else { return };
        let name = &self.rooms.get(at).expect("it has a subscriber").name;
        let mut client = self.connections.get_mut(&connection).expect("it has a summary");
        client.floors.raise(summary.at.0, summary.at.1);

        let push = Push::Summary(&summary, all);
        let last = &mut shared.0[client.format().index()];
        if last.as_ref().is_none_or(|(last, _)| *last != summary) {
            let frame = self.env.encoder.push(client.format(), name, push);
            *last = share(frame, &self.env.pool).map(|bytes| (summary, bytes));
        }
        match last {
            Some((_, bytes)) => client.share(self.env, bytes),
            None => self.connections.push(self.env, connection, name, push),
        }
    }

    fn take_summary(&mut self, connection: ConnectionId, at: usize, all: &[Totals]) -> Option<Summary> {
        let room = self.rooms.get_mut(at)?;
        let mut client = self.connections.get_mut(&connection)?;
        let space =
            (self.env.config.limits.send_queue as usize / 2).saturating_sub(client.queued()).min(BYTES_MAX);

        // The last page of a subscription that is catching up asks for a round.
        let subscription = client.subscription(at).filter(|it| it.state == SubscriptionState::Live)?;
        room.skip_minor(subscription);
        let op = subscription.passed_op(self.upstream.feed.last_seen());
        let cursor = subscription.summary.as_mut()?;
        let position = RoomPosition { epoch: subscription.epoch, seq: subscription.next - 1 };
        if position < (RoomPosition { epoch: room.epoch, seq: room.seen }) {
            // No run continues at its cursor, and no later event may come to show the gap.
            subscription.state = SubscriptionState::CatchingUp;
            self.env.stats.lagged += 1;
            client.touch();
            return None;
        }

        cursor.uncounted_from?;
        let summaries = room.summaries.as_mut()?;
        // The last message may exceed the space.
        if space == 0 || !self.env.pool.has_plenty(GATHER, (space + BYTES_MAX).div_ceil(GATHER)) {
            summaries.is_owing = true;
            return None;
        }

        let now = self.env.now.mono;
        let mut summary = cursor.draft(position, op, all, summaries.last_erasure, space);
        let is_due = summary.selected != 0 || cursor.quiet_until <= now;
        if is_due {
            cursor.settle(&mut summary, all);
            cursor.quiet_until = now.after(QUIET_PAUSE);
        }

        summaries.is_owing |= cursor.uncounted_from.is_some();
        cursor.owed.list.iter().for_each(|owed| summaries.wanted.add(*owed));
        is_due.then_some(summary)
    }
}
