//! A subscriber's position in a room.
//!
//! Invariant: the position advances only by the next entry that was asked for, or together with a reported
//! discontinuity (I56). Entries that are left out for a summary stay uncounted until it arrives.

use alloc::format;
use alloc::string::String;

use super::chain::verify_chain;
use super::context::Context;
use super::entry::{Entry, EntryKind, Position};
use super::failure::{Failure, ServerError};
use super::frames::Subscribed;
use super::json::{Hex, quoted};
use super::output::{Discontinuity, Output, Ticket, Update};
use super::summary::Summary;
use crate::errors::ErrorCode;

/// Where a subscription begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// With the next entry.
    #[default]
    Now,
    /// With up to this many earlier entries.
    Last(u32),
    After(Position),
}

/// What a subscription delivers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SubscribeOptions {
    pub start: Start,
    /// Follows only the replies to this message. Sequence numbers then have gaps.
    pub thread: Option<u64>,
    /// Reads the list of present users after each [`Update::Live`], and reports it as [`Update::Present`].
    pub list_presence: bool,
    /// Asks for counts in place of single changes while the room is large. It takes effect if all
    /// subscriptions to the room ask for it.
    pub presence_counts: bool,
    /// Reports other members' read markers as [`Update::Marker`]. It needs the feature `people`.
    pub markers: bool,
    /// Reports nothing about presence, whatever the other options say. The user is still present.
    pub presence_none: bool,
    /// Lets [`Update::Summary`] replace other users' reactions and changes of other members. Those entries still
    /// arrive if chains are verified, from an earlier server, and if another subscription to the room needs them.
    pub reaction_counts: bool,
    /// To resume `reaction_counts` with [`Start::After`]: the last [`Summary::counted`], or else the `seq` after which the
    /// first subscription began. By default, no summary is due for the entries up to the start.
    pub counted: Option<u64>,
    /// The user cannot see the room, and so is still notified of its messages. It takes effect if all subscriptions to
    /// the room ask for it, and if the server has the feature `attention`.
    pub background: bool,
}

impl From<Start> for SubscribeOptions {
    fn from(start: Start) -> Self {
        Self { start, ..Self::default() }
    }
}

/// A room's one subscription on the edge, which its cursors share.
#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) thread: Option<u64>,
    pub(super) counts: bool,
    pub(super) markers: bool,
    pub(super) omits_presence: bool,
    pub(super) has_summaries: bool,
    pub(super) is_background: bool,
    /// The summaries to come cover every entry after this one.
    pub(super) summarized: u64,
    pub(super) epoch: u64,
    /// The last entry received.
    pub(super) seq: u64,
    /// The room's head at the start.
    pub(super) head: u64,
    /// The oldest retained entry if the stream has skipped to it, and otherwise 0.
    pub(super) first: u64,
    pub(super) is_live: bool,
    /// The number of present users, while no single changes arrive.
    pub(super) crowd: Option<u64>,
}

impl Stream {
    fn has_gaps(&self) -> bool {
        self.thread.is_some() || self.has_summaries
    }
}

/// How a subscription continues after a lost connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resumption {
    Automatic,
    /// The next lost connection makes it [`Self::Held`].
    OnRequest,
    /// It waits for the application.
    Held,
}

/// The application's side of a subscription.
#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) ticket: Ticket,
    pub(super) options: SubscribeOptions,
    /// `None` until the edge has named the start.
    position: Option<Position>,
    /// While it is below the position, a summary is due for the entries after it.
    counted: Option<u64>,
    /// The cluster id under which an edge last accepted the position.
    accepted_in: Option<String>,
    /// The oldest retained entry, if that is known to be beyond the position.
    skip_to: u64,
    /// The position is void, and the application has yet to be notified.
    is_restored: bool,
    /// The epoch of a position that was beyond the head. The room is shorter if it still has this epoch, and was
    /// deleted otherwise.
    doubted_epoch: Option<u64>,
    /// The application has yet to take its updates.
    pub(super) is_behind: bool,
    pub(super) resumption: Resumption,
    /// It receives the pushes of the stream.
    pub(super) is_reading: bool,
    /// The position is known to be valid on this connection.
    pub(super) is_checked: bool,
}

