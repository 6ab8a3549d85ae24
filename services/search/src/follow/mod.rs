//! The loop that keeps a tenant's index up to date with the change stream.

mod items;

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use serde::Deserialize;
use serde_json::json;
use tigerchat_protocol::errors::ErrorCode;
use tigerchat_service::{Code, Error, Result};
use tokio::time::{Instant, sleep, sleep_until};

use self::items::{Item, Rooms};
use crate::cluster::{Identity, Link};
use crate::index::{Change, Progress, Snapshot, Store};
use crate::text::Rules;

/// The shortest time between two commits. Changes gather in the cluster meanwhile.
const COMMIT_PAUSE: Duration = Duration::from_millis(200);
/// The time between two commits while there is a backlog.
const COMMIT_BATCH: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Opening an index reads all its files.
const REOPEN_PAUSE: Duration = Duration::from_secs(2);
const PAGE_ITEMS: u32 = 1000;
const CURSOR_REFUSED: [ErrorCode; 3] =
    [ErrorCode::Malformed, ErrorCode::ClusterReplaced, ErrorCode::CursorExpired];

#[derive(Deserialize)]
struct Page {
    items: Vec<Item>,
    cursor: String,
    more: bool,
    #[serde(default)]
    partial: bool,
}

#[derive(Debug)]
pub(crate) struct Follower<'a> {
    tenant: &'a str,
    link: Link<'a>,
    rules: &'a Rules,
    store: Store,
    snapshot: RefCell<Option<Arc<Snapshot>>>,
    failure: RefCell<Option<Error>>,
    behind_since: Cell<Option<Instant>>,
    committed: Cell<Instant>,
    /// Changes wait for a commit.
    is_dirty: Cell<bool>,
    has_read_live_shards: Cell<bool>,
    has_warned_of_missing_text: Cell<bool>,
    pub(crate) rebuilds: Counter,
}

impl<'a> Follower<'a> {
    pub(crate) fn new(tenant: &'a str, link: Link<'a>, rules: &'a Rules, store: Store) -> Self {
        Self {
            tenant,
            link,
            rules,
            store,
            snapshot: RefCell::default(),
            failure: RefCell::default(),
            behind_since: Cell::new(Some(Instant::now())),
            committed: Cell::new(Instant::now()),
            is_dirty: Cell::new(false),
            has_read_live_shards: Cell::new(false),
            has_warned_of_missing_text: Cell::new(false),
            rebuilds: Counter::default(),
        }
    }

    pub(crate) fn snapshot(&self) -> Option<Arc<Snapshot>> {
        self.snapshot.borrow().clone()
    }

    /// Whether this index has once had all changes of the shards that answered.
    pub(crate) fn has_read_live_shards(&self) -> bool {
        self.has_read_live_shards.get()
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.borrow().clone()
    }

    pub(crate) fn lag(&self) -> Duration {
        self.behind_since.get().map_or(Duration::ZERO, |it| it.elapsed())
    }

    pub(crate) async fn run(&self) -> Infallible {
        tokio::join!(self.link.run(), self.follow(), self.maintain()).0
    }

    async fn follow(&self) -> Infallible {
        let mut rooms = Rooms::default();
        loop {
            match self.step(&mut rooms).await {
                Ok(()) => drop(self.failure.take()),
                Err(error) => self.fail(error).await,
            }
        }
    }

    /// Commits on a timer, so that terms are purged also while the cluster is idle or away.
    async fn maintain(&self) -> Infallible {
        loop {
            let collected = async {
                self.commit().await?;
                self.store.write(|writer| writer.collect_garbage()).await
            };
            match collected.await {
                Ok(()) => sleep(self.store.commit_interval()).await,
                Err(error) => self.fail(error).await,
            }
        }
    }

    async fn fail(&self, error: Error) {
        let pause = if error.is(Code::CannotCreate) { REOPEN_PAUSE } else { RETRY_PAUSE };
        // The link logs its own failures.
        if self.link.identity().is_ok() && self.failure().is_none_or(|it| it.code != error.code) {
            tracing::warn!(tenant = self.tenant, %error, "cannot update the index");
        }
        self.failure.replace(Some(error));
        self.fall_behind();
        sleep(pause).await;
    }

