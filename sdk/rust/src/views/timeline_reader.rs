//! The IO of a timeline: pages and a subscription, applied to its state in turns.
//!
//! Invariant: no entry is applied during a read. With the connection's floors, a page is thus never older than the
//! state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::Mutex;

use super::blocks;
use super::pages::{PAGE_MAX, Pages, following};
use super::timeline::{Anchor, TimelineOptions};
use super::timeline_state::{Side, Stale, TimelineState};
use super::view::{View, ViewStatus, failure_of};
use crate::params::Params;
use crate::shared::Blocked;
use crate::{
    Client, Commands, Discontinuity, Entry, ErrorCode, Failure, HistoryQuery, Page, Pending, Position,
    Result, Role, RoomInfo, Start, SubscribeOptions, Subscription, Update, runtime,
};

/// After a reconnect, a timeline that is more entries behind than this reads a page in place of them.
const GAP_MAX: u64 = 500;

#[derive(Debug)]
pub(super) struct Reader {
    pub(super) client: Client,
    pub(super) view: Arc<View<TimelineState>>,
    pub(super) room: String,
    pub(super) options: TimelineOptions,
    /// The right to read or to apply an entry. It holds the failure of each side's last load.
    turn: Mutex<[Option<Failure>; 2]>,
    /// The number of finished loads of each side.
    loads: [AtomicU64; 2],
}

impl Reader {
    pub(super) fn new(
        client: Client,
        view: Arc<View<TimelineState>>,
        room: &str,
        options: TimelineOptions,
    ) -> Self {
        Self { client, view, room: room.into(), options, turn: Mutex::default(), loads: Default::default() }
    }

    pub(super) async fn run(self: Arc<Self>, blocked: Arc<Blocked>) {
        tokio::select! {
            biased;
            () = self.view.run(&self.client, || self.follow(&blocked)) => {}
            () = blocks::keep_marking(&self.view, &blocked) => {}
        }
    }

    /// Loads a page, and keeps it current. It succeeds when it needs a new page and a new subscription.
    async fn follow(self: &Arc<Self>, blocked: &Blocked) -> Result<()> {
        let connected = self.client.connected().await?;
        self.view.change(|state| {
            state.enter_cluster(&connected.cluster);
            state.set_features(&connected.features);
        });
        let mut connections = self.view.lock().connections;

        // A thread follows the whole room too, because the edge's filter omits replies to its replies.
        let mut options = SubscribeOptions::from(Start::After(self.load_anchor(Some(blocked)).await?));
        options.presence_none = true;
        options.reaction_counts = !self.options.has_notices;
        options.background = self.view.lock().is_background();
        let mut subscription = Subscription::start(&self.client, &self.room, options)?;
        subscription.run_until_disconnect();

        while !self.view.lock().needs_reload() {
            self.resume_marker();
            let is_background = self.view.lock().is_background();
            if std::mem::replace(&mut options.background, is_background) != is_background {
                subscription.set_background(is_background);
            }

            let before = std::mem::replace(&mut connections, self.view.lock().connections);
            if before != connections {
                self.view.lock().on_reconnect();
                if self.measure_gap(&connected.cluster).await? > GAP_MAX {
                    break;
                }
                subscription.run_until_disconnect();
            } else if self.view.lock().wanted.is_some() {
                self.load_anchor(None).await?;
            } else if !self.view.lock().outdated.is_empty() {
                self.refresh_outdated().await?;
            } else if !self.take_update(&mut subscription).await? {
                break;
            }
        }
        Ok(())
    }

    /// The number of entries that the subscription would replay on a new connection.
    async fn measure_gap(&self, cluster: &str) -> Result<u64> {
        // A recovery can also retract a message that was acknowledged, but whose entry has not arrived.
        if self.client.connected().await?.cluster != cluster {
            return replaced();
        }

        let _turn = self.turn.lock().await;
        self.read(HistoryQuery::default().limit(1), |state, page| {
            // No entry announces retention.
            state.expire(page.first);
            page.head.saturating_sub(state.received)
        })
        .await
    }

    /// Applies the next update, unless other work comes first. Returns false if the subscription cannot continue.
    async fn take_update(&self, subscription: &mut Subscription) -> Result<bool> {
        let update = tokio::select! {
            biased;
            () = self.view.wake.notified() => return Ok(true),
            update = subscription.next() => update.transpose()?,
        };

        match update {
            None | Some(Update::Discontinuity(Discontinuity::Retention { .. })) => return Ok(false),
            Some(Update::Discontinuity(_)) => return replaced(),
            Some(Update::Subscribed { .. }) => self.view.change(|state| state.status = ViewStatus::Ready),
            Some(Update::Entry(entry)) => self.apply(entry).await?,
            Some(Update::Summary(summary)) => {
                let _turn = self.turn.lock().await;
                self.view.change(|state| state.apply_summary(summary));
            }
            Some(Update::Live) => {
                self.view.caught_up();
                self.view.lock().on_live();
            }
            Some(_) => {}
        }
        Ok(true)
    }

