//! The IO of a timeline: pages and a subscription, applied to its state in turns.
//!
//! Invariant: no entry is applied during a read. With the connection's floors, a page is thus never older than the
//! state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::Mutex;

use super::blocks;
use super::timeline_state::{Side, Stale, TimelineState};
use super::view::{View, ViewStatus, failure_of};
use crate::shared::Blocked;
use crate::{
    Client, Commands, Discontinuity, Entry, ErrorCode, Failure, HistoryQuery, Page, Pending, Position,
    Result, Start, SubscribeOptions, Summary, Update, runtime,
};

#[derive(Debug)]
pub(super) struct Reader {
    pub(super) client: Client,
    pub(super) view: Arc<View<TimelineState>>,
    pub(super) room: String,
    pub(super) thread: Option<u64>,
    pub(super) page_size: u32,
    /// The right to read or to apply an entry. It holds the failure of each side's last load.
    pub(super) turn: Mutex<[Option<Failure>; 2]>,
    /// The number of finished loads of each side.
    pub(super) loads: [AtomicU64; 2],
}

impl Reader {
    pub(super) async fn run(self: Arc<Self>, blocked: Arc<Blocked>) {
        tokio::select! {
            biased;
            () = self.view.run(&self.client, || self.follow(&blocked)) => {}
            () = blocks::keep_marking(&self.view, &blocked) => {}
        }
    }

    async fn follow(&self, blocked: &Blocked) -> Result<()> {
        let cluster = self.client.connected().await?.cluster;
        self.view.change(|state| state.enter_cluster(&cluster));
        let mut connections = self.view.lock().connections;
        // A thread follows the whole room too, because the edge's filter omits replies to its replies.
        let mut options = SubscribeOptions::from(Start::After(self.load_newest(blocked).await?));
        options.presence_none = true;
        options.reaction_counts = true;
        let mut subscription = self.client.subscribe(&self.room, options).await?;
        while let Some(update) = subscription.next().await {
            match update? {
                // A recovery can also retract a message that was acknowledged, but whose entry has not arrived.
                Update::Subscribed { .. } if self.client.connected().await?.cluster != cluster => {
                    return replaced();
                }
                Update::Subscribed { .. } => self.view.change(|state| state.status = ViewStatus::Ready),
                Update::Discontinuity(Discontinuity::Retention { .. }) => break,
                Update::Discontinuity(_) => return replaced(),
                Update::Entry(entry) => self.apply(entry).await?,
                Update::Summary(summary) => self.apply_summary(summary).await?,
                Update::Live => {
                    self.view.caught_up();
                    let before = std::mem::replace(&mut connections, self.view.lock().connections);
                    if before != connections {
                        // No entry announces retention.
                        let _turn = self.turn.lock().await;
                        self.read(HistoryQuery::default().limit(1), |state, page| state.expire(page.first))
                            .await?;
                    }
                }
                _ => {}
            }
            if self.view.lock().needs_reload() {
                break;
            }
        }
        Ok(())
    }

    async fn load_newest(&self, blocked: &Blocked) -> Result<Position> {
        let _turn = self.turn.lock().await;
        let page = match self.client.history(&self.room, self.query()).await {
            // Retention has removed the whole thread, so starting again would never load it.
            Err(error) if self.thread.is_some() && error.code() == Some(ErrorCode::PositionGone) => {
                return Err(Failure::from(ErrorCode::ParentUnknown).into());
            }
            page => page?,
        };
        blocks::mark_first(&self.view, blocked).await;
        let head = Position { epoch: Some(page.epoch), seq: page.head, chain: Some(page.chain) };
        let from = page.from.filter(|_| page.messages.is_empty());
        self.view.change(|state| state.reset(page));
        self.extend(Side::Older, from).await?;
        Ok(head)
    }

    async fn apply(&self, entry: Entry) -> Result<()> {
        let _turn = self.turn.lock().await;
        let only = |seq| HistoryQuery::default().from(seq).limit(1);
        let seq = match self.view.change(|state| state.apply(entry)) {
            Some(Stale::ParentOf(seq)) => {
                self.read(only(seq), |_, page| page.messages.first()?.parent).await?
            }
            Some(Stale::Message(seq)) => Some(seq),
            None => None,
        };
        match seq.filter(|seq| self.view.lock().index_of(*seq).is_some()) {
            Some(seq) => self.refresh(seq, 1).await.map(drop),
            None => Ok(()),
        }
    }

