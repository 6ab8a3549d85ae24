//! The room's marker ends each mention that it passes, so a list without replies stops it before one in an unread reply.

use std::sync::Arc;

use super::timeline_reader::Reader;
use super::timeline_state::TimelineState;
use crate::params::Params;
use crate::{Commands, ErrorCode, Failure, HistoryQuery, Marker, Pending, Result, RoomInfo, runtime};

/// What a timeline knows of the mentions that it does not list.
#[derive(Debug, Default)]
pub(super) struct HiddenMentions {
    /// No later entry that the timeline has passed is such a mention.
    last_possible: u64,
    /// The highest marker that needed a check.
    wanted: u64,
    /// The highest marker that has passed its check.
    reached: u64,
    /// A marker that is held may be able to move now.
    pub(super) is_due: bool,
}

impl HiddenMentions {
    pub(super) fn suspect(&mut self, seq: u64) {
        self.last_possible = self.last_possible.max(seq);
    }
}

/// The room and the history to which a timeline's sequence numbers belong.
#[derive(PartialEq)]
pub(super) struct Numbering {
    epoch: u64,
    cluster: Option<String>,
}

impl Numbering {
    pub(super) fn of(state: &TimelineState) -> Option<Self> {
        Some(Self { epoch: state.epoch?, cluster: state.cluster.clone() })
    }

    fn holds_in(&self, state: &TimelineState) -> bool {
        Self::of(state).as_ref() == Some(self)
    }
}

impl Reader {
    pub(super) fn send_marker(&self, numbering: &Numbering, seq: u64) -> Pending<Marker> {
        // The client may already know of a later room. Unlike `epoch`, this member works with any server.
        let params = Params::room(&self.room).with("known_epoch", &numbering.epoch).with("seq", &seq);
        let params = numbering.cluster.iter().fold(params, |params, id| params.with("cluster", id));
        let params = self.options.thread.iter().fold(params, |params, thread| params.with("thread", thread));
        self.client.call("read", &params)
    }

    pub(super) fn may_hide_mention(&self) -> bool {
        let state = self.view.lock();
        let needs_check = state.hidden.reached < state.hidden.last_possible.max(1);
        self.options.omits_replies && (state.is_cached || state.has_feature("attention")) && needs_check
    }

    /// Checks the marker that is held again, if that is due.
    pub(super) fn resume_marker(self: &Arc<Self>) {
        let mut state = self.view.lock();
        let HiddenMentions { wanted, reached, .. } = state.hidden;
        let is_due = std::mem::take(&mut state.hidden.is_due) && wanted > reached;
        if let Some(numbering) = Numbering::of(&state).filter(|_| is_due) {
            drop(state);
            drop(self.clone().mark_checked(numbering, wanted));
        }
    }

    /// The check outlives the timeline, because an application may mark a room as the user leaves it.
    pub(super) fn mark_checked(self: Arc<Self>, numbering: Numbering, seq: u64) -> Pending<()> {
        let mut state = self.view.lock();
        if numbering.holds_in(&state) {
            state.hidden.wanted = state.hidden.wanted.max(seq);
        }
        drop(state);

        let task = runtime::spawn(async move {
            let outcome = self.mark_seen(&numbering, seq).await;
            let mut state = self.view.lock();
            match outcome {
                Ok(true) if numbering.holds_in(&state) && seq <= state.hidden.wanted => {
                    state.hidden.reached = state.hidden.reached.max(seq);
                }
                Ok(_) => {}
                Err(_) => state.marked = 0,
            }
            outcome.map(drop)
        });
        Pending::new(async { task.await.map_err(|_| Failure::Closed)? }).unstored()
    }

    /// Moves the marker one mention at a time, because the server names only the first. Returns whether it reached `seq`.
    async fn mark_seen(&self, numbering: &Numbering, seq: u64) -> Result<bool> {
        // A push raises no floor, so a local read could be older than a mention or a thread's marker.
        let params = Params::room(&self.room).with("consistency", "linearizable");
        let mut marker = 0;
        while marker < seq {
            let own = self.client.call::<RoomInfo>("room_info", &params).await?.membership;
            let first = own.first_mention.unwrap_or(u64::MAX);
            if first <= seq && self.thread_marker(first).await?.is_some_and(|read| read < first) {
                if first - 1 > own.read {
                    self.send_marker(numbering, first - 1).await?;
                }
                return Ok(false);
            }

            marker = first.min(seq);
            self.send_marker(numbering, marker).await?;
        }
        Ok(true)
    }

    /// The marker of a message's thread, if it is a reply and the thread can still be opened.
    async fn thread_marker(&self, seq: u64) -> Result<Option<u64>> {
        let read = |query: HistoryQuery| self.client.history(&self.room, query.limit(1));
        let mut page = read(HistoryQuery::default().from(seq)).await;
        if let Ok(found) = &page {
            let Some(parent) = found.messages.first().and_then(|entry| entry.parent) else { return Ok(None) };
            page = read(HistoryQuery::default().thread(parent).around_unread()).await;
        }

        match page {
            Err(error)
                if matches!(error.code(), Some(ErrorCode::ParentUnknown | ErrorCode::PositionGone)) =>
            {
                Ok(None)
            }
            page => Ok(Some(page?.read.unwrap_or(0))),
        }
    }
}
