//! The two tasks that tell the links when to read: one follows the change stream, and one pings the homeserver.

use alloc::string::String;
use alloc::vec::Vec;

use serde::Deserialize;
use serde_json::json;

use crate::chat::number;
use crate::failure::Code;
use crate::inbound::search_schedule;
use crate::matrix::Request;
use crate::output::Direction;
use crate::scheduler::{NEVER, Task};
use crate::shared::Port;

#[derive(Deserialize)]
struct Changes {
    items: Vec<Item>,
    cursor: String,
}

#[derive(Deserialize)]
struct Item {
    room: String,
    #[serde(deserialize_with = "number")]
    epoch: u64,
    event: Option<Position>,
}

#[derive(Deserialize)]
struct Position {
    #[serde(deserialize_with = "number")]
    seq: u64,
}

/// Each link has its own position, so the cursor is not stored and no room holds it back.
pub(crate) async fn follow_changes(port: Port) {
    let mut cursor: Option<String> = None;
    loop {
        if port.index.borrow().is_empty() {
            cursor = None;
            port.wait(NEVER).await;
            continue;
        }
        let (after, wait) = cursor.as_deref().map_or(("now", 0), |it| (it, port.timing.timeout / 3));
        match port.ask::<Changes>(None, "changes", json!({"after": after, "wait_ms": wait})).await {
            Ok(page) => {
                if cursor.replace(page.cursor).is_none() {
                    port.wake_links(Direction::ToMatrix);
                }
                for (link, item) in page.items.iter().filter_map(|it| Some((port.link_of(&it.room)?, it))) {
                    let seq = item.event.as_ref().filter(|_| item.epoch == link.epoch).map_or(0, |it| it.seq);
                    link.note_head(seq);
                    port.wake(Task::Link(link.id, Direction::ToMatrix));
                }
            }
            Err(failure) => {
                // The stream may need a shard that is down. Until it works, the links poll.
                cursor.take_if(|_| !failure.temporary);
                port.wake_links(Direction::ToMatrix);
                port.back_off(4, &failure).await;
            }
        }
    }
}

/// A successful ping also makes Synapse resend its transactions at once.
pub(crate) async fn probe_homeserver(port: Port) {
    loop {
        let result = port.send_request(Request::Ping).await.map(drop);
        if result.as_ref().is_err_and(|it| it.is(Code::HomeserverUnavailable)) {
            // It may return with older members, and without some transactions.
            for link in port.links.borrow().values() {
                link.compare_at.set(0);
                search_schedule::search_soon(link);
            }
        }
        let pause = result.as_ref().err().map_or(0, |it| it.retry_after_ms).max(port.timing.probe);
        // A homeserver that was down may have lost transactions, and one that cannot reach the bridge sends none.
        if matches!(port.homeserver.replace(Some(result)), Some(Err(_))) {
            port.wake_links(Direction::FromMatrix);
        }
        port.sleep(pause).await;
    }
}
