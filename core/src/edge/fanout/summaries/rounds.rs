//! The steps of a room's round: reading totals, waiting for the feed, and visiting the subscribers in slices.
//!
//! Invariant: a round begins half a second after the end of the previous one at the earliest, and sends each
//! subscriber at most one summary.

use alloc::vec::Vec;
use core::time::Duration;

use rand_chacha::rand_core::Rng as _;

use super::push::SharedSummaries;
use super::{PLAIN, RoomPosition, Summaries};
use crate::edge::api::{ReactionTotal, Totals};
use crate::edge::fanout::{Fanout, Rooms};
use crate::edge::upstream::{Answer, NewRead, Purpose, Question};
use crate::errors::ErrorCode;
use crate::types::{ConnectionId, Instant, ShardId};
use crate::wire::chat::Query;
use crate::wire::global::Entry;
use crate::wire::page::{PageQuery, Span};
use crate::wire::rooms::{Annotation, Asker};

const PAUSE: Duration = Duration::from_millis(500);
/// How long totals wait for the feed to reach them.
const FEED_WAIT: Duration = Duration::from_secs(1);
/// How often a round checks whether the room's passes have delivered its backlog.
const BACKLOG_CHECK: Duration = Duration::from_millis(10);
/// Maximum messages of a round. A summary selects among them with one bit each.
const MESSAGES_MAX: usize = u64::BITS as usize;

#[derive(Debug, Default)]
pub(super) struct Round {
    number: u64,
    unanswered: usize,
    /// The messages that have waited longest come first. One that has not been read has the epoch zero.
    totals: Vec<Totals>,
    /// The latest position as of which totals were read.
    read_at: RoomPosition,
    /// The subscribers that are left, once the visits have begun.
    unvisited: Option<Vec<ConnectionId>>,
    /// When the round continues at the latest.
    deadline: Instant,
}

impl Summaries {
    fn next_step(&self) -> Option<Instant> {
        let Some(round) = &self.round else {
            return (self.is_owing || !self.runs.is_empty()).then_some(self.paused_until);
        };

        let can_begin_visits =
            round.unvisited.is_none() && round.unanswered == 0 && round.read_at <= self.reached;
        Some(if can_begin_visits { self.paused_until } else { round.deadline })
    }

    /// Starts at a random subscriber, because an erasure voids the totals for those that are left.
    fn begin_visits(&mut self, random: u32) -> Vec<ConnectionId> {
        self.runs.close();
        self.is_owing = false;

        let with_summaries = self.subscribers.iter().filter(|(user, _)| *user != PLAIN);
        let mut all: Vec<ConnectionId> = with_summaries.map(|(_, connection)| *connection).collect();
        let start = random as usize % all.len().max(1);
        all.rotate_left(start);
        all
    }
}

impl Rooms {
    /// Sets a room's timer after a change of its state.
    pub(super) fn schedule_summaries(&mut self, at: usize) {
        let Some(summaries) = self.summaries_mut(at) else { return };
        let new = summaries.next_step();
        let old = core::mem::replace(&mut summaries.due, new);
        if old == new {
            return;
        }

        if let Some(old) = old {
            self.summary_timers.due.remove(&(old, at));
        }
        if let Some(new) = new {
            self.summary_timers.due.insert((new, at));
        }
    }

    pub(crate) fn summaries_due(&self) -> Option<Instant> {
        self.summary_timers.due.first().map(|(due, _)| *due)
    }

    /// The next room whose timer has expired, and its shard.
    pub(crate) fn next_to_summarize(&mut self, now: Instant) -> Option<(ShardId, usize)> {
        while self.summaries_due()? <= now {
            let (due, at) = self.summary_timers.due.pop_first()?;

            // A room that has lost its last subscriber leaves its timer behind.
            if let Some(summaries) = self.summaries_mut(at).filter(|it| it.due == Some(due)) {
                summaries.due = None;
                return Some((self.get(at)?.shard, at));
            }
        }
        None
    }
}

