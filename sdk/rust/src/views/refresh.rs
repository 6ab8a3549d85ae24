//! Reads stored copies again, so that erasures, retention and lost access reach a room that is never opened again.

use std::time::Duration;

use super::inbox_state::{self, InboxState};
use super::pages::{PAGE_MAX, Pages};
use super::timeline::{Anchor, TimelineOptions};
use super::timeline_state::TimelineState;
use super::view::Model;
use crate::ledger::ViewCopy;
use crate::{Client, Commands, InboxQuery, Result, runtime};

/// It lets the application's own views load first.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_secs(30 * 60);
/// A room or an inbox may have grown since its copy was made.
const SIZE_MIN: usize = 30;
const ROOMS_MAX: usize = 100;

impl Client {
    pub(crate) fn start_refreshing(&self) {
        let client = self.unowned();
        runtime::spawn(async move {
            tokio::select! {
                biased;
                _ = client.closed() => {}
                _ = refresh_copies(&client) => {}
            }
        });
    }
}

/// Reads each copy that was there before a pause, until the client closes.
async fn refresh_copies(client: &Client) -> Result<()> {
    let mut pause = FIRST_PAUSE;
    loop {
        let keys = client.shared().lock().ledger().copies.keys();
        runtime::sleep(std::mem::replace(&mut pause, PAUSE)).await;

        for key in keys {
            client.connected().await?;
            refresh(client, &key).await;
        }
    }
}

async fn refresh(client: &Client, key: &str) {
    let Some(old) = client.shared().lock().ledger().copies.peek(key).cloned() else { return };
    let outcome = match &old.room {
        Some(room) => read_timeline(client, room, &old).await,
        None if old.name == inbox_state::COPY_NAME => read_inbox(client, &old).await,
        None => return,
    };

    let fresh = match outcome {
        Ok(fresh) => fresh,
        Err(error) if error.server_error().is_some_and(|refusal| !refusal.temporary) => None,
        Err(_) => return,
    };
    client.shared().update(|inner| inner.ledger().copies.replace(key, &old, fresh));
}

async fn read_timeline(client: &Client, room: &str, old: &ViewCopy) -> Result<Option<ViewCopy>> {
    let Some(options) = options_of(&old.name) else { return Ok(None) };
    let options = options.page_size(old.parts.len().clamp(SIZE_MIN, PAGE_MAX as usize) as u32);
    let connected = client.connected().await?;
    let has_attention = connected.features.iter().any(|name| name == "attention");
    let page = Pages { client, room, options, has_attention }.at(Anchor::End).await?;

    let mut state = TimelineState::new(room, options, &connected.user);
    state.enter_cluster(&connected.cluster);
    state.reset(page);
    Ok(state.copy())
}

/// The inverse of `TimelineState::copy_name`.
fn options_of(name: &str) -> Option<TimelineOptions> {
    let mut fields = name.strip_prefix("timeline/")?.split('/');
    let mut options = TimelineOptions::default().thread(fields.next()?.parse().ok()?);
    options.omits_replies = fields.next()? == "false";
    options.has_notices = fields.next()? == "true";
    Some(options)
}

async fn read_inbox(client: &Client, old: &ViewCopy) -> Result<Option<ViewCopy>> {
    let size = old.parts.chunk_by(|a, b| a.room == b.room).count().clamp(SIZE_MIN, ROOMS_MAX);
    let page = client.rooms(InboxQuery::default().limit(size as u32)).await?;
    if page.partial {
        return Ok(Some(old.clone()));
    }

    let mut state = InboxState::new(size, false);
    state.end_listing(vec![page]);
    Ok(state.copy())
}