impl Cursor {
    pub(super) fn new(ticket: Ticket, mut options: SubscribeOptions) -> Self {
        options.presence_counts |= options.presence_none;
        options.list_presence &= !options.presence_none;

        Self {
            ticket,
            options,
            position: if let Start::After(position) = options.start { Some(position) } else { None },
            counted: options
                .counted
                .filter(|_| options.reaction_counts && matches!(options.start, Start::After(_))),
            accepted_in: None,
            skip_to: 0,
            is_restored: false,
            doubted_epoch: None,
            is_behind: false,
            resumption: Resumption::Automatic,
            is_reading: false,
            is_checked: false,
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_behind || self.resumption == Resumption::Held
    }

    pub(super) fn on_disconnect(&mut self) {
        self.is_reading = false;
        self.is_checked = false;
        if self.resumption == Resumption::OnRequest {
            self.resumption = Resumption::Held;
        }
    }

    pub(super) fn on_restored(&mut self) {
        self.forget_position();
        self.doubted_epoch = None;
    }

    pub(super) fn report(&self, cx: &mut Context, update: Update) {
        cx.emit(Output::Room(self.ticket, Ok(update)));
    }

    pub(super) fn seq(&self) -> Option<u64> {
        self.position.map(|position| position.seq)
    }

    /// The chain covers every entry, so a client that verifies it takes no summaries.
    pub(super) fn takes_summaries(&self, cx: &Context) -> bool {
        self.options.reaction_counts && cx.config.verify_chain.is_none()
    }

    /// The entry after which a summary is due, if one is.
    fn due_after(&self) -> Option<u64> {
        self.counted.filter(|counted| Some(*counted) < self.seq())
    }

    pub(super) fn params(&self, cx: &Context, room: &str, stream: &Stream) -> String {
        let mut params = format!(r#"{{"room":{}"#, quoted(room));
        if let Some(position @ Position { epoch, seq, .. }) = self.position {
            let epoch = epoch.map(|epoch| format!(r#","epoch":"{epoch}""#)).unwrap_or_default();
            let (seq, origin) = (seq.max(self.skip_to.saturating_sub(1)), self.origin(cx, room, position));
            params += &format!(r#","since":{{"seq":"{seq}"{epoch}{origin}}}"#);
        } else if let Start::Last(last @ 1..) = self.options.start {
            params += &format!(r#","last":{last}"#);
        }
        params.extend(stream.thread.map(|thread| format!(r#","thread":"{thread}""#)));
        params += if stream.markers { r#","markers":true"# } else { "" };
        params += if stream.is_background { r#","background":true"# } else { "" };

        if stream.has_summaries {
            params += r#","reactions":"counts""#;
            if let Some(counted) = self.due_after().filter(|_| self.skip_to == 0) {
                params += &format!(r#","counted":"{counted}""#);
            }
        }

        if stream.omits_presence {
            params += r#","presence":"none""#;
        } else if stream.counts {
            params += r#","presence":"counts""#;
        }
        params + "}"
    }

    /// The members of `since` with which the edge checks a position that may be from before a recovery or a restore.
    fn origin(&self, cx: &Context, room: &str, position: Position) -> String {
        if !cx.cluster.has_lost_history() || self.accepted_in.as_ref() == cx.cluster.current() {
            return String::new();
        }

        // The application may have stored it under any id of this session. An edge refuses the id of a replaced cluster,
        // so a chain value goes alone.
        let chain = position.chain.filter(|_| self.skip_to == 0);
        let stored_in = match cx.cluster.predecessor_in(room) {
            Some(replaced) => chain.is_none().then_some(replaced),
            None => cx.cluster.oldest(),
        };
        let cluster = self.accepted_in.as_ref().or(position.epoch.and(stored_in));
        let cluster = cluster.map(|id| format!(r#","cluster":{}"#, quoted(id)));
        cluster.into_iter().chain(chain.map(|chain| format!(r#","chain":"{}""#, Hex(&chain)))).collect()
    }

    fn forget_position(&mut self) {
        self.counted = None;
        (self.is_restored, self.skip_to) = (self.position.take().is_some() || self.is_restored, 0);
    }

    /// Returns to the position if the room still has entries that were to be skipped: they had expired in an earlier room
    /// of its name, or before a fork. Returns whether the stream must then be opened again.
    pub(super) fn cancel_wrong_skip(&mut self, reply: &Subscribed) -> bool {
        let is_wrong = reply.first.is_some_and(|first| first.max(1) < self.skip_to);
        if is_wrong {
            self.skip_to = 0;
        }
        is_wrong
    }

    /// Begins the stream that the edge has opened at this cursor's position.
    pub(super) fn lead(
        &mut self,
        cx: &mut Context,
        stream: &mut Stream,
        reply: &Subscribed,
    ) -> Result<(), Failure> {
        if self.doubted_epoch.take().is_some_and(|doubted| doubted != reply.epoch) {
            return Err(self.on_deleted(cx));
        }
        (stream.epoch, stream.head, stream.first) = (reply.epoch, reply.head, self.skip_to);
        self.attach(cx, reply);
        stream.seq = self.seq().unwrap_or(0);

        stream.has_summaries = reply.counted.is_some();
        stream.summarized = self.due_after().unwrap_or(stream.seq);
        self.check_totals(cx, stream);
        Ok(())
    }

    /// Begins to read another cursor's stream, unless it would miss something or the edge must check its position.
    pub(super) fn join(&mut self, cx: &mut Context, stream: &Stream) -> bool {
        let SubscribeOptions { start, thread, presence_counts, presence_none, markers, .. } = self.options;
        if stream.thread.or(thread) != thread
            || (stream.counts && !presence_counts)
            || (stream.omits_presence && !presence_none)
            || (stream.has_summaries && !self.takes_summaries(cx))
            || (markers && !stream.markers)
        {
            return false;
        }
        let head = stream.head.max(stream.seq);
        let is_of_cluster =
            !cx.cluster.has_lost_history() || self.accepted_in.as_ref() == cx.cluster.current();
        let before = match self.position {
            None if matches!(start, Start::Last(1..)) || self.doubted_epoch.is_some() => return false,
            None => head,
            Some(at) if at.epoch != Some(stream.epoch) || !is_of_cluster => {
                self.is_checked = false;
                return false;
            }
            Some(at) if at.seq > head && !self.is_checked => return false,
            Some(at) if at.seq.max(stream.first.saturating_sub(1)) < stream.seq => return false,
            Some(_) => stream.seq,
        };
        self.skip_to = stream.first;
        let next = before.saturating_add(1);
        self.attach(cx, &Subscribed { epoch: stream.epoch, head, next, first: None, counted: None });
        self.check_totals(cx, stream);
        if let Some(users) = stream.crowd.filter(|_| !presence_none) {
            self.report(cx, Update::PresenceCount { users, counts_only: true });
        }
        if stream.is_live {
            self.report(cx, Update::Live);
        }
        true
    }

    fn attach(&mut self, cx: &mut Context, &Subscribed { epoch, head, next, .. }: &Subscribed) {
        if core::mem::take(&mut self.is_restored) {
            self.report(cx, Update::Discontinuity(Discontinuity::Restored));
        }
        let before = next.saturating_sub(1);
        let mut position = self.position.unwrap_or(Position { seq: before, ..Position::default() });
        if core::mem::take(&mut self.skip_to) == next && before > position.seq {
            let lost = Discontinuity::Retention { from: position.seq + 1, to: before };
            self.report(cx, Update::Discontinuity(lost));
            self.counted = None;
            position = Position { seq: before, ..Position::default() };
        }
        self.position = Some(Position { epoch: Some(epoch), ..position });
        (self.is_reading, self.is_checked, self.accepted_in) = (true, true, cx.cluster.current().cloned());
        self.report(cx, Update::Subscribed { epoch, next: position.seq.saturating_add(1), head });
    }

    /// Reports all totals as stale if the stream will not bring a summary that is due.
    fn check_totals(&mut self, cx: &mut Context, stream: &Stream) {
        // A retraction may have moved the position below it.
        self.counted = self.due_after();
        if self.counted.is_some_and(|counted| !stream.has_summaries || counted < stream.summarized) {
            self.on_summary(cx, Summary::all_stale(self.seq().unwrap_or(0)));
        }
    }

    /// Moves past entries that a later summary covers.
    fn leave_out(&mut self, seq: u64) {
        if let Some(last) = self.position.as_mut().filter(|last| last.seq < seq) {
            self.counted.get_or_insert(last.seq);
            last.seq = seq;
            last.chain = None;
        }
    }

    pub(super) fn on_summary(&mut self, cx: &mut Context, mut summary: Summary) {
        self.leave_out(summary.seq);
        summary.seq = self.seq().unwrap_or(summary.seq);
        summary.counted = summary.counted.max(self.counted.unwrap_or(summary.seq));

        self.counted = (summary.counted < summary.seq).then_some(summary.counted);
        self.report(cx, Update::Summary(summary));
    }

    fn on_deleted(&self, cx: &mut Context) -> Failure {
        self.report(cx, Update::Discontinuity(Discontinuity::Deleted));
        ErrorCode::RoomDeleted.into()
    }

    /// Handles a permanent refusal of `subscribe`, or a `resync`. Unless it fails, subscribing again will help.
    pub(super) fn on_error(&mut self, cx: &mut Context, error: ServerError) -> Result<(), Failure> {
        use ErrorCode::{
            ClusterReplaced, EpochMismatch, PositionAhead, PositionDiverged, PositionGone, PositionRetracted,
            RoomDeleted, RoomUnknown,
        };
        let epoch = self.position.and_then(|position| position.epoch).or(self.doubted_epoch);
        self.is_checked = false;
        match (error.kind(), error.seq) {
            (Some(PositionGone), Some(first)) if self.position.is_some() => self.skip_to = first,
            // The edge has judged it as a position of the restored cluster, but it may be from the replaced one.
            (Some(PositionRetracted), _) if self.accepted_in.is_none() && cx.cluster.is_restored() => {
                self.on_restored();
            }
            (Some(PositionRetracted), Some(from @ 1..)) if self.position.is_some_and(|at| from <= at.seq) => {
                (self.position, self.skip_to) = (Some(Position { epoch, seq: from - 1, chain: None }), 0);
                self.report(cx, Update::Discontinuity(Discontinuity::Retracted { from }));
            }
            (Some(PositionDiverged | ClusterReplaced), _) if self.position.is_some() => self.on_restored(),
            (Some(PositionAhead), _) if self.position.is_some() && epoch.is_some() => {
                self.doubted_epoch = epoch;
                self.forget_position();
            }
            // The room was replaced, or a fork has lost its retention, after the edge reported that.
            (Some(PositionAhead | PositionRetracted), _) if self.skip_to > 0 => self.skip_to = 0,
            (Some(RoomDeleted | RoomUnknown | EpochMismatch), _) if epoch.is_some() => {
                return Err(self.on_deleted(cx));
            }
            _ => {
                if self.is_restored {
                    self.report(cx, Update::Discontinuity(Discontinuity::Restored));
                }
                return Err(Failure::of(error, false));
            }
        }
        Ok(())
    }

    /// Returns false if entries are missing before this one.
    pub(super) fn on_entry(
        &mut self,
        cx: &mut Context,
        room: &str,
        stream: &Stream,
        entry: Entry,
    ) -> Result<bool, Failure> {
        let Some(last) = self.position.filter(|last| last.epoch == Some(entry.epoch)) else {
            return Ok(false);
        };
        if entry.seq <= last.seq {
            return Ok(true);
        }
        let is_next = entry.seq == last.seq + 1;
        if !is_next && !stream.has_gaps() {
            return Ok(false);
        }
        let previous = if last.seq == 0 { Some([0; 32]) } else { last.chain };
        if let Some((tenant, previous)) = cx.config.verify_chain.zip(previous).filter(|_| is_next)
            && !verify_chain(tenant, room, &previous, &entry)
        {
            return Err(Failure::ChainBroken { seq: entry.seq });
        }
        if stream.has_summaries && (!is_next || entry.kind == EntryKind::Reaction) {
            self.leave_out(entry.seq);
        }
        self.position = Some(entry.position());
        if stream.thread.is_some() || self.follows(&entry) {
            self.report(cx, Update::Entry(entry));
        }
        Ok(true)
    }

    /// The edge's filter for a thread.
    fn follows(&self, entry: &Entry) -> bool {
        self.options.thread.is_none_or(|thread| match entry.kind {
            EntryKind::Message => entry.parent == Some(thread),
            _ => entry.erased_seq().or(entry.parent) >= Some(thread),
        })
    }

    /// Returns false if entries are missing up to `seq`.
    pub(super) fn on_live(&mut self, cx: &mut Context, stream: &Stream, seq: u64) -> bool {
        if stream.has_summaries {
            self.leave_out(seq);
        } else if let Some(last) = self.position.as_mut().filter(|last| last.seq < seq) {
            if stream.thread.is_none() {
                return false;
            }
            (last.seq, last.chain) = (seq, None);
        }
        self.report(cx, Update::Live);
        true
    }
}