impl Fanout<'_> {
    /// Takes the next step in a room whose timer has expired.
    #[cold]
    pub(crate) fn continue_summaries(&mut self, at: usize) {
        let round = match self.rooms.summaries_mut(at).expect("it had a timer").round.take() {
            Some(round) => self.visit_for_summaries(at, round),
            None => Some(self.read_totals(at)),
        };

        self.rooms.summaries_mut(at).expect("no step ends a subscription").round = round;
        self.rooms.schedule_summaries(at);
    }

    fn read_totals(&mut self, at: usize) -> Round {
        self.rooms.summary_timers.rounds += 1;
        let number = self.rooms.summary_timers.rounds;
        let room = self.rooms.get_mut(at).expect("it had a timer");
        let summaries = room.summaries.as_mut().expect("it had a timer");
        let mut wanted = core::mem::take(&mut summaries.wanted).list;
        if summaries.subscribers.last().is_none_or(|(user, _)| *user == PLAIN) {
            wanted.clear();
        }

        let mut totals = Vec::new();
        while totals.len() < MESSAGES_MAX
            && let Some(oldest) = (0..wanted.len()).min_by_key(|index| wanted[*index].first)
        {
            let message = wanted.swap_remove(oldest).message;
            let page = PageQuery {
                tenant: room.tenant,
                room: &room.name,
                thread: 0,
                span: Span::From(message),
                limit: 1,
            };
            let purpose = Purpose::Totals { room: at, round: number, index: totals.len() };
            let read = NewRead {
                asker: Some(Asker { wants_annotations: true, ..Asker::TRUSTED }),
                // Together, a tenant's rounds get the share of one user.
                payer: Some((room.tenant, 0)),
                ..NewRead::new(purpose, Question::Chat(Query::Page(page)), self.upstream.feed.last_seen())
            };
            if self.upstream.ask(self.env, read).is_err() {
                break;
            }
            totals.push(Totals { message, ..Totals::default() });
        }

        let deadline = self.env.now.mono.after(self.env.timeouts.read);
        Round { number, unanswered: totals.len(), totals, deadline, ..Round::default() }
    }

    /// Stores one message's totals. Without an answer they stay owed, and a later round reads them.
    #[cold]
    pub(crate) fn on_totals(&mut self, at: usize, number: u64, index: usize, answer: Option<Answer<'_>>) {
        let round = self.rooms.summaries_mut(at).and_then(|summaries| summaries.round.as_mut());
        let Some(round) = round.filter(|it| it.number == number && it.unvisited.is_none()) else { return };

        if let Some(totals) = answer.and_then(|answer| decode_totals(round.totals[index].message, answer)) {
            round.read_at = round.read_at.max(RoomPosition { epoch: totals.epoch, seq: totals.as_of });
            round.totals[index] = totals;
        }

        round.unanswered -= 1;
        if round.unanswered == 0 {
            round.deadline = self.env.now.mono.after(FEED_WAIT);
        }
        self.rooms.schedule_summaries(at);
    }

    /// Visits one slice of the subscribers. Returns the round unless it has ended.
    fn visit_for_summaries(&mut self, at: usize, mut round: Round) -> Option<Round> {
        let summaries = self.rooms.summaries_mut(at).expect("it has a round");
        let unvisited =
            round.unvisited.get_or_insert_with(|| summaries.begin_visits(self.env.random.next_u32()));
        if self.has_backlog(at) {
            // A visit would overrun the send queues, and make every subscriber catch up from history.
            return Some(Round { deadline: self.env.now.mono.after(BACKLOG_CHECK), ..round });
        }

        let left = unvisited.len().saturating_sub(self.env.slicing.size);
        self.deliver_queued(at, &unvisited[left..]);
        let mut shared = SharedSummaries::default();
        for connection in unvisited.drain(left..) {
            self.push_summary(connection, at, &round.totals, &mut shared);
        }
        if left > 0 {
            return Some(Round { deadline: self.env.next_slice(), ..round });
        }

        let summaries = self.rooms.summaries_mut(at).expect("it has a round");
        summaries.runs.drop_closed();
        summaries.paused_until = self.env.now.mono.after(PAUSE);
        None
    }
}

/// The totals in a page of one current message. A message that has expired has no reactions.
fn decode_totals(message: u64, Answer { head, mut items, .. }: Answer<'_>) -> Option<Totals> {
    let mut totals = Totals { message, epoch: head.epoch, as_of: head.head, reactions: Vec::new() };
    if let Some(error) = head.error {
        return (error == ErrorCode::PositionGone).then_some(totals);
    }

    for _ in 0..head.count {
        Entry::decode(&mut items).ok()?;
    }
    let mut annotations = core::iter::from_fn(|| Annotation::decode(&mut items).ok());
    for (emoji, count, _) in annotations.find(|it| it.seq == message).unwrap_or_default().reactions {
        totals.reactions.push(ReactionTotal { emoji: emoji.into(), count });
    }
    (head.count > 0).then_some(totals)
}