    async fn apply_summary(&self, summary: Summary) -> Result<()> {
        let _turn = self.turn.lock().await;
        for totals in summary.messages {
            if let Some(seq) = self.view.change(|state| state.apply_totals(totals)) {
                self.refresh(seq, 1).await?;
            }
        }

        // Starting again would lose the pages that the user has scrolled to.
        let Some(stale) = summary.stale else { return Ok(()) };
        let next_stale = |after| self.view.lock().seq_after(after).filter(|seq| *seq <= stale);
        let mut refreshed = 0;
        while let Some(seq) = next_stale(refreshed) {
            refreshed = self.refresh(seq, self.page_size).await?;
        }
        Ok(())
    }

    /// Reads messages of the window again, and returns the last position that the page covers.
    async fn refresh(&self, from: u64, limit: u32) -> Result<u64> {
        let apply = |state: &mut TimelineState, page: Page| {
            let to = page.to.unwrap_or(from);
            state.refresh(page);
            to
        };
        self.read(HistoryQuery::default().from(from).limit(limit).current(), apply).await
    }

    /// It has a task of its own, so that an application that does not await it cannot hold the turn.
    pub(super) fn load(self: Arc<Self>, side: Side) -> Pending<()> {
        let finished = self.loads[side as usize].load(Relaxed);
        let task = runtime::spawn(async move {
            tokio::select! {
                biased;
                () = self.view.dropped() => None,
                failure = self.load_once(side, finished) => failure,
            }
        });
        Pending::new(async { Ok(task.await.unwrap_or(Some(Failure::Closed)).map_or(Ok(()), Err)?) })
            .unstored()
    }

    /// Concurrent loads of a side share one page and its outcome.
    async fn load_once(&self, side: Side, finished: u64) -> Option<Failure> {
        if !self.view.lock().has_more(side) {
            return None;
        }
        let (failure, loads) = (&mut self.turn.lock().await[side as usize], &self.loads[side as usize]);
        if loads.load(Relaxed) == finished {
            let end = self
                .view
                .lock()
                .end(side)
                .and_then(|it| if self.thread.is_some() { it.thread_seq } else { it.seq });
            let result = match end {
                Some(_) => self.extend(side, end).await,
                None => self.read(self.query(), TimelineState::reset).await,
            };
            *failure = result.err().map(failure_of);
            loads.fetch_add(1, Relaxed);
        }
        failure.clone()
    }

    /// Reads beyond a position until a page has a message: one may cover only edits and reactions.
    async fn extend(&self, side: Side, mut position: Option<u64>) -> Result<()> {
        let is_global = self.view.lock().is_global();
        while let Some(at) = position.filter(|_| self.view.lock().has_more(side)) {
            let query = match side {
                Side::Older => self.query().before(at),
                Side::Newer if is_global => self.query().after(at),
                // An earlier server refuses `after`.
                Side::Newer => self.query().from(at + 1),
            };
            let next = self.read(query, |state, page| {
                let end = if side == Side::Older { page.from } else { page.to };
                let next = end.filter(|_| page.messages.is_empty());
                state.extend(side, page);
                next
            });
            position = match next.await {
                Err(error) if error.code() == Some(ErrorCode::PositionGone) => {
                    let skip_expired = |state: &mut TimelineState, page: Page| match side {
                        Side::Older => state.start_at(page.first),
                        Side::Newer => state.reset(page),
                    };
                    return self.read(self.query(), skip_expired).await;
                }
                next => next?,
            };
        }
        Ok(())
    }

    fn query(&self) -> HistoryQuery {
        let query = HistoryQuery::default().merged().current().limit(self.page_size);
        self.thread.into_iter().fold(query, HistoryQuery::thread)
    }

    /// Reads a page, and applies it unless it is of another room than the state.
    async fn read<T>(
        &self,
        query: HistoryQuery,
        apply: impl FnOnce(&mut TimelineState, Page) -> T,
    ) -> Result<T> {
        let page = self.client.history(&self.room, query).await?;
        self.view
            .change(|state| if state.epoch == Some(page.epoch) { Ok(apply(state, page)) } else { replaced() })
    }
}

/// The error after which a timeline drops its messages and starts again.
fn replaced<T>() -> Result<T> {
    Err(Failure::from(ErrorCode::EpochMismatch).into())
}