    /// Replaces the window, and returns the page's head. `first_marks` is given if a new subscription starts there, and
    /// not for a jump.
    async fn load_anchor(&self, first_marks: Option<&Blocked>) -> Result<Position> {
        let _turn = self.turn.lock().await;
        let anchor = self.view.lock().begin_load();
        let page = self.pages().at(anchor).await?;
        if self.view.lock().epoch.is_some_and(|epoch| epoch != page.epoch) {
            return replaced();
        }
        if let Some(blocked) = first_marks {
            blocks::mark_first(&self.view, blocked).await;
            self.view.lock().subscribe_at(page.head);
        }

        let head = Position { epoch: Some(page.epoch), seq: page.head, chain: Some(page.chain) };
        let Page { from, to, read, .. } = page;
        self.view.change(|state| {
            state.reset(page);
            state.find_unread(anchor, read);
        });

        for (side, position) in [(Side::Newer, to), (Side::Older, from)] {
            if self.view.lock().end(side).is_none() {
                self.extend(side, position).await?;
                self.view.change(|state| state.find_unread(anchor, read));
            }
        }
        self.view.lock().end_load(anchor);
        Ok(head)
    }

    async fn apply(&self, entry: Entry) -> Result<()> {
        let _turn = self.turn.lock().await;
        if self.view.lock().needs_role(&entry) {
            let params = Params::room(&self.room).with("epoch", &entry.epoch);
            let role = self.client.call::<RoomInfo>("room_info", &params).await?.membership.role;
            self.view.lock().is_member = Some(!matches!(role, Role::None | Role::Banned));
        }

        let erased = entry.erased_seq();
        let stale = self.view.change(|state| state.apply(entry));
        if let Some(erased) = erased {
            // The room's other copies have no view that would update them.
            self.client.shared().lock().ledger().copies.forget_entry(&self.room, erased);
        }

        let only = |seq| HistoryQuery::default().from(seq).limit(1);
        let seq = match stale {
            Some(Stale::ParentOf(seq)) => {
                self.read(only(seq), |_, page| page.messages.first()?.parent).await?
            }
            Some(Stale::Message(seq)) => Some(seq),
            None => None,
        };
        self.view.lock().outdated.seqs.extend(seq);
        Ok(())
    }

    /// Reads messages of the window again. Starting again would lose the pages that the user has scrolled to.
    async fn refresh_outdated(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        let mut seqs = self.view.lock().take_outdated();
        while let Some(&from) = seqs.first() {
            let near = seqs.range(..from + u64::from(PAGE_MAX)).next_back().unwrap_or(&from);
            let query = HistoryQuery::default().from(from).limit((near - from + 1) as u32).current();
            let apply = |state: &mut TimelineState, page: Page| {
                let to = page.to.unwrap_or(from);
                state.refresh(page);
                to + 1
            };

            let next = match self.read(query, apply).await {
                Err(error) if error.code() == Some(ErrorCode::PositionGone) => {
                    let first = error.server_error().and_then(|error| error.seq).unwrap_or(from + 1);
                    self.view.change(|state| state.start_at(first));
                    first
                }
                next => next?,
            };
            seqs = seqs.split_off(&next.max(from + 1));
        }
        Ok(())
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

        // A page cannot be joined to a copy, which may be of any age.
        let first_page =
            Some(self.view.lock()).filter(|state| state.is_cached).map(|mut state| state.await_page());
        if let Some(first_page) = first_page
            && let Err(error) = first_page.await
        {
            return Some(failure_of(error));
        }

        let (failure, loads) = (&mut self.turn.lock().await[side as usize], &self.loads[side as usize]);
        if loads.load(Relaxed) == finished {
            let end = self
                .view
                .lock()
                .end(side)
                .and_then(|it| if self.options.thread.is_some() { it.thread_seq } else { it.seq });
            let result = match end {
                Some(_) => self.extend(side, end).await,
                None => self.read_last(TimelineState::reset).await,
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
                Side::Older => self.pages().query().before(at),
                Side::Newer => following(self.pages().query(), at, is_global),
            };
            let next = self.apply_page(self.pages().read(query).await, |state, page| {
                let end = if side == Side::Older { page.from } else { page.to };
                let next = end.filter(|_| page.messages.is_empty());
                state.extend(side, page);
                next
            });
            position = match next {
                Err(error) if error.code() == Some(ErrorCode::PositionGone) => {
                    let skip_expired = |state: &mut TimelineState, page: Page| match side {
                        Side::Older => state.start_at(page.first),
                        Side::Newer => state.reset(page),
                    };
                    return self.read_last(skip_expired).await;
                }
                next => next?,
            };
        }
        Ok(())
    }

    fn pages(&self) -> Pages<'_> {
        let has_attention = self.view.lock().has_feature("attention");
        Pages { client: &self.client, room: &self.room, options: self.options, has_attention }
    }

    async fn read_last(&self, apply: impl FnOnce(&mut TimelineState, Page)) -> Result<()> {
        self.apply_page(self.pages().at(Anchor::End).await, apply)?;
        // The page may be empty, and then the timeline needs a reload.
        self.view.wake.notify_one();
        Ok(())
    }

    async fn read<T>(
        &self,
        query: HistoryQuery,
        apply: impl FnOnce(&mut TimelineState, Page) -> T,
    ) -> Result<T> {
        self.apply_page(self.client.history(&self.room, query).await, apply)
    }

    /// Applies a page, unless it is of another room than the state.
    fn apply_page<T>(
        &self,
        page: Result<Page>,
        apply: impl FnOnce(&mut TimelineState, Page) -> T,
    ) -> Result<T> {
        let page = page?;
        self.view
            .change(|state| if state.epoch == Some(page.epoch) { Ok(apply(state, page)) } else { replaced() })
    }
}

/// The error after which a timeline drops its messages and starts again.
fn replaced<T>() -> Result<T> {
    Err(Failure::from(ErrorCode::EpochMismatch).into())
}
