//! A room's title as the name of its Matrix room.

use alloc::string::String;

use serde_json::{Value, json};

use crate::failure::{Result, unless_refused};
use crate::links::Context;
use crate::matrix::NAME_EVENT;
use crate::matrix::state::RoomState;
use crate::owed::redactions;
use crate::text;

/// Gives the Matrix room the title as it is now, so that changes on both sides at once end the same.
pub(super) async fn carry(cx: &Context) -> Result {
    let title = cx.room_info().await?.title;
    apply(cx, &title, &cx.state(NAME_EVENT, "").await?).await
}

/// Without a title, a created room has the room's name, and an existing room keeps its own.
pub(super) async fn apply(cx: &Context, title: &str, current: &Value) -> Result {
    let name = if title.is_empty() { &cx.link.room } else { title };
    let current: String = text::title(current["name"].as_str().unwrap_or_default());
    if current != name && (!title.is_empty() || cx.record().is_created) {
        unless_refused(cx.set_state(NAME_EVENT, json!({"name": name})).await)?;
    }
    Ok(())
}

/// Redacts the name if an erasure has cleared the title.
pub(super) async fn erase(cx: &Context) -> Result {
    let (title, room) = (cx.room_info().await?.title, cx.matrix_room());
    let state = RoomState::read(cx, &room).await?;
    let is_bridged = |sender: &str| cx.record().is_created || cx.names.is_ours(sender);
    let name =
        state.setting(NAME_EVENT).filter(|it| is_bridged(&it.sender) && it.content()["name"] != cx.link.room);
    if let Some(name) = name.filter(|_| title.is_empty()) {
        redactions::redact(cx, &room, &name.id, &name.sender).await?;
    }
    apply(cx, &title, state.content(NAME_EVENT)).await
}