    fn fall_behind(&self) {
        self.behind_since.set(self.behind_since.get().or_else(|| Some(Instant::now())));
    }

    /// Applies one page, or nothing.
    async fn step(&self, rooms: &mut Rooms) -> Result<()> {
        let (reader, progress) = (self.link.identity()?, self.store.write(|it| Ok(it.progress())).await?);
        let has_same_rooms = |it: &Identity| (it.tenant, &it.readable) == (reader.tenant, &reader.readable);
        if !progress.reader.as_ref().is_some_and(has_same_rooms) {
            let cause =
                if progress.reader.is_some() { "the token has other rooms" } else { "there is no index" };
            return self.rebuild(rooms, progress, reader, cause).await;
        }
        if progress.rules != *self.rules {
            return self.rebuild(rooms, progress, reader, "the fields or languages have changed").await;
        }
        let wait =
            if self.behind_since.get().is_some() { Duration::ZERO } else { self.store.commit_interval() };
        let members =
            json!({"after": progress.cursor, "limit": PAGE_ITEMS, "wait_ms": wait.as_millis() as u64});
        let page: Page = match self.link.ask(None, "changes", members).await {
            Err(error)
                if progress.cursor.is_some()
                    && error.kind().is_some_and(|kind| CURSOR_REFUSED.contains(&kind)) =>
            {
                return self.rebuild(rooms, progress, reader, &error.to_string()).await;
            }
            result => result?,
        };
        let changes = items::changes(&self.link, self.rules, rooms, page.items).await?;
        self.warn_of_missing_text(&changes);
        let is_at_end = !page.more && !page.partial;
        let is_finished = is_at_end && !progress.is_complete;
        self.is_dirty.set(self.is_dirty.get() || !changes.is_empty() || is_finished);
        let is_complete = progress.is_complete || is_at_end;
        self.apply(
            changes,
            progress,
            Progress {
                reader: Some(reader),
                rules: self.rules.clone(),
                cursor: Some(page.cursor),
                is_complete,
            },
        )
        .await?;
        if self.is_dirty.get() && (!page.more || self.committed.get().elapsed() > COMMIT_BATCH) {
            self.commit().await?;
            self.is_dirty.set(false);
        }
        if !page.more && page.partial {
            self.has_read_live_shards.set(true);
        }
        if is_finished {
            let messages = self.snapshot().map(|it| it.messages());
            tracing::info!(tenant = self.tenant, messages, "the index is built");
        }
        if is_at_end {
            self.behind_since.set(None);
        } else {
            self.fall_behind();
        }
        match (page.more, page.partial) {
            (true, _) => {}
            (false, true) => sleep(COMMIT_PAUSE).await,
            (false, false) => sleep_until(self.committed.get() + COMMIT_PAUSE).await,
        }
        Ok(())
    }

    fn warn_of_missing_text(&self, changes: &[Change]) {
        let lacks_text =
            |it: &Change| matches!(it, Change::Add(_, message) if message.content.text.is_empty());
        if changes.iter().any(lacks_text) && !self.has_warned_of_missing_text.replace(true) {
            let advice = "if their text is in other fields, list those in the tenant's setting `fields`";
            tracing::warn!(tenant = self.tenant, "some messages have no text to search: {advice}");
        }
    }

    async fn rebuild(&self, rooms: &mut Rooms, from: Progress, reader: Identity, cause: &str) -> Result<()> {
        tracing::info!(tenant = self.tenant, cause, "building the index");
        self.rebuilds.inc();
        self.has_read_live_shards.set(false);
        self.fall_behind();
        *rooms = Rooms::default();
        self.apply(
            vec![Change::RemoveAll],
            from,
            Progress { reader: Some(reader), rules: self.rules.clone(), ..Progress::default() },
        )
        .await?;
        self.commit().await
    }

    /// It does nothing if a failure has taken the writer back to its last commit since `from` was read.
    async fn apply(&self, changes: Vec<Change>, from: Progress, to: Progress) -> Result<()> {
        self.store.write(move |it| if it.progress() == from { it.apply(changes, to) } else { Ok(()) }).await
    }

    async fn commit(&self) -> Result<()> {
        self.committed.set(Instant::now());
        self.snapshot.replace(Some(self.store.write(|writer| writer.commit()).await?));
        Ok(())
    }
}
