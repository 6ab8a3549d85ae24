//! The list of the user's blocks, which a client keeps current while it has a view.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::view::{Model, View, backoff};
use crate::ledger::ViewCopy;
use crate::shared::{Blocked, Inner};
use crate::{Client, Commands, Json, ListQuery, Result, runtime};

const COPY_NAME: &str = "blocks";
const PAGE_MAX: u32 = 1000;
/// A view's first page waits this long for the list, whose shard may be unavailable.
const WAIT: Duration = Duration::from_secs(2);

pub(super) fn share(client: &Client) -> Arc<Blocked> {
    let mut inner = client.shared().lock();
    if let Some(blocked) = inner.blocked.upgrade() {
        return blocked;
    }
    let (list, blocked) = watch::channel(None);
    let blocked = Arc::new(blocked);
    inner.blocked = Arc::downgrade(&blocked);
    drop(inner);
    let client = client.clone();
    runtime::spawn(async move {
        tokio::select! {
            biased;
            () = list.closed() => {}
            () = follow(&client, &list) => {}
        }
    });
    blocked
}

/// The last list that the client knew, for the copy that a view shows at first.
pub(super) fn kept(inner: &mut Inner) -> Arc<BTreeSet<String>> {
    Arc::new(
        inner.ledger().copies.find(COPY_NAME).and_then(|copy| copy.header.parse().ok()).unwrap_or_default(),
    )
}

fn keep(client: &Client, users: &BTreeSet<String>) {
    let header = Json::of(users).expect("names are JSON");
    let copy = ViewCopy { name: COPY_NAME.into(), room: None, header, parts: Vec::new() };
    client.shared().update(|inner| {
        let copies = &mut inner.ledger().copies;
        if users.is_empty() { copies.forget(COPY_NAME) } else { copies.keep(copy) }
    });
}

/// Gives a view the list before its first page, so that no message appears unmarked.
pub(super) async fn mark_first(view: &View<impl Model>, blocked: &Blocked) {
    let _ = runtime::timeout(WAIT, blocked.clone().wait_for(Option::is_some)).await;
    mark(view, blocked);
}

/// Gives a view each new list. It never returns.
pub(super) async fn keep_marking(view: &View<impl Model>, blocked: &Blocked) {
    let mut changes = blocked.clone();
    while changes.changed().await.is_ok() {
        mark(view, &changes);
        view.wake.notify_one();
    }
    std::future::pending::<()>().await;
}

fn mark(view: &View<impl Model>, blocked: &Blocked) {
    let Some(users) = blocked.borrow().clone() else { return };
    view.change(|state| state.set_blocked(users));
}

async fn follow(client: &Client, list: &watch::Sender<Option<Arc<BTreeSet<String>>>>) {
    let (mut changes, mut failures) = (client.blocks_changed(), 0);
    while let Ok(connected) = client.connected().await {
        let has_people = connected.features.iter().any(|name| name == "people");
        let users = if has_people { read(client).await } else { Ok(BTreeSet::new()) };
        if let Ok(users) = users {
            keep(client, &users);
            list.send_replace(Some(Arc::new(users)));
            failures = 0;
            let _ = changes.changed().await;
        } else {
            let _ = runtime::timeout(backoff(failures), changes.changed()).await;
            failures += 1;
        }
    }
}

async fn read(client: &Client) -> Result<BTreeSet<String>> {
    let (mut users, mut query) = (BTreeSet::new(), ListQuery::default());
    loop {
        let page = client.blocks(query.limit(PAGE_MAX)).await?;
        let next = page.users.last().filter(|_| page.more).map(|last| ListQuery::default().after(last));
        users.extend(page.users);
        let Some(next) = next else { return Ok(users) };
        query = next;
    }
}
