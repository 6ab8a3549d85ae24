//! The list of the user's blocks, which a client keeps current while it has a timeline.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::watch;

use super::view::backoff;
use crate::shared::Blocked;
use crate::{Client, Commands, ListQuery, Result};

const PAGE_MAX: u32 = 1000;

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
    tokio::spawn(async move {
        tokio::select! {
            () = list.closed() => {}
            () = follow(&client, &list) => {}
        }
    });
    blocked
}

async fn follow(client: &Client, list: &watch::Sender<Option<Arc<BTreeSet<String>>>>) {
    let (mut changes, mut failures) = (client.blocks_changed(), 0);
    while let Ok(connected) = client.connected().await {
        let has_people = connected.features.iter().any(|name| name == "people");
        let users = if has_people { read(client).await } else { Ok(BTreeSet::new()) };
        if let Ok(users) = users {
            list.send_replace(Some(Arc::new(users)));
            failures = 0;
            let _ = changes.changed().await;
        } else {
            let _ = tokio::time::timeout(backoff(failures), changes.changed()).await;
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
