//! The handle and the IO of an inbox: it lists the rooms again after a reconnect, and after pushes that leave
//! something unknown.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::blocks;
use super::inbox_state::{InboxState, InboxValue};
use super::view::{Model, View};
use crate::shared::Blocked;
use crate::{Client, Commands, InboxQuery, Result, runtime};

const PAGE_MAX: usize = 100;
/// The pause after a listing, for each of its pages. It bounds the reads that busy rooms cause.
const PAUSE: Duration = Duration::from_millis(500);

/// The options of [`Client::inbox_view`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct InboxOptions {
    page_size: u32,
    is_hidden: bool,
}

impl Default for InboxOptions {
    fn default() -> Self {
        Self { page_size: 30, is_hidden: false }
    }
}

impl InboxOptions {
    /// The rooms that are loaded at first, and added by [`InboxView::load_more`]: at least 1, and 30 by default.
    pub fn page_size(self, rooms: u32) -> Self {
        Self { page_size: rooms.max(1), ..self }
    }

    /// Lists only the rooms that the user has hidden, without last messages. It needs the feature `people`.
    pub fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }
}

/// The live list of the user's rooms, with last messages, unread counts and mentions. Clones share it.
#[derive(Clone, Debug)]
pub struct InboxView {
    view: Arc<View<InboxState>>,
    changes: watch::Receiver<bool>,
}

impl Client {
    /// Starts an inbox. Until the server answers, it shows the client's recent copy if there is one.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn inbox_view(&self, options: InboxOptions) -> InboxView {
        let mut state = InboxState::new(options.page_size as usize, options.is_hidden);
        let (view, changes) = {
            let inner = &mut *self.shared().lock();
            inner.collect_copies();
            state.set_blocked(blocks::kept(inner));
            state.restore(&mut inner.ledger().copies);
            View::register(inner, state)
        };

        let (client, inbox) = (self.clone(), InboxView { view: view.clone(), changes });
        let query = if options.is_hidden { InboxQuery::default().hidden() } else { InboxQuery::default() };
        let blocked = blocks::share(self);
        runtime::spawn(async move {
            tokio::select! {
                biased;
                () = view.run(&client, || follow(&client, &view, &query, &blocked)) => {}
                () = blocks::keep_marking(&view, &blocked) => {}
            }
        });
        inbox
    }
}

impl InboxView {
    /// The latest value.
    #[must_use]
    pub fn current(&self) -> InboxValue {
        self.view.lock().value()
    }

    /// As [`Timeline::next`](super::Timeline::next).
    pub async fn next(&mut self) -> Option<InboxValue> {
        self.view.next(&mut self.changes).await
    }

    /// Extends the list by a page, as soon as there is a connection.
    pub fn load_more(&self) {
        self.view.lock().grow();
        self.view.wake.notify_one();
    }
}

async fn follow(
    client: &Client,
    view: &View<InboxState>,
    first: &InboxQuery,
    blocked: &Blocked,
) -> Result<()> {
    client.connected().await?;
    blocks::mark_first(view, blocked).await;
    loop {
        client.connected().await?;
        let mut left = view.lock().begin_listing();
        let (mut pages, mut pause, mut next) = (Vec::new(), Duration::ZERO, Some(first.clone()));
        while let Some(query) = next {
            let page = client.rooms(query.limit(left.min(PAGE_MAX) as u32)).await?;
            (left, pause) = (left.saturating_sub(page.rooms.len()), pause + PAUSE);
            next = page.before.filter(|_| page.more && left > 0).map(|time| first.clone().before(time));
            pages.push(page);
        }
        view.change(|state| state.end_listing(pages));
        view.caught_up();
        runtime::sleep(pause).await;
        while !view.lock().is_stale {
            view.wake.notified().await;
        }
    }
}
