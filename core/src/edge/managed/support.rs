//! Whether the shard has the features of release 2, and the revocations that it holds.
//!
//! Invariant: no command of release 2 is sent before a replica has answered from a state of that release. The
//! upgrade is then committed, so every later entry has that release.

use core::time::Duration;

use crate::edge::Edge;
use crate::edge::reads::{Purpose, Question};
use crate::io::EdgeEffects;
use crate::types::Instant;
use crate::wire::chat::AnswerHead;
use crate::wire::codec::Reader;
use crate::wire::rooms::{RoomQuery, ShardEvent};

/// While the shard lacks the features, it is asked again after new ops, with a pause that doubles.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(in crate::edge) struct Support {
    /// `None` until the first answer.
    has_rooms: Option<bool>,
    /// Some room has, or has had, a member.
    pub(in crate::edge) has_members: bool,
    /// The cursor of the next page to read, and from when.
    wanted: Option<(u32, Instant)>,
    /// The op of the last negative answer, until the feed passes it.
    denied_at: Option<u64>,
    pause: Duration,
    /// The edge uses only release 1, and never asks.
    is_disabled: bool,
    /// The directory vouches for release 2.
    is_assumed: bool,
}

impl Support {
    pub(in crate::edge) fn has_rooms(&self) -> bool {
        self.is_assumed || self.has_rooms == Some(true)
    }

    pub(in crate::edge) fn assume_rooms(&mut self) {
        self.is_assumed = true;
    }

    pub(in crate::edge) fn is_loaded(&self) -> bool {
        self.has_rooms.is_some()
    }

    pub(in crate::edge) fn deadline(&self) -> Option<Instant> {
        self.wanted.map(|(_, at)| at)
    }
}

impl Edge {
    /// Whether the shard is known to run release 2, with its private rooms, edits and inbox.
    #[must_use]
    pub fn has_rooms(&self) -> bool {
        self.shard.support.has_rooms()
    }

    pub(in crate::edge) fn has_members(&self) -> bool {
        self.shard.support.has_members
    }

    /// Makes a new edge use only release 1, whichever release the shard runs. The simulator runs edges of an older
    /// binary this way. Such an edge loads no revocations, so it must not accept signed tokens.
    pub fn use_first_release(&mut self) {
        self.shard.support = Support { has_rooms: Some(false), is_disabled: true, ..Support::default() };
    }

    /// Whether the edge knows the shard's features, and has loaded its revocations once.
    pub(in crate::edge) fn knows_shard(&self) -> bool {
        self.shard.support.is_loaded()
    }

    /// Reads revocations and memberships again, because the feed has started or skipped ops.
    pub(in crate::edge) fn reload_managed(&mut self) {
        if self.shard.support.is_disabled {
            return;
        }
        self.shard
            .reads
            .forget(|_, purpose| matches!(purpose, Purpose::Revocations { .. } | Purpose::Memberships));
        (self.shard.support.wanted, self.shard.support.denied_at) = (Some((0, self.now.mono)), None);
    }

    /// Starts the next read of revocations, if it is due.
    pub(in crate::edge) fn ask_for_revocations(&mut self, effects: &mut EdgeEffects) {
        let (now, cursor, support) = (self.now.mono, self.shard.feed.cursor, &mut self.shard.support);
        if support.denied_at.take_if(|op| *op < cursor).is_some() {
            support.wanted = Some((0, now.after(support.pause)));
            support.pause = (support.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        }
        let Some((from, _)) = support.wanted.take_if(|(_, at)| *at <= now) else { return };
        let question = Question::Rooms(RoomQuery::Revocations { from });
        // The followed replica may have been down with this edge, and lack the revocations of that time.
        let reading = (cursor, !self.knows_shard() && self.auth.takes_signed_tokens());
        if self.ask(None, Purpose::Revocations { from }, question.into(), reading, effects).is_err() {
            self.retry_revocations(from);
        }
    }

    pub(in crate::edge) fn retry_revocations(&mut self, from: u32) {
        self.shard.support.wanted = Some((from, self.now.mono.after(PAUSE_MIN)));
    }

    pub(in crate::edge) fn on_revocations(
        &mut self,
        head: &AnswerHead,
        op: u64,
        mut reader: Reader<'_>,
        effects: &mut EdgeEffects,
    ) {
        if head.error.is_some() {
            let support = &mut self.shard.support;
            (support.has_rooms, support.denied_at) = (support.has_rooms.or(Some(false)), Some(op));
            return;
        }
        while let Ok(event @ ShardEvent::Revoked { .. }) = ShardEvent::decode(&mut reader) {
            self.on_shard_event(event, op, effects);
        }
        let support = &mut self.shard.support;
        if head.more {
            support.wanted = Some((head.thread[0] as u32, self.now.mono));
            return;
        }
        (support.has_rooms, support.has_members) = (Some(true), support.has_members || head.thread[1] > 0);
        if support.has_members {
            self.shard.inboxes.reload();
        }
        self.update_interest();
    }
}
